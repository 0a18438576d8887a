//! Reads the clocks of the machine, which may be [simulated](crate::environment).

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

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
    static ORIGIN: LazyLock<(Duration, Instant)> = LazyLock::new(|| {
        (Duration::try_from(clock_gettime(ClockId::Monotonic)).expect("the uptime is positive"), Instant::now())
    });
    let (uptime, origin) = environment::current().map_or_else(|| *ORIGIN, |it| (Duration::ZERO, it.booted()));
    uptime + instant.saturating_duration_since(origin)
}
