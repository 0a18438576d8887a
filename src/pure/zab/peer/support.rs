//! Tracks which voters still support an elected leader, so that it can resign from a term that cannot begin.
//!
//! A looking member joins a leader only if a quorum already follows it. An elected leader whose voters have restarted,
//! died or changed their votes therefore never gets a quorum. Until it is active, it tracks which voters still support
//! it. It resigns when they are no quorum and another voter is ready for a new election. `joining` has the learner's
//! side.
//!
//! Invariant: a leader never resigns here while its connected voters are a quorum, or while all voters that it has
//! heard from support it, however slow the term is. A supporter that has not connected stops counting when it is
//! unreachable, or when another voter is still looking after [`CONNECT_TIMEOUT_FACTOR`] suspect timeouts.
//!
//! Voters that left for a new round may have failed to reach this member's quorum port. It then yields (`yielding`).

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};

use super::member::Member;
use super::yielding::FailureCause;
use crate::election::Election;
use crate::leader::Leader;
use crate::settings::CONNECT_TIMEOUT_FACTOR;
use crate::vote::{Notification, PeerState};

/// What a voter last reported to an elected leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stance {
    /// It votes for this leader, or has connected to it.
    Supports,
    /// It has restarted, or votes for another member.
    Differs,
    /// It has started a later round.
    Left,
    /// It does not vote.
    Abstains,
}

impl Stance {
    /// Returns the stance that `notification` shows toward `leader`, which has won `election`.
    fn of(notification: &Notification, leader: Sid, election: &Election) -> Stance {
        let follows = notification.state == PeerState::Following && notification.vote.is_for(leader);
        if follows || election.is_winning_vote(notification) {
            Stance::Supports
        } else if notification.round > election.round() {
            // The round is checked first, because a voter that yields abstains when it leaves.
            Stance::Left
        } else if notification.vote.is_abstention() {
            Stance::Abstains
        } else {
            Stance::Differs
        }
    }
}

/// The voters of an elected leader.
#[derive(Debug)]
pub(super) struct Support {
    stances: BTreeMap<Sid, Stance>,
    connect_by: Millis,
    /// Whether a voter was still looking after `connect_by`.
    is_overdue: bool,
}

impl Support {
    /// Starts tracking the voters of a new term. A designated leader assumes that all of them support it.
    pub(crate) fn new(member: &Member, election: &Election, now: Millis) -> Support {
        let supporters = match election.outcome() {
            Some(outcome) => &outcome.supporters,
            None => member.electorate().voters(),
        };
        Support {
            stances: supporters.iter().map(|sid| (*sid, Stance::Supports)).collect(),
            connect_by: now.plus(member.limits().suspect_timeouts_ms(CONNECT_TIMEOUT_FACTOR)),
            is_overdue: false,
        }
    }

    /// Records that `voter` has connected to the quorum port.
    pub(crate) fn on_connected(&mut self, voter: Sid) {
        self.stances.insert(voter, Stance::Supports);
    }

    /// Records the stance that a notification from `voter` shows.
    pub(crate) fn on_notification(
        &mut self,
        voter: Sid,
        notification: &Notification,
        member: &Member,
        election: &Election,
        now: Millis,
    ) {
        let stance = Stance::of(notification, member.id(), election);
        self.stances.insert(voter, stance);
        if stance != Stance::Supports && now >= self.connect_by {
            self.is_overdue = true;
        }
    }

    /// Returns whether `leader` is not active, and can no longer get a quorum.
    pub(crate) fn is_lost(&self, leader: &Leader, member: &Member, election: &Election) -> bool {
        // If no voter has withdrawn its support, no voter is looking for a leader, so a new election could not succeed
        // either. Resigning would gain nothing.
        if leader.is_active() || self.stances.values().all(|stance| *stance == Stance::Supports) {
            return false;
        }

        // A connected voter counts as support whatever its stance is. Notifications travel on another connection than
        // the hello, so an outdated notification may arrive after the voter has connected.
        let is_connected = |sid: Sid| leader.handlers().any(|(_, handler)| handler.sid == sid);
        let is_expected = |sid: Sid| {
            let supports = self.stances.get(&sid) == Some(&Stance::Supports);
            supports && !self.is_overdue && election.is_reachable(sid)
        };
        !member.is_quorum_with(|sid| is_connected(sid) || is_expected(sid))
    }

    /// Returns the likely reason why the term of `leader` has ended before it began.
    pub(crate) fn failure_cause(&self, leader: &Leader) -> FailureCause {
        let has_voter_left = self.stances.values().any(|stance| *stance == Stance::Left);
        let has_timed_out = self.is_overdue || leader.resigned().is_some();
        if leader.awaits_hellos() && (has_voter_left || has_timed_out) {
            FailureCause::Unreached
        } else {
            FailureCause::Other
        }
    }
}
