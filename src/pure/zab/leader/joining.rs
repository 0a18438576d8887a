//! The leader's inputs that take a learner from its hello to UPTODATE, and keep it up to date.
//!
//! The learners of the first quorum also establish the epoch (`start`). Later ones take the same steps without waiting.

use alloc::vec::Vec;

use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

use super::broadcast::Broadcast;
use super::promises::HistoryEnd;
use super::stage::HandlerStage;
use super::start::next_epoch;
use super::{Leader, Phase};
use crate::history::History;
use crate::message::{Hello, LinkId};
use crate::origin::EnsembleId;
use crate::outbox::{Action, CloseReason, Outbox, ServingState};
use crate::sync::{self, LogLookup, SyncKind};

/// Hellos and promises.
impl Leader {
    /// Returns whether too few voters have connected so far.
    pub(crate) fn awaits_hellos(&self) -> bool {
        matches!(&self.phase, Phase::Starting(start) if start.awaits_hellos())
    }

    /// Sets the id to give the ensemble if it has none. Call this before any learner promises.
    pub(crate) fn set_new_id(&mut self, id: EnsembleId) {
        self.term.origins.set_new_id(id);
    }

    /// Makes the new epoch exceed `promised`, which a voter is known to have promised. Otherwise that voter's hello
    /// could end this term and cause another election.
    pub(crate) fn begin_above(&mut self, promised: Epoch) {
        if self.awaits_hellos() {
            self.term.epoch = self.term.epoch.max(next_epoch(promised));
        }
    }

    /// Shortens the deadline of a designated leader, so that an election follows soon if no quorum joins it.
    pub(crate) fn limit_deadline(&mut self, until: Millis) {
        if let Phase::Starting(start) = &mut self.phase {
            start.limit_deadline(until);
        }
    }

    /// Records that `voter` is looking for a leader, and so does not follow this one.
    pub fn on_looking(&mut self, voter: Sid) {
        if let Phase::Starting(start) = &mut self.phase
            && self.term.electorate.is_voter(voter)
        {
            start.on_looking(voter);
        }
    }

    /// Creates the handler for a new learner, unless it must be rejected.
    pub(super) fn on_hello(&mut self, link: LinkId, hello: &Hello, now: Millis, out: &mut Outbox) {
        let is_admitted = self.admit(link, hello, now, out);
        if !is_admitted {
            return;
        }

        let is_voter = self.learners.on(link).is_voter(&self.term.electorate);
        if is_voter && !self.awaits_hellos() && hello.accepted_epoch > self.term.epoch {
            // This voter can never follow our epoch: it promised a later one to a leader that failed.
            Probe::VoterPromisedLaterEpoch.reach();
            self.resigned = Some("a voter has promised a later epoch");
            self.later_promise = self.later_promise.max(hello.accepted_epoch);
        }
        if let Phase::Starting(start) = &mut self.phase {
            start.on_hello(&mut self.term, hello, is_voter, now, out);
            if !start.has_accepted_epoch() {
                return;
            }
        }
        self.learners.on(link).send_leader_info(&self.term, out);
    }

    /// Adds a learner, or rejects it. Returns whether it was added.
    fn admit(&mut self, link: LinkId, hello: &Hello, now: Millis, out: &mut Outbox) -> bool {
        let term = &mut self.term;
        if !term.origins.admit(link, hello, term.epoch, &term.electorate, out) {
            return false;
        }
        let committed_version = term.electorate.committed().version();
        if hello.config_version > committed_version.max(term.limits.configured_version) {
            out.push(Action::close(link, CloseReason::NewerConfig));
            return false;
        }
        if !self.learners.add(link, hello, now, out) {
            return false;
        }
        term.origins.record(hello, |sid| self.learners.with_id(sid).is_some());
        true
    }

    /// Called when the epochs are on disk.
    pub fn on_saved(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        let Phase::Starting(start) = &mut self.phase else {
            return; // This save recorded that the ensemble id is decided.
        };
        start.on_saved(&self.term, now);

        if start.is_syncing() {
            self.synced.insert(self.term.me);
            self.activate(history, now, out);
        } else {
            for handler in self.learners.iter_mut() {
                handler.send_leader_info(&self.term, out);
            }
            self.adopt_epoch(history, out);
        }
    }

    /// Handles a learner's ACKEPOCH, which reports its `last` zxid and, unless the promise is repeated, its epoch.
    pub(super) fn on_promise(
        &mut self,
        history: &mut History,
        link: LinkId,
        last: Zxid,
        current_epoch: Option<Epoch>,
        out: &mut Outbox,
    ) {
        let handler = self.learners.on(link);
        // A last zxid of -1 means that the learner cannot read its history, or has none and may not start empty.
        let abstains = last.to_wire() < 0;
        if abstains && handler.is_ringkeeper {
            // Treat an abstaining Ringkeeper learner as having an empty log. It sends -1 only if it is empty, so it can
            // be synchronised like any other empty learner. Its promise is still not counted.
            handler.on_promise(Zxid::ZERO, Some(Epoch::default()));
        } else {
            handler.on_promise(last, current_epoch);
        }
        let counted_epoch = current_epoch.filter(|_| !abstains);

        let start = match &mut self.phase {
            Phase::Starting(start) if start.awaits_promises() => start,
            // The epoch already has its quorum.
            _ => return self.begin_sync(history, link, out),
        };
        if let Some(current_epoch) = counted_epoch {
            let theirs = HistoryEnd { current_epoch, last };
            start.count_promise(&self.term, &mut self.learners, link, theirs, out);
            self.adopt_epoch(history, out);
        }
    }

