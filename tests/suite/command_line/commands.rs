//! The binary's commands as an operator uses them: what they print, on which stream, and their exit codes.
//!
//! Each test writes a zoo.cfg or starts a server, runs the binary, and reads stdout and stderr. ZooKeeper has a
//! different command line, so these tests run Ringkeeper even with `RINGKEEPER_SERVER=zookeeper`.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, code, opcode, record};
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit, assert_refused};
use crate::command_line::exit_code;
use crate::under_test;

/// How long a command other than a running server may take. Only a server that starts by mistake comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// The number of znodes that a test creates. Each is one transaction and one log batch.
const NODES: usize = 200;
/// The number of writes that a client keeps outstanding.
const OUTSTANDING: usize = 100;
/// The bytes that overwrite part of the log. They are neither zeros nor anything that a server writes.
const DAMAGE: [u8; 64] = [0xa5; 64];
/// The first bytes of a batch in the log.
const BATCH_MAGIC: &[u8] = b"RKB1";
/// Each batch starts at a multiple of this offset.
const BATCH_ALIGNMENT: usize = 8;

/// Returns the path of the Ringkeeper binary.
pub(crate) fn binary() -> PathBuf {
    match under_test() {
        Kind::Ringkeeper(path) => path,
        _ => PathBuf::from(env!("CARGO_BIN_EXE_ringkeeper")),
    }
}

fn start() -> Server {
    Server::start(&Kind::Ringkeeper(binary()), Settings::new())
}

/// Runs the binary with `words` as arguments, followed by `path` if given. That is usually a zoo.cfg or a backup.
pub(crate) fn ringkeeper(words: &[&str], path: Option<&Path>) -> Finished {
    run(Command::new(binary()).args(words).args(path), LIMIT)
}

/// Like [`ringkeeper`], but with arguments that are separated by single spaces.
pub(crate) fn ringkeeper_line(line: &str, path: Option<&Path>) -> Finished {
    let words: Vec<&str> = line.split(' ').collect();
    ringkeeper(&words, path)
}

/// Writes `text` to a zoo.cfg in a new temporary directory.
fn zoo_cfg(text: &str) -> (TempDir, PathBuf) {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let path = folder.path().join("zoo.cfg");
    fs::write(&path, text).expect("our own directory is writable");
    (folder, path)
}

/// Returns the log files whose names start with `prefix`, sorted by name.
fn log_files(server: &Server, prefix: &str) -> Vec<PathBuf> {
    let folder = server.data_dir().join("version-2/ringkeeper/log");
    let entries = fs::read_dir(folder).expect("the server has made its log");
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.expect("the directory is readable").path())
        .collect();
    paths.retain(|path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    });
    paths.sort();
    paths
}

fn node(number: usize) -> String {
    format!("/node{number:03}")
}

/// Overwrites the header of the log's middle batch. Returns its segment's path and the damaged offset.
///
/// A fixed place would not do: on a slow disk, the log starts a second segment early, and leaves gaps between batches.
pub(crate) fn damage_log(server: &Server) -> (PathBuf, u64) {
    let mut batches = Vec::new();
    for path in log_files(server, "segment.") {
        let bytes = fs::read(&path).expect("the file is readable");
        let offsets = (0..bytes.len()).step_by(BATCH_ALIGNMENT);
        for offset in offsets.filter(|&offset| bytes[offset..].starts_with(BATCH_MAGIC)) {
            batches.push((path.clone(), offset as u64));
        }
    }
    let (path, offset) = batches.swap_remove(batches.len() / 2);

    let file = fs::File::options()
        .write(true)
        .open(&path)
        .expect("the file is writable");
    file.write_all_at(&DAMAGE, offset).expect("the file is writable");
    (path, offset)
}

