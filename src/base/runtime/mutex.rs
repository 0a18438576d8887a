//! An async mutex for the tasks of one executor. Other tasks keep running while one waits for it.
//!
//! At most one guard exists at a time, and dropping it unlocks the mutex.
//!
//! The mutex is not fair, so a task that locks in a loop must await something else in between. The fair mutexes in
//! libraries read the clock, which would break the simulator's replay.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// An async mutex that guards no data of its own.
#[derive(Default)]
pub struct Mutex {
    is_locked: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

/// Holds the lock until dropped.
#[must_use]
pub struct MutexGuard<'m> {
    mutex: &'m Mutex,
}

impl Mutex {
    /// Waits until the mutex is free, and locks it.
    ///
    /// # Cancel safety
    /// If cancelled, the mutex is not locked.
    pub async fn lock(&self) -> MutexGuard<'_> {
        poll_fn(|context| {
            if !self.is_locked.get() {
                self.is_locked.set(true);
                return Poll::Ready(MutexGuard { mutex: self });
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Returns whether a task has tried to lock the mutex while its present guard existed.
    pub fn is_contended(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }
}

impl Drop for MutexGuard<'_> {
    fn drop(&mut self) {
        self.mutex.is_locked.set(false);
        for waker in self.mutex.waiting.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future;

    #[test]
    fn the_lock_is_held_until_the_guard_is_dropped() {
        let mutex = Mutex::default();
        let guard = future::block_on(mutex.lock());
        assert!(future::block_on(future::poll_once(mutex.lock())).is_none());
        drop(guard);
        assert!(future::block_on(future::poll_once(mutex.lock())).is_some());
    }
}
