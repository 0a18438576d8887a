//! Tracks the recovered survivors that an empty member has heard of (`restored`). A member that has adopted a
//! survivor's history counts as that survivor, if the empty member has promised an epoch to the survivor.
//!
//! Invariant: an empty member votes for a survivor only while it knows of no survivor with a different seed. Their
//! votes do not show which is further ahead, so an operator has to choose.

use alloc::vec::Vec;

use ids::{Epoch, Millis, Sid};

use super::{Election, ElectionAction};
use crate::origin::{DataOrigin, EnsembleId, HeldData};
use crate::restored::predates_restore;
use crate::standing::{Occasion, Standing};
use crate::vote::{Notification, Vote};

impl Election {
    /// Returns two voters that were recovered separately, if this member is empty and has heard both.
    pub(crate) fn rival_survivors(&self) -> Option<(Sid, Sid)> {
        let (first, seed) = self.survivors.first_key_value()?;
        let (second, _) = self.survivors.iter().find(|(_, other_seed)| *other_seed != seed)?;
        Some((*first, *second))
    }

    /// Returns whether this member may adopt `vote` although it abstains.
    pub(super) fn is_for_survivor(&self, vote: &Vote) -> bool {
        self.rival_survivors().is_none() && self.survivors.keys().any(|sid| vote.is_for(*sid))
    }

    /// Records whether `from` is a survivor. When a rivalry begins or ends, a running election restarts: that withdraws
    /// this member's vote, and makes the survivors repeat theirs.
    pub(super) fn note_survivor(
        &mut self,
        from: Sid,
        notification: &Notification,
        now: Millis,
        out: &mut Vec<ElectionAction>,
    ) {
        let had_rivals = self.rival_survivors().is_some();
        self.survivors.remove(&from);
        if let Some(seed) = self.electable_seed(from, notification)
            && self.electorate.is_voter(from)
        {
            self.survivors.insert(from, seed);
        }
        let has_rivals = self.rival_survivors().is_some();
        if has_rivals != had_rivals {
            self.restart_if_running(now, out);
        }
    }

    /// Returns the seed of the recovery that `from` belongs to, if this member is empty and would count for `from`.
    fn electable_seed(&self, from: Sid, notification: &Notification) -> Option<EnsembleId> {
        match (self.standing, notification.holds) {
            (Standing::Blank | Standing::Pledged(_), HeldData::DataOf(id)) => {
                let occasion = Occasion {
                    leader: DataOrigin::Decided(id),
                    ..Occasion::default()
                };
                id.seed().filter(|_| self.standing.counts(occasion))
            }
            // A member does not report its id while that is tentative, so only the epoch of its own history shows that
            // it has begun a term since the recovery. Its id is compared before a promise counts.
            (Standing::Pledged(seed), HeldData::Data) if notification.vote.is_for(from) => {
                let epoch = Epoch::new(u32::try_from(notification.vote.epoch).ok()?);
                (!predates_restore(epoch, self.epochs.accepted)).then_some(seed)
            }
            _ => None,
        }
    }
}
