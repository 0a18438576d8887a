//! The wall clock and the monotonic clock in milliseconds, as the pure crates take them.

use std::time::{Instant, UNIX_EPOCH};

use ids::Millis;

/// The wall clock and the monotonic clock, read together.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Wall clock in ms since 1970. Used only for ctime and mtime.
    pub wall: Millis,
    /// Monotonic clock in ms. Used for all timeouts.
    pub monotonic: Millis,
    /// The same time at full precision, for measuring latencies.
    pub instant: Instant,
}

impl Now {
    /// Reads the clocks.
    pub fn read() -> Now {
        let instant = runtime::now();
        Now { wall: wall(), monotonic: since_boot(instant), instant }
    }
}

/// Returns milliseconds since 1970, or 0 if the host's clock is set to an earlier date.
fn wall() -> Millis {
    let since = runtime::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::new(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Returns milliseconds since boot. This clock cannot be set, so correcting the date expires nothing.
pub fn monotonic() -> Millis {
    since_boot(runtime::now())
}

/// Converts an instant to milliseconds since boot, which saves a second reading of the same clock.
fn since_boot(instant: Instant) -> Millis {
    Millis::new(runtime::uptime_at(instant).as_millis() as i64)
}

// Names from earlier releases.
#[doc(hidden)]
pub use runtime::yield_now as yield_to_others;
