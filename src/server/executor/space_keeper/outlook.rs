//! Decides whether a snapshot that `autopurge.snapRetainCount` retains must go.
//!
//! It must only if the log or a snapshot lacks space now, and removing the old snapshots would provide that space. A
//! volume that another program fills for a moment therefore usually costs none.

use shared::disk_space::RestOfLog;

use super::survey::{Removable, Survey};

/// What is waiting for space.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// Whether the log waits for permission to create its next segment.
    pub has_segment_request: bool,
    /// Whether a snapshot is about to begin.
    pub is_snapshot_due: bool,
    /// Whether this member could not store a leader's snapshot, and will fetch it again.
    pub has_incoming_snapshot: bool,
}

/// The free space with and without the old snapshots.
#[derive(Clone, Copy, Debug)]
pub struct Outlook {
    now: Survey,
    /// The free space if only the newest snapshot remained.
    pub after_removal: Survey,
    /// What would keep the log that then remains.
    pub rest: RestOfLog,
    demand: Demand,
}

impl Outlook {
    /// Combines the free space with what can be removed, and with what waits for space.
    pub fn new(now: &Survey, removable: Removable, rest: RestOfLog, demand: Demand) -> Outlook {
        Outlook {
            now: *now,
            after_removal: now.without(removable),
            rest,
            demand,
        }
    }

    /// Whether the oldest snapshot must go, however few remain.
    pub fn needs_removal(&self) -> bool {
        self.helps_log() || self.helps_snapshot()
    }

    /// Whether a snapshot that would free log should wait until the log needs the space, because it would displace a
    /// retained one.
    pub fn should_postpone_snapshot(&self) -> bool {
        !self.is_log_waiting() && self.removal_makes_snapshot_fit()
    }

    fn is_log_waiting(&self) -> bool {
        self.demand.has_segment_request || !self.now.has_log_floor()
    }

    /// Whether the log lacks space that the removal would provide.
    fn helps_log(&self) -> bool {
        if !self.is_log_waiting() || self.now.fits_segment_and_snapshot() {
            return false;
        }
        let is_segment_refused = self.rest != RestOfLog::Needed && self.after_removal.would_displace_snapshot();
        let gains_segment = self.gains(Survey::fits_segment) && !is_segment_refused;
        self.after_removal.has_room() || gains_segment || self.gains(Survey::has_log_floor)
    }

    /// Whether a snapshot lacks space that the removal would provide.
    fn helps_snapshot(&self) -> bool {
        // The leader's snapshot needs a log of its own, and replaces all old snapshots anyway.
        let lacks_reserve = !self.now.has_room() || self.now.lacks_snapshot_reserve();
        let helps_incoming = self.demand.has_incoming_snapshot && lacks_reserve;
        helps_incoming || (self.demand.is_snapshot_due && self.removal_makes_snapshot_fit())
    }

    fn removal_makes_snapshot_fit(&self) -> bool {
        self.gains(Survey::fits_snapshot) || self.gains(Survey::fits_snapshot_safely)
    }

    /// Whether `condition` holds only after the removal.
    fn gains(&self, condition: fn(&Survey) -> bool) -> bool {
        !condition(&self.now) && condition(&self.after_removal)
    }
}
