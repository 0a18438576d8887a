//! The leader's timers: pings, detection of silent or stuck learners, and the quorum check.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use ids::{Millis, Sid};
use probe::Probe;

use super::{HandlerStage, Leader, LearnerHandler, Phase};
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};
use crate::settings::ZabLimits;

/// The time in which a successor must store its epoch after a handover, as a multiple of `suspect_ms`. Storing the
/// epoch takes several disk syncs, so the limit is generous. By default it is still far below `initLimit`, so that a
/// successor whose disk has stalled is replaced soon.
const SUCCESSOR_DISK_FACTOR: i64 = 8;

/// How long a Ringkeeper follower may be silent and still count as in sync, as a multiple of `suspect_ms`.
const IN_SYNC_SILENCE_FACTOR: i64 = 2;

/// A learner that has lacked a committed transaction for too long.
struct Laggard {
    link: LinkId,
    sid: Sid,
    for_ms: i64,
}

impl Leader {
    /// Returns how long the next tick can wait, in ms. The result is 0 until this leader is active, during a handover,
    /// and while a learner is joining.
    pub fn pause_ms(&self, now: Millis) -> i64 {
        let all_serve = self.handlers.values().all(|handler| handler.is_serving);
        if !self.is_active() || self.handing_over.is_some() || !all_serve {
            return 0;
        }

        let pings = self.handlers.values().map(|handler| handler.ping_at);
        let follower_timeouts = self
            .handlers
            .values()
            .filter_map(|handler| handler.lost_at(&self.limits))
            .filter(|at| *at > now);
        let next_timer = pings.chain(follower_timeouts).min();
        next_timer.map_or(i64::MAX, |at| at.ms_since(now))
    }

    /// Handles timers: the deadline of a phase, pings, and the checks of the learners, the disk and the quorum.
    pub fn on_tick(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        if !self.is_active() && now >= self.phase_deadline() {
            self.resigned = Some(self.phase_timeout_reason());
            return;
        }
        if self.is_epoch_wait_over(now) {
            self.resigned = Some("no quorum connected, and a voter started a new election");
            return;
        }
        if self.needs_lost_promise(now) {
            Probe::LeaderNeedsLostPromise.reach();
            self.resigned =
                Some("the quorum needs a voter that has a newer history or has already accepted this epoch");
            return;
        }

        self.drop_silent(now, out);
        self.drop_laggards(history, now, out);
        self.sample_steadiness(now);
        self.ping(history, now, out);
        if !self.is_active() {
            return;
        }

        self.check_disk(history, now);
        self.check_lost_followers(now);
        if now >= self.check_at {
            self.check_at = now.plus(self.limits.tick_ms);
            self.check_quorum(now);
            self.hand_over_if_removed(now, out);
        }
    }

    /// Starts a handover if the history that this leader adopted has removed it from the voters.
    fn hand_over_if_removed(&mut self, now: Millis, out: &mut Outbox) {
        if !self.electorate.committed().voters().contains(&self.me) {
            self.hand_over_and_leave(now, out);
        }
    }

