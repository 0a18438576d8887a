//! Members that are restored, or first started, after their restored ensemble has begun to serve.

use std::fs;

use support::ensemble::Ensemble;
use support::server::Kind;

use super::{expect_stop, has, ours, remove_data, restore, stopped_with_backup};
use crate::under_test;

const ADVANCED: &str = "is being advanced to the leader's later state";
const ELECTIONS_MAX: usize = 5;

/// Restores all members, and writes `/restored` on the first two. The third has not started.
fn running_without_the_third() -> Ensemble {
    let (mut ensemble, backup) = stopped_with_backup(&ours());
    for index in 0..3 {
        restore(ensemble.member(index), backup.path());
    }
    for index in 0..2 {
        ensemble.spawn(index);
    }
    ensemble.session(0).create("/restored", b"", 0).expect("it serves");
    ensemble
}

/// Restoring the same state again, one member at a time, used to be undone without a warning.
#[test]
fn a_late_member_warns_that_its_restored_state_is_advanced() {
    let mut ensemble = running_without_the_third();
    ensemble.restart(2);
    assert!(has(&ensemble, 2, "/restored"));
    ensemble.member(2).wait_for_log(ADVANCED);
    let warns = |index| ensemble.member(index).log().contains(ADVANCED);
    assert_eq!([0, 1, 2].map(warns), [false, false, true], "{}", ensemble.logs());
}

/// The ensemble used to have no leader, with no log line that explained why.
#[test]
fn a_late_member_does_not_complete_a_quorum_and_the_log_has_the_next_step() {
    let mut ensemble = running_without_the_third();
    ensemble.kill(1);
    ensemble.spawn(2);
    ensemble.wait_for("the reason in both logs", |ensemble| {
        assert_eq!(ensemble.mode(2), None, "{}", ensemble.logs());
        let explains = |line: &str| line.contains("Start the other members") && line.contains("late=3");
        [0, 2]
            .iter()
            .all(|&index| ensemble.member(index).log().lines().any(explains))
            .then_some(())
    });
    ensemble.kill(2);
    remove_data(ensemble.member(2));
    fs::write(ensemble.member(2).data_dir().join("initialize"), "").expect("it is ours");
    ensemble.restart(2);
    assert!(has(&ensemble, 2, "/restored"));
}

/// The error used to claim that the leader had different data, and its first advice discarded the writes since the
/// restore.
#[test]
fn a_late_member_under_a_zookeeper_leader_gets_the_safe_advice_first() {
    let (mut ensemble, backup) = stopped_with_backup(&[under_test(), under_test(), Kind::ZooKeeper395]);
    for index in 0..2 {
        restore(ensemble.member(index), backup.path());
    }
    ensemble.wipe(2);
    for index in [0, 2] {
        ensemble.spawn(index);
    }
    ensemble.session(0).create("/restored", b"", 0).expect("it serves");
    // The higher server id wins an election, unless the end of a session has reached only the other member.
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
    let places = steps.map(|step| log.find(step));
    assert!(places[0].is_some() && places.is_sorted(), "{log}");
    remove_data(ensemble.member(1));
    ensemble.restart(1);
    assert!(has(&ensemble, 1, "/restored"));
}
