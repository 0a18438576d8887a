//! Reads a server's files as `storage/DESIGN.md` describes them, to determine what a power failure would leave.
//!
//! This module shares no code with the server. It reads only the end of the log, and verifies each snapshot only once.
//! The search for damage is in [`integrity`].

pub mod integrity;
mod layout;
mod registers;
mod segment;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use storage::MemDisk;
use storage::disk::BLOCK;

use crate::model::Zxid;
use layout::{mirror, snapshot};
use registers::read_epoch_slots;
pub use registers::{Epochs, RecordedEnd, SLOT_VALUE_AT, read_epochs, read_recorded_end};
pub use segment::Segment;
use segment::{SegmentId, last_zxid_of_batch};

/// `autopurge.snapRetainCount`.
const RETAINED_SNAPSHOTS: usize = 3;

/// What a member would recover after a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stored {
    /// Its epochs.
    pub epochs: Epochs,
    /// Its last transaction.
    pub last: Zxid,
}

/// The state of a server's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct OnDisk {
    /// The result of a power failure that loses every unsynced write.
    pub durable: Stored,
    /// The result of a power failure that keeps the unsynced writes to the register `epochs`, and loses all others.
    pub registered: Stored,
    /// The durable epochs that remain if the register's newest slot is damaged.
    pub fallback: Epochs,
    /// The version of the durable member list, or 0 if no list is stored.
    pub members_version: Zxid,
    /// The zxids of the newest durable snapshots, newest first. If there are fewer, the remaining entries are 0.
    pub snapshots: [Zxid; RETAINED_SNAPSHOTS],
    /// The zxid before the first record of the durable log, or `None` if there is no log.
    pub log_begin: Option<Zxid>,
    /// The last zxid of the durable log, or `None` if no log begins at or before the newest snapshot.
    pub log_end: Option<Zxid>,
    /// The durable record of the log's end, if the register `identity` names a log.
    pub recorded_end: Option<RecordedEnd>,
    /// A snapshot whose name is durable, but whose contents are not intact.
    pub broken_snapshot: Option<Zxid>,
}

impl OnDisk {
    /// Returns the zxid of the newest durable snapshot, or 0 if there is none.
    pub fn snapshot(&self) -> Zxid {
        self.snapshots[0]
    }
}

/// Returns whether a member has kept this file of a replaced state for the operator.
pub fn is_set_aside(path: &Path) -> bool {
    let mut parts = path.iter().filter_map(|part| part.to_str());
    let prefixes = ["standalone-", "lost-", "superseded-"];
    parts.any(|part| part == "damaged" || part == "truncated" || prefixes.iter().any(|prefix| part.starts_with(prefix)))
}

/// Reads the files of one server repeatedly, and skips what it has already verified.
pub struct FileReader {
    base: String,
    register: PathBuf,
    cursor: Option<Cursor>,
    /// The paths of the snapshots that were found intact.
    verified: BTreeSet<String>,
}

/// How far a segment has been read.
#[derive(Clone, Copy)]
struct Cursor {
    segment: SegmentId,
    offset: usize,
    /// The last zxid before that offset.
    last: Zxid,
}

/// The ends of a generation's durable history.
struct DurableHistory {
    /// The newest snapshots, newest first.
    snapshots: [Zxid; RETAINED_SNAPSHOTS],
    /// The zxid before the first record of the log.
    log_begin: Option<Zxid>,
    /// The end of the log, unless there is a gap between the snapshot and the log.
    log_end: Option<Zxid>,
}

impl DurableHistory {
    /// Returns the last transaction.
    fn last(&self) -> Zxid {
        self.snapshots[0].max(self.log_end.unwrap_or(0))
    }
}

impl FileReader {
    /// Creates a reader for the server with this `dataDir`.
    pub fn new(data_dir: &Path) -> FileReader {
        let base = format!("{}/version-2/ringkeeper/", data_dir.display());
        FileReader {
            register: PathBuf::from(format!("{base}epochs")),
            base,
            cursor: None,
            verified: BTreeSet::new(),
        }
    }

    /// Makes the next read start at the beginning of the segment, because recovery may replace the segment's last
    /// batches.
    pub fn rewind(&mut self) {
        self.cursor = None;
    }

    /// Returns the state of `disk`.
    pub fn read(&mut self, disk: &MemDisk) -> OnDisk {
        let mut epochs = Epochs::default();
        let mut fallback = Epochs::default();
        let mut members_version = 0;
        let mut recorded_end = None;
        let mut broken_snapshot = None;
        disk.visit_durable(|path, bytes| match self.relative_path(path) {
            "epochs" => {
                let mut values = read_epoch_slots(bytes);
                epochs = values.next().unwrap_or_default();
                fallback = values.next().unwrap_or_default();
            }
            "identity" => recorded_end = read_recorded_end(bytes),
            "committed-members" => members_version = read_members_version(bytes).unwrap_or(0),
            name => {
                let broken = self.verify_once(name, bytes);
                broken_snapshot = broken_snapshot.or(broken);
            }
        });

        let history = self.durable_history(disk, epochs.generation);
        let durable = Stored {
            epochs,
            last: history.last(),
        };

        let registered = self.with_unsynced_register(disk, durable);
        OnDisk {
            durable,
            registered,
            fallback,
            members_version,
            snapshots: history.snapshots,
            log_begin: history.log_begin,
            log_end: history.log_end,
            recorded_end,
            broken_snapshot,
        }
    }

