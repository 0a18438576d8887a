//! The replica's way to the log. A server alone appends by itself when the log is on its executor: the shortest way of a write.
//! Otherwise, and as a member of an ensemble, the replica posts what the log role is to do.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use tree::txn::{Txn, TxnOp};

use crate::executor::shared::{Room, Shared};
use crate::log::server_log::ServerLog;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{Entries, ToLog};

/// See the head of the file.
pub struct LogPort {
    /// What is appended to directly.
    log: Option<Rc<ServerLog>>,
    to_log: Outlet<ToLog>,
    shared: Arc<Shared>,
    record_len_max: usize,
    /// Where an entry is encoded. Reused, so it allocates rarely.
    scratch: RefCell<Vec<u8>>,
    /// What this turn has for the log role.
    gathered: RefCell<Entries>,
}

impl LogPort {
    /// To a log whose records may have this length, and which is appended to directly if it is given.
    pub fn new(
        to_log: Outlet<ToLog>,
        log: Option<Rc<ServerLog>>,
        shared: Arc<Shared>,
        record_len_max: usize,
    ) -> LogPort {
        LogPort { log, to_log, shared, record_len_max, scratch: RefCell::default(), gathered: RefCell::default() }
    }

    /// Hands a transaction over and says how long its entry is. The caller has seen that [`room`](LogPort::room)
    /// is free.
    pub fn append(&self, txn: &mut Txn) -> usize {
        let Some(log) = &self.log else {
            let zxid = txn.zxid;
            return self.gathered.borrow_mut().push(zxid, |out| encode_within(self.record_len_max, txn, out));
        };
        let scratch = &mut *self.scratch.borrow_mut();
        scratch.clear();
        encode_within(self.record_len_max, txn, scratch);
        log.take(txn.zxid, scratch);
        scratch.len()
    }

    /// A transaction as the log keeps it.
    pub fn encode(&self, txn: &mut Txn) -> Bytes {
        let scratch = &mut *self.scratch.borrow_mut();
        scratch.clear();
        encode_within(self.record_len_max, txn, scratch);
        Bytes::copy_from_slice(scratch)
    }

    /// Has the log role do something, behind what was handed over before. It leaves with the next
    /// [`dispatch`](LogPort::dispatch).
    ///
    /// # Panics
    /// For an entry, if the log is appended to directly: one way would overtake the other.
    pub fn post(&self, message: ToLog) {
        assert!(self.log.is_none() || !matches!(message, ToLog::Entry { .. }), "entries have one way");
        self.post_gathered();
        self.to_log.post(message);
    }

    fn post_gathered(&self) {
        if let Some(entries) = self.gathered.borrow_mut().take() {
            self.to_log.post(ToLog::Entries(entries));
        }
    }

    /// What the log does with the next write. Of a log that is posted to this is a moment old: what it cannot take then waits
    /// there, neither lost nor acknowledged, until there is room.
    pub fn room(&self) -> Room {
        self.log.as_ref().map_or_else(|| self.shared.log_room(), |log| log.room())
    }

    /// Whether the way to the log is full.
    pub fn is_full(&self) -> bool {
        self.to_log.is_full()
    }

    /// Whether everything that was handed over is on its way.
    pub fn is_drained(&self) -> bool {
        self.gathered.borrow().is_empty() && self.to_log.is_drained()
    }

    /// Sends what was handed over in this turn.
    pub fn dispatch(&self) {
        self.post_gathered();
        self.to_log.dispatch();
    }
}

/// A closeSession that lists more ephemerals than a record holds is written without the list, as ZooKeeper did before 3.6:
/// applying it removes whatever the session owns then, which is the same.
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
    use ids::{SessionId, Xid, Zxid};

    use super::*;

    /// ZOOKEEPER-4306: with enough ephemerals, the end of their session was a transaction that nobody could read.
    #[test]
    fn the_end_of_a_session_fits_into_a_record() {
        let paths = (0..100).map(|number| format!("/ephemeral-{number}").into_boxed_str()).collect();
        let op = TxnOp::CloseSession { paths: Some(paths) };
        let (session, cxid, zxid) = (SessionId::new(1), Xid::new(0), Zxid::from_u64(1));
        let mut txn = Txn { session, cxid, zxid, time: 0, op, digest: None };
        let mut out = vec![0; 4_000];
        encode_within(4_000, &mut txn, &mut out);
        assert!(matches!(txn.op, TxnOp::CloseSession { paths: Some(_) }));
        let before = out.len();
        encode_within(1_000, &mut txn, &mut out);
        assert!(out.len() - before < 1_000 && txn.op == TxnOp::CloseSession { paths: None });
    }
}
