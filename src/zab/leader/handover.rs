//! Leadership handover: a leader names its successor to avoid an election. It does so when it stops, is drained, runs out
//! of zxids, or has a follower with a higher priority.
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
        for (link, handler) in self.handlers.iter_mut().filter(|(_, handler)| handler.is_serving) {
            if handler.is_ringkeeper {
                handler.requests = RequestFlow::Pausing;
                out.push(Action::Send {
                    link: *link,
                    packet: Packet::Pause,
                });
            }
        }
    }

    /// Starts a handover to the first of the `candidates` with the highest priority that can lead. If none can, or if the
    /// Ringkeeper members are not a quorum, the term continues. Returns whether the handover has started.
    pub fn hand_over_to(&mut self, candidates: &[Sid], now: Millis, out: &mut Outbox) -> bool {
        let verifier = self.electorate.committed().verifier();
        let can_follow = |sid: Sid| {
            let is_able =
                |handler: &LearnerHandler| handler.is_serving && handler.is_ringkeeper && !handler.is_observer;
            verifier.is_voter(sid)
                && self
                    .handlers
                    .values()
                    .any(|handler| handler.sid == sid && is_able(handler))
        };
        let able = |sid: &Sid| {
            self.handlers
                .values()
                .find(|handler| handler.sid == *sid && self.can_succeed(handler))
        };
        let best = candidates
            .iter()
            .filter_map(able)
            .min_by_key(|handler| Reverse(handler.priority));
        let preferred = best.map(|handler| handler.sid);
        let has_quorum = verifier.is_quorum(|sid| sid == self.me || can_follow(sid));
        let starts = preferred.is_some() && has_quorum && self.is_active() && self.handing_over.is_none();
        if starts {
            self.hand_over(false, now, out);
            self.handing_over = self.handing_over.map(|started| HandOver { preferred, ..started });
        }
        starts
    }

    /// Records the result of probing the quorum port of the learner on `link`.
    pub(crate) fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.unreached_by = unreached_by;
        }
    }

    /// Returns whether a learner can take over through a handover, and keep all voters of this leader.
    pub(super) fn can_succeed(&self, handler: &LearnerHandler) -> bool {
        let verifier = self.electorate.committed().verifier();
        let votes = !handler.is_observer && verifier.is_voter(handler.sid) && verifier.weight(handler.sid) > 0;
        votes && handler.is_serving && handler.is_ringkeeper && handler.unreached_by.is_none()
    }

    /// Returns the successor once it is known. Call this after every input.
    pub fn successor(&mut self, history: &History, now: Millis, out: &mut Outbox) -> Option<Sid> {
        let HandOver {
            leaves,
            until,
            preferred,
        } = self.handing_over?;
        let is_late = now >= until;
        let is_paused = self
            .handlers
            .values()
            .all(|handler| handler.requests != RequestFlow::Pausing);
        // On a slow link, syncs may not be confirmed in time. This member then repeats its own under the successor.
        let is_quiet = is_paused && !self.rounds.is_waiting();
        let awaits_preferred = self.is_best_behind(self.named.or(preferred));
        if self.committed < history.last() || !(is_quiet && !awaits_preferred || is_late) {
            if is_late {
                Probe::HandoverTimesOut.reach();
                self.resigned = Some("the leadership handover timed out");
            }
            return None;
        }
        self.flush(history, out);
        let successor = self.choose_successor(leaves, preferred);
        if successor.is_none() {
            Probe::HandoverFindsNoSuccessor.reach();
            self.resigned = Some("too few Ringkeeper members are in sync for a handover");
        }
        successor
    }

    /// Returns whether waiting for acknowledgements would lead to a better successor.
    fn is_best_behind(&self, preferred: Option<Sid>) -> bool {
        let able = self.handlers.values().filter(|handler| self.can_succeed(handler));
        let best = able.max_by_key(|handler| (Some(handler.sid) == preferred, handler.priority, handler.acked));
        best.is_some_and(|handler| handler.acked < self.committed)
    }

    /// Chooses a member that has everything on disk, provided that the members ready to follow it form a quorum. Those
    /// that all voters reach come first, then the preferred one, then the highest priority, and then the highest sid.
    fn choose_successor(&self, leaves: bool, preferred: Option<Sid>) -> Option<Sid> {
        let verifier = self.electorate.committed().verifier();
        let votes = |handler: &&LearnerHandler| !handler.is_observer && verifier.is_voter(handler.sid);
        let ready = || {
            self.handlers
                .values()
                .filter(|handler| handler.is_ready_for_handover(self.committed))
                .filter(votes)
        };
        let mut voters: BTreeSet<Sid> = ready().map(|handler| handler.sid).collect();
        if !leaves {
            voters.insert(self.me);
        }
        let leads = |handler: &&LearnerHandler| handler.acked >= self.committed && verifier.weight(handler.sid) > 0;
        let able = || ready().filter(leads);
        // Java members were already sent the designated leader, and follow it.
        if let Some(named) = self.named {
            return able().any(|handler| handler.sid == named).then_some(named);
        }
        let best = able().max_by_key(|handler| {
            let is_reached = handler.unreached_by.is_none();
            (
                is_reached,
                Some(handler.sid) == preferred,
                handler.priority,
                handler.sid,
            )
        });
        best.map(|handler| handler.sid)
            .filter(|_| verifier.contains_quorum(voters))
    }

    /// Ends the term. Closes all learner links, and sends HANDOVER to the learners that are ready for it.
    pub fn close_learners(&self, successor: Option<Sid>, out: &mut Outbox) {
        out.extend(self.excluded.values().map(|link| Action::Close {
            link: *link,
            reason: CloseReason::TermEnded,
        }));
        for (link, handler) in &self.handlers {
            // Close gracefully, so that Java members receive the reconfiguration's commit.
            let mut reason = if self.named.is_some() {
                CloseReason::HandedOver
            } else {
                CloseReason::TermEnded
            };
            if let Some(successor) = successor.filter(|_| handler.is_ready_for_handover(self.committed)) {
                out.push(Action::Send {
                    link: *link,
                    packet: Packet::HandOver { successor },
                });
                reason = CloseReason::HandedOver;
            }
            out.push(Action::Close { link: *link, reason });
        }
    }
}

impl LearnerHandler {
    /// Returns whether the learner has paused, and was sent all answers, and all proposals and commits up to `last`.
    fn is_ready_for_handover(&self, last: Zxid) -> bool {
        self.requests == RequestFlow::Paused && self.sent.min(self.sent_commit) >= last && !self.holds_syncs()
    }
}
