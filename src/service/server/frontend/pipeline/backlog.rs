//! Totals over the queued requests of one connection, or of a frontend.
//!
//! The arithmetic wraps, so that the compiler can update several fields with one instruction. It cannot overflow: the
//! totals count things that are in memory, and a pipeline subtracts exactly what it has added.

use std::ops::{AddAssign, SubAssign};

/// Totals over queued requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Backlog {
    /// Requests with a positive xid, which are those that ZooKeeper counts.
    pub requests: usize,
    /// Requests that write.
    pub writes: usize,
    /// The number of pipelines that have at least one queued request.
    pub queues: usize,
    /// The memory that the requests use, in bytes.
    pub held_bytes: usize,
    /// Bytes of large requests.
    pub large_bytes: usize,
}

impl AddAssign for Backlog {
    #[inline]
    fn add_assign(&mut self, other: Backlog) {
        self.requests = self.requests.wrapping_add(other.requests);
        self.writes = self.writes.wrapping_add(other.writes);
        self.queues = self.queues.wrapping_add(other.queues);
        self.held_bytes = self.held_bytes.wrapping_add(other.held_bytes);
        self.large_bytes = self.large_bytes.wrapping_add(other.large_bytes);
    }
}

impl SubAssign for Backlog {
    #[inline]
    fn sub_assign(&mut self, other: Backlog) {
        self.requests = self.requests.wrapping_sub(other.requests);
        self.writes = self.writes.wrapping_sub(other.writes);
        self.queues = self.queues.wrapping_sub(other.queues);
        self.held_bytes = self.held_bytes.wrapping_sub(other.held_bytes);
        self.large_bytes = self.large_bytes.wrapping_sub(other.large_bytes);
    }
}
