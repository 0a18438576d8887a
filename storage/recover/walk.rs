//! Reads the segments in use, oldest first, and decides where each one ends, by the second table in [`recover`](super).

use std::ops::Range;

use probe::Probe;

use super::{End, LogScanError, MappedSegment, SegmentFile};
use crate::disk::{DiskMap, block_down};
use crate::error::{OpenError, VisitError};
use crate::log::{Landmark, Landmarks};
use crate::record::{self, BATCH_HEADER_LEN, Position};
use crate::segment::{self, BATCHES_AT, Beyond, Cursor, Format, Header, Next, WINDOW_LEN};

/// Bytes read between two calls of the progress callback.
const PROGRESS_STEP: u64 = 1 << 20;

/// A scan over the segments in use.
pub(super) struct Walk<V, P> {
    /// Only records above this seq are counted, and passed to `visit`.
    from_seq: u64,
    /// Whether the record at `from_seq` is passed to `visit` too.
    pub visits_last_covered: bool,
    /// Some of the batches that were read.
    pub landmarks: Landmarks,
    visit: V,
    visited_records: u64,
    progress: Progress<P>,
}

/// Where the scan of one segment has stopped.
struct Stop {
    /// The position after the last valid batch.
    cursor: Cursor,
    /// The offset up to which the segment was durable when that batch was written.
    proven: u64,
    /// Whether that batch closes the segment.
    closed: bool,
    /// Whether that batch holds records.
    has_records: bool,
    /// The batch at `cursor`, if it has a valid header but invalid records.
    broken: Option<BrokenBatch>,
}

impl Stop {
    /// Returns the part of the last segment for which the page cache may differ from the disk, after a failed sync.
    ///
    /// It has the last batches, of which the first is written with the segment's header. With gaps, it also has the window
    /// after them, where an earlier recovery may have wiped a batch in the cache only.
    fn unsettled(&self, header: &Header, file_len: u64) -> Range<u64> {
        let start = if self.proven <= BATCHES_AT {
            0
        } else {
            block_down(self.proven)
        };
        let end = if header.format == Format::Gapped && !self.closed {
            block_down(file_len).min(block_down(self.cursor.offset) + WINDOW_LEN as u64)
        } else {
            0
        };
        start..end.max(self.cursor.offset)
    }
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
    pub(crate) fn new(from_seq: u64, total_bytes: u64, visit: V, report: P) -> Walk<V, P> {
        let progress = Progress {
            report,
            total_bytes,
            finished_bytes: 0,
            reported_offset: 0,
        };
        Walk {
            from_seq,
            visits_last_covered: false,
            landmarks: Landmarks::default(),
            visit,
            visited_records: 0,
            progress,
        }
    }

    /// Returns the number of records that were passed to the caller.
    pub(crate) fn visited_records(&self) -> u64 {
        self.visited_records
    }

    /// Reads the segments, checks that each one follows its predecessor, and returns the end of the last.
    pub(crate) fn segments<M: DiskMap>(&mut self, used: Vec<MappedSegment<M>>) -> Result<End, LogScanError> {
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
        let beyond = if ends_here || newer.is_some() {
            Beyond::Nothing
        } else {
            segment::beyond(map, Some(header.segment_id.salt), position)
        };
        let is_loss = !ends_here && (newer.is_some() || matches!(beyond, Beyond::Proof(_)));

        let unsettled = stop.unsettled(header, map.len() as u64);
        let last_write_at = unsettled.start;
        let last_write = match newer {
            Some(_) => Vec::new(),
            None => map[unsettled.start as usize..unsettled.end as usize].to_vec(),
        };

        // Check after all reads above, because a lost page looks like the end of the log.
        file.check_readable(map, cursor.offset)?;
        if is_loss {
            Probe::DamageInOlderSegment.reach_if(newer.is_some());
            Probe::DamageProvenInLastSegment.reach_if(newer.is_none());
            let bad_offset = stop.broken.map_or(cursor.offset, |broken| broken.bad_offset);
            return Err(file.corrupt(bad_offset, cursor.offset, "corrupt batch"));
        }

        // A batch that was in flight with a missing one must go too. If the missing records are logged again, it would
        // continue their chain.
        let mut torn_end = stop.broken.map(|broken| broken.end);
        if let Beyond::Stale { end } = beyond {
            Probe::StaleBatchWiped.reach_if(torn_end < Some(end));
            torn_end = torn_end.max(Some(end));
        }

        Ok(End {
            header: *header,
            cursor,
            last_write,
            last_write_at,
            closed: stop.closed,
            needs_proof: stop.has_records,
            torn_end,
        })
    }

    /// Visits the valid batches of a segment, up to its closing batch or the truncation point `cut_at`.
    fn batches<M: DiskMap>(&mut self, segment: &MappedSegment<M>, cut_at: Option<u64>) -> Result<Stop, LogScanError> {
        let start = Cursor::start(&segment.header);
        let mut stop = Stop {
            cursor: start,
            proven: start.offset,
            closed: false,
            has_records: false,
            broken: None,
        };

        while !stop.closed && cut_at.is_none_or(|cut_at| stop.cursor.offset < cut_at) {
            match segment::next(segment.header.segment_id, &segment.map, &stop.cursor, cut_at) {
                Next::Batch { batch, records, after } => {
                    let at = Position {
                        index: segment.file.index,
                        offset: batch.records_at(stop.cursor.offset) - BATCH_HEADER_LEN as u64,
                    };
                    self.landmarks
                        .push(Landmark::new(at, &segment.map[at.offset as usize..]));
                    self.visit_records(segment, stop.cursor.offset, records)?;
                    self.progress.advance_to(after.offset);
                    let is_same_segment = batch.durable.index == segment.file.index;
                    let durable = if is_same_segment { batch.durable.offset } else { 0 };
                    stop.proven = durable.min(stop.cursor.offset);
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
        for (seq, payload) in record::records(records) {
            if seq > self.from_seq {
                self.visited_records += 1;
            } else if seq < self.from_seq || !self.visits_last_covered {
                continue;
            }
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
