//! Commands that root runs on the data of a server that has its own user, as with `sudo ringkeeper restore`.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::ensemble::{self, Ensemble};
use support::needs;
use support::sandbox::{IoUring, Sandbox};
use support::server::{Kind, Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::commands::{binary, damage_log};
use crate::command_line::exit_code;

const LIMIT: Duration = Duration::from_secs(120);

/// Returns the settings of a server that runs as an unprivileged user.
fn settings() -> Settings {
    Settings::new()
        .property(support::driver::SETTING, "auto")
        .sandbox(Sandbox::new(IoUring::NotPermitted))
}

/// Runs the binary as root. In `words`, `CFG` is the server's zoo.cfg.
fn sudo(server: &Server, words: &str) -> Finished {
    let words = words.replace("CFG", &server.config_path().to_string_lossy());
    run(Command::new(binary()).args(words.split(' ')), LIMIT)
}

/// Runs the binary as root, and checks that nothing in the server's directory belongs to root afterwards.
#[track_caller]
fn assert_keeps_the_owner(server: &Server, words: &str) {
    sudo(server, words).expect_success(words);
    let mut command = Command::new("find");
    command.arg(server.data_dir()).args(["-user", "root"]);
    let found = run(&mut command, LIMIT);
    assert_eq!(found.expect_success("find").stdout, "", "after {words}");
}

/// Returns a directory that only root can enter.
fn private_dir() -> TempDir {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    run(Command::new("chmod").arg("700").arg(folder.path()), LIMIT).expect_success("chmod");
    folder
}

fn remove(dir: &Path) {
    fs::remove_dir_all(dir).expect("the test owns the directory");
}

/// Replaces the server's `version-2` with one that belongs to root. Checks that the command line `restore` is refused
/// with the advice to run chown, and that the same command keeps the owner once the advice has been followed.
fn restore_into_a_directory_of_root(server: &Server, restore: &str) {
    let version_dir = server.data_dir().join("version-2");
    let uid = version_dir.metadata().expect("it exists").uid();
    remove(&version_dir);

    // `install -d -o USER` gives only the last directory of a path to that user. So `ringkeeper` belongs to the
    // server's user, and its new parent `version-2` belongs to root.
    let mut install = Command::new("install");
    install
        .args(["-d", "-o", &uid.to_string()])
        .arg(version_dir.join("ringkeeper"));
    run(&mut install, LIMIT).expect_success("install");

    let advice = format!("sudo chown {uid} {}\n", version_dir.display());
    assert_exit(&sudo(server, restore), exit_code::DATA_DIRECTORY, &advice);

    // Without that directory, only the owner of dataDir reveals the server's user.
    remove(&version_dir.join("ringkeeper"));
    assert_exit(&sudo(server, restore), exit_code::DATA_DIRECTORY, &advice);

    chown(&version_dir, Some(uid), None).expect("the tests run as root");
    assert_keeps_the_owner(server, restore);
}

#[test]
#[ignore = "needs root"]
fn files_written_by_root_belong_to_the_owner_of_the_data() {
    let admin = free_address();
    let folder = private_dir();
    let mut server = Server::start(&Kind::Ringkeeper(binary()), settings().admin_port(admin));
    let private = folder.path().display();
    let version_dir = server.data_dir().join("version-2");
    let mut session = Session::open(server.address());
    for number in 0..100 {
        session
            .create(&format!("/{number}"), b"value", PERSISTENT)
            .expect("the server serves");
    }
    sudo(&server, &format!("backup --server {admin} {private}/backup")).expect_success("backup");
    server.kill();

    damage_log(&server);
    assert_keeps_the_owner(&server, "repair CFG");
    assert_keeps_the_owner(&server, "detach CFG");
    assert_keeps_the_owner(&server, &format!("export CFG {private}/export"));
    remove(&version_dir);
    assert_keeps_the_owner(&server, &format!("import --allow-incomplete {private}/export CFG"));

    let restore = format!("restore {private}/backup CFG");
    restore_into_a_directory_of_root(&server, &restore);
    server.restart();
    assert!(Session::open(server.address()).exists("/99", NO_WATCH).is_ok());

    // No existing directory reveals the user of a new server, so `restore` only advises a chown.
    let zoo_cfg = folder.path().join("zoo.cfg");
    let text = format!("dataDir={private}/new\nclientPort={}\n", free_address().port());
    fs::write(&zoo_cfg, text).unwrap();

    let restored = sudo(&server, &format!("restore {private}/backup {private}/zoo.cfg")).expect_success("restore");
    assert_contains(&restored.stderr, &format!("sudo chown -R USER {private}/new\n"));
}

#[test]
#[ignore = "needs root"]
fn recover_keeps_the_owner_and_a_server_that_runs_as_root_warns() {
    needs::root();
    let settings = ensemble::Settings::new();
    let mut ensemble = Ensemble::start(&vec![Kind::Ringkeeper(binary()); 3], settings);

    // `recover` needs a member with data. Opening a session is a write, so it provides some.
    let _session = ensemble.session(0);

    // A member can reply before its own log has the write, so the members are stopped cleanly.
    for index in 0..3 {
        ensemble.terminate(index);
    }

    // The user id 65534 is that of `nobody`.
    let mut command = Command::new("chown");
    command.args(["-R", "65534"]).arg(ensemble.member(0).directory());
    run(&mut command, LIMIT).expect_success("chown");
    assert_keeps_the_owner(ensemble.member(0), "recover --yes CFG");

    ensemble.spawn(0);
    let version_dir = ensemble.member(0).data_dir().join("version-2");
    let advice = format!("sudo chown -R 65534 {}", version_dir.display());
    ensemble.member(0).wait_for_log(&advice);
}

#[test]
#[ignore = "needs root"]
fn root_can_work_on_a_copy_that_its_owner_cannot_reach() {
    let mut server = Server::start(&Kind::Ringkeeper(binary()), settings());
    let folder = private_dir();
    server.terminate();

    let copy = folder.path().join("copy");
    let zoo_cfg = folder.path().join("zoo.cfg");
    run(Command::new("cp").arg("-a").arg(server.data_dir()).arg(&copy), LIMIT).expect_success("cp");
    let text = format!("dataDir={}\nclientPort={}\n", copy.display(), free_address().port());
    fs::write(&zoo_cfg, text).expect("the test owns the directory");

    let detached = sudo(&server, &format!("detach {}", zoo_cfg.display())).expect_success("detach");
    assert_contains(&detached.stderr, "new files will belong to root");
}
