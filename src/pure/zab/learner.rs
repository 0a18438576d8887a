//! Learner: follows or observes a leader. It adopts the leader's history, logs proposals and acknowledges them once
//! durable.
//!
//! 1. It sends a hello, receives LEADERINFO, saves its promise and replies ACKEPOCH.
//! 2. It receives DIFF, TRUNC or SNAP, the history and NEWLEADER. It syncs the log, saves the epoch and replies ACK.
//! 3. After UPTODATE it serves. Each PROPOSAL is appended and then acknowledged, and each COMMIT is delivered.
//!    A follower that is a quorum with its leader usually commits before the COMMIT (`commits`).
//!
//! Invariant: the ACK of NEWLEADER means that the log and then the epoch are on disk, in that order (ZOOKEEPER-3911,
//! 4643, 4646, 4785). Proposals have no gap within an epoch. A snapshot replaces the local log only together with the
//! epoch; until then the disk keeps the complete old state (ZOOKEEPER-3642).
//!
//! Once connected, there are no retries: any failure ends the term and starts a new election.
//!
//! Entries are logged as they arrive, even before NEWLEADER, whereas Java keeps them in memory until then. This is safe
//! because they are a prefix of an elected leader's history.

mod acks;
mod commits;
mod origin;
mod stage;
mod sync;

use ids::{Epoch, Millis, Sid, Zxid};

pub use commits::is_observer;

use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, CloseReason, Epochs, Outbox};
use crate::settings::ZabLimits;
use crate::standing::{Occasion, Standing};
use acks::{AckStyle, Acks};
use origin::Origins;
use stage::LearnerStage;

/// The first retry delay when connecting. The leader may finish its election slightly later than its learners.
const RETRY_FIRST_MS: i64 = 10;
/// The maximum number of refused connection attempts. With the default delays they take as long as ZooKeeper's five;
/// waiting longer for a dead leader would delay the next election. Unanswered attempts run until the deadline.
const TRIES_MAX: u32 = 8;

/// How long a Ringkeeper leader may be silent before this member serves, as a multiple of `suspect_ms`. The limit is
/// longer than for a serving member, because the leader may be busy with other learners.
const SYNC_TIMEOUT_FACTOR: i64 = 4;

// The reasons for ending a term that follow from an operator's request.
const HANDED_OVER: &str = "the leader handed over to a successor";
const RECONFIG_CHANGED_LEADER: &str = "the new configuration has a different leader";
const RECONFIG_CHANGED_ROLE: &str = "the new configuration changes this member's role";

/// The values of [`LearnerExit::reason`] that follow from a handover or a reconfiguration, instead of a failure.
pub const PLANNED_REASONS: [&str; 3] = [HANDED_OVER, RECONFIG_CHANGED_LEADER, RECONFIG_CHANGED_ROLE];

/// Why a learner's term ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LearnerExit {
    /// The reason, for the log.
    pub reason: &'static str,
    /// The leader was silent, so the next election must not wait for it.
    pub is_suspect: bool,
    /// The local log cannot be reconciled with the leader's, so the next term must request a snapshot.
    pub wants_snapshot: bool,
    /// The successor that the leader named, if any.
    pub successor: Option<Sid>,
}

impl LearnerExit {
    /// Returns an exit that has no effect on the next election or term.
    fn new(reason: &'static str) -> LearnerExit {
        LearnerExit {
            reason,
            is_suspect: false,
            wants_snapshot: false,
            successor: None,
        }
    }
}

/// A follower's or observer's state for one term.
#[derive(Debug)]
pub struct Learner {
    me: Sid,
    limits: ZabLimits,
    leader: Sid,
    link: LinkId,
    is_observer: bool,
    electorate: Electorate,
    /// Whether to request a snapshot, regardless of the local log.
    wants_snapshot: bool,
    /// The counter value at which epochs start.
    first_counter: u32,
    stage: LearnerStage,
    /// The epoch from LEADERINFO, and 0 before that.
    epoch: Epoch,
    leader_is_ringkeeper: bool,
    origins: Origins,
    /// A snapshot is loaded and not yet adopted.
    is_adopting: bool,
    /// The leader has announced a handover.
    is_paused: bool,
    /// No proposal has arrived since DIFF, TRUNC or SNAP, so the next one may have any zxid.
    awaits_first_proposal: bool,
    acks: Acks,
    /// The zxid of the last DURABLE on this link, or 0 if there has been none.
    leader_durable: Zxid,
    /// When the leader was last heard. Time in which this member does not read the leader's packets also advances it.
    heard_at: Millis,
    /// Why the term has ended, if it has.
    failure: Option<LearnerExit>,
}

