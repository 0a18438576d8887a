//! File copies of a server's directories. A copy either starts, or gets advice that does not affect the original.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::client::Session;
use support::command::run;
use support::ensemble::Ensemble;
use support::server::{Server, Settings};
use support::wait::until;

use super::{Tripwire, configured, expect_exit, has, ours, reconfigurable, remove_data, settings};
use crate::command_line::commands::{binary, ringkeeper};
use crate::under_test;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
const BASE: &str = "version-2/ringkeeper";

/// Returns the zxid of the newest Ringkeeper or ZooKeeper snapshot in a data directory, or 0.
pub fn newest_snapshot(data_dir: &Path) -> u64 {
    let dirs = [
        "version-2",
        "version-2/ringkeeper/snapshots",
        "version-2/ringkeeper/history-1",
    ];
    let entries = dirs
        .iter()
        .flat_map(|dir| fs::read_dir(data_dir.join(dir)))
        .flatten()
        .flatten();
    let zxid = |name: &str| u64::from_str_radix(name.strip_prefix("snapshot.")?, 16).ok();
    entries
        .filter_map(|entry| zxid(entry.file_name().to_str()?))
        .max()
        .unwrap_or(0)
}

/// Copies the contents of a directory. Files that vanish meanwhile are left out.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("it is ours");
    let copied = run(Command::new("cp").arg("-a").arg(from.join(".")).arg(to), LIMIT);
    assert!(
        copied.stderr.lines().all(|line| line.contains("No such file")),
        "{}",
        copied.stderr
    );
}

/// A standalone server with small log segments.
struct Standalone {
    server: Server,
    log_dir: PathBuf,
}

impl Standalone {
    fn prepare(has_log_dir: bool) -> Standalone {
        let settings = Settings::new()
            .property("jute.maxbuffer", 65_536)
            .line("ringkeeper.log.segmentSizeKb", 2048);
        let settings = settings.line("snapCount", 100).line("autopurge.purgeInterval", 0);
        let mut server = Server::prepare(&under_test(), settings);
        let log_dir = if has_log_dir {
            server.directory().join("the log")
        } else {
            server.data_dir()
        };
        if has_log_dir {
            server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
        }
        Standalone { server, log_dir }
    }

    fn start(has_log_dir: bool) -> Standalone {
        let mut original = Standalone::prepare(has_log_dir);
        original.server.restart();
        original.put("/before");
        original
    }

    fn copy(&self) -> Standalone {
        let copy = Standalone::prepare(self.log_dir != self.server.data_dir());
        copy_files(&self.server.data_dir(), &copy.server.data_dir());
        copy_files(&self.log_dir, &copy.log_dir);
        copy
    }

    fn put(&self, path: &str) {
        Session::open(self.server.address())
            .create(path, b"", 0)
            .expect("it serves");
    }

    fn has(&self, path: &str) -> bool {
        Session::open(self.server.address()).exists(path, false).is_ok()
    }

    /// Writes until a snapshot holds everything written before.
    fn snapshot(&self) {
        let mut session = Session::open(self.server.address());
        let zxid = session
            .set("/before", b"", -1)
            .expect("it serves")
            .mzxid
            .cast_unsigned();
        until("a snapshot is written", || {
            session.set("/before", &[1; 1000], -1).expect("it serves");
            newest_snapshot(&self.server.data_dir()) > zxid
        });
    }

    /// Returns the last log line of a start that is refused.
    fn refusal(&mut self) -> String {
        self.server.try_restart().expect_err("it must not serve");
        self.server.log_tail(1)
    }
}

/// Runs the command that ends a message, from `start` on.
fn paste(message: &str, start: &str) {
    let command = &message[message.rfind(start).unwrap_or_else(|| panic!("{start} in {message}"))..];
    let script = format!("ringkeeper() {{ \"$0\" \"$@\" -Djute.maxbuffer=65536; }}; {command}");
    run(Command::new("sh").args(["-c", &script]).arg(binary()), LIMIT).expect_success(command);
}

/// The copy used to be refused, with the advice to move the original's log.
#[test]
fn a_copy_starts_next_to_its_running_original() {
    for has_log_dir in [false, true] {
        let original = Standalone::start(has_log_dir);
        let mut copy = original.copy();
        original.put("/after");
        copy.server.restart();
        copy.put("/copy");
        assert!(copy.has("/before") && !copy.has("/after") && !original.has("/copy"));
    }
}

/// The copy may be a stale one, so the later transactions are not abandoned without the operator's consent.
#[test]
fn an_older_copy_of_a_stopped_server_starts_after_detach() {
    for has_log_dir in [false, true] {
        let mut original = Standalone::start(has_log_dir);
        let mut copy = original.copy();
        original.put("/after");
        original.server.kill();
        let message = copy.refusal();
        assert!(!message.contains("mv "), "{message}");
        paste(&message, "ringkeeper detach");
        copy.server.restart();
        original.server.restart();
        assert!(copy.has("/before") && !copy.has("/after") && original.has("/after"));
    }
}

