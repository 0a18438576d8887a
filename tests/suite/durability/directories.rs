//! Data and log directories that do not match: added, moved, partly restored, taken from another member, or with a lost
//! log.
//!
//! In each test a server stores data and is killed, and then its directories or settings are changed. The server
//! refuses to start and suggests a fix. The test applies the fix and checks that every acknowledged write is present.
//!
//! Invariant: a refused start changes nothing. A second start is refused too, and the server starts once the problem is
//! fixed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::client::{Handshake, Session};
use support::command::{Finished, run};
use support::server::{Server, Settings, free_address};
use support::wait::until;

use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

/// How long a command other than a running server may take. Only a server that starts by mistake comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Starts a server with a separate log directory. Returns the server and that directory.
fn with_log_dir(settings: Settings) -> (Server, PathBuf) {
    let mut server = Server::prepare(&under_test(), settings);
    let log_dir = server.directory().join("log disk");
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    server.restart();
    (server, log_dir)
}

fn put(server: &Server, path: &str) {
    Session::open(server.address()).create(path, b"", 0).expect("it serves");
}

fn has(server: &Server, path: &str) -> bool {
    Session::open(server.address()).exists(path, false).is_ok()
}

/// Checks that two starts in a row are refused, and returns the output of the second.
fn refused(server: &mut Server) -> String {
    let mut said = String::new();
    for attempt in ["first", "second"] {
        let before = server.log().len();
        let ended = server.try_restart().expect_err("it must not start without its data");
        said = server.log()[before..].to_owned();
        assert!(ended.contains("exit status: 3"), "{attempt} start: {ended}\n{said}");
    }
    said
}

/// Runs the part of a message from `from` (inclusive) to the end of its line, as an operator would paste it.
fn paste(said: &str, from: &str) {
    let (_, rest) = said.rsplit_once(from).unwrap_or_else(|| panic!("{from} in\n{said}"));
    let line = rest.lines().next().expect("a line");
    run(Command::new("sh").args(["-c", &format!("{from}{line}")]), LIMIT).expect_success("the suggested command");
}

fn repair(server: &Server, options: &[&str]) -> Finished {
    ringkeeper(&[&["repair"], options].concat(), Some(&server.config_path()))
}

/// Returns the path of the snapshot or log directory `name` under a configured directory.
fn below(dir: &Path, name: &str) -> PathBuf {
    dir.join("version-2/ringkeeper").join(name)
}

#[test]
fn adding_or_removing_a_log_directory_requires_moving_the_log() {
    let mut server = start(Settings::new());
    put(&server, "/first");
    server.kill();
    let log_dir = server.directory().join("it's new");
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    let said = refused(&mut server);
    assert!(
        said.contains("and no dataLogDir"),
        "the message must name the setting to remove: {said}"
    );

    // The first fix: restore the previous setting.
    server.change_settings(|settings| settings.without("dataLogDir"));
    server.restart();
    assert!(has(&server, "/first"));
    put(&server, "/second");
    server.kill();

    // The second fix: move the log.
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    paste(&refused(&mut server), "mv -T ");
    server.restart();
    assert!(has(&server, "/first") && has(&server, "/second"));
    put(&server, "/third");
    server.kill();

    server.change_settings(|settings| settings.without("dataLogDir"));
    let said = refused(&mut server);
    assert!(
        said.contains(&format!("dataLogDir={}", log_dir.display())),
        "the message must name the setting to restore: {said}"
    );
    paste(&said, "mv -T ");
    server.restart();
    assert!(has(&server, "/third"));
}

#[test]
fn a_disk_that_is_not_mounted_yet_prevents_the_start() {
    let (mut server, log_dir) = with_log_dir(Settings::new());
    put(&server, "/kept");
    server.kill();
    for dir in [server.data_dir(), log_dir.clone()] {
        let away = dir.with_extension("unmounted");
        fs::rename(&dir, &away).expect("ours");
        fs::create_dir(&dir).expect("ours");
        let said = refused(&mut server);
        assert!(said.contains("check that the disk is mounted"), "{said}");
        // A mount would hide the files that the failed starts left.
        fs::remove_dir_all(&dir).expect("ours");
        fs::rename(&away, &dir).expect("ours");
        server.restart();
        assert!(has(&server, "/kept"));
        server.kill();
    }
    // When the directories are swapped, neither holds what it should.
    let data_dir = server.data_dir();
    let swapped = |settings: Settings| {
        settings
            .line("dataDir", log_dir.display())
            .line("dataLogDir", data_dir.display())
    };
    server.change_settings(swapped);
    let said = refused(&mut server);
    let right = format!("to dataDir={} and dataLogDir={}", data_dir.display(), log_dir.display());
    assert!(said.contains(&right), "{right} in\n{said}");
}

