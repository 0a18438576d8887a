//! Tools that change the number of servers by writing another fixed member list. `admission` has a rolling restart from
//! three to five.

use super::{FIVE, THREE, roll};
use crate::ensemble::{INIT_LIMIT, SimEnsemble};
use crate::lists::{assert_all_have, list_of, prepare_static, spawn_with, start_with};
use crate::{SEEDS, Seed, for_seeds};
use sim::faults::Remedy;
use sim::network::NodeId;
use sim::schedule::SECOND;

/// Returns five servers, of which `members` run and have `/kept`.
fn start_with_data(seed: Seed, members: &[NodeId]) -> SimEnsemble {
    let mut ensemble = prepare_static(seed, 5);
    start_with(&mut ensemble, members, &list_of(members, &[]));
    ensemble.create(0, "/kept", b"");
    ensemble.run_for(SECOND);
    ensemble
}

/// Compose recreates all containers whose variables have changed, and an Ansible handler restarts all hosts.
#[test]
fn three_servers_grow_to_five_if_all_restart_at_once() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_with_data(seed, &THREE);
        ensemble.kill(&THREE);
        start_with(&mut ensemble, &FIVE, &list_of(&FIVE, &[]));
        assert_all_have(&ensemble, &FIVE, "/kept");
    });
}

/// The charts add the new pods, and replace the old ones from the highest down whenever `ruok` is answered.
#[test]
fn three_pods_grow_to_five_if_the_rollout_waits_only_for_ruok() {
    for_seeds(SEEDS, |seed| {
        let five = list_of(&FIVE, &[]);
        let mut ensemble = start_with_data(seed, &THREE);
        spawn_with(&mut ensemble, &[3, 4], &five);
        ensemble.run_for(10 * SECOND);
        for pod in [3, 4] {
            assert_eq!(ensemble.four_letter(pod, "ruok"), "imok");
        }

        roll(&mut ensemble, &THREE, |_| list_of(&FIVE, &[]));
        assert_all_have(&ensemble, &FIVE, "/kept");
    });
}

/// Stackable's pods are ready only when they serve, so its rollout replaces no old pod before the new ones are admitted.
#[test]
fn new_pods_that_must_serve_before_the_rollout_need_one_old_pod_restarted() {
    for_seeds(2, |seed| {
        let five = list_of(&FIVE, &[]);
        let mut ensemble = start_with_data(seed, &THREE);
        spawn_with(&mut ensemble, &[3, 4], &five);
        ensemble.run_for(INIT_LIMIT);
        assert!(!ensemble.status()[3].is_serving);

        ensemble.terminate(2);
        start_with(&mut ensemble, &[2], &five);
        assert_all_have(&ensemble, &FIVE, "/kept");
    });
}

/// The two empty servers could be members that have lost their data. In ZooKeeper they can elect one of themselves.
#[test]
fn one_server_grows_to_three_only_with_recover() {
    for_seeds(2, |seed| {
        for was_standalone in [false, true] {
            let mut ensemble = prepare_static(seed, 3);
            ensemble.change_setup(|setup| setup.deployment.is_standalone = was_standalone);
            if was_standalone {
                // This removes `standaloneEnabled=false`.
                ensemble.change_setup(|setup| _ = setup.deployment.settings.pop());
            }
            start_with(&mut ensemble, &[0], &list_of(&[0], &[]));
            ensemble.create(0, "/kept", b"");
            ensemble.terminate(0);

            ensemble.change_setup(|setup| setup.deployment.is_standalone = false);
            spawn_with(&mut ensemble, &THREE, &list_of(&THREE, &[]));
            ensemble.run_for(INIT_LIMIT);
            assert!(ensemble.status().iter().all(|status| !status.is_serving));
            ensemble.assert_logged(1, "ringkeeper recover");

            ensemble.kill(&[0]);
            ensemble.run_command(0, Remedy::Recover { survivor: 0 });
            ensemble.restart(&[0]);
            assert_all_have(&ensemble, &THREE, "/kept");
        }
    });
}

/// A StatefulSet first deletes the last pods, and keeps their volumes for a later increase.
#[test]
fn five_pods_shrink_to_three_and_grow_again_on_their_old_volumes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_with_data(seed, &FIVE);
        ensemble.terminate(4);
        ensemble.terminate(3);
        roll(&mut ensemble, &THREE, |_| list_of(&THREE, &[]));
        ensemble.create(0, "/shrunk", b"");

        spawn_with(&mut ensemble, &[3, 4], &list_of(&FIVE, &[]));
        ensemble.run_for(10 * SECOND);
        roll(&mut ensemble, &THREE, |_| list_of(&FIVE, &[]));
        assert_all_have(&ensemble, &FIVE, "/kept");
        assert_all_have(&ensemble, &FIVE, "/shrunk");
    });
}

#[test]
fn three_pods_shrink_to_an_ensemble_of_one() {
    for_seeds(2, |seed| {
        let mut ensemble = start_with_data(seed, &THREE);
        ensemble.terminate(2);
        ensemble.terminate(1);
        roll(&mut ensemble, &[0], |_| list_of(&[0], &[]));
        assert_all_have(&ensemble, &[0], "/kept");
    });
}

/// With one replica, Bitnami's image writes no `server.` line. That looks like a member whose list was lost.
#[test]
fn three_pods_do_not_shrink_to_a_standalone_server_without_a_command() {
    for_seeds(2, |seed| {
        let mut ensemble = start_with_data(seed, &THREE);
        ensemble.kill(&THREE);
        ensemble.change_setup(|setup| setup.deployment.is_standalone = true);
        ensemble.add_config_line("standaloneEnabled=true");
        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("ringkeeper detach"), "{cause}");
    });
}
