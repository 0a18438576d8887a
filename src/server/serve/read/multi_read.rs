//! multiRead: many reads in one request. One that is long is written slice by slice, so that nobody else waits for it.
//!
//! Flow       a slice at its turn, which is all of most -> else `Wait::MultiRead` at the head of the queue: a slice between
//!            other requests -> when something was applied meanwhile, everything is looked at once more -> the answer.
//! Invariant  the answer is the tree at the moment of its end: what has changed since it was read makes it begin anew, and
//!            the last attempt is not interrupted. So notifications need not wait for it.
//! Bound      one a connection, [`ANSWER_MAX_BYTES`], and a part of what connections may hold.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, MultiHeader, MultiReadOp, ReplyHeader, encode_multi_end};
use tree::acl::Identity;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::pending::PendingMultiRead;
use super::pieces::{Pieces, Sink};
use super::{put_data, put_names};
use crate::mailbox::messages::ConnId;
use crate::serve::Frontend;
use crate::serve::connection::Question;
use crate::serve::queue::{Entry, Wait};
use crate::task::clock::Now;

/// Bytes of an answer beyond which it is refused: a request of 1 MiB could ask for gigabytes.
const ANSWER_MAX_BYTES: usize = 64 << 20;

/// Reads, and bytes of answers, before others have their turn: some 100 us.
const SLICE_READS: usize = 256;
const SLICE_BYTES: usize = 256 * 1024;

/// How often one begins because something that it has read has changed.
const ATTEMPTS_MAX: u32 = 3;

/// Who reads what of a tree.
struct Sight<'t> {
    tree: &'t Tree,
    schemes: &'t Schemes,
    who: &'t [Identity],
}

impl Sight<'_> {
    fn find(&self, op: &MultiReadOp<'_>) -> Result<NodeRef<'_>, Code> {
        let path = match op {
            MultiReadOp::GetData(request) => &request.path,
            MultiReadOp::GetChildren(request) => &request.path,
        };
        self.tree.readable(path, self.who, self.schemes)
    }

    /// Answers one read. Returns what tells whether its answer would be another one later.
    fn answer(&self, op: &MultiReadOp<'_>, out: &mut impl Sink) -> u64 {
        let found = self.find(op);
        let mark = mark(&found);
        match found {
            Ok(node) => {
                MultiHeader { op: op.op().to_wire(), done: false, err: 0 }.encode(&mut out.writer());
                if op.op() == OpCode::GetData {
                    put_data(node.data(), out);
                    codec::reply::stat(&node.stat()).encode(&mut out.writer());
                } else {
                    put_names(node.children(), out);
                }
            }
            Err(code) => {
                let err = code.to_i32();
                MultiHeader { op: OpCode::Error.to_wire(), done: false, err }.encode(&mut out.writer());
                ErrorResponse { err }.encode(&mut out.writer());
            }
        }
        mark
    }

    /// Answers all reads of `body`; false when they are too many for one slice.
    fn answer_short(&self, body: &[u8], out: &mut ReplyFrame<'_>) -> Result<bool, Code> {
        let mut reader = Reader::new(body);
        for _ in 0..SLICE_READS {
            let Some(op) = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)? else {
                encode_multi_end(&mut out.writer());
                return Ok(true);
            };
            if out.body_len() >= SLICE_BYTES {
                break;
            }
            self.answer(&op, out);
        }
        Ok(false)
    }

    /// Whether a later look finds all nodes as they were.
    fn is_as_before(&self, body: &[u8], seen: &[u64]) -> bool {
        let mut reader = Reader::new(body);
        let mut next = || MultiReadOp::next(&mut reader).ok().flatten();
        seen.iter().all(|before| next().is_some_and(|op| mark(&self.find(&op)) == *before))
    }
}

/// Differs when anything about a node does, but for what quotas count.
fn mark(found: &Result<NodeRef<'_>, Code>) -> u64 {
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    match found {
        Ok(node) => {
            let stat = node.stat();
            let parts = [stat.czxid, stat.mzxid, stat.pzxid, i64::from(stat.cversion), i64::from(stat.aversion)];
            parts.iter().fold(1, |sum: u64, part| (sum ^ part.cast_unsigned()).wrapping_mul(SPREAD).rotate_left(29))
        }
        Err(code) => u64::from(code.to_i32().cast_unsigned()),
    }
}

