//! Tools that replace a server or its disk. `lost_majority` has the loss of most disks, and `new_addresses` has pods that
//! keep their volumes.

use proto::record::NO_WATCH;

use super::{THREE, with_wildcard};
use crate::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use crate::lists::{assert_all_have, spawn_with};
use crate::overwritten_files::move_to_new_disk;
use crate::{SEEDS, for_seeds};
use sim::faults::Fault;
use sim::schedule::SECOND;

/// Without persistence, every rollout of a chart gives each pod an empty disk and a new address, which DNS has only later.
#[test]
fn pods_without_volumes_keep_the_data_through_a_rollout() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        for pod in THREE {
            spawn_with(&mut ensemble, &[pod], &with_wildcard(&THREE, pod));
        }
        ensemble.create(0, "/kept", b"");
        ensemble.run_for(SECOND);

        for pod in THREE.into_iter().rev() {
            ensemble.terminate(pod);
            ensemble.wipe(&[pod]);
            let stale_name = ensemble.inject(Fault::CachedAddress { node: pod });
            ensemble.inject(Fault::NewAddress { node: pod });
            spawn_with(&mut ensemble, &[pod], &with_wildcard(&THREE, pod));
            ensemble.run_for(5 * SECOND);
            ensemble.lift(stale_name);
            ensemble.wait_until_serving(&THREE);
        }
        assert_all_have(&ensemble, &THREE, "/kept");
    });
}

/// `docker compose down --volumes`, or a new installation of a chart without the old claims.
#[test]
fn servers_that_all_lose_their_volumes_create_a_new_ensemble() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/old", b"");
        ensemble.allow_data_loss();
        ensemble.wipe(&THREE);
        ensemble.restart(&THREE);
        assert!(ensemble.session(0).exists("/old", NO_WATCH).is_err());
    });
}

/// `docker compose down` and `up`, or a new installation on the old claims, changes every address at once.
#[test]
fn servers_that_all_get_new_addresses_keep_their_data() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/kept", b"");
        for node in THREE {
            ensemble.terminate(node);
            ensemble.inject(Fault::NewAddress { node });
        }
        ensemble.restart(&THREE);
        assert_all_have(&ensemble, &THREE, "/kept");
    });
}

/// A migration of the claims, or a restore by a backup tool that copies files, stops all pods first.
#[test]
fn servers_whose_files_were_all_copied_serve_once_all_of_them_run() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/kept", b"");
        for node in THREE {
            ensemble.terminate(node);
            move_to_new_disk(&ensemble, node);
        }

        ensemble.spawn(&[0, 1]);
        ensemble.run_for(INIT_LIMIT);
        assert!(ensemble.status().iter().all(|status| !status.is_serving));
        ensemble.spawn(&[2]);
        assert_all_have(&ensemble, &THREE, "/kept");
    });
}

#[test]
fn servers_whose_files_are_copied_one_at_a_time_keep_serving() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        for node in THREE {
            ensemble.terminate(node);
            move_to_new_disk(&ensemble, node);
            ensemble.run_for(SECOND);
            ensemble.create((node + 1) % 3, &format!("/{node}"), b"");
            ensemble.restart(&[node]);
            ensemble.run_for(SECOND);
        }
        assert_all_have(&ensemble, &THREE, "/2");
    });
}
