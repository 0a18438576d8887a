//! Decides how a member takes part in an election. It combines four sets of rules:
//!
//! - `standing`: a member that does not count abstains.
//! - `founding`: an empty member that votes first waits for the other voters.
//! - `yielding`: a member whose term has failed votes only for others.
//! - `minority`: a member that hears no quorum also votes only for others.
//!
//! Invariant: a member is a candidate only if it neither abstains nor yields. If both apply, it abstains.

use ids::{Epoch, Millis, Sid};
use probe::Probe;

use super::founding::Founding;
use super::local_state::LocalState;
use super::member::Member;
use super::minority::Minority;
use super::unanswered::Unanswered;
use super::yielding::{FailureCause, Yielding};
use crate::election::{Candidacy, Election};
use crate::outbox::Outbox;
use crate::settings::ZabLimits;
use crate::standing::{Occasion, Standing};
use crate::vote::{Notification, PeerState};

/// What this member remembers from one election to the next.
#[derive(Debug)]
pub(super) struct Candidate {
    founding: Founding,
    yielding: Yielding,
    minority: Minority,
    unanswered: Unanswered,
}

impl Candidate {
    /// Creates the state of a member that has heard no other. With `may_start_empty`, it may vote without data.
    pub(crate) fn new(may_start_empty: bool) -> Candidate {
        Candidate {
            founding: Founding::new(may_start_empty),
            yielding: Yielding::default(),
            minority: Minority::default(),
            unanswered: Unanswered::default(),
        }
    }

    /// Prepares `election` for a new round, and returns the candidacy to start it with.
    pub(crate) fn enter(
        &mut self,
        member: &Member,
        local: &LocalState,
        election: &mut Election,
        now: Millis,
    ) -> Candidacy {
        if !self.may_yield(member, local, election, now) {
            self.yielding.cancel();
        }
        self.yielding.on_election(member.limits(), now);
        self.minority.on_election(now);
        self.unanswered.on_election(now);

        let history = local.candidacy();
        let abstains = self.abstains(local);
        let yields = self.yielding.is_active() || self.minority.yields();
        let votes_for_others = yields && !abstains;
        election.set_yielding(votes_for_others.then_some(history));
        election.set_awaits_voters(self.awaits_voters(member, local));

        if abstains || yields {
            // A candidacy without a last zxid is an abstention.
            Candidacy { last: None, ..history }
        } else {
            history
        }
    }

    /// Returns what the `election` has shown about the term of `leader`.
    pub(crate) fn occasion(&self, leader: Sid, election: &Election) -> Occasion {
        Occasion {
            may_found: self.founding.may_found(),
            is_leader_unused: self.founding.is_unused(leader),
            is_unopposed: election.outcome().is_some_and(|outcome| outcome.is_unopposed),
            ..Occasion::default()
        }
    }

    /// Returns whether this member starts an election without a vote, because no result could make it count.
    pub(crate) fn abstains(&self, local: &LocalState) -> bool {
        let best_case = Occasion {
            may_found: self.founding.may_found(),
            is_unopposed: true,
            ..Occasion::default()
        };
        !local.standing().counts(best_case)
    }

    /// Returns what the other voters have reported about their data.
    pub(crate) fn founding(&self) -> &Founding {
        &self.founding
    }

    /// Records that `from` has answered, and whether it is empty.
    pub(crate) fn note_answer(&mut self, from: Sid, notification: &Notification, member: &Member, election: &Election) {
        self.founding.note_answer(from, notification, member, election);
    }

    /// Returns whether this member votes without data, and has to wait for a voter that may still report some.
    pub(crate) fn awaits_voters(&self, member: &Member, local: &LocalState) -> bool {
        self.votes_while_empty(local) && self.founding.awaited_voters(member).next().is_some()
    }

    /// Advances the grace period of a member that votes without data.
    pub(crate) fn run_grace_timer(&mut self, member: &Member, local: &LocalState, now: Millis, out: &mut Outbox) {
        if self.votes_while_empty(local) {
            self.founding.run_grace_timer(member, now, out);
        }
    }

