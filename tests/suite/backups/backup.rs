//! Backups of a running server: taking, continuing and verifying them, and restoring any of their states, also with
//! ZooKeeper.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use support::client::Session;
use support::command::{Finished, without_host_env};
use support::ensemble::dump::Dump;
use support::ensemble::{self, Ensemble};
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;

use tempfile::TempDir;

use crate::command_line::commands::{binary, ringkeeper};
use crate::durability::saved::{fill, long_session};
use crate::under_test;

const EXTENDED_TYPES: &str = "zookeeper.extendedTypesEnabled";
/// Longer than any test. The expiry of an abandoned session would change the zxid and the tree that a test compares.
const SESSION_TIMEOUT_MS: i32 = 3_600_000;

pub fn start(kind: &Kind) -> (Server, SocketAddr) {
    let admin = free_address();
    let settings = Settings::new().property("zookeeper.admin.serverAddress", admin.ip());
    let settings = settings
        .line("admin.enableServer", true)
        .line("admin.serverPort", admin.port());
    let settings = settings
        .line("minSessionTimeout", SESSION_TIMEOUT_MS)
        .line("maxSessionTimeout", SESSION_TIMEOUT_MS);
    (Server::start(kind, settings.property(EXTENDED_TYPES, true)), admin)
}

fn dump(server: &Server) -> Dump {
    Dump::of(&mut Session::open(server.address())).expect("the tree is readable")
}

pub fn backup(admin: SocketAddr, dir: &Path) -> Finished {
    ringkeeper(&["backup", "--server", &admin.to_string()], Some(dir))
}

pub fn zxid(server: &Server) -> String {
    let report = support::four_letter::ask(server.address(), "srvr").expect("it serves");
    let zxid = report
        .lines()
        .find_map(|line| line.strip_prefix("Zxid: "))
        .expect("it has one");
    zxid.to_owned()
}

/// Returns every file and directory under `dir`, sorted.
pub fn paths_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mut paths: Vec<PathBuf> = entries
        .flat_map(|path| [paths_below(&path), vec![path]].concat())
        .collect();
    paths.sort();
    paths
}

/// Runs `restore` into a new directory. `lines` are added to the configuration.
pub fn restore_elsewhere(backups: &Path, at: &str, lines: &str) -> Finished {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let data = folder.path().join("data");
    let zoo_cfg = folder.path().join("zoo.cfg");
    fs::create_dir(&data).expect("it is ours");
    fs::write(data.join("myid"), "1").expect("it is ours");
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=1\n{lines}", data.display())).expect("it is ours");
    ringkeeper(&["restore", "--at", at, &backups.display().to_string()], Some(&zoo_cfg))
}

/// Runs a `cli` command on a backup.
pub fn cli_on_backup(backups: &Path, words: &str) -> Finished {
    let dir = backups.display().to_string();
    ringkeeper(
        &["cli", "--backup", &dir]
            .into_iter()
            .chain(words.split(' '))
            .collect::<Vec<_>>(),
        None,
    )
}

/// Deletes the server's data, restores the backup's state at `at`, and returns the resulting tree.
pub fn restore(server: &mut Server, backups: &Path, at: &str) -> Dump {
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("it is ours");
    let define = format!("-D{EXTENDED_TYPES}=true");
    let backups = backups.display().to_string();
    ringkeeper(&["restore", &define, "--at", at, &backups], Some(&server.config_path())).expect_success("restore");
    server.restart();
    dump(server)
}

