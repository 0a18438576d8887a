//! Timers on a glommio executor: the event loop's ordered map of deadlines, behind a few of glommio's timers.
//!
//! glommio's own timers do not scale to one for each connection. Every poll registers a timer again, every iteration
//! of the executor scans all registrations, and after 2³² of them none can be cancelled. An *alarm* avoids all three:
//! it is a task that polls one glommio timer once, and is never cancelled.
//!
//! Invariant: while a timer waits, an alarm is set for its deadline or earlier. An alarm is added only if it is earlier
//! than all others, so timers of the same duration share one.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::future::poll_once;
use glommio::timer::Timer;

use crate::event_loop::timers::Timers;

/// The longest alarm. It ends long before glommio can give its 32-bit id to another timer.
const ALARM_MAX: Duration = Duration::from_secs(3600);

thread_local! {
    /// The timers that this thread used last. The waiting tasks and the alarms own them.
    static CURRENT: RefCell<Weak<GlommioTimers>> = const { RefCell::new(Weak::new()) };
}

/// Completes after `deadline`. Even if the deadline has passed, the executor first polls for events.
pub(crate) async fn wait_until(deadline: Instant) {
    let current = GlommioTimers::current();
    current.set_alarm(deadline);
    current.timers.wait_until(deadline).await;
}

#[cfg(test)]
pub(crate) fn waiting_count() -> usize {
    GlommioTimers::current().timers.len()
}

#[cfg(test)]
pub(crate) fn alarm_count() -> usize {
    GlommioTimers::current().alarms.borrow().len()
}

/// The timers of one executor.
struct GlommioTimers {
    executor_id: usize,
    timers: Timers,
    /// The times of the alarms that are set, latest first.
    alarms: RefCell<Vec<Instant>>,
}

impl GlommioTimers {
    fn current() -> Rc<GlommioTimers> {
        let executor_id = glommio::executor().id();
        // An earlier executor on this thread may have leaked tasks, whose alarms never go off.
        if let Some(current) = CURRENT.with_borrow(Weak::upgrade)
            && current.executor_id == executor_id
        {
            return current;
        }
        let current = Rc::new(GlommioTimers { executor_id, timers: Timers::new(None), alarms: RefCell::default() });
        CURRENT.set(Rc::downgrade(&current));
        current
    }

    /// Makes sure that an alarm goes off no later than `deadline`.
    fn set_alarm(self: &Rc<Self>, deadline: Instant) {
        let time = deadline.min(Instant::now() + ALARM_MAX);
        if self.alarms.borrow().last().is_some_and(|&earliest| earliest <= time) {
            return;
        }
        self.alarms.borrow_mut().push(time);
        glommio::spawn_local(Rc::clone(self).alarm(time)).detach();
    }

    async fn alarm(self: Rc<Self>, time: Instant) {
        suspend_until(time).await;
        self.alarms.borrow_mut().retain(|&other| other != time);
        self.timers.fire(Instant::now());
        if let Some(earliest) = self.timers.earliest() {
            self.set_alarm(earliest);
        }
    }
}

/// Suspends the task until a glommio timer for `time` wakes it. Nothing else may wake the task.
async fn suspend_until(time: Instant) {
    // A timer that expires before its first poll is not registered, so try again with a longer one.
    let mut duration_min = Duration::from_micros(1);
    let _registered = loop {
        let left = time.saturating_duration_since(Instant::now());
        let mut timer = Timer::new(left.max(duration_min));
        if poll_once(&mut timer).await.is_none() {
            break timer;
        }
        duration_min *= 2;
    };
    let mut was_suspended = false;
    poll_fn(|_| if mem::replace(&mut was_suspended, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}
