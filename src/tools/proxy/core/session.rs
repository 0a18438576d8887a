//! One client connection: its handshake, and the forwarding of its requests and replies.
//!
//! `leaving.rs` decides when the session moves to another member, and `moving.rs` moves it. A session that can never
//! move is *pinned*: the proxy forgets its state and only copies frames.
//!
//! Invariant: the client's requests are forwarded only while its member has all of the session's state.

mod leaving;
mod moving;
mod opening;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::rc::Rc;

use ids::Millis;
use probe::Probe;
use proto::jute::{decode, encode};
use proto::keeper::Extensions;
use proto::opcode::OpCode;
use proto::record::{ReplyHeader, RequestHeader, xid};

use super::discovery::Discovery;
use super::frames::REPLY_HEADER_LEN;
use super::pool::Member;
use super::portable::Portable;
use super::requests::{Answered, Requests};
use super::{CloseReason, Context, MoveCause, Pool, SessionKey, Target};
use moving::Move;
use opening::Opening;

/// How long a client and its member together may take for the handshake.
const HANDSHAKE_TIMEOUT_MS: i64 = 10_000;

/// Whether a session has taken a client's frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Offer {
    /// The frame was handled.
    Taken,
    /// The frame must wait. The driver offers it again after the session's next event.
    Later,
}

enum Phase {
    /// Waiting for the client's handshake.
    Accepted,
    /// Waiting for a member's handshake.
    Opening(Box<Opening>),
    Forwarding,
    /// Waiting for the outstanding replies before a planned move to the member `to`. A planned move is one that evens
    /// out the load, or empties a member that is being drained or removed.
    Leaving {
        to: Rc<str>,
    },
    /// The member has closed the connection, and the health check with the number `check` will show why.
    InDoubt {
        check: u64,
    },
    Moving(Box<Move>),
    Closed(CloseReason),
}

/// The proxy's side of one client connection.
pub struct Session {
    key: SessionKey,
    client: IpAddr,
    phase: Phase,
    /// The member on which the pool counts this session.
    member: Option<Rc<str>>,
    requests: Requests,
    discovery: Discovery,
    /// The state that another member needs to continue the session. `None` before the handshake, and for a pinned
    /// session.
    portable: Option<Box<Portable>>,
    timeout_ms: i64,
    /// When the current phase, or the wait for a failed member, must end.
    deadline: Option<Millis>,
    /// When the session last took a frame from the client.
    heard_at: Millis,
    /// When the client last received a reply, or the response to its handshake.
    answered_at: Millis,
    /// When the client last received a reply, or began to wait for one.
    waiting_since: Millis,
    /// Whether the proxy has abandoned a handshake of this session on a stalled member. If that member processes the
    /// handshake later, the current member closes its connection although the client has not reconnected. This flag
    /// lets the session move after one such close, instead of ending.
    has_stray_handshake: bool,
    /// Whether the client's next frame has had to wait.
    is_holding_frame: bool,
    /// Whether the client has part of a reply, so that the session cannot move.
    is_streaming: bool,
    /// When the session next asks whether it should move to even out the load.
    reconsider_at: Millis,
}

impl Session {
    /// Creates the state of a connection that was just accepted.
    pub fn new(key: SessionKey, client: IpAddr, pool: &mut Pool, now: Millis) -> Session {
        Session {
            key,
            client,
            phase: Phase::Accepted,
            member: None,
            requests: Requests::new(pool.random()),
            discovery: Discovery::Open,
            portable: None,
            timeout_ms: 0,
            deadline: Some(now.plus(HANDSHAKE_TIMEOUT_MS)),
            heard_at: now,
            answered_at: now,
            waiting_since: now,
            has_stray_handshake: false,
            is_holding_frame: false,
            is_streaming: false,
            reconsider_at: now,
        }
    }

    /// Returns why the connection must close, if it must. The driver sends what is queued for the client, closes both
    /// connections and calls [`Session::end`].
    pub fn close_reason(&self) -> Option<CloseReason> {
        if let Phase::Closed(reason) = self.phase {
            Some(reason)
        } else {
            None
        }
    }

    /// Returns when the driver must call [`Session::on_wake`]. This is `None` while a healthy member serves the
    /// session.
    pub fn deadline(&self) -> Option<Millis> {
        match &self.phase {
            Phase::Moving(attempt) => [attempt.retry_at(), self.deadline].into_iter().flatten().min(),
            _ => self.deadline,
        }
    }

    /// Returns the size of the requests that the session keeps until they are answered.
    pub(crate) fn unanswered_bytes(&self) -> usize {
        self.requests.bytes()
    }