#[test]
fn each_state_of_a_backup_can_be_restored() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    fill(&mut session);
    let first = backup(admin, &backups).expect_success("a backup");
    assert!(first.stdout.contains("snapshot   zxid"), "{}", first.stdout);
    session.create("/later", b"1", 0).expect("it serves");
    let before = dump(&server);
    let at = zxid(&server);
    session.set("/later", b"2", 0).expect("it serves");
    let second = backup(admin, &backups).expect_success("a backup");
    assert!(
        !second.stdout.contains("snapshot") && second.stderr.is_empty(),
        "{}{}",
        second.stdout,
        second.stderr
    );
    let newest = dump(&server);
    let look = |words: &str| cli_on_backup(&backups, words);
    assert_eq!(look("get /later").stdout, "2\n");
    assert_eq!(look(&format!("get /later @{at}")).stdout, "1\n");
    assert_eq!(look(&format!("diff / @{at} @newest")).stdout, "~ /later  data\n");
    assert!(
        look("set /later 3").stderr.contains("read-only"),
        "{}",
        look("set /later 3").stderr
    );
    let proof = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
    assert!(proof.stdout.contains("digests, all match"), "{}", proof.stdout);

    assert_eq!(restore(&mut server, &backups, &at).difference(&before), None);
    Session::open(server.address())
        .create("/another-history", b"", 0)
        .expect("the restored server accepts writes");
    assert!(
        zxid(&server).len() > at.len(),
        "a zxid that a client may have seen must not be reused"
    );
    let other = dump(&server);
    let third = backup(admin, &backups).expect_success("a backup");
    assert!(third.stderr.contains("a new timeline begins"), "{}", third.stderr);
    assert_eq!(restore(&mut server, &backups, "newest").difference(&other), None);
    let last = newest.difference(&restore(&mut server, &backups, &reached_zxid(&second)));
    assert_eq!(last, None, "the previous timeline must still be restorable");
}

/// Returns the zxid that the command reports having reached.
fn reached_zxid(finished: &Finished) -> String {
    let last = finished
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("reached    zxid "));
    last.expect("the output has the zxid").to_owned()
}

/// A `backup --follow` process, which is killed on drop.
pub struct Following(Child);

impl Following {
    pub fn start(servers: impl ToString, dir: &Path) -> Following {
        let mut command = Command::new(binary());
        command
            .args(["backup", "--follow", "--server", &servers.to_string()])
            .arg(dir);
        Following(
            without_host_env(&mut command)
                .stderr(Stdio::null())
                .spawn()
                .expect("it is there"),
        )
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("it is ours");
    }
}