    /// Returns why the leader resigns when the deadline of its phase has passed.
    fn phase_timeout_reason(&self) -> &'static str {
        match self.phase {
            Phase::AwaitingHellos if self.has_short_deadline() => {
                "no quorum connected within twice ringkeeper.suspectAfterMs after the handover"
            }
            Phase::SavingAccepted if self.has_short_deadline() => {
                "the local disk did not store the new epoch within eight times ringkeeper.suspectAfterMs after the handover"
            }
            Phase::AwaitingHellos => "no quorum connected within initLimit",
            Phase::AwaitingPromises if self.is_quorum(&self.promised) => {
                "voters that an interrupted reconfig adds have a longer log, and may have committed it. Start all \
                     members of the old and the new list. If they are running, stop them, and run `ringkeeper recover` on \
                     the member with the highest zxid"
            }
            Phase::SavingAccepted => "the local disk did not store the new epoch within initLimit",
            Phase::AwaitingPromises => "no quorum acknowledged the new epoch within initLimit",
            Phase::SavingCurrent | Phase::Syncing | Phase::Active => {
                "synchronising with a quorum made no progress for initLimit"
            }
        }
    }

    /// Returns whether this is a successor in its first phases, which gives up long before `initLimit`.
    fn has_short_deadline(&self) -> bool {
        self.deadline < self.elected_at.plus(self.limits.init_ms)
    }

    /// Returns when the current phase times out. A successor gets extra time to store its epoch.
    fn phase_deadline(&self) -> Millis {
        if self.phase == Phase::SavingAccepted && self.has_short_deadline() {
            let timeout_ms = self.limits.suspect_timeouts_ms(SUCCESSOR_DISK_FACTOR);
            return self.elected_at.plus(timeout_ms);
        }
        self.deadline
    }

    /// Sends the pings that are due. All Ringkeeper learners get theirs together, so that this leader wakes up only once.
    fn ping(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        let last = history.last();
        let may_ping = |handler: &LearnerHandler| handler.takes_pings() && !handler.owes_reply(&self.limits, now);
        let is_heartbeat_due = self
            .handlers
            .values()
            .any(|handler| handler.is_ringkeeper && now >= handler.ping_at && may_ping(handler));

        for (link, handler) in &mut self.handlers {
            let is_due = now >= handler.ping_at || (handler.is_ringkeeper && is_heartbeat_due);
            if !is_due || !may_ping(handler) {
                continue;
            }

            handler.ping_at = now.plus(handler.ping_interval_ms(&self.limits));
            if handler.answers_pings {
                handler.unanswered_since.get_or_insert(now);
            }
            out.push(Action::send(*link, Packet::Ping { last }));
        }
    }

    /// Disconnects the learners that are silent, or that do not acknowledge proposals or answer rounds.
    fn drop_silent(&mut self, now: Millis, out: &mut Outbox) {
        let mut faulty = Vec::new();
        for (link, handler) in &mut self.handlers {
            // A learner that has acknowledged everything it was sent is not stuck, even if it is waiting for this
            // leader to read the log from disk, or for its link to drain.
            handler.restart_ack_timer_if_idle(now);
            if handler.waits_for_leader() {
                handler.waited_at = now;
            }
            if self.rounds.is_waiting() && handler.round_answered < handler.round_sent {
                handler.round_waiting_since.get_or_insert(now);
            }
            if let Some(reason) = handler.expired_timeout(&self.limits, now) {
                faulty.push((*link, reason));
            }
        }

        for (link, reason) in faulty {
            self.close(link, reason, out);
        }
    }

    /// Disconnects learners that have lacked a committed transaction for syncLimit, because they serve stale data.
    /// Their clients move to other members, and they rejoin after catching up.
    ///
    /// If all learners are slow, as on one shared busy disk, commits are just as slow, so none of them falls behind. No
    /// learner is disconnected unless the remaining members are a quorum.
    fn drop_laggards(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        let mut late = Vec::new();
        for (link, handler) in self.handlers.iter_mut().filter(|(_, handler)| handler.is_serving) {
            handler.measure_lag(history.last(), now);
            let for_ms = handler.measure_staleness(self.committed, now);
            if for_ms > self.limits.sync_ms {
                late.push(Laggard {
                    link: *link,
                    sid: handler.sid,
                    for_ms,
                });
            }
        }
        if late.is_empty() {
            return;
        }

        let is_late = |sid: Sid| late.iter().any(|laggard| laggard.sid == sid);
        if self.has_quorum(|handler| handler.is_serving && !is_late(handler.sid)) {
            for Laggard { link, for_ms, .. } in late {
                self.close(link, CloseReason::Behind { for_ms }, out);
            }
        }
    }

    /// Resigns as soon as so many followers may have abandoned this leader that the others are not a quorum. Another
    /// leader may exist soon, so clients must not be left waiting here.
    fn check_lost_followers(&mut self, now: Millis) {
        let is_lost = |handler: &LearnerHandler| handler.lost_at(&self.limits).is_some_and(|at| now >= at);
        if self.handlers.values().any(is_lost) && !self.has_quorum(|handler| !is_lost(handler)) {
            Probe::LeaderLosesHeartbeatQuorum.reach();
            self.resigned = Some("too few followers answer heartbeats for a quorum");
        }
    }

    /// Resigns if too few followers are in sync. Unlike `check_lost_followers`, this also detects followers that never
    /// finish joining. Joining takes time, so the check runs only once per `tickTime`.
    fn check_quorum(&mut self, now: Millis) {
        let is_in_sync = |handler: &LearnerHandler| {
            let limit_ms = self.silence_limit_ms(handler);
            handler.has_acked_new_leader && now.ms_since(handler.heard) <= limit_ms
        };
        if !self.has_quorum(is_in_sync) {
            self.resigned = Some("too few followers are in sync for a quorum");
        }
    }

    /// Resigns if too few followers are connected. A leader that was paused and finds its links closed has been
    /// replaced, and must not tell clients that their sessions are alive.
    ///
    /// The check is skipped early in a term, when learners are still connecting and the previous leader may disconnect
    /// again.
    pub(super) fn check_connected_quorum(&mut self, now: Millis) {
        let is_settled = self.phase == Phase::Active && now.ms_since(self.active_since) > self.limits.suspect_ms;
        if is_settled && self.handing_over.is_none() && !self.has_quorum(|_| true) {
            self.resigned = Some("too few followers are connected for a quorum");
        }
    }

    /// Returns whether this leader and the voters selected by `is_counted` are a quorum.
    fn has_quorum(&self, is_counted: impl Fn(&LearnerHandler) -> bool) -> bool {
        let voters = self
            .handlers
            .values()
            .filter(|handler| !handler.is_observer && is_counted(handler));
        let mut present: BTreeSet<Sid> = voters.map(|handler| handler.sid).collect();
        present.insert(self.me);
        self.electorate.is_quorum(|sid| present.contains(&sid))
    }

    /// Returns how long a follower may be silent and still be in sync. A follower answers no pings until it has
    /// processed UPTODATE, so this is longer than the timeout for heartbeats. It never exceeds `syncLimit`.
    fn silence_limit_ms(&self, handler: &LearnerHandler) -> i64 {
        if handler.is_ringkeeper {
            self.limits
                .suspect_timeouts_ms(IN_SYNC_SILENCE_FACTOR)
                .min(self.limits.sync_ms)
        } else {
            self.limits.sync_ms
        }
    }

    /// Resigns if the local disk has had entries to sync for `syncLimit`, without completing a sync.
    fn check_disk(&mut self, history: &History, now: Millis) {
        if history.durable() < history.last() && now.ms_since(self.disk_progress_at) > self.limits.sync_ms {
            Probe::LeaderDiskStalls.reach();
            self.resigned = Some("the local disk did not sync within syncLimit");
        }
    }
}

