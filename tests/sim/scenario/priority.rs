//! Leader priority keeps the leader near its clients.

use super::ensemble::{QUORUM_BOOTSTRAP, Settings, SimEnsemble};
use super::request::PERSISTENT;
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::{NodeId, set_of};
use sim::schedule::{MILLI, SECOND};

/// The distant member that serves as the tie-breaker. It has the highest id, so it wins every tied election.
const FAR: NodeId = 2;
const HANDOVER_METRIC: &str = "zk_priority_handover_count";

/// Starts two near members, and one with priority 0 at a round trip of 40 ms. The first leader is a near one.
fn with_tie_breaker(seed: Seed) -> SimEnsemble {
    let settings = Settings {
        priorities: &[1, 1, 0],
        ..Settings::with(&[QUORUM_BOOTSTRAP])
    };
    let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
    for (from, to) in [(0, FAR), (FAR, 0), (1, FAR), (FAR, 1)] {
        ensemble.slow_link(from, to, 20 * MILLI);
    }
    ensemble.restart(&[0, 1]);
    ensemble.restart(&[FAR]);
    ensemble
}

/// Returns the other one of the two near members.
fn other_near(near: NodeId) -> NodeId {
    1 - near
}

#[test]
fn a_planned_restart_never_makes_the_far_member_the_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_tie_breaker(seed);
        for _ in 0..4 {
            let leader = ensemble.wait_for_agreement();
            ensemble.terminate(leader);
            assert_eq!(ensemble.wait_for_agreement(), other_near(leader));
            ensemble.restart(&[leader]);
        }
    });
}

/// Regression: an ordinary election followed, which the far member won with its higher id.
#[test]
fn a_near_successor_that_misses_the_handover_still_leads() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_tie_breaker(seed);
        let leader = ensemble.wait_for_agreement();
        let near = other_near(leader);
        ensemble.run_for(SECOND);

        ensemble.slow_link(leader, near, 20 * MILLI);
        ensemble.inject(Fault::Stop { node: leader });
        ensemble.wait_for("handover", |servers| !servers[leader].leads);
        ensemble.inject(Fault::Break {
            one: leader,
            other: near,
        });
        ensemble.wait_for_exit(leader);
        assert_eq!(ensemble.wait_for_agreement(), near);
    });
}

#[test]
fn a_near_member_leads_within_15_s_of_a_kill_and_clients_stay_connected() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_tie_breaker(seed);
        let leader = ensemble.wait_for_agreement();
        let near = other_near(leader);
        let mut sessions = [near, FAR].map(|node| ensemble.session(node));
        ensemble.run_for(SECOND);

        ensemble.kill(&[leader]);
        let took = ensemble.wait_for("near leader", |servers| servers[near].leads);
        assert!((10 * SECOND..15 * SECOND).contains(&took), "{took} µs");

        for (session, path) in sessions.iter_mut().zip(["/near", "/far"]) {
            session
                .create(path, b"", PERSISTENT)
                .expect("the connection stays open");
        }
        assert_eq!(ensemble.metric(FAR, HANDOVER_METRIC), 1);
        assert_eq!(ensemble.metric(FAR, "zk_leader_priority"), 0);
        assert_eq!(ensemble.metric(near, "zk_member_3_leader_priority"), 0);
    });
}

/// Regression: a handover to one member doubled the wait before the next handover to any member.
#[test]
fn a_handover_to_one_member_does_not_delay_that_to_another() {
    for_seeds(2, |seed| {
        let mut ensemble = with_tie_breaker(seed);
        for _ in 0..2 {
            let leader = ensemble.wait_for_agreement();
            let near = other_near(leader);
            ensemble.kill(&[leader]);
            let took = ensemble.wait_for("near leader", |servers| servers[near].leads);
            assert!(took < 15 * SECOND, "{took} µs");
            ensemble.restart(&[leader]);
        }
        assert_eq!(ensemble.metric(FAR, HANDOVER_METRIC), 2);
    });
}

#[test]
fn a_preferred_member_that_is_killed_every_20_s_causes_few_handovers() {
    for_seeds(1, |seed| {
        let settings = Settings {
            priorities: &[2, 1, 1],
            layout: Some("single"),
            ..Settings::default()
        };
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        for _ in 0..30 {
            ensemble.run_for(20 * SECOND);
            ensemble.kill(&[0]);
            ensemble.spawn(&[0]);
        }

        ensemble.wait_for("preferred leader", |servers| servers[0].leads);
        ensemble.run_for(SECOND);
        let handovers = ensemble.metric(1, HANDOVER_METRIC) + ensemble.metric(2, HANDOVER_METRIC);
        // Without a growing pause between handovers, each of the 30 restarts would cause one.
        assert!((2..=8).contains(&handovers), "{handovers} handovers");
    });
}

/// Starts an ensemble whose preferred member 2 is a follower. That member must remain a follower while `faults` last,
/// and then lead.
fn assert_no_handover_during(faults: &[Fault]) {
    for_seeds(2, |seed| {
        let settings = Settings {
            priorities: &[1, 1, 2],
            ..Settings::with(&[QUORUM_BOOTSTRAP])
        };
        let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
        ensemble.restart(&[0, 1]);
        assert_eq!(ensemble.wait_for_agreement(), 1);
        ensemble.restart(&[2]);
        ensemble.run_for(SECOND);

        let active: Vec<_> = faults.iter().map(|fault| ensemble.inject(fault.clone())).collect();
        let before = ensemble.status();
        ensemble.run_for(25 * SECOND);
        assert_eq!(ensemble.status(), before);

        ensemble.lift_all(active);
        ensemble.wait_for("preferred leader", |servers| servers[2].leads);
    });
}

#[test]
fn a_preferred_member_with_a_stale_address_gets_no_handover() {
    assert_no_handover_during(&[0, 1].map(|node| Fault::StaleDns { node, target: 2 }));
}

/// Regression: the other follower was out of service for as long as the preferred member led.
#[test]
fn a_preferred_member_that_another_follower_cannot_reach_gets_no_handover() {
    assert_no_handover_during(&[Fault::Partition {
        one: set_of([0]),
        other: set_of([2]),
    }]);
}