    /// Returns the ClickHouse Keeper extensions that the client has.
    pub(crate) fn extensions(&self) -> Extensions {
        self.discovery.extensions()
    }

    /// Returns whether [`Session::on_member_frame`] needs the whole of a reply, because it may have to complete it.
    pub(crate) fn needs_whole_replies(&self) -> bool {
        matches!(self.phase, Phase::Moving(_))
    }

    /// Returns whether the driver may stream the reply with this xid: pass its bytes to the client as they arrive,
    /// instead of collecting the whole reply first. Only ClickHouse Keeper's multiRead needs that.
    pub(crate) fn may_stream(&self, reply_xid: i32) -> bool {
        let is_forwarding = matches!(self.phase, Phase::Forwarding | Phase::Leaving { .. });
        if self.extensions() == Extensions::Off || !is_forwarding {
            return false;
        }
        match self.requests.iter().next() {
            Some(oldest) => oldest.op == OpCode::MultiRead && oldest.reply_xid == reply_xid,
            // A pinned session does not track its requests.
            None => self.portable.is_none(),
        }
    }

    /// Called when the driver has sent part of a [streamed](Session::may_stream) reply. If the session has a deadline
    /// because its member has failed a health check, the deadline starts again, since the member is still delivering
    /// data.
    pub(crate) fn on_streamed_part(&mut self, now: Millis) {
        self.is_streaming = true;
        self.waiting_since = now;
        if self.deadline.is_some() {
            self.deadline = Some(now.plus(self.hold_ms()));
        }
    }

    /// Called after the last part of a streamed reply, to record the reply as answered. This call sends `header` to the
    /// client once more, and the driver must discard that frame.
    pub(crate) fn on_streamed(&mut self, header: ReplyHeader, cx: &mut Context<'_>) {
        self.is_streaming = false;
        self.on_member_frame(&encode(&header), cx);
        self.on_wake(cx);
    }

    /// Removes the session from the pool, when its client connection has closed for any reason.
    pub fn end(self, pool: &mut Pool) {
        if let Some(name) = &self.member {
            pool.release(name, self.key);
        }
    }

    /// Offers the client's next frame.
    pub(crate) fn on_client_frame(&mut self, frame: &[u8], cx: &mut Context<'_>) -> Offer {
        if !self.is_client_waiting() {
            self.waiting_since = cx.now;
        }
        let offer = match self.phase {
            Phase::Accepted => self.open(frame, cx),
            Phase::Forwarding if !matches!(self.discovery, Discovery::Pending { .. }) => {
                self.forward_request(frame, cx)
            }
            _ => Offer::Later,
        };

        self.is_holding_frame = offer == Offer::Later;
        if offer == Offer::Taken {
            self.heard_at = cx.now;
            cx.pool.stats.requests += 1;
        }
        offer
    }

    /// Handles a frame from the member. For a long reply, the driver may pass only the header. The driver must then
    /// append the rest of the reply to the frame that this call sends to the client.
    pub fn on_member_frame(&mut self, frame: &[u8], cx: &mut Context<'_>) {
        match self.phase {
            Phase::Opening(_) => self.on_opened(frame, cx),
            Phase::Forwarding | Phase::Leaving { .. } => self.forward_to_client(frame, cx),
            Phase::Moving(_) => self.continue_move(frame, cx),
            Phase::Accepted | Phase::InDoubt { .. } | Phase::Closed(_) => {}
        }
    }

    /// Handles the end of the member connection, after its last complete frame, or the failure to establish it.
    pub(crate) fn on_member_closed(&mut self, cx: &mut Context<'_>) {
        match self.phase {
            Phase::Opening(_) => self.open_on_next_member(cx),
            Phase::Forwarding | Phase::Leaving { .. } => self.investigate_close(cx),
            Phase::Moving(_) => self.on_attempt_closed(cx),
            Phase::Accepted | Phase::InDoubt { .. } | Phase::Closed(_) => {}
        }
    }

