//! The mutable state of a log and its transitions: appending, rolling over to the next segment, and taking chunks to
//! write.
//!
//! Invariant: the active segment is the last one. Sealed chunks belong to earlier segments, and are written before the
//! open chunk.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::Waker;

use super::Landmarks;
use super::chunk::{Active, Chunk, Extent};
use crate::disk::{DiskFile, block_down, block_up};
use crate::error::SyncError;
use crate::record::{self, BATCH_HEADER_LEN, FLAG_CLOSES, Position, SegmentId};
use crate::segment::{Cursor, Format, Header, WINDOW_LEN};

/// The in-memory state of a log.
pub(crate) struct State<F: DiskFile> {
    pub active: Active<F>,
    /// The prepared segment that follows the active one.
    pub next: Option<Prepared<F>>,
    /// The format of the segments that follow the active one.
    pub(super) next_format: Format,
    /// Chunks of full segments, oldest first. They are written before the open one.
    sealed: VecDeque<Chunk<F>>,
    open: Option<Chunk<F>>,
    /// The encoded length of the records that wait for a sync.
    pub pending_len: usize,
    /// The position up to which the log is durable.
    pub durable: Position,
    pub durable_seq: u64,
    /// Set while the end of what counts as durable has only been flushed.
    pub(super) unsynced: Option<Unsynced<F>>,
    /// Whether the next flush must be a sync.
    pub(super) is_sync_required: bool,
    /// The highest seq that the caller has reported as committed since the log was opened, or 0.
    pub(super) committed_seq: u64,
    /// Whether the last durable batch holds records, so that no later batch proves them durable yet. Without that
    /// proof, recovery would treat damage to the batch as a torn write. `Log::mark` writes the proof.
    pub(super) needs_proof: bool,
    /// The error that has closed the log.
    pub failed: Option<SyncError>,
    /// Every segment of the log, oldest first, the active one last.
    pub segments: VecDeque<SegmentInfo>,
    /// Segments that a truncation dropped from the log and whose files still have to be removed.
    pub dropped_segments: Vec<u64>,
    /// The number of truncations since the log was opened. A cursor from before a truncation may point at removed
    /// records.
    pub truncations: u64,
    /// Segments that cursors have mapped. They may be removed, but never overwritten.
    pins: Vec<SegmentPin>,
    /// Purged segments that can be reused.
    pub spares: Vec<u64>,
    /// The task to wake when another segment must be prepared.
    pub next_waiter: Option<Waker>,
    /// Durable batches that the segments must still contain.
    pub landmarks: Landmarks,
    /// The segments that another program has overwritten, and that have not been set aside.
    pub overwritten: BTreeSet<u64>,
}

/// An entry in the segment table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    pub index: u64,
    pub format: Format,
    /// The highest seq before this segment.
    pub prev_seq: u64,
    /// The offset at which the segment ends, if it was truncated.
    pub cut_at: Option<u64>,
    /// Whether the previous table entry is this segment's predecessor in the log. If not, that entry is left over from
    /// an interrupted purge or has no valid header, and cursors cannot read it or any older entry.
    pub linked: bool,
}

/// Prevents the reuse of a segment for as long as its handle exists.
struct SegmentPin {
    index: u64,
    handle: Weak<()>,
}

impl SegmentPin {
    fn is_held(&self) -> bool {
        self.handle.strong_count() > 0
    }
}

/// A segment that is ready to be appended to.
pub(crate) struct Prepared<F: DiskFile> {
    pub index: u64,
    pub file: Rc<F>,
}

/// The batches at the end of the log that have not been synced. They are all in one segment.
pub(super) struct Unsynced<F> {
    pub file: Rc<F>,
    /// The end of the stable log.
    pub start: Position,
    pub stable_seq: u64,
}

/// Which chunk to write next.
#[derive(Clone, Copy)]
pub(super) enum ChunkKind {
    Sealed,
    Open,
}

