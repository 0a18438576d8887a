//! Decides whether a sync of the log blocks the executor's thread, which has the lowest latency, or only the log's
//! task, which lets other tasks run.
//!
//! Blocking saves two wake-ups of sleeping CPUs, about 50 to 100 µs, for each client that waits for the batch. It
//! delays other work: reads that arrive in the meantime, and the preparation of the next batch, which would otherwise
//! overlap with the disk's work.
//!
//! Call `choose` before each sync and `on_synced` after it. The code is pure: the caller supplies the time and the
//! counters.

use std::time::{Duration, Instant};

use storage::Wait;
use storage::pacer::AppendTotals;

/// The most transactions in a batch that is synced by blocking. For larger batches it pays to overlap their processing,
/// and that of the next batch, with the sync.
const ENTRIES_MAX: u64 = 16;

/// The most bytes in a batch that is synced by blocking. The disk writes this much as fast as one block.
const BYTES_MAX: u64 = 64 << 10;

/// Blocking is allowed if, on average, at most one non-write request arrives during this many syncs.
const SYNCS_PER_NON_WRITE: u32 = 4;

/// The longest average sync time at which blocking is allowed. On a slower disk only writers should wait, and they
/// would not notice the saved wake-ups.
const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

/// Each new value contributes `1 / SMOOTHING` to a moving average.
const SMOOTHING: u32 = 8;

/// How the log waits for its syncs.
#[derive(Clone, Debug)]
pub(crate) enum WaitRule {
    /// Always in the same way.
    Always(Wait),
    /// Chosen for each sync, from the recent load.
    Adaptive(RecentLoad),
}

/// Moving averages of the sync time and of the rate of non-write requests.
#[derive(Clone, Debug)]
pub(crate) struct RecentLoad {
    /// The average duration of a sync.
    sync_time: Duration,
    /// The average time between two syncs.
    interval: Duration,
    /// The average number of non-write requests in that time.
    non_writes: f64,
    /// The time of the last sync, and the total of non-write requests then.
    last: Option<(Instant, u64)>,
}

impl Default for RecentLoad {
    /// A disk is assumed to be slow until it has been measured.
    fn default() -> RecentLoad {
        RecentLoad {
            sync_time: SYNC_TIME_MAX * 2,
            interval: Duration::ZERO,
            non_writes: 0.0,
            last: None,
        }
    }
}

impl WaitRule {
    /// Chooses how to wait for the sync of `batch`. `non_writes` is the number of non-write requests since startup.
    pub(crate) fn choose(&mut self, batch: AppendTotals, non_writes: u64, now: Instant) -> Wait {
        match self {
            WaitRule::Always(wait) => *wait,
            WaitRule::Adaptive(load) => load.choose(batch, non_writes, now),
        }
    }

    /// Records the duration of a completed sync.
    pub(crate) fn on_synced(&mut self, took: Duration) {
        if let WaitRule::Adaptive(load) = self {
            load.sync_time = moving_average(load.sync_time, took);
        }
    }
}

impl RecentLoad {
    fn choose(&mut self, batch: AppendTotals, non_writes: u64, now: Instant) -> Wait {
        let previous = self.last.replace((now, non_writes));
        if let Some((then, before)) = previous {
            self.interval = moving_average(self.interval, now.saturating_duration_since(then));
            let arrived = non_writes.saturating_sub(before) as f64;
            self.non_writes += (arrived - self.non_writes) / f64::from(SMOOTHING);
        }

        // `sync_time * non_writes / interval` is the expected number of non-write requests that arrive during one sync.
        // It must be at most `1 / SYNCS_PER_NON_WRITE`. The comparison is multiplied out, because `interval` can be
        // zero.
        let has_few_non_writes = self.sync_time.mul_f64(self.non_writes) * SYNCS_PER_NON_WRITE <= self.interval;
        let is_small = batch.entries <= ENTRIES_MAX && batch.bytes <= BYTES_MAX;
        if is_small && has_few_non_writes && self.sync_time <= SYNC_TIME_MAX {
            Wait::Blocking
        } else {
            Wait::Async
        }
    }
}

fn moving_average(before: Duration, next: Duration) -> Duration {
    (before * (SMOOTHING - 1) + next) / SMOOTHING
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A steady, periodic workload.
    struct Load {
        batch: AppendTotals,
        /// Non-write requests between two syncs.
        non_writes: u64,
        pause_us: u64,
        sync_us: u64,
    }

    /// Simulates 100 syncs, and returns the choice for each.
    fn choices(rule: &mut WaitRule, load: &Load) -> Vec<Wait> {
        let begin = Instant::now();
        let mut choices = Vec::new();
        for number in 0..100 {
            let now = begin + Duration::from_micros(number * load.pause_us);
            choices.push(rule.choose(load.batch, number * load.non_writes, now));
            rule.on_synced(Duration::from_micros(load.sync_us));
        }
        choices
    }

    /// Returns the choice on which the rule settles under `load`.
    fn settled(load: &Load) -> Wait {
        let choices = choices(&mut WaitRule::Adaptive(RecentLoad::default()), load);
        assert_eq!(choices[0], Wait::Async, "the disk has not been measured yet");
        assert!(choices[50..].iter().all(|wait| *wait == choices[99]), "{choices:?}");
        choices[99]
    }

    fn writer_of(entries: u64, bytes: u64) -> Load {
        Load {
            batch: AppendTotals { entries, bytes },
            ..WRITER
        }
    }

    const WRITER: Load = Load {
        batch: AppendTotals { entries: 1, bytes: 200 },
        non_writes: 0,
        pause_us: 250,
        sync_us: 150,
    };

    #[test]
    fn the_thread_blocks_when_there_is_no_other_work() {
        assert_eq!(settled(&WRITER), Wait::Blocking);
        assert_eq!(settled(&writer_of(ENTRIES_MAX, BYTES_MAX)), Wait::Blocking);

        // One get every 10 ms, with 100 sets per second.
        let rare_reads = Load {
            non_writes: 1,
            pause_us: 10_000,
            ..WRITER
        };
        assert_eq!(settled(&rare_reads), Wait::Blocking);
    }

    #[test]
    fn the_sync_is_async_with_other_requests_or_a_large_batch() {
        let one_read_per_sync = Load {
            non_writes: 1,
            ..WRITER
        };
        assert_eq!(settled(&one_read_per_sync), Wait::Async);
        assert_eq!(settled(&writer_of(ENTRIES_MAX + 1, 200)), Wait::Async);
        assert_eq!(settled(&writer_of(1, BYTES_MAX + 1)), Wait::Async);

        // 9,000 gets and 100 sets per second.
        let mostly_reads = Load {
            non_writes: 90,
            pause_us: 10_000,
            ..WRITER
        };
        assert_eq!(settled(&mostly_reads), Wait::Async);
    }

    #[test]
    fn a_slow_disk_is_synced_asynchronously_until_it_is_fast_again() {
        let mut rule = WaitRule::Adaptive(RecentLoad::default());
        assert_eq!(choices(&mut rule, &WRITER)[99], Wait::Blocking);
        rule.on_synced(Duration::from_millis(20));
        let after = choices(&mut rule, &WRITER);
        assert_eq!(after[0], Wait::Async);
        assert_eq!(after[99], Wait::Blocking);

        let slow_disk = Load {
            sync_us: 3_000,
            pause_us: 10_000,
            ..WRITER
        };
        assert_eq!(settled(&slow_disk), Wait::Async);
    }
}
