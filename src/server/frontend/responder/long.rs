//! Writes long replies in slices, round-robin, so that other requests need not wait. While memory is short, only the
//! oldest advances, so that it completes.
//!
//! A connection has at most one long reply, because its later requests wait for it.

use runtime::work;
use tree::code::Code;

use super::Responder;
use crate::frontend::pipeline::{LongReply, Turn};
use crate::frontend::sizes::is_long_list;
use crate::mailbox::messages::ConnId;

/// The units of work for one slice of a long reply.
const STEP_UNITS: u64 = 128;

/// The connections that have a long reply, oldest first.
#[derive(Default)]
pub struct LongReplies {
    conns: Vec<ConnId>,
    /// The index of the one that continues next.
    next: usize,
}

impl LongReplies {
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    pub fn begin_round(&mut self, is_memory_short: bool) {
        if self.current(is_memory_short).is_none() {
            self.next = 0;
        }
    }

    pub fn current(&self, is_memory_short: bool) -> Option<ConnId> {
        self.conns.get(self.next).copied().filter(|_| self.next == 0 || !is_memory_short)
    }

    pub fn remove(&mut self, id: ConnId) {
        self.conns.retain(|other| *other != id);
    }
}

impl Responder<'_> {
    /// Writes one slice of the current long reply, which is this connection's.
    pub fn step_long_reply(&mut self) {
        let has_more = self.write_slice();
        self.budget.update(self.conn);
        match has_more {
            Ok(true) => self.long_replies.next += 1,
            last => self.end_long_reply(last.err()),
        }
    }

    pub(super) fn begin_long_reply(&mut self, turn: Turn, reply: LongReply) {
        self.conn.pipeline.interrupt(turn, reply);
        self.long_replies.conns.push(self.conn.id);
        self.context.wakeups.long_reply.notify();
    }

    /// Writes the rest of the long reply without a pause.
    pub(super) fn complete_long_reply(&mut self) {
        let last = std::iter::repeat_with(|| self.write_slice()).find(|has_more| *has_more != Ok(true));
        self.end_long_reply(last.and_then(Result::err));
    }

    /// Returns false if the reply is complete or its connection is closed.
    fn write_slice(&mut self) -> Result<bool, Code> {
        work::charge(STEP_UNITS);
        let (tree, schemes) = (&mut *self.context.tree.borrow_mut(), &self.context.settings.schemes);
        match self.conn.pipeline.long_reply().expect("a listed connection has a long reply") {
            _ if self.conn.link.is_closed() => Ok(false),
            LongReply::Listing(listing) => Ok(listing.step(tree)),
            LongReply::MultiRead(reads) => {
                reads.step(tree, schemes, self.budget.reply_max_bytes(), &mut self.metrics.namespaces)
            }
        }
    }

    fn end_long_reply(&mut self, refusal: Option<Code>) {
        self.long_replies.remove(self.conn.id);
        // The reply of a closed connection is incomplete. It is dropped together with the connection.
        if self.conn.link.is_closed() {
            return;
        }
        let (turn, reply) = self.conn.pipeline.take_long_reply().expect("a listed connection has a long reply");
        self.conn.reader.notify();
        match (reply, refusal) {
            (_, Some(code)) => self.reply_code(turn, self.context.zxid(), code.to_i32()),
            (LongReply::MultiRead(reads), None) => {
                self.reply(turn, self.context.zxid(), |frame| reads.append_to(frame))
            }
            (LongReply::Listing(listing), None) => {
                let (path, len) = listing.path_and_len();
                if is_long_list(len, self.context) {
                    self.stats.sizes.on_long_list(path, len, self.conn, self.metrics, self.now.monotonic);
                }
                let (zxid, record) = listing.finish(&mut self.metrics.namespaces);
                self.reply(turn, zxid, |frame| record.append_to(frame));
                self.conn.link.outbox().raw(&std::mem::take(&mut self.conn.notifications.held));
            }
        }
        self.answer_ready();
    }
}
