//! State transfers that stall or break, because the learner stops reading or the leader stops sending.

mod spooling;

use proto::record::ANY_VERSION;

use super::ensemble::{Settings, SimEnsemble};
use super::request::PERSISTENT;
use super::{Seed, for_seeds};
use sim::disk::{Calls, FileKind};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const ZNODES: usize = 60;
/// Together, the values exceed the socket buffers and the leader's window.
static VALUE: [u8; 50_000] = [7; 50_000];
/// The server after the three voters.
const OBSERVER: NodeId = 3;
/// The size of the learner's new log segments, unless a test needs larger ones.
const SEGMENT_KIB: u32 = 512;

/// Starts three voters and an observer, and returns the leader too.
fn start(seed: Seed) -> (SimEnsemble, NodeId) {
    let settings = Settings {
        observers: 1,
        request_len_max: Some(64 << 10),
        ..Settings::with(&["snapCount=10"])
    };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    let leader = ensemble.wait_for_agreement();
    (ensemble, leader)
}

/// Kills `learner`, and creates a large state that it can only get from a snapshot.
fn leave_behind(ensemble: &mut SimEnsemble, leader: NodeId, learner: NodeId) {
    let mut session = ensemble.session(leader);
    ensemble.kill(&[learner]);
    let first_segment = ensemble.files(leader, "segment.").remove(0);
    for number in 0..ZNODES {
        session
            .create(&format!("/n{number}"), &VALUE, PERSISTENT)
            .expect("it serves");
        // The leader needs time for its snapshots, after which it purges its log.
        ensemble.run_for(50 * MILLI);
    }

    // The intervals between snapshots are random, so the purge can need more.
    let mut writes = 0;
    while ensemble.files(leader, "segment.").contains(&first_segment) {
        writes += 1;
        assert!(writes <= 2 * ZNODES, "the leader has not purged its log");
        session.set("/n0", &VALUE, ANY_VERSION).expect("it serves");
        ensemble.run_for(50 * MILLI);
    }
}

/// Starts `learner` with log segments of this size, and returns when it has begun to receive the state.
fn begin_transfer(ensemble: &mut SimEnsemble, learner: NodeId, segment_kib: u32) {
    ensemble.set_segment_kib(segment_kib);
    ensemble.spawn(&[learner]);
    while !has_new_history(ensemble, learner) {
        assert!(!ensemble.status()[learner].is_serving, "the learner needed no snapshot");
        ensemble.run_for(MILLI / 10);
    }

    let snapshots_adopted = ensemble.status()[learner].snapshots_adopted;
    assert_eq!(snapshots_adopted, 0, "the transfer is already over");
}

/// Returns whether a server has a file in the directory for the first state that it gets from a leader.
fn has_new_history(ensemble: &SimEnsemble, node: NodeId) -> bool {
    let paths = ensemble.disk(node, |disk| disk.paths());
    let mut parts = paths.iter().flat_map(|path| path.iter());
    parts.any(|part| part == "history-1")
}

fn assert_has_all_znodes(ensemble: &SimEnsemble, node: NodeId) {
    ensemble.wait_until_serving(&[node]);
    ensemble.tree(node, |tree| {
        for number in 0..ZNODES {
            assert!(tree.get(&format!("/n{number}")).is_some());
        }
    });
}

fn is_writing_snapshot(ensemble: &SimEnsemble, node: NodeId) -> bool {
    let paths = ensemble.disk(node, |disk| disk.paths());
    let mut names = paths.iter().filter_map(|path| path.file_name()?.to_str());
    names.any(|name| name.starts_with("snapshot") && name.ends_with(".tmp"))
}

/// Writes until the leader has begun a snapshot.
fn begin_snapshot(ensemble: &SimEnsemble, leader: NodeId) {
    let mut session = ensemble.session(leader);
    for writes in 1.. {
        assert!(writes <= 2 * ZNODES, "no snapshot has become due");
        session.set("/n0", &VALUE, ANY_VERSION).expect("it serves");
        if is_writing_snapshot(ensemble, leader) {
            break;
        }
    }
}

/// Asserts that `node` has a snapshot that covers `zxid`.
fn assert_has_snapshot(ensemble: &SimEnsemble, node: NodeId, zxid: u64) {
    let snapshots = ensemble.files(node, "snapshot");
    let names = snapshots.iter().filter_map(|path| path.file_name()?.to_str());
    let newest = names.filter_map(storage::snapshot::seq_of).max();
    assert!(newest >= Some(zxid), "{snapshots:?}");
}

