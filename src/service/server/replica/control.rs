//! Routes the operators' control requests to the member that must handle them, and closes sessions on request.
//!
//! The client's member chooses that member and waits for its reply. A learner sends an envelope to its leader, which
//! handles it or passes it to another learner without keeping any state. A request that cannot travel further is
//! refused with the reason, and a reply is dropped. A frontend reports the status (`frontend/control.rs`).
//!
//! Invariant: every request gets exactly one reply, at the latest after [`REPLY_TIMEOUT_MS`]. A request is never
//! repeated. Every member that a change passes through checks the client's permission. An envelope is sent only to a
//! member that has announced the capability, because any other would disconnect.

mod postponed;
mod refusal;
mod transfer;

use codec::quorum::PeerPacket;
use ids::{Epoch, Millis, SessionId, Sid, Zxid};
use probe::Probe;
use proto::quorum::payload::Capabilities;
use proto::record::{ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER};
use runtime::work;
use security::control::is_allowed;
use tree::acl::perms;

use super::frontends::Frontends;
use super::member::Member;
use super::requests::Requests;
use super::sessions::local::is_created_by;
use crate::mailbox::messages::{ControlCall, ToFrontend};
use postponed::Postponed;
use refusal::Refusal;
use transfer::PendingTransfer;

/// How long a member waits for another member's reply, in ms.
const REPLY_TIMEOUT_MS: i64 = 3_000;
/// The most unanswered status requests of one member's clients. Each visits all connections of a member.
const STATUS_REQUESTS_MAX: usize = 16;
/// The most transfers of leadership, including dry runs, that wait for the voters to probe a successor.
const TRANSFERS_MAX: usize = 16;
/// The frontend that collects the status and writes the audit log for control requests. Every server has this one.
const CONTROL_FRONTEND: u16 = 0;

/// The unanswered control requests of this member's clients. There is at most one per connection.
#[derive(Debug, Default)]
pub(crate) struct Controls {
    last_number: i64,
    /// The requests, oldest first.
    waiting: Vec<PendingCall>,
    /// The requests that wait for the tree. They are handled at the next tick.
    postponed: Postponed,
    /// The transfers of leadership that wait for the voters to probe a successor.
    transfers: Vec<PendingTransfer>,
}

/// A request that waits for its reply.
#[derive(Debug)]
struct PendingCall {
    /// The number in its envelope, which the reply repeats.
    number: i64,
    deadline: Millis,
    /// The epoch whose links carry the request and its reply. `None` if this member handles it.
    sent_in: Option<Epoch>,
    call: Box<ControlCall>,
}

impl PendingCall {
    /// Returns why no reply is expected any more, if that is so.
    fn failure(&self, epoch: Epoch, now: Millis) -> Option<String> {
        if self.deadline <= now {
            return Some(format!("the member did not reply within {} s", REPLY_TIMEOUT_MS / 1000));
        }
        let are_links_closed = self.sent_in.is_some_and(|sent_in| sent_in != epoch);
        are_links_closed.then(|| "the member did not reply before the leader changed".to_owned())
    }
}

impl Controls {
    /// Handles the control request of a client of this server.
    pub(crate) fn start(&mut self, requests: &mut Requests<'_>, call: Box<ControlCall>) {
        let from = own_id(requests);
        let frontends = &requests.clients.frontends;
        let now = requests.now;
        let to = match self.destination(requests, &call.request) {
            Ok(to) => to,
            Err(refusal) => return reply_to_client(frontends, call, refused(&refusal)),
        };
        let message = ControlMessage::Request {
            request: call.request.clone(),
            caller: call.caller.clone(),
        };
        // Another member would close the link on a packet that is too large.
        if to != from && proto::jute::encode(&message).len() > call.list_len_max as usize {
            return reply_to_client(frontends, call, refused(&Refusal::TooLarge));
        }

        // The number is at least the wall clock in ms. A counter that started at 0 would repeat after a restart, and a
        // late reply to the previous process could then match a request of this one.
        self.last_number = now.wall.to_i64().max(self.last_number + 1);
        let envelope = ControlEnvelope {
            from,
            to,
            number: self.last_number,
            list_len_max: call.list_len_max,
            message,
        };
        let epoch = requests.member.as_ref().map(|member| member.peer().epochs().current);
        self.waiting.push(PendingCall {
            number: self.last_number,
            deadline: now.monotonic.plus(REPLY_TIMEOUT_MS),
            sent_in: epoch.filter(|_| to != from),
            call,
        });
        let awaited = requests.db.reported();
        self.route_after(awaited, requests, envelope);
    }