impl<F: DiskFile> State<F> {
    /// Creates the state of a log that is durable up to the cursor of `active`. It keeps that segment's format, unless
    /// that is newer than `format_max`.
    pub(crate) fn new(
        active: Active<F>,
        segments: VecDeque<SegmentInfo>,
        needs_proof: bool,
        format_max: Format,
    ) -> State<F> {
        let last = *segments.back().expect("a log has a segment");
        assert_eq!(
            last.index, active.segment_id.index,
            "the active segment is the last one"
        );
        State {
            durable: Position {
                index: active.segment_id.index,
                offset: active.cursor.offset,
            },
            durable_seq: active.cursor.last_seq,
            unsynced: None,
            is_sync_required: false,
            committed_seq: 0,
            active,
            next: None,
            next_format: last.format.min(format_max),
            sealed: VecDeque::new(),
            open: None,
            pending_len: 0,
            needs_proof,
            failed: None,
            segments,
            dropped_segments: Vec::new(),
            truncations: 0,
            pins: Vec::new(),
            spares: Vec::new(),
            next_waiter: None,
            landmarks: Landmarks::default(),
            overwritten: BTreeSet::new(),
        }
    }

    /// Returns the number of sealed chunks waiting before the open one.
    pub(super) fn sealed_count(&self) -> usize {
        self.sealed.len()
    }

    /// Opens an empty batch if the last batch holds records that are not yet proven durable, and nothing else is
    /// pending.
    ///
    /// The empty batch usually shares a block with those records, so losing that block would destroy both the records
    /// and the proof. A copy of the batch, the *witness*, is therefore written to the next block, if the segment has
    /// one.
    pub(super) fn begin_mark(&mut self) {
        let is_idle = self.open.is_none() && self.sealed.is_empty();
        if is_idle && self.needs_proof && self.fits(0) {
            let mut chunk = Chunk::open_empty(&self.active);
            chunk.has_witness = block_up(chunk.end()) < self.active.segment_len;
            self.active.cursor.offset = chunk.end();
            self.open = Some(chunk);
        }
    }

    /// Returns whether a record of `len` bytes fits into the active segment, leaving space for the batch that closes
    /// it.
    pub(super) fn fits(&self, len: usize) -> bool {
        let new_header_len = if self.open.is_some() { 0 } else { BATCH_HEADER_LEN };
        let closing_batch_len = BATCH_HEADER_LEN;
        let end = self.active.cursor.offset + (new_header_len + len + closing_batch_len) as u64;
        !self.active.closed && end <= self.active.segment_len
    }

    /// Adds a record of the encoded length `len` to the open chunk, opening one if necessary. It must
    /// [fit](State::fits).
    pub(super) fn push(&mut self, seq: u64, parts: &[&[u8]], len: usize) {
        let active = &mut self.active;
        let chunk = self.open.get_or_insert_with(|| Chunk::open(active, None, len));
        chunk.push(seq, parts, len);
        active.cursor = Cursor {
            offset: chunk.end(),
            chain: chunk.chain,
            last_seq: seq,
        };
        self.pending_len += len;
        assert!(
            active.cursor.offset + BATCH_HEADER_LEN as u64 <= active.segment_len,
            "a record must fit into its segment"
        );
    }

    /// Closes the active segment and continues in the next one. Returns false if there is none.
    pub(super) fn roll(&mut self, segment_len: u64) -> bool {
        let Some(next) = self.next.take() else { return false };
        assert_eq!(
            next.index,
            self.active.segment_id.index + 1,
            "segment indices are consecutive"
        );

        if !self.active.closed {
            let mut last = self.open.take().unwrap_or_else(|| Chunk::open_empty(&self.active));
            last.flags |= FLAG_CLOSES;
            self.active.cursor.offset = last.end();
            self.sealed.push_back(last);
        }

        let header = self.next_header(next.index, segment_len, self.active.cursor);
        self.activate(next.file, header);
        true
    }

