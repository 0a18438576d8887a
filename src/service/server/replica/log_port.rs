//! The replica's interface to the log.
//!
//! A standalone server appends directly if the log is on the same executor, which is the fastest write path. So does a
//! learner, while the log role has no earlier message left to handle. Otherwise the replica posts messages to the log
//! role. A leader always does, so that the link sends its proposals before the log starts their sync.
//!
//! Invariant: entries and commands reach the log in the order in which they were given to the port.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use data_dir::server_log::ServerLog;
use ids::Zxid;
use shared::{LogRoom, Shared};
use storage::Disk;
use tree::txn::{Txn, TxnOp};

use crate::mailbox::Outlet;
use crate::mailbox::messages::{Entries, ToLog};
use crate::monitor;

/// The size of the memory blocks that a leader's log entries share. Zab's history drops entries in the order in which
/// they were encoded, so a few old entries cannot keep a block allocated for long.
const BLOCK_BYTES: usize = 32 * 1024;
/// The longest entry that is stored in a shared block. A longer entry gets its own allocation, so that at most an
/// eighth of a block stays unused when the next entry does not fit.
const SHARED_ENTRY_MAX_BYTES: usize = BLOCK_BYTES / 8;

/// A log on the replica's executor. The trait hides its disk, so that the replica needs no type parameter.
pub trait DirectLog {
    /// See [`ServerLog::append_or_queue`].
    fn append_or_queue(&self, zxid: Zxid, entry: &[u8]);
    /// See [`ServerLog::room`].
    fn room(&self) -> LogRoom;
    /// Appends an entry and returns true, unless the log has no space for it.
    fn try_append(&self, zxid: Zxid, entry: &[u8]) -> bool;
}

impl<D: Disk> DirectLog for ServerLog<D> {
    fn append_or_queue(&self, zxid: Zxid, entry: &[u8]) {
        self.append_or_queue(zxid, entry);
    }

    fn room(&self) -> LogRoom {
        self.room()
    }

    fn try_append(&self, zxid: Zxid, entry: &[u8]) -> bool {
        self.append(zxid, entry).is_ok()
    }
}

/// How entries reach the log.
enum Route {
    /// The log is on another executor, so all entries are posted.
    Mailbox,
    /// The log of a standalone server on this executor. It is always appended to directly.
    Standalone(Rc<dyn DirectLog>),
    /// The log of a member on this executor. Only a learner appends to it directly.
    Member {
        log: Rc<dyn DirectLog>,
        /// Whether this turn has appended directly.
        has_appended: Cell<bool>,
    },
}

/// Passes transactions and commands from the replica to the log.
pub struct LogPort {
    route: Route,
    to_log: Outlet<ToLog>,
    shared: Arc<Shared>,
    record_len_max: usize,
    /// A reused buffer for encoding entries.
    scratch: RefCell<Vec<u8>>,
    /// The unused rest of the current block.
    block: RefCell<BytesMut>,
    /// The entries of this turn that have not been posted yet.
    gathered: RefCell<Entries>,
}

impl LogPort {
    /// Creates the interface to a log with the maximum length of a transaction, which the other members must accept
    /// too. If `log` is given, it is appended to directly.
    pub fn new(
        to_log: Outlet<ToLog>,
        log: Option<Rc<dyn DirectLog>>,
        shared: Arc<Shared>,
        record_len_max: usize,
    ) -> LogPort {
        LogPort {
            route: log.map_or(Route::Mailbox, Route::Standalone),
            to_log,
            shared,
            record_len_max,
            scratch: RefCell::default(),
            block: RefCell::default(),
            gathered: RefCell::default(),
        }
    }

    /// Like [`new`](LogPort::new), for a member of an ensemble. `member_log` is given if it is on this executor.
    pub fn of_member(
        to_log: Outlet<ToLog>,
        member_log: Option<Rc<dyn DirectLog>>,
        shared: Arc<Shared>,
        record_len_max: usize,
    ) -> LogPort {
        let route = member_log.map_or(Route::Mailbox, |log| Route::Member {
            log,
            has_appended: Cell::new(false),
        });
        LogPort {
            route,
            ..LogPort::new(to_log, None, shared, record_len_max)
        }
    }

