//! A repaired member is like a damaged one: it does not vote until it has healed, or has been recovered.

use proto::record::NO_WATCH;
use storage::disk::BLOCK;

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::for_seeds;
use super::healing::{assert_all_have_znode, damage_log, delete_log, forms_no_quorum_with_a_member_that_is_behind};
use sim::faults::Remedy;
use sim::network::NodeId;
use sim::schedule::SECOND;

/// Regression: the repaired member voted with the rest of its log, and the intact member then truncated its own.
#[test]
fn a_repaired_member_forms_no_quorum_with_one_that_is_behind() {
    for damage in [damage_log, delete_log] {
        forms_no_quorum_with_a_member_that_is_behind(|ensemble, node| {
            damage(ensemble, node);
            // The second run finds nothing to repair.
            for _ in 0..2 {
                ensemble.run_command(node, Remedy::Repair);
            }
        });
    }
}

/// Writes `/before`, and then `/kept` in a later block of the log.
fn write_in_two_blocks(ensemble: &SimEnsemble) {
    ensemble.create(0, "/before", b"");
    for number in 0..8 {
        ensemble.create(0, &format!("/padding{number}"), &[0; BLOCK / 4]);
    }
    ensemble.create(0, "/kept", b"");
    ensemble.run_for(3 * SECOND);
}

fn damage_and_repair(ensemble: &mut SimEnsemble, node: NodeId) {
    ensemble.allow_data_loss();
    ensemble.terminate(node);
    damage_log(ensemble, node);
    ensemble.run_command(node, Remedy::Repair);
}

#[test]
fn repaired_members_elect_no_leader_until_one_is_recovered() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        write_in_two_blocks(&ensemble);
        for node in 0..3 {
            damage_and_repair(&mut ensemble, node);
        }
        ensemble.spawn(&[0, 1, 2]);
        ensemble.run_for(INIT_LIMIT);
        assert!(ensemble.status().iter().all(|status| !status.is_serving));

        ensemble.kill(&[0]);
        ensemble.wipe(&[1, 2]);
        ensemble.run_command(0, Remedy::Recover { survivor: 0 });
        ensemble.spawn(&[0]);
        ensemble.run_for(SECOND);
        ensemble.restart(&[1, 2]);
        assert!(ensemble.session(2).exists("/before", NO_WATCH).is_ok());
    });
}

#[test]
fn a_repaired_observer_heals() {
    for_seeds(2, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::default()
        };
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        write_in_two_blocks(&ensemble);
        damage_and_repair(&mut ensemble, 3);
        ensemble.restart(&[3]);
        assert_all_have_znode(&ensemble);
        assert_eq!(ensemble.metric(3, "zk_self_heal_count"), 1);
    });
}

#[test]
fn an_only_voter_serves_after_a_repair_and_its_observer_keeps_the_lost_writes() {
    for_seeds(2, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::default()
        };
        let mut ensemble = SimEnsemble::start(seed, 1, settings);
        write_in_two_blocks(&ensemble);
        damage_and_repair(&mut ensemble, 0);
        ensemble.restart(&[0]);
        assert!(ensemble.session(0).exists("/before", NO_WATCH).is_ok());

        ensemble.wait_for_agreement();
        ensemble.run_for(SECOND);
        assert_eq!(ensemble.metric(1, "zk_lost_histories"), 1);
    });
}

#[test]
fn one_of_two_voters_exits_after_a_repair() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 2, Settings::default());
        write_in_two_blocks(&ensemble);
        damage_and_repair(&mut ensemble, 0);

        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("has been repaired"), "{cause}");
        assert!(cause.contains("ringkeeper recover"), "{cause}");
    });
}

/// Regression: the server started without its last writes, as if a crash had interrupted them.
#[test]
fn a_standalone_server_whose_log_has_lost_its_end_since_it_stopped_needs_a_repair() {
    for_seeds(2, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        write_in_two_blocks(&server);
        server.allow_data_loss();
        server.terminate(0);
        let (segment, offset) = server.find_in_log(0, "/kept").expect("the server has logged it");
        let erase_end = |bytes: &mut Vec<u8>| bytes[offset - offset % BLOCK..].fill(0);
        server.damage(0, |disk| disk.corrupt(&segment, erase_end));

        server.spawn(&[0]);
        let cause = server.wait_for_exit(0);
        assert!(cause.contains("had already reached"), "{cause}");
        server.run_command(0, Remedy::Repair);
        server.restart(&[0]);
        assert!(server.session(0).exists("/before", NO_WATCH).is_ok());
    });
}
