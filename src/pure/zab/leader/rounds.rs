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

use ids::{Sid, Zxid};

use super::Leader;
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// Marks the zxid field of a PING as a round's id. Heartbeats and unsolicited replies carry a real zxid, which is never
/// negative on the wire.
pub const ROUND_MARK: u64 = 1 << 63;

/// A round that is not confirmed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRound {
    pub(super) id: u64,
    /// The last proposal at the time when its syncs arrived.
    pub(super) last: Zxid,
}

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

impl Rounds {
    /// Returns whether any sync waits for its confirmation.
    pub(super) fn is_waiting(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Returns the id of the round for a sync that arrives when `last` is the last proposal. The sync shares the newest
    /// round if that round has not been sent, and nothing has been proposed since it began.
    fn join(&mut self, last: Zxid) -> u64 {
        let has_same_last = self.unconfirmed.back().is_some_and(|round| round.last == last);
        if self.is_sent || !has_same_last {
            self.newest += 1;
            self.is_sent = false;
            self.unconfirmed.push_back(PendingRound { id: self.newest, last });
        }
        self.newest
    }

    /// Removes the rounds up to `confirmed`.
    fn remove_upto(&mut self, confirmed: u64) {
        while self.unconfirmed.front().is_some_and(|round| round.id <= confirmed) {
            self.unconfirmed.pop_front();
        }
    }
}

/// The newest round that a member has answered.
struct Answer {
    sid: Sid,
    round: u64,
}

impl Leader {
    /// Handles a serving learner's SYNC. It completes once a quorum has confirmed this leader and all current proposals
    /// are committed. If the SYNC needs a confirmation round, the next `flush` sends the PINGs of that round.
    pub fn on_sync(&mut self, history: &History, link: LinkId, out: &mut Outbox) {
        let last = history.last();
        let Some(handler) = self.handlers.get(&link).filter(|handler| handler.is_serving) else {
            return;
        };
        let is_confirmed = self.may_commit_early(handler);

        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        let is_within_limit = if is_confirmed {
            // The request also confirms the follower's earlier syncs, which may be left from a reconfiguration.
            handler.release_syncs(link, self.rounds.newest, out);
            handler.queue_sync(link, last, out)
        } else {
            let round = self.rounds.join(last);
            handler.hold_sync(round, last)
        };
        if !is_within_limit {
            self.close(link, CloseReason::TooMany, out);
        }
        self.confirm_if_alone(out);
    }

    /// Handles a sync of this member's own client, and returns the id of the confirmation round that the sync waits
    /// for. The next `flush` sends the PINGs of that round.
    pub fn on_own_sync(&mut self, history: &History, out: &mut Outbox) -> u64 {
        let round = self.rounds.join(history.last());
        self.confirm_if_alone(out);
        round
    }

    /// Sends the newest round to each follower that has answered its previous one.
    pub(super) fn send_round(&mut self, out: &mut Outbox) {
        let Some(&PendingRound { id: round, .. }) = self.rounds.unconfirmed.back() else {
            return;
        };
        for (link, handler) in &mut self.handlers {
            // A learner ignores pings until it has received UPTODATE.
            let can_confirm = handler.is_serving && !handler.is_observer;
            let has_answered = handler.round_answered == handler.round_sent;
            if can_confirm && has_answered && handler.round_sent < round {
                handler.round_sent = round;
                self.rounds.is_sent = true;
                let last = round_on_wire(round);
                out.push(Action::send(*link, Packet::Ping { last }));
            }
        }
    }

    /// Handles a learner's PING, which is a confirmation only if it echoes the round that the learner was sent.
    pub(super) fn on_pong(&mut self, link: LinkId, echoed: Zxid, out: &mut Outbox) {
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        handler.answers_pings = true;
        if echoed == round_on_wire(handler.round_sent) {
            handler.round_answered = handler.round_sent;
            handler.round_waiting_since = None;
            self.confirm_answered(out);
        }
    }

    /// Confirms the newest round that a quorum has answered. During a reconfiguration, that takes both quorums.
    pub(super) fn confirm_answered(&mut self, out: &mut Outbox) {
        let Some(&PendingRound { id: oldest, .. }) = self.rounds.unconfirmed.front() else {
            return;
        };

        let mut answers: Vec<Answer> = self
            .handlers
            .values()
            .filter(|handler| handler.round_answered >= oldest)
            .map(|handler| Answer {
                sid: handler.sid,
                round: handler.round_answered,
            })
            .collect();
        answers.push(Answer {
            sid: self.me,
            round: self.rounds.newest,
        });

        let has_answered = |sid, round| answers.iter().any(|answer| answer.sid == sid && answer.round >= round);
        let has_quorum = |round: &u64| self.electorate.is_quorum(|sid| has_answered(sid, *round));
        let confirmed = answers.iter().map(|answer| answer.round).filter(has_quorum).max();
        if let Some(round) = confirmed {
            self.confirm(round, out);
        }
    }

    /// Confirms the rounds whose syncs arrived before `committed` was proposed. Call this before sending its commit.
    pub(super) fn confirm_before(&mut self, committed: Zxid, out: &mut Outbox) {
        let earlier = self
            .rounds
            .unconfirmed
            .iter()
            .take_while(|round| round.last < committed);
        if let Some(round) = earlier.last() {
            self.confirm(round.id, out);
        }
    }

    /// Confirms the newest round at once if this leader is a quorum by itself.
    fn confirm_if_alone(&mut self, out: &mut Outbox) {
        if self.electorate.is_quorum(|sid| sid == self.me) {
            self.confirm(self.rounds.newest, out);
        }
    }

    /// Releases the syncs of `round` and of all earlier rounds.
    fn confirm(&mut self, round: u64, out: &mut Outbox) {
        self.rounds.remove_upto(round);
        for (link, handler) in &mut self.handlers {
            handler.round_waiting_since = None;
            handler.release_syncs(*link, round, out);
        }
        out.push(Action::Confirmed { round });
    }
}

/// Returns the zxid field of the PING that carries `round`.
fn round_on_wire(round: u64) -> Zxid {
    Zxid::from_u64(ROUND_MARK | round)
}
