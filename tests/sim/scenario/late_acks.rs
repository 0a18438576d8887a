//! The ACK of the slower follower commits nothing, and wakes as few of the leader's executors as possible.

use proto::record::ANY_VERSION;

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros};

const WRITES: usize = 100;
/// Timers and heartbeats wake an executor after about half of the writes.
const QUIET_MIN: usize = WRITES / 4;

/// Starts three members with an executor for each role.
fn start(seed: Seed) -> SimEnsemble {
    let settings = Settings {
        layout: Some("replica=0/link=1/log=2/serve=3"),
        ..Settings::default()
    };
    SimEnsemble::start(seed, 3, settings)
}

/// Returns the number of writes after whose reply the leader's `role` has slept for `time`.
fn count_quiet(ensemble: &SimEnsemble, leader: NodeId, role: &str, time: Micros) -> usize {
    let mut session = ensemble.session(leader);
    let mut quiet = 0;
    for _ in 0..WRITES {
        session.set("/", b"", ANY_VERSION).expect("it serves");
        let before = ensemble.steps(leader, role);
        ensemble.run_for(time);
        quiet += usize::from(ensemble.steps(leader, role) == before);
    }
    quiet
}

#[test]
fn an_ack_that_crosses_the_commit_wakes_the_link_but_not_the_replica() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start(seed);
        let [leader, near, far] = ensemble.roles();
        ensemble.slow_link(near, leader, 3 * MILLI);
        ensemble.slow_link(far, leader, 5 * MILLI);

        let link = count_quiet(&ensemble, leader, "link", 4 * MILLI);
        assert!(link < QUIET_MIN, "the link slept after {link} writes");
        let replica = count_quiet(&ensemble, leader, "replica", 4 * MILLI);
        assert!(replica >= QUIET_MIN, "the replica slept after {replica} writes");
    });
}

#[test]
fn a_disk_that_finishes_after_the_commit_does_not_wake_the_leader() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start(seed);
        let [leader, _, slow] = ensemble.roles();
        ensemble.inject(Fault::SlowDisk { node: slow, times: 20 });

        let link = count_quiet(&ensemble, leader, "link", 10 * MILLI);
        assert!(link >= QUIET_MIN, "the link slept after {link} writes");
    });
}
