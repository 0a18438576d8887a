//! The phase in which an elected leader establishes its epoch, and the limits on how long it waits for a quorum.
//!
//! Its voters may have changed their votes, or may be unable to reach it. Normally it waits for `init_ms`. If a voter
//! reports that it is looking for a leader and has not connected since, it waits only for `epoch_timeout_ms`
//! (ZooKeeper's `leader.maxTimeToWaitForEpoch`). Regardless of both limits, it resigns as soon as too few voters
//! support it (`peer::support`).
//!
//! Invariant: the steps follow each other in order. The epoch rises only in the first, and is sent only once it is saved.

use alloc::collections::BTreeSet;
use core::mem;

use ids::{Epoch, Millis, Sid};
use probe::Probe;

use super::Resignation;
use super::learners::Learners;
use super::promises::{HistoryEnd, Promises};
use super::stage::HandlerStage;
use super::term::Term;
use crate::message::{Hello, LinkId};
use crate::outbox::{Action, Outbox, ZabEvent};

/// The time in which a successor must store its epoch after a handover, as a multiple of `suspect_ms`. Storing the
/// epoch takes several disk syncs, so the limit is generous. By default it is still far below `initLimit`, so that a
/// successor whose disk has stalled is replaced soon.
const SUCCESSOR_DISK_FACTOR: i64 = 8;

/// The state that a leader has only until it is active.
#[derive(Debug)]
pub(super) struct EpochStart {
    step: Step,
    /// This member's epoch and last zxid when it was elected. No member of the quorum may be ahead of this.
    elected_with: HistoryEnd,
    elected_at: Millis,
    /// The deadline of the current step.
    deadline: Millis,
}

#[derive(Debug)]
enum Step {
    /// Waiting for a quorum's hellos.
    AwaitingHellos {
        /// The voters whose hellos have determined the epoch, including this leader.
        greeted: BTreeSet<Sid>,
        /// The voters that reported looking for a leader and have not connected since.
        looking: BTreeSet<Sid>,
    },
    /// Saving the new epoch as accepted.
    SavingAccepted(Promises),
    /// Waiting for a quorum's promises.
    AwaitingPromises(Promises),
    /// Saving the new epoch as current.
    SavingCurrent,
    /// Sending the history and waiting for a quorum to acknowledge NEWLEADER.
    Syncing,
}

impl EpochStart {
    /// Starts to wait for hellos, unless the leader is a quorum by itself.
    pub(super) fn new(term: &Term, elected_with: HistoryEnd, now: Millis, out: &mut Outbox) -> EpochStart {
        let mut start = EpochStart {
            step: Step::AwaitingHellos {
                greeted: BTreeSet::from([term.me]),
                looking: BTreeSet::new(),
            },
            elected_with,
            elected_at: now,
            deadline: now.plus(term.limits.init_ms),
        };
        start.choose_epoch(term, out);
        start
    }

    /// Returns whether too few voters have connected so far.
    pub(super) fn awaits_hellos(&self) -> bool {
        matches!(self.step, Step::AwaitingHellos { .. })
    }

    /// Returns whether the epoch is saved as accepted, and may be sent.
    pub(super) fn has_accepted_epoch(&self) -> bool {
        !matches!(self.step, Step::AwaitingHellos { .. } | Step::SavingAccepted(_))
    }

    /// Returns whether the epoch lacks its quorum of promises, although it was sent.
    pub(super) fn awaits_promises(&self) -> bool {
        matches!(self.step, Step::AwaitingPromises(_))
    }

    /// Returns whether the epoch is saved as current.
    pub(super) fn is_syncing(&self) -> bool {
        matches!(self.step, Step::Syncing)
    }

    /// Records that `voter` is looking for a leader, and so does not follow this one.
    pub(super) fn on_looking(&mut self, voter: Sid) {
        if let Step::AwaitingHellos { looking, .. } = &mut self.step {
            looking.insert(voter);
        }
    }

    /// Handles the hello of an admitted learner. Only those of voters affect the epoch. Otherwise an observer that
    /// reports a very high epoch could use up the range of epochs.
    pub(super) fn on_hello(&mut self, term: &mut Term, hello: &Hello, is_voter: bool, now: Millis, out: &mut Outbox) {
        match &mut self.step {
            Step::AwaitingHellos { greeted, looking } => {
                looking.remove(&hello.sid);
                if is_voter {
                    greeted.insert(hello.sid);
                    term.epoch = term.epoch.max(next_epoch(hello.accepted_epoch));
                    self.choose_epoch(term, out);
                }
            }
            Step::SavingAccepted(promises) | Step::AwaitingPromises(promises) => {
                if is_voter && hello.accepted_epoch == term.epoch {
                    promises.on_already_accepted(hello.sid, now);
                }
            }
            Step::SavingCurrent | Step::Syncing => {}
        }
    }

    /// Saves the epoch as accepted, once a quorum has sent its hellos.
    fn choose_epoch(&mut self, term: &Term, out: &mut Outbox) {
        if matches!(&self.step, Step::AwaitingHellos { greeted, .. } if term.is_quorum(greeted)) {
            self.step = Step::SavingAccepted(Promises::default());
            term.save_epochs(self.elected_with.current_epoch, out);
        }
    }

