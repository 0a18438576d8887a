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

use super::Election;
use crate::origin::HeldData;
use crate::standing::Relation;
use crate::vote::{CountedVote, Notification, PeerState, Vote};

impl Election {
    /// Returns whether `from` reports that it leads, and this server should join it although it has not seen a quorum
    /// of other servers follow it.
    pub(super) fn completes_quorum_of(&self, from: Sid, notification: &Notification) -> bool {
        let Some(running) = &self.running else { return false };
        let vote = &notification.vote;
        let leads = notification.state == PeerState::Leading && vote.is_for(from);
        if !leads || !self.may_count_itself() || !self.shares_data_with(from, notification) {
            return false;
        }

        let may_follow = if running.initial.is_abstention() {
            self.yields_to(vote) || self.yields_under(vote)
        } else {
            !would_depose(&running.initial, vote)
        };
        // The other voters may be about to replace that leader, so this server first gives them time to agree on
        // another one: until its own vote is resent for the first time. A successor that was just designated is joined
        // without this wait.
        let has_no_other_winner = running.has_resent && running.decide_at.is_none();

        let theirs = CountedVote::new(notification);
        let follows = |sid: Sid| running.established.get(&sid).is_some_and(|other| other.agrees(&theirs));
        // This server may be unable to hear the other followers, so it trusts two kinds of leader to have a quorum: an
        // active one, which would otherwise resign, and one that has just won this round with our vote.
        let is_trusted = is_active(vote) || (notification.round == self.round && self.proposal == *vote);
        let has_quorum = is_trusted || self.electorate.may_be_quorum(|sid| sid == self.me || follows(sid));

        Probe::MemberCompletesLeadersQuorum.reach_if(may_follow && has_no_other_winner && has_quorum);
        may_follow && (is_new_successor(vote) || has_no_other_winner) && has_quorum
    }

    /// Returns whether this server yields, and can follow the active leader whose vote is `leader`. Unlike `yields_to`,
    /// this compares no zxids, because an active leader's vote lacks the writes of its own epoch.
    fn yields_under(&self, leader: &Vote) -> bool {
        let own = self.yields_with.map(|history| self.history_vote(history));
        is_active(leader) && own.is_some_and(|own| !would_depose(&own, leader))
    }

    /// Returns whether the sender runs Ringkeeper and is known to have the data of this ensemble. A server of another
    /// ensemble may have taken over the address of a member, and must not be joined.
    fn shares_data_with(&self, from: Sid, notification: &Notification) -> bool {
        let is_same_ensemble = match (self.holds, notification.holds) {
            (HeldData::Nothing, _) | (_, HeldData::Nothing) => false,
            (HeldData::DataOf(_), HeldData::DataOf(_)) => self.relation_to(notification) == Relation::Same,
            // At least one ensemble id is unknown, so the member lists must be equal instead.
            _ => notification.config.as_ref() == Some(&self.config_text),
        };
        is_same_ensemble && notification.is_ringkeeper && !self.foreign_voters.contains(&from)
    }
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
        (own.epoch, own.zxid) > (leader.epoch, leader.zxid)
    }
}
