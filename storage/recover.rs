//! Recovery: determines what a directory of segments contains, and where the log continues.
//!
//! Invariant: records that a sync acknowledged are never silently discarded. Each batch proves that the log was durable
//! up to the position that it records, and a segment's header proves that for all earlier segments. Damage that such a
//! proof covers is data loss, and an error. Other damage is a torn tail that no sync acknowledged, and is discarded
//! together with any later batches that were in flight.
//!
//! The first table selects the files, from the newest down to the first whose `prev_seq` the snapshot covers:
//!
//! ```text
//! header of segment.<n>         newer one in use   its batches prove use    result
//! valid, index n, full length   any                any                      in use
//! valid, another index          any                any                      Corrupt: swapped or renamed
//! valid, file too short         any                any                      Corrupt: file was shortened
//! newer format                  any                any                      Version
//! unreadable                    any                any                      Corrupt: it may have been durable
//! empty or damaged              no                 no                       unused: prepared, or a torn first batch
//! empty or damaged              no                 yes                      Corrupt: the header was durable
//! empty or damaged              yes                any                      Corrupt: the header was durable
//! any                           yes, truncates it  any                      not part of the log: removed
//! no file                       yes                -                        Missing
//! no older file                 yes, not covered   -                        Gap
//! no segment in use, no files                                               NoLog with a snapshot, else a new log
//! no segment in use, some files                                             Corrupt: a log is created with a header
//! ```
//!
//! The second table decides where a segment ends. "Linked" means that the newer segment's header matches that end:
//!
//! ```text
//! the scan stops at             newer one in use   proof after it           result
//! the truncation point          yes, linked        -                        continue in the newer one
//! the truncation point          yes, not linked    -                        Corrupt: swapped or replaced
//! a closing batch               yes, linked        -                        continue in the newer one
//! a closing batch               yes, not linked    -                        Corrupt: swapped or replaced
//! a closing batch               no, file exists    -                        end of the log; appends go to that file
//! a closing batch               no, file emptied   -                        Corrupt: a prepared file is never short
//! a closing batch               no, no file        -                        Missing
//! anything else                 yes                (its header is proof)    Corrupt
//! no header / a broken batch    no                 yes                      Corrupt
//! a broken batch                no                 no                       torn tail: wiped, with later batches
//! no header, but later batches  no                 no                       torn tail: they are wiped
//! no header                     no                 no                       end of the log
//! any end                       ends below the snapshot's seq               Corrupt: the snapshot proves more
//! ```
//!
//! An unreadable page is damage if the scan or the search for a proof touches it. It reads as zeros, like the end of a
//! log, and it may have held the proof.

#[cfg(test)]
mod crash;
mod finish;
mod select;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, DiskMap, UNREADABLE};
use crate::error::{OpenError, VisitError};
use crate::log::{Landmarks, Log, LogOptions, SegmentInfo, State};
use crate::segment::{self, Cursor, Header, HeaderStatus, SEGMENT_LEN_MIN};
use finish::make_writable;
pub(crate) use finish::{create, wipe};
use select::{SegmentGroups, group_segments, list_segments, segment_table};
use walk::Walk;

const ENDS_BEFORE_SNAPSHOT: &str = "it ends before the newest snapshot, so its last records are lost";

impl OpenError {
    /// Returns whether the log could be read, but ends before the snapshot that it was opened for.
    pub fn ends_before_snapshot(&self) -> bool {
        matches!(
            self,
            OpenError::Corrupt {
                reason: ENDS_BEFORE_SNAPSHOT,
                ..
            }
        )
    }
}

/// What recovery found when it opened the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The highest seq in the log.
    pub last_seq: u64,
    /// The number of records passed to the caller.
    pub records: u64,
    /// The total length of the segments that were read, in bytes.
    pub bytes: u64,
    /// Whether a new log was created.
    pub created: bool,
    /// The torn tail that was discarded, if any.
    pub cut: Option<TornTail>,
}

/// A torn tail: a missing or partly written batch that no sync acknowledged, and the batches after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub path: PathBuf,
    /// The offset at which the torn tail began.
    pub offset: u64,
    /// The number of bytes wiped.
    pub len: u64,
}

