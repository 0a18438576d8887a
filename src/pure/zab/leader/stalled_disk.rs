//! Ends the term of a leader whose stalled disk holds up writes that its followers could commit.
//!
//! While the leader's log can buffer proposals, its followers commit them, and the disk has `syncLimit` to recover.
//! Once writes must wait, it has only `suspectAfterMs`.

use ids::{Millis, Zxid};

use super::Leader;
use crate::history::History;

/// The start of a time in which writes wait for the local disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskWait {
    since: Millis,
    /// The last proposal at that time.
    last: Zxid,
}

impl Leader {
    /// Resigns if writes have waited for `suspect_ms`, the local disk has completed no sync meanwhile, and the
    /// followers have committed all earlier proposals without it. If their disks are as slow, the leader stays.
    pub(crate) fn on_writes_waiting(&mut self, history: &History, now: Millis) {
        if !self.is_active() || history.durable() >= history.last() {
            return;
        }

        let unbroken_wait = self.disk_wait.filter(|wait| wait.since >= self.disk_progress_at);
        let wait = unbroken_wait.unwrap_or(DiskWait {
            since: now,
            last: history.last(),
        });
        self.disk_wait = Some(wait);

        let is_long = now >= wait.since.plus(self.limits.suspect_ms);
        if is_long && self.committed >= wait.last && history.durable() < wait.last {
            self.resigned = Some("writes wait for the local disk, which did not sync within ringkeeper.suspectAfterMs");
        }
    }
}
