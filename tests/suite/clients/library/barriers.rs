//! A participant of a double barrier counts once, also while the server still has a session that its client has
//! given up.

use std::pin::pin;
use std::time::Duration;

use client::Client;
use futures_lite::future::{block_on, poll_once};
use recipe::barrier::DoubleBarrier;
use support::client::Session;
use support::server::{Server, Settings};
use support::wait::until;

use super::config;
use crate::start;

const PATH: &str = "/barrier";

fn connect(server: &Server) -> Client {
    let config = config(&server.connect_string()).session_timeout(Duration::from_secs(8));
    block_on(Client::connect(config)).expect("the server runs")
}

/// Returns the session that owns each child of the barrier, which is 0 for `ready`.
fn owners(observer: &mut Session) -> Vec<i64> {
    let names = observer.children(PATH, false).unwrap_or_default();
    let stats = names
        .iter()
        .filter_map(|name| observer.exists(&format!("{PATH}/{name}"), false).ok());
    stats.map(|stat| stat.ephemeral_owner).collect()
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
    let barrier = DoubleBarrier::new(&client, PATH, 2, "test");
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

    let other = DoubleBarrier::new(&connect(&server), PATH, 2, "other");
    assert!(block_on(other.enter(None)).unwrap().is_some());
    assert!(block_on(entering).unwrap().is_some());
}

/// Regression: the participant's znode stayed, so its next call passed a barrier for two on its own.
#[test]
fn a_cancelled_participant_withdraws() {
    let server = start(Settings::new());
    let barrier = DoubleBarrier::new(&connect(&server), PATH, 2, "test");
    let mut observer = Session::open(server.address());
    let mut entering = Box::pin(barrier.enter(None));
    until("it has arrived", || {
        let is_waiting = block_on(poll_once(&mut entering)).is_none();
        is_waiting && owners(&mut observer).len() == 1
    });
    drop(entering);
    until("it has withdrawn", || owners(&mut observer).is_empty());
}
