//! Leadership handover: a leader names its successor to avoid an election. It does so when it stops, is unfit to lead,
//! runs out of zxids, or has a follower with a higher priority. `successor` has the ranking of the candidates.
//!
//! 1. `hand_over` sends PAUSE to all Ringkeeper learners.
//! 2. Each replies PAUSED after its last forwarded request.
//! 3. Once all proposals are committed and all syncs are confirmed, the leader sends HANDOVER, naming a voter that has
//!    all proposals on disk. The term ends.
//!
//! Invariant: a learner that receives HANDOVER has been sent every proposal, commit and answer of this term, so none of
//! its clients' requests is in flight. Like an election result, the name is only a suggestion: the successor still
//! needs a quorum's promises for a new epoch.
//!
//! Java members do not support handover. If the Ringkeeper members are not a quorum, the term ends and an election
//! follows.

use alloc::collections::BTreeSet;

use ids::{Millis, Sid, Zxid};
use probe::Probe;

use super::{Leader, LearnerHandler, Priority};
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// A handover in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandOver {
    /// Whether this member is stopping or lacks space, and so cannot be part of the successor's quorum.
    leaves: bool,
    /// The deadline, which bounds how long clients wait.
    until: Millis,
    /// The member that should succeed. Another is named only if this one does not catch up before the deadline.
    preferred: Option<Sid>,
}

/// Whether a learner still forwards its clients' requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestFlow {
    /// It forwards requests.
    Open,
    /// PAUSE was sent.
    Pausing,
    /// It replied PAUSED and sends no more requests.
    Paused,
}

impl Leader {
    /// Starts a handover. `leaves` is set if this member is about to stop. The term ends soon, even if the handover
    /// fails.
    pub fn hand_over(&mut self, leaves: bool, now: Millis, out: &mut Outbox) {
        if self.handing_over.is_some() {
            return;
        }
        if !self.is_active() {
            self.resigned = Some("a handover was requested before a quorum had joined");
            return;
        }

        self.handing_over = Some(HandOver {
            leaves,
            until: now.plus(self.limits.suspect_ms),
            preferred: None,
        });

        out.push(Action::Pause);
        for (link, handler) in &mut self.handlers {
            if handler.supports_handover() {
                handler.requests = RequestFlow::Pausing;
                out.push(Action::send(*link, Packet::Pause));
            }
        }
    }

    /// Starts a handover to a successor whose quorum will not include this member.
    pub(super) fn hand_over_and_leave(&mut self, now: Millis, out: &mut Outbox) {
        self.hand_over(true, now, out);
    }

    /// Starts a handover to `successor`. `own` is the priority that this member reports. If `successor` cannot lead, or
    /// if the Ringkeeper members with space are not a quorum, the term continues. Returns whether it has started.
    pub fn hand_over_to(&mut self, successor: Sid, own: Priority, now: Millis, out: &mut Outbox) -> bool {
        let can_lead = self
            .handler_of(successor)
            .is_some_and(|handler| self.can_succeed(handler));
        let has_quorum = self.is_next_quorum(own, LearnerHandler::can_follow_successor);
        if !self.is_active() || self.handing_over.is_some() || !can_lead || !has_quorum {
            return false;
        }

        let leaves = own == Priority::NO_SPACE;
        self.hand_over(leaves, now, out);
        if let Some(handover) = &mut self.handing_over {
            handover.preferred = Some(successor);
        }
        true
    }

