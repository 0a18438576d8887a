//! How often snapshots are written, and how much disk space they use.
//!
//! The server has a `snapCount` of a few transactions and some MiB of data, and the test inspects its directory.
//! ZooKeeper is not tested, because it rewrites the whole tree after every `snapCount` transactions.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use support::client::Session;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use crate::{start, under_test};

/// The number of znodes, and the length of each value.
const NODES: usize = 40;
const VALUE_LEN: usize = 500_000;
/// The number of transactions between two snapshots, if no other bound applied.
const SNAP_COUNT: usize = 10;
/// The bound on disk use, as a multiple of the data. There are four snapshots: three that are kept, and one that is
/// being written. Each has a log of about half its size, which gives 4 * 1.5.
const DISK_USE_FACTOR_MAX: u64 = 6;
/// The length of a log segment in tests. A segment takes its full length even when it is empty.
const SEGMENT_LEN: u64 = 17_408 << 10;
/// The length of three segments: the current one, the next one, and a purged one.
const SEGMENTS_LEN: u64 = 3 * SEGMENT_LEN;

/// Returns the sorted names of the snapshots, including an unfinished one.
fn snapshots(server: &Server) -> Vec<String> {
    let folder = server.data_dir().join("version-2/ringkeeper/snapshots");
    let entries = fs::read_dir(folder)
        .expect("the server has made it")
        .map(|entry| entry.expect("listed").file_name());
    let mut names: Vec<String> = entries.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Returns the disk space used by everything in a directory.
fn bytes_on_disk(folder: &Path) -> u64 {
    const STAT_BLOCK_LEN: u64 = 512;
    let mut total = 0;
    for entry in fs::read_dir(folder).expect("it is there").flatten() {
        let path = entry.path();
        if path.is_dir() {
            total += bytes_on_disk(&path);
        } else if let Ok(file) = path.metadata() {
            total += file.blocks() * STAT_BLOCK_LEN;
        }
    }
    total
}

/// Returns the newest snapshot's name, whether or not it is complete.
fn newest_snapshot(server: &Server) -> Option<String> {
    let name = snapshots(server).pop()?;
    Some(name.trim_end_matches(".tmp").to_owned())
}

/// Overwrites a large value until a new snapshot has been completed. Writes pause while a snapshot is written,
/// because the log of a fast disk would grow by any amount in that time.
fn write_until_snapshot(server: &Server, session: &mut Session) {
    let await_completion = || {
        until("the snapshot is complete", || {
            !snapshots(server).iter().any(|name| name.ends_with(".tmp"))
        });
    };
    await_completion();
    let before = newest_snapshot(server);
    while newest_snapshot(server) == before {
        session.set("/n0", &[1; VALUE_LEN], ANY_VERSION).expect("it serves");
    }
    await_completion();
}

#[test]
fn small_writes_do_not_write_large_data_again_and_again() {
    let mut server = start(Settings::new().line("snapCount", SNAP_COUNT));
    let mut session = Session::open(server.address());
    for number in 0..NODES {
        session
            .create(&format!("/n{number}"), &[0; VALUE_LEN], PERSISTENT)
            .expect("it serves");
    }
    write_until_snapshot(&server, &mut session);
    let before_small_writes = newest_snapshot(&server);

    for _ in 0..20 * SNAP_COUNT {
        session.set("/n1", b"small", ANY_VERSION).expect("it serves");
    }
    assert_eq!(
        newest_snapshot(&server),
        before_small_writes,
        "a few KiB of log must not trigger a snapshot"
    );

    // More snapshots are written once there is enough new log. Without purging, these would exceed the bound.
    for _ in 0..DISK_USE_FACTOR_MAX {
        write_until_snapshot(&server, &mut session);
    }
    let bound = DISK_USE_FACTOR_MAX * (NODES * VALUE_LEN) as u64 + SEGMENTS_LEN;
    // A snapshot that started late has a longer log, which is kept until later snapshots replace it.
    until("old files are purged", || {
        write_until_snapshot(&server, &mut session);
        bytes_on_disk(&server.data_dir()) < bound
    });

    server.kill();
    server.restart();
    let (small, _) = Session::open(server.address()).get("/n1", false).expect("it is there");
    assert_eq!(small.as_deref(), Some(&b"small"[..]));
}

/// Regression: a snapshot without a digest was reported as damaged when digests were enabled.
#[test]
fn digests_can_be_enabled_and_disabled_between_starts() {
    let mut server = Server::prepare(&under_test(), Settings::new().line("snapCount", SNAP_COUNT));
    for (round, is_enabled) in [false, true, false, true].into_iter().enumerate() {
        server.change_settings(|settings| settings.line("digest.enabled", is_enabled));
        server.restart();
        let mut session = Session::open(server.address());
        let is_new = session.create("/n0", b"", PERSISTENT).is_ok();
        assert_eq!(is_new, round == 0, "the znode survives from the first round");
        write_until_snapshot(&server, &mut session);
        session
            .set("/n0", b"after the snapshot", ANY_VERSION)
            .expect("it serves");
        assert!(server.terminate().success());
    }
    let log = server.log();
    assert!(!log.contains("ERROR"), "{log}");
}
