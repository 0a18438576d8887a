//! What a member has told others, its disk still knows after a crash. Every loss begins with a member that has forgotten,
//! long before anybody misses a transaction: so one crash at the wrong moment is enough to be found.
//!
//! Flow       what a member says on the quorum port, and what it orders of its disk -> held against what it has when it
//!            starts again.
//! Invariant  promised and taken epochs never go back. Who has taken an epoch has all that it began with, unless a leader
//!            of a later one has had that cut. What was acknowledged and is committed is there. A leader may have cut what
//!            it had not committed when the member came to it, and commit it with others meanwhile.

use std::collections::BTreeMap;

use super::Zxid;
use super::history::History;
use crate::network::NodeId;

/// What a member's disk holds when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Memory {
    /// The last epoch that it has promised to a leader.
    pub accepted: u32,
    /// The last epoch whose beginning it has taken over.
    pub current: u32,
    /// The last transaction.
    pub zxid: Zxid,
    /// How many whole states of others have taken the place of its own.
    pub states: u64,
}

/// Everybody's word.
#[derive(Debug, Default)]
pub struct Promises {
    members: BTreeMap<NodeId, Word>,
    /// The last transaction of the history that each epoch began with.
    beginnings: BTreeMap<u32, Zxid>,
}

#[derive(Debug, Default)]
struct Word {
    promised: u32,
    taken: u32,
    /// It holds everything up to here.
    acknowledged: Zxid,
    /// What of that was committed when it came to its leader: no leader may have that cut.
    kept: Zxid,
    /// Cuts, with the epochs of the leaders that wanted them.
    cuts: Vec<(u32, Zxid)>,
    /// Whole states that it was told to put in the place of its own.
    states: u64,
}

fn epoch_of(zxid: Zxid) -> u32 {
    (zxid >> 32) as u32
}

impl Promises {
    /// A member says that it will hear no leader of an older epoch.
    ///
    /// # Errors
    /// It has promised a later one.
    pub fn promises(&mut self, member: NodeId, epoch: u32, history: &History) -> Result<(), String> {
        let word = self.members.entry(member).or_default();
        if epoch < word.promised {
            return Err(format!("promises: n{member} follows into epoch {epoch} and has promised {}", word.promised));
        }
        (word.promised, word.kept) = (epoch, history.last_upto(word.acknowledged));
        Ok(())
    }

    /// A member says that its disk holds everything up to a transaction or, with counter 0, what an epoch began with.
    ///
    /// # Errors
    /// It says so to a leader whom it must not hear any more.
    pub fn acknowledges(&mut self, member: NodeId, zxid: Zxid) -> Result<(), String> {
        let epoch = epoch_of(zxid);
        let word = self.members.entry(member).or_default();
        let is_beginning = zxid as u32 == 0;
        if is_beginning && epoch < word.promised {
            return Err(format!("promises: n{member} takes epoch {epoch} and has promised {}", word.promised));
        }
        let upto = if is_beginning { self.beginnings.get(&epoch).copied().unwrap_or(0) } else { zxid };
        if is_beginning {
            word.taken = word.taken.max(epoch);
        }
        word.acknowledged = word.acknowledged.max(upto);
        Ok(())
    }

    /// A member has all that an epoch begins with, up to `zxid`, and wants that written down. The first is the leader.
    pub fn takes(&mut self, member: NodeId, epoch: u32, zxid: Zxid, is_state_new: bool) {
        self.beginnings.entry(epoch).or_insert(zxid);
        self.members.entry(member).or_default().states += u64::from(is_state_new);
    }

    /// A member is told by its leader to forget everything behind `zxid`.
    ///
    /// # Errors
    /// Some of that was committed when it came.
    pub fn cuts(&mut self, member: NodeId, zxid: Zxid) -> Result<(), String> {
        let word = self.members.entry(member).or_default();
        if zxid < word.kept {
            return Err(format!("promises: n{member} is told to forget {:#x}, which was committed", word.kept));
        }
        word.acknowledged = word.acknowledged.min(zxid);
        word.cuts.push((word.promised, zxid));
        Ok(())
    }

    /// A member's disk is another one.
    pub fn wiped(&mut self, member: NodeId) {
        self.members.remove(&member);
    }

    /// A member starts.
    ///
    /// # Errors
    /// It does not know what it has said.
    pub fn remembers(&mut self, member: NodeId, memory: Memory, history: &History) -> Result<(), String> {
        let Memory { accepted, current, zxid, states } = memory;
        let word = self.members.entry(member).or_default();
        let fail = |what: String| Err(format!("promises: n{member} starts {what}"));
        if accepted < word.promised {
            return fail(format!("with epoch {accepted} and has promised {}", word.promised));
        }
        if current < word.taken {
            return fail(format!("in epoch {current} and has taken {}", word.taken));
        }
        let committed = history.last_upto(word.acknowledged);
        if zxid < committed {
            return fail(format!("with {zxid:#x} and has acknowledged {committed:#x}, which is committed"));
        }
        let cut = word.cuts.iter().filter(|(by, _)| *by > current).map(|(_, zxid)| *zxid).min();
        let beginning = self.beginnings.get(&current).copied().unwrap_or(0).min(cut.unwrap_or(Zxid::MAX));
        if zxid < beginning {
            return fail(format!("with {zxid:#x} in epoch {current}, which began with {beginning:#x}"));
        }
        if states > word.states {
            return fail("with another's state, which it was not told to adopt".to_owned());
        }
        (word.promised, word.taken, word.states) = (accepted, current, states);
        // It votes with what it has.
        word.acknowledged = word.acknowledged.max(zxid);
        Ok(())
    }
}