    /// Handles an envelope for this member, or passes it on.
    pub(crate) fn route(&mut self, requests: &mut Requests<'_>, envelope: ControlEnvelope) {
        if let Err(refusal) = self.try_route(requests, &envelope)
            && let ControlMessage::Request { .. } = envelope.message
        {
            self.route(requests, envelope.answer(refused(&refusal)));
        }
    }

    /// Like [`route`](Controls::route), for an envelope from another member. A leader may postpone it.
    pub(crate) fn on_received(&mut self, requests: &mut Requests<'_>, envelope: ControlEnvelope) {
        let awaited = requests.db.committed().max(requests.db.reported());
        self.route_after(awaited, requests, envelope);
    }

    /// Routes an envelope. A leader postpones a request for a change until its tree has the transaction `awaited`.
    fn route_after(&mut self, awaited: Zxid, requests: &mut Requests<'_>, envelope: ControlEnvelope) {
        let is_unapplied = requests.db.tree().borrow().last_zxid() < awaited;
        let must_wait = requests.state.leads() && is_unapplied && asks_for_change(&envelope.message);
        if must_wait && self.postponed.has_room() {
            Probe::ControlWaitsForTree.reach();
            self.postponed.push(envelope, awaited);
        } else {
            self.route(requests, envelope);
        }
    }

    /// Handles the postponed requests whose transactions have been applied. After the term it handles all of them,
    /// because the next leader may discard those transactions.
    pub(crate) fn resume_postponed(&mut self, requests: &mut Requests<'_>) {
        let due = if requests.state.leads() {
            requests.db.tree().borrow().last_zxid()
        } else {
            Zxid::from_u64(u64::MAX)
        };
        while let Some(envelope) = self.postponed.pop_due(due) {
            self.route(requests, envelope);
        }
    }

    /// Answers the transfers of leadership that need not wait any longer, and starts the first that is accepted.
    /// `confirm` fails with a voter that has not confirmed yet that it reaches a successor.
    pub(crate) fn advance_transfers(
        &mut self,
        requests: &mut Requests<'_>,
        mut confirm: impl FnMut(&mut Member, Sid) -> Result<(), Sid>,
    ) {
        let mut accepted = None;
        for transfer in std::mem::take(&mut self.transfers) {
            if accepted.is_some() {
                self.transfers.push(transfer);
                continue;
            }
            let member = requests.member.as_mut().expect("only a member has transfers");
            let reply = match transfer.decide(member, requests.state, &mut confirm) {
                Ok(Some(plan)) => plan,
                Err(refusal) => refused(&refusal),
                Ok(None) => {
                    self.transfers.push(transfer);
                    continue;
                }
            };

            if let Some(successor) = transfer.successor_to_start(&reply) {
                log_execution(requests, transfer.envelope());
                accepted = Some(successor);
            }
            self.route(requests, transfer.envelope().answer(reply));
        }

        // The replies must leave before the handover closes the links.
        if let Some(successor) = accepted {
            for transfer in std::mem::take(&mut self.transfers) {
                self.route(
                    requests,
                    transfer.envelope().answer(refused(&Refusal::HandoverInProgress)),
                );
            }
            transfer::start(requests.member.as_mut().expect("it leads"), successor);
        }
    }

    /// Fails the requests that another member has not answered in time, or before the current `epoch` began. The
    /// later requests of their clients wait for them.
    pub(crate) fn expire(&mut self, frontends: &Frontends, epoch: Epoch, now: Millis) {
        for pending in std::mem::take(&mut self.waiting) {
            let Some(reason) = pending.failure(epoch, now) else {
                self.waiting.push(pending);
                continue;
            };
            let call = pending.call;
            let reply = match call.request {
                ControlRequest::Status { .. } => ControlReply::Refused { reason },
                _ => ControlReply::Unknown {
                    reason: reason + ", but may still execute the request; check the result before you retry",
                },
            };
            reply_to_client(frontends, call, reply);
        }
    }

