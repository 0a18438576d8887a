//! Members that restart with their first zoo.cfg use the member list that is stored with their data.
//!
//! They used to take the configured list as the committed one. A minority could then elect a second leader, and a
//! majority could fail to elect any. `tests/sim/scenario` has more cases.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode};

use super::{add_request, reconfigurable, remove_request, served_list};
use crate::command_line::commands::ringkeeper;
use crate::durability::saved;
use crate::under_test;

/// How long members without a quorum are watched. With the fault, they elected a leader within half a second.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);
/// The exit code for a data directory that cannot be used.
const EXIT_DATA_DIRECTORY: i32 = 3;

/// Why a member's zoo.cfg stays the first one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StaleConfig {
    /// It is generated at every start.
    Generated,
    /// It cannot be replaced.
    ReadOnly,
}

fn storage_dir(ensemble: &Ensemble, index: usize) -> PathBuf {
    ensemble.member(index).data_dir().join("version-2/ringkeeper")
}

fn stored_list_path(ensemble: &Ensemble, index: usize) -> PathBuf {
    storage_dir(ensemble, index).join("committed-members")
}

/// Returns how often `text` occurs in a file.
fn count_in(path: PathBuf, text: &str) -> usize {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default())
        .matches(text)
        .count()
}

/// Makes a member fail to rewrite its zoo.cfg, by a directory with the name of the temporary file. Permissions would
/// not stop root.
fn prevent_rewrite(ensemble: &Ensemble, index: usize) {
    fs::create_dir(ensemble.member(index).config_path().with_extension("cfg.tmp")).expect("it is ours");
}

/// Returns the path of a member's only log segment.
fn segment(ensemble: &Ensemble, index: usize) -> PathBuf {
    let paths = ["history-1", "log"].map(|dir| storage_dir(ensemble, index).join(dir).join("segment.0000000000000001"));
    paths
        .into_iter()
        .find(|path| path.exists())
        .expect("the member has a log")
}

/// Starts three members, and adds two more. Each of those lists the first three and itself.
fn start_grown(stale: StaleConfig) -> Ensemble {
    // A low limit on the request length allows small log segments, and 1152 KiB is the minimum for this limit. Small
    // segments are faster to search, which the tests do repeatedly.
    let settings = reconfigurable()
        .property("jute.maxbuffer", 8192)
        .property("ringkeeper.log.segmentSizeKb", 1152);
    let mut ensemble = Ensemble::prepare(&vec![under_test(); 5], settings);
    for index in 0..5 {
        for other in [3, 4].into_iter().filter(|other| *other != index) {
            ensemble.change_settings(index, |settings| settings.without(&format!("server.{}", other + 1)));
        }
        if stale == StaleConfig::ReadOnly {
            prevent_rewrite(&ensemble, index);
        }
    }

    for index in 0..3 {
        ensemble.spawn(index);
    }
    for index in 0..3 {
        ensemble.wait_until_serving(index);
    }
    for index in 3..5 {
        ensemble.restart(index);
    }

    let joining = format!(
        "{},{}",
        ensemble.line_without_client(3),
        ensemble.line_without_client(4)
    );
    ensemble
        .session(0)
        .call(opcode::RECONFIG, &add_request(&joining))
        .expect("all members run");

    // A member logs a transaction only after it has stored the lists that took effect earlier.
    ensemble
        .session(0)
        .create("/grown", b"", PERSISTENT)
        .expect("it serves");
    for index in 0..5 {
        ensemble.wait_for("the write", |ensemble| {
            (count_in(segment(ensemble, index), "/grown") > 0).then_some(())
        });
    }
    ensemble
}

fn kill_all(ensemble: &mut Ensemble) {
    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
}

/// Starts members with their first zoo.cfg.
fn spawn(ensemble: &mut Ensemble, stale: StaleConfig, members: &[usize]) {
    for index in members {
        let file = ensemble.member(*index).config_path();
        match stale {
            StaleConfig::Generated => fs::remove_file(file).expect("the member has run"),
            StaleConfig::ReadOnly => assert_eq!(count_in(file, "dynamicConfigFile"), 0),
        }
        ensemble.spawn(*index);
    }
}

/// Starts members with their first zoo.cfg, and waits until they serve.
fn restart(ensemble: &mut Ensemble, stale: StaleConfig, members: &[usize]) {
    spawn(ensemble, stale, members);
    for index in members {
        ensemble.wait_until_serving(*index);
    }
}

/// The five members, divided by whether their logs have a removal that has not committed.
struct Split {
    /// The leader and one follower, which have logged the removal.
    minority: [usize; 2],
    /// The members that have not received it.
    majority: [usize; 3],
}

