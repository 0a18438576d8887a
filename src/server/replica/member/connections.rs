//! QuorumConnections: the connections of the quorum port, as bytes and as packets.
//!
//! Flow       bytes -> `QuorumConnection::receive` -> `next_packet` (while the protocol takes them) | `take_raw` (a snapshot's body);
//!            packet -> `send` -> the turn's bytes -> `flush`.
//! Invariant  a packet is handed over once, in order. Bytes are owned up to (`Taken`) when they are handled, so that a peer
//!            is not read faster than it is heard.
//! Absent     the election port (`ballots`).

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use codec::quorum::{self, Direction, PeerPacket};
use ids::{Millis, Sid};
use output::cause::with_cause;
use proto::quorum::{Decoder, Limits};
use zab::message::LinkId;

use crate::link::messages::{SocketId, ToLink};
use crate::mailbox::Outlet;
use crate::task::log_throttle::Troubles;

/// Payloads from this size on are sent from where they lie.
const SHARED_LEN_MIN: usize = 8 * 1024;

/// One connection.
#[derive(Debug)]
pub struct QuorumConnection {
    /// What the protocol calls it.
    pub link: LinkId,
    /// Who is at the other end, once it has said so.
    pub sid: Option<Sid>,
    /// For logs.
    pub name: Box<str>,
    /// Which side the peer is on.
    pub direction: Direction,
    /// Somebody has connected, and has not said hello since.
    pub mute_since: Option<Millis>,
    /// It was there to be sent on: a dial has come to something.
    pub has_stood: bool,
    /// When the leader at the other end was last told that this member lives, though it has not come to its pings.
    pub vouched_at: Millis,
    /// Its bytes are no packets at the moment.
    pub is_raw: bool,
    decoder: Decoder,
    /// Received and not looked at.
    fresh: BytesMut,
    /// Being looked at: whole packets are slices of it.
    current: Bytes,
    untaken: usize,
    out: Vec<u8>,
    ready: Vec<Bytes>,
}

/// All of them.
#[derive(Debug)]
pub struct QuorumConnections {
    limits: Limits,
    by_socket: HashMap<SocketId, QuorumConnection>,
    by_link: HashMap<LinkId, SocketId>,
    /// Who cannot be connected to, on either port.
    pub unreached: Troubles,
    /// With something to send in this turn.
    dirty: Vec<SocketId>,
    next: u64,
}

impl QuorumConnections {
    /// None yet.
    pub fn new(limits: Limits) -> QuorumConnections {
        let (by_socket, by_link, unreached) = (HashMap::new(), HashMap::new(), Troubles::of_members());
        QuorumConnections { limits, by_socket, by_link, unreached, dirty: Vec::new(), next: 1 }
    }

    /// A name for a connection to be dialled.
    pub fn next_id(&mut self) -> SocketId {
        let id = SocketId::dialled(self.next);
        self.next += 1;
        id
    }

    /// A connection of the quorum port.
    pub fn add(&mut self, id: SocketId, link: LinkId, direction: Direction, name: Box<str>) {
        let socket = QuorumConnection {
            link,
            sid: None,
            name,
            direction,
            mute_since: None,
            has_stood: false,
            vouched_at: Millis::default(),
            is_raw: false,
            decoder: Decoder::new(self.limits),
            fresh: BytesMut::new(),
            current: Bytes::new(),
            untaken: 0,
            out: Vec::new(),
            ready: Vec::new(),
        };
        self.by_socket.insert(id, socket);
        self.by_link.insert(link, id);
    }

    /// It is gone.
    pub fn remove(&mut self, id: SocketId) -> Option<QuorumConnection> {
        let socket = self.by_socket.remove(&id)?;
        self.by_link.remove(&socket.link);
        Some(socket)
    }

    /// The connection of a link.
    pub fn of(&self, link: LinkId) -> Option<SocketId> {
        self.by_link.get(&link).copied()
    }

    /// A connection.
    pub fn get_mut(&mut self, id: SocketId) -> Option<&mut QuorumConnection> {
        self.by_socket.get_mut(&id)
    }

