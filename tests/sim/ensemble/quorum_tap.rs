//! Extracts a learner's promises and acknowledgements from the bytes on its connection to the leader. This does not
//! rely on the learner's own account of what it sent.

use codec::quorum::{PeerPacket, encode};
use proto::opcode::OpCode;
use proto::quorum::payload::{Capabilities, LearnerInfo, RequestData};
use proto::quorum::{Decoder, Limits, RawPacket, encode_head, kind};
use zab::message::Packet;

use super::{PORT_SHIFT, QUORUM_PORT};
use crate::check::event::{CheckEvent, Promise};
use crate::model::Zxid;
use crate::network::NodeId;

const LIMITS: Limits = Limits { data_len_max: 1 << 20 };
/// What ACKEPOCH has instead of the current epoch, if the learner repeats a promise.
const NO_EPOCH: [u8; 4] = (-1_i32).to_be_bytes();
/// The last bytes of the snapshot that follows SNAP.
const SNAPSHOT_END: &[u8] = b"\0\0\0\x0aBenWasHere";

/// Decodes the traffic on one connection between a learner and its leader.
pub struct QuorumTap {
    leader: NodeId,
    from_learner: Packets,
    from_leader: Packets,
    /// The last transaction that the leader has sent, as a proposal or in a snapshot.
    proposed: i64,
    /// The last transaction that the leader has sent as committed.
    pub committed: Zxid,
    epoch: Option<u32>,
    has_hello: bool,
    /// Whether the learner has connected as an observer.
    pub is_observer: bool,
    /// The epoch that the learner had promised when it connected.
    accepted: u32,
    /// Whether the learner has hidden its history, so that the leader cannot count its promise. A repeated promise does
    /// not set this flag, because a leader never counts one anyway.
    pub has_abstained: bool,
    /// Whether the learner has adopted the epoch, which its first ACK shows.
    pub has_adopted: bool,
    /// The zxid of the last ACK.
    acknowledged: i64,
    /// Whether the learner has announced that it can commit early.
    commits_early: bool,
    /// Whether the leader has sent UPTODATE.
    is_up_to_date: bool,
    /// The learner's last write, unless a proposal has followed it.
    pub unanswered_write: Option<RawPacket>,
}

/// Splits a stream into packets, and skips any snapshot.
pub(super) struct Packets {
    decoder: Decoder,
    /// The bytes after the last complete packet.
    pub(super) received: Vec<u8>,
    is_in_snapshot: bool,
}

impl Packets {
    /// Creates the state for the start of a stream.
    pub(super) fn new() -> Packets {
        Packets {
            decoder: Decoder::new(LIMITS),
            received: Vec::new(),
            is_in_snapshot: false,
        }
    }

    /// Removes and returns the next packet, if it is complete.
    pub(super) fn next(&mut self) -> Option<RawPacket> {
        if self.is_in_snapshot {
            self.skip_snapshot()?;
        }
        let decoded = self.decoder.decode(&self.received);
        let (packet, len) = decoded.expect("members send valid packets")?;
        self.received.drain(..len);
        self.is_in_snapshot = packet.kind == kind::SNAP;
        Some(packet)
    }

    /// Drops the bytes of the snapshot. Returns `None` if its end has not arrived.
    fn skip_snapshot(&mut self) -> Option<()> {
        let mut windows = self.received.windows(SNAPSHOT_END.len());
        let Some(end_at) = windows.position(|window| window == SNAPSHOT_END) else {
            // A part of the end may have arrived.
            let skipped = self.received.len().saturating_sub(SNAPSHOT_END.len());
            self.received.drain(..skipped);
            return None;
        };
        self.received.drain(..end_at + SNAPSHOT_END.len());
        self.is_in_snapshot = false;
        Some(())
    }
}