impl Frontend {
    /// Answers a multiRead that one slice can answer; begins a longer one, which is then at the head of the queue.
    pub(crate) fn multi_read(&mut self, question: Question, body: &[u8], who: &[Identity], now: Now) {
        let Some(link) = self.conn(question.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let (tree, settings) = (Rc::clone(&self.tree), Rc::clone(&self.settings));
        let tree = tree.borrow();
        let zxid = tree.last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: question.xid, zxid, err: 0 }.encode(&mut frame.writer());
        let done = Sight { tree: &tree, schemes: &settings.schemes, who }.answer_short(body, &mut frame);
        if done == Ok(true) {
            let body_len = frame.finish();
            drop(outbox);
            return self.answered(question, zxid, body_len, now);
        }
        drop(frame);
        drop(outbox);
        match done {
            Ok(_) => self.begin_multi_read(question, body, who, tree.last_zxid()),
            Err(code) => self.refuse(question, zxid, code, now),
        }
    }

    fn begin_multi_read(&mut self, question: Question, body: &[u8], who: &[Identity], began: Zxid) {
        let pending = PendingMultiRead {
            body: Bytes::copy_from_slice(body),
            identities: Arc::from(who),
            read_bytes: 0,
            answer: Pieces::default(),
            seen: Vec::new(),
            began,
            attempts: 1,
        };
        self.begin_long(question, Wait::MultiRead(Box::new(pending)));
    }

    /// Writes one slice of a connection's multiRead; false when it is complete.
    ///
    /// # Errors
    /// With the code that is its answer in place of one that is too long, or asks what cannot be read.
    pub(crate) fn step_multi_read(&mut self, id: ConnId) -> Result<bool, Code> {
        let answer_max = ANSWER_MAX_BYTES.min(self.answer_max_bytes());
        let (tree, settings) = (Rc::clone(&self.tree), Rc::clone(&self.settings));
        let Some(conn) = self.conn(id) else { return Ok(false) };
        let Some(Wait::MultiRead(pending)) = conn.queue.first_wait_mut() else {
            return Ok(false);
        };
        let tree = tree.borrow();
        let pending = &mut **pending;
        let sight = Sight { tree: &tree, schemes: &settings.schemes, who: &pending.identities };
        let is_last_attempt = pending.attempts == ATTEMPTS_MAX;
        let (mut reads, start) = (0, pending.answer.len_bytes());
        while is_last_attempt || (reads < SLICE_READS && pending.answer.len_bytes() - start < SLICE_BYTES) {
            let mut reader = Reader::new(&pending.body[pending.read_bytes..]);
            let op = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)?;
            let Some(op) = op else {
                if pending.began == tree.last_zxid() || sight.is_as_before(&pending.body, &pending.seen) {
                    encode_multi_end(&mut pending.answer.writer());
                    return Ok(false);
                }
                (pending.answer, pending.read_bytes, pending.began) = (Pieces::default(), 0, tree.last_zxid());
                pending.seen.clear();
                pending.attempts += 1;
                return Ok(true);
            };
            if pending.answer.len_bytes() > answer_max {
                return Err(Code::MarshallingError);
            }
            pending.seen.push(sight.answer(&op, &mut pending.answer));
            pending.answer.end_slice();
            pending.read_bytes = pending.body.len() - reader.rest().len();
            reads += 1;
        }
        Ok(true)
    }

    /// The answer is written: sends it.
    pub(crate) fn end_multi_read(&mut self, question: Question, pending: PendingMultiRead, now: Now) {
        let Some(link) = self.conn(question.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let zxid = self.tree.borrow().last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: question.xid, zxid, err: 0 }.encode(&mut frame.writer());
        pending.answer.give(&mut frame);
        let body_len = frame.finish();
        drop(outbox);
        self.answered(question, zxid, body_len, now);
    }

    /// Puts an answer that takes many turns at the head of its connection's queue.
    pub(crate) fn begin_long(&mut self, question: Question, wait: Wait) {
        let Some(conn) = self.conn(question.conn) else { return };
        let (xid, op, received) = (question.xid, question.op, question.received);
        conn.queue.push_front(Entry { xid, op, received, held_bytes: 0, large_bytes: 0, wait });
        self.long_answers.push(question.conn);
        self.listing_work.ring();
    }
}
