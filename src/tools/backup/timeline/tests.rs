//! Tests of a timeline on disk with torn, damaged and duplicated data.

use codec::java_file::{log_header, push_log_entry};
use codec::testdata;

use super::*;

/// Builds a log chunk as a server sends it, from the captured transactions with these indexes.
fn chunk(indexes: std::ops::Range<usize>) -> Vec<u8> {
    let mut chunk = log_header().to_vec();
    for entry in &testdata::entries()[indexes] {
        push_log_entry(entry, &mut chunk);
    }
    chunk
}

/// Creates a timeline in `dir` from a captured snapshot.
fn begin(dir: &Path) -> Timeline {
    let snapshot = testdata::snapshots()[0].clone();
    let fetch = async |file: &mut File| {
        file.write_all(&snapshot)?;
        Ok::<_, io::Error>(StartState::current(Zxid::from_u64(1)))
    };
    futures_lite::future::block_on(Timeline::begin(dir, fetch)).unwrap()
}

/// Returns the number of transactions in all logs of the timeline in `dir`.
fn count(dir: &Path) -> u64 {
    let mut count = 0;
    for (_, path) in logs(&dir.join(VERSION_DIR)).unwrap() {
        let visit = |_| {
            count += 1;
            Ok(())
        };
        entries(buffered(&path).unwrap(), visit).unwrap();
    }
    count
}

#[test]
fn overlapping_chunks_are_written_once_and_a_snapshot_starts_a_new_log() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("a");
    let mut timeline = begin(&dir);
    assert_eq!(timeline.append(&chunk(0..5)).unwrap(), 5);
    assert_eq!(timeline.append(&chunk(3..8)).unwrap(), 3);
    assert_eq!(timeline.append(&chunk(2..4)).unwrap(), 0);
    timeline.needs_new_log = true;
    assert_eq!(timeline.append(&chunk(7..10)).unwrap(), 2);
    assert_eq!(logs(&dir.join(VERSION_DIR)).unwrap().len(), 2);
    assert_eq!(count(&dir), 10);
    assert_eq!(Timeline::open(&dir, 0).unwrap().last(), timeline.last());
}

/// After a crash at any point of the last write, the log continues after the last complete transaction.
#[test]
fn a_torn_write_is_truncated_and_the_log_continues() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("a");
    begin(&dir).append(&chunk(0..6)).unwrap();
    let (_, path) = logs(&dir.join(VERSION_DIR)).unwrap().remove(0);
    let whole = fs::read(&path).unwrap();
    // Cut within the last entry, within the first one, at the end of the 16-byte header, and within the header.
    for len in [whole.len() - 1, whole.len() - 20, 17, 16, 3, 0] {
        fs::write(&path, &whole[..len]).unwrap();
        let mut timeline = Timeline::open(&dir, 0).unwrap();
        let kept = timeline.last().map_or(0, |last| last.zxid.to_u64());
        timeline.append(&chunk(0..8)).unwrap();
        assert_eq!(count(&dir), 8, "truncated to {len} bytes, last remaining zxid {kept:x}");
        fs::write(&path, &whole).unwrap();
    }
}

#[test]
fn a_damaged_chunk_is_rejected_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("a");
    let mut timeline = begin(&dir);
    timeline.append(&chunk(0..4)).unwrap();
    let mut damaged = chunk(4..8);
    let offset_in_entries = 100;
    damaged[offset_in_entries] ^= 1;
    assert!(timeline.append(&damaged).is_err());
    let cut = chunk(4..8);
    let ends_within_last_entry = &cut[..cut.len() - 3];
    assert!(timeline.append(ends_within_last_entry).is_err());
    assert_eq!(count(&dir), 4);
    assert_eq!(timeline.append(&chunk(4..8)).unwrap(), 4);
}

#[test]
fn an_incomplete_snapshot_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("a");
    let mut timeline = begin(&dir);
    let snapshot = testdata::snapshots()[0].clone();
    let fetch = async |file: &mut File| {
        file.write_all(&snapshot[..snapshot.len() / 2])?;
        Ok::<_, io::Error>(StartState::current(Zxid::from_u64(9)))
    };
    assert!(futures_lite::future::block_on(timeline.add_snapshot(fetch)).is_err());
    assert_eq!(snapshots(&dir.join(VERSION_DIR)).unwrap().len(), 1);
}

/// SMB refuses to rename a directory with an open file, and `backup --since` renames a timeline that has a log.
#[test]
fn no_file_stays_open() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let mut timeline = begin(&dir.join("a"));
    timeline.append(&chunk(0..4)).unwrap();
    timeline.append(&chunk(4..8)).unwrap();

    for descriptor in fs::read_dir("/proc/self/fd").unwrap().flatten() {
        let file = fs::read_link(descriptor.path()).unwrap_or_default();
        assert!(!file.starts_with(&dir), "{} is open", file.display());
    }
}
