//! Reads the log back for members that are catching up.
//!
//! The leader first calls `locate` with the learner's last zxid, then calls `read` repeatedly. Each read continues
//! where the previous one ended.
//!
//! Invariant: the returned entries are durable, in order and without gaps. Entries that cannot be read are treated as
//! absent, like purged ones, and the learner is sent a snapshot instead. Damage that is only found during a read is
//! remembered for when the learner reconnects.
//!
//! A *cursor* is a position in the log, which is cached between two reads of one learner. At most [`CURSORS_MAX`]
//! cursors are cached, each with one mapped segment. The one that has been idle longest is evicted.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use ids::Zxid;
use output::cause::with_cause;
use storage::{Disk, Log, LogCursor, ReadError};
use zab::message::LinkId;
use zab::sync::LogLookup;

use super::YIELD_PAUSE;
use crate::recovery::generation::StoreOptions;
use crate::server_log::ServerLog;

/// The maximum number of log positions that are cached for learners between reads.
pub(super) const CURSORS_MAX: usize = 8;

/// A snapshot is sent if the log suffix is larger than the snapshot's size divided by this. It matches ZooKeeper's
/// `snapshotSizeFactor` of 0.33.
const SNAPSHOT_SIZE_DIVISOR: u64 = 3;

/// The link id under which backups read the log, as if they were a learner.
pub const BACKUP_LINK: LinkId = LinkId(u64::MAX);

/// Bytes to read with one call to the disk, and before yielding to other tasks.
pub(super) const SLICE_BYTES: u64 = 256 << 10;

/// The result of `locate` if the zxid is no longer in the log, or if the log is unreadable there.
const NOT_FOUND: LogLookup = LogLookup {
    floor: None,
    next: None,
    is_long: false,
};

/// Log entries with their zxids.
pub(crate) type Entries = Vec<(Zxid, Bytes)>;

/// Cached cursors at the positions where learners stopped reading, least recently used first.
pub(super) struct Readers<D: Disk> {
    disk: D,
    log: Rc<ServerLog<D>>,
    part_max_bytes: usize,
    short_log_bytes: u64,
    idle: RefCell<VecDeque<Reader<D>>>,
    /// The number of times that the log was replaced or truncated. A reader that was created under a lower number is
    /// discarded, because it could return entries that are no longer in this server's log.
    log_version: Cell<u64>,
    /// The highest zxid from which a read has run into damage, or `None` if no read has. `locate` reports this zxid and
    /// all earlier ones as not found, so that the learner gets a snapshot instead of the same failing read.
    damaged_after: Cell<Option<Zxid>>,
}

struct Reader<D: Disk> {
    link: LinkId,
    log_version: u64,
    cursor: LogCursor<D>,
    /// The last entry that was returned.
    after: Zxid,
    /// Entries that were read but not yet returned: at most [`SLICE_BYTES`] and one entry.
    ahead: VecDeque<(Zxid, Bytes)>,
}

impl<D: Disk> Readers<D> {
    /// Creates the readers of `log`, with no cached cursor.
    pub(super) fn new(disk: D, log: Rc<ServerLog<D>>, options: &StoreOptions) -> Readers<D> {
        Readers {
            disk,
            log,
            part_max_bytes: options.part_max_bytes,
            short_log_bytes: options.short_log_bytes,
            idle: RefCell::default(),
            log_version: Cell::new(0),
            damaged_after: Cell::default(),
        }
    }

    /// Looks `zxid` up in the log. `snapshot_len` returns the size of the newest snapshot.
    pub(super) async fn locate(&self, zxid: Zxid, snapshot_len: impl AsyncFnOnce() -> Option<u64>) -> LogLookup {
        let log = self.log.log();
        let located = match log.locate_async(zxid.to_u64()).await {
            Ok(located) => located,
            Err(error) => {
                if is_damage(&error) {
                    tracing::warn!(%zxid, "cannot search the log for a learner's last zxid: {}", with_cause(&error));
                } else {
                    tracing::debug!(%zxid, "not found in the log: {}", with_cause(&error));
                }
                return NOT_FOUND;
            }
        };

        if self.damaged_after.get().is_some_and(|damaged| zxid <= damaged) {
            return NOT_FOUND;
        }
        let floor = Zxid::from_u64(located.at_or_below);
        let next = located.above.map(Zxid::from_u64);
        match self.is_long(&log, zxid, snapshot_len().await).await {
            Ok(is_long) => LogLookup {
                floor: Some(floor),
                next,
                is_long,
            },
            Err(error) => {
                tracing::warn!(%zxid, "cannot read the log from this zxid: {}", with_cause(&error));
                NOT_FOUND
            }
        }
    }

