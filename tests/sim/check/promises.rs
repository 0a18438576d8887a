//! Checks the durability rules of `src/pure/zab/DESIGN.md` for each member. Whatever a member reports to its leader must be
//! on the member's disk at that moment, and must still be there after a crash.
//!
//! Data loss always starts with a member forgetting something, long before a client could miss a transaction. The
//! messages on the quorum port are therefore compared with the [files](crate::files), and with what the member recovers
//! at its next start.
//!
//! Invariants:
//!
//! - The promised epoch and the adopted epoch never decrease.
//! - A member that has adopted an epoch has that epoch's initial history, unless the leader of a later epoch truncated
//!   it.
//! - A member keeps every committed transaction that it has acknowledged. The exception is a transaction of the
//!   leader's own epoch that neither the leader nor the member had committed when the member connected. The leader may
//!   truncate that one from the member's log, even if it is committed with other members, early or in the meantime.

use std::collections::BTreeMap;

use super::event::{Adoption, Promise};
use super::history::{History, epoch_of, start_of_epoch};
use crate::files::{OnDisk, Stored};
use crate::model::Zxid;
use crate::network::NodeId;

/// The promises of all members.
#[derive(Debug, Default)]
pub struct Promises {
    members: BTreeMap<NodeId, MemberPromises>,
    /// What each member had promised when the operator last copied its files.
    copies: BTreeMap<NodeId, MemberPromises>,
    /// The last zxid of each epoch's initial history.
    initial_history_ends: BTreeMap<u32, Zxid>,
}

#[derive(Clone, Debug, Default)]
struct MemberPromises {
    disk: OnDisk,
    /// The latest epoch that the member has promised.
    promised: u32,
    /// The latest epoch whose initial history it has acknowledged.
    adopted: u32,
    /// The member has acknowledged everything up to this zxid, or has stored and committed it as the leader.
    acknowledged: Zxid,
    /// The last transaction that the member has applied as committed, in any of its runs.
    committed: Zxid,
    /// The last acknowledged zxid that the member or its leader knew to be committed when they connected. No truncation
    /// may remove it.
    kept: Zxid,
    /// The member's last zxid when it began to adopt the epoch of its current leader.
    last_at_adoption: Option<Zxid>,
    /// The truncations of its log.
    truncations: Vec<Truncation>,
    /// The last snapshot that was found to belong to the log's history.
    checked_snapshot: Zxid,
    /// The number of snapshots that the member was told to adopt.
    generations: u64,
    /// A logged member list that is not durable yet.
    logged_members: Option<LoggedMembers>,
    /// Whether the member has found damage at its last start, and has not begun to adopt an epoch since.
    is_damaged: bool,
}

#[derive(Clone, Debug)]
struct Truncation {
    /// The epoch of the leader that requested it.
    epoch: u32,
    /// The last transaction that it kept.
    last: Zxid,
}

#[derive(Clone, Debug)]
struct LoggedMembers {
    /// The transaction with the list.
    zxid: Zxid,
    /// The version of the list that must be stored before that transaction is durable.
    version: Zxid,
}

impl Promises {
    /// Returns whether a leader has adopted an epoch.
    pub fn has_begun(&self, epoch: u32) -> bool {
        self.initial_history_ends.contains_key(&epoch)
    }

    /// Forgets the epochs, because a new ensemble uses the same ones again.
    pub fn forget_epochs(&mut self) {
        self.initial_history_ends.clear();
    }

    /// Records a change of a member's durable files.
    ///
    /// # Errors
    /// If it has stored an epoch before the history that belongs to it, or a member list before the previous one.
    pub fn on_disk(&mut self, member: NodeId, disk: OnDisk) -> Result<(), String> {
        let promises = self.members.entry(member).or_default();
        let before = promises.disk.registered.epochs;
        promises.disk = disk;

        let Stored { epochs, last } = disk.registered;
        let has_new_generation = epochs.generation > before.generation;
        let is_adoption = epochs.current > before.current || has_new_generation;
        let initial_end = initial_end_of(&self.initial_history_ends, epochs.current);
        if is_adoption && epochs.current == epochs.accepted && last < initial_end {
            let epoch = epochs.current;
            return Err(format!(
                "durability: n{member} stores epoch {epoch} with a log up to {last:#x}, not {initial_end:#x}"
            ));
        }
        let has_new_state = has_new_generation && promises.last_at_adoption.is_some();
        if has_new_state && epochs.current < epochs.accepted {
            return Err(format!(
                "durability: n{member} switches to its leader's state, but not to its epoch"
            ));
        }
        promises.check_durable(member)
    }

