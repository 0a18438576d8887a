//! A frontend's record of its recent transactions: the reply to each, and the nodes that it changed.
//!
//! The ring is a queue of chunks. Transactions are appended to the newest, and the oldest is dropped as a whole. Memory
//! is therefore allocated per chunk, not per transaction.
//!
//! Invariant: the ring has the outcome of every applied transaction after a certain zxid, its *floor*. Its memory is at
//! most its limit. That memory includes the ACLs, which the ring may keep alive after the tree has dropped them.

use std::collections::VecDeque;
use std::ops::Range;

use ids::{SessionId, Xid, Zxid};
use proto::jute::Writer;
use proto::record::ReplyHeader;
use tree::acl::{Acl, AclList};
use tree::apply::OpResult;
use tree::code::Code;
use tree::effects::{ChangeKind, Effects, NodeChange};
use tree::txn::Txn;

use crate::frontend::reply::{encode_omitted_stats, encode_result};

/// Keeps a new ring from starting before [`ResultRing::on_caught_up`].
const INEXACT_TREE: bool = false;
/// The size at which a chunk is closed.
const CHUNK_BYTES: usize = 64 * 1024;
/// A small ring has smaller chunks, so that it holds this many and dropping one loses little.
const CHUNKS_MIN: usize = 16;

/// How many of a chunk's latest ACLs are searched for an equal one.
const ACLS_SEARCHED_MAX: usize = 8;

/// The outcomes of the most recent transactions.
#[derive(Debug)]
pub(crate) struct ResultRing {
    limit_bytes: usize,
    /// Whether the tree is known to contain exactly the transactions up to its zxid. The ring records only while that
    /// holds. A ZooKeeper leader's snapshot may already contain parts of later transactions, and applying those
    /// transactions again would give wrong results and changes.
    is_tree_exact: bool,
    /// The zxid after which the ring has every outcome, or `None` while the ring does not record.
    floor: Option<Zxid>,
    /// The full chunks, oldest first. Each has at least one entry.
    closed: VecDeque<Chunk>,
    closed_bytes: usize,
    open: Chunk,
}

/// The outcome of one transaction.
#[derive(Clone, Copy)]
pub(crate) struct Outcome<'r> {
    chunk: &'r Chunk,
    entry: &'r Entry,
}

/// The reply to a write.
pub(crate) struct Reply<'r> {
    /// The write's xid, zxid and error code.
    pub header: ReplyHeader,
    /// The encoded record that follows the header.
    pub record: &'r [u8],
    /// The encoded stats of a multi's creates, where `record` has none.
    pub stats: &'r [u8],
}

impl ResultRing {
    /// Creates a ring that does not record yet. With a limit of 0 it never does.
    pub(crate) fn new(limit_bytes: usize, is_tree_exact: bool) -> ResultRing {
        ResultRing {
            limit_bytes,
            is_tree_exact,
            floor: None,
            closed: VecDeque::new(),
            closed_bytes: 0,
            open: Chunk::default(),
        }
    }

    /// Starts recording after the `applied` zxid, if it can and has not started yet. Returns whether it records.
    pub(crate) fn start(&mut self, applied: Zxid) -> bool {
        if self.floor.is_none() && self.is_tree_exact && self.limit_bytes > 0 {
            self.floor = Some(applied);
        }
        self.floor.is_some()
    }

    /// Forgets everything, and cannot start again before [`on_caught_up`](ResultRing::on_caught_up).
    pub(crate) fn on_tree_replaced(&mut self) {
        *self = ResultRing::new(self.limit_bytes, INEXACT_TREE);
    }

    /// Allows the ring to start, because the member has caught up with a leader.
    pub(crate) fn on_caught_up(&mut self) {
        self.is_tree_exact = true;
    }

    /// Returns the zxid after which the ring has every outcome, or `None` if it does not record.
    pub(crate) fn floor(&self) -> Option<Zxid> {
        self.floor
    }

    /// Returns the memory that it uses, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.closed.capacity() * size_of::<Chunk>() + self.closed_bytes + self.open.held_bytes()
    }

    /// Records a transaction that has just been applied. The ring must have started.
    pub(crate) fn record(&mut self, txn: &Txn, result: &OpResult<'_>, effects: &Effects) {
        if is_moved(result) {
            return;
        }
        self.open.push(txn, result, effects);

        if self.open.held_bytes() >= CHUNK_BYTES.min(self.limit_bytes / CHUNKS_MIN) {
            let mut chunk = std::mem::take(&mut self.open);
            chunk.shrink_to_fit();
            self.closed_bytes += chunk.held_bytes();
            self.closed.push_back(chunk);
        }

        while self.held_bytes() > self.limit_bytes
            && let Some(oldest) = self.closed.pop_front()
        {
            self.closed_bytes -= oldest.held_bytes();
            self.floor = oldest.last_zxid();
        }
    }

    /// Returns the outcomes after `zxid` in order, or `None` if some of them are missing.
    pub(crate) fn after(&self, zxid: Zxid) -> Option<impl Iterator<Item = Outcome<'_>>> {
        if zxid < self.floor? {
            return None;
        }
        let first = self.closed.partition_point(|chunk| chunk.last_zxid() <= Some(zxid));
        let chunks = self.closed.range(first..).chain([&self.open]);
        Some(chunks.flat_map(move |chunk| chunk.outcomes_after(zxid)))
    }
}

