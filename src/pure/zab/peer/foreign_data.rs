//! Tracks the members whose data is not that of this member's ensemble.
//!
//! Invariant: only members of the committed configuration are recorded, and each is logged at most once.

use alloc::collections::BTreeSet;

use ids::{Millis, Sid};

use super::member::Member;
use crate::leader::Leader;
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::standing::Relation;

/// How often a leader dials the voters that do not follow it. One of them may have been recovered, and may no longer
/// list the others.
const SEARCH_INTERVAL_MS: i64 = 10_000;

/// The members that are known to have other data than this one.
#[derive(Debug, Default)]
pub(super) struct ForeignData {
    /// The members that have been logged as foreign.
    reported: BTreeSet<Sid>,
    /// The members whose last notification showed data that this one must not adopt.
    unrelated: BTreeSet<Sid>,
    /// The voter that still has the seed from which another voter's id is derived, if the current election has one. It
    /// may have been restored a second time, so the two do not vote together.
    restored_late: Option<Sid>,
    /// When this member next dials its absent voters, if it leads.
    search_at: Millis,
}

impl ForeignData {
    /// Records what the data of `from` is to this member's.
    pub(crate) fn on_notification(&mut self, from: Sid, relation: Relation, member: &Member, out: &mut Outbox) {
        self.unrelated.remove(&from);
        if !member.is_other_member(from) {
            return;
        }
        if !relation.may_adopt() {
            self.unrelated.insert(from);
        }

        let late = match relation {
            Relation::Same | Relation::Unknown => return,
            Relation::FromOurSeed => member.id(),
            Relation::OurSeed => from,
            Relation::BeforeOurRestore | Relation::RestoredSince | Relation::Successor | Relation::Foreign => {
                return self.report(from, out);
            }
        };
        if member.votes() && member.is_other_voter(from) {
            self.restored_late.get_or_insert(late);
        }
    }

    /// Returns whether `sid` is known to have data that this member must not adopt.
    pub(crate) fn is_unrelated(&self, sid: Sid) -> bool {
        self.unrelated.contains(&sid)
    }

    /// Returns the voter that was restored late, and so may prevent a quorum in this election.
    pub(crate) fn restored_late(&self) -> Option<Sid> {
        self.restored_late
    }

    /// Records that an election has ended.
    pub(crate) fn on_elected(&mut self, now: Millis) {
        self.restored_late = None;
        self.search_at = now.plus(SEARCH_INTERVAL_MS);
    }

    /// Lets a leader dial its absent voters from time to time. They reply with what they have.
    pub(crate) fn search(&mut self, leader: &Leader, member: &Member, now: Millis, out: &mut Outbox) {
        if now < self.search_at {
            return;
        }
        self.search_at = now.plus(SEARCH_INTERVAL_MS);
        let is_present = |sid: &Sid| *sid == member.id() || leader.handlers().any(|(_, handler)| handler.sid == *sid);
        if !member.electorate().voters().iter().all(is_present) {
            out.push(Action::ConnectAll);
        }
    }

    /// Logs that `member` has another ensemble's data, unless that was logged before.
    fn report(&mut self, member: Sid, out: &mut Outbox) {
        let is_new = self.reported.insert(member);
        if is_new {
            out.push(Action::LogEvent(ZabEvent::Foreign { member }));
        }
    }
}
