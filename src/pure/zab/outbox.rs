//! The protocol's output. The caller performs each action in order, and reports the results through `on_*` methods.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{Epoch, Sid, Zxid};

use crate::config::EnsembleConfig;
use crate::message::{LinkId, Packet};
use crate::origin::{DataOrigin, EnsembleId, HeldData};
use crate::sync::{SyncKind, SyncMethod};
use crate::vote::Notification;

/// The epoch state that a member stores on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Epochs {
    /// The last epoch promised to a leader. Leaders of older epochs are rejected.
    pub accepted: Epoch,
    /// The epoch of the last leader whose history was adopted.
    pub current: Epoch,
    /// The ensemble that this history belongs to.
    pub origin: DataOrigin,
}

impl Epochs {
    /// Returns the data held by a member whose log ends at `last`. Entries logged before any epoch was adopted are only
    /// a partial history, and are ignored.
    pub fn holds(&self, last: Zxid) -> HeldData {
        match self.origin {
            DataOrigin::Decided(id) => HeldData::DataOf(id),
            _ if self.current > Epoch::default() && last > Zxid::ZERO => HeldData::Data,
            _ => HeldData::Nothing,
        }
    }

    /// Returns whether a save of these epochs adopts a leader's history, instead of only promising its epoch.
    pub fn are_adopted(&self) -> bool {
        self.current == self.accepted && self.current > Epoch::default()
    }

    /// Returns whether the member is new or its disk was wiped. A member that has adopted an epoch is not blank: it
    /// knows what it acknowledged, even if that was nothing.
    pub fn are_blank(&self) -> bool {
        self.current == Epoch::default() && self.origin.decided().is_none()
    }
}

/// Whether and how a member serves clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServingState {
    /// Not serving: the member is looking for a leader or synchronising.
    Idle,
    /// The leader has handed over, and its successor is not active yet. Clients stay connected, and their requests
    /// wait.
    HandingOver,
    /// Leading and accepting writes.
    Leading {
        /// The leader's epoch. The next zxid is the first of this epoch.
        epoch: Epoch,
    },
    /// Following or observing. The member is in sync and forwards writes to the leader.
    Learning {
        /// The leader's id.
        leader: Sid,
        /// The link to the leader.
        link: LinkId,
    },
}

/// Why a link is closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// This member's term has ended. The peer did nothing wrong.
    TermEnded,
    /// Leadership was handed over. Packets already sent must still be delivered.
    HandedOver,
    /// The peer sent a packet that is not allowed at this stage.
    OutOfTurn {
        /// The packet's name.
        packet: &'static str,
        /// A phrase that describes the stage, for the log.
        stage: &'static str,
    },
    /// The peer was silent for too long.
    Silent {
        /// The duration of the silence, in ms.
        for_ms: i64,
    },
    /// The learner responds, but does not acknowledge proposals.
    Stuck {
        /// The time without progress, in ms.
        for_ms: i64,
    },
    /// The learner acknowledges proposals so late that its clients should use another member.
    Behind {
        /// The lag, in ms.
        for_ms: i64,
    },
    /// The learner has a newer history than this leader, and should lead instead.
    Ahead,
    /// The learner has a newer configuration than this leader.
    NewerConfig,
    /// The learner is too far behind to receive a reconfiguration in commit order. It learns of it when it reconnects.
    MissedChange,
    /// A new connection from the same server id replaced this one.
    Superseded,
    /// The peer leads another ensemble, or has another ensemble's data.
    OtherEnsemble,
    /// The learner has another ensemble's data. Packets already sent must still be delivered, because they make it
    /// stop.
    Foreign,
    /// The leader's epoch is older than the one that this member promised.
    OldEpoch,
    /// The leader sent an invalid member list.
    InvalidConfig,
    /// The leader's proposals have a gap.
    Gap {
        /// The last zxid before the gap.
        after: Zxid,
        /// The zxid that arrived.
        found: Zxid,
    },
    /// The leader committed a zxid that it never proposed.
    UnknownCommit {
        /// The committed zxid.
        zxid: Zxid,
    },
    /// Loading the snapshot or truncating the log failed.
    SyncFailed,
    /// The leader cannot read the entries or the snapshot that the learner needs.
    TransferFailed,
    /// The limit on learners, or on one learner's unanswered syncs, was reached.
    TooMany,
    /// Too many syncs of the kind that this learner needs are in progress. It should retry.
    TooManySyncs {
        /// The kind of sync.
        kind: SyncKind,
        /// The number in progress, excluding this one.
        under_way: usize,
    },
}

