//! The log: records are appended in memory, and a sync makes all pending records durable with one write.
//!
//! Records go into the *open chunk*, which is a batch in memory. When the active segment is full, the chunk is
//! *sealed*: it takes no more records, and a new chunk is opened in the next segment. A sync writes the sealed chunks
//! and then the open one with `write_durable`.
//!
//! Invariants:
//!
//! - durable <= appended, and seqs increase.
//! - A sync writes a chunk only when everything before it is durable. Only a [`Window`] has several in flight. Each
//!   batch records the position that was durable when it was written.
//! - A failed sync is never retried. The failure is permanent.
//!
//! A record that does not fit into a segment of the usual length gets its own segment, which is created on demand.
//! Until then the append fails for lack of space, and the caller retries.
//!
//! The log is single-threaded, and no borrow is held across an await. Records may be appended during a sync, and are
//! written by the next one. Other modules add the methods that prepare and purge segments (`prepare`), read durable
//! records back (`read`), write without a sync (`flush`), truncate the log (`truncate`), restore removed segments (`held`), and leave
//! overwritten ones (`overwritten`).

mod chunk;
#[cfg(test)]
mod faults;
mod flush;
mod held;
mod landmarks;
mod overwritten;
mod read;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod truncate;
mod window;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use crate::disk::{BLOCK, Disk, DiskFile, FreeSpace, Strategy, Wait, block_up};
use crate::error::{AppendError, OpenError, SyncError};
use crate::held::HeldFiles;
use crate::record::{self, BATCH_HEADER_LEN, SegmentId};
use crate::segment::{self, BATCHES_AT, Format, SEGMENT_LEN_MAX, SEGMENT_LEN_MIN};
pub(crate) use chunk::Active;
pub use held::NeededSegment;
pub(crate) use landmarks::{Landmark, Landmarks};
pub use overwritten::Search;
pub use read::{Located, LogCursor};
use state::ChunkKind;
pub(crate) use state::{Prepared, SegmentInfo, State};
pub use truncate::Truncated;
pub use window::{Window, WindowEvent, Written, WrittenBy};

/// The options of a log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The log's directory, which holds nothing else.
    pub dir: PathBuf,
    /// Length of a new segment, in bytes; a multiple of [`BLOCK`]. ZooKeeper's preAllocSize maps onto it.
    pub segment_len: u64,
    /// The longest payload for which the log keeps space, in bytes. A longer one, up to [`RECORD_LEN_MAX`], is accepted
    /// once there is space for it.
    pub record_len_max: usize,
    /// The most bytes that may wait for a sync. At most half a segment. A longer record is accepted only if nothing
    /// else is pending.
    pub pending_len_max: usize,
    /// How batches are written to disk.
    pub strategy: Strategy,
    /// Whether [`Log::flush`] syncs every batch. If not, the strategy must use the page cache, and the format must be
    /// [`Format::Dense`].
    pub force_sync: bool,
    /// The format of a new log, and the newest one that an existing log may use. Writes can overlap only in
    /// [`Format::Gapped`].
    pub format: Format,
    /// A random number that is stored when the log is created, so that no client can craft a payload that looks like a
    /// batch.
    pub salt: u64,
    /// Whether to create a new log although a snapshot exists, as an import needs. Otherwise a snapshot without a log
    /// is an error.
    pub may_create_after_snapshot: bool,
}

impl LogOptions {
    /// Returns the default options for a log in `dir`.
    pub fn new(dir: impl Into<PathBuf>, salt: u64) -> LogOptions {
        LogOptions {
            dir: dir.into(),
            segment_len: 64 << 20,
            record_len_max: 8 << 20,
            pending_len_max: 32 << 20,
            strategy: Strategy::default(),
            force_sync: true,
            format: Format::default(),
            salt,
            may_create_after_snapshot: false,
        }
    }

    /// Sets the segment length to the nearest valid value, and `pending_len_max` to half of it. Also lowers a
    /// `record_len_max` that no segment could hold.
    #[must_use]
    pub fn with_segment_len(mut self, segment_len: u64) -> LogOptions {
        self.record_len_max = self.record_len_max.min(RECORD_LEN_MAX);
        self.segment_len = block_up(segment_len.clamp(SEGMENT_LEN_MIN, SEGMENT_LEN_MAX));
        self.pending_len_max = (self.segment_len / 2) as usize;
        self
    }

