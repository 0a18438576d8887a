//! The server's log: transactions in ZooKeeper's own form, one record each, keyed by zxid, and what keeps apart what must not
//! happen to it at once.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use futures_lite::future;
use ids::Zxid;
use output::cause::with_cause;
use storage::{AppendError, Disk, Log, OsDisk, PrepareError, SyncError, Wait};

use crate::executor::shared::Room;
use crate::task::mutex::{Mutex, MutexGuard};
use crate::task::notify::Notify;

/// The log, with what its syncs are measured by. When the server takes over another state, that one's log takes the place.
///
/// Whoever locks several of its mutexes does it in the order of the fields.
pub struct ServerLog<D: Disk = OsDisk> {
    log: RefCell<Rc<Log<D>>>,
    /// Entries that came when the log had no place for them yet, in order. Nobody sends more meanwhile, so that these are
    /// one that is longer than the log's segments, or what was under way behind it.
    waiting: RefCell<VecDeque<(Zxid, Box<[u8]>)>>,
    taken: Cell<Taken>,
    synced: Cell<Synced>,
    /// The last try to make a segment has failed.
    is_disk_full: Cell<bool>,
    /// The highest zxid that somebody wanted to purge before since the last purge.
    purge_wanted: Cell<u64>,
    /// The last purge that stopped early for a backup. It is repeated when the holds change.
    purge_deferred: Cell<u64>,
    holds: RefCell<Holds>,
    is_purging: Cell<bool>,
    /// Rung when there is something to sync.
    pub work: Notify,
    /// Rung when who makes segments must leave the log that it is at.
    left: Notify,
    /// Around every sync, and whatever replaces or truncates the log.
    pub syncing: Mutex,
    /// Around a purge.
    pub purging: Mutex,
    /// Around the making of a segment.
    preparing: Mutex,
}

/// The parts of the log that backups still need.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holds {
    /// For each backup, the last transaction that it has.
    pub positions: Vec<Zxid>,
    /// How much log may be kept for them that would otherwise be purged.
    pub bytes_max: u64,
}

/// Entries and bytes that a log has taken since it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Taken {
    /// Entries.
    pub entries: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// What syncs have made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Synced {
    /// The last zxid when the last one had ended.
    pub upto: Zxid,
    /// How much, since the start.
    pub taken: Taken,
}

impl<D: Disk> ServerLog<D> {
    /// Around an open log.
    pub fn new(log: Log<D>) -> ServerLog<D> {
        ServerLog {
            log: RefCell::new(Rc::new(log)),
            waiting: RefCell::default(),
            taken: Cell::default(),
            synced: Cell::default(),
            is_disk_full: Cell::new(false),
            purge_wanted: Cell::new(0),
            purge_deferred: Cell::new(0),
            holds: RefCell::default(),
            is_purging: Cell::new(false),
            work: Notify::default(),
            left: Notify::default(),
            syncing: Mutex::default(),
            purging: Mutex::default(),
            preparing: Mutex::default(),
        }
    }

    /// Takes an entry, in memory.
    ///
    /// # Errors
    /// It was not taken.
    pub fn append(&self, zxid: Zxid, entry: &[u8]) -> Result<(), AppendError> {
        self.log.borrow().append(zxid.to_u64(), entry)?;
        let Taken { entries, bytes } = self.taken.get();
        self.taken.set(Taken { entries: entries + 1, bytes: bytes + entry.len() as u64 });
        self.work.ring();
        Ok(())
    }

