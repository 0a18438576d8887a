//! Copies of requests that must outlive the receive buffer, because they wait for a commit or for an earlier request.
//!
//! Call `RequestCopier::body` for each frame from `next_frame` that has to wait, and `clear` before the next receive.
//! Clients send requests in bursts, so one shared copy of the received bytes replaces two allocations per request.
//!
//! Invariant: the returned bytes equal the frame's. A request keeps at most [`SHARED_COPY_MAX_BYTES`] alive in addition
//! to its own bytes.

use bytes::Bytes;

use super::Frame;

/// Maximum size of a shared copy. A longer frame gets its own copy.
pub(crate) const SHARED_COPY_MAX_BYTES: usize = 16 * 1024;

/// Copies request bodies out of a receive buffer. The requests of one turn share one allocation.
#[derive(Debug, Default)]
pub struct RequestCopier {
    copy: Bytes,
    /// The distance in bytes from the start of `copy` to the end of the received data. A frame's offset in `copy` is
    /// computed from this, because a frame knows only how many received bytes follow it. It is 0 while there is no
    /// copy.
    distance_to_end: usize,
}

impl RequestCopier {
    /// Returns an owned copy of the frame's bytes, starting at `from`.
    ///
    /// All frames between two calls of [`clear`](RequestCopier::clear) must come from one receive buffer, in order,
    /// with nothing received in between.
    ///
    /// # Panics
    /// If the frame is shorter than `from`.
    pub fn body(&mut self, frame: Frame<'_>, from: usize) -> Bytes {
        let body = &frame.bytes()[from..];
        if body.is_empty() || body.len() > SHARED_COPY_MAX_BYTES {
            return Bytes::copy_from_slice(body);
        }

        let from_here = &frame.with_rest()[from..];
        // Both lengths end where the received data ends, so their difference is the body's offset in the shared copy.
        let at = match self.distance_to_end.checked_sub(from_here.len()) {
            Some(at) if at + body.len() <= self.copy.len() => at,
            // The shared copy does not hold the whole body, so a new one starts here.
            _ => {
                let len = from_here.len().min(SHARED_COPY_MAX_BYTES);
                self.copy = Bytes::copy_from_slice(&from_here[..len]);
                self.distance_to_end = from_here.len();
                0
            }
        };
        self.copy.slice(at..at + body.len())
    }

    /// Drops the shared copy. Call this before receiving more, which invalidates the positions.
    pub fn clear(&mut self) {
        *self = RequestCopier::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::{Pool, ReceiveBuffer};

    /// A limit that no frame of these tests reaches.
    const FRAME_LEN_MAX: usize = 100_000;

    fn frames_of(bodies: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for body in bodies {
            bytes.extend_from_slice(&u32::try_from(body.len()).unwrap().to_be_bytes());
            bytes.extend_from_slice(body);
        }
        bytes
    }

    fn received(bytes: &[u8]) -> ReceiveBuffer {
        let mut buffer = ReceiveBuffer::new(&Pool::new());
        buffer.append(bytes);
        buffer
    }

    #[test]
    fn copies_equal_the_received_bytes() {
        let lens = [8, 9, 100, 8, 5_000, 9_000, 3_000, 20_000, 30, 16_392, 17];
        let bodies: Vec<Vec<u8>> = lens
            .iter()
            .enumerate()
            .map(|(number, &len)| vec![number as u8; len])
            .collect();
        // Try every subset of the frames.
        for chosen in 0..1_u32 << lens.len() {
            let mut buffer = received(&frames_of(&bodies));
            let mut copier = RequestCopier::default();
            for (number, body) in bodies.iter().enumerate() {
                let frame = buffer.next_frame(FRAME_LEN_MAX).unwrap().unwrap();
                if chosen & (1 << number) != 0 {
                    assert_eq!(copier.body(frame, 8), body[8..], "frame {number} of choice {chosen:b}");
                }
            }
        }
    }

    #[test]
    fn small_requests_share_and_large_ones_do_not() {
        let bodies = [vec![1; 100], vec![2; 200], vec![3; SHARED_COPY_MAX_BYTES + 1]];
        let mut buffer = received(&frames_of(&bodies));
        let mut copier = RequestCopier::default();
        let mut next = || copier.body(buffer.next_frame(FRAME_LEN_MAX).unwrap().unwrap(), 0);
        let first = next();
        let second = next();
        let large = next();
        // In a shared copy, only a length prefix separates two bodies.
        let distance = second.as_ptr() as usize - first.as_ptr() as usize;
        assert_eq!(distance, first.len() + proto::frame::HEADER_LEN, "one copy");
        assert_eq!(large.len(), SHARED_COPY_MAX_BYTES + 1);
        assert!(large.is_unique(), "a large request has its own allocation");
    }
}
