//! State transfers that stall or break, because the learner stops reading or the leader stops sending.

use super::ensemble::{Settings, SimEnsemble};
use super::{Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const NODES: usize = 60;
/// Together, the values exceed the socket buffers and the leader's window.
static VALUE: [u8; 50_000] = [7; 50_000];

/// Returns three voters and an observer with a large state. One `learner` is down, and has none of it. The leader is returned too.
fn before_a_transfer(seed: Seed, learner: impl Fn(NodeId) -> NodeId) -> (SimEnsemble, NodeId, NodeId) {
    let settings = Settings {
        observers: 1,
        request_len_max: Some(64 << 10),
        ..Settings::with(&["snapCount=10"])
    };
    let mut ensemble = SimEnsemble::start(seed, 3, settings);
    let leader = ensemble.wait_for_agreement();
    let learner = learner(leader);
    let mut session = ensemble.session(leader);
    ensemble.kill(&[learner]);
    for number in 0..NODES {
        session.create(&format!("/n{number}"), &VALUE, 0).expect("it serves");
        // The leader needs time for its snapshots, after which it purges its log.
        ensemble.run_for(50 * MILLI);
    }
    (ensemble, leader, learner)
}

/// Like [`before_a_transfer`], but the learner has begun to receive the state. Its new log segments have the given size.
fn during_a_transfer(
    seed: Seed,
    segment_kib: u32,
    learner: impl Fn(NodeId) -> NodeId,
) -> (SimEnsemble, NodeId, NodeId) {
    let (mut ensemble, leader, learner) = before_a_transfer(seed, learner);
    ensemble.set_segment_kib(segment_kib);
    ensemble.spawn(&[learner]);
    while !ensemble.disk(learner, |disk| {
        disk.paths()
            .iter()
            .any(|path| path.iter().any(|part| part == "history-1"))
    }) {
        assert!(!ensemble.status()[learner].is_serving, "the learner needed no snapshot");
        ensemble.run_for(MILLI / 10);
    }
    assert_eq!(
        ensemble.status()[learner].snapshots_adopted,
        0,
        "the transfer is already over"
    );
    (ensemble, leader, learner)
}

fn assert_has_all_nodes(ensemble: &SimEnsemble, node: NodeId) {
    ensemble.wait_until_serving(&[node]);
    assert!(ensemble.tree(node, |tree| {
        (0..NODES).all(|number| tree.get(&format!("/n{number}")).is_some())
    }));
}

fn is_writing_snapshot(ensemble: &SimEnsemble, node: NodeId) -> bool {
    let paths = ensemble.disk(node, |disk| disk.paths());
    let mut names = paths.iter().filter_map(|path| path.file_name()?.to_str());
    names.any(|name| name.starts_with("snapshot") && name.ends_with(".tmp"))
}

/// The server used to stop when a snapshot became due while it was sending the tree to a learner.
#[test]
fn a_learner_that_does_not_read_does_not_block_the_leader() {
    for_seeds(2, |seed| {
        let (ensemble, leader, observer) = during_a_transfer(seed, 512, |_| 3);
        let before = ensemble.status();
        let pause = ensemble.pause(observer);
        let mut session = ensemble.session(leader);
        let began = ensemble.now();
        for _ in 0..50 {
            _ = session
                .set("/n0", &VALUE[..10_000], -1)
                .expect("the leader accepts writes")
        }
        assert!(ensemble.now() - began < SECOND, "the writes have waited");
        assert_eq!(ensemble.status(), before);
        ensemble.lift(pause);
        assert_has_all_nodes(&ensemble, observer);
    });
}

/// A leader that stalls while it sends its state counts as lost, like any silent leader.
#[test]
fn a_learner_leaves_a_leader_that_falls_silent_while_it_sends_its_state() {
    for_seeds(2, |seed| {
        let (ensemble, leader, observer) = during_a_transfer(seed, 512, |_| 3);
        ensemble.pause(leader);
        assert_has_all_nodes(&ensemble, observer);
    });
}

/// The follower used to reload its old state only after it had filled a log segment at the throttled rate.
#[test]
fn a_follower_whose_leader_dies_during_a_snapshot_serves_again_within_two_seconds() {
    for_seeds(2, |seed| {
        // Filling such a segment takes 5 s.
        let (mut ensemble, leader, follower) = during_a_transfer(seed, 8 << 10, |leader| (leader + 1) % 3);
        ensemble.kill(&[leader]);
        let took = ensemble.wait_until_serving(&[follower]);
        assert!(took < 2 * SECOND, "it took {took} us");
        assert_has_all_nodes(&ensemble, follower);
    });
}

/// The leader used to wait for 30 s, and so did the healing of damaged files.
#[test]
fn a_leader_repeats_its_abandoned_snapshot_after_the_transfer() {
    for_seeds(2, |seed| {
        let (mut ensemble, leader, observer) = before_a_transfer(seed, |_| 3);
        let mut session = ensemble.session(leader);
        let slow_disk = ensemble.inject(Fault::SlowDisk {
            node: leader,
            times: 256,
        });
        let has_begun = (0..2 * NODES).any(|_| {
            session.set("/n0", &VALUE, -1).expect("it serves");
            is_writing_snapshot(&ensemble, leader)
        });
        assert!(has_begun, "no snapshot has become due");
        // Only a second attempt can have this write.
        session.set("/n1", b"", -1).expect("it serves");
        let last_zxid = ensemble.tree(leader, |tree| tree.last_zxid().to_u64());

        ensemble.spawn(&[observer]);
        assert_has_all_nodes(&ensemble, observer);
        ensemble.lift(slow_disk);
        ensemble.run_for(2 * SECOND);

        let snapshots = ensemble.files(leader, "snapshot");
        let newest = snapshots
            .iter()
            .filter_map(|path| storage::snapshot::seq_of(path.file_name()?.to_str()?))
            .max();
        assert!(newest >= Some(last_zxid), "{snapshots:?}");
    });
}
