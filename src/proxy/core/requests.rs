//! The requests of a session that its member has not answered.
//!
//! Each write gets an xid from a counter with a random start, because a member finds a write's result by its xid, and
//! clients reuse theirs after a reconnect.
//!
//! Invariant: unless writes are pipelined, no write follows an unanswered request of another kind. Such a request could
//! not be repeated after a move, because it would then see the later write.

use std::collections::VecDeque;

use proto::opcode::OpCode;
use proto::record::xid;

use super::frames::{self, PROBE_XID, REQUEST_HEADER_LEN};

/// The most unanswered requests of a session.
pub const REQUESTS_MAX: usize = 1024;
/// No further request is forwarded once the unanswered ones have this many bytes.
pub const BYTES_MAX: usize = 1 << 20;

/// How often a write is sent again. A member must be asked about every copy.
pub const REPEATS_MAX: usize = 32;

/// The capacity that an empty queue keeps.
const IDLE_CAPACITY: usize = 4;

/// A forwarded request.
pub struct Request {
    pub op: OpCode,
    /// The xid that the client chose, or `None` if this is the proxy's own probe.
    pub client_xid: Option<i32>,
    /// The xid of the member's reply.
    pub reply_xid: i32,
    /// The xids of a write's earlier copies. One of them may have been applied although a move did not find it, because
    /// a deposed ZooKeeper leader still answers the handshake and the sync.
    earlier_xids: Vec<i32>,
    /// A zxid that was applied before the request was sent. The zxid of a reply that arrives later cannot replace it: a
    /// reply that has waited for a long read can have a higher zxid than the next write.
    sent_after_zxid: i64,
    /// The frame as the member received it.
    pub frame: Box<[u8]>,
}

impl Request {
    /// Returns the record after the header.
    pub fn body(&self) -> &[u8] {
        &self.frame[REQUEST_HEADER_LEN..]
    }

    /// Returns the xids of all copies of the request, starting with the latest.
    fn xids(&self) -> impl Iterator<Item = i32> {
        std::iter::once(self.reply_xid).chain(self.earlier_xids.iter().copied())
    }

    /// Advances `last_xid`, and makes the result this request's xid. It wraps around to 1, because negative xids are
    /// reserved.
    fn take_next_xid(&mut self, last_xid: &mut i32) {
        *last_xid = last_xid.checked_add(1).unwrap_or(1);
        self.reply_xid = *last_xid;
        self.frame[..size_of::<i32>()].copy_from_slice(&self.reply_xid.to_be_bytes());
    }
}

/// A request whose reply has arrived.
pub struct Answered {
    pub request: Request,
    /// Whether it was the oldest request. It usually is, but members reject some requests ahead of their turn.
    pub was_oldest: bool,
}

/// Unanswered requests, oldest first.
pub struct Requests {
    queue: VecDeque<Request>,
    bytes: usize,
    last_write_xid: i32,
}

impl Requests {
    /// Creates an empty queue. `random` determines the xid of the first write.
    pub fn new(random: u32) -> Requests {
        Requests {
            queue: VecDeque::new(),
            bytes: 0,
            // The shift clears the sign bit, because negative xids are reserved.
            last_write_xid: (random >> 1).cast_signed(),
        }
    }

    /// Returns whether every forwarded request has been answered.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the total size of the requests' frames.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the requests in the order in which they were forwarded.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Request> {
        self.queue.iter()
    }

    /// Returns the xids under which the unanswered writes have been sent.
    pub fn write_xids(&self) -> impl Iterator<Item = i32> {
        self.iter()
            .filter(|request| request.op.is_write())
            .flat_map(Request::xids)
    }

    /// Returns whether every unanswered write may be sent once more.
    pub fn can_repeat(&self) -> bool {
        self.iter().all(|request| request.earlier_xids.len() < REPEATS_MAX)
    }

    /// Returns whether an auth packet is answered, but the probe after it is not.
    pub fn awaits_probe(&self) -> bool {
        self.queue.front().is_some_and(|request| request.client_xid.is_none())
    }

    /// Returns a zxid that precedes those of all unanswered writes.
    pub fn writes_after_zxid(&self) -> Option<i64> {
        self.iter()
            .find(|request| request.op.is_write())
            .map(|request| request.sent_after_zxid)
    }

    /// Returns whether a request may be forwarded now.
    pub fn admits(&self, op: OpCode, pipelines_writes: bool) -> bool {
        let Some(last) = self.queue.back() else { return true };
        let is_in_order = match op {
            // A move restores identities and watches first, which must not affect earlier requests.
            OpCode::Auth | OpCode::SetWatches | OpCode::SetWatches2 => false,
            _ => !op.is_write() || last.op.is_write() || pipelines_writes,
        };
        is_in_order && self.queue.len() < REQUESTS_MAX && self.bytes < BYTES_MAX
    }

    /// Adds a request, whose frame starts with a complete header, and returns it as it is to be sent.
    pub fn push(&mut self, op: OpCode, client_xid: i32, frame: &[u8], sent_after_zxid: i64) -> &Request {
        let mut request = Request {
            op,
            client_xid: Some(client_xid),
            reply_xid: client_xid,
            earlier_xids: Vec::new(),
            sent_after_zxid,
            frame: frame.into(),
        };

        if op == OpCode::Ping {
            request.reply_xid = xid::PING;
        } else if op.is_write() {
            request.take_next_xid(&mut self.last_write_xid);
        }
        self.add(request)
    }

    /// Adds a read of the proxy's own, whose reply has the member's zxid, and returns it.
    pub fn push_probe(&mut self) -> &Request {
        self.add(Request {
            op: OpCode::Exists,
            client_xid: None,
            reply_xid: PROBE_XID,
            earlier_xids: Vec::new(),
            sent_after_zxid: 0,
            frame: frames::probe().into(),
        })
    }

    fn add(&mut self, request: Request) -> &Request {
        self.bytes += request.frame.len();
        self.queue.push_back(request);
        self.queue.back().expect("it was just added")
    }

    /// Gives new xids to the writes before they are sent again. The leader may still refuse their first copies, and the
    /// new member must not take those refusals for results.
    pub fn renumber_writes(&mut self) {
        for request in self.queue.iter_mut().filter(|request| request.op.is_write()) {
            request.earlier_xids.push(request.reply_xid);
            request.take_next_xid(&mut self.last_write_xid);
        }
    }

    /// Removes and returns the request that a reply belongs to.
    pub fn take(&mut self, reply_xid: i32) -> Option<Answered> {
        let has_xid = |request: &Request| request.xids().any(|xid| xid == reply_xid);
        let index = self.queue.iter().position(has_xid)?;
        let request = self.queue.remove(index)?;
        self.bytes -= request.frame.len();
        Some(Answered {
            request,
            was_oldest: index == 0,
        })
    }

    /// Frees the memory that a burst of requests has left behind.
    pub fn shrink(&mut self) {
        self.queue.shrink_to(IDLE_CAPACITY);
    }
}
