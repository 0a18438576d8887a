//! ZooKeeper runs again after its data was imported into other directories.
//!
//! Regression: the next start served its data without ZooKeeper's later writes, and reported nothing.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use codec::java_dir::{self, LOG, SNAPSHOT};
use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::sandbox::{IoUring, Sandbox};
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit, assert_lacks};
use crate::command_line::commands::{binary, ringkeeper};
use crate::command_line::exit_code;
use crate::under_test;

const WRITTEN: &str = "since its data was imported";
const UNCHECKED: &str = "cannot check whether ZooKeeper has written";
const LIMIT: Duration = Duration::from_secs(60);

/// A ZooKeeper with a `dataLogDir`, and our server with a directory of its own.
struct Host {
    zookeeper: Server,
    log: TempDir,
    ours: Server,
}

impl Host {
    /// Returns a host on which ZooKeeper runs, and has `/before`.
    fn new() -> Host {
        let log = TempDir::new().expect("a temporary directory can be made");
        let settings = Settings::new()
            .line("dataLogDir", log.path().display())
            .line("preAllocSize", 16)
            .line("maxSessionTimeout", 4000);
        let zookeeper = Server::start(&Kind::ZooKeeper395, settings);
        create(&zookeeper, "/before");
        let ours = Server::prepare(&under_test(), Settings::new().logged());
        // The harness writes this file only when it starts the server.
        let text = format!("dataDir={}\nclientPort=1\n", ours.data_dir().display());
        fs::write(ours.config_path(), text).expect("the test owns the directory");
        Host { zookeeper, log, ours }
    }

    /// Returns a host on which ZooKeeper was stopped and imported.
    fn imported() -> Host {
        let mut host = Host::new();
        host.zookeeper.kill();
        host.import(&[]);
        host
    }

    fn import(&self, options: &[&str]) -> Finished {
        let data_dir = self.zookeeper.data_dir().display().to_string();
        let log_dir = self.log.path().display().to_string();
        let words = [&["import", &data_dir, "--log", &log_dir], options].concat();
        ringkeeper(&words, Some(&self.ours.config_path())).expect_success("import")
    }

    fn write_on_zookeeper(&mut self, path: &str) {
        self.zookeeper.restart();
        create(&self.zookeeper, path);
        self.zookeeper.kill();
    }

    fn export(&self, dir: &Path) -> Finished {
        let zoo_cfg = self.ours.config_path().display().to_string();
        ringkeeper(&["export", &zoo_cfg], Some(dir)).expect_success("export")
    }

    /// Checks that our server starts, and has `path`. Returns the log of that run.
    fn assert_serves(&mut self, path: &str) -> String {
        let earlier_len = self.ours.log().len();
        self.ours.restart();
        assert!(Session::open(self.ours.address()).exists(path, NO_WATCH).is_ok());
        self.ours.terminate();
        self.ours.log().split_off(earlier_len)
    }

    /// Checks that our server refuses to start, and returns the error.
    fn assert_refuses(&mut self) -> String {
        self.ours.try_restart().expect_err("it lacks ZooKeeper's writes");
        let refused = ringkeeper(&["check-config"], Some(&self.ours.config_path()));
        assert_exit(&refused, exit_code::DATA_DIRECTORY, WRITTEN);
        assert_contains(&self.ours.log(), WRITTEN);
        refused.stderr
    }

    fn log_dir(&self) -> PathBuf {
        self.log.path().join("version-2")
    }
}

fn create(server: &Server, path: &str) {
    let mut session = Session::open(server.address());
    session.create(path, b"", PERSISTENT).expect("the server serves");
    session.close();
}

/// Runs the command that is between `before` and `after` in a message.
fn paste(message: &str, before: &str, after: char) {
    let (_, rest) = message.split_once(before).expect("the message has a command");
    let (line, _) = rest.split_once(after).expect("the command ends");
    let script = format!("ringkeeper() {{ \"$0\" \"$@\"; }}; {line}");
    run(Command::new("sh").args(["-c", &script]).arg(binary()), LIMIT).expect_success(line);
}