#[test]
fn directories_can_be_moved_together_or_symlinked() {
    let (mut server, log_dir) = with_log_dir(Settings::new());
    put(&server, "/kept");
    server.kill();
    let data_dir = server.data_dir();
    let home = server.directory().join("moved");
    fs::create_dir(&home).expect("ours");
    fs::rename(&data_dir, home.join("data")).expect("ours");
    fs::rename(&log_dir, home.join("log")).expect("ours");
    symlink(home.join("data"), &data_dir).expect("ours");
    let moved = home.join("log");
    server.change_settings(|settings| settings.line("dataLogDir", moved.display()));
    server.restart();
    assert!(has(&server, "/kept"));
    server.kill();

    // Both settings name the same directory, one of them through a symlink.
    let mut server = start(Settings::new());
    put(&server, "/kept");
    server.kill();
    let name = server.directory().join("name");
    symlink(server.data_dir(), &name).expect("ours");
    server.change_settings(|settings| settings.line("dataLogDir", name.display()));
    server.restart();
    assert!(has(&server, "/kept"));
}

#[test]
fn a_log_from_another_server_or_an_older_copy_is_refused() {
    let (mut server, log_dir) = with_log_dir(Settings::new());
    let (mut other, other_log_dir) = with_log_dir(Settings::new());
    put(&server, "/old");
    server.kill();
    other.kill();
    let log = below(&log_dir, "log");
    let copy = log.with_extension("copy");
    run(Command::new("cp").arg("-a").args([&log, &copy]), LIMIT).expect_success("cp");
    server.restart();
    put(&server, "/new");
    server.kill();
    server.restart();
    server.kill();

    let away = log.with_extension("away");
    fs::rename(&log, &away).expect("ours");
    fs::rename(below(&other_log_dir, "log"), &log).expect("ours");
    let said = refused(&mut server);
    assert!(said.contains("does not belong to the data"), "{said}");
    fs::remove_dir_all(&log).expect("ours");
    fs::rename(&copy, &log).expect("ours");
    let said = refused(&mut server);
    assert!(said.contains("the log is an older copy"), "{said}");
    fs::remove_dir_all(&log).expect("ours");
    fs::rename(&away, &log).expect("ours");
    server.restart();
    assert!(has(&server, "/old") && has(&server, "/new"));
}

#[test]
fn another_members_data_is_refused_but_a_standalone_server_can_become_a_member() {
    let mut server = start(Settings::new());
    put(&server, "/alone");
    server.kill();
    let my_id = server.data_dir().join("myid");
    let alone = |settings: Settings| {
        settings
            .without("server.1")
            .without("server.2")
            .without("standaloneEnabled")
    };
    let member = |id: u32| {
        let line = format!("127.0.0.1:{}:{}", free_address().port(), free_address().port());
        let key = format!("server.{id}");
        move |settings: Settings| {
            let settings = alone(settings).line("standaloneEnabled", "false").line(&key, line);
            settings.line("initLimit", 10).line("syncLimit", 5)
        }
    };
    fs::write(&my_id, "1").expect("ours");
    server.change_settings(member(1));
    server.restart();
    assert!(has(&server, "/alone"));
    put(&server, "/member");
    server.kill();

    fs::write(&my_id, "2").expect("ours");
    server.change_settings(member(2));
    let said = refused(&mut server);
    assert!(said.contains("holds the data of member 1"), "{said}");
    let (_, command) = said.rsplit_once("write it back: ").expect("a command");
    let command = command
        .split_once("; or better")
        .map_or(command, |(command, _)| command);
    run(Command::new("sh").args(["-c", command]), LIMIT).expect_success("the suggested command");
    server.change_settings(member(1));
    server.restart();
    assert!(has(&server, "/member"));
    server.kill();

    server.change_settings(alone);
    server.restart();
    assert!(has(&server, "/alone") && has(&server, "/member"));
}

