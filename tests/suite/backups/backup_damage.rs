//! Damaged backups: every command either delivers the full state, or fails and names the file and the next step.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use backup::store::BackupStore;
use support::command::Finished;
use support::server::Server;
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::backups::backup::{
    Following, backup, cli_on_backup, paths_below, restore, restore_elsewhere, start, unpack_saved_backup, zxid,
};
use crate::backups::gaps::{assert_gap, backup_with_gap};
use crate::command_line::assertions::{assert_contains, assert_failed, assert_lacks};
use crate::command_line::commands::{binary, ringkeeper, ringkeeper_line};
use crate::command_line::exit_code;
use crate::durability::saved::long_session;
use crate::under_test;

const PAGE_LEN: usize = 4096;
/// The start of a timeline's name, which begins with its date.
const TIMELINE_PREFIX: &str = "20";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Damage {
    Missing,
    Truncated,
    ZeroedPage,
    FlippedBit,
}

impl Damage {
    const ALL: [Damage; 4] = [
        Damage::Missing,
        Damage::Truncated,
        Damage::ZeroedPage,
        Damage::FlippedBit,
    ];

    /// Damages a file. Returns its new contents, or `None` if the file was removed.
    fn apply(self, path: &Path) -> Option<Vec<u8>> {
        let mut bytes = fs::read(path).expect("the listed file exists");
        let middle = bytes.len() / 2;
        match self {
            Damage::Missing => {
                fs::remove_file(path).expect("the test owns the directory");
                return None;
            }
            Damage::Truncated => bytes.truncate(middle),
            Damage::ZeroedPage => {
                // Zero the page that contains the middle. The file may end within that page.
                let start = middle / PAGE_LEN * PAGE_LEN;
                let end = bytes.len().min(start + PAGE_LEN);
                bytes[start..end].fill(0);
            }
            Damage::FlippedBit => {
                // A lock file can be empty.
                if let Some(byte) = bytes.get_mut(middle) {
                    *byte ^= 0b100;
                }
            }
        }
        fs::write(path, &bytes).expect("the test owns the directory");
        Some(bytes)
    }
}

/// A running server and its backup: an old timeline, and a current one with two snapshots and two logs.
struct Fixture {
    server: Server,
    admin: SocketAddr,
    backups: PathBuf,
    /// What `restore` reports for the undamaged backup.
    full_summary: Vec<String>,
}

impl Fixture {
    fn new() -> Fixture {
        let (mut server, admin) = start(&under_test());
        let backups = server.directory().join("backups");
        let write_and_back_up = |server: &Server, prefix: &str, snapshot_every: &str| {
            let mut session = long_session(server.address());
            for number in 0..30 {
                session
                    .create(&format!("/{prefix}{number}"), &[b'x'; 500], PERSISTENT)
                    .expect("the server serves");
            }
            let line = format!("backup --snapshot-every {snapshot_every} --server {admin}");
            ringkeeper_line(&line, Some(&backups))
        };

        write_and_back_up(&server, "old", "1d").expect_success("a backup");
        restore(&mut server, &backups, "newest");
        // The first of these backups starts the current timeline, and the third takes its second snapshot.
        assert_gap(&write_and_back_up(&server, "a", "1d"));
        for (prefix, snapshot_every) in [("b", "1d"), ("c", "0s"), ("d", "1d")] {
            write_and_back_up(&server, prefix, snapshot_every).expect_success("a backup");
        }

        let full_summary = summary(&restore_elsewhere(&backups, "newest", "").expect_success("restore"));
        let reached = format!("reached    zxid {}", zxid(&server));
        assert!(full_summary.contains(&reached), "{full_summary:?}");

        Fixture {
            server,
            admin,
            backups,
            full_summary,
        }
    }

    /// Returns a copy of the backup, which a test may damage.
    fn copy(&self) -> TempDir {
        let copy = TempDir::new().expect("a temporary directory can be made");
        let status = Command::new("cp")
            .arg("-aT")
            .arg(&self.backups)
            .arg(copy.path())
            .status();
        assert!(status.expect("cp is installed").success());
        copy
    }