    /// Checks that the lengths are within their limits, and fit each other.
    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let invalid = |reason| Err(OpenError::Options { reason });
        let is_in_range = (SEGMENT_LEN_MIN..=SEGMENT_LEN_MAX).contains(&self.segment_len);
        if !is_in_range || !self.segment_len.is_multiple_of(BLOCK as u64) {
            return invalid("a log segment must be 64 KiB to 1 GiB long and a multiple of 4 KiB");
        }
        if self.record_len_max > RECORD_LEN_MAX {
            return invalid("the maximum record length must not exceed a quarter of the maximum segment length");
        }
        if self.pending_len_max as u64 > self.segment_len / 2 {
            return invalid("the limit on pending log data must not exceed half a segment");
        }
        Ok(())
    }

    /// Returns the longest payload for which space is reserved in advance, in bytes. Longer ones have to wait for
    /// space.
    fn preallocated_record_len_max(&self) -> usize {
        self.record_len_max.min((self.segment_len / 4) as usize)
    }
}

/// The maximum payload length of any log, in bytes: about a quarter of the maximum segment length.
pub const RECORD_LEN_MAX: usize = (SEGMENT_LEN_MAX / 4) as usize - BLOCK;

/// Returns the length of the shortest segment that holds a record of `len` bytes.
fn segment_len_for(len: usize) -> u64 {
    // A segment needs its header block, the header of the record's batch, the record, and a second batch header for the
    // empty batch that closes the segment.
    block_up(BATCHES_AT + (2 * BATCH_HEADER_LEN + len) as u64)
}

/// An append-only log of records with increasing seqs, stored in segment files. Appends go to memory, and a sync makes
/// them durable.
pub struct Log<D: Disk> {
    pub(crate) disk: D,
    pub(crate) options: LogOptions,
    /// Shared with cursors.
    pub(crate) state: Rc<RefCell<State<D::File>>>,
    /// The newest segments, which stay readable if another program removes them.
    pub(crate) held: HeldFiles,
    /// Whether a sync is in progress. This flag and the next three detect a caller that fails to serialize conflicting
    /// operations.
    syncing: Cell<bool>,
    pub(crate) preparing: Cell<bool>,
    pub(crate) purging: Cell<bool>,
    pub(crate) truncating: Cell<bool>,
    /// Whether the next segment is needed so soon that its preparation must skip filling it with zeros.
    pub(crate) is_urgent: Cell<bool>,
    /// Whether the last batch was written through a [`Window`].
    pub(crate) is_overlapping: Cell<bool>,
    /// The length of the prepared next segment, in bytes. It is meaningful only while there is such a segment.
    pub(crate) next_len: Cell<u64>,
    /// The segment length, in bytes, that a waiting record needs because it does not fit into a segment of the usual
    /// length. 0 if no record has requested a longer segment.
    pub(crate) requested_segment_len: Cell<u64>,
    /// The free space, in bytes, that the log may need beyond its allocated segments, as computed by the last
    /// [`check_free_space`](Log::check_free_space).
    free_bytes_wanted: Cell<u64>,
    /// The free space at that check, or `None` if it is unknown or unlimited.
    checked_space: Cell<Option<FreeSpace>>,
}

impl<D: Disk> Log<D> {
    /// Creates a log in the state that [`open`](Log::open) has recovered.
    pub(crate) fn new(disk: D, options: LogOptions, state: State<D::File>) -> Log<D> {
        Log {
            disk,
            next_len: Cell::new(options.segment_len),
            requested_segment_len: Cell::new(0),
            free_bytes_wanted: Cell::new(0),
            checked_space: Cell::new(None),
            options,
            state: Rc::new(RefCell::new(state)),
            held: HeldFiles::default(),
            syncing: Cell::new(false),
            preparing: Cell::new(false),
            purging: Cell::new(false),
            truncating: Cell::new(false),
            is_urgent: Cell::new(false),
            is_overlapping: Cell::new(false),
        }
    }

    /// Appends a record in memory. It is durable once a [`sync`](Log::sync) that started later has returned.
    ///
    /// # Errors
    /// The record was not appended. See [`AppendError`] for what the caller can do.
    ///
    /// # Panics
    /// If `seq` does not increase, or a truncation is in progress. Either would mix two histories.
    pub fn append(&self, seq: u64, payload: &[u8]) -> Result<(), AppendError> {
        self.append_parts(seq, &[payload])
    }

