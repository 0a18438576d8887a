//! Limits how many learners synchronise at once.
//!
//! After an outage, hundreds of observers may reconnect together and take disk and network capacity from the voters. An
//! observer over the limit is disconnected and retries. Voters count toward the limit but are never rejected, because
//! writes need them.
//!
//! There is no queue, because a retry may find a different sync method or a different leader.

use super::Leader;
use crate::message::LinkId;
use crate::outbox::CloseReason;
use crate::sync::{SyncKind, SyncPlan};

impl Leader {
    /// Returns a close reason if the learner on `link` is over the limit and must retry.
    pub(super) fn check_sync_limit(&self, link: LinkId, plan: SyncPlan) -> Option<CloseReason> {
        let kind = plan.kind()?;
        let under_way = self.syncs_in_progress(kind);
        let limit = match kind {
            SyncKind::Diff => self.limits.diff_syncs_max,
            SyncKind::Snap => self.limits.snap_syncs_max,
        };
        let is_over = self.handlers[&link].is_observer && under_way >= limit;
        is_over.then_some(CloseReason::TooManySyncs { kind, under_way })
    }

    /// Counts the syncs of `kind` in progress. A sync ends when the learner has everything on disk.
    fn syncs_in_progress(&self, kind: SyncKind) -> usize {
        self.handlers
            .values()
            .filter(|handler| handler.sync_kind == Some(kind) && !handler.has_acked_new_leader)
            .count()
    }
}

#[cfg(test)]
mod tests;