/// Lets the leader and one more of the first three members log the removal of the new members, and then kills all.
///
/// The removal cannot commit, because the other members are frozen.
fn log_a_removal_on_a_minority(ensemble: &mut Ensemble) -> Split {
    let leader = ensemble.wait_for_leader();
    let minority = [leader, (leader + 1) % 3];
    let majority = [(leader + 2) % 3, 3, 4];
    let mut session = ensemble.session(leader);
    for index in majority {
        ensemble.stop(index);
    }

    session.send(opcode::RECONFIG, &remove_request("4,5"));
    // After the removal, the list ends with the third member's line.
    let end_of_new_list = format!("{}:participant\nversion=", ensemble.election_address(2).port());
    for index in minority {
        ensemble.wait_for("the removal", |ensemble| {
            (count_in(segment(ensemble, index), &end_of_new_list) > 0).then_some(())
        });
    }
    ensemble.kill_and_wait_for_ports(&[0, 1, 2, 3, 4]);
    Split { minority, majority }
}

fn assert_no_leader(ensemble: &mut Ensemble, stale: StaleConfig, members: &[usize]) {
    let elections =
        |ensemble: &Ensemble, index: usize| ensemble.member(index).log().matches("looking for a leader").count();
    for index in members {
        let before = elections(ensemble, *index);
        spawn(ensemble, stale, &[*index]);
        ensemble.wait_for("an election", |ensemble| {
            (elections(ensemble, *index) > before).then_some(())
        });
    }

    thread::sleep(OBSERVATION_TIME);
    assert!(
        members.iter().all(|index| ensemble.mode(*index).is_none()),
        "a minority serves\n{}",
        ensemble.logs()
    );
}

#[test]
fn a_minority_with_read_only_files_elects_no_leader() {
    let stale = StaleConfig::ReadOnly;
    let mut ensemble = start_grown(stale);
    let Split { minority, majority } = log_a_removal_on_a_minority(&mut ensemble);
    assert_no_leader(&mut ensemble, stale, &minority);
    kill_all(&mut ensemble);

    restart(&mut ensemble, stale, &majority);
    ensemble
        .session(3)
        .create("/later", b"", PERSISTENT)
        .expect("it serves");
    restart(&mut ensemble, stale, &minority);
    assert!(ensemble.check_equal().nodes.contains_key("/later"));

    // The removal was truncated, and the list of five is still stored.
    kill_all(&mut ensemble);
    restart(&mut ensemble, stale, &[minority[0], 3, 4]);
    assert_eq!(served_list(&ensemble, minority[0]).len(), 5);
}

/// Returns the list that a stopped member stores when it starts without data. Its data is put back afterwards.
fn initial_stored_list(ensemble: &mut Ensemble, index: usize) -> Vec<u8> {
    let aside = ensemble.member(index).directory().join("aside");
    fs::rename(storage_dir(ensemble, index), &aside).expect("it is ours");

    spawn(ensemble, StaleConfig::Generated, &[index]);
    let list = ensemble.wait_for("the first list", |ensemble| {
        fs::read(stored_list_path(ensemble, index)).ok()
    });
    kill_all(ensemble);

    fs::remove_dir_all(storage_dir(ensemble, index)).expect("it is ours");
    fs::rename(aside, storage_dir(ensemble, index)).expect("it is ours");
    list
}

/// An earlier release stores no list, and leaves an existing one as it is.
#[test]
fn the_log_supplies_the_list_if_the_stored_one_is_missing_or_stale() {
    let mut ensemble = start_grown(StaleConfig::Generated);
    let lists = [0, 1, 2].map(|index| fs::read(stored_list_path(&ensemble, index)).expect("it is stored"));
    let [with_stale_list, without_list] = log_a_removal_on_a_minority(&mut ensemble).minority;

    let initial_list = initial_stored_list(&mut ensemble, with_stale_list);

    fs::write(stored_list_path(&ensemble, with_stale_list), initial_list).expect("it is ours");
    fs::remove_file(stored_list_path(&ensemble, without_list)).expect("it is ours");
    assert_no_leader(&mut ensemble, StaleConfig::Generated, &[with_stale_list, without_list]);
    for index in [with_stale_list, without_list] {
        ensemble.wait_for("the list", |ensemble| {
            fs::read(stored_list_path(ensemble, index))
                .ok()
                .filter(|list| *list == lists[index])
        });
    }
}

