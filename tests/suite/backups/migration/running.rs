//! ZooKeeper is still running when Ringkeeper imports, serves or exports.
//!
//! Regression: its later writes were lost without an error.

use std::fs;
use std::time::{Duration, Instant};

use support::client::Session;
use support::server::{Kind, Server};
use support::wire::create_mode::PERSISTENT;

use super::{BACK, CONFLICT, Deployment, FORWARD};
use crate::command_line::assertions::{assert_contains, assert_failed};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

const STILL_RUNNING: &str = "ZooKeeper is still running";
const EXIT_LIMIT: Duration = Duration::from_secs(30);

/// Returns a deployment with one write, and a ZooKeeper that runs on its directories with another port, as an old pod
/// does. That has not written since its start, so it has no file open.
fn with_old_pod() -> (Deployment, Server) {
    let mut deployment = Deployment::new();
    deployment.serve(&Kind::ZooKeeper395, None);
    let data_dir = deployment.server.data_dir();
    let settings = deployment.settings().line("dataDir", data_dir.display());
    (deployment, Server::start(&Kind::ZooKeeper395, settings))
}

/// Makes the deployment's next write on `zookeeper`.
fn write(deployment: &mut Deployment, zookeeper: &Server) {
    let path = format!("/{}", deployment.written);
    let created = Session::open(zookeeper.address()).create(&path, b"", PERSISTENT);
    created.expect("ZooKeeper serves");
    deployment.written += 1;
}

fn start(deployment: &mut Deployment, direction: Option<&str>) {
    deployment.configure(&under_test(), direction);
    deployment.server.restart();
}

