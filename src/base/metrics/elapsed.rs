//! A duration in the units in which metrics record it.

use std::time::Duration;

/// A duration in whole microseconds. It is converted once, and then recorded in several metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Elapsed {
    us: u64,
    ms: u64,
}

impl Elapsed {
    /// Returns the whole microseconds.
    #[inline]
    pub fn us(self) -> u64 {
        self.us
    }

    /// Returns the whole milliseconds.
    #[inline]
    pub fn ms(self) -> u64 {
        self.ms
    }

    /// Returns the whole microseconds as a duration.
    pub fn as_duration(self) -> Duration {
        Duration::from_micros(self.us)
    }
}

impl From<Duration> for Elapsed {
    #[inline]
    fn from(duration: Duration) -> Elapsed {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Elapsed { us, ms: us / 1000 }
    }
}
