//! The transactions that leaders have proposed, each with the model's state after it, and those that are committed.
//!
//! Each proposal names its predecessor, so the proposals form a tree. Its branches are the proposals that were never
//! committed.
//!
//! Invariant: the committed transactions are one path from the root of that tree, and every member applies them in
//! order.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::event::{Change, Position, Txn};
use super::housekeeping;
use super::members::MemberList;
use super::rules::Rules;
use crate::model::acl::Acl;
use crate::model::state::{Edit, EventKind, State, Trigger};
use crate::model::{CONFIG, Zxid};
use crate::network::NodeId;
use crate::schedule::Micros;

/// The number of bytes by which the model's data may exceed the data limit. The model ignores that the length of a
/// quota's usage text changes, so the server may count up to this many bytes less than the model.
const DATA_LIMIT_SLACK_BYTES: u64 = 32;

/// The history of an ensemble.
#[derive(Debug)]
pub struct History {
    /// Every proposed transaction by zxid, committed or not. The entry with the zxid 0 is the root, and has the empty
    /// state.
    entries: BTreeMap<Zxid, Entry>,
    /// The zxids of the committed transactions, in ascending order and starting with 0.
    committed: Vec<Zxid>,
    /// The last transaction that each running member has applied.
    applied: BTreeMap<NodeId, Zxid>,
}

/// A proposed transaction.
#[derive(Debug, Default)]
pub struct Entry {
    /// The transaction.
    pub txn: Rc<Txn>,
    /// Its predecessor.
    pub prev: Zxid,
    /// The leader that has proposed it, and the time.
    pub proposal: Proposal,
    /// The state after it.
    pub state: State,
    /// Its events, in order.
    pub triggers: Vec<Trigger>,
    /// The last change of the members up to here.
    pub members: Option<Rc<MemberChange>>,
    /// The digest of the tree after it.
    digest: u64,
}

/// The circumstances of a proposal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Proposal {
    /// The leader.
    pub leader: NodeId,
    /// The time.
    pub at: Micros,
    /// When the leader began to serve.
    pub term_began: Micros,
    /// A transaction that the leader had applied.
    pub applied: Zxid,
}

/// A transaction that changes the members.
#[derive(Debug)]
pub struct MemberChange {
    /// Its zxid, which is the version of its list.
    pub zxid: Zxid,
    /// The new list.
    pub list: Rc<MemberList>,
    /// The change before it.
    pub previous: Option<Rc<MemberChange>>,
}

/// Returns the epoch of a zxid.
pub fn epoch_of(zxid: Zxid) -> u32 {
    (zxid >> 32) as u32
}

/// Returns the zxid with the counter 0, which precedes all transactions of an epoch.
pub fn start_of_epoch(epoch: u32) -> Zxid {
    Zxid::from(epoch) << 32
}

impl Default for History {
    fn default() -> History {
        History {
            entries: BTreeMap::from([(0, Entry::default())]),
            committed: vec![0],
            applied: BTreeMap::new(),
        }
    }
}

/// Queries.
impl History {
    /// Returns a transaction, if a leader has proposed it.
    pub fn get(&self, zxid: Zxid) -> Option<&Entry> {
        self.entries.get(&zxid)
    }

    /// Returns a transaction that a leader has proposed.
    pub fn entry(&self, zxid: Zxid) -> &Entry {
        &self.entries[&zxid]
    }

    /// Returns the last committed zxid.
    pub fn last(&self) -> Zxid {
        *self.committed.last().expect("the empty state is committed")
    }

    /// Returns the state after the last committed transaction.
    pub fn committed_state(&self) -> &State {
        &self.entry(self.last()).state
    }

    /// Returns the last committed zxid that is at most `zxid`.
    pub fn last_upto(&self, zxid: Zxid) -> Zxid {
        self.committed[self.committed_count_upto(zxid) - 1]
    }

    /// Returns whether a transaction is committed.
    pub fn is_committed(&self, zxid: Zxid) -> bool {
        self.committed.binary_search(&zxid).is_ok()
    }

    /// Returns the committed transactions after `after` and up to `upto`, in order.
    pub fn between(&self, after: Zxid, upto: Zxid) -> impl DoubleEndedIterator<Item = &Entry> {
        let start = self.committed_count_upto(after);
        let end = self.committed_count_upto(upto.max(after));
        self.committed[start..end].iter().map(|zxid| self.entry(*zxid))
    }

