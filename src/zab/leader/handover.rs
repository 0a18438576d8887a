//! Leadership handover: a leader names its successor to avoid an election. It does so when it stops, is drained, runs
//! out of zxids, or has a follower with a higher priority.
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
use core::cmp::Reverse;

use ids::{Millis, Sid, Zxid};
use probe::Probe;

use super::{Leader, LearnerHandler};
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// A handover in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandOver {
    /// Whether this member is stopping, and so cannot be part of the successor's quorum.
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

    /// Starts a handover to the first of the `candidates` with the highest priority that can lead. If none can, or if
    /// the Ringkeeper members are not a quorum, the term continues. Returns whether the handover has started.
    pub fn hand_over_to(&mut self, candidates: &[Sid], now: Millis, out: &mut Outbox) -> bool {
        if !self.is_active() || self.handing_over.is_some() || !self.has_handover_quorum() {
            return false;
        }
        let Some(preferred) = self.best_candidate(candidates) else {
            return false;
        };

        let leaves = false;
        self.hand_over(leaves, now, out);
        if let Some(handover) = &mut self.handing_over {
            handover.preferred = Some(preferred);
        }
        true
    }

    /// Returns whether this member and the followers that support a handover are a quorum.
    fn has_handover_quorum(&self) -> bool {
        let can_follow = |sid: Sid| {
            self.handler_of(sid)
                .is_some_and(|handler| handler.supports_handover() && !handler.is_observer)
        };
        let verifier = self.electorate.committed().verifier();
        verifier.is_quorum(|sid| sid == self.me || can_follow(sid))
    }

    /// Returns the first of the `candidates` with the highest priority that can take over.
    fn best_candidate(&self, candidates: &[Sid]) -> Option<Sid> {
        // Of equal elements, `min_by_key` returns the first, whereas `max_by_key` would return the last.
        let best = candidates
            .iter()
            .filter_map(|sid| self.handler_of(*sid))
            .filter(|handler| self.can_succeed(handler))
            .min_by_key(|handler| Reverse(handler.priority))?;
        Some(best.sid)
    }

    /// Records the result of probing the quorum port of the learner on `link`.
    pub(crate) fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.unreached_by = unreached_by;
        }
    }

    /// Returns whether a learner can take over through a handover: it must be a voter with weight that supports
    /// handovers, and no voter may have failed to reach its quorum port.
    pub(super) fn can_succeed(&self, handler: &LearnerHandler) -> bool {
        let verifier = self.electorate.committed().verifier();
        let votes = !handler.is_observer && verifier.is_voter(handler.sid) && verifier.weight(handler.sid) > 0;
        votes && handler.supports_handover() && handler.unreached_by.is_none()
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
        let best = candidates.max_by_key(|handler| {
            let is_preferred = Some(handler.sid) == preferred;
            (is_preferred, handler.priority, handler.acked)
        });
        best.is_some_and(|handler| handler.acked < self.committed)
    }

    /// Chooses a member that has everything on disk, provided that the members ready to follow it form a quorum. Those
    /// that all voters reach come first, then the preferred one, then the highest priority, and then the highest sid.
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

        let best = candidates.max_by_key(|handler| {
            let is_reached = handler.unreached_by.is_none();
            let is_preferred = Some(handler.sid) == handover.preferred;
            (is_reached, is_preferred, handler.priority, handler.sid)
        })?;
        Some(best.sid)
    }

    /// Ends the term. Closes all learner links, and sends HANDOVER to the learners that are ready for it.
    pub fn close_learners(&self, successor: Option<Sid>, out: &mut Outbox) {
        for link in self.excluded.values() {
            out.push(Action::close(*link, CloseReason::TermEnded));
        }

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
    fn supports_handover(&self) -> bool {
        self.is_serving && self.is_ringkeeper
    }

    /// Returns whether the learner has paused, and was sent all answers, and all proposals and commits up to `last`.
    fn is_ready_for_handover(&self, last: Zxid) -> bool {
        let was_sent_all = self.sent >= last && self.sent_commit >= last;
        self.requests == RequestFlow::Paused && was_sent_all && !self.holds_syncs()
    }
}
