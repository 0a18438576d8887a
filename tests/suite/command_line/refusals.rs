//! The read-only commands refuse what `server` refuses, with the same message and exit code, and create no files.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use support::client::Session;
use support::command::Finished;
use support::server::{Kind, Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::backups::backup::unpack_saved_backup;
use crate::command_line::assertions::assert_refused;
use crate::command_line::commands::ringkeeper;
use crate::command_line::exit_code;

/// Returns `folder` and every path under it, each with the result of `describe` on its metadata.
pub(crate) fn describe_tree<T>(folder: &Path, describe: impl Fn(&Metadata) -> T) -> BTreeMap<PathBuf, T> {
    let mut found = BTreeMap::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path).expect("the file exists");
        if metadata.is_dir() {
            for entry in fs::read_dir(&path).expect("the test owns the directory") {
                pending.push(entry.expect("the directory is readable").path());
            }
        }
        found.insert(path, describe(&metadata));
    }
    found
}

/// Returns every path under `folder` with its length, which is 0 for a directory.
fn contents(folder: &Path) -> BTreeMap<PathBuf, u64> {
    describe_tree(folder, |metadata| if metadata.is_dir() { 0 } else { metadata.len() })
}

/// Checks that `command` has refused the data directory with `reason`.
#[track_caller]
fn assert_refuses_directory(command: &str, refused: &Finished, reason: &str) {
    let code = refused.status.code();
    assert_eq!(code, Some(exit_code::DATA_DIRECTORY), "{command}: {refused:?}");
    assert!(refused.stderr.contains(reason), "{command}: {reason} in\n{refused:?}");
}

/// Checks that `check-config`, `tune` and `server` refuse this configuration with the same message, and change nothing
/// in `folder`.
fn assert_all_refuse(folder: &Path, zoo_cfg: &Path, reason: &str) {
    let before = contents(folder);
    for command in ["check-config", "tune", "server"] {
        let refused = ringkeeper(&[command], Some(zoo_cfg));
        assert_refuses_directory(command, &refused, reason);
        assert_eq!(contents(folder), before, "{command}");
    }
}

/// Writes a zoo.cfg whose data directory is `folder` itself, and returns its path.
fn write_zoo_cfg(folder: &Path) -> PathBuf {
    let path = folder.join("zoo.cfg");
    let dir = folder.display();
    let port = free_address().port();
    let text = format!("dataDir={dir}\nclientPort={port}\nclientPortAddress=127.0.0.1\n");
    fs::write(&path, text).expect("the test owns the directory");
    path
}

#[test]
fn zookeeper_data_is_refused_by_all_and_left_unchanged() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let data = folder.path().join("version-2");
    fs::create_dir(&data).expect("the test owns the directory");
    fs::write(data.join("log.1"), "").expect("the test owns the directory");
    let zoo_cfg = write_zoo_cfg(folder.path());

    let reason = format!("{} was written by ZooKeeper", data.join("log.1").display());
    assert_all_refuse(folder.path(), &zoo_cfg, &reason);
}

#[test]
fn an_interrupted_import_is_refused_by_all() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    fs::create_dir_all(folder.path().join("version-2/ringkeeper.importing/snapshots"))
        .expect("the test owns the directory");
    let zoo_cfg = write_zoo_cfg(folder.path());

    assert_all_refuse(folder.path(), &zoo_cfg, "was interrupted");
}

#[test]
fn mismatched_directories_are_refused_by_read_only_commands() {
    let kind = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    let mut server = Server::start(&kind, Settings::new());
    Session::open(server.address())
        .create("/a", b"", PERSISTENT)
        .expect("the server serves");
    let zoo_cfg = server.config_path();

    // The commands work next to a running server, whose directories are locked.
    for command in ["check-config", "tune"] {
        let checked = ringkeeper(&[command], Some(&zoo_cfg));
        assert!(!checked.stderr.contains("error:"), "{command}: {}", checked.stderr);
    }

    server.kill();
    let text = fs::read_to_string(&zoo_cfg).expect("the test owns the directory");
    let elsewhere = server.directory().join("log dir");
    fs::write(&zoo_cfg, format!("{text}dataLogDir={}\n", elsewhere.display())).expect("the test owns the directory");

    for command in ["check-config", "tune"] {
        let before = contents(server.directory());
        let refused = ringkeeper(&[command], Some(&zoo_cfg));
        assert_refuses_directory(command, &refused, "but this server's data is in");
        assert_eq!(contents(server.directory()), before, "{command}");
    }
}

/// `repair` used to report that nothing was changed, although it had created a directory with a lock file.
#[test]
fn a_repair_without_data_creates_no_directory() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let zoo_cfg = folder.path().join("zoo.cfg");
    let data_dir = folder.path().join("data");
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=2181\n", data_dir.display()))
        .expect("the test owns the directory");

    let refused = ringkeeper(&["repair"], Some(&zoo_cfg));
    assert_refused(&refused, "there is no data");
    assert!(!data_dir.exists());
}

/// Regression: `repair` advised starting the server, which then served an empty tree.
#[test]
fn a_repair_finds_no_data_if_the_restored_snapshot_is_missing() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let backup = unpack_saved_backup(folder.path()).display().to_string();
    let zoo_cfg = folder.path().join("restored.cfg");
    let data_dir = folder.path().join("restored");
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=2181\n", data_dir.display()))
        .expect("the test owns the directory");
    ringkeeper(&["restore", &backup], Some(&zoo_cfg)).expect_success("restore");

    let snapshots = data_dir.join("version-2/ringkeeper/snapshots");
    for entry in fs::read_dir(snapshots).expect("the restore has written a snapshot") {
        fs::remove_file(entry.expect("the directory is readable").path()).expect("the file is ours");
    }
    assert_refused(&ringkeeper(&["repair"], Some(&zoo_cfg)), "there is no data");
}
