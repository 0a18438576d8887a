//! Derives the first epoch after a restore or a recovery from the wall clock.
//!
//! Two restores of the same backup must not use the same zxids. They share no file, so only the time can order them.
//! This module therefore maps the time to an epoch, called the *clock's epoch*. It advances by one per second, which is
//! faster than an ensemble uses up epochs in elections.
//!
//! A restore or recovery also skips [`EPOCH_GAP`] epochs beyond the epoch of its data (`zab::restored`). If that data
//! was itself restored a short time before, the skip ends above the clock's epoch, and the time would no longer affect
//! the result. In that case a number of epochs, the *lead*, is added to the clock's epoch to put it above the skip
//! again. A backup records when it was taken, so every restore of that backup computes the same lead. For other data
//! the lead is computed from the current time, and drops to zero once the clock's epoch has passed the skip.
//!
//! Invariant: a later restore of the same backup begins in a later epoch. A wrong clock can break this order.
//! Restored data still begins after its original, because the clock can only raise an epoch.

use std::time::{Duration, UNIX_EPOCH};

use ids::Epoch;
use storage::Disk;
use zab::outbox::Epochs;
use zab::restored::EPOCH_GAP;

use crate::recovery::data_paths::DataPaths;
use crate::recovery::identity::Identity;

/// The time of epoch 0, which is the start of 2023, in seconds since 1970.
const ORIGIN_S: i64 = 1_672_531_200;
/// The clock advances by one epoch per second.
const MS_PER_EPOCH: i64 = 1000;
/// The last epoch of the clock, in 2082. A zxid is signed, so this leaves 2^28 epochs for elections.
const CLOCK_EPOCH_MAX: u32 = 7 << 28;
/// The number of epochs in one day. A lead is rounded up to a multiple of this, so that backups which were taken hours
/// apart usually have the same lead.
const LEAD_STEP: u32 = 86_400;
/// The maximum lead, 30 days. It limits the effect of data whose epoch did not come from a correct clock.
const LEAD_MAX: u32 = 30 * LEAD_STEP;

/// An epoch that a history has reached, and when it was still in use.
#[derive(Clone, Copy, Debug)]
struct EpochInUse {
    epoch: Epoch,
    /// When `epoch` was last known to be in use, in milliseconds since 1970. A time that is too early can only increase
    /// the lead.
    at_ms: i64,
}

/// Returns the lowest epoch that this member may use if it becomes the first leader after a restore.
///
/// The result is the higher of the epoch recorded at the restore and the clock's current epoch. The recorded epoch
/// alone is not enough: this member may have been restored for an earlier attempt that then ran without it, and the
/// members of that attempt may have used the recorded epoch. If that attempt had a lead, the clock's current epoch may
/// still be below the epochs that they used.
///
/// Returns epoch 0, which sets no limit, if the member is not waiting for its first leader after a restore or recovery.
pub fn restored_epoch_min(disk: &impl Disk, paths: &DataPaths, epochs: Epochs) -> Epoch {
    if epochs.seed().is_none() {
        return Epoch::default();
    }
    let identity = Identity::peek(disk, &paths.identity()).unwrap_or_default();
    let by_clock = Epoch::new(clock_epoch(now_ms()).unwrap_or(0));
    identity.skip_to.epoch().max(by_clock)
}

/// Returns the lowest epoch in which a history that has reached `epoch` may continue, or epoch 0 if the wall clock is
/// out of range. `at_ms` is when the history was last known to be in `epoch`, in milliseconds since 1970, and `None`
/// means now.
///
/// The result is the clock's epoch of the next second. The caller must call [`wait_for_next_epoch`] before it reports
/// success, so that the next restore cannot get the same epoch.
pub fn next_epoch(epoch: Epoch, at_ms: Option<i64>) -> Epoch {
    let now_ms = now_ms();
    let in_use = EpochInUse {
        epoch,
        at_ms: at_ms.unwrap_or(now_ms),
    };
    let next = in_use.epoch_at(now_ms.saturating_add(MS_PER_EPOCH));
    if next.is_none_or(|next| next <= epoch) {
        tracing::warn!(
            "this host's clock is wrong, or the data's epoch is far ahead of it, so zxids can repeat if this data was \
             restored or recovered before; check the clock, and in that case restart all clients"
        );
    }
    next.unwrap_or_default()
}

