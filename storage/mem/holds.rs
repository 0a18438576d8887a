//! A slow disk: syncs and overlapping writes wait until a test releases them.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::{FileId, Inner, MemDisk, Op};

/// An overlapping write in flight.
#[derive(Clone)]
pub(super) struct OverlappingWrite {
    file: FileId,
    offset: u64,
    data: Rc<[u8]>,
    /// Whether it may complete although syncs are held.
    is_released: bool,
}

impl MemDisk {
    /// Holds all syncs of files until [`release_syncs`](MemDisk::release_syncs) is called.
    pub fn hold_syncs(&self) {
        self.hold_syncs_after(0);
    }

    /// Like [`hold_syncs`](MemDisk::hold_syncs), but lets the next `count` syncs complete.
    pub(crate) fn hold_syncs_after(&self, count: usize) {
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

    /// Lets the oldest overlapping write at `offset` complete when it is next polled, although syncs are held.
    #[cfg(test)]
    pub(crate) fn release_write(&self, offset: u64) {
        let inner = &mut *self.inner.borrow_mut();
        let write = inner.overlapping.iter_mut().find(|write| write.offset == offset);
        write.expect("it is in flight").is_released = true;
    }

    /// Like [`release_write`](MemDisk::release_write), for the overlapping write that has started last.
    #[cfg(test)]
    pub(crate) fn release_newest_write(&self) {
        let inner = &mut *self.inner.borrow_mut();
        inner.overlapping.last_mut().expect("one is in flight").is_released = true;
    }

    /// Waits while syncs are [held](MemDisk::hold_syncs).
    pub(super) async fn wait_if_held(&self) {
        poll_fn(|context| self.inner.borrow_mut().poll_hold(context)).await;
    }

    /// Waits while syncs are held, unless this overlapping write is released.
    pub(super) async fn wait_for_release(&self, file: FileId, offset: u64, data: Rc<[u8]>) {
        self.inner.borrow_mut().overlapping.push(OverlappingWrite {
            file,
            offset,
            data: Rc::clone(&data),
            is_released: false,
        });
        poll_fn(|context| {
            let inner = &mut *self.inner.borrow_mut();
            let is_this = |write: &OverlappingWrite| Rc::ptr_eq(&write.data, &data);
            let position = inner.overlapping.iter().position(is_this).expect("it is in flight");
            if !inner.overlapping[position].is_released && inner.poll_hold(context).is_pending() {
                return Poll::Pending;
            }
            inner.overlapping.remove(position);
            Poll::Ready(())
        })
        .await;
    }

    /// Repeats the overlapping writes in flight that share some of `blocks`, whose write has just ended. They can reach
    /// the disk after it.
    pub(super) fn repeat_writes_in_flight(&self, file: FileId, blocks: Range<u64>) {
        let inner = &mut *self.inner.borrow_mut();
        for write in inner.overlapping.clone() {
            let OverlappingWrite { offset, data, .. } = write;
            let shares_block = offset < blocks.end && blocks.start < offset + data.len() as u64;
            if write.file == file && shares_block {
                inner.files[file][offset as usize..][..data.len()].copy_from_slice(&data);
                inner.record(Op::Write { file, offset, data });
            }
        }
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
