//! Keeps a connection's reads ahead of its later writes.
//!
//! Writes are sent to the replica without waiting for earlier requests, and a read is answered from the tree at the time
//! when it reaches the head of the queue. A reply that takes several turns would let a later write overtake it, and the
//! reads after it.
//!
//! Invariant: every earlier request of a connection is answered before one of its writes is applied. If that is not
//! possible, the connection gets no further reply.
//!
//! [`answer_before_write`](Frontend::answer_before_write) alone ensures this, by completing a long reply at once. That
//! makes other clients wait, so a write is left unread while a read that is expected to be long is unanswered. The
//! expectation is wrong only if the znodes grow while the read is queued.

use codec::request::decoded;
use net::buffer::ReceiveBuffer;
use proto::opcode::OpCode;
use proto::record::GetChildrenRequest;
use runtime::clock::Now;

use super::Frontend;
use super::connection::Phase;
use super::queue::Wait;
use super::read::{listing, multi_read};
use crate::mailbox::messages::ConnId;

impl Frontend {
    /// Returns whether the reply to a read would take several turns with the current tree.
    pub(super) fn is_long_read(&self, op: Option<OpCode>, body: &[u8]) -> bool {
        match op {
            Some(OpCode::GetChildren | OpCode::GetChildren2) => {
                let Ok(request) = decoded::<GetChildrenRequest<'_>>(body) else { return false };
                self.tree.borrow().get(&request.path).is_some_and(|node| listing::is_long(&node))
            }
            Some(OpCode::MultiRead) => multi_read::is_long(&self.tree.borrow(), body),
            _ => false,
        }
    }

    /// Returns whether the next frame in `inbox` is a write.
    pub(super) fn is_write_next(&self, inbox: &ReceiveBuffer) -> bool {
        self.next_op(inbox).is_some_and(OpCode::is_write)
    }

    /// Returns the operation of the next frame in `inbox`, if the frame is complete.
    pub(super) fn next_op(&self, inbox: &ReceiveBuffer) -> Option<OpCode> {
        let frame = inbox.upcoming(self.settings.frame_len_max_bytes).next()?;
        OpCode::from_wire(i32::from_be_bytes(*frame.get(4..)?.first_chunk()?))
    }

    /// Answers the requests that precede a connection's first write, which is about to be applied.
    ///
    /// A sync is among them if a leader failed before it answered the sync. The write was ordered after the sync arrived,
    /// so the tree already has everything that the sync must see.
    pub(super) fn answer_before_write(&mut self, id: ConnId, now: Now) {
        while let Some(conn) = self.conn(id) {
            match conn.queue.front().map(|entry| &entry.wait) {
                Some(&Wait::Sync { request_id, .. }) => self.synced(id, request_id, now),
                Some(Wait::Listing(_) | Wait::MultiRead(_)) if !conn.link.is_closed() => {
                    self.complete_long_answer(id, now);
                }
                _ => return,
            }
        }
    }

    /// Gives up the request at index `at` of a connection's queue. The connection closes once the earlier requests are
    /// answered, because a client cannot tell that a reply was skipped.
    pub(super) fn leave_unanswered(&mut self, id: ConnId, at: usize, now: Now) {
        let Some(conn) = self.conn(id) else { return };
        conn.queue.set_wait(at, Wait::Dropped);
        if conn.phase != Phase::Finished {
            conn.phase = Phase::Closing;
        }
        self.run_queue(id, now);
    }

    /// Sends the replies that the socket accepts now, and closes the connection. Its reader may be waiting for bytes, so it
    /// would not notice [`Phase::Finished`].
    pub(super) fn close_after_flush(&mut self, id: ConnId) {
        if self.conn(id).is_some_and(|conn| !conn.link.is_closed()) {
            self.audit.write();
            self.flush(id);
            self.close(id);
        }
    }
}