    /// Takes an entry for which [`room`](ServerLog::room) was free. It waits here if it is longer than what that stands for.
    pub fn take(&self, zxid: Zxid, entry: &[u8]) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.is_empty() {
            match self.append(zxid, entry) {
                Ok(()) => return,
                Err(error) => assert!(error != AppendError::TooLong, "{zxid} was prepared though no log could hold it"),
            }
        }
        waiting.push_back((zxid, entry.into()));
    }

    /// Appends what waits, as far as there is a place for it now.
    pub fn take_waiting(&self) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some((zxid, entry)) = waiting.front()
            && self.append(*zxid, entry).is_ok()
        {
            waiting.pop_front();
        }
    }

    /// What it has taken.
    pub fn taken(&self) -> Taken {
        self.taken.get()
    }

    /// What it has made durable.
    pub fn synced(&self) -> Synced {
        self.synced.get()
    }

    /// What it does with the next write, however long that is.
    pub fn room(&self) -> Room {
        let log = self.log.borrow();
        let takes_it = self.waiting.borrow().is_empty() && log.has_room();
        match (takes_it, self.is_disk_full.get() || log.is_short()) {
            (true, _) => Room::Free,
            (false, false) => Room::Soon,
            (false, true) => Room::Out,
        }
    }

    /// Whether the next segment can't be made, for the time being.
    pub fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.set(is_full);
    }

    /// Makes everything that waits durable, when nobody else does. See [`Log::sync`].
    ///
    /// # Errors
    /// The log is closed for ever; the process must end.
    pub async fn sync(&self) -> Result<Synced, SyncError> {
        self.sync_by(Wait::Async).await
    }

    /// As [`sync`](ServerLog::sync), in the way that the caller wants to wait.
    ///
    /// # Errors
    /// As `sync`.
    pub async fn sync_by(&self, wait: Wait) -> Result<Synced, SyncError> {
        let _pass = self.syncing.lock().await;
        self.sync_log(wait).await
    }

    /// As [`sync`](ServerLog::sync), for who is within [`syncing`](ServerLog::syncing).
    ///
    /// # Errors
    /// As `sync`.
    pub async fn sync_within(&self, _pass: &MutexGuard<'_>) -> Result<Synced, SyncError> {
        self.sync_log(Wait::Async).await
    }

    async fn sync_log(&self, wait: Wait) -> Result<Synced, SyncError> {
        let (log, taken) = (self.log(), self.taken.get());
        let upto = Zxid::from_u64(log.sync_by(wait).await?);
        self.note_synced(&log, upto, taken);
        Ok(self.synced.get())
    }

    /// A sync has ended that began when so much was taken. One that crosses into another segment takes along what came
    /// meanwhile: if nothing waits any more, everything is durable, and nobody would ever say so later.
    fn note_synced(&self, log: &Log<D>, upto: Zxid, before: Taken) {
        let taken = if log.pending() == 0 { self.taken.get() } else { before };
        self.synced.set(Synced { upto, taken });
    }

    /// Proves the last batch. See [`Log::mark`].
    ///
    /// # Errors
    /// As [`sync`](ServerLog::sync).
    pub async fn mark(&self) -> Result<(), SyncError> {
        let _pass = self.syncing.lock().await;
        let (log, taken) = (self.log(), self.taken.get());
        log.mark().await?;
        self.note_synced(&log, Zxid::from_u64(log.durable_seq()), taken);
        Ok(())
    }

    /// The log itself. It may be another one after the next wait.
    pub fn log(&self) -> Rc<Log<D>> {
        Rc::clone(&self.log.borrow())
    }

    /// Waits until the next segment is wanted and makes it. `None` when the log was left meanwhile: to be called again.
    pub async fn prepare_next(&self) -> Option<Result<(), PrepareError>> {
        let log = self.log();
        let wanted = async {
            log.next_wanted().await;
            Some(())
        };
        future::or(wanted, self.until_left()).await?;
        let _pass = self.preparing.lock().await;
        let log = self.log();
        future::or(async { Some(log.prepare_next().await) }, self.until_left()).await
    }

    async fn until_left<T>(&self) -> Option<T> {
        self.left.wait().await;
        None
    }

    /// Has whoever makes a segment leave it, and keeps it from making another.
    pub async fn stop_preparing(&self) -> MutexGuard<'_> {
        self.left.ring();
        self.preparing.lock().await
    }

    /// Waits for a segment that is being made, which is soon, and keeps the next from being begun.
    pub async fn end_preparing(&self) -> MutexGuard<'_> {
        self.log().hurry();
        self.preparing.lock().await
    }

    /// Puts another log in the place, and returns the one that was there, with nothing that waits for a sync. What was to
    /// be purged concerned that one.
    pub fn switch(&self, log: Rc<Log<D>>, _pass: &MutexGuard<'_>) -> Rc<Log<D>> {
        assert_eq!(self.log.borrow().pending(), 0, "what was appended is durable before its log is left");
        self.forget_purges();
        self.is_disk_full.set(false);
        let before = self.log.replace(log);
        self.left.ring();
        self.work.ring();
        before
    }

    /// A snapshot covers everything up to `oldest`: what is older may go with the next [`purge`](ServerLog::purge).
    pub fn want_purge(&self, oldest: u64) {
        self.purge_wanted.set(self.purge_wanted.get().max(oldest));
    }

    /// What a snapshot covered that is no longer there, or of another log, is needed.
    pub fn forget_purges(&self) {
        self.purge_wanted.set(0);
        self.purge_deferred.set(0);
    }

    /// Replaces the holds. The next [`purge`](ServerLog::purge) removes what only the previous ones needed.
    pub fn set_holds(&self, holds: Holds) {
        self.holds.replace(holds);
        self.want_purge(self.purge_deferred.take());
    }

    /// Lowers the target of a purge to the oldest hold that is within the bound. A backup that is further behind needs a new
    /// snapshot in any case, so nothing is kept for it.
    fn limit_purge(&self, log: &Log<D>, wanted: u64) -> u64 {
        let holds = self.holds.borrow();
        let kept_bytes =
            |position| (log.segments_before(wanted) - log.segments_before(position)) as u64 * log.options().segment_len;
        let positions = holds.positions.iter().map(|position| position.to_u64());
        let oldest = positions
            .filter(|&position| (log.oldest()..wanted).contains(&position) && kept_bytes(position) <= holds.bytes_max)
            .min();
        self.purge_deferred.set(if oldest.is_some() { wanted } else { 0 });
        oldest.unwrap_or(wanted)
    }

    /// Removes what is wanted. While one purge is under way it takes the wishes of others along, which return at once.
    pub async fn purge(&self) {
        if self.is_purging.replace(true) {
            return;
        }
        loop {
            let _pass = self.purging.lock().await;
            let oldest = self.purge_wanted.take();
            if oldest == 0 {
                break;
            }
            let log = self.log();
            let oldest = self.limit_purge(&log, oldest);
            match log.purge_before(oldest).await {
                Ok(0) => {}
                Ok(segments) => tracing::info!(segments, below = %Zxid::from_u64(oldest), "log purged"),
                Err(error) => tracing::warn!("purging the log: {}", with_cause(&error)),
            }
        }
        self.is_purging.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What was never counted kept clients from being read for ever: nobody was left whose write would have led to another
    /// sync.
    #[test]
    fn what_comes_while_a_segment_is_left_is_counted_with_it() {
        const ENTRY: &[u8] = &[7; 32 << 10];
        let dir = tempfile::tempdir().expect("a directory");
        glommio::LocalExecutor::default().run(async {
            let options = storage::LogOptions { record_len_max: 64 << 10, ..storage::LogOptions::new(dir.path(), 7) };
            let opened = Log::open(OsDisk::new(), options.with_segment_len(1 << 20), 0, |_, _| Ok(()), |_, _| ()).await;
            let log = ServerLog::new(opened.expect("a new log").0);
            log.prepare_next().await.expect("the log is not left").expect("the disk has room");
            let mut last = 0;
            let append = |log: &ServerLog, last: &mut u64| {
                *last += 1;
                log.append(Zxid::from_u64(*last), ENTRY).expect("there is room");
            };
            // From a segment that is two thirds full into the next.
            for count in [10, 10, 14] {
                log.sync().await.expect("the disk works");
                (0..count).for_each(|_| append(&log, &mut last));
            }
            let meanwhile = async { append(&log, &mut last) };
            future::zip(async { log.sync().await.expect("the disk works") }, meanwhile).await;
            assert_eq!(log.log().pending(), 0, "the sync took it along");
            assert_eq!(log.synced().taken, log.taken.get());
        });
    }

    #[test]
    fn what_comes_behind_an_entry_that_is_longer_than_a_segment_keeps_its_place() {
        const LONG: usize = 3 << 20;
        let dir = tempfile::tempdir().expect("a directory");
        let options = storage::LogOptions { record_len_max: LONG, ..storage::LogOptions::new(dir.path(), 7) };
        let options = options.with_segment_len(1 << 20);
        glommio::LocalExecutor::default().run(async {
            let opened = Log::open(OsDisk::new(), options.clone(), 0, |_, _| Ok(()), |_, _| ()).await;
            let log = ServerLog::new(opened.expect("a new log").0);
            log.prepare_next().await.expect("the log is not left").expect("the disk has room");
            let entries = [vec![1; 100], vec![2; LONG], vec![3; 100]];
            assert_eq!(log.room(), Room::Free);
            entries.iter().zip(1..).for_each(|(entry, zxid)| log.take(Zxid::from_u64(zxid), entry));
            assert_eq!((log.room(), log.log().last_seq()), (Room::Soon, 1));
            log.sync().await.expect("the disk works");
            log.take_waiting();
            // It was wanted by then.
            log.prepare_next().await.expect("the log is not left").expect("the disk has room");
            while log.room() != Room::Free {
                log.take_waiting();
                log.sync().await.expect("the disk works");
                log.log().prepare_next().await.expect("the disk has room");
            }
            assert_eq!((log.synced().upto, log.synced().taken.entries), (Zxid::from_u64(3), 3));
        });
    }
}
