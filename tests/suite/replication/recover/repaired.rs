//! A member after `ringkeeper repair`. The simulator's scenarios cover its elections.

use std::fs;

use support::ensemble::Ensemble;

use super::{
    EXIT_DATA_DIRECTORY, assert_fails, create_znode, dry_run_until, has_znode, recover, settings, spawn_until_looking,
    start, state_dir, stop_member,
};
use crate::command_line::commands::ringkeeper;

/// Returns three stopped members. Member 2 has missed `/ahead` and `/last`, and the log of member 1 is damaged at `/last`.
fn with_damaged_member() -> Ensemble {
    let mut ensemble = start(3, settings());
    stop_member(&mut ensemble, 2);
    create_znode(&ensemble, 0, "/ahead");
    create_znode(&ensemble, 1, "/ahead");
    create_znode(&ensemble, 1, "/last");
    for index in [1, 0] {
        ensemble.terminate(index);
    }

    let segment = state_dir(&ensemble, 1).join("log/segment.0000000000000001");
    let mut bytes = fs::read(&segment).expect("the member has a log");
    let offset = bytes.windows(5).position(|window| window == b"/last");
    bytes[offset.expect("the write is logged")] ^= 1;
    fs::write(&segment, bytes).expect("the file is ours");
    ensemble
}

/// Starts the repaired member 1 with member 2, and then member 0, which has every write.
fn assert_heals_without_a_loss(ensemble: &mut Ensemble) {
    spawn_until_looking(ensemble, 1);
    let log = ensemble.member(1).log();
    assert!(log.contains("it has been repaired"), "{log}");
    spawn_until_looking(ensemble, 2);

    ensemble.restart(0);
    ensemble.wait_until_all_serve();
    for index in 0..3 {
        assert!(has_znode(ensemble, index, "/last"));
    }
}

/// Regression: members 1 and 2 elected a leader, and member 0 then truncated the writes.
#[test]
fn a_repaired_member_heals_instead_of_voting_and_cannot_be_exported() {
    let mut ensemble = with_damaged_member();
    let config = ensemble.member(1).config_path();
    let repaired = ringkeeper(&["repair"], Some(&config)).expect_success("repair");
    assert!(repaired.stdout.contains("ringkeeper recover"), "{repaired:?}");

    // ZooKeeper would vote with it.
    let target = ensemble.member(1).directory().join("exported");
    let exported = ringkeeper(&["export", &config.display().to_string()], Some(&target));
    assert_fails(&exported, EXIT_DATA_DIRECTORY, "has been repaired");

    assert_heals_without_a_loss(&mut ensemble);
}

#[test]
fn a_member_that_was_repaired_without_its_member_list_heals_too() {
    let mut ensemble = with_damaged_member();
    let data_dir = format!("-DdataDir={}", ensemble.member(1).data_dir().display());
    ringkeeper(&["repair", &data_dir], None).expect_success("repair");

    assert_heals_without_a_loss(&mut ensemble);
}

#[test]
fn a_repaired_member_can_be_recovered_while_a_member_that_is_behind_runs() {
    let mut ensemble = with_damaged_member();
    ringkeeper(&["repair"], Some(&ensemble.member(1).config_path())).expect_success("repair");
    spawn_until_looking(&mut ensemble, 2);
    dry_run_until(&ensemble, 1, &[], "has nothing that the survivor lacks");
    recover(&ensemble, 1, &["--yes"]).expect_success("recover");

    ensemble.kill(2);
    ensemble.wipe(2);
    spawn_until_looking(&mut ensemble, 1);
    ensemble.restart(2);
    assert!(has_znode(&ensemble, 2, "/ahead"));
}

/// Its log is complete, but it has forgotten its promises.
#[test]
fn a_member_whose_data_directory_was_lost_heals_after_a_repair() {
    let mut ensemble = start(3, settings());
    let log_dir = ensemble.member(0).directory().join("logs");
    ensemble.terminate(0);
    let log_base = log_dir.join("version-2/ringkeeper");
    fs::create_dir_all(&log_base).expect("the test owns the directory");
    fs::rename(state_dir(&ensemble, 0).join("log"), log_base.join("log")).expect("the test owns the directory");
    ensemble.change_settings(0, |settings| settings.line("dataLogDir", log_dir.display()));
    ensemble.restart(0);
    ensemble.terminate(0);

    fs::remove_dir_all(state_dir(&ensemble, 0)).expect("the test owns the directory");
    ringkeeper(&["repair", "--accept-loss"], Some(&ensemble.member(0).config_path())).expect_success("repair");
    ensemble.restart(0);
    assert!(ensemble.member(0).log().contains("it has been repaired"));
    assert!(has_znode(&ensemble, 0, "/kept"));
}
