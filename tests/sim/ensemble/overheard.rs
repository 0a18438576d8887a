//! What a learner says to its leader, as far as it is a promise: taken from the bytes themselves, so that nothing has to be
//! believed of who says it.

use proto::quorum::{Decoder, Limits, RawPacket, kind};

use crate::check::Seen;
use crate::network::NodeId;

const LIMITS: Limits = Limits { data_len_max: 1 << 20 };

/// One connection of a learner to a leader.
pub struct Overheard {
    member: NodeId,
    from_learner: Packets,
    /// Heard until the leader has named its epoch.
    from_leader: Packets,
    epoch: Option<u32>,
}

struct Packets {
    decoder: Decoder,
    received: Vec<u8>,
}

impl Packets {
    fn new() -> Packets {
        Packets { decoder: Decoder::new(LIMITS), received: Vec::new() }
    }

    fn next(&mut self) -> Option<RawPacket> {
        let (packet, len) = self.decoder.decode(&self.received).expect("members send packets")?;
        self.received.drain(..len);
        Some(packet)
    }
}

impl Overheard {
    /// Of this learner.
    pub fn new(member: NodeId) -> Overheard {
        Overheard { member, from_learner: Packets::new(), from_leader: Packets::new(), epoch: None }
    }

    /// The leader has said something.
    pub fn hear_leader(&mut self, bytes: &[u8]) {
        if self.epoch.is_some() {
            return;
        }
        self.from_leader.received.extend_from_slice(bytes);
        while let Some(packet) = self.from_leader.next() {
            if packet.kind == kind::LEADER_INFO {
                self.epoch = Some((packet.zxid >> 32) as u32);
                return;
            }
        }
    }

    /// The learner says something. What it promises by that.
    pub fn hear_learner(&mut self, bytes: &[u8]) -> Vec<Seen> {
        self.from_learner.received.extend_from_slice(bytes);
        let mut promises = Vec::new();
        while let Some(packet) = self.from_learner.next() {
            match packet.kind {
                kind::ACK_EPOCH => {
                    let epoch = self.epoch.expect("it was told one");
                    promises.push(Seen::Promised { member: self.member, epoch });
                }
                kind::ACK => promises.push(Seen::Acknowledged { member: self.member, zxid: packet.zxid as u64 }),
                _ => {}
            }
        }
        promises
    }
}
