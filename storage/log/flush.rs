//! Writes batches to the page cache without a sync, as `forceSync=no` requests.
//!
//! Such a batch survives the death of the process, so the rest of the log treats it as durable. The part of the log that
//! also survives a power cut is *stable*.
//!
//! Invariant: a batch records only the stable position as durable, and a segment is synced before the next one begins.
//! Whatever a power cut leaves of the unsynced batches is therefore a torn tail.

use std::rc::Rc;

use super::state::{ChunkKind, Unsynced};
use super::{Log, SyncGuard};
use crate::disk::{Disk, DiskFile, Wait};
use crate::error::SyncError;

/// The length of the unsynced batches from which a flush syncs. It bounds how long any sync delays the next batch.
const UNSYNCED_LEN_MAX: u64 = 4 << 20;

impl<D: Disk> Log<D> {
    /// Like [`sync_by`](Log::sync_by). Without [`force_sync`](super::LogOptions::force_sync), it usually returns as soon
    /// as the kernel has the records.
    ///
    /// # Errors
    /// As [`sync`](Log::sync).
    ///
    /// # Panics
    /// As `sync`.
    ///
    /// # Cancel safety
    /// As `sync`.
    pub async fn flush(&self, wait: Wait) -> Result<(), SyncError> {
        if self.may_skip_sync() {
            self.write_unsynced(wait).await
        } else {
            self.sync_by(wait).await.map(|_| ())
        }
    }

    /// Makes the next [`flush`](Log::flush) a sync.
    pub fn require_sync(&self) {
        self.state.borrow_mut().is_sync_required = true;
    }

    /// Returns whether a [required](Log::require_sync) sync has flushed records to cover.
    pub fn is_sync_due(&self) -> bool {
        let state = self.state.borrow();
        state.is_sync_required && state.unsynced.is_some()
    }

    /// Returns the highest seq that survives a power cut.
    pub fn stable_seq(&self) -> u64 {
        let state = self.state.borrow();
        let unsynced = state.unsynced.as_ref();
        unsynced.map_or(state.durable_seq, |unsynced| unsynced.stable_seq)
    }

    /// Syncs the flushed batches, if there are any.
    pub(super) async fn sync_flushed(&self) -> Result<(), SyncError> {
        let (file, index) = {
            let state = self.state.borrow();
            match (&state.failed, &state.unsynced) {
                (Some(failed), _) => return Err(failed.clone()),
                (None, None) => return Ok(()),
                (None, Some(unsynced)) => (Rc::clone(&unsynced.file), unsynced.start.index),
            }
        };
        file.sync().await.map_err(|source| self.fail("sync", index, source))?;
        self.state.borrow_mut().unsynced = None;
        Ok(())
    }

    fn may_skip_sync(&self) -> bool {
        let state = self.state.borrow();
        if self.options.force_sync || state.is_sync_required || state.failed.is_some() {
            return false;
        }
        let is_short = |unsynced: &Unsynced<D::File>| state.durable.offset - unsynced.start.offset < UNSYNCED_LEN_MAX;
        state.continues_durable_segment() && state.unsynced.as_ref().is_none_or(is_short)
    }

    async fn write_unsynced(&self, wait: Wait) -> Result<(), SyncError> {
        let guard = SyncGuard::begin(self);
        let taken = self.state.borrow_mut().take(ChunkKind::Open);
        let (chunk, len) = taken.expect("a chunk is open");
        let extent = chunk.extent();
        let written = chunk
            .file
            .write_cached(chunk.buffer, len, chunk.file_offset, wait)
            .await;
        written.map_err(|source| self.fail("write", extent.end.index, source))?;

        {
            let state = &mut *self.state.borrow_mut();
            state.unsynced.get_or_insert(Unsynced {
                file: chunk.file,
                start: state.durable,
                stable_seq: state.durable_seq,
            });
            state.on_durable(extent);
        }
        if wait == Wait::Blocking && self.needs_free_space() {
            self.check_free_space();
        }
        guard.end();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use futures_lite::future::block_on;

    use super::*;
    use crate::log::LogOptions;
    use crate::log::tests::{expected, open_with, options, payload, replayed};
    use crate::mem::{Call, MemDisk};

    fn open_unsynced(disk: &MemDisk, options: LogOptions) -> Log<MemDisk> {
        let options = LogOptions {
            force_sync: false,
            ..options
        };
        open_with(disk, options, 0).unwrap().0
    }

    fn flush(log: &Log<MemDisk>, seq: u64) {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &payload(seq)).unwrap();
        block_on(log.flush(Wait::Async)).unwrap();
        assert_eq!(log.durable_seq(), seq);
    }

    #[test]
    fn a_kill_loses_nothing_and_a_power_cut_only_an_unsynced_end() {
        let disk = MemDisk::without_history();
        let log = open_unsynced(&disk, options());
        for seq in 1..=300 {
            flush(&log, seq);
            if seq % 20 != 0 {
                continue;
            }
            assert_eq!(replayed(&disk.copy()), expected(1..=seq));
            assert_eq!(replayed(&disk.crash()), expected(1..=log.stable_seq()));
            for seed in 0..20 {
                let records = replayed(&disk.crash_by(seed));
                let last = records.len() as u64;
                assert!(last >= log.stable_seq());
                assert_eq!(records, expected(1..=last));
            }
        }
        assert!((1..300).contains(&log.stable_seq()), "only a new segment syncs");
    }

    #[test]
    fn a_required_sync_covers_the_earlier_records() {
        let disk = MemDisk::new();
        let log = open_unsynced(&disk, options());
        flush(&log, 1);
        log.require_sync();
        assert!(log.is_sync_due());
        block_on(log.flush(Wait::Async)).unwrap();
        assert_eq!(replayed(&disk.crash()), expected([1]));

        flush(&log, 2);
        assert_eq!(log.stable_seq(), 1);
    }

    #[test]
    fn the_unsynced_end_is_bounded() {
        let disk = MemDisk::without_history();
        let log = open_unsynced(&disk, LogOptions::new("/log", 1).with_segment_len(2 * UNSYNCED_LEN_MAX));
        let quarter = vec![7; UNSYNCED_LEN_MAX as usize / 4];
        for seq in 1..=5 {
            assert_eq!(log.stable_seq(), 0);
            log.append(seq, &quarter).unwrap();
            block_on(log.flush(Wait::Async)).unwrap();
        }
        assert_eq!(log.stable_seq(), 5);
    }

    #[test]
    fn a_failed_sync_of_flushed_records_closes_the_log() {
        let disk = MemDisk::new();
        let log = open_unsynced(&disk, options());
        flush(&log, 1);
        disk.fail_next(Call::Sync, ErrorKind::Other);
        block_on(log.sync()).unwrap_err();
        block_on(log.sync()).unwrap_err();
        assert_eq!(log.stable_seq(), 0);
    }
}