#[test]
fn a_damaged_log_is_refused_and_repaired_on_request() {
    let mut server = start();
    let mut session = Session::open(server.address());
    for number in 0..NODES {
        session
            .create(&node(number), b"value", PERSISTENT)
            .expect("the server serves");
    }

    let last_zxid = session.last_zxid;
    // Kill the server, because a clean shutdown might write a snapshot, and the log before a snapshot is not read.
    server.kill();
    let (path, damaged_at) = damage_log(&server);

    let refused = ringkeeper(&["server"], Some(&server.config_path()));
    let advice = format!("ringkeeper repair {}", server.config_path().display());
    assert_refused(&refused, &advice);

    // The reported offset is the end of the last intact batch, which a gap may follow.
    let location = format!("{} at byte ", path.display());
    let offset = number_after(&refused.stderr, &location);
    assert!(offset <= damaged_at, "damaged at {damaged_at}, found at {offset}");
    let gap_len_max = 4096;
    assert!(
        damaged_at - offset < gap_len_max,
        "damaged at {damaged_at}, found at {offset}"
    );

    let repaired = ringkeeper(&["repair"], Some(&server.config_path())).expect_success("repair");
    assert_contains(&repaired.stdout, &location);
    assert_damage_is_saved(&server, &repaired.stdout);

    let again = ringkeeper(&["repair"], Some(&server.config_path())).expect_success("a second repair");
    assert_contains(&again.stdout, "the log is not damaged");

    server.restart();
    assert_only_later_nodes_are_lost(&server, last_zxid);
}

/// Returns the number between `prefix` and the next colon in `text`.
fn number_after(text: &str, prefix: &str) -> u64 {
    let Some((_, rest)) = text.split_once(prefix) else {
        panic!("{prefix} in\n{text}");
    };
    let digits = rest.split(':').next().unwrap_or_default();
    digits.parse().expect("a number follows the prefix")
}

/// Checks that `repair` has saved the part of the log that it cut off, and has named that file in its `report`.
fn assert_damage_is_saved(server: &Server, report: &str) {
    let saved = log_files(server, "cut.");
    assert_eq!(saved.len(), 1, "{saved:?}");
    assert_contains(report, &format!("saved      {}", saved[0].display()));

    let bytes = fs::read(&saved[0]).expect("the file is readable");
    let has_damage = bytes.windows(DAMAGE.len()).any(|window| window == DAMAGE);
    assert!(has_damage, "the damaged bytes must be saved too");
}

/// Checks that a repaired server has the znodes before the damage and no later ones. Creates the lost znodes again, and
/// checks that their zxids are above `last_zxid`, the last one before the repair.
fn assert_only_later_nodes_are_lost(server: &Server, last_zxid: i64) {
    let mut session = Session::open(server.address());
    let kept = (0..NODES)
        .take_while(|number| session.exists(&node(*number), NO_WATCH).is_ok())
        .count();
    // The damage is in the middle of the log, so about half of the znodes are kept.
    assert!(
        (NODES / 4..NODES).contains(&kept),
        "the znodes before the damage must be served: {kept} of {NODES}"
    );

    for number in kept..NODES {
        let path = node(number);
        let is_lost = session.exists(&path, NO_WATCH).is_err();
        assert!(is_lost, "{path} was written after the damaged position");

        session
            .create(&path, b"again", PERSISTENT)
            .expect("the repaired server accepts writes");
        let czxid = session
            .exists(&path, NO_WATCH)
            .expect("the znode was just created")
            .czxid;
        assert!(
            czxid > last_zxid,
            "zxid {czxid:#x} is reused: zxids up to {last_zxid:#x} were issued before the repair"
        );
    }
}

#[test]
fn repair_refuses_the_directory_of_a_running_server() {
    let server = start();
    let refused = ringkeeper(&["repair"], Some(&server.config_path()));
    assert_exit(&refused, exit_code::DATA_DIRECTORY, "is locked by process");
    Session::open(server.address())
        .create("/a", b"", PERSISTENT)
        .expect("the server still serves");
}

