//! The event loop's timers: an ordered map of deadlines, which share one timerfd.
//!
//! Invariant: while the loop sleeps, the timerfd expires no later than the earliest deadline. The timerfd may expire
//! earlier, because it is not changed when a timer is cancelled. Most timers are cancelled, so most sleeps need no
//! system call to set the timerfd. The exception is a cancelled timer that is about to end a long sleep.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::os::fd::OwnedFd;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};

/// The timerfd is set again if it would expire within this time, and at least this much too early. That costs less than
/// the wake-up. In the other cases, a new timer is likely to need the timerfd soon.
const SOON: Duration = Duration::from_millis(10);

/// Identifies a timer. Keys sort by deadline, and then in the order in which the timers were started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    deadline: Instant,
    serial: u64,
}

/// The waiting timers of one executor.
pub(crate) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    serial: Cell<u64>,
    timerfd: Option<OwnedFd>,
    /// The deadline that the timerfd is set to. `None` if it must be set before the next sleep.
    armed: Cell<Option<Instant>>,
}

/// Removes a timer when its future is dropped.
struct CancelOnDrop<'t> {
    timers: &'t Timers,
    key: Key,
}

impl Timers {
    /// Creates the timers. `timerfd` ends the loop's sleep; a simulated loop and glommio need none.
    pub(crate) fn new(timerfd: Option<OwnedFd>) -> Timers {
        Timers {
            waiting: RefCell::default(),
            serial: Cell::new(0),
            timerfd,
            armed: Cell::new(None),
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn earliest(&self) -> Option<Instant> {
        let waiting = self.waiting.borrow();
        let (key, _) = waiting.first_key_value()?;
        Some(key.deadline)
    }

    /// Completes after `deadline`. It yields even if the deadline has passed, so that a loop of short sleeps cannot
    /// starve other tasks.
    pub(crate) async fn wait_until(&self, deadline: Instant) {
        let serial = self.serial.get();
        self.serial.set(serial + 1);
        let key = Key { deadline, serial };
        let _cancel = CancelOnDrop { timers: self, key };

        // The timer has fired once its entry is gone.
        self.waiting.borrow_mut().insert(key, Waker::noop().clone());
        poll_fn(|cx| match self.waiting.borrow_mut().get_mut(&key) {
            Some(waker) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }

    /// Wakes the timers whose deadline is at or before `now`, earliest first.
    pub(crate) fn fire(&self, now: Instant) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some(timer) = waiting.first_entry()
            && timer.key().deadline <= now
        {
            timer.remove().wake();
        }
        if self.armed.get().is_some_and(|armed| armed <= now) {
            self.armed.set(None);
        }
    }

    /// Makes the timerfd expire no later than the earliest deadline.
    pub(crate) fn arm(&self) {
        let (Some(earliest), Some(timerfd)) = (self.earliest(), &self.timerfd) else {
            return;
        };
        let would_wake_in_vain = |armed| armed + SOON <= earliest && armed < Instant::now() + SOON;
        if let Some(armed) = self.armed.get()
            && armed <= earliest
            && !would_wake_in_vain(armed)
        {
            return;
        }

        // A value of zero would disarm the timerfd.
        let left = earliest
            .saturating_duration_since(Instant::now())
            .max(Duration::from_nanos(1));
        let it_value = Timespec::try_from(left).expect("the difference of two instants fits");
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value,
        };
        timerfd_settime(timerfd, TimerfdTimerFlags::empty(), &once).expect("the arguments are valid");
        self.armed.set(Some(earliest));
    }

    /// Makes the next [`arm`](Timers::arm) set the timerfd, also to a later deadline.
    pub(crate) fn set_again(&self) {
        self.armed.set(None);
    }

    /// Returns the number of timers that have neither fired nor been cancelled.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.borrow().len()
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.timers.waiting.borrow_mut().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};
    use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns whether the timerfd is set again after the first of two timers has been cancelled.
    fn is_set_again(cancelled: Duration, remaining: Duration) -> bool {
        let timerfd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC).unwrap();
        let timers = Timers::new(Some(timerfd));
        let now = Instant::now();
        let mut second = pin!(timers.wait_until(now + remaining));
        assert!(block_on(poll_once(&mut second)).is_none());
        {
            let mut first = pin!(timers.wait_until(now + cancelled));
            assert!(block_on(poll_once(&mut first)).is_none());
            timers.arm();
        }
        timers.arm();
        timers.armed.get() == Some(now + remaining)
    }

    #[test]
    fn the_timerfd_is_set_again_only_if_it_would_soon_end_a_long_sleep() {
        assert!(is_set_again(SOON / 2, HOUR));
        assert!(!is_set_again(SOON / 2, SOON));
        assert!(!is_set_again(HOUR, 2 * HOUR));
    }
}
