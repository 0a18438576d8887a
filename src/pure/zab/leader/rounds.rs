//! Confirmation rounds, which make the client request `sync` linearizable.
//!
//! A leader may have been replaced without knowing it. It therefore answers a sync only after a quorum has confirmed,
//! at some time after the sync arrived, that it still follows this leader. That proves that no later leader had
//! committed anything when the sync arrived. A *round* is one such request for confirmation, which several syncs can
//! share. Each sync is assigned to a round that has not been sent yet, and a round is confirmed in one of two ways:
//!
//! - A quorum echoes the round's id, or a later one. The id is sent in the zxid field of a PING, which ZooKeeper and
//!   Ringkeeper learners copy to their reply without interpreting it.
//! - A proposal that was made after the round's syncs arrived is committed.
//!
//! The sync of a follower that could commit early needs no round. The follower has forwarded it after its client asked,
//! and while it followed this leader. The request is therefore that follower's confirmation, and the two are a quorum.
//!
//! Invariant: a sync is confirmed before any later proposal is committed, so its answer keeps its position among the
//! commits. Ids only grow, and a link belongs to one term, so no id is sent twice on a link. A follower has at most one
//! unanswered round. The syncs that arrive meanwhile share its next one.
//!
//! Rounds write nothing to disk, and no clock decides their result. If none is confirmed for `syncLimit`, for example
//! because a log is stalled, the followers that owe an answer are disconnected, and a leader without a quorum resigns.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use ids::{Millis, Sid, Zxid};

use super::early_commit::may_commit_early;
use super::feed::PendingRound;
use super::learners::Learners;
use super::term::Term;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// The rounds of one term.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The id of the newest round. The first one is 1.
    newest: u64,
    /// Whether the newest round has been sent to a follower. A later sync must then start a new round, because the
    /// follower may have answered before that sync arrived.
    is_sent: bool,
    /// The unconfirmed rounds, oldest first. Their number is bounded, because a new round begins only after a proposal
    /// or a round's PING, and a commit or a quorum's answer removes the earlier rounds.
    unconfirmed: VecDeque<PendingRound>,
}

/// The newest round that a member has answered.
struct Answer {
    sid: Sid,
    round: u64,
}

impl Rounds {
    /// Returns whether any sync waits for its confirmation.
    pub(super) fn is_waiting(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Handles a learner's SYNC, which arrives when `last` is the last proposal. It is ignored unless the learner serves.
    pub(super) fn on_sync(&mut self, term: &Term, learners: &mut Learners, link: LinkId, last: Zxid, out: &mut Outbox) {
        let Some(handler) = learners.get_mut(link).filter(|handler| handler.is_serving()) else {
            return;
        };
        let is_within_limit = if may_commit_early(term, handler) {
            // The request also confirms the follower's earlier syncs, which may be left from a reconfiguration.
            handler.feed.release_syncs(self.newest, out);
            handler.feed.queue_sync(last, out)
        } else {
            handler.feed.hold_sync(self.join(last))
        };
        if !is_within_limit {
            learners.close(link, CloseReason::TooMany, out);
        }
        self.confirm_if_alone(term, learners, out);
    }

    /// Handles a sync of the leader's own client, and returns the id of its round.
    pub(super) fn on_own_sync(&mut self, term: &Term, learners: &mut Learners, last: Zxid, out: &mut Outbox) -> u64 {
        let round = self.join(last);
        self.confirm_if_alone(term, learners, out);
        round.id
    }

    /// Sends the newest round to each follower that has answered its previous one.
    pub(super) fn send(&mut self, learners: &mut Learners, out: &mut Outbox) {
        let Some(round) = self.unconfirmed.back() else {
            return;
        };
        for handler in learners.iter_mut() {
            // A learner ignores pings until it has received UPTODATE.
            let can_confirm = handler.is_serving() && !handler.is_observer;
            if can_confirm && let Some(last) = handler.echo.request(round.id) {
                self.is_sent = true;
                out.push(Action::send(handler.link, Packet::Ping { last }));
            }
        }
    }

    /// Starts the timers of the followers that owe an answer, if a sync waits.
    pub(super) fn start_timers(&self, learners: &mut Learners, now: Millis) {
        if self.is_waiting() {
            for handler in learners.iter_mut() {
                handler.echo.start_timer(now);
            }
        }
    }

    /// Confirms the newest round that a quorum has answered. During a reconfiguration, that takes both quorums.
    pub(super) fn confirm_answered(&mut self, term: &Term, learners: &mut Learners, out: &mut Outbox) {
        let Some(oldest) = self.unconfirmed.front() else {
            return;
        };

        let of_learners = learners.iter().map(|handler| Answer {
            sid: handler.sid,
            round: handler.echo.answered(),
        });
        let mut answers: Vec<Answer> = of_learners.filter(|answer| answer.round >= oldest.id).collect();
        answers.push(Answer {
            sid: term.me,
            round: self.newest,
        });

        let has_answered = |sid, round| answers.iter().any(|answer| answer.sid == sid && answer.round >= round);
        let has_quorum = |round: &u64| term.electorate.is_quorum(|sid| has_answered(sid, *round));
        let confirmed = answers.iter().map(|answer| answer.round).filter(has_quorum).max();
        if let Some(round) = confirmed {
            self.confirm(round, learners, out);
        }
    }

    /// Confirms the rounds whose syncs arrived before `committed` was proposed. Call this before sending its commit.
    pub(super) fn confirm_before(&mut self, committed: Zxid, learners: &mut Learners, out: &mut Outbox) {
        let earlier = self.unconfirmed.iter().take_while(|round| round.last < committed);
        if let Some(round) = earlier.last() {
            self.confirm(round.id, learners, out);
        }
    }

    /// Returns the round for a sync that arrives when `last` is the last proposal. The sync shares the newest round if
    /// that round has not been sent, and nothing has been proposed since it began.
    fn join(&mut self, last: Zxid) -> PendingRound {
        let has_same_last = self.unconfirmed.back().is_some_and(|round| round.last == last);
        if self.is_sent || !has_same_last {
            self.newest += 1;
            self.is_sent = false;
            self.unconfirmed.push_back(PendingRound { id: self.newest, last });
        }
        PendingRound { id: self.newest, last }
    }

    /// Confirms the newest round at once if this leader is a quorum by itself.
    fn confirm_if_alone(&mut self, term: &Term, learners: &mut Learners, out: &mut Outbox) {
        if term.electorate.is_quorum(|sid| sid == term.me) {
            self.confirm(self.newest, learners, out);
        }
    }

    /// Releases the syncs of `round` and of all earlier rounds.
    fn confirm(&mut self, round: u64, learners: &mut Learners, out: &mut Outbox) {
        while self.unconfirmed.front().is_some_and(|oldest| oldest.id <= round) {
            self.unconfirmed.pop_front();
        }
        for handler in learners.iter_mut() {
            handler.echo.reset_timer();
            handler.feed.release_syncs(round, out);
        }
        out.push(Action::Confirmed { round });
    }
}
