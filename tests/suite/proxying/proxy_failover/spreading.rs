//! Thousands of idle sessions behind the proxy spread evenly again after a rolling restart.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::client::{Handshake, Session};
use support::ensemble::{LIMIT, Settings};

use super::{PING_XID, send_ping, start};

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
    let open = |_| {
        let mut session = Session::handshake(address, &handshake).expect("the proxy grants a session");
        send_ping(&mut session);
        progress.opened.fetch_add(1, Relaxed);
        session
    };
    let mut sessions: Vec<Session> = (0..GROUP_SESSIONS).map(open).collect();
    let expect_pong = |session: &mut Session| {
        assert_eq!(
            session.receive_reply().map(|reply| (reply.xid, reply.err)),
            Ok((PING_XID, 0))
        );
    };
    // A reply is read just before the next ping, so that a session that is moving does not delay the others.
    let mut due = Instant::now();
    for at in (0..GROUP_SESSIONS)
        .cycle()
        .take_while(|_| !progress.is_over.load(Relaxed))
    {
        due += PING_PAUSE;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        expect_pong(&mut sessions[at]);
        send_ping(&mut sessions[at]);
    }
    for session in &mut sessions {
        expect_pong(session);
        session.sync();
    }
}

fn is_even(shares: [usize; 3]) -> bool {
    let least = shares[0].min(shares[1]).min(shares[2]);
    let most = shares[0].max(shares[1]).max(shares[2]);
    shares.iter().sum::<usize>() >= SESSIONS && most * 10 <= least * 11
}

#[test]
fn three_thousand_sessions_spread_evenly_after_a_rolling_restart() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    )
    .unwrap();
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
    let shares = || [0, 1, 2].map(|member| cluster.sessions_on(member).len());
    println!("shares after the last restart: {:?}", shares());
    while !is_even(shares()) {
        cluster.assert_no_closes();
        assert!(restarted.elapsed() < LIMIT, "the shares remain uneven: {:?}", shares());
        thread::sleep(Duration::from_secs(1));
    }
    println!(
        "shares {:.0?} later: {:?}, after {} moves",
        restarted.elapsed(),
        shares(),
        cluster.moves()
    );

    progress.is_over.store(true, Relaxed);
    for group in groups {
        group.join().expect("every session is still connected");
    }
    cluster.assert_no_closes();
}
