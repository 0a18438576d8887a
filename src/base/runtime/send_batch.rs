//! Sends on many sockets with one system call, if the executor's driver uses io_uring.
//!
//! This only saves the cost of entering the kernel. It may send nothing, and reports no errors, so the caller must then
//! send whatever is left in the ordinary way.

use std::cell::RefCell;

use crate::event_loop::EventLoop;
use crate::sys::send_ring::{SENDS_MAX, SendRing};

pub use crate::sys::send_ring::SocketSend;

thread_local! {
    /// This thread's ring, which is created on first use. It is `None` if it could not be created, or has failed.
    static RING: RefCell<Option<SendRing>> = RefCell::new(SendRing::new().ok());
}

/// Returns whether the current executor can send in batches. With epoll it cannot, because io_uring may be forbidden.
pub fn is_available() -> bool {
    let is_glommio = EventLoop::current().is_none();
    let uses_io_uring = is_glommio || EventLoop::current_ring().is_some();
    uses_io_uring && RING.with_borrow(Option::is_some)
}

/// Makes `sends` without waiting, if batches are [available](is_available). No socket may appear twice.
pub fn send_all(sends: &mut [SocketSend<'_>]) {
    if !is_available() {
        return;
    }
    RING.with_borrow_mut(|ring| {
        for batch in sends.chunks_mut(SENDS_MAX) {
            *ring = ring.take().and_then(|ring| ring.send(batch));
        }
    });
}
