//! A deterministic executor for a node's futures. It lets code that awaits the disk run in the simulator.
//!
//! `spawn` adds a future. After the world delivers an event, `run` polls the woken futures until none is woken.
//!
//! Invariant: the order of polls depends only on the order of spawns and wakes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A set of futures that have the same output type.
pub struct Tasks<T> {
    tasks: Vec<Task<T>>,
}

struct Task<T> {
    future: Pin<Box<dyn Future<Output = T>>>,
    woken: Arc<Flag>,
    waker: Waker,
}

impl<T> Task<T> {
    fn poll_if_woken(&mut self) -> Poll<T> {
        let was_woken = self.woken.is_set.swap(false, Ordering::Relaxed);
        if !was_woken {
            return Poll::Pending;
        }
        self.future.as_mut().poll(&mut Context::from_waker(&self.waker))
    }
}

/// Records that a task was woken.
struct Flag {
    is_set: AtomicBool,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::Relaxed);
    }
}

impl<T> Default for Tasks<T> {
    fn default() -> Self {
        Self { tasks: Vec::new() }
    }
}

impl<T> Tasks<T> {
    /// Adds a future. It is first polled by the next [`run`](Tasks::run).
    pub fn spawn(&mut self, future: impl Future<Output = T> + 'static) {
        let woken = Arc::new(Flag {
            is_set: AtomicBool::new(true),
        });
        let waker = Waker::from(Arc::clone(&woken));
        self.tasks.push(Task {
            future: Box::pin(future),
            woken,
            waker,
        });
    }

    /// Polls until no future can make progress, and returns the outputs of those that completed.
    pub fn run(&mut self) -> Vec<T> {
        let mut results = Vec::new();
        while self.is_woken() {
            self.poll_woken(&mut results);
        }
        results
    }

    /// Polls each woken future once, and moves the outputs of those that complete to `results`.
    fn poll_woken(&mut self, results: &mut Vec<T>) {
        let mut index = 0;
        while index < self.tasks.len() {
            match self.tasks[index].poll_if_woken() {
                Poll::Ready(result) => {
                    results.push(result);
                    self.tasks.remove(index);
                }
                Poll::Pending => index += 1,
            }
        }
    }

    /// Returns whether any future has been woken.
    pub fn is_woken(&self) -> bool {
        self.tasks.iter().any(|task| task.woken.is_set.load(Ordering::Relaxed))
    }

    /// Returns the number of pending futures.
    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns whether all futures have completed.
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }
}
