//! A frontend's part of the operators' control requests: it checks the client's permission, writes the audit log, and
//! reports this member's status. The replica routes and executes the requests (`replica/control.rs`).
//!
//! Invariant: nothing is read from a connection while its control request is unanswered, so no later write overtakes it.

use std::cmp::Reverse;
use std::slice;

use ids::SessionId;
use proto::jute::{decode, encode};
use proto::record::{ControlCaller, ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER};
use runtime::clock::Now;
use security::audit::{AuditEvent, AuditOutcome};
use security::control::{identities, is_allowed};
use status::report::{self, ConnStatus, java_address};
use tree::acl::perms;
use tree::code::Code;

use crate::frontend::Frontend;
use crate::frontend::auth::audit::user_names;
use crate::frontend::connection::{Conn, RequestContext};
use crate::frontend::inspect::status_query::StatusQuery;
use crate::frontend::queue::Wait;
use crate::mailbox::messages::{ControlCall, ToReplica};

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
    pub(super) fn control(&mut self, request: RequestContext, body: &[u8], now: Now) {
        if let Err(code) = self.submit_control(request, body) {
            self.enqueue(request, Wait::Refused(code));
            self.run_queue(request.conn, now);
        }
    }

    fn submit_control(&mut self, request: RequestContext, body: &[u8]) -> Result<(), Code> {
        let record: ControlRequest = decode(body).map_err(|_| Code::MarshallingError)?;
        let needed = if matches!(record, ControlRequest::Status { .. }) { perms::READ } else { perms::WRITE };
        let list_len_max = LIST_LEN_MAX.min(self.settings.frame_len_max_bytes) as i32;
        let (Some(reply_to), Some(conn)) = (self.next_request_id(request.conn), self.conn(request.conn)) else {
            return Ok(());
        };
        let caller = ControlCaller {
            session: conn.session.to_i64(),
            ip: java_address(conn.link.peer_addr().ip()),
            identities: conn.identities.iter().map(|one| (one.scheme.to_string(), one.id.to_string())).collect(),
        };
        if !is_allowed(&caller, needed, &self.tree.borrow(), &self.settings.schemes) {
            self.audit_control(&record, &caller, AuditOutcome::Failure);
            self.log_auth_failure(request.conn, "no permission on /zookeeper/config", "control record refused");
            return Err(Code::NoAuth);
        }
        self.to_replica.post(ToReplica::Control(Box::new(ControlCall {
            reply_to,
            caller,
            request: record,
            list_len_max,
        })));
        self.enqueue(request, Wait::Commit { request_id: reply_to.request_id });
        Ok(())
    }

    /// Replies to a control request. Its result is logged even if the client has disconnected meanwhile.
    pub(crate) fn on_controlled(&mut self, call: &ControlCall, reply: &ControlReply, now: Now) {
        self.log_result(call, reply);
        let id = call.reply_to.origin.conn;
        let Some(conn) = self.conn(id).filter(|conn| conn.awaits_control()) else { return };
        let at = conn.queue.len() - 1;
        conn.queue.set_wait(at, Wait::Done(encode(reply).into()));
        self.run_queue(id, now);
    }

    /// Logs a change that this server executes for another member's client.
    pub(crate) fn on_executing_control(&mut self, request: &ControlRequest, caller: &ControlCaller) {
        let Some((operation, target)) = change(request) else { return };
        let identities = identities(caller);
        let users: Vec<&str> = identities.iter().map(|identity| self.settings.schemes.user_name(identity)).collect();
        tracing::info!(ip = %caller.ip, ?users, operation, target, "executing a control request from another member");
        self.audit_control(request, caller, AuditOutcome::Success);
    }

    fn log_result(&mut self, ControlCall { request, caller, .. }: &ControlCall, reply: &ControlReply) {
        let (Some((operation, target)), ip) = (change(request), &caller.ip) else { return };
        let outcome = match reply {
            // Like a dry run, this changes nothing.
            ControlReply::TransferLeader { leader, successor, .. } if leader == successor => return,
            ControlReply::Refused { reason } => {
                tracing::warn!(%ip, operation, target, "control request refused: {reason}");
                AuditOutcome::Failure
            }
            ControlReply::Unknown { reason } => {
                tracing::warn!(%ip, operation, target, "the result of a control request is unknown: {reason}");
                AuditOutcome::Unknown
            }
            _ => {
                tracing::info!(%ip, operation, target, "control request accepted");
                AuditOutcome::Success
            }
        };
        self.audit_control(request, caller, outcome);
    }

    fn audit_control(&mut self, request: &ControlRequest, caller: &ControlCaller, outcome: AuditOutcome) {
        let (Some(settings), Some((operation, target))) = (&self.settings.audit, change(request)) else { return };
        let user = user_names(&identities(caller), settings, &self.settings.schemes);
        let event = AuditEvent {
            session: Some(SessionId::new(caller.session)),
            user: &user,
            ip: Some(&caller.ip),
            operation,
            znode: None,
            znode_type: None,
            acl: None,
            outcome,
        };
        self.audit.batch.add_with_target(settings, &event, Some(&target));
    }

    /// Returns the reply to a status request. `summary` is the output of `srvr`.
    pub(crate) fn control_status(
        &self,
        envelope: &ControlEnvelope,
        query: &StatusQuery,
        summary: String,
        now: Now,
    ) -> ControlReply {
        let (wanted, shows_ids) = match &envelope.message {
            ControlMessage::Request { request: ControlRequest::Status { session, .. }, caller } => {
                (SessionId::new(*session), self.shows_session_ids(caller))
            }
            _ => (SessionId::NONE, false),
        };
        let is_listed = |conn: &&ConnStatus| {
            conn.session.as_ref().is_some_and(|session| wanted == SessionId::NONE || session.id == wanted)
        };
        let listed =
            busiest_first(query.frontends.iter().flat_map(|frontend| &frontend.conns).filter(is_listed).collect(), now);
        let lines: Vec<String> = envelope.fit(listed.iter().map(|conn| cons_line(conn, shows_ids))).collect();
        let ensemble = query.replica.ensemble.as_ref();
        ControlReply::Status {
            member: envelope.to,
            leader: ensemble.and_then(|ensemble| ensemble.leader).map_or(NO_MEMBER, |sid| sid.to_u64().cast_signed()),
            epoch: ensemble.map_or(0, |ensemble| ensemble.epoch.into()),
            has_session: self.tree.borrow().has_session(wanted),
            summary,
            connections: lines.concat(),
            average_rates: listed[..lines.len()].iter().map(|conn| average_rate(conn, now)).collect(),
            unlisted_count: (listed.len() - lines.len()) as i64,
        }
    }

    /// Whether a client may see session ids. A session's password follows from its id, so the id suffices to close it.
    fn shows_session_ids(&self, caller: &ControlCaller) -> bool {
        self.settings.whitelist.allows("cons")
            || is_allowed(caller, perms::WRITE, &self.tree.borrow(), &self.settings.schemes)
    }
}

