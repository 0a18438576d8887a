//! Decides when a learner gives up on a leader that it has not finished joining.
//!
//! The learner stops waiting for LEADERINFO when its leader reports that it does not lead. It also leaves a leader that
//! keeps it waiting, once it can elect another with the voters that are looking. A leader that receives nothing cannot
//! notice that its voters have left. `support` has the leader's side.

use alloc::collections::BTreeMap;

use ids::{Epoch, Millis, Sid};
use probe::Probe;

use super::candidate::Candidate;
use super::fetch_backoff::FetchBackoff;
use super::local_state::LocalState;
use super::member::Member;
use crate::election::Election;
use crate::learner::Learner;
use crate::settings::{CONNECT_TIMEOUT_FACTOR, ZabLimits};
use crate::vote::{Notification, PeerState, Vote};

/// The timers of a learner that is joining its leader.
#[derive(Debug)]
pub(super) struct Joining {
    /// The deadline for the leader's first packet (`first_contact`). `None` after that packet, or if there is no limit.
    contact_by: Option<Millis>,
    /// From this time on, the leader is overdue.
    connect_by: Millis,
    looking_voters: BTreeMap<Sid, LookingVoter>,
}

/// When a voter was first and last heard to look for a leader.
#[derive(Debug)]
struct LookingVoter {
    first_heard: Millis,
    last_heard: Millis,
}

impl LookingVoter {
    /// Returns whether the voter may still be looking. A voter sends nothing when it finds a leader, so only a missing
    /// vote shows that it has stopped.
    fn may_still_look(&self, suspect_ms: i64, now: Millis) -> bool {
        let looked_ms = self.last_heard.to_i64() - self.first_heard.to_i64();
        // A looking voter resends its vote at an interval that doubles each time. Its last interval was at most
        // `looked_ms`, so its next vote is due within twice that time. One suspect timeout is added as a margin.
        let next_vote_due = self.last_heard.plus(2 * looked_ms);
        now <= next_vote_due.plus(suspect_ms)
    }

    /// Returns whether the voter has kept looking for a suspect timeout. A voter that has only restarted finds its
    /// leader sooner.
    fn finds_no_leader(&self, suspect_ms: i64) -> bool {
        self.last_heard >= self.first_heard.plus(suspect_ms)
    }
}

impl Joining {
    /// Starts the timers of a term that begins `now`.
    pub(crate) fn new(contact_by: Option<Millis>, limits: &ZabLimits, now: Millis) -> Joining {
        Joining {
            contact_by,
            connect_by: now.plus(limits.suspect_timeouts_ms(CONNECT_TIMEOUT_FACTOR)),
            looking_voters: BTreeMap::new(),
        }
    }

    /// Records that the leader has sent a packet.
    pub(crate) fn on_contact(&mut self) {
        self.contact_by = None;
    }

    /// Returns whether the leader's first packet has missed its deadline.
    pub(crate) fn is_contact_overdue(&self, now: Millis) -> bool {
        self.contact_by.is_some_and(|deadline| now >= deadline)
    }

    /// Records that `voter` is looking, and forgets the voters that have stopped.
    fn note_looking(&mut self, voter: Sid, suspect_ms: i64, now: Millis) {
        self.looking_voters
            .retain(|_, looking| looking.may_still_look(suspect_ms, now));
        let looking = self.looking_voters.entry(voter).or_insert(LookingVoter {
            first_heard: now,
            last_heard: now,
        });
        looking.last_heard = now;
    }

    fn finds_no_leader(&self, voter: Sid, suspect_ms: i64) -> bool {
        let looking = self.looking_voters.get(&voter);
        looking.is_some_and(|looking| looking.finds_no_leader(suspect_ms))
    }
}

/// Checks whether a notification gives a learner a reason to leave its leader.
pub(super) struct JoinCheck<'a> {
    pub learner: &'a Learner,
    pub joining: &'a mut Joining,
    pub member: &'a Member,
    pub local: &'a LocalState,
    pub fetch_backoff: &'a FetchBackoff,
    pub election: &'a mut Election,
    pub candidate: &'a mut Candidate,
}

impl JoinCheck<'_> {
    /// Handles a notification. Returns the reason for the log, if the learner must end its term.
    pub(crate) fn on_notification(
        &mut self,
        from: Sid,
        notification: &Notification,
        now: Millis,
    ) -> Option<&'static str> {
        // The leader's notifications matter only until LEADERINFO arrives. After that, the leader closes the link when
        // its term ends, and the learner notices that.
        let awaits_leader_info = self.learner.epoch() == Epoch::default();
        if from == self.learner.leader() && awaits_leader_info {
            return self.on_leaders_report(notification);
        }

        // A member that pauses between fetches of the leader's state (`fetch_backoff`) gets no pings, so it joins an
        // election that another voter starts. It does so only after pausing for a suspect timeout. Otherwise two
        // pausing members would interrupt each other without end.
        let is_pausing = self.fetch_backoff.has_waited(self.member.limits().suspect_ms, now);
        let is_looking_voter = notification.state == PeerState::Looking && self.member.electorate().is_voter(from);
        if is_pausing && is_looking_voter {
            return Some("another voter is looking for a leader");
        }

        if !self.may_wait_forever() {
            return None;
        }
        if !is_looking_voter || notification.vote.is_abstention() {
            self.joining.looking_voters.remove(&from);
            return None;
        }
        self.on_looking_voter(from, now)
    }

    /// Leaves a leader that reports that it does not lead.
    fn on_leaders_report(&mut self, notification: &Notification) -> Option<&'static str> {
        let leader = self.learner.leader();
        let is_designated = self.election.is_designated();
        let does_not_lead = if is_designated {
            // A successor that reports that it is looking has missed the handover. The exception is a vote with an
            // older history than this member's: that notification was resent from an earlier election, and is ignored.
            let own_history = Vote::new(leader, self.local.history().last(), self.local.epochs().current);
            notification.state == PeerState::Looking && notification.vote >= own_history
        } else {
            notification.state != PeerState::Leading && !self.election.is_winning_vote(notification)
        };
        if !does_not_lead {
            return None;
        }

        if is_designated && notification.vote.is_for(leader) {
            Probe::MemberYieldsToSuccessor.reach();
            self.candidate.yield_in_next_election();
        }
        self.election.on_premature_decision();
        Some("the elected member does not lead")
    }

    /// Returns whether the learner waits for a connection, or for other voters, that may never come.
    fn may_wait_forever(&self) -> bool {
        if self.learner.is_dialling() {
            return true;
        }
        // If this member and the leader are a quorum, no other voter is needed, and the leader is only slow.
        let leader = self.learner.leader();
        self.learner.awaits_quorum() && !self.member.is_quorum_with(|sid| sid == leader)
    }

    /// Leaves an overdue leader if this member and the looking voters are a quorum.
    fn on_looking_voter(&mut self, voter: Sid, now: Millis) -> Option<&'static str> {
        let suspect_ms = self.member.limits().suspect_ms;
        self.joining.note_looking(voter, suspect_ms, now);

        let has_quorum = self
            .member
            .is_quorum_with(|sid| self.joining.finds_no_leader(sid, suspect_ms));
        let can_elect = has_quorum && !self.candidate.abstains(self.local);
        let is_overdue = now >= self.joining.connect_by && !self.election.has_elected_zookeeper();
        if !can_elect || !is_overdue {
            return None;
        }
        Probe::LearnerJoinsLookingVoters.reach();
        Some("joining it takes too long, and enough voters are looking for another leader")
    }
}
