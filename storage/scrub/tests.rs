//! Compares verification with recovery. The files are written on a disk in memory, and copied to real files.

use std::fs;
use std::path::Path;

use futures_lite::future::block_on;
use tempfile::TempDir;

use super::*;
use crate::log::tests::{expected, open, open_from, replayed_from, write};
use crate::mem::MemDisk;
use crate::snapshot::{CHUNK_LEN, SnapshotWriter};

/// Copies a segment to `dir` after `change`, and returns its description there.
fn copy(disk: &MemDisk, segment: &DurableSegment, dir: &TempDir, change: impl FnOnce(&mut Vec<u8>)) -> DurableSegment {
    let mut bytes = disk.map(&segment.path).expect("the segment exists").to_vec();
    change(&mut bytes);
    let path = dir.path().join("segment");
    fs::write(&path, bytes).expect("the directory is writable");
    DurableSegment {
        path,
        ..segment.clone()
    }
}

fn verify(segment: &DurableSegment, previous: Option<Cursor>) -> Result<Cursor, VerifyError> {
    segment.verify(&ScrubTarget::on_disk(&segment.path), previous, &mut |_| ())
}

fn damage_offset<T: std::fmt::Debug>(result: Result<T, VerifyError>) -> u64 {
    match result {
        Err(VerifyError::Damaged { offset, .. }) => offset,
        other => panic!("the damage was not found: {other:?}"),
    }
}

/// Verifies all segments in order, and returns their ends.
fn verify_all(disk: &MemDisk, log: &Log<MemDisk>, dir: &TempDir) -> Vec<Cursor> {
    let mut ends = Vec::new();
    for segment in log.durable_segments() {
        let previous = ends.last().copied();
        let on_disk = verify(&copy(disk, &segment, dir, |_| ()), previous);
        let in_memory = segment.verify(&disk.scrub_target(&segment.path), previous, &mut |_| ());

        let end = on_disk.expect("the segment is intact");
        assert_eq!(in_memory.ok(), Some(end));
        ends.push(end);
    }
    ends
}

#[test]
fn closed_truncated_and_open_segments_pass_and_a_change_in_any_used_block_does_not() {
    let disk = MemDisk::new();
    let dir = TempDir::new().unwrap();
    let (log, ..) = open(&disk);
    write(&log, 1..=300);
    block_on(log.truncate_after(180)).unwrap();
    write(&log, 400..=450);
    log.append(451, b"not durable").unwrap();

    let ends = verify_all(&disk, &log, &dir);
    let last_seqs: Vec<u64> = ends.iter().map(|end| end.last_seq).collect();
    assert_eq!(last_seqs[1..], [180, 450]);

    for (segment, end) in log.durable_segments().iter().zip(&ends) {
        for at in (20..end.offset).step_by(BLOCK).chain([end.offset - 1]) {
            let changed = copy(&disk, segment, &dir, |bytes| bytes[at as usize] ^= 1);
            let offset = damage_offset(verify(&changed, None));
            // The reported offset is the start of the damaged record or header, which is shorter than this.
            let record_len_max = 1024;
            assert!(
                (at.saturating_sub(record_len_max)..=at).contains(&offset),
                "{offset} for {at}"
            );
        }

        let shortened = copy(&disk, segment, &dir, |bytes| bytes.truncate(bytes.len() - 1));
        damage_offset(verify(&shortened, None));

        // A segment does not follow its own end.
        let intact = copy(&disk, segment, &dir, |_| ());
        assert_eq!(damage_offset(verify(&intact, Some(*end))), 0);
    }
}

#[test]
fn recovery_does_not_read_a_segment_that_was_closed_early() {
    let disk = MemDisk::new();
    let dir = TempDir::new().unwrap();
    let (log, ..) = open(&disk);
    write(&log, 1..=10);
    let damaged = log.durable_segments().remove(0);

    log.close_segment(damaged.id);
    block_on(log.sync()).unwrap();
    log.close_segment(damaged.id);
    assert_eq!(verify_all(&disk, &log, &dir).len(), 2);

    disk.corrupt(&damaged.path, |bytes| bytes.fill(7));
    drop(log);
    let (log, ..) = open_from(&disk, damaged.last_seq).unwrap();
    write(&log, 11..=12);
    drop(log);
    assert_eq!(replayed_from(&disk, damaged.last_seq), expected(11..=12));
}

#[test]
fn a_snapshot_is_read_in_small_pieces_and_a_change_in_any_block_is_found() {
    const SEQ: u64 = 7;
    const SEQ_FIELD_AT: u64 = 16;
    const READ_LEN_MAX: u64 = 64 << 10;
    let disk = MemDisk::new();
    let dir = TempDir::new().unwrap();
    block_on(async {
        disk.create_dir(Path::new("/snapshots")).await.unwrap();
        let mut writer = SnapshotWriter::create(disk.clone(), Path::new("/snapshots"), SEQ)
            .await
            .unwrap();
        writer.write(&vec![1; CHUNK_LEN + 5000]).await.unwrap();
        writer.finish(b"metadata").await.unwrap();
    });

    let intact = disk.map(&disk.paths()[0]).unwrap().to_vec();
    let path = dir.path().join("snapshot");
    let verify = |bytes: &[u8], seq| {
        fs::write(&path, bytes).unwrap();
        verify_snapshot(&ScrubTarget::on_disk(&path), seq, &mut |len| {
            assert!(len <= READ_LEN_MAX);
        })
    };

    verify(&intact, SEQ).unwrap();
    assert_eq!(damage_offset(verify(&intact, SEQ + 1)), SEQ_FIELD_AT);
    for at in (BLOCK - 1..intact.len()).step_by(BLOCK) {
        let mut changed = intact.clone();
        changed[at] ^= 1;
        assert!(damage_offset(verify(&changed, SEQ)) <= at as u64);
    }

    for len in [0, 1, BLOCK, 2 * BLOCK, intact.len() - 1] {
        damage_offset(verify(&intact[..len], SEQ));
    }
}

#[test]
fn a_lack_of_resources_is_not_damage() {
    let error = |errno: rustix::io::Errno| error::failed(Path::new("file"), 0, errno.into());
    assert!(matches!(error(rustix::io::Errno::MFILE), VerifyError::Io { .. }));
    assert!(matches!(error(rustix::io::Errno::IO), VerifyError::Damaged { .. }));
}
