//! Learner: follows or observes a leader. It adopts the leader's history, logs proposals and acknowledges them once
//! durable.
//!
//! 1. It sends a hello, receives LEADERINFO, saves its promise and replies ACKEPOCH.
//! 2. It receives DIFF, TRUNC or SNAP, the history and NEWLEADER. It syncs the log, saves the epoch and replies ACK.
//! 3. After UPTODATE it serves. Each PROPOSAL is appended and then acknowledged, and each COMMIT is delivered.
//!
//! Invariant: the ACK of NEWLEADER means that the log and then the epoch are on disk, in that order (ZOOKEEPER-3911,
//! 4643, 4646, 4785). Proposals have no gap within an epoch. A snapshot replaces the local log only together with the
//! epoch; until then the disk keeps the complete old state (ZOOKEEPER-3642).
//!
//! Once connected, there are no retries: any failure ends the term and starts a new election.
//!
//! Entries are logged as they arrive, even before NEWLEADER, whereas Java keeps them in memory until then. This is safe
//! because they are a prefix of an elected leader's history.

mod origin;
mod reconfig;
mod stage;

use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

pub use reconfig::is_observer;

use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::origin::DataOrigin;
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ServingState, ZabEvent};
use crate::settings::ZabLimits;
use crate::vote::ABSTAINING;
use stage::LearnerStage;

/// The first retry delay when connecting. The leader may finish its election slightly later than its learners.
const RETRY_FIRST_MS: i64 = 10;
/// The maximum number of refused connection attempts. With the default delays they take as long as ZooKeeper's five;
/// waiting longer for a dead leader would delay the next election. Unanswered attempts run until the deadline.
const TRIES_MAX: u32 = 8;

/// The factor on the suspect timeout before this member serves, when a Ringkeeper leader may be busy with other
/// learners.
const SYNC_TIMEOUT_FACTOR: i64 = 4;

/// Why a learner's term ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LearnerExit {
    /// The reason, for the log.
    pub reason: &'static str,
    /// The leader was silent, so the next election must not wait for it.
    pub is_suspect: bool,
    /// The local log cannot be reconciled with the leader's, so the next term must request a snapshot.
    pub wants_all: bool,
    /// The successor that the leader named, if any.
    pub successor: Option<Sid>,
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
    wants_all: bool,
    first_counter: u32,
    stage: LearnerStage,
    epoch: Epoch,
    leader_is_ringkeeper: bool,
    /// This member has no data and is not a founder. It abstains if its leader has data.
    is_new: bool,
    /// Whether its promise must not count toward the quorum.
    abstains: bool,
    /// It was restored, and has not synchronised with a leader since.
    is_just_restored: bool,
    /// The ensemble id that the leader sent. `None` if the leader does not store ids.
    named: Option<DataOrigin>,
    /// Whether the decided ensemble id has been saved or is being saved.
    is_deciding: bool,
    /// A snapshot is loaded and not yet adopted.
    is_adopting: bool,
    /// The leader has announced a handover.
    is_paused: bool,
    /// No proposal has arrived since DIFF, TRUNC or SNAP, so the next one may have any zxid.
    is_first: bool,
    acked: Zxid,
    heard: Millis,
    give_up_at: Millis,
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
    pub wants_all: bool,
    /// The counter value at which epochs start.
    pub first_counter: u32,
    /// Whether this member has no data and is not a founder.
    pub is_new: bool,
    /// Whether its promise must not count, because other members have data.
    pub abstains: bool,
    /// The delay before the first connection attempt.
    pub rest_ms: i64,
}