#[test]
fn a_first_start_that_was_interrupted_starts_again() {
    let (mut server, _) = with_log_dir(Settings::new());
    for after_ms in [0, 5, 10, 20, 40, 80, 160, 320] {
        server.kill();
        let entries = fs::read_dir(server.directory()).expect("ours").flatten();
        for dir in entries.map(|entry| entry.path()).filter(|path| path.is_dir()) {
            fs::remove_dir_all(dir).expect("ours");
        }
        server.kill_during_start(Duration::from_millis(after_ms));
        server.restart();
        put(&server, "/served");
    }
}

#[test]
fn a_lost_log_is_abandoned_only_with_accept_loss() {
    let (mut server, log_dir) = with_log_dir(Settings::new().line("snapCount", 100));
    let mut session = Session::open(server.address());
    let mut last = 0;
    let snapshots = below(&server.data_dir(), "snapshots");
    let newest = || {
        let names = fs::read_dir(&snapshots)
            .expect("ours")
            .flatten()
            .map(|entry| entry.file_name());
        let zxids = names.filter_map(|name| i64::from_str_radix(name.to_str()?.strip_prefix("snapshot.")?, 16).ok());
        zxids.max()
    };
    until("a snapshot is written", || {
        last += 1;
        session.create(&format!("/node{last}"), b"", 0).expect("it serves");
        newest().is_some()
    });
    session.create("/lost", b"", 0).expect("it serves");
    let seen = session.last_zxid;
    server.kill();
    let kept = newest().expect("it is there");
    assert!(kept < seen);
    let log = below(&log_dir, "log");
    let lost = log.with_extension("lost");
    fs::rename(&log, &lost).expect("ours");

    let said = refused(&mut server);
    assert!(
        said.contains(&format!("ringkeeper repair {}", server.config_path().display())),
        "{said}"
    );
    let asked = repair(&server, &[]);
    assert_eq!(asked.status.code(), Some(1), "{}{}", asked.stdout, asked.stderr);
    assert!(
        asked
            .stdout
            .contains(&format!("every transaction after zxid 0x{kept:x}")),
        "{}",
        asked.stdout
    );
    assert!(
        asked.stderr.contains("--accept-loss") && asked.stderr.contains("nothing was changed"),
        "{}",
        asked.stderr
    );
    refused(&mut server);

    repair(&server, &["--accept-loss"]).expect_success("repair");
    assert_eq!(
        repair(&server, &["--accept-loss"]).status.code(),
        Some(1),
        "there is nothing to repair any more"
    );
    server.restart();
    // A client that has seen lost transactions can reconnect, and no zxid that it has seen is reused.
    let again = Handshake {
        last_zxid_seen: seen,
        ..Handshake::default()
    };
    let mut session = Session::handshake(server.address(), &again).expect("the client is accepted");
    assert!(session.exists("/node1", false).is_ok());
    assert!(session.exists("/lost", false).is_err());
    session.create("/after", b"", 0).expect("it serves");
    let made = session.exists("/after", false).expect("just made").czxid;
    assert!(
        made > seen,
        "zxid 0x{made:x} is reused: zxids up to 0x{seen:x} were issued before"
    );
    server.kill();
    server.restart();
    assert!(has(&server, "/after"));
    server.kill();

    // The lost disk returns, but its log has diverged from the current history.
    fs::remove_dir_all(&log).expect("ours");
    fs::rename(&lost, &log).expect("ours");
    let said = refused(&mut server);
    assert!(said.contains("does not belong to the data"), "{said}");
}

#[test]
fn repairing_a_missing_directory_changes_nothing() {
    let mut server = Server::prepare(&under_test(), Settings::new());
    server.kill_during_start(Duration::ZERO);
    let _ = fs::remove_dir_all(server.data_dir());
    assert_eq!(repair(&server, &["--accept-loss"]).status.code(), Some(1));
    server.restart();
    let mut session = Session::open(server.address());
    session.create("/first", b"", 0).expect("it serves");
    assert!(
        session.last_zxid < 10,
        "0x{:x}: a server that lost nothing must not skip zxids",
        session.last_zxid
    );
}

#[test]
fn a_complete_log_is_enough_without_the_data_directory() {
    let (mut server, _) = with_log_dir(Settings::new());
    put(&server, "/kept");
    server.kill();
    fs::remove_dir_all(server.data_dir()).expect("ours");
    refused(&mut server);
    assert_eq!(repair(&server, &[]).status.code(), Some(1));
    let repaired = repair(&server, &["--accept-loss"]).expect_success("repair");
    assert!(
        repaired.stdout.contains("the log is complete from its beginning"),
        "{}",
        repaired.stdout
    );
    server.restart();
    assert!(has(&server, "/kept"));
}