/// Damage that cannot be a torn tail.
#[derive(Debug)]
pub(crate) struct Damage {
    /// The index of the damaged segment.
    pub index: u64,
    /// The offset after its last valid batch, or 0 if even its header is invalid.
    pub keep: u64,
    /// The error to return to the caller.
    pub error: OpenError,
}

/// The result of reading the log, before anything is changed.
#[derive(Debug)]
pub struct LogScan {
    pub(crate) recovered: Recovered,
    /// Where the log ends, or `None` if there is no log.
    pub(crate) end: Option<End>,
    /// The segment table, as in [`State`].
    pub(crate) segments: VecDeque<SegmentInfo>,
    /// Some of the batches that were read.
    landmarks: Landmarks,
}

impl LogScan {
    /// Returns the result for a directory that has no log, and whose snapshot ends at `from_seq`.
    fn without_log(from_seq: u64) -> LogScan {
        let recovered = Recovered {
            last_seq: from_seq,
            records: 0,
            bytes: 0,
            created: false,
            cut: None,
        };
        LogScan {
            recovered,
            end: None,
            segments: VecDeque::new(),
            landmarks: Landmarks::default(),
        }
    }
}

/// The end of the log.
#[derive(Debug)]
pub(crate) struct End {
    /// The header of the last segment in use.
    pub header: Header,
    /// The position after its last valid batch.
    pub cursor: Cursor,
    /// The bytes around the end that may be in the page cache only. Recovery writes them again.
    pub last_write: Vec<u8>,
    /// Their offset, a multiple of the block size.
    pub last_write_at: u64,
    /// Whether the last batch closes the segment.
    pub closed: bool,
    /// Whether the last batch holds records, so that no later batch proves them durable yet.
    pub needs_proof: bool,
    /// The end offset of the torn tail, if the log ends with one.
    pub torn_end: Option<u64>,
}

/// Why reading the log failed.
#[derive(Debug)]
pub(crate) enum LogScanError {
    /// Damage at which a repair can truncate the log.
    Damage(Damage),
    /// An error that a repair cannot fix.
    Other(OpenError),
}

impl LogScanError {
    /// Returns the error for damage that a repair fixes by setting segment `index` and all later ones aside.
    fn whole_segment(index: u64, error: OpenError) -> LogScanError {
        LogScanError::Damage(Damage { index, keep: 0, error })
    }
}

impl From<LogScanError> for OpenError {
    fn from(error: LogScanError) -> OpenError {
        match error {
            LogScanError::Damage(damage) => damage.error,
            LogScanError::Other(error) => error,
        }
    }
}

impl From<OpenError> for LogScanError {
    fn from(error: OpenError) -> LogScanError {
        LogScanError::Other(error)
    }
}

/// A segment file and the status of its header.
#[derive(Debug)]
struct SegmentFile {
    index: u64,
    path: PathBuf,
    len: u64,
    header: HeaderStatus,
}

impl SegmentFile {
    /// Returns the error for damage at `offset`. `keep` is as in [`Damage`].
    fn corrupt(&self, offset: u64, keep: u64, reason: &'static str) -> LogScanError {
        let error = OpenError::Corrupt {
            path: self.path.clone(),
            offset,
            reason,
        };
        LogScanError::Damage(Damage {
            index: self.index,
            keep,
            error,
        })
    }

    /// Returns the error for damage at the start of the segment, of which a repair keeps nothing.
    fn corrupt_header(&self, reason: &'static str) -> LogScanError {
        self.corrupt(0, 0, reason)
    }

    /// Checks that all pages of the segment's `map` accessed so far were readable. `keep` is as in [`Damage`].
    fn check_readable(&self, map: &impl DiskMap, keep: u64) -> Result<(), LogScanError> {
        match map.lost() {
            None => Ok(()),
            Some(offset) => Err(self.corrupt(offset, keep, UNREADABLE)),
        }
    }
}

impl<D: Disk> Log<D> {
    /// Opens the log in `options.dir`, or creates one, and passes every record above `from_seq` to `visit`, in order.
    ///
    /// The caller must hold the directory's lock. `progress` is called periodically with the bytes read and the total
    /// bytes to read. The last batch of an existing log is written again and synced before this returns, because it may
    /// have been in the page cache only.
    ///
    /// # Errors
    /// If the log cannot be read or created. Nothing was changed on disk, except that a torn tail and leftovers of an
    /// earlier crash may have been removed.
    pub async fn open(
        disk: D,
        options: LogOptions,
        from_seq: u64,
        visit: impl FnMut(u64, &[u8]) -> Result<(), VisitError>,
        progress: impl FnMut(u64, u64),
    ) -> Result<(Log<D>, Recovered), OpenError> {
        Log::open_by(disk, options, from_seq, |reader| reader.read(visit, progress)).await
    }

