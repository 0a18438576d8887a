//! Reads durable records back while the log is in use: for members that are catching up, and to find a truncation
//! point.
//!
//! `read_after` maps the segment that contains the position and seeks to it. `next` then returns one record after
//! another, and moves on to the following segments. Records that are waiting for a sync are never returned, because
//! they may be lost.
//!
//! Invariant: a cursor returns each durable record above its seq exactly once, in order and without gaps. It runs the
//! same checks as recovery: each record continues the CRC chain, and each segment header records where the previous
//! segment ended.
//!
//! The bytes that a cursor reads never change. A cursor reads only up to a segment's durable end, and the log writes
//! only after that end, except that it rewrites the block at that position with the same bytes. A cursor also *pins*
//! its segment: if the segment is purged or truncated away, its file is unlinked but not reused, so the cursor can
//! still read it to its end. A cursor that follows the end of the log maps the segment again for each new batch, which
//! costs a few system calls.
//!
//! A page that has become unreadable is reported as damage, even if it was read before (see `DiskMap`). It is never
//! mistaken for the end of the log, which is known from the log's state in memory.
//!
//! `read_after`, `locate` and `next` block the thread while the disk reads. A server uses the methods in `background`.

mod background;
mod commit_point;

use std::cell::RefCell;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::Log;
use super::state::{SegmentInfo, State};
use crate::disk::{Disk, DiskMap, UNREADABLE, Wait};
use crate::error::ReadError;
use crate::record::{self, Batch, SegmentId};
use crate::segment::{self, Cursor, Header, HeaderStatus};
use background::run_blocking;

/// The two neighbours of a seq in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located {
    /// The highest seq at or below it. If no such record remains, this is [`Log::oldest`], the seq just before the
    /// first record.
    pub at_or_below: u64,
    /// The lowest durable seq above it, if any.
    pub above: Option<u64>,
}

impl<D: Disk> Log<D> {
    /// Returns the seq before the first remaining record. Everything above it can be read.
    pub fn oldest(&self) -> u64 {
        self.state.borrow().oldest()
    }

    /// Returns a cursor over the durable records above `seq`, in order. Reads up to one segment to find the position.
    ///
    /// # Errors
    /// See [`ReadError`]. It is `Purged` if `seq` is below [`oldest`](Log::oldest).
    pub(crate) fn read_after(&self, seq: u64) -> Result<LogCursor<D>, ReadError> {
        run_blocking(self.cursor_after(seq, Wait::Blocking))
    }

    /// Creates a cursor after `seq`. It fails if the log is truncated while the position is being searched for.
    async fn cursor_after(&self, seq: u64, wait: Wait) -> Result<LogCursor<D>, ReadError> {
        let view = self.view();
        let truncations = self.state.borrow().truncations;
        let scan = Scan::after(&view, seq, wait).await;
        if self.state.borrow().truncations != truncations {
            return Err(ReadError::Truncated);
        }
        let (scan, _) = scan?;
        Ok(LogCursor {
            view,
            scan,
            after: seq,
            truncations,
        })
    }

    /// Finds a seq among the durable records. Reads up to one segment, and the beginning of the next.
    ///
    /// # Errors
    /// See [`ReadError`]. It is `Purged` if `seq` is below [`oldest`](Log::oldest).
    pub fn locate(&self, seq: u64) -> Result<Located, ReadError> {
        let mut cursor = self.read_after(seq)?;
        let at_or_below = cursor.scan.at().last_seq;
        let above = cursor.next()?.map(|(above, _)| above);
        Ok(Located { at_or_below, above })
    }

    /// Returns a view that shares the log's state, so that a reader need not borrow the log.
    pub(super) fn view(&self) -> LogView<D> {
        LogView {
            disk: self.disk.clone(),
            dir: self.options.dir.clone(),
            state: Rc::clone(&self.state),
        }
    }
}