    /// Returns the events of the committed transactions after `after` and up to `upto`, in order.
    pub fn triggers(&self, after: Zxid, upto: Zxid) -> impl Iterator<Item = &Trigger> {
        self.between(after, upto).flat_map(|entry| &entry.triggers)
    }

    /// Returns a transaction and its predecessors, latest first. The last one is the empty state.
    pub fn lineage(&self, zxid: Zxid) -> impl Iterator<Item = &Entry> {
        std::iter::successors(self.get(zxid), |entry| match entry.zxid() {
            0 => None,
            _ => Some(self.entry(entry.prev)),
        })
    }

    /// Returns whether the history that ends with `tip` includes `zxid`.
    pub fn includes(&self, tip: Zxid, zxid: Zxid) -> bool {
        // A log that a restore has created may end at a zxid that is not a transaction. Start from the last transaction
        // up to that zxid.
        let mut upto_tip = self.entries.range(..=tip);
        let (last_txn, _) = upto_tip.next_back().expect("no zxid is below the first");

        // The transactions of one epoch have no gaps. A history therefore includes `zxid` if its last transaction of
        // that epoch is `zxid` or a later one.
        let epoch = epoch_of(zxid);
        let mut ancestors = self.lineage(*last_txn).map(Entry::zxid);
        let Some(end_of_epoch) = ancestors.find(|ancestor| epoch_of(*ancestor) <= epoch) else {
            return false;
        };
        epoch_of(end_of_epoch) == epoch && end_of_epoch >= zxid
    }

    /// Returns the last transaction that a member has applied, or 0 if it is down.
    pub fn applied_by(&self, member: NodeId) -> Zxid {
        self.applied.get(&member).copied().unwrap_or(0)
    }

    fn committed_count_upto(&self, zxid: Zxid) -> usize {
        self.committed.partition_point(|committed| *committed <= zxid)
    }
}

/// Changes.
impl History {
    /// Adds a proposal.
    ///
    /// # Errors
    /// If its zxid is taken, or if the model cannot apply it.
    pub fn propose(&mut self, txn: Rc<Txn>, prev: Zxid, proposal: Proposal, rules: &Rules) -> Result<(), String> {
        let zxid = txn.stamp.zxid;
        let leader = proposal.leader;
        if let Some(known) = self.get(zxid) {
            return Err(format!(
                "identical history: n{leader} proposes {txn:x?}, but that zxid belongs to {:x?}",
                known.txn
            ));
        }
        let Some(before) = self.get(prev) else {
            return Err(format!("identical history: no leader has proposed {prev:#x}"));
        };

        let mut entry = Entry {
            digest: txn.digest.unwrap_or(before.digest),
            txn,
            prev,
            proposal,
            state: before.state.clone(),
            triggers: Vec::new(),
            members: before.members.clone(),
        };
        if let Err(problem) = entry.apply(rules) {
            return Err(format!("{problem}, in {:x?}", entry.txn));
        }
        self.entries.insert(zxid, entry);
        Ok(())
    }

    /// Checks a transaction that a member applies.
    ///
    /// # Errors
    /// If it is not the one that the leader has proposed, or does not follow the member's last one.
    pub fn check_applied(&mut self, member: NodeId, position: Position, payload: u64) -> Result<(), String> {
        let before = self.applied_by(member);
        self.on_loaded(member, position)?;

        let Entry { txn, prev, .. } = self.entry(position.zxid);
        if txn.payload != payload {
            return Err(format!(
                "identical history: n{member} applies another transaction than {txn:x?}"
            ));
        }
        if *prev != before {
            let zxid = position.zxid;
            return Err(format!(
                "identical history: n{member} applies {zxid:#x} after {before:#x} instead of {prev:#x}"
            ));
        }
        Ok(())
    }

    /// Records the state of a member's tree.
    ///
    /// # Errors
    /// If no leader has proposed that state.
    pub fn on_loaded(&mut self, member: NodeId, position: Position) -> Result<(), String> {
        let Position { zxid, digest } = position;
        self.applied.insert(member, zxid);
        let Some(entry) = self.entries.get_mut(&zxid) else {
            return Err(format!(
                "identical history: n{member} has {zxid:#x}, which no leader has proposed"
            ));
        };

        // No leader proposes the empty tree, so only a member can supply its digest.
        if zxid == 0 {
            entry.digest = digest;
        }
        let expected = entry.digest;
        if digest != expected {
            return Err(format!(
                "identical history: n{member} has the digest {digest:x} at {zxid:#x}, not {expected:x}"
            ));
        }
        Ok(())
    }