    /// Like [`append`](Log::append), but takes the payload in several parts, so that the caller need not concatenate
    /// them.
    ///
    /// # Errors
    /// As [`append`](Log::append).
    ///
    /// # Panics
    /// As [`append`](Log::append).
    pub(crate) fn append_parts(&self, seq: u64, parts: &[&[u8]]) -> Result<(), AppendError> {
        let payload_len: usize = parts.iter().map(|part| part.len()).sum();
        if payload_len > RECORD_LEN_MAX {
            return Err(AppendError::TooLong);
        }

        let state = &mut *self.state.borrow_mut();
        assert!(!self.truncating.get(), "nothing is appended while the log is truncated");
        assert!(
            seq > state.active.cursor.last_seq,
            "seq {seq:#x} after {:#x}",
            state.active.cursor.last_seq
        );
        if state.failed.is_some() {
            return Err(AppendError::Failed);
        }

        let len = record::record_len(payload_len);
        if !self.fits_pending_limit(state, len) {
            return Err(AppendError::Busy);
        }
        if !state.fits(len) {
            let has_rolled = self.try_roll(state, len);
            if !has_rolled {
                return Err(AppendError::NoSpace);
            }
        }
        state.push(seq, parts, len);
        Ok(())
    }

    /// Returns whether a record of `len` bytes fits within `pending_len_max`. If nothing else is pending, it may exceed
    /// the limit; further appends then fail until its write has started.
    fn fits_pending_limit(&self, state: &State<D::File>, len: usize) -> bool {
        let is_alone = state.pending_len == 0 && state.sealed_count() == 0;
        is_alone || state.pending_len + len <= self.options.pending_len_max
    }

    /// Rolls over to the next segment if that is ready and can hold a record of `len` bytes. Returns whether the log
    /// has rolled over.
    ///
    /// Otherwise the record has to wait, so this hurries the preparation of the next segment. It also requests a longer
    /// segment if the record needs one.
    fn try_roll(&self, state: &mut State<D::File>, len: usize) -> bool {
        if !self.is_next_ready(state, segment_len_for(len)) {
            return false;
        }
        self.requested_segment_len.set(0);
        state.roll(self.next_len.get())
    }

    /// Returns whether a next segment of at least `needed` bytes is prepared. Otherwise hurries its preparation.
    fn is_next_ready(&self, state: &mut State<D::File>, needed: u64) -> bool {
        if state.next.is_some() && needed <= self.next_len.get() {
            return true;
        }

        self.hurry();
        if needed > self.next_len_required() {
            self.requested_segment_len.set(needed);
            if let Some(waiter) = state.next_waiter.take() {
                waiter.wake();
            }
        }
        false
    }

    /// Closes the segment `id` early if it is the active one. The next [`sync`](Log::sync) makes that durable.
    ///
    /// If the next segment is not prepared yet, this only [hurries](Log::hurry) it, and the caller must try again.
    ///
    /// # Panics
    /// If a sync or a truncation is in progress.
    pub fn close_segment(&self, id: SegmentId) {
        assert!(
            !self.syncing.get() && !self.truncating.get(),
            "a segment is closed between other operations"
        );
        let state = &mut *self.state.borrow_mut();
        let is_active = state.failed.is_none() && state.active.segment_id == id;
        if !is_active {
            return;
        }
        let has_rolled = state.roll(self.next_len.get());
        if !has_rolled {
            self.hurry();
        }
    }

    /// Keeps the file of segment `id` from being reused after its purge, for as long as the returned handle exists.
    pub fn prevent_reuse(&self, id: SegmentId) -> Arc<()> {
        self.state.borrow_mut().pin(id.index)
    }

    /// Writes all pending records as one batch per segment, makes them durable, and returns the highest durable seq.
    ///
    /// Records that are appended in the meantime are written by the next sync. Returns immediately if nothing is
    /// pending.
    ///
    /// # Errors
    /// The log is permanently closed. It is unknown what is durable, so the process must exit. Later calls return the
    /// same error.
    ///
    /// # Panics
    /// If another sync of this log is in progress.
    ///
    /// # Cancel safety
    /// Not cancel safe: dropping the future before it completes closes the log, as an error does.
    pub async fn sync(&self) -> Result<u64, SyncError> {
        let durable_seq = self.sync_by(Wait::Async).await?;
        if self.needs_free_space() {
            self.check_free_space_async().await;
        }
        Ok(durable_seq)
    }

