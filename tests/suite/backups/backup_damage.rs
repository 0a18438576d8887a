//! Damaged backups: every command either delivers the full state, or fails and names the file and the next step.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::command::Finished;
use support::server::Server;
use support::wait::until;
use tempfile::TempDir;

use crate::backups::backup::{
    Following, backup, cli_on_backup, paths_below, restore, restore_elsewhere, start, unpack_saved_backup, zxid,
};
use crate::command_line::commands::ringkeeper;
use crate::durability::saved::long_session;
use crate::under_test;

const PAGE_LEN: usize = 4096;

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

    /// Damages a file, and returns what it then contains.
    fn apply(self, path: &Path) -> Option<Vec<u8>> {
        let mut bytes = fs::read(path).expect("it was listed");
        let middle = bytes.len() / 2;
        match self {
            Damage::Missing => return fs::remove_file(path).map(|()| None).expect("it is ours"),
            Damage::Truncated => bytes.truncate(middle),
            Damage::ZeroedPage => {
                for byte in bytes.iter_mut().skip(middle / PAGE_LEN * PAGE_LEN).take(PAGE_LEN) {
                    *byte = 0;
                }
            }
            Damage::FlippedBit => {
                for byte in bytes.iter_mut().skip(middle).take(1) {
                    *byte ^= 4;
                }
            }
        }
        fs::write(path, &bytes).expect("it is ours");
        Some(bytes)
    }
}

/// A running server and its backup: an old timeline, and a current one with two snapshots and two logs.
struct Fixture {
    server: Server,
    admin: SocketAddr,
    backups: PathBuf,
    /// The summary of an undamaged restore.
    full: Vec<String>,
}

impl Fixture {
    fn new() -> Fixture {
        let (mut server, admin) = start(&under_test());
        let backups = server.directory().join("backups");
        let write_and_back_up = |server: &Server, prefix: &str, snapshot_every: &str| {
            let mut session = long_session(server.address());
            for n in 0..30 {
                _ = session
                    .create(&format!("/{prefix}{n}"), &[b'x'; 500], 0)
                    .expect("it serves")
            }
            let words = [
                "backup",
                "--snapshot-every",
                snapshot_every,
                "--server",
                &admin.to_string(),
            ];
            ringkeeper(&words, Some(&backups)).expect_success("a backup");
        };
        write_and_back_up(&server, "old", "1d");
        restore(&mut server, &backups, "newest");
        for (prefix, snapshot_every) in [("a", "1d"), ("b", "1d"), ("c", "0s"), ("d", "1d")] {
            write_and_back_up(&server, prefix, snapshot_every);
        }
        let full = summary(&restore_elsewhere(&backups, "newest", "").expect_success("restore"));
        assert!(full.contains(&format!("reached    zxid {}", zxid(&server))), "{full:?}");
        Fixture {
            server,
            admin,
            backups,
            full,
        }
    }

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

