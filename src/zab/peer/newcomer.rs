//! Election rules for a member without data. It may be new or wiped, and cannot tell which, so it defers to members
//! with data.
//!
//! Notifications report whether their sender has data. Once an empty member learns of data, it abstains until it has
//! adopted a history. If no member has data, all of them vote, which is how an ensemble first starts (`founding`).
//!
//! Invariant: members that have lost their data cannot outvote a history that the ensemble acknowledged.
//!
//! Java members do not report whether they have data. With them, an empty member votes as it does in ZooKeeper.

use alloc::collections::BTreeSet;

use ids::{Millis, Sid};
use probe::Probe;

use super::{Peer, PeerMode};
use crate::election::Candidacy;
use crate::origin::{DataOrigin, EnsembleId, HeldData};
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::restored;
use crate::vote::Notification;

/// How long an abstaining member looks for a leader before it logs a warning. It usually finds one sooner.
const WARN_AFTER_MS: i64 = 5_000;
/// The interval between such warnings.
const WARN_INTERVAL_MS: i64 = 60_000;

/// The state that decides whether a member without data may vote.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// The id for the ensemble if this member becomes its first leader.
    pub new_id: EnsembleId,
    may_begin: bool,
    /// The first member known to have data. It is kept if that member disconnects, because its data still exists.
    data_holder: Option<Sid>,
    warn_at: Option<Millis>,
    /// The separately recovered members that were known at the last tick.
    rivals: Option<(Sid, Sid)>,
    /// Members with the data of another ensemble.
    foreign: BTreeSet<Sid>,
    /// If this member was just restored: the members whose last notification showed other data.
    unrelated: BTreeSet<Sid>,
    /// In this election: a voter that was restored late, and when to report that it prevents a quorum.
    late: Option<(Sid, Millis)>,
}

impl Newcomer {
    pub fn new(new_id: EnsembleId, may_begin: bool) -> Newcomer {
        Newcomer {
            new_id,
            may_begin,
            data_holder: None,
            warn_at: None,
            rivals: None,
            foreign: BTreeSet::new(),
            unrelated: BTreeSet::new(),
            late: None,
        }
    }

    /// Gives a member that has just begun to abstain time to find a leader before it logs a warning.
    pub fn restart_warning_timer(&mut self) {
        self.warn_at = None;
    }
}

impl Peer {
    /// Returns what this member reports about its data.
    pub(super) fn holds(&self) -> HeldData {
        match self.epochs.holds(self.history.last()) {
            // Empty members must not create a new ensemble next to it.
            HeldData::Nothing if self.is_damaged => HeldData::Data,
            held => held,
        }
    }

    /// Returns whether this member has no saved state and is not a founder.
    pub(super) fn is_new(&self) -> bool {
        self.epochs.are_blank() && self.epochs.origin != DataOrigin::Founder
    }

    /// Returns whether this member abstains from elections.
    pub(super) fn abstains(&self) -> bool {
        self.is_damaged || (self.is_new() && (!self.newcomer.may_begin || self.newcomer.data_holder.is_some()))
    }

    /// Returns what this member votes with.
    pub(super) fn candidacy(&self) -> Candidacy {
        let own = Candidacy {
            last: Some(self.history.last()),
            current_epoch: self.epochs.current,
        };
        let candidacy = if self.epochs.seed().is_some() {
            restored::CANDIDACY
        } else {
            own
        };
        Candidacy {
            last: candidacy
                .last
                .filter(|_| !self.abstains() && !self.support.is_yielding()),
            ..candidacy
        }
    }

    /// Returns whether this member was just restored, and `sid` is known to have other data.
    pub(super) fn is_unrelated(&self, sid: Sid) -> bool {
        self.epochs.seed().is_some() && self.newcomer.unrelated.contains(&sid)
    }

