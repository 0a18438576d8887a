//! The packets that a turn has queued for the connections of the quorum port.
//!
//! A leader sends the same proposals to all followers that keep up. They are encoded once, into [`SharedProposals`],
//! and the [`SendQueue`] of each follower refers to a range of them.
//!
//! Invariant: a queue returns its packets in the order in which they were added. All queues are emptied whenever the
//! shared proposals are taken, because their ranges are then no longer valid.

use std::mem;
use std::ops::Range;

use bytes::Bytes;
use codec::quorum::{self, PeerPacket};
use ids::Zxid;
use zab::message::Packet;

/// Payloads and runs of packets of at least this size are sent without copying.
const SHARED_LEN_MIN: usize = 8 * 1024;
/// The most memory that a buffer keeps for encoding the next packets.
const ENCODED_KEPT_MAX_BYTES: usize = 256 * 1024;

/// The encoded proposals of this turn.
#[derive(Default)]
pub(crate) struct SharedProposals {
    encoded: Vec<u8>,
    /// The zxid of each proposal, and its position in `encoded`.
    packets: Vec<(Zxid, Range<usize>)>,
}

/// The packets of this turn for one connection.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    spans: Vec<Span>,
    /// Encoded packets that follow `spans`.
    encoded: Vec<u8>,
    /// The index of the shared proposal that this connection probably gets next.
    next_shared: usize,
}

/// Consecutive bytes of a queue.
#[derive(Debug)]
enum Span {
    Own(Bytes),
    /// A range of the bytes of the shared proposals.
    Shared(Range<usize>),
}

impl SharedProposals {
    /// Takes the encoded proposals, for [`SendQueue::drain`].
    pub(crate) fn take(&mut self) -> Bytes {
        self.packets.clear();
        take_encoded(&mut self.encoded)
    }

    /// Returns the index of a proposal, and encodes it unless it is at `expected`. A follower that lags behind the
    /// others thus gets its own copies, without a search.
    fn find_or_encode(&mut self, expected: usize, zxid: Zxid, entry: Bytes) -> usize {
        if self.packets.get(expected).is_some_and(|(found, _)| *found == zxid) {
            return expected;
        }
        let start = self.encoded.len();
        quorum::encode(&PeerPacket::Zab(Packet::Proposal { zxid, entry }), &mut self.encoded);
        self.packets.push((zxid, start..self.encoded.len()));
        self.packets.len() - 1
    }
}

impl SendQueue {
    /// Whether nothing is queued.
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.encoded.is_empty()
    }

    /// Encodes a packet.
    pub(crate) fn push(&mut self, packet: &PeerPacket) {
        if let Some(rest) = quorum::encode_around(packet, SHARED_LEN_MIN, &mut self.encoded) {
            self.push_raw(rest.payload);
            self.encoded.extend(rest.tail);
        }
    }

    /// Adds a proposal that other connections may get in this turn too.
    pub(crate) fn push_proposal(&mut self, zxid: Zxid, entry: Bytes, shared: &mut SharedProposals) {
        if entry.len() >= SHARED_LEN_MIN {
            return self.push(&PeerPacket::Zab(Packet::Proposal { zxid, entry }));
        }
        let index = shared.find_or_encode(self.next_shared, zxid, entry);
        self.next_shared = index + 1;
        let (_, packet) = &shared.packets[index];

        self.seal_encoded();
        match self.spans.last_mut() {
            Some(Span::Shared(run)) if run.end == packet.start => run.end = packet.end,
            _ => self.spans.push(Span::Shared(packet.clone())),
        }
    }

    /// Adds bytes without encoding or copying them.
    pub(crate) fn push_raw(&mut self, bytes: Bytes) {
        self.seal_encoded();
        self.spans.push(Span::Own(bytes));
    }

    /// Empties the queue, and returns its bytes. `proposals` is the result of [`SharedProposals::take`].
    pub(crate) fn drain(&mut self, proposals: &Bytes) -> impl Iterator<Item = Bytes> {
        self.seal_encoded();
        self.next_shared = 0;
        self.spans.drain(..).map(|span| match span {
            Span::Own(bytes) => bytes,
            Span::Shared(run) => proposals.slice(run),
        })
    }

    /// Moves the encoded packets to `spans`, so that bytes queued later cannot overtake them.
    #[inline]
    fn seal_encoded(&mut self) {
        if !self.encoded.is_empty() {
            self.spans.push(Span::Own(take_encoded(&mut self.encoded)));
        }
    }
}

/// Takes the contents of a buffer, and leaves it with room for as many bytes, because growing it would copy them.
fn take_encoded(buffer: &mut Vec<u8>) -> Bytes {
    if buffer.len() < SHARED_LEN_MIN {
        // A few bytes must not keep a large buffer allocated while they wait for the socket.
        let bytes = Bytes::copy_from_slice(buffer);
        buffer.clear();
        return bytes;
    }
    let capacity = buffer.len().next_power_of_two().min(ENCODED_KEPT_MAX_BYTES);
    mem::replace(buffer, Vec::with_capacity(capacity)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(number: u64, len: usize) -> Packet {
        Packet::Proposal {
            zxid: Zxid::from_u64(number),
            entry: vec![number as u8; len].into(),
        }
    }

    /// Queues the packets of each connection in one turn, and checks that each gets the bytes that encoding them gives.
    /// Returns the number of shared bytes.
    fn send_turn(queues: &mut [SendQueue; 2], shared: &mut SharedProposals, packets: [&[Packet]; 2]) -> usize {
        let mut expected = [Vec::new(), Vec::new()];
        for (index, queue) in queues.iter_mut().enumerate() {
            for packet in packets[index] {
                quorum::encode(&PeerPacket::Zab(packet.clone()), &mut expected[index]);
                match packet.clone() {
                    Packet::Proposal { zxid, entry } => queue.push_proposal(zxid, entry, shared),
                    other => queue.push(&PeerPacket::Zab(other)),
                }
            }
        }

        let proposals = shared.take();
        for (queue, expected) in queues.iter_mut().zip(expected) {
            let sent: Vec<u8> = queue.drain(&proposals).flatten().collect();
            assert_eq!(sent, expected);
            assert!(queue.is_empty());
        }
        proposals.len()
    }

    #[test]
    fn followers_that_keep_up_share_the_encoded_proposals() {
        let mut queues = Default::default();
        let mut shared = SharedProposals::default();
        for count in [1, 200, 3] {
            let packets: Vec<_> = (1..=count).map(|number| proposal(number, 100)).collect();
            let for_one = send_turn(&mut queues, &mut shared, [&packets, &[]]);
            let for_both = send_turn(&mut queues, &mut shared, [&packets, &packets]);
            assert_eq!(for_both, for_one);
        }
    }

    #[test]
    fn each_follower_gets_its_own_packets_in_order() {
        let commit = Packet::Commit {
            zxid: Zxid::from_u64(1),
        };
        let packets = [
            proposal(1, 10),
            proposal(2, 20),
            commit,
            proposal(3, 30),
            proposal(4, SHARED_LEN_MIN),
            proposal(5, 50),
        ];
        let mut queues = Default::default();
        let mut shared = SharedProposals::default();
        for split in 0..packets.len() {
            let (head, tail) = packets.split_at(split);
            for part in [head, tail] {
                send_turn(&mut queues, &mut shared, [&packets, part]);
                send_turn(&mut queues, &mut shared, [part, &packets]);
            }
        }
    }
}
