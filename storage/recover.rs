//! Recovery: determines what a directory of segments contains, and where the log continues.
//!
//! Invariant: records that a sync acknowledged are never silently discarded. A batch is written only when everything
//! before it is durable, and it records that position. A valid batch or segment header therefore proves that everything
//! before it was durable. Damage followed by such a proof is data loss, and an error. Damage without one is a torn tail
//! that no sync acknowledged, and is discarded.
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
//! empty or damaged              no                 no                       unused: prepared, or its first batch was torn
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
//! a closing batch               no, no file        -                        Missing
//! anything else                 yes                (its header is proof)    Corrupt
//! no header / a broken batch    no                 yes                      Corrupt
//! a broken batch                no                 no                       torn tail: wiped
//! no header                     no                 no                       end of the log
//! any end                       ends below the snapshot's seq               Corrupt: the snapshot proves more
//! ```
//!
//! An unreadable page is damage if the scan or the search for a proof touches it. It reads as zeros, like the end of a
//! log, and it may have held the proof.

#[cfg(test)]
mod crash;
mod finish;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, DiskMap, UNREADABLE, block_down, join};
use crate::error::{OpenError, VisitError};
use crate::log::{Log, LogOptions, SegmentInfo, State};
use crate::record::{self, FLAG_CLOSES, Position, SegmentId};
use crate::segment::{self, BATCHES_AT, Cursor, Header, HeaderStatus, Next};
use finish::make_writable;
pub(crate) use finish::{create, wipe};
use probe::Probe;

/// Bytes read between two calls of the progress callback.
const PROGRESS_STEP: u64 = 1 << 20;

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

/// A torn tail: a partly written batch that no sync acknowledged.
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
}

/// The end of the log.
#[derive(Debug)]
pub(crate) struct End {
    pub header: Header,
    pub cursor: Cursor,
    /// The last batch, from the start of the first block that was written with it.
    pub last_write: Vec<u8>,
    pub closed: bool,
    /// Whether the last batch holds records.
    pub unproven: bool,
    /// The end offset of the torn batch, if the log ends with one.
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

impl<D: Disk> Log<D> {
    /// Opens the log in `options.dir`, or creates one, and passes every record above `from_seq` to `visit`, in order.
    ///
    /// The caller must hold the directory's lock. `progress` is called periodically with the bytes read and the total
    /// bytes to read. The last batch is written again and synced before this returns, because it may have been in the
    /// page cache only.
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
    let mut exam = read(find(disk, options, from_seq).await?)?;
    if exam.end.is_none() {
        create(disk, options, 1, from_seq).await?;
        exam = examine(disk, options, from_seq).await?;
        exam.recovered.created = true;
    }
    let end = exam.end.take().expect("a log was found or made");
    let state = make_writable(disk, options, end, exam.segments).await?;
    Ok((state, exam.recovered))
}

/// Reads and verifies the log without returning records or changing anything.
pub(crate) async fn examine<D: Disk>(disk: &D, options: &LogOptions, from_seq: u64) -> Result<LogScan, LogScanError> {
    find(disk, options, from_seq).await?.examine(|_, _| Ok(()), |_, _| ())
}

/// Applies the first table, and maps the segments that must be read.
async fn find<D: Disk>(disk: &D, options: &LogOptions, from_seq: u64) -> Result<LogReader<D::Map>, LogScanError> {
    let dir = options.dir.clone();
    let SegmentGroups { lower, used, unused } = group_segments(disk, list_segments(disk, &dir).await?, from_seq)?;
    let Some((_, first)) = used.first() else {
        if from_seq > 0 && !options.may_create_after_snapshot {
            return Err(OpenError::NoLog { dir, from_seq }.into());
        }
        return Ok(LogReader {
            dir,
            from_seq,
            lower,
            used: Vec::new(),
            unused,
        });
    };
    if first.prev_seq > from_seq {
        let error = OpenError::Gap {
            dir,
            from_seq,
            log_after_seq: first.prev_seq,
        };
        return Err(LogScanError::Damage(Damage {
            index: first.home.index,
            keep: 0,
            error,
        }));
    }
    let map = |(file, header): (SegmentFile, Header)| match disk.map(&file.path) {
        Ok(map) => Ok(MappedSegment { file, header, map }),
        Err(source) => Err(OpenError::io("map", &file.path)(source)),
    };
    let used = used.into_iter().map(map).collect::<Result<_, OpenError>>()?;
    Ok(LogReader {
        dir,
        from_seq,
        lower,
        used,
        unused,
    })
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
}

impl<M: DiskMap> LogReader<M> {
    /// Passes every record to `visit`, in order. Calls `progress` periodically with the bytes read and the total bytes
    /// to read.
    ///
    /// A payload is confirmed only by the next call to `visit`, or when this returns `Ok`, because the disk may lose
    /// the page while `visit` reads it.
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
        } = self;
        if used.is_empty() {
            let recovered = Recovered {
                last_seq: from_seq,
                records: 0,
                bytes: 0,
                created: false,
                cut: None,
            };
            return Ok(LogScan {
                recovered,
                end: None,
                segments: VecDeque::new(),
            });
        }
        let segments = known_segments(&lower, &used);
        let total = used.iter().map(|used| used.file.len).sum();
        let mut walk = Walk {
            from_seq,
            visit,
            progress,
            done: 0,
            reported: 0,
            total,
            records: 0,
        };
        let end = walk.segments(used)?;
        let after = unused.iter().any(|file| file.index == end.header.home.index + 1);
        let recovered = conclude(&dir, from_seq, &end, after, walk.records, total)?;
        Ok(LogScan {
            recovered,
            segments,
            end: Some(end),
        })
    }
}

