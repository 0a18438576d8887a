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

/// A client may be kept waiting until this percentage of its timeout after its last reply. It gives up at two thirds.
const HELD_PERCENT: i64 = 60;

impl Session {
    /// Returns how long any request may be kept waiting, which is a quarter of the session timeout. A client pings after
    /// a third of the timeout without traffic, and gives up after two thirds. That leaves a third for the reply, and a
    /// quarter stays safely below it.
    pub(super) fn hold_ms(&self) -> i64 {
        self.timeout_ms / 4
    }

    /// Returns the deadline that is already set, or else the latest time until which the client may be kept waiting.
    fn hold_deadline(&self, now: Millis) -> Millis {
        let since = if self.is_client_waiting() {
            self.waiting_since
        } else {
            now
        };
        let after_last_reply = self.answered_at.plus(self.timeout_ms * HELD_PERCENT / 100);
        self.deadline
            .unwrap_or(after_last_reply.max(since.plus(self.hold_ms())))
    }

    /// Starts to find out why the member has closed the connection. A member also closes a connection because its
    /// client has reconnected elsewhere. The session moves only if the member turns out to have stopped serving.
    pub(super) fn investigate_close(&mut self, cx: &mut Context<'_>) {
        let (Some(name), Some(_)) = (&self.member, &self.portable) else {
            return self.close(CloseReason::ClosedByMember, cx);
        };
        let check = cx.pool.request_check(name, cx.now);
        self.deadline = Some(self.hold_deadline(cx.now));
        self.phase = Phase::InDoubt { check };
        self.await_verdict(check, cx);
    }

    /// Moves or closes the session, if the health check with the number `check` has shown why the member closed it.
    pub(super) fn await_verdict(&mut self, check: u64, cx: &mut Context<'_>) {
        let Some(name) = &self.member else { return };
        let Some(verdict) = cx.pool.verdict(name, check, self.key) else {
            return;
        };

        if let Verdict::Deliberate = verdict {
            if !self.has_stray_handshake {
                Probe::ProxyClosesAfterMember.reach();
                return self.close(CloseReason::ClosedByMember, cx);
            }
            // The member still serves, but the proxy's own abandoned handshake may have caused this close, so the
            // session moves. That handshake can cause only one close, so the next one ends the session.
            self.has_stray_handshake = false;
        }

        match self.move_obstacle(cx) {
            None => self.start_move(MoveCause::MemberClosed, None, cx),
            Some(reason) => self.close(reason, cx),
        }
    }

    /// Moves the session away from a member that has failed. A session that cannot move stays until the client may be
    /// kept waiting no longer, because the member may only have paused.
    pub(super) fn leave_silent_member(&mut self, cx: &mut Context<'_>) {
        let deadline = self.hold_deadline(cx.now);
        self.deadline = Some(deadline);
        match self.move_obstacle(cx) {
            None => self.start_move(MoveCause::MemberSilent, None, cx),
            Some(reason) if cx.now >= deadline => self.close(reason, cx),
            Some(_) => {}
        }
    }

    /// Moves the session if its connection probably leads to a process that has ended. A member's machine can restart
    /// before the member counts as silent, and the restarted machine does not close the earlier connections.
    pub(super) fn leave_if_stranded(&mut self, cx: &mut Context<'_>) {
        self.deadline = None;
        if self.requests.is_empty() {
            return;
        }

        let waited_ms = cx.now.to_i64() - self.waiting_since.to_i64();
        let is_stranded = self
            .member
            .as_ref()
            .is_some_and(|name| cx.pool.check_stranded(name, self.key, waited_ms));
        let deadline = self.hold_deadline(cx.now);
        if is_stranded && cx.now < deadline && self.move_obstacle(cx).is_none() {
            self.deadline = Some(deadline);
            self.start_move(MoveCause::MemberClosed, None, cx);
        }
    }

