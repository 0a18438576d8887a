//! The policy under which long-running tasks retry.

use std::time::Duration;

/// The default backoff. Most elections end within the first pauses.
const BACKOFF_INITIAL: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The shortest pause, so that no policy retries in a busy loop.
const BACKOFF_MIN: Duration = Duration::from_millis(1);

/// How long-running tasks, such as watchers, caches and elections, handle an outage or another transient error.
///
/// By default they never give up. The policy does not slow down reconnecting, because a session must be resumed before
/// it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct RetryPolicy {
    initial: Duration,
    max: Duration,
    limit: Option<Duration>,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            initial: BACKOFF_INITIAL,
            max: BACKOFF_MAX,
            limit: None,
        }
    }
}

impl RetryPolicy {
    /// Sets the pause after a failure. It starts at `initial`, and doubles with each further failure up to `max`. Each
    /// pause is shortened at random by up to half. The defaults are 100 ms and 5 s.
    pub fn backoff(self, initial: Duration, max: Duration) -> RetryPolicy {
        RetryPolicy {
            initial: initial.max(BACKOFF_MIN),
            max: max.max(BACKOFF_MIN),
            ..self
        }
    }

    /// Makes a task fail once an outage, or a series of failures, has lasted for `limit`. The default is `None`.
    pub fn give_up_after(self, limit: impl Into<Option<Duration>>) -> RetryPolicy {
        RetryPolicy {
            limit: limit.into(),
            ..self
        }
    }

    /// Returns how long a task retries, or `None` if it never gives up.
    pub(crate) fn limit(&self) -> Option<Duration> {
        self.limit
    }

    /// Returns the longest pause after `retry_count` earlier retries.
    pub(crate) fn pause(&self, retry_count: u32) -> Duration {
        let factor = 2u32.saturating_pow(retry_count);
        self.initial.saturating_mul(factor).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_within_its_bounds() {
        let pauses = [0, 1, 5, 6, u32::MAX].map(|count| RetryPolicy::default().pause(count).as_millis());
        assert_eq!(pauses, [100, 200, 3_200, 5_000, 5_000]);

        let shortest = RetryPolicy::default().backoff(Duration::ZERO, Duration::ZERO);
        assert_eq!(shortest.pause(3), BACKOFF_MIN);

        let longest = RetryPolicy::default().backoff(Duration::MAX, Duration::MAX);
        assert_eq!(longest.pause(3), Duration::MAX);
    }
}
