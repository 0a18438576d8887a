//! A mutex between tasks of one executor: whoever waits for it lets the others go on.
//!
//! Invariant  of all guards of a mutex one lives at a time; it is given back by dropping it, wherever its holder ends.
//! Absent     fairness: whoever locks in a loop waits for something else in between. Libraries have a mutex that is fair, by
//!            looking at the clock, and the simulator has to replay.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// The mutex.
#[derive(Default)]
pub struct Mutex {
    is_locked: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

/// Holding it.
#[must_use]
pub struct MutexGuard<'m>(&'m Mutex);

impl Mutex {
    /// Waits until nobody holds it.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn lock(&self) -> MutexGuard<'_> {
        poll_fn(|context| {
            if !self.is_locked.replace(true) {
                return Poll::Ready(MutexGuard(self));
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for MutexGuard<'_> {
    fn drop(&mut self) {
        self.0.is_locked.set(false);
        let waiting = std::mem::take(&mut *self.0.waiting.borrow_mut());
        waiting.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future;

    #[test]
    fn one_holds_it_until_its_guard_is_dropped() {
        let mutex = Mutex::default();
        let guard = future::block_on(mutex.lock());
        assert!(future::block_on(future::poll_once(mutex.lock())).is_none());
        drop(guard);
        assert!(future::block_on(future::poll_once(mutex.lock())).is_some());
    }
}
