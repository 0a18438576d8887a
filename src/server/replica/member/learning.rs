//! How a follower or observer serves its clients.
//!
//! Writes, syncs and session requests are forwarded to the leader. The result of a write arrives as a committed
//! transaction, matched by session and cxid. Syncs and revalidations have their own reply packets.
//!
//! Invariant: a forwarded write is answered only after its transaction is applied on this member, so the client can
//! read its own write. If the leader is lost, the next leader's history decides the outcome (`suspension.rs`).

use std::sync::atomic::Ordering;

use codec::quorum::{ForwardedRequest, PeerPacket};
use ids::{SessionId, Xid};
use proto::opcode::OpCode;
use proto::quorum::payload::Capabilities;
use tree::acl::Identity;
use tree::code::Code;
use tree::txn::TxnOp;
use zab::origin::EnsembleId;
use zab::outbox::ServingState;

use super::Member;
use super::clients::{Attaching, Clients, ForwardedOp, Match};
use super::fence::FencedReplies;
use super::sync::SyncWaiter;
use crate::mailbox::messages::{ClientConn, Committed, ReplyTo, ToFrontend, ToReplica, Write};
use crate::replica::{Replica, Resumption, SessionOwner};

impl Member {
    /// Discards all pending requests, because the client connections are being closed.
    pub(super) fn forget_clients(&mut self) {
        self.is_paused = false;
        self.clients = Clients::default();
        self.syncs.forget();
        self.fenced = FencedReplies::default();
    }

    /// Asks the leader whether a session is open, and to give it to this member.
    pub(super) fn send_revalidation(&mut self, Resumption { session, timeout_ms, moved_after }: Resumption) {
        let ServingState::Learning { link, .. } = self.standing else { return };
        self.clients.maybe_queued.remove(&session);
        let moved_after = moved_after.filter(|_| self.heartbeats.is_leader_ringkeeper);
        self.connections.send(link, &PeerPacket::Revalidate { session, timeout_ms, moved_after });
    }

    pub(super) fn forward(&mut self, request: ForwardedRequest) {
        let ServingState::Learning { link, .. } = self.standing else { return };
        self.connections.send(link, &PeerPacket::Request(request));
    }

    /// Whether this member is stopping after a handover, and its clients still wait for results from the new leader.
    pub(in super::super) fn awaits_leader(&self) -> bool {
        self.is_stopping && (self.clients.has_forwarded() || self.syncs.len() > 0)
    }

    /// Asks the leader to create a session: a new one that a client waits for, or a local one being upgraded.
    pub(super) fn forward_session(&mut self, session: SessionId, timeout_ms: i32, reply_to: Option<ReplyTo>) {
        self.clients.timeouts.insert(session, timeout_ms);
        self.clients.add_forwarded(session, ForwardedOp::CreateSession { reply_to, timeout_ms }, self.clock_read_at);
        let (opcode, body) = (OpCode::CreateSession.to_wire(), timeout_ms.to_be_bytes().to_vec().into());
        self.forward(ForwardedRequest { session, cxid: Xid::new(0), opcode, body, identities: None });
    }
}