    /// Handles the session's deadline, or news about its member. Needless calls are harmless.
    pub(crate) fn on_wake(&mut self, cx: &mut Context<'_>) {
        let has_failed = self.member.as_ref().is_some_and(|name| cx.pool.has_failed(name));
        match &self.phase {
            Phase::Closed(_) => {}
            Phase::Forwarding | Phase::Leaving { .. } if has_failed => self.leave_silent_member(cx),
            Phase::Forwarding | Phase::Leaving { .. } => self.leave_if_stranded(cx),
            _ if self.is_past_deadline(cx.now) => self.close(CloseReason::TimedOut, cx),
            Phase::Opening(_) if has_failed => self.open_on_next_member(cx),
            Phase::InDoubt { check } => self.await_verdict(*check, cx),
            Phase::Moving(attempt) if has_failed || attempt.retry_at().is_some_and(|at| cx.now >= at) => {
                // The failed member may still process this attempt's handshake later, which would make the next member
                // close the connection. Moving again after such a close is safe only with Ringkeeper, which refuses the
                // move if the client has reconnected elsewhere.
                if has_failed && self.member.as_ref().is_some_and(|name| cx.pool.is_ringkeeper(name)) {
                    self.has_stray_handshake = true;
                }
                self.attach_to_next_member(cx);
            }
            Phase::Accepted | Phase::Opening(_) | Phase::Moving(_) => {}
        }
    }

    fn is_past_deadline(&self, now: Millis) -> bool {
        self.deadline.is_some_and(|deadline| now >= deadline)
    }

    fn is_client_waiting(&self) -> bool {
        self.is_holding_frame || !self.requests.is_empty()
    }

    fn forward_request(&mut self, frame: &[u8], cx: &mut Context<'_>) -> Offer {
        if self.portable.is_some()
            && let Some((op, client_xid)) = trackable(frame, self.discovery.extensions())
        {
            if !self.may_forward(op, cx) {
                return Offer::Later;
            }
            self.forward_tracked(op, client_xid, frame, cx);
        } else {
            // The session is pinned, or this request pins it.
            self.portable = None;
            cx.links.send_to_member(&[frame]);
        }
        self.discovery.on_forwarded(frame);
        Offer::Taken
    }

    /// Returns whether a request may follow the unanswered ones now.
    fn may_forward(&self, op: OpCode, cx: &Context<'_>) -> bool {
        // Writes are never pipelined for a client with all of ClickHouse Keeper's extensions. A large recursive delete
        // takes several transactions, and a move would not learn that the first ones were applied. The move would then
        // repeat an earlier read, which would see part of the later delete.
        let pipelines_writes = cx.pool.settings.pipelines_writes && self.discovery.extensions() != Extensions::All;
        self.requests.admits(op, pipelines_writes)
    }

    /// Forwards a request of a session that can move, and keeps it until it is answered.
    fn forward_tracked(&mut self, op: OpCode, client_xid: i32, frame: &[u8], cx: &mut Context<'_>) {
        let Some(portable) = &mut self.portable else { return };

        // After a move, the new member searches for a write's result from `sent_after_zxid` on. The last reply to a
        // quiet client may be older than the history that members keep, so the zxid of the last health check is used if
        // it is higher.
        let checked_zxid = match &self.member {
            Some(name) if op.is_write() => cx.pool.applied_zxid(name),
            _ => 0,
        };
        let sent_after_zxid = portable.replied_zxid.max(checked_zxid);
        let request = self.requests.push(op, client_xid, frame, sent_after_zxid);
        cx.links.send_to_member(&[&request.frame]);

        if op == OpCode::Auth && !portable.watches.is_empty() {
            // The auth packet changes the client's identities, but its reply has no zxid, so a probe fetches one. A
            // replay after a move then starts no earlier than that zxid. A replay from an earlier zxid would report
            // changes that the client had no right to read at the time.
            let probe = self.requests.push_probe();
            cx.links.send_to_member(&[&probe.frame]);
        } else if is_set_watches(op) {
            let tracked = portable.watches.on_set_watches(op, request.body());
            self.pin_unless_tracked(tracked.is_some(), cx);
        }
    }

    fn forward_to_client(&mut self, frame: &[u8], cx: &mut Context<'_>) {
        let Ok(header) = decode::<ReplyHeader>(frame) else {
            return self.close(CloseReason::InvalidFrame, cx);
        };
        if header.xid == xid::NOTIFICATION {
            if let Some(portable) = &mut self.portable {
                portable.on_event(header.zxid, &frame[REPLY_HEADER_LEN..]);
            }
            return cx.links.send_to_client(&[frame]);
        }

        self.discovery.on_reply(header.xid, &frame[REPLY_HEADER_LEN..]);
        match self.requests.take(header.xid) {
            Some(answered) => self.deliver_reply(answered, header, frame, cx),
            None => {
                // The request was not tracked, so the session is pinned.
                self.portable = None;
                cx.links.send_to_client(&[frame]);
            }
        }

        // This is the safest moment for a planned move: the client has recently sent a request, so it is alive, and it
        // has received everything up to this reply.
        if cx.now >= self.reconsider_at {
            self.reconsider_member(cx);
        }
        if self.requests.is_empty() && matches!(self.phase, Phase::Leaving { .. }) {
            self.start_planned_move(cx);
        }
    }

