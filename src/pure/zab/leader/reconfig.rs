//! Commits proposals, including the joint quorum needed during a reconfiguration.
//!
//! A configuration entry is committed once a quorum of the old members and a quorum of the new members have it, and all
//! earlier entries are committed. The leader then sends COMMITANDACTIVATE or INFORMANDACTIVATE. Later entries need only
//! a quorum of the new members.
//!
//! Invariant: no later entry is committed before the configuration entry. A learner that was already sent NEWLEADER
//! receives the change in commit order, or is disconnected and learns it from the next NEWLEADER.
//!
//! `change` computes the new configuration. A leader that is no longer a voter hands over (`handover`).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use ids::{Millis, Sid, Zxid};
use probe::Probe;

use super::successor::best;
use super::{HandlerStage, Leader, LearnerHandler};
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::learner::is_observer;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};
use crate::quorum::QuorumVerifier;

/// The last proposal that a member has on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DurableMark {
    zxid: Zxid,
    sid: Sid,
}

impl Leader {
    /// Returns the voting configurations.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether the serving followers, plus this leader if it votes there, are a quorum of `config`.
    pub fn has_quorum_of(&self, config: &EnsembleConfig) -> bool {
        let follows = |sid| {
            self.handler_of(sid)
                .is_some_and(|handler| handler.is_serving && !handler.is_observer)
        };
        // Skip a member that connected as a voter but has since become an observer. It may be partitioned, and will
        // then reconnect as an observer, so a change that needs its vote would wait forever.
        let is_counted = |sid| !is_observer(&self.electorate, sid) && follows(sid);
        config.verifier().is_quorum(|sid| sid == self.me || is_counted(sid))
    }

    /// Returns the configuration to send in NEWLEADER: the one in effect, or the one that takes effect with this
    /// leader's history.
    pub(super) fn new_leader_config(&self) -> &Arc<EnsembleConfig> {
        match self.electorate.proposed() {
            Some(proposed) if !self.is_active() => proposed,
            _ => self.electorate.committed(),
        }
    }

    /// Commits the proposals that a quorum has on disk.
    pub(super) fn commit(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        if !self.is_active() {
            return;
        }

        let marks = self.durable_marks(history);
        loop {
            let held = held_by_quorum(&marks, self.electorate.committed().verifier());
            let proposed = match self.electorate.proposed() {
                Some(proposed) if proposed.version() <= held.to_u64() => proposed,
                _ => return self.advance_commit(history, held, out),
            };

            // A quorum of the old members has the reconfig. That commits the entries before it, but the reconfig itself
            // also needs a quorum of the new members.
            let change = Zxid::from_u64(proposed.version());
            let has_new_quorum = held_by_quorum(&marks, proposed.verifier()) >= change;
            if change.counter() > 1 {
                let before_change = Zxid::from_u64(change.to_u64() - 1);
                self.advance_commit(history, before_change, out);
            }
            if !has_new_quorum {
                Probe::ReconfigWaitsForNewQuorum.reach();
                return;
            }
            self.activate_change(history, change, now, out);
        }
    }

    /// Returns the marks of this leader and of the followers that have acknowledged NEWLEADER, in descending order.
    fn durable_marks(&self, history: &History) -> Vec<DurableMark> {
        let mut marks: Vec<DurableMark> = self
            .handlers
            .values()
            .filter(|handler| handler.has_acked_new_leader && !handler.is_observer)
            .map(|handler| DurableMark {
                zxid: handler.acked,
                sid: handler.sid,
            })
            .collect();
        marks.push(DurableMark {
            zxid: history.durable(),
            sid: self.me,
        });
        marks.sort_unstable_by_key(|mark| Reverse(*mark));
        marks
    }

    /// Commits and activates the configuration at `at`, and notifies all learners.
    fn activate_change(&mut self, history: &mut History, at: Zxid, now: Millis, out: &mut Outbox) {
        self.confirm_before(at, out);
        self.flush(history, out);

        let designated = self.designate(at);
        let mut missed = Vec::new();
        for (link, handler) in &mut self.handlers {
            // Ringkeeper learners are told that this leader stays, even if another one is designated. They change
            // leaders in the handover that follows, which lets them keep their client connections.
            let designated = if handler.is_ringkeeper { self.me } else { designated };
            let is_informed = handler.send_activation(*link, at, designated, history, out);
            if !is_informed {
                missed.push(*link);
            }
        }
        for link in missed {
            Probe::LearnerMissesReconfig.reach();
            self.close(link, CloseReason::MissedChange, out);
        }

        self.electorate.activate(at);
        self.committed = at;
        history.commit(at);
        out.push(Action::Deliver { upto: at });
        // From now on, answers from a quorum of the new members are enough.
        self.confirm_answered(out);

        if designated != self.me {
            Probe::ReconfigReplacesLeader.reach();
            self.designated = Some(designated);
            self.hand_over_and_leave(now, out);
        }
    }

    /// Chooses the leader under the proposed configuration: this leader if possible, or else the best of the voters
    /// that have acknowledged the change.
    fn designate(&self, at: Zxid) -> Sid {
        let proposed = self.electorate.proposed().expect("a configuration is proposed");
        let own_addresses = |config: &EnsembleConfig| config.member(self.me).map(|member| member.addresses.clone());
        let stays_voter = proposed.voters().contains(&self.me);
        if stays_voter && own_addresses(proposed) == own_addresses(self.electorate.committed()) {
            return self.me;
        }

        let can_lead = |handler: &&LearnerHandler| {
            let votes = !handler.is_observer && proposed.voters().contains(&handler.sid);
            votes && handler.acked >= at && proposed.verifier().weight(handler.sid) > 0
        };
        best(self.handlers.values().filter(can_lead)).map_or(self.me, |handler| handler.sid)
    }
}

/// Returns the last zxid that a quorum has. `marks` is in descending order, so a mark's zxid is held by its own member
/// and by the members of all earlier marks.
fn held_by_quorum(marks: &[DurableMark], verifier: &QuorumVerifier) -> Zxid {
    for (index, mark) in marks.iter().enumerate() {
        let holders = &marks[..=index];
        let is_holder = |sid| holders.iter().any(|holder| holder.sid == sid);
        if verifier.is_quorum(is_holder) {
            return mark.zxid;
        }
    }
    Zxid::ZERO
}

impl LearnerHandler {
    /// Sends the commit of the configuration at `at`. Returns false if the learner needs it but is too far behind to
    /// receive it now.
    fn send_activation(
        &mut self,
        link: LinkId,
        at: Zxid,
        designated: Sid,
        history: &History,
        out: &mut Outbox,
    ) -> bool {
        if self.stage != HandlerStage::Streaming || !self.has_sent_new_leader {
            return true; // It will receive the configuration in NEWLEADER.
        }
        if self.is_reading() || self.sent_commit < history.before() {
            return false;
        }
        // The configuration must be the next entry to commit for this learner.
        let entry = match history.after(self.sent_commit).next() {
            Some((next, entry)) if *next == at => entry,
            _ => return false,
        };

        let packet = if self.is_observer {
            Packet::InformAndActivate {
                zxid: at,
                designated,
                entry: entry.clone(),
            }
        } else if self.sent >= at {
            Packet::CommitAndActivate { zxid: at, designated }
        } else {
            return false;
        };

        out.push(Action::send(link, packet));
        self.sent = self.sent.max(at);
        self.sent_commit = at;
        self.answer_syncs(link, out);
        true
    }
}
