//! Extends a learner's history with the leader's proposals, and commits them.
//!
//! A follower may commit early: it commits what is on its leader's disk and on its own, without a COMMIT. The leader
//! sends DURABLE only if the two members are a quorum, so the follower counts no votes itself. `leader/early_commit.rs`
//! has the conditions, and the argument for their safety.
//!
//! Invariant: a DURABLE is valid only on its own link, and only after UPTODATE. A follower that finds its data damaged
//! ends its term, and so forgets it.
//!
//! Invariant: a configuration takes effect only when the leader reports that its entry is committed, or that a quorum
//! has adopted the history containing it. Being in the local log is not enough.

use bytes::Bytes;
use ids::{Sid, Zxid};
use probe::Probe;

use super::{Learner, RECONFIG_CHANGED_LEADER, RECONFIG_CHANGED_ROLE};
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::Packet;
use crate::outbox::{Action, CloseReason, Outbox};

impl Learner {
    /// Handles a packet that extends or commits the history. Any other packet is out of turn.
    ///
    /// Observers accept PROPOSAL and COMMIT too: a Java leader synchronises them with those before it uses INFORM.
    pub(super) fn on_history_packet(&mut self, history: &mut History, packet: Packet, out: &mut Outbox) {
        match packet {
            Packet::Proposal { zxid, entry } => {
                // The result is ignored: unlike INFORM, a PROPOSAL has no commit that depends on it.
                self.on_proposal(history, zxid, entry, out);
            }
            Packet::Commit { zxid } => self.on_commit(history, zxid, out),
            Packet::Inform { zxid, entry } => {
                let is_logged = self.on_proposal(history, zxid, entry, out);
                if is_logged {
                    self.on_commit(history, zxid, out);
                }
            }
            // An observer activates a configuration only with INFORMANDACTIVATE.
            Packet::CommitAndActivate { .. } if self.is_observer => {}
            Packet::CommitAndActivate { zxid, designated } => self.on_activated(history, zxid, designated, out),
            Packet::InformAndActivate {
                zxid,
                designated,
                entry,
            } => {
                let is_logged = self.on_proposal(history, zxid, entry, out);
                if is_logged {
                    self.on_activated(history, zxid, designated, out);
                }
            }
            packet => self.reject(&packet, out),
        }
    }

    /// Appends a proposal, or ends the term if it would leave a gap. Returns whether the proposal is now in the log.
    fn on_proposal(&mut self, history: &mut History, zxid: Zxid, entry: Bytes, out: &mut Outbox) -> bool {
        let last = history.last();
        if zxid <= last {
            return true; // The preceding snapshot already contained it.
        }

        let begins_epoch = zxid.epoch() > last.epoch() && zxid.counter() == self.first_counter + 1;
        let follows = last.next() == Some(zxid) || begins_epoch;
        if !follows && !self.awaits_first_proposal {
            let reason = CloseReason::Gap {
                after: last,
                found: zxid,
            };
            self.abort(reason, "the leader's proposals have a gap", out);
            return false;
        }

        self.awaits_first_proposal = false;
        self.electorate.on_logged(&entry);
        history.append(zxid, entry.clone());
        out.push(Action::Append { zxid, entry });
        true
    }

    fn on_commit(&mut self, history: &mut History, zxid: Zxid, out: &mut Outbox) {
        let is_logged = self.check_logged(history, zxid, out);
        if is_logged && zxid > history.committed() {
            history.commit(zxid);
            out.push(Action::Deliver { upto: zxid });
        }
    }

    /// Returns whether a `zxid` that the leader refers to is in the log, and ends the term if it is not.
    fn check_logged(&mut self, history: &History, zxid: Zxid, out: &mut Outbox) -> bool {
        if zxid > history.last() {
            let reason = CloseReason::UnknownCommit { zxid };
            self.abort(reason, "the leader committed an unknown zxid", out);
            return false;
        }
        true
    }
}

/// Early commit.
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

/// Reconfiguration, including a change of leader.
impl Learner {
    /// Handles the activation of the configuration at `zxid`, under which `designated` leads.
    fn on_activated(&mut self, history: &mut History, zxid: Zxid, designated: Sid, out: &mut Outbox) {
        self.on_commit(history, zxid, out);
        if self.failure.is_some() {
            return;
        }
        let is_activated = self.electorate.activate(zxid);
        if !is_activated {
            return;
        }

        if designated != self.leader {
            let exit = self.fail(RECONFIG_CHANGED_LEADER);
            exit.successor = Some(designated);
        } else {
            self.leave_if_role_changed();
        }
    }

    /// Ends the term if this member has become a voter or an observer. The leader learns the role only from a hello.
    pub(super) fn leave_if_role_changed(&mut self) {
        if is_observer(&self.electorate, self.me) != self.is_observer {
            Probe::ReconfigChangesLearnerRole.reach();
            self.fail(RECONFIG_CHANGED_ROLE);
        }
    }
}

/// Returns whether `me` is an observer. A server that is not a member acts as a follower, but its vote is not counted.
pub fn is_observer(electorate: &Electorate, me: Sid) -> bool {
    electorate
        .committed()
        .member(me)
        .is_some_and(|member| member.is_observer)
}
