//! Rules for a quorum that includes empty members, which cannot know what the absent voters have.
//!
//! Notifications report whether their sender has data. A blank member completes an election only after every other voter
//! has answered, and abstains once it knows of data, however long that member is away. ZooKeeper members do not report
//! their data, so with them a blank member votes as it does in ZooKeeper.
//!
//! With `ringkeeper.bootstrapNeedsAll=false`, the member stops waiting after a grace period. The period starts when this
//! member and the voters that have answered are a quorum, so time spent alone is not counted. A refused connection does
//! not shorten the period: a member refuses connections while it restarts and loads its data, and so does a proxy in
//! front of that member.
//!
//! A *founder* is an empty member that an operator has allowed to start with empty data. It votes without waiting, but
//! may replace a lost member whose promises it does not know. A leader with data that needed a founder's vote therefore
//! skips [`RECOVERY_EPOCH_GAP`] epochs, because the lost members may have used the next ones.

use alloc::collections::{BTreeMap, BTreeSet};

use ids::{Epoch, Millis, Sid};
use probe::Probe;

use super::local_state::LocalState;
use super::member::Member;
use crate::election::{Election, is_from_unused_member};
use crate::message::Hello;
use crate::origin::{DataOrigin, HeldData};
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::restored::RECOVERY_EPOCH_GAP;
use crate::vote::Notification;

/// The grace period as a multiple of `suspect_ms`, which gives 3 s by default. At a round trip of 200 ms, that is
/// enough for the two connections that an answer may need (a dial-back and its request, see `election_conns`), with TLS
/// and SASL. The period never exceeds `init_ms`.
const GRACE_TIMEOUT_FACTOR: i64 = 6;

/// What a voter last reported about its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Answer {
    Empty,
    /// It has an ensemble id, but no transaction to protect.
    Unused,
    MayHaveData,
    /// It runs ZooKeeper, which does not report its data.
    Unreported,
}

/// The state of the grace period, which runs at most once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Grace {
    /// No quorum has answered yet.
    #[default]
    NotStarted,
    Until(Millis),
    Over,
}

/// What this member has heard from the other voters since it started.
#[derive(Debug, Default)]
pub(super) struct Founding {
    /// Whether this member may start empty if no other has data.
    may_start_empty: bool,
    /// The members known to have data. One that disconnects or is wiped stays here, because its data may still exist.
    data_holders: BTreeSet<Sid>,
    answers: BTreeMap<Sid, Answer>,
    grace: Grace,
    /// The last epoch in which this member has served.
    served_in: Epoch,
}

impl Founding {
    /// Creates the state of a member that has heard no other.
    pub(crate) fn new(may_start_empty: bool) -> Founding {
        Founding {
            may_start_empty,
            ..Founding::default()
        }
    }

    /// Returns whether this member may start an ensemble without data, and knows of no member that has any.
    pub(crate) fn may_found(&self) -> bool {
        self.may_start_empty && self.data_holders.is_empty()
    }

    /// Returns a member that has reported data.
    pub(crate) fn data_holder(&self) -> Option<Sid> {
        self.data_holders.first().copied()
    }

    /// Records that a voter has answered. Other senders, and members that are no longer voters, are forgotten.
    pub(crate) fn note_answer(&mut self, from: Sid, notification: &Notification, member: &Member, election: &Election) {
        // A member with a leader may have had writes since its vote, unless that vote belongs to the election in which
        // this member has just taken part.
        let vote = notification.vote;
        let is_our_vote = vote == election.proposal() && notification.round == election.round();
        let answer = match notification.holds {
            _ if !notification.is_ringkeeper => Answer::Unreported,
            HeldData::Nothing => Answer::Empty,
            _ if is_from_unused_member(notification, member.id()) => Answer::Unused,
            HeldData::DataOf(_) if vote.zxid == 0 && is_our_vote => Answer::Unused,
            HeldData::Data | HeldData::DataOf(_) => Answer::MayHaveData,
        };
        if answer == Answer::Unused {
            self.data_holders.remove(&from);
        } else if answer == Answer::MayHaveData && member.is_other_member(from) {
            self.data_holders.insert(from);
        }
        self.answers.insert(from, answer);
        self.answers.retain(|sid, _| member.electorate().is_voter(*sid));
    }

    /// Forgets which voters were empty, once in each `epoch` in which this member serves. They may have received data
    /// since, and send no notification about that.
    pub(crate) fn on_serving(&mut self, epoch: Epoch) {
        if self.served_in == epoch {
            return;
        }
        self.served_in = epoch;
        for answer in self.answers.values_mut().filter(|answer| **answer == Answer::Empty) {
            *answer = Answer::MayHaveData;
        }
    }

