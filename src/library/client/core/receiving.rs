//! Splits the received bytes into messages.
//!
//! Invariant: no reply above [`REPLY_LEN_MAX`] is buffered. Its bytes are discarded and its request fails, so the
//! connection, the other requests and the lease are not affected.

use ids::Millis;
use proto::frame::{self, REPLY_TOO_LARGE, Split};
use proto::jute::{decode, encode};
use proto::record::ReplyHeader;

use super::lease::Reach;
use super::{Action, Core, HEADER_LEN, REPLY_LEN_MAX};

/// A reply that exceeds [`REPLY_LEN_MAX`].
#[derive(Debug)]
pub(super) struct OversizedReply {
    /// The message that is handled instead, once the whole reply has arrived.
    failure: Vec<u8>,
    /// How many bytes of its frame have not been discarded yet.
    remaining_len: usize,
}

impl Core {
    /// Handles received bytes. This is for drivers that do not split the stream into frames.
    pub fn on_bytes(&mut self, bytes: &[u8], now: Millis, out: &mut Vec<Action>) {
        self.last_received = now;
        self.received.extend_from_slice(bytes);
        let mut received = std::mem::take(&mut self.received);
        let mut unread = &received[..];
        loop {
            // Skip the bytes of an oversized reply, and fail its request once all have arrived.
            if let Some(mut reply) = self.oversized.take() {
                unread = reply.discard(unread);
                if reply.remaining_len > 0 {
                    self.oversized = Some(reply);
                    break;
                }
                let is_open = self.on_message(&reply.failure, now, out);
                if !is_open {
                    return;
                }
            }

            match frame::split(unread, REPLY_LEN_MAX) {
                Ok(Split::Frame { body_len }) => {
                    let (message, after) = unread[frame::HEADER_LEN..].split_at(body_len);
                    unread = after;
                    let is_open = self.on_message(message, now, out);
                    if !is_open {
                        return;
                    }
                }
                Ok(Split::Partial { .. }) => break,
                // The frame is too long to buffer, or its length is negative.
                Err(error) => {
                    let (Ok(body_len), Some(xid)) = (usize::try_from(error.raw), self.awaited_read()) else {
                        return self.disconnect(now, out);
                    };
                    // Wait for the header, which shows whether this is the reply to that read.
                    let Some(header) = unread[frame::HEADER_LEN..].get(..HEADER_LEN) else {
                        break;
                    };
                    let Some(reply) = OversizedReply::new(header, body_len, xid) else {
                        return self.disconnect(now, out);
                    };
                    self.oversized = Some(reply);
                }
            }
        }

        // A large reply arrives in many reads. Reuse the buffer, so that the partial frame is not copied on each one.
        let handled = received.len() - unread.len();
        received.drain(..handled);
        self.received = received;
    }

    /// Returns the xid of the oldest request in flight, if an oversized reply to it may be reported as a failure. That
    /// excludes the requests that are known to go through the leader, because they may have been applied.
    fn awaited_read(&self) -> Option<i32> {
        let oldest = self.sent.front()?;
        (oldest.request.reach == Reach::Member).then_some(oldest.xid)
    }
}

impl OversizedReply {
    /// Discards the part of the reply with which `bytes` begin, and returns the bytes after it.
    fn discard<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let discarded_len = self.remaining_len.min(bytes.len());
        self.remaining_len -= discarded_len;
        &bytes[discarded_len..]
    }

    /// Starts to discard a reply of `body_len` bytes. Returns `None` if `header` is not that of the reply to `xid`.
    fn new(header: &[u8], body_len: usize, xid: i32) -> Option<OversizedReply> {
        let header: ReplyHeader = decode(header).ok()?;
        if header.xid != xid {
            return None;
        }

        let failure = encode(&ReplyHeader {
            xid,
            zxid: header.zxid,
            err: REPLY_TOO_LARGE,
        });
        Some(OversizedReply {
            failure,
            remaining_len: frame::HEADER_LEN + body_len,
        })
    }
}
