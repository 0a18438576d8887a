//! Routes the operators' control requests to the member that must handle them, and closes sessions on request.
//!
//! The client's member chooses that member and waits for its reply. `member/relay.rs` carries both between members, and
//! `member/transfer.rs` moves leadership. A frontend reports the status (`serve/dispatch/control.rs`).
//!
//! Invariant: every request gets exactly one reply, at the latest after [`REPLY_TIMEOUT_MS`]. A request is never repeated.
//! Every member that a change passes through checks the client's permission.

use ids::{Millis, SessionId};
use proto::jute::encode;
use proto::record::{ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER};
use runtime::clock::Now;
use runtime::work;
use security::control::is_allowed;
use tree::acl::perms;
use tree::session::SessionState;

use super::Replica;
use crate::mailbox::messages::{ControlCall, ToFrontend};

/// How long a member waits for another member's reply, in ms.
const REPLY_TIMEOUT_MS: i64 = 3_000;
/// The most unanswered status requests of one member's clients. Each visits all connections of a member.
const STATUS_REQUESTS_MAX: usize = 16;

/// The unanswered control requests of this member's clients. There is at most one per connection.
#[derive(Debug, Default)]
pub(super) struct PendingControls {
    last_number: i64,
    /// Each request's number and deadline, oldest first.
    waiting: Vec<(i64, Millis, Box<ControlCall>)>,
}

impl Replica {
    /// Handles the control request of a client of this server.
    pub(super) fn on_control(&mut self, call: Box<ControlCall>, now: Now) {
        let to = match self.control_destination(&call.request) {
            Ok(to) => to,
            Err(reason) => return self.reply_to_control(call, ControlReply::Refused { reason }),
        };
        // Starting from the clock keeps a reply to an earlier process from matching a request of this one.
        let number = now.wall.to_i64().max(self.controls.last_number + 1);
        let message = ControlMessage::Request { request: call.request.clone(), caller: call.caller.clone() };
        // Another member would close the link on a packet that is too large.
        if to != self.own_id() && encode(&message).len() > call.list_len_max as usize {
            let reason = "the request is too large for another member; pass fewer credentials".to_owned();
            return self.reply_to_control(call, ControlReply::Refused { reason });
        }
        let envelope = ControlEnvelope { from: self.own_id(), to, number, list_len_max: call.list_len_max, message };
        self.controls.last_number = number;
        self.controls.waiting.push((number, now.monotonic.plus(REPLY_TIMEOUT_MS), call));
        self.route_control(envelope, now);
    }

    /// Handles an envelope for this member, or passes it on.
    pub(super) fn route_control(&mut self, envelope: ControlEnvelope, now: Now) {
        if let Err(reason) = self.check_permission(&envelope.message) {
            return self.answer_control(&envelope, Err(reason), now);
        }
        if envelope.to != self.own_id() {
            return self.relay_control(envelope, now);
        }
        match envelope.message {
            ControlMessage::Request { request: ControlRequest::Status { .. }, .. } => {
                self.post_to_frontend(0, ToFrontend::Describe(Box::new(envelope)));
            }
            ControlMessage::Request {
                request: ControlRequest::TransferLeader { successor, ref draining, ref unchecked, is_dry_run },
                ..
            } => {
                let plan = self.plan_transfer(successor, draining, unchecked);
                // The reply must leave before the handover closes the links.
                self.answer_control(&envelope, plan.clone(), now);
                if let (Ok(ControlReply::TransferLeader { leader, successor, .. }), false) = (plan, is_dry_run)
                    && successor != leader
                {
                    self.log_execution(&envelope);
                    self.transfer_leadership(successor, now);
                }
            }
            ControlMessage::Request { request: ControlRequest::CloseSession { session, is_dry_run }, .. } => {
                let closed = self.close_on_request(&envelope, SessionId::new(session), is_dry_run, now);
                self.answer_control(&envelope, closed, now);
            }
            ControlMessage::Reply { reply } => {
                // The request may have timed out.
                if let Some(at) = self.controls.waiting.iter().position(|(number, ..)| *number == envelope.number) {
                    let (.., call) = self.controls.waiting.remove(at);
                    self.reply_to_control(call, reply);
                }
            }
        }
    }

    /// Sends the result of a request, or the reason for its refusal, to the client's member.
    pub(super) fn answer_control(
        &mut self,
        envelope: &ControlEnvelope,
        result: Result<ControlReply, String>,
        now: Now,
    ) {
        self.route_control(envelope.answer(result.unwrap_or_else(|reason| ControlReply::Refused { reason })), now);
    }

