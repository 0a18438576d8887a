//! The manual's way back after an older copy has replaced a member's files. The simulator's scenarios cover what the
//! intact member keeps.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use support::client::Session;
use support::command::{captured, run, without_host_env};
use support::ensemble::Ensemble;
use support::four_letter::{ask, metric};
use support::server::{Kind, free_address};
use support::transcript::Transcript;
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::{BINARY, LIMIT, create_znode, has_znode, settings, state_dir};
use crate::under_test;

const PAGE: &str = "operating/lost-writes.md";
const SERVE_COPY: &str = "ringkeeper server -DdataDir=rescue -DclientPortAddress=127.0.0.1 -DclientPort=12181 \
                          -Dzookeeper.admin.enableServer=false";
const WRITES: usize = 50;
/// The last znode of every export.
const UNCHANGED: &str = "/app/unchanged";

/// The members by their part in the loss.
const INTACT: usize = 0;
const REPLACED: usize = 1;
const BEHIND: usize = 2;

/// The server of the manual's copy. Dropping it kills the process.
struct CopyServer(Child);

impl Drop for CopyServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn copy_tree(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-aT").arg(from).arg(to), LIMIT).expect_success("cp");
}

/// Returns an ensemble whose members [`REPLACED`] and [`BEHIND`] serve without the znodes that `write` has created. The
/// third member has them, and was killed right afterwards.
fn lose_writes(others: &Kind, write: impl FnOnce(&mut Session)) -> Ensemble {
    let kinds = [under_test(), others.clone(), others.clone()];
    let mut ensemble = Ensemble::start(&kinds, settings().admin_port());
    create_znode(&ensemble, INTACT, "/app");
    create_znode(&ensemble, INTACT, UNCHANGED);
    ensemble.make_leader(INTACT);
    let mut session = ensemble.session(INTACT);
    for index in [REPLACED, BEHIND] {
        assert!(has_znode(&ensemble, index, UNCHANGED));
    }

    let data_dir = ensemble.member(REPLACED).data_dir();
    let older_copy = tempfile::tempdir().expect("a temporary directory can be made");
    ensemble.terminate(REPLACED);
    copy_tree(&data_dir, older_copy.path());
    ensemble.restart(REPLACED);
    ensemble.terminate(BEHIND);
    write(&mut session);
    ensemble.kill_and_wait_for_ports(&[INTACT, REPLACED]);

    fs::remove_dir_all(&data_dir).expect("the test owns the directory");
    copy_tree(older_copy.path(), &data_dir);
    // Like a volume snapshot, a copy without its stamp is not recognised.
    let _ = fs::remove_file(state_dir(&ensemble, REPLACED).join("stamp"));
    ensemble.spawn(REPLACED);
    ensemble.restart(BEHIND);
    ensemble
}

/// Also changes the subtree's root, so that the first lines of the exports differ, and the last ones do not.
fn create_many(session: &mut Session) {
    session.set("/app", b"changed", ANY_VERSION).expect("a quorum serves");
    for number in 0..WRITES {
        let created = session.create(&format!("/app/{number}"), b"acknowledged", PERSISTENT);
        created.expect("a quorum serves");
    }
}

fn wait_for_alarm(ensemble: &Ensemble, value: i64) {
    until("the metric has its value", || {
        metric(ensemble.address(INTACT), "zk_lost_histories") == value
    });
}

fn section(ensemble: &Ensemble, heading: &str) -> Transcript {
    let data_dir = ensemble.member(INTACT).data_dir();
    Transcript::section(BINARY, PAGE, heading)
        .on(ensemble)
        .alias("/var/lib/ringkeeper", data_dir.display())
}

/// Runs the steps of "Importing the writes" on the copy that the steps of `copied` have made.
fn import_writes(ensemble: &Ensemble, copied: &Transcript, transcript: Transcript) {
    let address = free_address();
    let port = address.port().to_string();
    let mut transcript = transcript.alias("12181", &port);
    let rescue = transcript.directory().join("rescue");
    fs::rename(copied.directory().join("rescue"), rescue).expect("the test owns the directories");

    let command = SERVE_COPY.replace("12181", &port);
    let mut server = Command::new(BINARY);
    server
        .args(command.split(' ').skip(1))
        .current_dir(transcript.directory());
    let server = without_host_env(&mut server).stdout(Stdio::null()).stderr(captured());
    let _server = CopyServer(server.spawn().expect("the binary runs"));
    transcript.check_next(SERVE_COPY, "");
    // The first export is not repeated: a server that has started must accept its session.
    until("the copy's server has started", || {
        ask(address, "srvr").is_ok_and(|report| report.contains("Mode: standalone"))
    });
    transcript.finish();
    ensemble.check_equal();
}

fn follow_the_manual(others: &Kind) {
    let mut ensemble = lose_writes(others, create_many);
    create_znode(&ensemble, BEHIND, "/app/later");
    ensemble.restart(INTACT);
    assert!(!has_znode(&ensemble, INTACT, "/app/0"));
    wait_for_alarm(&ensemble, 1);
    assert!(ensemble.member(INTACT).log().contains("lost committed writes"));

    let kept = only_entry(&state_dir(&ensemble, INTACT), "lost-");
    let mut copying = section(&ensemble, "Copying the kept files").alias("lost-0", &kept);
    copying.finish();
    import_writes(&ensemble, &copying, section(&ensemble, "Importing the writes"));
    let mut session = ensemble.session(BEHIND);
    for number in 0..WRITES {
        let (data, _) = session.get(&format!("/app/{number}"), false).expect("it is back");
        assert_eq!(data.as_deref(), Some(&b"acknowledged"[..]));
    }
    assert!(has_znode(&ensemble, BEHIND, "/app/later"));

    fs::remove_dir_all(state_dir(&ensemble, INTACT).join(kept)).expect("the test owns the directory");
    wait_for_alarm(&ensemble, 0);
}

/// Returns the only name in `dir` that starts with `prefix`.
fn only_entry(dir: &Path, prefix: &str) -> String {
    let entries = fs::read_dir(dir).expect("the member has kept files").flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().display().to_string()).collect();
    names.retain(|name| name.starts_with(prefix));
    assert_eq!(names.len(), 1, "{names:?}");
    names.remove(0)
}

/// Regression: the intact member truncated the last copy of the writes.
#[test]
fn the_manual_gets_back_the_writes_that_an_older_copy_has_lost() {
    follow_the_manual(&under_test());
}

#[test]
#[ignore = "needs other programs"]
fn the_manual_gets_back_the_writes_that_a_zookeeper_leader_lacks() {
    follow_the_manual(&Kind::ZooKeeper395);
}

#[test]
fn the_manual_gets_back_a_truncated_write() {
    // A single transaction: no later one records its commit.
    let mut ensemble = lose_writes(&under_test(), |session| {
        session.create("/app/0", b"", PERSISTENT).expect("a quorum serves");
    });
    ensemble.restart(INTACT);
    assert!(!has_znode(&ensemble, INTACT, "/app/0"));

    let name = only_entry(&state_dir(&ensemble, INTACT).join("truncated"), "after-");
    let parts: Vec<&str> = name.split('-').collect();
    let mut copying = section(&ensemble, "If no alert fires")
        .alias("after-0x0000000100000005-to-0x0000000100000006", "TAIL")
        .alias("0x0000000100000005", parts[1])
        .alias("TAIL", &name);
    copying.finish();
    let importing = section(&ensemble, "Importing the writes").varying(r"\d+ (nodes|created|replaced|unchanged)");
    import_writes(&ensemble, &copying, importing);
    assert!(has_znode(&ensemble, BEHIND, "/app/0"));
}
