//! Saves the *tail* that a truncation removes from the log, as a log of its own.
//!
//! After an ordinary failover, a tail has only proposals that were never committed. A member cannot tell those from its
//! last writes before a crash, which were committed without its knowledge. It therefore saves every tail, and raises no
//! alarm. A log whose tail is known to be committed is not truncated at all.
//!
//! Invariant: a tail is durable before the log is truncated, unless it cannot be written.

use std::error::Error;
use std::path::Path;

use ids::Zxid;
use output::cause::with_cause;
use storage::{AppendError, Disk, Log, LogOptions, Strategy, SyncError, prepare_generation, remove_generation};

use super::reading::SLICE_BYTES;

/// Older tails are removed beyond this number, or this total size.
const TAILS_MAX: usize = 16;
const TAILS_MAX_BYTES: u64 = 64 << 20;

/// Most tails have a few transactions, and the member waits while a segment is created.
const SEGMENT_LEN_MAX: u64 = 256 << 10;

const NAME_PREFIX: &str = "after-";

/// Saves the transactions after `last` in a directory below `parent`, if there are any.
///
/// Most failures are only logged. A member with a full disk could otherwise not rejoin after any failover.
///
/// # Errors
/// A sync has failed. The process must exit.
pub(super) async fn save<D: Disk>(disk: &D, parent: &Path, log: &Log<D>, last: Zxid) -> Result<(), SyncError> {
    let end = log.durable_seq();
    if end <= last.to_u64() {
        return Ok(());
    }
    // With leading zeros, the names sort like their zxids.
    let name = format!("{NAME_PREFIX}{:#018x}-to-{end:#018x}", last.to_u64());
    let dir = parent.join(&name);
    if let Err(error) = copy(disk, &dir, log, last).await {
        if let Some(error) = error.downcast_ref::<SyncError>() {
            return Err(error.clone());
        }
        tracing::warn!("cannot save the truncated transactions: {}", with_cause(&*error));
        // A part of them would look complete.
        let _ = remove_generation(disk, &dir).await;
        return Ok(());
    }

    tracing::info!(dir = %dir.display(), "saved the transactions that the leader has not committed");
    if let Err(error) = remove_oldest(disk, parent, &name).await {
        tracing::warn!("cannot remove old files in {}: {error}", parent.display());
    }
    Ok(())
}

async fn copy<D: Disk>(disk: &D, dir: &Path, log: &Log<D>, last: Zxid) -> Result<(), Box<dyn Error>> {
    prepare_generation(disk, dir).await?;
    let options = LogOptions {
        dir: dir.to_owned(),
        salt: random::bits(),
        strategy: Strategy::Buffered,
        may_create_after_snapshot: true,
        ..log.options().clone()
    };
    let options = options.with_segment_len(log.options().segment_len.min(SEGMENT_LEN_MAX));
    let ignore_record = |_, _: &[u8]| Ok(());
    let ignore_progress = |_done, _total| ();
    let (tail, _) = Log::open(disk.clone(), options, last.to_u64(), ignore_record, ignore_progress).await?;

    let mut cursor = log.read_after_async(last.to_u64()).await?;
    loop {
        let records = cursor.next_records(SLICE_BYTES as usize).await?;
        if records.is_empty() {
            tail.sync().await?;
            return Ok(());
        }
        for (seq, entry) in records {
            append(&tail, seq, &entry).await?;
        }
    }
}

/// Appends an entry, and first makes room for it if necessary.
async fn append<D: Disk>(tail: &Log<D>, seq: u64, entry: &[u8]) -> Result<(), Box<dyn Error>> {
    let mut appended = tail.append(seq, entry);
    if appended == Err(AppendError::Busy) {
        tail.sync().await?;
        appended = tail.append(seq, entry);
    }
    if appended == Err(AppendError::NoSpace) {
        tail.sync().await?;
        tail.prepare_next().await?;
        appended = tail.append(seq, entry);
    }
    Ok(appended?)
}

/// Removes the tails beyond the limits, except for the one that has just been `saved`.
async fn remove_oldest<D: Disk>(disk: &D, parent: &Path, saved: &str) -> Result<(), Box<dyn Error>> {
    let mut names = disk.names_async(parent).await?;
    names.retain(|name| name.starts_with(NAME_PREFIX));
    names.sort_by(|one, other| (other == saved, other).cmp(&(one == saved, one)));

    let mut total_bytes = 0;
    for (position, name) in names.iter().enumerate() {
        let dir = parent.join(name);
        total_bytes += disk.list(&dir).await?.iter().map(|file| file.len).sum::<u64>();
        let is_within_limits = position < TAILS_MAX && total_bytes <= TAILS_MAX_BYTES;
        if !is_within_limits && name != saved {
            remove_generation(disk, &dir).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use storage::MemDisk;
    use storage::mem::block_on;

    use super::*;

    const PARENT: &str = "/truncated";

    /// Returns a log with the seqs from 1 on, and records of these lengths.
    fn log_with(disk: &MemDisk, lens: &[usize]) -> Log<MemDisk> {
        let options = LogOptions::new("/log", 1).with_segment_len(1 << 20);
        let (log, _) = block_on(Log::open(disk.clone(), options, 0, |_, _: &[u8]| Ok(()), |_, _| ())).unwrap();
        for (seq, len) in (1..).zip(lens) {
            block_on(append(&log, seq, &vec![7; *len])).unwrap();
        }
        block_on(log.sync()).unwrap();
        log
    }

    /// Saves the tail after `last`, and returns the names of all tails.
    fn save_after(disk: &MemDisk, log: &Log<MemDisk>, last: u64) -> Vec<String> {
        block_on(save(disk, Path::new(PARENT), log, Zxid::from_u64(last))).unwrap();
        let mut names = disk.names(Path::new(PARENT)).unwrap();
        names.sort();
        names
    }

    #[test]
    fn a_tail_has_every_record_after_the_truncation_point() {
        let disk = MemDisk::without_history();
        let lens = [10, 20, 100_000, 100_000, 100_000, 900_000, 30, 2_000_000];
        let names = save_after(&disk, &log_with(&disk, &lens), 1);
        assert_eq!(names, ["after-0x0000000000000001-to-0x0000000000000008"]);

        let mut found = Vec::new();
        let collect = |_, record: &[u8]| {
            found.push(record.len());
            Ok(())
        };
        let options = LogOptions::new(Path::new(PARENT).join(&names[0]), 0);
        block_on(Log::open(disk.clone(), options, 1, collect, |_, _| ())).unwrap();
        assert_eq!(found, lens[1..]);
    }

    #[test]
    fn only_the_newest_tails_stay() {
        let disk = MemDisk::without_history();
        let log = log_with(&disk, &[10; TAILS_MAX + 2]);
        let mut names = Vec::new();
        for last in 0..=log.last_seq() {
            names = save_after(&disk, &log, last);
        }
        assert_eq!(names.len(), TAILS_MAX);
        assert!(names[0].starts_with("after-0x0000000000000002-"), "{names:?}");
    }

    #[test]
    fn older_tails_make_room_for_a_large_one() {
        let disk = MemDisk::without_history();
        let log = log_with(&disk, &[8 << 20; 5]);
        assert_eq!(save_after(&disk, &log, 0).len(), 1);
        let names = save_after(&disk, &log, 1);
        assert_eq!(names, ["after-0x0000000000000001-to-0x0000000000000005"]);
    }
}
