//! A backup does not depend on the times of its files, which a copy may reset.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use backup::store::BackupStore;
use jiff::Timestamp;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use super::backup::{cli_on_backup, paths_below, restore_elsewhere, start, unpack_backup_of, unpack_saved_backup};
use super::since::moment;
use crate::command_line::assertions::{assert_contains, assert_failed};
use crate::command_line::commands::{ringkeeper, ringkeeper_line};
use crate::durability::saved::long_session;
use crate::under_test;

/// Returns a time long before any backup, and one long after.
fn wrong_times() -> [SystemTime; 2] {
    [SystemTime::UNIX_EPOCH, SystemTime::now() + Duration::from_hours(1000)]
}

fn set_times(backups: &Path, time: SystemTime) {
    for path in paths_below(backups) {
        let file = File::open(path).expect("it was listed");
        file.set_modified(time).expect("the test owns the file");
    }
}

/// Runs a backup with this interval between snapshots, and returns whether it has taken one.
fn takes_snapshot(admin: SocketAddr, backups: &Path, interval: &str) -> bool {
    let line = format!("backup --snapshot-every {interval} --server {admin}");
    let finished = ringkeeper_line(&line, Some(backups)).expect_success("a backup");
    finished.stdout.contains("snapshot   zxid")
}

/// Prunes what no state since `horizon` needs, and returns the number of removed files.
fn prune(backups: &Path, horizon: &str) -> usize {
    let horizon: Timestamp = horizon.parse().expect("it is a time");
    let store = BackupStore::open(backups).expect("no backup runs");
    store.prune(horizon.into()).expect("nothing is damaged").len()
}

#[test]
fn the_interval_between_snapshots_ignores_file_times() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let [past, future] = wrong_times();
    assert!(takes_snapshot(admin, &backups, "1h"));

    set_times(&backups, past);
    assert!(!takes_snapshot(admin, &backups, "1h"));
    set_times(&backups, future);
    assert!(takes_snapshot(admin, &backups, "0s"));
}

/// Otherwise every run would fetch a snapshot, once the server has been idle for one interval.
#[test]
fn a_snapshot_of_the_same_state_restarts_the_interval() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    long_session(server.address()).close();
    assert!(takes_snapshot(admin, &backups, "1h"));

    // This is the format of every release. The snapshot is dated to 1970.
    let manifest = backups.join("manifest");
    let text = fs::read_to_string(&manifest).expect("the backup has a manifest");
    let (_, body) = text.split_once('\n').expect("it has a header");
    let taken = regex::Regex::new(r#""taken_ms": \d+"#).expect("the pattern is valid");
    let body = taken.replace(body, r#""taken_ms": 1"#);
    let mut checksum = crc32fast::Hasher::new_with_initial(1);
    checksum.update(body.as_bytes());
    let text = format!("ringkeeper-backup 1 {:08x}\n{body}", checksum.finalize());
    fs::write(&manifest, text).expect("the test owns the file");

    assert!(takes_snapshot(admin, &backups, "1h"));
    assert!(!takes_snapshot(admin, &backups, "1h"));
}

/// With early file times, a time before the backup returned its first state, and `--keep` deleted states within its
/// period. With late ones, nothing was pruned.
#[test]
fn a_rebuilt_manifest_dates_snapshots_by_their_transactions() {
    let (server, admin) = start(&under_test());
    let mut session = long_session(server.address());
    for (index, time) in wrong_times().into_iter().enumerate() {
        let backups = server.directory().join(format!("backups-{index}"));
        let path = format!("/{index}");
        let before = moment();
        session.create(&path, b"first", PERSISTENT).expect("the server serves");
        assert!(takes_snapshot(admin, &backups, "0s"));
        let then = moment();
        session.set(&path, b"second", ANY_VERSION).expect("the server serves");
        assert!(takes_snapshot(admin, &backups, "0s"));

        fs::remove_file(backups.join("manifest")).expect("the test owns the directory");
        set_times(&backups, time);
        // This run reports the damage.
        ringkeeper_line(&format!("backup --server {admin}"), Some(&backups));
        ringkeeper(&["verify"], Some(&backups)).expect_success("verify");

        assert_failed(&restore_elsewhere(&backups, &before, ""), "before the start");
        assert_eq!(prune(&backups, &then), 0);
        let past = cli_on_backup(&backups, &format!("get {path} @{then}"));
        assert_eq!(past.stdout, "first\n");
        assert!(prune(&backups, &moment()) > 0);
    }
}

#[test]
fn a_copy_of_a_backup_without_a_manifest_has_the_same_states() {
    for time in wrong_times() {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_saved_backup(folder.path());
        set_times(&backups, time);

        let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
        assert_contains(&verified.stdout, "zxid 0x19 to 0x105\n");
        let past = cli_on_backup(&backups, "get /step @2026-12-25T20:49:58Z");
        assert_eq!(past.stdout, "two\n");
        let too_early = restore_elsewhere(&backups, "2026-12-25T20:00Z", "");
        assert_failed(&too_early, "before the start of the backup, which is 2026-12-2");
    }
}

/// This backup has snapshots at 0x3 and 0x9, and its manifest has no `renewed_ms`.
#[test]
fn a_copy_of_a_released_backup_with_a_manifest_has_the_same_states() {
    for time in wrong_times() {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let backups = unpack_backup_of("4dfd6b06", folder.path());
        set_times(&backups, time);

        let verified = ringkeeper(&["verify"], Some(&backups)).expect_success("verify");
        assert_contains(&verified.stdout, "zxid 0x3 to 0xc\n");
        let past = cli_on_backup(&backups, "get /step @2027-01-09T09:38:03Z");
        assert_eq!(past.stdout, "two\n");
        assert_eq!(cli_on_backup(&backups, "get /step").stdout, "four\n");
    }
}
