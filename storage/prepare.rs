//! The log's segment management: segments are prepared ahead of use, and purged once a snapshot covers them.
//!
//! `prepare_next` either creates `new.<n>` (allocate, fill with zeros, sync) or reuses `spare.<n>` (sync its name, wipe
//! its header, sync). It then renames the file to `segment.<next>` and syncs the directory. Only then may a batch be
//! written to it.
//!
//! `purge_before` removes segments, oldest first. It keeps some of their files as *spares*, which are reused for later
//! segments.
//!
//! Invariant: after a crash, a file named `segment.<n>` holds either the log's data or no valid header.
//!
//! Filling matters: a write to allocated but unwritten blocks makes the file system convert them in its journal, and
//! the sync waits for that. If the file system cannot allocate, filling is what reserves the space, so it always runs
//! to the end.
//!
//! Segments have the configured length, except for those that are created for a longer record.

use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use probe::Probe;

use crate::disk::{
    BLOCK, Disk, DiskFile, OpenMode, Strategy, ignore_not_found, write_padded, write_zeros, write_zeros_while,
};
use crate::error::{PrepareError, PurgeError, is_no_space};
use crate::log::{InProgress, Log, LogOptions, Prepared, SegmentInfo, State};
use crate::segment;

/// The maximum number of spares that recovery keeps at startup. It removes the others.
pub(crate) const SPARES_MAX: usize = 1;

/// The maximum number of spares that a purge keeps. Within this limit, a purge keeps as many spares as it frees
/// segments, because about that many are needed before the next purge. `PURGE_SPARES_MAX_BYTES` limits their total
/// size, except that [`PURGE_SPARES_MIN`] spares are always allowed.
const PURGE_SPARES_MAX: u64 = 4;
const PURGE_SPARES_MAX_BYTES: u64 = 256 << 20;
/// A purge may keep this many spares, however large a segment is and however little space is free.
const PURGE_SPARES_MIN: u64 = 1;
/// The free bytes that the disk must have for each byte of spares, so that spares do not take the space that the next
/// snapshot needs.
const FREE_PER_SPARE_BYTE: u64 = 32;

/// The pause between two 64 KiB slices while a segment is filled with zeros: 25 MB/s.
const FILL_PAUSE: Duration = Duration::from_micros(2_500);

/// The pause while filling is well ahead of the log: 1.6 MB/s, so that fewer than one sync in a hundred waits for a
/// slice.
const FILL_PAUSE_AHEAD: Duration = Duration::from_millis(40);

/// A step in the preparation of a segment that has failed.
pub(crate) struct FailedStep {
    /// The operation, as a verb.
    pub action: &'static str,
    pub source: io::Error,
}

/// Returns a function for `map_err` that names the step that has failed.
fn failed(action: &'static str) -> impl FnOnce(io::Error) -> FailedStep {
    move |source| FailedStep { action, source }
}

impl<D: Disk> Log<D> {
    /// Prepares the next segment, unless it is already prepared.
    ///
    /// Call this from a separate task, in a loop with [`next_wanted`](Log::next_wanted). After an error, call it again
    /// when there may be free space.
    ///
    /// # Errors
    /// No data was lost. The log accepts records as long as the active segment has space.
    ///
    /// # Panics
    /// If another call is in progress.
    ///
    /// # Cancel safety
    /// Cancel safe: the next call or the next start reuses or removes a partly prepared file.
    pub async fn prepare_next(&self) -> Result<(), PrepareError> {
        let _in_progress = InProgress::begin(&self.preparing, "one segment is made at a time");
        let options = LogOptions {
            segment_len: self.next_len_required(),
            ..self.options.clone()
        };

        if self.has_next(&self.state.borrow()) {
            self.is_urgent.set(false);
            return Ok(());
        }

        // Forget a prepared segment that is too short, before any I/O. The longer segment will replace its file, and
        // after an error it would be unknown whether that file is still the old one.
        self.state.borrow_mut().next = None;
        let index = self.state.borrow().active.segment_id.index + 1;
        let spare = self.take_spare(options.segment_len).await;

        let prepared = match spare {
            Some(number) => reuse_spare(&self.disk, &options, number, index).await,
            None => {
                let pace = async |filled| self.pace_filling(filled).await;
                create_segment(&self.disk, &options, index, &[], pace).await
            }
        };
        self.check_free_space_async().await;
        let file = prepared.map_err(|step| self.prepare_error(index, options.segment_len, step))?;
        self.hold_new_segment(index).await;

        let state = &mut *self.state.borrow_mut();
        assert_eq!(
            state.active.segment_id.index + 1,
            index,
            "the log cannot roll over without a next segment"
        );
        state.next = Some(Prepared {
            index,
            file: Rc::new(file),
        });
        self.next_len.set(options.segment_len);
        self.is_urgent.set(false);
        Ok(())
    }