/// Sorts connections by the better of two ranks: by their requests in total, and by their average rate. A list that is
/// cut short then still has a busy client that has only just connected.
fn busiest_first(mut conns: Vec<&ConnStatus>, now: Now) -> Vec<&ConnStatus> {
    conns.sort_unstable_by_key(|conn| Reverse(conn.received));
    let mut ranked: Vec<(usize, &ConnStatus)> = conns.into_iter().enumerate().collect();
    ranked.sort_by_cached_key(|(_, conn)| Reverse(average_rate(conn, now)));
    for (by_rate, (rank, _)) in ranked.iter_mut().enumerate() {
        *rank = by_rate.min(*rank);
    }
    ranked.sort_unstable_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, conn)| conn).collect()
}

/// Returns the requests per second since a connection was opened, over at least one second.
fn average_rate(conn: &ConnStatus, now: Now) -> i64 {
    let age_ms = conn.session.as_ref().map_or(0, |session| now.wall.to_i64() - session.established_ms);
    conn.received.cast_signed().saturating_mul(1000) / age_ms.max(1000)
}

fn cons_line(conn: &ConnStatus, shows_id: bool) -> String {
    let mut conn = conn.clone();
    if !shows_id && let Some(session) = &mut conn.session {
        session.id = SessionId::NONE;
    }
    report::cons(slice::from_ref(&conn))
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
