//! Timers on a glommio executor. They are kept in the event loop's ordered map of deadlines, and share a few of
//! glommio's own timers.
//!
//! glommio's timers do not scale to one for each connection, for three reasons: every poll registers a timer again,
//! every iteration of the executor scans all registrations, and after 2³² registrations no timer can be cancelled. An
//! *alarm* avoids all three problems: it is a task that polls one glommio timer once, and is never cancelled. When an
//! alarm goes off, it fires the timers that are due.
//!
//! Invariant: while a timer waits, an alarm is set for its deadline or earlier. An alarm is added only if it is earlier
//! than all others, so timers of the same duration share one.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::future::poll_once;
use glommio::timer::Timer;

use crate::event_loop::timers::Timers;

/// The maximum duration of an alarm. glommio truncates timer ids to 32 bits, so dropping a timer would cancel one that
/// was created 2³² timers earlier. The limit keeps an alarm from becoming that old.
const ALARM_MAX: Duration = Duration::from_secs(3600);

/// The maximum number of pending alarms that are set exactly to their deadlines.
///
/// The total number of alarms must stay below 256. At that number glommio switches to a timer wheel, which first steps
/// through the executor's whole uptime. Each alarm beyond this limit is therefore set at most half as far away as the
/// earliest one. [`ALARM_MAX`] is below 2⁴² ns, so at most 43 further alarms can follow.
const EXACT_ALARMS_MAX: usize = 64;

thread_local! {
    /// The timers that this thread used last. The waiting tasks and the alarms own them.
    static CURRENT: RefCell<Weak<GlommioTimers>> = const { RefCell::new(Weak::new()) };
}

/// Completes after `deadline`. It yields even if the deadline has passed.
pub(crate) async fn wait_until(deadline: Instant) {
    let current = GlommioTimers::get_or_create();
    current.set_alarm(deadline);
    current.timers.wait_until(deadline).await;
}

/// Suspends the task until a glommio timer of its own wakes it at `time`. Nothing else may wake the task.
pub(super) async fn suspend_until(time: Instant) {
    // glommio does not register a timer that expires before its first poll. Retry with a doubled minimum duration
    // until the timer outlasts the delay before that poll.
    let mut duration_min = Duration::from_micros(1);
    let _registered = loop {
        let left = time.saturating_duration_since(Instant::now());
        let mut timer = Timer::new(left.max(duration_min));
        if poll_once(&mut timer).await.is_none() {
            break timer;
        }
        duration_min *= 2;
    };
    suspend_once().await;
}

/// Returns the number of timers that wait on this executor.
#[cfg(test)]
pub(crate) fn waiting_count() -> usize {
    GlommioTimers::get_or_create().timers.len()
}

/// Returns the number of alarms that are set on this executor.
#[cfg(test)]
pub(crate) fn alarm_count() -> usize {
    GlommioTimers::get_or_create().alarms.borrow().len()
}

/// The timers of one executor.
struct GlommioTimers {
    executor_id: usize,
    timers: Timers,
    /// The times of the alarms that are set, latest first.
    alarms: RefCell<Vec<Instant>>,
}

impl GlommioTimers {
    /// Returns the timers of the current executor, and creates them if it has none.
    fn get_or_create() -> Rc<GlommioTimers> {
        let executor_id = glommio::executor().id();
        // An earlier executor on this thread may have leaked tasks, whose alarms never go off.
        if let Some(current) = CURRENT.with_borrow(Weak::upgrade)
            && current.executor_id == executor_id
        {
            return current;
        }
        let current = Rc::new(GlommioTimers {
            executor_id,
            timers: Timers::new(None),
            alarms: RefCell::default(),
        });
        CURRENT.set(Rc::downgrade(&current));
        current
    }

    /// Makes sure that an alarm goes off no later than `deadline`.
    fn set_alarm(self: &Rc<Self>, deadline: Instant) {
        let now = Instant::now();
        let mut time = deadline.clamp(now, now + ALARM_MAX);
        if let Some(&earliest) = self.alarms.borrow().last() {
            if earliest <= time {
                return;
            }
            if self.alarms.borrow().len() >= EXACT_ALARMS_MAX {
                let halfway_to_earliest = now + (earliest - now) / 2;
                time = time.min(halfway_to_earliest);
            }
        }
        self.alarms.borrow_mut().push(time);
        glommio::spawn_local(Rc::clone(self).alarm(time)).detach();
    }

    /// Fires the timers that are due at `time`, and sets an alarm for the next one.
    async fn alarm(self: Rc<Self>, time: Instant) {
        suspend_until(time).await;
        self.alarms.borrow_mut().retain(|&other| other != time);
        self.timers.fire(Instant::now());
        if let Some(earliest) = self.timers.earliest() {
            self.set_alarm(earliest);
        }
    }
}

/// Completes on the second poll, and does not wake the task.
async fn suspend_once() {
    let mut was_suspended = false;
    poll_fn(|_| {
        if was_suspended {
            return Poll::Ready(());
        }
        was_suspended = true;
        Poll::Pending
    })
    .await;
}
