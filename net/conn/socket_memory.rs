//! Bounds and counts the memory that the kernel holds for a connection's output.
//!
//! A measurement is a system call, so ordinary replies cause one only after every [`STEP_BYTES`]. Less than a step in
//! the socket is not counted. Received bytes are bounded but not counted, because only reading on can free them.

use std::cell::Cell;

use runtime::socket_buffers::{self, UNSENT_MAX_BYTES};

use super::Connection;
use crate::buffer::BLOCK_BYTES;

const STEP_BYTES: usize = BLOCK_BYTES;

/// The last measurement of a socket.
#[derive(Debug, Default)]
pub(super) struct SocketMemory {
    is_bounded: Cell<bool>,
    queued_bytes: Cell<usize>,
    /// The bytes that the connection had sent by then.
    sent_bytes: Cell<usize>,
}

impl Connection {
    /// [Bounds the kernel's buffers](socket_buffers) of a new connection, and starts counting them.
    pub fn bound_socket_memory(&self) {
        let Some(socket) = self.stream.descriptor() else { return };
        socket_buffers::limit_unsent(socket);
        socket_buffers::limit_received(socket);
        self.socket_memory.is_bounded.set(true);
    }

    /// Returns the memory that output takes after it has left the outbox: in the socket as last measured, and as TLS
    /// records. The copy that the socket is about to make of a shared value is included.
    ///
    /// # Panics
    /// If the outbox is mutably borrowed.
    pub fn socket_bytes(&self) -> usize {
        if !self.socket_memory.is_bounded.get() {
            return 0;
        }
        let outbox = self.outbox.borrow();
        let shared_bytes = outbox.held_bytes() - outbox.own_bytes();
        let expected_bytes = shared_bytes.min(UNSENT_MAX_BYTES);
        let encrypted_bytes = self.tls.get().map_or(0, |tls| tls.unsent_bytes());
        self.socket_memory.queued_bytes.get().max(expected_bytes) + encrypted_bytes
    }

    /// Measures the socket if enough has been sent since the last time. Returns whether it has.
    ///
    /// # Panics
    /// If the outbox is mutably borrowed.
    #[inline]
    pub fn measure_socket_if_due(&self) -> bool {
        let sent_bytes = self.outbox.borrow().sent_bytes();
        let is_due = self.socket_memory.is_bounded.get()
            && sent_bytes.wrapping_sub(self.socket_memory.sent_bytes.get()) >= STEP_BYTES;
        if is_due {
            self.measure_socket();
        }
        is_due
    }

    /// Asks the kernel how much memory the socket holds.
    ///
    /// # Panics
    /// If the outbox is mutably borrowed.
    pub fn measure_socket(&self) {
        let Some(socket) = self.stream.descriptor() else { return };
        let queued_bytes = socket_buffers::queued_bytes(socket);
        let counted_bytes = if queued_bytes < STEP_BYTES { 0 } else { queued_bytes };
        self.socket_memory.queued_bytes.set(counted_bytes);
        self.socket_memory.sent_bytes.set(self.outbox.borrow().sent_bytes());
    }
}