    /// Those on which nobody has said hello, the longest ago first, and since when.
    pub fn mute(&self) -> Vec<(Millis, SocketId)> {
        let mute = self.by_socket.iter().filter_map(|(id, socket)| Some((socket.mute_since?, *id)));
        let mut mute: Vec<(Millis, SocketId)> = mute.collect();
        mute.sort_unstable();
        mute
    }

    /// Encodes a packet into the turn's bytes.
    pub fn send(&mut self, link: LinkId, packet: &PeerPacket) {
        let Some(id) = self.by_link.get(&link) else { return };
        let socket = self.by_socket.get_mut(id).expect("links have connections");
        if socket.out.is_empty() && socket.ready.is_empty() {
            self.dirty.push(*id);
        }
        if let Some(behind) = quorum::encode_around(packet, SHARED_LEN_MIN, &mut socket.out) {
            socket.close_piece();
            socket.ready.push(behind.payload);
            socket.out = behind.tail;
        }
    }

    /// Bytes that are no packet.
    pub fn send_raw(&mut self, link: LinkId, bytes: Bytes) {
        let Some(id) = self.by_link.get(&link) else { return };
        let socket = self.by_socket.get_mut(id).expect("links have connections");
        if socket.out.is_empty() && socket.ready.is_empty() {
            self.dirty.push(*id);
        }
        socket.close_piece();
        socket.ready.push(bytes);
    }

    /// Posts the turn's bytes.
    pub fn flush(&mut self, link: &Outlet<ToLink>) {
        for id in std::mem::take(&mut self.dirty) {
            let Some(socket) = self.by_socket.get_mut(&id) else { continue };
            socket.close_piece();
            for bytes in socket.ready.drain(..) {
                link.post(ToLink::Send { socket: id, bytes });
            }
        }
    }
}

impl QuorumConnection {
    fn close_piece(&mut self) {
        if !self.out.is_empty() {
            self.ready.push(Bytes::from(std::mem::take(&mut self.out)));
        }
    }

    /// Bytes have come.
    pub fn receive(&mut self, bytes: &Bytes) {
        self.untaken += bytes.len();
        // Copied, because it lies in a block that all connections receive into, and entries stay for long.
        self.fresh.extend_from_slice(bytes);
    }

    /// The next packet, if a whole one has come.
    ///
    /// # Errors
    /// What came is none; the line says what is wrong.
    pub fn next_packet(&mut self) -> Result<Option<PeerPacket>, String> {
        loop {
            if self.current.len() >= self.decoder.needed_len() {
                let found = self.decoder.decode_shared(&self.current).map_err(|error| error.to_string())?;
                if let Some((raw, len)) = found {
                    self.current = self.current.slice(len..);
                    return quorum::from_raw(raw, self.direction).map(Some).map_err(|error| with_cause(&error));
                }
            }
            // A packet under way is put together once it can be whole, not with every piece of it.
            if self.fresh.is_empty() || self.current.len() + self.fresh.len() < self.decoder.needed_len() {
                return Ok(None);
            }
            self.join();
        }
    }

    fn join(&mut self) {
        let fresh = std::mem::take(&mut self.fresh);
        self.current = if self.current.is_empty() {
            fresh.freeze()
        } else {
            let mut joined = BytesMut::with_capacity(self.current.len() + fresh.len());
            joined.extend_from_slice(&self.current);
            joined.extend_from_slice(&fresh);
            joined.freeze()
        };
    }

    /// Whether a part of a packet has come, and the rest has not.
    pub fn is_partial(&self) -> bool {
        !self.current.is_empty() || !self.fresh.is_empty()
    }

    /// Everything that has come and is no packet.
    pub fn take_raw(&mut self) -> Bytes {
        if !self.fresh.is_empty() {
            self.join();
        }
        std::mem::take(&mut self.current)
    }

    /// What followed the raw bytes.
    pub fn put_back(&mut self, rest: Bytes) {
        assert!(self.current.is_empty() && self.fresh.is_empty(), "it was taken from there");
        self.current = rest;
    }

    /// Bytes handled since this was last asked.
    pub fn take_handled(&mut self) -> usize {
        std::mem::take(&mut self.untaken)
    }
}

/// Connections of each port on which that is still to come. Members need a moment each; who is the longest there goes.
pub(super) const MUTE_MAX: usize = 64;
