//! Members find one that has a new address, while DNS still has the old one.

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

/// The time within which a member must join.
const JOIN_TIME_MAX: Micros = 3 * SECOND;

/// Starts members that listen as in a pod, and whose names keep their first addresses for good.
fn start_with_cached_addresses(seed: Seed, voters: usize) -> SimEnsemble {
    start_with_observers(seed, voters, 0)
}

/// Like [`start_with_cached_addresses`], with observers after the voters.
fn start_with_observers(seed: Seed, voters: usize, observers: usize) -> SimEnsemble {
    let settings = Settings {
        observers,
        ..Settings::with(&["quorumListenOnAllIPs=true"])
    };
    let ensemble = SimEnsemble::start(seed, voters, settings);
    ensemble.create(0, "/before", b"");
    for node in ensemble.all() {
        ensemble.inject(Fault::CachedAddress { node });
    }
    ensemble
}

/// Starts a stopped member with a new address, and checks that it joins in time.
fn assert_joins_from_new_address(ensemble: &mut SimEnsemble, node: NodeId) {
    ensemble.inject(Fault::NewAddress { node });
    // Meanwhile, the others begin to dial the old address, which does not answer.
    ensemble.run_for(300 * MILLI);
    ensemble.spawn(&[node]);
    let took = ensemble.wait_until_serving(&[node]);
    assert!(took < JOIN_TIME_MAX, "n{node} took {took} µs");
}

/// Regression: the member with the lowest id waited until DNS was current, because the others dialled back to its name.
#[test]
fn a_member_with_a_new_address_joins_at_once_if_it_has_data() {
    for_seeds(2, |seed| {
        for node in 0..3 {
            let mut ensemble = start_with_cached_addresses(seed, 3);
            ensemble.kill(&[node]);
            assert_joins_from_new_address(&mut ensemble, node);
        }
    });
}

#[test]
fn a_member_with_a_new_address_can_lead() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_with_cached_addresses(seed, 3);
        ensemble.kill(&[0]);
        assert_joins_from_new_address(&mut ensemble, 0);

        // Only the member with the new address has this write once the leader is gone.
        ensemble.kill(&[1]);
        ensemble.create(0, "/acknowledged", b"");
        ensemble.kill(&[2]);
        ensemble.spawn(&[1]);

        // The restarted member is found by its name, and has to be told where the other is.
        let took = ensemble.wait_for("new leader", |servers| servers[0].leads && servers[1].is_serving);
        assert!(took < JOIN_TIME_MAX, "{took} µs");
    });
}

/// Regression: the observer withheld its query until the voter had proved itself with a notification. A voter notifies
/// an observer only in reply to a query, so both waited forever.
#[test]
fn an_observer_follows_a_leader_with_a_new_address() {
    for_seeds(SEEDS, |seed| {
        let observer = 3;
        let mut ensemble = start_with_observers(seed, 3, 1);
        ensemble.kill(&[0]);
        assert_joins_from_new_address(&mut ensemble, 0);

        // Only the member with the new address has this write, so it becomes the leader.
        ensemble.kill(&[1]);
        ensemble.create(0, "/acknowledged", b"");
        ensemble.kill(&[2]);
        ensemble.spawn(&[1]);
        ensemble.wait_for("new leader", |servers| servers[0].leads && servers[1].is_serving);

        let took = ensemble.wait_until_serving(&[observer]);
        assert!(took < JOIN_TIME_MAX, "{took} µs");
        ensemble.create(observer, "/after", b"");
    });
}

/// Neither of the two can reach the other by name, so only the third member can tell them where to dial.
#[test]
fn two_members_with_new_addresses_keep_serving_when_the_third_stops() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_with_cached_addresses(seed, 3);
        for node in [2, 1] {
            ensemble.terminate(node);
            assert_joins_from_new_address(&mut ensemble, node);
        }
        ensemble.run_for(2 * SECOND);

        ensemble.terminate(0);
        let took = ensemble.wait_for_leader_among(&[1, 2]);
        assert!(took < SECOND, "{took} µs");
        ensemble.create(1, "/after", b"");
    });
}
