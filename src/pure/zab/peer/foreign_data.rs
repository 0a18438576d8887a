//! Tracks the members whose data belongs to another ensemble, or does not come from the state that this member was
//! restored to.
//!
//! Invariant: only members of the committed configuration are recorded, and each is logged at most once.

use alloc::collections::BTreeSet;

use ids::Sid;

use super::local_state::LocalState;
use super::member::Member;
use crate::origin::{EnsembleId, HeldData};
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::vote::Notification;

/// The members that are known to have other data than this one.
#[derive(Debug, Default)]
pub(super) struct ForeignData {
    /// The members that have been logged as foreign.
    reported: BTreeSet<Sid>,
    /// If this member was just restored: the members whose last notification showed other data.
    unrelated: BTreeSet<Sid>,
}

impl ForeignData {
    /// Records whether a notification shows other data than this member was just restored to.
    pub(crate) fn on_notification(
        &mut self,
        from: Sid,
        notification: &Notification,
        member: &Member,
        local: &LocalState,
        out: &mut Outbox,
    ) {
        if member.is_other_member(from) && local.epochs().is_unrelated_to(notification) {
            self.unrelated.insert(from);
            self.report(from, out);
        } else {
            self.unrelated.remove(&from);
        }
    }

    /// Logs that `member` has another ensemble's data, unless that was logged before.
    pub(crate) fn report(&mut self, member: Sid, out: &mut Outbox) {
        let is_new = self.reported.insert(member);
        if is_new {
            out.push(Action::LogEvent(ZabEvent::Foreign { member }));
        }
    }

    /// Returns whether this member was just restored, and `sid` is known to have other data.
    pub(crate) fn is_unrelated(&self, sid: Sid, local: &LocalState) -> bool {
        local.is_just_restored() && self.unrelated.contains(&sid)
    }
}

/// Returns the member that was restored late, if one of `me` and `other` was. Such a member still has the seed, whereas
/// the second member already has an id derived from that seed.
///
/// The member that was restored late cannot vote together with those restored earlier. It may have been restored a
/// second time, and so have lost its promises and acknowledgements like a wiped member.
pub(super) fn restored_late(me: Sid, ours: HeldData, other: Sid, theirs: HeldData) -> Option<Sid> {
    let (HeldData::DataOf(ours), HeldData::DataOf(theirs)) = (ours, theirs) else {
        return None;
    };
    let is_seed_of = |seed: EnsembleId, id: EnsembleId| seed != id && id.seed() == Some(seed);
    if is_seed_of(theirs, ours) {
        Some(other)
    } else if is_seed_of(ours, theirs) {
        Some(me)
    } else {
        None
    }
}