    /// Checks that a member's newest snapshot is a part of the history in its log.
    ///
    /// # Errors
    /// If it has transactions that the log has lost in a truncation.
    pub fn check_snapshot(&mut self, member: NodeId, history: &History) -> Result<(), String> {
        let promises = self.members.entry(member).or_default();
        let snapshot = promises.disk.snapshot();
        let last = promises.disk.durable.last;
        let are_known = history.get(snapshot).is_some() && history.get(last).is_some();
        if snapshot == promises.checked_snapshot || epoch_of(snapshot) == epoch_of(last) || !are_known {
            return Ok(());
        }
        promises.checked_snapshot = snapshot;
        if !history.includes(last, snapshot) {
            return Err(format!(
                "durability: n{member} has the snapshot {snapshot:#x}, which does not lead to {last:#x}"
            ));
        }
        Ok(())
    }

    /// Checks that a member's disk still has the transactions that the member has acknowledged and that were known to
    /// be committed when it connected.
    ///
    /// # Errors
    /// If the disk has lost one of them.
    pub fn check_kept(&self, member: NodeId, history: &History) -> Result<(), String> {
        let promises = &self.members[&member];
        let kept = history.last_upto(promises.kept);
        // While the member switches to a leader's snapshot, either generation may have the transactions.
        let last = promises.disk.durable.last.max(promises.disk.registered.last);
        if last < kept {
            return Err(format!(
                "promises: the disk of n{member} is back at {last:#x}, but it has acknowledged {kept:#x}"
            ));
        }
        Ok(())
    }

    /// Checks a member that takes part in an election with the history up to `last`.
    ///
    /// # Errors
    /// If that is not exactly what its disk has.
    pub fn on_vote(&mut self, member: NodeId, last: Zxid) -> Result<(), String> {
        let durable = self.members.entry(member).or_default().disk.durable.last;
        if durable != last {
            return Err(format!(
                "durability: n{member} votes with {last:#x}, but its disk has {durable:#x}"
            ));
        }
        Ok(())
    }

    /// Records that a member promises to reject the leaders of older epochs.
    ///
    /// # Errors
    /// If it has promised a later epoch, if its disk lacks the promise or the history that it reports, or if it is
    /// damaged and lets the leader count the promise.
    pub fn on_promise(&mut self, member: NodeId, promise: Promise, history: &History) -> Result<(), String> {
        let Promise { epoch, last, .. } = promise;
        let known_committed = self.known_committed(member, promise);
        let promises = self.members.entry(member).or_default();
        if epoch < promises.promised {
            return Err(format!(
                "promises: n{member} accepts epoch {epoch} after promising epoch {}",
                promises.promised
            ));
        }

        if promises.is_damaged && promise.is_new {
            return Err(format!(
                "promises: n{member} is damaged, but lets its promise of epoch {epoch} count"
            ));
        }

        let durable = promises.disk.durable;
        // Two special values of `last` in ACKEPOCH do not describe the learner's log, and are not compared with its
        // disk. With a negative value the learner abstains, and with the start of the next epoch it asks for a
        // snapshot.
        let abstains = (last as i64).is_negative();
        let asks_for_snapshot = last == start_of_epoch(epoch + 1);
        let claims_more = last > durable.last && !abstains && !asks_for_snapshot;
        if durable.epochs.accepted < epoch || claims_more {
            return Err(format!(
                "durability: n{member} promises epoch {epoch} at {last:#x}, but its disk has {durable:x?}"
            ));
        }
        // The epochs are stored in two slots, and a restart falls back to one if the other is damaged. Both slots must
        // therefore have the promise before it is sent.
        if promises.disk.fallback.accepted < epoch {
            return Err(format!(
                "durability: n{member} promises epoch {epoch}, which only one slot has"
            ));
        }

        promises.promised = epoch;
        // If a later epoch has begun, this promise goes to a deposed leader. That leader does not know what its
        // successor has committed, and may truncate such transactions. `kept` is then 0, which allows any truncation.
        let is_deposed = self.initial_history_ends.keys().any(|begun| *begun > epoch);
        promises.kept = if is_deposed {
            0
        } else {
            history.last_upto(promises.acknowledged.min(known_committed))
        };
        promises.last_at_adoption = None;
        promises.logged_members = None;
        Ok(())
    }