    /// Like [`open`](Log::open), but the caller reads the log itself, for example on another thread. `read` must return
    /// the result of [`LogReader::read`].
    ///
    /// # Errors
    /// As `open`, and any error from `read`.
    pub async fn open_by(
        disk: D,
        options: LogOptions,
        from_seq: u64,
        read: impl FnOnce(LogReader<D::Map>) -> Result<LogScan, OpenError>,
    ) -> Result<(Log<D>, Recovered), OpenError> {
        options.check()?;
        let (state, recovered) = open(&disk, &options, from_seq, read).await?;
        let log = Log::new(disk, options, state);
        log.check_free_space_async().await;
        Ok((log, recovered))
    }
}

/// Finds the log, lets `read` read it, and prepares it for appending.
async fn open<D: Disk>(
    disk: &D,
    options: &LogOptions,
    from_seq: u64,
    read: impl FnOnce(LogReader<D::Map>) -> Result<LogScan, OpenError>,
) -> Result<(State<D::File>, Recovered), OpenError> {
    let dir = &options.dir;
    disk.create_dir(dir)
        .await
        .map_err(OpenError::io("create the directory", dir))?;

    let reader = find(disk, options, from_seq).await?;
    let mut scan = read(reader)?;
    if scan.end.is_none() {
        let first_index = 1;
        create(disk, options, first_index, from_seq).await?;
        scan = examine(disk, options, from_seq).await?;
        scan.recovered.created = true;
    }

    let end = scan.end.take().expect("a log was found or made");
    let mut state = make_writable(disk, options, end, scan.segments, &scan.recovered).await?;
    state.landmarks = scan.landmarks;
    Ok((state, scan.recovered))
}

/// Reads and verifies the log without returning records or changing anything.
pub(crate) async fn examine<D: Disk>(disk: &D, options: &LogOptions, from_seq: u64) -> Result<LogScan, LogScanError> {
    let reader = find(disk, options, from_seq).await?;
    let ignore_record = |_: u64, _: &[u8]| Ok(());
    let ignore_progress = |_, _| ();
    reader.examine(ignore_record, ignore_progress)
}

/// Applies the first table, and maps the segments that must be read.
pub(crate) async fn find<D: Disk>(
    disk: &D,
    options: &LogOptions,
    from_seq: u64,
) -> Result<LogReader<D::Map>, LogScanError> {
    let dir = options.dir.clone();
    let files = list_segments(disk, &dir).await?;
    let SegmentGroups { lower, used, unused } = group_segments(disk, files, from_seq)?;

    let first_header = used.first().map(|(_, header)| header);
    check_start(options, from_seq, first_header)?;

    let mut mapped = Vec::new();
    for (file, header) in used {
        let map = disk.map(&file.path).map_err(OpenError::io("map", &file.path))?;
        mapped.push(MappedSegment { file, header, map });
    }
    Ok(LogReader {
        dir,
        from_seq,
        lower,
        used: mapped,
        unused,
        visits_last_covered: false,
    })
}

/// Checks that the log reaches back to the snapshot at `from_seq`. `first_header` is that of the oldest segment to
/// read, or `None` if there is no log.
fn check_start(options: &LogOptions, from_seq: u64, first_header: Option<&Header>) -> Result<(), LogScanError> {
    let dir = options.dir.clone();
    let needs_log = from_seq > 0 && !options.may_create_after_snapshot;
    match first_header {
        None if needs_log => Err(OpenError::NoLog { dir, from_seq }.into()),
        Some(first) if first.prev_seq > from_seq => {
            let error = OpenError::Gap {
                dir,
                from_seq,
                log_after_seq: first.prev_seq,
            };
            Err(LogScanError::whole_segment(first.segment_id.index, error))
        }
        _ => Ok(()),
    }
}

