//! Reads the segments in use, oldest first, and decides where each one ends, by the second table in [`recover`](super).

use probe::Probe;

use super::{End, LogScanError, MappedSegment, SegmentFile};
use crate::disk::{DiskMap, block_down};
use crate::error::{OpenError, VisitError};
use crate::record::{self, Position};
use crate::segment::{self, BATCHES_AT, Cursor, Header, Next};

/// Bytes read between two calls of the progress callback.
const PROGRESS_STEP: u64 = 1 << 20;

/// A scan over the segments in use.
pub(super) struct Walk<V, P> {
    /// Only records above this seq are passed to `visit`.
    from_seq: u64,
    visit: V,
    visited_records: u64,
    progress: Progress<P>,
}

/// Where the scan of one segment has stopped.
struct Stop {
    /// The position after the last valid batch.
    cursor: Cursor,
    /// The offset at which that batch starts.
    last_batch_at: u64,
    /// Whether that batch closes the segment.
    closed: bool,
    /// Whether that batch holds records.
    has_records: bool,
    /// The batch at `cursor`, if it has a valid header but invalid records.
    broken: Option<BrokenBatch>,
}

/// A batch with a valid header and invalid records.
#[derive(Clone, Copy)]
struct BrokenBatch {
    /// The offset of the first invalid record.
    bad_offset: u64,
    /// The offset at which the batch ends according to its header.
    end: u64,
}

impl<V: FnMut(u64, &[u8]) -> Result<(), VisitError>, P: FnMut(u64, u64)> Walk<V, P> {
    /// Starts a scan over segments whose lengths add up to `total_bytes`.
    ///
    /// `visit` receives the seq and the payload of each record. `report` receives the bytes read and `total_bytes`.
    pub fn new(from_seq: u64, total_bytes: u64, visit: V, report: P) -> Walk<V, P> {
        let progress = Progress {
            report,
            total_bytes,
            finished_bytes: 0,
            reported_offset: 0,
        };
        Walk {
            from_seq,
            visit,
            visited_records: 0,
            progress,
        }
    }

    /// Returns the number of records that were passed to the caller.
    pub fn visited_records(&self) -> u64 {
        self.visited_records
    }

    /// Reads the segments, checks that each one follows its predecessor, and returns the end of the last.
    pub fn segments<M: DiskMap>(&mut self, used: Vec<MappedSegment<M>>) -> Result<End, LogScanError> {
        let mut end: Option<End> = None;
        let successors: Vec<Header> = used.iter().skip(1).map(|used| used.header).collect();
        for (at, segment) in used.into_iter().enumerate() {
            if let Some(before) = &end {
                check_link(&segment.file, &segment.header, before)?;
            }
            end = Some(self.segment(&segment, successors.get(at))?);
            self.progress.finish_segment(segment.file.len);
        }
        Ok(end.expect("at least one segment is in use"))
    }

    /// Applies the second table to one segment. `newer` is the header of the next segment in use.
    fn segment<M: DiskMap>(&mut self, segment: &MappedSegment<M>, newer: Option<&Header>) -> Result<End, LogScanError> {
        let MappedSegment { file, header, map } = segment;
        let cut_at = newer.and_then(Header::cut_at);
        let stop = self.batches(segment, cut_at)?;
        let cursor = stop.cursor;

        // A segment must end with its closing batch or at its truncation point, unless it is the end of the log. If the
        // scan stopped elsewhere, and a later segment or batch proves that this position was durable, then acknowledged
        // data is lost.
        let ends_here = stop.closed || cut_at == Some(cursor.offset);
        let position = Position {
            index: file.index,
            offset: cursor.offset,
        };
        let has_proof =
            || newer.is_some() || segment::proof_of_loss(map, Some(header.segment_id.salt), position).is_some();
        let is_loss = !ends_here && has_proof();

        // Find where the write of the last batch began. The first batch is written together with the segment's header,
        // from offset 0. Any other batch is written from the start of its block.
        let written_from = if stop.last_batch_at == BATCHES_AT {
            0
        } else {
            block_down(stop.last_batch_at)
        };
        let last_write = map[written_from as usize..cursor.offset as usize].to_vec();

        // Check after all reads above, because a lost page looks like the end of the log.
        file.check_readable(map, cursor.offset)?;
        if is_loss {
            Probe::DamageInOlderSegment.reach_if(newer.is_some());
            Probe::DamageProvenInLastSegment.reach_if(newer.is_none());
            let bad_offset = stop.broken.map_or(cursor.offset, |broken| broken.bad_offset);
            return Err(file.corrupt(bad_offset, cursor.offset, "corrupt batch"));
        }

        Ok(End {
            header: *header,
            cursor,
            last_write,
            closed: stop.closed,
            needs_proof: stop.has_records,
            torn_end: stop.broken.map(|broken| broken.end),
        })
    }