    /// Adopts the new epoch and starts to synchronise the learners, if enough members have promised it.
    fn adopt_epoch(&mut self, history: &mut History, out: &mut Outbox) {
        if let Phase::Starting(start) = &mut self.phase
            && start.adopt_epoch(&mut self.term, out)
        {
            let promised = self
                .learners
                .iter()
                .filter(|handler| handler.stage() == HandlerStage::Promised);
            let links: Vec<LinkId> = promised.map(|handler| handler.link).collect();
            for link in links {
                self.begin_sync(history, link, out);
            }
        }
    }
}

/// The transfer of the history.
impl Leader {
    /// Records that the history of the learner on `link` has forked from this leader's, so that it needs a snapshot.
    pub(crate) fn on_forked(&mut self, link: LinkId) {
        if let Some(handler) = self.learners.get_mut(link) {
            handler.has_forked = true;
        }
    }

    /// Starts to synchronise a learner that has sent ACKEPOCH.
    fn begin_sync(&mut self, history: &mut History, link: LinkId, out: &mut Outbox) {
        if self.term.origins.is_foreign(self.learners.on(link).sid) {
            // The learner has another ensemble's data, but was admitted because this ensemble's id was not known yet.
            // When it reconnects, `admit` sends it the id and rejects it.
            return self.learners.close(link, CloseReason::OtherEnsemble, out);
        }
        if let Phase::Active(broadcast) = &mut self.phase {
            broadcast.commit_reported(&self.term, &mut self.learners, history, link, out);
        }

        let offer = self.phase.offer(&self.term, history);
        let plan = self.learners.on(link).plan_sync(&offer);
        self.learners.follow_plan(link, plan, &offer, out);
    }

    /// Handles the result of looking up a learner's last zxid in the log on disk.
    pub fn on_located(&mut self, history: &mut History, link: LinkId, located: LogLookup, out: &mut Outbox) {
        if let Some(handler) = self.learners.get_mut(link)
            && handler.stage() == HandlerStage::Locating
        {
            let plan = sync::decide_from_log(handler.last, located, handler.is_ringkeeper);
            let offer = self.phase.offer(&self.term, history);
            self.learners.follow_plan(link, plan, &offer, out);
        }
    }

    /// Called when a snapshot of the state at `zxid` has been sent.
    pub fn on_snapshot_sent(&mut self, history: &mut History, link: LinkId, zxid: Zxid, out: &mut Outbox) {
        if let Some(handler) = self.learners.get_mut(link)
            && handler.stage() == HandlerStage::Snapshot
        {
            handler.stream_from(zxid, SyncKind::Snap);
            handler.send_pending(&self.phase.offer(&self.term, history), out);
        }
    }

    /// Called when the log on disk has been sent up to `upto`.
    pub fn on_history_sent(&mut self, history: &mut History, link: LinkId, upto: Zxid, out: &mut Outbox) {
        if let Some(handler) = self.learners.get_mut(link)
            && handler.feed.is_reading()
        {
            handler.feed.on_history_sent(upto);
            handler.send_pending(&self.phase.offer(&self.term, history), out);
        }
    }

    /// Called when a link's send queue has drained.
    pub fn on_drained(&mut self, history: &mut History, link: LinkId, out: &mut Outbox) {
        if let Some(handler) = self.learners.get_mut(link) {
            handler.feed.on_drained();
            handler.send_pending(&self.phase.offer(&self.term, history), out);
        }
    }

    /// Handles an ACK with the counter 0, which shows that the learner has the epoch and its history on disk.
    pub(super) fn on_new_leader_ack(
        &mut self,
        history: &mut History,
        link: LinkId,
        epoch: Epoch,
        now: Millis,
        out: &mut Outbox,
    ) {
        let handler = self.learners.on(link);
        let is_awaited = epoch == self.term.epoch && matches!(handler.stage(), HandlerStage::Adopting(_));
        if !is_awaited {
            return; // This is no error: learners repeat the ACK after UPTODATE.
        }

        handler.on_new_leader_ack(self.phase.offer(&self.term, history).commit_point, now);
        if handler.is_voter(&self.term.electorate) {
            self.synced.insert(handler.sid);
        }

        if let Phase::Active(_) = self.phase {
            handler.send_up_to_date(&self.term, out);
            self.check_id_decided(out);
            self.commit(history, now, out);
        } else {
            self.activate(history, now, out);
        }
    }

    /// Commits the initial history and starts to serve, once a quorum has acknowledged NEWLEADER.
    fn activate(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        let is_syncing = matches!(&self.phase, Phase::Starting(start) if start.is_syncing());
        if !is_syncing || !self.term.is_quorum(&self.synced) {
            return;
        }

        let epoch = self.term.epoch;
        let upto = history.last();
        self.phase = Phase::Active(Broadcast::new(&self.term, upto, now));
        self.term.electorate.activate(Zxid::new(epoch, 0));
        history.commit(upto);
        out.push(Action::Deliver { upto });
        out.push(Action::SetServing(ServingState::Leading { epoch }));

        self.check_id_decided(out);
        for handler in self.learners.iter_mut() {
            if handler.stage() == HandlerStage::Synced {
                handler.send_up_to_date(&self.term, out);
            }
        }
    }

    /// Saves the ensemble id and sends it to all serving learners, once it is decided. The leader must be active.
    fn check_id_decided(&mut self, out: &mut Outbox) {
        let term = &mut self.term;
        if term.origins.try_decide(&self.synced, &term.electorate) {
            term.save_epochs(term.epoch, out);
            for handler in self.learners.iter().filter(|handler| handler.is_serving()) {
                term.origins.send_id(handler.link, handler.sid, out);
            }
        }
    }
}
