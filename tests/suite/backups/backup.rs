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
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use tempfile::TempDir;

use super::gaps::backup_with_gap;
use crate::command_line::assertions::{assert_contains, assert_failed, assert_lacks};
use crate::command_line::commands::{binary, ringkeeper};
use crate::durability::saved::{fill, long_session};
use crate::under_test;

const EXTENDED_TYPES: &str = "zookeeper.extendedTypesEnabled";
/// Longer than any test. The expiry of an abandoned session would change the zxid and the tree that a test compares.
const SESSION_TIMEOUT_MS: i32 = 3_600_000;

/// Starts a server with extended node types and sessions that never expire. Returns the server and its admin address.
pub(crate) fn start(kind: &Kind) -> (Server, SocketAddr) {
    let admin = free_address();
    let settings = Settings::new()
        .property("zookeeper.admin.serverAddress", admin.ip())
        .line("admin.enableServer", true)
        .line("admin.serverPort", admin.port())
        .line("minSessionTimeout", SESSION_TIMEOUT_MS)
        .line("maxSessionTimeout", SESSION_TIMEOUT_MS)
        .property(EXTENDED_TYPES, true);
    (Server::start(kind, settings), admin)
}

fn dump(server: &Server) -> Dump {
    Dump::of(&mut Session::open(server.address())).expect("the tree is readable")
}

/// Runs `backup` once, from the server with the admin address `admin` into `dir`.
pub(crate) fn backup(admin: SocketAddr, dir: &Path) -> Finished {
    ringkeeper(&["backup", "--server", &admin.to_string()], Some(dir))
}

/// Returns the server's last zxid as `srvr` prints it, which is in hexadecimal with `0x`.
pub(crate) fn zxid(server: &Server) -> String {
    let report = support::four_letter::ask(server.address(), "srvr").expect("the server serves");
    let zxid = report
        .lines()
        .find_map(|line| line.strip_prefix("Zxid: "))
        .expect("the report has a zxid");
    zxid.to_owned()
}

/// Returns every file and directory under `dir`, sorted.
pub(crate) fn paths_below(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    let mut paths = Vec::new();
    for entry in entries.flatten() {
        let path = entry.path();
        paths.extend(paths_below(&path));
        paths.push(path);
    }
    paths.sort();
    paths
}

/// Restores the state at `at` into a new directory. `config_lines` are added to the zoo.cfg for that directory.
pub(crate) fn restore_elsewhere(backups: &Path, at: &str, config_lines: &str) -> Finished {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let data = folder.path().join("data");
    let zoo_cfg = folder.path().join("zoo.cfg");
    fs::create_dir(&data).expect("the test owns the directory");
    fs::write(data.join("myid"), "1").expect("the test owns the directory");
    fs::write(
        &zoo_cfg,
        format!("dataDir={}\nclientPort=1\n{config_lines}", data.display()),
    )
    .expect("the test owns the directory");
    ringkeeper(&["restore", "--at", at, &backups.display().to_string()], Some(&zoo_cfg))
}

/// Runs a `cli` command on a backup.
pub(crate) fn cli_on_backup(backups: &Path, words: &str) -> Finished {
    let dir = backups.display().to_string();
    let mut arguments = vec!["cli", "--backup", &dir];
    arguments.extend(words.split(' '));
    ringkeeper(&arguments, None)
}

