//! Reads a server's files as `storage/DESIGN.md` describes them, to tell what a power failure would leave.
//!
//! It shares no code with the server. It reads only the end of the log, and each snapshot once. [`integrity`] looks for damage.

pub mod integrity;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use storage::MemDisk;
use storage::disk::BLOCK;

use crate::model::Zxid;

/// The offset of a register's value in its slot, and the length of a slot.
pub const SLOT_VALUE_AT: usize = 32;
const SLOT_LEN: usize = 512;
const BATCH_HEADER_LEN: usize = 64;
const RECORD_HEADER_LEN: usize = 16;
const SNAPSHOT_FOOTER_LEN: usize = 16;

/// The contents of the register `epochs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Epochs {
    /// The last epoch that the member has promised to a leader.
    pub accepted: u32,
    /// The last epoch whose initial history the member has adopted.
    pub current: u32,
    /// How often a leader's snapshot has replaced the member's state.
    pub generation: u64,
}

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
    /// The result of one that spares only the writes to the register.
    pub registered: Stored,
    /// The durable epochs that remain if the register's newest slot is damaged.
    pub fallback: Epochs,
    /// The version of the durable member list, or 0.
    pub members_version: Zxid,
    /// The newest durable snapshot.
    pub snapshot: Zxid,
    /// A snapshot whose name is durable, but whose contents are not intact.
    pub broken_snapshot: Option<Zxid>,
}

/// Reads the files of one server again and again.
pub struct FileReader {
    base: String,
    register: PathBuf,
    /// How far a segment has been read: its salt and index, the offset, and the last zxid before that.
    cursor: Option<((u64, u64), usize, Zxid)>,
    /// The paths of the snapshots that were found intact.
    verified: BTreeSet<String>,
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

    /// Makes the next reading start at the beginning of the segment, because recovery may replace its last batch.
    pub fn rewind(&mut self) {
        self.cursor = None;
    }

    /// Returns the state of `disk`.
    pub fn read(&mut self, disk: &MemDisk) -> OnDisk {
        let mut epochs = Epochs::default();
        let mut fallback = Epochs::default();
        let mut members_version = 0;
        let mut broken_snapshot = None;
        disk.visit_durable(|path, bytes| match self.name_of(path) {
            "epochs" => {
                let mut slots: Vec<_> = read_slots(bytes).collect();
                slots.sort_by_key(|(number, _)| *number);
                epochs = slots.last().map_or(Epochs::default(), |(_, epochs)| *epochs);
                fallback = slots
                    .iter()
                    .rev()
                    .nth(1)
                    .map_or(Epochs::default(), |(_, epochs)| *epochs);
            }
            "committed-members" => members_version = read_members_version(bytes).unwrap_or(0),
            name => broken_snapshot = broken_snapshot.or(self.verify_once(name, bytes)),
        });
        let (snapshot, last) = self.last_durable(disk, epochs.generation);
        let durable = Stored { epochs, last };
        let written = disk
            .bytes(&self.register)
            .and_then(|bytes| read_epochs(&bytes))
            .unwrap_or(epochs);
        let is_same_state = written.generation == epochs.generation;
        let last = if is_same_state {
            durable.last
        } else {
            self.last_durable(disk, written.generation).1
        };
        let registered = Stored { epochs: written, last };
        OnDisk {
            durable,
            registered,
            fallback,
            members_version,
            snapshot,
            broken_snapshot,
        }
    }

    /// Returns the zxid of the file at `path` within the server's directory, if it is a snapshot that is not intact.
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
    fn name_of<'p>(&self, path: &'p Path) -> &'p str {
        path.to_str()
            .and_then(|path| path.strip_prefix(&self.base))
            .unwrap_or_default()
    }

    /// Returns the name of a file, if it is in a directory of this generation.
    fn name_in<'p>(&self, path: &'p Path, generation: u64) -> Option<&'p str> {
        let (dir, name) = self.name_of(path).split_once('/')?;
        let is_of_generation = match dir.strip_prefix("history-") {
            Some(number) => number.parse() == Ok(generation),
            None => generation == 0 && matches!(dir, "log" | "snapshots"),
        };
        is_of_generation.then_some(name)
    }

    /// Returns the zxid of a generation's newest durable snapshot, and the last one that its log adds if that begins early enough.
    fn last_durable(&mut self, disk: &MemDisk, generation: u64) -> (Zxid, Zxid) {
        let mut snapshot = 0;
        let mut log_begins = Zxid::MAX;
        let mut newest = None;
        disk.visit_durable(|path, bytes| {
            let Some(name) = self.name_in(path, generation) else {
                return;
            };
            if let Some(zxid) = complete_snapshot(name, bytes) {
                snapshot = snapshot.max(zxid);
            } else if let Some(segment) = Segment::open(bytes).filter(|_| name.starts_with("segment.")) {
                log_begins = log_begins.min(segment.previous_zxid());
                newest = Some(segment.id());
            }
        });
        let mut last = snapshot;
        if let Some(newest) = newest.filter(|_| log_begins <= snapshot) {
            disk.visit_durable(|_, bytes| {
                if let Some(segment) = Segment::open(bytes).filter(|segment| segment.id() == newest) {
                    last = last.max(self.last_in(segment));
                }
            });
        }
        (snapshot, last)
    }

    fn last_in(&mut self, segment: Segment<'_>) -> Zxid {
        let start = (segment.id(), BLOCK, segment.previous_zxid());
        let (id, mut offset, mut last) = self.cursor.filter(|cursor| cursor.0 == segment.id()).unwrap_or(start);
        while let Some(batch) = segment.batch_at(offset)
            && let Some(zxid) = last_record(&segment.0[batch.clone()], last)
        {
            offset = batch.end;
            last = zxid;
        }
        self.cursor = Some((id, offset, last));
        last
    }
}