    /// Returns why the session cannot move now, or `None` if it can.
    pub(super) fn move_obstacle(&self, cx: &Context<'_>) -> Option<CloseReason> {
        let Some(portable) = &self.portable else {
            return Some(CloseReason::NotMovable);
        };
        let is_setting_watches = self.requests.iter().any(|request| is_set_watches(request.op));
        if self.is_streaming || is_setting_watches || !self.requests.can_repeat() {
            return Some(CloseReason::NotMovable);
        }

        if self.is_past_deadline(cx.now) {
            return Some(CloseReason::TimedOut);
        }
        // A move resumes the session, which restarts its timeout. If the client has been silent for so long that it may
        // be dead, a move would keep its ephemeral znodes and locks alive.
        let client_gives_up_at = self.heard_at.plus(self.timeout_ms * 2 / 3);
        if cx.now > client_gives_up_at {
            return Some(CloseReason::ClientSilent);
        }

        let is_replay_start_known = !portable.last_events.is_incomplete && !self.requests.awaits_probe();
        let needs = Needs::to_move(portable, &self.requests, self.extensions());
        if !is_replay_start_known || !cx.pool.has_member(|member| needs.are_met_by(member)) {
            return Some(CloseReason::NoHistory);
        }
        None
    }

    /// Asks the pool whether the session should move to even out the load. The next time to ask is set by the clock, so
    /// that a busy session does not ask more often than an idle one.
    pub(super) fn reconsider_member(&mut self, cx: &mut Context<'_>) {
        self.reconsider_at = cx.now.plus(self.hold_ms());
        let (Some(name), Some(portable), Phase::Forwarding) = (&self.member, &self.portable, &self.phase) else {
            return;
        };
        cx.pool.clear_suspicion(name, self.key);

        let is_allowed = |member: &Member| loses_nothing(portable, self.extensions(), member);
        if let Some(to) = cx.pool.plan_move(name, self.client, cx.now, is_allowed) {
            self.phase = Phase::Leaving { to };
        }
    }

    /// Starts a planned move, once all outstanding replies have arrived. Those replies may have changed the session's
    /// watches, so the target is checked again. If it no longer qualifies, the session stays.
    pub(super) fn start_planned_move(&mut self, cx: &mut Context<'_>) {
        let Phase::Leaving { to } = std::mem::replace(&mut self.phase, Phase::Forwarding) else {
            return;
        };
        let Some(portable) = &self.portable else { return };
        self.deadline = None;

        let is_harmless_target =
            |member: &Member| member.name == to && loses_nothing(portable, self.extensions(), member);
        if cx.pool.has_member(is_harmless_target) && self.move_obstacle(cx).is_none() {
            self.deadline = Some(self.hold_deadline(cx.now));
            self.start_move(MoveCause::Rebalance, Some(to), cx);
        }
    }
}

/// Returns whether the session can move only to a member that replays what the session has missed. That is the case if
/// it has a persistent watch or an unanswered write.
pub(super) fn needs_history(portable: &Portable, requests: &Requests) -> bool {
    portable.watches.has_persistent() || requests.write_xids().next().is_some()
}

/// What a session needs from its next member.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    /// A replay of the results and events that the session has missed.
    history: bool,
    /// A PROXY protocol port.
    client_address: bool,
    extensions: Extensions,
}

impl Needs {
    /// Returns what a member must offer to take the session at all.
    pub(crate) fn to_move(portable: &Portable, requests: &Requests, extensions: Extensions) -> Needs {
        Needs {
            history: needs_history(portable, requests),
            client_address: portable.has_client_address,
            extensions,
        }
    }

    /// Returns whether `member` offers everything that the session needs.
    pub(crate) fn are_met_by(self, member: &Member) -> bool {
        let lacks_history = self.history && !member.replays;
        let lacks_port = self.client_address && member.proxy_protocol_port.is_none();
        !lacks_history && !lacks_port && member.extensions >= self.extensions
    }
}

/// Returns whether `member` takes the session without the loss of events that a reconnect may cause.
fn loses_nothing(portable: &Portable, extensions: Extensions, member: &Member) -> bool {
    // Without a replay, these kinds of watch can miss events.
    let watches = &portable.watches;
    if !member.replays && (watches.has_persistent() || watches.awaits_creation()) {
        return false;
    }
    let needs = Needs {
        history: false,
        client_address: portable.has_client_address,
        extensions,
    };
    needs.are_met_by(member)
}