/// Deletes the server's data, restores the backup's state at `at`, and returns the resulting tree.
pub(crate) fn restore(server: &mut Server, backups: &Path, at: &str) -> Dump {
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("the test owns the directory");
    let define = format!("-D{EXTENDED_TYPES}=true");
    let backups = backups.display().to_string();
    ringkeeper(&["restore", &define, "--at", at, &backups], Some(&server.config_path())).expect_success("restore");
    let repair = ringkeeper(&["repair", &define], Some(&server.config_path()));
    assert_contains(&repair.stderr, "the server can be started");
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
    assert_contains(&first.stdout, "snapshot   zxid");

    // The second backup fetches only the log.
    session.create("/later", b"1", PERSISTENT).expect("the server serves");
    let before = dump(&server);
    let at = zxid(&server);
    session.set("/later", b"2", 0).expect("the server serves");

    let second = backup(admin, &backups).expect_success("a backup");
    assert_lacks(&second.stdout, "snapshot");
    assert_eq!(second.stderr, "");
    let newest = dump(&server);

    assert_both_states_are_read_only(&backups, &at);
    let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
    assert_contains(&verified.stdout, "digests, all match");

    // A restore of the earlier state starts another history.
    assert_eq!(restore(&mut server, &backups, &at).difference(&before), None);
    Session::open(server.address())
        .create("/another-history", b"", PERSISTENT)
        .expect("the restored server accepts writes");
    // The restored server continues in a later epoch, so its zxid has more digits.
    assert!(
        zxid(&server).len() > at.len(),
        "a zxid that a client may have seen must not be reused"
    );

    let new_history = dump(&server);
    backup_with_gap(admin, &backups);
    assert_eq!(restore(&mut server, &backups, "newest").difference(&new_history), None);

    let old_history = restore(&mut server, &backups, &reached_zxid(&second));
    assert_eq!(
        newest.difference(&old_history),
        None,
        "the previous timeline must still be restorable"
    );
}

/// Checks that `cli` reads `/later` as 1 at the zxid `at` and as 2 in the newest state, and that it refuses a write.
fn assert_both_states_are_read_only(backups: &Path, at: &str) {
    let cli = |words: &str| cli_on_backup(backups, words);
    assert_eq!(cli("get /later").stdout, "2\n");
    assert_eq!(cli(&format!("get /later @{at}")).stdout, "1\n");
    assert_eq!(cli(&format!("diff / @{at} @newest")).stdout, "~ /later  data\n");
    assert_contains(&cli("set /later 3").stderr, "read-only");
}

/// Returns the zxid that the command reports having reached.
fn reached_zxid(finished: &Finished) -> String {
    finished
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("reached    zxid "))
        .expect("the output has the zxid")
        .to_owned()
}

/// A `backup --follow` process, which is killed on drop.
pub(crate) struct Following {
    process: Child,
}

impl Following {
    /// Starts to follow `servers`, a comma-separated list of admin addresses, into `dir`.
    pub(crate) fn start(servers: impl ToString, dir: &Path) -> Following {
        let mut command = Command::new(binary());
        command
            .args(["backup", "--follow", "--server", &servers.to_string()])
            .arg(dir)
            .stderr(Stdio::null());
        let process = without_host_env(&mut command).spawn().expect("the binary runs");
        Following { process }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.process.kill().expect("the process is our child");
        self.process.wait().expect("the process is our child");
    }
}

/// The source member and the backup process are both killed, but the backup still has a single timeline.
#[test]
fn an_ensemble_is_restored_member_by_member() {
    let kinds = [under_test(), under_test(), under_test()];
    let settings = ensemble::Settings::new().admin_port().property(EXTENDED_TYPES, true);
    let mut ensemble = Ensemble::start(&kinds, settings);
    let backups = TempDir::new().expect("a temporary directory can be made");
    let admin = ensemble.admin_address(0);
    let following = Following::start(admin, backups.path());

    let mut session = open_session_and_wait_for_backup(&ensemble, backups.path());
    fill(&mut session);
    drop(session);

    // Kill the source member, and then the backup process.
    ensemble.kill(0);
    ensemble.wait_for_leader();
    ensemble
        .session(1)
        .create("/without-the-first", b"", PERSISTENT)
        .expect("two are a quorum");
    ensemble.restart(0);
    ensemble.wait_until_all_serve();
    let before = ensemble.check_equal();
    let at = zxid(ensemble.member(0));
    drop(following);

    let following = Following::start(admin, backups.path());
    ensemble
        .session(2)
        .create("/later", b"", PERSISTENT)
        .expect("the server serves");
    ensemble.check_equal();
    until("the backup has everything", || {
        has_caught_up(backups.path(), ensemble.member(0))
    });

    drop(following);
    restore_members(&mut ensemble, backups.path(), &at);
    ensemble.wait_until_all_serve();

    // Before its first write, the restored ensemble's zxid is below the backup's. This used to make `backup` reject the
    // ensemble.
    let continued = backup_with_gap(admin, backups.path());
    assert_lacks(&continued.stderr, "shares no node");
    assert_eq!(reached_zxid(&continued), at);
    assert_eq!(ensemble.check_equal().difference(&before), None);

    ensemble
        .session(0)
        .create("/later", b"", PERSISTENT)
        .expect("the restored ensemble accepts writes");
}