    /// Like [`route`](Controls::route), but returns a refusal instead of sending it.
    fn try_route(&mut self, requests: &mut Requests<'_>, envelope: &ControlEnvelope) -> Result<(), Refusal> {
        check_permission(requests, &envelope.message)?;
        if envelope.to != own_id(requests) {
            return relay(requests.member.as_mut().expect("only a member knows others"), envelope);
        }

        let request = match &envelope.message {
            ControlMessage::Request { request, .. } => request,
            ControlMessage::Reply { reply } => {
                self.on_reply(&requests.clients.frontends, envelope.number, reply);
                return Ok(());
            }
        };
        match *request {
            ControlRequest::Status { .. } => {
                let describe = ToFrontend::Describe(Box::new(envelope.clone()));
                requests.clients.frontends.post(CONTROL_FRONTEND, describe);
            }
            ControlRequest::TransferLeader { .. } if self.transfers.len() >= TRANSFERS_MAX => {
                return Err(Refusal::HandoverInProgress);
            }
            ControlRequest::TransferLeader { .. } => {
                let member = requests.member.as_ref();
                let member = member.expect("a standalone server refuses this request");
                self.transfers
                    .push(PendingTransfer::new(envelope.clone(), member.clock()));
                member.alarm.notify();
            }
            ControlRequest::CloseSession { session, is_dry_run } => {
                let reply = close_session(requests, envelope, SessionId::new(session), is_dry_run)?;
                self.route(requests, envelope.answer(reply));
            }
        }
        Ok(())
    }

    /// Passes a reply to the client whose request has this `number`, unless that request has timed out.
    fn on_reply(&mut self, frontends: &Frontends, number: i64, reply: &ControlReply) {
        for pending in self.waiting.extract_if(.., |pending| pending.number == number) {
            reply_to_client(frontends, pending.call, reply.clone());
        }
    }

    /// Returns the member that must handle a request.
    fn destination(&self, requests: &Requests<'_>, request: &ControlRequest) -> Result<i64, Refusal> {
        let own = own_id(requests);
        match (request, &requests.member) {
            (ControlRequest::Status { .. }, _) if self.waiting.len() >= STATUS_REQUESTS_MAX => {
                Err(Refusal::TooManyStatusRequests)
            }
            (ControlRequest::Status { member: NO_MEMBER, .. }, _) | (ControlRequest::CloseSession { .. }, None) => {
                Ok(own)
            }
            (_, None) => Err(Refusal::Standalone),
            (ControlRequest::Status { member, .. }, _) => Ok(*member),
            // If the requested successor already leads, nothing has to change, so this member answers by itself. That
            // also works under a ZooKeeper leader, which cannot handle control requests.
            (ControlRequest::TransferLeader { successor, .. }, Some(member)) => {
                let leader = leader_id(member)?;
                Ok(if leader == *successor { own } else { leader })
            }
            (ControlRequest::CloseSession { session, .. }, Some(member)) => {
                closer_of(requests, member, SessionId::new(*session))
            }
        }
    }
}

/// Returns whether `message` is a request other than one for the status.
fn asks_for_change(message: &ControlMessage) -> bool {
    match message {
        ControlMessage::Request { request, .. } => !matches!(request, ControlRequest::Status { .. }),
        ControlMessage::Reply { .. } => false,
    }
}

/// Returns the member that can close `session`.
fn closer_of(requests: &Requests<'_>, member: &Member, session: SessionId) -> Result<i64, Refusal> {
    let own = wire_id(member.me());
    let is_global = requests.db.tree().borrow().has_session(session);
    if is_global && requests.state.follows_zookeeper() {
        return Ok(own);
    }
    if is_global {
        return leader_id(member);
    }

    let locals = requests.clients.sessions.locals();
    if !locals.may_be_elsewhere(session, member.me()) {
        return Ok(own);
    }

    // A local session is known only to the member that created it.
    let mut members = member.config().members().keys();
    let creator = members.find(|sid| is_created_by(session, **sid));
    Ok(creator.map_or(own, |sid| wire_id(*sid)))
}

/// Returns a member's id in control requests.
pub(crate) fn wire_id(sid: Sid) -> i64 {
    sid.to_u64().cast_signed()
}

fn own_id(requests: &Requests<'_>) -> i64 {
    requests
        .member
        .as_ref()
        .map_or(NO_MEMBER, |member| wire_id(member.me()))
}

