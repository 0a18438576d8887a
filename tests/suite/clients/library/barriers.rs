//! A participant of a double barrier counts once, also while the server still has a session that its client has
//! given up.

use std::pin::pin;
use std::time::Duration;

use client::Client;
use futures_lite::future::{block_on, poll_once};
use proto::record::NO_WATCH;
use recipe::barrier::DoubleBarrier;
use support::client::Session;
use support::server::{Server, Settings};
use support::wait::until;

use super::config;
use crate::start;

const PATH: &str = "/barrier";
/// The number of participants that the barrier waits for.
const MEMBERS: u32 = 2;

fn connect(server: &Server) -> Client {
    let config = config(&server.connect_string()).session_timeout(Duration::from_secs(8));
    block_on(Client::connect(config)).expect("the server runs")
}

/// Returns the session that owns each child of the barrier, which is 0 for `ready`.
fn owners(observer: &mut Session) -> Vec<i64> {
    let names = observer.children(PATH, NO_WATCH).unwrap_or_default();
    let mut sessions = Vec::new();
    for name in names {
        // The znode may have been deleted since it was listed.
        if let Ok(stat) = observer.exists(&format!("{PATH}/{name}"), NO_WATCH) {
            sessions.push(stat.ephemeral_owner);
        }
    }
    sessions
}

/// Keeps the server down until the client has given up its session. The restart renews that session's timeout.
fn abandon_session(server: &mut Server, client: &Client) {
    server.kill();
    until("the client gives up its session", || client.session().is_none());
    server.restart();
}

/// Regression: the participant created a second znode, and so passed a barrier for two on its own.
#[test]
fn a_waiting_participant_replaces_the_znode_of_its_previous_session() {
    let mut server = start(Settings::new());
    let client = connect(&server);
    let barrier = DoubleBarrier::new(&client, PATH, MEMBERS, "test");
    let mut entering = pin!(barrier.enter(None));

    let mut wait_for_arrival = |server: &Server| {
        let mut observer = Session::open(server.address());
        until("the current session has a znode", || {
            assert!(block_on(poll_once(&mut entering)).is_none(), "it has passed alone");
            let Some(session) = client.session() else {
                return false;
            };
            owners(&mut observer).contains(&session)
        });
        assert_eq!(owners(&mut observer).len(), 1);
    };

    wait_for_arrival(&server);
    abandon_session(&mut server, &client);
    wait_for_arrival(&server);

    let other = DoubleBarrier::new(&connect(&server), PATH, MEMBERS, "other");
    assert!(block_on(other.enter(None)).unwrap().is_some());
    assert!(block_on(entering).unwrap().is_some());
}

/// Regression: the participant's znode stayed, so its next call passed a barrier for two on its own.
#[test]
fn a_cancelled_participant_withdraws() {
    let server = start(Settings::new());
    let barrier = DoubleBarrier::new(&connect(&server), PATH, MEMBERS, "test");
    let mut observer = Session::open(server.address());
    let mut entering = Box::pin(barrier.enter(None));
    until("it has arrived", || {
        let is_waiting = block_on(poll_once(&mut entering)).is_none();
        is_waiting && owners(&mut observer).len() == 1
    });
    drop(entering);
    until("it has withdrawn", || owners(&mut observer).is_empty());
}
