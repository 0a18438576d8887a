//! The read-only commands refuse what `server` refuses, with the same message and exit code, and create no files.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use support::client::Session;
use support::server::{Kind, Server, Settings, free_address};
use tempfile::TempDir;

use crate::command_line::commands::ringkeeper;

/// Returns `folder` and every path under it, each with the result of `look` on its metadata.
pub fn below<T>(folder: &Path, look: impl Fn(&Metadata) -> T) -> BTreeMap<PathBuf, T> {
    let mut found = BTreeMap::new();
    let mut unseen = vec![folder.to_owned()];
    while let Some(path) = unseen.pop() {
        let metadata = fs::symlink_metadata(&path).expect("it is there");
        if metadata.is_dir() {
            unseen.extend(
                fs::read_dir(&path)
                    .expect("it is ours")
                    .map(|entry| entry.expect("listed").path()),
            );
        }
        found.insert(path, look(&metadata));
    }
    found
}

/// Returns every path under `folder`, with the files' lengths.
fn contents(folder: &Path) -> BTreeMap<PathBuf, u64> {
    below(folder, |metadata| if metadata.is_dir() { 0 } else { metadata.len() })
}

/// Checks that `check-config`, `tune` and `server` refuse this configuration with the same message, and change nothing
/// in `folder`.
fn all_refuse(folder: &Path, zoo_cfg: &Path, said: &str) {
    let before = contents(folder);
    for command in ["check-config", "tune", "server"] {
        let refused = ringkeeper(&[command], Some(zoo_cfg));
        assert_eq!(refused.status.code(), Some(3), "{command}: {}", refused.stderr);
        assert!(
            refused.stderr.contains(said),
            "{command}: {said} in\n{}",
            refused.stderr
        );
        assert_eq!(contents(folder), before, "{command}");
    }
}

#[test]
fn zookeeper_data_is_refused_by_all_and_left_unchanged() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let data = folder.path().join("version-2");
    fs::create_dir(&data).expect("ours");
    fs::write(data.join("log.1"), "").expect("ours");
    let zoo_cfg = folder.path().join("zoo.cfg");
    let dir = folder.path().display();
    let port = free_address().port();
    fs::write(
        &zoo_cfg,
        format!("dataDir={dir}\nclientPort={port}\nclientPortAddress=127.0.0.1\n"),
    )
    .expect("ours");
    all_refuse(
        folder.path(),
        &zoo_cfg,
        &format!("{} was written by ZooKeeper", data.join("log.1").display()),
    );
}

#[test]
fn an_interrupted_import_is_refused_by_all() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    fs::create_dir_all(folder.path().join("version-2/ringkeeper.importing/snapshots")).expect("ours");
    let zoo_cfg = folder.path().join("zoo.cfg");
    let dir = folder.path().display();
    let port = free_address().port();
    fs::write(
        &zoo_cfg,
        format!("dataDir={dir}\nclientPort={port}\nclientPortAddress=127.0.0.1\n"),
    )
    .expect("ours");
    all_refuse(folder.path(), &zoo_cfg, "was interrupted");
}

#[test]
fn mismatched_directories_are_refused_by_read_only_commands() {
    let mut server = Server::start(
        &Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into()),
        Settings::new(),
    );
    Session::open(server.address()).create("/a", b"", 0).expect("it serves");
    let zoo_cfg = server.config_path();
    // The commands work next to a running server, whose directories are locked.
    for command in ["check-config", "tune"] {
        let looked = ringkeeper(&[command], Some(&zoo_cfg));
        assert!(!looked.stderr.contains("error:"), "{command}: {}", looked.stderr);
    }
    server.kill();
    let text = fs::read_to_string(&zoo_cfg).expect("ours");
    let elsewhere = server.directory().join("log dir");
    fs::write(&zoo_cfg, format!("{text}dataLogDir={}\n", elsewhere.display())).expect("ours");
    for command in ["check-config", "tune"] {
        let before = contents(server.directory());
        let refused = ringkeeper(&[command], Some(&zoo_cfg));
        assert_eq!(refused.status.code(), Some(3), "{command}: {}", refused.stderr);
        assert!(
            refused.stderr.contains("but this server's data is in"),
            "{command}: {}",
            refused.stderr
        );
        assert_eq!(contents(server.directory()), before, "{command}");
    }
}

/// `repair` used to report that nothing was changed, although it had created a directory with a lock file.
#[test]
fn a_repair_without_data_creates_no_directory() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let zoo_cfg = folder.path().join("zoo.cfg");
    let data_dir = folder.path().join("data");
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=2181\n", data_dir.display())).expect("ours");
    let refused = ringkeeper(&["repair"], Some(&zoo_cfg));
    assert!(
        refused.status.code() == Some(1) && refused.stderr.contains("there is no data"),
        "{}",
        refused.stderr
    );
    assert!(!data_dir.exists());
}