    fn assert_restores(&self, backups: &Path, case: &str) {
        assert_eq!(
            summary(&restore_elsewhere(backups, "newest", "").expect_success(case)),
            self.full,
            "{case}"
        );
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
fn named(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let is_named = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    };
    let mut paths: Vec<PathBuf> = paths_below(dir).into_iter().filter(is_named).collect();
    paths.retain(|path| !path.starts_with(dir.join("damaged")));
    paths.sort_by_key(|path| (path.parent().map(Path::to_owned), path.as_os_str().len()));
    paths
}

/// Checks the error, and that the restore which it suggests works.
fn assert_explained(failed: &Finished, path: &Path, case: &str) {
    let text = &failed.stderr;
    assert_eq!(failed.status.code(), Some(1), "{case}: {}{text}", failed.stdout);
    assert!(
        text.contains(&format!("{}: ", path.display())) && text.contains("Replace it from"),
        "{case}: {text}"
    );
    if let Some((_, advice)) = text.split_once("`ringkeeper restore --at ") {
        let words: Vec<&str> = advice.split(' ').collect();
        let restored = restore_elsewhere(Path::new(words[1]), words[0], "").expect_success(case);
        assert!(
            restored.stdout.contains(&format!("reached    zxid {}\n", words[0])),
            "{case}: {}",
            restored.stdout
        );
    }
}

fn assert_kept(backups: &Path, bytes: &[u8], case: &str) {
    let is_kept = paths_below(backups)
        .iter()
        .any(|path| fs::read(path).is_ok_and(|found| found == bytes));
    assert!(is_kept, "{case}: the damaged file was changed or removed");
}

/// `verify` and `restore` used to succeed with only part of the data, and the next `backup` truncated the damaged log.
#[test]
fn each_file_survives_each_kind_of_damage_or_is_named() {
    let fixture = Fixture::new();
    let files: Vec<PathBuf> = paths_below(&fixture.backups)
        .into_iter()
        .filter(|path| path.is_file())
        .collect();
    assert_eq!(
        (
            named(&fixture.backups, "snapshot.").len(),
            named(&fixture.backups, "log.").len()
        ),
        (3, 3)
    );
    for (file, damage) in files.iter().flat_map(|file| Damage::ALL.map(|damage| (file, damage))) {
        let copy = fixture.copy();
        let file = file.strip_prefix(&fixture.backups).expect("it is below");
        let backups = copy.path();
        let path = copy.path().join(file);
        let case = format!("{} {damage:?}", file.display());
        let has_data = !file.ends_with("lock") && !file.ends_with("in-manifest");
        let damaged = damage.apply(&path).filter(|_| has_data);
        let verified = ringkeeper(&["verify"], Some(backups));
        if has_data {
            assert_explained(&verified, &path, &case);
        } else {
            verified.expect_success(&case);
        }
        let restored = restore_elsewhere(backups, "newest", "");
        if restored.status.success() {
            assert_eq!(summary(&restored), fixture.full, "{case}");
        } else {
            assert_explained(&restored, &path, &case);
        }

        let continued = backup(fixture.admin, backups);
        assert!(
            restored.status.success() || continued.stderr.contains(&*path.to_string_lossy()),
            "{case}"
        );
        assert!(
            restored.status.success() || !continued.status.success(),
            "{case}: damage is an error"
        );
        for bytes in damaged.iter() {
            assert_kept(backups, bytes, &case);
        }
        fixture.assert_restores(backups, &case);
        // Damage that the backup has reported is also repaired, as the server still has the whole log.
        let verified = ringkeeper(&["verify"], Some(backups));
        assert!(
            continued.status.success() || verified.status.success(),
            "{case}: {}",
            verified.stderr
        );
        // Older damaged files can be set aside as advised, and the newest state remains.
        if let Some((_, advice)) = verified.stderr.split_once("`ringkeeper backup --set-aside ") {
            let what = advice.split(' ').next().expect("it names something");
            ringkeeper(&["backup", "--set-aside", what], Some(backups)).expect_success(&case);
            ringkeeper(&["verify"], Some(backups)).expect_success(&case);
            fixture.assert_restores(backups, &case);
        }
    }
}

#[test]
fn a_missing_timeline_is_an_error_until_it_is_set_aside() {
    let fixture = Fixture::new();
    for index in 0..2 {
        let copy = fixture.copy();
        let backups = copy.path();
        let timeline = named(copy.path(), "20").remove(index);
        fs::remove_dir_all(&timeline).expect("it is ours");
        assert_explained(&ringkeeper(&["verify"], Some(backups)), &timeline, "verify");
        if index == 1 {
            assert_explained(&restore_elsewhere(backups, "newest", ""), &timeline, "restore");
        }
        assert_eq!(backup(fixture.admin, backups).status.success(), index == 0);
        fixture.assert_restores(backups, "after a backup");
        assert_explained(&ringkeeper(&["verify"], Some(backups)), &timeline, "after a backup");
        let name = timeline.file_name().expect("it has one").to_string_lossy();
        ringkeeper(&["backup", "--set-aside", &name], Some(backups)).expect_success("setting it aside");
        ringkeeper(&["verify"], Some(backups)).expect_success("verify");
    }
}

#[test]
fn a_repair_without_a_server_does_not_hide_the_loss() {
    let mut fixture = Fixture::new();
    fixture.server.kill();
    let log = named(&fixture.backups, "log.").pop().expect("there is one");
    let damaged = Damage::ZeroedPage.apply(&log).expect("it exists");
    assert!(!backup(fixture.admin, &fixture.backups).status.success());
    assert_kept(&fixture.backups, &damaged, "without a server");
    assert_explained(&restore_elsewhere(&fixture.backups, "newest", ""), &log, "restore");
    assert_explained(&ringkeeper(&["verify"], Some(&fixture.backups)), &log, "verify");

    let manifest = fixture.backups.join("manifest");
    fs::remove_file(&manifest).expect("it is ours");
    assert!(!backup(fixture.admin, &fixture.backups).status.success());
    assert_explained(&restore_elsewhere(&fixture.backups, "newest", ""), &manifest, "restore");
    assert_explained(&ringkeeper(&["verify"], Some(&fixture.backups)), &manifest, "verify");
    fixture.server.restart();
    backup(fixture.admin, &fixture.backups).expect_success("a backup");
    fixture.assert_restores(&fixture.backups, "with the server");
}

#[test]
fn a_log_that_is_removed_under_a_following_backup_is_fetched_again() {
    let fixture = Fixture::new();
    let _following = Following::start(fixture.admin, &fixture.backups);
    let mut session = long_session(fixture.server.address());
    for path in ["/before", "/after"] {
        session.create(path, b"", 0).expect("it serves");
        until("the backup has the node", || {
            cli_on_backup(&fixture.backups, &format!("get {path}")).status.success()
        });
        fs::remove_file(named(&fixture.backups, "log.").pop().expect("there is one")).expect("it is ours");
    }
    let second = backup(fixture.admin, &fixture.backups);
    assert!(second.stderr.contains("another backup"), "{}", second.stderr);
}

#[test]
fn pruning_keeps_old_files_while_those_that_replace_them_are_damaged() {
    let fixture = Fixture::new();
    let prune = |backups: &Path| {
        ringkeeper(
            &["backup", "--keep", "0s", "--server", &fixture.admin.to_string()],
            Some(backups),
        )
    };
    let copy = fixture.copy();
    until("the old files are pruned", || {
        prune(copy.path()).expect_success("a backup");
        named(copy.path(), "snapshot.").len() == 1
    });
    assert_eq!(named(copy.path(), "log.").len(), 1);
    ringkeeper(&["verify"], Some(copy.path())).expect_success("verify");
    fixture.assert_restores(copy.path(), "pruned");

    // This simulates a following backup, which checked the files before they were damaged.
    let store = backup::store::BackupStore::open(&fixture.backups).expect("no backup runs");
    let before = paths_below(&fixture.backups);
    Damage::FlippedBit.apply(&named(&fixture.backups, "snapshot.").pop().expect("there is one"));
    assert!(store.prune(std::time::SystemTime::now()).is_err());
    assert_eq!(paths_below(&fixture.backups), before);
    drop(store);
    prune(&fixture.backups);
    fixture.assert_restores(&fixture.backups, "pruned with a damaged snapshot");
}

/// Without a manifest, the only undetected damage is a missing end.
#[test]
fn damage_within_a_backup_without_a_manifest_is_found() {
    let cases = [
        ("log.af", Damage::ZeroedPage, "newest"),
        ("log.af", Damage::Missing, "0xb0"),
        ("log.5b", Damage::Missing, "0xb0"),
        ("log.5b", Damage::Truncated, "0xb0"),
    ];
    for (name, damage, at) in cases {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_saved_backup(folder.path());
        damage.apply(&named(&backups, name)[0]);
        for failed in [
            ringkeeper(&["verify"], Some(&backups)),
            restore_elsewhere(&backups, at, ""),
        ] {
            assert!(
                !failed.status.success() && failed.stderr.contains("log"),
                "{name} {damage:?}: {}",
                failed.stdout
            );
        }
    }
}

/// `verify` used to stop at the oldest damage, and advised restoring the state before it.
#[test]
fn damage_in_an_old_file_leaves_the_later_states_of_its_timeline() {
    for (name, later) in [
        ("log.19", "0x70"),
        ("log.5b", "0xba"),
        ("snapshot.19", "0x70"),
        ("snapshot.70", "0x19"),
    ] {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_saved_backup(folder.path());
        let path = named(&backups, name).remove(0);
        Damage::ZeroedPage.apply(&path);
        let verified = ringkeeper(&["verify"], Some(&backups));
        let range = format!("zxid {later} to 0x105\n");
        assert!(
            !verified.status.success() && verified.stdout.contains(&range),
            "{name}: {}",
            verified.stdout
        );
        assert!(!verified.stderr.contains("restore --at"), "{}", verified.stderr);
        ringkeeper(&["backup", "--set-aside", &path.to_string_lossy()], Some(&backups)).expect_success(name);
        assert!(
            ringkeeper(&["verify"], Some(&backups))
                .expect_success(name)
                .stdout
                .contains(&range),
            "{name}"
        );
    }
}

/// The empty tree used to become the newest state, and `--keep` then removed the only real data.
#[test]
fn a_server_that_lost_its_data_does_not_replace_the_backup() {
    let mut fixture = Fixture::new();
    fixture.server.kill();
    fs::remove_dir_all(fixture.server.data_dir().join("version-2")).expect("it is ours");
    fixture.server.restart();
    let refused = backup(fixture.admin, &fixture.backups);
    assert!(
        !refused.status.success() && refused.stderr.contains("--allow-older"),
        "{}",
        refused.stderr
    );
    fixture.assert_restores(&fixture.backups, "refused");

    let words = ["backup", "--allow-older", "--server", &fixture.admin.to_string()];
    ringkeeper(&words, Some(&fixture.backups)).expect_success("a backup");
    let restored = restore_elsewhere(&fixture.backups, "newest", "").expect_success("restore");
    assert!(restored.stderr.contains("an older one reaches"), "{}", restored.stderr);
    let store = backup::store::BackupStore::open(&fixture.backups).expect("no backup runs");
    store
        .prune(std::time::SystemTime::now() + std::time::Duration::from_secs(3600))
        .expect("nothing is damaged");
    fixture.assert_restores(&named(&fixture.backups, "20")[1], "pruned");
}

/// Once the wiped server's zxid had overtaken the backup's, `--keep` removed the real data, and `restore` did not warn.
#[test]
fn a_wiped_server_with_a_higher_zxid_does_not_replace_the_backup() {
    let (mut server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let prune = || {
        let store = backup::store::BackupStore::open(&backups).expect("no backup runs");
        store
            .prune(std::time::SystemTime::now() + std::time::Duration::from_secs(3600))
            .expect("nothing is damaged");
    };
    let warns = || {
        restore_elsewhere(&backups, "newest", "")
            .expect_success("restore")
            .stderr
            .contains("shares no node")
    };
    // The real node is only in the log.
    backup(admin, &backups).expect_success("a backup");
    long_session(server.address())
        .create("/a", b"real", 0)
        .expect("it serves");
    backup(admin, &backups).expect_success("a backup");
    let real = named(&backups, "20").remove(0);
    let at = zxid(&server);
    server.kill();
    fs::remove_dir_all(server.data_dir().join("version-2")).expect("it is ours");
    server.restart();
    let mut session = long_session(server.address());
    for path in ["/a", "/b", "/c"].iter() {
        _ = session.create(path, b"", 0).expect("it serves");
    }
    let taken = backup(admin, &backups).expect_success("a backup");
    prune();
    assert_eq!(cli_on_backup(&real, "get /a").stdout, "real\n");
    assert!(taken.stderr.contains("shares no node") && warns(), "{}", taken.stderr);

    fs::remove_file(backups.join("manifest")).expect("it is ours");
    backup(admin, &backups);
    prune();
    assert!(real.exists() && warns(), "a rebuilt manifest has the histories too");

    restore(&mut server, &real, &at);
    backup(admin, &backups).expect_success("a backup");
    prune();
    assert!(
        !real.exists() && !warns(),
        "the restored server continues the first history"
    );
}

/// A snapshot that did not fit used to block both the log and pruning.
#[test]
fn a_snapshot_that_cannot_be_written_stops_neither_the_log_nor_pruning() {
    let fixture = Fixture::new();
    let run = |options: &[&str]| {
        // Files are limited to 32 KiB, which is less than a snapshot.
        let mut command = Command::new("sh");
        command
            .args(["-c", "trap '' XFSZ; ulimit -f 64; exec \"$@\"", "-"])
            .arg(crate::command_line::commands::binary());
        command
            .args([
                "backup",
                "--snapshot-every",
                "0s",
                "--server",
                &fixture.admin.to_string(),
            ])
            .args(options);
        support::command::run(command.arg(&fixture.backups), std::time::Duration::from_secs(60))
    };
    let words = [
        "backup",
        "--snapshot-every",
        "0s",
        "--server",
        &fixture.admin.to_string(),
    ];
    let mut session = long_session(fixture.server.address());
    session.create("/new", b"", 0).expect("it serves");
    ringkeeper(&words, Some(&fixture.backups)).expect_success("a backup that starts a short log");
    session.set("/new", b"1", -1).expect("it serves");
    let failed = run(&[]);
    assert_eq!(
        cli_on_backup(&fixture.backups, "get /new").stdout,
        "1\n",
        "{}",
        failed.stderr
    );
    assert!(
        !failed.status.success() && failed.stderr.contains(&*fixture.backups.to_string_lossy()),
        "{}",
        failed.stderr
    );
    until("the old files are pruned", || {
        assert!(!run(&["--keep", "0s"]).status.success());
        named(&fixture.backups, "snapshot.").len() == 1
    });
    ringkeeper(&["verify"], Some(&fixture.backups)).expect_success("verify");
    assert_eq!(cli_on_backup(&fixture.backups, "get /new").stdout, "1\n");
}

/// Each of these cases used to move good files, create a directory, or do nothing and succeed.
#[test]
fn only_a_file_of_this_backup_can_be_set_aside() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let backups = unpack_saved_backup(folder.path());
    let timeline = named(&backups, "20").remove(0);
    let name = timeline.file_name().expect("it has one").to_string_lossy();
    let files = || {
        [
            named(folder.path(), "log."),
            named(folder.path(), "snapshot."),
            named(&timeline, "lock"),
        ]
    };
    let before = files();
    let typo = folder.path().join("typo");
    let unknown = ["log.30", "log.19.bad", "log.1"].map(|file| format!("{name}/version-2/{file}"));
    let foreign = [format!("copy/{name}"), format!("{}/damaged/{name}", backups.display())];
    let cases = unknown.iter().chain(&foreign).map(|what| (what.as_str(), &backups));
    for (what, dir) in cases.chain([(&*name, &typo), (&*name, &timeline)]) {
        let refused = ringkeeper(&["backup", "--set-aside", what], Some(dir));
        assert!(
            !refused.status.success() && files() == before && !typo.exists(),
            "{what}: {}",
            refused.stdout
        );
    }
    // `verify` names a log that was lost before there was a manifest.
    let lost = named(&backups, "log.5b").remove(0);
    Damage::Missing.apply(&lost);
    ringkeeper(&["backup", "--set-aside", &lost.to_string_lossy()], Some(&backups)).expect_success("setting it aside");
    ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
}

/// The only snapshot after a damaged log used to be set aside, which lost the newest state.
#[test]
fn a_snapshot_that_the_newest_state_needs_is_not_set_aside() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let backups = unpack_saved_backup(folder.path());
    Damage::ZeroedPage.apply(&named(&backups, "log.5b")[0]);
    let snapshot = named(&backups, "snapshot.ba").remove(0);
    let refused = ringkeeper(&["backup", "--set-aside", &snapshot.to_string_lossy()], Some(&backups));
    assert!(
        !refused.status.success() && refused.stderr.contains("needs that file"),
        "{}",
        refused.stdout
    );
    restore_elsewhere(&backups, "newest", "").expect_success("restore");
}