    /// Takes the next step after the epochs are on disk.
    pub(super) fn on_saved(&mut self, term: &Term, now: Millis) {
        self.step = match &mut self.step {
            Step::SavingAccepted(promises) => {
                promises.count_own(term.me);
                Step::AwaitingPromises(mem::take(promises))
            }
            Step::SavingCurrent => Step::Syncing,
            _ => unreachable!("no epoch save is pending in this step"),
        };
        self.deadline = now.plus(term.limits.init_ms);
    }

    /// Counts the promise of the learner on `link`, or disconnects it if it is ahead of this leader.
    pub(super) fn count_promise(
        &mut self,
        term: &Term,
        learners: &mut Learners,
        link: LinkId,
        theirs: HistoryEnd,
        out: &mut Outbox,
    ) {
        if let Step::AwaitingPromises(promises) = &mut self.step
            && let Err(reason) = promises.count(learners.on(link), theirs, self.elected_with, &term.electorate)
        {
            learners.close(link, reason, out);
        }
    }

    /// Saves the epoch as current, if enough members have promised it. Returns whether it does.
    pub(super) fn adopt_epoch(&mut self, term: &mut Term, out: &mut Outbox) -> bool {
        let promises = match &self.step {
            Step::AwaitingPromises(promises) if promises.are_sufficient(term) => promises,
            _ => return false,
        };

        term.electorate.begin_versions(term.epoch);
        term.origins.choose(promises.voters(), &term.electorate);
        self.step = Step::SavingCurrent;
        out.push(Action::LogEvent(ZabEvent::EpochBegins { epoch: term.epoch }));
        term.save_epochs(term.epoch, out);
        true
    }
}

/// The deadlines.
impl EpochStart {
    /// Shortens the deadline of the current step.
    pub(super) fn limit_deadline(&mut self, until: Millis) {
        self.deadline = self.deadline.min(until);
    }

    /// Extends the deadline if a voter waits for the transfer on `link`, which has made progress. Snapshots are sent one
    /// at a time, so a voter may also wait for that of an observer.
    pub(super) fn on_progress(&mut self, term: &Term, learners: &Learners, link: LinkId, now: Millis) {
        let mut voters = learners.iter().filter(|handler| handler.is_voter(&term.electorate));
        if self.is_syncing() && voters.any(|voter| voter.link == link || voter.stage() == HandlerStage::Snapshot) {
            self.deadline = now.plus(term.limits.init_ms);
        }
    }

    /// Resigns if waiting longer would only delay the next election.
    pub(super) fn check(&self, term: &Term, learners: &Learners, now: Millis) -> Option<Resignation> {
        // A successor gives up long before `initLimit` in its first steps, but gets extra time to store its epoch.
        let is_successor = self.deadline < self.elected_at.plus(term.limits.init_ms);
        let disk_ms = term.limits.suspect_timeouts_ms(SUCCESSOR_DISK_FACTOR);
        let deadline = match self.step {
            Step::SavingAccepted(_) if is_successor => self.elected_at.plus(disk_ms),
            _ => self.deadline,
        };
        if now >= deadline {
            return Some(self.timeout_reason(term, is_successor));
        }

        match &self.step {
            Step::AwaitingHellos { looking, .. } if !looking.is_empty() => {
                let is_over = now >= self.elected_at.plus(term.limits.epoch_timeout_ms);
                is_over.then_some("no quorum connected, and a voter started a new election")
            }
            Step::AwaitingPromises(promises) if promises.need_lost_one(term, learners, now) => {
                Probe::LeaderNeedsLostPromise.reach();
                Some("the quorum needs a voter that has a newer history or has already accepted this epoch")
            }
            _ => None,
        }
    }

    fn timeout_reason(&self, term: &Term, is_successor: bool) -> Resignation {
        match &self.step {
            Step::AwaitingHellos { .. } if is_successor => {
                "no quorum connected within twice ringkeeper.suspectAfterMs after the handover"
            }
            Step::AwaitingHellos { .. } => "no quorum connected within initLimit",
            Step::SavingAccepted(_) if is_successor => {
                "the local disk did not store the new epoch within eight times ringkeeper.suspectAfterMs after the handover"
            }
            Step::SavingAccepted(_) => "the local disk did not store the new epoch within initLimit",
            Step::AwaitingPromises(promises) if term.is_quorum(promises.voters()) => {
                "voters that an interrupted reconfig adds have a longer log, and may have committed it. Start all \
                     members of the old and the new list. If they are running, stop them, and run `ringkeeper recover` on \
                     the member with the highest zxid"
            }
            Step::AwaitingPromises(_) => "no quorum acknowledged the new epoch within initLimit",
            Step::SavingCurrent | Step::Syncing => "synchronising with a quorum made no progress for initLimit",
        }
    }
}

/// Returns the epoch after `accepted`. Real elections never reach the maximum epoch, but a voter could claim it, so the
/// sum saturates.
pub(super) fn next_epoch(accepted: Epoch) -> Epoch {
    Epoch::new(accepted.to_u32().saturating_add(1))
}

#[cfg(test)]
mod tests;
