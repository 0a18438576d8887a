//! The slots of the readers that have been woken, in the order of their wake-ups.
//!
//! The queue is as long as the number of readers at most, apart from late wake-ups for closed connections: a reader
//! waits for one thing at a time, which wakes it once. Only one thread uses the lock, but a waker must be `Sync`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Wake, Waker};

/// Collects wake-ups for the task that runs the readers.
#[derive(Default)]
pub(crate) struct ReadyQueue {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    slots: VecDeque<u32>,
    /// The task that waits for the first slot.
    task: Option<Waker>,
}

/// The waker of one reader.
struct SlotWaker {
    queue: Arc<ReadyQueue>,
    slot: u32,
}

impl ReadyQueue {
    /// Returns a waker that adds `slot` to the queue.
    pub(crate) fn waker(self: &Arc<Self>, slot: u32) -> Waker {
        let queue = Arc::clone(self);
        Arc::new(SlotWaker { queue, slot }).into()
    }

    /// Adds `slot` to the queue.
    pub(crate) fn push(&self, slot: u32) {
        let mut state = self.state();
        state.slots.push_back(slot);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Waits for a slot, and moves all slots to `taken`, which must be empty. The tasks that are runnable always run
    /// first, so that busy readers cannot starve them.
    pub(crate) async fn take_all(&self, taken: &mut VecDeque<u32>) {
        let mut has_waited = false;
        poll_fn(|cx| {
            let mut state = self.state();
            if state.slots.is_empty() {
                state.task = Some(cx.waker().clone());
            } else if has_waited {
                mem::swap(&mut state.slots, taken);
                return Poll::Ready(());
            } else {
                cx.waker().wake_by_ref();
            }
            has_waited = true;
            Poll::Pending
        })
        .await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push(self.slot);
    }
}