impl LearnerHandler {
    /// Returns why the learner must be disconnected, if one of its timeouts has expired.
    fn expired_timeout(&self, limits: &ZabLimits, now: Millis) -> Option<CloseReason> {
        let silence_ms = now.ms_since(self.heard.max(self.waited_at));
        let silence_limit_ms = if self.has_acked_new_leader {
            limits.sync_ms
        } else {
            limits.init_ms
        };
        if silence_ms > silence_limit_ms {
            return Some(CloseReason::Silent { for_ms: silence_ms });
        }

        let owes_ack = self.is_serving && !self.is_observer && self.acked < self.sent;
        let stalled_ms = now.ms_since(self.progress_at);
        if owes_ack && stalled_ms > limits.sync_ms {
            return Some(CloseReason::Stuck { for_ms: stalled_ms });
        }

        let round_wait_ms = now.ms_since(self.round_waiting_since?);
        if round_wait_ms > limits.sync_ms {
            return Some(CloseReason::Stuck { for_ms: round_wait_ms });
        }
        None
    }

    /// Returns whether the learner is expected to be silent, because the next step is the leader's.
    fn waits_for_leader(&self) -> bool {
        match self.stage {
            HandlerStage::Greeted | HandlerStage::Promised | HandlerStage::Locating | HandlerStage::Snapshot => true,
            HandlerStage::Promising => false,
            HandlerStage::Streaming if self.is_serving => self.is_reading(),
            // UPTODATE follows only when a quorum has finished its transfers.
            HandlerStage::Streaming => self.has_acked_new_leader,
        }
    }

    /// Returns whether the learner may be pinged. Java does not expect a ping before NEWLEADER. Ringkeeper learners are
    /// pinged earlier, also while they wait for a snapshot. The caller drops the pings that would interrupt one.
    fn takes_pings(&self) -> bool {
        self.has_sent_new_leader || self.is_ringkeeper
    }

    /// Returns whether a Ringkeeper learner is late with its reply to LEADERINFO or NEWLEADER. Such a learner gets no
    /// pings.
    ///
    /// There are two possible causes. If the learner is still waiting for its disk, it does not time out its leader,
    /// and needs no pings. If the learner has replied, then this leader can send but not receive. Pings would keep the
    /// learner from noticing that and leaving.
    fn owes_reply(&self, limits: &ZabLimits, now: Millis) -> bool {
        let owes_promise = self.stage == HandlerStage::Promising;
        let owes_ack = self.has_sent_new_leader && !self.has_acked_new_leader;
        self.is_ringkeeper && (owes_promise || owes_ack) && now.ms_since(self.heard) > limits.suspect_ms
    }

    fn ping_interval_ms(&self, limits: &ZabLimits) -> i64 {
        if self.is_ringkeeper {
            limits.heartbeat_ms
        } else {
            limits.tick_ms / 2
        }
    }

    /// Returns the earliest time at which this follower abandons the leader, assuming that none of the unanswered
    /// heartbeats has reached it. Returns `None` for an observer, and if every heartbeat was answered.
    ///
    /// The time is derived from a heartbeat that was sent, so a leader that is late with its heartbeats does not blame
    /// the follower for the silence.
    fn lost_at(&self, limits: &ZabLimits) -> Option<Millis> {
        if self.is_observer {
            return None;
        }
        let timeout_ms = if self.is_ringkeeper {
            limits.suspect_ms
        } else {
            limits.sync_ms
        };
        let first_unanswered_at = self.unanswered_since?;
        // The follower's timeout runs from the last heartbeat that reached it, which was sent one interval earlier.
        let remaining_ms = timeout_ms - self.ping_interval_ms(limits);
        Some(first_unanswered_at.plus(remaining_ms))
    }
}