    /// Records that this member serves in `epoch`, so that the voters that were empty may have data by now.
    pub(crate) fn on_serving(&mut self, epoch: Epoch) {
        self.founding.on_serving(epoch);
    }

    /// Records that this member begins a term under `winner`, which extends a yield.
    pub(crate) fn on_elected(&mut self, winner: Sid, limits: &ZabLimits, now: Millis) {
        self.yielding.on_elected(winner, limits, now);
    }

    /// Records a term as leader that did not begin, which may start a yield.
    pub(crate) fn on_failed_term(&mut self, cause: FailureCause) {
        self.yielding.on_failed_term(cause);
    }

    /// Makes this member yield, because a successor has missed its handover, or because it has stepped aside.
    pub(crate) fn yield_in_next_election(&mut self) {
        self.yielding.begin_with_next_election();
    }

    /// Records that this member serves as the leader, which ends a yield after failed terms.
    pub(crate) fn on_leading(&mut self) {
        self.yielding.on_leading();
    }

    /// Records that this member serves as a learner, which ends a yield after failed terms.
    pub(crate) fn on_following(&mut self, limits: &ZabLimits, now: Millis) {
        self.yielding.on_following(limits, now);
    }

    /// Ends a yield whose time is up. Returns whether there was one.
    pub(crate) fn end_yield_if_due(&mut self, now: Millis) -> bool {
        self.yielding.end_if_due(now)
    }

    /// Adjusts the end of this member's yield after a voter's notification. If the voter is looking, the yield is
    /// limited to the duration of an election. If the voter has chosen another winner, the yield is extended. Call this
    /// only while this member is looking.
    pub(crate) fn note_progress(
        &mut self,
        notification: &Notification,
        member: &Member,
        local: &LocalState,
        election: &Election,
        now: Millis,
    ) {
        if !self.yielding.is_active() {
            return;
        }
        if !self.may_yield(member, local, election, now) {
            return self.yielding.end_at(now);
        }
        match notification.state {
            PeerState::Looking => self.yielding.on_election(member.limits(), now),
            PeerState::Following | PeerState::Leading if !notification.vote.is_for(member.id()) => {
                self.yielding.on_other_winner();
            }
            PeerState::Following | PeerState::Leading | PeerState::Observing => {}
        }
    }

    /// Records that a notification from `from` has arrived.
    pub(crate) fn note_heard(&mut self, from: Sid, member: &Member, now: Millis) {
        self.minority.note_heard(from, member, now);
        self.unanswered.note_heard(from, member);
    }

    /// Ends a yield in a minority.
    pub(crate) fn leave_minority(&mut self) {
        self.minority.end_yield();
    }

    /// Begins or ends a yield in a minority. Returns whether it has done either.
    pub(crate) fn update_minority(
        &mut self,
        member: &Member,
        local: &LocalState,
        election: &Election,
        now: Millis,
    ) -> bool {
        let since = self.minority.period_start(member.limits(), now);
        let is_heard = |sid: Sid| self.minority.has_heard(sid, since);
        let should_yield = self.minority.hears_only_minority(member, since)
            && self.founding.permits_yield(member, local, election, is_heard);
        if should_yield == self.minority.yields() {
            return false;
        }

        if should_yield {
            Probe::MemberYieldsInMinority.reach();
            self.minority.begin_yield(since);
        } else {
            self.minority.end_yield();
        }
        true
    }

    fn votes_while_empty(&self, local: &LocalState) -> bool {
        local.standing() == Standing::Blank && !self.abstains(local)
    }

    /// Returns whether this member may yield after a failed term.
    ///
    /// An empty voter that has stopped answering does not prevent that, because it abstains as soon as it hears any
    /// other Ringkeeper member with data. It would vote for a ZooKeeper member, whose history may be shorter.
    fn may_yield(&self, member: &Member, local: &LocalState, election: &Election, now: Millis) -> bool {
        let counts_silent_voters = self.founding.knows_zookeeper_voter();
        let is_silent = |sid: Sid| self.unanswered.has_stopped_answering(sid, member.limits(), now);
        let is_counted = |sid: Sid| counts_silent_voters || !is_silent(sid);
        self.founding.permits_yield(member, local, election, is_counted)
    }
}
