//! Selects the segments that recovery reads, by the first table in [`recover`](super), and builds the segment table.

use std::collections::VecDeque;
use std::path::Path;

use probe::Probe;

use super::{LogScanError, MappedSegment, SegmentFile};
use crate::disk::{Disk, UNREADABLE};
use crate::error::OpenError;
use crate::log::SegmentInfo;
use crate::record::{Position, SegmentId};
use crate::segment::{self, Format, Header, HeaderStatus};

const BAD_HEADER: &str = "the segment header is missing or corrupt";

/// Lists the segments in `dir` with the status of their headers, oldest first.
pub(super) async fn list_segments<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<SegmentFile>, OpenError> {
    let entries = disk.list(dir).await.map_err(OpenError::io("list", dir))?;
    let mut files = Vec::new();
    for entry in entries {
        let Some(index) = segment::index_of(&entry.name) else {
            continue;
        };
        let path = dir.join(&entry.name);
        let map = disk.map(&path).map_err(OpenError::io("map", &path))?;
        files.push(SegmentFile {
            index,
            path,
            len: entry.len,
            header: segment::mapped_header(&map),
        });
    }

    // Names have a fixed width, but do not rely on the order in which the disk lists them.
    files.sort_by_key(|file| file.index);
    Ok(files)
}

/// The segments of a directory, grouped by how recovery treats them.
pub(super) struct SegmentGroups {
    /// The segments before the first one to read, oldest first.
    pub lower: Vec<SegmentFile>,
    /// The segments to read, oldest first.
    pub used: Vec<(SegmentFile, Header)>,
    /// The segments after the last one in use.
    pub unused: Vec<SegmentFile>,
}

/// Groups `files`, from the newest down to the first whose `prev_seq` the snapshot at `from_seq` covers.
pub(super) fn group_segments<D: Disk>(
    disk: &D,
    mut files: Vec<SegmentFile>,
    from_seq: u64,
) -> Result<SegmentGroups, LogScanError> {
    let mut used: Vec<(SegmentFile, Header)> = Vec::new();
    let mut unused = Vec::new();
    while let Some(candidate) = files.pop() {
        if let Some((_, newer)) = used.last() {
            // The snapshot covers this segment and all older ones.
            if newer.prev_seq <= from_seq {
                files.push(candidate);
                break;
            }
            // A truncation has dropped this segment.
            if candidate.index > newer.prev_index() {
                Probe::TruncatedSegmentSkipped.reach();
                continue;
            }
            check_is_predecessor(&candidate, newer)?;
        }
        let is_newer_used = !used.is_empty();
        match header_if_used(disk, &candidate, is_newer_used)? {
            Some(header) => used.push((candidate, header)),
            None => unused.push(candidate),
        }
    }

    if used.is_empty()
        && let Some(first) = unused.last()
    {
        return Err(first.corrupt_header(BAD_HEADER));
    }
    used.reverse();
    Ok(SegmentGroups {
        lower: files,
        used,
        unused,
    })
}

/// Checks that no segment is missing between `candidate` and the one with the header `newer`.
fn check_is_predecessor(candidate: &SegmentFile, newer: &Header) -> Result<(), LogScanError> {
    let wanted = newer.prev_index();
    if candidate.index == wanted {
        return Ok(());
    }
    let path = candidate.path.with_file_name(segment::name(wanted));
    Err(LogScanError::whole_segment(wanted, OpenError::Missing { path }))
}

/// Applies the first table to one segment. Returns its header if it is in use, or `None` if it is unused.
fn header_if_used<D: Disk>(disk: &D, file: &SegmentFile, is_newer_used: bool) -> Result<Option<Header>, LogScanError> {
    match file.header {
        HeaderStatus::Header(header) if header.segment_id.index != file.index => {
            Err(file.corrupt_header("the header belongs to another segment: files were swapped or renamed"))
        }
        HeaderStatus::Header(header) if file.len < header.segment_len => {
            Err(file.corrupt(file.len, 0, "the file is shorter than expected"))
        }
        HeaderStatus::Header(header) => Ok(Some(header)),
        HeaderStatus::Version(version) => {
            let path = file.path.clone();
            Err(OpenError::Version { path, version }.into())
        }
        HeaderStatus::Unreadable => Err(file.corrupt_header(UNREADABLE)),
        HeaderStatus::Empty | HeaderStatus::Damaged => {
            let map = disk.map(&file.path).map_err(OpenError::io("map", &file.path))?;
            let start = Position {
                index: file.index,
                offset: 0,
            };
            if is_newer_used || segment::proof_of_loss(&map, None, start).is_some() {
                return Err(file.corrupt_header(BAD_HEADER));
            }
            file.check_readable(&map, 0)?;
            Ok(None)
        }
    }
}

/// Builds the segment table, which lists every segment of the log, oldest first. `used` are the segments that recovery
/// reads, and `lower` the older ones. A segment in `lower` with an invalid header takes the `prev_seq` of its
/// successor, which is an upper bound for its own, so that no segment is purged too early.
pub(super) fn segment_table<M>(lower: &[SegmentFile], used: &[MappedSegment<M>]) -> VecDeque<SegmentInfo> {
    let mut table = VecDeque::<SegmentInfo>::new();
    for (at, MappedSegment { file, header, .. }) in used.iter().enumerate() {
        let cut_at = used.get(at + 1).and_then(|newer| newer.header.cut_at());
        table.push_back(SegmentInfo {
            index: file.index,
            format: header.format,
            prev_seq: header.prev_seq,
            cut_at,
            linked: true,
        });
    }

    prepend_lower_segments(&mut table, lower, &used[0].header);
    table
}

/// Adds the segments that recovery has not read to the front of `table`, whose first entry has the header `oldest`.
fn prepend_lower_segments(table: &mut VecDeque<SegmentInfo>, lower: &[SegmentFile], oldest: &Header) {
    // Go through the lower segments from the newest to the oldest. `prev_index`, `prev_seq` and `cut_at` hold what the
    // segment that was added last records about its predecessor.
    let salt = oldest.segment_id.salt;
    let mut prev_index = oldest.prev_index();
    let mut prev_seq = oldest.prev_seq;
    let mut cut_at = oldest.cut_at();
    for file in lower.iter().rev() {
        if file.index > prev_index {
            continue; // Dropped by a truncation.
        }

        let id = SegmentId {
            salt,
            index: file.index,
        };
        let header = match file.header {
            HeaderStatus::Header(header) if header.segment_id == id => Some(header),
            _ => None,
        };
        let newer = table.front_mut().expect("a segment is in use");
        newer.linked = header.is_some() && file.index == prev_index;
        prev_seq = header.map_or(prev_seq, |header| header.prev_seq);
        table.push_front(SegmentInfo {
            index: file.index,
            format: header.map_or(Format::default(), |header| header.format),
            prev_seq,
            cut_at,
            linked: true,
        });

        // Without a valid header, assume that the predecessor has the next lower index and was not truncated.
        prev_index = header.map_or(file.index.saturating_sub(1), |header| header.prev_index());
        cut_at = header.and_then(|header| header.cut_at());
    }
}
