//! `import` finds ZooKeeper's transaction log, and refuses data from which acknowledged writes are missing.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use support::client::Session;
use support::command::Finished;
use support::server::{Kind, Server, Settings};
use tempfile::TempDir;

use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// Nodes that ZooKeeper creates between two starts. Each start begins a snapshot and a log file.
const NODES: usize = 20;

/// A stopped ZooKeeper with a `dataLogDir`.
struct Stopped {
    server: Server,
    log: TempDir,
}

fn stopped_zookeeper(starts: usize, has_digests: bool) -> Stopped {
    let log = TempDir::new().expect("a temporary directory can be made");
    let settings = Settings::new()
        .line("dataLogDir", log.path().display())
        .line("preAllocSize", 16);
    let mut server = Server::prepare(&Kind::ZooKeeper395, settings.line("digest.enabled", has_digests));
    for start in 0..starts {
        server.restart();
        let mut session = Session::open(server.address());
        for number in 0..NODES {
            drop(
                session
                    .create(&format!("/{start}-{number}"), b"x", 0)
                    .expect("it serves"),
            )
        }
        server.kill();
    }
    Stopped { server, log }
}

/// Lists the files of one kind, oldest first.
fn files(dir: &Path, kind: &str) -> Vec<PathBuf> {
    let files = codec::java_dir::files(&dir.join("version-2"), kind);
    files
        .expect("ZooKeeper has made it")
        .into_iter()
        .map(|(_, path)| path)
        .collect()
}

/// Copies these files into one directory, changes it, and imports it for a new server.
fn import(files: &[&[PathBuf]], change: impl FnOnce(&Path), options: &[&str]) -> Finished {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let source = dir.path().join("source");
    let zoo_cfg = dir.path().join("zoo.cfg");
    fs::create_dir(&source).expect("it is ours");
    for file in files.concat() {
        fs::copy(&file, source.join(file.file_name().expect("it has a name"))).expect("it is ours");
    }
    change(&source);
    fs::write(
        &zoo_cfg,
        format!("dataDir={}/new\nclientPort=1\n", dir.path().display()),
    )
    .expect("it is ours");
    ringkeeper(
        &[&["import", &source.display().to_string()], options].concat(),
        Some(&zoo_cfg),
    )
}

#[track_caller]
fn refused(finished: &Finished, reason: &str) {
    assert!(
        !finished.status.success() && finished.stderr.contains(reason),
        "{reason}: {finished:?}"
    );
}

/// `import` used to look for the log only next to the snapshots. It imported none of the znodes, and exited with 0.
#[test]
fn the_log_is_found_in_the_configured_data_log_dir() {
    let Stopped { mut server, log } = stopped_zookeeper(1, true);
    let data_dir = server.data_dir().display().to_string();
    let snapshots = files(&server.data_dir(), "snapshot");
    refused(&import(&[&snapshots], |_| {}, &[]), "there is no transaction log");
    import(&[&snapshots], |_| {}, &["--allow-incomplete"]).expect_success("the loss was accepted");

    let stale = server.data_dir().join("version-2/log.1");
    fs::copy(&files(log.path(), "log")[0], &stale).expect("it is ours");
    refused(
        &ringkeeper(&["import", &data_dir], Some(&server.config_path())),
        "Name the one",
    );
    fs::remove_file(stale).expect("it is ours");

    ringkeeper(&["import", &data_dir], Some(&server.config_path())).expect_success("import");
    server.set_kind(&under_test());
    server.restart();
    let names = Session::open(server.address()).children("/", false).expect("it serves");
    assert_eq!(names.len(), NODES + 1);
}

/// Regression: an export was refused because it has no log. That is right only after ZooKeeper has run on it.
#[test]
fn an_export_needs_no_log_until_zookeeper_has_used_it() {
    let mut ours = crate::start(Settings::new());
    Session::open(ours.address())
        .create("/exported", b"x", 0)
        .expect("it serves");
    ours.terminate();
    let Stopped { mut server, log } = stopped_zookeeper(0, true);
    let exported = server.data_dir().display().to_string();
    ringkeeper(&["export", &ours.config_path().display().to_string(), &exported], None).expect_success("export");
    let import = |options: &[&str]| {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let zoo_cfg = dir.path().join("zoo.cfg");
        fs::write(
            &zoo_cfg,
            format!("dataDir={}/new\nclientPort=1\n", dir.path().display()),
        )
        .expect("it is ours");
        ringkeeper(&[&["import", &exported], options].concat(), Some(&zoo_cfg))
    };
    let done = import(&[]).expect_success("a new export");
    assert!(
        done.stdout.contains("nodes      5\n") && !done.stderr.contains("no transaction log"),
        "{done:?}"
    );

    server.restart();
    Session::open(server.address())
        .create("/later", b"x", 0)
        .expect("it serves");
    server.kill();
    refused(&import(&[]), "there is no transaction log");
    let done = import(&["--log", &log.path().display().to_string()]).expect_success("with the log");
    assert!(done.stdout.contains("nodes      6\n"), "{done:?}");
}

