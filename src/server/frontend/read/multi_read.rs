//! multiRead: many reads in one request. A long one is written in slices, so that other requests need not wait.
//!
//! Most fit in one slice and are answered immediately. A longer one becomes a `Wait::MultiRead` at the head of its
//! queue and advances one slice at a time. If a transaction was applied meanwhile, all nodes are checked again before
//! the reply is sent.
//!
//! Invariant: the reply reflects the tree at the time when it completes. If a node has changed since it was read, the
//! request restarts, and the last attempt runs without interruption. Notifications therefore need not wait for it.
//!
//! A connection has at most one. Its size is limited by [`ANSWER_MAX_BYTES`] and by a fraction of the connection memory
//! limit.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use metrics::namespaces::Namespaces;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, MultiHeader, MultiReadOp, ReplyHeader, encode_multi_end};
use runtime::clock::Now;
use runtime::work::slice_len;
use tree::acl::Identity;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink};
use super::pending::PendingMultiRead;
use super::{put_data, put_names};
use crate::frontend::Frontend;
use crate::frontend::connection::RequestContext;
use crate::frontend::queue::{Entry, Wait};
use crate::mailbox::messages::ConnId;

/// Replies larger than this are rejected. A 1 MiB request could otherwise ask for gigabytes.
const ANSWER_MAX_BYTES: usize = 64 << 20;

/// Maximum reads and reply bytes per slice: about 100 us of work.
const SLICE_READS: usize = 256;
const SLICE_BYTES: usize = 256 * 1024;

/// Maximum number of attempts. An attempt fails if a node that it read has changed.
const ATTEMPTS_MAX: u32 = 3;

/// The assumed size of a child's name in a reply, in bytes.
const NAME_BYTES: usize = 32;

/// Estimates whether the reply to the multiRead in `body` needs more than one slice.
pub(in crate::frontend) fn is_long(tree: &Tree, body: &[u8]) -> bool {
    let (mut reader, mut reply_bytes) = (Reader::new(body), 0);
    for _ in 0..slice_len(SLICE_READS) {
        let Ok(Some(op)) = MultiReadOp::next(&mut reader) else { return false };
        if reply_bytes >= SLICE_BYTES {
            break;
        }
        reply_bytes += tree.get(path(&op)).map_or(0, |node| match op {
            MultiReadOp::GetData(_) => node.data().map_or(0, |data| data.as_slice().len()),
            MultiReadOp::GetChildren(_) => node.child_count() * NAME_BYTES,
        });
    }
    true
}

/// A tree as seen by a client with certain identities.
struct TreeView<'t> {
    tree: &'t Tree,
    schemes: &'t Schemes,
    identities: &'t [Identity],
}

