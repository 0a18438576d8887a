//! The built-in event loop without its poll for events. A simulator decides when it runs, and wakes its tasks.

use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;
use std::time::Instant;

use super::{CurrentGuard, EventLoop, TASKS_PER_POLL_MAX};

/// The main future of an executor.
pub type MainFuture = Pin<Box<dyn Future<Output = ()>>>;

/// An executor that runs one iteration at a time. Dropping it drops its tasks.
pub struct SimulatedExecutor {
    event_loop: Rc<EventLoop>,
    /// `None` once it has completed.
    main: Option<MainFuture>,
}

impl SimulatedExecutor {
    /// Creates an executor that runs `main`, and the tasks that it spawns, until `main` completes.
    pub fn new(main: MainFuture) -> SimulatedExecutor {
        SimulatedExecutor {
            event_loop: EventLoop::without_poller(),
            main: Some(main),
        }
    }

    /// Returns whether the main future has completed.
    pub fn has_ended(&self) -> bool {
        self.main.is_none()
    }

    /// Returns whether a task has been woken, or has yielded.
    pub fn is_woken(&self) -> bool {
        self.event_loop.scheduler.has_work()
    }

    /// Returns the deadline of the earliest timer.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.event_loop.timers.earliest()
    }

    /// Fires the timers that are due, and runs the tasks that a real loop would run before it polls again.
    pub fn step(&mut self) {
        let Some(main) = &mut self.main else { return };
        let _current = CurrentGuard::enter(&self.event_loop);
        let scheduler = &self.event_loop.scheduler;
        self.event_loop.timers.fire(crate::now());
        scheduler.collect_tasks();

        if scheduler.take_main_wake_up() {
            let waker = scheduler.main_waker();
            if main.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                self.main = None;
                return;
            }
        }
        scheduler.run_tasks(TASKS_PER_POLL_MAX);
        self.event_loop.fire_optional_timers(crate::now());
    }
}

impl Drop for SimulatedExecutor {
    fn drop(&mut self) {
        let _current = CurrentGuard::enter(&self.event_loop);
        self.main = None;
        self.event_loop.scheduler.drop_tasks();
    }
}
