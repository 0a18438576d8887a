//! The manifest, which lists the files of a backup and the last zxid of each timeline.
//!
//! ```text
//! ringkeeper-backup 1 5e0c1f2a      format version, and the CRC-32 of the rest
//! { "20261221T142233Z": { ... } }   a `TimelineRecord` for each timeline, as JSON
//! ```
//!
//! Invariant: the manifest is a lower bound. Data is recorded after it is durable, and removed from the manifest before
//! it is deleted. Unlisted files and bytes are left over from an interrupted run, and are read as far as they are
//! intact. The one exception is pruning on a full disk, which has to delete first.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::str;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use user_file::durable;

use crate::private;

/// The manifest's name in the backup directory.
pub(super) const FILE: &str = "manifest";
/// The name of an empty file that marks a timeline as recorded in the manifest.
pub(super) const MARKER: &str = "in-manifest";
/// The directory for files that were set aside.
pub(super) const DAMAGED: &str = "damaged";
/// A timeline is named after the second in which it began, in UTC.
pub(super) const TIMELINE_NAME: &str = "%Y%m%dT%H%M%SZ";
const MAGIC: &str = "ringkeeper-backup";
const VERSION: u32 = 1;
/// The maximum size of a manifest, in bytes. That is enough for about 100,000 timelines, or three times as many files.
const LEN_MAX: u64 = 32 << 20;

/// The records of all timelines, by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Manifest(pub BTreeMap<String, TimelineRecord>);

/// The manifest's entry for one timeline.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct TimelineRecord {
    /// The zxid of the newest state.
    pub last_zxid: u64,
    /// The timeline contains every write that was acknowledged before this time, in ms since 1970. `None` if no server
    /// has confirmed such a time.
    pub complete_until_ms: Option<i64>,
    /// Set if the record was rebuilt after the manifest was lost, and no server has confirmed since that the timeline
    /// is complete.
    #[serde(default)]
    pub is_unconfirmed: bool,
    /// The name of the first timeline of the history that this one belongs to. Empty for the backup's first history.
    /// See the `history` module.
    #[serde(default)]
    pub history: String,
    pub snapshots: BTreeMap<String, SnapshotRecord>,
    pub logs: BTreeMap<String, LogRecord>,
}

/// The manifest's entry for a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SnapshotRecord {
    pub len: u64,
    pub crc32: u32,
    /// When the snapshot was taken, in ms since 1970.
    pub taken_ms: i64,
    /// When an idle server last returned the same state as a new snapshot, in ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_ms: Option<i64>,
}

impl SnapshotRecord {
    /// Returns the time from which the interval to the next snapshot is counted, in ms since 1970.
    pub(crate) fn fetched_ms(self) -> i64 {
        self.renewed_ms.unwrap_or(self.taken_ms)
    }
}

/// The manifest's entry for a log file. It needs no checksum, because each transaction has its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LogRecord {
    pub len: u64,
    pub last_zxid: u64,
}

/// Why the manifest could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the manifest is damaged: {0}")]
    Damaged(String),
    #[error("the manifest has format {0}, and this version reads format {VERSION}: use a newer ringkeeper")]
    Unsupported(u32),
}

impl Manifest {
    /// Reads the manifest of a backup directory. Returns `None` if there is none.
    pub(crate) fn read(dir: &Path) -> Result<Option<Manifest>, ManifestError> {
        match user_file::read(&dir.join(FILE), LEN_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Manifest::decode(&bytes?).map(Some),
        }
    }

    /// Replaces the manifest atomically and durably. Refuses one that is too long to be read again.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let text = self.encode();
        if text.len() as u64 > LEN_MAX {
            let problem = format!("the manifest would exceed {LEN_MAX} bytes; set --keep, or use a new directory");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
        }

        let next = dir.join(format!("{FILE}.next"));
        let file = private::create_file(&next)?;
        durable::replace(&dir.join(FILE), &next, file, text.as_bytes())
    }

    fn encode(&self) -> String {
        let body = serde_json::to_string_pretty(&self.0).expect("all keys are strings") + "\n";
        format!("{MAGIC} {VERSION} {:08x}\n{body}", checksum(VERSION, &body))
    }

    fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let damaged = |problem: &str| ManifestError::Damaged(problem.to_owned());
        let (Header { version, crc32 }, body) = split_header(bytes).ok_or_else(|| damaged("it has no valid header"))?;
        if checksum(version, body) != crc32 {
            return Err(damaged("its checksum is wrong"));
        }
        if version != VERSION {
            return Err(ManifestError::Unsupported(version));
        }

        let records = serde_json::from_str(body).map_err(|error| damaged(&error.to_string()))?;
        let manifest = Manifest(records);
        // Validate the names, because they are used as paths that pruning deletes.
        for (name, record) in &manifest.0 {
            let mut files = record.snapshots.keys().chain(record.logs.keys());
            if begun_ms(name).is_none() || files.any(|file| zxid_of(file).is_none()) {
                return Err(damaged("it lists an invalid name"));
            }
        }
        Ok(manifest)
    }
}

