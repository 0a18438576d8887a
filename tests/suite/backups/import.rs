//! `import` finds ZooKeeper's transaction log, and refuses data from which acknowledged writes are missing.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::Finished;
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_failed, assert_lacks};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The number of znodes created between two starts of ZooKeeper. Each start begins a snapshot and a log file.
const NODES: usize = 20;
/// The root, `/zookeeper` and its two children.
const SYSTEM_NODES: usize = 4;
/// The offset of a log file's second entry, which follows the header and a createSession.
const SECOND_ENTRY: u64 = LOG_HEADER_LEN + CREATE_SESSION_LEN;
const LOG_HEADER_LEN: u64 = 16;
const CREATE_SESSION_LEN: u64 = 49;

/// Whether ZooKeeper records a digest of its tree with each transaction.
#[derive(Clone, Copy, PartialEq)]
enum Digests {
    On,
    Off,
}

/// A stopped ZooKeeper with a `dataLogDir`.
struct StoppedZooKeeper {
    server: Server,
    log: TempDir,
}

impl StoppedZooKeeper {
    fn snapshots(&self) -> Vec<PathBuf> {
        files(&self.server.data_dir(), "snapshot")
    }

    fn logs(&self) -> Vec<PathBuf> {
        files(self.log.path(), "log")
    }
}

/// Starts and kills ZooKeeper `starts` times, and creates [`NODES`] znodes each time.
fn stopped_zookeeper(starts: usize, digests: Digests) -> StoppedZooKeeper {
    let log = TempDir::new().expect("a temporary directory can be made");
    let settings = Settings::new()
        .line("dataLogDir", log.path().display())
        .line("preAllocSize", 16)
        .line("digest.enabled", digests == Digests::On);
    let mut server = Server::prepare(&Kind::ZooKeeper395, settings);

    for start in 0..starts {
        server.restart();
        let mut session = Session::open(server.address());
        for number in 0..NODES {
            session
                .create(&format!("/{start}-{number}"), b"x", PERSISTENT)
                .expect("the server serves");
        }
        server.kill();
    }
    StoppedZooKeeper { server, log }
}

/// Lists the files of one kind, oldest first.
fn files(dir: &Path, kind: &str) -> Vec<PathBuf> {
    let files = codec::java_dir::files(&dir.join("version-2"), kind).expect("ZooKeeper has made the directory");
    files.into_iter().map(|(_, path)| path).collect()
}

/// Copies these groups of files into one directory, and imports it for a new server.
fn import(files: &[&[PathBuf]], options: &[&str]) -> Finished {
    import_changed(files, |_| {}, options)
}

/// Like [`import`], but lets `change` modify the directory first.
fn import_changed(files: &[&[PathBuf]], change: impl FnOnce(&Path), options: &[&str]) -> Finished {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let source = dir.path().join("source");
    fs::create_dir(&source).expect("the test owns the directory");
    for file in files.concat() {
        let name = file.file_name().expect("it has a name");
        fs::copy(&file, source.join(name)).expect("the test owns the directory");
    }

    change(&source);
    import_directory(&source.display().to_string(), options)
}

/// Imports the directory `source` for a new server.
fn import_directory(source: &str, options: &[&str]) -> Finished {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = dir.path().join("zoo.cfg");
    let text = format!("dataDir={}/new\nclientPort=1\n", dir.path().display());
    fs::write(&zoo_cfg, text).expect("the test owns the directory");

    let words = [&["import", source], options].concat();
    ringkeeper(&words, Some(&zoo_cfg))
}

/// `import` used to look for the log only next to the snapshots. It imported none of the znodes, and exited with 0.
#[test]
#[ignore = "needs other programs"]
fn the_log_is_found_in_the_configured_data_log_dir() {
    let StoppedZooKeeper { mut server, log } = stopped_zookeeper(1, Digests::On);
    let data_dir = server.data_dir().display().to_string();
    let snapshots = files(&server.data_dir(), "snapshot");
    assert_failed(&import(&[&snapshots], &[]), "there is no transaction log");
    import(&[&snapshots], &["--allow-incomplete"]).expect_success("the loss was accepted");

    // With a log in both directories, the command cannot choose.
    let stale = server.data_dir().join("version-2/log.1");
    fs::copy(&files(log.path(), "log")[0], &stale).expect("the test owns the directory");
    let ambiguous = ringkeeper(&["import", &data_dir], Some(&server.config_path()));
    assert_failed(&ambiguous, "Name the one");
    fs::remove_file(stale).expect("the test owns the directory");

    ringkeeper(&["import", &data_dir], Some(&server.config_path())).expect_success("import");
    server.set_kind(&under_test());
    server.restart();
    let names = Session::open(server.address())
        .children("/", NO_WATCH)
        .expect("the server serves");
    assert_eq!(names.len(), NODES + 1, "the root also has /zookeeper");
}

