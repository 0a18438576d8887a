//! Members that restart with empty data directories, and members with a different history.

use std::fs;

use support::client::Session;
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;

/// The exit code for an unusable data directory.
const EXIT_DATA_DIRECTORY: i32 = 3;

fn ours() -> Kind {
    Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into())
}

/// Returns three stopped members. The first has `/kept`, and the others have no data.
fn with_two_wiped(settings: Settings) -> Ensemble {
    let mut ensemble = Ensemble::start(&[ours(), ours(), ours()], settings);
    // A member can reply before its own log has the write, unless the quorum needs it.
    ensemble.kill(2);
    ensemble.wait_for_leader();
    let mut session = ensemble.session(0);
    assert_eq!(session.create("/kept", b"data", 0).as_deref(), Ok("/kept"));
    (0..2).for_each(|index| ensemble.kill(index));
    [1, 2].iter().for_each(|index| ensemble.wipe(*index));
    ensemble
}

fn has_kept(ensemble: &Ensemble, index: usize) -> bool {
    let mut session: Session = ensemble.session(index);
    session.sync();
    session.get("/kept", false).is_ok()
}

fn wait_for_line(ensemble: &Ensemble, index: usize, line: &str) {
    ensemble.wait_for(line, |ensemble| ensemble.member(index).log().contains(line).then_some(()));
}

fn create_initialize_file(ensemble: &Ensemble, index: usize) {
    let data_dir = ensemble.member(index).data_dir();
    fs::create_dir_all(&data_dir).expect("the member's directory is ours");
    fs::write(data_dir.join("initialize"), "").expect("the member's directory is ours");
}

/// Two of three members used to restart with empty disks and elect a leader, and the third discarded its data to join
/// them.
#[test]
fn a_wiped_majority_waits_for_an_operator_if_another_member_has_data() {
    let mut ensemble = with_two_wiped(Settings::new());
    ensemble.spawn(0);
    wait_for_line(&ensemble, 0, "looking for a leader");
    [1, 2].iter().for_each(|index| ensemble.spawn(*index));
    for index in [1, 2] {
        wait_for_line(&ensemble, index, "run `ringkeeper recover`");
    }
    assert_eq!(ensemble.leader(), None);
    ensemble.kill(2);
    create_initialize_file(&ensemble, 2);
    ensemble.spawn(2);
    ensemble.wait_until_all_serve();
    assert!((0..3).all(|index| has_kept(&ensemble, index)));
    assert!(!ensemble.member(2).data_dir().join("initialize").exists(), "the initialize file must be used only once");
}

#[test]
fn a_member_with_data_stops_instead_of_joining_a_new_ensemble() {
    let mut ensemble = with_two_wiped(Settings::new());
    [1, 2].iter().for_each(|index| ensemble.spawn(*index));
    ensemble.wait_for_leader();
    ensemble.spawn(0);
    assert_eq!(ensemble.wait_for_exit(0), Some(EXIT_DATA_DIRECTORY), "{}", ensemble.logs());
    let log = ensemble.member(0).log();
    let last = log.trim_end().lines().last().unwrap_or_default();
    assert!(last.contains("Joining it would discard the data"), "{last}");
    // Following the advice in the message recovers the data.
    for index in [1, 2] {
        ensemble.kill(index);
        ensemble.wipe(index);
    }
    crate::commands::ringkeeper(&["recover", "--yes"], Some(&ensemble.member(0).config_path()))
        .expect_success("recover");
    let starts = |ensemble: &Ensemble| ensemble.member(0).log().matches("listening for elections").count();
    let before = starts(&ensemble);
    ensemble.spawn(0);
    ensemble.wait_for("the election port", |ensemble| (starts(ensemble) > before).then_some(()));
    [1, 2].iter().for_each(|index| ensemble.spawn(*index));
    ensemble.wait_until_all_serve();
    assert!((0..3).all(|index| has_kept(&ensemble, index)));
}

#[test]
fn without_autocreate_an_ensemble_starts_only_with_an_initialize_file() {
    let settings = Settings::new().property("zookeeper.db.autocreate", false);
    let mut ensemble = Ensemble::prepare(&[ours(), ours(), ours()], settings);
    (0..3).for_each(|index| ensemble.spawn(index));
    (0..3).for_each(|index| wait_for_line(&ensemble, index, "db.autocreate=false"));
    assert_eq!(ensemble.leader(), None);
    for index in [0, 1] {
        ensemble.kill(index);
        create_initialize_file(&ensemble, index);
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
}
