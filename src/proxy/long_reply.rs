//! Collects a long reply in pieces of one size, which the client's connection takes over and frees as it sends them.
//!
//! A buffer that grows would leave its smaller predecessors with the allocator, and a copy would double the memory. Pieces
//! are reused, so the memory that is counted is the memory that the process has.
//!
//! Invariant: the client gets no part of a reply until all of it has arrived, so the session can move until then.

use net::buffer::ReceiveBuffer;
use proto::frame::{self, HEADER_LEN, Split};
use proto::jute::decode;
use proto::record::{ReplyHeader, xid};

use crate::core::REPLY_HEADER_LEN;

/// Frames with more bytes than this are long. They would not fit into a receive buffer.
const SHORT_LEN_MAX: usize = 64 * 1024;
/// The size of a piece.
const PIECE_BYTES: usize = 64 * 1024;

/// A reply that is being received.
pub struct LongReply {
    /// All that a session needs to know about a reply.
    pub header: ReplyHeader,
    /// The bytes after the header.
    pub pieces: Vec<Vec<u8>>,
    missing_bytes: usize,
}

impl LongReply {
    /// Takes the header from `inbox`, if that starts with an incomplete long reply of at most `len_max` bytes.
    pub fn begin(inbox: &mut ReceiveBuffer, len_max: usize) -> Option<Box<LongReply>> {
        let Ok(Split::Partial { total_len }) = frame::split(inbox.bytes(), len_max) else { return None };
        let header: ReplyHeader = decode(inbox.bytes().get(HEADER_LEN..)?).ok()?;
        // A session needs the whole of a notification.
        if total_len <= SHORT_LEN_MAX || header.xid == xid::NOTIFICATION {
            return None;
        }
        let taken = HEADER_LEN + REPLY_HEADER_LEN;
        inbox.skip(taken);
        Some(Box::new(LongReply { header, pieces: Vec::new(), missing_bytes: total_len - taken }))
    }

    /// Takes the reply's next bytes from `inbox`, and returns whether it is complete.
    pub fn fill(&mut self, inbox: &mut ReceiveBuffer) -> bool {
        while self.missing_bytes > 0 && !inbox.bytes().is_empty() {
            let unfinished = self.pieces.pop_if(|piece| piece.len() < PIECE_BYTES);
            let mut piece = unfinished.unwrap_or_else(|| Vec::with_capacity(PIECE_BYTES.min(self.missing_bytes)));
            let count = (PIECE_BYTES - piece.len()).min(self.missing_bytes).min(inbox.bytes().len());
            piece.extend_from_slice(&inbox.bytes()[..count]);
            inbox.skip(count);
            self.missing_bytes -= count;
            self.pieces.push(piece);
        }
        self.missing_bytes == 0
    }

    pub fn held_bytes(&self) -> usize {
        self.pieces.len() * PIECE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use net::buffer::Pool;
    use proto::jute::encode;

    use super::*;

    #[test]
    fn a_reply_is_collected_up_to_the_next_frame_however_it_is_split() {
        let header = ReplyHeader { xid: 1, zxid: 2, err: 0 };
        for (len, read_len) in
            [(PIECE_BYTES, 1), (2 * PIECE_BYTES, 7), (PIECE_BYTES + 1, 5000), (SHORT_LEN_MAX - 19, 3)]
        {
            let record: Vec<u8> = (0..=250).cycle().take(len).collect();
            let prefix = ((REPLY_HEADER_LEN + len) as u32).to_be_bytes();
            let (mut inbox, mut reply) = (ReceiveBuffer::new(&Pool::new()), None);
            for bytes in [&prefix[..], &encode(&header), &record, b"next"].concat().chunks(read_len) {
                inbox.space()[..bytes.len()].copy_from_slice(bytes);
                inbox.received(bytes.len());
                reply = reply.or_else(|| LongReply::begin(&mut inbox, usize::MAX));
                reply.iter_mut().for_each(|reply| _ = reply.fill(&mut inbox));
            }
            let mut reply = reply.unwrap();
            assert!(reply.fill(&mut inbox) && reply.header == header && reply.pieces.concat() == record);
            assert_eq!(inbox.bytes(), b"next");
        }
    }
}
