//! multiRead: many reads in one request. A long one is written in slices, so that other requests need not wait.
//!
//! Most fit in one slice and are answered immediately. A longer one stays at the head of its
//! pipeline and advances one slice at a time. If a transaction was applied meanwhile, all nodes are checked again before
//! the reply is sent.
//!
//! Invariant: the reply reflects the tree at the time when it completes. If a node has changed since it was read, the
//! request restarts, and the last attempt runs without interruption. Notifications therefore need not wait for it.
//!
//! A connection has at most one. Its size is limited by [`ANSWER_MAX_BYTES`] and by a fraction of the connection memory
//! limit.

use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use metrics::namespaces::Namespaces;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, MultiHeader, MultiReadOp, encode_multi_end};
use runtime::work::slice_len;
use tree::acl::Identity;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink};
use super::{TreeView, Unanswered, put_data, put_names};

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
pub(super) fn is_long(tree: &Tree, body: &[u8]) -> bool {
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

    /// Writes the results of all reads in `body`, if they fit in one slice.
    pub(super) fn answer_short(
        &self,
        body: &[u8],
        out: &mut ReplyFrame<'_>,
        traffic: &mut Namespaces,
    ) -> Result<(), Unanswered> {
        let mut reader = Reader::new(body);
        for count in 0..slice_len(SLICE_READS) {
            let Some(op) = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)? else {
                encode_multi_end(&mut out.writer());
                return Ok(());
            };
            if out.body_len() >= SLICE_BYTES {
                return Err(Unanswered::ManyReads(count));
            }
            self.answer(&op, out, Some(traffic));
        }
        Err(Unanswered::ManyReads(slice_len(SLICE_READS)))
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

/// A multiRead in progress.
#[derive(Debug)]
pub struct PendingMultiRead {
    body: Bytes,
    identities: Arc<[Identity]>,
    /// The number of bytes of `body` already processed.
    read_bytes: usize,
    answer: ChunkedReply,
    /// The fingerprint of each node when it was read.
    fingerprints: Vec<u64>,
    /// The number of reads that the metrics include. An attempt that repeats them does not record them again.
    recorded: usize,
    began: Zxid,
    attempts: u32,
}

impl PendingMultiRead {
    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.body.len() + self.answer.held_bytes() + self.fingerprints.capacity() * size_of::<u64>()
    }

    /// Begins at the tree with the zxid `began`. The metrics already include the first `recorded` reads.
    pub(crate) fn new(body: &[u8], identities: &[Identity], began: Zxid, recorded: usize) -> PendingMultiRead {
        let (body, identities) = (Bytes::copy_from_slice(body), Arc::from(identities));
        let (answer, fingerprints) = Default::default();
        PendingMultiRead { body, identities, read_bytes: 0, answer, fingerprints, recorded, began, attempts: 1 }
    }

    /// Writes one slice. Returns false when the reply is complete, and an error if it is too long or the request is malformed.
    pub(crate) fn step(
        &mut self,
        tree: &Tree,
        schemes: &Schemes,
        len_max: usize,
        traffic: &mut Namespaces,
    ) -> Result<bool, Code> {
        let view = TreeView { tree, schemes, identities: &self.identities };
        let is_last_attempt = self.attempts == ATTEMPTS_MAX;
        let (mut reads, start) = (0, self.answer.len_bytes());
        while is_last_attempt || (reads < slice_len(SLICE_READS) && self.answer.len_bytes() - start < SLICE_BYTES) {
            let mut reader = Reader::new(&self.body[self.read_bytes..]);
            let op = MultiReadOp::next(&mut reader).map_err(|_| Code::MarshallingError)?;
            let Some(op) = op else {
                if self.began == tree.last_zxid() || view.is_unchanged(&self.body, &self.fingerprints) {
                    encode_multi_end(&mut self.answer.writer());
                    return Ok(false);
                }
                (self.answer, self.read_bytes, self.began) = (ChunkedReply::default(), 0, tree.last_zxid());
                self.fingerprints.clear();
                self.attempts += 1;
                return Ok(true);
            };
            if self.answer.len_bytes() > ANSWER_MAX_BYTES.min(len_max) {
                return Err(Code::MarshallingError);
            }
            let is_new = self.fingerprints.len() == self.recorded;
            self.recorded += usize::from(is_new);
            self.fingerprints.push(view.answer(&op, &mut self.answer, is_new.then_some(&mut *traffic)));
            self.answer.end_slice();
            self.read_bytes = self.body.len() - reader.rest().len();
            reads += 1;
        }
        Ok(true)
    }

    pub(crate) fn append_to(self, frame: &mut ReplyFrame<'_>) {
        self.answer.append_to(frame);
    }
}
