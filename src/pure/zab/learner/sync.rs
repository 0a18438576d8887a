//! A learner's steps from LEADERINFO to UPTODATE: it promises the epoch, and adopts the leader's history.
//!
//! Each step that writes to the disk has a stage in which the learner takes no packets.

use alloc::sync::Arc;

use ids::{Epoch, Millis, Zxid};
use probe::Probe;

use super::acks::Acks;
use super::{Learner, LearnerStage};
use crate::config::{ConfigTextError, EnsembleConfig};
use crate::history::History;
use crate::message::Packet;
use crate::origin::DataOrigin;
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ServingState, ZabEvent};
use crate::vote::ABSTAINING;

impl Learner {
    /// Handles the leader's ENSEMBLE packet.
    pub(super) fn on_ensemble(&mut self, leader_origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        self.origins.on_ensemble(leader_origin);
        let has_left = self.leave_if_other_ensemble(epochs, out);
        if !has_left && self.is_serving() {
            self.origins.save_id_once_decided(epochs, out);
        }
    }

    /// Ends the term without a change on disk, if this member must not adopt the leader's history. Returns whether it
    /// did so.
    fn leave_if_other_ensemble(&mut self, epochs: Epochs, out: &mut Outbox) -> bool {
        let is_refused = self.origins.refuse_leader(self.leader, self.epoch, epochs, out);
        if is_refused {
            let reason = "the leader belongs to another ensemble";
            self.abort(CloseReason::OtherEnsemble, reason, out);
        }
        is_refused
    }

    /// Handles LEADERINFO: promises `epoch`, unless this member has promised a later one.
    pub(super) fn on_epoch(&mut self, history: &History, epochs: Epochs, epoch: Epoch, out: &mut Outbox) {
        self.epoch = epoch;
        let has_left = self.leave_if_other_ensemble(epochs, out);
        if has_left {
            return;
        }
        if epoch < epochs.accepted {
            let reason = "the leader's epoch is older than the accepted one";
            self.abort(CloseReason::OldEpoch, reason, out);
            return;
        }
        if epoch == epochs.accepted {
            // The promise is already on disk. It is repeated, and does not count again.
            return self.promise(history, None, out);
        }

        self.stage = LearnerStage::Promising;
        let epochs = Epochs {
            accepted: epoch,
            origin: self.origins.origin_to_promise_with(epochs.origin),
            ..epochs
        };
        out.push(Action::SaveEpochs { epochs, adopt: false });
    }

    /// Sends ACKEPOCH. The promised epoch must already be on disk. `current_epoch` is `None` for a repeated promise.
    fn promise(&mut self, history: &History, current_epoch: Option<Epoch>, out: &mut Outbox) {
        self.stage = LearnerStage::Promised;

        let abstains = !self.origins.counts();
        let can_count = !abstains && current_epoch.is_some();
        let (last, current_epoch) = if self.wants_snapshot && can_count && self.leader_is_ringkeeper {
            // The usual request for a snapshot omits the epoch, and so is not counted as a promise. The quorum may need
            // this promise, so this member instead reports that its log ends at the start of the next epoch. The leader
            // can neither truncate nor continue such a log, and sends a snapshot. Overstating the history is safe: it
            // can make the leader refuse the promise, but cannot hide a committed transaction.
            let next_epoch = Epoch::new(self.epoch.to_u32().saturating_add(1));
            (Zxid::new(next_epoch, 0), current_epoch)
        } else if self.wants_snapshot {
            // Zxid 0 without an epoch is the request for a snapshot.
            (Zxid::ZERO, None)
        } else if abstains && history.last() == Zxid::ZERO {
            // An empty member abstains by sending the zxid -1, which the leader does not count. It cannot abstain by
            // omitting the epoch, because zxid 0 without an epoch is the request for a snapshot.
            (Zxid::from_wire(ABSTAINING), current_epoch)
        } else if abstains {
            // The leader does not count a promise without an epoch.
            (history.last(), None)
        } else {
            (history.last(), current_epoch)
        };
        self.send(Packet::AckEpoch { last, current_epoch }, out);
    }

