//! A handle of a glommio task, whose wakers other threads may hold.
//!
//! When another thread drops a task's last waker, glommio-ng 0.12.0 first counts the reference down, and then reads the
//! task. If the task's handle is dropped in between, the task is freed before that read.
//!
//! Invariant: a waker of the task exists for as long as its handle.
//!
//! That version also never frees a task that is cancelled while it waits, although it drops the future. Do not cancel a
//! task for each request.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_lite::future;

/// A spawned task. Awaiting it returns the task's output, and dropping it cancels the task.
#[derive(Debug)]
pub(crate) struct Task<T> {
    handle: glommio::Task<T>,
    /// Declared last, so that it is dropped after `handle`.
    _waker: Waker,
}

/// Spawns a task on the current executor, and polls it once.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    let slot = Rc::new(Cell::new(None));
    let mut first_poll = Some(Rc::clone(&slot));
    let saves_waker = poll_fn(move |cx| {
        if let Some(slot) = first_poll.take() {
            slot.set(Some(cx.waker().clone()));
        }
        Poll::Pending
    });

    let handle = glommio::spawn_local(future::or(saves_waker, future));
    let waker = slot.take().expect("glommio polls a task when it is spawned");
    Task { handle, _waker: waker }
}

impl<T> Task<T> {
    /// Lets the task run to its end in the background.
    pub(crate) fn detach(self) {
        drop(self.handle.detach());
    }

    /// Cancels the task, and waits until its future has been dropped. Returns its output if it had already completed.
    pub(crate) async fn cancel(self) -> Option<T> {
        self.handle.cancel().await
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.handle).poll(cx)
    }
}