    /// Takes a spare for a segment of `segment_len` bytes, and returns its number. Spares have the configured length.
    async fn take_spare(&self, segment_len: u64) -> Option<u64> {
        if segment_len != self.options.segment_len {
            return None;
        }
        loop {
            let number = self.state.borrow_mut().spares.pop()?;
            // Another program may have removed it.
            let path = self.dir().join(segment::spare_name(number));
            if self.disk.metadata_async(&path).await.is_ok() {
                return Some(number);
            }
        }
    }

    /// Speeds up the current or next preparation of a segment by skipping the zero fill. This only makes writes to that
    /// segment slower.
    pub fn hurry(&self) {
        self.is_urgent.set(true);
    }

    /// Returns the free space that [`prepare_next`](Log::prepare_next) would take. It takes none if it can reuse a
    /// spare.
    pub fn next_allocation_bytes(&self) -> u64 {
        let state = self.state.borrow();
        let len = self.next_len_required();
        let has_spare = len == self.options.segment_len && !state.spares.is_empty();
        if has_spare || self.has_next(&state) { 0 } else { len }
    }

    /// Returns the length that the next segment must have.
    pub(crate) fn next_len_required(&self) -> u64 {
        self.options.segment_len.max(self.requested_segment_len.get())
    }

    /// Returns whether a next segment is prepared, and is long enough.
    fn has_next(&self, state: &State<D::File>) -> bool {
        state.next.is_some() && self.next_len.get() >= self.next_len_required()
    }

