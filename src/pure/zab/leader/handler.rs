//! The leader's side of the exchange with one learner.
//!
//! The exchange is: hello, LEADERINFO, ACKEPOCH, then DIFF, TRUNC or SNAP with the history, NEWLEADER, ACK, UPTODATE,
//! and proposals from then on. `crate::sync` chooses the method, and the [`Feed`] chooses the next entries.
//!
//! Invariant: only this file changes the stage, and only forwards. NEWLEADER is sent after the whole history.

mod timeouts;

use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

pub use timeouts::ProgressSource;

use super::echo::Echo;
use super::feed::Feed;
use super::heartbeat::Heartbeat;
use super::lag::Lag;
use super::priority::Priority;
use super::stage::{HandlerStage, RequestFlow};
use super::term::{Offer, Term};
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::sync::{self, SyncKind, SyncMethod, SyncPlan};

/// The leader's state for one learner.
#[derive(Debug)]
pub struct LearnerHandler {
    pub(super) link: LinkId,
    /// The learner's id.
    pub sid: Sid,
    /// Whether it is an observer.
    pub is_observer: bool,
    /// Whether it runs Ringkeeper.
    pub is_ringkeeper: bool,
    /// Whether it understands DURABLE and SYNCAFTER.
    pub(super) commits_early: bool,
    /// Its last zxid, from ACKEPOCH.
    pub last: Zxid,
    /// Its current epoch, from ACKEPOCH.
    pub(super) current_epoch: Option<Epoch>,
    /// Whether it has other transactions than the leader with the same zxids.
    pub(super) has_forked: bool,
    /// The leader priority that it last reported.
    pub priority: Priority,
    /// A voter that could not connect to this learner's quorum port at the last probe. That voter could not follow if
    /// this learner became the leader.
    pub unreached_by: Option<Sid>,
    /// What it was sent and has acknowledged.
    pub feed: Feed,
    /// When it was heard and pinged.
    pub heartbeat: Heartbeat,
    pub(super) echo: Echo,
    stage: HandlerStage,
    /// When an ACK or a transfer last advanced, or there was nothing to acknowledge.
    progress_at: Millis,
    /// Its lag behind the last proposal.
    proposal_lag: Lag,
    /// Its lag behind the last commit.
    commit_lag: Lag,
    /// Since when it has served without lagging or draining.
    steady_since: Option<Millis>,
}

impl LearnerHandler {
    /// Creates the handler for a learner that has sent its hello.
    pub(super) fn new(link: LinkId, hello: &Hello, now: Millis) -> LearnerHandler {
        LearnerHandler {
            link,
            sid: hello.sid,
            is_observer: hello.is_observer,
            is_ringkeeper: hello.is_ringkeeper,
            commits_early: hello.commits_early,
            last: Zxid::ZERO,
            current_epoch: None,
            has_forked: false,
            priority: Priority::DEFAULT,
            unreached_by: None,
            feed: Feed::new(link, hello),
            heartbeat: Heartbeat::new(hello.is_ringkeeper, now),
            echo: Echo::default(),
            stage: HandlerStage::Greeted,
            progress_at: now,
            proposal_lag: Lag::default(),
            commit_lag: Lag::default(),
            steady_since: None,
        }
    }

    /// Returns the learner's progress.
    pub(super) fn stage(&self) -> HandlerStage {
        self.stage
    }

    /// Returns whether UPTODATE was sent.
    pub fn is_serving(&self) -> bool {
        matches!(self.stage, HandlerStage::Serving { .. })
    }

    /// Returns whether the learner still forwards its clients' requests, or `None` if it does not serve yet.
    pub fn requests(&self) -> Option<RequestFlow> {
        match self.stage {
            HandlerStage::Serving { requests, .. } => Some(requests),
            _ => None,
        }
    }

    /// Returns whether the learner has connected as a follower, and votes in either configuration.
    pub(super) fn is_voter(&self, electorate: &Electorate) -> bool {
        !self.is_observer && electorate.is_voter(self.sid)
    }

    /// Returns whether the learner has reported that it lacks disk space.
    pub(super) fn lacks_space(&self) -> bool {
        self.priority == Priority::NO_SPACE
    }

    /// Returns whether the leader must learn when the link has sent the packets that are queued now. A transfer
    /// continues only then.
    pub fn needs_drained(&self, history: &History) -> bool {
        !self.stage.takes_entries() || self.feed.needs_drained(history)
    }

    /// Sends the epoch, for the learner to promise.
    pub(super) fn send_leader_info(&mut self, term: &Term, out: &mut Outbox) {
        self.stage = HandlerStage::Promising;
        term.origins.send_id(self.link, self.sid, out);
        let packet = Packet::LeaderInfo {
            epoch: term.epoch,
            is_ringkeeper: self.is_ringkeeper,
        };
        out.push(Action::send(self.link, packet));
    }

    /// Records the learner's ACKEPOCH.
    pub(super) fn on_promise(&mut self, last: Zxid, current_epoch: Option<Epoch>) {
        self.stage = HandlerStage::Promised;
        self.last = last;
        self.current_epoch = current_epoch;
    }

