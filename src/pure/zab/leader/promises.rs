//! The leader's collection of promises, which show that its history has every committed transaction.
//!
//! A voter with a newer history is disconnected, so that it can win the next election. A *joiner* votes only in the
//! proposed configuration, and cannot be elected. Refusing its promise could leave the ensemble without a leader for
//! good. The promise of a joiner with a newer history therefore counts, and its log is truncated.
//!
//! A voter promises each epoch only once. If that promise is refused, or its link breaks first, the promise is *lost*.
//! A leader that needs it resigns, because only a new epoch can get another.
//!
//! Invariant: the leader adopts its epoch only if every quorum of either configuration includes a member that has
//! promised and is not ahead. No transaction that the leader lacks was therefore committed.

use alloc::collections::{BTreeMap, BTreeSet};

use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

use super::handler::LearnerHandler;
use super::learners::Learners;
use super::stage::HandlerStage;
use super::term::Term;
use crate::electorate::Electorate;
use crate::outbox::CloseReason;
use crate::settings::CONNECT_TIMEOUT_FACTOR;

/// How far a member's history reaches. A more recent history compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct HistoryEnd {
    pub(super) current_epoch: Epoch,
    pub(super) last: Zxid,
}

/// The promises of one epoch.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// The voters whose promises count.
    promised: BTreeSet<Sid>,
    /// The joiners in `promised` whose history is newer than the leader's.
    joiners_ahead: BTreeSet<Sid>,
    /// The voters whose promise is lost, each with the time at which the leader learned that.
    lost: BTreeMap<Sid, Millis>,
}

impl Promises {
    /// Returns the voters whose promises count.
    pub(super) fn voters(&self) -> &BTreeSet<Sid> {
        &self.promised
    }

    /// Counts the promise of the leader `me`, which has saved the epoch as accepted.
    pub(super) fn count_own(&mut self, me: Sid) {
        self.promised.insert(me);
    }

    /// Counts the promise of a learner whose history ends at `theirs`, if it is a voter.
    ///
    /// # Errors
    /// If the learner must be disconnected, because it is ahead of `ours` and is not a joiner.
    pub(super) fn count(
        &mut self,
        handler: &LearnerHandler,
        theirs: HistoryEnd,
        ours: HistoryEnd,
        electorate: &Electorate,
    ) -> Result<(), CloseReason> {
        let sid = handler.sid;
        let is_voter = handler.is_voter(electorate);
        if theirs > ours {
            let is_joiner = is_voter && !electorate.committed().verifier().is_voter(sid);
            if !is_joiner {
                Probe::LearnerAheadOfLeader.reach();
                if is_voter {
                    self.lost.insert(sid, handler.heartbeat.heard());
                }
                return Err(CloseReason::Ahead);
            }
            Probe::JoinerAheadOfLeader.reach();
            self.joiners_ahead.insert(sid);
        }

        if is_voter {
            self.promised.insert(sid);
        }
        Ok(())
    }

    /// Records that `voter` has connected with this epoch already accepted. Its promise is lost unless it was counted.
    pub(super) fn on_already_accepted(&mut self, voter: Sid, now: Millis) {
        if !self.promised.contains(&voter) {
            self.lost.entry(voter).or_insert(now);
        }
    }

    /// Returns whether the leader may adopt the epoch.
    pub(super) fn are_sufficient(&self, term: &Term) -> bool {
        // If the members that may be ahead are a quorum, they may have committed a transaction that this leader lacks.
        let may_be_ahead = |sid| !self.promised.contains(&sid) || self.joiners_ahead.contains(&sid);
        term.is_quorum(&self.promised) && !term.electorate.may_be_quorum(may_be_ahead)
    }

    /// Returns whether the epoch cannot get its quorum without a lost promise. A voter that is still storing its promise
    /// is awaited, however slow its disk is.
    pub(super) fn need_lost_one(&self, term: &Term, learners: &Learners, now: Millis) -> bool {
        let Some(first_lost_at) = self.lost.values().min() else {
            return false;
        };

        let wait_ms = term.limits.suspect_timeouts_ms(CONNECT_TIMEOUT_FACTOR);
        // The members of a restored ensemble are started one by one, and a failed first term can need an operator.
        let awaits_connections = term.origins.is_just_restored() || now < first_lost_at.plus(wait_ms);
        let may_promise = |sid| match learners.with_id(sid) {
            _ if self.lost.contains_key(&sid) => false,
            Some(handler) => handler.stage() == HandlerStage::Promising,
            None => awaits_connections,
        };
        !term
            .electorate
            .is_quorum(|sid| self.promised.contains(&sid) || may_promise(sid))
    }
}