impl TimelineRecord {
    /// Returns the newest zxid in the recorded files. It is below `last_zxid` after a damaged file has been set aside.
    pub(crate) fn last_in_files(&self) -> u64 {
        let snapshots = self.snapshots.keys().filter_map(|name| zxid_of(name));
        let logs = self.logs.values().map(|log| log.last_zxid);
        snapshots.chain(logs).max().unwrap_or(0)
    }

    /// Lowers `last_zxid` to the end of the recorded files, accepting the loss of any later transactions.
    pub(crate) fn end_at_last_file(&mut self) {
        if self.last_in_files() < self.last_zxid {
            self.last_zxid = self.last_in_files();
            self.complete_until_ms = None;
        }
    }
}

/// The first line of a manifest.
struct Header {
    version: u32,
    crc32: u32,
}

/// Parses the first line, and returns it with the rest.
fn split_header(bytes: &[u8]) -> Option<(Header, &str)> {
    let (line, body) = str::from_utf8(bytes).ok()?.split_once('\n')?;
    let (version, crc32) = line.strip_prefix(MAGIC)?.strip_prefix(' ')?.split_once(' ')?;
    let header = Header {
        version: version.parse().ok()?,
        crc32: u32::from_str_radix(crc32, 16).ok()?,
    };
    Some((header, body))
}

/// Returns the checksum of a manifest's body. It also covers the version, so that damage is not mistaken for a newer
/// format.
fn checksum(version: u32, body: &str) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(version);
    hasher.update(body.as_bytes());
    hasher.finalize()
}

/// Returns when the timeline with this name began, or `None` if `name` is not a timeline name.
pub(super) fn begun_ms(name: &str) -> Option<i64> {
    let civil = DateTime::strptime(TIMELINE_NAME, name).ok()?;
    let begun = civil.to_zoned(TimeZone::UTC).ok()?;
    Some(begun.timestamp().as_millisecond())
}

/// Parses the zxid in the name of a snapshot or log file.
pub(super) fn zxid_of(file: &str) -> Option<u64> {
    if file.contains('/') {
        return None;
    }
    let zxid = file.split('.').nth(1)?;
    u64::from_str_radix(zxid, 16).ok()
}

/// Fuzzing entry point: decodes `bytes` as a manifest, and as the body of a manifest with a correct header.
///
/// # Panics
/// If a decoded manifest changes when it is encoded and decoded again, which is a bug.
pub fn fuzz_manifest(bytes: &[u8]) {
    let body = String::from_utf8_lossy(bytes);
    let with_header = format!("{MAGIC} {VERSION} {:08x}\n{body}", checksum(VERSION, &body));
    for manifest in [bytes, with_header.as_bytes()].into_iter().flat_map(Manifest::decode) {
        assert_eq!(Manifest::decode(manifest.encode().as_bytes()).ok(), Some(manifest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_log(name: &str) -> Manifest {
        let logs = [(name.to_owned(), LogRecord { len: 100, last_zxid: 9 })].into();
        let record = TimelineRecord {
            last_zxid: 9,
            logs,
            ..TimelineRecord::default()
        };
        Manifest([("20261221T142233Z".to_owned(), record)].into())
    }

    #[test]
    fn no_flipped_bit_changes_the_content_or_looks_like_a_newer_format() {
        let manifest = with_log("log.5");
        let bytes = manifest.encode().into_bytes();
        fuzz_manifest(&bytes);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            match Manifest::decode(&flipped) {
                Ok(decoded) => assert_eq!(decoded, manifest),
                Err(error) => assert!(matches!(error, ManifestError::Damaged(_)), "{error}"),
            }
        }
    }

    #[test]
    fn a_manifest_that_could_not_be_read_again_is_not_written() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = with_log("log.5");
        manifest.write(dir.path()).unwrap();

        let too_long = with_log(&"x".repeat(LEN_MAX as usize));
        let error = too_long.write(dir.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(Manifest::read(dir.path()).unwrap(), Some(manifest));
    }

    #[test]
    fn newer_formats_and_paths_outside_the_backup_are_refused() {
        let newer = format!("{MAGIC} 2 {:08x}\n{{}}", checksum(2, "{}"));
        let decoded = Manifest::decode(newer.as_bytes());
        assert!(matches!(decoded, Err(ManifestError::Unsupported(2))));

        let escaping = with_log("log.5./../../x").encode();
        assert!(Manifest::decode(escaping.as_bytes()).is_err());
    }
}
