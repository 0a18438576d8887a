//! File copies of a server's directories. A copy either starts, or gets advice that does not affect the original.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::run;
use support::ensemble::Ensemble;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::{MAX_BUFFER, Tripwire, empty_ensemble, has_znode, reconfigurable, remove_data, settings, three_of_ours};
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::{binary, ringkeeper};
use crate::command_line::exit_code;
use crate::under_test;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// The directory of Ringkeeper's files within `dataDir` and `dataLogDir`.
const BASE: &str = "version-2/ringkeeper";

/// Returns the zxid of the newest Ringkeeper or ZooKeeper snapshot in a data directory, or 0.
pub(crate) fn newest_snapshot(data_dir: &Path) -> u64 {
    let dirs = [
        "version-2",
        "version-2/ringkeeper/snapshots",
        "version-2/ringkeeper/history-1",
    ];
    let mut newest = 0;

    for dir in dirs {
        let Ok(entries) = fs::read_dir(data_dir.join(dir)) else {
            continue;
        };
        for entry in entries.flatten() {
            if let Some(zxid) = snapshot_zxid(&entry.file_name().to_string_lossy()) {
                newest = newest.max(zxid);
            }
        }
    }
    newest
}

fn snapshot_zxid(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_prefix("snapshot.")?;
    u64::from_str_radix(digits, 16).ok()
}

/// Writes to `/before` until a snapshot in `data_dir` holds everything written before the call.
fn write_until_snapshot(session: &mut Session, data_dir: &Path) {
    let stat = session.set("/before", b"", ANY_VERSION).expect("the server serves");
    until("a snapshot is written", || {
        session
            .set("/before", &[1; 1000], ANY_VERSION)
            .expect("the server serves");
        newest_snapshot(data_dir) > stat.mzxid.cast_unsigned()
    });
}

/// Copies the contents of a directory. Files that vanish meanwhile are left out.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the test owns the directory");
    let copied = run(Command::new("cp").arg("-a").arg(from.join(".")).arg(to), LIMIT);
    let only_vanished = copied.stderr.lines().all(|line| line.contains("No such file"));
    assert!(only_vanished, "{}", copied.stderr);
}

/// Where a server keeps its log.
#[derive(Clone, Copy, PartialEq)]
enum LogDir {
    /// In `dataDir`.
    Shared,
    /// In a `dataLogDir` of its own.
    Separate,
}

/// A standalone server with small log segments.
struct Standalone {
    server: Server,
    log_dir: PathBuf,
}

impl Standalone {
    fn prepare(layout: LogDir) -> Standalone {
        let settings = Settings::new()
            .property("jute.maxbuffer", 65_536)
            .line("ringkeeper.log.segmentSizeKb", 2048)
            .line("snapCount", 100)
            .line("autopurge.purgeInterval", 0);
        let mut server = Server::prepare(&under_test(), settings);
        let mut log_dir = server.data_dir();
        if layout == LogDir::Separate {
            log_dir = server.directory().join("the log");
            server.change_settings(|settings| settings.line("dataLogDir", log_dir.display()));
        }
        Standalone { server, log_dir }
    }

    /// Starts a server, and creates `/before`.
    fn start(layout: LogDir) -> Standalone {
        let mut original = Standalone::prepare(layout);
        original.server.restart();
        original.create("/before");
        original
    }

    /// Returns a stopped server with a copy of this one's directories.
    fn copy(&self) -> Standalone {
        let layout = if self.log_dir == self.server.data_dir() {
            LogDir::Shared
        } else {
            LogDir::Separate
        };
        let copy = Standalone::prepare(layout);
        copy_files(&self.server.data_dir(), &copy.server.data_dir());
        copy_files(&self.log_dir, &copy.log_dir);
        copy
    }

    fn create(&self, path: &str) {
        Session::open(self.server.address())
            .create(path, b"", PERSISTENT)
            .expect("the server serves");
    }