#[test]
fn a_copy_without_its_log_neither_uses_nor_moves_the_log_of_the_original() {
    let mut original = Standalone::start(true);
    original.server.kill();
    let mut copy = Standalone::prepare(true);
    copy_files(&original.server.data_dir(), &copy.server.data_dir());
    copy.server
        .change_settings(|settings| settings.line("dataLogDir", original.log_dir.display()));
    let message = copy.refusal();
    assert!(
        message.contains("belongs to the server with dataDir=") && !message.contains("mv "),
        "{message}"
    );
    let detached = ringkeeper(&["detach", "-Djute.maxbuffer=65536"], Some(&copy.server.config_path()));
    assert_eq!(detached.status.code(), Some(3), "{}", detached.stderr);

    copy.server
        .change_settings(|settings| settings.line("dataLogDir", copy.log_dir.display()));
    paste(&copy.refusal(), "mkdir -p");
    copy.server.restart();
    original.server.restart();
    assert!(copy.has("/before") && original.has("/before"));
}

/// Copying takes time: the log is copied first, and the server finishes a snapshot before the snapshots are copied.
#[test]
fn a_log_that_ends_before_the_snapshot_is_accepted_in_a_copy_only() {
    for has_log_dir in [false, true] {
        let mut original = Standalone::start(has_log_dir);
        let mut session = Session::open(original.server.address());
        // More than one segment.
        for _ in 0..50 {
            session.set("/before", &[2; 50_000], -1).expect("it serves");
        }
        let mut copy = original.copy();
        let old_log = original.server.directory().join("old log");
        let log = original.log_dir.join(BASE).join("log");
        copy_files(&log, &old_log);
        original.put("/after");
        original.snapshot();
        original.server.kill();
        let snapshots = |server: &Server| server.data_dir().join(BASE).join("snapshots");
        copy_files(&snapshots(&original.server), &snapshots(&copy.server));

        fs::remove_dir_all(&log).expect("it is ours");
        fs::rename(&old_log, &log).expect("it is ours");
        let message = original.refusal();
        assert!(message.contains("ends before the newest snapshot"), "{message}");

        remove_data(&original.server);
        copy.server.restart();
        assert!(copy.has("/after"));
        copy.put("/copy");
        copy.server.kill();
        copy.server.restart();
        assert!(copy.has("/copy"));
    }
}

#[test]
fn a_copy_whose_log_is_older_than_the_last_start_is_refused() {
    let mut original = Standalone::start(true);
    let mut copy = original.copy();
    original.put("/after");
    original.server.kill();
    original.server.restart();
    original.snapshot();
    original.server.kill();
    copy_files(&original.server.data_dir(), &copy.server.data_dir());
    fs::remove_dir_all(&original.log_dir).expect("it is ours");
    let message = copy.refusal();
    assert!(message.contains("ends before the newest snapshot"), "{message}");
}

#[test]
fn a_copy_of_a_member_becomes_a_new_ensemble_with_detach() {
    let mut original = reconfigurable(&ours());
    let tripwire = Tripwire::replace(&mut original);
    let mut copy = configured(settings().line("reconfigEnabled", true));
    for index in 0..3 {
        copy_files(
            &original.member(0).data_dir().join("version-2"),
            &copy.member(index).data_dir().join("version-2"),
        );
    }
    copy.spawn(0);
    copy.wait_for("the advice", |copy| {
        tripwire.check();
        copy.member(0).log().contains("ringkeeper detach").then_some(())
    });
    assert_eq!(copy.wait_for_exit(0), Some(3));
    for index in 0..3 {
        let words = ["detach", "-Djute.maxbuffer=65536"];
        ringkeeper(&words, Some(&copy.member(index).config_path())).expect_success("detach");
    }
    tripwire.check_independent(&mut copy);
}

/// The member used to start from its snapshot, win the election, and erase a write that it had acknowledged.
#[test]
fn a_copied_member_whose_log_ends_before_its_snapshot_does_not_vote() {
    let mut ensemble = reconfigurable(&ours());
    let data = ensemble.member(0).data_dir();
    let dir = ensemble.member(0).directory().to_owned();
    let log = data.join(BASE).join("log");
    let early_log = dir.join("early log");
    let moved = dir.join("moved");
    // With a later `identity`, the member would notice the shorter log and heal.
    let identity = data.join(BASE).join("identity");
    let early_identity = fs::read(&identity).expect("it is ours");
    copy_files(&log, &early_log);
    let mut session = ensemble.session(0);
    let zxid = session
        .set("/before", b"", -1)
        .expect("it serves")
        .mzxid
        .cast_unsigned();
    until("a snapshot is written", || {
        session.set("/before", &[1; 1000], -1).expect("it serves");
        newest_snapshot(&data) > zxid
    });
    ensemble.kill(2);
    ensemble.wait_for_leader();
    ensemble.session(0).create("/acknowledged", b"", 0).expect("it serves");
    for index in 0..2 {
        ensemble.kill(index);
    }
    fs::rename(&data, &moved).expect("it is ours");
    copy_files(&moved, &data);
    fs::remove_dir_all(&log).expect("it is ours");
    fs::rename(&early_log, &log).expect("it is ours");
    fs::write(&identity, early_identity).expect("it is ours");

    for index in [0, 2] {
        ensemble.spawn(index);
    }
    expect_exit(&mut ensemble, 0, "may lack writes that the member has acknowledged", 1);
    let message = ensemble.member(0).log_tail(1);
    assert!(
        message.contains("without data: mv -T") && message.contains("ringkeeper detach"),
        "{message}"
    );

    // A start as a standalone server does not truncate the log either. `detach` accepts the copy, and keeps its log
    // unchanged.
    let mut copy = Standalone::prepare(false);
    copy_files(&data, &copy.server.data_dir());
    paste(&copy.refusal(), "ringkeeper detach");
    let kept = copy.server.data_dir().join("version-2/ringkeeper.replaced/log");
    run(Command::new("diff").arg("-r").arg(&log).arg(kept), LIMIT).expect_success("the log is unchanged");
    copy.server.restart();
    assert!(copy.has("/before"));

    remove_data(ensemble.member(0));
    for index in 0..2 {
        ensemble.spawn(index);
    }
    assert!((0..3).all(|index| has(&ensemble, index, "/acknowledged")));
}