    /// Ends the log at `end` in segment `index`, and continues in the prepared segment, whose header records the
    /// truncation.
    ///
    /// The truncation takes effect when the newly opened batch is durable. Returns the indices of the dropped segments.
    pub(super) fn truncate(&mut self, index: u64, end: Cursor, segment_len: u64) -> Vec<u64> {
        let next = self.next.take().expect("the caller has prepared the next segment");
        assert_eq!(
            next.index,
            self.active.segment_id.index + 1,
            "segment indices are consecutive"
        );
        assert!(
            self.open.is_none() && self.sealed.is_empty(),
            "nothing is pending during a truncation"
        );
        assert!(
            end.last_seq <= self.durable_seq,
            "the log is truncated at a durable record"
        );

        let dropped_segments: Vec<u64> = self
            .segments
            .iter()
            .map(|info| info.index)
            .filter(|&other| other > index)
            .collect();
        self.segments.retain(|info| info.index <= index);
        let last = self.segments.back_mut().expect("at least one segment remains");
        assert_eq!(last.index, index, "the truncation point is in a segment of the log");
        last.cut_at = Some(end.offset);

        let cut = u32::try_from(next.index - index).expect("a disk cannot hold 2^32 segments");
        let header = Header {
            cut,
            ..self.next_header(next.index, segment_len, end)
        };
        self.activate(next.file, header);
        self.durable_seq = end.last_seq;
        self.committed_seq = self.committed_seq.min(end.last_seq);
        self.truncations += 1;
        dropped_segments
    }

    /// Truncates the log at its durable end, and appends the pending records again, in the prepared segment.
    pub(super) fn move_pending_to_next(&mut self, segment_len: u64) {
        let chunks: Vec<Chunk<F>> = self.sealed.drain(..).chain(self.open.take()).collect();
        self.pending_len = 0;
        let end = Cursor {
            offset: self.durable.offset,
            chain: chunks
                .first()
                .map_or(self.active.cursor.chain, |chunk| chunk.chain_before),
            last_seq: self.durable_seq,
        };
        let dropped_segments = self.truncate(self.durable.index, end, segment_len);
        self.dropped_segments.extend(dropped_segments);

        for (seq, payload) in chunks.iter().flat_map(|chunk| record::records(chunk.records())) {
            self.push(seq, &[payload], record::record_len(payload.len()));
        }
    }

    /// Returns whether segment `index` is the prepared one.
    pub(super) fn is_prepared(&self, index: u64) -> bool {
        self.next.as_ref().is_some_and(|next| next.index == index)
    }

    /// Returns the header of a new segment `index` that continues the log after `end`.
    fn next_header(&self, index: u64, segment_len: u64, end: Cursor) -> Header {
        Header {
            format: self.next_format,
            segment_id: SegmentId {
                salt: self.active.segment_id.salt,
                index,
            },
            segment_len,
            prev_seq: end.last_seq,
            prev_end: end.offset,
            link: end.chain,
            cut: 0,
        }
    }

    /// Makes a new segment the active one, and opens its first batch, which carries the header.
    fn activate(&mut self, file: Rc<F>, header: Header) {
        self.active = Active {
            file,
            segment_id: header.segment_id,
            segment_len: header.segment_len,
            cursor: Cursor::start(&header),
            closed: false,
            tail: Vec::new(),
        };
        self.open = Some(Chunk::open(&self.active, Some(header), 0));
        self.active.cursor.offset += BATCH_HEADER_LEN as u64;

        self.segments.push_back(SegmentInfo {
            index: header.segment_id.index,
            format: header.format,
            prev_seq: header.prev_seq,
            cut_at: None,
            linked: true,
        });
        if let Some(waiter) = self.next_waiter.take() {
            waiter.wake();
        }
    }

    /// Returns whether the log may still write to segment `index`.
    pub(super) fn is_writable(&self, index: u64) -> bool {
        index >= self.durable.index
    }

    /// Directs all further writes to segment `index` to `file`, which has the same contents as the previous one.
    pub(super) fn replace_file(&mut self, index: u64, file: &Rc<F>) {
        for chunk in self.sealed.iter_mut().chain(&mut self.open) {
            if chunk.segment_id.index == index {
                chunk.file = Rc::clone(file);
            }
        }
        if self.active.segment_id.index == index {
            self.active.file = Rc::clone(file);
        }
        if let Some(unsynced) = self.unsynced.as_mut().filter(|unsynced| unsynced.start.index == index) {
            unsynced.file = Rc::clone(file);
        }
        if let Some(next) = self.next.as_mut().filter(|next| next.index == index) {
            next.file = Rc::clone(file);
        }
    }

