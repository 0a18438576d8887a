//! What a resuming connection has asked for, and how far its replay has come.
//!
//! Invariant: the replay starts at the earliest zxid after which a watch may have fired or a listed write may have been
//! applied. Most idle sessions therefore skip the ring: the stats of their nodes show that nothing has changed.

use std::collections::HashSet;

use ids::Zxid;
use proto::record::{ReplyHeader, ResumeRequest};
use runtime::work;
use tree::code::Code;
use tree::tree::Tree;
use tree::watch::Watch;

/// The maximum number of writes that one resume can ask about: 16 times as many as a connection can have queued.
pub(crate) const WRITES_MAX: usize = 65_536;

/// The number of xids that are stored in one unit of work.
const XIDS_PER_UNIT: usize = 16;

/// The state of a resume, from its first request until the reply to its last.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// Changes after this zxid have yet to be replayed. `None` if no watch was restored.
    events_after: Option<Zxid>,
    /// Results after this zxid have yet to be searched. `None` if no write was listed.
    results_after: Option<Zxid>,
    /// The listed writes that have not been found.
    write_xids: HashSet<i32>,
    wants_stats: bool,
    is_complete: bool,
}

impl Replay {
    /// Returns the memory that it uses, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        // A hash table has one control byte per slot.
        self.write_xids.capacity() * (size_of::<i32>() + 1)
    }

    /// Notes the writes of a request. Fails if there are more than [`WRITES_MAX`] in total.
    pub(crate) fn add_request(&mut self, request: &ResumeRequest<'_>) -> Result<(), Code> {
        if self.write_xids.len() + request.write_xids.len() > WRITES_MAX {
            return Err(Code::BadArguments);
        }
        if !request.write_xids.is_empty() {
            work::charge((request.write_xids.len() / XIDS_PER_UNIT) as u64);
            self.write_xids.extend(&request.write_xids);
            self.results_after = earliest(self.results_after, Some(to_zxid(request.results_after)));
        }
        self.wants_stats = request.wants_stats;
        self.is_complete = request.is_last;
        Ok(())
    }

    /// Notes a watch whose client has seen the events up to `relative_zxid`.
    pub(crate) fn add_watch(&mut self, tree: &Tree, path: &str, watch: Watch, relative_zxid: i64) {
        let after = if is_unchanged(tree, path, watch, relative_zxid) {
            tree.last_zxid()
        } else {
            to_zxid(relative_zxid)
        };
        self.events_after = earliest(self.events_after, Some(after));
    }

    /// Returns whether the last request has arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns whether the proxy has asked for the stats that the reply to a multi leaves out.
    pub(crate) fn wants_stats(&self) -> bool {
        self.wants_stats
    }

    /// Returns whether any watch has been restored.
    pub(crate) fn has_watches(&self) -> bool {
        self.events_after.is_some()
    }

    /// Returns whether a listed write has not been found yet.
    pub(crate) fn has_writes(&self) -> bool {
        !self.write_xids.is_empty()
    }

    /// Returns the zxid after which the replay continues, or `None` if nothing was asked for.
    pub(crate) fn position(&self) -> Option<Zxid> {
        earliest(self.events_after, self.results_after)
    }

    /// Returns whether the changes of this transaction fire the watches.
    pub(crate) fn wants_events(&self, zxid: Zxid) -> bool {
        self.events_after.is_some_and(|after| zxid > after)
    }

    /// Returns whether `reply` answers a listed write, which is then no longer searched for.
    pub(crate) fn take_write(&mut self, reply: ReplyHeader) -> bool {
        let is_searched = self.results_after.is_some_and(|after| to_zxid(reply.zxid) > after);
        if !is_searched {
            return false;
        }
        self.write_xids.remove(&reply.xid)
    }

    /// Records that the transactions up to `zxid` have been replayed.
    pub(crate) fn advance(&mut self, zxid: Zxid) {
        self.events_after = self.events_after.map(|after| after.max(zxid));
        self.results_after = self.results_after.map(|after| after.max(zxid));
    }
}

/// Converts a client's zxid. A negative one precedes all transactions.
fn to_zxid(raw: i64) -> Zxid {
    Zxid::from_wire(raw.max(0))
}

fn earliest(left: Option<Zxid>, right: Option<Zxid>) -> Option<Zxid> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        _ => left.or(right),
    }
}

/// Returns whether the tree's stats prove that no transaction after `zxid` has fired the watch.
fn is_unchanged(tree: &Tree, path: &str, watch: Watch, zxid: i64) -> bool {
    let Some(node) = tree.get(path) else {
        // The node does not exist. If it had been created or deleted after `zxid`, its parent's pzxid would be later
        // than `zxid`. Without a parent, nothing can be proved.
        let parent = path.rfind('/').and_then(|slash| tree.get(&path[..slash.max(1)]));
        return parent.is_some_and(|parent| parent.stat_persisted().pzxid <= zxid);
    };
    // Creating a node sets both its mzxid and its pzxid, so these tests also detect a node that was deleted and created
    // again. A recursive watch requires a node without children, because a descendant's change does not show in this
    // stat.
    let stat = node.stat_persisted();
    match watch {
        Watch::Data => stat.mzxid <= zxid,
        Watch::Child => stat.pzxid <= zxid,
        Watch::Persistent => stat.mzxid.max(stat.pzxid) <= zxid,
        Watch::PersistentRecursive => stat.mzxid.max(stat.pzxid) <= zxid && node.child_count() == 0,
    }
}
