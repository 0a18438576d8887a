//! The stages through which a learner's link passes, always in this order.

use crate::sync::SyncKind;

/// A learner's progress, as seen by the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HandlerStage {
    /// It has sent its hello and waits for the epoch.
    Greeted,
    /// LEADERINFO was sent.
    Promising,
    /// It has sent ACKEPOCH and waits for a quorum to do so.
    Promised,
    /// Its last zxid is being looked up in the log on disk.
    Locating,
    /// A snapshot is being sent.
    Snapshot,
    /// The history is being sent.
    Streaming(SyncKind),
    /// NEWLEADER was sent.
    Adopting(SyncKind),
    /// NEWLEADER was acknowledged, so the epoch's initial history is on its disk. It waits for a quorum to do the same.
    Synced,
    /// UPTODATE was sent.
    Serving {
        requests: RequestFlow,
        /// Whether it fell behind the cache and has not caught up since.
        is_lagging: bool,
    },
}

/// Whether a learner still forwards its clients' requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestFlow {
    /// It forwards requests.
    Open,
    /// PAUSE was sent.
    Pausing,
    /// It replied PAUSED and sends no more requests.
    Paused,
}

impl HandlerStage {
    /// Returns whether the learner is sent the entries of the history, and may acknowledge them.
    pub(super) fn takes_entries(self) -> bool {
        matches!(self, HandlerStage::Streaming(_)) || self.has_sent_new_leader()
    }

    /// Returns whether NEWLEADER was sent.
    pub(super) fn has_sent_new_leader(self) -> bool {
        matches!(self, HandlerStage::Adopting(_)) || self.has_acked_new_leader()
    }

    /// Returns whether NEWLEADER was acknowledged.
    pub(super) fn has_acked_new_leader(self) -> bool {
        matches!(self, HandlerStage::Synced | HandlerStage::Serving { .. })
    }

    /// Returns the kind of the sync in progress. A sync ends when the learner has everything on disk.
    pub(super) fn sync_kind(self) -> Option<SyncKind> {
        match self {
            HandlerStage::Snapshot => Some(SyncKind::Snap),
            HandlerStage::Streaming(kind) | HandlerStage::Adopting(kind) => Some(kind),
            _ => None,
        }
    }

    /// Describes the stage for the message about an unexpected packet.
    pub(super) const fn name(self) -> &'static str {
        match self {
            HandlerStage::Greeted => "before LEADERINFO",
            HandlerStage::Promising => "instead of ACKEPOCH",
            HandlerStage::Promised | HandlerStage::Locating => "before DIFF, TRUNC or SNAP",
            HandlerStage::Snapshot => "during a snapshot transfer",
            _ => "while receiving the history",
        }
    }
}