    /// Checks that the newest state in `backups` is the full one.
    fn assert_restores(&self, backups: &Path, case: &str) {
        let restored = restore_elsewhere(backups, "newest", "").expect_success(case);
        assert_eq!(summary(&restored), self.full_summary, "{case}");
    }
}

/// Returns what `restore` reports about the state, regardless of the files that it came from.
fn summary(restored: &Finished) -> Vec<String> {
    let is_state = |line: &&str| {
        ["nodes", "sessions", "reached", "digest"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    restored.stdout.lines().filter(is_state).map(str::to_owned).collect()
}

/// Returns the paths under `dir` whose name starts with `prefix`, oldest first.
fn paths_named(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut paths = paths_below(dir);
    paths.retain(|path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    });
    paths.retain(|path| !path.starts_with(dir.join("damaged")));

    // The zxids in the names have no leading zeros, so a shorter name is older.
    paths.sort_by_key(|path| (path.parent().map(Path::to_owned), path.as_os_str().len()));
    paths
}

/// Checks that the command has failed, has named the damaged `path`, and has given advice. If the advice includes a
/// `restore` command, checks that this command works.
fn assert_explained(failed: &Finished, path: &Path, case: &str) {
    let text = &failed.stderr;
    let code = failed.status.code();
    assert_eq!(code, Some(exit_code::FAILURE), "{case}: {}{text}", failed.stdout);
    assert!(text.contains(&format!("{}: ", path.display())), "{case}: {text}");
    assert!(text.contains("Replace it from"), "{case}: {text}");

    if let Some((_, advice)) = text.split_once("`ringkeeper restore --at ") {
        let mut words = advice.split(' ');
        let zxid = words.next().expect("the advice has a zxid");
        let backups = Path::new(words.next().expect("the advice has a directory"));
        let restored = restore_elsewhere(backups, zxid, "").expect_success(case);
        let reached = format!("reached    zxid {zxid}\n");
        assert!(restored.stdout.contains(&reached), "{case}: {}", restored.stdout);
    }
}

/// Checks that some file under `backups` still contains exactly `bytes`.
fn assert_kept(backups: &Path, bytes: &[u8], case: &str) {
    let is_kept = paths_below(backups)
        .iter()
        .any(|path| fs::read(path).is_ok_and(|found| found == bytes));
    assert!(is_kept, "{case}: the damaged file was changed or removed");
}

/// Prunes everything that the newest state does not need. The cutoff time lies in the future, so every state is old.
fn prune_old_states(backups: &Path) {
    let store = BackupStore::open(backups).expect("no backup runs");
    let in_an_hour = SystemTime::now() + Duration::from_secs(3600);
    store.prune(in_an_hour).expect("nothing is damaged");
}

/// `verify` and `restore` used to succeed with only part of the data, and the next `backup` truncated the damaged log.
#[test]
#[ignore = "takes long"]
fn each_file_survives_each_kind_of_damage_or_is_named() {
    let fixture = Fixture::new();
    let files: Vec<PathBuf> = paths_below(&fixture.backups)
        .into_iter()
        .filter(|path| path.is_file())
        .collect();
    // The old timeline has one file of each kind, and the current timeline has two.
    assert_eq!(paths_named(&fixture.backups, "snapshot.").len(), 3);
    assert_eq!(paths_named(&fixture.backups, "log.").len(), 3);

    for file in &files {
        let file = file.strip_prefix(&fixture.backups).expect("the file is in the backup");
        for damage in Damage::ALL {
            check_damaged_copy(&fixture, file, damage);
        }
    }
}

/// Damages `file` in a copy of the backup, and checks how `verify`, `restore` and `backup` treat that copy.
fn check_damaged_copy(fixture: &Fixture, file: &Path, damage: Damage) {
    let copy = fixture.copy();
    let backups = copy.path();
    let path = backups.join(file);
    let case = format!("{} {damage:?}", file.display());
    let has_data = !file.ends_with("lock") && !file.ends_with("in-manifest");
    let damaged_bytes = damage.apply(&path);

    let verified = ringkeeper(&["verify"], Some(backups));
    if has_data {
        assert_explained(&verified, &path, &case);
    } else {
        verified.expect_success(&case);
    }

    let restored = restore_elsewhere(backups, "newest", "");
    if restored.status.success() {
        assert_eq!(summary(&restored), fixture.full_summary, "{case}");
    } else {
        assert_explained(&restored, &path, &case);
    }

    // The next `backup` must report any damage that has stopped the restore, and must keep the damaged file.
    let continued = backup(fixture.admin, backups);
    if !restored.status.success() {
        assert!(continued.stderr.contains(&*path.to_string_lossy()), "{case}");
        assert!(!continued.status.success(), "{case}: damage is an error");
    }

    if has_data && let Some(bytes) = &damaged_bytes {
        assert_kept(backups, bytes, &case);
    }
    fixture.assert_restores(backups, &case);

    // If `backup` has reported the damage, it has also repaired it, because the server still has the whole log.
    let verified = ringkeeper(&["verify"], Some(backups));
    if !continued.status.success() {
        assert!(verified.status.success(), "{case}: {}", verified.stderr);
    }

    // Older damaged files can be set aside as advised, and the newest state remains.
    if let Some((_, advice)) = verified.stderr.split_once("`ringkeeper backup --set-aside ") {
        let name = advice.split(' ').next().expect("the advice names a file");
        ringkeeper(&["backup", "--set-aside", name], Some(backups)).expect_success(&case);
        ringkeeper(&["verify"], Some(backups)).expect_success(&case);
        fixture.assert_restores(backups, &case);
    }
}

#[test]
#[ignore = "takes long"]
fn a_missing_timeline_is_an_error_until_it_is_set_aside() {
    let fixture = Fixture::new();
    let old_timeline = 0;
    let current_timeline = 1;
    for index in [old_timeline, current_timeline] {
        let is_current = index == current_timeline;
        let copy = fixture.copy();
        let backups = copy.path();
        let timeline = paths_named(backups, TIMELINE_PREFIX).remove(index);
        fs::remove_dir_all(&timeline).expect("the test owns the directory");

        assert_explained(&ringkeeper(&["verify"], Some(backups)), &timeline, "verify");
        if is_current {
            assert_explained(&restore_elsewhere(backups, "newest", ""), &timeline, "restore");
        }

        let continued = backup(fixture.admin, backups);
        assert_eq!(continued.status.success(), !is_current);
        fixture.assert_restores(backups, "after a backup");
        assert_explained(&ringkeeper(&["verify"], Some(backups)), &timeline, "after a backup");

        let name = timeline.file_name().expect("the path has a name").to_string_lossy();
        ringkeeper(&["backup", "--set-aside", &name], Some(backups)).expect_success("setting it aside");
        ringkeeper(&["verify"], Some(backups)).expect_success("verify");
    }
}

#[test]
#[ignore = "takes long"]
fn a_repair_without_a_server_does_not_hide_the_loss() {
    let mut fixture = Fixture::new();
    fixture.server.kill();
    let log = paths_named(&fixture.backups, "log.")
        .pop()
        .expect("the backup has a log");
    let damaged = Damage::ZeroedPage.apply(&log).expect("it exists");

    assert!(!backup(fixture.admin, &fixture.backups).status.success());
    assert_kept(&fixture.backups, &damaged, "without a server");
    assert_explained(&restore_elsewhere(&fixture.backups, "newest", ""), &log, "restore");
    assert_explained(&ringkeeper(&["verify"], Some(&fixture.backups)), &log, "verify");

    // The loss stays visible even if the manifest is lost too.
    let manifest = fixture.backups.join("manifest");
    fs::remove_file(&manifest).expect("the test owns the directory");
    assert!(!backup(fixture.admin, &fixture.backups).status.success());
    assert_explained(&restore_elsewhere(&fixture.backups, "newest", ""), &manifest, "restore");
    assert_explained(&ringkeeper(&["verify"], Some(&fixture.backups)), &manifest, "verify");

    fixture.server.restart();
    backup(fixture.admin, &fixture.backups).expect_success("a backup");
    fixture.assert_restores(&fixture.backups, "with the server");
}

#[test]
#[ignore = "takes long"]
fn a_log_that_is_removed_under_a_following_backup_is_fetched_again() {
    let fixture = Fixture::new();
    let _following = Following::start(fixture.admin, &fixture.backups);
    let mut session = long_session(fixture.server.address());

    for path in ["/before", "/after"] {
        session.create(path, b"", PERSISTENT).expect("the server serves");
        until("the backup has the node", || {
            cli_on_backup(&fixture.backups, &format!("get {path}")).status.success()
        });
        let log = paths_named(&fixture.backups, "log.")
            .pop()
            .expect("the backup has a log");
        fs::remove_file(log).expect("the test owns the directory");
    }

    let second = backup(fixture.admin, &fixture.backups);
    assert_contains(&second.stderr, "another backup");
}

#[test]
#[ignore = "takes long"]
fn pruning_keeps_old_files_while_those_that_replace_them_are_damaged() {
    let fixture = Fixture::new();
    let line = format!("backup --keep 0s --server {}", fixture.admin);
    let prune = |backups: &Path| ringkeeper_line(&line, Some(backups));
    let copy = fixture.copy();
    until("the old files are pruned", || {
        prune(copy.path()).expect_success("a backup");
        paths_named(copy.path(), "snapshot.").len() == 1
    });
    assert_eq!(paths_named(copy.path(), "log.").len(), 1);

    ringkeeper(&["verify"], Some(copy.path())).expect_success("verify");
    fixture.assert_restores(copy.path(), "pruned");

    // Prune through the library, like a `backup --follow` that verified the files before they were damaged.
    let store = BackupStore::open(&fixture.backups).expect("no backup runs");
    let before = paths_below(&fixture.backups);
    let snapshot = paths_named(&fixture.backups, "snapshot.")
        .pop()
        .expect("the backup has a snapshot");
    Damage::FlippedBit.apply(&snapshot);
    assert!(store.prune(SystemTime::now()).is_err());
    assert_eq!(paths_below(&fixture.backups), before);

    drop(store);
    prune(&fixture.backups);
    fixture.assert_restores(&fixture.backups, "pruned with a damaged snapshot");
}

/// Without a manifest, a backup that has lost its end looks complete. All other damage must still be found.
#[test]
#[ignore = "takes long"]
fn damage_within_a_backup_without_a_manifest_is_found() {
    // Each case has a file, its damage, and the value of `--at` for a state that needs the file. A file is named after
    // its first zxid, and `unpack_saved_backup` lists the files.
    let cases = [
        ("log.af", Damage::ZeroedPage, "newest"),
        ("log.af", Damage::Missing, "0xb0"),
        ("log.5b", Damage::Missing, "0xb0"),
        ("log.5b", Damage::Truncated, "0xb0"),
    ];
    for (name, damage, at) in cases {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_saved_backup(folder.path());
        damage.apply(&paths_named(&backups, name)[0]);

        let verified = ringkeeper(&["verify"], Some(&backups));
        let restored = restore_elsewhere(&backups, at, "");
        for failed in [verified, restored] {
            assert!(!failed.status.success(), "{name} {damage:?}: {failed:?}");
            assert!(failed.stderr.contains("log"), "{name} {damage:?}: {failed:?}");
        }
    }
}

/// `verify` used to stop at the oldest damage, and advised restoring the state before it.
#[test]
#[ignore = "takes long"]
fn damage_in_an_old_file_leaves_the_later_states_of_its_timeline() {
    // Each case has a file to damage, and the zxid from which all states must remain. After a damaged log or first
    // snapshot, that is the next snapshot from which the logs are intact. A damaged later snapshot loses no state,
    // because the first snapshot and the logs can replace it.
    let cases = [
        ("log.19", "0x70"),
        ("log.5b", "0xba"),
        ("snapshot.19", "0x70"),
        ("snapshot.70", "0x19"),
    ];
    for (name, first_intact_zxid) in cases {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_saved_backup(folder.path());
        let path = paths_named(&backups, name).remove(0);
        Damage::ZeroedPage.apply(&path);

        let verified = ringkeeper(&["verify"], Some(&backups));
        let range = format!("zxid {first_intact_zxid} to 0x105\n");
        assert!(!verified.status.success(), "{name}: {}", verified.stdout);
        assert!(verified.stdout.contains(&range), "{name}: {}", verified.stdout);
        assert_lacks(&verified.stderr, "restore --at");

        ringkeeper(&["backup", "--set-aside", &path.to_string_lossy()], Some(&backups)).expect_success(name);
        let verified = ringkeeper(&["verify"], Some(&backups)).expect_success(name);
        assert!(verified.stdout.contains(&range), "{name}");
    }
}

/// The empty tree used to become the newest state, and `--keep` then removed the only real data.
#[test]
#[ignore = "takes long"]
fn a_server_that_lost_its_data_does_not_replace_the_backup() {
    let mut fixture = Fixture::new();
    fixture.server.kill();
    fs::remove_dir_all(fixture.server.data_dir().join("version-2")).expect("the test owns the directory");
    fixture.server.restart();

    let refused = backup(fixture.admin, &fixture.backups);
    assert_failed(&refused, "--allow-older");
    fixture.assert_restores(&fixture.backups, "refused");

    let words = ["backup", "--allow-older", "--server", &fixture.admin.to_string()];
    assert_gap(&ringkeeper(&words, Some(&fixture.backups)));
    let restored = restore_elsewhere(&fixture.backups, "newest", "").expect_success("restore");
    assert_contains(&restored.stderr, "an older one reaches");

    prune_old_states(&fixture.backups);
    // The oldest timeline is the fixture's old one. The next has the newest real data.
    let real_timeline = &paths_named(&fixture.backups, TIMELINE_PREFIX)[1];
    fixture.assert_restores(real_timeline, "pruned");
}

/// Once the wiped server's zxid had overtaken the backup's, `--keep` removed the real data, and `restore` did not warn.
#[test]
#[ignore = "takes long"]
fn a_wiped_server_with_a_higher_zxid_does_not_replace_the_backup() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let restore_warns = || {
        let restored = restore_elsewhere(&backups, "newest", "").expect_success("restore");
        restored.stderr.contains("shares no node")
    };

    // `/a` is created after the first backup, so the backup has it only in a log, and not in a snapshot.
    backup(admin, &backups).expect_success("a backup");
    long_session(server.address())
        .create("/a", b"real", PERSISTENT)
        .expect("the server serves");
    backup(admin, &backups).expect_success("a backup");
    let real = paths_named(&backups, TIMELINE_PREFIX).remove(0);
    let at = zxid(&server);

    // The server loses its data, and then gets more transactions than it had before.
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("the test owns the directory");
    server.restart();
    let mut session = long_session(server.address());
    for path in ["/a", "/b", "/c"] {
        session.create(path, b"", PERSISTENT).expect("the server serves");
    }

    let taken = backup_with_gap(admin, &backups);
    prune_old_states(&backups);
    assert_eq!(cli_on_backup(&real, "get /a").stdout, "real\n");
    assert_contains(&taken.stderr, "shares no node");
    assert!(restore_warns());

    // A rebuilt manifest still records that the two timelines are unrelated.
    fs::remove_file(backups.join("manifest")).expect("the test owns the directory");
    backup(admin, &backups);
    prune_old_states(&backups);
    assert!(real.exists());
    assert!(restore_warns());

    // The restored server continues the real data, so the first timeline may now be pruned.
    restore(&mut server, &real, &at);
    backup_with_gap(admin, &backups);
    prune_old_states(&backups);
    assert!(!real.exists());
    assert!(!restore_warns());
}

