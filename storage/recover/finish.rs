//! The changes that recovery makes on disk: creating a new log, wiping a torn tail, and removing leftover files.
//!
//! Any of them may be interrupted by another crash, and is then repeated at the next start.

use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;

use probe::Probe;

use super::{End, Recovered};
use crate::disk::{
    BLOCK, Disk, DiskFile, OpenMode, block_down, block_up, ignore_not_found, never_stop, rewrite, write_padded,
    write_zeros,
};
use crate::error::OpenError;
use crate::log::{Active, LogOptions, Prepared, SegmentInfo, State};
use crate::prepare::{self, SPARES_MAX};
use crate::record::{Batch, Position, SegmentId};
use crate::segment::{self, BATCHES_AT, Header};

/// Creates a new log. Its first segment gets its final name only after its header and an empty batch are durable.
pub(crate) async fn create<D: Disk>(
    disk: &D,
    options: &LogOptions,
    index: u64,
    prev_seq: u64,
) -> Result<(), OpenError> {
    let segment_id = SegmentId {
        salt: options.salt,
        index,
    };
    let header = Header {
        format: options.format,
        ..Header::first(segment_id, options.segment_len, prev_seq)
    };
    let batch = Batch {
        segment_id,
        durable: Position {
            index,
            offset: BATCHES_AT,
        },
        len: 0,
        count: 0,
        flags: 0,
        chain: header.link,
        end_chain: header.link,
        gap: 0,
    };

    let mut bytes = vec![0; 2 * BLOCK];
    header.encode(&mut bytes);
    batch.encode(BATCHES_AT, &mut bytes[BLOCK..]);

    let path = options.dir.join(segment::name(index));
    let created = prepare::create_segment(disk, options, index, &bytes, never_stop).await;
    created.map_err(|step| OpenError::io(step.action, &path)(step.source))?;
    Ok(())
}

/// Prepares the log for appending: wipes the torn tail, makes the last batches durable, adopts the next segment if it
/// exists, and removes the leftovers of a crash.
///
/// A log that `recovered` reports as created is durable already, and is not synced again. A running server also creates
/// logs, and must be able to give one up after any error, which it may not do after a failed sync of a log.
pub(super) async fn make_writable<D: Disk>(
    disk: &D,
    options: &LogOptions,
    end: End,
    segments: VecDeque<SegmentInfo>,
    recovered: &Recovered,
) -> Result<State<D::File>, OpenError> {
    let Header {
        segment_id,
        segment_len,
        ..
    } = end.header;
    let path = options.dir.join(segment::name(segment_id.index));
    let file = disk
        .open(&path, OpenMode::Existing, options.strategy)
        .await
        .map_err(OpenError::io("open", &path))?;

    let tail = partial_block(&end);
    if !recovered.created {
        make_end_durable(&file, &path, &end, &tail).await?;
    }

    let Adopted { next, spares } = clean_directory(disk, options, &segments, end.closed).await?;
    let active = Active {
        file: Rc::new(file),
        segment_id,
        segment_len,
        cursor: end.cursor,
        closed: end.closed,
        tail,
    };
    let mut state = State::new(active, segments, end.needs_proof, options.format);
    state.next = next;
    state.spares = spares;
    Ok(state)
}

/// Returns the bytes of the log's last, partial block, which the next batch shares.
fn partial_block(end: &End) -> Vec<u8> {
    let tail_at = (block_down(end.cursor.offset) - end.last_write_at) as usize;
    let tail_end = (end.cursor.offset - end.last_write_at) as usize;
    end.last_write[tail_at..tail_end].to_vec()
}