/// Waits up to a second until the clock has advanced, so that [`next_epoch`] does not return the same epoch again.
pub async fn wait_for_next_epoch() {
    let wait_ms = MS_PER_EPOCH - now_ms().rem_euclid(MS_PER_EPOCH);
    runtime::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
}

impl EpochInUse {
    /// Returns the clock's epoch at `time_ms`, advanced by this history's lead.
    fn epoch_at(self, time_ms: i64) -> Option<Epoch> {
        Some(Epoch::new(clock_epoch(time_ms)? + self.lead()))
    }

    /// Returns the lead: how many epochs must be added to the clock's epoch at `at_ms` so that it is not below `epoch`
    /// plus [`EPOCH_GAP`]. The result is limited to [`LEAD_MAX`], and rounded up to whole days.
    fn lead(self) -> u32 {
        let Some(clock) = clock_epoch(self.at_ms) else { return 0 };
        let skipped_to = self.epoch.to_u32().saturating_add(EPOCH_GAP);
        let epochs_behind = skipped_to.saturating_sub(clock);
        epochs_behind.min(LEAD_MAX).next_multiple_of(LEAD_STEP)
    }
}

/// Returns the clock's epoch at a time, or `None` if the time is outside its range.
fn clock_epoch(time_ms: i64) -> Option<u32> {
    u32::try_from(time_ms / MS_PER_EPOCH - ORIGIN_S)
        .ok()
        .filter(|epoch| *epoch <= CLOCK_EPOCH_MAX)
}

fn now_ms() -> i64 {
    let since = runtime::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn each_restore_of_a_restored_ensemble_begins_above_the_skip_and_above_earlier_ones() {
        // `age_ms` is the time from a restore to the next backup. The clock passes the skipped epochs after 65,536 s.
        for age_ms in [0, 1000, HOUR_MS, 65_536_000, 200_000_000] {
            let mut backup = EpochInUse {
                epoch: Epoch::new(7),
                at_ms: START_MS,
            };
            for _ in 0..10 {
                let epoch_after = |later_s: i64| backup.epoch_at(backup.at_ms + 1000 * later_s).unwrap();
                // Restore at once, around the end of the skipped epochs, around the end of one day, and much later.
                let epochs = [1, 2, 65_536, 65_537, 86_400, 86_401, 10_000_000].map(epoch_after);
                assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "{epochs:?}");
                assert!(epochs[0].to_u32() > backup.epoch.to_u32() + EPOCH_GAP);
                backup = EpochInUse {
                    epoch: epochs[0],
                    at_ms: backup.at_ms + 1000 + age_ms,
                };
            }
        }
    }

    #[test]
    fn only_data_that_was_restored_a_short_time_ago_has_a_lead() {
        let restored = Epoch::new(clock_epoch(START_MS).unwrap());
        let lead = |epoch, hours: i64| {
            let at_ms = START_MS + hours * HOUR_MS;
            EpochInUse { epoch, at_ms }.lead()
        };

        // The clock passes the skipped epochs after 18.2 hours.
        assert_eq!(lead(restored, 0), LEAD_STEP);
        assert_eq!(lead(restored, 18), LEAD_STEP);
        assert_eq!(lead(restored, 19), 0);
        assert_eq!(lead(Epoch::new(7), 0), 0);
        assert_eq!(lead(Epoch::new(u32::MAX), 0), LEAD_MAX);
    }

    /// If the recovery had a lead, a later restore of a backup would begin in a lower epoch than the recovery.
    #[test]
    fn the_recovery_of_an_ensemble_that_was_restored_long_ago_stays_with_the_clock() {
        let restored = Epoch::new(clock_epoch(now_ms()).unwrap() - 7 * LEAD_STEP);
        let recovered = next_epoch(restored, None);
        assert!(recovered <= next_epoch(restored, Some(now_ms() - HOUR_MS)));
    }

    #[test]
    fn a_clock_that_is_out_of_range_uses_no_epochs() {
        let backup = EpochInUse {
            epoch: Epoch::new(7),
            at_ms: 0,
        };

        for time_ms in [i64::MIN, 0, 4_000_000_000_000, i64::MAX] {
            assert_eq!(backup.epoch_at(time_ms), None, "{time_ms}");
        }
    }
}