/// Applies the rows of the second table that concern the last segment in use.
fn conclude(
    dir: &Path,
    from_seq: u64,
    end: &End,
    file_after: bool,
    records: u64,
    bytes: u64,
) -> Result<Recovered, LogScanError> {
    let index = end.header.home.index;
    let path = join(dir, &segment::name(index));
    if end.cursor.last_seq < from_seq {
        let error = OpenError::Corrupt {
            path,
            offset: end.cursor.offset,
            reason: ENDS_BEFORE_SNAPSHOT,
        };
        return Err(LogScanError::Damage(Damage { index, keep: 0, error }));
    }
    if end.closed && !file_after {
        let error = OpenError::Missing {
            path: join(dir, &segment::name(index + 1)),
        };
        return Err(LogScanError::Damage(Damage {
            index: index + 1,
            keep: 0,
            error,
        }));
    }
    let offset = end.cursor.offset;
    let cut = end.torn_end.map(|torn_end| TornTail {
        path,
        offset,
        len: torn_end - offset,
    });
    Ok(Recovered {
        last_seq: end.cursor.last_seq,
        records,
        bytes,
        created: false,
        cut,
    })
}

async fn list_segments<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<SegmentFile>, OpenError> {
    let entries = disk.list(dir).await.map_err(OpenError::io("list", dir))?;
    let mut files = Vec::new();
    for entry in entries {
        let Some(index) = segment::index_of(&entry.name) else {
            continue;
        };
        let path = join(dir, &entry.name);
        let found = segment::mapped_header(&disk.map(&path).map_err(OpenError::io("map", &path))?);
        files.push(SegmentFile {
            index,
            path,
            len: entry.len,
            header: found,
        });
    }
    // Names have a fixed width, but do not rely on the order in which the disk lists them.
    files.sort_by_key(|file| file.index);
    Ok(files)
}

/// The segments of a directory, grouped by how recovery treats them.
struct SegmentGroups {
    /// The segments before the first one to read, oldest first.
    lower: Vec<SegmentFile>,
    /// The segments to read, oldest first.
    used: Vec<(SegmentFile, Header)>,
    /// The segments after the last one in use.
    unused: Vec<SegmentFile>,
}

fn group_segments<D: Disk>(
    disk: &D,
    mut files: Vec<SegmentFile>,
    from_seq: u64,
) -> Result<SegmentGroups, LogScanError> {
    let mut used: Vec<(SegmentFile, Header)> = Vec::new();
    let mut unused = Vec::new();
    while let Some(candidate) = files.pop() {
        if let Some((_, newer)) = used.last() {
            if newer.prev_seq <= from_seq {
                files.push(candidate);
                break;
            }
            if candidate.index > newer.prev_index() {
                Probe::TruncatedSegmentSkipped.reach();
                continue;
            }
            missing_between(&candidate, newer)?;
        }
        match header_if_used(disk, &candidate, !used.is_empty())? {
            Some(header) => used.push((candidate, header)),
            None => unused.push(candidate),
        }
    }
    if let (true, Some(first)) = (used.is_empty(), unused.last()) {
        return Err(corrupt(first, 0, 0, "the segment header is missing or corrupt"));
    }
    used.reverse();
    Ok(SegmentGroups {
        lower: files,
        used,
        unused,
    })
}