    /// Records the result of probing the quorum port of the learner on `link`.
    pub(crate) fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.unreached_by = unreached_by;
        }
    }

    /// Returns the successor once it is known. Call this after every input.
    pub fn successor(&mut self, history: &History, now: Millis, out: &mut Outbox) -> Option<Sid> {
        let handover = self.handing_over?;
        let is_late = now >= handover.until;
        if self.committed < history.last() {
            if is_late {
                Probe::HandoverTimesOut.reach();
                self.resigned = Some("the leadership handover timed out");
            }
            return None;
        }
        // After the deadline, the handover goes ahead even if syncs are unconfirmed, as they may be on a slow link.
        // This member then repeats the syncs of its own clients under the successor.
        if !is_late && self.is_worth_waiting(handover) {
            return None;
        }

        self.flush(history, out);
        let successor = self.choose_successor(handover);
        if successor.is_none() {
            Probe::HandoverFindsNoSuccessor.reach();
            self.resigned = Some("too few Ringkeeper members are in sync for a handover");
        }
        successor
    }

    /// Returns whether a learner has yet to pause, a sync is unconfirmed, or the best successor is still behind.
    fn is_worth_waiting(&self, handover: HandOver) -> bool {
        let is_pausing = |handler: &LearnerHandler| handler.requests == RequestFlow::Pausing;
        self.handlers.values().any(is_pausing)
            || self.rounds.is_waiting()
            || self.is_best_behind(self.designated.or(handover.preferred))
    }

    /// Returns whether waiting for acknowledgements would lead to a better successor.
    fn is_best_behind(&self, preferred: Option<Sid>) -> bool {
        let candidates = self.handlers.values().filter(|handler| self.can_succeed(handler));
        let best = candidates.max_by_key(|handler| handler.rank(preferred));
        best.is_some_and(|handler| handler.acked < self.committed)
    }

    /// Chooses the best member that has everything on disk, provided that the members ready to follow it form a quorum.
    fn choose_successor(&self, handover: HandOver) -> Option<Sid> {
        let verifier = self.electorate.committed().verifier();
        let ready_voters = self.handlers.values().filter(|handler| {
            let votes = !handler.is_observer && verifier.is_voter(handler.sid);
            votes && handler.is_ready_for_handover(self.committed)
        });
        let can_lead = |handler: &&LearnerHandler| handler.acked >= self.committed && verifier.weight(handler.sid) > 0;
        let mut candidates = ready_voters.clone().filter(can_lead);

        // A reconfiguration has designated the next leader. Java members have already been sent its id and will follow
        // it, so no other member may be named.
        if let Some(designated) = self.designated {
            let is_candidate = candidates.any(|handler| handler.sid == designated);
            return is_candidate.then_some(designated);
        }

        let mut voters: BTreeSet<Sid> = ready_voters.map(|handler| handler.sid).collect();
        if !handover.leaves {
            voters.insert(self.me);
        }
        if !verifier.contains_quorum(voters) {
            return None;
        }

        let best = candidates.max_by_key(|handler| handler.rank(handover.preferred))?;
        Some(best.sid)
    }

    /// Ends the term. Closes all learner links, and sends HANDOVER to the learners that are ready for it.
    pub(crate) fn close_learners(&self, successor: Option<Sid>, out: &mut Outbox) {
        self.origins.close_excluded(out);

        for (link, handler) in self.handlers() {
            let reason = if let Some(successor) = successor
                && handler.is_ready_for_handover(self.committed)
            {
                out.push(Action::send(link, Packet::HandOver { successor }));
                CloseReason::HandedOver
            } else if self.designated.is_some() {
                // Close gracefully, so that Java members receive the reconfiguration's commit.
                CloseReason::HandedOver
            } else {
                CloseReason::TermEnded
            };
            out.push(Action::close(link, reason));
        }
    }
}

impl LearnerHandler {
    /// Returns whether the learner can take part in a handover.
    pub(super) fn supports_handover(&self) -> bool {
        self.is_serving && self.is_ringkeeper
    }

    /// Returns whether the learner has paused, and was sent all answers, and all proposals and commits up to `last`.
    fn is_ready_for_handover(&self, last: Zxid) -> bool {
        let was_sent_all = self.sent >= last && self.sent_commit >= last;
        self.requests == RequestFlow::Paused && was_sent_all && !self.holds_syncs()
    }
}