    /// Returns what the member would recover if the unsynced writes to its register survived in addition to `durable`.
    fn with_unsynced_register(&mut self, disk: &MemDisk, durable: Stored) -> Stored {
        let register = disk.bytes(&self.register);
        let epochs = register.and_then(|bytes| read_epochs(&bytes)).unwrap_or(durable.epochs);
        let last = if epochs.generation == durable.epochs.generation {
            durable.last
        } else {
            self.durable_history(disk, epochs.generation).last()
        };
        Stored { epochs, last }
    }

    /// Verifies the file at `path` if it is a snapshot that has not passed before. Returns the snapshot's zxid if it is
    /// broken. `path` is relative to the server's directory.
    fn verify_once(&mut self, path: &str, bytes: &[u8]) -> Option<Zxid> {
        let (_, name) = path.rsplit_once('/')?;
        if !integrity::is_snapshot(name) || self.verified.contains(path) {
            return None;
        }
        if integrity::intact_snapshot(name, bytes).is_none() {
            return zxid_in_name(name);
        }
        self.verified.insert(path.to_owned());
        None
    }

    /// Returns the path of a file within the server's directory, or "" for any other file.
    fn relative_path<'p>(&self, path: &'p Path) -> &'p str {
        path.to_str()
            .and_then(|path| path.strip_prefix(&self.base))
            .unwrap_or_default()
    }

    /// Returns the name of a file, if it is in a directory of this generation.
    fn name_in_generation<'p>(&self, path: &'p Path, generation: u64) -> Option<&'p str> {
        let (dir, name) = self.relative_path(path).split_once('/')?;
        let is_of_generation = match dir.strip_prefix("history-") {
            Some(number) => number.parse() == Ok(generation),
            None => generation == 0 && matches!(dir, "log" | "snapshots"),
        };
        is_of_generation.then_some(name)
    }

    /// Finds the newest durable snapshots of a generation, and the ends of the durable log that continues them.
    fn durable_history(&mut self, disk: &MemDisk, generation: u64) -> DurableHistory {
        let mut snapshots = [0; RETAINED_SNAPSHOTS];
        let mut log_begins = Zxid::MAX;
        let mut newest = None;
        disk.visit_durable(|path, bytes| {
            let Some(name) = self.name_in_generation(path, generation) else {
                return;
            };
            if let Some(zxid) = complete_snapshot(name, bytes) {
                let oldest = &mut snapshots[RETAINED_SNAPSHOTS - 1];
                *oldest = zxid.max(*oldest);
                snapshots.sort_unstable_by_key(|zxid| Reverse(*zxid));
            } else if name.starts_with("segment.")
                && let Some(segment) = Segment::open(bytes)
            {
                log_begins = log_begins.min(segment.previous_zxid());
                newest = Some(segment.id());
            }
        });

        let mut log_end = None;
        if log_begins <= snapshots[0]
            && let Some(newest) = newest
        {
            disk.visit_durable(|_, bytes| {
                if let Some(segment) = Segment::open(bytes).filter(|segment| segment.id() == newest) {
                    log_end = log_end.max(Some(self.last_zxid_in(segment)));
                }
            });
        }
        DurableHistory {
            snapshots,
            log_begin: newest.map(|_| log_begins),
            log_end,
        }
    }

    /// Returns the last zxid before the first torn or missing batch of `segment`. It continues where the previous call
    /// stopped.
    fn last_zxid_in(&mut self, segment: Segment<'_>) -> Zxid {
        let mut cursor = match self.cursor {
            Some(cursor) if cursor.segment == segment.id() => cursor,
            _ => Cursor {
                segment: segment.id(),
                offset: BLOCK,
                last: segment.previous_zxid(),
            },
        };

        // A header that is torn after its first sector would look like that of an empty batch.
        while let Some(batch) = segment.batch_after(cursor.offset)
            && segment.has_intact_batch_header(&batch)
            && let Some(zxid) = last_zxid_of_batch(&segment.bytes[batch.clone()], cursor.last)
        {
            cursor.offset = batch.end;
            cursor.last = zxid;
        }
        self.cursor = Some(cursor);
        cursor.last
    }
}

fn read_members_version(file: &[u8]) -> Option<Zxid> {
    let (header, value) = file.split_at_checked(mirror::HEADER_LEN)?;
    let len = u64_at(header, mirror::VALUE_LEN) as usize;
    let text = str::from_utf8(value.get(..len)?).ok()?;
    let (_, version) = text.rsplit_once("version=")?;
    Zxid::from_str_radix(version.trim(), 16).ok()
}

/// Returns the zxid in the name of a complete snapshot, or `None` for any other name.
pub fn zxid_in_name(snapshot: &str) -> Option<Zxid> {
    Zxid::from_str_radix(snapshot.strip_prefix("snapshot.")?, 16).ok()
}

/// Returns the zxid of a file, if it has the name of a snapshot and ends with its footer.
fn complete_snapshot(name: &str, bytes: &[u8]) -> Option<Zxid> {
    let zxid = zxid_in_name(name)?;
    let footer = bytes.last_chunk::<{ snapshot::FOOTER_LEN }>()?;
    footer.starts_with(b"ringfoot").then_some(zxid)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}
