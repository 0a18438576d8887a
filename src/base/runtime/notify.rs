//! Lets tasks of one executor wake a single waiting task.
//!
//! Invariant: a notification that arrives before the wait is not lost. Several such notifications are merged into one,
//! so the woken task must check the state it is waiting for.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A wake-up flag with many notifiers and one waiter. Shared through `Rc`.
#[derive(Default)]
pub struct Notify {
    is_notified: Cell<bool>,
    waiting: RefCell<Option<Waker>>,
}

impl Notify {
    /// Wakes the waiting task, or makes the next wait return immediately.
    pub fn notify(&self) {
        self.is_notified.set(true);
        let waiting = self.waiting.borrow_mut().take();
        if let Some(waker) = waiting {
            waker.wake();
        }
    }

    /// Returns whether a notification is pending, and clears it.
    pub fn take(&self) -> bool {
        self.is_notified.replace(false)
    }

    /// Waits for a notification.
    ///
    /// # Cancel safety
    /// If cancelled, the notification stays pending for the next wait.
    pub async fn wait(&self) {
        poll_fn(|cx| {
            if self.take() {
                return Poll::Ready(());
            }
            *self.waiting.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future;

    #[test]
    fn early_notifications_are_kept_and_merged() {
        let notify = Notify::default();
        notify.notify();
        notify.notify();
        future::block_on(notify.wait());
        let pending = future::block_on(future::poll_once(notify.wait()));
        assert!(pending.is_none(), "two notifications before a wait are merged");
    }
}