fn assert_stops_by_itself(server: &mut Server) {
    server.wait_for_log(CONFLICT);
    let deadline = Instant::now() + EXIT_LIMIT;
    loop {
        if let Some(status) = server.ended() {
            return assert_eq!(status.code(), Some(3));
        }
        assert!(Instant::now() < deadline, "it still runs");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_server_imports_nothing_while_its_port_is_in_use() {
    let mut deployment = Deployment::new();
    deployment.serve(&Kind::ZooKeeper395, None);
    deployment.server.restart();

    let arguments = ["server", "--migrate", "from-zookeeper"];
    let refused = ringkeeper(&arguments, Some(&deployment.server.config_path()));
    assert_failed(&refused, "cannot listen");
    assert_eq!(deployment.count("ringkeeper"), 0);
    assert!(!deployment.guard().exists());

    // A manual import may be of a copy, so it only warns.
    let data_dir = deployment.server.data_dir().display().to_string();
    let import = ringkeeper(&["import", &data_dir], Some(&deployment.server.config_path()));
    assert_contains(&import.expect_success("import").stderr, "is in use");
}

#[test]
#[ignore = "needs other programs"]
fn a_log_that_zookeeper_has_open_is_not_imported() {
    let (mut deployment, mut old_pod) = with_old_pod();
    write(&mut deployment, &old_pod);

    let error = deployment.assert_refuses(&under_test(), FORWARD, STILL_RUNNING);
    assert_contains(&error, "strategy: Recreate");
    let data_dir = deployment.server.data_dir().display().to_string();
    let import = ringkeeper(&["import", &data_dir], Some(&deployment.server.config_path()));
    assert_failed(&import, STILL_RUNNING);

    write(&mut deployment, &old_pod);
    old_pod.terminate();
    deployment.serve(&under_test(), FORWARD);
}

/// Imports while ZooKeeper has its log open, and lets ZooKeeper append to that file.
fn append_after_an_import() -> Deployment {
    let (mut deployment, mut old_pod) = with_old_pod();
    write(&mut deployment, &old_pod);
    let data_dir = deployment.server.data_dir().display().to_string();
    let arguments = ["import", "--allow-incomplete", &data_dir];
    ringkeeper(&arguments, Some(&deployment.server.config_path())).expect_success("import");
    write(&mut deployment, &old_pod);
    old_pod.terminate();
    deployment
}

#[test]
#[ignore = "needs other programs"]
fn a_write_into_the_imported_log_file_is_noticed_at_the_next_start() {
    let mut deployment = append_after_an_import();
    deployment.assert_refuses(&under_test(), None, CONFLICT);
    deployment.serve(&under_test(), FORWARD);
}

#[test]
#[ignore = "needs other programs"]
fn that_write_is_also_noticed_with_the_record_of_version_0_4_0() {
    let downgrade_record = |deployment: &Deployment| {
        let record = fs::read_to_string(deployment.record()).expect("the import has written it");
        let names: Vec<&str> = record.lines().filter(|line| line.starts_with("log.")).collect();
        fs::write(deployment.record(), names.join("\n")).expect("the test owns the directory");
    };
    let mut deployment = append_after_an_import();
    downgrade_record(&deployment);
    deployment.serve(&under_test(), FORWARD);

    downgrade_record(&deployment);
    deployment.serve(&under_test(), None);
    assert_contains(&fs::read_to_string(deployment.record()).expect("it exists"), "end log.");
}

#[test]
#[ignore = "needs other programs"]
fn a_server_that_has_acknowledged_nothing_stops_and_imports_again() {
    let (mut deployment, mut old_pod) = with_old_pod();
    start(&mut deployment, FORWARD);
    write(&mut deployment, &old_pod);
    assert_stops_by_itself(&mut deployment.server);

    old_pod.terminate();
    deployment.serve(&under_test(), FORWARD);
    assert_eq!(deployment.count("ringkeeper."), 0, "the unused import is not kept");
}

#[test]
#[ignore = "needs other programs"]
fn a_server_with_writes_of_its_own_stops_until_an_operator_decides() {
    let (mut deployment, mut old_pod) = with_old_pod();
    start(&mut deployment, BACK);
    let created = Session::open(deployment.server.address()).create("/ours", b"", PERSISTENT);
    created.expect("the server serves");
    // A cleanup job removes the record.
    fs::remove_file(deployment.record()).expect("the import has written it");
    write(&mut deployment, &old_pod);
    assert_stops_by_itself(&mut deployment.server);
    old_pod.terminate();
    deployment.assert_refuses(&under_test(), FORWARD, CONFLICT);

    // The operator keeps our side. ZooKeeper's stays on the disk through later exports.
    let their_files = deployment.zookeeper_files();
    fs::remove_file(deployment.record()).expect("the server has restored it");
    deployment.serve(&under_test(), BACK);
    deployment.serve(&under_test(), BACK);
    let aside = deployment.log.path().join("version-2/zookeeper.aside-1");
    let (_, newest) = codec::java_dir::files(&aside, "log").unwrap().pop().unwrap();
    assert!(their_files.last() == fs::read(newest).ok().as_ref());
}

/// The unused import is then the only copy of the data.
#[test]
#[ignore = "needs other programs"]
fn a_zookeeper_that_has_lost_its_files_does_not_replace_the_import() {
    let mut deployment = Deployment::new();
    deployment.serve(&Kind::ZooKeeper395, None);
    deployment.serve(&Kind::ZooKeeper395, None);
    start(&mut deployment, FORWARD);
    deployment.server.terminate();

    fs::remove_file(deployment.guard()).expect("the server has created it");
    for (dir, kind) in [
        (&*deployment.server.data_dir(), "snapshot"),
        (deployment.log.path(), "log"),
    ] {
        for (_, path) in codec::java_dir::files(&dir.join("version-2"), kind).unwrap() {
            fs::remove_file(path).expect("the test owns the directory");
        }
    }
    // Its first log file has a recorded name.
    deployment.written = 0;
    deployment.serve(&Kind::ZooKeeper395, None);
    deployment.assert_refuses(&under_test(), FORWARD, CONFLICT);

    // It passes the zxid of the import.
    for _ in 0..3 {
        deployment.serve(&Kind::ZooKeeper395, None);
    }
    deployment.assert_refuses(&under_test(), FORWARD, CONFLICT);
}

#[test]
#[ignore = "needs other programs"]
fn a_zookeeper_that_ran_during_an_export_does_not_continue_it() {
    let (mut deployment, mut old_pod) = with_old_pod();
    deployment.serve(&under_test(), BACK);
    write(&mut deployment, &old_pod);
    old_pod.terminate();

    deployment.assert_refuses(&under_test(), FORWARD, CONFLICT);
}
