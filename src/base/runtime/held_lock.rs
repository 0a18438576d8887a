//! Holds a lock, such as the one on a data directory, for as long as a file thread may still write.
//!
//! An executor does not wait for its file threads when it ends, because a call on a stalled disk may never return. So
//! each call holds a reference to the lock of its executor, and the last call to end drops the lock.

use std::cell::RefCell;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// How long [`protect`] waits for the last calls on file threads. Only a stalled disk needs longer.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(1);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Any value that releases a lock when it is dropped.
pub(crate) type HeldLock = Arc<dyn Send + Sync>;

thread_local! {
    static CURRENT: RefCell<Option<HeldLock>> = const { RefCell::new(None) };
}

/// Runs `serve`, and drops `lock` once no executor that it has started, and none of their file threads, can write.
/// That happens before this returns, unless a call on a file thread is stalled.
pub fn protect<T>(lock: impl Send + Sync + 'static, serve: impl FnOnce() -> T) -> T {
    let lock: HeldLock = Arc::new(lock);
    let result = hold(Some(Arc::clone(&lock)), serve);

    let deadline = Instant::now() + RELEASE_WAIT_MAX;
    while Arc::strong_count(&lock) > 1 && Instant::now() < deadline {
        thread::sleep(RELEASE_POLL_INTERVAL);
    }
    result
}

/// Runs `call`. The executors that it starts hold `lock`, and so does each of their calls on a file thread.
pub(crate) fn hold<T>(lock: Option<HeldLock>, call: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(lock);
    let result = call();
    CURRENT.set(outer);
    result
}

/// Returns the lock of this thread, if it has one.
pub(crate) fn current() -> Option<HeldLock> {
    CURRENT.with_borrow(Clone::clone)
}
