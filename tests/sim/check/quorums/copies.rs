//! Follows a member whose files an older copy has replaced. Like a wiped member, it has forgotten promises and
//! acknowledgements. Its promise counts again once it has synchronized with a leader, or all voters have been present.
//!
//! A voter has been present if its server has run at any time since the replacement. The member cannot have heard it
//! otherwise.

use super::{MemberDisk, Quorums};
use crate::network::{NodeId, NodeSet, only};

impl Quorums {
    /// Records that the operator has copied a member's files.
    pub fn on_copied(&mut self, member: NodeId) {
        let member_disk = &mut self.members[member];
        member_disk.copy = member_disk.stored;
    }

    /// Records that the copy has replaced a member's files, while the servers of `down` did not run.
    pub fn on_put_back(&mut self, member: NodeId, down: NodeSet) {
        let member_disk = &mut self.members[member];
        if member_disk.stored == member_disk.copy {
            return;
        }
        member_disk.record_loss();
        member_disk.stored = member_disk.copy;
        member_disk.awaited = down & self.initial_list.voters;
    }

    /// Records that a member has started, and can be heard.
    pub(super) fn on_present(&mut self, member: NodeId) {
        for member_disk in &mut self.members {
            member_disk.awaited &= !only(member);
        }
    }

    /// Records that a member has acknowledged the history of a leader, which may be in the epoch of its copy.
    pub fn on_synchronized(&mut self, member: NodeId) {
        self.members[member].awaited = 0;
    }
}

impl MemberDisk {
    /// Returns whether a leader may count the member's promise.
    pub(super) fn is_intact(&self) -> bool {
        !self.has_lost_data && self.awaited == 0
    }

    /// Lets what the disk has now count towards quorums after it is gone, unless a greater loss still counts.
    pub(super) fn record_loss(&mut self) {
        if !self.counts_loss || self.stored.last >= self.lost.last {
            self.lost = self.stored;
        }
        self.counts_loss = true;
    }
}
