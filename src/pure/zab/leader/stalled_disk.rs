//! Ends the term of a leader whose disk has stalled.
//!
//! While the leader's log can buffer proposals, its followers commit them, and the disk has `syncLimit` to recover.
//! Once writes must wait that the followers could commit, it has only `suspectAfterMs`.

use ids::{Millis, Zxid};
use probe::Probe;

use super::Resignation;
use crate::history::History;
use crate::settings::ZabLimits;

/// The progress of an active leader's disk.
#[derive(Debug)]
pub(super) struct DiskProgress {
    /// When the disk last completed a sync or had nothing to sync.
    progress_at: Millis,
    /// When writes last began to wait for the disk.
    wait: Option<DiskWait>,
}

/// The start of a time in which writes wait for the local disk.
#[derive(Clone, Copy, Debug)]
struct DiskWait {
    since: Millis,
    /// The last proposal at that time.
    last: Zxid,
}

impl DiskProgress {
    /// Starts with a disk that has nothing to sync.
    pub(super) fn new(now: Millis) -> DiskProgress {
        DiskProgress {
            progress_at: now,
            wait: None,
        }
    }

    /// Gives the disk its whole timeout again.
    pub(super) fn restart_timer(&mut self, now: Millis) {
        self.progress_at = now;
    }

    /// Resigns if the disk has had entries to sync for `syncLimit`, without completing a sync.
    pub(super) fn check(&self, history: &History, limits: &ZabLimits, now: Millis) -> Option<Resignation> {
        let is_stalled = history.durable() < history.last() && now.ms_since(self.progress_at) > limits.sync_ms;
        Probe::LeaderDiskStalls.reach_if(is_stalled);
        is_stalled.then_some("the local disk did not sync within syncLimit")
    }

    /// Resigns if writes have waited for `suspect_ms`, the disk has completed no sync meanwhile, and the followers have
    /// `committed` all earlier proposals without it. If their disks are as slow, the leader stays.
    pub(super) fn on_writes_waiting(
        &mut self,
        history: &History,
        committed: Zxid,
        limits: &ZabLimits,
        now: Millis,
    ) -> Option<Resignation> {
        if history.durable() >= history.last() {
            return None;
        }

        let unbroken_wait = self.wait.filter(|wait| wait.since >= self.progress_at);
        let wait = unbroken_wait.unwrap_or(DiskWait {
            since: now,
            last: history.last(),
        });
        self.wait = Some(wait);

        let is_long = now >= wait.since.plus(limits.suspect_ms);
        let is_only_obstacle = committed >= wait.last && history.durable() < wait.last;
        (is_long && is_only_obstacle)
            .then_some("writes wait for the local disk, which did not sync within ringkeeper.suspectAfterMs")
    }
}
