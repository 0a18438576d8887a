//! Decides from the free space how urgently old files must go.
//!
//! The *reserve* is the space for the next snapshot, without which no log can be purged. The log's *slack* is the free
//! space on its volume beyond the reserve.

use storage::disk::FreeSpace;

/// The reserve includes this many segments, because the log that is already allocated can still enlarge the data.
const RESERVE_SEGMENTS: u64 = 2;
/// Files that no setting retains are removed when the slack is less than the next segment and this many more.
const TRIM_SEGMENTS: u64 = 2;
/// Limits the headroom, which is how much the log can still grow when a snapshot is requested for lack of space. The
/// headroom is the size of the snapshot, but at most the size of the volume divided by this.
const HEADROOM_DIVISOR: u64 = 16;
/// A snapshot that is about to begin gets its estimated size, plus that size divided by this.
const ESTIMATE_MARGIN_DIVISOR: u64 = 16;
/// The largest snapshot, in percent of the volume, for which the volume can hold two snapshots and a short log.
const DATA_PERCENT_MAX: u64 = 40;
/// While purging is off, space is kept for a snapshot only if the log that it replaces is this many times as large.
/// Otherwise the data takes more than a third of the space, and needs a larger volume in any case.
const LOG_PER_SNAPSHOT_MIN: u64 = 2;

/// The free space, and what the log and the snapshots need, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Survey {
    /// The size and the free space of the log's volume.
    pub log_volume: FreeSpace,
    /// The free space for snapshots, if they have a volume of their own.
    pub snapshot_volume_bytes: Option<u64>,
    /// What the next snapshot has yet to write.
    pub snapshot_bytes: u64,
    /// The usual length of a segment.
    pub segment_bytes: u64,
    /// The length of the next segment.
    pub next_segment_bytes: u64,
    /// What the log needs in addition to its segments.
    pub log_floor_bytes: u64,
}

/// The space that the snapshots before the newest one take, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removable {
    /// Their files.
    pub snapshot_bytes: u64,
    /// The log that only they need.
    pub log_bytes: u64,
}

impl Survey {
    /// Returns the survey as it would be after the removal.
    pub(crate) fn without(&self, removable: Removable) -> Survey {
        let mut survey = *self;
        let for_snapshots = survey.snapshot_volume_bytes.as_mut();
        let for_snapshots = for_snapshots.unwrap_or(&mut survey.log_volume.bytes);
        *for_snapshots = for_snapshots.saturating_add(removable.snapshot_bytes);
        survey.log_volume.bytes = survey.log_volume.bytes.saturating_add(removable.log_bytes);
        survey
    }

    /// Whether the log can have its next segment without touching the reserve.
    pub(crate) fn has_room(&self) -> bool {
        self.log_volume.bytes >= self.log_reserve() + self.next_segment_bytes
    }

    /// Whether a snapshot of the present data still fits after the next segment.
    pub(crate) fn fits_segment_and_snapshot(&self) -> bool {
        self.log_volume.bytes >= self.bytes_for_segment_and_snapshot()
    }

    /// Whether the rest of the next snapshot fits, going by its estimated size.
    pub(crate) fn fits_snapshot(&self) -> bool {
        self.free_for_snapshots() >= self.snapshot_bytes
    }

    /// Whether the next snapshot fits even if it is larger than estimated, and the log can continue meanwhile.
    pub(crate) fn fits_snapshot_safely(&self) -> bool {
        let margin_bytes = self.snapshot_bytes / ESTIMATE_MARGIN_DIVISOR;
        let floor_bytes = if self.shares_volume() { self.log_floor_bytes } else { 0 };
        self.free_for_snapshots() >= self.snapshot_bytes + margin_bytes + floor_bytes
    }

    /// Whether the log has the space that it needs in addition to its segments. It refuses writes otherwise.
    pub(crate) fn has_log_floor(&self) -> bool {
        self.log_volume.bytes >= self.log_floor_bytes
    }

    /// Whether the log can have its next segment, and write to it.
    pub(crate) fn fits_segment(&self) -> bool {
        self.log_volume.bytes >= self.log_floor_bytes + self.next_segment_bytes
    }

    /// Whether a snapshot should begin, unless old ones can be removed instead.
    pub(crate) fn is_tight(&self) -> bool {
        self.log_volume.bytes < self.ample_bytes() + self.next_segment_bytes
    }

    /// Whether the files that no setting retains must go.
    pub(crate) fn must_trim(&self) -> bool {
        let log_wants = self.log_reserve() + self.next_segment_bytes + TRIM_SEGMENTS * self.segment_bytes;
        self.log_volume.bytes < log_wants || self.lacks_snapshot_reserve()
    }

    /// Whether the snapshots' own volume has less than the reserve.
    pub(crate) fn lacks_snapshot_reserve(&self) -> bool {
        self.snapshot_volume_bytes.is_some_and(|free| free < self.reserve())
    }

    /// Returns the free space on the log's volume above which nothing needs to be done.
    pub(crate) fn ample_bytes(&self) -> u64 {
        let headroom = self.snapshot_bytes.min(self.log_volume.total_bytes / HEADROOM_DIVISOR);
        self.log_reserve() + headroom.max(TRIM_SEGMENTS * self.segment_bytes)
    }

    /// Returns how much the log can grow after its next segment, and still leave room for a snapshot.
    pub(crate) fn log_bytes_max(&self) -> u64 {
        let needed_bytes = self.bytes_for_segment_and_snapshot();
        self.log_volume.bytes.saturating_sub(needed_bytes)
    }

