//! Forwards the requests of a follower's or an observer's clients to the leader, where they arrive in `leading.rs`.
//!
//! The result of a write returns as a committed transaction, which `requests.rs` matches by session and cxid.
//!
//! Invariant: a forwarded write is answered only after its transaction is applied on this member, so the client can
//! read its own write. If the leader is lost, the next leader's history decides the outcome (`looking.rs`).

use std::sync::Arc;

use bytes::Bytes;
use codec::quorum::{ForwardedRequest, PeerPacket};
use ids::{SessionId, Xid};
use proto::jute::Writer;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use tree::acl::Identity;

use super::clients::Clients;
use super::clients::forwarded::ForwardedOp;
use super::clients::syncs::SyncWaiter;
use super::member::Member;
use super::sessions::pending::Revalidations;
use crate::mailbox::messages::{NewSession, ReplyTo, ToReplica, Write};

/// The body of a sync request for the path "/".
const SYNC_ROOT: &[u8] = b"\0\0\0\x01/";

/// The handler of a follower or an observer.
pub(crate) struct Learning<'a> {
    pub revalidations: &'a mut Revalidations,
    pub clients: &'a mut Clients,
    pub member: &'a mut Member,
}

impl Learning<'_> {
    /// Handles a write, a close, a sync or a closed connection.
    pub(crate) fn handle(&mut self, message: ToReplica) {
        match message {
            ToReplica::Write(Write { reply_to, session, .. }) | ToReplica::Close { reply_to, session, .. }
                if !self.clients.sessions.is_owner(session, reply_to.origin) =>
            {
                self.clients.frontends.reject_former_owner(reply_to);
            }
            // This leader cannot prepare ClickHouse Keeper's writes, and a ZooKeeper leader would never answer one. The
            // write is dropped and the connection is closed, so that the connection's later writes cannot take effect
            // without this one.
            ToReplica::Write(write) if write.extension.is_some() && self.member.leader_lacks_extensions() => {
                self.clients.sessions.evict(write.session);
                self.clients.frontends.drop_request(write.reply_to);
            }
            ToReplica::Write(write) => {
                let request = ForwardedRequest {
                    session: write.session,
                    cxid: write.cxid,
                    opcode: write.extension.map_or(write.op.to_wire(), KeeperOp::to_wire),
                    body: write.body.clone(),
                    identities: Some(Arc::clone(&write.identities)),
                };
                self.member.send_to_leader(&PeerPacket::Request(request));
                self.await_result(write.session, ForwardedOp::Write(write));
            }
            ToReplica::Close {
                reply_to,
                session,
                cxid,
            } => {
                self.send(session, cxid, OpCode::CloseSession, Bytes::new(), None);
                self.await_result(session, ForwardedOp::Close { reply_to, cxid });
            }
            ToReplica::Sync {
                reply_to,
                session,
                cxid,
                body,
                identities,
            } => {
                self.send(session, cxid, OpCode::Sync, body, Some(identities));
                self.clients.syncs.forwarded.push_back(SyncWaiter::Client(reply_to));
            }
            ToReplica::Release { origin, session } => self.clients.sessions.release(session, origin),
            _ => unreachable!("{message:?} does not depend on the role"),
        }
    }

    /// Asks the leader to create a session. `reply_to` is the handshake to answer, unless the session was local.
    pub(crate) fn create_session(&mut self, session: SessionId, terms: NewSession, reply_to: Option<ReplyTo>) {
        let now = self.member.clock_read_at().monotonic;
        self.clients
            .sessions
            .reports_mut()
            .begin(session, terms.timeout_ms, now);

        // A leader that knows no secret passwords reads only the timeout.
        let mut body = terms.timeout_ms.to_be_bytes().to_vec();
        codec::txn::encode_password_hash(terms.password_hash, &mut Writer::new(&mut body));
        self.send(session, Xid::new(0), OpCode::CreateSession, body.into(), None);
        self.await_result(session, ForwardedOp::CreateSession { reply_to, terms });
    }

    /// Asks the leader to close a session. ZooKeeper accepts that from any member, and treats it like an expiry.
    pub(crate) fn end_session(&mut self, session: SessionId) {
        self.send(session, Xid::new(0), OpCode::CloseSession, Bytes::new(), None);
    }

    /// Sends a sync that belongs to no session.
    pub(crate) fn sync(&mut self, waiter: SyncWaiter) {
        self.member.send_to_leader(&root_sync());
        self.clients.syncs.forwarded.push_back(waiter);
    }

    fn send(&mut self, session: SessionId, cxid: Xid, op: OpCode, body: Bytes, identities: Option<Arc<[Identity]>>) {
        let request = ForwardedRequest {
            session,
            cxid,
            opcode: op.to_wire(),
            body,
            identities,
        };
        self.member.send_to_leader(&PeerPacket::Request(request));
    }

    /// Remembers a forwarded request until its transaction is announced.
    fn await_result(&mut self, session: SessionId, op: ForwardedOp) {
        if !matches!(op, ForwardedOp::CreateSession { .. }) {
            self.revalidations.mark_queued(session);
        }
        self.clients.forwarded.push(session, op);
    }
}

/// Returns a sync of the path "/" that belongs to no session. Leaders of both kinds answer it.
pub(crate) fn root_sync() -> PeerPacket {
    PeerPacket::Request(ForwardedRequest {
        session: SessionId::NONE,
        cxid: Xid::new(0),
        opcode: OpCode::Sync.to_wire(),
        body: Bytes::from_static(SYNC_ROOT),
        identities: Some(Arc::default()),
    })
}