impl Learner {
    /// Starts a term and begins connecting to the leader.
    pub fn new(parts: LearnerInit, limits: ZabLimits, now: Millis, out: &mut Outbox) -> Learner {
        let LearnerInit {
            me,
            electorate,
            leader,
            link,
            wants_all,
            first_counter,
            is_new,
            abstains,
            rest_ms,
        } = parts;
        let retry_at = (rest_ms > 0).then(|| now.plus(rest_ms));
        if retry_at.is_none() {
            out.push(Action::Connect { to: leader, link });
        }
        Learner {
            me,
            limits,
            leader,
            link,
            is_observer: is_observer(&electorate, me),
            electorate,
            wants_all,
            first_counter,
            stage: LearnerStage::Connecting {
                retry_at,
                pause_ms: RETRY_FIRST_MS.min(limits.connect_retry_ms),
                tries: 0,
            },
            epoch: Epoch::default(),
            leader_is_ringkeeper: false,
            is_new,
            abstains,
            is_just_restored: false,
            named: None,
            is_deciding: false,
            is_adopting: false,
            is_paused: false,
            is_first: true,
            acked: Zxid::ZERO,
            heard: now,
            give_up_at: now.plus(rest_ms).plus(limits.connect_ms),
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
    pub fn limit_deadline(&mut self, until: Millis) {
        self.give_up_at = self.give_up_at.min(until);
        self.expect_ringkeeper();
    }

    /// Records that the leader runs Ringkeeper, so that this learner expects its pings even before LEADERINFO.
    pub(crate) fn expect_ringkeeper(&mut self) {
        self.leader_is_ringkeeper = true;
    }

    /// Returns the leader's epoch. It is final once this member serves.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns whether ending the term would discard a snapshot that is not yet adopted.
    pub fn is_adopting(&self) -> bool {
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
        self.heard = now;
        let hello = Hello {
            sid: self.me,
            is_observer: self.is_observer,
            accepted_epoch: epochs.accepted,
            config_version: self.electorate.committed().version(),
            is_ringkeeper: true,
            origin: Some(epochs.origin),
        };
        self.send(Packet::Hello(hello), out);
    }

    /// Records that this member is not reading from the link, so that the leader is not considered silent.
    pub fn on_read_paused(&mut self, now: Millis) {
        self.heard = now;
    }

    /// Called when connecting fails or the connection closes.
    pub fn on_closed(&mut self, now: Millis) {
        match &mut self.stage {
            LearnerStage::Connecting { tries, .. } if *tries + 1 >= TRIES_MAX => {
                self.fail("the leader cannot be reached")
            }
            LearnerStage::Connecting {
                retry_at,
                pause_ms,
                tries,
            } => {
                *tries += 1;
                *retry_at = Some(now.plus(*pause_ms));
                *pause_ms = (*pause_ms * 2).min(self.limits.connect_retry_ms);
            }
            _ => self.fail("the connection to the leader was closed"),
        }
    }

    /// Handles a packet from the leader.
    ///
    /// # Panics
    /// If `takes_packets` is false.
    pub fn on_packet(&mut self, history: &mut History, epochs: Epochs, packet: Packet, now: Millis, out: &mut Outbox) {
        assert!(self.takes_packets(), "the caller checks takes_packets first");
        self.heard = now;
        match (self.stage, packet) {
            (_, Packet::Ping { last }) => {
                if self.stage == LearnerStage::Serving {
                    self.send(Packet::Pong { last }, out);
                }
            }
            (LearnerStage::Greeting, Packet::LeaderInfo { epoch, is_ringkeeper }) => {
                self.leader_is_ringkeeper = is_ringkeeper;
                self.on_epoch(history, epochs, epoch, out);
            }
            (LearnerStage::Greeting | LearnerStage::Streaming | LearnerStage::Serving, Packet::Ensemble { origin }) => {
                self.on_ensemble(origin, epochs, out);
            }
            (LearnerStage::Promised, packet) => self.on_plan(history, packet, out),
            // Observers accept these too: a Java leader synchronises them with PROPOSAL and COMMIT before it uses
            // INFORM.
            (
                LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving,
                Packet::Proposal { zxid, entry },
            ) => {
                self.on_proposal(history, zxid, entry, out);
            }
            (LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving, Packet::Commit { zxid }) => {
                self.on_commit(history, zxid, out);
            }
            (LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving, Packet::Inform { zxid, entry }) => {
                if self.on_proposal(history, zxid, entry, out) {
                    self.on_commit(history, zxid, out);
                }
            }
            (
                LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving,
                Packet::CommitAndActivate { zxid, designated },
            ) => {
                if !self.is_observer {
                    self.on_activated(history, zxid, designated, out);
                }
            }
            (
                LearnerStage::Streaming | LearnerStage::Acked | LearnerStage::Serving,
                Packet::InformAndActivate {
                    zxid,
                    designated,
                    entry,
                },
            ) => {
                if self.on_proposal(history, zxid, entry, out) {
                    self.on_activated(history, zxid, designated, out);
                }
            }
            (LearnerStage::Streaming, Packet::NewLeader { epoch, config }) if epoch == self.epoch => {
                if !self.learn_config(config.as_deref()) {
                    return self.abort(CloseReason::NoConfig, "the leader sent an invalid member list", out);
                }
                self.stage = LearnerStage::Syncing;
                self.take_epoch(history, epochs, out);
            }
            (LearnerStage::Acked, Packet::UpToDate) => self.serve(history, now, out),
            (LearnerStage::Serving, Packet::Pause) => {
                self.is_paused = true;
                out.push(Action::Pause);
                self.send(Packet::Paused, out);
            }
            (LearnerStage::Serving, Packet::HandOver { successor }) if self.is_paused => {
                self.fail("the leader handed over to a successor");
                self.failure.as_mut().expect("just set").successor = Some(successor);
            }
            (stage, packet) => {
                let reason = CloseReason::OutOfTurn {
                    packet: packet.name(),
                    stage: stage.name(),
                };
                self.abort(reason, "the leader sent an unexpected packet", out);
            }
        }
    }

    fn on_epoch(&mut self, history: &History, epochs: Epochs, epoch: Epoch, out: &mut Outbox) {
        self.epoch = epoch;
        self.is_just_restored = epochs.seed().is_some();
        if self.refuses_across_restore(epochs, out) {
            return;
        }
        if epoch < epochs.accepted {
            return self.abort(
                CloseReason::OldEpoch,
                "the leader's epoch is older than the accepted one",
                out,
            );
        }
        if epoch == epochs.accepted {
            return self.promise(history, None, out);
        }
        self.stage = LearnerStage::Promising;
        out.push(Action::SaveEpochs {
            epochs: Epochs {
                accepted: epoch,
                ..epochs
            },
            adopt: false,
        });
    }

    /// Sends ACKEPOCH. The promised epoch must already be on disk.
    fn promise(&mut self, history: &History, current_epoch: Option<Epoch>, out: &mut Outbox) {
        self.stage = LearnerStage::Promised;
        let (last, current_epoch) = match history.last() {
            // An intact member's promise may be needed for the quorum. Overstating its history is safe, and the start of a
            // later epoch can be neither truncated nor continued.
            _ if self.wants_all && !self.abstains && self.leader_is_ringkeeper && current_epoch.is_some() => (
                Zxid::new(Epoch::new(self.epoch.to_u32().saturating_add(1)), 0),
                current_epoch,
            ),
            _ if self.wants_all => (Zxid::ZERO, None),
            // Sending 0 here would request a snapshot.
            Zxid::ZERO if self.abstains => (Zxid::from_wire(ABSTAINING), current_epoch),
            last => (last, current_epoch.filter(|_| !self.abstains)),
        };
        self.send(Packet::AckEpoch { last, current_epoch }, out);
    }

    fn on_plan(&mut self, history: &mut History, packet: Packet, out: &mut Outbox) {
        self.is_first = true;
        if self.is_just_restored
            && matches!(packet, Packet::Diff { last } | Packet::Snap { last } if last > history.last())
        {
            out.push(Action::Tell(ZabEvent::AdvancesRestoredState { leader: self.leader }));
        }
        // Clients kept across a handover may see only committed data. That holds if the leader has nothing new, or has
        // transactions of its own epoch, which shows that it already has a quorum.
        let is_committed = |last: Zxid| last == history.last() || last.epoch() == self.epoch;
        if !matches!(packet, Packet::Diff { last } if is_committed(last)) {
            out.push(Action::Stand(ServingState::Idle));
        }
        match packet {
            Packet::Diff { .. } if !self.wants_all => self.keep_upto(history, history.last(), out),
            Packet::Trunc { last } if !self.wants_all => {
                self.stage = LearnerStage::Truncating { last };
                out.push(Action::Truncate { last });
            }
            Packet::Snap { last } => {
                self.stage = LearnerStage::Loading;
                out.push(Action::ReceiveSnapshot { link: self.link, last });
            }
            packet => {
                let reason = CloseReason::OutOfTurn {
                    packet: packet.name(),
                    stage: self.stage.name(),
                };
                self.abort(reason, "the leader sent an unexpected packet", out);
            }
        }
    }

    /// Keeps and delivers the log up to `last`, which the leader also has.
    fn keep_upto(&mut self, history: &mut History, last: Zxid, out: &mut Outbox) {
        self.stage = LearnerStage::Streaming;
        if last > history.committed() {
            history.commit(last);
            out.push(Action::Deliver { upto: last });
        }
    }

    /// Called when truncation has finished. `kept` is the log's new end, or `None` if truncation failed.
    pub fn on_truncated(&mut self, history: &mut History, kept: Option<Zxid>, now: Millis, out: &mut Outbox) {
        let LearnerStage::Truncating { last } = self.stage else {
            unreachable!("no truncation is pending")
        };
        self.heard = now;
        self.electorate.truncate(kept.unwrap_or(history.last()));
        match kept {
            Some(kept) if kept == last => {
                history.truncate(last);
                self.keep_upto(history, last, out);
            }
            // The log lacks the leader's common zxid: the histories diverged earlier than the leader knows
            // (ZOOKEEPER-3701).
            kept => {
                history.truncate(kept.unwrap_or(history.last()));
                Probe::TruncationFails.reach();
                self.abort(
                    CloseReason::SyncFailed,
                    "the log could not be truncated to match the leader's",
                    out,
                );
                self.failure.as_mut().expect("just set").wants_all = true;
            }
        }
    }

    /// Called when a snapshot has been loaded up to `last`, or with `None` if loading failed.
    pub fn on_snapshot(&mut self, history: &mut History, last: Option<Zxid>, now: Millis, out: &mut Outbox) {
        assert_eq!(self.stage, LearnerStage::Loading, "no snapshot is being loaded");
        self.heard = now;
        self.is_adopting = true;
        match last {
            Some(last) => {
                history.replace(last);
                // The local log's proposed configuration no longer applies. NEWLEADER supplies the snapshot's.
                self.electorate.propose(None);
                self.stage = LearnerStage::Streaming;
            }
            None => self.abort(
                CloseReason::SyncFailed,
                "the leader's snapshot could not be loaded",
                out,
            ),
        }
    }

    /// Appends a proposal. Returns whether it is now in the log.
    fn on_proposal(&mut self, history: &mut History, zxid: Zxid, entry: bytes::Bytes, out: &mut Outbox) -> bool {
        let last = history.last();
        if zxid <= last {
            return true; // The preceding snapshot already contained it.
        }
        let begins_epoch = zxid.epoch() > last.epoch() && zxid.counter() == self.first_counter + 1;
        let follows = last.next() == Some(zxid) || begins_epoch;
        if !follows && !self.is_first {
            let reason = CloseReason::Gap {
                after: last,
                found: zxid,
            };
            self.abort(reason, "the leader's proposals have a gap", out);
            return false;
        }
        self.is_first = false;
        self.electorate.note(&entry);
        history.append(zxid, entry.clone());
        out.push(Action::Append { zxid, entry });
        true
    }

    fn on_commit(&mut self, history: &mut History, zxid: Zxid, out: &mut Outbox) {
        if zxid > history.last() {
            let reason = CloseReason::UnknownCommit { zxid };
            return self.abort(reason, "the leader committed an unknown zxid", out);
        }
        if zxid > history.committed() {
            history.commit(zxid);
            out.push(Action::Deliver { upto: zxid });
        }
    }

    /// Saves the epoch once the log is durable. In the opposite order, a crash in between would leave a member that
    /// claims this epoch's history without having it.
    fn take_epoch(&mut self, history: &History, epochs: Epochs, out: &mut Outbox) {
        if self.stage == LearnerStage::Syncing && history.durable() == history.last() {
            self.stage = LearnerStage::SavingEpoch;
            let epochs = Epochs {
                current: self.epoch,
                origin: self.origin_to_save(epochs.origin),
                ..epochs
            };
            out.push(Action::SaveEpochs {
                epochs,
                adopt: self.is_adopting,
            });
        }
    }

    /// Called when the epochs are on disk.
    pub fn on_saved(&mut self, history: &History, before: Epochs, now: Millis, out: &mut Outbox) {
        self.heard = now;
        match self.stage {
            LearnerStage::Promising => self.promise(history, Some(before.current), out),
            LearnerStage::SavingEpoch => {
                self.is_adopting = false;
                self.stage = LearnerStage::Acked;
                self.send(
                    Packet::Ack {
                        zxid: Zxid::new(self.epoch, 0),
                    },
                    out,
                );
            }
            // This save recorded that the ensemble id is decided.
            LearnerStage::Serving => {}
            stage => unreachable!("epochs are not saved {}", stage.name()),
        }
    }

    fn serve(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        self.stage = LearnerStage::Serving;
        self.heard = now;
        // A quorum has the history that this member was sent, including any configuration in it.
        self.electorate
            .activate(history.committed().max(Zxid::new(self.epoch, 0)));
        self.send(
            Packet::Ack {
                zxid: Zxid::new(self.epoch, 0),
            },
            out,
        );
        out.push(Action::Stand(ServingState::Learning {
            leader: self.leader,
            link: self.link,
        }));
        out.push(Action::Tell(ZabEvent::Synced { learner: self.me }));
        self.acked = history.committed().min(history.durable());
        self.acknowledge(history, out);
    }

    /// Called when more of the local log is durable.
    pub fn on_durable(&mut self, history: &History, epochs: Epochs, out: &mut Outbox) {
        match self.stage {
            LearnerStage::Syncing => self.take_epoch(history, epochs, out),
            LearnerStage::Serving => self.acknowledge(history, out),
            _ => {}
        }
    }

    /// Acknowledges durable proposals: one cumulative ACK to Ringkeeper, or one per proposal to Java.
    fn acknowledge(&mut self, history: &History, out: &mut Outbox) {
        let durable = history.durable();
        if self.is_observer || durable <= self.acked {
            return;
        }
        if self.leader_is_ringkeeper {
            self.send(Packet::Ack { zxid: durable }, out);
        } else {
            for (zxid, _) in history.after(self.acked).take_while(|entry| entry.0 <= durable) {
                self.send(Packet::Ack { zxid: *zxid }, out);
            }
        }
        self.acked = durable;
    }

    /// Handles timers.
    pub fn on_tick(&mut self, now: Millis, out: &mut Outbox) {
        match self.stage {
            LearnerStage::Connecting { .. } if now >= self.give_up_at => {
                self.fail("connecting to the leader timed out")
            }
            LearnerStage::Connecting {
                retry_at,
                pause_ms,
                tries,
            } => {
                if retry_at.is_some_and(|at| now >= at) {
                    self.stage = LearnerStage::Connecting {
                        retry_at: None,
                        pause_ms,
                        tries,
                    };
                    out.push(Action::Connect {
                        to: self.leader,
                        link: self.link,
                    });
                }
            }
            _ if !self.takes_packets() => self.heard = now,
            _ => {
                let for_ms = now.to_i64() - self.heard.to_i64();
                if for_ms > self.silence_limit_ms() {
                    out.push(Action::Close {
                        link: self.link,
                        reason: CloseReason::Silent { for_ms },
                    });
                    self.fail("the leader stopped responding");
                    self.failure.as_mut().expect("just set").is_suspect = true;
                }
            }
        }
    }

    fn silence_limit_ms(&self) -> i64 {
        match (self.is_serving(), self.leader_is_ringkeeper) {
            (true, true) => self.limits.suspect_ms,
            (true, false) => self.limits.sync_ms,
            (false, true) => self
                .limits
                .init_ms
                .min(self.limits.suspect_ms.saturating_mul(SYNC_TIMEOUT_FACTOR)),
            (false, false) => self.limits.init_ms,
        }
    }

    fn send(&self, packet: Packet, out: &mut Outbox) {
        out.push(Action::Send {
            link: self.link,
            packet,
        });
    }

    fn abort(&mut self, reason: CloseReason, why: &'static str, out: &mut Outbox) {
        out.push(Action::Close {
            link: self.link,
            reason,
        });
        self.fail(why);
    }

    fn fail(&mut self, reason: &'static str) {
        self.failure.get_or_insert(LearnerExit {
            reason,
            is_suspect: false,
            wants_all: false,
            successor: None,
        });
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{LearnerExit as Failure, LearnerInit as LearnerParts};
