//! A member's inputs from its disk, and about its state in memory.

use alloc::sync::Arc;

use ids::{Millis, Zxid};

use crate::config::EnsembleConfig;
use crate::message::LinkId;
use crate::outbox::{Outbox, ZabEvent};
use crate::peer::Peer;
use crate::peer::mode::PeerMode;
use crate::sync::LogLookup;

impl Peer {
    /// Called when the log is durable up to `upto`.
    pub fn on_durable(&mut self, upto: Zxid, now: Millis, out: &mut Outbox) {
        self.local.history_mut().on_durable(upto);
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.on_durable(self.local.history_mut(), now, out),
            PeerMode::Learning { learner, .. } => {
                let epochs = self.local.epochs();
                learner.on_durable(self.local.history_mut(), epochs, out);
            }
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Acknowledges the appended proposals without waiting for the disk, as `forceSync=no` requests.
    ///
    /// A change of the members still waits. If a quorum could forget it, the old and the new members could each elect a
    /// leader.
    pub fn accept_unsynced(&mut self, now: Millis, out: &mut Outbox) {
        if self.electorate().proposed().is_some() {
            return;
        }
        let history = self.local.history_mut();
        history.accept_unsynced();
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.commit(history, now, out),
            PeerMode::Learning { learner, .. } => learner.on_accepted(history, out),
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when the epochs are on disk.
    ///
    /// # Panics
    /// If no save was requested.
    pub fn on_saved(&mut self, now: Millis, out: &mut Outbox) {
        let previous = self.local.epochs();
        self.local.on_saved(out);
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.on_saved(self.local.history_mut(), now, out),
            PeerMode::Learning { learner, .. } => learner.on_saved(self.local.history(), previous, now, out),
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when truncation has finished. `kept` is the log's new end, or `None` if truncation failed.
    pub fn on_truncated(&mut self, kept: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.local.on_truncated();
        if let PeerMode::Learning { learner, .. } = &mut self.mode {
            learner.on_truncated(self.local.history_mut(), kept, now, out);
        } else if let Some(kept) = kept {
            // The term that requested the truncation has ended.
            self.local.history_mut().truncate(kept);
            self.member.electorate_mut().truncate(kept);
            self.publish_config(now, out);
        }
        self.after_input(now, out);
    }

    /// Called when a snapshot has been loaded up to `last`, or with `None` if loading failed.
    pub fn on_snapshot(&mut self, last: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.local.on_snapshot();
        if let PeerMode::Learning { learner, .. } = &mut self.mode {
            learner.on_snapshot(self.local.history_mut(), last, now, out);
        }
        self.after_input(now, out);
    }

    /// Called when the state has been reloaded from disk, where the log ends at `last`.
    pub fn on_reloaded(&mut self, last: Zxid, now: Millis, out: &mut Outbox) {
        self.local.on_reloaded(last);
        self.after_input(now, out);
    }

    /// Sets the last configuration found in the state that was reloaded from disk.
    pub fn on_config_reloaded(&mut self, config: Option<Arc<EnsembleConfig>>, now: Millis, out: &mut Outbox) {
        self.member.electorate_mut().propose(config);
        self.publish_config(now, out);
    }

    /// Handles the result of a lookup in the log on disk.
    pub fn on_located(&mut self, link: LinkId, located: LogLookup, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_located(self.local.history_mut(), link, located, out);
        }
    }

    /// Records, before the first input, that the stored state is unreadable.
    pub fn start_damaged(&mut self) {
        self.local.mark_damaged();
        self.election.set_holds(self.local.holds());
    }

    /// Records that the state in memory is corrupt. The next input ends the term, if there is one, and the state is
    /// reloaded before the following election.
    ///
    /// The member is not damaged: its disk has everything that it has acknowledged, so it keeps its vote.
    pub fn request_reload(&mut self) {
        self.local.request_reload();
        self.mode.forget_successor();
    }

    /// Called when this member's state has turned out to be damaged. Ends its term, or withdraws its vote.
    pub fn on_damage(&mut self, now: Millis, out: &mut Outbox) {
        self.local.mark_damaged();
        self.mode.forget_successor();
        self.warnings.restart_abstention_timer();

        let reason = "this member's data is damaged";
        match &self.mode {
            PeerMode::Leading { .. } => self.abandon_term(ZabEvent::Resigns { reason }, now, out),
            PeerMode::Learning { learner, .. } => {
                let leader = learner.leader();
                self.fetch_backoff.on_failure(leader, now);
                self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
            }
            PeerMode::Looking => self.start_election(now, out),
            PeerMode::Settling(_) => {}
        }
    }
}