/// A read position in the log. It does not block appends, purges or truncations.
pub struct LogCursor<D: Disk> {
    view: LogView<D>,
    scan: Scan<D::Map>,
    /// The seq of the last returned record, or the starting seq.
    after: u64,
    /// The log's truncation count when this cursor was created.
    truncations: u64,
}

impl<D: Disk> LogCursor<D> {
    /// Returns the next durable record, or `None` if there is none yet. A later call returns records that have become
    /// durable since.
    ///
    /// Reads one record, and any empty batches and segment header before it. The payload is valid only if
    /// [`confirm`](LogCursor::confirm) succeeds after it has been used.
    ///
    /// # Errors
    /// See [`ReadError`]. Records returned earlier remain valid. A cursor that has failed keeps failing.
    #[expect(
        clippy::should_implement_trait,
        reason = "the item borrows from the cursor, which an iterator cannot do"
    )]
    pub fn next(&mut self) -> Result<Option<(u64, &[u8])>, ReadError> {
        self.check()?;
        let payload = loop {
            match self.scan.step()? {
                Some((seq, payload)) if seq > self.after => {
                    self.after = seq;
                    break payload;
                }
                Some(_) => {}
                None => {
                    let has_more = run_blocking(self.advance(Wait::Blocking))?;
                    if !has_more {
                        return Ok(None);
                    }
                }
            }
        };
        Ok(Some((self.after, &self.scan.map[payload])))
    }

    /// Checks that the last returned record stayed readable while it was used. The disk may lose a page at any time.
    ///
    /// # Errors
    /// A page was lost. Anything derived from the record must be discarded.
    pub fn confirm(&self) -> Result<(), ReadError> {
        match self.scan.map.lost() {
            None => Ok(()),
            Some(_) => Err(self.scan.damaged(UNREADABLE)),
        }
    }

    /// Returns the seq of the last returned record, or the starting seq.
    pub fn after(&self) -> u64 {
        self.after
    }

    /// Fails if the log was closed or truncated since this cursor was created.
    fn check(&self) -> Result<(), ReadError> {
        let state = self.view.state.borrow();
        if state.failed.is_some() {
            return Err(ReadError::Closed);
        }
        if state.truncations != self.truncations {
            return Err(ReadError::Truncated);
        }
        Ok(())
    }

    /// Called at the end of the current scan. Remaps the segment or moves to the next one, and returns whether there is
    /// more to read.
    async fn advance(&mut self, wait: Wait) -> Result<bool, ReadError> {
        if self.scan.has_ended() {
            self.open_next_segment(wait).await
        } else {
            self.remap_segment(wait).await
        }
    }

    /// Maps the current segment again if more of it has become durable. Returns whether there is more to read.
    async fn remap_segment(&mut self, wait: Wait) -> Result<bool, ReadError> {
        let Some(current) = self.view.segment(self.scan.segment.index) else {
            return self.skip_purged(wait).await;
        };
        if current.durable_end == Some(self.scan.limit) {
            return Ok(false);
        }

        let position = self.scan.position;
        self.scan = Scan::open(&self.view, current.info, wait).await?;
        self.scan.position = position;
        Ok(true)
    }

    /// Moves to the next segment if that has durable data. Returns whether there is more to read.
    async fn open_next_segment(&mut self, wait: Wait) -> Result<bool, ReadError> {
        let Some(info) = self.view.segment_after(self.scan.segment.index) else {
            return Ok(false);
        };
        if self.view.segment(self.scan.segment.index).is_none() {
            return self.skip_purged(wait).await;
        }

        let next = Scan::open(&self.view, info, wait).await?;
        next.check_follows(&self.scan)?;
        self.scan = next;
        Ok(true)
    }

    /// Continues after the current segment, and possibly later ones, were purged.
    ///
    /// The cursor can continue if the purged part has no records above `self.after`, and fails with `Purged` otherwise.
    /// That part may have held only empty batches, or only records below a starting seq that was beyond the durable
    /// end. Returns true, because the new scan may have more to read.
    async fn skip_purged(&mut self, wait: Wait) -> Result<bool, ReadError> {
        if self.view.state.borrow().oldest() > self.after {
            return Err(self.view.purged());
        }

        let (scan, _) = Scan::after(&self.view, self.after, wait).await?;
        // The new scan cannot be checked against the purged segments. But if both scans are positioned after the same
        // record, their CRC chains must be equal.
        let old = self.scan.at();
        let new = scan.at();
        if old.last_seq == new.last_seq && old.chain != new.chain {
            return Err(scan.damaged("it does not follow the segments before it"));
        }
        self.scan = scan;
        Ok(true)
    }
}

