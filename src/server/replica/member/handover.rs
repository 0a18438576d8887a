//! Handing over: clients keep their connections while one leader of our kind follows another.
//!
//! Flow       `leave`, or an epoch that ends -> `pause`: requests wait -> `keep_clients`: the leader is gone, and the next
//!            is on its way -> this member takes its stand -> what waited goes on.
//! Invariant  a session is held by one member at any time: a leader tells the one that had it when it is used from
//!            elsewhere (`dismiss`). So the next leader can take each member's word for its clients (`claim_sessions`).
//! Absent     who leads next, and when: the protocol's affair. If that goes wrong clients' connections are closed as
//!            whenever a leader is lost.

use codec::quorum::PeerPacket;
use ids::SessionId;
use zab::message::LinkId;
use zab::outbox::Standing;

use crate::mailbox::messages::{Origin, ToServe};
use crate::replica::{Holder, Replica};
use crate::task::clock::Now;

impl Replica {
    /// Gives a leadership up before a planned stop, to another member if one can take it. What clients here ask for
    /// meanwhile waits, and is forwarded then.
    pub fn leave(&mut self, now: Now) {
        if self.member.is_some() && self.leads() {
            self.member_mut().is_stopping = true;
            self.tell_peer(now, |peer, clock, out| peer.hand_over(true, clock, out));
        }
    }

    /// Whether clients' requests wait for another leader.
    pub fn is_handing_over(&self) -> bool {
        self.is_paused() || (self.member.is_some() && !self.leads() && !self.held.is_empty())
    }

    /// Whether clients' requests wait, whoever leads.
    pub(in super::super) fn is_paused(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_paused)
    }

    /// The leader that this member was, or had, is gone. Everything that it was asked for is answered.
    pub(super) fn keep_clients(&mut self) {
        self.owners.retain(|_, holder| matches!(holder, Holder::Here(_)));
        self.expired.clear();
        let member = self.member.as_mut().expect("only members have leaders");
        member.opens_at = None;
        // A leader tracks its sessions itself; from now on it tells another.
        for session in self.owners.keys() {
            if let Some(timeout_ms) = self.sessions.timeout_ms(*session) {
                member.clients.timeouts.entry(*session).or_insert(timeout_ms);
            }
        }
    }

    /// Tells a new leader whose clients were kept here, before anything else is said of them.
    pub(super) fn claim_sessions(&mut self) {
        let member = self.member_mut();
        let Standing::Learning { link, .. } = member.standing else { return };
        if !member.clients.timeouts.is_empty() {
            member.clients.touched.clone_from(&member.clients.timeouts);
            let (last, touched) = (member.peer.history().last(), member.clients.take_touched());
            member.connections.send(link, &PeerPacket::Pong { last, touched });
        }
    }

    /// A learner of our kind has lost a session to somebody else.
    pub(in super::super) fn dismiss(&mut self, link: LinkId, session: SessionId) {
        let member = self.member_mut();
        if member.is_of_our_kind(link) {
            member.connections.send(link, &PeerPacket::Dismiss { session });
        }
    }

    /// A session is used from elsewhere: its connection here is of no use.
    pub(super) fn on_dismissed(&mut self, session: SessionId) {
        self.member_mut().clients.timeouts.remove(&session);
        if let Some(Holder::Here(Origin { core, conn })) = self.owners.remove(&session) {
            self.tell(core, ToServe::Kicked(conn));
        }
    }
}

impl super::Member {
    /// Whether a learner is one of us.
    pub(super) fn is_of_our_kind(&self, link: LinkId) -> bool {
        self.peer.handlers().any(|(other, handler)| other == link && handler.is_ringkeeper)
    }
}