/// The source member and the backup process are both killed, but the backup still has a single timeline.
#[test]
fn an_ensemble_is_restored_member_by_member() {
    let kinds = [under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(
        &kinds,
        ensemble::Settings::new().admin_port().property(EXTENDED_TYPES, true),
    );
    let backups = TempDir::new().expect("a temporary directory can be made");
    let operators = ensemble.admin_address(0);
    let following = Following::start(operators, backups.path());
    // A state from before the first snapshot could not be restored.
    until("the backup has a snapshot", || {
        cli_on_backup(backups.path(), "ls /").status.success()
    });
    // A timeline that ends at zxid 0 is not continued, so the backup needs a transaction before its source is killed.
    let mut session = long_session(ensemble.address(1));
    session.create("/first", b"", 0).expect("it serves");
    until("the backup has a transaction", || {
        cli_on_backup(backups.path(), "ls /first").status.success()
    });
    fill(&mut session);
    drop(session);
    ensemble.kill(0);
    ensemble.wait_for_leader();
    ensemble
        .session(1)
        .create("/without-the-first", b"", 0)
        .expect("two are a quorum");
    ensemble.restart(0);
    ensemble.wait_until_all_serve();
    let before = ensemble.check_equal();
    let at = zxid(ensemble.member(0));
    drop(following);
    let following = Following::start(operators, backups.path());
    ensemble.session(2).create("/later", b"", 0).expect("it serves");
    ensemble.check_equal();
    until("the backup has everything", || {
        // The zxid is read each time, because it advances whenever one of the abandoned sessions expires.
        let last = zxid(ensemble.member(0));
        let proof = ringkeeper(&["verify"], Some(backups.path()));
        assert!(proof.stdout.matches("timeline ").count() < 2, "{}", proof.stdout);
        proof.status.success() && proof.stdout.contains(&format!(" to {last}\n"))
    });

    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
    for index in 0..ensemble.size() {
        let member = ensemble.member(index);
        fs::remove_dir_all(member.data_dir().join("version-2")).expect("it is ours");
        let define = format!("-D{EXTENDED_TYPES}=true");
        let dir = backups.path().display().to_string();
        let words = ["restore", &define, "--at", &at, &dir];
        ringkeeper(&words, Some(&member.config_path())).expect_success("restore");
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    // Before its first write, the restored ensemble's zxid is below the backup's. This used to make `backup` reject the
    // ensemble.
    drop(following);
    let continued = backup(operators, backups.path()).expect_success("a backup of the restored ensemble");
    assert!(!continued.stderr.contains("shares no node"), "{}", continued.stderr);
    assert_eq!(reached_zxid(&continued), at);
    assert_eq!(ensemble.check_equal().difference(&before), None);
    ensemble
        .session(0)
        .create("/later", b"", 0)
        .expect("the restored ensemble accepts writes");
}

/// ZooKeeper can use a timeline as its data directory, and its own snapshots can be backed up.
#[test]
fn zookeeper_can_be_backed_up_and_can_start_from_a_backup() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    fill(&mut long_session(server.address()));
    backup(admin, &backups).expect_success("a backup");
    Session::open(server.address())
        .create("/later", b"", 0)
        .expect("it serves");
    backup(admin, &backups).expect_success("a backup");
    let before = dump(&server);
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("it is ours");
    let timeline = fs::read_dir(&backups)
        .expect("there")
        .flatten()
        .find(|entry| entry.path().is_dir())
        .expect("one");
    fs::rename(timeline.path().join("version-2"), server.data_dir().join("version-2")).expect("on one file system");
    server.set_kind(&Kind::ZooKeeper395);
    server.restart();
    assert_eq!(dump(&server).difference(&before), None);

    let java = server.directory().join("java");
    let copied = backup(admin, &java).expect_success("a backup of ZooKeeper's");
    assert!(copied.stdout.contains("snapshot"), "{}", copied.stdout);
    ringkeeper(&["verify"], Some(&java)).expect_success("verify");
    server.kill();
    server.set_kind(&under_test());
    assert_eq!(restore(&mut server, &java, "newest").difference(&before), None);
}

#[test]
fn a_backup_requires_all_permissions_on_the_root() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let body = support::wire::Writer::new()
        .string("/")
        .int(1)
        .int(31)
        .string("digest")
        .string("user:tpUq/4Pn5A64fVZyQ0gOJ8ZWqkY=");
    Session::open(server.address())
        .call(support::wire::opcode::SET_ACL, &body.int(-1).done())
        .expect("it is open");
    let refused = backup(admin, &backups);
    assert!(
        !refused.status.success() && refused.stderr.contains("--auth digest:"),
        "{}",
        refused.stderr
    );
    let address = admin.to_string();
    for (auth, is_right) in [("digest:user:wrong", false), ("digest:user:password", true)] {
        let done = ringkeeper(&["backup", "--auth", auth, "--server", &address], Some(&backups));
        assert_eq!(done.status.success(), is_right, "{auth}: {}", done.stderr);
        let file = server.directory().join("backup.auth");
        fs::write(&file, format!("{auth}\n")).expect("it is ours");
        let done = ringkeeper(
            &[
                "backup",
                "--auth-file",
                &file.display().to_string(),
                "--server",
                &address,
            ],
            Some(&backups),
        );
        assert_eq!(done.status.success(), is_right, "{auth} in a file: {}", done.stderr);
    }
}

/// Returns a time that differs from that of every transaction before and after the call.
fn now() -> String {
    thread::sleep(Duration::from_millis(2));
    let now = Timestamp::now().to_string();
    thread::sleep(Duration::from_millis(2));
    now
}

/// Times in a gap or after the end used to return the last state before them, without a warning.
#[test]
fn a_time_that_the_backup_does_not_cover_is_refused() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    session.create("/a", b"1", 0).expect("it serves");
    backup(admin, &backups).expect_success("a backup");
    let idle = now();
    let last = reached_zxid(&backup(admin, &backups).expect_success("a backup"));
    assert_eq!(
        cli_on_backup(&backups, &format!("get /a @{idle}")).stdout,
        "1\n",
        "the server confirmed that nothing happened"
    );
    session.set("/a", b"2", -1).expect("it serves");
    let missed = now();
    let check_refused = |reason: &str| {
        for refused in [
            cli_on_backup(&backups, &format!("get /a @{missed}")),
            restore_elsewhere(&backups, &missed, ""),
        ] {
            let is_explained = refused.stderr.contains(reason) && refused.stderr.contains(&format!("--at {last} "));
            assert!(
                !refused.status.success() && is_explained,
                "{}{}",
                refused.stdout,
                refused.stderr
            );
        }
    };
    check_refused("after the end of the backup");

    restore(&mut server, &backups, "newest");
    backup(admin, &backups).expect_success("a backup");
    check_refused("in a gap");
    assert_eq!(cli_on_backup(&backups, &format!("get /a @{idle}")).stdout, "1\n");
    let between = restore_elsewhere(&backups, "0xffff", "");
    assert!(
        !between.status.success() && between.stderr.contains("in a gap"),
        "{}",
        between.stderr
    );
}