/// A snapshot that did not fit used to block both the log and pruning.
#[test]
#[ignore = "takes long"]
fn a_snapshot_that_cannot_be_written_stops_neither_the_log_nor_pruning() {
    let fixture = Fixture::new();
    let admin = fixture.admin.to_string();
    let words = ["backup", "--snapshot-every", "0s", "--server", &admin];

    let back_up_with_small_files = |options: &[&str]| {
        // Limit files to 64 blocks of 512 bytes, which is less than a snapshot. With SIGXFSZ ignored, a write beyond
        // the limit fails instead of killing the command. The shell then executes the arguments after `-`.
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' XFSZ; ulimit -f 64; exec \"$@\"", "-"]);
        command.arg(binary()).args(words).args(options).arg(&fixture.backups);
        support::command::run(&mut command, Duration::from_secs(60))
    };

    let mut session = long_session(fixture.server.address());
    session.create("/new", b"", PERSISTENT).expect("the server serves");
    ringkeeper(&words, Some(&fixture.backups)).expect_success("a backup that starts a short log");
    session.set("/new", b"1", ANY_VERSION).expect("the server serves");

    let failed = back_up_with_small_files(&[]);
    let read = cli_on_backup(&fixture.backups, "get /new");
    assert_eq!(read.stdout, "1\n", "{}", failed.stderr);
    assert_failed(&failed, &fixture.backups.to_string_lossy());

    until("the old files are pruned", || {
        assert!(!back_up_with_small_files(&["--keep", "0s"]).status.success());
        paths_named(&fixture.backups, "snapshot.").len() == 1
    });
    ringkeeper(&["verify"], Some(&fixture.backups)).expect_success("verify");
    assert_eq!(cli_on_backup(&fixture.backups, "get /new").stdout, "1\n");
}

