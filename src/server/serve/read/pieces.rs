//! Pieces of a long answer: written over many turns, then sent from where they lie.
//!
//! Why        one buffer that grows would be copied each time, and keep twice what it needs.

use bytes::Bytes;
use net::buffer::{ReplyFrame, SHARED_MIN_BYTES};
use proto::jute::Writer;

/// Length at which a piece is closed.
const PIECE_BYTES: usize = 256 * 1024;

/// What an answer's fields are written to.
pub trait Sink {
    /// Appends fields.
    fn writer(&mut self) -> Writer<'_>;

    /// Appends a jute buffer whose bytes are shared, by reference when it is large.
    fn shared_buffer(&mut self, bytes: &Bytes);
}

impl Sink for ReplyFrame<'_> {
    fn writer(&mut self) -> Writer<'_> {
        ReplyFrame::writer(self)
    }

    fn shared_buffer(&mut self, bytes: &Bytes) {
        ReplyFrame::shared_buffer(self, bytes);
    }
}

/// An answer on its way.
#[derive(Debug, Default)]
pub struct Pieces {
    closed: Vec<Bytes>,
    closed_bytes: usize,
    open: Vec<u8>,
}

impl Pieces {
    /// Bytes so far.
    pub fn len_bytes(&self) -> usize {
        self.closed_bytes + self.open.len()
    }

    /// What it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.closed_bytes + self.open.capacity()
    }

    /// The end of a slice: a piece that is long enough is not added to.
    pub fn end_slice(&mut self) {
        if self.open.len() >= PIECE_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        let mut open = std::mem::take(&mut self.open);
        open.shrink_to_fit();
        self.push(Bytes::from(open));
    }

    fn push(&mut self, piece: Bytes) {
        self.closed_bytes += piece.len();
        self.closed.push(piece);
    }

    /// Appends everything to an answer.
    pub fn give(mut self, frame: &mut ReplyFrame<'_>) {
        self.close();
        self.closed.iter().for_each(|piece| frame.shared_raw(piece));
    }
}

impl Sink for Pieces {
    fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.open)
    }

    fn shared_buffer(&mut self, bytes: &Bytes) {
        self.writer().count(Some(bytes.len()));
        if bytes.len() < SHARED_MIN_BYTES {
            return self.writer().raw(bytes);
        }
        self.close();
        self.push(bytes.clone());
    }
}