    /// Creates a znode, and waits until the server has recorded that its log reaches that write.
    fn create_and_wait_for_record(&self, path: &str) {
        const REACHED_AT: usize = 26;
        let mut session = Session::open(self.server.address());
        session.create(path, b"", PERSISTENT).expect("the server serves");
        let zxid = session.exists(path, NO_WATCH).expect("it was created").czxid;
        let identity = self.server.data_dir().join(BASE).join("identity");
        until("the end of the log is recorded", || {
            let Ok(Some(value)) = storage::register::peek(&storage::OsDisk::new(), &identity) else {
                return false;
            };
            let reached = value[REACHED_AT..].first_chunk().expect("the identity is complete");
            i64::from_le_bytes(*reached) >= zxid
        });
    }

    fn has_znode(&self, path: &str) -> bool {
        Session::open(self.server.address()).exists(path, NO_WATCH).is_ok()
    }

    /// Writes until a snapshot holds everything written before.
    fn write_until_snapshot(&self) {
        let mut session = Session::open(self.server.address());
        write_until_snapshot(&mut session, &self.server.data_dir());
    }

    /// Starts the server, checks that it refuses to serve, and returns its last log line.
    fn start_and_fail(&mut self) -> String {
        self.server.try_restart().expect_err("it must not serve");
        self.server.log_tail(1)
    }
}

/// Runs the shell command with which `message` ends. The command begins at the last occurrence of `start`.
fn run_advice(message: &str, start: &str) {
    let position = message.rfind(start).unwrap_or_else(|| panic!("{start} in {message}"));
    let command = &message[position..];
    // The advice calls `ringkeeper`, so the script first defines a shell function of that name. The function runs the
    // binary under test, which the shell gets as `$0`, and adds the servers' `jute.maxbuffer` to the arguments.
    let script = format!("ringkeeper() {{ \"$0\" \"$@\" {MAX_BUFFER}; }}; {command}");
    run(Command::new("sh").args(["-c", &script]).arg(binary()), LIMIT).expect_success(command);
}

/// The copy used to be refused, with the advice to move the original's log.
#[test]
#[ignore = "takes long"]
fn a_copy_starts_next_to_its_running_original() {
    for layout in [LogDir::Shared, LogDir::Separate] {
        let original = Standalone::start(layout);
        let mut copy = original.copy();
        original.create("/after");

        copy.server.restart();
        copy.create("/copy");
        assert!(copy.has_znode("/before"));
        assert!(!copy.has_znode("/after"));
        assert!(!original.has_znode("/copy"));
    }
}

/// The copy lacks `/after`, and may be out of date by mistake. It must not abandon the later transactions of the
/// original until the operator confirms that with `detach`.
#[test]
#[ignore = "takes long"]
fn an_older_copy_of_a_stopped_server_starts_after_detach() {
    for layout in [LogDir::Shared, LogDir::Separate] {
        let mut original = Standalone::start(layout);
        let mut copy = original.copy();
        original.create("/after");
        original.server.kill();

        let message = copy.start_and_fail();
        assert_lacks(&message, "mv ");
        run_advice(&message, "ringkeeper detach");
        copy.server.restart();
        original.server.restart();
        assert!(copy.has_znode("/before"));
        assert!(!copy.has_znode("/after"));
        assert!(original.has_znode("/after"));
    }
}

#[test]
#[ignore = "takes long"]
fn a_copy_without_its_log_neither_uses_nor_moves_the_log_of_the_original() {
    let mut original = Standalone::start(LogDir::Separate);
    original.server.kill();

    let mut copy = Standalone::prepare(LogDir::Separate);
    copy_files(&original.server.data_dir(), &copy.server.data_dir());
    // The copy's configuration names the log of the original.
    copy.server
        .change_settings(|settings| settings.line("dataLogDir", original.log_dir.display()));

    let message = copy.start_and_fail();
    assert_contains(&message, "belongs to the server with dataDir=");
    assert_lacks(&message, "mv ");

    let detached = ringkeeper(&["detach", MAX_BUFFER], Some(&copy.server.config_path()));
    assert_eq!(detached.status.code(), Some(exit_code::DATA_DIRECTORY), "{detached:?}");

    // With a log directory of its own, the copy gets advice that leaves the original intact.
    copy.server
        .change_settings(|settings| settings.line("dataLogDir", copy.log_dir.display()));
    run_advice(&copy.start_and_fail(), "mkdir -p");
    copy.server.restart();
    original.server.restart();
    assert!(copy.has_znode("/before"));
    assert!(original.has_znode("/before"));
}

