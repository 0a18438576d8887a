//! Leadership handover: a leader names its successor to avoid an election. It does so when it stops, is unfit to lead,
//! runs out of zxids, or has a follower with a higher priority. `successor` has the ranking of the candidates.
//!
//! 1. The leader sends PAUSE to all Ringkeeper learners.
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

use super::handler::LearnerHandler;
use super::learners::Learners;
use super::stage::RequestFlow;
use super::successor::Successors;
use super::term::Term;
use crate::message::Packet;
use crate::outbox::{Action, CloseReason, Outbox};

/// A handover in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandOver {
    /// Whether this member is stopping or lacks space, and so cannot be part of the successor's quorum.
    leaves: bool,
    /// The deadline, which bounds how long clients wait.
    until: Millis,
    /// The member that should succeed. Another is named only if this one does not catch up before the deadline.
    pub(super) preferred: Option<Sid>,
    /// The member that must succeed, because a reconfiguration has designated it.
    pub(super) designated: Option<Sid>,
}

impl HandOver {
    /// Pauses the requests of the leader and of its learners.
    pub(super) fn begin(leaves: bool, term: &Term, learners: &mut Learners, now: Millis, out: &mut Outbox) -> HandOver {
        out.push(Action::Pause);
        for handler in learners.iter_mut().filter(|handler| handler.supports_handover()) {
            handler.set_requests(RequestFlow::Pausing);
            out.push(Action::send(handler.link, Packet::Pause));
        }

        HandOver {
            leaves,
            until: now.plus(term.limits.suspect_ms),
            preferred: None,
            designated: None,
        }
    }

    /// Returns whether the deadline has passed.
    pub(super) fn is_late(&self, now: Millis) -> bool {
        now >= self.until
    }

    /// Returns whether a learner has yet to pause, or the best successor has yet to acknowledge `committed`.
    pub(super) fn awaits_learners(&self, term: &Term, learners: &Learners, committed: Zxid) -> bool {
        let is_pausing = |handler: &LearnerHandler| handler.requests() == Some(RequestFlow::Pausing);
        let successors = Successors::new(term, learners);
        let preferred = self.designated.or(self.preferred);
        let best = successors.candidates().max_by_key(|handler| handler.rank(preferred));
        learners.iter().any(is_pausing) || best.is_some_and(|handler| handler.feed.acked() < committed)
    }

    /// Chooses the best member that has everything on disk, provided that the members ready to follow it form a quorum.
    pub(super) fn choose_successor(&self, term: &Term, learners: &Learners, committed: Zxid) -> Option<Sid> {
        let verifier = term.electorate.committed().verifier();
        let ready_voters = learners.iter().filter(|handler| {
            let votes = !handler.is_observer && verifier.is_voter(handler.sid);
            votes && is_ready(handler, committed)
        });
        let can_lead =
            |handler: &&LearnerHandler| handler.feed.acked() >= committed && verifier.weight(handler.sid) > 0;
        let mut candidates = ready_voters.clone().filter(can_lead);

        // Java members have already been sent the designated id and will follow it, so no other member may be named.
        if let Some(designated) = self.designated {
            let is_candidate = candidates.any(|handler| handler.sid == designated);
            return is_candidate.then_some(designated);
        }

        let mut voters: BTreeSet<Sid> = ready_voters.map(|handler| handler.sid).collect();
        if !self.leaves {
            voters.insert(term.me);
        }
        if !verifier.contains_quorum(voters) {
            return None;
        }

        let best = candidates.max_by_key(|handler| handler.rank(self.preferred))?;
        Some(best.sid)
    }

    /// Closes all learner links, and sends HANDOVER to the learners that are ready for it.
    pub(super) fn finish(&self, successor: Option<Sid>, learners: &Learners, committed: Zxid, out: &mut Outbox) {
        for handler in learners.iter() {
            let reason = if let Some(successor) = successor
                && is_ready(handler, committed)
            {
                out.push(Action::send(handler.link, Packet::HandOver { successor }));
                CloseReason::HandedOver
            } else if self.designated.is_some() {
                // Close gracefully, so that Java members receive the reconfiguration's commit.
                CloseReason::HandedOver
            } else {
                CloseReason::TermEnded
            };
            out.push(Action::close(handler.link, reason));
        }
    }
}

/// Returns whether the learner has paused, and was sent all answers, and all proposals and commits up to `last`.
fn is_ready(handler: &LearnerHandler, last: Zxid) -> bool {
    let feed = &handler.feed;
    let was_sent_all = feed.sent() >= last && feed.sent_commit() >= last;
    handler.requests() == Some(RequestFlow::Paused) && was_sent_all && !feed.holds_syncs()
}