/// Each member used to compute the age from the start of its own restore, and so got a different state.
#[test]
fn an_age_is_refused_for_a_member_and_translated_to_a_zxid() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    long_session(server.address()).create("/a", b"", 0).expect("it serves");
    let _following = Following::start(admin, &backups);
    until("the backup covers two seconds ago", || {
        restore_elsewhere(&backups, "2s", "").status.success()
    });
    let members: String = (1..=3)
        .map(|id| format!("server.{id}=127.0.0.1:{id}1:{id}2\n"))
        .collect();
    let members = format!("initLimit=5\nsyncLimit=2\n{members}");
    until("the zxid is named", || {
        let refused = restore_elsewhere(&backups, "2s", &members);
        assert!(!refused.status.success(), "{}", refused.stdout);
        refused.stderr.contains("restore every member with --at 0x")
    });
    restore_elsewhere(&backups, &zxid(&server), &members).expect_success("restore");
}

fn assert_private(backups: &Path) {
    for path in paths_below(backups) {
        let mode = fs::metadata(&path).expect("it was listed").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    }
}

/// Files used to have mode 0644, although they hold the values of protected znodes.
#[test]
fn a_backup_is_private_whatever_the_umask() {
    let (server, admin) = start(&under_test());
    Session::open(server.address()).create("/a", b"", 0).expect("it serves");
    let parent = server.directory().join("parent");
    let mut command = Command::new("sh");
    command
        .args(["-c", "umask 0; exec \"$@\"", "-"])
        .arg(binary())
        .args(["backup", "--server", &admin.to_string()]);
    support::command::run(command.arg(parent.join("backups")), Duration::from_secs(60)).expect_success("a backup");
    assert_private(&parent);
}

/// Unpacks `backup` and `data`: a backup without a manifest that an early build wrote, and its server's directory.
/// It has snapshots at 0x19, 0x70 and 0xba, and logs from 0x19, 0x5b and 0xaf to 0x105.
pub fn unpack_saved_backup(dir: &Path) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/backups/381aade.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"])
        .arg(archive)
        .arg("-C")
        .arg(dir);
    assert!(tar.status().expect("tar is installed").success());
    dir.join("backup")
}

#[test]
fn a_backup_without_a_manifest_is_verified_restored_and_continued() {
    let admin = free_address();
    let mut server = Server::prepare(&under_test(), Settings::new().admin_port(admin));
    let backups = unpack_saved_backup(server.directory());
    let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
    assert!(verified.stdout.contains("zxid 0x19 to 0x105\n"), "{}", verified.stdout);
    assert!(
        restore_elsewhere(&backups, "newest", "")
            .expect_success("restore")
            .stdout
            .contains("nodes      245\n")
    );
    assert_eq!(cli_on_backup(&backups, "get /step @0x19").stdout, "one\n");
    assert_eq!(
        cli_on_backup(&backups, "get /step @2026-12-25T20:49:58Z").stdout,
        "two\n"
    );

    server.restart();
    long_session(server.address())
        .set("/step", b"four", -1)
        .expect("it serves");
    // The saved snapshots keep their dates, so the default interval would make a new one due.
    let words = ["backup", "--snapshot-every", "1000y", "--server", &admin.to_string()];
    let continued = ringkeeper(&words, Some(&backups)).expect_success("a backup");
    assert!(
        !continued.stdout.contains("snapshot") && continued.stderr.is_empty(),
        "{}",
        continued.stderr
    );
    let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
    assert!(
        verified.stdout.contains("zxid 0x19 to 0x107\n") && verified.stderr.is_empty(),
        "{}",
        verified.stderr
    );
    assert_private(&backups);
    let before = dump(&server);
    assert_eq!(restore(&mut server, &backups, "newest").difference(&before), None);
}

/// The first transactions used to be treated as a gap, because an empty log has nothing to compare with the server's.
#[test]
fn a_backup_of_an_empty_server_is_continued() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    assert_eq!(reached_zxid(&backup(admin, &backups).expect_success("a backup")), "0x0");
    Session::open(server.address())
        .create("/a", b"1", 0)
        .expect("it serves");
    assert_eq!(backup(admin, &backups).expect_success("a backup").stderr, "");
    assert_eq!(cli_on_backup(&backups, "get /a").stdout, "1\n");
}
