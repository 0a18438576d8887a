//! Which members count: copies, members without their list, replaced members, and members that have nothing to lose.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::command::run;
use support::ensemble::Ensemble;

use super::{
    EXIT_DATA_DIRECTORY, LIMIT, assert_fails, create_znode, has_znode, recover, settings, spawn_until_looking, start,
    state_dir, stop_member,
};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

fn copy(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-a").args([from, to]), LIMIT).expect_success("cp");
}

/// Replaces the files of a stopped member with `copy`.
fn put_back(ensemble: &Ensemble, index: usize, copy: &Path) {
    fs::remove_dir_all(state_dir(ensemble, index)).expect("the test owns the directory");
    fs::rename(copy, state_dir(ensemble, index)).expect("the test owns the directory");
}

/// Gives a stopped member a list of the `members`.
fn set_list(ensemble: &mut Ensemble, index: usize, members: &[usize]) {
    for member in 0..ensemble.size() {
        let line = ensemble.line_without_client(member);
        let (key, value) = line.split_once('=').expect("it is a line of zoo.cfg");
        ensemble.change_settings(index, |settings| settings.without(key));
        if members.contains(&member) {
            ensemble.change_settings(index, |settings| settings.line(key, value));
        }
    }
}

/// Waits until `status` reports that a member has `standing`. None of the `idle` members may serve meanwhile.
fn wait_for_standing(ensemble: &Ensemble, index: usize, standing: &str, idle: &[usize]) {
    let address = ensemble.address(index).to_string();
    let text = format!("standing {standing}: ");
    // The log follows after some seconds, which is far longer than an election takes.
    ensemble.wait_for(&text, |ensemble| {
        for &member in idle {
            assert_eq!(ensemble.mode(member), None, "{}", ensemble.logs());
        }
        ensemble.member(index).log().contains(&text).then_some(())
    });
    assert_fails(&ringkeeper(&["status", "--server", &address], None), 1, &text);
}

/// Regression: the copy voted, and the ensemble served none of the later writes.
#[test]
fn an_older_copy_elects_no_leader_with_a_member_that_lags() {
    lag_beside_older_copy(put_back);
}

#[test]
fn an_older_copy_that_overwrites_the_files_is_recognised_too() {
    lag_beside_older_copy(|ensemble, index, older| copy(&older.join("."), &state_dir(ensemble, index)));
}

fn lag_beside_older_copy(put_back: fn(&Ensemble, usize, &Path)) {
    let mut ensemble = start(3, settings());
    let [lagging, copied, intact] = [0, 1, 2];
    stop_member(&mut ensemble, copied);
    let older = ensemble.member(copied).directory().join("older");
    copy(&state_dir(&ensemble, copied), &older);
    ensemble.restart(copied);
    stop_member(&mut ensemble, lagging);
    create_znode(&ensemble, intact, "/acknowledged");
    ensemble.kill(intact);
    ensemble.kill(copied);
    put_back(&ensemble, copied, &older);

    // A restart does not make it forget that it is a copy.
    spawn_until_looking(&mut ensemble, copied);
    ensemble.terminate(copied);
    ensemble.spawn(copied);
    ensemble.spawn(lagging);
    wait_for_standing(&ensemble, copied, "copied", &[lagging, copied]);

    ensemble.spawn(intact);
    ensemble.wait_until_all_serve();
    assert!(has_znode(&ensemble, lagging, "/acknowledged"));
}

#[test]
fn members_that_were_all_moved_to_new_disks_serve_without_a_command_and_count_from_then_on() {
    let mut ensemble = start(3, settings());
    for index in 0..3 {
        ensemble.terminate(index);
        let moved = ensemble.member(index).directory().join("moved");
        copy(&state_dir(&ensemble, index), &moved);
        put_back(&ensemble, index, &moved);
    }
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    create_znode(&ensemble, 0, "/moved");

    for index in 0..3 {
        ensemble.terminate(index);
    }
    ensemble.spawn(0);
    ensemble.restart(1);
    assert!(has_znode(&ensemble, 1, "/kept"));
}

