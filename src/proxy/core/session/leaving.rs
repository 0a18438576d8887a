//! Decides whether a session leaves its member: after a close, because the member hangs, or to even out the load.
//!
//! Invariant: a move ends before the client can have given up on this connection. Otherwise the proxy could take the
//! session away from the client's next connection, and repeat a write that the client regards as lost.

use ids::Millis;
use probe::Probe;
use proto::keeper::Extensions;

use super::{Phase, Session, is_set_watches};
use crate::core::pool::{Member, Verdict};
use crate::core::portable::Portable;
use crate::core::requests::Requests;
use crate::core::{CloseReason, Context, MoveCause};

impl Session {
    /// Returns how long the client may be kept waiting. Clients ping after a third of the session timeout, and give up
    /// after two thirds.
    pub(super) fn hold_ms(&self) -> i64 {
        self.timeout_ms / 4
    }

    fn hold_deadline(&self, now: Millis) -> Millis {
        let since = if self.is_client_waiting() {
            self.waiting_since
        } else {
            now
        };
        self.deadline.unwrap_or(since.plus(self.hold_ms()))
    }

    /// A member also closes a connection because its client has reconnected elsewhere. The session moves only if the
    /// member turns out to have stopped serving.
    pub(super) fn investigate_close(&mut self, cx: &mut Context<'_>) {
        let (Some(name), Some(_)) = (&self.member, &self.portable) else {
            return self.close(CloseReason::ClosedByMember, cx);
        };
        let check = cx.pool.request_check(name, cx.now);
        (self.phase, self.deadline) = (Phase::InDoubt(check), Some(self.hold_deadline(cx.now)));
        self.await_verdict(check, cx);
    }

    pub(super) fn await_verdict(&mut self, check: u64, cx: &mut Context<'_>) {
        match self
            .member
            .as_ref()
            .and_then(|name| cx.pool.verdict(name, check, self.key))
        {
            None => {}
            Some(Verdict::Deliberate) if !std::mem::take(&mut self.has_stray_handshake) => {
                Probe::ProxyClosesAfterMember.reach();
                self.close(CloseReason::ClosedByMember, cx);
            }
            Some(_) => match self.obstacle(cx) {
                None => self.start_move(MoveCause::MemberClosed, None, cx),
                Some(reason) => self.close(reason, cx),
            },
        }
    }

    /// A session that cannot move stays for as long as it may be held, because its member may only have paused.
    pub(super) fn leave_silent_member(&mut self, cx: &mut Context<'_>) {
        let deadline = self.hold_deadline(cx.now);
        self.deadline = Some(deadline);
        match self.obstacle(cx) {
            None => self.start_move(MoveCause::MemberSilent, None, cx),
            Some(reason) if cx.now >= deadline => self.close(reason, cx),
            Some(_) => {}
        }
    }

    /// A member's machine can restart before the member counts as silent. It never closes its earlier connections.
    pub(super) fn leave_if_stranded(&mut self, cx: &mut Context<'_>) {
        self.deadline = None;
        let waited_ms = if self.requests.is_empty() {
            0
        } else {
            cx.now.to_i64() - self.waiting_since.to_i64()
        };
        let is_stranded = self
            .member
            .as_ref()
            .is_some_and(|name| cx.pool.is_stranded(name, self.key, waited_ms));
        if is_stranded && waited_ms < self.hold_ms() && self.obstacle(cx).is_none() {
            self.deadline = Some(self.hold_deadline(cx.now));
            self.start_move(MoveCause::MemberClosed, None, cx);
        }
    }

    /// Returns why the session cannot move now.
    pub(super) fn obstacle(&self, cx: &Context<'_>) -> Option<CloseReason> {
        let Some(portable) = &self.portable else {
            return Some(CloseReason::NotMovable);
        };
        if self.is_streaming
            || self.requests.iter().any(|request| is_set_watches(request.op))
            || !self.requests.can_repeat()
        {
            Some(CloseReason::NotMovable)
        } else if self.deadline.is_some_and(|deadline| cx.now >= deadline) {
            Some(CloseReason::TimedOut)
        } else if cx.now > self.heard_at.plus(self.timeout_ms * 2 / 3) {
            // Resuming renews a session, which would also keep a dead client's locks.
            Some(CloseReason::ClientSilent)
        } else if portable.last_events.is_incomplete
            || self.requests.awaits_probe()
            || !cx
                .pool
                .has_member(suitable(portable, &self.requests, self.extensions()))
        {
            Some(CloseReason::NoHistory)
        } else {
            None
        }
    }

    /// Asks whether the session should move to even out the load. All sessions ask equally often, however busy they are.
    pub(super) fn reconsider_member(&mut self, cx: &mut Context<'_>) {
        self.reconsider_at = cx.now.plus(self.hold_ms());
        let (Some(name), Some(portable), Phase::Forwarding) = (&self.member, &self.portable, &self.phase) else {
            return;
        };
        cx.pool.clear_suspicion(name, self.key);
        if let Some(to) = cx
            .pool
            .plan_move(name, self.client, cx.now, loses_nothing(portable, self.extensions()))
        {
            self.phase = Phase::Leaving(to);
        }
    }

    /// Starts the move if it is still harmless after the last replies.
    pub(super) fn start_planned_move(&mut self, cx: &mut Context<'_>) {
        let Phase::Leaving(to) = std::mem::replace(&mut self.phase, Phase::Forwarding) else {
            return;
        };
        let Some(portable) = &self.portable else { return };
        self.deadline = None;
        if cx
            .pool
            .has_member(|member| member.name == to && loses_nothing(portable, self.extensions())(member))
            && self.obstacle(cx).is_none()
        {
            self.deadline = Some(self.hold_deadline(cx.now));
            self.start_move(MoveCause::Rebalance, Some(to), cx);
        }
    }
}

/// Returns whether the session can move only to a member that replays what it missed.
pub(super) fn needs_history(portable: &Portable, requests: &Requests) -> bool {
    portable.watches.has_persistent() || requests.write_xids().next().is_some()
}

/// Returns the condition on members that can take the session.
pub(super) fn suitable(
    portable: &Portable,
    requests: &Requests,
    extensions: Extensions,
) -> impl Fn(&Member) -> bool + use<> {
    let needs_history = needs_history(portable, requests);
    let needs_address = portable.has_client_address;
    move |member| {
        (member.replays || !needs_history)
            && (member.proxy_protocol_port.is_some() || !needs_address)
            && member.extensions >= extensions
    }
}

/// Returns the condition on members that take the session without the loss of events that a reconnect may cause.
fn loses_nothing(portable: &Portable, extensions: Extensions) -> impl Fn(&Member) -> bool {
    move |member| {
        (member.replays || !(portable.watches.has_persistent() || portable.watches.awaits_creation()))
            && (member.proxy_protocol_port.is_some() || !portable.has_client_address)
            && member.extensions >= extensions
    }
}
