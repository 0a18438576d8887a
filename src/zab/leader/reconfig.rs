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

use ids::{Millis, Sid, Zxid};
use probe::Probe;

use super::{HandlerStage, Leader, LearnerHandler};
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::learner::is_observer;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};
use crate::quorum::QuorumVerifier;

impl Leader {
    /// Returns the voting configurations.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether the serving followers, plus this leader if it votes there, are a quorum of `config`.
    pub fn has_quorum_of(&self, config: &EnsembleConfig) -> bool {
        let follows = |sid| {
            self.handlers
                .values()
                .any(|handler| handler.sid == sid && handler.is_serving && !handler.is_observer)
        };
        // Skip a member that connected as a voter but is now an observer. If it is partitioned, it will reconnect as an
        // observer, and a change that needs its vote would wait forever.
        let is_counted = |sid| !is_observer(&self.electorate, sid) && follows(sid);
        config.verifier().is_quorum(|sid| sid == self.me || is_counted(sid))
    }

    /// Returns the configuration to send in NEWLEADER: the one in effect, or the one that takes effect with this
    /// leader's history.
    pub(super) fn new_leader_config(&self) -> &Arc<EnsembleConfig> {
        let proposed = self.electorate.proposed().filter(|_| !self.is_active());
        proposed.unwrap_or(self.electorate.committed())
    }

    /// Commits the proposals that a quorum has on disk.
    pub(super) fn commit(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        if !self.is_active() {
            return;
        }
        let follows = |handler: &&LearnerHandler| handler.has_taken && !handler.is_observer;
        let mut marks: Vec<(Zxid, Sid)> = self
            .handlers
            .values()
            .filter(follows)
            .map(|handler| (handler.acked, handler.sid))
            .collect();
        marks.push((history.durable(), self.me));
        marks.sort_unstable_by(|one, other| other.cmp(one));
        loop {
            let held = held_by_quorum(&marks, self.electorate.committed().verifier());
            let change = self
                .electorate
                .proposed()
                .filter(|config| config.version() <= held.to_u64());
            let Some(config) = change else {
                return self.advance(history, held, out);
            };
            let at = Zxid::from_u64(config.version());
            let is_held = held_by_quorum(&marks, config.verifier()) >= at;
            if at.counter() > 1 {
                self.advance(history, Zxid::from_u64(at.to_u64() - 1), out);
            }
            if !is_held {
                Probe::ReconfigWaitsForNewQuorum.reach();
                return;
            }
            self.activate_change(history, at, now, out);
        }
    }

    /// Commits and activates the configuration at `at`, and notifies all learners.
    fn activate_change(&mut self, history: &mut History, at: Zxid, now: Millis, out: &mut Outbox) {
        self.confirm_before(at, out);
        self.flush(history, out);
        let designated = self.designated(at);
        let mut missed = Vec::new();
        for (link, handler) in &mut self.handlers {
            // Ringkeeper learners keep this leader until the handover that follows, so that they keep their clients.
            let designated = if handler.is_ringkeeper { self.me } else { designated };
            if !handler.activate(*link, at, designated, history, out) {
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
            self.named = Some(designated);
            self.hand_over(true, now, out);
        }
    }

    /// Chooses the leader under the proposed configuration: this leader if possible, then a Ringkeeper member (which
    /// supports handover), then the highest priority, then the member that has acknowledged the most.
    fn designated(&self, at: Zxid) -> Sid {
        let proposed = self.electorate.proposed().expect("a configuration is proposed");
        let address = |config: &EnsembleConfig| config.member(self.me).map(|member| member.addresses.clone());
        if proposed.voters().contains(&self.me) && address(proposed) == address(self.electorate.committed()) {
            return self.me;
        }
        let can_lead = |handler: &&LearnerHandler| {
            !handler.is_observer && handler.acked >= at && proposed.verifier().weight(handler.sid) > 0
        };
        let voters = self
            .handlers
            .values()
            .filter(|handler| proposed.voters().contains(&handler.sid));
        let rank = |handler: &&LearnerHandler| (handler.is_ringkeeper, handler.priority, handler.acked, handler.sid);
        voters
            .filter(can_lead)
            .max_by_key(rank)
            .map_or(self.me, |handler| handler.sid)
    }
}

/// Returns the last zxid that a quorum has. `marks` holds each member's last durable zxid, in descending order.
fn held_by_quorum(marks: &[(Zxid, Sid)], verifier: &QuorumVerifier) -> Zxid {
    let is_held = |count: &usize| verifier.is_quorum(|sid| marks[..*count].iter().any(|mark| mark.1 == sid));
    (1..=marks.len())
        .find(is_held)
        .map_or(Zxid::ZERO, |count| marks[count - 1].0)
}

impl LearnerHandler {
    /// Sends the commit of a configuration. Returns false if the learner needs it but is too far behind to receive it
    /// now.
    fn activate(&mut self, link: LinkId, at: Zxid, designated: Sid, history: &History, out: &mut Outbox) -> bool {
        if self.stage != HandlerStage::Streaming || !self.has_sent_new_leader {
            return true; // It will receive the configuration in NEWLEADER.
        }
        let next = history.after(self.sent_commit).next();
        if self.is_reading() || self.sent_commit < history.before() || next.is_none_or(|next| next.0 != at) {
            return false;
        }
        let packet = if self.is_observer {
            let (_, entry) = next.expect("the next entry was just checked");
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
        out.push(Action::Send { link, packet });
        self.sent = self.sent.max(at);
        self.sent_commit = at;
        self.answer_syncs(link, out);
        true
    }
}
