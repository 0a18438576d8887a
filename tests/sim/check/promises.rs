//! Checks that a member's promises and acknowledgements survive its crashes.
//!
//! Data loss always starts with a member forgetting something, long before a client could miss a transaction. Checking
//! this directly finds a bug with a single badly timed crash. The messages that a member sends on the quorum port and
//! its requests to the disk are compared with what it recovers at its next start.
//!
//! Invariants:
//!
//! - The promised epoch and the adopted epoch never decrease.
//! - A member that has adopted an epoch has that epoch's initial history, unless the leader of a later epoch truncated
//!   it.
//! - A member keeps every transaction that it acknowledged and that is committed. A leader may truncate one that was
//!   uncommitted when the member connected, even if it commits it with other members in the meantime.

use std::collections::BTreeMap;

use super::Zxid;
use super::history::History;
use crate::network::NodeId;

/// The state that a member recovers from disk at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DurableState {
    /// The last epoch that the member promised to a leader.
    pub accepted: u32,
    /// The last epoch whose initial history the member adopted.
    pub current: u32,
    /// The last transaction.
    pub zxid: Zxid,
    /// The number of times that the member's state was replaced by a leader's snapshot.
    pub states: u64,
}

/// The promises of all members.
#[derive(Debug, Default)]
pub struct Promises {
    members: BTreeMap<NodeId, MemberPromises>,
    /// The last zxid of each epoch's initial history.
    beginnings: BTreeMap<u32, Zxid>,
}

#[derive(Debug, Default)]
struct MemberPromises {
    promised: u32,
    taken: u32,
    /// The member has acknowledged everything up to this zxid.
    acknowledged: Zxid,
    /// The part of that which was committed when the member connected to its leader. It must never be truncated.
    kept: Zxid,
    /// The truncation points, each with the epoch of the leader that requested it.
    cuts: Vec<(u32, Zxid)>,
    /// The number of snapshots that the member was told to adopt.
    states: u64,
}

fn epoch_of(zxid: Zxid) -> u32 {
    (zxid >> 32) as u32
}

impl Promises {
    /// Records that a member promised to reject leaders of older epochs.
    ///
    /// # Errors
    /// If it has already promised a later epoch.
    pub fn promises(&mut self, member: NodeId, epoch: u32, history: &History) -> Result<(), String> {
        let word = self.members.entry(member).or_default();
        if epoch < word.promised {
            return Err(format!("promises: n{member} accepted epoch {epoch} after promising epoch {}", word.promised));
        }
        (word.promised, word.kept) = (epoch, history.last_upto(word.acknowledged));
        Ok(())
    }

    /// Records that a member acknowledged everything up to `zxid`. A zxid with counter 0 acknowledges the epoch's
    /// initial history.
    ///
    /// # Errors
    /// If it acknowledges an epoch older than the one it has promised.
    pub fn acknowledges(&mut self, member: NodeId, zxid: Zxid) -> Result<(), String> {
        let epoch = epoch_of(zxid);
        let word = self.members.entry(member).or_default();
        let is_beginning = zxid as u32 == 0;
        if is_beginning && epoch < word.promised {
            return Err(format!("promises: n{member} adopted epoch {epoch} after promising epoch {}", word.promised));
        }
        let upto = if is_beginning { self.beginnings.get(&epoch).copied().unwrap_or(0) } else { zxid };
        if is_beginning {
            word.taken = word.taken.max(epoch);
        }
        word.acknowledged = word.acknowledged.max(upto);
        Ok(())
    }

    /// Records that a member has an epoch's initial history, up to `zxid`, and is persisting that. The leader does so
    /// first.
    pub fn adopts_epoch(&mut self, member: NodeId, epoch: u32, zxid: Zxid, is_state_new: bool) {
        self.beginnings.entry(epoch).or_insert(zxid);
        self.members.entry(member).or_default().states += u64::from(is_state_new);
    }

    /// Records that the leader told a member to truncate everything after `zxid`.
    ///
    /// # Errors
    /// If that removes a transaction that was committed when the member connected.
    pub fn truncates(&mut self, member: NodeId, zxid: Zxid) -> Result<(), String> {
        let word = self.members.entry(member).or_default();
        if zxid < word.kept {
            return Err(format!("promises: n{member} was told to truncate {:#x}, which was committed", word.kept));
        }
        word.acknowledged = word.acknowledged.min(zxid);
        word.cuts.push((word.promised, zxid));
        Ok(())
    }

    /// Records that a member's disk was wiped.
    pub fn wiped(&mut self, member: NodeId) {
        self.members.remove(&member);
    }

    /// Records that a member knows that it has lost its history. Its promises of epochs still hold.
    pub fn found_damage(&mut self, member: NodeId) {
        let word = self.members.entry(member).or_default();
        *word = MemberPromises { promised: word.promised, states: word.states, ..MemberPromises::default() };
    }

    /// Checks the state that a member recovered at startup.
    ///
    /// # Errors
    /// If the member has lost something that it promised or acknowledged.
    pub fn recovered(&mut self, member: NodeId, memory: DurableState, history: &History) -> Result<(), String> {
        let DurableState { accepted, current, zxid, states } = memory;
        let word = self.members.entry(member).or_default();
        let fail = |what: String| Err(format!("promises: n{member} restarted {what}"));
        if accepted < word.promised {
            return fail(format!("with accepted epoch {accepted}, but had promised {}", word.promised));
        }
        if current < word.taken {
            return fail(format!("in epoch {current}, but had adopted {}", word.taken));
        }
        let committed = history.last_upto(word.acknowledged);
        if zxid < committed {
            return fail(format!("at {zxid:#x}, but had acknowledged {committed:#x}, which is committed"));
        }
        let cut = word.cuts.iter().filter(|(by, _)| *by > current).map(|(_, zxid)| *zxid).min();
        let beginning = self.beginnings.get(&current).copied().unwrap_or(0).min(cut.unwrap_or(Zxid::MAX));
        if zxid < beginning {
            return fail(format!("at {zxid:#x} in epoch {current}, whose initial history ends at {beginning:#x}"));
        }
        if states > word.states {
            return fail("with a leader's snapshot that it was not told to adopt".to_owned());
        }
        (word.promised, word.taken, word.states) = (accepted, current, states);
        // The member votes with everything that it recovered, so it must keep that too.
        word.acknowledged = word.acknowledged.max(zxid);
        Ok(())
    }
}