impl TreeView<'_> {
    fn find(&self, op: &MultiReadOp<'_>) -> Result<NodeRef<'_>, Code> {
        self.tree.readable(path(op), self.identities, self.schemes)
    }

    /// Writes the result of one read, and records it in `traffic`. Returns a fingerprint for detecting a later change.
    fn answer(&self, op: &MultiReadOp<'_>, out: &mut impl Sink, traffic: Option<&mut Namespaces>) -> u64 {
        let found = self.find(op);
        let mark = fingerprint(&found);
        match found {
            Ok(node) => {
                MultiHeader { op: op.op().to_wire(), done: false, err: 0 }.encode(&mut out.writer());
                let len = if op.op() == OpCode::GetData {
                    let len = put_data(node.data(), out);
                    codec::reply::stat(&node.stat()).encode(&mut out.writer());
                    len
                } else {
                    put_names(node.children(), out)
                };
                if let Some(traffic) = traffic {
                    traffic.read(path(op), len);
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

    /// Writes the results of all reads in `body`. If they do not fit in one slice, returns how many did.
    fn answer_short(
        &self,
        body: &[u8],
        out: &mut ReplyFrame<'_>,
        traffic: &mut Namespaces,
    ) -> Result<Option<usize>, Code> {
        let mut reader = Reader::new(body);
        for count in 0..slice_len(SLICE_READS) {
            let Some(op) = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)? else {
                encode_multi_end(&mut out.writer());
                return Ok(None);
            };
            if out.body_len() >= SLICE_BYTES {
                return Ok(Some(count));
            }
            self.answer(&op, out, Some(traffic));
        }
        Ok(Some(slice_len(SLICE_READS)))
    }

    /// Returns whether all nodes still have the fingerprints in `seen`.
    fn is_unchanged(&self, body: &[u8], seen: &[u64]) -> bool {
        let mut reader = Reader::new(body);
        let mut next = || MultiReadOp::next(&mut reader).ok().flatten();
        seen.iter().all(|before| next().is_some_and(|op| fingerprint(&self.find(&op)) == *before))
    }
}

fn path<'o>(op: &'o MultiReadOp<'_>) -> &'o str {
    match op {
        MultiReadOp::GetData(request) => &request.path,
        MultiReadOp::GetChildren(request) => &request.path,
    }
}

/// Returns a fingerprint that changes whenever the node does, except for its quota usage.
fn fingerprint(found: &Result<NodeRef<'_>, Code>) -> u64 {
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
    /// Answers a multiRead that fits in one slice. A longer one is put at the head of the queue.
    pub(crate) fn multi_read(&mut self, request: RequestContext, body: &[u8], identities: &[Identity], now: Now) {
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let (tree, settings) = (Rc::clone(&self.tree), Rc::clone(&self.settings));
        let tree = tree.borrow();
        let zxid = tree.last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: request.xid, zxid, err: 0 }.encode(&mut frame.writer());
        let view = TreeView { tree: &tree, schemes: &settings.schemes, identities };
        let Some(stopped) = view.answer_short(body, &mut frame, &mut self.metrics.namespaces).transpose() else {
            let body_len = frame.finish();
            drop(outbox);
            return self.answered(request, zxid, body_len, now);
        };
        drop(frame);
        drop(outbox);
        match stopped {
            Ok(recorded) => self.begin_multi_read(request, body, identities, tree.last_zxid(), recorded),
            Err(code) => self.refuse(request, zxid, code, now),
        }
    }

    fn begin_multi_read(
        &mut self,
        request: RequestContext,
        body: &[u8],
        identities: &[Identity],
        began: Zxid,
        recorded: usize,
    ) {
        let pending = PendingMultiRead {
            body: Bytes::copy_from_slice(body),
            identities: Arc::from(identities),
            read_bytes: 0,
            answer: ChunkedReply::default(),
            fingerprints: Vec::new(),
            recorded,
            began,
            attempts: 1,
        };
        self.begin_long(request, Wait::MultiRead(Box::new(pending)));
    }

    /// Writes one slice of a connection's multiRead. Returns false when it is complete.
    ///
    /// # Errors
    /// The code to reply with, if the reply is too long or the request is malformed.
    pub(crate) fn step_multi_read(&mut self, id: ConnId) -> Result<bool, Code> {
        // The connection borrows the whole frontend.
        let mut traffic = std::mem::take(&mut self.metrics.namespaces);
        let stepped = self.write_slice(id, &mut traffic);
        self.metrics.namespaces = traffic;
        stepped
    }

    fn write_slice(&mut self, id: ConnId, traffic: &mut Namespaces) -> Result<bool, Code> {
        let answer_max = ANSWER_MAX_BYTES.min(self.answer_max_bytes());
        let (tree, settings) = (Rc::clone(&self.tree), Rc::clone(&self.settings));
        let Some(conn) = self.conn(id) else { return Ok(false) };
        let Some(Wait::MultiRead(pending)) = conn.queue.first_wait_mut() else {
            return Ok(false);
        };
        let tree = tree.borrow();
        let pending = &mut **pending;
        let view = TreeView { tree: &tree, schemes: &settings.schemes, identities: &pending.identities };
        let is_last_attempt = pending.attempts == ATTEMPTS_MAX;
        let (mut reads, start) = (0, pending.answer.len_bytes());
        while is_last_attempt || (reads < slice_len(SLICE_READS) && pending.answer.len_bytes() - start < SLICE_BYTES) {
            let mut reader = Reader::new(&pending.body[pending.read_bytes..]);
            let op = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)?;
            let Some(op) = op else {
                if pending.began == tree.last_zxid() || view.is_unchanged(&pending.body, &pending.fingerprints) {
                    encode_multi_end(&mut pending.answer.writer());
                    return Ok(false);
                }
                (pending.answer, pending.read_bytes, pending.began) = (ChunkedReply::default(), 0, tree.last_zxid());
                pending.fingerprints.clear();
                pending.attempts += 1;
                return Ok(true);
            };
            if pending.answer.len_bytes() > answer_max {
                return Err(Code::MarshallingError);
            }
            let is_new = pending.fingerprints.len() == pending.recorded;
            pending.recorded += usize::from(is_new);
            pending.fingerprints.push(view.answer(&op, &mut pending.answer, is_new.then_some(&mut *traffic)));
            pending.answer.end_slice();
            pending.read_bytes = pending.body.len() - reader.rest().len();
            reads += 1;
        }
        Ok(true)
    }

    /// Sends the completed reply.
    pub(crate) fn end_multi_read(&mut self, request: RequestContext, pending: PendingMultiRead, now: Now) {
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let zxid = self.tree.borrow().last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: request.xid, zxid, err: 0 }.encode(&mut frame.writer());
        pending.answer.append_to(&mut frame);
        let body_len = frame.finish();
        drop(outbox);
        self.answered(request, zxid, body_len, now);
    }

    /// Puts a request whose reply takes several turns at the head of its connection's queue.
    pub(crate) fn begin_long(&mut self, request: RequestContext, wait: Wait) {
        let Some(conn) = self.conn(request.conn) else { return };
        let (xid, op, received) = (request.xid, request.op, request.received);
        conn.queue.push_front(Entry { xid, op, received, held_bytes: 0, large_bytes: 0, wait });
        self.long_answers.push(request.conn);
        self.listing_work.notify();
    }
}
