//! A member's own data: its epochs, history and standing, and the disk operation in progress.
//!
//! Invariant: at most one operation other than an append is in progress. A leader saves its epochs once per phase, and
//! leaves the phase only when that is done. A learner takes no packets while it waits for an operation, except for the
//! save of a decided ensemble id, which is the last of its term. Between terms, neither a reload nor an election starts
//! before the disk is idle.

use ids::Zxid;
use probe::Probe;

use crate::election::Candidacy;
use crate::history::History;
use crate::origin::HeldData;
use crate::outbox::{Action, Epochs, Outbox, ZabEvent};
use crate::restored;
use crate::standing::Standing;

/// A disk operation other than an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskOperation {
    /// Saves the epochs and, with `adopt`, switches to the received snapshot.
    SaveEpochs {
        epochs: Epochs,
        adopt: bool,
    },
    Truncate,
    ReceiveSnapshot,
    Reload,
}

/// What this member has on its disk and in its memory.
#[derive(Debug)]
pub(super) struct LocalState {
    /// The epochs on disk. A save changes them only when it is complete.
    epochs: Epochs,
    history: History,
    in_progress: Option<DiskOperation>,
    standing: Standing,
    /// The in-memory state is corrupt, or comes from a snapshot that was not adopted.
    must_reload: bool,
    /// Whether the next term as a learner must request a snapshot, because the last term could not truncate the log.
    /// The request applies to that one term only.
    wants_snapshot: bool,
}

impl LocalState {
    /// Creates the state of a member that has recovered `epochs` and `history` from an idle disk.
    pub(crate) fn new(standing: Standing, epochs: Epochs, history: History) -> LocalState {
        LocalState {
            epochs,
            history,
            in_progress: None,
            standing,
            must_reload: false,
            wants_snapshot: false,
        }
    }

    /// Returns the epochs that are on disk.
    pub(crate) fn epochs(&self) -> Epochs {
        self.epochs
    }

    /// Returns the logged history.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Returns the history, for the leader or learner that extends it.
    pub(crate) fn history_mut(&mut self) -> &mut History {
        &mut self.history
    }

    /// Returns what this member reports about its data.
    pub(crate) fn holds(&self) -> HeldData {
        match self.epochs.holds(self.history.last()) {
            // A damaged member reports data, so that empty members do not create a new ensemble.
            HeldData::Nothing if self.standing.is_damaged() => HeldData::Data,
            held => held,
        }
    }

    /// Returns how far this member's memory can be trusted.
    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    /// Records what this member has found out about its state while it runs.
    pub(crate) fn demote(&mut self, standing: Standing) {
        self.standing = standing;
    }

    /// Returns whether this member is intact, but has no transaction to protect.
    pub(crate) fn is_unused(&self) -> bool {
        self.standing == Standing::Intact && self.history.last() == Zxid::ZERO
    }

    /// Makes an unused member blank, so that it can join another ensemble. Its next promise replaces the saved epochs.
    pub(crate) fn leave_ensemble(&mut self) {
        assert!(self.is_unused() && !self.is_disk_busy(), "nothing is lost");
        self.epochs = Epochs::default();
        self.standing = Standing::Blank;
    }

    /// Returns the history with which this member votes, unless it abstains.
    pub(crate) fn candidacy(&self) -> Candidacy {
        if self.standing.is_seed() {
            return restored::CANDIDACY;
        }
        Candidacy {
            last: Some(self.history.last()),
            current_epoch: self.epochs.current,
        }
    }

    /// Returns whether the state in memory must be replaced with the one on disk.
    pub(crate) fn must_reload(&self) -> bool {
        self.must_reload
    }

    /// Records that the state must be reloaded before the next election.
    pub(crate) fn request_reload(&mut self) {
        self.must_reload = true;
    }

    /// Sets whether the next term as a learner asks for a snapshot, although the state is intact.
    pub(crate) fn set_wants_snapshot(&mut self, wants_snapshot: bool) {
        self.wants_snapshot = wants_snapshot;
    }

    /// Returns whether the term that begins must ask for a snapshot, and clears the request that a failed truncation
    /// has left. A damaged member asks in every term, until it is healed.
    pub(crate) fn take_snapshot_request(&mut self) -> bool {
        let wants_snapshot = core::mem::take(&mut self.wants_snapshot);
        wants_snapshot || self.standing.is_damaged()
    }

    /// Returns whether an operation other than an append is in progress.
    pub(crate) fn is_disk_busy(&self) -> bool {
        self.in_progress.is_some()
    }

    /// Returns whether everything that was appended is on disk.
    pub(crate) fn is_log_durable(&self) -> bool {
        self.history.durable() >= self.history.last()
    }

    /// Records the disk operation that the leader or learner has requested in `out`, if any.
    pub(crate) fn note_disk_request(&mut self, out: &Outbox) {
        for action in out {
            let operation = match *action {
                Action::SaveEpochs { epochs, adopt } => DiskOperation::SaveEpochs { epochs, adopt },
                Action::Truncate { .. } => DiskOperation::Truncate,
                Action::ReceiveSnapshot { .. } => DiskOperation::ReceiveSnapshot,
                _ => continue,
            };
            self.in_progress = Some(operation);
        }
    }

    /// Starts the requested reload. The disk must be idle.
    pub(crate) fn start_reload(&mut self, out: &mut Outbox) {
        Probe::MemberReloadsState.reach();
        self.must_reload = false;
        self.in_progress = Some(DiskOperation::Reload);
        out.push(Action::Reload);
    }

    /// Completes a save of the epochs. One that adopts a snapshot heals a damaged member.
    ///
    /// # Panics
    /// If no save was requested.
    pub(crate) fn on_saved(&mut self, out: &mut Outbox) {
        let Some(DiskOperation::SaveEpochs { epochs, adopt }) = self.in_progress.take() else {
            panic!("an epoch save was requested")
        };
        self.epochs = epochs;

        let previous = self.standing;
        self.standing = previous.after_saving(epochs, adopt);
        Probe::CopyCountsAgain.reach_if(previous == Standing::Copied && self.standing != previous);
        if previous.is_damaged() && !self.standing.is_damaged() {
            Probe::MemberHealed.reach();
            out.push(Action::LogEvent(ZabEvent::Healed));
        }
    }

    /// Records that the truncation has ended, whether or not it succeeded.
    pub(crate) fn on_truncated(&mut self) {
        self.finish(DiskOperation::Truncate);
    }

    /// Records that the transfer of a snapshot has ended, whether or not it succeeded.
    pub(crate) fn on_snapshot(&mut self) {
        self.finish(DiskOperation::ReceiveSnapshot);
    }

    /// Completes a reload, after which the log ends at `last`.
    pub(crate) fn on_reloaded(&mut self, last: Zxid) {
        self.finish(DiskOperation::Reload);
        self.history.replace(last);
    }

    /// Asserts the order of the epochs, and of the positions in the history.
    pub(crate) fn check_invariants(&self) {
        assert!(
            self.epochs.current <= self.epochs.accepted,
            "an epoch is accepted before it is current"
        );
        assert!(self.history.durable() <= self.history.last());
        assert!(self.history.committed() <= self.history.last());
    }

    fn finish(&mut self, operation: DiskOperation) {
        if self.in_progress == Some(operation) {
            self.in_progress = None;
        }
    }
}
