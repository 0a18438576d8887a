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
use support::wire::create_mode::PERSISTENT;

use crate::backups::backup::unpack_saved_backup;
use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

/// How long a command other than a running server may take. Only a server that starts by mistake comes close to it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a server with a separate log directory. Returns the server and that directory.
fn start_with_log_dir(settings: Settings) -> (Server, PathBuf) {
    let mut server = Server::prepare(&under_test(), settings);
    let log_dir = server.directory().join("log disk");
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    server.restart();
    (server, log_dir)
}

fn create_znode(server: &Server, path: &str) {
    Session::open(server.address())
        .create(path, b"", PERSISTENT)
        .expect("it serves");
}

fn has_znode(server: &Server, path: &str) -> bool {
    Session::open(server.address()).exists(path, false).is_ok()
}

/// Checks that two starts in a row are refused, and returns the output of the second.
fn expect_refusal(server: &mut Server) -> String {
    let mut output = String::new();
    for attempt in ["first", "second"] {
        let log_start = server.log().len();
        let exit = server.try_restart().expect_err("it must not start without its data");
        output = server.log()[log_start..].to_owned();
        assert!(exit.contains("exit status: 3"), "{attempt} start: {exit}\n{output}");
    }
    output
}

/// Runs the part of a message from `from` (inclusive) to the end of its line, as an operator would paste it.
fn run_suggestion(output: &str, from: &str) {
    let (_, rest) = output
        .rsplit_once(from)
        .unwrap_or_else(|| panic!("{from} in\n{output}"));
    let line = rest.lines().next().expect("a line");
    let command = format!("{from}{line}");
    run(Command::new("sh").args(["-c", &command]), COMMAND_TIMEOUT).expect_success("the suggested command");
}

/// Runs the command with which a message suggests to restore `myid`. The alternative that may follow is left out.
fn run_myid_suggestion(output: &str) {
    let (_, suggestions) = output.rsplit_once("write it back: ").expect("a command");
    let command = match suggestions.split_once("; or better") {
        Some((first_choice, _)) => first_choice,
        None => suggestions,
    };
    run(Command::new("sh").args(["-c", command]), COMMAND_TIMEOUT).expect_success("the suggested command");
}

fn repair(server: &Server, options: &[&str]) -> Finished {
    ringkeeper(&[&["repair"], options].concat(), Some(&server.config_path()))
}

/// Returns the path of the snapshot or log directory `name` under a configured directory.
fn subdirectory(dir: &Path, name: &str) -> PathBuf {
    dir.join("version-2/ringkeeper").join(name)
}

/// Returns the zxid of the newest complete snapshot in `folder`.
fn newest_snapshot_zxid(folder: &Path) -> Option<i64> {
    let zxid_of = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let digits = name.to_str()?.strip_prefix("snapshot.")?;
        i64::from_str_radix(digits, 16).ok()
    };
    let entries = fs::read_dir(folder).expect("the test owns it").flatten();
    entries.filter_map(zxid_of).max()
}

/// Creates `/node1`, `/node2` and so on, until the directory `snapshots` has a complete snapshot.
fn create_until_snapshot(session: &mut Session, snapshots: &Path) {
    let mut created = 0;
    until("a snapshot is written", || {
        created += 1;
        session
            .create(&format!("/node{created}"), b"", PERSISTENT)
            .expect("it serves");
        newest_snapshot_zxid(snapshots).is_some()
    });
}

/// Checks that `repair` without `--accept-loss` only reports the loss of the transactions after `snapshot_zxid`.
fn assert_repair_previews_loss(server: &Server, snapshot_zxid: i64) {
    let preview = repair(server, &[]);
    let loss = format!("every transaction after zxid 0x{snapshot_zxid:x}");
    assert_eq!(preview.status.code(), Some(1), "{preview:?}");
    assert!(preview.stdout.contains(&loss), "{preview:?}");
    assert!(preview.stderr.contains("--accept-loss"), "{preview:?}");
    assert!(preview.stderr.contains("nothing was changed"), "{preview:?}");
}

/// Removes the member list from `settings`.
fn as_standalone(settings: Settings) -> Settings {
    settings
        .without("server.1")
        .without("server.2")
        .without("standaloneEnabled")
}

