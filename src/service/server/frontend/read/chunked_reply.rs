//! A long reply that is written in chunks over many turns and then sent without copying.
//!
//! A single growing buffer would be copied on every reallocation and could hold twice the memory that it needs.

use bytes::Bytes;
use net::buffer::{ReplyFrame, SHARED_MIN_BYTES};
use proto::jute::Writer;

/// The length at which a chunk is closed.
const CHUNK_BYTES: usize = 256 * 1024;

/// A destination for the fields of a reply.
pub(crate) trait Sink {
    /// Returns a writer that appends fields.
    fn writer(&mut self) -> Writer<'_>;

    /// Appends a jute buffer whose bytes are shared, by reference when it is large.
    fn shared_buffer(&mut self, bytes: &Bytes) {
        self.writer().count(Some(bytes.len()));
        self.shared_raw(bytes);
    }

    /// Like `shared_buffer`, without the length prefix.
    fn shared_raw(&mut self, bytes: &Bytes);
}

impl Sink for ReplyFrame<'_> {
    fn writer(&mut self) -> Writer<'_> {
        ReplyFrame::writer(self)
    }

    fn shared_raw(&mut self, bytes: &Bytes) {
        ReplyFrame::shared_raw(self, bytes);
    }
}

/// A reply that is being built in chunks.
#[derive(Debug, Default)]
pub(crate) struct ChunkedReply {
    /// The complete chunks, in order.
    closed: Vec<Bytes>,
    closed_bytes: usize,
    /// The chunk that is being written.
    open: Vec<u8>,
}

impl ChunkedReply {
    /// Returns the length so far, in bytes.
    pub(crate) fn len_bytes(&self) -> usize {
        self.closed_bytes + self.open.len()
    }

    /// Returns the memory used, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.closed_bytes + self.open.capacity()
    }

    /// Ends a slice, closing the current chunk if it is long enough.
    pub(crate) fn end_slice(&mut self) {
        if self.open.len() >= CHUNK_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        let mut open = std::mem::take(&mut self.open);
        open.shrink_to_fit();
        self.push(Bytes::from(open));
    }

    fn push(&mut self, chunk: Bytes) {
        self.closed_bytes += chunk.len();
        self.closed.push(chunk);
    }

    /// Appends all chunks to `frame`.
    pub(crate) fn append_to(self, frame: &mut ReplyFrame<'_>) {
        for chunk in self.into_chunks() {
            frame.shared_raw(&chunk);
        }
    }

    /// Appends all chunks of `other`, the long ones without a copy.
    pub(crate) fn append(&mut self, other: ChunkedReply) {
        for chunk in other.into_chunks() {
            self.shared_raw(&chunk);
        }
    }

    /// Closes the current chunk, and returns all of them in order.
    pub(crate) fn into_chunks(mut self) -> impl Iterator<Item = Bytes> {
        self.close();
        self.closed.into_iter()
    }
}

impl Sink for ChunkedReply {
    fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.open)
    }

    fn shared_raw(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_MIN_BYTES {
            self.writer().raw(bytes);
            return;
        }
        self.close();
        self.push(bytes.clone());
    }
}
