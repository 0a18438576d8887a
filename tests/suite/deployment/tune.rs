//! `ringkeeper tune` on this host: what it reports, what it writes, and that nothing else changes.
//!
//! The findings depend on the host, so the tests accept both exit codes, 0 and 1.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use support::command::{Finished, run};
use tempfile::TempDir;
use tuning::host::is_in_temporary_directory;

use crate::command_line::assertions::{assert_contains, assert_exit, assert_refused};
use crate::command_line::exit_code;

/// How long `tune` may take. It needs about a second.
const LIMIT: Duration = Duration::from_secs(60);

/// Creates a test directory that `tune --write` accepts. The checkout itself may be in /tmp.
pub(crate) fn lasting_folder() -> TempDir {
    let target = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let parents = [Some(target), env::home_dir(), Some(PathBuf::from("/run/lock"))];
    parents
        .into_iter()
        .flatten()
        .filter(|parent| !is_in_temporary_directory(parent))
        .find_map(|parent| TempDir::with_prefix_in("ringkeeper-test-", parent).ok())
        .expect("a directory can be made outside /tmp")
}

/// Creates a test directory with a zoo.cfg. The configured data directory is inside it and does not exist yet.
pub(super) fn folder_with_zoo_cfg() -> (TempDir, PathBuf) {
    let folder = lasting_folder();
    let path = folder.path().join("zoo.cfg");
    let data = folder.path().join("data");
    fs::write(&path, format!("dataDir={}\nclientPort=2181\n", data.display())).expect("the test owns the directory");
    (folder, path)
}

fn tune(words: &[&str], zoo_cfg: &Path) -> Finished {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.arg("tune").args(words).arg(zoo_cfg);
    run(&mut command, LIMIT)
}

/// Returns the contents of every file in `folder`.
fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the directory is readable").path();
        let text = fs::read_to_string(&path).expect("the folder has only text files");
        files.insert(path, text);
    }
    files
}

#[test]
fn tune_finds_and_times_the_data_file_system_and_leaves_no_files() {
    let (folder, zoo_cfg) = folder_with_zoo_cfg();
    let before = contents(folder.path());
    let tuned = tune(&[], &zoo_cfg);
    assert!(matches!(tuned.status.code(), Some(0 | exit_code::FAILURE)), "{tuned:?}");

    let mut stat = Command::new("stat");
    stat.args(["--file-system", "--format=%T"]).arg(folder.path());
    let file_system = stat.output().expect("stat is in coreutils").stdout;
    let kind = match String::from_utf8_lossy(&file_system).trim() {
        // stat also reports ext4 like this.
        "ext2/ext3" => "ext".to_owned(),
        "overlayfs" => "overlay".to_owned(),
        name @ ("xfs" | "btrfs" | "tmpfs" | "zfs") => name.to_owned(),
        // For other file systems, stat's name may differ from the kernel's.
        _ => String::new(),
    };

    let real = fs::canonicalize(folder.path()).expect("it exists");
    assert_contains(&tuned.stdout, &format!("{} is on {kind}", real.display()));
    assert_contains(&tuned.stdout, &format!("and fsync in {}: p50 ", real.display()));

    let has_problems = !tuned.stdout.contains("\nproblems: 0\n");
    let expected = if has_problems { exit_code::FAILURE } else { 0 };
    assert_eq!(tuned.status.code(), Some(expected), "{}", tuned.stdout);
    assert_eq!(contents(folder.path()), before);
}