/// Its snapshot is the same as that of a ZooKeeper whose log volume is not mounted.
#[test]
fn a_zookeeper_that_was_never_written_to_needs_no_log() {
    let Stopped { mut server, log } = stopped_zookeeper(0, true);
    server.restart();
    server.kill();
    let data_dir = server.data_dir().display().to_string();
    let version_dir = log.path().join("version-2");
    fs::remove_dir(&version_dir).expect("ZooKeeper has left it empty");
    for _ in 0..2 {
        refused(
            &ringkeeper(&["import", &data_dir], Some(&server.config_path())),
            &format!("or in {}", log.path().display()),
        );
    }
    let _ = fs::remove_dir_all(&version_dir);
    fs::create_dir(&version_dir).expect("it is ours");
    ringkeeper(&["import", &data_dir], Some(&server.config_path())).expect_success("import");
}

/// Without digests, as before ZooKeeper 3.6, only the files themselves can reveal what is missing.
#[test]
fn an_incomplete_or_foreign_log_is_refused() {
    let ours = stopped_zookeeper(3, false);
    let other = stopped_zookeeper(3, true);
    let [(snapshots, logs), (other_snapshots, other_logs)] = [&ours, &other].map(|stopped| {
        (
            files(&stopped.server.data_dir(), "snapshot"),
            files(stopped.log.path(), "log"),
        )
    });
    assert_eq!((snapshots.len(), logs.len()), (3, 3));
    for whole in [
        &[&snapshots[..], &logs][..],
        &[&snapshots[2..], &logs[2..]],
        &[&logs],
        &[&other_logs],
    ] {
        let done = import(whole, |_| {}, &[]).expect_success("complete data");
        assert!(
            done.stdout.contains(&format!("nodes      {}\n", 3 * NODES + 4)),
            "{done:?}"
        );
    }
    for (files, reason) in [
        (&[&snapshots[..1], &logs[..1], &logs[2..]][..], "are missing before"),
        (&[&snapshots[..1], &logs[1..]], "are missing before"),
        (&[&snapshots, &logs[..1]], "the log ends at zxid"),
        (&[&logs[1..]], "has no readable snapshot"),
        (&[&snapshots, &other_logs], "belongs to other data"),
        (&[&snapshots[2..], &other_logs[2..]], "does not have the digest"),
        (&[&other_snapshots, &logs], "belongs to other data"),
    ] {
        refused(&import(files, |_| {}, &[]), reason);
    }
    // The second entry of the last log begins after the header and a createSession.
    let last = logs[2].file_name().expect("it has a name");
    let second = 16 + 49;
    let open = |dir: &Path| {
        fs::File::options()
            .write(true)
            .open(dir.join(last))
            .expect("it was copied")
    };
    for (offset, bytes) in [(second, &[0; 512][..]), (second + 30, &[0; 512]), (second + 9, &[1])] {
        let damage = |dir: &Path| open(dir).write_all_at(bytes, offset).expect("it is ours");
        refused(&import(&[&snapshots, &logs], damage, &[]), "is damaged at byte 65");
    }
    let ends_like_an_entry = |dir: &Path| {
        open(dir).set_len(second + 30).expect("it is ours");
        open(dir).write_all_at(b"BBB\0\0", second + 30).expect("it is ours");
    };
    import(&[&snapshots, &logs], ends_like_an_entry, &[])
        .expect_success("a torn write whose last byte is the end mark");
    refused(
        &import(&[&snapshots, &logs[..1]], |_| {}, &[]),
        "has received a snapshot from its leader",
    );
    let torn = import(
        &[&snapshots, &logs],
        |dir| open(dir).set_len(second + 30).expect("it is ours"),
        &[],
    );
    assert!(
        torn.expect_success("a write that was never acknowledged")
            .stderr
            .contains("partly written")
    );
}

/// The log is from a real ZooKeeper 3.4.14, which had not yet written a snapshot. The expected values are what that server returned.
#[test]
fn a_young_3_4_directory_has_a_log_and_no_snapshot() {
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/zookeeper-3.4.14");
    let mut server = Server::prepare(&under_test(), Settings::new());
    let zoo_cfg = server.directory().join("import.cfg");
    fs::write(
        &zoo_cfg,
        format!("dataDir={}\nclientPort=1\n", server.data_dir().display()),
    )
    .expect("it is ours");
    ringkeeper(&["import", &log.display().to_string()], Some(&zoo_cfg)).expect_success("import");
    server.restart();
    let mut session = Session::open(server.address());
    let (data, stat) = session.get("/app", false).expect("it was imported");
    assert_eq!(data.as_deref(), Some(&b"two"[..]));
    assert_eq!(
        (stat.czxid, stat.mzxid, stat.pzxid, stat.version, stat.cversion),
        (2, 3, 14, 1, 7)
    );
    let mut children = session.children("/app", false).expect("it was imported");
    children.sort();
    assert_eq!(children, ["job-0000000001", "job-0000000004", "multi"]);
    assert_eq!(session.exists("/app/multi", false).map(|stat| stat.aversion), Ok(1));
}