/// Regression: it served alone, granted a lock that was held, and acknowledged writes that later vanished.
#[test]
fn a_member_that_has_lost_its_list_exits_and_names_both_ways_out() {
    let mut ensemble = start(3, settings());
    stop_member(&mut ensemble, 0);
    set_list(&mut ensemble, 0, &[]);
    ensemble.spawn(0);
    assert_eq!(ensemble.wait_for_exit(0), Some(EXIT_DATA_DIRECTORY));
    let config = ensemble.member(0).config_path();
    let checked = ringkeeper(&["check-config"], Some(&config));
    assert!(!checked.status.success(), "{checked:?}");
    for way_out in ["server.N lines", "ringkeeper detach"] {
        assert!(ensemble.member(0).log_tail(1).contains(way_out), "{}", ensemble.logs());
        assert!(format!("{checked:?}").contains(way_out), "{checked:?}");
    }

    set_list(&mut ensemble, 0, &[0, 1, 2]);
    ensemble.restart(0);
    ensemble.terminate(0);
    set_list(&mut ensemble, 0, &[]);
    ensemble.spawn(0);
    ensemble.wait_for_exit(0);
    ringkeeper(&["detach"], Some(&config)).expect_success("detach");
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/kept"));
}

#[test]
fn a_zookeeper_member_that_has_lost_its_list_exits_after_the_import() {
    let mut ensemble = start(3, settings());
    stop_member(&mut ensemble, 0);
    let data_dir = ensemble.member(0).data_dir().display().to_string();
    let config = ensemble.member(0).config_path().display().to_string();
    ringkeeper(&["export", &config, &data_dir], None).expect_success("export");
    fs::remove_dir_all(state_dir(&ensemble, 0)).expect("the test owns the directory");

    set_list(&mut ensemble, 0, &[]);
    ensemble.change_settings(0, |settings| {
        settings.environment("RINGKEEPER_MIGRATE", "from-zookeeper")
    });
    ensemble.spawn(0);
    assert_eq!(ensemble.wait_for_exit(0), Some(EXIT_DATA_DIRECTORY));

    set_list(&mut ensemble, 0, &[0, 1, 2]);
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/kept"));
}

/// Returns three stopped members with data, whose lists may have a single voter.
fn stopped() -> Ensemble {
    let mut ensemble = start(3, settings().line("standaloneEnabled", false));
    for member in 0..3 {
        ensemble.kill(member);
    }
    ensemble
}

/// Regression: they elected a leader, so a lock had two holders.
#[test]
fn lost_members_that_return_do_not_serve_beside_a_survivor_that_serves_alone() {
    // The member with the higher id opens the connection.
    for (survivor, lost) in [(0, [1, 2]), (2, [0, 1])] {
        let mut ensemble = stopped();
        recover(&ensemble, survivor, &["--yes"]).expect_success("recover");
        set_list(&mut ensemble, survivor, &[survivor]);
        ensemble.restart(survivor);

        for index in lost {
            ensemble.spawn(index);
        }
        for index in lost {
            wait_for_standing(&ensemble, index, "replaced", &lost);
        }
        create_znode(&ensemble, survivor, "/alone");
    }
}

#[test]
fn an_unrelated_ensemble_at_a_listed_address_stops_no_member() {
    let mut ensemble = stopped();
    set_list(&mut ensemble, 0, &[0]);
    ensemble.wipe(0);
    ensemble.restart(0);
    create_znode(&ensemble, 0, "/unrelated");

    ensemble.spawn(1);
    ensemble.restart(2);
    ensemble.member(2).wait_for_log("the data of another ensemble");
    create_znode(&ensemble, 2, "/later");
    assert!(!has_znode(&ensemble, 2, "/unrelated"));
}

/// Regression: the first server had an ensemble id, so the empty ones never voted.
#[test]
fn new_servers_whose_list_grows_before_the_first_client_elect_a_leader() {
    let mut ensemble = Ensemble::prepare(&vec![under_test(); 3], settings().line("standaloneEnabled", false));
    for members in [&[0][..], &[0, 1], &[0, 1, 2]] {
        // The new server starts first, and hears the others with their previous list.
        for &index in members.iter().rev() {
            if ensemble.is_running(index) {
                ensemble.terminate(index);
            }
            set_list(&mut ensemble, index, members);
            spawn_until_looking(&mut ensemble, index);
        }
        for &index in members {
            ensemble.wait_until_serving(index);
        }
    }
    create_znode(&ensemble, 2, "/first");
}

/// Regression: the advice was to start it without data, after which the other voter had no quorum.
#[test]
fn one_of_two_voters_that_is_damaged_is_advised_to_recover_the_other() {
    let mut ensemble = start(2, settings());
    ensemble.terminate(0);
    ensemble.terminate(1);
    super::damage_log(ensemble.member(0));
    ensemble.spawn(0);
    assert_ne!(ensemble.wait_for_exit(0), Some(0));
    let advice = ensemble.member(0).log_tail(1);
    assert!(advice.contains("`ringkeeper recover`"), "{advice}");

    recover(&ensemble, 1, &["--yes"]).expect_success("recover");
    ensemble.wipe(0);
    ensemble.spawn(1);
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/kept"));
}