    /// Returns whether sending a snapshot is cheaper than sending the log after `zxid`.
    async fn is_long(&self, log: &Log<D>, zxid: Zxid, snapshot_len: Option<u64>) -> Result<bool, ReadError> {
        // Without a known snapshot there is nothing to compare with, so the log is sent.
        let Some(snapshot_len) = snapshot_len else {
            return Ok(false);
        };

        let share_of_snapshot = snapshot_len / SNAPSHOT_SIZE_DIVISOR;
        let limit = share_of_snapshot.max(self.short_log_bytes);
        let mut cursor = log.read_after_async(zxid.to_u64()).await?;
        let mut len = 0;
        while len <= limit {
            let records = cursor.next_records(SLICE_BYTES as usize).await?;
            if records.is_empty() {
                return Ok(false);
            }
            len += records.iter().map(|(_, entry)| entry.len() as u64).sum::<u64>();
        }
        Ok(true)
    }

    /// Reads the next part for the learner on `link`.
    pub(super) async fn read(&self, link: LinkId, after: Zxid, upto: Zxid) -> Option<Entries> {
        let log = self.log.log();
        let log_version = self.log_version.get();
        let reader = match self.take(link, after) {
            Some(reader) => Ok(reader),
            None => Reader::new(&log, log_version, link, after).await,
        };
        let read = match reader {
            Ok(reader) => self.read_part(reader, upto).await,
            Err(error) => Err(error),
        };

        if self.log_version.get() != log_version {
            // The log was replaced or truncated during the read, so the result, even an error, is about the old log.
            return None;
        }
        match read {
            Ok(entries) => Some(entries),
            Err(error) => {
                tracing::warn!(%after, "cannot read the log from this zxid: {}", with_cause(&error));
                if is_damage(&error) {
                    self.note_damage(after);
                }
                None
            }
        }
    }

    /// Reads one part, and caches the reader if another read will follow.
    async fn read_part(&self, mut reader: Reader<D>, upto: Zxid) -> Result<Entries, ReadError> {
        let mut entries = Vec::new();
        let mut len = 0;
        let mut len_at_yield = 0;
        let mut is_past_end = false;
        while reader.after < upto
            && let Some((zxid, entry)) = reader.next().await?
        {
            is_past_end = zxid > upto;
            let is_part_full = len > 0 && len + entry.len() > self.part_max_bytes;
            if is_past_end || is_part_full {
                reader.ahead.push_front((zxid, entry));
                break;
            }
            len += entry.len();
            reader.after = zxid;
            entries.push((zxid, entry));
            if (len - len_at_yield) as u64 > SLICE_BYTES {
                len_at_yield = len;
                self.disk.rest(YIELD_PAUSE).await;
            }
        }

        // Keep the reader only if it will be used again. A learner that has reached `upto` gets further entries from
        // the leader's memory, but a backup continues to read from the log.
        let has_caught_up = is_past_end || reader.after >= upto;
        let will_continue = !has_caught_up || reader.link == BACKUP_LINK;
        if will_continue && !entries.is_empty() {
            self.put(reader);
        }
        Ok(entries)
    }

    /// Forgets all readers and known damage, because the log was replaced or truncated.
    pub(super) fn clear(&self) {
        self.log_version.set(self.log_version.get() + 1);
        self.idle.borrow_mut().clear();
        self.damaged_after.take();
    }

    /// Removes the link's cached reader, and returns it if it stopped at `after`.
    fn take(&self, link: LinkId, after: Zxid) -> Option<Reader<D>> {
        let readers = &mut *self.idle.borrow_mut();
        let index = readers.iter().position(|reader| reader.link == link)?;
        readers.remove(index).filter(|reader| reader.after == after)
    }

    /// Caches a reader, and drops an earlier reader of the same link. A reader of a previous log is not cached.
    fn put(&self, reader: Reader<D>) {
        if reader.log_version != self.log_version.get() {
            return;
        }
        let readers = &mut *self.idle.borrow_mut();
        readers.retain(|other| other.link != reader.link);
        if readers.len() == CURSORS_MAX {
            readers.pop_front();
        }
        readers.push_back(reader);
    }

    /// Records that a read from `after` ran into damage.
    fn note_damage(&self, after: Zxid) {
        let latest = self.damaged_after.get().max(Some(after));
        self.damaged_after.set(latest);
    }

    /// Returns the number of cached readers.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.idle.borrow().len()
    }
}

impl<D: Disk> Reader<D> {
    async fn new(log: &Log<D>, log_version: u64, link: LinkId, after: Zxid) -> Result<Reader<D>, ReadError> {
        let cursor = log.read_after_async(after.to_u64()).await?;
        Ok(Reader {
            link,
            log_version,
            cursor,
            after,
            ahead: VecDeque::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<(Zxid, Bytes)>, ReadError> {
        if self.ahead.is_empty() {
            let records = self.cursor.next_records(SLICE_BYTES as usize).await?;
            let entries = records
                .into_iter()
                .map(|(seq, entry)| (Zxid::from_u64(seq), Bytes::from(entry)));
            self.ahead.extend(entries);
        }
        Ok(self.ahead.pop_front())
    }
}

/// Returns whether the log is damaged or unreadable, so that a retry would fail in the same way.
fn is_damage(error: &ReadError) -> bool {
    matches!(error, ReadError::Damaged { .. } | ReadError::Io { .. })
}
