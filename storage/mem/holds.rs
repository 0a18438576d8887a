//! A slow disk: syncs and overlapping writes wait until a test releases them.

use std::future::poll_fn;
use std::task::{Context, Poll};

use super::{Inner, MemDisk};

impl MemDisk {
    /// Holds all syncs of files until [`release_syncs`](MemDisk::release_syncs) is called.
    pub fn hold_syncs(&self) {
        self.hold_syncs_after(0);
    }

    /// Like [`hold_syncs`](MemDisk::hold_syncs), but lets the next `count` syncs complete.
    pub fn hold_syncs_after(&self, count: usize) {
        self.inner.borrow_mut().syncs_until_hold = Some(count);
    }

    /// Releases the syncs held by [`hold_syncs`](MemDisk::hold_syncs).
    pub fn release_syncs(&self) {
        let inner = &mut *self.inner.borrow_mut();
        inner.syncs_until_hold = None;
        for waker in inner.waiting.drain(..) {
            waker.wake();
        }
    }

    /// Lets the overlapping write at `offset` complete when it is next polled, although syncs are held.
    #[cfg(test)]
    pub(crate) fn release_write(&self, offset: u64) {
        self.inner.borrow_mut().released_writes.insert(offset);
    }

    /// Waits while syncs are [held](MemDisk::hold_syncs).
    pub(super) async fn wait_if_held(&self) {
        poll_fn(|context| self.inner.borrow_mut().poll_hold(context)).await;
    }

    /// Waits while syncs are held, unless the write at `offset` is released.
    pub(super) async fn wait_for_release(&self, offset: u64) {
        poll_fn(|context| {
            let inner = &mut *self.inner.borrow_mut();
            if inner.released_writes.remove(&offset) {
                return Poll::Ready(());
            }
            inner.poll_hold(context)
        })
        .await;
    }
}

impl Inner {
    /// Counts a sync that may complete, or registers its task.
    fn poll_hold(&mut self, context: &Context<'_>) -> Poll<()> {
        match &mut self.syncs_until_hold {
            Some(0) => {
                self.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            Some(left) => *left -= 1,
            None => {}
        }
        Poll::Ready(())
    }
}
