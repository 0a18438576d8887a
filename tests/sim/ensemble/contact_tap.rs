//! Follows a member's reads and writes on its sockets, for the [check of its contact](crate::check::contact). This does
//! not rely on the member's own account of what it has heard or answered.
//!
//! These bytes are contact: any on a quorum connection, and a heartbeat on an election connection. Any write to a
//! session is an answer, including the response to its handshake and a notification.

use std::collections::BTreeMap;
use std::sync::Arc;

use codec::election::to_heartbeat;
use proto::election::decode_notification;
use zab::config::EnsembleConfig;

use super::election_tap::{Frames, is_election_port};
use super::machine::sockets::SocketId;
use super::machine::transfers::{Direction, Transfer};
use super::quorum_tap::is_quorum_port;
use super::{Setup, convert, node_at};
use crate::check::contact::Contact;
use crate::network::NodeId;
use crate::schedule::Micros;

/// The offset of the read-only flag in the frame of a ConnectResponse.
const READ_ONLY_OFFSET: usize = 40;

/// The connections of one member's process.
pub struct ContactTap {
    contact: Contact,
    servers: usize,
    /// The member list that `contact` was last given.
    config: Option<Arc<EnsembleConfig>>,
    peers: BTreeMap<SocketId, Peer>,
}

/// The other end of a connection.
enum Peer {
    Leader,
    Learner(NodeId),
    /// A member on an election connection, with the bytes that it has sent.
    Elector(NodeId, Frames),
    /// A client that waits for the response to its handshake.
    NewSession,
    Session,
    /// A read-only session, the sender of a four-letter command, or a stranger on a member's port.
    Other,
}

impl ContactTap {
    /// Creates the tap of a process on `member`.
    pub fn new(member: NodeId, setup: &Setup) -> ContactTap {
        ContactTap {
            contact: Contact::new(member, setup.deployment.timing().sync_limit),
            servers: setup.servers,
            config: None,
            peers: BTreeMap::new(),
        }
    }

    /// Records the member's committed member list.
    pub fn set_config(&mut self, now: Micros, config: &Arc<EnsembleConfig>) {
        if self.config.as_ref().is_none_or(|known| !Arc::ptr_eq(known, config)) {
            self.contact.on_members(now, convert::members(config));
            self.config = Some(Arc::clone(config));
        }
    }

    /// Handles a read or a write.
    ///
    /// # Errors
    /// If it is a late answer.
    pub fn on_transfer(&mut self, transfer: &Transfer) -> Result<(), String> {
        let Transfer { at, ref bytes, .. } = *transfer;
        let peers = self.peers.entry(transfer.socket);
        let peer = peers.or_insert_with(|| Peer::of(transfer, self.servers));
        if transfer.direction == Direction::Write && matches!(peer, Peer::NewSession) {
            let is_read_only = bytes.get(READ_ONLY_OFFSET) == Some(&1);
            *peer = if is_read_only { Peer::Other } else { Peer::Session };
        }

        match (transfer.direction, peer) {
            (Direction::Read, Peer::Leader) => self.contact.on_leader(at),
            (Direction::Read, Peer::Learner(learner)) => self.contact.on_learner(at, *learner),
            (Direction::Read, Peer::Elector(sender, frames)) => match heartbeats_leader(frames, bytes) {
                Some(leader) if leader == *sender => self.contact.on_leader(at),
                Some(_) => self.contact.on_learner(at, *sender),
                None => {}
            },
            (Direction::Write, Peer::Session) => return self.contact.check_answer(at),
            _ => {}
        }
        Ok(())
    }
}

impl Peer {
    /// Classifies a connection by its first transfer.
    fn of(first: &Transfer, servers: usize) -> Peer {
        let ports = [first.local.port(), first.peer.port()];
        let is_between_members = ports
            .iter()
            .any(|port| is_quorum_port(*port) || is_election_port(*port));
        if !is_between_members {
            let is_four_letter = first.bytes[0].is_ascii_lowercase();
            return if is_four_letter { Peer::Other } else { Peer::NewSession };
        }

        let Some(member) = node_at(first.peer.ip()).filter(|node| *node < servers) else {
            return Peer::Other;
        };
        match ports {
            [_, peer] if is_quorum_port(peer) => Peer::Leader,
            [local, _] if is_quorum_port(local) => Peer::Learner(member),
            [local, _] if is_election_port(local) => Peer::Elector(member, Frames::of_dialer()),
            _ => Peer::Elector(member, Frames::default()),
        }
    }
}

/// Adds `bytes` to `frames`. If they complete a heartbeat, returns the leader that it names. The frames that only keep
/// an idle connection open have the epoch 0, and are no heartbeats.
fn heartbeats_leader(frames: &mut Frames, bytes: &[u8]) -> Option<NodeId> {
    let mut named = None;
    for body in frames.push(bytes) {
        let wire = decode_notification(&body).expect("members send valid notifications");
        if let Some(((leader, epoch), _)) = to_heartbeat(&wire)
            && epoch.to_u32() > 0
        {
            named = Some(leader.to_u64() as NodeId - 1);
        }
    }
    named
}
