//! Groups the transactions that delete znodes in one subtree.
//!
//! A recursive delete is many transactions, children first, and the log does not mark them. The state just before the
//! last one lacks most of the subtree. The deletes of one session therefore form one [`Deletion`] until the session
//! pauses, writes to the subtree, or deletes its top.
//!
//! Ephemeral descendants are left out. Locks and registrations delete them all the time, and they cannot be restored.
//!
//! Invariant: only the deletions of the last [`PAUSE_MAX_MS`] are held in memory.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::slice;

use ids::{SessionId, Zxid};
use tree::owner::Owner;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};

use crate::start::StartState;

/// The longest pause within one deletion. It allows for an election, or for listing a large subtree.
const PAUSE_MAX_MS: i64 = 10_000;

/// Why znodes were deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A client deleted them, with single requests or in multis.
    Delete,
    /// The znode was ephemeral, and its session was closed or expired.
    SessionEnd,
    /// The server removed a znode whose time to live had passed.
    Ttl,
    /// The server removed an empty container.
    Container,
}

/// One delete, or a series such as a recursive delete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deletion {
    /// The deleted znode that is closest to the root, or the first of several.
    pub path: String,
    /// The number of deleted znodes.
    pub nodes: u64,
    /// Why they were deleted.
    pub cause: Cause,
    /// The session that deleted them or that ended. `None` if the server removed them.
    pub session: Option<SessionId>,
    /// The time of the first transaction, in ms since 1970.
    pub time_ms: i64,
    /// The last state that has all of the znodes.
    pub before: Zxid,
    /// The last transaction.
    pub last: Zxid,
    /// Whether it may have begun before the first state of its timeline, so that `before` lacks some znodes.
    pub may_be_partial: bool,
}

/// A deletion that has not been reported yet.
struct Recent {
    deletion: Deletion,
    last_time_ms: i64,
}

/// Observes transactions in order, and reports the deletions in the order in which they end.
pub(super) struct Tracker<'p, F> {
    top: &'p str,
    on_deletion: F,
    /// By their last transaction.
    recent: BTreeMap<Zxid, Recent>,
    /// For each session whose deletion may continue, the key in `recent`.
    open: HashMap<SessionId, Zxid>,
    /// Until this time, a session may continue a deletion that began before the first state.
    uncertain_until_ms: i64,
    /// The sessions that were created or have deleted something in that time. Their next deletion is a new one.
    seen: HashSet<SessionId>,
}

