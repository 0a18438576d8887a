//! Decides whether a snapshot that `autopurge.snapRetainCount` retains must go.
//!
//! It must only if the log or a snapshot lacks space now, and removing the old snapshots would provide that space. A
//! volume that another program fills for a moment therefore usually costs none.

use shared::disk_space::RestOfLog;

use super::survey::{Removable, Survey};

/// What is waiting for space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// Whether the log waits for permission to create its next segment.
    pub has_segment_request: bool,
    /// Whether a snapshot is about to begin.
    pub is_snapshot_due: bool,
    /// Whether this member could not store a leader's snapshot, and will fetch it again.
    pub has_incoming_snapshot: bool,
}

/// The free space with and without the old snapshots.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outlook {
    now: Survey,
    /// The free space if only the newest snapshot remained.
    pub after_removal: Survey,
    /// What would keep the log that then remains.
    pub rest: RestOfLog,
    demand: Demand,
}

impl Outlook {
    /// Combines the free space with what can be removed, and with what waits for space.
    pub(crate) fn new(now: &Survey, removable: Removable, rest: RestOfLog, demand: Demand) -> Outlook {
        Outlook {
            now: *now,
            after_removal: now.without(removable),
            rest,
            demand,
        }
    }

    /// Whether the oldest snapshot must go, however few remain.
    pub(crate) fn needs_removal(&self) -> bool {
        self.helps_log() || self.helps_snapshot()
    }

    /// Whether a snapshot that would free log should wait until the log needs the space, because it would displace a
    /// retained one.
    pub(crate) fn should_postpone_snapshot(&self) -> bool {
        !self.is_log_waiting() && self.removal_makes_snapshot_fit()
    }

    /// Whether the reserve lacks at most the segment that is being written, and the log needs no other yet. By the time
    /// that it does, a snapshot can replace that segment.
    pub(crate) fn current_segment_covers_reserve(&self) -> bool {
        let later = self.after_removal.without(Removable {
            snapshot_bytes: 0,
            log_bytes: self.now.segment_bytes,
        });
        !self.is_log_waiting() && later.has_room() && !later.lacks_snapshot_reserve()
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
        self.after_removal.fits_segment_and_snapshot() || gains_segment || self.gains(Survey::has_log_floor)
    }

    /// Whether a snapshot lacks space that the removal would provide.
    fn helps_snapshot(&self) -> bool {
        // The leader's snapshot needs a log of its own, and replaces all old snapshots anyway.
        let lacks_reserve = !self.now.has_room() || self.now.lacks_snapshot_reserve();
        let helps_incoming = self.demand.has_incoming_snapshot && lacks_reserve;
        // Such a snapshot is not due yet if the last attempt has just run out of space.
        let log_needs_snapshot =
            self.is_log_waiting() && self.rest == RestOfLog::Replaceable && !self.now.fits_segment_and_snapshot();
        let is_wanted = self.demand.is_snapshot_due || log_needs_snapshot;
        helps_incoming || (is_wanted && self.removal_makes_snapshot_fit())
    }

    fn removal_makes_snapshot_fit(&self) -> bool {
        self.gains(Survey::fits_snapshot) || self.gains(Survey::fits_snapshot_safely)
    }

    /// Whether `condition` holds only after the removal.
    fn gains(&self, condition: fn(&Survey) -> bool) -> bool {
        !condition(&self.now) && condition(&self.after_removal)
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::FreeSpace;

    use super::*;

    /// Returns the outlook when the log requests a segment of 64 bytes, and a snapshot takes 50.
    fn at_request(free_bytes: u64, log_bytes: u64, rest: RestOfLog) -> Outlook {
        let survey = Survey {
            log_volume: FreeSpace {
                bytes: free_bytes,
                total_bytes: 400,
                is_copy_on_write: false,
            },
            snapshot_volume_bytes: None,
            snapshot_bytes: 50,
            segment_bytes: 64,
            next_segment_bytes: 64,
            log_floor_bytes: 0,
        };
        let removable = Removable {
            snapshot_bytes: 50,
            log_bytes,
        };
        let demand = Demand {
            has_segment_request: true,
            is_snapshot_due: false,
            has_incoming_snapshot: false,
        };
        Outlook::new(&survey, removable, rest, demand)
    }

    /// Regression: the segment took the space of the next snapshot, which then failed.
    #[test]
    fn an_old_snapshot_goes_before_a_segment_displaces_the_next_one() {
        assert!(at_request(106, 64, RestOfLog::Needed).needs_removal());
        assert!(!at_request(114, 64, RestOfLog::Needed).needs_removal());
    }

    /// Regression: under a small quota, the server warned once for each segment, although it refused no write.
    #[test]
    fn the_current_segment_counts_toward_the_reserve_until_the_log_needs_another() {
        let between_requests = |free_bytes| {
            let mut outlook = at_request(free_bytes, 0, RestOfLog::Needed);
            outlook.demand.has_segment_request = false;
            outlook
        };
        // The removal of the old snapshot provides 50 bytes.
        let enough_bytes = between_requests(0).now.reserve() - 50;

        assert!(!between_requests(enough_bytes).after_removal.has_room());
        assert!(between_requests(enough_bytes).current_segment_covers_reserve());
        assert!(!between_requests(enough_bytes - 1).current_segment_covers_reserve());
        assert!(!at_request(enough_bytes, 0, RestOfLog::Needed).current_segment_covers_reserve());
    }

    #[test]
    fn an_old_snapshot_goes_if_the_log_waits_for_one_that_does_not_fit() {
        assert!(at_request(43, 0, RestOfLog::Replaceable).needs_removal());
        // The snapshot fits, including its margin.
        assert!(!at_request(53, 0, RestOfLog::Replaceable).needs_removal());
    }
}