/// Waits until the running backup has a snapshot and a transaction. Returns the session on the second member that has
/// made that transaction.
fn open_session_and_wait_for_backup(ensemble: &Ensemble, backups: &Path) -> Session {
    // A state from before the first snapshot could not be restored.
    until("the backup has a snapshot", || {
        cli_on_backup(backups, "ls /").status.success()
    });

    // A timeline that ends at zxid 0 is not continued, so the backup needs a transaction before its source is killed.
    let mut session = long_session(ensemble.address(1));
    session.create("/first", b"", PERSISTENT).expect("the server serves");
    until("the backup has a transaction", || {
        cli_on_backup(backups, "ls /first").status.success()
    });
    session
}

/// Returns whether the backup has reached the last zxid of `source`. Fails if the backup has started a second timeline.
fn has_caught_up(backups: &Path, source: &Server) -> bool {
    // The zxid is read each time, because it advances whenever one of the abandoned sessions expires.
    let last_zxid = zxid(source);
    let verified = ringkeeper(&["verify"], Some(backups));
    assert!(verified.stdout.matches("timeline ").count() < 2, "{}", verified.stdout);
    verified.status.success() && verified.stdout.contains(&format!(" to {last_zxid}\n"))
}

/// Kills all members, and starts each again with the backup's state at `at` instead of its data.
fn restore_members(ensemble: &mut Ensemble, backups: &Path, at: &str) {
    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }

    let define = format!("-D{EXTENDED_TYPES}=true");
    let backups = backups.display().to_string();
    let words = ["restore", &define, "--at", at, &backups];
    for index in 0..ensemble.size() {
        let member = ensemble.member(index);
        fs::remove_dir_all(member.data_dir().join("version-2")).expect("the test owns the directory");
        ringkeeper(&words, Some(&member.config_path())).expect_success("restore");
        ensemble.spawn(index);
    }
}

/// ZooKeeper can use a timeline as its data directory, and ZooKeeper's own snapshots can be backed up.
#[test]
#[ignore = "needs other programs"]
fn zookeeper_can_be_backed_up_and_can_start_from_a_backup() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    fill(&mut long_session(server.address()));
    backup(admin, &backups).expect_success("a backup");

    Session::open(server.address())
        .create("/later", b"", PERSISTENT)
        .expect("the server serves");
    backup(admin, &backups).expect_success("a backup");
    let before = dump(&server);

    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("the test owns the directory");
    let timeline = fs::read_dir(&backups)
        .expect("the backup exists")
        .flatten()
        .find(|entry| entry.path().is_dir())
        .expect("the backup has a timeline");
    fs::rename(timeline.path().join("version-2"), server.data_dir().join("version-2")).expect("on one file system");
    server.set_kind(&Kind::ZooKeeper395);
    server.restart();
    assert_eq!(dump(&server).difference(&before), None);

    let java = server.directory().join("java");
    let copied = backup(admin, &java).expect_success("a backup of ZooKeeper's");
    assert_contains(&copied.stdout, "snapshot");
    ringkeeper(&["verify"], Some(&java)).expect_success("verify");

    server.kill();
    server.set_kind(&under_test());
    assert_eq!(restore(&mut server, &java, "newest").difference(&before), None);
}

#[test]
fn a_backup_requires_the_permission_to_write_the_configuration_znode() {
    let admin = free_address();
    let super_digest = crate::security::admin_access::SUPER_DIGEST;
    let server = crate::start(Settings::new().admin_port(admin).line("superDigest", super_digest));
    let backups = server.directory().join("backups");
    let acl = "world:anyone:r,digest:user:tpUq/4Pn5A64fVZyQ0gOJ8ZWqkY=:rw";
    let connect = server.connect_string();
    let as_super = ["cli", "--server", &connect, "--auth", "digest:super:secret"];
    ringkeeper(&[&as_super[..], &["setAcl", "/zookeeper/config", acl]].concat(), None).expect_success("setAcl");
    crate::security::admin_access::owner::hide_key(&server);
    assert_failed(&backup(admin, &backups), "--auth digest:");

    let address = admin.to_string();
    let back_up_with =
        |option: &str, value: &str| ringkeeper(&["backup", option, value, "--server", &address], Some(&backups));
    let file = server.directory().join("backup.auth");

    let valid_auth = "digest:user:password";
    for auth in ["digest:user:wrong", valid_auth] {
        let is_accepted = auth == valid_auth;
        let finished = back_up_with("--auth", auth);
        assert_eq!(finished.status.success(), is_accepted, "{auth}: {finished:?}");

        fs::write(&file, format!("{auth}\n")).expect("the test owns the directory");
        let finished = back_up_with("--auth-file", &file.display().to_string());
        assert_eq!(finished.status.success(), is_accepted, "{auth} in a file: {finished:?}");
    }
}