/// An action for the caller to perform.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    /// Send a notification on the election port.
    Notify {
        /// The recipient.
        to: Sid,
        /// The notification.
        notification: Box<Notification>,
    },
    /// Ensure that there is a connection to every voter's election port.
    ConnectAll,
    /// Connect to a leader's quorum port. Report the result with `on_connected` or `on_closed`.
    Connect {
        /// The leader.
        to: Sid,
        /// The id of the new link.
        link: LinkId,
    },
    /// Send a packet.
    Send {
        /// The link to send on.
        link: LinkId,
        /// The packet.
        packet: Packet,
    },
    /// Close a link, without calling `on_closed`. Queued packets may be dropped, unless the reason requires their
    /// delivery.
    Close {
        /// The link to close.
        link: LinkId,
        /// Why it is closed.
        reason: CloseReason,
    },
    /// Append an entry to the log, and call `on_durable` once it is synced.
    Append {
        /// The entry's zxid.
        zxid: Zxid,
        /// The entry.
        entry: Bytes,
    },
    /// Save the epochs durably, then call `on_saved`. With `adopt`, switch to the received snapshot in the same atomic
    /// step.
    SaveEpochs {
        /// The epochs to save.
        epochs: Epochs,
        /// Whether the snapshot and log received since `ReceiveSnapshot` replace the previous ones.
        adopt: bool,
    },
    /// Truncate the log after `last`, and roll back the state if it is further ahead. Then call `on_truncated`.
    Truncate {
        /// The last zxid to keep.
        last: Zxid,
    },
    /// Receive a snapshot from this link, then call `on_snapshot`. Until it is adopted, later appends go to a separate
    /// log that belongs to it.
    ReceiveSnapshot {
        /// The link to read from.
        link: LinkId,
        /// The snapshot contains at least everything up to this zxid.
        last: Zxid,
    },
    /// Discard the in-memory state and any unadopted snapshot, and reload from disk. Then call `on_reloaded`.
    Reload,
    /// Look up a zxid in the log on disk, then call `on_located`.
    LookUp {
        /// The link of the learner that needs the result.
        link: LinkId,
        /// The zxid to look up.
        zxid: Zxid,
    },
    /// Send a range of the log on disk, each entry as PROPOSAL plus COMMIT, or as INFORM. Report progress with
    /// `on_history_sent`.
    SendHistory {
        /// The link to send on.
        link: LinkId,
        /// The start of the range (exclusive).
        after: Zxid,
        /// The end of the range (inclusive).
        upto: Zxid,
        /// Whether to use INFORM, because the learner is an observer.
        as_inform: bool,
    },
    /// Send a SNAP packet followed by the current state. Then call `on_snapshot_sent` with the state's zxid.
    SendSnapshot {
        /// The link to send on.
        link: LinkId,
    },
    /// The committed or proposed configuration changed. Update connections, and use it at the next start.
    Members {
        /// The configuration in effect.
        committed: Arc<EnsembleConfig>,
        /// A configuration that is logged but not known to be committed.
        proposed: Option<Arc<EnsembleConfig>>,
    },
    /// Apply all transactions up to `upto`.
    Deliver {
        /// The last committed zxid.
        upto: Zxid,
    },
    /// A quorum has confirmed that this member still leads, in `round` and all earlier rounds.
    Confirmed {
        /// The round's id.
        round: u64,
    },
    /// The leader has answered this learner's oldest forwarded sync, which is complete once `upto` is delivered.
    CompleteSync {
        /// A proposal in this member's log. It may not be committed yet.
        upto: Zxid,
    },
    /// A handover is starting: hold client requests until the next `SetServing`. Requests already forwarded must
    /// precede any later packet on the link.
    Pause,
    /// End the process: this member's data belongs to a different ensemble than the leader's. Nothing was changed on
    /// disk.
    KeepForeignData {
        /// The other ensemble's leader.
        leader: Sid,
        /// The ensemble id of the local data.
        ours: EnsembleId,
        /// The leader's ensemble id.
        theirs: EnsembleId,
    },
    /// End the process: this member was just restored, and the leader has other data. Nothing was changed on disk.
    KeepRestoredData {
        /// The leader.
        leader: Sid,
    },
    /// End the process: the ensemble was restored, and this member has data from before that. Nothing was changed on
    /// disk.
    KeepOldData {
        /// The leader.
        leader: Sid,
    },
    /// Change whether and how clients are served.
    SetServing(ServingState),
    /// Log an event.
    LogEvent(ZabEvent),
}