    /// Records that a member has lost its tree.
    pub fn on_crash(&mut self, member: NodeId) {
        self.applied.remove(&member);
    }

    /// Commits `zxid` and its predecessors. Returns those that were not known to be committed, in order.
    ///
    /// # Errors
    /// If they do not continue the committed history.
    pub fn commit(&mut self, member: NodeId, zxid: Zxid) -> Result<Vec<Zxid>, String> {
        let mut newly_committed: Vec<Zxid> = self
            .lineage(zxid)
            .map(Entry::zxid)
            .take_while(|zxid| !self.is_committed(*zxid))
            .collect();
        newly_committed.reverse();

        let last = self.last();
        if let Some(&first) = newly_committed.first()
            && self.entry(first).prev != last
        {
            return Err(format!(
                "identical history: n{member} commits {first:#x}, which does not follow {last:#x}"
            ));
        }
        self.committed.extend(&newly_committed);
        Ok(newly_committed)
    }

    /// Drops the proposals after `last`, whose zxids a standalone server will use again.
    ///
    /// # Errors
    /// If one of them is committed.
    pub fn forget_after(&mut self, last: Zxid) -> Result<(), String> {
        if last < self.last() {
            return Err(format!(
                "lost write: the server restarted at {last:#x}, but had committed {:#x}",
                self.last()
            ));
        }
        self.entries.split_off(&(last + 1));
        Ok(())
    }

    /// Takes back the commits that the history up to `last` does not include.
    pub fn rewind(&mut self, last: Zxid) {
        let newest_committed = self.lineage(last).find(|entry| self.is_committed(entry.zxid()));
        let kept = newest_committed.map_or(0, Entry::zxid);
        self.committed.retain(|zxid| *zxid <= kept);
    }

    /// Drops all transactions. Only the empty state at zxid 0 remains.
    pub fn clear(&mut self) {
        self.entries.split_off(&1);
        self.committed.truncate(1);
    }
}

impl Entry {
    /// Returns the zxid of the transaction.
    pub fn zxid(&self) -> Zxid {
        self.txn.stamp.zxid
    }

    /// Turns the state before the transaction into the one after it.
    fn apply(&mut self, rules: &Rules) -> Result<(), String> {
        let txn = Rc::clone(&self.txn);
        let stamp = txn.stamp;
        match &txn.change {
            Change::Nothing => {}
            Change::Edits(edits) => self.apply_write(edits, rules)?,
            Change::Reap(path) => {
                housekeeping::check_due(self.state.get(path), stamp.time, rules)?;
                self.edit(&Edit::Delete { path: path.clone() })?;
            }
            Change::OpenSession { timeout_ms, .. } => self.state.open_session(stamp.session, *timeout_ms),
            Change::CloseSession { .. } => self.state.close_session(stamp, &mut self.triggers),
            Change::Members(list) => {
                let previous = self.members.take();
                self.members = Some(Rc::new(MemberChange {
                    zxid: stamp.zxid,
                    list: Rc::clone(list),
                    previous,
                }));
                self.triggers.push(Trigger {
                    zxid: stamp.zxid,
                    kind: EventKind::DataChanged,
                    path: CONFIG.into(),
                    acl: Acl::open(),
                    target_acl: None,
                });
            }
        }
        Ok(())
    }

    fn apply_write(&mut self, edits: &[Edit], rules: &Rules) -> Result<(), String> {
        if self.state.session(self.txn.stamp.session).is_none() && !rules.service.has_local_sessions {
            return Err("sessions: a session writes although it is not open".to_owned());
        }

        let before = self.state.memory();
        for edit in edits {
            self.edit(edit)?;
        }
        let after = self.state.memory();

        let Some(limit_bytes) = rules.service.limits.data_bytes else {
            return Ok(());
        };
        let allowed_bytes = after.allowed_bytes(before, limit_bytes);
        let grows = after.bytes > before.bytes;
        if grows && after.bytes > allowed_bytes + DATA_LIMIT_SLACK_BYTES {
            return Err(format!(
                "data limit: a write grows the data to {} bytes, of {allowed_bytes}",
                after.bytes
            ));
        }
        Ok(())
    }

    fn edit(&mut self, edit: &Edit) -> Result<(), String> {
        let applied = self.state.apply(edit, self.txn.stamp, &mut self.triggers);
        applied.map_err(|problem| format!("effects: {problem} at {}", edit.path()))
    }
}
