//! Spawns tasks on the current executor.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use crate::event_loop::EventLoop;
use crate::glommio_driver;

/// A spawned task. Awaiting it returns the task's output, and dropping it cancels the task.
#[derive(Debug)]
#[must_use = "dropping a task cancels it; call `detach` to let it run"]
pub struct Task<T> {
    handle: Handle<T>,
}

#[derive(Debug)]
enum Handle<T> {
    Glommio(glommio_driver::task::Task<T>),
    EventLoop(async_task::Task<T>),
}

/// Spawns a task on the current executor. The task is polled once before this returns, so the caller must not hold a
/// borrow that the task needs.
///
/// # Panics
/// If this thread is not running an executor.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    let handle = match EventLoop::current() {
        Some(event_loop) => Handle::EventLoop(event_loop.scheduler.spawn(future)),
        None => Handle::Glommio(glommio_driver::task::spawn(future)),
    };
    Task { handle }
}

/// Lets the other tasks run, and the executor check its sockets and timers, before this task continues.
///
/// # Panics
/// If this thread is not running an executor.
pub async fn yield_now() {
    match EventLoop::current() {
        Some(event_loop) => event_loop.scheduler.yield_now().await,
        // glommio polls its rings only when no task is runnable, so a task that merely woke itself would starve I/O.
        None => glommio_driver::timers::wait_until(Instant::now()).await,
    }
}

impl<T> Task<T> {
    /// Lets the task run to its end in the background.
    pub fn detach(self) {
        match self.handle {
            Handle::Glommio(task) => task.detach(),
            Handle::EventLoop(task) => task.detach(),
        }
    }

    /// Cancels the task, and waits until its future has been dropped. Returns its output if it had already completed.
    pub async fn cancel(self) -> Option<T> {
        match self.handle {
            Handle::Glommio(task) => task.cancel().await,
            Handle::EventLoop(task) => task.cancel().await,
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match &mut self.handle {
            Handle::Glommio(task) => Pin::new(task).poll(cx),
            Handle::EventLoop(task) => Pin::new(task).poll(cx),
        }
    }
}

// A task handle can be moved whatever `T` is, because the output is stored in the task's own allocation, not in the
// handle.
impl<T> Unpin for Task<T> {}