/// Regression: the leader stopped when a snapshot became due while it was sending the tree to a learner.
#[test]
fn a_learner_that_does_not_read_does_not_block_the_leader() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader) = start(seed);
        leave_behind(&mut ensemble, leader, OBSERVER);
        begin_transfer(&mut ensemble, OBSERVER, SEGMENT_KIB);
        let before = ensemble.status();

        let pause = ensemble.pause(OBSERVER);
        let mut session = ensemble.session(leader);
        let started_at = ensemble.now();
        let value = &VALUE[..10_000];
        for _ in 0..50 {
            session
                .set("/n0", value, ANY_VERSION)
                .expect("the leader accepts writes");
        }
        assert!(ensemble.now() - started_at < SECOND, "the writes have waited");
        assert_eq!(ensemble.status(), before);

        ensemble.lift(pause);
        assert_has_all_znodes(&ensemble, OBSERVER);
    });
}

/// A leader that stalls while it sends its state counts as lost, like any silent leader.
#[test]
fn a_learner_leaves_a_leader_that_falls_silent_while_it_sends_its_state() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader) = start(seed);
        leave_behind(&mut ensemble, leader, OBSERVER);
        begin_transfer(&mut ensemble, OBSERVER, SEGMENT_KIB);

        ensemble.pause(leader);
        assert_has_all_znodes(&ensemble, OBSERVER);
    });
}

/// Regression: the follower reloaded its old state only after it had filled a log segment at the throttled rate.
#[test]
fn a_follower_whose_leader_dies_during_a_snapshot_serves_again_within_two_seconds() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader) = start(seed);
        let follower = (leader + 1) % 3;
        leave_behind(&mut ensemble, leader, follower);
        // Filling a segment of this size takes 5 s.
        let large_segment_kib = 8 << 10;
        begin_transfer(&mut ensemble, follower, large_segment_kib);

        ensemble.kill(&[leader]);
        let took = ensemble.wait_until_serving(&[follower]);
        assert!(took < 2 * SECOND, "it took {took} us");
        assert_has_all_znodes(&ensemble, follower);
    });
}

/// Regression: after a transfer had interrupted its snapshot, the leader waited for 30 s before it tried again. The
/// repair of damaged files waited just as long.
#[test]
fn a_leader_repeats_its_abandoned_snapshot_after_the_transfer() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader) = start(seed.with_log());
        leave_behind(&mut ensemble, leader, OBSERVER);
        begin_snapshot(&ensemble, leader);
        // The snapshot has just begun. It must still be in progress when the observer asks for the state.
        let slow_disk = ensemble.inject(Fault::SlowDisk {
            node: leader,
            times: 2048,
        });
        let last_zxid = ensemble.tree(leader, |tree| tree.last_zxid().to_u64());

        ensemble.spawn(&[OBSERVER]);
        assert_has_all_znodes(&ensemble, OBSERVER);
        ensemble.assert_logged(leader, "abandoned a snapshot to send one to a learner");
        ensemble.lift(slow_disk);
        ensemble.run_for(2 * SECOND);

        assert_has_snapshot(&ensemble, leader, last_zxid);
    });
}

/// Regression: the transfer had ended before the leader had removed the abandoned file. The leader then assumed that
/// its tree was being replaced, and waited until the next snapshot was due.
#[test]
fn a_leader_repeats_its_abandoned_snapshot_if_the_transfer_breaks_at_once() {
    for_seeds(4, |seed| {
        let (mut ensemble, leader) = start(seed.with_log());
        leave_behind(&mut ensemble, leader, OBSERVER);
        begin_snapshot(&ensemble, leader);
        let slow_disk = ensemble.inject(Fault::SlowDisk {
            node: leader,
            times: 50_000,
        });
        let last_zxid = ensemble.tree(leader, |tree| tree.last_zxid().to_u64());

        // With some seeds, the file disappears at the start of its removal, which then takes at least 200 ms more.
        ensemble.spawn(&[OBSERVER]);
        while is_writing_snapshot(&ensemble, leader) {
            ensemble.run_for(MILLI);
        }
        ensemble.kill(&[OBSERVER]);
        ensemble.run_for(100 * MILLI);
        ensemble.lift(slow_disk);
        ensemble.run_for(5 * SECOND);

        assert_has_snapshot(&ensemble, leader, last_zxid);
        ensemble.assert_logged(leader, "abandoned a snapshot to send one to a learner");
    });
}

/// Regression: the learner synced the empty log after the snapshot once more. If that failed, it only logged the error.
#[test]
fn a_learner_exits_if_the_log_of_its_new_state_cannot_be_synced() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader) = start(seed);
        leave_behind(&mut ensemble, leader, OBSERVER);
        begin_transfer(&mut ensemble, OBSERVER, SEGMENT_KIB);
        ensemble.inject(Fault::FailingCall {
            node: OBSERVER,
            calls: Calls::Syncs(FileKind::Segment),
        });

        ensemble.create(leader, "/later", b"");
        let exit = ensemble.wait_for_exit(OBSERVER);
        assert!(exit.contains("a failed sync cannot be retried"), "{exit}");
    });
}
