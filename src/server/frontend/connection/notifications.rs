//! A connection's notifications that are not sent yet.
//!
//! Invariant: the count of unsent bytes is an upper bound, and includes the frames that wait for a long reply.

use std::mem;
use std::ops::Range;

use super::withheld::Withheld;

/// The unsent notifications of one connection.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Bytes added since the last flush.
    unflushed_bytes: usize,
    /// Bytes added since the outbox was last empty.
    unsent_bytes: usize,
    /// The frames that wait for a long reply to finish.
    held: Vec<u8>,
    /// The events that wait for the client to authenticate.
    pub withheld: Withheld,
    /// The range of a large transaction's shared events that has yet to enter the outbox. See `shared_events.rs`.
    pub run: Option<Range<usize>>,
}

impl Notifications {
    /// Returns the bytes that were added since the last flush.
    pub fn unflushed_bytes(&self) -> usize {
        self.unflushed_bytes
    }

    /// Counts `len` bytes that wait for the next flush.
    pub fn add_unflushed(&mut self, len: usize) {
        self.unflushed_bytes += len;
    }

    /// Returns the bytes that were added since the last flush, and resets that count.
    pub fn take_unflushed(&mut self) -> usize {
        mem::take(&mut self.unflushed_bytes)
    }

    /// Returns an upper bound on the bytes of notifications that the client has yet to receive.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Counts `len` bytes that were added to the outbox or to the held frames.
    pub fn add_unsent(&mut self, len: usize) {
        self.unsent_bytes = (self.unsent_bytes + len).max(self.held.len());
    }

    /// Lowers the count of unsent bytes, because only `pending_bytes` are left in the outbox.
    pub fn cap_unsent(&mut self, pending_bytes: usize) {
        self.unsent_bytes = self.unsent_bytes.min(pending_bytes);
    }

    /// Resets the count of unsent bytes, because the outbox is empty.
    pub fn on_all_sent(&mut self) {
        self.unsent_bytes = 0;
    }

    /// Frees the held frames and resets the count of unsent bytes, because the connection is being closed.
    pub fn discard(&mut self) {
        self.unsent_bytes = 0;
        self.held = Vec::new();
    }

    /// Returns the length of the frames that wait for a long reply.
    pub fn held_bytes(&self) -> usize {
        self.held.len()
    }

    /// Returns the buffer to which frames are appended while a long reply is in progress.
    pub fn held_mut(&mut self) -> &mut Vec<u8> {
        &mut self.held
    }

    /// Takes the held frames, because the long reply has ended.
    pub fn take_held(&mut self) -> Vec<u8> {
        mem::take(&mut self.held)
    }
}