/// Returns the current time, and sleeps before and after reading it, so that no transaction has the same millisecond.
fn time_between_transactions() -> String {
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
    session.create("/a", b"1", PERSISTENT).expect("the server serves");
    backup(admin, &backups).expect_success("a backup");

    let idle = time_between_transactions();
    let last = reached_zxid(&backup(admin, &backups).expect_success("a backup"));
    assert_eq!(
        cli_on_backup(&backups, &format!("get /a @{idle}")).stdout,
        "1\n",
        "the server confirmed that nothing happened"
    );

    // No backup fetches this write.
    session.set("/a", b"2", ANY_VERSION).expect("the server serves");
    let missed = time_between_transactions();
    let check_refused = |reason: &str| {
        let read = cli_on_backup(&backups, &format!("get /a @{missed}"));
        let restored = restore_elsewhere(&backups, &missed, "");
        for refused in [read, restored] {
            assert_failed(&refused, reason);
            assert_contains(&refused.stderr, &format!("--at {last} "));
        }
    };
    check_refused("after the end of the backup");

    // The restore starts a second timeline, so the missed time now lies between two timelines.
    restore(&mut server, &backups, "newest");
    backup_with_gap(admin, &backups);
    check_refused("in a gap");
    assert_eq!(cli_on_backup(&backups, &format!("get /a @{idle}")).stdout, "1\n");

    // This zxid is above the end of the first timeline, and below the start of the second.
    let between = restore_elsewhere(&backups, "0xffff", "");
    assert_failed(&between, "in a gap");
}

/// Each member used to subtract the age, such as `2s`, from the start of its own restore, and so got a different state.
#[test]
fn an_age_is_refused_for_a_member_and_translated_to_a_zxid() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    long_session(server.address())
        .create("/a", b"", PERSISTENT)
        .expect("the server serves");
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

/// Checks that only the owner has access to the files and directories under `backups`.
fn assert_private(backups: &Path) {
    for path in paths_below(backups) {
        let mode = fs::metadata(&path)
            .expect("the listed file exists")
            .permissions()
            .mode();
        let group_and_others = 0o077;
        assert_eq!(mode & group_and_others, 0, "{} has mode {mode:o}", path.display());
    }
}

/// Files used to have mode 0644, although they hold the values of protected znodes.
#[test]
fn a_backup_is_private_whatever_the_umask() {
    let (server, admin) = start(&under_test());
    Session::open(server.address())
        .create("/a", b"", PERSISTENT)
        .expect("the server serves");

    let parent = server.directory().join("parent");
    let mut command = Command::new("sh");
    command
        // The shell clears the umask, and then executes the arguments after `-`, which is its `$0`.
        .args(["-c", "umask 0; exec \"$@\"", "-"])
        .arg(binary())
        .args(["backup", "--server", &admin.to_string()]);
    support::command::run(command.arg(parent.join("backups")), Duration::from_secs(60)).expect_success("a backup");
    assert_private(&parent);
}

/// Unpacks the directories `backup` and `data` into `dir`, and returns the path of `backup`.
///
/// The backup has no manifest, because an early build wrote it. `data` belongs to the server that was backed up.
/// The backup has snapshots at 0x19, 0x70 and 0xba. Its logs start at 0x19, 0x5b and 0xaf, and the last ends at 0x105.
pub(crate) fn unpack_saved_backup(dir: &Path) -> PathBuf {
    unpack_backup_of("381aade", dir)
}

