//! The way back after members have run standalone. The simulator's scenarios cover their elections.

use std::fs;
use std::path::Path;

use support::client::Session;
use support::ensemble::Ensemble;
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;

use super::{create_znode, has_znode, recover, settings, spawn_until_looking, start, state_dir};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// Runs a standalone server on the data of a stopped member, and creates `path` there.
fn write_alone(ensemble: &Ensemble, index: usize, path: &str) {
    let data_dir = ensemble.member(index).data_dir();
    write_with(Settings::new().line("dataDir", data_dir.display()), path);
}

fn write_with(settings: Settings, path: &str) {
    let mut server = Server::start(&under_test(), settings);
    Session::open(server.address())
        .create(path, b"", PERSISTENT)
        .expect("it serves");
    server.kill();
}

/// Starts a standalone server on a copy of the segments in `kept`.
fn serve_copy(kept: &Path) -> Server {
    let mut server = Server::prepare(&under_test(), Settings::new());
    let base = server.data_dir().join("version-2/ringkeeper");
    for dir in ["snapshots", "log"] {
        fs::create_dir_all(base.join(dir)).expect("the test owns the directory");
    }
    for entry in fs::read_dir(kept).expect("the member has kept its files") {
        let name = entry.expect("the directory is readable").file_name();
        let is_snapshot = name.to_string_lossy().starts_with("snapshot.");
        let dir = if is_snapshot { "snapshots" } else { "log" };
        fs::copy(kept.join(&name), base.join(dir).join(&name)).expect("the test owns the directory");
    }
    server.restart();
    server
}

#[test]
fn the_operator_chooses_among_members_that_have_all_written_alone_and_can_read_what_was_set_aside() {
    let mut ensemble = start(3, settings());
    for index in 0..3 {
        ensemble.kill(index);
    }
    for index in 0..3 {
        write_alone(&ensemble, index, &format!("/own{index}"));
    }

    let recovered = recover(&ensemble, 0, &["--yes"]);
    assert!(recovered.stderr.contains("has run standalone"), "{recovered:?}");
    recovered.expect_success("recover");
    for index in 1..3 {
        ensemble.wipe(index);
    }
    for index in 0..3 {
        spawn_until_looking(&mut ensemble, index);
    }
    ensemble.wait_until_all_serve();
    assert!(has_znode(&ensemble, 1, "/own0"));
    assert!(!has_znode(&ensemble, 1, "/own1"));

    ensemble.kill(0);
    write_alone(&ensemble, 0, "/again");
    create_znode(&ensemble, 1, "/acknowledged");
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/acknowledged"));
    assert!(!has_znode(&ensemble, 0, "/again"));

    ensemble.terminate(0);
    ensemble.restart(0);
    let copy = serve_copy(&state_dir(&ensemble, 0).join("standalone-0"));
    assert!(Session::open(copy.address()).exists("/again", false).is_ok());
}

/// Regression: a standalone server imported a member's files as its own. As a member, it then had other transactions
/// than the ensemble under the same zxids.
#[test]
fn a_member_that_was_standalone_when_it_imported_zookeepers_files_fetches_the_state() {
    let mut ensemble = start(3, settings());
    let index = (ensemble.wait_for_leader() + 1) % 3;
    ensemble.terminate(index);

    // Leave only the files of a ZooKeeper member.
    let data_dir = ensemble.member(index).data_dir().display().to_string();
    let config = ensemble.member(index).config_path().display().to_string();
    ringkeeper(&["export", &config, &data_dir], None).expect_success("export");
    fs::remove_dir_all(state_dir(&ensemble, index)).expect("the test owns the directory");

    let migrating = Settings::new().environment("RINGKEEPER_MIGRATE", "from-zookeeper");
    write_with(migrating.line("dataDir", &data_dir), "/own");
    create_znode(&ensemble, (index + 1) % 3, "/acknowledged");
    ensemble.restart(index);
    assert!(has_znode(&ensemble, index, "/acknowledged"));
    assert!(!has_znode(&ensemble, index, "/own"));
}

/// Regression: if the backup was that of a standalone server, the member rejoined, and its own writes were deleted.
#[test]
fn a_restored_member_that_has_written_alone_before_its_first_leader_exits() {
    let admin = free_address();
    let original = Server::start(&under_test(), Settings::new().admin_port(admin));
    let created = Session::open(original.address()).create("/kept", b"", PERSISTENT);
    created.expect("it serves");
    let backup = original.directory().join("backup").display().to_string();
    ringkeeper(&["backup", "--server", &admin.to_string(), &backup], None).expect_success("backup");

    let mut ensemble = Ensemble::prepare(&vec![under_test(); 3], settings());
    // A start writes the member's zoo.cfg and myid.
    spawn_until_looking(&mut ensemble, 0);
    ensemble.kill(0);
    fs::remove_dir_all(state_dir(&ensemble, 0)).expect("the test owns the directory");
    let member_config = ensemble.member(0).config_path();
    ringkeeper(&["restore", &backup], Some(&member_config)).expect_success("restore");
    write_alone(&ensemble, 0, "/own");

    ensemble.spawn(0);
    assert_eq!(ensemble.wait_for_exit(0), Some(3));
    assert!(ensemble.logs().contains("has run standalone"));
}