    /// Returns the zxid up to which `member` or the leader that receives its `promise` knows of every commit.
    ///
    /// A leader has all commits of earlier epochs. In its own epoch, a third member may have committed more, early.
    fn known_committed(&self, member: NodeId, promise: Promise) -> Zxid {
        let committed_by = |node| self.members.get(&node).map_or(0, |promises| promises.committed);
        let known_to_leader = committed_by(promise.leader).max(start_of_epoch(promise.epoch));
        known_to_leader.max(committed_by(member))
    }

    /// Records that a member regards the history up to `zxid` as committed.
    pub fn on_committed(&mut self, member: NodeId, zxid: Zxid) {
        let promises = self.members.entry(member).or_default();
        promises.committed = promises.committed.max(zxid);
    }

    /// Records that a leader commits `zxid`. A leader sends no acknowledgements, but counts its own disk towards the
    /// quorum, so it must keep what that disk has.
    pub fn on_leader_commit(&mut self, leader: NodeId, zxid: Zxid) {
        let promises = self.members.entry(leader).or_default();
        let stored = zxid.min(promises.disk.durable.last);
        promises.acknowledged = promises.acknowledged.max(stored);
    }

    /// Records that a member acknowledges everything up to `zxid`, or the initial history of its epoch if the counter
    /// is 0.
    ///
    /// # Errors
    /// If it has promised a later epoch, or if its disk lacks what it acknowledges.
    pub fn on_acknowledged(&mut self, member: NodeId, zxid: Zxid) -> Result<(), String> {
        let epoch = epoch_of(zxid);
        let promises = self.members.entry(member).or_default();
        let durable = promises.disk.durable;
        let upto = if zxid == start_of_epoch(epoch) {
            promises.acknowledge_epoch(member, epoch)?;
            initial_end_of(&self.initial_history_ends, epoch)
        } else {
            zxid
        };

        if durable.last < upto {
            return Err(format!(
                "durability: n{member} acknowledges {upto:#x}, but its disk has {durable:x?}"
            ));
        }
        promises.acknowledged = promises.acknowledged.max(upto);
        Ok(())
    }

    /// Records that a member has an epoch's initial history, and is storing that. The leader does so first.
    pub fn on_adoption(&mut self, member: NodeId, adoption: &Adoption) {
        self.initial_history_ends.entry(adoption.epoch).or_insert(adoption.last);
        let promises = self.members.entry(member).or_default();
        if adoption.is_state_new {
            promises.generations += 1;
        }
        promises.last_at_adoption.get_or_insert(adoption.last);
        promises.is_damaged = false;
    }

    /// Records that a member logs the member list at `zxid`, while the member regards the list with the version
    /// `committed` as committed.
    ///
    /// The member must store the preceding list before the new transaction is durable. If the member does not know that
    /// the preceding list is committed, only the version `committed` is required.
    pub fn on_logs_members(&mut self, member: NodeId, zxid: Zxid, committed: Zxid, history: &History) {
        let change = history.get(zxid).and_then(|entry| entry.members.as_ref());
        let previous = change.and_then(|change| change.previous.as_ref());
        let version = previous.map_or(0, |previous| previous.zxid.min(committed));

        let promises = self.members.entry(member).or_default();
        promises.logged_members = Some(LoggedMembers { zxid, version });
    }

    /// Records that the leader has told a member to truncate everything after `last`.
    ///
    /// # Errors
    /// If that removes a transaction that the member or the leader knew to be committed when they connected.
    pub fn on_truncation(&mut self, member: NodeId, last: Zxid) -> Result<(), String> {
        let promises = self.members.entry(member).or_default();
        if last < promises.kept {
            return Err(format!(
                "promises: n{member} was told to truncate {:#x}, which was committed",
                promises.kept
            ));
        }
        promises.acknowledged = promises.acknowledged.min(last);
        promises.truncations.push(Truncation {
            epoch: promises.promised,
            last,
        });
        Ok(())
    }

    /// Records that a member has found damage at its start.
    pub fn on_damage(&mut self, member: NodeId) {
        self.members.entry(member).or_default().is_damaged = true;
    }

    /// Records that a member's disk was wiped.
    pub fn on_wiped(&mut self, member: NodeId) {
        self.members.remove(&member);
    }

    /// Records that the operator has copied a member's files.
    pub fn on_copied(&mut self, member: NodeId) {
        let promises = self.members.entry(member).or_default();
        self.copies.insert(member, promises.clone());
    }

    /// Records that the copy has replaced a member's files. The member must still keep what it had promised by then.
    pub fn on_put_back(&mut self, member: NodeId) {
        self.members.insert(member, self.copies[&member].clone());
    }

