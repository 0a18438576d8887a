//! A handover that goes wrong costs little more than one that succeeds.

mod fitness;

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::PERSISTENT;
use super::{SEEDS, for_seeds};
use sim::ensemble::server::STOPPED;
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const LEADER: NodeId = 2;
const SUCCESSOR: NodeId = 1;
const OTHER: NodeId = 0;

/// Stops the leader, and resets its connections to `missed` while the HANDOVER is on its way.
fn survives_a_lost_handover(missed: NodeId) {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), LEADER);
        let mut session = ensemble.session(OTHER);
        ensemble.run_for(SECOND);

        ensemble.slow_link(LEADER, missed, 20 * MILLI);
        ensemble.inject(Fault::Stop { node: LEADER });
        ensemble.wait_for("handover", |servers| !servers[LEADER].leads);
        let started_at = ensemble.now();
        ensemble.run_for(MILLI);
        ensemble.inject(Fault::Break {
            one: LEADER,
            other: missed,
        });

        ensemble.wait_for_leader_among(&[OTHER, SUCCESSOR]);
        session
            .create("/after", b"", PERSISTENT)
            .expect("the connection stays open");
        let took = ensemble.now() - started_at;
        // If the leader has already closed its end, no reset arrives. The member then waits for 500 ms of silence, and
        // for 200 ms before it joins a leader that no other member confirms.
        assert!(took < 800 * MILLI, "{took} µs");
        ensemble.wait_for_exit(LEADER);
    });
}

/// Regression: the member could not join the successor, which had no other follower. Writes paused for seconds.
#[test]
fn a_member_that_misses_the_handover_joins_the_successor() {
    survives_a_lost_handover(OTHER);
}

#[test]
fn a_successor_that_misses_the_handover_is_elected() {
    survives_a_lost_handover(SUCCESSOR);
}

/// Regression: a successor waits one second for its voters. The successor also had to store the new epoch within that
/// same second, so a slow disk cost it its term.
#[test]
fn a_successor_with_a_slow_disk_keeps_its_term() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), LEADER);
        ensemble.run_for(SECOND);
        let before = ensemble.status()[OTHER].promises;

        // A sync takes 180 to 900 ms, so four of them fit into the 4 s that a successor has for its disk.
        ensemble.inject(Fault::SlowDisk {
            node: SUCCESSOR,
            times: 3_000,
        });
        ensemble.terminate(LEADER);
        ensemble.wait_for("promise", |servers| servers[OTHER].promises > before);
        let elections = ensemble.metric(OTHER, "zk_looking_count");
        assert_eq!(elections, 1, "only the start needs an election");
    });
}

/// Regression: during its shutdown, the only voter elected itself again after its log had ended, and ordered a fence.
/// The check `shutdown` reports that.
#[test]
fn a_single_voter_that_has_stopped_resumes_no_session() {
    for_seeds(SEEDS, |seed| {
        // Each step delays the resume by another half millisecond, so that it arrives in every phase of the shutdown.
        for step in 0..12 {
            let settings = Settings {
                observers: 1,
                ..Settings::default()
            };
            let mut ensemble = SimEnsemble::start(seed, 1, settings);
            let resume = ensemble.session(0).resume_handshake();
            let connection = ensemble.connection(0);
            ensemble.run_for(10 * MILLI);

            ensemble.inject(Fault::Stop { node: 0 });
            ensemble.run_for(step * MILLI / 2);
            // The handshake may succeed or fail, depending on the step. Only the clean exit matters.
            _ = Session::handshake_on(connection, &resume);
            assert_eq!(ensemble.wait_for_exit(0), STOPPED);
        }
    });
}

/// Regression: alerts that watch `election_time` missed the change of leader at a planned stop.
#[test]
fn a_handover_counts_as_one_election() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, one, other] = ensemble.roles();
        ensemble.run_for(SECOND);
        let elections = |ensemble: &SimEnsemble| [one, other].map(|node| ensemble.metric(node, "zk_cnt_election_time"));
        let before = elections(&ensemble);

        ensemble.terminate(leader);
        ensemble.run_for(SECOND);
        assert_eq!(elections(&ensemble), before.map(|count| count + 1));
    });
}
