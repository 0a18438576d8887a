//! Handles a notification: records what it shows about its sender, and replies if the sender needs our vote.
//!
//! Invariant: no exchange of replies goes on forever. A voter replies only to a looking voter that lacks its leader,
//! its round or its better vote, and replies to non-voters are rate limited.

use alloc::sync::Arc;
use alloc::vec::Vec;

use ids::{Millis, Sid};

use super::{Election, ElectionAction};
use crate::config::EnsembleConfig;
use crate::standing::Relation;
use crate::vote::{Notification, PeerState, QUERY_EPOCH};

/// The maximum number of replies to non-voters per second. Without it, two servers that each consider the other a
/// non-voter would reply to each other forever. It is enough for a few hundred observers that lose their leader at
/// once, and they retry anyway.
pub(super) const NON_VOTER_REPLIES_MAX: u32 = 1024;
/// The window over which those replies are counted.
pub(super) const NON_VOTER_WINDOW_MS: i64 = 1000;

/// Limits the rate of replies to non-voters.
#[derive(Debug, Default)]
pub(super) struct ReplyLimit {
    /// The replies in the current window.
    replies: u32,
    window_end: Millis,
}

impl ReplyLimit {
    /// Counts a reply. Returns false if the current window has no room for it.
    fn try_acquire(&mut self, now: Millis) -> bool {
        if now >= self.window_end {
            self.window_end = now.plus(NON_VOTER_WINDOW_MS);
            self.replies = 0;
        }
        if self.replies >= NON_VOTER_REPLIES_MAX {
            return false;
        }
        self.replies += 1;
        true
    }
}

impl Election {
    /// Handles a notification. It may come from any server, in any state.
    pub fn on_notification(
        &mut self,
        from: Sid,
        notification: &Notification,
        now: Millis,
        out: &mut Vec<ElectionAction>,
    ) {
        if from == self.me {
            return; // Our own votes are counted when cast, so this is another server using our id.
        }

        self.unreachable.remove(&from);
        if self.electorate.is_voter(from) {
            self.record_kinship(from, notification, now, out);
        }

        if let Some(config) = self.newer_config(notification) {
            self.reported_config_version = config.version();
            let has_same_members = config.is_same_membership(self.electorate.committed());
            out.push(ElectionAction::NewerConfig(Arc::new(config)));
            if !has_same_members {
                // The notification is not counted. If the caller adopts the newer configuration, the election restarts
                // under it. Otherwise the sender's next notification is counted, because this version is not reported
                // again.
                return;
            }
        }

        if !self.electorate.is_voter(from) {
            self.answer_non_voter(from, notification, now, out);
        } else if self.state == PeerState::Looking {
            self.on_vote(from, notification, now, out);
        } else if notification.state == PeerState::Looking {
            self.send(from, self.winner.vote, self.winner.round, out);
        }
        self.check_invariants();
    }

    /// Notifies a server that withholds its own notification until it has received one. The reply is the one that it
    /// would get for a query. While this server is looking, a voter needs none, because an election notifies all voters.
    pub(crate) fn on_proof_request(&mut self, from: Sid, now: Millis, out: &mut Vec<ElectionAction>) {
        if self.electorate.is_voter(from) {
            if self.state != PeerState::Looking {
                self.send(from, self.winner.vote, self.winner.round, out);
            }
        } else if self.non_voter_replies.try_acquire(now) {
            self.send(from, self.winner.vote, self.round, out);
        }
    }

    /// Records what a voter's data is to this server's. When a rivalry of survivors begins or ends, a running election
    /// restarts: that withdraws this member's vote, and makes the survivors repeat theirs.
    fn record_kinship(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Vec<ElectionAction>) {
        let had_rivals = self.rival_survivors().is_some();
        self.kinship.record(from, notification);
        if self.rival_survivors().is_some() != had_rivals {
            self.restart_if_running(now, out);
        }
    }

    /// Returns two voters that were recovered separately, if this member is empty and has heard both.
    pub(crate) fn rival_survivors(&self) -> Option<(Sid, Sid)> {
        self.kinship.rival_survivors()
    }

    /// Returns what the sender's data is to this server's.
    pub fn relation_to(&self, notification: &Notification) -> Relation {
        self.kinship.relation_to(notification)
    }

    /// Returns whether this server and the sender must not count each other's votes.
    pub fn is_foreign(&self, notification: &Notification) -> bool {
        !self.relation_to(notification).may_share_votes()
    }

    /// Returns the sender's configuration, if this server may adopt it and has not reported its version yet.
    fn newer_config(&self, notification: &Notification) -> Option<EnsembleConfig> {
        if self.state != PeerState::Looking || !self.settings.takes_newer_config {
            return None;
        }
        let text = notification.config.as_ref()?;
        if !self.relation_to(notification).may_adopt() || *text == self.config_text {
            return None;
        }

        // Ignore an unparsable configuration, but still process the rest of the notification.
        let config = EnsembleConfig::parse(text).ok()?;
        let known_version = self.reported_config_version.max(self.electorate.committed().version());
        (config.version() > known_version).then_some(config)
    }

    /// Counts a voter's notification while this server is looking, and replies if that voter is behind.
    fn on_vote(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Vec<ElectionAction>) {
        // This server replies only if it is a voter. Voters answer every notification of a non-voter, so otherwise the
        // exchange would never end.
        let may_reply = notification.state == PeerState::Looking && self.electorate.is_voter(self.me);
        // A server that abstains joins no round, so it answers a query in the query's round. If it only yields, it
        // reports its history, because it must not be taken for a server without data.
        let withholds_history = self.yields_with.is_some() || self.proposal.is_abstention();
        if may_reply && notification.vote.epoch == QUERY_EPOCH && withholds_history {
            let history = self.yields_with.map(|history| self.initial_vote(history));
            let round = self.round.max(notification.round);
            return self.send(from, history.unwrap_or(self.proposal), round, out);
        }
        if may_reply && notification.round < self.round {
            self.send(from, self.proposal, self.round, out);
        }

        self.count_vote(from, notification, now, out);

        // A Ringkeeper member that started looking just after this server has dropped our vote, because it still had a
        // leader when the vote arrived. Resend the vote now, whereas Java waits for the resend timer. This cannot loop,
        // because only the server with the better vote replies.
        let is_still_looking = self.state == PeerState::Looking;
        let lacks_our_vote = notification.round == self.round && notification.vote < self.proposal;
        if may_reply && is_still_looking && notification.is_ringkeeper && lacks_our_vote {
            self.send(from, self.proposal, self.round, out);
        }
    }

    /// Replies to a non-voter with the current leader or, during an election, with the previous leader and the current
    /// round. Ringkeeper non-voters are notified again when the election ends.
    fn answer_non_voter(&mut self, to: Sid, query: &Notification, now: Millis, out: &mut Vec<ElectionAction>) {
        if !self.non_voter_replies.try_acquire(now) {
            return;
        }
        self.send(to, self.winner.vote, self.round, out);
        if query.is_ringkeeper && self.running.is_some() {
            self.add_result_waiter(to);
        }
    }
}