impl Replica {
    /// Forwards a client's request to the leader.
    pub(in super::super) fn forward(&mut self, message: ToReplica) {
        if !self.is_serving() || !self.accepting {
            return; // The client's connection is being closed.
        }
        match message {
            ToReplica::Write(write) => self.forward_write(write),
            ToReplica::Open { reply_to, timeout_ms, seen } => {
                if self.is_ahead(seen) {
                    return self.post_to_frontend(
                        reply_to.origin.frontend,
                        ToFrontend::Ahead { conn: reply_to.origin.conn, seen },
                    );
                }
                let session = self.new_session_id();
                self.owners.insert(session, SessionOwner::Here(reply_to.origin));
                self.member_mut().forward_session(session, timeout_ms, Some(reply_to));
            }
            ToReplica::Resume { origin, session, timeout_ms, seen, is_password_right, moved_after } => {
                if self.is_ahead(seen) {
                    return self.post_to_frontend(origin.frontend, ToFrontend::Ahead { conn: origin.conn, seen });
                }
                if !is_password_right || self.is_superseded(Resumption { session, timeout_ms, moved_after }) {
                    return self.post_to_frontend(origin.frontend, ToFrontend::Unknown { conn: origin.conn, session });
                }
                // The old connection's unread requests are older than those that the client may have sent through
                // another member. Forwarded after the revalidation, they would be accepted out of order.
                self.evict_owner(session);
                let member = self.member_mut();
                // A proxy can try another member, instead of waiting for these writes.
                let is_busy = member.clients.is_unfenced && member.clients.waiting_since(session).is_some();
                if is_busy && moved_after.is_some() {
                    return self.post_to_frontend(origin.frontend, ToFrontend::Disconnect(origin.conn));
                }
                member.clients.revalidating.entry(session).or_default().push_back(Attaching { origin, timeout_ms });
                let resumption = Resumption { session, timeout_ms, moved_after };
                // ZooKeeper handles a revalidation ahead of queued requests. It could then accept a write that is older
                // than those which the session has sent through another member. A sync waits for that queue.
                if member.clients.maybe_queued.contains(&session) {
                    member.forward_own_sync(SyncWaiter::Revalidation(resumption));
                } else {
                    member.send_revalidation(resumption);
                }
            }
            ToReplica::Close { reply_to, session, cxid } => {
                if self.owners.get(&session) != Some(&SessionOwner::Here(reply_to.origin)) {
                    return self
                        .post_to_frontend(reply_to.origin.frontend, ToFrontend::Disconnect(reply_to.origin.conn));
                }
                let member = self.member_mut();
                member.clients.add_forwarded(session, ForwardedOp::Close { reply_to, cxid }, member.clock_read_at);
                let opcode = OpCode::CloseSession.to_wire();
                let body = bytes::Bytes::new();
                member.forward(ForwardedRequest { session, cxid, opcode, body, identities: None });
            }
            ToReplica::Sync { reply_to, session, cxid, body, identities } => {
                let (opcode, identities) = (OpCode::Sync.to_wire(), Some(identities.to_vec()));
                self.member_mut().forward_sync(reply_to, ForwardedRequest { session, cxid, opcode, body, identities });
            }
            ToReplica::Release { origin, session } => self.detach_on_learner(origin, session),
            ToReplica::Touch(_)
            | ToReplica::QueryStatus(..)
            | ToReplica::Status(..)
            | ToReplica::Control(_)
            | ToReplica::Described(_) => {
                unreachable!("these messages are handled in `handle`")
            }
        }
    }

    /// Handles a closed connection. Another local connection may own the session by now, and its activity must still be
    /// reported.
    pub(super) fn detach_on_learner(&mut self, origin: ClientConn, session: SessionId) {
        if self.owners.get(&session) == Some(&SessionOwner::Here(origin)) {
            self.owners.remove(&session);
            self.member_mut().clients.timeouts.remove(&session);
        }
    }

    /// Closes the local connection that owns `session`. Requests that it has not forwarded yet are rejected.
    pub(super) fn evict_owner(&mut self, session: SessionId) {
        self.member_mut().clients.timeouts.remove(&session);
        if let Some(SessionOwner::Here(before)) = self.owners.remove(&session) {
            self.post_to_frontend(before.frontend, ToFrontend::Disconnect(before.conn));
        }
    }

    fn forward_write(&mut self, write: Write) {
        let ReplyTo { origin, .. } = write.reply_to;
        if self.owners.get(&write.session) != Some(&SessionOwner::Here(origin)) {
            return self.reject_former_owner(write.reply_to);
        }
        let member = self.member_mut();
        let identities: Vec<Identity> = write.identities.to_vec();
        member.forward(ForwardedRequest {
            session: write.session,
            cxid: write.cxid,
            opcode: write.op.to_wire(),
            body: write.body.clone(),
            identities: Some(identities),
        });
        member.clients.add_forwarded(write.session, ForwardedOp::Write(write), member.clock_read_at);
    }