/// Each of these cases used to move good files, create a directory, or do nothing and succeed.
#[test]
#[ignore = "takes long"]
fn only_a_file_of_this_backup_can_be_set_aside() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let backups = unpack_saved_backup(folder.path());
    let timeline = paths_named(&backups, TIMELINE_PREFIX).remove(0);
    let name = timeline.file_name().expect("the path has a name").to_string_lossy();

    let files = || {
        [
            paths_named(folder.path(), "log."),
            paths_named(folder.path(), "snapshot."),
            paths_named(&timeline, "lock"),
        ]
    };
    let before = files();
    let typo = folder.path().join("typo");
    let assert_not_set_aside = |name: &str, dir: &Path| {
        let refused = ringkeeper(&["backup", "--set-aside", name], Some(dir));
        assert!(!refused.status.success(), "{name}: {}", refused.stdout);
        assert_eq!(files(), before, "{name}: {}", refused.stdout);
        assert!(!typo.exists(), "{name}: {}", refused.stdout);
    };

    for unknown in ["log.30", "log.19.bad", "log.1"] {
        assert_not_set_aside(&format!("{name}/version-2/{unknown}"), &backups);
    }
    assert_not_set_aside(&format!("copy/{name}"), &backups);
    assert_not_set_aside(&format!("{}/damaged/{name}", backups.display()), &backups);
    assert_not_set_aside(&name, &typo);
    assert_not_set_aside(&name, &timeline);

    // `verify` names a log that was lost before there was a manifest, so that missing log can be set aside.
    let lost = paths_named(&backups, "log.5b").remove(0);
    Damage::Missing.apply(&lost);
    ringkeeper(&["backup", "--set-aside", &lost.to_string_lossy()], Some(&backups)).expect_success("setting it aside");
    ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
}

/// The only snapshot after a damaged log used to be set aside, which lost the newest state.
#[test]
#[ignore = "takes long"]
fn a_snapshot_that_the_newest_state_needs_is_not_set_aside() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let backups = unpack_saved_backup(folder.path());
    Damage::ZeroedPage.apply(&paths_named(&backups, "log.5b")[0]);
    let snapshot = paths_named(&backups, "snapshot.ba").remove(0);
    let refused = ringkeeper(&["backup", "--set-aside", &snapshot.to_string_lossy()], Some(&backups));
    assert_failed(&refused, "needs that file");
    restore_elsewhere(&backups, "newest", "").expect_success("restore");
}
