//! Reads the clocks of the machine, which may be [simulated](crate::environment).

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ids::Millis;
use rustix::time::{ClockId, clock_gettime};

use crate::environment;

/// Reads the monotonic clock. Use it instead of [`Instant::now`].
#[inline]
pub fn now() -> Instant {
    environment::current().map_or_else(Instant::now, |environment| environment.now())
}

/// Returns the time that has passed since `earlier`. Use it instead of [`Instant::elapsed`].
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Reads the wall clock. Use it instead of [`SystemTime::now`].
#[inline]
pub fn wall_clock() -> SystemTime {
    environment::current().map_or_else(SystemTime::now, |environment| environment.wall())
}

/// Returns the time from the machine's boot to `instant`, without a second reading of the clock.
#[inline]
pub fn uptime_at(instant: Instant) -> Duration {
    /// An instant whose distance from the boot is known.
    #[derive(Clone, Copy)]
    struct Origin {
        uptime: Duration,
        instant: Instant,
    }

    static REAL_ORIGIN: LazyLock<Origin> = LazyLock::new(|| Origin {
        uptime: Duration::try_from(clock_gettime(ClockId::Monotonic)).expect("the uptime is positive"),
        instant: Instant::now(),
    });

    let origin = match environment::current() {
        Some(environment) => Origin {
            uptime: Duration::ZERO,
            instant: environment.booted(),
        },
        None => *REAL_ORIGIN,
    };
    origin.uptime + instant.saturating_duration_since(origin.instant)
}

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
        let instant = now();
        Now {
            wall: wall(),
            monotonic: since_boot(instant),
            instant,
        }
    }
}

/// Returns milliseconds since 1970, or 0 if the host's clock is set to an earlier date.
fn wall() -> Millis {
    let since = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::new(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Returns milliseconds since boot. This clock cannot be set, so correcting the date expires nothing.
pub fn monotonic() -> Millis {
    since_boot(now())
}

/// Converts an instant to milliseconds since boot, which saves a second reading of the same clock.
fn since_boot(instant: Instant) -> Millis {
    Millis::new(uptime_at(instant).as_millis() as i64)
}