    /// Returns the voters that have not answered, unless the grace period is over.
    pub(crate) fn awaited_voters(&self, member: &Member) -> impl Iterator<Item = Sid> {
        let voters = member.electorate().voters().iter().copied();
        voters.filter(move |sid| self.grace != Grace::Over && *sid != member.id() && !self.has_answered(*sid))
    }

    /// Starts the grace period when a quorum has answered, and logs its end.
    pub(crate) fn run_grace_timer(&mut self, member: &Member, now: Millis, out: &mut Outbox) {
        let Some(awaited) = self.awaited_voters(member).next() else {
            return;
        };
        if member.limits().bootstrap_needs_all || !member.is_quorum_with(|sid| self.has_answered(sid)) {
            return;
        }

        if self.grace == Grace::NotStarted {
            let limits = member.limits();
            let grace_ms = limits.suspect_timeouts_ms(GRACE_TIMEOUT_FACTOR).min(limits.init_ms);
            self.grace = Grace::Until(now.plus(grace_ms));
        }
        if matches!(self.grace, Grace::Until(end) if now >= end) {
            self.grace = Grace::Over;
            if member.votes() {
                Probe::GracePeriodEnds.reach();
                out.push(Action::LogEvent(ZabEvent::StartsWithout { member: awaited }));
            }
        }
    }

    /// Returns whether this leader must skip epochs after a voter's `hello`: it has data, it needed the votes of empty
    /// members, and that voter is empty.
    ///
    /// A founder that has promised an epoch below the gap is still treated as empty, because that promise may have been
    /// to another empty member. A designated leader never skips: it continues a term that had a quorum.
    pub(crate) fn must_skip_epochs(
        &self,
        hello: &Hello,
        member: &Member,
        local: &LocalState,
        election: &Election,
    ) -> bool {
        let accepted = hello.accepted_epoch.to_u32();
        let is_founder = hello.origin == Some(DataOrigin::Founder);
        let is_blank = accepted == 0 || (is_founder && accepted < RECOVERY_EPOCH_GAP);
        // Without a founder, an empty member votes for one without transactions only if no member is lost.
        let has_lost_nothing = !is_founder && local.is_unused();
        if !is_blank || local.holds() == HeldData::Nothing || has_lost_nothing {
            return false;
        }

        // Use the election's votes to decide whether empty members were needed. The hellos cannot show that, because
        // hellos of members that abstained may complete the leader's quorum before a founder's hello arrives.
        let Some(outcome) = election.outcome() else {
            return false;
        };
        let voted_with_data = |sid: Sid| outcome.supporters.contains(&sid) && !self.is_known_empty(sid);
        !member.is_quorum_with(voted_with_data)
    }

    /// Returns whether this member may yield. It may not if the others might then need the vote of an empty member,
    /// which has forgotten what it acknowledged.
    ///
    /// `is_heard` returns whether this member still hears a voter. Only such a voter is assumed to be still empty: a
    /// voter sends no notification when it receives data, so a silent one may have data by now.
    pub(crate) fn permits_yield(
        &self,
        member: &Member,
        local: &LocalState,
        election: &Election,
        is_heard: impl Fn(Sid) -> bool,
    ) -> bool {
        let electorate = member.electorate();
        let is_present = |sid: Sid| sid != member.id() && election.is_reachable(sid);
        let is_still_empty = |sid: &Sid| is_present(*sid) && self.is_known_empty(*sid) && is_heard(*sid);
        let has_empty_voter = electorate.voters().iter().any(is_still_empty);
        let others_suffice = electorate.is_quorum(|sid| is_present(sid) && !self.is_known_empty(sid));
        let has_nothing_to_lose = local.holds() == HeldData::Nothing;
        has_nothing_to_lose || !has_empty_voter || others_suffice
    }

    /// Returns whether `sid` last reported an ensemble id without any transaction.
    pub(crate) fn is_unused(&self, sid: Sid) -> bool {
        self.answers.get(&sid) == Some(&Answer::Unused)
    }

    /// Returns whether a voter has answered that runs ZooKeeper. An empty member does not abstain for such a voter.
    pub(crate) fn knows_zookeeper_voter(&self) -> bool {
        self.answers.values().any(|answer| *answer == Answer::Unreported)
    }

    fn has_answered(&self, sid: Sid) -> bool {
        self.answers.contains_key(&sid)
    }

    /// Returns whether `sid` last reported that it has no data.
    fn is_known_empty(&self, sid: Sid) -> bool {
        self.answers.get(&sid) == Some(&Answer::Empty)
    }
}