    /// Fails the requests that another member has not answered in time.
    pub(super) fn expire_controls(&mut self, now: Now) {
        while self.controls.waiting.first().is_some_and(|(_, deadline, _)| *deadline <= now.monotonic) {
            let (.., call) = self.controls.waiting.remove(0);
            let reason = format!("the member did not reply within {} s", REPLY_TIMEOUT_MS / 1000);
            let reply = match call.request {
                ControlRequest::Status { .. } => ControlReply::Refused { reason },
                _ => ControlReply::Unknown {
                    reason: reason + ", but may still execute the request; check the result before you retry",
                },
            };
            self.reply_to_control(call, reply);
        }
    }

    /// Returns this server's id in control requests.
    pub(super) fn own_id(&self) -> i64 {
        self.member().map_or(NO_MEMBER, |member| member.peer().me().to_u64().cast_signed())
    }

    fn reply_to_control(&self, call: Box<ControlCall>, reply: ControlReply) {
        self.post_to_frontend(call.reply_to.origin.frontend, ToFrontend::Controlled(call, Box::new(reply)));
    }

    /// Checks the permission for a change. The client's member may have an outdated ACL, or `skipACL=yes`.
    fn check_permission(&self, message: &ControlMessage) -> Result<(), String> {
        let ControlMessage::Request { request, caller } = message else { return Ok(()) };
        if matches!(request, ControlRequest::Status { .. })
            || is_allowed(caller, perms::WRITE, &self.tree.borrow(), &self.settings.schemes)
        {
            return Ok(());
        }
        Err(format!(
            "no permission to write /zookeeper/config at member {}; give credentials with --auth",
            self.own_id()
        ))
    }

    /// Logs the user of a change that another member has sent, because the reply may never reach that member.
    fn log_execution(&self, envelope: &ControlEnvelope) {
        if let ControlMessage::Request { request, caller } = &envelope.message
            && envelope.from != self.own_id()
        {
            self.post_to_frontend(0, ToFrontend::Executing(Box::new((request.clone(), caller.clone()))));
        }
    }

    /// Returns the member that must handle a request.
    fn control_destination(&self, request: &ControlRequest) -> Result<i64, String> {
        match *request {
            ControlRequest::Status { .. } if self.controls.waiting.len() >= STATUS_REQUESTS_MAX => {
                Err("too many status requests are in progress; try again".to_owned())
            }
            ControlRequest::Status { member: NO_MEMBER, .. } | ControlRequest::CloseSession { .. }
                if self.member.is_none() =>
            {
                Ok(NO_MEMBER)
            }
            _ if self.member.is_none() => Err("the server is standalone, not part of an ensemble".to_owned()),
            ControlRequest::Status { member, .. } => Ok(if member == NO_MEMBER { self.own_id() } else { member }),
            ControlRequest::TransferLeader { successor, .. } => {
                // Any member can confirm that the leader stays, which also works under a ZooKeeper leader.
                self.leader_id().map(|leader| if leader == successor { self.own_id() } else { leader })
            }
            ControlRequest::CloseSession { session, .. } => self.closing_member(SessionId::new(session)),
        }
    }

    /// Ends a session as if it had expired, and lists its ephemeral znodes.
    fn close_on_request(
        &mut self,
        envelope: &ControlEnvelope,
        session: SessionId,
        is_dry_run: bool,
        now: Now,
    ) -> Result<ControlReply, String> {
        let is_local = self.is_local(session);
        if !is_local {
            self.check_global_close(session)?;
        }
        let tree = self.tree.borrow();
        let ephemeral_count = tree.ephemerals_of(session, "").count();
        let ephemerals = envelope.fit(tree.ephemerals_of(session, "")).collect();
        drop(tree);
        work::charge(ephemeral_count as u64);
        if !is_dry_run {
            tracing::info!(%session, "closing a session on request");
            self.log_execution(envelope);
            if is_local {
                self.end_local(session);
            } else if !self.leads() {
                self.forward_close(session);
            } else if self.sessions.state(session) == SessionState::Open {
                self.sessions.set_closing(session);
                self.end_sessions(vec![session], now);
            }
        }
        Ok(ControlReply::CloseSession { ephemeral_count: ephemeral_count as i64, ephemerals })
    }

    fn check_global_close(&self, session: SessionId) -> Result<(), String> {
        let reason = if !self.tree.borrow().has_session(session) {
            "there is no such session; it may have expired"
        } else if self.leads() && self.refuses_writes() {
            "the leader is stopping, or its disk is full"
        } else if self.is_paused() || !(self.leads() || self.follows_zookeeper()) {
            "the leader or the session is changing; try again"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }
}
