//! What each voter's data is to this server's: another ensemble's, or that of a recovered survivor (`restored`). A member
//! that has adopted a survivor's history counts as that survivor, if this member has promised an epoch to the survivor.
//!
//! Invariant: an empty member votes for a survivor only while it knows of no survivor with a different seed. Their
//! votes do not show which is further ahead, so an operator has to choose.

use alloc::collections::{BTreeMap, BTreeSet};

use ids::{Epoch, Sid};

use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::origin::{DataOrigin, EnsembleId, HeldData};
use crate::outbox::Epochs;
use crate::restored::predates_restore;
use crate::standing::{Lineage, Occasion, Relation, Standing, relate};
use crate::vote::{Notification, PeerState, Vote};

/// This server's data, and what the last notification of each voter has shown about that voter's.
#[derive(Debug)]
pub(super) struct Kinship {
    standing: Standing,
    /// This server's saved epochs, which show where its data comes from.
    epochs: Epochs,
    /// The data that this server reports in its notifications.
    holds: HeldData,
    /// Voters with another ensemble's data. Votes by them and for them are ignored.
    foreign_voters: BTreeSet<Sid>,
    /// The voters for which this server may vote although it has no data, each with its recovery seed. They have the
    /// history of a *survivor*, on which `ringkeeper recover` was run.
    survivors: BTreeMap<Sid, EnsembleId>,
}

impl Kinship {
    /// Starts without data.
    pub(super) fn new() -> Kinship {
        Kinship {
            standing: Standing::Blank,
            epochs: Epochs::default(),
            holds: HeldData::default(),
            foreign_voters: BTreeSet::new(),
            survivors: BTreeMap::new(),
        }
    }

    /// Sets what this server has on its disk.
    pub(super) fn set_own_data(&mut self, standing: Standing, epochs: Epochs, holds: HeldData) {
        self.standing = standing;
        self.epochs = epochs;
        self.holds = holds;
    }

    /// Records what a notification shows about the data of `voter`.
    pub(super) fn record(&mut self, voter: Sid, notification: &Notification) {
        if self.relation_to(notification).may_share_votes() {
            self.foreign_voters.remove(&voter);
        } else {
            self.foreign_voters.insert(voter);
        }
        match self.electable_seed(voter, notification) {
            Some(seed) => self.survivors.insert(voter, seed),
            None => self.survivors.remove(&voter),
        };
    }

    /// Forgets the servers that are no longer voters.
    pub(super) fn retain_voters(&mut self, electorate: &Electorate) {
        self.foreign_voters.retain(|sid| electorate.is_voter(*sid));
        self.survivors.retain(|sid, _| electorate.is_voter(*sid));
    }

    /// Returns the data that this server reports.
    pub(super) fn holds(&self) -> HeldData {
        self.holds
    }

    /// Returns whether this server's files are a copy, which may be out of date.
    pub(super) fn is_copy(&self) -> bool {
        self.standing == Standing::Copied
    }

    /// Returns whether this server's ensemble began with the recovery of a survivor.
    pub(super) fn is_recovered(&self) -> bool {
        self.epochs.origin.id().is_some_and(EnsembleId::is_recovered)
    }

    /// Returns what the sender's data is to this server's.
    pub(super) fn relation_to(&self, notification: &Notification) -> Relation {
        relate(Lineage::of_member(self.epochs), Lineage::of_sender(notification))
    }

    /// Returns whether `voter` has another ensemble's data.
    pub(super) fn is_foreign(&self, voter: Sid) -> bool {
        self.foreign_voters.contains(&voter)
    }

    /// Returns whether the sender runs Ringkeeper and is known to have the data of this ensemble. A server of another
    /// ensemble may have taken over the address of a member, and must not be joined.
    pub(super) fn shares_data_with(&self, from: Sid, notification: &Notification, config_text: &str) -> bool {
        let is_same_ensemble = match (self.holds, notification.holds) {
            (HeldData::Nothing, _) | (_, HeldData::Nothing) => false,
            (HeldData::DataOf(_), HeldData::DataOf(_)) => self.relation_to(notification) == Relation::Same,
            // At least one ensemble id is unknown, so the member lists must be equal instead.
            _ => notification.config.as_deref() == Some(config_text),
        };
        is_same_ensemble && notification.is_ringkeeper && !self.is_foreign(from)
    }

    /// Returns two voters that were recovered separately, if this member is empty and has heard both.
    pub(super) fn rival_survivors(&self) -> Option<(Sid, Sid)> {
        let (first, seed) = self.survivors.first_key_value()?;
        let (second, _) = self.survivors.iter().find(|(_, other_seed)| *other_seed != seed)?;
        Some((*first, *second))
    }

    /// Returns whether this member may adopt `vote` although it abstains.
    pub(super) fn is_for_survivor(&self, vote: &Vote) -> bool {
        self.rival_survivors().is_none() && self.survivors.keys().any(|sid| vote.is_for(*sid))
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

/// Returns whether a notification to `me` shows that its sender has an ensemble id, but no committed transaction.
///
/// Only the vote of a running election shows that, and only voters get it. Other servers get the vote of the previous
/// election, after which the sender may have had writes.
pub(crate) fn is_from_unused_member(notification: &Notification, me: Sid) -> bool {
    let lists_us = |text: &str| EnsembleConfig::parse(text).is_ok_and(|list| list.verifier().is_voter(me));
    matches!(notification.holds, HeldData::DataOf(_))
        && notification.state == PeerState::Looking
        && notification.vote.zxid == 0
        && notification.config.as_deref().is_some_and(lists_us)
}