    /// Handles the packet after ACKEPOCH, which must be DIFF, TRUNC or SNAP.
    pub(super) fn on_sync_start(&mut self, history: &mut History, packet: Packet, out: &mut Outbox) {
        self.awaits_first_proposal = true;

        let extends_history = match packet {
            Packet::Diff { last } | Packet::Snap { last } => last > history.last(),
            _ => false,
        };
        if self.origins.standing().is_seed() && extends_history {
            out.push(Action::LogEvent(ZabEvent::AdvancesRestoredState {
                leader: self.leader,
            }));
        }

        // Clients that stayed connected through a handover must see only committed data, but this member applies the
        // leader's history as it arrives. The clients are therefore kept only for a DIFF that adds nothing, or that
        // includes transactions of the leader's own epoch. Such transactions show that a quorum has already adopted the
        // history.
        let keeps_clients = match packet {
            Packet::Diff { last } => last == history.last() || last.epoch() == self.epoch,
            _ => false,
        };
        if !keeps_clients {
            out.push(Action::SetServing(ServingState::Idle));
        }

        match packet {
            Packet::Diff { .. } if !self.wants_snapshot => self.keep_upto(history, history.last(), out),
            Packet::Trunc { last } if !self.wants_snapshot => {
                self.stage = LearnerStage::Truncating { last };
                out.push(Action::Truncate { last });
            }
            Packet::Snap { last } => {
                self.stage = LearnerStage::Loading;
                out.push(Action::ReceiveSnapshot { link: self.link, last });
            }
            packet => self.reject(&packet, out),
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
        self.heard_at = now;

        let log_end = kept.unwrap_or(history.last());
        self.electorate.truncate(log_end);
        history.truncate(log_end);
        if kept == Some(last) {
            return self.keep_upto(history, last, out);
        }

        // The log lacks the leader's common zxid: the histories diverged earlier than the leader knows
        // (ZOOKEEPER-3701).
        Probe::TruncationFails.reach();
        let reason = "the log could not be truncated to match the leader's";
        let exit = self.abort(CloseReason::SyncFailed, reason, out);
        exit.wants_snapshot = true;
    }

    /// Called when a snapshot has been loaded up to `last`, or with `None` if loading failed.
    pub fn on_snapshot(&mut self, history: &mut History, last: Option<Zxid>, now: Millis, out: &mut Outbox) {
        assert_eq!(self.stage, LearnerStage::Loading, "no snapshot is being loaded");
        self.heard_at = now;
        self.is_adopting = true;

        let Some(last) = last else {
            let reason = "the leader's snapshot could not be loaded";
            self.abort(CloseReason::SyncFailed, reason, out);
            return;
        };
        history.replace(last);
        // The local log's proposed configuration no longer applies. NEWLEADER supplies the snapshot's.
        self.electorate.propose(None);
        self.stage = LearnerStage::Streaming;
    }

    /// Handles NEWLEADER: takes the leader's configuration, and starts to make its history durable.
    pub(super) fn on_new_leader(&mut self, history: &History, epochs: Epochs, config: Option<&str>, out: &mut Outbox) {
        if self.learn_config(config).is_err() {
            self.abort(
                CloseReason::InvalidConfig,
                "the leader sent an invalid member list",
                out,
            );
            return;
        }
        self.stage = LearnerStage::Syncing;
        self.adopt_epoch(history, epochs, out);
    }

    /// Takes the configuration from NEWLEADER, if there is one and reconfiguration is enabled.
    fn learn_config(&mut self, text: Option<&str>) -> Result<(), ConfigTextError> {
        if let Some(text) = text
            && self.electorate.is_dynamic()
        {
            let config = EnsembleConfig::parse(text)?;
            self.electorate.on_new_leader(Arc::new(config));
        }
        Ok(())
    }

    /// Saves the epoch once the log is durable. In the opposite order, a crash in between would leave a member that
    /// claims this epoch's history without having it.
    pub(super) fn adopt_epoch(&mut self, history: &History, epochs: Epochs, out: &mut Outbox) {
        if self.stage != LearnerStage::Syncing || history.durable() != history.last() {
            return;
        }

        self.stage = LearnerStage::SavingEpoch;
        let epochs = Epochs {
            current: self.epoch,
            origin: self.origins.origin_to_save(epochs.origin),
            ..epochs
        };
        let adopt = self.is_adopting;
        out.push(Action::SaveEpochs { epochs, adopt });
    }

    /// Called when the epochs are on disk. `previous` has the epochs from before the save.
    pub fn on_saved(&mut self, history: &History, previous: Epochs, now: Millis, out: &mut Outbox) {
        self.heard_at = now;
        match self.stage {
            LearnerStage::Promising => self.promise(history, Some(previous.current), out),
            LearnerStage::SavingEpoch => {
                self.is_adopting = false;
                self.stage = LearnerStage::Acked;
                self.acknowledge_epoch(out);
            }
            // This save recorded that the ensemble id is decided.
            LearnerStage::Serving => {}
            stage => unreachable!("epochs are not saved {}", stage.name()),
        }
    }

    /// Handles UPTODATE: starts to serve clients, and acknowledges the proposals that have arrived since NEWLEADER.
    pub(super) fn serve(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        // A quorum has the history that this member was sent, including any configuration in it.
        let epoch_start = Zxid::new(self.epoch, 0);
        self.electorate.activate(history.committed().max(epoch_start));
        self.leave_if_role_changed();
        if self.failure.is_some() {
            return;
        }

        self.stage = LearnerStage::Serving;
        self.heard_at = now;
        self.acknowledge_epoch(out);

        let serving = ServingState::Learning {
            leader: self.leader,
            link: self.link,
        };
        out.push(Action::SetServing(serving));
        out.push(Action::LogEvent(ZabEvent::Synced { learner: self.me }));

        // The leader needs no ACK for what is already committed and on disk.
        self.acks = Acks::new(self.link, history.committed().min(history.durable()));
        self.acknowledge(history, out);
    }

    /// Sends the ACK that answers NEWLEADER and UPTODATE. Its zxid has the counter 0.
    fn acknowledge_epoch(&self, out: &mut Outbox) {
        let zxid = Zxid::new(self.epoch, 0);
        self.send(Packet::Ack { zxid }, out);
    }
}
