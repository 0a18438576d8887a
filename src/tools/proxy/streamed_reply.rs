//! Passes a reply on while it arrives. ClickHouse reads any amount of data with one multiRead, so its reply may be too
//! long to hold.
//!
//! Invariant: if the member's connection ends before the reply does, the client's connection is closed, because no
//! other member can continue a partly sent reply.

use net::buffer::ReceiveBuffer;
use proto::frame::{self, HEADER_LEN};
use proto::jute::decode;
use proto::record::ReplyHeader;

use crate::sockets::Sockets;

/// A reply is streamed if it exceeds the limit for a thread's buffers divided by this.
const BUFFERS_DIVISOR: usize = 4;

/// A reply that the client has in part.
pub(crate) struct StreamedReply {
    pub header: ReplyHeader,
    missing_bytes: usize,
}

impl StreamedReply {
    /// Returns the reply that `inbox` starts with, if its header has arrived and it is too long to hold.
    pub(crate) fn find(inbox: &ReceiveBuffer, sockets: &Sockets) -> Option<Box<StreamedReply>> {
        let worker = &sockets.worker;
        let reply_bytes_max = worker.config().options.max_reply_bytes as usize;
        let held_max = reply_bytes_max.min(worker.buffer_bytes_max() / BUFFERS_DIVISOR);
        let Err(too_long) = frame::split(inbox.bytes(), held_max) else {
            return None;
        };

        let body_len = usize::try_from(too_long.raw).ok()?;
        let header = decode(&inbox.bytes()[HEADER_LEN..]).ok()?;
        Some(Box::new(StreamedReply {
            header,
            missing_bytes: HEADER_LEN + body_len,
        }))
    }

    /// Moves the reply's next bytes from `inbox` to the client, and returns whether it is complete.
    pub(crate) fn pass_on(&mut self, inbox: &mut ReceiveBuffer, sockets: &Sockets) -> bool {
        let count = self.missing_bytes.min(inbox.bytes().len());
        if count > 0 && !sockets.is_client_broken {
            sockets.client.outbox().raw(&inbox.bytes()[..count]);
        }
        inbox.skip(count);
        self.missing_bytes -= count;
        self.missing_bytes == 0
    }
}
