//! Buffer for the bytes that a connection has received and not yet handled.
//!
//! The socket writes into `space`, and the caller reports the count with `received`. It then calls `next_frame` until
//! no frame is left, and `release_idle_memory` before it waits. The caller passes the frame length limit, which may
//! differ before and after the handshake.
//!
//! Invariant: `block[head..tail]` holds the unhandled bytes. The block grows only as bytes arrive, at most doubling
//! each time, so a large length prefix alone allocates nothing.

use std::rc::Rc;

use proto::frame::{self, FrameError, HEADER_LEN, Split};

use super::pool::Pool;

/// If the leftover bytes fill at most 1/N of a block, they are copied out so that the block can return to the pool.
const COPY_OUT_DIVISOR: usize = 8;

/// The body of a frame, borrowed from the receive buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'b> {
    /// The body and all bytes received after it.
    with_rest: &'b [u8],
    len: usize,
}

impl<'b> Frame<'b> {
    /// Returns the body.
    pub fn bytes(self) -> &'b [u8] {
        &self.with_rest[..self.len]
    }

    /// Returns the body and all bytes received after it.
    pub(crate) fn with_rest(self) -> &'b [u8] {
        self.with_rest
    }
}

/// Received bytes, handed out frame by frame.
#[derive(Debug)]
pub struct ReceiveBuffer {
    pool: Rc<Pool>,
    /// Either empty, a block from the pool, an enlarged block, or a copy of only the leftover bytes.
    block: Vec<u8>,
    head: usize,
    tail: usize,
}

impl ReceiveBuffer {
    /// Creates an empty buffer. It takes memory on the first receive.
    pub fn new(pool: &Rc<Pool>) -> ReceiveBuffer {
        ReceiveBuffer {
            pool: Rc::clone(pool),
            block: Vec::new(),
            head: 0,
            tail: 0,
        }
    }

    /// Returns the unhandled bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.block[self.head..self.tail]
    }

    /// Returns the unhandled bytes for modification in place.
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.block[self.head..self.tail]
    }

    /// Appends bytes that were received elsewhere.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let space = self.space();
            let count = space.len().min(bytes.len());
            space[..count].copy_from_slice(&bytes[..count]);
            self.received(count);
            bytes = &bytes[count..];
        }
    }

    /// Moves the contents into a new buffer and leaves this one empty.
    #[must_use]
    pub fn take_all(&mut self) -> ReceiveBuffer {
        let empty = ReceiveBuffer::new(&self.pool);
        std::mem::replace(self, empty)
    }

    /// Moves as many bytes as fit into `room` and returns their count.
    pub(crate) fn take(&mut self, room: &mut [u8]) -> usize {
        let count = room.len().min(self.bytes().len());
        room[..count].copy_from_slice(&self.bytes()[..count]);
        self.skip(count);
        count
    }

    /// Returns the pool from which this buffer takes its blocks.
    pub(crate) fn pool(&self) -> &Rc<Pool> {
        &self.pool
    }

    /// Returns the bytes of memory that the buffer holds.
    pub fn held_bytes(&self) -> usize {
        self.block.capacity()
    }

    /// Returns the size of the buffered data. An incomplete first frame counts with its full declared length.
    pub fn claimed_bytes(&self) -> usize {
        let unhandled = self.bytes();
        if unhandled.is_empty() {
            return 0;
        }

        match frame::split(unhandled, usize::MAX) {
            Ok(Split::Partial { total_len }) => total_len,
            Ok(Split::Frame { .. }) | Err(_) => unhandled.len(),
        }
    }

    /// Discards the first `count_bytes`. Used for input that is not a frame, such as a four-letter command.
    ///
    /// # Panics
    /// If fewer bytes are buffered.
    pub fn skip(&mut self, count_bytes: usize) {
        assert!(
            count_bytes <= self.bytes().len(),
            "skipping {count_bytes} bytes of {}",
            self.bytes().len()
        );
        self.head += count_bytes;
    }

    /// Returns the body of the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// If the next length prefix is invalid. The rest of the stream cannot be parsed after that.
    pub fn next_frame(&mut self, len_max_bytes: usize) -> Result<Option<Frame<'_>>, FrameError> {
        match frame::split(self.bytes(), len_max_bytes)? {
            Split::Partial { .. } => Ok(None),
            Split::Frame { body_len } => {
                let body_at = self.head + HEADER_LEN;
                self.head = body_at + body_len;
                assert!(self.head <= self.tail, "a frame ends within the received bytes");
                Ok(Some(Frame {
                    with_rest: &self.block[body_at..self.tail],
                    len: body_len,
                }))
            }
        }
    }

    /// Iterates over the bodies of the complete frames that [`next_frame`](ReceiveBuffer::next_frame) will return,
    /// without consuming them.
    pub fn upcoming(&self, len_max_bytes: usize) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.bytes();
        std::iter::from_fn(move || match frame::split(rest, len_max_bytes) {
            Ok(Split::Frame { body_len }) => {
                let (body, after) = rest[HEADER_LEN..].split_at(body_len);
                rest = after;
                Some(body)
            }
            Ok(Split::Partial { .. }) | Err(_) => None,
        })
    }

    /// Returns the space to receive into, which is never empty. Call `received` to commit the bytes written there.
    pub fn space(&mut self) -> &mut [u8] {
        // An idle buffer has no block, or only a copy of its leftover bytes.
        if self.block.len() < self.pool.receive_len_bytes() {
            let mut block = self.pool.take_receive();
            let unhandled_len = self.tail - self.head;
            block[..unhandled_len].copy_from_slice(&self.block[self.head..self.tail]);
            self.block = block;
            self.head = 0;
            self.tail = unhandled_len;
        }
        if self.head == self.tail {
            self.head = 0;
            self.tail = 0;
        }
        if self.tail == self.block.len() {
            self.make_room();
        }
        &mut self.block[self.tail..]
    }

    /// Makes room when the block is used up to its end: moves the unhandled bytes to the front, or grows the block if
    /// they fill it.
    fn make_room(&mut self) {
        if self.head > 0 {
            self.block.copy_within(self.head.., 0);
            self.tail -= self.head;
            self.head = 0;
            return;
        }

        // Grow no further than the end of the frame, so that data after a large frame goes into a normal-size block
        // again.
        let frame_len = match frame::split(self.bytes(), usize::MAX) {
            Ok(Split::Partial { total_len }) => total_len,
            Ok(Split::Frame { .. }) | Err(_) => usize::MAX,
        };
        // The block gains at least one byte, because `space` must never return an empty slice. The block at most
        // doubles, so that a large length prefix alone allocates little.
        let old_len = self.block.len();
        let new_len_min = old_len + 1;
        let new_len_max = old_len * 2;
        let new_len = frame_len.min(new_len_max).max(new_len_min);
        self.block.reserve_exact(new_len - old_len);
        self.block.resize(new_len, 0);
    }

    /// Records that `count_bytes` were written to the start of `space`.
    ///
    /// # Panics
    /// If that is more than `space` holds.
    pub fn received(&mut self, count_bytes: usize) {
        assert!(
            count_bytes <= self.block.len() - self.tail,
            "received more than there was space for"
        );
        self.tail += count_bytes;
    }

    /// Releases all memory except for the bytes of an incomplete frame. Called before the connection waits.
    pub fn release_idle_memory(&mut self) {
        let unhandled_len = self.tail - self.head;
        let block_len = self.pool.receive_len_bytes();
        let has_block = self.block.len() >= block_len;
        let is_cheap_to_copy = unhandled_len <= block_len / COPY_OUT_DIVISOR;
        if !has_block || !is_cheap_to_copy {
            return;
        }

        let leftover = self.bytes().to_vec();
        let block = std::mem::replace(&mut self.block, leftover);
        self.pool.give_receive(block);
        self.head = 0;
        self.tail = unhandled_len;
    }
}

