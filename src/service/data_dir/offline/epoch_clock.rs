//! Derives the first epoch after a restore or a recovery from the wall clock.
//!
//! Two restores of the same backup must not use the same zxids. They share no file, so only the time can order them.
//! This module therefore maps the time to an epoch, called the *clock's epoch*. It advances by one per second, which is
//! faster than an ensemble uses up epochs in elections.
//!
//! A restore or recovery also skips up to [`EPOCH_GAP`] epochs beyond the epoch of its data, so that members without an
//! ensemble id are recognised (`zab::restored`). If that epoch came from the clock less than 18 hours before, the skip
//! would end ahead of the clock, and the next restore of other data would begin below it. Such data skips nothing.
//!
//! Invariant: when a restore or recovery reports success, the clock has reached its first epoch. Every later one
//! therefore begins in a later epoch, whichever data it uses. A wrong clock can break this order, and so can data whose
//! epoch is ahead of the clock.

use std::time::{Duration, UNIX_EPOCH};

use ids::Epoch;
use storage::Disk;
use zab::outbox::Epochs;
use zab::restored::{CLOCK_EPOCH_MIN, EPOCH_GAP};

use crate::recovery::data_paths::DataPaths;
use crate::recovery::identity::Identity;

/// The time of epoch 0, which is the start of 2023, in seconds since 1970.
const ORIGIN_S: i64 = 1_672_531_200;
/// The clock advances by one epoch per second.
const MS_PER_EPOCH: i64 = 1000;
/// The last epoch of the clock, in 2082. A zxid is signed, so this leaves 2^28 epochs for elections.
const CLOCK_EPOCH_MAX: u32 = 7 << 28;
/// How far an epoch may be ahead of the clock, after several elections in one second, and still count as the clock's.
const AHEAD_MAX: u32 = 10;
/// The most epochs that a command waits for. Its first epoch is a little above that of its data.
const WAIT_MAX: u32 = 2 * AHEAD_MAX;

/// Returns the lowest epoch that this member may use if it becomes the first leader after a restore.
///
/// The result is the higher of the epoch recorded at the restore and the clock's current epoch. The recorded epoch
/// alone is not enough: this member may have been restored for an earlier attempt that then ran without it, and the
/// members of that attempt may have used the recorded epoch.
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

/// Returns whether data in `epoch` may skip [`EPOCH_GAP`] epochs without passing the clock. `at_ms` is a time in the
/// past, in milliseconds since 1970, if one is known.
///
/// This does not read the clock, because members that are restored at different times must get the same epochs.
pub fn may_skip(epoch: Epoch, at_ms: Option<i64>) -> bool {
    let skip_end = epoch.to_u32().saturating_add(EPOCH_GAP);
    epoch < CLOCK_EPOCH_MIN || at_ms.and_then(clock_epoch).is_some_and(|clock| skip_end <= clock)
}

/// Returns the lowest epoch in which a history that has reached `used` may continue. The caller must [`wait_until`] its
/// first epoch before it reports success.
///
/// The result is the clock's epoch of the next second. If the clock is far behind `used` or out of range, it does not
/// show which epochs the history can have reached since, and the result skips [`EPOCH_GAP`] epochs instead.
pub fn next_epoch(used: Epoch) -> Epoch {
    epoch_after(used, now_ms()).unwrap_or_else(|| {
        tracing::warn!(
            "this host's clock is wrong, or the data's epoch is far ahead of it, so zxids can repeat if this data was \
             restored or recovered before; check the clock, and in that case restart all clients"
        );
        Epoch::new(used.to_u32().saturating_add(EPOCH_GAP))
    })
}

/// Waits until the clock has reached `epoch`, so that [`next_epoch`] returns a later one from then on. That normally
/// takes up to a second. Returns at once if `epoch` is far ahead of the clock.
pub async fn wait_until(epoch: Epoch) {
    if let Some(wait) = time_until(epoch, now_ms()) {
        runtime::sleep(wait).await;
    }
}

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let since = runtime::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the clock's epoch one second after `time_ms`, unless the clock is far behind `used` or out of range.
fn epoch_after(used: Epoch, time_ms: i64) -> Option<Epoch> {
    let clock = clock_epoch(time_ms)?;
    (used.to_u32() <= clock + AHEAD_MAX).then(|| Epoch::new(clock + 1))
}

/// Returns the time from `time_ms` until the clock reaches `epoch`, unless it already has, or that takes too long.
fn time_until(epoch: Epoch, time_ms: i64) -> Option<Duration> {
    let ahead = epoch.to_u32().saturating_sub(clock_epoch(time_ms)?);
    let wait_ms = i64::from(ahead) * MS_PER_EPOCH - time_ms % MS_PER_EPOCH;
    (1..=WAIT_MAX)
        .contains(&ahead)
        .then(|| Duration::from_millis(wait_ms.unsigned_abs()))
}

/// Returns the clock's epoch at a time, or `None` if the time is outside its range.
fn clock_epoch(time_ms: i64) -> Option<u32> {
    u32::try_from(time_ms / MS_PER_EPOCH - ORIGIN_S)
        .ok()
        .filter(|epoch| *epoch <= CLOCK_EPOCH_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    fn epoch_at(time_ms: i64) -> Epoch {
        Epoch::new(clock_epoch(time_ms).unwrap())
    }

    #[test]
    fn a_skip_never_ends_ahead_of_the_clock() {
        let restored = epoch_at(START_MS);

        // The clock passes the skipped epochs after 18.2 hours.
        assert!(!may_skip(restored, Some(START_MS)));
        assert!(!may_skip(restored, Some(START_MS + 18 * HOUR_MS)));
        assert!(may_skip(restored, Some(START_MS + 19 * HOUR_MS)));
        assert!(!may_skip(restored, None));
        assert!(may_skip(Epoch::new(7), None));
    }

    #[test]
    fn restored_data_that_skips_nothing_is_still_a_seed() {
        let used = epoch_at(START_MS);
        let restored = Epochs::restored(ids::Zxid::new(used, 1), 7, used).without_skip(used);

        assert_eq!(restored.accepted, used);
        assert!(restored.seed().is_some());
    }

    #[test]
    fn the_next_epoch_is_the_clocks_unless_the_data_is_far_ahead() {
        let next = Some(epoch_at(START_MS + 1000));
        for used in [Epoch::new(7), epoch_at(START_MS), epoch_at(START_MS + 10_000)] {
            assert_eq!(epoch_after(used, START_MS), next);
        }
        assert_eq!(epoch_after(epoch_at(START_MS + 11_000), START_MS), None);

        let ahead = epoch_at(now_ms() + HOUR_MS);
        assert_eq!(next_epoch(ahead).to_u32(), ahead.to_u32() + EPOCH_GAP);
    }

    #[test]
    fn a_command_waits_only_for_an_epoch_that_is_near() {
        let wait_ms = |epoch_ms| time_until(epoch_at(START_MS + epoch_ms), START_MS + 300).map(|wait| wait.as_millis());

        assert_eq!(wait_ms(0), None);
        assert_eq!(wait_ms(1000), Some(700));
        assert_eq!(wait_ms(20_000), Some(19_700));
        assert_eq!(wait_ms(21_000), None);
    }

    #[test]
    fn a_clock_that_is_out_of_range_has_no_epoch() {
        for time_ms in [i64::MIN, 0, 4_000_000_000_000, i64::MAX] {
            assert_eq!(epoch_after(Epoch::new(7), time_ms), None, "{time_ms}");
        }
    }
}
