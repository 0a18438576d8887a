//! Methods that let one task drive several connections by polling them, without a future for each operation.

use std::io;
use std::task::{Context, Poll};

use super::Connection;

impl Connection {
    /// Sends a part of the outbox in one system call, or wakes the task when that is possible. No other task may flush
    /// meanwhile.
    ///
    /// # Errors
    /// If the connection is broken or closed.
    pub fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.pending_bytes() == 0 {
            Poll::Ready(Ok(()))
        } else {
            self.poll_until_writable(cx)
        }
    }

    /// Returns whether the peer has closed or reset the connection, even if some of its bytes are still unread.
    pub fn has_peer_closed(&self) -> bool {
        self.stream.has_peer_closed()
    }

    /// Closes the connection so that dropping it sends a reset. Bytes that the kernel has not sent by then are
    /// discarded.
    pub fn reset_on_drop(&self) {
        // If the option cannot be set, the connection stays marked as open, so dropping it shuts it down in the
        // ordinary way.
        if self.stream.reset_on_drop().is_ok() {
            self.is_closed.set(true);
        }
    }
}
