//! `ringkeeper tune` on this host: what it reports, what it writes, and that nothing else changes.
//!
//! The findings depend on the host, so the tests accept both exit codes, 0 and 1.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::command::{Finished, run};
use tempfile::TempDir;

/// How long `tune` may take. It needs about a second.
const LIMIT: Duration = Duration::from_secs(60);

/// Creates a temporary directory with a zoo.cfg. The configured data directory is inside it and does not exist yet.
fn configured() -> (TempDir, PathBuf) {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let path = folder.path().join("zoo.cfg");
    let data = folder.path().join("data");
    fs::write(&path, format!("dataDir={}\nclientPort=2181\n", data.display())).expect("the folder is ours");
    (folder, path)
}

fn tune(words: &[&str], zoo_cfg: &Path) -> Finished {
    run(
        Command::new(env!("CARGO_BIN_EXE_ringkeeper"))
            .arg("tune")
            .args(words)
            .arg(zoo_cfg),
        LIMIT,
    )
}

/// Returns the contents of every file in `folder`.
fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let entries = fs::read_dir(folder)
        .expect("the folder is there")
        .map(|entry| entry.expect("listed").path());
    entries
        .map(|path| (path.clone(), fs::read_to_string(path).expect("only files of text")))
        .collect()
}

#[test]
fn tune_finds_and_times_the_data_file_system_and_leaves_no_files() {
    let (folder, zoo_cfg) = configured();
    let before = contents(folder.path());
    let said = tune(&[], &zoo_cfg);
    assert!(matches!(said.status.code(), Some(0 | 1)), "{}", said.stderr);
    let device = Command::new("stat")
        .args(["--file-system", "--format=%T"])
        .arg(folder.path())
        .output();
    let device = device.expect("stat is in coreutils").stdout;
    // stat also reports ext4 as ext2/ext3.
    let kind = String::from_utf8_lossy(&device).trim().replace("ext2/ext3", "ext");
    let real = fs::canonicalize(folder.path()).expect("it exists");
    let found = format!("{} is on {}", real.display(), kind);
    assert!(said.stdout.contains(&found), "{found} in\n{}", said.stdout);
    let timed = format!("and fsync in {}: p50 ", real.display());
    assert!(said.stdout.contains(&timed), "{timed} in\n{}", said.stdout);
    let wrong = !said.stdout.contains("\nproblems: 0\n");
    assert_eq!(said.status.code(), Some(i32::from(wrong)), "{}", said.stdout);
    assert_eq!(contents(folder.path()), before);
}

#[test]
fn tune_writes_its_profile_and_overwrites_only_on_request() {
    let (folder, zoo_cfg) = configured();
    let target = folder.path().join("profile");
    let target_word = target.to_str().expect("a temporary path is text");
    let said = tune(&["-Djute.maxbuffer=4194304", "--write", target_word], &zoo_cfg).expect_success("tune --write");
    let written = contents(&target);
    assert_eq!(written.len(), 3, "{written:?}");
    for (path, text) in &written {
        assert!(
            said.stdout.contains(path.to_str().expect("text")),
            "{} in\n{}",
            path.display(),
            said.stdout
        );
        assert!(!text.contains("@\n"), "a value is missing in\n{text}");
    }
    let unit = &written[&target.join("ringkeeper.service")];
    let start = format!(" server -Djute.maxbuffer=4194304 {}\n", zoo_cfg.display());
    assert!(unit.contains(&start), "{start} in\n{unit}");

    let unit_path = target.join("ringkeeper.service");
    fs::write(&unit_path, "mine").expect("the folder is ours");
    let refused = tune(&["--write", target_word], &zoo_cfg);
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.stderr.contains("--overwrite"), "{}", refused.stderr);
    assert_eq!(fs::read_to_string(&unit_path).expect("it is there"), "mine");
    tune(&["--overwrite", "--write", target_word], &zoo_cfg).expect_success("tune --overwrite");
    assert!(
        fs::read_to_string(&unit_path)
            .expect("it is there")
            .contains("ExecStart=")
    );
}

#[test]
fn the_unit_may_write_the_audit_log() {
    let (folder, zoo_cfg) = configured();
    let target = folder.path().join("profile");
    let logs = folder.path().join("logs");
    let file = format!("-Dringkeeper.audit.file={}/audit.log", logs.display());
    let words = [
        "-Dzookeeper.audit.enable=true",
        &file,
        "--write",
        target.to_str().unwrap(),
    ];
    let said = tune(&words, &zoo_cfg).expect_success("tune --write").stdout;
    assert!(
        said.contains(&format!("sudo install -d -o ringkeeper {}\n", logs.display())),
        "{said}"
    );
    let unit = fs::read_to_string(target.join("ringkeeper.service")).unwrap();
    let writable = unit
        .lines()
        .find_map(|line| line.strip_prefix("ReadWritePaths="))
        .unwrap();
    assert!(
        writable.split(' ').any(|path| path == format!("-{}", logs.display())),
        "{writable}"
    );
}

#[test]
fn an_invalid_configuration_fails_before_the_host_is_checked() {
    let (_folder, zoo_cfg) = configured();
    fs::write(&zoo_cfg, "dataDir=/nowhere\nclientPort=2181\ntickTime=soon\n").expect("the folder is ours");
    let refused = tune(&[], &zoo_cfg);
    assert_eq!(
        (refused.status.code(), refused.stdout.as_str()),
        (Some(2), ""),
        "{}",
        refused.stderr
    );
}