impl QuorumTap {
    /// Creates a tap for a connection to `leader`.
    pub fn new(leader: NodeId) -> QuorumTap {
        QuorumTap {
            leader,
            from_learner: Packets::new(),
            from_leader: Packets::new(),
            proposed: 0,
            committed: 0,
            epoch: None,
            has_hello: false,
            is_observer: false,
            accepted: 0,
            has_abstained: false,
            has_adopted: false,
            acknowledged: 0,
            commits_early: false,
            is_up_to_date: false,
            unanswered_write: None,
        }
    }

    /// Processes bytes from the leader.
    ///
    /// # Panics
    /// If the leader sends a packet that the learner has not announced to understand.
    pub fn on_leader_bytes(&mut self, bytes: &[u8]) {
        self.from_leader.received.extend_from_slice(bytes);
        while let Some(packet) = self.from_leader.next() {
            match packet.kind {
                kind::LEADER_INFO => self.epoch = Some(epoch_of(packet.zxid)),
                kind::UP_TO_DATE => self.is_up_to_date = true,
                kind::PROPOSAL => {
                    self.proposed = packet.zxid;
                    self.unanswered_write = None;
                }
                kind::DURABLE | kind::SYNC_AFTER => {
                    assert!(
                        self.commits_early,
                        "alarms: a follower without extensions gets a packet that it does not know"
                    );
                }
                kind::SNAP => {
                    self.proposed = packet.zxid;
                    self.committed = packet.zxid as Zxid;
                }
                kind::COMMIT | kind::COMMIT_AND_ACTIVATE | kind::INFORM | kind::INFORM_AND_ACTIVATE => {
                    self.committed = packet.zxid as Zxid;
                }
                _ => {}
            }
        }
    }

    /// Returns a DURABLE for the last proposal, if the learner would accept one after the bytes so far.
    pub fn forge_report(&self) -> Option<Vec<u8>> {
        let is_between_packets = self.from_leader.received.is_empty();
        if !is_between_packets || !self.commits_early || !self.is_up_to_date || self.proposed == 0 {
            return None;
        }
        let zxid = ids::Zxid::from_wire(self.proposed);
        let mut bytes = Vec::new();
        encode(&PeerPacket::Zab(Packet::Durable { zxid }), &mut bytes);
        Some(bytes)
    }

    /// Checks bytes that the learner sends on another connection.
    ///
    /// # Panics
    /// If they are the reply to a setData that the learner has not acknowledged yet.
    pub fn check_ack_precedes(&self, bytes: &[u8]) {
        /// The length of a reply that consists of its header and a Stat.
        const SET_DATA_REPLY_LEN: u32 = 84;
        let frame = bytes.strip_prefix(&SET_DATA_REPLY_LEN.to_be_bytes());
        if let Some(reply) = frame.and_then(support::client::Reply::decode) {
            assert!(reply.zxid <= self.acknowledged, "a follower replies before its ACK");
        }
    }

    /// Returns whether `bytes` is a PROGRESS of a learner that poses as one without extensions, which sends none.
    pub fn withholds(&self, bytes: &[u8]) -> bool {
        if self.commits_early || !self.from_learner.received.is_empty() {
            return false;
        }
        let mut progress = Vec::new();
        encode(&PeerPacket::Progress, &mut progress);
        bytes == progress
    }

    /// Returns whether a request could be inserted after the learner's bytes so far.
    pub fn accepts_request(&self) -> bool {
        self.is_up_to_date && self.from_learner.received.is_empty()
    }

    /// Returns whether the learner has yet to send its first packet.
    pub fn awaits_hello(&self) -> bool {
        !self.has_hello && self.from_learner.received.is_empty()
    }

