//! Thousands of idle sessions behind the proxy spread evenly again after a rolling restart.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use support::client::{Handshake, Session};
use support::ensemble::{LIMIT, Settings};

use super::{expect_ping_reply, send_ping, start};

const SESSIONS: usize = 3_000;
/// The threads among which the sessions are divided.
const GROUPS: usize = 30;
const GROUP_SESSIONS: usize = SESSIONS / GROUPS;
const TIMEOUT_MS: i32 = 30_000;
/// The pause between two pings of a group. Each session then pings after a third of its timeout, as real clients do.
const PING_PAUSE: Duration = Duration::from_millis(TIMEOUT_MS as u64 / 3 / GROUP_SESSIONS as u64);

/// What the test and its client threads share.
#[derive(Default)]
struct Progress {
    opened: AtomicUsize,
    is_over: AtomicBool,
}

/// Opens sessions and keeps them alive until the test is over. Panics if one loses its connection or expires.
fn run_group(address: SocketAddr, progress: &Progress) {
    let handshake = Handshake {
        timeout_ms: TIMEOUT_MS,
        ..Handshake::default()
    };
    let mut sessions = Vec::new();
    for _ in 0..GROUP_SESSIONS {
        let mut session = Session::handshake(address, &handshake).expect("the proxy grants a session");
        send_ping(&mut session);
        progress.opened.fetch_add(1, Relaxed);
        sessions.push(session);
    }

    // A reply is read just before the next ping, so that a session that is moving does not delay the others.
    let mut due = Instant::now();
    let mut index = 0;
    while !progress.is_over.load(Relaxed) {
        due += PING_PAUSE;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        expect_ping_reply(&mut sessions[index]);
        send_ping(&mut sessions[index]);
        index = (index + 1) % GROUP_SESSIONS;
    }

    for session in &mut sessions {
        expect_ping_reply(session);
        session.sync();
    }
}

/// Returns whether the members have all sessions, and their shares differ by at most 10%.
fn is_even(mut counts: [usize; 3]) -> bool {
    counts.sort_unstable();
    let [least, _, most] = counts;
    let has_all_sessions = counts.iter().sum::<usize>() >= SESSIONS;
    let ten_percent = least / 10;
    has_all_sessions && most <= least + ten_percent
}

mod many_sockets {
    use super::*;

    #[test]
    #[ignore = "takes long"]
    fn three_thousand_sessions_spread_evenly_after_a_rolling_restart() {
        let mut cluster = start(Settings::new());
        let address = cluster.address();
        let progress = Arc::new(Progress::default());
        let spawn = |progress: Arc<Progress>| thread::spawn(move || run_group(address, &progress));
        let groups: Vec<_> = (0..GROUPS).map(|_| spawn(Arc::clone(&progress))).collect();
        cluster.ensemble.wait_for("sessions", |_| {
            (progress.opened.load(Relaxed) == SESSIONS).then_some(())
        });

        for member in 0..3 {
            cluster.ensemble.terminate(member);
            cluster.ensemble.restart(member);
            cluster.wait_until_all_are_in_step();
        }

        let restarted = Instant::now();
        let counts = || [0, 1, 2].map(|member| cluster.sessions_on(member).len());
        println!("shares after the last restart: {:?}", counts());
        while !is_even(counts()) {
            cluster.assert_no_closes();
            assert!(restarted.elapsed() < LIMIT, "the shares remain uneven: {:?}", counts());
            thread::sleep(Duration::from_secs(1));
        }
        println!(
            "shares {:.0?} later: {:?}, after {} moves",
            restarted.elapsed(),
            counts(),
            cluster.moves()
        );

        progress.is_over.store(true, Relaxed);
        for group in groups {
            group.join().expect("every session is still connected");
        }
        cluster.assert_no_closes();
    }
}