/// The parts of the log that a reader needs.
pub(super) struct LogView<D: Disk> {
    disk: D,
    dir: PathBuf,
    state: Rc<RefCell<State<D::File>>>,
}

/// A segment that has durable data.
struct ReadableSegment {
    info: SegmentInfo,
    /// The offset at which the durable data ends, if this is the last durable segment and so may still grow. `None` for
    /// an earlier segment.
    durable_end: Option<u64>,
}

impl<D: Disk> LogView<D> {
    fn purged(&self) -> ReadError {
        ReadError::Purged {
            oldest: self.state.borrow().oldest(),
        }
    }

    /// Maps the segment `index` at `path`. A failure is reported as a purge if the segment has left the log meanwhile.
    async fn map_segment(&self, index: u64, path: &Path, wait: Wait) -> Result<D::Map, ReadError> {
        match self.map(path, wait).await {
            Ok(map) => Ok(map),
            Err(_) if self.segment(index).is_none() => Err(self.purged()),
            Err(source) => Err(ReadError::Io {
                action: "map",
                path: path.to_owned(),
                source,
            }),
        }
    }

    /// Reads the header in `map`, and checks that it is that of this log's segment `index`.
    async fn read_header(&self, index: u64, path: &Path, map: &Arc<D::Map>, wait: Wait) -> Result<Header, ReadError> {
        let map = Arc::clone(map);
        let status = self.access(path, wait, move || segment::mapped_header(&*map)).await?;

        let salt = self.state.borrow().active.segment_id.salt;
        let id = SegmentId { salt, index };
        match status {
            HeaderStatus::Header(header) if header.segment_id == id => Ok(header),
            HeaderStatus::Unreadable => Err(damaged_at_start(path, UNREADABLE)),
            _ => Err(damaged_at_start(path, "the segment header is corrupt")),
        }
    }

    /// Returns the segment `index` if it has durable data.
    fn segment(&self, index: u64) -> Option<ReadableSegment> {
        let state = self.state.borrow();
        let info = state
            .readable()
            .find(|info| info.index == index && index <= state.durable.index)?;
        let durable_end = (index == state.durable.index).then_some(state.durable.offset);
        Some(ReadableSegment {
            info: *info,
            durable_end,
        })
    }

    /// Returns the first segment after `index` that has durable data.
    fn segment_after(&self, index: u64) -> Option<SegmentInfo> {
        let state = self.state.borrow();
        state
            .readable()
            .find(|info| info.index > index && info.index <= state.durable.index)
            .copied()
    }

    /// Returns the last segment that has durable data and starts at or below `seq`.
    fn segment_containing(&self, seq: u64) -> Option<SegmentInfo> {
        let state = self.state.borrow();
        let found = state
            .readable()
            .rfind(|info| info.index <= state.durable.index && info.prev_seq <= seq);
        found.copied()
    }
}

/// Returns the error for damage that makes the whole segment at `path` unreadable.
fn damaged_at_start(path: &Path, reason: &'static str) -> ReadError {
    ReadError::Damaged {
        path: path.to_owned(),
        offset: 0,
        reason,
    }
}

/// The batch that a scan is currently reading.
#[derive(Clone, Copy)]
struct CurrentBatch {
    /// The number of unread records; at least one.
    left: u32,
    /// The offset at which the batch ends.
    end: u64,
    end_chain: u32,
    closes: bool,
}