    /// Returns the space on the snapshots' volume that other files can take without touching the reserve, or the log's
    /// next segment.
    pub(crate) fn spare_bytes(&self) -> u64 {
        let needed_bytes = if self.shares_volume() {
            self.log_reserve() + self.next_segment_bytes
        } else {
            self.reserve()
        };
        self.free_for_snapshots().saturating_sub(needed_bytes)
    }

    /// Returns the free space for snapshots.
    pub(crate) fn free_for_snapshots(&self) -> u64 {
        self.snapshot_volume_bytes.unwrap_or(self.log_volume.bytes)
    }

    /// Whether the next segment would use the space for a later snapshot, which is needed before any log can be purged.
    ///
    /// Returns false if the data is too large for such a snapshot ever to fit. Keeping the space would then be useless,
    /// and the log needs it so that clients can still delete znodes.
    pub(crate) fn would_displace_snapshot(&self) -> bool {
        let data_bytes_max = self.log_volume.total_bytes / 100 * DATA_PERCENT_MAX;
        let can_ever_fit = self.snapshot_bytes <= self.log_volume.bytes.max(data_bytes_max);
        self.shares_volume() && can_ever_fit && !self.has_room()
    }

    /// Whether there is room for either the next segment or a snapshot, and that snapshot is much smaller than the
    /// `log_bytes` that it would replace.
    pub(crate) fn would_displace_useful_snapshot(&self, log_bytes: u64) -> bool {
        let fits_either = self.fits_segment() && self.fits_snapshot();
        let is_useful = log_bytes >= LOG_PER_SNAPSHOT_MIN * self.snapshot_bytes;
        fits_either && !self.fits_segment_and_snapshot() && is_useful
    }

    /// Whether the next segment does not fit at all.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.log_volume.bytes < self.next_segment_bytes
    }

    /// Whether at least a segment's worth of space has been freed since `earlier`.
    pub(crate) fn has_more_than(&self, earlier: &Survey) -> bool {
        self.log_volume.bytes.saturating_sub(earlier.log_volume.bytes) >= self.segment_bytes
    }

    /// Whether the snapshots are on the log's volume.
    fn shares_volume(&self) -> bool {
        self.snapshot_volume_bytes.is_none()
    }

    /// Returns what the next segment and a snapshot of the present data need on the log's volume.
    fn bytes_for_segment_and_snapshot(&self) -> u64 {
        let snapshot_bytes = if self.shares_volume() { self.snapshot_bytes } else { 0 };
        snapshot_bytes + self.log_floor_bytes + self.next_segment_bytes
    }

    /// Returns the space that is kept free for the next snapshot.
    pub(crate) fn reserve(&self) -> u64 {
        self.snapshot_bytes + RESERVE_SEGMENTS * self.segment_bytes
    }

    /// Returns the free space that the log must leave on its volume.
    fn log_reserve(&self) -> u64 {
        let for_snapshots = if self.shares_volume() { self.reserve() } else { 0 };
        self.log_floor_bytes + for_snapshots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(free: u64, snapshot_volume_bytes: Option<u64>) -> Survey {
        Survey {
            log_volume: FreeSpace {
                bytes: free,
                total_bytes: 16_000,
                is_copy_on_write: false,
            },
            snapshot_volume_bytes,
            snapshot_bytes: 500,
            segment_bytes: 10,
            next_segment_bytes: 10,
            log_floor_bytes: 0,
        }
    }

    #[test]
    fn a_snapshot_is_due_first_then_old_ones_go_and_then_the_log_waits() {
        // The reserve is 520 bytes: the snapshot and two segments. Each threshold adds the next segment to it.
        let tight_below = 520 + 10 + 500;
        let trim_below = 520 + 10 + 2 * 10;
        let no_room_below = 520 + 10;

        let ample = survey(tight_below, None);
        assert!(!ample.is_tight());
        assert!(!ample.must_trim());
        assert!(ample.has_room());

        let tight = survey(tight_below - 1, None);
        assert!(tight.is_tight());
        assert!(!tight.must_trim());
        assert!(tight.has_room());

        let nearly_full = survey(trim_below - 1, None);
        assert!(nearly_full.is_tight());
        assert!(nearly_full.must_trim());
        assert!(nearly_full.has_room());

        let full = survey(no_room_below - 1, None);
        assert!(full.is_tight());
        assert!(full.must_trim());
        assert!(!full.has_room());

        let less_than_a_snapshot = survey(499, None);
        assert!(less_than_a_snapshot.would_displace_snapshot());
        assert!(survey(no_room_below - 1, None).would_displace_snapshot());
        assert!(!survey(no_room_below, None).would_displace_snapshot());

        let too_much_data = Survey {
            snapshot_bytes: 7000,
            ..less_than_a_snapshot
        };
        assert!(!too_much_data.would_displace_snapshot());
    }

    #[test]
    fn only_a_snapshot_that_fits_and_frees_much_log_is_worth_its_space() {
        assert!(survey(509, None).would_displace_useful_snapshot(1000));

        assert!(!survey(509, None).would_displace_useful_snapshot(999));
        assert!(!survey(510, None).would_displace_useful_snapshot(1000));
        assert!(!survey(499, None).would_displace_useful_snapshot(1000));
        assert!(!survey(509, Some(509)).would_displace_useful_snapshot(1000));
    }

    #[test]
    fn the_log_keeps_no_reserve_for_snapshots_on_another_volume() {
        let reserve = 520;
        assert!(survey(10, Some(reserve)).has_room());
        assert!(!survey(30, Some(reserve)).must_trim());

        let without_reserve = survey(5000, Some(reserve - 1));
        assert!(without_reserve.must_trim());
        assert!(!without_reserve.is_tight());
    }
}