/// Rewrites the last batches, wipes the torn tail after them, and syncs the segment. `tail` is the [`partial_block`].
async fn make_end_durable<F: DiskFile>(file: &F, path: &Path, end: &End, tail: &[u8]) -> Result<(), OpenError> {
    rewrite(file, &end.last_write, end.last_write_at)
        .await
        .map_err(OpenError::io("rewrite the last batch of", path))?;

    if let Some(torn_end) = end.torn_end {
        Probe::TornTailWiped.reach();
        wipe(file, tail, end.cursor.offset, torn_end)
            .await
            .map_err(OpenError::io("wipe the torn tail of", path))?;
    }

    // Sync even if there was no torn tail, because the previous process may have wiped one and exited before it synced
    // the wipe.
    file.sync().await.map_err(OpenError::io("sync", path))
}

/// Writes zeros from `offset` to the end of the block that holds `end`. `tail` holds the bytes from the start of the
/// first block up to `offset`, which are preserved.
pub(crate) async fn wipe<F: DiskFile>(file: &F, tail: &[u8], offset: u64, end: u64) -> std::io::Result<()> {
    assert_eq!(
        tail.len() as u64,
        offset - block_down(offset),
        "the tail starts at its block"
    );
    if !tail.is_empty() {
        write_padded(file, tail, block_down(offset)).await?;
    }
    write_zeros(file, block_up(offset), block_up(end)).await
}

/// The files outside the log that recovery keeps for later use.
struct Adopted<F: DiskFile> {
    next: Option<Prepared<F>>,
    spares: Vec<u64>,
}

/// Adopts the prepared segment after the active one, keeps a spare, and removes the other segment files that are not
/// part of the log. `closed` is whether the active segment has its closing batch.
async fn clean_directory<D: Disk>(
    disk: &D,
    options: &LogOptions,
    segments: &VecDeque<SegmentInfo>,
    closed: bool,
) -> Result<Adopted<D::File>, OpenError> {
    let dir = &options.dir;
    let active_index = segments.back().expect("a log has a segment").index;
    let mut next = None;
    let mut spares = Vec::new();

    for entry in disk.list(dir).await.map_err(OpenError::io("list", dir))? {
        let has_segment_len = entry.len == options.segment_len;
        let path = dir.join(&entry.name);
        if let Some(index) = segment::index_of(&entry.name) {
            // Keep the segments of the log. An older segment that is not among them was dropped by a truncation. It may
            // be removed, because the caller's sync has made that truncation durable.
            if segments.iter().any(|info| info.index == index) {
                continue;
            }
            let is_successor = index == active_index + 1;
            if is_successor && has_segment_len {
                next = Some(adopt_next(disk, options, &path, index).await?);
                continue;
            }
            // A successor of the wrong length is kept until it is replaced, because the active segment's closing batch
            // requires a file of that name.
            if is_successor && closed {
                continue;
            }
        } else if let Some(number) = segment::spare_number_of(&entry.name) {
            if has_segment_len && spares.len() < SPARES_MAX {
                spares.push(number);
                continue;
            }
        } else if segment::new_number_of(&entry.name).is_none() {
            continue; // The file does not belong to the log.
        }

        // A cancelled preparation may have renamed its file since the directory was listed.
        ignore_not_found(disk.remove(&path).await).map_err(OpenError::io("remove", &path))?;
    }

    // Always sync, because the previous process may have died between a rename and its directory sync.
    disk.sync_dir(dir)
        .await
        .map_err(OpenError::io("sync the directory", dir))?;
    Ok(Adopted { next, spares })
}

/// Opens a prepared segment, and wipes the segment header and the batch header that a torn first batch may have left in
/// it. Otherwise that old batch could appear valid once the log writes a new header to this segment.
async fn adopt_next<D: Disk>(
    disk: &D,
    options: &LogOptions,
    path: &Path,
    index: u64,
) -> Result<Prepared<D::File>, OpenError> {
    let file = disk
        .open(path, OpenMode::Existing, options.strategy)
        .await
        .map_err(OpenError::io("open", path))?;
    write_zeros(&file, 0, BATCHES_AT + BLOCK as u64)
        .await
        .map_err(OpenError::io("wipe the header of", path))?;
    file.sync().await.map_err(OpenError::io("sync", path))?;
    Ok(Prepared {
        index,
        file: Rc::new(file),
    })
}
