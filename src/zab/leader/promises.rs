//! The leader's collection of promises, which show that its history has every committed transaction.
//!
//! A voter with a newer history is disconnected, so that it can win the next election. A *joiner* votes only in the proposed
//! configuration, and cannot be elected. Refusing its promise could leave the ensemble without a leader for good, so it counts,
//! and the joiner's log is truncated.
//!
//! Invariant: the leader adopts its epoch only if every quorum of either configuration includes a member that has promised and is
//! not ahead. No transaction that the leader lacks was therefore committed.

use alloc::vec::Vec;

use ids::Millis;
use probe::Probe;

use super::{HandlerStage, Leader, Phase};
use crate::history::History;
use crate::message::LinkId;
use crate::outbox::{Action, CloseReason, Outbox, ZabEvent};

impl Leader {
    /// Handles a learner's ACKEPOCH.
    pub(super) fn on_promise(
        &mut self,
        history: &mut History,
        link: LinkId,
        counts: bool,
        now: Millis,
        out: &mut Outbox,
    ) {
        let handler = &self.handlers[&link];
        if self.phase != Phase::AwaitingPromises {
            return self.begin_sync(history, link, out);
        }
        if let Some(current) = handler.current_epoch.filter(|_| counts) {
            let is_voter = !handler.is_observer && self.electorate.is_voter(handler.sid);
            if (current, handler.last) > self.start {
                if !is_voter || self.electorate.committed().verifier().is_voter(handler.sid) {
                    Probe::LearnerAheadOfLeader.reach();
                    return self.close(link, CloseReason::Ahead, out);
                }
                Probe::JoinerAheadOfLeader.reach();
                self.joiners_ahead.insert(handler.sid);
            }
            if is_voter {
                self.promised.insert(handler.sid);
                self.take_epoch(history, now, out);
            }
        }
    }

    /// Adopts the new epoch, if enough members have promised it.
    pub(super) fn take_epoch(&mut self, history: &mut History, _now: Millis, out: &mut Outbox) {
        if self.phase != Phase::AwaitingPromises || !self.is_quorum(&self.promised) {
            return;
        }
        if self
            .electorate
            .may_be_quorum(|sid| !self.promised.contains(&sid) || self.joiners_ahead.contains(&sid))
        {
            return;
        }
        self.phase = Phase::SavingCurrent;
        self.electorate.begin_versions(self.epoch);
        self.settle_origin();
        out.push(Action::Tell(ZabEvent::EpochBegins { epoch: self.epoch }));
        out.push(self.save_current_epoch());
        let waiting = self
            .handlers
            .iter()
            .filter(|(_, handler)| handler.stage == HandlerStage::Promised);
        let waiting: Vec<LinkId> = waiting.map(|(link, _)| *link).collect();
        for link in waiting {
            self.begin_sync(history, link, out);
        }
    }
}
