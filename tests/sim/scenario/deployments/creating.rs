//! The first start of an ensemble with a fixed member list.

use std::sync::Arc;

use zab::config::EnsembleConfig;

use super::{THREE, unpublish, with_wildcard};
use crate::ensemble::{INIT_LIMIT, QUORUM_BOOTSTRAP, Settings, SimEnsemble};
use crate::lists::{assert_all_have, list_of, prepare_static, spawn_with};
use crate::{SEEDS, for_seeds};
use sim::schedule::{MILLI, SECOND};

/// The incubator's chart starts each pod when the previous one answers `ruok`. Without `publishNotReadyAddresses`, DNS has
/// a pod only from then on.
#[test]
fn pods_that_start_one_by_one_and_get_their_names_late_create_an_ensemble() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        for (pod, unpublished) in THREE.map(|pod| (pod, unpublish(&ensemble, pod))) {
            ensemble.spawn(&[pod]);
            ensemble.run_for(20 * SECOND);
            assert_eq!(ensemble.four_letter(pod, "ruok"), "imok");
            ensemble.lift_all(unpublished);
        }
        ensemble.wait_until_serving(&THREE);
    });
}

/// Confluent's chart, Strimzi and many Compose files give each server `0.0.0.0` as its own address.
#[test]
fn servers_with_the_wildcard_in_their_own_lines_create_an_ensemble() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        for node in THREE {
            spawn_with(&mut ensemble, &[node], &with_wildcard(&THREE, node));
        }
        ensemble.create(0, "/created", b"");
        assert_all_have(&ensemble, &THREE, "/created");
    });
}

/// An Ansible role starts the service on all hosts, and its handler restarts it at once because `zoo.cfg` is new. The
/// restart can interrupt any step of the first election.
#[test]
fn servers_that_all_restart_during_their_first_election_create_an_ensemble() {
    for_seeds(2, |seed| {
        for delay_ms in (0..200).step_by(7) {
            let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
            ensemble.spawn(&THREE);
            ensemble.run_for(delay_ms * MILLI);
            ensemble.kill(&THREE);
            ensemble.restart(&THREE);
        }
    });
}

/// With authentication, Bitnami's image starts the first server once to set ACLs, and then starts it again.
#[test]
fn the_first_server_can_restart_as_soon_as_it_has_served() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        ensemble.spawn(&THREE);
        ensemble.create(0, "/protected", b"");
        ensemble.terminate(0);
        ensemble.restart(&[0]);
        assert_all_have(&ensemble, &THREE, "/protected");
    });
}

/// A supervisor lists the hosts that it has discovered, and restarts all servers whenever it finds another.
#[test]
fn servers_whose_list_grows_before_any_client_connects_create_an_ensemble() {
    for_seeds(2, |seed| {
        let mut ensemble = prepare_static(seed, 3);
        for count in 1..=3 {
            let known = &THREE[..count];
            ensemble.kill(known);
            spawn_with(&mut ensemble, known, &list_of(known, &[]));
            ensemble.run_for(10 * SECOND);
        }
        ensemble.create(0, "/created", b"");
    });
}

/// Returns the list of Altinity's manifest, in which the first member is a quorum by itself.
fn weighted_list() -> Arc<EnsembleConfig> {
    let weights = "group.1=1:2:3\nweight.1=10\nweight.2=1\nweight.3=1";
    let text = format!("{weights}\n{}", list_of(&THREE, &[]).to_text());
    Arc::new(EnsembleConfig::parse(&text).expect("it is valid"))
}

/// Altinity's manifest starts a pod only when the previous one serves, and DNS publishes only pods that serve. An empty
/// first pod cannot know that it has not lost its volume, so it needs a setting.
///
/// Regression: the other pods waited for their names, although no quorum depends on their votes.
#[test]
fn a_first_pod_that_is_a_quorum_by_itself_creates_an_ensemble_only_with_a_setting() {
    for_seeds(2, |seed| {
        let mut ensemble = prepare_static(seed, 3);
        let names = THREE.map(|pod| (pod, unpublish(&ensemble, pod)));
        spawn_with(&mut ensemble, &[0], &weighted_list());
        ensemble.run_for(INIT_LIMIT);
        assert!(!ensemble.status()[0].is_serving);
        ensemble.kill(&[0]);

        ensemble.add_config_line(QUORUM_BOOTSTRAP);
        for (pod, unpublished) in names {
            ensemble.restart(&[pod]);
            ensemble.lift_all(unpublished);
        }
        ensemble.create(0, "/kept", b"");

        for pod in [1, 2] {
            ensemble.wipe(&[pod]);
            ensemble.run_for(2 * SECOND);
            let unpublished = unpublish(&ensemble, pod);
            ensemble.restart(&[pod]);
            ensemble.lift_all(unpublished);
        }
        assert_all_have(&ensemble, &THREE, "/kept");
    });
}