/// Makes `settings` those of an ensemble whose only member has this `id`.
fn as_only_member(settings: Settings, id: u32) -> Settings {
    let address = format!("127.0.0.1:{}:{}", free_address().port(), free_address().port());
    as_standalone(settings)
        .line("standaloneEnabled", "false")
        .line(&format!("server.{id}"), address)
        .line("initLimit", 10)
        .line("syncLimit", 5)
}

#[test]
fn adding_or_removing_a_log_directory_requires_moving_the_log() {
    let mut server = start(Settings::new());
    create_znode(&server, "/first");
    server.kill();

    let log_dir = server.directory().join("it's new");
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    let output = expect_refusal(&mut server);
    assert!(
        output.contains("and no dataLogDir"),
        "the message must name the setting to remove: {output}"
    );

    // The first fix: restore the previous setting.
    server.change_settings(|settings| settings.without("dataLogDir"));
    server.restart();
    assert!(has_znode(&server, "/first"));
    create_znode(&server, "/second");
    server.kill();

    // The second fix: move the log.
    server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
    run_suggestion(&expect_refusal(&mut server), "mv -T ");
    server.restart();
    assert!(has_znode(&server, "/first"));
    assert!(has_znode(&server, "/second"));
    create_znode(&server, "/third");
    server.kill();

    server.change_settings(|settings| settings.without("dataLogDir"));
    let output = expect_refusal(&mut server);
    assert!(
        output.contains(&format!("dataLogDir={}", log_dir.display())),
        "the message must name the setting to restore: {output}"
    );

    run_suggestion(&output, "mv -T ");
    server.restart();
    assert!(has_znode(&server, "/third"));
}