#[test]
fn one_damaged_copy_of_the_list_is_rewritten_and_two_stop_the_member() {
    let mut ensemble = start_grown(StaleConfig::Generated);
    kill_all(&mut ensemble);

    let intact = fs::read(stored_list_path(&ensemble, 2)).expect("it is stored");
    // The file holds two copies. Damage the first, the second, and both.
    let half = intact.len() / 2;
    for (index, damaged) in [(2, 0..half), (3, half..2 * half), (4, 0..2 * half)] {
        let mut bytes = intact.clone();
        bytes[damaged].fill(0);
        fs::write(stored_list_path(&ensemble, index), bytes).expect("it is ours");
    }

    spawn(&mut ensemble, StaleConfig::Generated, &[2, 3, 4]);
    assert_eq!(ensemble.wait_for_exit(4), Some(EXIT_DATA_DIRECTORY));
    assert!(
        ensemble.member(4).log().contains("committed-members is damaged"),
        "{}",
        ensemble.logs()
    );
    for index in [2, 3] {
        ensemble.wait_for("the repair", |ensemble| {
            fs::read(stored_list_path(ensemble, index))
                .ok()
                .filter(|list| *list == intact)
        });
    }

    // Follow the advice in the error message: copy the file from another member.
    fs::copy(stored_list_path(&ensemble, 2), stored_list_path(&ensemble, 4)).expect("it is ours");
    restart(&mut ensemble, StaleConfig::Generated, &[4]);
}

/// Neither zoo.cfg nor the last list in the survivor's log has members 4 and 5. If `recover` mentions member 5, it has
/// therefore used the stored list.
#[test]
fn recover_uses_the_stored_list_and_an_edit_replaces_it() {
    let mut ensemble = start_grown(StaleConfig::ReadOnly);
    let [survivor, _] = log_a_removal_on_a_minority(&mut ensemble).minority;
    let file = ensemble.member(survivor).config_path();
    let recovered = ringkeeper(&["recover", "--yes"], Some(&file)).expect_success("recover");
    assert!(recovered.stdout.contains("member 5"), "{recovered:?}");

    for other in (0..3).filter(|index| *index != survivor) {
        ensemble.change_settings(survivor, |settings| settings.without(&format!("server.{}", other + 1)));
    }
    ensemble.change_settings(survivor, |settings| settings.line("standaloneEnabled", false));
    for _ in 0..2 {
        restart(&mut ensemble, StaleConfig::ReadOnly, &[survivor]);
        ensemble
            .session(survivor)
            .set("/grown", b"", ANY_VERSION)
            .expect("it serves");
        assert_eq!(served_list(&ensemble, survivor).len(), 1);
        assert_eq!(count_in(stored_list_path(&ensemble, survivor), "server.5="), 0);
        ensemble.kill(survivor);
    }
}

#[test]
fn detach_and_a_start_without_reconfiguration_remove_the_stored_list() {
    let mut ensemble = start_grown(StaleConfig::ReadOnly);
    kill_all(&mut ensemble);

    assert!(stored_list_path(&ensemble, 0).exists());
    assert!(stored_list_path(&ensemble, 1).exists());

    ringkeeper(&["detach"], Some(&ensemble.member(0).config_path())).expect_success("detach");
    assert!(!stored_list_path(&ensemble, 0).exists());

    ensemble.change_settings(1, |settings| settings.line("reconfigEnabled", false));
    ensemble.spawn(1);
    ensemble.wait_for("the removal", |ensemble| {
        (!stored_list_path(ensemble, 1).exists()).then_some(())
    });
}

/// Waits until a member's zoo.cfg names a file with the member list, and returns that file's path.
fn wait_for_list_file(ensemble: &Ensemble, index: usize) -> PathBuf {
    ensemble.wait_for("the saved member list", |ensemble| {
        let text = fs::read_to_string(ensemble.member(index).config_path()).ok()?;
        let path = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        Some(PathBuf::from(path))
    })
}

/// Regression: the list that could not be saved replaced the record of the configured one, so the edit was ignored.
#[test]
fn an_edit_applies_after_a_reconfig_that_could_not_rewrite_the_configuration() {
    let settings = reconfigurable().line("standaloneEnabled", false);
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], settings);
    let list_file = wait_for_list_file(&ensemble, 0);
    prevent_rewrite(&ensemble, 0);

    let mut session = ensemble.session(ensemble.wait_for_agreement());
    let observer = "server.4=127.0.0.1:1:2:observer";
    session
        .call(opcode::RECONFIG, &add_request(observer))
        .expect("all voters run");
    ensemble.wait_for("the new list", |ensemble| {
        let has_list = |name| count_in(storage_dir(ensemble, 0).join(name), "server.4=") > 0;
        (has_list("member-list.saved") && has_list("committed-members")).then_some(())
    });
    kill_all(&mut ensemble);
    assert_eq!(wait_for_list_file(&ensemble, 0), list_file);

    fs::write(list_file, ensemble.line(0)).expect("it is ours");
    ensemble.restart(0);
    assert_eq!(served_list(&ensemble, 0).len(), 1);
}

