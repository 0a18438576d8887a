//! Lock holders whose member is silently partitioned from the quorum but still answers them.
//!
//! Regression: a holder treated ping replies as proof that its session was alive, and kept running alongside the next
//! holder.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use proto::record::NO_WATCH;
use support::ensemble::{Ensemble, Settings};
use support::network::{self, Network};
use support::server::{self, Kind};

use crate::command_line::exit_code;
use crate::coordination::jobs::{Holder, JobDir, state};
use crate::{start, under_test};

const LEADER: usize = 2;
/// Five minutes, so that no member closes a silent link during a test.
const SYNC_LIMIT_TICKS: u32 = 600;
const RECIPES: [&str; 3] = ["lock /l", "elect /e", "semaphore /s --leases 1"];
/// The session timeout of the holder that must keep its lock. The holder has a quarter of this time to change members.
const MOVER_TIMEOUT: Duration = Duration::from_secs(12);
/// The position of the server id in a session id.
const SERVER_ID_SHIFT: u32 = 56;

/// Starts two followers of the kind `followers`, with `followers_sync_limit` as their `syncLimit`, and a Java leader.
fn start_ensemble(network: &Network, followers: &Kind, followers_sync_limit: u32) -> Ensemble {
    let kinds = [followers.clone(), followers.clone(), Kind::ZooKeeper395];
    let mut ensemble = Ensemble::prepare(&kinds, Settings::new().on(network).quorum_bootstrap());
    for index in [LEADER, 0, 1] {
        let limit = if index == LEADER {
            SYNC_LIMIT_TICKS
        } else {
            followers_sync_limit
        };
        ensemble.change_settings(index, |settings| settings.line("syncLimit", limit));
        ensemble.spawn(index);

        // Of two empty members, the one with the higher id wins.
        if index != LEADER {
            ensemble.wait_until_serving(index);
        }
    }
    assert_eq!(ensemble.wait_for_agreement(), LEADER);
    ensemble
}

/// Starts a holder of each recipe on `member` and partitions that member. Checks that each job has ended when its
/// successor starts on `other`, and returns the time of the partition.
fn assert_one_holder(ensemble: &Ensemble, network: &Network, member: usize, other: usize) -> Instant {
    let dirs = RECIPES.map(|recipe| (recipe, JobDir::new()));
    let start = |index: usize, script: &str| -> Vec<Holder> {
        let address = ensemble.address(index).to_string();
        let mut holders = Vec::new();
        for (recipe, dir) in &dirs {
            holders.push(dir.spawn(&address, &format!("{recipe} --session-timeout 6000"), script));
        }
        holders
    };

    let holders = start(member, "trap '' TERM; sh work first");
    for (_, dir) in &dirs {
        assert!(state(dir.wait_for_pid("first")).is_some());
    }

    for peer in (0..3).filter(|peer| *peer != member) {
        network.cut(member, peer);
        network.cut(peer, member);
    }

    let cut_at = Instant::now();
    // A successor creates the file `overlap` if the process of the first job still exists when it starts.
    let _successors = start(other, "[ -e /proc/$(cat first.pid) ] && touch overlap; sh work next");

    for ((recipe, dir), mut holder) in dirs.iter().zip(holders) {
        dir.wait_for_pid("next");
        assert!(!dir.file("overlap").exists(), "{recipe}: two holders ran at once");
        assert_eq!(holder.wait(), Some(exit_code::KILLED), "{recipe}");
    }
    cut_at
}

/// Partitions the follower that a lock holder is connected to. Holders that know only this member must stop, and one
/// that knows both followers must move.
fn cut_off_a_follower(kind: &Kind) {
    network::within(3, |network| {
        let ensemble = start_ensemble(network, kind, SYNC_LIMIT_TICKS);

        let dir = JobDir::new();
        let both = format!("{},{}", ensemble.address(0), ensemble.address(1));
        let words = format!("lock /m --session-timeout {}", MOVER_TIMEOUT.as_millis());
        let _mover = dir.spawn(&both, &words, "sh work job");
        let job = dir.wait_for_pid("job");

        let mut session = ensemble.session(LEADER);
        let name = session.children("/m", NO_WATCH).expect("the lock is held").remove(0);
        // The top byte of a session id is the server id of the member that created it. That id is the index plus 1.
        let owner = session
            .exists(&format!("/m/{name}"), NO_WATCH)
            .expect("the lock is held")
            .ephemeral_owner;
        let member = usize::try_from(owner >> SERVER_ID_SHIFT).expect("a small id") - 1;

        let cut_at = assert_one_holder(&ensemble, network, member, LEADER);
        // Wait until a quarter of a timeout after the session would have expired if the holder had not moved.
        thread::sleep((MOVER_TIMEOUT * 5 / 4).saturating_sub(cut_at.elapsed()));
        assert!(state(job).is_some(), "a holder that knows another member moves there");

        let znodes = ensemble.session(LEADER).children("/m", NO_WATCH).expect("it exists");
        assert_eq!(znodes.len(), 3, "the holder still has its znodes");
    });
}

#[test]
#[ignore = "needs root"]
fn a_holder_at_a_java_follower_without_its_leader_stops_or_moves() {
    cut_off_a_follower(&Kind::ZooKeeper395);
}

#[test]
#[ignore = "needs root"]
fn a_holder_at_our_follower_without_its_java_leader_stops_or_moves() {
    cut_off_a_follower(&under_test());
}

/// A ZooKeeper leader that has been replaced still answers `sync`, so a holder cannot rely on that reply either.
#[test]
#[ignore = "needs root"]
fn a_holder_at_a_deposed_java_leader_stops() {
    network::within(3, |network| {
        let followers_sync_limit = 10;
        let ensemble = start_ensemble(network, &under_test(), followers_sync_limit);
        assert_one_holder(&ensemble, network, LEADER, 0);
    });
}

/// Starts threads that copy bytes from one stream to another with a constant delay.
fn spawn_delayed_copy(mut from: TcpStream, mut to: TcpStream, latency: Duration) {
    let (sender, receiver) = mpsc::channel();
    to.set_nodelay(true).expect("it is a socket");
    thread::spawn(move || {
        let mut bytes = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut bytes) {
            // The send fails only if the writing thread has ended.
            let _ = sender.send((Instant::now() + latency, bytes[..len].to_vec()));
        }
    });

    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // The peer may have closed its connection.
            let _ = to.write_all(&bytes);
        }
        to.shutdown(Shutdown::Both)
    });
}

/// Regression: the pause between two renewals started only after the reply, so the lease expired.
#[test]
fn a_holder_on_a_slow_link_keeps_its_lock() {
    let server = start(server::Settings::new());
    let dir = JobDir::new();
    let relay = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = relay.local_addr().expect("the listener is bound").to_string();
    // The job outlasts the session timeout, so it succeeds only if the lock is renewed in time.
    let mut holder = dir.spawn(&address, "lock /l --session-timeout 8000", "sleep 9");

    let (client, _) = relay.accept().expect("the holder connects");
    let upstream = TcpStream::connect(server.address()).expect("the server serves");
    let latency = Duration::from_millis(250);
    spawn_delayed_copy(client.try_clone().unwrap(), upstream.try_clone().unwrap(), latency);
    spawn_delayed_copy(upstream, client, latency);

    assert_eq!(holder.wait(), Some(0));
}
