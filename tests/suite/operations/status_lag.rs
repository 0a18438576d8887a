//! The column `behind` of `status`, when servers answer at different times.
//!
//! The command queries stand-ins for the client ports, so that each test decides what happens before an answer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::thread;

use serde::Deserialize;
use support::client::Session;
use support::ensemble::{Ensemble, Settings};
use support::four_letter::ask;
use support::wire::ANY_VERSION;

use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The longest command that `status` sends is `srvr members`.
const COMMAND_LEN_MAX: usize = 64;

/// One line of the output of `status --json`.
#[derive(Debug, Deserialize)]
struct Row {
    zxid: String,
    behind: Option<u64>,
}

impl Row {
    fn zxid(&self) -> u64 {
        u64::from_str_radix(self.zxid.trim_start_matches("0x"), 16).expect("a zxid is hexadecimal")
    }
}

/// Runs `status --json`, which must succeed, and returns its rows.
fn status(servers: &[SocketAddr], options: &[&str]) -> Vec<Row> {
    let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
    let command = ["status", "--json", "--server", &servers.join(",")];
    let finished = ringkeeper(&[&command, options].concat(), None).expect_success("status");

    let parse = |line| serde_json::from_str(line).expect("each line is JSON with a zxid");
    finished.stdout.lines().map(parse).collect()
}

fn lags(rows: &[Row]) -> Vec<Option<u64>> {
    rows.iter().map(|row| row.behind).collect()
}

/// Listens for four-letter commands until the test ends, and responds to each with the result of `answer`.
fn listen(answer: impl Fn(&str) -> String + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut command = [0; COMMAND_LEN_MAX];
            let len = stream.read(&mut command).unwrap_or_default();
            let command = String::from_utf8_lossy(&command[..len]);
            // The command also probes a port that is slow, and does not wait for the responses to that.
            if ["srvr", "srvr members", "mntr", "dirs"].contains(&&*command) {
                let _ = stream.write_all(answer(&command).as_bytes());
            }
        }
    });
    address
}

/// Returns a server that always reports this mode and zxid.
fn fixed_server(mode: &str, zxid: u64) -> SocketAddr {
    let srvr = format!("Zookeeper version: 3.9.5\nZxid: {zxid:#x}\nMode: {mode}\n");
    listen(move |_| srvr.clone())
}

fn start_ensemble() -> Ensemble {
    let settings = Settings::new()
        .line("4lw.commands.whitelist", "srvr")
        .line("ringkeeper.suspectAfterMs", 8000)
        .line("syncLimit", 20);
    Ensemble::start(&[under_test(), under_test(), under_test()], settings)
}

/// Returns a relay for each member. A relay delays each `srvr` until the members have applied one more write. No member
/// ever lags, but each answer has a higher zxid than all earlier ones.
fn delaying_relays(ensemble: &Ensemble) -> Vec<SocketAddr> {
    let sessions: Vec<Session> = (0..ensemble.size()).map(|index| ensemble.session(index)).collect();
    let sessions = Arc::new(Mutex::new(sessions));
    let relay = |member: SocketAddr| {
        let sessions = Arc::clone(&sessions);
        listen(move |command| {
            let mut sessions = sessions.lock().expect("no relay has failed");
            if command == "srvr" {
                sessions[0].set("/", b"", ANY_VERSION).expect("the ensemble serves");
                for session in sessions.iter_mut() {
                    session.sync();
                }
            }
            ask(member, command).expect("the member runs")
        })
    };
    ensemble.addresses().into_iter().map(relay).collect()
}

/// Regression: every member was compared with the one that had answered last, so even the leader looked behind.
#[test]
fn a_late_answer_makes_no_member_look_behind_and_a_real_lag_shows() {
    let ensemble = start_ensemble();
    let mut relays = delaying_relays(&ensemble);
    for options in [&["--all"][..], &[]] {
        let rows = status(&relays, options);
        assert_eq!(lags(&rows), [Some(0); 3], "{rows:?}");
    }

    let leader = ensemble.wait_for_leader();
    let stalled = (leader + 1) % 3;
    let stalled_zxid = status(&relays, &[])[stalled].zxid();
    relays[stalled] = fixed_server("follower", stalled_zxid);

    let rows = status(&relays, &[]);
    let mut expected = [Some(0); 3];
    expected[stalled] = Some(rows[leader].zxid() - stalled_zxid);
    assert_ne!(expected[stalled], Some(0), "{rows:?}");
    assert_eq!(lags(&rows), expected, "{rows:?}");
}

#[test]
fn the_leader_is_not_behind_a_follower_that_has_committed_early() {
    let servers = [
        fixed_server("leader", 0x2_0000_0005),
        fixed_server("follower", 0x2_0000_0007),
        fixed_server("follower", 0x2_0000_0004),
    ];
    assert_eq!(lags(&status(&servers, &[])), [Some(0), Some(0), Some(3)]);
}

/// Regression: a new ZooKeeper leader reports the start of its epoch, so its followers seemed to be in an older one.
#[test]
fn only_a_transaction_of_a_new_epoch_puts_a_server_into_an_older_one() {
    let follower = fixed_server("follower", 0x1_0000_0009);
    let new_leader = fixed_server("leader", 0x2_0000_0000);
    assert_eq!(lags(&status(&[follower, new_leader], &[])), [Some(0); 2]);

    let deposed_leader = fixed_server("leader", 0x1_0000_0009);
    let leader = fixed_server("leader", 0x2_0000_0001);
    let rows = status(&[follower, deposed_leader, leader], &[]);
    assert_eq!(lags(&rows), [None, None, Some(0)]);
}