#[track_caller]
fn assert_has_line(text: &str, expected: &str) {
    assert!(text.lines().any(|line| line == expected), "{expected} in\n{text}");
}

#[test]
fn check_config_shows_settings_with_their_origin() {
    let (folder, path) = zoo_cfg("");
    let data_dir = folder.path().join("data");
    let text = format!("tickTime=1500\ndataDir={}\nclientPort=2181\n", data_dir.display());
    fs::write(&path, text).expect("the test owns the directory");

    let shown = ringkeeper(&["check-config", "-Djute.maxbuffer=4194304"], Some(&path)).expect_success("check-config");

    let file = path.display();
    let lines = [
        format!("tickTime=1500  ({file}:1)"),
        format!("clientPort=2181  ({file}:3)"),
        "jute.maxbuffer=4194304  (-Djute.maxbuffer)".to_owned(),
        "maxClientCnxns=60  (default)".to_owned(),
    ];
    for line in lines {
        assert_has_line(&shown.stdout, &line);
    }

    assert!(!data_dir.exists(), "check-config must not create the data directory");
}

#[test]
fn check_config_shows_the_members_of_an_ensemble() {
    let members = "server.1=a:2888:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888:observer;2181\n";
    let (folder, path) = zoo_cfg("");
    let data_dir = folder.path().display();
    let text = format!("dataDir={data_dir}\nclientPort=2181\ninitLimit=10\nsyncLimit=5\n{members}");
    fs::write(&path, text).expect("the test owns the directory");

    let refused = ringkeeper(&["check-config"], Some(&path));
    assert_exit(&refused, exit_code::USAGE, "myid is missing");

    fs::write(folder.path().join("myid"), "3\n").expect("the test owns the directory");
    let shown = ringkeeper(&["check-config"], Some(&path)).expect_success("check-config");

    let file = path.display();
    for line in [
        format!("myid=3  ({data_dir}/myid:1)"),
        format!("initLimit=10  ({file}:3)"),
        format!("server.3=c:2888:3888:observer;2181  ({file}:7)"),
        "fastleader.maxNotificationInterval=60000  (default)".to_owned(),
    ] {
        assert_has_line(&shown.stdout, &line);
    }
}

#[test]
fn invalid_settings_are_reported_and_fail_every_command() {
    let (_folder, path) = zoo_cfg("dataDir=/nowhere\nclientPort=2181\ntickTime=soon\nringkeeper.spinn=1\n");
    for command in ["check-config", "server", "repair"] {
        let refused = ringkeeper(&[command], Some(&path));
        assert_eq!(refused.status.code(), Some(exit_code::USAGE), "{command}: {refused:?}");
        assert_eq!(refused.stdout, "", "{command}");

        let file = path.display();
        let bad_value = format!("{file}:3: tickTime: found \"soon\"; allowed: ");
        assert!(refused.stderr.contains(&bad_value), "{command}: {refused:?}");
        let bad_name = format!("{file}:4: ringkeeper.spinn: there is no such setting; did you mean ringkeeper.spin?");
        assert!(refused.stderr.contains(&bad_name), "{command}: {refused:?}");
    }
}

#[test]
fn a_missing_configuration_fails_every_command() {
    let (_folder, path) = zoo_cfg("");
    let missing = path.with_file_name("missing.cfg");
    for command in ["check-config", "server", "repair"] {
        let refused = ringkeeper(&[command], Some(&missing));
        assert_eq!(refused.status.code(), Some(exit_code::USAGE), "{command}: {refused:?}");
        let expected = format!("{}: cannot be read", missing.display());
        assert!(refused.stderr.contains(&expected), "{command}: {refused:?}");
    }
}

