//! Timers on the current executor. A timer never fires early, and has a resolution of microseconds.

use std::time::{Duration, Instant};

use futures_lite::future;

use crate::event_loop::EventLoop;
use crate::glommio_driver;

/// Longer sleeps are shortened to this, so that their deadline cannot overflow.
const SLEEP_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// Sleeps for `time`, counted from the first poll.
///
/// # Panics
/// If this thread is not running an executor.
pub async fn sleep(time: Duration) {
    sleep_until(crate::now() + time.min(SLEEP_MAX)).await;
}

/// Sleeps until `deadline`.
///
/// # Panics
/// If this thread is not running an executor.
pub async fn sleep_until(deadline: Instant) {
    match EventLoop::current() {
        Some(event_loop) => event_loop.timers.wait_until(deadline).await,
        None => glommio_driver::timers::wait_until(deadline).await,
    }
}

/// Returns the output of `future`, or cancels it and returns `None` if it has not completed after `time`.
///
/// # Panics
/// If this thread is not running an executor.
pub fn timeout<T>(time: Duration, future: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
    future::or(async { Some(future.await) }, async move {
        sleep(time).await;
        None
    })
}