fn leader_id(member: &Member) -> Result<i64, Refusal> {
    let leader = member.peer().leader().ok_or(Refusal::NoLeader)?;
    Ok(wire_id(leader))
}

fn refused(refusal: &Refusal) -> ControlReply {
    ControlReply::Refused {
        reason: refusal.to_string(),
    }
}

fn reply_to_client(frontends: &Frontends, call: Box<ControlCall>, reply: ControlReply) {
    let frontend = call.reply_to.origin.frontend;
    frontends.post(frontend, ToFrontend::Controlled(call, Box::new(reply)));
}

/// Checks that the caller may make the requested change. Every member on the request's way repeats this check, because
/// the client's member may have an outdated ACL, or `skipACL=yes`.
fn check_permission(requests: &Requests<'_>, message: &ControlMessage) -> Result<(), Refusal> {
    let ControlMessage::Request { request, caller } = message else {
        return Ok(());
    };
    let tree = requests.db.tree().borrow();
    let schemes = &requests.db.settings().schemes;
    if matches!(request, ControlRequest::Status { .. }) || is_allowed(caller, perms::WRITE, &tree, schemes) {
        return Ok(());
    }
    Err(Refusal::NoPermission {
        member: own_id(requests),
    })
}

/// Writes an audit record for a change that another member has sent here. The client's member may never receive the
/// reply, so the member that executes the change records the user too.
fn log_execution(requests: &Requests<'_>, envelope: &ControlEnvelope) {
    if let ControlMessage::Request { request, caller } = &envelope.message
        && envelope.from != own_id(requests)
    {
        let executing = ToFrontend::Executing(Box::new((request.clone(), caller.clone())));
        requests.clients.frontends.post(CONTROL_FRONTEND, executing);
    }
}

/// Sends an envelope towards another member.
fn relay(member: &mut Member, envelope: &ControlEnvelope) -> Result<(), Refusal> {
    let leader = leader_id(member)?;
    let id = envelope.to.cast_unsigned();
    let learner = member.peer().handlers().find(|(_, learner)| learner.sid.to_u64() == id);
    let link = match (member.leader_link(), learner) {
        (Some(link), _) => link,
        (None, Some((link, learner))) if learner.is_serving() => link,
        (None, Some(_)) => return Err(Refusal::MemberCatchingUp { member: id }),
        (None, None) => return Err(Refusal::MemberDown { member: id }),
    };
    if member.connections.supports(link, Capabilities::RELAYS_CONTROL) {
        let packet = PeerPacket::Control(Box::new(envelope.clone()));
        member.connections.send(link, &packet);
        return Ok(());
    }

    if leader == wire_id(member.me()) {
        Err(Refusal::UnsupportedByMember { member: id })
    } else if leader == envelope.to {
        Err(Refusal::UnsupportedByLeader { member: id })
    } else {
        Err(Refusal::LeaderCannotRelay { member: id })
    }
}

/// Ends a session as if it had expired, and lists its ephemeral znodes.
fn close_session(
    requests: &mut Requests<'_>,
    envelope: &ControlEnvelope,
    session: SessionId,
    is_dry_run: bool,
) -> Result<ControlReply, Refusal> {
    if !requests.clients.sessions.is_local(session) {
        check_global_close(requests, session)?;
    }

    let tree = requests.db.tree().borrow();
    let ephemeral_count = tree.ephemerals_of(session).count();
    let ephemerals = envelope.fit(tree.ephemerals_of(session)).collect();
    drop(tree);
    work::charge(ephemeral_count as u64);
    if !is_dry_run {
        tracing::info!(%session, "closing a session on request");
        log_execution(requests, envelope);
        requests.end_session(session);
    }

    Ok(ControlReply::CloseSession {
        ephemeral_count: ephemeral_count as i64,
        ephemerals,
    })
}

/// Checks that a global session exists, and that this server can close it now.
fn check_global_close(requests: &Requests<'_>, session: SessionId) -> Result<(), Refusal> {
    let state = &requests.state;
    if !requests.db.tree().borrow().has_session(session) {
        return Err(Refusal::NoSuchSession);
    }
    if state.leads() && requests.db.room().rejects_writes() {
        return Err(Refusal::LeaderRefusesWrites);
    }
    let may_close = state.leads() || state.follows_zookeeper();
    if state.is_paused() || !may_close {
        return Err(Refusal::SessionChanging);
    }
    Ok(())
}