impl Drop for ReceiveBuffer {
    fn drop(&mut self) {
        self.pool.give_receive(std::mem::take(&mut self.block));
    }
}

#[cfg(test)]
mod tests {
    use super::super::pool::BLOCK_BYTES;
    use super::*;

    fn frame_of(body: &[u8]) -> Vec<u8> {
        [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat()
    }

    #[test]
    fn frames_are_reassembled_from_any_split() {
        let lens = [0, 1, 100, BLOCK_BYTES - 4, BLOCK_BYTES, 50_000, 3];
        let bodies: Vec<Vec<u8>> = (0..).zip(lens).map(|(byte, len)| vec![byte; len]).collect();
        let stream: Vec<u8> = bodies.iter().flat_map(|body| frame_of(body)).collect();
        for step in [1, 3, 4, 5, 1000, 16_384, 70_000] {
            let mut buffer = ReceiveBuffer::new(&Pool::new());
            let mut seen = Vec::new();
            for piece in stream.chunks(step) {
                buffer.append(piece);
                let upcoming: Vec<Vec<u8>> = buffer.upcoming(100_000).map(<[u8]>::to_vec).collect();
                assert!(bodies[seen.len()..].starts_with(&upcoming), "split every {step} bytes");

                let whole = seen.len() + upcoming.len();
                while let Some(frame) = buffer.next_frame(100_000).unwrap() {
                    seen.push(frame.bytes().to_vec());
                }
                assert_eq!(seen.len(), whole, "next_frame returns the frames that upcoming listed");
                buffer.release_idle_memory();
            }
            assert!(seen == bodies, "split every {step} bytes");
            assert_eq!(buffer.block.capacity(), 0, "an idle buffer holds no memory");
        }
    }

    #[test]
    fn a_claimed_length_reserves_nothing() {
        let mut buffer = ReceiveBuffer::new(&Pool::new());
        // A length prefix that claims a megabyte, and the first byte of the body.
        buffer.append(&[0, 0x0f, 0xff, 0xff, 1]);
        assert_eq!(buffer.next_frame(frame::LEN_MAX_DEFAULT), Ok(None));

        buffer.release_idle_memory();
        assert!(
            buffer.block.capacity() < 64,
            "{} bytes held for 5",
            buffer.block.capacity()
        );

        // The block is at most twice as long as the 5 + 40,000 bytes that have arrived.
        buffer.append(&vec![0; 40_000]);
        assert!(buffer.block.len() <= 2 * 40_005);
    }

    #[test]
    fn a_bad_length_is_an_error_and_stays_one() {
        let mut buffer = ReceiveBuffer::new(&Pool::new());
        buffer.append(&[0xff; 8]);
        assert!(buffer.next_frame(10).is_err());
        assert!(buffer.next_frame(10).is_err());
    }

    #[test]
    fn blocks_go_back_to_the_pool() {
        let pool = Pool::new();
        let mut buffer = ReceiveBuffer::new(&pool);
        buffer.append(&frame_of(b"x"));
        let lent = buffer.block.as_ptr();
        assert_eq!(buffer.next_frame(10).unwrap().map(Frame::bytes), Some(&b"x"[..]));

        buffer.release_idle_memory();
        let returned = pool.take_receive();
        assert_eq!(returned.as_ptr(), lent);
    }
}
