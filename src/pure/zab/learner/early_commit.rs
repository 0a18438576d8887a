//! A follower's part of early commit: it commits what is on its leader's disk and on its own, without a COMMIT.
//!
//! The leader sends DURABLE only if the two members are a quorum, so the follower counts no votes itself.
//! `leader/early_commit.rs` has the conditions, and the argument for their safety.
//!
//! Invariant: a DURABLE is valid only on its own link, and only after UPTODATE. A follower that finds its data damaged
//! ends its term, and so forgets it.

use ids::Zxid;
use probe::Probe;

use super::Learner;
use crate::history::History;
use crate::outbox::{Action, Outbox};

impl Learner {
    /// Handles DURABLE: the proposals up to `zxid` are on the leader's disk.
    pub(super) fn on_leader_durable(&mut self, history: &mut History, zxid: Zxid, out: &mut Outbox) {
        let is_logged = self.check_logged(history, zxid, out);
        if is_logged {
            self.leader_durable = zxid;
            self.commit_early(history, out);
        }
    }

    /// Handles SYNCAFTER: the oldest forwarded sync waits only for the proposals up to `zxid`.
    pub(super) fn on_sync_after(&mut self, history: &History, zxid: Zxid, out: &mut Outbox) {
        let is_logged = self.check_logged(history, zxid, out);
        if is_logged {
            Probe::SyncWaitsAtFollower.reach_if(zxid > history.committed());
            out.push(Action::CompleteSync { upto: zxid });
        }
    }

    /// Commits the proposals that are on both disks.
    pub(super) fn commit_early(&mut self, history: &mut History, out: &mut Outbox) {
        let on_both_disks = self.leader_durable.min(history.durable());
        if on_both_disks > history.committed() {
            Probe::FollowerCommitsEarly.reach();
            self.on_commit(history, on_both_disks, out);
        }
    }
}