    /// Waits until a segment must be prepared. Returns immediately if none is prepared. Otherwise waits until the log
    /// rolls over to it, or has a record that is too long for it.
    pub async fn next_wanted(&self) {
        poll_fn(|context| {
            let state = &mut *self.state.borrow_mut();
            if !self.has_next(state) {
                return Poll::Ready(());
            }
            state.next_waiter = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Removes the segments that hold no record at or above `seq`, and returns their number. Call it with the seq of
    /// the oldest retained snapshot.
    ///
    /// The directory is not synced. Segments that reappear after a crash are below the range that recovery reads, and
    /// are purged again.
    ///
    /// # Errors
    /// Some segments may have been removed, but none that is needed. Call it again after the next snapshot.
    ///
    /// # Cancel safety
    /// Cancel safe, with the same result as an error.
    ///
    /// # Panics
    /// If another purge or a truncation is in progress.
    pub async fn purge_before(&self, seq: u64) -> Result<usize, PurgeError> {
        assert!(!self.truncating.get(), "nothing is purged while the log is truncated");
        let _in_progress = InProgress::begin(&self.purging, "one purge at a time");
        self.remove_dropped_segments().await?;

        let spares_max = self.spares_max().await;
        let mut purged = 0;
        while let Some(index) = self.oldest_purgeable(seq) {
            // Keep no more spares than this purge frees segments.
            self.purge_oldest(index, spares_max.min(purged + 1)).await?;
            purged += 1;
        }
        Ok(purged)
    }

    /// Returns the most spares that a purge may keep, given the free space.
    async fn spares_max(&self) -> usize {
        let free = self.disk.free_async(self.dir()).await;
        let free_bytes = free.map_or(u64::MAX, |free| free.bytes);
        let affordable_bytes = free_bytes / FREE_PER_SPARE_BYTE;
        let budget_bytes = affordable_bytes.min(PURGE_SPARES_MAX_BYTES);
        let spares_within_budget = budget_bytes / self.options.segment_len;
        spares_within_budget.clamp(PURGE_SPARES_MIN, PURGE_SPARES_MAX) as usize
    }

    /// Purges the oldest segment, whose index is `index`. It becomes a spare if there are fewer than `spares_max`.
    async fn purge_oldest(&self, index: u64, spares_max: usize) -> Result<(), PurgeError> {
        let path = self.segment_path(index);
        // Remove the segment from the table before the first await, so that no new cursor can start to read it.
        let oldest = self.state.borrow_mut().segments.pop_front();
        let guard = PurgeGuard {
            log: self,
            info: oldest,
        };

        // A cursor can keep reading a mapped file after it is unlinked, but not after it is shrunk or overwritten.
        let is_pinned = self.state.borrow().is_pinned(index);
        let needs_spare = self.state.borrow().spares.len() < spares_max;
        let becomes_spare = !is_pinned && needs_spare && self.is_reusable(&path).await;
        if becomes_spare {
            let spare = self.dir().join(segment::spare_name(index));
            self.disk
                .rename(&path, &spare)
                .await
                .map_err(PurgeError::io("rename", &path))?;
        } else {
            let removed = if is_pinned {
                self.disk.remove(&path).await
            } else {
                self.disk.remove_large(&path).await
            };
            ignore_not_found(removed).map_err(PurgeError::io("remove", &path))?;
        }

        guard.commit();
        self.held.release(&path);
        if becomes_spare {
            self.state.borrow_mut().spares.push(index);
        }
        Ok(())
    }

    /// Pauses between two slices of the zero fill, and returns whether to continue filling.
    ///
    /// Filling is throttled, because every sync of the log also has to wait for the zeros that are in the disk's cache.
    /// `filled` is the number of bytes filled so far. The pause is short until `filled` is twice the used part of the
    /// active segment: at that pace the new segment is filled when the active one is half full. Beyond that, the pause
    /// is long. While writes overlap, there is no short pause: their gaps fill the active segment quickly, and the disk
    /// is so slow that its latency limits the pace.
    ///
    /// Filling stops when the new segment is needed soon: the active one is half full or has no
    /// [room](Log::has_room), `hurry` was called, or a record is waiting. The rest stays allocated and reads as zero;
    /// only the first write to each block is slower.
    async fn pace_filling(&self, filled: u64) -> bool {
        let (used, segment_len) = {
            let active = &self.state.borrow().active;
            (active.cursor.offset, active.segment_len)
        };
        let is_half_full = used > segment_len / 2;
        let needs_longer_segment = self.requested_segment_len.get() > self.options.segment_len;
        if is_half_full || self.waits_for_next_segment() || self.is_urgent.get() || needs_longer_segment {
            return false;
        }

        let is_ahead = filled > 2 * used;
        if is_ahead {
            self.disk.rest(FILL_PAUSE_AHEAD).await;
        } else if !self.is_overlapping.get() {
            self.disk.rest(FILL_PAUSE).await;
        }
        true
    }

    /// Returns how many segments [`purge_before`](Log::purge_before) would remove for `seq` once everything is durable.
    pub fn segments_before(&self, seq: u64) -> usize {
        let state = self.state.borrow();
        let successors = state.segments.iter().skip(1);
        successors.take_while(|next| next.prev_seq < seq).count()
    }

    /// Returns the oldest segment if all its records are below `seq`.
    fn oldest_purgeable(&self, seq: u64) -> Option<u64> {
        let state = self.state.borrow();
        let second = state.segments.get(1)?;
        // The second segment may exist only in memory. Until it is durable, the first one is the end of the log.
        let durable = second.index <= state.durable.index;
        (durable && second.prev_seq < seq).then_some(state.segments[0].index)
    }

    /// Returns whether a purged segment has the configured length.
    async fn is_reusable(&self, path: &Path) -> bool {
        self.disk
            .map_async(path)
            .await
            .is_ok_and(|map| map.len() as u64 == self.options.segment_len)
    }

    fn prepare_error(&self, index: u64, wanted: u64, step: FailedStep) -> PrepareError {
        let FailedStep { action, source } = step;
        if is_no_space(&source) {
            Probe::NoSpaceForSegment.reach();
            return PrepareError::NoSpace {
                dir: self.dir().to_owned(),
                wanted,
                source,
            };
        }
        PrepareError::Io {
            action,
            path: self.segment_path(index),
            source,
        }
    }
}

/// A segment that is being purged. It is put back into the table if the purge fails or is cancelled.
struct PurgeGuard<'a, D: Disk> {
    log: &'a Log<D>,
    info: Option<SegmentInfo>,
}

impl<D: Disk> PurgeGuard<'_, D> {
    /// Leaves the segment out of the table, because its purge has succeeded.
    fn commit(mut self) {
        self.info = None;
    }
}

impl<D: Disk> Drop for PurgeGuard<'_, D> {
    fn drop(&mut self) {
        if let Some(info) = self.info {
            self.log.state.borrow_mut().segments.push_front(info);
        }
    }
}

