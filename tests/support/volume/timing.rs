//! When the writes of a volume complete.
//!
//! A write first waits until the volume's limits admit it, and then takes the volume's delay.

use std::time::{Duration, Instant};

use crate::random::Random;

/// An idle volume saves up its limits for this long.
const BURST: Duration = Duration::from_millis(100);

/// The speed of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Model {
    /// The time that a write takes.
    pub delay: Duration,
    /// A write takes a random time of up to this in addition, so that writes complete out of order.
    pub jitter: Duration,
    /// The limit on writes per second.
    pub writes_per_second: u64,
    /// The limit on bytes per second.
    pub bytes_per_second: u64,
    /// Whether a write waits until the previous one has completed.
    pub is_serial: bool,
}

impl Model {
    /// A general-purpose cloud volume.
    pub const CLOUD: Self = Self {
        delay: Duration::from_millis(2),
        jitter: Duration::ZERO,
        writes_per_second: 3_000,
        bytes_per_second: 125_000_000,
        is_serial: false,
    };
}

/// Applies a model to a sequence of writes.
#[derive(Debug)]
pub(super) struct Schedule {
    model: Model,
    writes: TokenBucket,
    bytes: TokenBucket,
    previous_end: Instant,
    random: Random,
}

impl Schedule {
    /// Returns the schedule of an idle volume.
    pub(super) fn new(model: Model, now: Instant) -> Self {
        Self {
            model,
            writes: TokenBucket::full(model.writes_per_second, now),
            bytes: TokenBucket::full(model.bytes_per_second, now),
            previous_end: now,
            random: Random::new(0),
        }
    }

    /// Adds a write of `len` bytes that arrives `now`, and returns when it completes.
    pub(super) fn add(&mut self, len: usize, now: Instant) -> Instant {
        let throttled = self.writes.take(1, now).max(self.bytes.take(len, now));
        let mut start = now + throttled;
        if self.model.is_serial {
            start = start.max(self.previous_end);
        }
        let jitter_us = self.random.below(self.model.jitter.as_micros() as usize + 1);
        self.previous_end = start + self.model.delay + Duration::from_micros(jitter_us as u64);
        self.previous_end
    }
}

/// A rate limit. Its tokens are negative while writes wait for it.
#[derive(Debug)]
struct TokenBucket {
    per_second: f64,
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    fn full(per_second: u64, now: Instant) -> Self {
        let per_second = per_second as f64;
        Self {
            per_second,
            tokens: per_second * BURST.as_secs_f64(),
            refilled_at: now,
        }
    }

    /// Takes `count` tokens, and returns the time until the bucket has earned them.
    fn take(&mut self, count: usize, now: Instant) -> Duration {
        let earned = self.per_second * (now - self.refilled_at).as_secs_f64();
        let capacity = self.per_second * BURST.as_secs_f64();
        self.refilled_at = now;
        self.tokens = (self.tokens + earned).min(capacity) - count as f64;
        Duration::from_secs_f64(self.tokens.min(0.0).abs() / self.per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when the last of `count` simultaneous writes completes on a volume that has long been idle, in ms.
    fn last_end_ms(model: Model, count: usize, len: usize) -> f64 {
        let created = Instant::now();
        let mut schedule = Schedule::new(model, created);
        let now = created + Duration::from_secs(60);
        let end = (0..count).map(|_| schedule.add(len, now)).max().unwrap();
        ((end - now).as_secs_f64() * 1e3).round()
    }

    #[test]
    fn writes_overlap_unless_the_volume_is_serial() {
        assert_eq!(last_end_ms(Model::CLOUD, 8, 4096), 2.0);
        let serial = Model {
            is_serial: true,
            ..Model::CLOUD
        };
        assert_eq!(last_end_ms(serial, 8, 4096), 16.0);
    }

    #[test]
    fn each_limit_applies_after_its_burst() {
        assert_eq!(last_end_ms(Model::CLOUD, 300, 4096), 2.0);
        assert_eq!(last_end_ms(Model::CLOUD, 3_300, 4096), 1_002.0);
        assert_eq!(last_end_ms(Model::CLOUD, 50, 250_000), 2.0);
        assert_eq!(last_end_ms(Model::CLOUD, 550, 250_000), 1_002.0);
    }
}
