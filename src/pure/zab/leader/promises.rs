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

use ids::{Epoch, Millis, Zxid};
use probe::Probe;

use super::{HandlerStage, HistoryEnd, Leader, Phase};
use crate::history::History;
use crate::message::LinkId;
use crate::outbox::{Action, CloseReason, Outbox, ZabEvent};
use crate::settings::CONNECT_TIMEOUT_FACTOR;

impl Leader {
    /// Handles a learner's ACKEPOCH, which reports its `last` zxid and, unless the promise is repeated, its epoch.
    pub(super) fn on_promise(
        &mut self,
        history: &mut History,
        link: LinkId,
        last: Zxid,
        current_epoch: Option<Epoch>,
        out: &mut Outbox,
    ) {
        // A last zxid of -1 means that the learner cannot read its history, or has none and may not start empty.
        let abstains = last.to_wire() < 0;
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        handler.stage = HandlerStage::Promised;
        if abstains && handler.is_ringkeeper {
            // Treat an abstaining Ringkeeper learner as having an empty log. It sends -1 only if it is empty, so it can
            // be synchronised like any other empty learner. Its promise is still not counted.
            handler.last = Zxid::ZERO;
            handler.current_epoch = Some(Epoch::default());
        } else {
            handler.last = last;
            handler.current_epoch = current_epoch;
        }

        if self.phase != Phase::AwaitingPromises {
            // The epoch already has its quorum.
            self.begin_sync(history, link, out);
        } else if let Some(current_epoch) = current_epoch
            && !abstains
        {
            self.count_promise(history, link, current_epoch, out);
        }
    }

    /// Counts a voter's promise. A learner that is ahead of this leader is disconnected, unless it is a joiner.
    fn count_promise(&mut self, history: &mut History, link: LinkId, current_epoch: Epoch, out: &mut Outbox) {
        let handler = &self.handlers[&link];
        let sid = handler.sid;
        let is_voter = !handler.is_observer && self.electorate.is_voter(sid);

        let theirs = HistoryEnd {
            current_epoch,
            last: handler.last,
        };
        if theirs > self.elected_with {
            let is_joiner = is_voter && !self.electorate.committed().verifier().is_voter(sid);
            if !is_joiner {
                Probe::LearnerAheadOfLeader.reach();
                if is_voter {
                    self.lost_promises.insert(sid, handler.heard);
                }
                return self.close(link, CloseReason::Ahead, out);
            }
            Probe::JoinerAheadOfLeader.reach();
            self.joiners_ahead.insert(sid);
        }

        if is_voter {
            self.promised.insert(sid);
            self.adopt_epoch(history, out);
        }
    }

    /// Returns whether the epoch cannot get its quorum without a lost promise. A voter that is still storing its promise
    /// is awaited, however slow its disk is.
    pub(super) fn needs_lost_promise(&self, now: Millis) -> bool {
        if self.phase != Phase::AwaitingPromises {
            return false;
        }
        let Some(first_lost_at) = self.lost_promises.values().min() else {
            return false;
        };

        let wait_ms = self.limits.suspect_timeouts_ms(CONNECT_TIMEOUT_FACTOR);
        // The members of a restored ensemble are started one by one, and a failed first term can need an operator.
        let awaits_connections = self.origins.is_just_restored() || now < first_lost_at.plus(wait_ms);
        let may_promise = |sid| match self.handler_of(sid) {
            _ if self.lost_promises.contains_key(&sid) => false,
            Some(handler) => handler.stage == HandlerStage::Promising,
            None => awaits_connections,
        };
        !self
            .electorate
            .is_quorum(|sid| self.promised.contains(&sid) || may_promise(sid))
    }

    /// Adopts the new epoch, if enough members have promised it.
    pub(super) fn adopt_epoch(&mut self, history: &mut History, out: &mut Outbox) {
        if self.phase != Phase::AwaitingPromises || !self.is_quorum(&self.promised) {
            return;
        }
        // If the members that may be ahead are a quorum, they may have committed a transaction that this leader lacks.
        let may_be_ahead = |sid| !self.promised.contains(&sid) || self.joiners_ahead.contains(&sid);
        if self.electorate.may_be_quorum(may_be_ahead) {
            return;
        }

        self.phase = Phase::SavingCurrent;
        self.electorate.begin_versions(self.epoch);
        self.origins.choose(&self.promised, &self.electorate);
        out.push(Action::LogEvent(ZabEvent::EpochBegins { epoch: self.epoch }));
        self.save_current_epoch(out);

        for link in self.links_where(|handler| handler.stage == HandlerStage::Promised) {
            self.begin_sync(history, link, out);
        }
    }
}