/// Creates and opens segment `index`.
///
/// It allocates the space first, so that a full disk is detected early. It then writes `head` (whole blocks) at the
/// start, fills the rest with zeros, and gives the file its final name.
/// `should_continue` is called with the offset that the filling has reached, and may stop it early.
pub(crate) async fn create_segment<D: Disk>(
    disk: &D,
    options: &LogOptions,
    index: u64,
    head: &[u8],
    should_continue: impl AsyncFn(u64) -> bool,
) -> Result<D::File, FailedStep> {
    let path = options.dir.join(segment::new_name(index));
    // Do not use the log's strategy, which may sync every write.
    let file = disk
        .open(&path, OpenMode::Fresh, Strategy::Direct)
        .await
        .map_err(failed("create"))?;

    let filled = fill(&file, options, head, should_continue).await;
    drop(file);
    if let Err(step) = filled {
        // Free the space for other uses. If the removal fails, the next attempt or the next start cleans up.
        let _ = disk.remove(&path).await;
        return Err(step);
    }
    install(disk, options, &path, index).await
}

/// Gives a new segment its full length, with `head` followed by zeros, and syncs it.
async fn fill<F: DiskFile>(
    file: &F,
    options: &LogOptions,
    head: &[u8],
    should_continue: impl AsyncFn(u64) -> bool,
) -> Result<(), FailedStep> {
    let is_reserved = file.reserve(options.segment_len).await.map_err(failed("allocate"))?;
    write_padded(file, head, 0).await.map_err(failed("write"))?;

    // Without a reservation, the file only grows by writing, so it must be filled to its full length.
    let should_continue = async |filled| should_continue(filled).await || !is_reserved;
    let filled = write_zeros_while(file, head.len() as u64, options.segment_len, should_continue).await;
    filled.map_err(failed("fill"))?;
    file.sync().await.map_err(failed("sync"))
}

/// Turns a spare into segment `index`. Once its header is wiped, nothing in it can be mistaken for log data.
async fn reuse_spare<D: Disk>(disk: &D, options: &LogOptions, number: u64, index: u64) -> Result<D::File, FailedStep> {
    Probe::SpareSegmentReused.reach();
    let path = options.dir.join(segment::spare_name(number));
    // Make the rename from `segment.<n>` to `spare.<n>` durable before the file is renamed again. Otherwise a crash
    // could leave the file under both its old and its new segment name, and a purge of the old name would then recycle
    // a file that is in use.
    disk.sync_dir(&options.dir)
        .await
        .map_err(failed("sync the directory of"))?;

    let file = disk
        .open(&path, OpenMode::Existing, Strategy::Direct)
        .await
        .map_err(failed("open"))?;
    write_zeros(&file, 0, BLOCK as u64)
        .await
        .map_err(failed("wipe the header of"))?;
    file.sync().await.map_err(failed("sync"))?;
    drop(file);

    install(disk, options, &path, index).await
}

/// Renames a finished segment into the log, and opens it for appending.
async fn install<D: Disk>(disk: &D, options: &LogOptions, from: &Path, index: u64) -> Result<D::File, FailedStep> {
    let path = options.dir.join(segment::name(index));
    disk.rename(from, &path).await.map_err(failed("rename"))?;
    disk.sync_dir(&options.dir)
        .await
        .map_err(failed("sync the directory of"))?;
    disk.open(&path, OpenMode::Existing, options.strategy)
        .await
        .map_err(failed("open"))
}

#[cfg(test)]
mod tests;
