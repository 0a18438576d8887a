//! A migration on a volume that has little room, and the files that exports leave.

use std::fs;

use proto::record::NO_WATCH;
use support::client::Session;
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;

use super::{BACK, Deployment, GUARD};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// Regression: the server could neither start nor export, and its guard kept ZooKeeper from starting.
#[test]
#[ignore = "needs other programs, and a mount"]
fn zookeeper_returns_after_a_first_start_without_room_for_the_log() {
    let mut server = Server::start(&Kind::ZooKeeper395, Settings::new().disk_mib(16).logged());
    let created = Session::open(server.address()).create("/kept", b"", PERSISTENT);
    created.expect("ZooKeeper serves");
    server.terminate();

    server.set_kind(&under_test());
    server.change_settings(|settings| settings.environment("RINGKEEPER_MIGRATE", "from-zookeeper"));
    for _ in 0..2 {
        server.try_restart().expect_err("a log segment does not fit");
        let version_dir = server.data_dir_from_here().join("version-2");
        assert!(!version_dir.join(GUARD).exists(), "{}", server.log());
        assert!(!version_dir.join("ringkeeper").exists(), "{}", server.log());
    }

    server.set_kind(&Kind::ZooKeeper395);
    server.restart();
    let found = Session::open(server.address()).exists("/kept", NO_WATCH);
    found.expect("ZooKeeper has its data");
}

#[test]
fn an_import_that_has_never_been_started_is_exported_without_creating_a_log() {
    let mut deployment = Deployment::new();
    deployment.serve(&under_test(), BACK);
    let source = deployment.server.data_dir().display().to_string();
    let target = tempfile::tempdir().unwrap();
    let zoo_cfg = target.path().join("zoo.cfg");
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=1\n", target.path().display())).unwrap();
    ringkeeper(&["import", &source], Some(&zoo_cfg)).expect_success("import");

    let export = ["export", &zoo_cfg.display().to_string()];
    ringkeeper(&export, Some(&target.path().join("back"))).expect_success("export");
    assert!(!target.path().join("version-2/ringkeeper/log").exists());
}

/// Regression: every stop left another full copy.
#[test]
fn an_export_replaces_the_previous_one_unless_the_data_no_longer_continues_that() {
    let ours = &under_test();
    let mut deployment = Deployment::new();
    for _ in 0..3 {
        deployment.serve(ours, BACK);
    }
    assert_eq!(deployment.count("zookeeper.aside"), 0);

    // After the loss of the log, only the export has the writes.
    fs::remove_dir_all(deployment.log.path().join("version-2/ringkeeper/log")).unwrap();
    ringkeeper(&["repair", "--accept-loss"], Some(&deployment.server.config_path())).expect_success("repair");
    deployment.written = 0;
    for _ in 0..2 {
        deployment.serve(ours, BACK);
        assert_eq!(deployment.count("zookeeper.aside"), 1);
    }
}
