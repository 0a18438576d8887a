//! Decides whether a looking server may count itself when it checks that a leader has a quorum.
//!
//! A ZooKeeper server never counts itself. It therefore never joins a leader that is the only server it reaches, or a
//! successor that needs it for a quorum after it has missed the handover. Counting itself is safe, because the leader
//! still needs the promises of a quorum.
//!
//! For the same reason, a server may join a leader whose other followers it cannot hear.
//!
//! Invariant: a server counts itself only if the leader itself reports that it leads, and only if the server votes and
//! is known to belong to the leader's ensemble. Empty, damaged and foreign servers never count themselves, because
//! their safety rules rely on a quorum of other members.

use ids::{Sid, Zxid};
use probe::Probe;

use super::RunningElection;
use crate::electorate::Electorate;
use crate::vote::{CountedVote, Notification, Vote};

impl RunningElection {
    /// Returns whether the server `me` should join the leader that has sent `notification`, although it has not seen a
    /// quorum of other servers follow it. `own` is its vote, and `yielded` its history if it yields.
    pub(super) fn may_join(
        &self,
        notification: &Notification,
        me: Sid,
        own: &CountedVote,
        yielded: Option<Vote>,
        electorate: &Electorate,
    ) -> bool {
        let vote = &notification.vote;
        let may_follow = if self.initial.is_abstention() {
            // An active leader's vote lacks the writes of its own epoch, so its zxid is not compared.
            yielded.is_some_and(|history| covers(vote, &history) || (is_active(vote) && !would_depose(&history, vote)))
        } else {
            !would_depose(&self.initial, vote)
        };
        // The other voters may be about to replace that leader, so this server first gives them time to agree on
        // another one: until its own vote is resent for the first time. A successor that was just designated is joined
        // without this wait.
        let has_no_other_winner = self.has_resent && self.decide_at.is_none();

        let theirs = CountedVote::new(notification);
        let follows = |sid: Sid| self.established.get(&sid).is_some_and(|other| other.agrees(&theirs));
        // This server may be unable to hear the other followers, so it trusts two kinds of leader to have a quorum: an
        // active one, which would otherwise resign, and one that has just won this round with our vote.
        let is_trusted = is_active(vote) || (notification.round == own.round && own.vote == *vote);
        let has_quorum = is_trusted || electorate.may_be_quorum(|sid| sid == me || follows(sid));

        Probe::MemberCompletesLeadersQuorum.reach_if(may_follow && has_no_other_winner && has_quorum);
        may_follow && (is_new_successor(vote) || has_no_other_winner) && has_quorum
    }
}

/// Returns whether the candidate of `vote` lacks none of `history`.
pub(super) fn covers(vote: &Vote, history: &Vote) -> bool {
    (vote.epoch, vote.zxid) >= (history.epoch, history.zxid)
}

/// Returns whether `leader` is the vote of a successor that is not active yet. Such a vote has no epoch.
fn is_new_successor(leader: &Vote) -> bool {
    leader.epoch < 0
}

/// Returns whether the vote `leader` looks like that of an active leader, which reports its new epoch together with the
/// zxid that it had at its election.
///
/// After an epoch without transactions, the vote of a leader that is only elected looks the same. Joining such a leader
/// costs at most a failed term.
fn is_active(leader: &Vote) -> bool {
    leader.epoch > i64::from(Zxid::from_wire(leader.zxid).epoch().to_u32())
}

/// Returns whether a server with the history `own` is ahead of the leader whose vote is `leader`, and so cannot follow
/// it. Only the fields that the leader's vote reports reliably are compared.
fn would_depose(own: &Vote, leader: &Vote) -> bool {
    if is_new_successor(leader) {
        own.zxid > leader.zxid
    } else if is_active(leader) {
        own.epoch > leader.epoch
    } else {
        !covers(leader, own)
    }
}
