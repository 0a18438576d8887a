//! A member with damaged data fetches the state from the other members, and does not vote until it has that state.

use proto::record::NO_WATCH;
use storage::disk::BLOCK;

use super::ensemble::{INIT_LIMIT, QUORUM_BOOTSTRAP, Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::faults::damage::Damage;
use sim::network::NodeId;
use sim::schedule::SECOND;

/// Overwrites the block of a stopped member's log that has the creation of `/kept`.
pub(crate) fn damage_log(ensemble: &SimEnsemble, node: NodeId) {
    let (segment, offset) = ensemble.find_in_log(node, "/kept").expect("the member has logged it");
    let block_start = offset - offset % BLOCK;
    let erase_block = |bytes: &mut Vec<u8>| bytes[block_start..][..BLOCK].fill(0);
    ensemble.damage(node, |disk| disk.corrupt(&segment, erase_block));
}

/// Deletes all segments of a stopped member.
pub(crate) fn delete_log(ensemble: &SimEnsemble, node: NodeId) {
    ensemble.damage(node, |disk| assert!(!Damage::DeletedLog.apply(disk).is_empty()));
}

/// Returns three stopped members, of which the last has missed the creation of `/kept`.
fn stopped_with_one_behind(seed: Seed, lines: &[&str]) -> SimEnsemble {
    let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(lines));
    ensemble.kill(&[2]);
    ensemble.run_for(SECOND);
    ensemble.create(0, "/kept", b"value");
    for node in 0..2 {
        ensemble.terminate(node);
    }
    ensemble
}

/// Asserts that every member serves `/kept`.
pub(crate) fn assert_all_have_znode(ensemble: &SimEnsemble) {
    for node in ensemble.all() {
        assert!(ensemble.session(node).exists("/kept", NO_WATCH).is_ok());
    }
}

/// Regression: the damaged member's lost data looked like an empty log, and the member voted with that log.
pub(crate) fn forms_no_quorum_with_a_member_that_is_behind(damage: impl Fn(&mut SimEnsemble, NodeId)) {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_one_behind(seed, &["readonlymode.enabled=true"]);
        damage(&mut ensemble, 0);
        for start in 1..=2 {
            ensemble.spawn(&[0, 2]);
            ensemble.run_for(INIT_LIMIT);
            assert!(ensemble.status().iter().all(|status| !status.is_serving));
            assert_eq!(ensemble.status()[0].damaged_starts, start);
            let answer = ensemble.four_letter(0, "srvr");
            assert!(answer.contains("not currently serving"), "not even read-only");
            ensemble.kill(&[0, 2]);
        }

        ensemble.spawn(&[0, 1, 2]);
        assert_all_have_znode(&ensemble);
        assert_eq!(ensemble.metric(0, "zk_self_heal_count"), 1);

        ensemble.kill(&[0, 1]);
        ensemble.spawn(&[0]);
        let kept = ensemble.session(0).exists("/kept", NO_WATCH);
        assert!(kept.is_ok(), "it has the data, and votes again");
    });
}

#[test]
fn a_member_with_a_damaged_block_forms_no_quorum_with_one_that_is_behind() {
    forms_no_quorum_with_a_member_that_is_behind(|ensemble, node| damage_log(ensemble, node));
}

#[test]
fn a_member_without_segments_forms_no_quorum_with_one_that_is_behind() {
    forms_no_quorum_with_a_member_that_is_behind(|ensemble, node| delete_log(ensemble, node));
}

/// The member without data may have been wiped after it acknowledged a write. The only intact member may therefore lack
/// a committed write, and must not be elected.
#[test]
fn a_damaged_member_and_one_that_has_never_joined_form_no_quorum() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::with(&[QUORUM_BOOTSTRAP]));
        ensemble.restart(&[0, 1]);
        ensemble.create(0, "/kept", b"value");
        ensemble.kill(&[0, 1]);

        delete_log(&ensemble, 0);
        ensemble.spawn(&[0, 1, 2]);
        ensemble.run_for(INIT_LIMIT);
        assert!(ensemble.status().iter().all(|status| !status.is_serving));
    });
}

/// Regression: the healed member kept asking for snapshots. A leader does not count the promise of a member that asks
/// for one.
#[test]
fn a_healed_member_counts_in_the_next_election_and_needs_no_further_snapshot() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/kept", b"value");

        // Member 0 has the lowest id, so it does not win an election against a member with the same history.
        ensemble.terminate(0);
        damage_log(&ensemble, 0);
        ensemble.restart(&[0]);

        let leader = ensemble.wait_for_agreement();
        ensemble.kill(&[leader]);
        ensemble.wait_for_agreement();
        ensemble.create(0, "/later", b"");
        assert_eq!(ensemble.status()[0].snapshots_adopted, 1);
    });
}

/// Regression: the member fetched the state again and again without a pause.
#[test]
fn a_member_without_room_for_the_state_pauses_between_attempts() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_one_behind(seed.with_log(), &[]);
        damage_log(&ensemble, 0);

        ensemble.spawn(&[0]);
        ensemble.run_for(SECOND);
        let full = ensemble.inject(Fault::FullDisk { node: 0 });
        ensemble.restart(&[1, 2]);
        ensemble.run_for(INIT_LIMIT);
        let attempts = ensemble.status()[0].promises;

        ensemble.lift(full);
        assert_all_have_znode(&ensemble);
        // The member keeps trying during the 20 s, but on average less than once a second.
        assert!((3..=12).contains(&attempts), "{attempts} attempts");
        ensemble.assert_logged(0, "waits before it tries again");
    });
}

#[test]
fn a_damaged_member_exits_if_the_others_are_no_quorum() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 2, Settings::default());
        ensemble.create(0, "/kept", b"value");
        ensemble.terminate(0);
        damage_log(&ensemble, 0);

        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("ringkeeper repair "), "{cause}");
    });
}

/// The data of a member that has never joined could be an import that exists nowhere else, so the member must not
/// replace it. For that reason, random runs do not damage such a member.
#[test]
fn a_damaged_member_exits_if_it_has_never_joined_its_ensemble() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        ensemble.spawn(&[0]);
        ensemble.run_for(SECOND);
        ensemble.terminate(0);
        let segments = ensemble.files(0, "segment.");
        ensemble.damage(0, |disk| {
            for path in &segments {
                disk.remove_unrecorded(path);
            }
        });
        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("/data0"), "{cause}");
    });
}

/// Regression: the empty log with which a damaged member starts took both segments of the reserve.
#[test]
fn a_member_heals_in_the_space_that_it_has_kept_in_reserve() {
    const SEGMENT_KIB: u32 = 512;
    const SNAPSHOT_KIB: u32 = 32;
    for_seeds(2, |seed| {
        let mut ensemble = stopped_with_one_behind(seed, &[]);
        ensemble.set_segment_kib(SEGMENT_KIB);
        damage_log(&ensemble, 0);
        ensemble.disk(0, |disk| {
            let paths = disk.paths();
            let files = paths.iter().filter_map(|path| disk.bytes(path));
            let used_bytes: u64 = files.map(|bytes| bytes.len() as u64).sum();
            let reserve_bytes = u64::from(2 * SEGMENT_KIB + SNAPSHOT_KIB) << 10;
            disk.set_capacity(Some(used_bytes + reserve_bytes));
        });

        ensemble.restart(&ensemble.all());
        assert_all_have_znode(&ensemble);
        assert_eq!(ensemble.metric(0, "zk_self_heal_count"), 1);
    });
}
