//! The record of ZooKeeper's files at the last import or export. It is a text with these lines:
//!
//! ```text
//! log.<zxid>                         for each log file
//! acceptedEpoch <n>, currentEpoch <n>
//! end log.<zxid> <offset>            where the next entry of the newest log file would begin
//! first <checksum>                   of the first entry of log.1, the name with which an emptied ZooKeeper begins again
//! export <zxid>                      the snapshot is an export, and our data continues it
//! ```
//!
//! Zxids and the checksum are in hex. Version 0.4.0 writes only the first two kinds, and ignores the others.

use std::collections::BTreeSet;
use std::fmt;

use ids::Zxid;

const END_PREFIX: &str = "end log.";
const FIRST_PREFIX: &str = "first ";
const EXPORT_PREFIX: &str = "export ";

/// The contents of the record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Record {
    /// A line for each log file and each epoch.
    pub listing: BTreeSet<String>,
    /// `None` if there was no readable log, or if 0.4.0 wrote the record.
    pub log_end: Option<LogPosition>,
    /// The checksum of the first entry of `log.1`, if that was known.
    pub first_checksum: Option<u32>,
    /// The last transaction of the export, if ZooKeeper's files are one whose every transaction is in our data.
    pub export: Option<Zxid>,
}

/// A position in ZooKeeper's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogPosition {
    /// The zxid in the name of the file.
    pub file: u64,
    /// The offset in that file.
    pub offset_bytes: u64,
}

impl Record {
    /// Parses a record. A malformed line becomes part of the listing, where it matches no file.
    pub(crate) fn parse(text: &str) -> Record {
        let mut record = Record::default();
        for line in text.lines() {
            if let Some(position) = parse_end(line) {
                record.log_end = Some(position);
            } else if let Some(checksum) = parse_first(line) {
                record.first_checksum = Some(checksum);
            } else if let Some(zxid) = parse_export(line) {
                record.export = Some(zxid);
            } else {
                record.listing.insert(line.to_owned());
            }
        }
        record
    }
}

impl fmt::Display for Record {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.listing {
            writeln!(out, "{line}")?;
        }
        if let Some(LogPosition { file, offset_bytes }) = self.log_end {
            writeln!(out, "{END_PREFIX}{file:x} {offset_bytes}")?;
        }
        if let Some(checksum) = self.first_checksum {
            writeln!(out, "{FIRST_PREFIX}{checksum:x}")?;
        }
        if let Some(zxid) = self.export {
            writeln!(out, "{EXPORT_PREFIX}{:x}", zxid.to_u64())?;
        }
        Ok(())
    }
}

/// Fuzz target: parses a record, and checks that it is the same after it has been written and parsed again.
///
/// # Panics
/// If it is not. That is a bug.
pub fn fuzz_zookeeper_files(bytes: &[u8]) {
    // The server writes no carriage return, and one at the end of a line would be read as part of the line break.
    let text = String::from_utf8_lossy(bytes).replace('\r', "");
    let record = Record::parse(&text);
    assert_eq!(Record::parse(&record.to_string()), record);
    assert_eq!(Record::parse(&text.replace('\n', "\r\n")), record);
}

fn parse_end(line: &str) -> Option<LogPosition> {
    let (file, offset) = line.strip_prefix(END_PREFIX)?.split_once(' ')?;
    Some(LogPosition {
        file: u64::from_str_radix(file, 16).ok()?,
        offset_bytes: offset.parse().ok()?,
    })
}

fn parse_first(line: &str) -> Option<u32> {
    u32::from_str_radix(line.strip_prefix(FIRST_PREFIX)?, 16).ok()
}

fn parse_export(line: &str) -> Option<Zxid> {
    let hex = line.strip_prefix(EXPORT_PREFIX)?;
    u64::from_str_radix(hex, 16).ok().map(Zxid::from_u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_only_adds_lines_to_that_of_version_0_4_0() {
        let old = "acceptedEpoch 2\ncurrentEpoch 2\nlog.100000001\n";
        let mut record = Record::parse(old);
        assert_eq!(record.listing.len(), 3);
        assert_eq!(record.to_string(), old);

        record.log_end = Some(LogPosition {
            file: 0x1_0000_0001,
            offset_bytes: 77,
        });
        record.first_checksum = Some(0xff);
        record.export = Some(Zxid::from_u64(0x2a));
        let new = format!("{old}end log.100000001 77\nfirst ff\nexport 2a\n");
        assert_eq!(record.to_string(), new);
        assert_eq!(Record::parse(&new), record);
    }

    #[test]
    fn malformed_lines_record_no_end_and_no_export() {
        let record = Record::parse("end log.1\nend log.x 1\nend log.1 -1\nexport \nexport 1ffffffffffffffff\n\0");
        assert_eq!(record.log_end, None);
        assert_eq!(record.export, None);
    }
}