impl<'r> Outcome<'r> {
    /// Returns the transaction's zxid.
    pub(crate) fn zxid(self) -> Zxid {
        self.entry.zxid
    }

    /// Returns the changed nodes in firing order.
    pub(crate) fn changes(self) -> impl Iterator<Item = NodeChange<'r>> {
        let Chunk {
            changes, paths, acls, ..
        } = self.chunk;
        changes[self.entry.changes.clone()].iter().map(|change| NodeChange {
            kind: change.kind,
            path: &paths[change.path.clone()],
            acl: &acls[change.acl as usize],
            parent_acl: &acls[change.parent_acl as usize],
            target_acl: change.target_acl.map(|at| &acls[at as usize]),
        })
    }

    /// Returns the reply, if the transaction is a write of `session`.
    pub(crate) fn reply_to(self, session: SessionId) -> Option<Reply<'r>> {
        let entry = self.entry;
        if entry.session != session {
            return None;
        }
        let header = ReplyHeader {
            xid: entry.cxid.to_i32(),
            zxid: entry.zxid.to_wire(),
            err: entry.code,
        };
        let record = &self.chunk.records[entry.record.clone()];
        let stats = &self.chunk.records[entry.record.end..entry.stats_end];
        Some(Reply { header, record, stats })
    }
}

/// Returns whether a transaction is a refusal with SESSIONMOVED, which the ring does not record. Such a request was not
/// executed, and the proxy sends it again. A fence, which is logged when a session resumes, has the same result. A
/// multi is searched too, because a ZooKeeper leader refuses a multi by failing its first operation.
fn is_moved(result: &OpResult<'_>) -> bool {
    match result {
        OpResult::Multi(results) => results.iter().any(is_moved),
        _ => result.header_code() == Code::SessionMoved,
    }
}

/// Consecutive transactions. Their ranges and indexes refer to the chunk's own fields.
#[derive(Debug, Default)]
struct Chunk {
    entries: Vec<Entry>,
    records: Vec<u8>,
    changes: Vec<Change>,
    paths: String,
    acls: Vec<AclList>,
    /// The memory that the lists in `acls` point to.
    acl_bytes: usize,
}

#[derive(Debug)]
struct Entry {
    zxid: Zxid,
    session: SessionId,
    cxid: Xid,
    code: i32,
    record: Range<usize>,
    /// The end of the stats that follow the record.
    stats_end: usize,
    changes: Range<usize>,
}

#[derive(Debug)]
struct Change {
    kind: ChangeKind,
    path: Range<usize>,
    /// The index of the node's ACL.
    acl: u32,
    /// The index of its parent's ACL.
    parent_acl: u32,
    /// The index of the ACL of its quota's target, if it is a quota's node.
    target_acl: Option<u32>,
}

impl Chunk {
    fn push(&mut self, txn: &Txn, result: &OpResult<'_>, effects: &Effects) {
        let record_start = self.records.len();
        let changes_start = self.changes.len();
        encode_result(result, &mut Writer::new(&mut self.records));
        let record_end = self.records.len();
        encode_omitted_stats(result, &mut Writer::new(&mut self.records));
        for change in effects.changes() {
            let path = self.paths.len()..self.paths.len() + change.path.len();
            self.paths.push_str(change.path);
            let acl = self.index_of(change.acl);
            let parent_acl = self.index_of(change.parent_acl);
            let target_acl = change.target_acl.map(|acl| self.index_of(acl));
            self.changes.push(Change {
                kind: change.kind,
                path,
                acl,
                parent_acl,
                target_acl,
            });
        }

        self.entries.push(Entry {
            zxid: txn.zxid,
            session: txn.session,
            cxid: txn.cxid,
            code: result.header_code(),
            record: record_start..record_end,
            stats_end: self.records.len(),
            changes: changes_start..self.changes.len(),
        });
    }

    fn outcomes_after(&self, zxid: Zxid) -> impl Iterator<Item = Outcome<'_>> {
        let first = self.entries.partition_point(|entry| entry.zxid <= zxid);
        self.entries[first..].iter().map(|entry| Outcome { chunk: self, entry })
    }

    /// Returns the index of `acl`, which is added unless it was used recently.
    fn index_of(&mut self, acl: &AclList) -> u32 {
        let mut recent = (0..self.acls.len()).rev().take(ACLS_SEARCHED_MAX);
        let at = match recent.find(|at| self.acls[*at] == *acl) {
            Some(at) => at,
            None => self.add_acl(acl),
        };
        u32::try_from(at).expect("a transaction changes fewer than 2^31 nodes")
    }

    /// Appends an ACL, and returns its index.
    fn add_acl(&mut self, acl: &AclList) -> usize {
        let entry_bytes = |entry: &Acl| size_of::<Acl>() + entry.scheme.len() + entry.id.len();
        self.acl_bytes += size_of::<AclList>() + acl.iter().map(entry_bytes).sum::<usize>();
        self.acls.push(acl.clone());
        self.acls.len() - 1
    }

    fn last_zxid(&self) -> Option<Zxid> {
        self.entries.last().map(|entry| entry.zxid)
    }

    fn held_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>()
            + self.records.capacity()
            + self.changes.capacity() * size_of::<Change>()
            + self.paths.capacity()
            + self.acls.capacity() * size_of::<AclList>()
            + self.acl_bytes
    }

    fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.records.shrink_to_fit();
        self.changes.shrink_to_fit();
        self.paths.shrink_to_fit();
        self.acls.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests;