/// The member used to be refused as a copy of whatever server ran at its old path.
#[test]
fn a_moved_member_starts_while_another_server_runs_at_its_old_path() {
    let mut ensemble = Ensemble::start(&ours(), settings());
    ensemble.session(0).create("/before", b"", 0).expect("it serves");
    ensemble.kill(0);
    let old = ensemble.member(0).data_dir();
    let new = ensemble.member(0).directory().join("moved");
    fs::rename(&old, &new).expect("it is ours");
    let _other = crate::start(Settings::new().line("dataDir", old.display()));
    ensemble.change_settings(0, |settings| settings.line("dataDir", new.display()));
    ensemble.restart(0);
    assert!(has(&ensemble, 0, "/before"));
}

#[test]
fn a_copy_of_a_running_member_is_refused_even_if_that_has_a_new_log() {
    let mut ensemble = Ensemble::start(&ours(), settings());
    let data = ensemble.member(0).data_dir();
    let copy = ensemble.member(0).directory().join("copy");
    ensemble.session(0).create("/before", b"", 0).expect("it serves");
    copy_files(&data, &copy);
    let config = fs::read_to_string(ensemble.member(0).config_path()).expect("it is ours");
    let config = config.replace(
        &format!("dataDir={}", data.display()),
        &format!("dataDir={}", copy.display()),
    );
    fs::write(copy.join("zoo.cfg"), config).expect("it is ours");
    for _ in 0..2 {
        let checked = ringkeeper(&["check-config", "-Djute.maxbuffer=65536"], Some(&copy.join("zoo.cfg")));
        assert!(checked.stderr.contains("whose server is running"), "{checked:?}");
        ensemble.kill(0);
        remove_data(ensemble.member(0));
        ensemble.restart(0);
    }
}

/// The only advice used to be to copy the log too.
#[test]
fn the_data_moves_out_of_a_shared_directory_while_the_log_stays() {
    let mut original = Standalone::start(false);
    original.server.kill();
    let mut moved = Standalone::prepare(true);
    copy_files(&original.server.data_dir(), &moved.server.data_dir());
    moved
        .server
        .change_settings(|settings| settings.line("dataLogDir", original.log_dir.display()));
    paste(&moved.refusal(), "mv -T");
    moved.server.restart();
    assert!(moved.has("/before"));
    moved.server.kill();
    let message = original.refusal();
    assert!(message.contains("belongs to the server with dataDir="), "{message}");
}

/// The second run used to remove the copied files. Both runs also logged a line in the middle of their output.
#[test]
fn a_second_detach_keeps_the_copied_files() {
    let mut copy = Standalone::start(false);
    copy.server.kill();
    for _ in 0..2 {
        let detached = ringkeeper(&["detach", "-Djute.maxbuffer=65536"], Some(&copy.server.config_path()));
        assert!(
            detached.status.success() && !detached.stderr.contains("restored"),
            "{detached:?}"
        );
    }
    assert!(
        copy.server
            .data_dir()
            .join("version-2/ringkeeper.replaced.aside-1/log")
            .exists()
    );
}

/// `check-config` used to report a missing log, and `export` failed, although the server would have started.
#[test]
fn commands_accept_a_detach_that_was_interrupted_between_its_renames() {
    let mut copy = Standalone::start(true);
    copy.server.kill();
    let config = copy.server.config_path();
    ringkeeper(&["detach", "-Djute.maxbuffer=65536"], Some(&config)).expect_success("detach");
    let base = copy.server.data_dir().join(BASE);
    fs::rename(&base, base.with_extension("restored")).expect("it is ours");
    fs::rename(base.with_extension("replaced"), &base).expect("it is ours");
    ringkeeper(&["check-config", "-Djute.maxbuffer=65536"], Some(&config)).expect_success("check-config");
    let words = ["export", "-Djute.maxbuffer=65536", &config.display().to_string()];
    ringkeeper(&words, Some(&copy.server.directory().join("exported"))).expect_success("export");
}
