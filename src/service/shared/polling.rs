//! When the executors of a server poll for longer than their planned time.
//!
//! A write passes through every role, so all of them follow one deadline. The frontend that receives a write moves it,
//! and so does the log, which sees the writes of other members too.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use runtime::polling::{self, Deadline};

/// A write is expected back after two syncs, because a quorum's may be the slower one, and this much for messages.
const MESSAGE_TIME: Duration = Duration::from_micros(200);

/// The longest time for which a write is awaited. Three executors that poll for this long take less than a fifth of a
/// CPU at 100 writes per second.
const WRITE_TIME_MAX: Duration = Duration::from_micros(550);

/// Each sync contributes `1 / SMOOTHING` to the average.
const SMOOTHING: u64 = 8;

/// What keeps the executors polling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PollingRule {
    /// Only their planned time after each task.
    #[default]
    Planned,
    /// A write that is expected to come back soon.
    DuringWrites,
    /// Any request of a client but a ping, for this long.
    AfterWork(Duration),
}

/// The rule, and the deadline that follows from it.
#[derive(Debug, Default)]
pub struct Polling {
    rule: PollingRule,
    deadline: Arc<Deadline>,
    /// The average duration of a sync of the log. Only the log's executor changes it.
    sync_time_us: AtomicU64,
}

impl Polling {
    /// Creates the state for a rule.
    pub fn new(rule: PollingRule) -> Polling {
        Polling {
            rule,
            ..Polling::default()
        }
    }

    /// Returns the rule.
    pub fn rule(&self) -> PollingRule {
        self.rule
    }

    /// Returns the time until which all executors poll.
    pub fn deadline(&self) -> &Arc<Deadline> {
        &self.deadline
    }

    /// Records that the calling executor has received a request other than a ping. A read concerns no other executor.
    #[inline]
    pub fn on_request(&self, now: Instant) {
        if let PollingRule::AfterWork(time) = self.rule {
            polling::continue_until(now + time);
        }
    }

    /// Records that a write has reached a frontend, or the log.
    #[inline]
    pub fn on_write(&self, now: Instant) {
        match self.rule {
            PollingRule::DuringWrites if let Some(time) = self.write_time() => self.deadline.extend(now, time),
            PollingRule::AfterWork(time) => self.deadline.extend(now, time),
            PollingRule::Planned | PollingRule::DuringWrites => {}
        }
    }

    /// Records the duration of a sync of the log.
    #[inline]
    pub fn on_synced(&self, took: Duration) {
        if self.rule == PollingRule::DuringWrites {
            // One stall must not make the disk look slow for long.
            let sample = took.min(2 * WRITE_TIME_MAX).as_micros() as u64;
            let average = (self.sync_time_us.load(Relaxed) * (SMOOTHING - 1) + sample) / SMOOTHING;
            self.sync_time_us.store(average, Relaxed);
        }
    }

    /// Returns how long to await a write, or `None` if not even its sync would end in that time.
    fn write_time(&self) -> Option<Duration> {
        let sync_time = Duration::from_micros(self.sync_time_us.load(Relaxed));
        (sync_time < WRITE_TIME_MAX).then(|| WRITE_TIME_MAX.min(2 * sync_time + MESSAGE_TIME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the executors poll `after` a write, on a disk whose syncs take `sync_us`.
    fn polls(rule: PollingRule, sync_us: u64, after: Duration) -> bool {
        let polling = Polling::new(rule);
        for _ in 0..30 {
            polling.on_synced(Duration::from_micros(sync_us));
        }
        let now = Instant::now();
        polling.on_write(now);
        polling.deadline().is_after(now + after)
    }

    #[test]
    fn a_write_is_awaited_briefly_and_only_on_a_fast_disk() {
        assert!(polls(PollingRule::DuringWrites, 50, MESSAGE_TIME));
        assert!(!polls(PollingRule::DuringWrites, 50, WRITE_TIME_MAX));
        assert!(polls(PollingRule::DuringWrites, 400, WRITE_TIME_MAX));
        assert!(!polls(PollingRule::DuringWrites, 400, WRITE_TIME_MAX + MESSAGE_TIME));
        assert!(!polls(PollingRule::DuringWrites, 2_000, Duration::ZERO));
    }

    #[test]
    fn the_other_rules_ignore_the_disk() {
        let second = Duration::from_secs(1);
        assert!(polls(PollingRule::AfterWork(second), 2_000, second));
        assert!(!polls(PollingRule::AfterWork(second), 150, 2 * second));
        assert!(!polls(PollingRule::Planned, 150, Duration::ZERO));
    }
}
