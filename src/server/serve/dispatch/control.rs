//! A frontend's part of the operators' control requests: it checks the client's permission, writes the audit log, and
//! reports this member's status. The replica routes and executes the requests (`replica/control.rs`).
//!
//! Invariant: nothing is read from a connection while its control request is unanswered, so no later write overtakes it.

use std::cmp::Reverse;
use std::slice;
use std::sync::Arc;

use ids::SessionId;
use proto::jute::{decode, encode};
use proto::record::{ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER};
use tree::acl::perms;
use tree::code::Code;
use tree::tree::CONFIG;

use crate::mailbox::messages::{ControlCall, ToReplica};
use crate::security::audit::{AuditEvent, AuditOutcome};
use crate::serve::Frontend;
use crate::serve::auth::audit::user_names;
use crate::serve::auth::java_address;
use crate::serve::connection::{Conn, RequestContext};
use crate::serve::four_letter::report::{self, ConnStatus};
use crate::serve::inspect::status_query::StatusQuery;
use crate::serve::queue::Wait;
use crate::task::clock::Now;

/// The limit for the lists in a reply, in bytes: about 400 connections. `jute.maxbuffer` applies if it is lower, because
/// a reply must fit into a packet between members.
const LIST_LEN_MAX: usize = 64 << 10;

impl Conn {
    /// Whether the connection's last request is a control request that the replica has not answered.
    pub(crate) fn awaits_control(&self) -> bool {
        self.queue.back().is_some_and(|last| last.op.is_none() && matches!(last.wait, Wait::Commit { .. }))
    }
}

impl Frontend {
    /// Passes a control request to the replica, or rejects it.
    pub(super) fn control(&mut self, question: RequestContext, body: &[u8], now: Now) {
        if let Err(code) = self.submit_control(question, body) {
            self.enqueue(question, Wait::Refused(code));
            self.run_queue(question.conn, now);
        }
    }

    fn submit_control(&mut self, question: RequestContext, body: &[u8]) -> Result<(), Code> {
        let request: ControlRequest = decode(body).map_err(|_| Code::MarshallingError)?;
        let needed = if matches!(request, ControlRequest::Status { .. }) { perms::READ } else { perms::WRITE };
        let list_len_max = LIST_LEN_MAX.min(self.settings.frame_len_max_bytes) as i32;
        let (Some(asked), Some(conn)) = (self.next_request_id(question.conn), self.conn(question.conn)) else {
            return Ok(());
        };
        let (session, identities, peer) = (conn.session, Arc::clone(&conn.identities), conn.link.peer_addr());
        let call = ControlCall { asked, session, identities, peer, request, list_len_max };
        let is_allowed = self
            .tree
            .borrow()
            .get(CONFIG)
            .is_some_and(|node| self.settings.schemes.allow(node.acl(), needed, &call.identities));
        if !is_allowed {
            self.audit_control(&call, AuditOutcome::Failure);
            self.log_auth_failure(question.conn, "no permission on /zookeeper/config", "control request refused");
            return Err(Code::NoAuth);
        }
        self.to_replica.post(ToReplica::Control(Box::new(call)));
        self.enqueue(question, Wait::Commit { ticket: asked.ticket });
        Ok(())
    }

    /// Replies to a control request. Its result is logged even if the client has disconnected meanwhile.
    pub(crate) fn on_controlled(&mut self, call: &ControlCall, reply: &ControlReply, now: Now) {
        if let Some((operation, target)) = change(&call.request) {
            let peer = call.peer;
            if let ControlReply::Refused { reason } = reply {
                tracing::warn!(%peer, operation, target, "control request refused: {reason}");
                self.audit_control(call, AuditOutcome::Failure);
            } else {
                tracing::info!(%peer, operation, target, "control request accepted");
                self.audit_control(call, AuditOutcome::Success);
            }
        }
        let id = call.asked.origin.conn;
        let Some(conn) = self.conn(id).filter(|conn| conn.awaits_control()) else { return };
        let at = conn.queue.len() - 1;
        conn.queue.set_wait(at, Wait::Done { code: Code::Ok.to_i32(), record: encode(reply).into() });
        self.run_queue(id, now);
    }

    fn audit_control(&mut self, call: &ControlCall, outcome: AuditOutcome) {
        let (Some(settings), Some((operation, target))) = (&self.settings.audit, change(&call.request)) else { return };
        let (user, ip) = (user_names(&call.identities, settings, &self.settings.schemes), java_address(call.peer.ip()));
        let event = AuditEvent {
            session: Some(call.session),
            user: &user,
            ip: Some(&ip),
            operation,
            znode: None,
            znode_type: None,
            acl: None,
            outcome,
        };
        self.audit.batch.add_with_target(settings, &event, Some(&target));
    }

    /// Returns the reply to a status request. `summary` is the output of `srvr`.
    pub(crate) fn control_status(&self, asked: &ControlEnvelope, query: &StatusQuery, summary: String) -> ControlReply {
        let wanted = match asked.message {
            ControlMessage::Request { request: ControlRequest::Status { session, .. } } => SessionId::new(session),
            _ => SessionId::NONE,
        };
        let is_listed = |conn: &&ConnStatus| {
            conn.session.as_ref().is_some_and(|session| wanted == SessionId::NONE || session.id == wanted)
        };
        let mut listed: Vec<&ConnStatus> = query.serve.iter().flat_map(|core| &core.conns).filter(is_listed).collect();
        listed.sort_unstable_by_key(|conn| Reverse(conn.received));
        let ensemble = query.replica.ensemble.as_ref();
        ControlReply::Status {
            member: asked.to,
            leader: ensemble.and_then(|ensemble| ensemble.leader).map_or(NO_MEMBER, |sid| sid.to_u64().cast_signed()),
            epoch: ensemble.map_or(0, |ensemble| ensemble.epoch.into()),
            has_session: self.tree.borrow().has_session(wanted),
            summary,
            connections: asked.fit(listed.into_iter().map(|conn| report::cons(slice::from_ref(conn)))).collect(),
        }
    }
}

/// Returns the name and the target of a request for the logs, or `None` if it changes nothing.
fn change(request: &ControlRequest) -> Option<(&'static str, String)> {
    match *request {
        ControlRequest::TransferLeader { successor, is_dry_run: false, .. } => {
            Some(("transferLeader", if successor == NO_MEMBER { "any".to_owned() } else { successor.to_string() }))
        }
        ControlRequest::CloseSession { session, is_dry_run: false } => {
            Some(("closeSession", SessionId::new(session).to_string()))
        }
        _ => None,
    }
}