/// Copying takes time: the log is copied first, and the server finishes a snapshot before the snapshots are copied.
#[test]
#[ignore = "takes long"]
fn a_log_that_ends_before_the_snapshot_is_accepted_in_a_copy_only() {
    for layout in [LogDir::Shared, LogDir::Separate] {
        let mut original = Standalone::start(layout);
        let mut session = Session::open(original.server.address());

        // Fill more than one log segment.
        for _ in 0..50 {
            session
                .set("/before", &[2; 50_000], ANY_VERSION)
                .expect("the server serves");
        }

        // The log is copied before the last snapshot is written, and the snapshots after that.
        let mut copy = original.copy();
        let old_log = original.server.directory().join("old log");
        let log = original.log_dir.join(BASE).join("log");
        copy_files(&log, &old_log);

        original.create("/after");
        original.write_until_snapshot();
        original.server.kill();
        let snapshots = |server: &Server| server.data_dir().join(BASE).join("snapshots");
        copy_files(&snapshots(&original.server), &snapshots(&copy.server));

        // The original has lost the end of its log, which is an error.
        fs::remove_dir_all(&log).expect("the test owns the directory");
        fs::rename(&old_log, &log).expect("the test owns the directory");
        let message = original.start_and_fail();
        assert_contains(&message, "ends before the newest snapshot");

        // The copy has the same files, and starts.
        remove_data(&original.server);
        copy.server.restart();
        assert!(copy.has_znode("/after"));
        copy.create("/copy");
        copy.server.kill();
        copy.server.restart();
        assert!(copy.has_znode("/copy"));
    }
}

/// Copying takes time: the log is copied first, and the server records a later end of its log before the other files
/// are copied.
#[test]
#[ignore = "takes long"]
fn a_log_that_ends_before_its_recorded_end_is_accepted_in_a_copy_only() {
    let mut original = Standalone::start(LogDir::Separate);
    let mut copies = [original.copy(), original.copy(), original.copy()];
    let old_log = original.server.directory().join("old log");
    copy_files(&original.log_dir, &old_log);

    let [started, detached, with_snapshot] = &mut copies;
    // A start writes the configuration that `detach` needs.
    detached.server.restart();
    detached.server.kill();

    original.create_and_wait_for_record("/after");
    for copy in [&started, &detached] {
        copy_files(&original.server.data_dir(), &copy.server.data_dir());
    }
    original.write_until_snapshot();
    original.server.kill();
    copy_files(&original.server.data_dir(), &with_snapshot.server.data_dir());

    // The original has lost the end of its log, which is an error.
    fs::remove_dir_all(&original.log_dir).expect("the test owns the directory");
    fs::rename(&old_log, &original.log_dir).expect("the test owns the directory");
    assert_contains(&original.start_and_fail(), "but this server had already reached");

    const WARNING: &str = "but the original had reached";
    let output = ringkeeper(&["detach", MAX_BUFFER], Some(&detached.server.config_path())).expect_success("detach");
    assert_contains(&output.stderr, WARNING);
    detached.server.restart();
    assert!(detached.has_znode("/before"));

    for (copy, path) in [(started, "/before"), (with_snapshot, "/after")] {
        for _ in 0..2 {
            copy.server.restart();
            copy.server.kill();
        }
        assert_eq!(copy.server.log().matches(WARNING).count(), 1, "{}", copy.server.log());
        copy.server.restart();
        assert!(copy.has_znode(path));
    }
}