/// The name of a saved directory whose member could not rewrite its configuration after a reconfig. Only its
/// `member-list.started` has the list of that configuration.
const UNSAVED_LIST: &str = "unsaved-list";
/// The name of the file with that list.
const FIRST_LIST_FILE: &str = "zoo.cfg.dynamic.100000000";

fn single_voter() -> Settings {
    reconfigurable()
        .line("standaloneEnabled", false)
        .property("jute.maxbuffer", 8192)
        .line("ringkeeper.log.segmentSizeKb", 1152)
}

/// Creates the archive [`UNSAVED_LIST`] with the binary `kind`.
fn save_unsaved_list(kind: Kind, version: &str) {
    let mut ensemble = Ensemble::start(&[kind], single_voter());
    assert!(wait_for_list_file(&ensemble, 0).ends_with(FIRST_LIST_FILE));
    ensemble.kill(0);
    prevent_rewrite(&ensemble, 0);
    ensemble.restart(0);

    let mut session = ensemble.session(0);
    session.create("/kept", b"", PERSISTENT).expect("it serves");
    let change = add_request(&ensemble.line(0));
    session.call(opcode::RECONFIG, &change).expect("it is a quorum");
    ensemble.wait_for("the new list", |ensemble| {
        let has_first_list = |name| count_in(storage_dir(ensemble, 0).join(name), "version=100000000") > 0;
        (!has_first_list("member-list.saved") && !has_first_list("committed-members")).then_some(())
    });
    ensemble.kill(0);
    saved::pack(ensemble.member(0), version, UNSAVED_LIST);
}

#[test]
fn a_saved_directory_shows_that_its_configuration_was_edited() {
    if let Some((kind, version)) = saved::version_to_save() {
        save_unsaved_list(kind, &version);
    }
    for version in saved::versions_with(UNSAVED_LIST) {
        let mut ensemble = Ensemble::prepare(&[under_test()], single_voter());
        saved::unpack(ensemble.member(0), &version, UNSAVED_LIST);
        // The stamp would reveal the unpacked data as a copy, which needs `detach`.
        fs::remove_file(storage_dir(&ensemble, 0).join("stamp")).expect("it was saved");

        // This run has other ports than the saved one.
        let list_file = ensemble.member(0).config_path().with_file_name(FIRST_LIST_FILE);
        fs::write(&list_file, ensemble.line(0)).expect("it is ours");
        ensemble.change_settings(0, |settings| {
            let settings = settings.without("server.1");
            settings.line("dynamicConfigFile", list_file.display())
        });
        ensemble.restart(0);

        assert!(ensemble.member(0).log().contains("member list was edited"));
        ensemble.session(0).exists("/kept", false).expect("it was saved");
    }
}

/// Regression: the error suggested the last list in the log, which may only have been proposed.
#[test]
fn a_member_at_another_address_suggests_only_a_stored_list() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let mut session = ensemble.session(ensemble.wait_for_agreement());
    let observer = "server.4=127.0.0.1:1:2:observer";
    session
        .call(opcode::RECONFIG, &add_request(observer))
        .expect("all voters run");
    ensemble.wait_for("the new list", |ensemble| {
        (count_in(stored_list_path(ensemble, 0), "server.4=") > 0).then_some(())
    });
    kill_all(&mut ensemble);

    // Version 0.1.0 records no configured list.
    let mut moved = Ensemble::prepare(&vec![under_test(); 3], reconfigurable());
    fs::create_dir_all(storage_dir(&moved, 0)).expect("it is ours");
    fs::rename(storage_dir(&ensemble, 0), storage_dir(&moved, 0)).expect("it is ours");
    fs::remove_file(storage_dir(&moved, 0).join("member-list")).expect("it is ours");
    let mut refusal = |expected: &str| {
        let earlier_len = moved.member(0).log().len();
        moved.spawn(0);
        assert_eq!(moved.wait_for_exit(0), Some(EXIT_DATA_DIRECTORY));
        let message = moved.member(0).log().split_off(earlier_len);
        assert!(message.contains(expected), "{message}");
        // The next start finds the data as 0.1.0 leaves it.
        _ = fs::remove_file(stored_list_path(&moved, 0));
        message
    };

    refusal("server.4=");
    let message = refusal("may never have been committed");
    assert!(!message.contains("server.4="), "{message}");
}