#[test]
#[ignore = "needs other programs"]
fn a_later_write_stops_the_start_until_an_operator_chooses_a_side() {
    let mut host = Host::imported();
    host.assert_serves("/before");
    host.write_on_zookeeper("/later");
    let error = host.assert_refuses();
    paste(&error, "stop it, and run: ", '\n');
    host.assert_serves("/later");

    host.write_on_zookeeper("/separate");
    host.ours
        .change_settings(|settings| settings.environment("RINGKEEPER_MIGRATE", "from-zookeeper"));
    let error = host.assert_refuses();
    assert_contains(&host.export(&host.ours.directory().join("back")).stderr, WRITTEN);
    paste(&error, "separate service, run `", '`');
    host.write_on_zookeeper("/ignored");
    host.assert_serves("/later");
}

#[test]
#[ignore = "needs other programs"]
fn a_write_is_noticed_after_an_import_at_startup_whose_data_was_moved() {
    let mut host = Host::new();
    host.zookeeper.kill();
    host.zookeeper.set_kind(&under_test());
    host.zookeeper
        .change_settings(|settings| settings.environment("RINGKEEPER_MIGRATE", "from-zookeeper"));
    host.zookeeper.restart();
    host.zookeeper.terminate();
    host.zookeeper.set_kind(&Kind::ZooKeeper395);

    let log = TempDir::new().expect("a temporary directory can be made");
    host.ours
        .change_settings(|settings| settings.line("dataLogDir", log.path().display()));
    let moves = [
        (host.zookeeper.data_dir(), host.ours.data_dir()),
        (host.log.path().to_owned(), log.path().to_owned()),
    ];
    for (from, to) in moves {
        fs::create_dir_all(to.join("version-2")).expect("the test owns the directory");
        let ours = "version-2/ringkeeper";
        fs::rename(from.join(ours), to.join(ours)).expect("both are on one file system");
    }
    host.assert_serves("/before");

    let guard = host.log_dir().join("log.7fffffffffffffff.ringkeeper-has-newer-data");
    fs::remove_file(guard).expect("the server has created it");
    host.write_on_zookeeper("/later");
    host.assert_refuses();
}

#[test]
#[ignore = "needs other programs"]
fn a_write_into_the_imported_log_file_is_noticed() {
    // The import is of a copy, as if ZooKeeper ran on another host, where its open file is invisible.
    let mut host = Host::new();
    let copy = TempDir::new().expect("a temporary directory can be made");
    let copy_log = |host: &Host| fs::copy(host.log_dir().join("log.1"), copy.path().join("log.1"));
    copy_log(&host).expect("ZooKeeper has written");
    let source = copy.path().display().to_string();
    ringkeeper(&["import", &source], Some(&host.ours.config_path())).expect_success("import");

    Session::open(host.zookeeper.address()).close();
    copy_log(&host).expect("ZooKeeper has written");
    host.assert_serves("/before");
    create(&host.zookeeper, "/later");
    copy_log(&host).expect("ZooKeeper has written");
    host.assert_refuses();
}

#[test]
#[ignore = "needs other programs"]
fn a_write_is_noticed_after_zookeeper_has_purged_it_or_lost_its_files() {
    let mut host = Host::imported();
    host.write_on_zookeeper("/later");
    host.zookeeper.restart();
    Session::open(host.zookeeper.address()).close();
    host.zookeeper.kill();

    let snapshot_dir = host.zookeeper.data_dir().join("version-2");
    for (dir, kind) in [(&snapshot_dir, SNAPSHOT), (&host.log_dir(), LOG)] {
        let files = java_dir::files(dir, kind).expect("ZooKeeper has run");
        for (_, path) in files.iter().rev().skip(1) {
            fs::remove_file(path).expect("the test owns the directory");
        }
    }
    assert_contains(&host.assert_refuses(), "has purged");

    for dir in [snapshot_dir, host.log_dir()] {
        fs::remove_dir_all(dir).expect("the test owns the directory");
    }
    host.assert_serves("/before");
    host.write_on_zookeeper("/before");
    host.assert_refuses();
}

#[test]
#[ignore = "needs other programs"]
fn a_zookeeper_that_only_expires_sessions_and_is_read_stops_nothing() {
    let mut host = Host::new();
    let mut owner = Session::open(host.zookeeper.address());
    owner.create("/lock", b"", EPHEMERAL).expect("ZooKeeper serves");
    host.zookeeper.kill();
    host.import(&[]);

    host.zookeeper.restart();
    let mut reader = Session::open(host.zookeeper.address());
    until("the session expires", || reader.exists("/lock", NO_WATCH).is_err());
    reader.create("/before", b"", PERSISTENT).expect_err("it exists");
    assert_lacks(&host.assert_serves("/before"), UNCHECKED);
}