#[test]
fn tune_writes_its_profile_and_overwrites_only_on_request() {
    let (folder, zoo_cfg) = folder_with_zoo_cfg();
    let target = folder.path().join("profile");
    let target_word = target.to_str().expect("a temporary path is text");
    let tuned = tune(&["-Djute.maxbuffer=4194304", "--write", target_word], &zoo_cfg).expect_success("tune --write");

    let written = contents(&target);
    assert_eq!(written.len(), 3, "{written:?}");
    for (path, text) in &written {
        assert_contains(&tuned.stdout, path.to_str().expect("a temporary path is text"));
        assert!(!text.contains("@\n"), "a value is missing in\n{text}");
    }

    let unit_path = target.join("ringkeeper.service");
    let start = format!(" server -Djute.maxbuffer=4194304 {}\n", zoo_cfg.display());
    assert_contains(&written[&unit_path], &start);

    // An edited file is replaced only with --overwrite.
    fs::write(&unit_path, "mine").expect("the test owns the directory");
    let refused = tune(&["--write", target_word], &zoo_cfg);
    assert_refused(&refused, "--overwrite");
    assert_eq!(fs::read_to_string(&unit_path).expect("the file exists"), "mine");

    tune(&["--overwrite", "--write", target_word], &zoo_cfg).expect_success("tune --overwrite");
    let unit = fs::read_to_string(&unit_path).expect("the file exists");
    assert_contains(&unit, "ExecStart=");
}

#[test]
fn the_unit_may_write_the_audit_log() {
    let (folder, zoo_cfg) = folder_with_zoo_cfg();
    let target = folder.path().join("profile");
    let logs = folder.path().join("logs");
    let file = format!("-Dringkeeper.audit.file={}/audit.log", logs.display());
    let words = [
        "-Dzookeeper.audit.enable=true",
        &file,
        "--write",
        target.to_str().unwrap(),
    ];

    let tuned = tune(&words, &zoo_cfg).expect_success("tune --write").stdout;
    assert_contains(&tuned, &format!("sudo install -d -o ringkeeper {}\n", logs.display()));

    let unit = fs::read_to_string(target.join("ringkeeper.service")).unwrap();
    let writable = unit
        .lines()
        .find_map(|line| line.strip_prefix("ReadWritePaths="))
        .unwrap();
    // The leading `-` tells systemd to ignore the path if it does not exist.
    let optional_logs = format!("-{}", logs.display());
    assert!(writable.split(' ').any(|path| path == optional_logs), "{writable}");
}

/// Regression: the unit made the directory writable, so the service kept its data where the host deletes it.
#[test]
fn no_unit_is_written_for_files_in_a_temporary_directory() {
    let (folder, zoo_cfg) = folder_with_zoo_cfg();
    let target = folder.path().join("profile");
    let lasting = fs::read_to_string(&zoo_cfg).unwrap() + "audit.enable=true\n";
    let assert_not_written = |zoo_cfg: &Path, text: &str| {
        fs::write(zoo_cfg, text).unwrap();
        let refused = tune(&["--write", target.to_str().unwrap()], zoo_cfg);
        assert_exit(&refused, exit_code::DATA_DIRECTORY, "use a lasting directory");
        assert!(!target.exists());
    };

    for place in ["/tmp", "/var/tmp", "/dev/shm"] {
        // A container may lack some of them.
        let Ok(temporary) = TempDir::with_prefix_in("ringkeeper-test-", place) else {
            continue;
        };
        let link = folder.path().join(temporary.path().file_name().unwrap());
        symlink(temporary.path(), &link).unwrap();
        for dir in [temporary.path(), link.as_path()] {
            for key in ["dataDir", "dataLogDir", "ringkeeper.audit.file"] {
                assert_not_written(&zoo_cfg, &format!("{lasting}{key}={}/new\n", dir.display()));
            }
        }
        assert_not_written(&temporary.path().join("zoo.cfg"), &lasting);
    }
}

#[test]
fn an_invalid_configuration_fails_before_the_host_is_checked() {
    let (_folder, zoo_cfg) = folder_with_zoo_cfg();
    fs::write(&zoo_cfg, "dataDir=/nowhere\nclientPort=2181\ntickTime=soon\n").expect("the test owns the directory");
    let refused = tune(&[], &zoo_cfg);
    assert_eq!(refused.status.code(), Some(exit_code::USAGE), "{refused:?}");
    assert_eq!(refused.stdout, "", "{refused:?}");
}
