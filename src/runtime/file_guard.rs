//! Keeps a value, such as the lock on a directory, alive for as long as a file thread may still write.
//!
//! An executor does not wait for its file threads when it ends, because a call on a stalled disk may never return. So
//! each call holds a reference to the guard of its executor, and the last call to end drops the guard.

use std::cell::RefCell;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// How long [`protect`] waits for the last calls on file threads. Only a stalled disk needs longer.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(1);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Any value that does its work when it is dropped.
pub(crate) type FileGuard = Arc<dyn Send + Sync>;

thread_local! {
    static CURRENT: RefCell<Option<FileGuard>> = const { RefCell::new(None) };
}

/// Runs `serve`, and drops `guard` once no executor that it has started, and none of their file threads, can write.
/// That happens before this returns, unless a call on a file thread is stalled.
pub fn protect<T>(guard: impl Send + Sync + 'static, serve: impl FnOnce() -> T) -> T {
    let guard: FileGuard = Arc::new(guard);
    let result = hold(Some(Arc::clone(&guard)), serve);

    let deadline = Instant::now() + RELEASE_WAIT_MAX;
    while Arc::strong_count(&guard) > 1 && Instant::now() < deadline {
        thread::sleep(RELEASE_POLL_INTERVAL);
    }
    result
}

/// Runs `call`. The executors that it starts hold `guard`, and so does each of their calls on a file thread.
pub(crate) fn hold<T>(guard: Option<FileGuard>, call: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(guard);
    let result = call();
    CURRENT.set(outer);
    result
}

/// Returns the guard of this thread, if it has one.
pub(crate) fn current() -> Option<FileGuard> {
    CURRENT.with_borrow(Clone::clone)
}
