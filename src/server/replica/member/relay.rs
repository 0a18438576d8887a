//! Carries control requests and their replies between members, so that an operator needs to reach only one of them.
//!
//! A learner sends an envelope to its leader, which handles it or passes it to another learner. The leader keeps no
//! state for this. A request that cannot travel further is refused with the reason, and a reply is dropped.
//!
//! Invariant: an envelope is sent only to a member that has announced the capability. Any other would disconnect.

use codec::quorum::{ForwardedRequest, PeerPacket};
use ids::{SessionId, Sid, Xid};
use proto::opcode::OpCode;
use proto::quorum::payload::Capabilities;
use proto::record::{ControlEnvelope, ControlMessage};
use runtime::clock::Now;
use zab::message::LinkId;
use zab::outbox::ServingState;

use super::Member;
use crate::replica::Replica;

const NO_LEADER: &str = "this member has no leader; try again after the election";

impl Replica {
    /// Handles an envelope from another member.
    pub(super) fn on_control_packet(&mut self, link: LinkId, envelope: ControlEnvelope, now: Now) {
        let is_expected = match self.member_mut().standing {
            ServingState::Learning { link: leader, .. } => link == leader && envelope.to == self.own_id(),
            _ => self.is_learner_serving(link),
        };
        if is_expected {
            self.route_control(envelope, now);
        }
    }

    /// Sends an envelope towards another member.
    pub(in super::super) fn relay_control(&mut self, envelope: ControlEnvelope, now: Now) {
        let member = self.member_mut();
        match member.next_hop(Sid::new(envelope.to.cast_unsigned())) {
            Ok(link) => member.connections.send(link, &PeerPacket::Control(Box::new(envelope))),
            Err(_) if matches!(envelope.message, ControlMessage::Reply { .. }) => {}
            Err(reason) => self.answer_control(&envelope, Err(reason), now),
        }
    }

    /// Returns the leader's id in control requests.
    pub(in super::super) fn leader_id(&self) -> Result<i64, String> {
        let leader = self.member().and_then(|member| member.peer.leader());
        leader.map(|sid| sid.to_u64().cast_signed()).ok_or_else(|| NO_LEADER.to_owned())
    }

    /// Whether this member serves clients under a ZooKeeper leader.
    pub(in super::super) fn follows_zookeeper(&self) -> bool {
        self.is_serving()
            && !self.leads()
            && self.member().is_some_and(|member| !member.heartbeats.is_leader_ringkeeper)
    }

    /// Returns the member that can close a session, or tell that it does not exist.
    pub(in super::super) fn closing_member(&self, session: SessionId) -> Result<i64, String> {
        if self.tree.borrow().has_session(session) {
            return if self.follows_zookeeper() { Ok(self.own_id()) } else { self.leader_id() };
        }
        // A local session is known only to the member that created it, whose id is the top byte of the session's.
        let is_creator = |sid: &&Sid| sid.to_u64() as u8 == session.to_i64().to_be_bytes()[0];
        let member = self.member().filter(|_| !self.is_local(session) && self.may_be_local_elsewhere(session));
        let creator = member.and_then(|member| member.config.members().keys().find(is_creator));
        Ok(creator.map_or(self.own_id(), |sid| sid.to_u64().cast_signed()))
    }

    /// Asks a ZooKeeper leader to close a session. It accepts that from any member, and treats it like an expiry.
    pub(in super::super) fn forward_close(&mut self, session: SessionId) {
        let (opcode, body) = (OpCode::CloseSession.to_wire(), bytes::Bytes::new());
        self.member_mut().forward(ForwardedRequest { session, cxid: Xid::new(0), opcode, body, identities: None });
    }
}

impl Member {
    /// Returns the link on which an envelope for `to` leaves, or why there is none.
    fn next_hop(&mut self, to: Sid) -> Result<LinkId, String> {
        let (Some(leader), id) = (self.peer.leader(), to.to_u64()) else { return Err(NO_LEADER.to_owned()) };
        let (link, is_ringkeeper) = match self.standing {
            ServingState::Learning { link, .. } => (link, self.heartbeats.is_leader_ringkeeper),
            _ => match self.peer.handlers().find(|(_, handler)| handler.sid == to) {
                Some((link, handler)) if handler.is_serving => (link, handler.is_ringkeeper),
                Some(_) => return Err(format!("member {id} is catching up with the leader")),
                None => return Err(format!("member {id} is down")),
            },
        };
        if self.connections.supports(link, Capabilities::RELAYS_CONTROL) {
            return Ok(link);
        }
        let program = if is_ringkeeper { "an older version of Ringkeeper" } else { "ZooKeeper" };
        Err(if leader == self.me {
            format!("member {id} runs {program}, which does not support this request")
        } else if leader == to {
            format!("the leader, member {id}, runs {program}, which does not support this request")
        } else {
            format!("the leader runs {program}, which cannot relay this request; pass member {id} with --server")
        })
    }
}