/// Regression: an export was refused because it has no log. That is right only after ZooKeeper has run on it.
#[test]
#[ignore = "needs other programs"]
fn an_export_needs_no_log_until_zookeeper_has_used_it() {
    let mut ours = crate::start(Settings::new());
    Session::open(ours.address())
        .create("/exported", b"x", PERSISTENT)
        .expect("the server serves");
    ours.terminate();

    let StoppedZooKeeper { mut server, log } = stopped_zookeeper(0, Digests::On);
    let exported = server.data_dir().display().to_string();
    let zoo_cfg = ours.config_path().display().to_string();
    ringkeeper(&["export", &zoo_cfg, &exported], None).expect_success("export");

    let imported = import_directory(&exported, &[]).expect_success("a new export");
    assert_contains(&imported.stdout, &format!("nodes      {}\n", SYSTEM_NODES + 1));
    assert_lacks(&imported.stderr, "no transaction log");

    server.restart();
    Session::open(server.address())
        .create("/later", b"x", PERSISTENT)
        .expect("the server serves");
    server.kill();
    assert_failed(&import_directory(&exported, &[]), "there is no transaction log");

    let log_dir = log.path().display().to_string();
    let imported = import_directory(&exported, &["--log", &log_dir]).expect_success("with the log");
    assert_contains(&imported.stdout, &format!("nodes      {}\n", SYSTEM_NODES + 2));
}

/// A ZooKeeper without writes has the same snapshot as one whose log volume is not mounted. `import` distinguishes them
/// by the log's `version-2` directory: an empty one is accepted, and a missing one is refused.
#[test]
#[ignore = "needs other programs"]
fn a_zookeeper_that_was_never_written_to_needs_no_log() {
    let StoppedZooKeeper { mut server, log } = stopped_zookeeper(0, Digests::On);
    server.restart();
    server.kill();
    let data_dir = server.data_dir().display().to_string();
    let version_dir = log.path().join("version-2");
    fs::remove_dir(&version_dir).expect("ZooKeeper has left it empty");

    // A refused import must not leave anything that makes the next one succeed.
    for _ in 0..2 {
        let refused = ringkeeper(&["import", &data_dir], Some(&server.config_path()));
        assert_failed(&refused, &format!("or in {}", log.path().display()));
    }

    // The directory exists only if a refused import has created it, so the removal may fail.
    let _ = fs::remove_dir_all(&version_dir);
    fs::create_dir(&version_dir).expect("the test owns the directory");
    ringkeeper(&["import", &data_dir], Some(&server.config_path())).expect_success("import");
}

/// Without digests, as before ZooKeeper 3.6, only the files themselves can reveal what is missing.
#[test]
#[ignore = "needs other programs"]
fn an_incomplete_or_foreign_log_is_refused() {
    const STARTS: usize = 3;

    let ours = stopped_zookeeper(STARTS, Digests::Off);
    let foreign = stopped_zookeeper(STARTS, Digests::On);
    let snapshots = ours.snapshots();
    let logs = ours.logs();
    let foreign_snapshots = foreign.snapshots();
    let foreign_logs = foreign.logs();
    assert_eq!(snapshots.len(), STARTS);
    assert_eq!(logs.len(), STARTS);

    let assert_complete = |files: &[&[PathBuf]]| {
        let imported = import(files, &[]).expect_success("complete data");
        let nodes = STARTS * NODES + SYSTEM_NODES;
        assert_contains(&imported.stdout, &format!("nodes      {nodes}\n"));
    };
    // A snapshot with all later logs is complete. So are all logs without any snapshot.
    assert_complete(&[&snapshots, &logs]);
    assert_complete(&[&snapshots[2..], &logs[2..]]);
    assert_complete(&[&logs]);
    assert_complete(&[&foreign_logs]);

    let assert_incomplete = |files: &[&[PathBuf]], reason: &str| assert_failed(&import(files, &[]), reason);
    // A log is missing in the middle, at the start, or at the end.
    assert_incomplete(&[&snapshots[..1], &logs[..1], &logs[2..]], "are missing before");
    assert_incomplete(&[&snapshots[..1], &logs[1..]], "are missing before");
    assert_incomplete(&[&snapshots, &logs[..1]], "the log ends at zxid");
    assert_incomplete(&[&logs[1..]], "has no readable snapshot");

    // The snapshots and the logs come from different servers.
    assert_incomplete(&[&snapshots, &foreign_logs], "belongs to other data");
    assert_incomplete(&[&snapshots[2..], &foreign_logs[2..]], "does not have the digest");
    assert_incomplete(&[&foreign_snapshots, &logs], "belongs to other data");

    check_last_log(&snapshots, &logs);
}

