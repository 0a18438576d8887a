//! Collects a long frame in pieces of one size. The pieces of a reply pass to the client's connection, which frees each
//! one when it has been sent.
//!
//! Pieces keep the process's real memory close to what the `memory` module counts. A single growing buffer would leave
//! its smaller predecessors with the allocator, and copying it to the connection would double the memory. Pieces of one
//! size can be reused by the allocator instead.
//!
//! Invariant: the client gets no part of a reply until all of it has arrived, so the session can move until then.

use net::buffer::ReceiveBuffer;
use proto::frame::{self, HEADER_LEN, Split};
use proto::jute::decode;
use proto::record::{ReplyHeader, xid};

use crate::core::REPLY_HEADER_LEN;
use crate::memory::LARGE_BYTES;

/// Frames with more bytes than this are long. They would not fit into a receive buffer.
const SHORT_LEN_MAX: usize = 64 * 1024;
/// The size of a piece.
const PIECE_BYTES: usize = 64 * 1024;

/// A reply that is being received.
pub(crate) struct LongReply {
    /// The reply's header, which is the only part of a reply that the session needs to see.
    pub header: ReplyHeader,
    /// The bytes after the header.
    pub rest: LongFrame,
}

/// The body of a frame that is being received.
pub(crate) struct LongFrame {
    pub pieces: Vec<Vec<u8>>,
    missing_bytes: usize,
    /// Whether the rest stays in the socket until there is memory for it.
    pub is_waiting: bool,
}

impl LongReply {
    /// Takes the header from `inbox`, if that starts with an incomplete long reply of at most `len_max` bytes.
    pub(crate) fn begin(inbox: &mut ReceiveBuffer, len_max: usize) -> Option<Box<LongReply>> {
        let Ok(Split::Partial { total_len }) = frame::split(inbox.bytes(), len_max) else {
            return None;
        };
        let header: ReplyHeader = decode(inbox.bytes().get(HEADER_LEN..)?).ok()?;
        // A session needs the whole of a notification.
        if header.xid == xid::NOTIFICATION {
            return None;
        }
        let rest = LongFrame::begin(inbox, total_len, HEADER_LEN + REPLY_HEADER_LEN)?;
        Some(Box::new(LongReply { header, rest }))
    }
}

impl LongFrame {
    /// Starts to collect the first frame in `inbox` without its first `skipped_len` bytes, if it is long.
    pub(crate) fn begin(inbox: &mut ReceiveBuffer, total_len: usize, skipped_len: usize) -> Option<LongFrame> {
        if total_len <= SHORT_LEN_MAX {
            return None;
        }
        inbox.skip(skipped_len);
        Some(LongFrame {
            pieces: Vec::new(),
            missing_bytes: total_len - skipped_len,
            is_waiting: total_len >= LARGE_BYTES,
        })
    }

    /// Takes the frame's next bytes from `inbox`, and returns whether it is complete.
    pub(crate) fn fill(&mut self, inbox: &mut ReceiveBuffer) -> bool {
        while self.missing_bytes > 0 && !inbox.bytes().is_empty() {
            let unfinished = self.pieces.pop_if(|piece| piece.len() < PIECE_BYTES);
            let mut piece = unfinished.unwrap_or_else(|| Vec::with_capacity(PIECE_BYTES.min(self.missing_bytes)));
            let wanted = (PIECE_BYTES - piece.len()).min(self.missing_bytes);
            let count = wanted.min(inbox.bytes().len());
            piece.extend_from_slice(&inbox.bytes()[..count]);
            inbox.skip(count);
            self.missing_bytes -= count;
            self.pieces.push(piece);
        }
        self.missing_bytes == 0
    }

    /// Returns the complete frame in one piece.
    pub(crate) fn join(&mut self) -> &[u8] {
        if self.pieces.len() != 1 {
            self.pieces = vec![self.pieces.concat()];
        }
        &self.pieces[0]
    }

    /// Returns the memory that the frame holds. Once the frame no longer waits for memory, the bytes that have not
    /// arrived yet are counted too.
    pub(crate) fn held_bytes(&self) -> usize {
        let full_pieces_bytes = self.pieces.len().saturating_sub(1) * PIECE_BYTES;
        let last = self.pieces.last();
        if self.is_waiting {
            full_pieces_bytes + last.map_or(0, Vec::capacity)
        } else {
            full_pieces_bytes + last.map_or(0, Vec::len) + self.missing_bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use net::buffer::Pool;
    use proto::jute::encode;

    use super::*;

    #[test]
    fn a_reply_is_collected_up_to_the_next_frame_however_it_is_split() {
        let header = ReplyHeader {
            xid: 1,
            zxid: 2,
            err: 0,
        };
        // This record makes a frame that is one byte longer than a short one.
        let shortest_len = SHORT_LEN_MAX + 1 - HEADER_LEN - REPLY_HEADER_LEN;
        for (len, read_len) in [
            (PIECE_BYTES, 1),
            (2 * PIECE_BYTES, 7),
            (PIECE_BYTES + 1, 5000),
            (shortest_len, 3),
        ] {
            let record: Vec<u8> = (0..=250).cycle().take(len).collect();
            let prefix = ((REPLY_HEADER_LEN + len) as u32).to_be_bytes();
            let stream = [&prefix[..], &encode(&header), &record, b"next"].concat();

            let mut inbox = ReceiveBuffer::new(&Pool::new());
            let mut reply = None;
            for bytes in stream.chunks(read_len) {
                inbox.space()[..bytes.len()].copy_from_slice(bytes);
                inbox.received(bytes.len());
                if reply.is_none() {
                    reply = LongReply::begin(&mut inbox, usize::MAX);
                }
                if let Some(reply) = &mut reply {
                    reply.rest.fill(&mut inbox);
                }
            }

            let mut reply = reply.unwrap();
            assert!(reply.rest.fill(&mut inbox));
            assert_eq!(reply.header, header);
            assert_eq!(reply.rest.join(), record);
            assert_eq!(inbox.bytes(), b"next");
        }
    }
}
