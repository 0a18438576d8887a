//! Brings each learner up to date, and keeps it there: starts a DIFF, TRUNC or SNAP, and sends what the learner lacks.
//!
//! `crate::sync` chooses the method, and the learner's handler chooses the next packets.

use ids::Zxid;
use probe::Probe;

use super::{HandlerStage, Leader, LearnerHandler};
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox, ZabEvent};
use crate::sync::{self, LogLookup, SyncMethod, SyncPlan};

impl Leader {
    /// Records that the history of the learner on `link` has forked from this leader's, so that it needs a snapshot.
    pub(crate) fn on_forked(&mut self, link: LinkId) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.has_forked = true;
        }
    }

    /// Handles the result of looking up a learner's last zxid in the log on disk.
    pub fn on_located(&mut self, history: &mut History, link: LinkId, located: LogLookup, out: &mut Outbox) {
        if let Some(handler) = self.handlers.get(&link)
            && handler.stage == HandlerStage::Locating
        {
            let plan = sync::decide_from_log(handler.last, located, handler.is_ringkeeper);
            self.follow_plan(history, link, plan, out);
        }
    }

    /// Called when a snapshot of the state at `zxid` has been sent.
    pub fn on_snapshot_sent(&mut self, history: &mut History, link: LinkId, zxid: Zxid, out: &mut Outbox) {
        if let Some(handler) = self.handlers.get_mut(&link)
            && handler.stage == HandlerStage::Snapshot
        {
            handler.stream_from(zxid);
            self.send_pending(history, link, out);
        }
    }

    /// Called when the log on disk has been sent up to `upto`.
    pub fn on_history_sent(&mut self, history: &mut History, link: LinkId, upto: Zxid, out: &mut Outbox) {
        if let Some(handler) = self.handlers.get_mut(&link)
            && handler.is_reading()
        {
            handler.on_history_sent(upto);
            self.send_pending(history, link, out);
        }
    }

    /// Called when a link's send queue has drained.
    pub fn on_drained(&mut self, history: &mut History, link: LinkId, out: &mut Outbox) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.on_drained();
            self.send_pending(history, link, out);
        }
    }

    /// Sends each learner its pending proposals, commits, reports and confirmation round. Call this at the end of a
    /// turn.
    pub fn flush(&mut self, history: &History, out: &mut Outbox) {
        let commit_point = self.commit_point(history);
        let lacks_packets = |handler: &LearnerHandler| {
            handler.sent < history.last() || handler.sent_commit < commit_point || !handler.has_sent_new_leader
        };
        for link in self.links_where(lacks_packets) {
            self.send_pending(history, link, out);
        }
        self.send_early(history, out);
        self.send_round(out);
    }

    /// Starts to synchronise a learner that has sent ACKEPOCH.
    pub(super) fn begin_sync(&mut self, history: &mut History, link: LinkId, out: &mut Outbox) {
        if self.origins.is_foreign(self.handlers[&link].sid) {
            // The learner has another ensemble's data, but was admitted because this ensemble's id was not known yet.
            // When it reconnects, `admit` sends it the id and rejects it.
            return self.close(link, CloseReason::OtherEnsemble, out);
        }

        self.commit_reported(history, link, out);

        let handler = &self.handlers[&link];
        // A learner requests a snapshot by sending zxid 0 and no epoch.
        let wants_snapshot = handler.current_epoch.is_none() && handler.last == Zxid::ZERO;
        // An abstaining Java learner sends the zxid -1.
        let has_no_history = handler.last.to_wire() < 0;
        let plan = if wants_snapshot || has_no_history || handler.has_forked {
            SyncPlan::Snap
        } else {
            sync::decide(handler.last, self.commit_point(history), history, handler.is_ringkeeper)
        };
        self.follow_plan(history, link, plan, out);
    }

    /// Takes the first step of `plan`, unless too many learners are synchronising.
    fn follow_plan(&mut self, history: &mut History, link: LinkId, plan: SyncPlan, out: &mut Outbox) {
        if let Some(reason) = self.check_sync_limit(link, plan) {
            Probe::SyncLimitRejectsObserver.reach();
            return self.close(link, reason, out);
        }

        let commit_point = self.commit_point(history);
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        handler.sync_kind = plan.kind();
        let method = match plan {
            SyncPlan::Diff { after } => {
                Probe::LeaderSendsDiff.reach_if(after < commit_point);
                handler.stream_from(after);
                out.push(Action::send(link, Packet::Diff { last: commit_point }));
                SyncMethod::Diff
            }
            SyncPlan::Trunc { last } => {
                Probe::LeaderTruncatesLearner.reach();
                handler.stream_from(last);
                out.push(Action::send(link, Packet::Trunc { last }));
                SyncMethod::Trunc
            }
            SyncPlan::Snap => {
                Probe::LeaderSendsSnapshot.reach();
                handler.stage = HandlerStage::Snapshot;
                out.push(Action::SendSnapshot { link });
                SyncMethod::Snap
            }
            SyncPlan::LookUp => {
                handler.stage = HandlerStage::Locating;
                let zxid = handler.last;
                return out.push(Action::LookUp { link, zxid });
            }
        };

        out.push(Action::LogEvent(ZabEvent::Syncing {
            learner: handler.sid,
            from: handler.last,
            by: method,
        }));
        self.send_pending(history, link, out);
    }

    /// Sends a learner what its window allows, and NEWLEADER once it has been sent the whole history.
    fn send_pending(&mut self, history: &History, link: LinkId, out: &mut Outbox) {
        let commit_point = self.commit_point(history);
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        let learner = handler.sid;
        let has_sent_all = handler.send_pending(link, history, commit_point, out);

        let starts_lagging = handler.is_serving && handler.is_reading() && !handler.is_lagging;
        if starts_lagging {
            handler.is_lagging = true;
            let at = handler.sent;
            out.push(Action::LogEvent(ZabEvent::Lagging { learner, at }));
        }

        if has_sent_all && !handler.has_sent_new_leader {
            handler.has_sent_new_leader = true;
            self.origins.send_id(link, learner, out);
            let packet = Packet::NewLeader {
                epoch: self.epoch,
                config: Some(self.new_leader_config().to_text().into_boxed_str()),
            };
            out.push(Action::send(link, packet));
        }
    }
}