/// The position of a scan.
#[derive(Clone, Copy)]
struct ScanPosition {
    /// The position after the last record read, or after the next batch header if the scan has already read that
    /// header.
    at: Cursor,
    batch: Option<CurrentBatch>,
    /// Whether the scan has passed the batch that closes the segment.
    closed: bool,
    /// The highest commit point in the batch headers that the scan has passed, or 0.
    committed_seq: u64,
}

/// A scan over the durable records of one segment.
pub(super) struct Scan<M> {
    segment: SegmentInfo,
    path: PathBuf,
    header: Header,
    map: Arc<M>,
    /// The end of the readable range: the truncation point, the log's durable end, or the end of the file.
    limit: u64,
    /// Whether more data may become durable after `limit`.
    may_grow: bool,
    position: ScanPosition,
    /// Keeps the segment's file from being reused while it is mapped.
    pin: Arc<()>,
}

impl<M: DiskMap + Send + Sync + 'static> Scan<M> {
    /// Starts a scan just before the first record above `seq` in the segment that holds the records around `seq`. Also
    /// returns the seq of that record, if there is one.
    pub(super) async fn after<D: Disk<Map = M>>(
        view: &LogView<D>,
        seq: u64,
        wait: Wait,
    ) -> Result<(Scan<M>, Option<u64>), ReadError> {
        if view.state.borrow().failed.is_some() {
            return Err(ReadError::Closed);
        }
        let info = view.segment_containing(seq).ok_or_else(|| view.purged())?;
        let mut scan = Scan::open(view, info, wait).await?;
        let above = view.run(&mut scan, wait, move |scan| scan.seek(seq)).await?;
        Ok((scan, above))
    }

    /// Maps a segment, verifies its header, and starts a scan before its first batch.
    async fn open<D: Disk<Map = M>>(view: &LogView<D>, info: SegmentInfo, wait: Wait) -> Result<Scan<M>, ReadError> {
        let path = view.dir.join(segment::name(info.index));
        // Pin the segment first, so that a purge cannot reuse its file while it is being mapped. Map the file before
        // reading the durable end: everything that is durable by then is in the map.
        let pin = view.state.borrow_mut().pin(info.index);
        let map = Arc::new(view.map_segment(info.index, &path, wait).await?);
        let header = view.read_header(info.index, &path, &map, wait).await?;

        let durable_end = view.segment(info.index).and_then(|segment| segment.durable_end);
        let limit = info.cut_at.or(durable_end).unwrap_or(map.len() as u64);
        if limit > map.len() as u64 {
            return Err(damaged_at_start(&path, "the file is shorter than expected"));
        }

        let position = ScanPosition {
            at: Cursor::start(&header),
            batch: None,
            closed: false,
            committed_seq: 0,
        };
        Ok(Scan {
            segment: info,
            path,
            header,
            map,
            limit,
            may_grow: durable_end.is_some(),
            position,
            pin,
        })
    }
}

impl<M: DiskMap> Scan<M> {
    /// Returns a scan at the same position that shares the map and the pin.
    fn share(&self) -> Scan<M> {
        Scan {
            path: self.path.clone(),
            map: Arc::clone(&self.map),
            pin: Arc::clone(&self.pin),
            ..*self
        }
    }

    /// Returns the index of the segment that is being scanned.
    pub(super) fn index(&self) -> u64 {
        self.segment.index
    }

    /// Returns the position after the last record read. After a seek, it is before the header of any batch from which
    /// no record was read.
    pub(super) fn at(&self) -> Cursor {
        self.position.at
    }

    /// Returns whether nothing can follow in this segment.
    fn has_ended(&self) -> bool {
        self.position.closed || self.segment.cut_at == Some(self.position.at.offset)
    }