/// A mapped segment that must be read.
#[derive(Debug)]
struct MappedSegment<M> {
    file: SegmentFile,
    header: Header,
    map: M,
}

/// A log whose segments are mapped. It can be read on any thread while the disk's thread waits.
#[derive(Debug)]
pub struct LogReader<M> {
    dir: PathBuf,
    from_seq: u64,
    /// The segments before the first one to read, oldest first.
    lower: Vec<SegmentFile>,
    /// The segments to read, oldest first. Empty if there is no log.
    used: Vec<MappedSegment<M>>,
    /// The segments after the last one in use.
    unused: Vec<SegmentFile>,
    visits_last_covered: bool,
}

impl<M: DiskMap> LogReader<M> {
    /// Returns the header of the first segment to read, or `None` if there is no log.
    pub fn first_header(&self) -> Option<Header> {
        self.used.first().map(|segment| segment.header)
    }

    /// Makes [`read`](LogReader::read) also visit the snapshot's last record, if that is in the first segment to read.
    #[must_use]
    pub fn with_last_covered(mut self) -> LogReader<M> {
        self.visits_last_covered = true;
        self
    }

    /// Passes every record to `visit`, in order. Calls `progress` periodically with the bytes read and the total bytes
    /// to read.
    ///
    /// The caller must not act on a payload until `visit` is called again or this function returns `Ok`. A page can
    /// become unreadable while `visit` reads it, and the reader checks for that only after `visit` has returned.
    ///
    /// # Errors
    /// The log cannot be opened. Nothing was changed.
    pub fn read(
        self,
        visit: impl FnMut(u64, &[u8]) -> Result<(), VisitError>,
        progress: impl FnMut(u64, u64),
    ) -> Result<LogScan, OpenError> {
        Ok(self.examine(visit, progress)?)
    }

    /// Reads the log as [`read`](LogReader::read) does, but its error also has the position for a repair.
    fn examine(
        self,
        visit: impl FnMut(u64, &[u8]) -> Result<(), VisitError>,
        progress: impl FnMut(u64, u64),
    ) -> Result<LogScan, LogScanError> {
        let LogReader {
            dir,
            from_seq,
            lower,
            used,
            unused,
            visits_last_covered,
        } = self;
        if used.is_empty() {
            return Ok(LogScan::without_log(from_seq));
        }

        let segments = segment_table(&lower, &used);
        let bytes = used.iter().map(|used| used.file.len).sum();
        let mut walk = Walk::new(from_seq, bytes, visit, progress);
        walk.visits_last_covered = visits_last_covered;
        let end = walk.segments(used)?;
        check_end(&dir, from_seq, &end, &unused)?;

        let recovered = Recovered {
            last_seq: end.cursor.last_seq,
            records: walk.visited_records(),
            bytes,
            created: false,
            cut: torn_tail(&dir, &end),
        };
        Ok(LogScan {
            recovered,
            segments,
            landmarks: walk.landmarks,
            end: Some(end),
        })
    }
}

/// Applies the rows of the second table that concern the last segment in use.
fn check_end(dir: &Path, from_seq: u64, end: &End, unused: &[SegmentFile]) -> Result<(), LogScanError> {
    let index = end.header.segment_id.index;
    if end.cursor.last_seq < from_seq {
        let error = OpenError::Corrupt {
            path: dir.join(segment::name(index)),
            offset: end.cursor.offset,
            reason: ENDS_BEFORE_SNAPSHOT,
        };
        return Err(LogScanError::whole_segment(index, error));
    }

    if !end.closed {
        return Ok(());
    }
    match unused.iter().find(|file| file.index == index + 1) {
        Some(successor) if successor.len < SEGMENT_LEN_MIN => {
            Err(successor.corrupt(successor.len, 0, "the file is shorter than expected"))
        }
        Some(_) => Ok(()),
        None => {
            let path = dir.join(segment::name(index + 1));
            Err(LogScanError::whole_segment(index + 1, OpenError::Missing { path }))
        }
    }
}

/// Describes the torn tail after `end`, if there is one.
fn torn_tail(dir: &Path, end: &End) -> Option<TornTail> {
    let torn_end = end.torn_end?;
    Some(TornTail {
        path: dir.join(segment::name(end.header.segment_id.index)),
        offset: end.cursor.offset,
        len: torn_end - end.cursor.offset,
    })
}
