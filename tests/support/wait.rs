//! Waits for a condition, so that no result depends on the length of a sleep.

use std::thread;
use std::time::{Duration, Instant};

/// How long a condition may take to become true. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until `condition` is true.
///
/// # Panics
/// If that takes a minute.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    value(what, || condition().then_some(()));
}

/// Waits until `probe` returns a value.
///
/// # Panics
/// If that takes a minute.
#[track_caller]
pub fn value<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out while waiting: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}