    /// Moves to just before the first record above `seq`, and returns that record's seq. Returns `None` if there is
    /// none yet.
    fn seek(&mut self, seq: u64) -> Result<Option<u64>, ReadError> {
        loop {
            let before = self.position;
            match self.step()? {
                Some((above, _)) if above > seq => {
                    self.position = before;
                    return Ok(Some(above));
                }
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }

    /// Reads the next record, and returns its seq and the range of its payload in the map.
    fn step(&mut self) -> Result<Option<(u64, Range<usize>)>, ReadError> {
        while !self.has_ended() && self.position.at.offset < self.limit {
            match self.position.batch {
                None => self.read_batch_header()?,
                Some(batch) => return self.read_record(batch).map(Some),
            }
        }
        let is_at_durable_end = self.position.batch.is_none() && self.may_grow;
        if is_at_durable_end || self.has_ended() {
            Ok(None)
        } else {
            Err(self.damaged("the segment ends before its closing batch"))
        }
    }

    /// Reads the header of the next batch, and makes that the current one.
    fn read_batch_header(&mut self) -> Result<(), ReadError> {
        let at = self.position.at;
        let bytes = &self.map[..self.limit as usize];
        let following = Batch::following(self.header.segment_id, at.offset, &bytes[at.offset as usize..]);
        let Some(batch) = following.filter(|batch| batch.chain == at.chain) else {
            return Err(self.damaged("corrupt batch"));
        };

        let records_at = batch.records_at(at.offset);
        self.position.at.offset = records_at;
        self.position.committed_seq = self.position.committed_seq.max(batch.committed_seq(at.last_seq));
        self.update_batch(CurrentBatch {
            left: batch.count,
            end: records_at + u64::from(batch.len),
            end_chain: batch.end_chain,
            closes: batch.closes_segment(),
        })
    }

    /// Reads the next record of `batch`, and returns its seq and the range of its payload in the map.
    fn read_record(&mut self, batch: CurrentBatch) -> Result<(u64, Range<usize>), ReadError> {
        let at = self.position.at;
        let end = self.limit.min(batch.end) as usize;
        let bytes = self.map.get(at.offset as usize..end).unwrap_or_default();
        let Some(found) = record::decode_record(at.chain, bytes).filter(|record| record.seq > at.last_seq) else {
            return Err(self.damaged("corrupt record"));
        };

        let begin = at.offset as usize + record::RECORD_HEADER_LEN;
        let seq = found.seq;
        let payload = begin..begin + found.payload.len();
        let offset = at.offset + record::record_len(found.payload.len()) as u64;
        self.position.at = Cursor {
            offset,
            chain: found.chain,
            last_seq: seq,
        };
        self.update_batch(CurrentBatch {
            left: batch.left - 1,
            ..batch
        })?;
        Ok((seq, payload))
    }

    /// Keeps `batch` as the current one if it has unread records. Otherwise verifies its end and leaves it.
    fn update_batch(&mut self, batch: CurrentBatch) -> Result<(), ReadError> {
        let at = self.position.at;
        if batch.left > 0 {
            self.position.batch = Some(batch);
            return Ok(());
        }
        if at.offset != batch.end || at.chain != batch.end_chain {
            return Err(self.damaged("corrupt batch"));
        }
        self.position.batch = None;
        self.position.closed = batch.closes;
        Ok(())
    }

    /// Checks, as recovery does, that this segment's header matches the end of the previous segment.
    fn check_follows(&self, before: &Scan<M>) -> Result<(), ReadError> {
        let is_successor = self.header.prev_index() == before.segment.index;
        if is_successor && self.header.prev_cursor() == before.position.at {
            Ok(())
        } else {
            Err(self.damaged("it does not follow the segment before it"))
        }
    }

    /// Returns the error for damage at the scan's position. If a page was lost, it reports that as the cause instead.
    fn damaged(&self, reason: &'static str) -> ReadError {
        let (offset, reason) = match self.map.lost() {
            Some(offset) => (offset, UNREADABLE),
            None => (self.position.at.offset, reason),
        };
        ReadError::Damaged {
            path: self.path.clone(),
            offset,
            reason,
        }
    }
}

#[cfg(test)]
mod tests;