/// Checks that `import` refuses a last log file that is damaged or missing, and accepts one with a torn write.
fn check_last_log(snapshots: &[PathBuf], logs: &[PathBuf]) {
    let last = logs.last().and_then(|path| path.file_name()).expect("there is a log");
    let open = |dir: &Path| {
        fs::File::options()
            .write(true)
            .open(dir.join(last))
            .expect("it was copied")
    };
    // An entry starts with a checksum of 8 bytes and a length of 4 bytes. Its transaction follows.
    let inside_the_entry = SECOND_ENTRY + 30;
    let inside_its_length = SECOND_ENTRY + 9;

    // Zero the entry from its start, zero it from inside its transaction, or add 65,536 to its length.
    let overwrites: [(u64, &[u8]); 3] = [
        (SECOND_ENTRY, &[0; 512]),
        (inside_the_entry, &[0; 512]),
        (inside_its_length, &[1]),
    ];
    for (offset, bytes) in overwrites {
        let damage = |dir: &Path| {
            open(dir).write_all_at(bytes, offset).expect("the file is writable");
        };
        let refused = import_changed(&[snapshots, logs], damage, &[]);
        assert_failed(&refused, &format!("is damaged at byte {SECOND_ENTRY}"));
    }

    // A torn write cuts the file within an entry. ZooKeeper ends each complete entry with the byte `B`, so the second
    // variant puts that byte at the end of the torn data, where it must not be taken for the end of an entry.
    let tear = |dir: &Path| {
        open(dir).set_len(inside_the_entry).expect("the file is writable");
    };

    let end_like_an_entry = |dir: &Path| {
        tear(dir);
        open(dir)
            .write_all_at(b"BBB\0\0", inside_the_entry)
            .expect("the test owns the directory");
    };
    import_changed(&[snapshots, logs], end_like_an_entry, &[])
        .expect_success("a torn write whose last byte is the end mark");

    let without_later_logs = import(&[snapshots, &logs[..1]], &[]);
    assert_failed(&without_later_logs, "has received a snapshot from its leader");

    let torn = import_changed(&[snapshots, logs], tear, &[]).expect_success("a write that was never acknowledged");
    assert_contains(&torn.stderr, "partly written");
}

/// The log is from a real ZooKeeper 3.4.14, which had not yet written a snapshot. The expected values are what that
/// server returned.
#[test]
fn a_young_3_4_directory_has_a_log_and_no_snapshot() {
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/zookeeper-3.4.14");
    let mut server = Server::prepare(&under_test(), Settings::new());
    let zoo_cfg = server.directory().join("import.cfg");
    let text = format!("dataDir={}\nclientPort=1\n", server.data_dir().display());
    fs::write(&zoo_cfg, text).expect("the test owns the directory");

    ringkeeper(&["import", &log.display().to_string()], Some(&zoo_cfg)).expect_success("import");
    server.restart();

    let mut session = Session::open(server.address());
    let (data, stat) = session.get("/app", NO_WATCH).expect("it was imported");
    assert_eq!(data.as_deref(), Some(&b"two"[..]));
    assert_eq!(stat.czxid, 2);
    assert_eq!(stat.mzxid, 3);
    assert_eq!(stat.pzxid, 14);
    assert_eq!(stat.version, 1);
    assert_eq!(stat.cversion, 7);

    let mut children = session.children("/app", NO_WATCH).expect("it was imported");
    children.sort();
    assert_eq!(children, ["job-0000000001", "job-0000000004", "multi"]);
    assert_eq!(session.exists("/app/multi", NO_WATCH).map(|stat| stat.aversion), Ok(1));
}