/// The parameters of a new [`Learner`].
#[derive(Clone, Debug)]
pub struct LearnerInit {
    /// This member's id.
    pub me: Sid,
    /// The voting configurations, as this member knows them.
    pub electorate: Electorate,
    /// The leader's id.
    pub leader: Sid,
    /// The link to use for the leader.
    pub link: LinkId,
    /// Whether to request a snapshot, regardless of the local log.
    pub wants_snapshot: bool,
    /// The counter value at which epochs start.
    pub first_counter: u32,
    /// This member's standing.
    pub standing: Standing,
    /// What the election has shown about the term.
    pub occasion: Occasion,
    /// The delay before the first connection attempt.
    pub connect_delay_ms: i64,
}

impl Learner {
    /// Starts a term and begins connecting to the leader.
    pub fn new(init: LearnerInit, limits: ZabLimits, now: Millis, out: &mut Outbox) -> Learner {
        let LearnerInit {
            me,
            electorate,
            leader,
            link,
            wants_snapshot,
            first_counter,
            standing,
            occasion,
            connect_delay_ms,
        } = init;

        let retry_at = if connect_delay_ms > 0 {
            Some(now.plus(connect_delay_ms))
        } else {
            out.push(Action::Connect { to: leader, link });
            None
        };

        Learner {
            me,
            limits,
            leader,
            link,
            is_observer: is_observer(&electorate, me),
            electorate,
            wants_snapshot,
            first_counter,
            stage: LearnerStage::Connecting {
                retry_at,
                pause_ms: RETRY_FIRST_MS.min(limits.connect_retry_ms),
                tries: 0,
                give_up_at: now.plus(connect_delay_ms).plus(limits.connect_ms),
            },
            epoch: Epoch::default(),
            leader_is_ringkeeper: false,
            origins: Origins::new(standing, occasion),
            is_adopting: false,
            is_paused: false,
            awaits_first_proposal: true,
            acks: Acks::new(link, Zxid::ZERO),
            leader_durable: Zxid::ZERO,
            heard_at: now,
            failure: None,
        }
    }

    /// Returns why the term ended, if it has. The caller checks this after every input.
    pub fn failure(&self) -> Option<LearnerExit> {
        self.failure
    }

    /// Returns the leader's id.
    pub fn leader(&self) -> Sid {
        self.leader
    }

    /// Returns the link to the leader.
    pub fn link(&self) -> LinkId {
        self.link
    }

    /// Returns the voting configurations, as this member knows them.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether this member serves clients.
    pub fn is_serving(&self) -> bool {
        self.stage == LearnerStage::Serving
    }

    /// Returns whether a connection attempt is in progress.
    pub(crate) fn is_dialling(&self) -> bool {
        matches!(self.stage, LearnerStage::Connecting { retry_at: None, .. })
    }

    /// Returns whether this member has completed a step of joining, for which the leader may still lack a quorum.
    pub(crate) fn awaits_quorum(&self) -> bool {
        matches!(
            self.stage,
            LearnerStage::Greeting | LearnerStage::Promised | LearnerStage::Acked
        )
    }

    /// Returns whether a handover is in progress, in which this member may become the leader.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Shortens the connect deadline after a handover, so that an election follows soon if it fails. A successor always
    /// runs Ringkeeper.
    pub(crate) fn limit_deadline(&mut self, until: Millis) {
        if let LearnerStage::Connecting { give_up_at, .. } = &mut self.stage {
            *give_up_at = until.min(*give_up_at);
        }
        self.expect_ringkeeper();
    }

    /// Records that the leader runs Ringkeeper, so that this learner expects its pings even before LEADERINFO.
    pub(crate) fn expect_ringkeeper(&mut self) {
        self.leader_is_ringkeeper = true;
    }

    /// Records that another member has data, so that this one cannot found the ensemble.
    pub(crate) fn on_data_elsewhere(&mut self) {
        self.origins.on_data_elsewhere();
    }

