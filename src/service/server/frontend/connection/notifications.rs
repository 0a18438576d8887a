//! A connection's notifications that are not sent yet.
//!
//! Invariant: the count of unsent bytes is an upper bound, and includes the frames that wait for an unbuilt reply.

use std::mem;
use std::ops::Range;

use super::withheld::Withheld;

/// The unsent notifications of one connection.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Bytes added since the last flush.
    unflushed_bytes: usize,
    /// Bytes that the client may not have received yet.
    unsent_bytes: usize,
    /// The events that wait for the client to authenticate.
    pub withheld: Withheld,
    /// The range of a large transaction's shared events that has yet to enter the outbox. See `shared_events.rs`.
    pub run: Option<Range<usize>>,
}

impl Notifications {
    /// Returns the bytes that were added since the last flush.
    pub(crate) fn unflushed_bytes(&self) -> usize {
        self.unflushed_bytes
    }

    /// Counts `len` bytes that wait for the next flush.
    pub(crate) fn add_unflushed(&mut self, len: usize) {
        self.unflushed_bytes += len;
    }

    /// Returns the bytes that were added since the last flush, and resets that count.
    pub(crate) fn take_unflushed(&mut self) -> usize {
        mem::take(&mut self.unflushed_bytes)
    }

    /// Returns an upper bound on the bytes of notifications that the client has yet to receive.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Counts `len` bytes that were added to the connection's output.
    pub(crate) fn add_unsent(&mut self, len: usize) {
        self.unsent_bytes += len;
    }

    /// Lowers the count of unsent bytes, because only `output_bytes` are left of the connection's output.
    pub(crate) fn cap_unsent(&mut self, output_bytes: usize) {
        self.unsent_bytes = self.unsent_bytes.min(output_bytes);
    }
}