#[test]
#[ignore = "takes long"]
fn a_copy_of_a_member_becomes_a_new_ensemble_with_detach() {
    let mut original = reconfigurable(&three_of_ours());
    let tripwire = Tripwire::replace(&mut original);
    let mut copy = empty_ensemble(settings().line("reconfigEnabled", true));
    for index in 0..3 {
        let source = original.member(0).data_dir().join("version-2");
        copy_files(&source, &copy.member(index).data_dir().join("version-2"));
    }

    copy.spawn(0);
    copy.wait_for("the advice", |copy| {
        tripwire.assert_untouched();
        copy.member(0).log().contains("ringkeeper detach").then_some(())
    });
    assert_eq!(copy.wait_for_exit(0), Some(exit_code::DATA_DIRECTORY));

    for index in 0..3 {
        let words = ["detach", MAX_BUFFER];
        ringkeeper(&words, Some(&copy.member(index).config_path())).expect_success("detach");
    }
    tripwire.assert_independent(&mut copy);
}

/// The member used to start from its snapshot, win the election, and erase a write that it had acknowledged.
#[test]
#[ignore = "takes long"]
fn a_copied_member_whose_log_ends_before_its_snapshot_does_not_vote() {
    let mut ensemble = reconfigurable(&three_of_ours());
    let data = ensemble.member(0).data_dir();
    let dir = ensemble.member(0).directory().to_owned();
    let log = data.join(BASE).join("log");
    let early_log = dir.join("early log");
    let moved = dir.join("moved");

    // Save the `identity` file together with the early log. With a later version of that file, the member would notice
    // that its log has become shorter before it reads the snapshot.
    let identity = data.join(BASE).join("identity");
    let early_identity = fs::read(&identity).expect("the test owns the directory");
    copy_files(&log, &early_log);
    let mut session = ensemble.session(0);
    write_until_snapshot(&mut session, &data);

    // Only the first two members have this write.
    ensemble.kill(2);
    ensemble.wait_for_leader();
    ensemble
        .session(0)
        .create("/acknowledged", b"", PERSISTENT)
        .expect("the server serves");
    for index in 0..2 {
        ensemble.kill(index);
    }

    // The first member's directory becomes a copy whose log was copied early.
    fs::rename(&data, &moved).expect("the test owns the directory");
    copy_files(&moved, &data);
    fs::remove_dir_all(&log).expect("the test owns the directory");
    fs::rename(&early_log, &log).expect("the test owns the directory");
    fs::write(&identity, early_identity).expect("the test owns the directory");

    for index in [0, 2] {
        ensemble.spawn(index);
    }
    ensemble.member(0).wait_for_log("standing damaged: ");
    assert_eq!(ensemble.mode(2), None);
    ensemble.kill(0);

    let _copy = start_detached_copy(&data);

    // The member heals, and the write survives.
    for index in 0..2 {
        ensemble.spawn(index);
    }
    for index in 0..3 {
        assert!(has_znode(&ensemble, index, "/acknowledged"), "member {index}");
    }
}

/// Copies the member's directory `data` for a standalone server, and checks that this server starts only after
/// `detach`. That command must keep the copied log unchanged. Returns the running server.
fn start_detached_copy(data: &Path) -> Standalone {
    let mut copy = Standalone::prepare(LogDir::Shared);
    copy_files(data, &copy.server.data_dir());
    run_advice(&copy.start_and_fail(), "ringkeeper detach");

    let log = data.join(BASE).join("log");
    let kept = copy.server.data_dir().join("version-2/ringkeeper.replaced/log");
    run(Command::new("diff").arg("-r").arg(log).arg(kept), LIMIT).expect_success("the log is unchanged");

    copy.server.restart();
    assert!(copy.has_znode("/before"));
    copy
}