#[test]
#[ignore = "needs other programs"]
fn directories_that_are_gone_or_do_not_respond_stop_nothing() {
    let mut host = Host::imported();
    // Opening a pipe blocks, like a mount whose server is gone.
    run(Command::new("mkfifo").arg(host.log_dir().join("log.ff")), LIMIT).expect_success("mkfifo");
    assert_contains(&host.assert_serves("/before"), UNCHECKED);

    // This leaves an empty directory, like a mount point.
    fs::rename(host.log_dir(), host.zookeeper.directory().join("moved")).expect("both are on one file system");
    assert_lacks(&host.assert_serves("/before"), UNCHECKED);
    for dir in [host.log.path(), &host.zookeeper.data_dir()] {
        fs::remove_dir_all(dir).expect("the test owns the directory");
    }
    assert_lacks(&host.assert_serves("/before"), UNCHECKED);
}

#[test]
#[ignore = "needs root"]
fn directories_that_the_server_cannot_read_cause_a_warning() {
    let mut host = Host::imported();
    fs::set_permissions(host.log.path(), Permissions::from_mode(0o700)).expect("the test owns the directory");
    host.ours.change_settings(|settings| {
        let settings = settings.property(support::driver::SETTING, "auto");
        settings.sandbox(Sandbox::new(IoUring::NotPermitted))
    });
    assert_contains(&host.assert_serves("/before"), UNCHECKED);
}

#[test]
#[ignore = "needs other programs"]
fn a_separate_service_can_be_declared_at_the_import() {
    let mut host = Host::new();
    host.import(&["--allow-incomplete"]);
    create(&host.zookeeper, "/later");
    host.assert_serves("/before");

    host.zookeeper.kill();
    fs::remove_dir_all(host.ours.data_dir().join("version-2")).expect("the test owns the directory");
    paste(&host.import(&[]).stderr, "separate service, run: ", '\n');
    host.write_on_zookeeper("/separate");
    host.assert_serves("/later");
}

#[test]
#[ignore = "needs other programs"]
fn an_export_to_the_old_directories_stops_nothing_until_zookeeper_writes() {
    let mut host = Host::imported();
    host.ours.restart();
    create(&host.ours, "/ours");
    host.ours.terminate();
    for dir in [host.zookeeper.data_dir().join("version-2"), host.log_dir()] {
        fs::remove_dir_all(dir).expect("the test owns the directory");
    }
    assert_lacks(&host.export(&host.zookeeper.data_dir()).stderr, WRITTEN);

    host.zookeeper.restart();
    assert!(
        Session::open(host.zookeeper.address())
            .exists("/ours", NO_WATCH)
            .is_ok()
    );
    host.zookeeper.kill();
    host.assert_serves("/ours");

    host.write_on_zookeeper("/later");
    paste(&host.assert_refuses(), "stop it, and run: ", '\n');
    host.assert_serves("/later");
}

/// Returns a host whose ZooKeeper is stopped, and has an export of our server with `/ours` as its only directory.
fn exported() -> Host {
    let mut host = Host::new();
    host.zookeeper.kill();
    host.zookeeper = Server::prepare(&Kind::ZooKeeper395, Settings::new());
    host.ours.restart();
    create(&host.ours, "/ours");
    host.ours.terminate();
    host.export(&host.zookeeper.data_dir());
    host
}

#[test]
#[ignore = "needs other programs"]
fn a_write_to_an_export_stops_the_next_start() {
    let mut host = exported();
    host.write_on_zookeeper("/later");
    // Another export does not decide between the two sides.
    host.export(&host.log.path().join("copy"));

    host.ours.try_restart().expect_err("it lacks ZooKeeper's write");
    let refused = ringkeeper(&["check-config"], Some(&host.ours.config_path()));
    assert_exit(&refused, exit_code::DATA_DIRECTORY, "since the export");
    paste(&refused.stderr, "stop it, and run: ", '\n');
    host.assert_serves("/later");
}

#[test]
#[ignore = "needs other programs"]
fn an_export_is_a_copy_once_our_server_has_started_again() {
    let mut host = exported();
    host.assert_serves("/ours");
    host.write_on_zookeeper("/later");
    host.assert_serves("/ours");
}
