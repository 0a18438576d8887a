//! Operators that change the members with `reconfig`.

use support::wire::opcode;

use super::{FIVE, THREE, roll, unpublish, with_wildcard};
use crate::ensemble::SimEnsemble;
use crate::lists::{assert_all_have, list_of, prepare_reconfigurable, spawn_with, start_with};
use crate::member_lists::{add_members, remove_members, replace_members, served_list};
use crate::{SEEDS, for_seeds};
use sim::ensemble::line;
use sim::network::NodeId;
use sim::schedule::SECOND;

/// Sends a `reconfig` to `node`, and asserts that it succeeds.
#[track_caller]
fn reconfigure(ensemble: &SimEnsemble, node: NodeId, change: &[u8]) {
    let result = ensemble.session(node).call(opcode::RECONFIG, change);
    result.expect("the change is accepted");
}

fn remove(ensemble: &SimEnsemble, through: NodeId, node: NodeId) {
    reconfigure(ensemble, through, &remove_members(&(node + 1).to_string()));
}

/// Adds the empty `pod` to `voters` as Pravega's operator does, which Solr's operator uses too. The pod registers as an
/// observer before it starts. Its readiness probe removes it and adds it as a voter, and only then does DNS publish it.
fn add_as_pravega(ensemble: &mut SimEnsemble, voters: &[NodeId], pod: NodeId) {
    let unpublished = unpublish(ensemble, pod);
    reconfigure(ensemble, voters[0], &add_members(&[line(pod, "observer")]));
    spawn_with(ensemble, &[pod], &list_of(voters, &[pod]));
    ensemble.run_for(10 * SECOND);

    remove(ensemble, voters[0], pod);
    ensemble.run_for(SECOND);
    reconfigure(ensemble, voters[0], &add_members(&[line(pod, "participant")]));

    // A resolver may remember for this long that the name did not exist.
    ensemble.run_for(30 * SECOND);
    ensemble.create(voters[0], &format!("/added{pod}"), b"");
    ensemble.lift_all(unpublished);
    ensemble.run_for(10 * SECOND);
}

/// Regression: the second pod waited for its name, which DNS publishes only after the pod has joined.
#[test]
fn pravega_grows_to_three_although_dns_publishes_only_ready_pods() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare_reconfigurable(seed, 3, 0);
        start_with(&mut ensemble, &[0], &list_of(&[0], &[]));
        add_as_pravega(&mut ensemble, &[0], 1);
        add_as_pravega(&mut ensemble, &[0, 1], 2);

        ensemble.kill(&[0]);
        ensemble.wait_for_leader_among(&[1, 2]);
        assert_all_have(&ensemble, &[1, 2], "/added2");
    });
}

/// The probe passes as soon as the pod answers `ruok`, so it can remove the observer before that has joined.
#[test]
fn pravega_adds_a_pod_that_its_probe_has_removed_too_early() {
    for_seeds(2, |seed| {
        let mut ensemble = prepare_reconfigurable(seed, 2, 0);
        start_with(&mut ensemble, &[0], &list_of(&[0], &[]));
        unpublish(&ensemble, 1);
        reconfigure(&ensemble, 0, &add_members(&[line(1, "observer")]));
        remove(&ensemble, 0, 1);

        start_with(&mut ensemble, &[1], &list_of(&[0], &[1]));
        reconfigure(&ensemble, 0, &add_members(&[line(1, "participant")]));
        ensemble.create(1, "/added", b"");
    });
}

/// A pod without its volume registers like a new one, which first makes its id an observer.
#[test]
fn pravega_replaces_a_lost_volume() {
    for_seeds(2, |seed| {
        for pod in THREE {
            let mut ensemble = prepare_reconfigurable(seed, 3, 0);
            start_with(&mut ensemble, &THREE, &list_of(&THREE, &[]));
            ensemble.create(0, "/kept", b"");
            ensemble.wipe(&[pod]);
            ensemble.run_for(2 * SECOND);

            let others = ensemble.all_but(&[pod]);
            add_as_pravega(&mut ensemble, &others, pod);
            ensemble.kill(&[others[0]]);
            ensemble.run_for(2 * SECOND);
            assert_all_have(&ensemble, &[pod, others[1]], "/kept");
        }
    });
}

/// A pod that is no longer wanted removes itself before it stops.
#[test]
fn pravega_shrinks_to_one_pod_and_grows_again_without_the_old_volumes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare_reconfigurable(seed, 3, 0);
        start_with(&mut ensemble, &THREE, &list_of(&THREE, &[]));
        for pod in [2, 1] {
            remove(&ensemble, 0, pod);
            ensemble.run_for(SECOND);
            ensemble.terminate(pod);
        }
        ensemble.create(0, "/shrunk", b"");

        ensemble.wipe(&[1, 2]);
        add_as_pravega(&mut ensemble, &[0], 1);
        assert_all_have(&ensemble, &[0, 1], "/shrunk");
    });
}

/// Makes the first `count` pods the members, by sending the whole list.
fn set_members(ensemble: &SimEnsemble, count: usize) {
    let lines: Vec<String> = (0..count).map(|pod| line(pod, "participant")).collect();
    reconfigure(ensemble, 0, &replace_members(&lines));
    ensemble.run_for(SECOND);
}

/// Scales from `from` to `to` pods as Strimzi does: one at a time, and then with a rolling restart. Every start of a pod
/// writes a list without a version.
fn scale_as_strimzi(ensemble: &mut SimEnsemble, from: usize, to: usize) {
    for pod in from..to {
        start_with(ensemble, &[pod], &with_wildcard(&FIVE[..=pod], pod));
        set_members(ensemble, pod + 1);
    }
    for pod in (to..from).rev() {
        set_members(ensemble, pod);
        ensemble.terminate(pod);
    }

    let pods = &FIVE[..to];
    roll(ensemble, pods, |pod| with_wildcard(pods, pod));
    let path = format!("/{from}-to-{to}");
    ensemble.create(0, &path, b"");
    assert_all_have(ensemble, pods, &path);
    assert_eq!(served_list(ensemble, 0).matches("server.").count(), to);
}

#[test]
fn strimzi_grows_and_shrinks_and_grows_again_on_the_old_volumes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare_reconfigurable(seed, 5, 0);
        start_with(&mut ensemble, &[0], &list_of(&[0], &[]));
        ensemble.create(0, "/kept", b"");
        for (from, to) in [(1, 3), (3, 5), (5, 3), (3, 4)] {
            scale_as_strimzi(&mut ensemble, from, to);
        }
        assert_all_have(&ensemble, &FIVE[..4], "/kept");
    });
}