    /// Returns the unbroken run of segments that ends with the active one.
    pub(crate) fn readable(&self) -> impl DoubleEndedIterator<Item = &SegmentInfo> {
        let first = self.segments.iter().rposition(|info| !info.linked).unwrap_or(0);
        self.segments.range(first..)
    }

    /// Returns the seq before the first readable record.
    pub(crate) fn oldest(&self) -> u64 {
        self.readable().next().expect("a log has a segment").prev_seq
    }

    /// Prevents a segment from being reused while the returned handle exists.
    pub(super) fn pin(&mut self, index: u64) -> Arc<()> {
        self.pins.retain(SegmentPin::is_held);
        let handle = Arc::new(());
        self.pins.push(SegmentPin {
            index,
            handle: Arc::downgrade(&handle),
        });
        handle
    }

    /// Returns whether a cursor has this segment mapped.
    pub(crate) fn is_pinned(&self, index: u64) -> bool {
        self.pins.iter().any(|pin| pin.index == index && pin.is_held())
    }

    /// Returns the format of the active segment.
    pub(super) fn active_format(&self) -> Format {
        self.segments.back().expect("a log has a segment").format
    }

    /// Returns whether there is an open chunk, and it continues the segment in which the log is durable.
    pub(super) fn continues_durable_segment(&self) -> bool {
        self.open.is_some() && self.durable.index == self.active.segment_id.index
    }

    /// Returns the open chunk if a [`Window`](super::Window) may write it. The batches that close and begin a segment
    /// are written alone, because a segment's header proves that everything before it was durable.
    pub(super) fn chunk_for_window(&self) -> Option<&Chunk<F>> {
        let allows_gaps = self.active_format() == Format::Gapped && self.next_format == Format::Gapped;
        let is_allowed = self.continues_durable_segment() && allows_gaps && self.failed.is_none();
        self.open.as_ref().filter(|_| is_allowed)
    }

    /// Returns whether `chunk`, which is open, would start within [`WINDOW_LEN`] after a gap, and would still leave space
    /// for the closing batch.
    pub(super) fn fits_after_gap(&self, chunk: &Chunk<F>) -> bool {
        let start = chunk.start() + chunk.distance_to_block();
        let end = chunk.end() + chunk.distance_to_block();
        let is_in_window = start < block_down(self.durable.offset) + WINDOW_LEN as u64;
        is_in_window && end + BATCH_HEADER_LEN as u64 <= self.active.segment_len
    }

    /// Moves the open chunk to the next block boundary. It must [fit](State::fits_after_gap) there.
    pub(super) fn insert_gap(&mut self) {
        let chunk = self.open.as_mut().expect("a chunk is open");
        chunk.move_to_block();
        self.active.cursor.offset = chunk.end();
    }

    /// Removes a chunk and completes it for writing. Returns it with the number of bytes to write.
    pub(super) fn take(&mut self, kind: ChunkKind) -> Option<(Chunk<F>, usize)> {
        let mut chunk = match kind {
            ChunkKind::Sealed => self.sealed.pop_front()?,
            ChunkKind::Open => self.open.take()?,
        };
        let stable = self.unsynced.as_ref().map_or(self.durable, |unsynced| unsynced.start);
        let len = chunk.seal(stable, self.committed_seq);
        self.pending_len -= chunk.records_len();
        if matches!(kind, ChunkKind::Open) {
            assert_eq!(
                chunk.end(),
                self.active.cursor.offset,
                "the open chunk ends where the log does"
            );
            self.active.tail.clear();
            self.active.tail.extend_from_slice(chunk.tail());
        }
        Some((chunk, len))
    }

    /// Records that a chunk and all earlier ones are durable.
    pub(super) fn on_durable(&mut self, extent: Extent) {
        let Extent {
            end,
            last_seq,
            has_records,
            landmark,
        } = extent;
        assert!(
            end > self.durable,
            "the durable position must advance: {end:?} after {:?}",
            self.durable
        );
        assert!(
            last_seq >= self.durable_seq && last_seq <= self.active.cursor.last_seq,
            "durable <= appended"
        );
        self.durable = end;
        self.durable_seq = last_seq;
        self.needs_proof = has_records;
        self.landmarks.push(landmark);
    }
}