/// A log segment that is in use.
#[derive(Clone, Copy)]
pub struct Segment<'a>(&'a [u8]);

impl<'a> Segment<'a> {
    /// Returns `None` unless `bytes` start with a segment's header.
    pub fn open(bytes: &'a [u8]) -> Option<Segment<'a>> {
        (bytes.len() >= BLOCK && bytes.starts_with(b"ringklog")).then_some(Segment(bytes))
    }

    /// Returns the position of each batch.
    pub fn batches(self) -> impl Iterator<Item = Range<usize>> {
        std::iter::successors(self.batch_at(BLOCK), move |batch| self.batch_at(batch.end))
    }

    /// Returns its salt and its index.
    fn id(self) -> (u64, u64) {
        (u64_at(self.0, 32), u64_at(self.0, 16))
    }

    fn planned_len(self) -> u64 {
        u64_at(self.0, 24)
    }

    fn previous_zxid(self) -> Zxid {
        u64_at(self.0, 40)
    }

    fn batch_at(self, offset: usize) -> Option<Range<usize>> {
        let header = self.0.get(offset..offset + BATCH_HEADER_LEN)?;
        let is_own = header.starts_with(b"RKB1") && (u64_at(header, 8), u64_at(header, 16)) == self.id();
        let end = offset + BATCH_HEADER_LEN + u32_at(header, 48) as usize;
        (is_own && end <= self.0.len()).then_some(offset..end)
    }
}

/// Returns the value of the newest valid slot in a register's bytes.
pub fn read_epochs(register: &[u8]) -> Option<Epochs> {
    read_slots(register)
        .max_by_key(|(number, _)| *number)
        .map(|(_, epochs)| epochs)
}

/// Returns the number and the value of each valid slot.
fn read_slots(register: &[u8]) -> impl Iterator<Item = (u64, Epochs)> {
    let slots = register.chunks(BLOCK).filter_map(|block| block.get(..SLOT_LEN));
    let is_valid = |slot: &&[u8]| {
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&slot[8..12]);
        checksum.update(&slot[16..]);
        slot.starts_with(b"ringslot") && checksum.finalize() == u32_at(slot, 12)
    };
    slots.filter(is_valid).map(|slot| {
        let value = &slot[SLOT_VALUE_AT..];
        let epochs = Epochs {
            accepted: u32_at(value, 1),
            current: u32_at(value, 5),
            generation: u64_at(value, 9),
        };
        (u64_at(slot, 16), epochs)
    })
}

fn read_members_version(file: &[u8]) -> Option<Zxid> {
    let text = file.get(24..24 + u64_at(file.get(..24)?, 16) as usize)?;
    let (_, version) = str::from_utf8(text).ok()?.rsplit_once("version=")?;
    Zxid::from_str_radix(version.trim(), 16).ok()
}

fn zxid_in_name(snapshot: &str) -> Option<Zxid> {
    Zxid::from_str_radix(snapshot.strip_prefix("snapshot.")?, 16).ok()
}

fn complete_snapshot(name: &str, bytes: &[u8]) -> Option<Zxid> {
    let zxid = zxid_in_name(name)?;
    bytes
        .last_chunk::<SNAPSHOT_FOOTER_LEN>()?
        .starts_with(b"ringfoot")
        .then_some(zxid)
}

/// Returns the last zxid of a batch, or `before` if it is empty. Returns `None` if it is torn.
fn last_record(batch: &[u8], before: Zxid) -> Option<Zxid> {
    let mut records = &batch[BATCH_HEADER_LEN..];
    let mut chain = u32_at(batch, 40);
    let mut last = before;
    for _ in 0..u32_at(batch, 52) {
        let len = u32_at(records.get(..RECORD_HEADER_LEN)?, 0) as usize;
        let mut checksum = crc32fast::Hasher::new_with_initial(chain);
        checksum.update(&records[..4]);
        checksum.update(records.get(8..RECORD_HEADER_LEN + len)?);
        chain = checksum.finalize();
        last = u64_at(records, 8);
        records = records.get(RECORD_HEADER_LEN + len.next_multiple_of(8)..)?;
    }
    (chain == u32_at(batch, 44)).then_some(last)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}
