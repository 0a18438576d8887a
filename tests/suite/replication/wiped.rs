//! A member whose data differs from that of a new ensemble. `tests/sim/scenario` has more cases with empty members.

use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::commands::ringkeeper;
use crate::replication::recover::spawn_until_looking;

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
    assert_eq!(session.create("/kept", b"data", PERSISTENT).as_deref(), Ok("/kept"));

    for index in 0..2 {
        ensemble.kill(index);
    }
    for index in [1, 2] {
        ensemble.wipe(index);
    }
    ensemble
}

fn has_kept(ensemble: &Ensemble, index: usize) -> bool {
    let mut session = ensemble.session(index);
    session.sync();
    session.get("/kept", false).is_ok()
}

/// Regression: the two empty members served an empty tree, and `status` exited with 0.
#[test]
#[ignore = "takes long"]
fn empty_members_wait_for_the_absent_one_and_name_it() {
    const REASON: &str = "waits for member 1, which may have the ensemble's data";
    let mut ensemble = with_two_wiped(Settings::new());
    for index in [1, 2] {
        ensemble.spawn(index);
    }

    for index in [1, 2] {
        ensemble.wait_for("the reason in the log", |ensemble| {
            assert_eq!(ensemble.mode(index), None, "it serves an empty tree");
            ensemble.member(index).log().contains(REASON).then_some(())
        });
        let status = ringkeeper(&["status", "--server", &ensemble.address(index).to_string()], None);
        assert_eq!(status.status.code(), Some(1), "{status:?}");
        assert!(status.stderr.contains(REASON), "{status:?}");
        assert!(status.stderr.contains("initialize"), "{status:?}");
    }
}

/// Regression: only the log named `recover`.
#[test]
fn status_names_recover_if_only_one_member_has_data() {
    let mut ensemble = with_two_wiped(Settings::new());
    for index in 0..3 {
        ensemble.spawn(index);
    }

    let empty = ensemble.address(1).to_string();
    ensemble.wait_for("the next step in a warning", |_| {
        let status = ringkeeper(&["status", "--server", &empty], None);
        status.stderr.contains("run `ringkeeper recover` there").then_some(())
    });
}

#[test]
fn a_member_with_data_stops_instead_of_joining_a_new_ensemble() {
    let mut ensemble = with_two_wiped(Settings::new().quorum_bootstrap());
    for index in [1, 2] {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();

    ensemble.spawn(0);
    assert_eq!(
        ensemble.wait_for_exit(0),
        Some(EXIT_DATA_DIRECTORY),
        "{}",
        ensemble.logs()
    );
    let log = ensemble.member(0).log();
    let last = log.trim_end().lines().last().unwrap_or_default();
    assert!(last.contains("Joining it would discard the data"), "{last}");

    // Following the advice in the message recovers the data.
    ensemble.kill_and_wait_for_ports(&[1, 2]);
    for index in [1, 2] {
        ensemble.wipe(index);
    }
    ringkeeper(&["recover", "--yes"], Some(&ensemble.member(0).config_path())).expect_success("recover");
    spawn_until_looking(&mut ensemble, 0);
    for index in [1, 2] {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    for index in 0..3 {
        assert!(has_kept(&ensemble, index), "member {index}");
    }
}
