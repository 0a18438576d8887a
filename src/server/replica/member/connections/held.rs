//! A learner's requests that the leader has read but cannot order yet. Holding them lets the leader read the
//! acknowledgements and pongs that follow them.
//!
//! Invariant: the packets leave in the order in which they arrived, and exceed [`HELD_MAX_BYTES`] by at most one.

use std::collections::VecDeque;

use bytes::Bytes;
use codec::quorum::PeerPacket;
use zab::message::Packet;

/// The memory from which a learner's connection is no longer read. That is twice the writes that a frontend forwards
/// with the default settings before it waits for their results.
const HELD_MAX_BYTES: usize = 16 << 20;

/// The held packets of one connection.
#[derive(Debug, Default)]
pub struct HeldRequests {
    /// Each packet with the memory that it takes.
    packets: VecDeque<(PeerPacket, usize)>,
    bytes: usize,
}

impl HeldRequests {
    /// Whether `packet` must wait while the leader cannot order requests.
    pub fn applies_to(&self, packet: &PeerPacket) -> bool {
        match packet {
            PeerPacket::Request(_) | PeerPacket::Revalidate { .. } => true,
            // PAUSED promises that no request follows.
            PeerPacket::Zab(Packet::Paused) => !self.is_empty(),
            _ => false,
        }
    }

    /// Holds a packet that was decoded from `encoded_len` bytes.
    pub fn push(&mut self, mut packet: PeerPacket, encoded_len: usize) {
        if let PeerPacket::Request(request) = &mut packet {
            // The body is a slice of a receive buffer, and would keep all of that allocated.
            request.body = Bytes::copy_from_slice(&request.body);
        }
        let bytes = size_of::<PeerPacket>() + encoded_len;
        self.bytes += bytes;
        self.packets.push_back((packet, bytes));
    }

    /// Takes the oldest packet.
    pub fn pop(&mut self) -> Option<PeerPacket> {
        let (packet, bytes) = self.packets.pop_front()?;
        self.bytes -= bytes;
        if self.packets.is_empty() {
            self.packets.shrink_to_fit();
        }
        Some(packet)
    }

    /// Whether no packet is held.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    /// Whether no further packet may be read.
    pub fn is_full(&self) -> bool {
        self.bytes >= HELD_MAX_BYTES
    }
}

#[cfg(test)]
mod tests {
    use ids::SessionId;

    use super::*;

    #[test]
    fn requests_are_held_in_order_up_to_the_bound_and_paused_follows_them() {
        let request = |session| PeerPacket::Revalidate {
            session: SessionId::new(session),
            timeout_ms: 4000,
            moved_after: None,
        };
        let paused = PeerPacket::Zab(Packet::Paused);
        let mut held = HeldRequests::default();
        assert!(!held.applies_to(&paused));

        held.push(request(1), HELD_MAX_BYTES / 2);
        assert!(held.applies_to(&paused));
        assert!(!held.applies_to(&PeerPacket::Progress));
        assert!(!held.is_full());
        held.push(request(2), HELD_MAX_BYTES / 2);
        assert!(held.is_full());

        assert_eq!(held.pop(), Some(request(1)));
        assert!(!held.is_full());
    }
}
