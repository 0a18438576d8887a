//! `server --migrate` exchanges the data with a ZooKeeper in the same directories, and neither serves stale files.

mod running;
mod space;

use std::fs;
use std::path::{Path, PathBuf};

use proto::record::NO_WATCH;
use support::client::Session;
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_failed};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

const GUARD: &str = "log.7fffffffffffffff.ringkeeper-has-newer-data";
const CONFLICT: &str = "each program may have writes that the other lacks";
const FORWARD: Option<&str> = Some("from-zookeeper");
const BACK: Option<&str> = Some("to-zookeeper");

/// A standalone server with a `dataLogDir`, whose program changes between starts.
struct Deployment {
    server: Server,
    log: TempDir,
    /// The number of znodes that clients have created.
    written: usize,
}

impl Deployment {
    fn new() -> Deployment {
        let log = TempDir::new().expect("a temporary directory can be made");
        let server = Server::prepare(&under_test(), Settings::new());
        Deployment {
            server,
            log,
            written: 0,
        }
    }

    fn settings(&self) -> Settings {
        Settings::new()
            .line("dataLogDir", self.log.path().display())
            .line("preAllocSize", 16)
            .logged()
    }

    fn configure(&mut self, kind: &Kind, direction: Option<&str>) {
        let mut settings = self.settings();
        if let Some(direction) = direction {
            settings = settings.environment("RINGKEEPER_MIGRATE", direction);
        }
        self.server.set_kind(kind);
        self.server.change_settings(|_| settings);
    }

    /// Starts a program, checks that it has every earlier write, makes another, and stops it.
    fn serve(&mut self, kind: &Kind, direction: Option<&str>) {
        self.configure(kind, direction);
        self.server.restart();
        let mut session = Session::open(self.server.address());
        let names = session.children("/", NO_WATCH).expect("the server serves");
        assert_eq!(names.len(), self.written + 1, "{kind}: {names:?}");

        let path = format!("/{}", self.written);
        session.create(&path, b"", PERSISTENT).expect("the server serves");
        self.written += 1;
        self.server.terminate();
    }

    /// Checks that a program exits instead of serving, and returns its last line that has `text`.
    fn assert_refuses(&mut self, kind: &Kind, direction: Option<&str>, text: &str) -> String {
        self.configure(kind, direction);
        let earlier_len = self.server.log().len();
        self.server.try_restart().expect_err("its data is stale");

        let log = self.server.log().split_off(earlier_len);
        assert_contains(&log, text);
        log.lines()
            .rfind(|line| line.contains(text))
            .expect("it was found")
            .to_owned()
    }

    fn guard(&self) -> PathBuf {
        self.log.path().join("version-2").join(GUARD)
    }

    fn record(&self) -> PathBuf {
        self.server.data_dir().join("version-2/ringkeeper/zookeeper-files")
    }

    /// Returns the number of entries in `version-2` of dataDir whose names start with `prefix`.
    fn count(&self, prefix: &str) -> usize {
        let entries = fs::read_dir(self.server.data_dir().join("version-2")).expect("a server has run");
        let names = entries.map(|entry| entry.expect("it is readable").file_name());
        names.filter(|name| name.to_string_lossy().starts_with(prefix)).count()
    }

    /// Returns the contents of ZooKeeper's snapshots and logs.
    fn zookeeper_files(&self) -> Vec<Vec<u8>> {
        let contents = |dir: &Path, kind| {
            let files = codec::java_dir::files(&dir.join("version-2"), kind).expect("ZooKeeper has run");
            files
                .into_iter()
                .map(|(_, path)| fs::read(path).expect("it was listed"))
        };
        let snapshots = contents(&self.server.data_dir(), "snapshot");
        snapshots.chain(contents(self.log.path(), "log")).collect()
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_data_follows_the_program_and_neither_serves_stale_files() {
    let ours = &under_test();
    let zookeeper = &Kind::ZooKeeper395;
    let mut deployment = Deployment::new();
    deployment.serve(zookeeper, None);
    let original_files = deployment.zookeeper_files();

    deployment.assert_refuses(ours, None, "RINGKEEPER_MIGRATE=from-zookeeper");
    let check = ["check-config", "--migrate", "from-zookeeper"];
    ringkeeper(&check, Some(&deployment.server.config_path())).expect_success("the server could start");
    deployment.serve(ours, FORWARD);
    deployment.assert_refuses(zookeeper, None, GUARD);
    deployment.serve(ours, FORWARD);
    assert!(deployment.zookeeper_files() == original_files, "they were changed");

    // The operator abandons the way back, and the export becomes stale.
    deployment.serve(ours, BACK);
    assert!(!deployment.guard().exists());
    deployment.serve(ours, None);
    assert!(deployment.guard().exists());

    deployment.serve(ours, BACK);
    deployment.serve(zookeeper, None);
    deployment.assert_refuses(ours, None, "since Ringkeeper exported its data");
    let detach = ringkeeper(&["detach"], Some(&deployment.server.config_path()));
    assert_failed(&detach, "Ringkeeper's files are stale");
    deployment.serve(ours, FORWARD);
    deployment.serve(ours, FORWARD);
}

#[test]
#[ignore = "needs other programs"]
fn zookeepers_writes_after_an_import_stop_the_server_until_an_operator_decides() {
    let ours = &under_test();
    let zookeeper = &Kind::ZooKeeper395;
    let mut deployment = Deployment::new();
    deployment.serve(zookeeper, None);
    let data_dir = deployment.server.data_dir().display().to_string();
    ringkeeper(&["import", &data_dir], Some(&deployment.server.config_path())).expect_success("import");
    deployment.serve(ours, None);
    // ZooKeeper lacks that write.
    deployment.written -= 1;
    deployment.serve(zookeeper, None);

    deployment.assert_refuses(ours, None, CONFLICT);
    let error = deployment.assert_refuses(ours, FORWARD, CONFLICT);

    let (_, commands) = error.split_once("again, run: ").expect("the error has the commands");
    let (moves, _import) = commands.rsplit_once(" && ").expect("there are several");
    let moved = std::process::Command::new("sh").args(["-c", moves]).status();
    assert!(moved.is_ok_and(|status| status.success()), "{moves}");
    deployment.serve(ours, FORWARD);
}

#[test]
fn an_empty_volume_is_guarded_and_lost_data_is_not_replaced_by_stale_files() {
    let ours = &under_test();
    let mut deployment = Deployment::new();
    deployment.serve(ours, FORWARD);
    assert!(deployment.guard().exists());
    deployment.serve(ours, BACK);
    ringkeeper(&["detach"], Some(&deployment.server.config_path())).expect_success("detach");
    assert!(deployment.guard().exists(), "the export is stale");
    deployment.serve(ours, Some(""));

    for dir in [&deployment.server.data_dir(), deployment.log.path()] {
        fs::remove_dir_all(dir.join("version-2/ringkeeper")).expect("the test owns the directory");
    }
    deployment.assert_refuses(ours, FORWARD, "ZooKeeper's files next to it are older");
}
