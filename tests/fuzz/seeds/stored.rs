//! Seeds in the formats of Ringkeeper's own files, from the writers of the storage crate.

use std::path::{Path, PathBuf};

use futures_lite::future::block_on;
use storage::disk::BLOCK;
use storage::record::{ALIGN, BATCH_HEADER_LEN, Batch, Position, SegmentId, encode_record, record_len};
use storage::segment::{BATCHES_AT, Format, Header};
use storage::snapshot::SnapshotWriter;
use storage::{Disk, MemDisk, Register};

use crate::write;

/// Writes the corpora of log segments, snapshots and small files.
pub(crate) fn write_seeds() {
    let segment = segment();
    write("fuzz_segment", &[&segment[..], &segment[BATCHES_AT as usize..]]);
    write("fuzz_record", &[records()]);
    write("fuzz_mirrored", &[mirrored_file()]);
    write("fuzz_register", &[register()]);
    write(
        "fuzz_snapshot_file",
        &[snapshot_file(b"some state"), snapshot_file(&[])],
    );
}

/// Returns a segment of three batches with two records each, the last after a gap. The target also accepts batches
/// without a segment header.
fn segment() -> Vec<u8> {
    let segment_id = SegmentId { salt: 3, index: 1 };
    let mut bytes = vec![0; BATCHES_AT as usize];
    let header = Header {
        format: Format::Gapped,
        segment_id,
        segment_len: 65536,
        prev_seq: 0,
        prev_end: 0,
        link: 5,
        cut: 0,
    };
    header.encode(&mut bytes);
    let mut chain = header.link;
    for (first_seq, alignment) in [(1, ALIGN), (3, ALIGN), (5, BLOCK)] {
        let previous_end = bytes.len();
        let at = previous_end.next_multiple_of(alignment);
        bytes.resize(at + BATCH_HEADER_LEN, 0);
        let end_chain = append_records(first_seq, chain, &mut bytes);
        let len = u32::try_from(bytes.len() - at - BATCH_HEADER_LEN).expect("a small batch");
        let durable = Position {
            index: 1,
            offset: at as u64,
        };
        let batch = Batch {
            segment_id,
            durable,
            len,
            count: 2,
            flags: 0,
            chain,
            end_chain,
            gap: u32::try_from(at - previous_end).expect("less than a block"),
        };
        batch.encode(at as u64, &mut bytes[at..]);
        chain = end_chain;
    }
    bytes
}

/// Returns a one-byte record count followed by the records.
fn records() -> Vec<u8> {
    let mut bytes = vec![2];
    append_records(1, 0, &mut bytes);
    bytes
}

/// Appends two records and returns the checksum chain after them.
fn append_records(first_seq: u64, mut chain: u32, out: &mut Vec<u8>) -> u32 {
    for (seq, payload) in [(first_seq, &b"a payload"[..]), (first_seq + 1, b"")] {
        let at = out.len();
        out.resize(at + record_len(payload.len()), 0);
        chain = encode_record(chain, seq, &[payload], &mut out[at..]);
    }
    chain
}

/// Returns a mirrored file with a short value.
fn mirrored_file() -> Vec<u8> {
    let disk = MemDisk::new();
    let dir = Path::new("/m");
    block_on(disk.create_dir(dir)).expect("a disk in memory does not fail");
    block_on(storage::mirrored::save(&disk, dir, "file", b"one")).expect("a disk in memory does not fail");
    disk.bytes(&dir.join("file")).expect("the file was created")
}

/// Returns a register with a value in each slot.
fn register() -> Vec<u8> {
    let disk = MemDisk::new();
    let path = PathBuf::from("/r/register");
    block_on(async {
        disk.create_dir(Path::new("/r"))
            .await
            .expect("a disk in memory does not fail");
        let (register, _) = Register::open(&disk, &path)
            .await
            .expect("a disk in memory does not fail");
        for value in [&b"one"[..], b"another"] {
            register.save(value).await.expect("a disk in memory does not fail");
        }
    });
    disk.bytes(&path).expect("the file was created")
}

fn snapshot_file(payload: &[u8]) -> Vec<u8> {
    let disk = MemDisk::new();
    let dir = PathBuf::from("/s");
    block_on(async {
        disk.create_dir(&dir).await.expect("a disk in memory does not fail");
        let mut writer = SnapshotWriter::create(disk.clone(), &dir, 9)
            .await
            .expect("a disk in memory does not fail");
        writer.write(payload).await.expect("a disk in memory does not fail");
        writer
            .finish(b"metadata")
            .await
            .expect("a disk in memory does not fail");
    });
    disk.bytes(&dir.join(storage::snapshot::name(9)))
        .expect("a finished snapshot has its name")
}