    /// Like [`sync`](Log::sync), but `wait` selects whether the thread blocks. With [`Wait::Async`], the caller checks
    /// the free space if the log [needs it](Log::needs_free_space), and can acknowledge the records first.
    ///
    /// # Errors
    /// As `sync`.
    ///
    /// # Panics
    /// As `sync`.
    ///
    /// # Cancel safety
    /// As `sync`.
    pub async fn sync_by(&self, wait: Wait) -> Result<u64, SyncError> {
        let guard = SyncGuard::begin(self);
        self.state.borrow_mut().is_sync_required = false;
        self.sync_flushed().await?;

        // Appends may seal more chunks during this loop. The loop still ends: it never writes the open chunk, so the
        // limit on pending bytes eventually stops the appends.
        while self.state.borrow().sealed_count() > 0 {
            self.write_chunk(ChunkKind::Sealed, wait).await?;
        }
        self.write_chunk(ChunkKind::Open, wait).await?;

        guard.end();
        Ok(self.state.borrow().durable_seq)
    }

    /// Writes an empty batch that proves that the previous batch was durable, so that later damage to it is not
    /// mistaken for a torn tail.
    ///
    /// Call this when the log is idle and before closing it. It writes nothing if the last batch needs no proof.
    ///
    /// # Errors
    /// As [`sync`](Log::sync).
    ///
    /// # Panics
    /// As [`sync`](Log::sync).
    ///
    /// # Cancel safety
    /// As [`sync`](Log::sync).
    pub async fn mark(&self) -> Result<(), SyncError> {
        // This comes first, because no record may join the empty batch before it is written.
        let guard = SyncGuard::begin(self);
        self.sync_flushed().await?;
        guard.end();
        {
            let state = &mut *self.state.borrow_mut();
            if state.failed.is_none() {
                state.begin_mark();
            }
        }
        self.sync().await.map(|_| ())
    }

    /// Returns the bytes of records that are waiting for a sync.
    pub fn pending(&self) -> usize {
        self.state.borrow().pending_len
    }

    /// Returns whether the log can accept another record. The server rejects writes while this is false.
    ///
    /// A record longer than a quarter of a segment may still have to wait, because its space is allocated on demand.
    pub fn has_room(&self) -> bool {
        !self.is_low_on_space() && self.has_room_for(self.options.preallocated_record_len_max())
    }

    /// Returns whether only a next segment can give the log [room](Log::has_room). That can be so while the active
    /// segment is almost empty, if it was created with other settings.
    pub(crate) fn waits_for_next_segment(&self) -> bool {
        let len = record::record_len(self.options.preallocated_record_len_max());
        !self.state.borrow().fits(len)
    }

    /// Returns whether [`append`](Log::append) would accept a payload of this length now.
    pub fn has_room_for(&self, payload_len: usize) -> bool {
        let state = self.state.borrow();
        let len = record::record_len(payload_len);
        let fits_next_segment = || state.next.is_some() && segment_len_for(len) <= self.next_len.get();
        payload_len <= RECORD_LEN_MAX
            && state.failed.is_none()
            && self.fits_pending_limit(&state, len)
            && (state.fits(len) || fits_next_segment())
    }

    /// Returns whether the disk was low on free space at the last [check](Log::check_free_space).
    pub fn is_low_on_space(&self) -> bool {
        self.checked_space()
            .is_some_and(|free| free.bytes < self.free_bytes_wanted())
    }

    /// Returns the free space at the last [check](Log::check_free_space), or `None` if it is unknown or unlimited.
    pub fn checked_space(&self) -> Option<FreeSpace> {
        self.checked_space.get()
    }

    /// Returns whether the log needs free space beyond its allocated segments. Each sync may then use some of it, so it
    /// must be checked again for [`has_room`](Log::has_room) to turn false in time.
    pub fn needs_free_space(&self) -> bool {
        self.free_bytes_wanted.get() > 0
    }

    /// Returns the free bytes below which the disk [is low on space](Log::is_low_on_space).
    pub fn free_bytes_wanted(&self) -> u64 {
        self.free_bytes_wanted.get()
    }

    /// Checks whether the disk has the space that cannot be allocated in advance: a dedicated segment for the longest
    /// record and, on copy-on-write file systems, all data that may be pending.
    ///
    /// Call this periodically, because other processes also fill the disk. It returns false if the free space is
    /// unknown or unlimited, in which case further calls are pointless.
    pub fn check_free_space(&self) -> bool {
        self.note_free_space(self.disk.free(&self.options.dir))
    }

    /// Like [`check_free_space`](Log::check_free_space), but only the calling task waits for the file system.
    pub async fn check_free_space_async(&self) -> bool {
        self.note_free_space(self.free_space().await)
    }