    /// Returns the leader's epoch. It is final once this member serves.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns whether ending the term would discard a snapshot that is not yet adopted.
    pub(crate) fn is_adopting(&self) -> bool {
        self.is_adopting || self.stage == LearnerStage::Loading
    }

    /// Returns whether the next packet can be handled. Until then the caller must hold it back.
    pub fn takes_packets(&self) -> bool {
        !matches!(
            self.stage,
            LearnerStage::Promising
                | LearnerStage::Truncating { .. }
                | LearnerStage::Loading
                | LearnerStage::Syncing
                | LearnerStage::SavingEpoch
        )
    }

    /// Called when the connection to the leader is established.
    pub fn on_connected(&mut self, epochs: Epochs, now: Millis, out: &mut Outbox) {
        self.stage = LearnerStage::Greeting;
        self.heard_at = now;

        let hello = Hello {
            sid: self.me,
            is_observer: self.is_observer,
            accepted_epoch: epochs.accepted,
            config_version: self.electorate.committed().version(),
            is_ringkeeper: true,
            commits_early: true,
            origin: Some(epochs.origin),
        };
        self.send(Packet::Hello(hello), out);
    }

    /// Records that this member is not reading from the link, so that the leader is not considered silent.
    pub fn on_read_paused(&mut self, now: Millis) {
        self.heard_at = now;
    }

    /// Called when connecting fails or the connection closes.
    pub fn on_closed(&mut self, now: Millis) {
        let LearnerStage::Connecting {
            retry_at,
            pause_ms,
            tries,
            ..
        } = &mut self.stage
        else {
            self.fail("the connection to the leader was closed");
            return;
        };
        if *tries + 1 >= TRIES_MAX {
            self.fail("the leader cannot be reached");
            return;
        }

        *tries += 1;
        *retry_at = Some(now.plus(*pause_ms));
        *pause_ms = (*pause_ms * 2).min(self.limits.connect_retry_ms);
    }

    /// Handles a packet from the leader.
    ///
    /// # Panics
    /// If `takes_packets` is false.
    pub fn on_packet(&mut self, history: &mut History, epochs: Epochs, packet: Packet, now: Millis, out: &mut Outbox) {
        assert!(self.takes_packets(), "the caller checks takes_packets first");
        self.heard_at = now;

        match (self.stage, packet) {
            (LearnerStage::Serving, Packet::Ping { last }) => {
                self.acks.send_withheld(out);
                self.send(Packet::Pong { last }, out);
            }
            (_, Packet::Ping { .. }) => {}
            (LearnerStage::Greeting, Packet::LeaderInfo { epoch, is_ringkeeper }) => {
                self.leader_is_ringkeeper = is_ringkeeper;
                self.on_epoch(history, epochs, epoch, out);
            }
            (LearnerStage::Greeting | LearnerStage::Streaming | LearnerStage::Serving, Packet::Ensemble { origin }) => {
                self.on_ensemble(origin, epochs, out);
            }
            (LearnerStage::Promised, packet) => self.on_sync_start(history, packet, out),
            (LearnerStage::Streaming, Packet::NewLeader { epoch, config }) if epoch == self.epoch => {
                self.on_new_leader(history, epochs, config.as_deref(), out);
            }
            (LearnerStage::Acked, Packet::UpToDate) => self.serve(history, now, out),
            (LearnerStage::Serving, Packet::Durable { zxid }) if !self.is_observer => {
                self.on_leader_durable(history, zxid, out);
            }
            (LearnerStage::Serving, Packet::SyncAfter { zxid }) if !self.is_observer => {
                self.on_sync_after(history, zxid, out);
            }
            (LearnerStage::Serving, Packet::Pause) => self.on_pause(out),
            (LearnerStage::Serving, Packet::HandOver { successor }) if self.is_paused => {
                let exit = self.fail(HANDED_OVER);
                exit.successor = Some(successor);
            }
            (LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving, packet) => {
                self.on_history_packet(history, packet, out);
            }
            (_, packet) => self.reject(&packet, out),
        }
    }

    /// Handles PAUSE: stops forwarding requests, and reports that to the leader.
    fn on_pause(&mut self, out: &mut Outbox) {
        self.is_paused = true;
        out.push(Action::Pause);
        self.acks.send_withheld(out);
        self.send(Packet::Paused, out);
    }

