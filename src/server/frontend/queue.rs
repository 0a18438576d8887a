//! A connection's queue of unanswered requests, and the totals over all queues of a frontend.
//!
//! Invariant: the totals equal the sum over all live queues. Every change to a queue updates them, and so does dropping
//! it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::{AddAssign, Deref, SubAssign};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use proto::opcode::OpCode;
use tree::acl::Identity;
use tree::code::Code;

use super::read::pending::{PendingListing, PendingMultiRead};

/// One request that cannot be answered yet.
#[derive(Debug)]
pub struct Entry {
    /// The request's xid, which the reply echoes.
    pub xid: i32,
    /// The operation, or `None` for an unknown opcode.
    pub op: Option<OpCode>,
    /// When it arrived.
    pub received: Instant,
    /// The memory that it uses, in bytes.
    pub held_bytes: u32,
    /// Its size, if it counts as a large request.
    pub large_bytes: u32,
    /// What it waits for.
    pub wait: Wait,
}

/// What a request waits for.
#[derive(Debug)]
pub enum Wait {
    /// Waits for the replica's result: a transaction, a rejection or a session.
    Commit {
        /// The connection's sequence number for this request to the replica.
        request_id: u32,
    },
    /// A sync waits until the replica has delivered all earlier commits. It then becomes a read.
    Sync {
        /// The connection's sequence number for this request to the replica.
        request_id: u32,
        /// The record.
        body: Bytes,
    },
    /// A read waits for the requests before it.
    Turn {
        /// The record.
        body: Bytes,
        /// The client's identities when the request was received.
        identities: Arc<[Identity]>,
        /// Whether the reply is expected to take several turns.
        is_long: bool,
    },
    /// A rejected request, which waits only to reach the head of the queue.
    Refused(Code),
    /// A control request and the record of its reply, which wait only to reach the head of the queue.
    Done(Bytes),
    /// A request that gets no reply. It stays in the queue, so that no later request is answered.
    Dropped,
    /// A long list that is being written slice by slice.
    Listing(Box<PendingListing>),
    /// Many reads that are being answered slice by slice.
    MultiRead(Box<PendingMultiRead>),
}

impl Wait {
    fn is_long_read(&self) -> bool {
        matches!(self, Wait::Turn { is_long: true, .. } | Wait::Listing(_) | Wait::MultiRead(_))
    }
}

/// Totals over queued requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// Requests with a positive xid, which are those that ZooKeeper counts.
    pub requests: usize,
    /// Requests that write.
    pub writes: usize,
    /// Reads whose replies take several turns, or are expected to.
    pub long_reads: usize,
    /// Queues that are not empty.
    pub queues: usize,
    /// The memory that the requests use, in bytes.
    pub held_bytes: usize,
    /// Bytes of large requests.
    pub large_bytes: usize,
}

impl Backlog {
    fn of(entry: &Entry) -> Backlog {
        Backlog {
            requests: usize::from(entry.xid > 0),
            writes: usize::from(entry.xid > 0 && entry.op.is_some_and(|op| op.is_write())),
            long_reads: usize::from(entry.wait.is_long_read()),
            queues: 0,
            held_bytes: entry.held_bytes as usize,
            large_bytes: entry.large_bytes as usize,
        }
    }
}

impl AddAssign for Backlog {
    #[inline]
    fn add_assign(&mut self, other: Backlog) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.long_reads += other.long_reads;
        self.queues += other.queues;
        self.held_bytes += other.held_bytes;
        self.large_bytes += other.large_bytes;
    }
}

impl SubAssign for Backlog {
    #[inline]
    fn sub_assign(&mut self, other: Backlog) {
        self.requests -= other.requests;
        self.writes -= other.writes;
        self.long_reads -= other.long_reads;
        self.queues -= other.queues;
        self.held_bytes -= other.held_bytes;
        self.large_bytes -= other.large_bytes;
    }
}

/// A connection's unanswered requests, in order. Dereferences to its entries.
pub struct Queue {
    entries: VecDeque<Entry>,
    backlog: Backlog,
    sum: Rc<Cell<Backlog>>,
}

impl Queue {
    /// Creates an empty queue that contributes to `sum`.
    pub fn new(sum: &Rc<Cell<Backlog>>) -> Queue {
        Queue { entries: VecDeque::new(), backlog: Backlog::default(), sum: Rc::clone(sum) }
    }

    /// Returns the totals of this queue.
    pub fn backlog(&self) -> Backlog {
        self.backlog
    }

    /// Puts a request at the end.
    pub fn push_back(&mut self, entry: Entry) {
        self.add(self.with_queue(Backlog::of(&entry)));
        self.entries.push_back(entry);
    }

    /// Puts a request at the front, because its reply is being written.
    pub fn push_front(&mut self, entry: Entry) {
        self.add(self.with_queue(Backlog::of(&entry)));
        self.entries.push_front(entry);
    }

    /// Removes the first request. No other can be removed, so replies can be neither skipped nor reordered.
    pub fn pop_front(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.sub(self.with_queue(Backlog::of(&entry)));
        Some(entry)
    }

    /// Changes what the request at index `at` waits for. The index must be valid, and not that of a long read.
    pub fn set_wait(&mut self, at: usize, wait: Wait) {
        assert!(!wait.is_long_read() && !self.entries[at].wait.is_long_read(), "the totals would change");
        self.entries[at].wait = wait;
    }

    /// Returns what the first request waits for, to continue a reply in progress.
    pub fn first_wait_mut(&mut self) -> Option<&mut Wait> {
        self.entries.front_mut().map(|entry| &mut entry.wait)
    }

    /// Counts the queue itself when its first entry is added or its last is removed.
    fn with_queue(&self, one: Backlog) -> Backlog {
        Backlog { queues: usize::from(self.entries.is_empty()), ..one }
    }

    fn add(&mut self, one: Backlog) {
        self.backlog += one;
        let mut sum = self.sum.get();
        sum += one;
        self.sum.set(sum);
    }

    fn sub(&mut self, one: Backlog) {
        self.backlog -= one;
        let mut sum = self.sum.get();
        sum -= one;
        self.sum.set(sum);
    }
}

impl Deref for Queue {
    type Target = VecDeque<Entry>;

    fn deref(&self) -> &VecDeque<Entry> {
        &self.entries
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.sub(self.backlog);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(xid: i32, held_bytes: u32, large_bytes: u32) -> Entry {
        let (op, received, wait) = (None, Instant::now(), Wait::Refused(Code::NoNode));
        Entry { xid, op, received, held_bytes, large_bytes, wait }
    }

    #[test]
    fn totals_cover_exactly_the_live_queues() {
        let sum = Rc::default();
        let (mut one, mut other) = (Queue::new(&sum), Queue::new(&sum));
        one.push_back(entry(1, 100, 0));
        one.push_back(entry(2, 1_000, 900));
        one.push_front(entry(-4, 0, 0));
        other.push_back(entry(1, 10, 0));
        assert_eq!(one.iter().map(|entry| entry.xid).collect::<Vec<_>>(), [-4, 1, 2]);
        assert_eq!(
            sum.get(),
            Backlog { requests: 3, queues: 2, held_bytes: 1_110, large_bytes: 900, ..Backlog::default() }
        );
        assert_eq!([one.pop_front(), one.pop_front()].map(|entry| entry.unwrap().xid), [-4, 1]);
        assert_eq!((one.backlog().held_bytes, sum.get().held_bytes), (1_000, 1_010));
        drop(one);
        assert_eq!(sum.get(), other.backlog());
    }
}