/// The member used to be refused as a copy of whatever server ran at its old path.
#[test]
#[ignore = "takes long"]
fn a_moved_member_starts_while_another_server_runs_at_its_old_path() {
    let mut ensemble = Ensemble::start(&three_of_ours(), settings());
    ensemble
        .session(0)
        .create("/before", b"", PERSISTENT)
        .expect("the server serves");

    ensemble.kill(0);
    let old = ensemble.member(0).data_dir();
    let new = ensemble.member(0).directory().join("moved");
    fs::rename(&old, &new).expect("the test owns the directory");

    let _other = crate::start(Settings::new().line("dataDir", old.display()));
    ensemble.change_settings(0, |settings| settings.line("dataDir", new.display()));
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/before"));
}

#[test]
#[ignore = "takes long"]
fn a_copy_of_a_running_member_is_refused_even_if_that_has_a_new_log() {
    let mut ensemble = Ensemble::start(&three_of_ours(), settings());
    let data = ensemble.member(0).data_dir();
    let copy = ensemble.member(0).directory().join("copy");
    ensemble
        .session(0)
        .create("/before", b"", PERSISTENT)
        .expect("the server serves");
    copy_files(&data, &copy);

    let config = fs::read_to_string(ensemble.member(0).config_path()).expect("the test owns the directory");
    let old_line = format!("dataDir={}", data.display());
    let new_line = format!("dataDir={}", copy.display());
    let config = config.replace(&old_line, &new_line);
    fs::write(copy.join("zoo.cfg"), config).expect("the test owns the directory");

    // Each round ends by removing the member's data, so in the second round the running member has a new log.
    for _ in 0..2 {
        let checked = ringkeeper(&["check-config", MAX_BUFFER], Some(&copy.join("zoo.cfg")));
        assert_contains(&checked.stderr, "whose server is running");
        ensemble.kill(0);
        remove_data(ensemble.member(0));
        ensemble.restart(0);
    }
}

/// The server used to advise only that the log be copied too.
#[test]
#[ignore = "takes long"]
fn the_data_moves_out_of_a_shared_directory_while_the_log_stays() {
    let mut original = Standalone::start(LogDir::Shared);
    original.server.kill();

    let mut moved = Standalone::prepare(LogDir::Separate);
    copy_files(&original.server.data_dir(), &moved.server.data_dir());
    moved
        .server
        .change_settings(|settings| settings.line("dataLogDir", original.log_dir.display()));

    run_advice(&moved.start_and_fail(), "mv -T");
    moved.server.restart();
    assert!(moved.has_znode("/before"));

    moved.server.kill();
    let message = original.start_and_fail();
    assert_contains(&message, "belongs to the server with dataDir=");
}

/// The second run used to remove the copied files. Both runs also logged a line in the middle of their output.
#[test]
#[ignore = "takes long"]
fn a_second_detach_keeps_the_copied_files() {
    let mut copy = Standalone::start(LogDir::Shared);
    copy.server.kill();
    for _ in 0..2 {
        let detached = ringkeeper(&["detach", MAX_BUFFER], Some(&copy.server.config_path()));
        assert!(detached.status.success(), "{detached:?}");
        assert_lacks(&detached.stderr, "restored");
    }

    let kept_log = copy.server.data_dir().join("version-2/ringkeeper.replaced.aside-1/log");
    assert!(kept_log.exists());
}

/// `check-config` used to report a missing log, and `export` failed, although the server would have started.
#[test]
#[ignore = "takes long"]
fn commands_accept_a_detach_that_was_interrupted_between_its_renames() {
    let mut copy = Standalone::start(LogDir::Separate);
    copy.server.kill();

    let config = copy.server.config_path();
    ringkeeper(&["detach", MAX_BUFFER], Some(&config)).expect_success("detach");

    // Undo the renames, as if the command had been interrupted.
    let base = copy.server.data_dir().join(BASE);
    fs::rename(&base, base.with_extension("restored")).expect("the test owns the directory");
    fs::rename(base.with_extension("replaced"), &base).expect("the test owns the directory");
    ringkeeper(&["check-config", MAX_BUFFER], Some(&config)).expect_success("check-config");
    let words = ["export", MAX_BUFFER, &config.display().to_string()];
    ringkeeper(&words, Some(&copy.server.directory().join("exported"))).expect_success("export");
}
