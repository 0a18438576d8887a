//! Receives into reference-counted blocks, for peer connections whose bytes are decoded elsewhere.
//!
//! The socket writes into the free part of the current block, and the written bytes are split off as `Bytes`. All peers
//! of one executor share the block, so a thousand small packets cost one allocation and an idle peer holds no memory. A
//! slice keeps its whole block alive, so slices should be dropped soon.
//!
//! Invariant: slices never overlap, and bytes that were split off are never written again.

use std::{
    cell::RefCell,
    io,
    task::{Poll, ready},
};

use bytes::{Bytes, BytesMut};

/// Size of a block.
const BLOCK_BYTES: usize = 256 * 1024;

/// A block with less free space than this is replaced, unless the caller wants no more than is left. Using up the
/// remainder is not worthwhile, because a short receive costs as many system calls as a long one.
const ROOM_MIN_BYTES: usize = 16 * 1024;

/// Maximum bytes per receive: about 20 us of copying, after which other tasks can run.
const RECEIVE_MAX_BYTES: usize = 128 * 1024;

/// The block that an executor currently receives into.
#[derive(Debug, Default)]
pub struct Blocks {
    /// The part of the current block that nothing has been received into yet.
    free: RefCell<BytesMut>,
}

impl Blocks {
    /// Creates an empty instance. Memory is allocated on the first receive.
    pub fn new() -> Blocks {
        Blocks::default()
    }

    /// Calls `receive` with space for at most `len_max_bytes`. Returns the received bytes and whether they filled that
    /// space.
    pub(crate) fn poll_receive(
        &self,
        len_max_bytes: usize,
        receive: impl FnOnce(&mut [u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<(Bytes, bool)>> {
        assert!(
            len_max_bytes > 0,
            "a zero-length receive is indistinguishable from the end of the stream"
        );

        let mut block = self.free.borrow_mut();
        if block.len() < ROOM_MIN_BYTES.min(len_max_bytes) {
            *block = BytesMut::zeroed(BLOCK_BYTES);
        }

        let room = block.len().min(len_max_bytes).min(RECEIVE_MAX_BYTES);
        let count_bytes = ready!(receive(&mut block[..room]))?;
        assert!(count_bytes <= room, "received more than there was room for");
        let bytes = block.split_to(count_bytes).freeze();
        Poll::Ready(Ok((bytes, count_bytes == room)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A limit that is higher than any receive.
    const UNLIMITED: usize = 1 << 20;

    struct Received {
        bytes: Bytes,
        /// The space that the receive was given.
        offered: usize,
    }

    /// Receives `len` bytes that all have the value `byte`.
    fn receive(blocks: &Blocks, len_max: usize, byte: u8, len: usize) -> Received {
        let mut offered = 0;
        let polled = blocks.poll_receive(len_max, |room| {
            offered = room.len();
            room[..len].fill(byte);
            Poll::Ready(Ok(len))
        });
        let Poll::Ready(Ok((bytes, was_full))) = polled else {
            panic!("{polled:?}")
        };
        assert_eq!(was_full, len == offered);
        Received { bytes, offered }
    }

    #[test]
    fn small_slices_share_a_block_and_keep_their_contents() {
        let blocks = Blocks::new();
        let slices: Vec<Bytes> = (0..=255)
            .map(|byte| receive(&blocks, UNLIMITED, byte, 100).bytes)
            .collect();

        for (byte, slice) in slices.iter().enumerate() {
            assert_eq!(slice.as_ref(), [byte as u8; 100], "slice {byte}");
        }
        for pair in slices.windows(2) {
            assert_eq!(
                pair[0].as_ptr_range().end,
                pair[1].as_ptr(),
                "all 25 KB come from one block"
            );
        }
    }

    #[test]
    fn offered_space_is_limited_by_the_request_and_the_receive_maximum() {
        let blocks = Blocks::new();
        let offered = |len_max, len| receive(&blocks, len_max, 1, len).offered;

        assert_eq!(offered(10, 10), 10);
        assert_eq!(offered(UNLIMITED, RECEIVE_MAX_BYTES), RECEIVE_MAX_BYTES);
        let rest = BLOCK_BYTES - RECEIVE_MAX_BYTES - 10;
        assert_eq!(offered(UNLIMITED, rest - 100), rest, "the rest of the block");
        assert_eq!(offered(100, 100), 100, "a little room is enough when little is wanted");
        assert_eq!(offered(UNLIMITED, 1), RECEIVE_MAX_BYTES, "a new block");
    }

    #[test]
    fn a_pending_receive_consumes_no_space() {
        let blocks = Blocks::new();
        let first = receive(&blocks, UNLIMITED, 1, 5).bytes;
        assert!(blocks.poll_receive(UNLIMITED, |_| Poll::Pending).is_pending());
        let second = receive(&blocks, UNLIMITED, 2, 5).bytes;
        assert_eq!(first.as_ptr_range().end, second.as_ptr());
    }
}