    /// Visits the valid batches of a segment, up to its closing batch or the truncation point `cut_at`.
    fn batches<M: DiskMap>(&mut self, segment: &MappedSegment<M>, cut_at: Option<u64>) -> Result<Stop, LogScanError> {
        let start = Cursor::start(&segment.header);
        let mut stop = Stop {
            cursor: start,
            last_batch_at: start.offset,
            closed: false,
            has_records: false,
            broken: None,
        };

        while !stop.closed && cut_at.is_none_or(|cut_at| stop.cursor.offset < cut_at) {
            match segment::next(segment.header.segment_id, &segment.map, &stop.cursor, cut_at) {
                Next::Batch { batch, records, after } => {
                    self.visit_records(segment, stop.cursor.offset, records)?;
                    self.progress.advance_to(after.offset);
                    stop.last_batch_at = stop.cursor.offset;
                    stop.cursor = after;
                    stop.closed = batch.closes_segment();
                    stop.has_records = batch.count > 0;
                }
                Next::Nothing => break,
                Next::Broken { bad_offset, end } => {
                    stop.broken = Some(BrokenBatch { bad_offset, end });
                    break;
                }
            }
        }
        Ok(stop)
    }

    /// Passes the `records` of the batch at offset `batch_at` to the caller.
    fn visit_records<M: DiskMap>(
        &mut self,
        segment: &MappedSegment<M>,
        batch_at: u64,
        records: &[u8],
    ) -> Result<(), LogScanError> {
        let MappedSegment { file, map, .. } = segment;
        for (seq, payload) in record::records(records).filter(|(seq, _)| *seq > self.from_seq) {
            self.visited_records += 1;
            let visited = (self.visit)(seq, payload);
            file.check_readable(map, batch_at)?;
            visited.map_err(|source| OpenError::Refused {
                path: file.path.clone(),
                seq,
                source,
            })?;
        }
        // Check again, because a lost page may have ended the loop early.
        file.check_readable(map, batch_at)
    }
}

/// Reports the bytes read and the total bytes to read, at intervals and after each segment.
struct Progress<P> {
    report: P,
    total_bytes: u64,
    /// The total length of the segments that have been read.
    finished_bytes: u64,
    /// The offset in the current segment that was reported last.
    reported_offset: u64,
}

impl<P: FnMut(u64, u64)> Progress<P> {
    fn advance_to(&mut self, offset: u64) {
        if offset >= self.reported_offset + PROGRESS_STEP {
            self.reported_offset = offset;
            (self.report)(self.finished_bytes + offset, self.total_bytes);
        }
    }

    fn finish_segment(&mut self, len: u64) {
        // `len` is from the directory listing, and the mapped file may have been longer. Even then, progress must
        // neither go back nor exceed the total.
        let read_bytes = self.finished_bytes + len.max(self.reported_offset);
        (self.report)(read_bytes.min(self.total_bytes), self.total_bytes);
        self.finished_bytes += len;
        self.reported_offset = 0;
    }
}

/// Checks that a segment's header matches the end of the previous segment.
fn check_link(file: &SegmentFile, header: &Header, before: &End) -> Result<(), LogScanError> {
    let is_same_log = header.segment_id.salt == before.header.segment_id.salt;
    if is_same_log && header.prev_cursor() == before.cursor {
        Ok(())
    } else {
        Err(file.corrupt_header("it does not follow the segment before it"))
    }
}
