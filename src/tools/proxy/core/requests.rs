//! The requests of a session that its member has not answered.
//!
//! The proxy keeps each request until its reply arrives, so that it can send the request again after the session has
//! moved to another member.
//!
//! After a move, the proxy asks the new member for the results of the unanswered writes, and identifies those writes by
//! their xids. A client's own xids are unsuitable for that, because clients reuse them after a reconnect. The proxy
//! therefore gives each write an xid from a counter with a random start.
//!
//! Invariant: unless writes are pipelined, no write follows an unanswered request of another kind, such as a read. That
//! read could not be repeated after a move, because it would then see the effect of the later write.

use std::collections::VecDeque;

use proto::opcode::OpCode;
use proto::record::xid;

use super::frames::{self, PROBE_XID, REQUEST_HEADER_LEN};

/// The most unanswered requests of a session.
pub(crate) const REQUESTS_MAX: usize = 1024;
/// No further request is forwarded once the unanswered ones have this many bytes.
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// The maximum number of times that one write is sent again after moves. A session with a write at this limit cannot
/// move.
///
/// Each copy of a write has its own xid, and every move lists all of these xids in its request to the new member. This
/// limit and [`REQUESTS_MAX`] keep that list below the length that a member accepts.
pub(crate) const REPEATS_MAX: usize = 32;

/// The capacity that an empty queue keeps.
const IDLE_CAPACITY: usize = 4;

/// A forwarded request.
pub(crate) struct Request {
    pub op: OpCode,
    /// The xid that the client chose. It is `None` for a probe: a read that the proxy adds to learn the member's zxid,
    /// and whose reply the client does not receive.
    pub client_xid: Option<i32>,
    /// The xid that the member's reply will have. For a write, this is the xid that the proxy gave to the latest copy.
    pub reply_xid: i32,
    /// The xids under which this write was sent before earlier moves. It is empty if the write was sent only once, and
    /// for all other requests.
    ///
    /// The proxy sends a write again if the new member reports no result for it, but that does not prove that the write
    /// was never applied: a deposed ZooKeeper leader still answers the move's handshake and sync. Later moves therefore
    /// ask for the results of these xids too.
    earlier_xids: Vec<i32>,
    /// For a write, a zxid that the member had applied before the write was first sent. If the write is applied, it
    /// gets a higher zxid, so after a move the new member searches only the results after this one.
    ///
    /// The value is fixed when the write is sent, and later replies do not raise it. A reply that has waited for a long
    /// read can have a higher zxid than the next write, and a search from there would miss that write.
    sent_after_zxid: i64,
    /// The frame as the member received it.
    pub frame: Box<[u8]>,
}

impl Request {
    /// Returns the record after the header.
    pub(crate) fn body(&self) -> &[u8] {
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
pub(crate) struct Answered {
    pub request: Request,
    /// Whether it was the oldest request. It usually is, but members reject some requests ahead of their turn.
    pub was_oldest: bool,
}

/// Unanswered requests, oldest first.
pub(crate) struct Requests {
    queue: VecDeque<Request>,
    bytes: usize,
    last_write_xid: i32,
}

impl Requests {
    /// Creates an empty queue. `random` determines the xid of the first write.
    pub(crate) fn new(random: u32) -> Requests {
        Requests {
            queue: VecDeque::new(),
            bytes: 0,
            // The shift clears the sign bit, because negative xids are reserved.
            last_write_xid: (random >> 1).cast_signed(),
        }
    }

    /// Returns whether every forwarded request has been answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the total size of the requests' frames.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the requests in the order in which they were forwarded.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Request> {
        self.queue.iter()
    }

    /// Returns the xids under which the unanswered writes have been sent.
    pub(crate) fn write_xids(&self) -> impl Iterator<Item = i32> {
        self.iter()
            .filter(|request| request.op.is_write())
            .flat_map(Request::xids)
    }

    /// Returns whether every unanswered write may be sent once more.
    pub(crate) fn can_repeat(&self) -> bool {
        self.iter().all(|request| request.earlier_xids.len() < REPEATS_MAX)
    }

    /// Returns whether the oldest unanswered request is a probe. A probe follows an auth packet, so the client's
    /// identities have then changed, and the proxy does not know yet at which zxid.
    pub(crate) fn awaits_probe(&self) -> bool {
        self.queue.front().is_some_and(|request| request.client_xid.is_none())
    }

    /// Returns a zxid that precedes those of all unanswered writes, or `None` if there is no such write.
    pub(crate) fn writes_after_zxid(&self) -> Option<i64> {
        self.iter()
            .find(|request| request.op.is_write())
            .map(|request| request.sent_after_zxid)
    }

    /// Returns whether a request may be forwarded now.
    pub(crate) fn admits(&self, op: OpCode, pipelines_writes: bool) -> bool {
        let Some(last) = self.queue.back() else { return true };
        let is_in_order = match op {
            // These requests wait until all earlier ones are answered. A move restores identities and watches before it
            // repeats the unanswered requests, so an earlier request would otherwise run with state that the client set
            // only after it.
            OpCode::Auth | OpCode::SetWatches | OpCode::SetWatches2 => false,
            _ => !op.is_write() || last.op.is_write() || pipelines_writes,
        };
        is_in_order && self.queue.len() < REQUESTS_MAX && self.bytes < BYTES_MAX
    }

    /// Adds a request, whose frame starts with a complete header, and returns it as it is to be sent.
    pub(crate) fn push(&mut self, op: OpCode, client_xid: i32, frame: &[u8], sent_after_zxid: i64) -> &Request {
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
    pub(crate) fn push_probe(&mut self) -> &Request {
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

    /// Gives new xids to the writes before they are sent again. The leader may still reject the copies that were sent
    /// on the old connection. If the xids were the same, the new member could mistake such a rejection for the result
    /// of the new copy.
    pub(crate) fn renumber_writes(&mut self) {
        for request in self.queue.iter_mut().filter(|request| request.op.is_write()) {
            request.earlier_xids.push(request.reply_xid);
            request.take_next_xid(&mut self.last_write_xid);
        }
    }

    /// Removes and returns the request that a reply belongs to.
    pub(crate) fn take(&mut self, reply_xid: i32) -> Option<Answered> {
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
    pub(crate) fn shrink(&mut self) {
        self.queue.shrink_to(IDLE_CAPACITY);
    }
}
