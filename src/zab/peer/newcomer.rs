//! Election rules for a member without data. It may be new or wiped, and cannot tell which, so it defers to members
//! with data.
//!
//! Notifications report whether their sender has data. Once an empty member learns of data, it abstains until it has
//! adopted a history. If no member has data, all of them vote, which is how an ensemble first starts.
//!
//! Invariant: members that have lost their data cannot outvote a history that the ensemble acknowledged.
//!
//! Java members do not report whether they have data. With them, an empty member votes as it does in ZooKeeper.

use alloc::collections::BTreeSet;

use ids::{Millis, Sid};

use super::{Part, Peer};
use crate::election::Candidacy;
use crate::origin::{EnsembleId, Holds, Origin};
use crate::outbox::{Action, News, Outbox};
use crate::restored;
use crate::vote::Notification;

/// How long an abstaining member looks for a leader before it logs a warning. It usually finds one sooner.
const PATIENCE_MS: i64 = 5_000;
/// The interval between such warnings.
const COMPLAINT_EVERY_MS: i64 = 60_000;

/// The state that decides whether a member without data may vote.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// The id for the ensemble if this member becomes its first leader.
    pub new_id: EnsembleId,
    may_begin: bool,
    /// The first member known to have data. It is kept if that member disconnects, because its data still exists.
    owner: Option<Sid>,
    complain_at: Option<Millis>,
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
            owner: None,
            complain_at: None,
            foreign: BTreeSet::new(),
            unrelated: BTreeSet::new(),
            late: None,
        }
    }
}

impl Peer {
    /// Returns what this member reports about its data.
    pub(super) fn holds(&self) -> Holds {
        self.epochs.holds(self.history.last())
    }

    /// Returns whether this member has no saved state and is not a founder.
    pub(super) fn is_new(&self) -> bool {
        self.epochs.are_blank() && self.epochs.origin != Origin::Founder
    }

    /// Returns whether this member abstains from elections.
    pub(super) fn abstains(&self) -> bool {
        self.is_new() && (!self.newcomer.may_begin || self.newcomer.owner.is_some())
    }

    /// Returns what this member votes with.
    pub(super) fn candidacy(&self) -> Candidacy {
        if self.epochs.seed().is_some() {
            return restored::CANDIDACY;
        }
        let last = Some(self.history.last()).filter(|_| !self.abstains());
        Candidacy { last, current_epoch: self.epochs.current }
    }

    /// Returns whether this member was just restored, and `sid` is known to have other data.
    pub(super) fn is_unrelated(&self, sid: Sid) -> bool {
        self.epochs.seed().is_some() && self.newcomer.unrelated.contains(&sid)
    }

    /// Records whether a notification shows other data than this member was just restored to.
    pub(super) fn hear_whether_unrelated(&mut self, from: Sid, notification: &Notification, out: &mut Outbox) {
        self.newcomer.unrelated.remove(&from);
        if from == self.me || self.config().member(from).is_none() || !self.epochs.is_unrelated_to(notification) {
            return;
        }
        self.newcomer.unrelated.insert(from);
        if self.newcomer.foreign.insert(from) {
            out.push(Action::Tell(News::Foreign { member: from }));
        }
    }

    /// Handles another member's report about its data.
    pub(super) fn hear_what_it_holds(&mut self, from: Sid, holds: Holds, now: Millis, out: &mut Outbox) {
        if holds == Holds::Nothing || from == self.me || self.config().member(from).is_none() {
            return;
        }
        if let Some(late) = self.restored_late(from, holds) {
            if self.electorate.is_voter(from) && self.electorate.is_voter(self.me) {
                self.newcomer.late.get_or_insert((late, now.plus(PATIENCE_MS)));
            }
        } else if holds.is_foreign_to(self.holds()) && self.newcomer.foreign.insert(from) {
            out.push(Action::Tell(News::Foreign { member: from }));
        }
        let abstained = self.abstains();
        self.newcomer.owner.get_or_insert(from);
        if abstained || !self.abstains() {
            return;
        }
        match &mut self.part {
            Part::Looking => self.look(now, out),
            Part::Leading(leader) if !leader.is_active() => {
                out.push(Action::Tell(News::Resigns { reason: "another member has data, and this one has none" }));
                self.end_part(None, out);
            }
            Part::Learning(learner) => learner.abstain(),
            Part::Leading(_) | Part::Settling => {}
        }
    }

    /// Returns whichever of `other` and this member still has the seed from which the other one's id was derived.
    ///
    /// That member cannot vote with those restored earlier. It may have been restored a second time, and so have lost
    /// its promises and acknowledgements like a wiped member.
    fn restored_late(&self, other: Sid, holds: Holds) -> Option<Sid> {
        let (Holds::DataOf(theirs), Holds::DataOf(ours)) = (holds, self.holds()) else { return None };
        let is_late = |late: EnsembleId, earlier: EnsembleId| late != earlier && earlier.seed() == Some(late);
        is_late(theirs, ours).then_some(other).or(is_late(ours, theirs).then_some(self.me))
    }

    /// Reports why there is no leader, if the cause may be a member that has no data or was restored late.
    pub(super) fn complain(&mut self, now: Millis, out: &mut Outbox) {
        self.newcomer.late.take_if(|_| !matches!(self.part, Part::Looking));
        if let Some((late, at)) = self.newcomer.late.as_mut().filter(|(_, at)| now >= *at) {
            *at = now.plus(COMPLAINT_EVERY_MS);
            out.push(Action::Tell(News::WaitsForEarlierMembers { late: *late }));
        }
        let at = *self.newcomer.complain_at.get_or_insert(now.plus(PATIENCE_MS));
        if now >= at && matches!(self.part, Part::Looking) && self.abstains() {
            self.newcomer.complain_at = Some(now.plus(COMPLAINT_EVERY_MS));
            out.push(Action::Tell(News::Abstains { because: self.newcomer.owner }));
        }
    }
}