impl<'p, F: FnMut(Deletion)> Tracker<'p, F> {
    /// Creates a tracker for the subtree at `top`, whose first transaction follows `start`.
    pub(super) fn new(top: &'p str, start: StartState, on_deletion: F) -> Tracker<'p, F> {
        let uncertain_until_ms = if start.is_beginning() {
            i64::MIN
        } else {
            start.time_ms.saturating_add(PAUSE_MAX_MS)
        };
        Tracker {
            top,
            on_deletion,
            recent: BTreeMap::new(),
            open: HashMap::new(),
            uncertain_until_ms,
            seen: HashSet::new(),
        }
    }

    /// Observes a transaction that is about to be applied to `tree`.
    pub(super) fn on_txn(&mut self, tree: &Tree, txn: &Txn) {
        self.report_older_than(txn.time.saturating_sub(PAUSE_MAX_MS));
        let ops = match &txn.op {
            TxnOp::Multi(ops) => ops,
            op => slice::from_ref(op),
        };
        let has_failed = ops.iter().any(|op| matches!(op, TxnOp::Error(_)));
        if has_failed {
            return;
        }

        if ops.iter().any(|op| self.is_write_in_subtree(op)) {
            self.open.remove(&txn.session);
        }
        let deleted: Vec<_> = ops
            .iter()
            .filter_map(|op| self.deleted_by(op, txn.session, tree))
            .collect();
        for &(path, cause) in &deleted {
            self.add(path, cause, tree.last_zxid(), txn);
        }
        let is_new_session = matches!(txn.op, TxnOp::CreateSession { .. });
        if txn.time <= self.uncertain_until_ms && (is_new_session || !deleted.is_empty()) {
            self.seen.insert(txn.session);
        }
        let ends_series = |&(path, cause): &(&str, Cause)| path == self.top || cause != Cause::Delete;
        if deleted.iter().any(ends_series) {
            self.open.remove(&txn.session);
        }
    }

    /// Reports the remaining deletions.
    pub(super) fn finish(mut self) {
        for recent in self.recent.into_values() {
            (self.on_deletion)(recent.deletion);
        }
    }

    fn report_older_than(&mut self, time_ms: i64) {
        while let Some(oldest) = self.recent.first_entry()
            && oldest.get().last_time_ms < time_ms
        {
            let deletion = oldest.remove().deletion;
            if let Some(session) = deletion.session
                && self.open.get(&session) == Some(&deletion.last)
            {
                self.open.remove(&session);
            }
            (self.on_deletion)(deletion);
        }
    }

    /// Returns whether `op` creates or changes a znode of the subtree that can be restored.
    fn is_write_in_subtree(&self, op: &TxnOp) -> bool {
        match op {
            TxnOp::Create(create) => !create.ephemeral && self.contains(&create.path),
            TxnOp::SetData(set) => self.contains(&set.path),
            TxnOp::SetAcl { path, .. } => self.contains(path),
            _ => false,
        }
    }

    /// Returns the znode that `op` deletes, if it is to be reported.
    fn deleted_by<'a>(&self, op: &'a TxnOp, session: SessionId, tree: &Tree) -> Option<(&'a str, Cause)>
    where
        'p: 'a,
    {
        let path = match op {
            TxnOp::Delete { path } | TxnOp::DeleteContainer { path } if self.contains(path) => &**path,
            TxnOp::CloseSession { .. } => self.top,
            _ => return None,
        };
        let stored_owner = tree.get(path)?.stat_persisted().ephemeral_owner;
        let cause = match (op, tree.options().owners.classify(stored_owner)) {
            (TxnOp::CloseSession { .. }, Owner::Session(owner)) if owner == session.to_i64() => Cause::SessionEnd,
            (TxnOp::CloseSession { .. }, _) => return None,
            (_, Owner::Session(_)) if path != self.top => return None,
            (TxnOp::DeleteContainer { .. }, Owner::Ttl(_)) => Cause::Ttl,
            (TxnOp::DeleteContainer { .. }, _) => Cause::Container,
            _ => Cause::Delete,
        };
        Some((path, cause))
    }

    /// Adds a deleted znode to its session's open deletion, or begins one.
    fn add(&mut self, path: &str, cause: Cause, before: Zxid, txn: &Txn) {
        let open = self.open.insert(txn.session, txn.zxid);
        let continued = open.filter(|_| cause == Cause::Delete);
        let may_have_begun_earlier = txn.time <= self.uncertain_until_ms && !self.seen.contains(&txn.session);
        let mut deletion = match continued.and_then(|key| self.recent.remove(&key)) {
            Some(recent) => recent.deletion,
            None => Deletion {
                path: path.to_owned(),
                nodes: 0,
                cause,
                session: matches!(cause, Cause::Delete | Cause::SessionEnd).then_some(txn.session),
                time_ms: txn.time,
                before,
                last: txn.zxid,
                may_be_partial: cause == Cause::Delete && may_have_begun_earlier,
            },
        };

        deletion.nodes += 1;
        deletion.last = txn.zxid;
        if depth(path) < depth(&deletion.path) {
            path.clone_into(&mut deletion.path);
        }
        let recent = Recent {
            deletion,
            last_time_ms: txn.time,
        };
        self.recent.insert(txn.zxid, recent);
    }

    fn contains(&self, path: &str) -> bool {
        let below = path.strip_prefix(self.top.trim_end_matches('/'));
        below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
    }
}

fn depth(path: &str) -> usize {
    path.matches('/').count()
}

#[cfg(test)]
mod tests;