/// Unpacks the archive that was saved with `version` into `dir`, and returns the path of its backup.
pub(super) fn unpack_backup_of(version: &str, dir: &Path) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/testdata/backups/{version}.tar.gz"));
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
    assert_contains(&verified.stdout, "zxid 0x19 to 0x105\n");

    let restored = restore_elsewhere(&backups, "newest", "").expect_success("restore");
    assert_contains(&restored.stdout, "nodes      245\n");
    assert_eq!(cli_on_backup(&backups, "get /step @0x19").stdout, "one\n");

    let output = cli_on_backup(&backups, "get /step @2026-12-25T20:49:58Z").stdout;
    assert_eq!(output, "two\n");

    server.restart();
    long_session(server.address())
        .set("/step", b"four", ANY_VERSION)
        .expect("the server serves");

    // The saved transactions are old, so the default interval would make a new one due.
    let words = ["backup", "--snapshot-every", "1000y", "--server", &admin.to_string()];
    let continued = ringkeeper(&words, Some(&backups)).expect_success("a backup");
    assert_lacks(&continued.stdout, "snapshot");
    assert_eq!(continued.stderr, "");

    let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
    // The new session and its write are two more transactions.
    assert_contains(&verified.stdout, "zxid 0x19 to 0x107\n");
    assert_eq!(verified.stderr, "");
    assert_private(&backups);
    let before = dump(&server);
    assert_eq!(restore(&mut server, &backups, "newest").difference(&before), None);
}

/// The first transactions used to be treated as a gap, because an empty log has nothing to compare with the server's.
#[test]
fn a_backup_of_an_empty_server_is_continued() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let empty = backup(admin, &backups).expect_success("a backup");
    assert_eq!(reached_zxid(&empty), "0x0");

    Session::open(server.address())
        .create("/a", b"1", PERSISTENT)
        .expect("the server serves");
    assert_eq!(backup(admin, &backups).expect_success("a backup").stderr, "");
    assert_eq!(cli_on_backup(&backups, "get /a").stdout, "1\n");
}

/// Starts a server that has imported the export in `exported`, and has no transaction of its own.
fn start_imported(exported: &Path) -> (Server, SocketAddr) {
    let (mut server, admin) = start(&under_test());
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("the test owns the directory");
    let exported = exported.display().to_string();
    ringkeeper(&["import", &exported], Some(&server.config_path())).expect_success("import");
    server.restart();
    (server, admin)
}

/// Exports a tree in which `/a` has `data`. All such exports have the same zxid.
fn export_with(data: &[u8]) -> TempDir {
    let (mut server, _) = start(&under_test());
    let mut session = Session::open(server.address());
    session.create("/a", data, PERSISTENT).expect("the server serves");
    server.kill();
    let exported = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = server.config_path().display().to_string();
    ringkeeper(&["export", &zoo_cfg], Some(exported.path())).expect_success("export");
    exported
}

/// The second run used to begin a new timeline, so that the states between the two runs could not be restored.
#[test]
fn a_first_backup_after_an_import_is_continued_only_by_the_same_data() {
    const NEW_TIMELINE: &str = "new timeline";
    let (server, admin) = start_imported(export_with(b"1").path());
    let (other_server, other_admin) = start_imported(export_with(b"other").path());
    assert_eq!(zxid(&server), zxid(&other_server));
    let [plain, with_snapshot, foreign] = ["plain", "snapshot", "foreign"].map(|name| server.directory().join(name));
    for backups in [&plain, &with_snapshot, &foreign] {
        backup(admin, backups).expect_success("the first backup");
    }

    let mut session = Session::open(server.address());
    session.set("/a", b"2", ANY_VERSION).expect("the server serves");
    let between = zxid(&server);
    session.set("/a", b"3", ANY_VERSION).expect("the server serves");

    for (backups, interval) in [(&plain, "1h"), (&with_snapshot, "1ms")] {
        let words = ["backup", "--server", &admin.to_string(), "--snapshot-every", interval];
        let second = ringkeeper(&words, Some(backups)).expect_success("the second backup");
        assert_lacks(&second.stderr, NEW_TIMELINE);
        ringkeeper(&["verify"], Some(backups)).expect_success("verify");
        assert_eq!(cli_on_backup(backups, &format!("get /a @{between}")).stdout, "2\n");
    }

    let _other_session = Session::open(other_server.address());
    backup_with_gap(other_admin, &foreign);
}
