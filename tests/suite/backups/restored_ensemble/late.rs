//! Members that are restored, or first started, after their restored ensemble has begun to serve.

use std::fs;

use support::ensemble::Ensemble;
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;

use super::{expect_stop, has_znode, remove_data, restore_members, stopped_with_backup, three_of_ours};
use crate::under_test;

/// The warning of a member whose restored state is behind the leader's.
const ADVANCED: &str = "is being advanced to the leader's later state";
/// Limits the attempts to make a certain member the leader.
const ELECTIONS_MAX: usize = 5;

/// Restores all members, and writes `/restored` on the first two. The third has not started.
fn running_without_the_third() -> Ensemble {
    let (mut ensemble, backup) = stopped_with_backup(&three_of_ours());
    restore_members(&ensemble, 0..3, &backup);
    for index in 0..2 {
        ensemble.spawn(index);
    }
    ensemble
        .session(0)
        .create("/restored", b"", PERSISTENT)
        .expect("the server serves");
    ensemble
}

/// Restoring the same state again, one member at a time, used to be undone without a warning.
#[test]
#[ignore = "takes long"]
fn a_late_member_warns_that_its_restored_state_is_advanced() {
    let mut ensemble = running_without_the_third();
    ensemble.restart(2);
    assert!(has_znode(&ensemble, 2, "/restored"));
    ensemble.member(2).wait_for_log(ADVANCED);

    let warns = |index| ensemble.member(index).log().contains(ADVANCED);
    assert!(!warns(0), "{}", ensemble.logs());
    assert!(!warns(1), "{}", ensemble.logs());
    assert!(warns(2), "{}", ensemble.logs());
}

/// The ensemble used to have no leader, with no log line that explained why.
#[test]
#[ignore = "takes long"]
fn a_late_member_does_not_complete_a_quorum_and_the_log_has_the_next_step() {
    let mut ensemble = running_without_the_third();
    ensemble.kill(1);
    ensemble.spawn(2);
    ensemble.wait_for("the reason in both logs", |ensemble| {
        assert_eq!(ensemble.mode(2), None, "{}", ensemble.logs());
        let is_advice =
            |line: &str| line.contains("Start the other members") && line.contains("member 3 has not joined");
        let has_advice = |index| ensemble.member(index).log().lines().any(is_advice);
        (has_advice(0) && has_advice(2)).then_some(())
    });

    // Without its restored data, the late member can join.
    ensemble.kill(2);
    remove_data(ensemble.member(2));
    fs::write(ensemble.member(2).data_dir().join("initialize"), "").expect("the test owns the directory");
    ensemble.restart(2);
    assert!(has_znode(&ensemble, 2, "/restored"));
}

/// The error used to claim that the leader had different data, and its first advice discarded the writes since the
/// restore.
#[test]
#[ignore = "takes long"]
fn a_late_member_under_a_zookeeper_leader_gets_the_safe_advice_first() {
    let (mut ensemble, backup) = stopped_with_backup(&[under_test(), under_test(), Kind::ZooKeeper395]);
    restore_members(&ensemble, 0..2, &backup);
    ensemble.wipe(2);
    for index in [0, 2] {
        ensemble.spawn(index);
    }
    ensemble
        .session(0)
        .create("/restored", b"", PERSISTENT)
        .expect("the server serves");

    // ZooKeeper has the higher server id, so it usually wins. It loses if the end of a session has reached only the
    // other member, and the election is then repeated.
    for _ in 0..ELECTIONS_MAX {
        if ensemble.wait_for_leader() == 2 {
            break;
        }
        ensemble.kill(0);
        ensemble.restart(0);
    }
    assert_eq!(ensemble.wait_for_leader(), 2);

    ensemble.spawn(1);
    expect_stop(&mut ensemble, 1, "undo the restore");

    let log = ensemble.member(1).log();
    let steps = [
        "is a ZooKeeper server",
        "move version-2/ringkeeper",
        "restore each",
        "discards all later writes",
    ];
    // `None` sorts first, so all steps are present and in order if the first is present and the positions are sorted.
    let positions = steps.map(|step| log.find(step));
    assert!(positions[0].is_some(), "{log}");
    assert!(positions.is_sorted(), "{log}");

    remove_data(ensemble.member(1));
    ensemble.restart(1);
    assert!(has_znode(&ensemble, 1, "/restored"));
}