    /// Chooses how to synchronise the learner, which has sent ACKEPOCH.
    pub(super) fn plan_sync(&self, offer: &Offer) -> SyncPlan {
        // A learner requests a snapshot by sending zxid 0 and no epoch.
        let wants_snapshot = self.current_epoch.is_none() && self.last == Zxid::ZERO;
        // An abstaining Java learner sends the zxid -1.
        let has_no_history = self.last.to_wire() < 0;
        if wants_snapshot || has_no_history || self.has_forked {
            return SyncPlan::Snap;
        }
        sync::decide(self.last, offer.commit_point, offer.history, self.is_ringkeeper)
    }

    /// Takes the first step of `plan`.
    pub(super) fn follow_plan(&mut self, plan: SyncPlan, offer: &Offer, out: &mut Outbox) {
        let link = self.link;
        let method = match plan {
            SyncPlan::Diff { after } => {
                let last = offer.commit_point;
                Probe::LeaderSendsDiff.reach_if(after < last);
                self.stream_from(after, SyncKind::Diff);
                out.push(Action::send(link, Packet::Diff { last }));
                SyncMethod::Diff
            }
            SyncPlan::Trunc { last } => {
                Probe::LeaderTruncatesLearner.reach();
                self.stream_from(last, SyncKind::Diff);
                out.push(Action::send(link, Packet::Trunc { last }));
                SyncMethod::Trunc
            }
            SyncPlan::Snap => {
                Probe::LeaderSendsSnapshot.reach();
                self.stage = HandlerStage::Snapshot;
                out.push(Action::SendSnapshot { link });
                SyncMethod::Snap
            }
            SyncPlan::LookUp => {
                self.stage = HandlerStage::Locating;
                return out.push(Action::LookUp { link, zxid: self.last });
            }
        };

        out.push(Action::LogEvent(ZabEvent::Syncing {
            learner: self.sid,
            from: self.last,
            by: method,
        }));
        self.send_pending(offer, out);
    }

    /// Starts to stream the history after `after`, as part of a sync of this `kind`.
    pub(super) fn stream_from(&mut self, after: Zxid, kind: SyncKind) {
        self.stage = HandlerStage::Streaming(kind);
        self.feed.continue_after(after);
    }

    /// Returns whether the learner has yet to be sent a proposal, a commit or NEWLEADER.
    pub(super) fn lacks_packets(&self, offer: &Offer) -> bool {
        self.feed.sent() < offer.history.last()
            || self.feed.sent_commit() < offer.commit_point
            || !self.stage.has_sent_new_leader()
    }

    /// Sends what the window allows, and NEWLEADER once the whole history has been sent.
    pub(super) fn send_pending(&mut self, offer: &Offer, out: &mut Outbox) {
        if !self.stage.takes_entries() {
            return;
        }
        let has_sent_all = self.feed.send_pending(offer.history, offer.commit_point, out);

        match &mut self.stage {
            HandlerStage::Streaming(kind) if has_sent_all => {
                self.stage = HandlerStage::Adopting(*kind);
                offer.term.origins.send_id(self.link, self.sid, out);
                let packet = Packet::NewLeader {
                    epoch: offer.term.epoch,
                    config: Some(offer.config.to_text().into_boxed_str()),
                };
                out.push(Action::send(self.link, packet));
            }
            HandlerStage::Serving { is_lagging, .. } if self.feed.is_reading() && !*is_lagging => {
                *is_lagging = true;
                let at = self.feed.sent();
                out.push(Action::LogEvent(ZabEvent::Lagging { learner: self.sid, at }));
            }
            _ => {}
        }
    }

    /// Records the ACK of NEWLEADER, which also covers everything that the learner received while synchronising.
    pub(super) fn on_new_leader_ack(&mut self, commit_point: Zxid, now: Millis) {
        self.stage = HandlerStage::Synced;
        self.progress_at = now;
        self.feed.on_ack(self.feed.sent().min(commit_point));
    }

    /// Lets the learner serve clients.
    pub(super) fn send_up_to_date(&mut self, term: &Term, out: &mut Outbox) {
        self.stage = HandlerStage::Serving {
            requests: RequestFlow::Open,
            is_lagging: false,
        };
        out.push(Action::send(self.link, Packet::UpToDate));
        if term.origins.ours().decided().is_some() {
            term.origins.send_id(self.link, self.sid, out);
        }
        out.push(Action::LogEvent(ZabEvent::Synced { learner: self.sid }));
    }

    /// Records the ACK of new proposals, up to `zxid`.
    pub(super) fn on_ack(&mut self, history: &History, zxid: Zxid, now: Millis) {
        self.feed.on_ack(zxid);
        self.progress_at = now;
        if let HandlerStage::Serving { is_lagging, .. } = &mut self.stage
            && zxid >= history.last()
        {
            *is_lagging = false;
        }
    }

    /// Records a serving learner's progress in a handover.
    pub(super) fn set_requests(&mut self, flow: RequestFlow) {
        if let HandlerStage::Serving { requests, .. } = &mut self.stage {
            *requests = flow;
        }
    }
}

#[cfg(test)]
mod tests;