    /// Appends a transaction and returns its encoded length. The caller must have checked [`room`](LogPort::room).
    pub fn append(&self, txn: &mut Txn) -> usize {
        monitor::notify(|monitor| monitor.on_appended(txn));
        let Route::Standalone(log) = &self.route else {
            let zxid = txn.zxid;
            let mut gathered = self.gathered.borrow_mut();
            return gathered.push(zxid, |out| encode_within(self.record_len_max, txn, out));
        };
        let scratch = &mut *self.scratch.borrow_mut();
        scratch.clear();
        encode_within(self.record_len_max, txn, scratch);
        log.append_or_queue(txn.zxid, scratch);
        scratch.len()
    }

    /// Appends an entry that a learner has received. It is posted instead if it would overtake a message, or if it has
    /// to wait for space.
    pub(crate) fn append_received(&self, zxid: Zxid, bytes: Bytes) {
        if let Route::Member { log, has_appended } = &self.route
            && self.to_log.is_receiver_idle()
            && log.try_append(zxid, &bytes)
        {
            has_appended.set(true);
            monitor::notify(|monitor| monitor.on_log_command(&ToLog::Entry { zxid, bytes }));
        } else {
            self.post(ToLog::Entry { zxid, bytes });
        }
    }

    /// Encodes a transaction as a log entry.
    pub fn encode(&self, txn: &mut Txn) -> Bytes {
        let scratch = &mut *self.scratch.borrow_mut();
        scratch.clear();
        encode_within(self.record_len_max, txn, scratch);
        if scratch.len() > SHARED_ENTRY_MAX_BYTES {
            return Bytes::copy_from_slice(scratch);
        }
        let block = &mut *self.block.borrow_mut();
        if block.capacity() < scratch.len() {
            *block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        block.extend_from_slice(scratch);
        block.split().freeze()
    }

    /// Posts a message to the log role, after all earlier entries. It is sent by the next
    /// [`dispatch`](LogPort::dispatch).
    ///
    /// # Panics
    /// If `message` is an entry and the log is appended to directly, because entries could then be reordered.
    pub fn post(&self, message: ToLog) {
        assert!(
            !matches!(self.route, Route::Standalone(_)) || !matches!(message, ToLog::Entry { .. }),
            "entries must not be posted to a log that is appended to directly"
        );
        monitor::notify(|monitor| monitor.on_log_command(&message));
        self.post_gathered();
        self.to_log.post(message);
    }

    fn post_gathered(&self) {
        if let Some(entries) = self.gathered.borrow_mut().take() {
            self.to_log.post(ToLog::Entries(entries));
        }
    }

    /// Returns whether the log can take the next write.
    ///
    /// If the log is reached through its mailbox, the value may be slightly stale. A write that does not fit then waits
    /// at the log until there is room, and is neither lost nor acknowledged.
    pub fn room(&self) -> LogRoom {
        match &self.route {
            Route::Standalone(log) => log.room(),
            Route::Mailbox | Route::Member { .. } => self.shared.log_pressure.room(),
        }
    }

    /// Whether the mailbox to the log is full.
    pub fn is_full(&self) -> bool {
        self.to_log.is_full()
    }

    /// Whether all entries and messages have been sent.
    pub fn is_drained(&self) -> bool {
        self.gathered.borrow().is_empty() && self.to_log.is_drained()
    }

    /// Sends this turn's entries and messages.
    pub fn dispatch(&self) {
        self.post_gathered();
        self.to_log.dispatch();
        if let Route::Member { log, has_appended } = &self.route
            && has_appended.take()
        {
            self.publish_lack_of_room(&**log);
        }
    }

    /// Publishes that this turn's entries have used up the room, as the log role does for posted entries. All other
    /// changes are left to that role, because it must report them.
    fn publish_lack_of_room(&self, log: &dyn DirectLog) {
        let pressure = &self.shared.log_pressure;
        if pressure.room() == LogRoom::Free {
            pressure.set_room(log.room());
        }
    }
}

/// Encodes a transaction. If a closeSession's list of ephemerals does not fit in a record, the list is omitted, as in
/// ZooKeeper before 3.6. Applying it then deletes all of the session's ephemerals, which has the same effect.
fn encode_within(record_len_max: usize, txn: &mut Txn, out: &mut Vec<u8>) {
    let start = out.len();
    codec::txn::encode(txn, out);
    if out.len() - start > record_len_max
        && let TxnOp::CloseSession { paths } = &mut txn.op
    {
        *paths = None;
        out.truncate(start);
        codec::txn::encode(txn, out);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future;
    use ids::{SessionId, Xid, Zxid};

    use super::*;
    use crate::mailbox::near;

    /// A log that has space for two entries.
    #[derive(Default)]
    struct ShortLog(RefCell<Vec<u64>>);

    impl DirectLog for ShortLog {
        fn append_or_queue(&self, _: Zxid, _: &[u8]) {
            unreachable!("a member does not queue entries in the log");
        }

        fn room(&self) -> LogRoom {
            if self.0.borrow().len() < 2 {
                LogRoom::Free
            } else {
                LogRoom::Soon
            }
        }

        fn try_append(&self, zxid: Zxid, _: &[u8]) -> bool {
            let has_room = self.room() == LogRoom::Free;
            if has_room {
                self.0.borrow_mut().push(zxid.to_u64());
            }
            has_room
        }
    }

    #[test]
    fn a_received_entry_is_posted_only_after_a_command_or_without_space() {
        let (to_log, inlet) = near(Rc::default());
        let log = Rc::new(ShortLog::default());
        let direct_log = Rc::clone(&log) as Rc<dyn DirectLog>;
        let port = LogPort::of_member(to_log, Some(direct_log), Arc::new(Shared::new(1, 0)), 1_000);
        let append = |number| port.append_received(Zxid::from_u64(number), Bytes::new());
        let receive = || future::block_on(future::poll_once(inlet.receive())).flatten();
        assert!(receive().is_none());

        append(1);
        port.post(ToLog::Reload);
        append(2);
        assert!(matches!(
            receive().as_deref(),
            Some([ToLog::Reload, ToLog::Entry { .. }])
        ));
        append(3);
        assert!(matches!(receive().as_deref(), Some([ToLog::Entry { .. }])));
        assert!(receive().is_none());

        append(4);
        port.dispatch();
        assert_eq!(port.room(), LogRoom::Soon);
        append(5);
        assert!(matches!(receive().as_deref(), Some([ToLog::Entry { .. }])));
        assert_eq!(*log.0.borrow(), [1, 4]);
    }

    /// ZOOKEEPER-4306: closing a session with many ephemerals produced a transaction too large to read back.
    #[test]
    fn a_close_session_fits_into_a_record() {
        let paths = (0..100)
            .map(|number| format!("/ephemeral-{number}").into_boxed_str())
            .collect();
        let mut txn = Txn {
            session: SessionId::new(1),
            cxid: Xid::new(0),
            zxid: Zxid::from_u64(1),
            time: 0,
            op: TxnOp::CloseSession { paths: Some(paths) },
            digest: None,
        };

        // Earlier entries in the buffer do not count.
        let ample_len_max = 4_000;
        let mut out = vec![0; ample_len_max];
        encode_within(ample_len_max, &mut txn, &mut out);
        assert!(matches!(txn.op, TxnOp::CloseSession { paths: Some(_) }));

        let tight_len_max = 1_000;
        let start = out.len();
        encode_within(tight_len_max, &mut txn, &mut out);
        assert!(out.len() - start < tight_len_max);
        assert_eq!(txn.op, TxnOp::CloseSession { paths: None });
    }
}