    /// Returns the free space on the log's disk, or `None` if it is unknown or unlimited.
    pub async fn free_space(&self) -> Option<FreeSpace> {
        self.disk.free_async(&self.options.dir).await
    }

    /// Records the result of a check of the free space. Returns whether the free space is known.
    fn note_free_space(&self, free: Option<FreeSpace>) -> bool {
        let Some(free) = free else { return false };

        // Only a record that does not fit into a usual segment needs a dedicated one.
        let dedicated_len = segment_len_for(record::record_len(self.options.record_len_max));
        let needs_dedicated_segment = dedicated_len > self.options.segment_len;
        let dedicated_segment_bytes = if needs_dedicated_segment { dedicated_len } else { 0 };
        let copy_on_write_bytes = if free.is_copy_on_write {
            self.options.pending_len_max as u64
        } else {
            0
        };

        self.free_bytes_wanted
            .set(dedicated_segment_bytes + copy_on_write_bytes);
        self.checked_space.set(Some(free));
        true
    }

    /// Returns the highest appended seq, durable or not.
    pub fn last_seq(&self) -> u64 {
        self.state.borrow().active.cursor.last_seq
    }

    /// Returns the highest durable seq.
    pub fn durable_seq(&self) -> u64 {
        self.state.borrow().durable_seq
    }

    /// Returns the options that the log was opened with.
    pub fn options(&self) -> &LogOptions {
        &self.options
    }

    /// Writes the next chunk of the given kind, if there is one.
    async fn write_chunk(&self, kind: ChunkKind, wait: Wait) -> Result<(), SyncError> {
        let taken = {
            let state = &mut *self.state.borrow_mut();
            if let Some(failed) = &state.failed {
                return Err(failed.clone());
            }
            state.take(kind)
        };
        let Some((chunk, len)) = taken else { return Ok(()) };

        let extent = chunk.extent();
        let written = chunk
            .file
            .write_durable(chunk.buffer, len, chunk.file_offset, wait)
            .await;
        match written {
            Ok(()) => self.state.borrow_mut().on_durable(extent),
            Err(source) => return Err(self.fail("write and sync", extent.end.index, source)),
        }

        if wait == Wait::Blocking && self.needs_free_space() {
            self.check_free_space();
        }
        Ok(())
    }

    /// Closes the log, and returns the error for this failure. The log keeps its first error for later syncs.
    fn fail(&self, action: &'static str, index: u64, source: io::Error) -> SyncError {
        let path = self.segment_path(index);
        let error = SyncError {
            action,
            path,
            source: Rc::new(source),
        };
        self.state.borrow_mut().failed.get_or_insert_with(|| error.clone());
        error
    }

    /// Returns the path of segment `index`, whether or not it exists.
    pub(crate) fn segment_path(&self, index: u64) -> PathBuf {
        self.options.dir.join(segment::name(index))
    }

    /// Returns the directory that holds the segments.
    pub(crate) fn dir(&self) -> &Path {
        &self.options.dir
    }
}

/// Marks an operation as in progress until it is dropped.
pub(crate) struct InProgress<'a> {
    flag: &'a Cell<bool>,
}

impl<'a> InProgress<'a> {
    /// Sets `flag`. Panics with the message `rule` if it is already set.
    pub(crate) fn begin(flag: &'a Cell<bool>, rule: &str) -> InProgress<'a> {
        assert!(!flag.get(), "{rule}");
        flag.set(true);
        InProgress { flag }
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.flag.set(false);
    }
}

/// Closes the log if a sync is cancelled.
struct SyncGuard<'a, D: Disk> {
    log: &'a Log<D>,
}

impl<'a, D: Disk> SyncGuard<'a, D> {
    fn begin(log: &'a Log<D>) -> SyncGuard<'a, D> {
        assert!(!log.syncing.get(), "one sync at a time");
        log.syncing.set(true);
        log.is_overlapping.set(false);
        SyncGuard { log }
    }

    /// Ends a complete sync, without closing the log.
    fn end(self) {
        self.log.syncing.set(false);
        std::mem::forget(self);
    }
}

impl<D: Disk> Drop for SyncGuard<'_, D> {
    fn drop(&mut self) {
        let index = self.log.state.borrow().active.segment_id.index;
        // If the sync has already failed, this call has no effect, because the log keeps its first error.
        self.log
            .fail("finish the sync of", index, io::Error::from(io::ErrorKind::Interrupted));
        self.log.syncing.set(false);
    }
}
