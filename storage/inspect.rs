//! Identifies the log in a directory from its file names and segment headers, without changing anything.
//!
//! A log is identified by its salt, a random number that is stored in each of its segments. A caller can therefore
//! recognise a log that was moved, and detect one that was replaced.

use std::io;
use std::path::Path;

use crate::disk::Disk;
use crate::error::OpenError;
use crate::log::LogOptions;
use crate::recover;
use crate::segment::{self, HeaderStatus};

/// Whether a directory holds a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPresence {
    /// No log, or no directory.
    Nothing,
    /// A log whose creation was interrupted. It never had a record.
    Unfinished,
    /// A log, with `None` if no segment has a valid header.
    Log(Option<LogSummary>),
}

/// The identifying fields of a log's newest valid segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSummary {
    /// The log's random salt.
    pub salt: u64,
    /// The highest seq before that segment.
    pub prev_seq: u64,
}

/// Determines which log `dir` holds, if any.
///
/// # Errors
/// If a system call fails.
pub async fn inspect<D: Disk>(disk: &D, dir: &Path) -> io::Result<LogPresence> {
    let entries = match disk.list(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(LogPresence::Nothing),
        entries => entries?,
    };

    let mut indices: Vec<u64> = entries
        .iter()
        .filter_map(|entry| segment::index_of(&entry.name))
        .collect();
    indices.sort_unstable();
    if indices.is_empty() {
        let is_begun = entries
            .iter()
            .any(|entry| segment::new_number_of(&entry.name).is_some());
        return Ok(if is_begun {
            LogPresence::Unfinished
        } else {
            LogPresence::Nothing
        });
    }

    // The newest segment may be prepared but unused, and then has no header yet.
    for index in indices.into_iter().rev() {
        let map = disk.map(&dir.join(segment::name(index)))?;
        if let HeaderStatus::Header(header) = segment::mapped_header(&map) {
            let summary = LogSummary {
                salt: header.segment_id.salt,
                prev_seq: header.prev_seq,
            };
            return Ok(LogPresence::Log(Some(summary)));
        }
    }
    Ok(LogPresence::Log(None))
}

/// Returns the last seq of the log in `dir`, by reading the records above `from_seq`. Changes nothing.
///
/// # Errors
/// If the log could not be opened for a state that ends at `from_seq`.
pub async fn last_seq<D: Disk>(disk: &D, dir: &Path, from_seq: u64) -> Result<u64, OpenError> {
    // The salt is only used to create a log.
    let unused_salt = 0;
    let options = LogOptions::new(dir, unused_salt);
    let scan = recover::examine(disk, &options, from_seq).await?;
    Ok(scan.recovered.last_seq)
}

/// Returns a reader for the records above `from_seq` of the log in `dir`. Changes nothing.
///
/// # Errors
/// As [`last_seq`].
pub async fn reader<D: Disk>(disk: &D, dir: &Path, from_seq: u64) -> Result<recover::LogReader<D::Map>, OpenError> {
    let unused_salt = 0;
    let options = LogOptions::new(dir, unused_salt);
    Ok(recover::find(disk, &options, from_seq).await?)
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;
    use crate::log::tests::{open, options, write};
    use crate::mem::MemDisk;

    #[test]
    fn a_log_is_identified_by_its_newest_header() {
        let disk = MemDisk::new();
        let dir = Path::new("/log");
        assert_eq!(block_on(inspect(&disk, dir)).unwrap(), LogPresence::Nothing);

        let (log, ..) = open(&disk);
        write(&log, 1..=400);
        let LogPresence::Log(Some(summary)) = block_on(inspect(&disk, dir)).unwrap() else {
            panic!("there is a log")
        };
        assert_eq!(summary.salt, options().salt);
        assert!((1..400).contains(&summary.prev_seq), "{summary:?}");
        assert_eq!(block_on(last_seq(&disk, dir, summary.prev_seq)).unwrap(), 400);
        assert!(
            block_on(last_seq(&disk, dir, 401)).is_err(),
            "the state is newer than the log"
        );
    }

    #[test]
    fn segments_without_a_header_are_a_log_but_an_unfinished_segment_is_not() {
        let disk = MemDisk::new();
        let dir = Path::new("/log");
        let (log, ..) = open(&disk);
        write(&log, 1..=3);

        for path in disk.paths() {
            disk.corrupt(&path, |bytes| bytes[20] ^= 1);
        }
        assert_eq!(block_on(inspect(&disk, dir)).unwrap(), LogPresence::Log(None));

        for path in disk.paths() {
            block_on(disk.rename(&path, &dir.join("new.0000000000000001"))).unwrap();
        }
        assert_eq!(block_on(inspect(&disk, dir)).unwrap(), LogPresence::Unfinished);
    }
}