#[test]
fn version_names_the_commit_of_a_checkout() {
    let printed = ringkeeper(&["version"], None).expect_success("version").stdout;
    let rest = printed
        .strip_prefix(&format!("ringkeeper {}", env!("CARGO_PKG_VERSION")))
        .expect("it has the version");

    let git = |words: &[&str]| {
        Command::new("git")
            .args(["--git-dir", ".git"])
            .args(words)
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
    };

    let is_checkout = git(&["rev-parse", "HEAD"]).is_ok_and(|output| output.status.success());
    if is_checkout {
        let commit = rest
            .strip_prefix(" (commit ")
            .and_then(|rest| rest.strip_suffix(")\n"))
            .expect("it has a commit");
        assert_eq!(git(&["cat-file", "-t", commit]).expect("git runs").stdout, b"commit\n");
    } else {
        assert_eq!(rest, "\n");
    }
}

#[test]
fn version_and_help_go_to_stdout_and_usage_errors_to_stderr() {
    let version = ringkeeper(&["--version"], None).expect_success("--version");
    assert_eq!(version.stdout, format!("ringkeeper {}\n", env!("CARGO_PKG_VERSION")));

    let help = ringkeeper(&["--help"], None).expect_success("--help");
    for word in ["server", "check-config", "repair", "Examples:"] {
        assert_contains(&help.stdout, word);
    }

    for words in [&["serve"][..], &[], &["server", "--no-such-option"], &["check-config"]] {
        let refused = ringkeeper(words, None);
        assert_eq!(refused.status.code(), Some(exit_code::USAGE), "{words:?}: {refused:?}");
        assert_eq!(refused.stdout, "", "{words:?}");
        assert!(refused.stderr.contains("Usage: ringkeeper"), "{words:?}: {refused:?}");
    }
}

#[test]
fn sigterm_and_sigint_stop_the_server_cleanly_without_loss() {
    for signal in ["TERM", "INT"] {
        let mut server = start();
        let mut session = Session::open(server.address());
        session.create("/kept", b"", PERSISTENT).expect("the server serves");

        let status = server.signal(signal);
        assert_eq!(status.code(), Some(0), "SIG{signal}\n{}", server.log_tail(20));

        server.restart();
        let kept = Session::open(server.address()).exists("/kept", NO_WATCH);
        assert!(kept.is_ok(), "SIG{signal}");
    }
}

/// Such writes used to get a SystemError, which clients do not retry.
#[test]
fn a_write_during_shutdown_gets_a_closed_connection_instead_of_an_error() {
    let mut server = start();
    let mut session = Session::open(server.address());
    session.create("/counted", b"", PERSISTENT).expect("the server serves");
    let body = record::set_data("/counted", b"", ANY_VERSION);
    for _ in 0..OUTSTANDING {
        session.send(opcode::SET_DATA, &body);
    }

    // The writer replaces each answered request with a new one, until the server closes the connection.
    let writer = thread::spawn(move || {
        let mut answered = 0;
        while let Ok(reply) = session.receive_reply() {
            assert_eq!(reply.err, code::OK, "after {answered} others");
            answered += 1;
            session.send(opcode::SET_DATA, &body);
        }
        answered
    });

    assert!(server.terminate().success(), "{}", server.log_tail(20));
    let answered = writer.join().expect("every answer is a success");
    server.restart();
    let (_, stat) = Session::open(server.address())
        .get("/counted", NO_WATCH)
        .expect("the znode exists");
    assert!(stat.version >= answered, "{} of {answered} writes", stat.version);
}

#[test]
fn a_second_server_on_the_same_data_reports_the_locking_process() {
    let server = start();
    // An operator has usually run the same command twice. The port is in use too, but the lock is the better hint.
    let refused = ringkeeper(&["server"], Some(&server.config_path()));
    assert_eq!(refused.status.code(), Some(exit_code::DATA_DIRECTORY), "{refused:?}");

    let owner = server.process_id().expect("the process runs");
    assert_contains(&refused.stderr, &format!("lock is locked by process {owner}:"));
    Session::open(server.address())
        .create("/a", b"", PERSISTENT)
        .expect("the first server still serves");
}