    /// Finds the local request that a committed transaction answers. If there is none, checks whether the transaction
    /// shows that a local client has moved.
    pub(in super::super) fn match_forwarded_request(&mut self, committed: &mut Committed) {
        let (session, cxid) = (committed.txn.session, committed.txn.cxid);
        let Some(member) = self.member.as_mut() else { return };
        if matches!(committed.txn.op, TxnOp::CloseSession { .. }) {
            member.clients.maybe_queued.remove(&session);
        }
        match member.clients.take_forwarded(session, cxid) {
            // The refusal may be for a late write of the client's previous connection, which had the same cxid.
            Match::Oldest(reply_to) if is_refused_as_moved(&committed.txn.op) => {
                self.abandon_connection(session);
                reply_to.into_iter().for_each(|reply_to| self.reject_former_owner(reply_to));
            }
            Match::Oldest(reply_to) => committed.reply_to = reply_to,
            Match::None if committed.txn.is_fence() => self.on_fence(&committed.txn),
            Match::None => self.dismiss_if_used_elsewhere(&committed.txn),
            // A client that moves may start its xids again, and a ZooKeeper leader logs no fence.
            Match::OutOfOrder => {
                tracing::warn!(%session, "a transaction overtook a forwarded request; closing the client's connection");
                self.abandon_connection(session);
            }
        }
    }

    /// Closes the local connection of `session`, and stops waiting for the results of its requests. Later transactions
    /// of the session may have the same cxids.
    pub(super) fn abandon_connection(&mut self, session: SessionId) {
        self.evict_owner(session);
        for reply_to in self.member_mut().clients.discard_forwarded(session) {
            self.reject_former_owner(reply_to);
        }
    }

    /// Publishes the ensemble id for proxies. Only a leader that stores ids makes its members agree on a tentative one.
    pub(super) fn publish_ensemble_id(&mut self) {
        let member = self.member_mut();
        let is_agreed = match member.standing {
            // A leader does not announce that it stores ids, but every build with this capability does.
            ServingState::Learning { link, .. } => member.connections.supports(link, Capabilities::RELAYS_CONTROL),
            standing => matches!(standing, ServingState::Leading { .. }),
        };
        let origin = member.peer.epochs().origin;
        let id = if is_agreed { origin.id() } else { origin.decided() };
        // The first leader after a restore replaces the seed.
        let id = id.filter(|id| !id.is_seed());
        self.shared.ensemble_id.store(id.map_or(0, EnsembleId::to_u64), Ordering::Relaxed);
    }

    /// Records a session's activity on a learner, for the next report to the leader.
    pub(in super::super) fn note_touch(&mut self, session: SessionId) {
        let member = self.member_mut();
        if let Some(timeout_ms) = member.clients.timeouts.get(&session) {
            member.clients.touched.insert(session, *timeout_ms);
        }
    }

    /// Handles the leader's reply to a revalidation.
    pub(super) fn on_revalidated(&mut self, session: SessionId, is_valid: bool) {
        let member = self.member_mut();
        let Some(waiting) = member.clients.revalidating.get_mut(&session) else { return };
        let Some(Attaching { origin, timeout_ms }) = waiting.pop_front() else { return };
        let is_last = waiting.is_empty();
        if is_last {
            member.clients.revalidating.remove(&session);
        }
        let ClientConn { frontend, conn } = origin;
        if !is_valid {
            return self.post_to_frontend(frontend, ToFrontend::Unknown { conn, session });
        }
        // The next revalidation could take the session back from another member, ahead of this connection's writes.
        if !is_last {
            return self.post_to_frontend(frontend, ToFrontend::Disconnect(conn));
        }
        member.clients.timeouts.insert(session, timeout_ms);
        self.change_owner(session, SessionOwner::Here(origin));
        // The session's fence is committed. A proxy learns the applied zxid in the handshake, which must include it.
        let unannounced = self.outstanding.partition_point(|next| next.txn.zxid <= self.committed);
        let last = unannounced.checked_sub(1).map(|at| self.outstanding[at].txn.zxid);
        self.attach_after(last, session, origin);
    }
}

/// A ZooKeeper leader refuses a multi by failing its operations.
fn is_refused_as_moved(op: &TxnOp) -> bool {
    match op {
        TxnOp::Multi(ops) => ops.iter().any(is_refused_as_moved),
        _ => *op == TxnOp::Error(Code::SessionMoved.to_i32()),
    }
}
