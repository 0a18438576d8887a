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

/// Within how many suspect timeouts a successor must have stored its epoch. That takes several syncs, but the other members
/// could replace it if its disk has stalled.
const SUCCESSOR_DISK_FACTOR: i64 = 8;

impl Leader {
    /// Returns how long the next tick can wait, in ms. It is 0 while a learner is joining, so that it is not delayed.
    pub fn pause_ms(&self, now: Millis) -> i64 {
        let is_calm = self.phase == Phase::Active
            && self.handing_over.is_none()
            && self.handlers.values().all(|handler| handler.is_serving);
        let pings = self.handlers.values().map(|handler| handler.ping_at);
        let losses = self
            .handlers
            .values()
            .filter_map(|handler| handler.lost_at(&self.limits))
            .filter(|at| *at > now);
        if is_calm {
            pings.chain(losses).min().map_or(i64::MAX, |at| since(now, at))
        } else {
            0
        }
    }

    /// Handles timers.
    pub fn on_tick(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        if self.phase != Phase::Active && now >= self.phase_deadline() {
            self.resigned = Some(match self.phase {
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
                    "no quorum finished synchronising within initLimit"
                }
            });
            return;
        }
        if self.is_epoch_wait_over(now) {
            self.resigned = Some("no quorum connected, and a voter started a new election");
            return;
        }
        self.drop_silent(now, out);
        self.drop_laggards(history, now, out);
        self.sample_steadiness(now);
        self.ping(history, now, out);
        if self.phase == Phase::Active {
            self.check_disk(history, now);
            self.check_lost_followers(now);
            if now >= self.check_at {
                self.check_at = now.plus(self.limits.tick_ms);
                self.check_quorum(now);
                if !self.electorate.committed().voters().contains(&self.me) {
                    // The history that this leader adopted removes it from the voters.
                    self.hand_over(true, now, out);
                }
            }
        }
    }

    /// Returns whether this is a successor in its first phases, which gives up long before `initLimit`.
    fn has_short_deadline(&self) -> bool {
        self.deadline < self.elected_at.plus(self.limits.init_ms)
    }

    fn phase_deadline(&self) -> Millis {
        if self.phase == Phase::SavingAccepted && self.has_short_deadline() {
            return self
                .elected_at
                .plus(self.limits.suspect_ms.saturating_mul(SUCCESSOR_DISK_FACTOR));
        }
        self.deadline
    }

    fn ping(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        let last = history.last();
        // Java does not expect a ping before NEWLEADER. Ringkeeper learners are pinged earlier, except while raw
        // snapshot bytes are being sent on the link.
        let hears = |handler: &LearnerHandler| {
            handler.has_sent_new_leader || (handler.is_ringkeeper && handler.stage != HandlerStage::Snapshot)
        };
        for (link, handler) in self.handlers.iter_mut().filter(|(_, handler)| hears(handler)) {
            if now >= handler.ping_at && !handler.owes_reply(&self.limits, now) {
                handler.ping_at = now.plus(handler.ping_interval_ms(&self.limits));
                if handler.answers_pings {
                    handler.unanswered_since.get_or_insert(now);
                }
                out.push(Action::Send {
                    link: *link,
                    packet: Packet::Ping { last },
                });
            }
        }
    }

    fn drop_silent(&mut self, now: Millis, out: &mut Outbox) {
        let limits = self.limits;
        // A learner that was waiting for the disk or its link had nothing to acknowledge.
        for handler in self
            .handlers
            .values_mut()
            .filter(|handler| handler.acked >= handler.sent)
        {
            handler.progress_at = now;
        }
        let is_awaited = |handler: &&mut LearnerHandler| handler.round_answered < handler.round_sent;
        for handler in self
            .handlers
            .values_mut()
            .filter(is_awaited)
            .filter(|_| self.rounds.is_waiting())
        {
            handler.round_waiting_since.get_or_insert(now);
        }
        let fault = |handler: &LearnerHandler| {
            // A learner is expected to be silent while it waits for the leader.
            let is_working = matches!(
                handler.stage,
                HandlerStage::Greeted | HandlerStage::Promised | HandlerStage::Locating
            ) || handler.stage == HandlerStage::Snapshot
                || handler.is_reading();
            let limit = if handler.has_taken {
                limits.sync_ms
            } else {
                limits.init_ms
            };
            let silence = since(handler.heard, now);
            let standstill = since(handler.progress_at, now);
            if silence > limit && !is_working {
                Some(CloseReason::Silent { for_ms: silence })
            } else if handler.is_serving
                && !handler.is_observer
                && handler.acked < handler.sent
                && standstill > limits.sync_ms
            {
                Some(CloseReason::Stuck { for_ms: standstill })
            } else {
                let for_ms = since(handler.round_waiting_since?, now);
                (for_ms > limits.sync_ms).then_some(CloseReason::Stuck { for_ms })
            }
        };
        let bad: Vec<(LinkId, CloseReason)> = self
            .handlers
            .iter()
            .filter_map(|(link, handler)| Some((*link, fault(handler)?)))
            .collect();
        for (link, reason) in bad {
            self.close(link, reason, out);
        }
    }

    /// Disconnects learners that have lacked a committed transaction for syncLimit, because they serve stale data. Their
    /// clients move to other members, and they rejoin after catching up.
    ///
    /// If all are slow, as on one shared busy disk, the commits are as slow, and they keep serving. No learner is
    /// disconnected unless the remaining members are a quorum.
    fn drop_laggards(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        let mut late: Vec<(LinkId, i64)> = Vec::new();
        for (link, handler) in self.handlers.iter_mut().filter(|(_, handler)| handler.is_serving) {
            handler.measure_lag(history.last(), now);
            let for_ms = handler.measure_staleness(self.committed, now);
            if for_ms > self.limits.sync_ms {
                late.push((*link, for_ms));
            }
        }
        if late.is_empty() {
            return;
        }
        let in_step = |(link, handler): &(&LinkId, &LearnerHandler)| {
            handler.is_serving && !handler.is_observer && late.iter().all(|(other, _)| other != *link)
        };
        let mut rest: BTreeSet<Sid> = self
            .handlers
            .iter()
            .filter(in_step)
            .map(|(_, handler)| handler.sid)
            .collect();
        rest.insert(self.me);
        if self.electorate.is_quorum(|sid| rest.contains(&sid)) {
            for (link, for_ms) in late {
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

    /// Resigns if too few followers are in sync. This covers followers that do not finish joining, and therefore runs
    /// only once per tick.
    fn check_quorum(&mut self, now: Millis) {
        let limit = self.limits.sync_ms;
        let in_step = |handler: &LearnerHandler| {
            handler.has_taken && since(handler.heard, now) <= limit.min(self.silence_limit_ms(handler))
        };
        if !self.has_quorum(in_step) {
            self.resigned = Some("too few followers are in sync for a quorum");
        }
    }

    /// Resigns if too few followers are connected. A leader that was paused and finds its links closed has been
    /// replaced, and must not tell clients that their sessions are alive.
    ///
    /// The check is skipped early in a term, when learners are still connecting and the previous leader may disconnect
    /// again.
    pub(super) fn check_connected_quorum(&mut self, now: Millis) {
        let is_settled = self.phase == Phase::Active && since(self.active_since, now) > self.limits.suspect_ms;
        if is_settled && self.handing_over.is_none() && !self.has_quorum(|_| true) {
            self.resigned = Some("too few followers are connected for a quorum");
        }
    }

    /// Returns whether this leader and the voters selected by `counts` are a quorum.
    fn has_quorum(&self, counts: impl Fn(&LearnerHandler) -> bool) -> bool {
        let voters = self
            .handlers
            .values()
            .filter(|handler| !handler.is_observer && counts(handler));
        let mut present: BTreeSet<Sid> = voters.map(|handler| handler.sid).collect();
        present.insert(self.me);
        self.electorate.is_quorum(|sid| present.contains(&sid))
    }

    /// Returns how long a follower may be silent and still be in sync. It answers no pings until it has processed
    /// UPTODATE, so this is longer than the timeout for heartbeats.
    fn silence_limit_ms(&self, handler: &LearnerHandler) -> i64 {
        if handler.is_ringkeeper {
            self.limits.suspect_ms.saturating_mul(2)
        } else {
            self.limits.sync_ms
        }
    }

    fn check_disk(&mut self, history: &History, now: Millis) {
        if history.durable() < history.last() && since(self.disk_progress_at, now) > self.limits.sync_ms {
            Probe::LeaderDiskStalls.reach();
            self.resigned = Some("the local disk did not sync within syncLimit");
        }
    }
}

impl LearnerHandler {
    /// Returns whether a Ringkeeper learner is late with its reply to LEADERINFO or NEWLEADER. It then gets no pings.
    /// While it waits for its disk, it needs none. Once it has replied, they would keep it with a leader that can send
    /// but not receive.
    fn owes_reply(&self, limits: &ZabLimits, now: Millis) -> bool {
        let is_asked = self.stage == HandlerStage::Promising || (self.has_sent_new_leader && !self.has_taken);
        self.is_ringkeeper && is_asked && since(self.heard, now) > limits.suspect_ms
    }

    fn ping_interval_ms(&self, limits: &ZabLimits) -> i64 {
        if self.is_ringkeeper {
            limits.heartbeat_ms
        } else {
            limits.tick_ms / 2
        }
    }

    /// Returns the earliest time at which this follower abandons the leader, if it has missed the unanswered heartbeats.
    /// Its timeout then runs from the heartbeat before them.
    ///
    /// The time is derived from a heartbeat that was sent, so a leader that is late with its heartbeats does not blame
    /// the follower for the silence.
    fn lost_at(&self, limits: &ZabLimits) -> Option<Millis> {
        let timeout_ms = if self.is_ringkeeper {
            limits.suspect_ms
        } else {
            limits.sync_ms
        };
        let sent_at = self.unanswered_since.filter(|_| !self.is_observer)?;
        Some(sent_at.plus(timeout_ms - self.ping_interval_ms(limits)))
    }
}

fn since(then: Millis, now: Millis) -> i64 {
    now.to_i64() - then.to_i64()
}
