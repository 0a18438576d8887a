//! Decides whether one learner is silent, stuck or lagging, and when it may be pinged.
//!
//! The progress of a transfer counts as contact with its learner, so that no timeout limits how long a transfer takes.
//!
//! Invariant: only the leader's data causes progress, and pings never do. A learner that is stuck therefore still times
//! out, and so does a leader that needs it.

use ids::Millis;

use super::LearnerHandler;
use crate::leader::lag::{LAGGING_AFTER_MS, Lag};
use crate::leader::stage::HandlerStage;
use crate::leader::term::Offer;
use crate::outbox::CloseReason;
use crate::settings::ZabLimits;

/// How the leader knows that its data is reaching a learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProgressSource {
    /// The learner has sent PROGRESS. This also covers bytes that were in a socket's buffer or in a relay.
    Learner,
    /// The link has accepted more data. This is the only source for a learner that runs ZooKeeper or an older release.
    Link,
    /// The learner's answers may be among its packets that the leader cannot handle yet. This excuses no silence.
    Unread,
}

impl LearnerHandler {
    /// Restarts the timeouts for the learner's answers, because those come after data that is still arriving. Returns
    /// whether the progress counts as contact.
    pub(in crate::leader) fn on_progress(&mut self, source: ProgressSource, now: Millis) -> bool {
        let has_joined = self.heartbeat.answers_pings();
        // A learner that has finished joining must answer. It could keep reading while its disk is stalled.
        if source == ProgressSource::Link && has_joined {
            return false;
        }

        self.restart_answer_timers(now);
        let is_contact = source != ProgressSource::Unread;
        // Until UPTODATE reaches the learner, it has no clients that could read stale data.
        if !has_joined || !is_contact {
            self.commit_lag = Lag::default();
        }
        if is_contact {
            self.heartbeat.on_heard(now);
        }
        is_contact
    }

    /// Restarts the timers for the next ACK and for the answer to a round.
    pub(in crate::leader) fn restart_answer_timers(&mut self, now: Millis) {
        self.progress_at = now;
        self.echo.reset_timer();
    }

    /// Restarts the timer for the next ACK, if the learner has nothing to acknowledge.
    pub(in crate::leader) fn restart_ack_timer_if_idle(&mut self, now: Millis) {
        if self.feed.acked() >= self.feed.sent() {
            self.progress_at = now;
        }
    }

    /// Returns why the learner must be disconnected, if one of its timeouts has expired.
    pub(in crate::leader) fn check_timeouts(&mut self, limits: &ZabLimits, now: Millis) -> Option<CloseReason> {
        // A learner that has acknowledged everything it was sent is not stuck, even if it is waiting for this leader to
        // read the log from disk, or for its link to drain.
        self.restart_ack_timer_if_idle(now);
        if self.waits_for_leader() {
            self.heartbeat.excuse(now);
        }

        let silence_ms = self.heartbeat.silence_ms(now);
        let silence_limit_ms = if self.stage.has_acked_new_leader() {
            limits.sync_ms
        } else {
            limits.init_ms
        };
        if silence_ms > silence_limit_ms {
            return Some(CloseReason::Silent { for_ms: silence_ms });
        }

        let owes_ack = self.is_serving() && !self.is_observer && self.feed.acked() < self.feed.sent();
        let stalled_ms = now.ms_since(self.progress_at);
        if owes_ack && stalled_ms > limits.sync_ms {
            return Some(CloseReason::Stuck { for_ms: stalled_ms });
        }

        let for_ms = self.echo.awaited_ms(now)?;
        (for_ms > limits.sync_ms).then_some(CloseReason::Stuck { for_ms })
    }

    /// Returns whether the learner is expected to be silent, because the next step is the leader's.
    fn waits_for_leader(&self) -> bool {
        match self.stage {
            HandlerStage::Greeted | HandlerStage::Promised | HandlerStage::Locating | HandlerStage::Snapshot => true,
            HandlerStage::Promising | HandlerStage::Streaming(_) | HandlerStage::Adopting(_) => false,
            // UPTODATE follows only when a quorum has finished its transfers.
            HandlerStage::Synced => true,
            HandlerStage::Serving { .. } => self.feed.is_reading(),
        }
    }

    /// Returns whether the learner may be pinged. Java does not expect a ping before NEWLEADER. Ringkeeper learners are
    /// pinged earlier, also while they wait for a snapshot. The caller drops the pings that would interrupt one.
    ///
    /// A Ringkeeper learner that is late with its reply to LEADERINFO or NEWLEADER gets no pings. If it is still waiting
    /// for its disk, it does not time out its leader, and needs none. If it has replied, then this leader can send but
    /// not receive. Pings would keep the learner from noticing that and leaving.
    pub(in crate::leader) fn takes_pings(&self, limits: &ZabLimits, now: Millis) -> bool {
        if !self.is_ringkeeper {
            return self.stage.has_sent_new_leader();
        }
        let owes_reply = matches!(self.stage, HandlerStage::Promising | HandlerStage::Adopting(_));
        !owes_reply || now.ms_since(self.heartbeat.heard()) <= limits.suspect_ms
    }

    /// Returns the earliest time at which this follower abandons the leader. Returns `None` for an observer, and if
    /// every heartbeat was answered.
    pub(in crate::leader) fn lost_at(&self, limits: &ZabLimits) -> Option<Millis> {
        self.heartbeat.lost_at(limits).filter(|_| !self.is_observer)
    }

    /// Samples a serving learner's lag behind the last proposal and the last commit, and whether it is steady.
    pub(in crate::leader) fn sample_lag(&mut self, offer: &Offer, now: Millis) {
        if self.is_serving() {
            let received = self.feed.received();
            self.proposal_lag.sample(received, offer.history.last(), now);
            self.commit_lag.sample(received, offer.commit_point, now);
        }
        if self.keeps_up(now) && self.priority.is_fit() {
            self.steady_since.get_or_insert(now);
        } else {
            self.steady_since = None;
        }
    }

    /// Returns how long the learner has lacked a proposal, in ms.
    pub fn behind_ms(&self, now: Millis) -> i64 {
        self.proposal_lag.duration_ms(now)
    }

    /// Returns the reason to disconnect the learner, if it has lacked a committed transaction for more than `limit_ms`.
    pub(in crate::leader) fn check_staleness(&self, limit_ms: i64, now: Millis) -> Option<CloseReason> {
        let for_ms = self.commit_lag.duration_ms(now);
        (for_ms > limit_ms).then_some(CloseReason::Behind { for_ms })
    }

    /// Returns whether the learner has no lag. Without writes a frozen learner has none, so silence is checked too.
    pub(in crate::leader) fn keeps_up(&self, now: Millis) -> bool {
        self.heartbeat.is_responsive(now) && self.behind_ms(now) <= LAGGING_AFTER_MS
    }

    /// Returns since when the learner has been fit and has kept up at every tick.
    pub fn steady_since(&self) -> Option<Millis> {
        self.steady_since
    }
}