    /// Records whether a notification shows other data than this member was just restored to.
    pub(super) fn note_unrelated(&mut self, from: Sid, notification: &Notification, out: &mut Outbox) {
        self.newcomer.unrelated.remove(&from);
        if from == self.me || self.config().member(from).is_none() || !self.epochs.is_unrelated_to(notification) {
            return;
        }
        self.newcomer.unrelated.insert(from);
        if self.newcomer.foreign.insert(from) {
            out.push(Action::Tell(ZabEvent::Foreign { member: from }));
        }
    }

    /// Handles another member's report about its data.
    pub(super) fn note_held_data(&mut self, from: Sid, holds: HeldData, now: Millis, out: &mut Outbox) {
        if holds == HeldData::Nothing || from == self.me || self.config().member(from).is_none() {
            return;
        }
        if let Some(late) = self.restored_late(from, holds) {
            if self.electorate.is_voter(from) && self.electorate.is_voter(self.me) {
                self.newcomer.late.get_or_insert((late, now.plus(WARN_AFTER_MS)));
            }
        } else if holds.is_foreign_to(self.holds()) && self.newcomer.foreign.insert(from) {
            out.push(Action::Tell(ZabEvent::Foreign { member: from }));
        }
        let abstained = self.abstains();
        self.newcomer.data_holder.get_or_insert(from);
        if abstained || !self.abstains() {
            return;
        }
        Probe::EmptyMemberStartsAbstaining.reach();
        match &mut self.mode {
            PeerMode::Looking => self.start_election(now, out),
            PeerMode::Leading(leader) if !leader.is_active() => {
                out.push(Action::Tell(ZabEvent::Resigns {
                    reason: "another member has data, and this one has none",
                }));
                self.end_term(None, out);
            }
            PeerMode::Learning(learner) => learner.abstain(),
            PeerMode::Leading(_) | PeerMode::Settling => {}
        }
    }

    /// Returns whichever of `other` and this member still has the seed from which the other one's id was derived.
    ///
    /// That member cannot vote with those restored earlier. It may have been restored a second time, and so have lost
    /// its promises and acknowledgements like a wiped member.
    fn restored_late(&self, other: Sid, holds: HeldData) -> Option<Sid> {
        let (HeldData::DataOf(theirs), HeldData::DataOf(ours)) = (holds, self.holds()) else {
            return None;
        };
        let is_late = |late: EnsembleId, earlier: EnsembleId| late != earlier && earlier.seed() == Some(late);
        is_late(theirs, ours)
            .then_some(other)
            .or(is_late(ours, theirs).then_some(self.me))
    }

    /// Reports why there is no leader, if the cause may be a member that has no data, is damaged, was restored late, or
    /// was recovered in addition to another.
    pub(super) fn warn_if_leaderless(&mut self, now: Millis, out: &mut Outbox) {
        self.newcomer.late.take_if(|_| !matches!(self.mode, PeerMode::Looking));
        if let Some((late, at)) = self.newcomer.late.as_mut().filter(|(_, at)| now >= *at) {
            *at = now.plus(WARN_INTERVAL_MS);
            out.push(Action::Tell(ZabEvent::WaitsForEarlierMembers { late: *late }));
        }
        let rivals = self.election.rival_survivors();
        if core::mem::replace(&mut self.newcomer.rivals, rivals).is_none() && rivals.is_some() {
            self.newcomer.warn_at = Some(now);
        }
        let at = *self.newcomer.warn_at.get_or_insert(now.plus(WARN_AFTER_MS));
        if now >= at && matches!(self.mode, PeerMode::Looking) && self.abstains() {
            self.newcomer.warn_at = Some(now.plus(WARN_INTERVAL_MS));
            out.push(Action::Tell(match rivals {
                Some((first, second)) => ZabEvent::RivalSurvivors { first, second },
                None if self.is_damaged => ZabEvent::WaitsToHeal,
                None => ZabEvent::Abstains {
                    because: self.newcomer.data_holder,
                },
            }));
        }
    }
}