fn missing_between(candidate: &SegmentFile, newer: &Header) -> Result<(), LogScanError> {
    let wanted = newer.prev_index();
    if candidate.index == wanted {
        return Ok(());
    }
    let error = OpenError::Missing {
        path: candidate.path.with_file_name(segment::name(wanted)),
    };
    Err(LogScanError::Damage(Damage {
        index: wanted,
        keep: 0,
        error,
    }))
}

/// Applies the first table to one segment. Returns its header if it is in use, or `None` if it is unused.
fn header_if_used<D: Disk>(disk: &D, file: &SegmentFile, newer_used: bool) -> Result<Option<Header>, LogScanError> {
    match file.header {
        HeaderStatus::Header(header) if header.home.index != file.index => Err(corrupt(
            file,
            0,
            0,
            "the header belongs to another segment: files were swapped or renamed",
        )),
        HeaderStatus::Header(header) if file.len < header.segment_len => {
            Err(corrupt(file, file.len, 0, "the file is shorter than expected"))
        }
        HeaderStatus::Header(header) => Ok(Some(header)),
        HeaderStatus::Version(version) => Err(OpenError::Version {
            path: file.path.clone(),
            version,
        }
        .into()),
        HeaderStatus::Unreadable => Err(corrupt(file, 0, 0, UNREADABLE)),
        HeaderStatus::Empty | HeaderStatus::Damaged => {
            let map = disk.map(&file.path).map_err(OpenError::io("map", &file.path))?;
            let start = Position {
                index: file.index,
                offset: 0,
            };
            if newer_used || segment::proof_of_loss(&map, None, start).is_some() {
                return Err(corrupt(file, 0, 0, "the segment header is missing or corrupt"));
            }
            check_readable(file, &map, 0)?;
            Ok(None)
        }
    }
}

fn corrupt(file: &SegmentFile, offset: u64, keep: u64, reason: &'static str) -> LogScanError {
    let error = OpenError::Corrupt {
        path: file.path.clone(),
        offset,
        reason,
    };
    LogScanError::Damage(Damage {
        index: file.index,
        keep,
        error,
    })
}

/// Checks that all pages of a segment accessed so far were readable. `keep` is as in [`Damage`].
fn check_readable(file: &SegmentFile, map: &impl DiskMap, keep: u64) -> Result<(), LogScanError> {
    match map.lost() {
        None => Ok(()),
        Some(offset) => Err(corrupt(file, offset, keep, UNREADABLE)),
    }
}

/// A scan over the segments in use.
struct Walk<V, P> {
    from_seq: u64,
    visit: V,
    progress: P,
    done: u64,
    reported: u64,
    total: u64,
    records: u64,
}

impl<V: FnMut(u64, &[u8]) -> Result<(), VisitError>, P: FnMut(u64, u64)> Walk<V, P> {
    fn segments<M: DiskMap>(&mut self, used: Vec<MappedSegment<M>>) -> Result<End, LogScanError> {
        let mut end: Option<End> = None;
        let newer: Vec<Header> = used.iter().skip(1).map(|used| used.header).collect();
        for (at, MappedSegment { file, header, map }) in used.into_iter().enumerate() {
            if let Some(before) = &end {
                check_link(&file, &header, before)?;
            }
            end = Some(self.segment(&file, &header, &map, newer.get(at))?);
            self.report(file.len - self.done.min(file.len), true);
            self.done = 0;
            self.reported += file.len;
        }
        Ok(end.expect("at least one segment is in use"))
    }

