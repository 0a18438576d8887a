//! The stages that a learner passes, from connecting to its leader until it serves clients.

use ids::{Millis, Zxid};

/// The stage of the learner's term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LearnerStage {
    /// Connecting to the leader, or waiting until `retry_at` to try again.
    Connecting {
        retry_at: Option<Millis>,
        pause_ms: i64,
        tries: u32,
        give_up_at: Millis,
    },
    /// The hello was sent.
    Greeting,
    /// Saving the new epoch as accepted.
    Promising,
    /// ACKEPOCH was sent.
    Promised,
    /// Truncating the log.
    Truncating { last: Zxid },
    /// Loading a snapshot.
    Loading,
    /// Receiving the history.
    Streaming,
    /// NEWLEADER has arrived, and the log is being synced.
    Syncing,
    /// Saving the new epoch as current.
    SavingEpoch,
    /// NEWLEADER was acknowledged.
    Acked,
    /// In sync and serving clients.
    Serving,
}

impl LearnerStage {
    /// Describes the stage for the message about an unexpected packet.
    pub(super) const fn name(self) -> &'static str {
        match self {
            LearnerStage::Connecting { .. } => "before the connection was established",
            LearnerStage::Greeting => "instead of LEADERINFO",
            LearnerStage::Promising | LearnerStage::Promised => "instead of DIFF, TRUNC or SNAP",
            LearnerStage::Truncating { .. } | LearnerStage::Loading | LearnerStage::Streaming => "before NEWLEADER",
            LearnerStage::Syncing | LearnerStage::SavingEpoch | LearnerStage::Acked => "before UPTODATE",
            LearnerStage::Serving => "after UPTODATE",
        }
    }
}