    /// Called when more of the local log is durable.
    pub fn on_durable(&mut self, history: &mut History, epochs: Epochs, out: &mut Outbox) {
        self.adopt_epoch(history, epochs, out);
        if self.stage == LearnerStage::Serving {
            self.acknowledge(history, out);
            self.commit_early(history, out);
        }
    }

    /// Acknowledges the durable proposals, unless this member is an observer.
    fn acknowledge(&mut self, history: &History, out: &mut Outbox) {
        if self.is_observer {
            return;
        }
        let style = if !self.leader_is_ringkeeper {
            AckStyle::Each
        } else if self.is_paused {
            AckStyle::Prompt
        } else {
            AckStyle::Lazy
        };
        self.acks.acknowledge(history, style, out);
    }

    /// Handles timers: the next connection attempt, a withheld ACK, and the timeouts for connecting and for a silent leader.
    pub fn on_tick(&mut self, now: Millis, out: &mut Outbox) {
        if let LearnerStage::Connecting {
            retry_at, give_up_at, ..
        } = &mut self.stage
        {
            if now >= *give_up_at {
                self.fail("connecting to the leader timed out");
            } else if retry_at.is_some_and(|at| now >= at) {
                *retry_at = None;
                out.push(Action::Connect {
                    to: self.leader,
                    link: self.link,
                });
            }
        } else if self.takes_packets() {
            self.acks.send_withheld(out);
            self.check_silence(now, out);
        } else {
            // This member is not reading the leader's packets while it waits for its own disk, so the leader does not
            // count as silent.
            self.heard_at = now;
        }
    }

    /// Returns how long the next tick of a serving learner can wait, in ms: until a ping is overdue, or until the leader
    /// has been silent for too long.
    pub(crate) fn pause_ms(&self, now: Millis) -> i64 {
        let overdue_ms = self.limits.heartbeat_ms + self.ping_tolerance_ms();
        let suspected_at = self.heard_at.plus(self.silence_limit_ms() + 1);
        overdue_ms.min(suspected_at.ms_since(now))
    }

    /// Returns how soon after one ping the next one is expected, in ms.
    pub(crate) fn pause_min_ms(&self) -> i64 {
        self.limits.heartbeat_ms - self.ping_tolerance_ms()
    }

    fn ping_tolerance_ms(&self) -> i64 {
        self.limits.heartbeat_ms / 3
    }

    /// Ends the term if the leader has been silent for too long.
    fn check_silence(&mut self, now: Millis, out: &mut Outbox) {
        let for_ms = now.to_i64() - self.heard_at.to_i64();
        if for_ms > self.silence_limit_ms() {
            let exit = self.abort(CloseReason::Silent { for_ms }, "the leader stopped responding", out);
            exit.is_suspect = true;
        }
    }

    /// Returns how long the leader may be silent. Ringkeeper leaders ping more often, and also before UPTODATE.
    fn silence_limit_ms(&self) -> i64 {
        let limits = &self.limits;
        if !self.leader_is_ringkeeper {
            return if self.is_serving() {
                limits.sync_ms
            } else {
                limits.init_ms
            };
        }
        if self.is_serving() {
            return limits.suspect_ms;
        }
        let sync_timeout_ms = limits.suspect_timeouts_ms(SYNC_TIMEOUT_FACTOR);
        sync_timeout_ms.min(limits.init_ms)
    }

    fn send(&self, packet: Packet, out: &mut Outbox) {
        out.push(Action::send(self.link, packet));
    }

    /// Ends the term because `packet` is not allowed at this stage.
    fn reject(&mut self, packet: &Packet, out: &mut Outbox) {
        let reason = CloseReason::OutOfTurn {
            packet: packet.name(),
            stage: self.stage.name(),
        };
        self.abort(reason, "the leader sent an unexpected packet", out);
    }

    /// Closes the link and ends the term, as `fail` does.
    fn abort(&mut self, close: CloseReason, reason: &'static str, out: &mut Outbox) -> &mut LearnerExit {
        out.push(Action::close(self.link, close));
        self.fail(reason)
    }

    /// Ends the term. Only the first reason is kept. Returns the exit, so that the caller can add to it.
    fn fail(&mut self, reason: &'static str) -> &mut LearnerExit {
        self.failure.get_or_insert(LearnerExit::new(reason))
    }
}
