//! Receives the bytes of a peer that is not being served, so that the peer's send does not block.
//!
//! Some clients read nothing while they send. If such a client's requests were left in the socket until it has read its
//! replies, each side would wait for the other.
//!
//! Invariant: [`poll_receive`](Connection::poll_receive) returns the bytes that were read ahead first, in order, and
//! only then the end of the stream. The caller bounds their memory.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};

use super::Connection;
use crate::buffer::ReceiveBuffer;

/// The memory of a chunk besides its bytes: its place in a queue that may be half empty, and the allocator's rounding.
const CHUNK_OVERHEAD_BYTES: usize = 3 * size_of::<Bytes>();

/// A connection reads ahead until it holds this multiple of the memory that is still free. One client can thus use most
/// of that memory, and each flood leaves some for the next client.
const FREE_MULTIPLE: usize = 8;

/// Returns whether a connection that has read `ahead_bytes` ahead may read more, while `free_bytes` are left for all.
pub fn may_read_ahead(ahead_bytes: usize, free_bytes: usize) -> bool {
    ahead_bytes / FREE_MULTIPLE < free_bytes
}

/// The bytes that have left the socket, and that the reader has not taken yet.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    chunks: VecDeque<Bytes>,
    held_bytes: usize,
    /// Whether the stream ends after the chunks.
    has_ended: bool,
}

impl ReadAhead {
    fn push(&mut self, bytes: &[u8]) {
        self.held_bytes += CHUNK_OVERHEAD_BYTES + bytes.len();
        self.chunks.push_back(Bytes::copy_from_slice(bytes));
    }

    /// Moves as much of the oldest chunk to `inbox` as one receive would. Returns the count, or 0 without a chunk.
    fn move_to(&mut self, inbox: &mut ReceiveBuffer) -> usize {
        let Some(chunk) = self.chunks.front_mut() else { return 0 };
        let space = inbox.space();
        let count = space.len().min(chunk.len());
        chunk.copy_to_slice(&mut space[..count]);
        inbox.received(count);

        self.held_bytes -= count;
        if chunk.is_empty() {
            self.chunks.pop_front();
            self.held_bytes -= CHUNK_OVERHEAD_BYTES;
        }
        count
    }
}

impl Connection {
    /// Receives once, and keeps the bytes for later calls of [`poll_receive`](Self::poll_receive) with `inbox`. Stays
    /// pending for ever once the stream has ended or is broken.
    pub fn poll_read_ahead(&self, cx: &mut Context<'_>, inbox: &ReceiveBuffer) -> Poll<()> {
        if self.read_ahead.borrow().as_ref().is_some_and(|ahead| ahead.has_ended) {
            return Poll::Pending;
        }
        let mut block = ReceiveBuffer::new(inbox.pool());
        let received = ready!(self.poll_stream(cx, &mut block));

        let mut ahead = self.read_ahead.borrow_mut();
        let ahead = ahead.get_or_insert_default();
        if matches!(received, Ok(0) | Err(_)) {
            ahead.has_ended = true;
            return Poll::Pending;
        }
        ahead.push(block.bytes());
        Poll::Ready(())
    }

    /// Returns the memory of the bytes that were read ahead.
    #[inline]
    pub fn read_ahead_bytes(&self) -> usize {
        self.read_ahead.borrow().as_ref().map_or(0, |ahead| ahead.held_bytes)
    }

    /// Makes one receive from the bytes that were read ahead. 0 means the end of the stream.
    #[cold]
    pub(super) fn receive_read_ahead(&self, inbox: &mut ReceiveBuffer) -> usize {
        let mut slot = self.read_ahead.borrow_mut();
        let Some(ahead) = slot.as_mut().filter(|_| !self.is_closed()) else {
            return 0;
        };
        let count = ahead.move_to(inbox);
        slot.take_if(|ahead| ahead.chunks.is_empty() && !ahead.has_ended);
        count
    }
}