    /// Applies the second table to one segment.
    fn segment(
        &mut self,
        file: &SegmentFile,
        header: &Header,
        bytes: &impl DiskMap,
        newer: Option<&Header>,
    ) -> Result<End, LogScanError> {
        let mut cursor = Cursor::start(header);
        let mut last = (0, 0);
        let mut last_at = cursor.offset;
        let cut_at = newer.and_then(Header::cut_at);
        let (bad_offset, torn_end) = loop {
            if cut_at.is_some_and(|cut_at| cursor.offset >= cut_at) {
                break (cursor.offset, None);
            }
            match segment::next(header.home, bytes, &cursor, cut_at) {
                Next::Batch { batch, records, behind } => {
                    self.visit_records(file, records, || check_readable(file, bytes, cursor.offset))?;
                    self.report(behind.offset, false);
                    last = (batch.count, batch.flags);
                    last_at = cursor.offset;
                    cursor = behind;
                    if batch.flags & FLAG_CLOSES != 0 {
                        break (cursor.offset, None);
                    }
                }
                Next::Nothing => break (cursor.offset, None),
                Next::Broken { bad_offset, end } => break (bad_offset, Some(end)),
            }
        };
        let closed = last.1 & FLAG_CLOSES != 0;
        let ends_here = closed || cut_at == Some(cursor.offset);
        let place = Position {
            index: file.index,
            offset: cursor.offset,
        };
        let is_loss =
            !ends_here && (newer.is_some() || segment::proof_of_loss(bytes, Some(header.home.salt), place).is_some());
        // The segment's header is written with its first batch.
        let written_from = if last_at == BATCHES_AT { 0 } else { block_down(last_at) };
        let last_write = bytes[written_from as usize..cursor.offset as usize].to_vec();
        // Check after all reads above, because a lost page looks like the end of the log.
        check_readable(file, bytes, cursor.offset)?;
        if is_loss {
            Probe::DamageInOlderSegment.reach_if(newer.is_some());
            Probe::DamageProvenInLastSegment.reach_if(newer.is_none());
            return Err(corrupt(file, bad_offset, cursor.offset, "corrupt batch"));
        }
        Ok(End {
            header: *header,
            cursor,
            last_write,
            closed,
            unproven: last.0 > 0,
            torn_end,
        })
    }

    fn visit_records(
        &mut self,
        file: &SegmentFile,
        records: &[u8],
        all_read: impl Fn() -> Result<(), LogScanError>,
    ) -> Result<(), LogScanError> {
        for (seq, payload) in record::records(records).filter(|(seq, _)| *seq > self.from_seq) {
            self.records += 1;
            let visited = (self.visit)(seq, payload);
            all_read()?;
            visited.map_err(|source| OpenError::Refused {
                path: file.path.clone(),
                seq,
                source,
            })?;
        }
        // Check again, because a lost page may have ended the loop early.
        all_read()
    }

    /// Reports progress. `offset` is the scan's position in its segment.
    fn report(&mut self, offset: u64, whole: bool) {
        if whole {
            (self.progress)((self.reported + self.done + offset).min(self.total), self.total);
        } else if offset >= self.done + PROGRESS_STEP {
            self.done = offset;
            (self.progress)(self.reported + self.done, self.total);
        }
    }
}

/// Checks that a segment's header matches the end of the previous segment.
fn check_link(file: &SegmentFile, header: &Header, before: &End) -> Result<(), LogScanError> {
    let found = (
        before.cursor.offset,
        before.cursor.chain,
        before.cursor.last_seq,
        before.header.home.salt,
    );
    let said = (header.prev_end, header.link, header.prev_seq, header.home.salt);
    if found == said {
        Ok(())
    } else {
        Err(corrupt(file, 0, 0, "it does not follow the segment before it"))
    }
}

/// Builds the segment table. If a segment below the scanned range has an invalid header, it takes the `prev_seq` of its
/// successor, so that no segment is purged too early.
fn known_segments<M>(lower: &[SegmentFile], used: &[MappedSegment<M>]) -> VecDeque<SegmentInfo> {
    let mut known = VecDeque::<SegmentInfo>::new();
    for (at, MappedSegment { file, header, .. }) in used.iter().enumerate() {
        let cut_at = used.get(at + 1).and_then(|newer| newer.header.cut_at());
        known.push_back(SegmentInfo {
            index: file.index,
            prev_seq: header.prev_seq,
            cut_at,
            linked: true,
        });
    }
    let oldest = &used[0].header;
    let salt = oldest.home.salt;
    let mut prev_index = oldest.prev_index();
    let mut prev_seq = oldest.prev_seq;
    let mut cut_at = oldest.cut_at();
    for file in lower.iter().rev() {
        if file.index > prev_index {
            continue; // Dropped by a truncation.
        }
        let header = match file.header {
            HeaderStatus::Header(header)
                if header.home
                    == (SegmentId {
                        salt,
                        index: file.index,
                    }) =>
            {
                Some(header)
            }
            _ => None,
        };
        let newer = known.front_mut().expect("a segment is in use");
        newer.linked = header.is_some() && file.index == prev_index;
        prev_seq = header.map_or(prev_seq, |header| header.prev_seq);
        known.push_front(SegmentInfo {
            index: file.index,
            prev_seq,
            cut_at,
            linked: true,
        });
        prev_index = header.map_or(file.index.saturating_sub(1), |header| header.prev_index());
        cut_at = header.and_then(|header| header.cut_at());
    }
    known
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{LogScan as Exam, TornTail as Cut};
