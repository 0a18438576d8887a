//! Limits how many learners synchronise at once.
//!
//! After an outage, hundreds of observers may reconnect together and take disk and network capacity from the voters. An
//! observer over the limit is disconnected and retries. Voters count toward the limit but are never rejected, because
//! writes need them.
//!
//! There is no queue, because a retry may find a different sync method or a different leader.

use probe::Probe;

use super::learners::Learners;
use super::term::Offer;
use crate::message::LinkId;
use crate::outbox::{CloseReason, Outbox};
use crate::sync::{SyncKind, SyncPlan};

impl Learners {
    /// Takes the first step of `plan` for the learner on `link`, unless it is over the limit and must retry.
    pub(super) fn follow_plan(&mut self, link: LinkId, plan: SyncPlan, offer: &Offer, out: &mut Outbox) {
        if let Some(kind) = plan.kind()
            && self.on(link).is_observer
        {
            let limit = match kind {
                SyncKind::Diff => offer.term.limits.diff_syncs_max,
                SyncKind::Snap => offer.term.limits.snap_syncs_max,
            };
            let under_way = self.syncs_in_progress(kind);
            if under_way >= limit {
                Probe::SyncLimitRejectsObserver.reach();
                return self.close(link, CloseReason::TooManySyncs { kind, under_way }, out);
            }
        }
        self.on(link).follow_plan(plan, offer, out);
    }

    /// Counts the syncs of `kind` in progress.
    pub(super) fn syncs_in_progress(&self, kind: SyncKind) -> usize {
        let kinds = self.iter().filter_map(|handler| handler.stage().sync_kind());
        kinds.filter(|other| *other == kind).count()
    }
}

#[cfg(test)]
mod tests;
