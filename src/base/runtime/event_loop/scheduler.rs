//! The event loop's tasks: their run queue, and wake-ups from other threads.
//!
//! Tasks run in the order in which they were woken. A task that is woken on the loop's thread goes straight to the run
//! queue. Other threads put it in the inbox.
//!
//! Invariant: no wake-up is lost. The loop checks the inbox and marks itself as sleeping under the inbox's lock. A
//! thread that adds to the inbox therefore either is seen by that check, or sees the mark and writes to the eventfd.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Wake, Waker};

use async_task::{Runnable, Task};
use futures_lite::future;
use slab::Slab;

use super::EventLoop;

/// The tasks of one event loop.
pub(crate) struct Scheduler {
    runnable: RefCell<VecDeque<Runnable>>,
    /// Tasks that continue after the next poll for events.
    yielded: RefCell<Vec<Waker>>,
    /// A waker for each task whose future has not been dropped.
    alive: RefCell<Slab<Waker>>,
    remote: Arc<Remote>,
}

/// The part of the scheduler that other threads use. As a waker, it wakes the main future.
struct Remote {
    inbox: Mutex<Inbox>,
    /// Whether the loop has to look into the inbox. It changes only under the lock. A loop that polls reads only this,
    /// so that no sender has to wait for the lock.
    needs_look: AtomicBool,
    eventfd: Option<OwnedFd>,
}

/// The wake-ups that the loop has not collected yet.
struct Inbox {
    tasks: Vec<Runnable>,
    is_main_woken: bool,
    is_sleeping: bool,
}

/// Removes a task from [`Scheduler::alive`] when its future is dropped.
struct AliveGuard {
    scheduler: Rc<Scheduler>,
    key: usize,
}

impl Scheduler {
    /// Creates a scheduler. Other threads write to `eventfd` to end the loop's sleep; a loop that never sleeps needs
    /// none.
    pub(crate) fn new(eventfd: Option<OwnedFd>) -> Scheduler {
        let inbox = Mutex::new(Inbox {
            tasks: Vec::new(),
            is_main_woken: true,
            is_sleeping: false,
        });
        let remote = Arc::new(Remote {
            inbox,
            needs_look: AtomicBool::new(true),
            eventfd,
        });
        Scheduler {
            runnable: RefCell::default(),
            yielded: RefCell::default(),
            alive: RefCell::default(),
            remote,
        }
    }

    /// Creates a task and polls it once.
    pub(crate) fn spawn<T: 'static>(self: &Rc<Self>, future: impl Future<Output = T> + 'static) -> Task<T> {
        let guard = AliveGuard {
            scheduler: Rc::clone(self),
            key: self.alive.borrow().vacant_key(),
        };
        // The guard must be dropped together with `future`, so it lives in a second future that never completes. An
        // `async` block around both would store `future` twice, which doubles the size of a task.
        let holds_guard = poll_fn(move |_| {
            let _ = &guard;
            Poll::Pending
        });
        let remote = Arc::clone(&self.remote);

        let schedule = move |runnable| remote.schedule(runnable);
        let (runnable, task) = async_task::spawn_local(future::or(future, holds_guard), schedule);
        self.alive.borrow_mut().insert(runnable.waker());
        runnable.run();
        task
    }

    /// Completes after the next poll for events, and after the tasks that the poll woke.
    pub(crate) async fn yield_now(&self) {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if has_yielded {
                return Poll::Ready(());
            }
            has_yielded = true;
            self.yielded.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Returns the waker of the main future, which is not a task because it may borrow from its caller.
    pub(crate) fn main_waker(&self) -> Waker {
        Arc::clone(&self.remote).into()
    }

    /// Returns whether the main future was woken since the last call.
    pub(crate) fn take_main_wake_up(&self) -> bool {
        self.remote.needs_look.load(Relaxed) && mem::take(&mut self.remote.inbox().is_main_woken)
    }

    /// Runs tasks until none is runnable, or `count_max` have run. Returns how many have run.
    pub(crate) fn run_tasks(&self, count_max: usize) -> usize {
        for count in 0..count_max {
            let Some(task) = self.runnable.borrow_mut().pop_front() else {
                return count;
            };
            task.run();
        }
        count_max
    }

    /// Returns whether there is nothing to run. If so, the next wake-up from another thread writes to the eventfd.
    pub(crate) fn prepare_to_sleep(&self) -> bool {
        let mut inbox = self.remote.inbox();
        inbox.is_sleeping = !self.has_work_with(&inbox);
        self.remote.needs_look.store(true, Relaxed);
        inbox.is_sleeping
    }

    /// Returns whether there is something to run.
    pub(crate) fn has_work(&self) -> bool {
        self.has_work_with(&self.remote.inbox())
    }

    fn has_work_with(&self, inbox: &Inbox) -> bool {
        let has_local_work = !self.runnable.borrow().is_empty() || !self.yielded.borrow().is_empty();
        has_local_work || !inbox.tasks.is_empty() || inbox.is_main_woken
    }

    /// Queues the tasks that other threads have woken, and then those that have yielded.
    pub(crate) fn collect_tasks(&self) {
        if self.remote.needs_look.load(Relaxed) {
            let mut inbox = self.remote.inbox();
            inbox.is_sleeping = false;
            self.runnable.borrow_mut().extend(inbox.tasks.drain(..));
            self.remote.needs_look.store(inbox.is_main_woken, Relaxed);
        }
        for waker in self.yielded.borrow_mut().drain(..) {
            waker.wake();
        }
    }

    /// Drops the future of every task. This must happen on the loop's thread, because the futures are not `Send`.
    pub(crate) fn drop_tasks(&self) {
        // Further rounds are needed if a destructor spawns a task, or another thread is in the middle of a wake-up.
        while !self.alive.borrow().is_empty() {
            for (_, waker) in self.alive.borrow().iter() {
                waker.wake_by_ref();
            }
            self.collect_tasks();
            // Dropping a `Runnable` drops its future.
            drop(self.runnable.take());
        }
    }
}

impl Remote {
    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn schedule(self: &Arc<Self>, task: Runnable) {
        match self.loop_of_this_thread() {
            Some(event_loop) => event_loop.scheduler.runnable.borrow_mut().push_back(task),
            None => self.deliver(|inbox| inbox.tasks.push(task)),
        }
    }

    /// Returns this scheduler's event loop if it is running on the calling thread.
    fn loop_of_this_thread(self: &Arc<Self>) -> Option<Rc<EventLoop>> {
        EventLoop::current().filter(|current| Arc::ptr_eq(&current.scheduler.remote, self))
    }

    /// Adds work to the inbox, and ends the loop's sleep.
    fn deliver(&self, add: impl FnOnce(&mut Inbox)) {
        let mut inbox = self.inbox();
        add(&mut inbox);
        self.needs_look.store(true, Relaxed);
        let was_sleeping = mem::take(&mut inbox.is_sleeping);
        drop(inbox);
        if was_sleeping && let Some(eventfd) = &self.eventfd {
            rustix::io::write(eventfd, &1_u64.to_ne_bytes()).expect("the counter cannot reach 2^64");
        }
    }
}

impl Wake for Remote {
    fn wake(self: Arc<Self>) {
        match self.loop_of_this_thread() {
            Some(_) => {
                let mut inbox = self.inbox();
                inbox.is_main_woken = true;
                self.needs_look.store(true, Relaxed);
            }
            None => self.deliver(|inbox| inbox.is_main_woken = true),
        }
    }
}

impl Drop for AliveGuard {
    fn drop(&mut self) {
        self.scheduler.alive.borrow_mut().remove(self.key);
    }
}
