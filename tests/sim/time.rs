//! A node's clocks: a monotonic (steady) clock that drifts, and a wall clock that can also jump.
//!
//! Invariant: the monotonic clock never goes backwards or jumps. It counts from boot, so its values are meaningless on
//! another node or after a reboot.

use crate::schedule::{MILLI, Micros};

/// The wall clock at the start of every run, in milliseconds since 1970. A date in 2023 gives values of realistic size.
const WALL_START_MS: i64 = 1_700_000_000_000;
/// The denominator of a drift in parts per million.
const MILLION: i128 = 1_000_000;

/// The clocks of one node.
#[derive(Clone, Debug)]
pub struct Clock {
    /// How much faster than true time the clocks run, in parts per million. Negative if they are slower.
    drift_ppm: i64,
    /// The true time of the last boot or change of drift.
    base_time: Micros,
    /// The value of the monotonic clock at `base_time`.
    base_uptime: Micros,
    /// The sum of all wall clock jumps.
    wall_offset_ms: i64,
}

impl Clock {
    /// Creates the clocks of a machine whose monotonic clock reads `uptime` at the true time `now`.
    pub fn new(now: Micros, uptime: Micros, drift_ppm: i64) -> Self {
        Self {
            drift_ppm,
            base_time: now,
            base_uptime: uptime,
            wall_offset_ms: 0,
        }
    }

    /// Returns the monotonic clock in microseconds.
    pub fn steady(&self, now: Micros) -> Micros {
        self.base_uptime + scale(now - self.base_time, self.rate_ppm(), MILLION)
    }

    /// Returns the wall clock in milliseconds since 1970.
    pub fn wall_ms(&self, now: Micros) -> i64 {
        let passed_ms = scale(now, self.rate_ppm(), MILLION) / MILLI;
        WALL_START_MS + passed_ms as i64 + self.wall_offset_ms
    }

    /// Converts a delay on this clock to true time. The result is at least one microsecond, so that time advances even
    /// if a timer is set repeatedly.
    pub fn true_time(&self, delay: Micros) -> Micros {
        scale(delay, MILLION, self.rate_ppm()).max(1)
    }

    /// Makes the wall clock jump.
    pub fn jump(&mut self, by_ms: i64) {
        self.wall_offset_ms += by_ms;
    }

    /// Changes the drift, without a jump in the monotonic clock.
    pub fn set_drift(&mut self, now: Micros, ppm: i64) {
        self.base_uptime = self.steady(now);
        self.base_time = now;
        self.drift_ppm = ppm;
    }

    /// Reboots the machine. The monotonic clock restarts at `uptime`, and the wall clock is unaffected.
    pub fn reboot(&mut self, now: Micros, uptime: Micros) {
        self.base_time = now;
        self.base_uptime = uptime;
    }

    /// Returns the microseconds that pass on these clocks in a million true ones.
    fn rate_ppm(&self) -> i128 {
        MILLION + i128::from(self.drift_ppm)
    }
}

/// Returns `value * times / by`, without an overflow in between.
fn scale(value: Micros, times: i128, by: i128) -> Micros {
    Micros::try_from(i128::from(value) * times / by).expect("drift is small and runs are short")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::SECOND;

    #[test]
    fn the_steady_clock_ignores_wall_clock_jumps() {
        const HOUR_MS: i64 = 3_600_000;
        let uptime = 50;
        let drift_ppm = 0;
        let now = 5 * MILLI;
        let mut clock = Clock::new(0, uptime, drift_ppm);
        let wall_before = clock.wall_ms(now);

        clock.jump(-HOUR_MS);

        assert_eq!(clock.steady(now), uptime + now);
        assert_eq!(clock.wall_ms(now), wall_before - HOUR_MS);
    }

    #[test]
    fn a_change_of_drift_does_not_jump() {
        const TEN_PERCENT_PPM: i64 = 100_000;
        let uptime = 0;
        let mut clock = Clock::new(0, uptime, TEN_PERCENT_PPM);
        assert_eq!(clock.steady(SECOND), 1100 * MILLI);

        clock.set_drift(SECOND, -TEN_PERCENT_PPM);

        assert_eq!(clock.steady(SECOND), 1100 * MILLI);
        assert_eq!(clock.steady(2 * SECOND), 2 * SECOND);
        assert_eq!(clock.true_time(90), 100, "the clock is now slow by a tenth");
    }
}
