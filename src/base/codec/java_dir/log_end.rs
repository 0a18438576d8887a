//! Finds where one of ZooKeeper's log files ends. Its length does not show that, because ZooKeeper preallocates it.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::path::Path;

use ids::Zxid;

use super::replay::open_log;
use crate::java_file::{FileError, HEADER_LEN, LogFile, log_header, push_log_entry};
use crate::txn;

/// The end of the intact part of a log file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// Where ZooKeeper would write its next entry.
    pub offset_bytes: u64,
    /// The last transaction before that, or zero if there is none.
    pub last: Zxid,
}

/// Reads a log file up to its end, or to its first damage.
///
/// # Errors
/// If a system call fails.
pub fn log_end(path: &Path) -> io::Result<LogEnd> {
    find_end(open_log(path)?)
}

fn find_end(file: impl Read) -> io::Result<LogEnd> {
    let mut end = LogEnd {
        offset_bytes: HEADER_LEN as u64,
        last: Zxid::ZERO,
    };
    let Some(mut log) = unless_damaged(LogFile::open(file))? else {
        return Ok(end);
    };
    while let Some(entry) = unless_damaged(log.next_entry())?.flatten() {
        if let Ok(txn) = txn::decode(entry, None) {
            end.last = txn.zxid;
        }
        end.offset_bytes = log.end();
    }
    Ok(end)
}

/// Returns whether a complete entry begins at `offset_bytes` of a log file. Only that entry is read.
///
/// # Errors
/// If a system call fails.
pub fn has_entry_at(path: &Path, offset_bytes: u64) -> io::Result<bool> {
    entry_begins_at(File::open(path)?, offset_bytes)
}

fn entry_begins_at(mut file: impl Read + Seek, offset_bytes: u64) -> io::Result<bool> {
    if offset_bytes >= file.seek(SeekFrom::End(0))? {
        return Ok(false);
    }
    file.seek(SeekFrom::Start(offset_bytes))?;

    let header = log_header();
    let mut log = LogFile::open(header.as_slice().chain(file)).expect("the header is our own");
    let entry = unless_damaged(log.next_entry())?.flatten();
    Ok(entry.is_some())
}

/// Returns the checksum of a log file's first entry, if it has one. It depends on the time of that transaction, so it
/// distinguishes files with the same name.
///
/// # Errors
/// If a system call fails.
pub fn first_checksum(path: &Path) -> io::Result<Option<u32>> {
    let Some(mut log) = unless_damaged(LogFile::open(File::open(path)?))? else {
        return Ok(None);
    };
    let entry = unless_damaged(log.next_entry())?.flatten();
    Ok(entry.map(|entry| simd_adler32::adler32(&entry)))
}

/// Fuzz target: finds the end of a log file that consists of a header and `bytes`, and appends an entry there.
///
/// # Panics
/// If an entry is found at the end, or the appended one is not. Either is a bug.
pub fn fuzz_log_end(bytes: &[u8]) {
    let end_of = |file: &[u8]| find_end(file).expect("memory is readable").offset_bytes;
    let has_entry = |file: &[u8], offset| entry_begins_at(Cursor::new(file), offset).expect("memory is readable");

    let mut file = [log_header().as_slice(), bytes].concat();
    let end = end_of(&file);
    assert!(end <= file.len() as u64);
    assert!(!has_entry(&file, end));

    // This also passes the bytes to the decoder of transactions, with a valid checksum.
    file.truncate(end as usize);
    push_log_entry(&[bytes, b"\0"].concat(), &mut file);
    assert!(has_entry(&file, end));
    assert_eq!(end_of(&file), file.len() as u64);
}

/// Turns an error about the contents of a file into `None`.
fn unless_damaged<T>(result: Result<T, FileError>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(FileError::Io(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testdata;

    #[test]
    fn a_write_at_the_end_is_found_wherever_the_log_was_torn() {
        for file in testdata::log_files() {
            for len in HEADER_LEN..file.len().min(400) {
                fuzz_log_end(&file[HEADER_LEN..len]);
            }
        }
    }
}