#[test]
fn a_disk_that_is_not_mounted_yet_prevents_the_start() {
    let (mut server, log_dir) = start_with_log_dir(Settings::new());
    create_znode(&server, "/kept");
    server.kill();

    for dir in [server.data_dir(), log_dir.clone()] {
        let set_aside = dir.with_extension("unmounted");
        fs::rename(&dir, &set_aside).expect("the test owns it");
        fs::create_dir(&dir).expect("the test owns it");
        let output = expect_refusal(&mut server);
        assert!(output.contains("check that the disk is mounted"), "{output}");

        // The refused starts may have left files in the empty mount point. Remove them, as mounting the disk would hide
        // them.
        fs::remove_dir_all(&dir).expect("the test owns it");
        fs::rename(&set_aside, &dir).expect("the test owns it");
        server.restart();
        assert!(has_znode(&server, "/kept"));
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

    let output = expect_refusal(&mut server);
    let correction = format!("to dataDir={} and dataLogDir={}", data_dir.display(), log_dir.display());
    assert!(output.contains(&correction), "{correction} in\n{output}");
}

#[test]
fn directories_can_be_moved_together_or_symlinked() {
    let (mut server, log_dir) = start_with_log_dir(Settings::new());
    create_znode(&server, "/kept");
    server.kill();

    let data_dir = server.data_dir();
    let new_parent = server.directory().join("moved");
    fs::create_dir(&new_parent).expect("the test owns it");
    fs::rename(&data_dir, new_parent.join("data")).expect("the test owns it");
    fs::rename(&log_dir, new_parent.join("log")).expect("the test owns it");
    symlink(new_parent.join("data"), &data_dir).expect("the test owns it");
    let moved = new_parent.join("log");
    server.change_settings(|settings| settings.line("dataLogDir", moved.display()));

    server.restart();
    assert!(has_znode(&server, "/kept"));
    server.kill();

    // Both settings name the same directory, one of them through a symlink.
    let mut server = start(Settings::new());
    create_znode(&server, "/kept");
    server.kill();

    let link = server.directory().join("name");
    symlink(server.data_dir(), &link).expect("the test owns it");
    server.change_settings(|settings| settings.line("dataLogDir", link.display()));
    server.restart();
    assert!(has_znode(&server, "/kept"));
}

#[test]
fn a_log_from_another_server_or_an_older_copy_is_refused() {
    let (mut server, log_dir) = start_with_log_dir(Settings::new());
    let (mut other, other_log_dir) = start_with_log_dir(Settings::new());
    create_znode(&server, "/old");
    server.kill();
    other.kill();

    let log = subdirectory(&log_dir, "log");
    let copy = log.with_extension("copy");
    run(Command::new("cp").arg("-a").args([&log, &copy]), COMMAND_TIMEOUT).expect_success("cp");

    server.restart();
    create_znode(&server, "/new");
    server.kill();
    server.restart();
    server.kill();

    let set_aside = log.with_extension("away");
    fs::rename(&log, &set_aside).expect("the test owns it");
    fs::rename(subdirectory(&other_log_dir, "log"), &log).expect("the test owns it");
    let output = expect_refusal(&mut server);
    assert!(output.contains("does not belong to the data"), "{output}");

    fs::remove_dir_all(&log).expect("the test owns it");
    fs::rename(&copy, &log).expect("the test owns it");
    let output = expect_refusal(&mut server);
    assert!(output.contains("the log is an older copy"), "{output}");

    fs::remove_dir_all(&log).expect("the test owns it");
    fs::rename(&set_aside, &log).expect("the test owns it");
    server.restart();
    assert!(has_znode(&server, "/old"));
    assert!(has_znode(&server, "/new"));
}

#[test]
fn another_members_data_is_refused_but_a_standalone_server_can_become_a_member() {
    let mut server = start(Settings::new());
    create_znode(&server, "/alone");
    server.kill();
    let my_id = server.data_dir().join("myid");

    fs::write(&my_id, "1").expect("the test owns it");
    server.change_settings(|settings| as_only_member(settings, 1));
    server.restart();
    assert!(has_znode(&server, "/alone"));
    create_znode(&server, "/member");
    server.kill();

    fs::write(&my_id, "2").expect("the test owns it");
    server.change_settings(|settings| as_only_member(settings, 2));
    let output = expect_refusal(&mut server);
    assert!(output.contains("holds the data of member 1"), "{output}");
    assert!(output.contains("`ringkeeper detach "), "{output}");

    run_myid_suggestion(&output);

    server.change_settings(|settings| as_only_member(settings, 1));
    server.restart();
    assert!(has_znode(&server, "/member"));
    server.kill();

    server.change_settings(as_standalone);
    let output = expect_refusal(&mut server);
    assert!(output.contains("holds the data of an ensemble member"), "{output}");
    ringkeeper(&["detach"], Some(&server.config_path())).expect_success("detach");
    server.restart();
    assert!(has_znode(&server, "/alone"));
    assert!(has_znode(&server, "/member"));
}

/// Returns a stopped server whose data has just been restored.
fn restored_server() -> Server {
    let server = Server::prepare(&under_test(), Settings::new());
    let saved = tempfile::tempdir().expect("a temporary directory can be made");
    let backup = unpack_saved_backup(saved.path()).display().to_string();
    let define = format!("-DdataDir={}", server.data_dir().display());
    ringkeeper(&["restore", &define, &backup], None).expect_success("restore");
    server
}

/// Checks that a server without a log is refused while its snapshots are missing, and starts once they are back.
fn assert_needs_its_snapshot(server: &mut Server) {
    let snapshots = subdirectory(&server.data_dir(), "snapshots");
    let moved = server.directory().join("moved");
    fs::rename(&snapshots, &moved).expect("the test owns it");
    let output = expect_refusal(server);
    assert!(output.contains("does not have that snapshot"), "{output}");

    fs::rename(&moved, &snapshots).expect("a refused start creates nothing");
    server.restart();
}

/// Regression: the server started with an empty tree.
#[test]
fn a_server_whose_restored_snapshot_has_vanished_refuses_to_start() {
    assert_needs_its_snapshot(&mut restored_server());
}

/// Regression: the server started with an empty tree, although the operator had accepted only the loss of the log.
#[test]
fn a_server_whose_snapshot_has_vanished_after_a_repair_refuses_to_start() {
    let mut server = restored_server();
    server.restart();
    server.kill();
    fs::remove_dir_all(subdirectory(&server.data_dir(), "log")).expect("the test owns it");
    repair(&server, &["--accept-loss"]).expect_success("the repair");

    assert_needs_its_snapshot(&mut server);
}

/// Regression: it exited with 1.
#[test]
fn a_repair_of_restored_data_succeeds() {
    let server = restored_server();
    let define = format!("-DdataDir={}", server.data_dir().display());
    ringkeeper(&["repair", &define], None).expect_success("the repair");
}

#[test]
fn a_first_start_that_was_interrupted_starts_again() {
    let (mut server, _) = start_with_log_dir(Settings::new());
    for after_ms in [0, 5, 10, 20, 40, 80, 160, 320] {
        server.kill();
        // Remove the data and log directories, so that the next start is a first start.
        let entries = fs::read_dir(server.directory()).expect("the test owns it").flatten();
        for dir in entries.map(|entry| entry.path()).filter(|path| path.is_dir()) {
            fs::remove_dir_all(dir).expect("the test owns it");
        }
        server.kill_during_start(Duration::from_millis(after_ms));
        server.restart();
        create_znode(&server, "/served");
    }
}

#[test]
fn a_lost_log_is_abandoned_only_with_accept_loss() {
    let (mut server, log_dir) = start_with_log_dir(Settings::new().line("snapCount", 100));
    let mut session = Session::open(server.address());
    let snapshots = subdirectory(&server.data_dir(), "snapshots");
    create_until_snapshot(&mut session, &snapshots);

    session.create("/lost", b"", PERSISTENT).expect("it serves");
    let last_seen_zxid = session.last_zxid;
    server.kill();
    let snapshot_zxid = newest_snapshot_zxid(&snapshots).expect("it is there");
    assert!(snapshot_zxid < last_seen_zxid);

    let log = subdirectory(&log_dir, "log");
    let lost_log = log.with_extension("lost");
    fs::rename(&log, &lost_log).expect("the test owns it");

    let output = expect_refusal(&mut server);
    let suggestion = format!("ringkeeper repair {}", server.config_path().display());
    assert!(output.contains(&suggestion), "{output}");

    assert_repair_previews_loss(&server, snapshot_zxid);
    expect_refusal(&mut server);

    repair(&server, &["--accept-loss"]).expect_success("repair");
    let repeated = repair(&server, &["--accept-loss"]).expect_success("a repeated repair");
    assert!(repeated.stdout.contains("nothing was changed"), "{repeated:?}");
    server.restart();

    // A client that has seen lost transactions can reconnect, and no zxid that it has seen is reused.
    let handshake = Handshake {
        last_zxid_seen: last_seen_zxid,
        ..Handshake::default()
    };
    let mut session = Session::handshake(server.address(), &handshake).expect("the client is accepted");
    assert!(session.exists("/node1", false).is_ok());
    assert!(session.exists("/lost", false).is_err());

    session.create("/after", b"", PERSISTENT).expect("it serves");
    let zxid = session.exists("/after", false).expect("just made").czxid;
    assert!(
        zxid > last_seen_zxid,
        "zxid 0x{zxid:x} is reused: zxids up to 0x{last_seen_zxid:x} were issued before"
    );

    server.kill();
    server.restart();
    assert!(has_znode(&server, "/after"));
    server.kill();

    // The lost disk returns, but its log has diverged from the current history.
    fs::remove_dir_all(&log).expect("the test owns it");
    fs::rename(&lost_log, &log).expect("the test owns it");
    let output = expect_refusal(&mut server);
    assert!(output.contains("does not belong to the data"), "{output}");
}

#[test]
fn repairing_a_missing_directory_changes_nothing() {
    let mut server = Server::prepare(&under_test(), Settings::new());
    server.kill_during_start(Duration::ZERO);
    // The server may have been killed before it created the directory.
    let _ = fs::remove_dir_all(server.data_dir());
    assert_eq!(repair(&server, &["--accept-loss"]).status.code(), Some(1));

    server.restart();
    let mut session = Session::open(server.address());
    session.create("/first", b"", PERSISTENT).expect("it serves");
    // Only a few transactions have happened, whereas a repair would have skipped far more zxids.
    assert!(
        session.last_zxid < 10,
        "0x{:x}: a server that lost nothing must not skip zxids",
        session.last_zxid
    );
}

#[test]
fn a_complete_log_is_enough_without_the_data_directory() {
    let (mut server, _) = start_with_log_dir(Settings::new());
    create_znode(&server, "/kept");
    server.kill();
    fs::remove_dir_all(server.data_dir()).expect("the test owns it");

    expect_refusal(&mut server);
    assert_eq!(repair(&server, &[]).status.code(), Some(1));

    let repaired = repair(&server, &["--accept-loss"]).expect_success("repair");
    assert!(
        repaired.stdout.contains("the log is complete from its beginning"),
        "{}",
        repaired.stdout
    );

    server.restart();
    assert!(has_znode(&server, "/kept"));
}