    /// Processes bytes from the learner, and returns the promises and acknowledgements in them.
    ///
    /// # Panics
    /// If the learner acknowledges a proposal that this connection has not delivered.
    pub fn on_learner_bytes(&mut self, bytes: &[u8]) -> Vec<CheckEvent> {
        self.from_learner.received.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(packet) = self.from_learner.next() {
            match packet.kind {
                kind::FOLLOWER_INFO | kind::OBSERVER_INFO => self.on_hello(&packet),
                kind::REQUEST if self.commits_early && is_sync(&packet) => events.push(CheckEvent::Confirms),
                kind::REQUEST if !is_sync(&packet) => self.unanswered_write = Some(packet),
                kind::ACK_EPOCH => events.push(self.on_ack_epoch(&packet)),
                kind::ACK => events.push(self.on_ack(packet.zxid)),
                // Only the id of a round is negative.
                kind::PING if packet.zxid < 0 => events.push(CheckEvent::Confirms),
                _ => {}
            }
        }
        events
    }

    fn on_hello(&mut self, packet: &RawPacket) {
        self.has_hello = true;
        self.is_observer = packet.kind == kind::OBSERVER_INFO;
        self.accepted = epoch_of(packet.zxid);
        let capabilities = learner_info(packet).capabilities.unwrap_or_default();
        self.commits_early = capabilities.has(Capabilities::COMMITS_EARLY);
    }

    /// Returns the promise in an ACKEPOCH, and records whether the learner has hidden its history.
    fn on_ack_epoch(&mut self, packet: &RawPacket) -> CheckEvent {
        let epoch = self.epoch.expect("the leader has announced its epoch");
        self.has_abstained = packet.zxid == 0 && epoch > self.accepted;
        let is_new = packet.data.as_ref().is_some_and(|data| !data.starts_with(&NO_EPOCH));
        CheckEvent::Promised(Promise {
            epoch,
            leader: self.leader,
            last: packet.zxid as Zxid,
            is_new,
        })
    }

    /// Checks that the learner can have received what it acknowledges, and returns the acknowledgement.
    fn on_ack(&mut self, zxid: i64) -> CheckEvent {
        // The zxid of NEWLEADER has the counter 0.
        let is_for_epoch = zxid as u32 == 0;
        assert!(
            is_for_epoch || zxid <= self.proposed,
            "durability: a learner acknowledges {zxid:#x}, which its connection has not delivered"
        );
        self.has_adopted = true;
        self.acknowledged = zxid;
        CheckEvent::Acknowledged(zxid as Zxid)
    }
}

/// Returns whether a leader listens on `port`, before or after it has moved its ports.
pub(super) fn is_quorum_port(port: u16) -> bool {
    [QUORUM_PORT, QUORUM_PORT + PORT_SHIFT].contains(&port)
}

/// Returns a follower's first packet without its offer to commit early, or `None` if `bytes` is not exactly such a
/// packet.
pub fn without_extensions(bytes: &[u8]) -> Option<Vec<u8>> {
    let (packet, len) = Decoder::new(LIMITS).decode(bytes).ok()??;
    if packet.kind != kind::FOLLOWER_INFO || len != bytes.len() {
        return None;
    }
    let mut info = learner_info(&packet);
    let Capabilities(bits) = info.capabilities?;
    info.capabilities = Some(Capabilities(bits & !Capabilities::COMMITS_EARLY));
    let mut data = Vec::new();
    info.encode(&mut data);

    let mut altered = Vec::new();
    encode_head(packet.kind, packet.zxid, Some(data.len()), &mut altered);
    altered.extend(data);
    // The rest of the packet is unchanged, and so is its length.
    altered.extend(&bytes[altered.len()..]);
    Some(altered)
}

fn learner_info(packet: &RawPacket) -> LearnerInfo {
    let data = packet.data.as_ref().expect("a hello has data");
    LearnerInfo::decode(data).expect("members send valid packets")
}

fn is_sync(request: &RawPacket) -> bool {
    let data = request.data.as_ref().expect("a request has data");
    let request = RequestData::decode(data).expect("members send valid packets");
    request.opcode == OpCode::Sync.to_wire()
}

fn epoch_of(zxid: i64) -> u32 {
    (zxid >> 32) as u32
}