    /// Checks the state that a member has recovered at its start.
    ///
    /// # Errors
    /// If the member has lost something that it promised or acknowledged.
    pub fn on_recovered(&mut self, member: NodeId, recovered: Stored, history: &History) -> Result<(), String> {
        let promises = self.members.entry(member).or_default();
        let initial_end = initial_end_of(&self.initial_history_ends, recovered.epochs.current);
        if let Err(problem) = promises.check_recovered(recovered, initial_end, history) {
            return Err(format!("promises: n{member} restarted {problem}"));
        }

        promises.promised = recovered.epochs.accepted;
        promises.adopted = recovered.epochs.current;
        promises.generations = recovered.epochs.generation;
        promises.is_damaged = false;
        promises.logged_members = None;
        // The member votes with its whole recovered log, so that log counts as acknowledged from now on.
        promises.acknowledged = promises.acknowledged.max(recovered.last);
        Ok(())
    }
}

/// Returns the last zxid of an epoch's initial history, or 0 if no leader has adopted the epoch.
fn initial_end_of(initial_history_ends: &BTreeMap<u32, Zxid>, epoch: u32) -> Zxid {
    initial_history_ends.get(&epoch).copied().unwrap_or(0)
}

impl MemberPromises {
    /// Checks that the durable files of `member` keep its epochs, and have its member lists in order.
    fn check_durable(&mut self, member: NodeId) -> Result<(), String> {
        let disk = self.disk;
        if disk.durable.epochs.accepted < self.promised {
            return Err(format!(
                "durability: n{member} has lost its promise of epoch {}",
                self.promised
            ));
        }
        if disk.durable.epochs.current < self.adopted {
            return Err(format!(
                "durability: n{member} has lost its adoption of epoch {}",
                self.adopted
            ));
        }

        let now_durable = self.logged_members.take_if(|logged| disk.durable.last >= logged.zxid);
        if let Some(LoggedMembers { zxid, version }) = now_durable
            && disk.members_version < version
        {
            return Err(format!(
                "durability: n{member} has logged the member list {zxid:#x} before it has stored {version:#x}"
            ));
        }
        Ok(())
    }

    /// Checks and records that `member` acknowledges the initial history of `epoch`.
    fn acknowledge_epoch(&mut self, member: NodeId, epoch: u32) -> Result<(), String> {
        let durable = self.disk.durable;
        if epoch < self.promised {
            return Err(format!(
                "promises: n{member} adopts epoch {epoch} after promising epoch {}",
                self.promised
            ));
        }
        if durable.epochs.current < epoch || durable.last < self.last_at_adoption.unwrap_or(0) {
            return Err(format!(
                "durability: n{member} acknowledges epoch {epoch}, but its disk has {durable:x?}"
            ));
        }
        if self.disk.fallback.current < epoch {
            return Err(format!(
                "durability: n{member} acknowledges epoch {epoch}, which only one slot has"
            ));
        }

        self.adopted = self.adopted.max(epoch);
        Ok(())
    }

    /// Checks that a restart has lost nothing. The initial history of the recovered epoch ends at `initial_end`.
    fn check_recovered(&self, recovered: Stored, initial_end: Zxid, history: &History) -> Result<(), String> {
        let Stored { epochs, last } = recovered;
        if epochs.accepted < self.promised {
            return Err(format!(
                "with accepted epoch {}, but had promised {}",
                epochs.accepted, self.promised
            ));
        }
        if epochs.current < self.adopted {
            return Err(format!("in epoch {}, but had adopted {}", epochs.current, self.adopted));
        }

        let committed = history.last_upto(self.acknowledged);
        if last < committed {
            return Err(format!(
                "at {last:#x}, but had stored {committed:#x}, which is committed"
            ));
        }

        // The leader of a later epoch may have truncated the initial history.
        let later_truncations = self
            .truncations
            .iter()
            .filter(|truncation| truncation.epoch > epochs.current);
        let initial_end = later_truncations
            .map(|truncation| truncation.last)
            .fold(initial_end, Zxid::min);
        if last < initial_end {
            return Err(format!(
                "at {last:#x} in epoch {}, whose initial history ends at {initial_end:#x}",
                epochs.current
            ));
        }

        if epochs.generation > self.generations {
            return Err("with a leader's snapshot that it was not told to adopt".to_owned());
        }
        if last < self.disk.durable.last {
            return Err(format!("at {last:#x}, but its disk has {:#x}", self.disk.durable.last));
        }
        Ok(())
    }
}
