//! Leadership handover between Ringkeeper members, during which clients keep their connections.
//!
//! A handover starts when the leader stops (`leave`), is drained, or runs out of zxids. Members hold their clients'
//! requests. When the old leader is gone, `keep_clients` preserves the local sessions' state. The held requests resume
//! once the member has joined the new epoch.
//!
//! Invariant: one member owns a session at any time, because the leader notifies the previous owner when a session
//! moves (`dismiss`). The next leader can therefore trust each member's list of its sessions (`claim_sessions`).
//!
//! Zab decides who leads next and when. If the handover fails, the clients wait for an election (`suspension.rs`).

use codec::quorum::PeerPacket;
use ids::SessionId;
use runtime::clock::Now;
use zab::message::LinkId;
use zab::outbox::ServingState;

use crate::replica::{Replica, SessionOwner};

/// The most sessions claimed in one packet. At 12 bytes each, this stays far below the default packet limit.
const CLAIMS_PER_PACKET: usize = 4096;

impl Replica {
    /// Gives up leadership before a planned stop, handing it over if another member can take it. Local requests are
    /// held meanwhile, and then forwarded to the new leader.
    pub fn leave(&mut self, now: Now) {
        if self.member.is_some() && self.leads() {
            self.member_mut().is_stopping = true;
            self.drive_peer(now, |peer, clock, out| peer.hand_over(true, clock, out));
        }
    }

    /// Hands over leadership if a drain has asked for it. This member then follows its successor.
    pub(super) fn hand_over_if_draining(&mut self, now: Now) {
        let successors = self.shared.shedding.take_successors();
        if !successors.is_empty() && self.leads() {
            self.drive_peer(now, |peer, clock, out| peer.hand_over_to(&successors, clock, out));
        }
    }

    /// Whether client requests are waiting for a new leader.
    pub fn is_handing_over(&self) -> bool {
        self.is_paused() || (self.member.is_some() && !self.leads() && !self.held.is_empty())
    }

    /// Whether client requests are held because of a handover.
    pub(in super::super) fn is_paused(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_paused)
    }

    /// Starts holding client requests, because the leader is about to hand over.
    pub(super) fn pause_requests(&mut self) {
        self.abandon_suspension("the new leader is already handing over");
        let member = self.member_mut();
        (member.is_paused, member.opens_paused) = (true, member.opens_at.is_some());
    }

    /// Keeps the local clients after the old leader has stepped down. All writes sent to it have been answered.
    pub(super) fn keep_clients(&mut self) {
        self.owners.retain(|_, holder| matches!(holder, SessionOwner::Here(_)));
        self.expired.clear();
        self.close_attaching();
        let member = self.member.as_mut().expect("only members have leaders");
        member.opens_at = None;
        // A former leader tracked these sessions itself. From now on it must report them to the new leader.
        for session in self.owners.keys() {
            if let Some(timeout_ms) = self.sessions.timeout_ms(*session) {
                member.clients.timeouts.entry(*session).or_insert(timeout_ms);
            }
        }
    }

    /// Reports the sessions kept on this member to the new leader, before any of their requests.
    pub(super) fn claim_sessions(&mut self) {
        let member = self.member_mut();
        let ServingState::Learning { link, .. } = member.standing else { return };
        member.clients.touched.clone_from(&member.clients.timeouts);
        let last = member.peer.history().last();
        for touched in member.clients.take_touched().chunks(CLAIMS_PER_PACKET) {
            member.connections.send(link, &PeerPacket::Pong { last, touched: touched.to_vec() });
        }
    }

    /// Tells a Ringkeeper learner that one of its sessions has moved to another member.
    pub(in super::super) fn dismiss(&mut self, link: LinkId, session: SessionId) {
        let member = self.member_mut();
        if member.is_ringkeeper(link) {
            member.connections.send(link, &PeerPacket::Dismiss { session });
        }
    }
}

impl super::Member {
    /// Whether the learner on `link` is a Ringkeeper server.
    pub(super) fn is_ringkeeper(&self, link: LinkId) -> bool {
        self.peer.handlers().any(|(other, handler)| other == link && handler.is_ringkeeper)
    }
}