    /// Sends a reply to the client with the xid that it chose, and records the request's effect on the session.
    fn deliver_reply(&mut self, answered: Answered, header: ReplyHeader, frame: &[u8], cx: &mut Context<'_>) {
        let Answered { request, was_oldest } = answered;
        if let Some(client_xid) = request.client_xid {
            let xid = if request.op.is_write() { client_xid } else { header.xid };
            let after_xid = &frame[size_of::<i32>()..];
            cx.links.send_to_client(&[&xid.to_be_bytes(), after_xid]);
            self.answered_at = cx.now;
        }
        self.waiting_since = cx.now;
        if request.op == OpCode::Ping {
            self.requests.shrink();
        }

        let Some(portable) = &mut self.portable else { return };
        if was_oldest {
            portable.advance(header.zxid);
        }
        let tracked = portable.on_reply(request, header);
        self.pin_unless_tracked(tracked.is_some(), cx);
    }

    /// Pins the session if `is_tracked` is false, which means that the proxy could not record the effect of a request.
    /// Also pins a session whose watches exceed the memory limit.
    fn pin_unless_tracked(&mut self, is_tracked: bool, cx: &Context<'_>) {
        let Some(portable) = &self.portable else { return };
        if !is_tracked || portable.watches.bytes() > cx.pool.settings.watch_bytes_max {
            self.portable = None;
        }
    }

    /// Connects to an allowed member, if there is one, and sends it a handshake.
    fn connect(
        &mut self,
        handshake: &[u8],
        cx: &mut Context<'_>,
        is_allowed: impl Fn(&Member) -> bool,
    ) -> Option<Target> {
        let target = cx.pool.assign_member(self.key, self.client, cx.now, is_allowed)?;
        self.member = Some(Rc::clone(&target.name));
        cx.links.connect(&target);
        cx.links.send_to_member(&[handshake]);
        Some(target)
    }

    fn disconnect(&mut self, cx: &mut Context<'_>) {
        if let Some(name) = self.member.take() {
            cx.pool.release(&name, self.key);
            cx.links.disconnect();
        }
    }

    fn close(&mut self, reason: CloseReason, cx: &mut Context<'_>) {
        Probe::ProxyClosesWithoutHistory.reach_if(reason == CloseReason::NoHistory);
        Probe::ProxyClosesUnmovableSession.reach_if(reason == CloseReason::NotMovable);
        Probe::ProxyClosesOutOfOrder.reach_if(reason == CloseReason::OutOfOrder);
        Probe::ProxyClosesRejectedSession.reach_if(reason == CloseReason::Rejected);
        Probe::ProxyClosesAfterTimeout.reach_if(reason == CloseReason::TimedOut);

        tracing::debug!(client = %self.client, reason = reason.name(), "closing a client's connection");
        *cx.pool.stats.closes.entry(reason).or_default() += 1;
        self.phase = Phase::Closed(reason);
        self.deadline = None;
        self.disconnect(cx);
    }

    fn count_move(&self, cause: MoveCause, cx: &mut Context<'_>) {
        Probe::ProxyMovesAfterClose.reach_if(cause == MoveCause::MemberClosed);
        Probe::ProxyMovesAfterSilence.reach_if(cause == MoveCause::MemberSilent);
        Probe::ProxyMovesToRebalance.reach_if(cause == MoveCause::Rebalance);
        tracing::debug!(client = %self.client, to = self.member.as_deref(), cause = cause.name(), "moved a session");
        *cx.pool.stats.moves.entry(cause).or_default() += 1;
    }
}

/// Returns a request's operation and xid, or `None` if the request pins the session to its member. A SASL request pins
/// it, because the exchange cannot be repeated on another member. So does any request whose effect or reply the proxy
/// cannot identify.
fn trackable(frame: &[u8], extensions: Extensions) -> Option<(OpCode, i32)> {
    let header: RequestHeader = decode(frame).ok()?;
    let (op, _keeper_op) = extensions.interpret(header.op);
    let op = op.filter(|op| op.is_client_request() && *op != OpCode::Sasl)?;
    (header.xid != xid::NOTIFICATION).then_some((op, header.xid))
}

fn is_set_watches(op: OpCode) -> bool {
    matches!(op, OpCode::SetWatches | OpCode::SetWatches2)
}