impl Action {
    /// Returns the action that sends `packet` on `link`.
    pub(crate) fn send(link: LinkId, packet: Packet) -> Action {
        Action::Send { link, packet }
    }

    /// Returns the action that closes `link`.
    pub(crate) fn close(link: LinkId, reason: CloseReason) -> Action {
        Action::Close { link, reason }
    }
}

/// A protocol event to log for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZabEvent {
    /// An election begins.
    Looking {
        /// The last zxid in the local log.
        last: Zxid,
        /// This member's current epoch.
        epoch: Epoch,
    },
    /// This member has replaced its damaged state with the leader's.
    Healed,
    /// This member waits before it connects to its leader, because it has repeatedly fetched that leader's state in
    /// vain.
    DelaysFetch {
        /// How long it waits.
        pause_ms: i64,
    },
    /// This empty member's grace period has ended without an answer from a voter. It may now form a new ensemble.
    StartsWithout {
        /// The first such voter.
        member: Sid,
    },
    /// A member has another ensemble's data. Neither votes for the other.
    Foreign {
        /// The other member.
        member: Sid,
    },
    /// This leader rejects a member that has data from before the restore and cannot detect that itself.
    Excluded {
        /// The member.
        member: Sid,
    },
    /// This member was just restored, and receives the transactions that its ensemble has committed since the restored
    /// state.
    AdvancesRestoredState {
        /// The leader.
        leader: Sid,
    },
    /// An election has ended.
    Elected {
        /// The elected leader.
        leader: Sid,
    },
    /// A quorum has promised this leader's epoch.
    EpochBegins {
        /// The new epoch.
        epoch: Epoch,
    },
    /// The leader starts synchronising a learner.
    Syncing {
        /// The learner.
        learner: Sid,
        /// The learner's last zxid.
        from: Zxid,
        /// How it is synchronised.
        by: SyncMethod,
    },
    /// A learner is in sync and may serve clients.
    Synced {
        /// The learner.
        learner: Sid,
    },
    /// A learner fell behind the cache and is served from disk at its own pace.
    Lagging {
        /// The learner.
        learner: Sid,
        /// The last zxid that it was sent.
        at: Zxid,
    },
    /// This leader resigns.
    Resigns {
        /// The reason.
        reason: &'static str,
    },
    /// The leader hands over.
    HandsOver {
        /// The next leader.
        successor: Sid,
    },
    /// This learner has left its leader.
    LeftLeader {
        /// The former leader.
        leader: Sid,
        /// The reason.
        reason: &'static str,
    },
}

/// The actions for the caller to perform, in order.
pub type Outbox = Vec<Action>;
