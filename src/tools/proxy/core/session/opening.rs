//! A client's handshake, which is passed to one member after another until one answers it.

use std::rc::Rc;

use ids::Millis;
use proto::jute::{decode, encode};
use proto::record::{ConnectRequest, ConnectResponse, ProxyHello, ProxyWelcome};

use super::{Offer, Phase, Session};
use crate::core::frames::{Credentials, NOT_A_MEMBER};
use crate::core::pool::Member;
use crate::core::portable::Portable;
use crate::core::{CloseReason, Context};

/// A handshake that no member has answered yet.
pub(crate) struct Opening {
    handshake: Vec<u8>,
    last_zxid_seen: i64,
    /// Whether the client expects the read-only flag in the response.
    knows_read_only: bool,
    tried: Vec<Rc<str>>,
    /// When the proxy began to connect to the current member.
    connected_at: Millis,
    /// Whether the current connection started with a PROXY protocol header.
    has_client_address: bool,
    /// Whether a member has already been tried a second time, on its PROXY protocol port.
    was_redirected: bool,
}

impl Opening {
    /// Encodes a member's response without the proxy's extensions, and without a flag that the client does not know.
    fn response_for_client(&self, response: ConnectResponse<'_>) -> Vec<u8> {
        let read_only = if self.knows_read_only { response.read_only } else { None };
        encode(&ConnectResponse { read_only, ..response })
    }
}

impl Session {
    /// Handles the client's handshake, and passes it to a member. Returns [`Offer::Later`] until the pool has checked
    /// its members.
    pub(super) fn open(&mut self, frame: &[u8], cx: &mut Context<'_>) -> Offer {
        // A proxy's own handshake would circle forever if a member's address led back to that proxy.
        if ProxyHello::find(frame).is_some() {
            cx.links.send_to_client(&[NOT_A_MEMBER]);
            self.close(CloseReason::InvalidFrame, cx);
            return Offer::Taken;
        }

        let Ok(request) = decode::<ConnectRequest<'_>>(frame) else {
            self.close(CloseReason::InvalidFrame, cx);
            return Offer::Taken;
        };
        let is_deferred = cx.pool.defer_if_checking(self.key);
        if is_deferred {
            return Offer::Later;
        }

        let handshake = ProxyHello { is_health_check: false }.append_to(request);
        self.phase = Phase::Opening(Box::new(Opening {
            handshake: self.discovery.for_handshake().append_to(handshake),
            last_zxid_seen: request.last_zxid_seen,
            knows_read_only: request.read_only.is_some(),
            tried: Vec::new(),
            connected_at: cx.now,
            has_client_address: false,
            was_redirected: false,
        }));
        self.open_on_next_member(cx);
        Offer::Taken
    }

    /// Sends the handshake to a member that has not been tried, or closes the connection if there is none.
    pub(super) fn open_on_next_member(&mut self, cx: &mut Context<'_>) {
        self.disconnect(cx);
        // The opening is taken out while `connect` borrows the whole session, and is put back below.
        let Phase::Opening(mut opening) = std::mem::replace(&mut self.phase, Phase::Accepted) else {
            return;
        };
        let is_untried = |member: &Member| !opening.tried.contains(&member.name);
        let Some(target) = self.connect(&opening.handshake, cx, is_untried) else {
            return self.close(CloseReason::NoMember, cx);
        };
        opening.connected_at = cx.now;
        opening.has_client_address = target.proxy_protocol_port.is_some();
        opening.tried.push(target.name);
        self.phase = Phase::Opening(opening);
    }

    /// Handles a member's response to the handshake: passes it to the client, or tries another member.
    pub(super) fn on_opened(&mut self, frame: &[u8], cx: &mut Context<'_>) {
        let (Phase::Opening(opening), Some(name)) = (&mut self.phase, &self.member) else {
            return;
        };
        let Ok(response) = decode::<ConnectResponse<'_>>(frame) else {
            return self.open_on_next_member(cx);
        };
        let granted = Credentials::granted(&response);
        let is_own_ensemble = cx.pool.check_ensemble_of(name, frame, cx.now);
        if !is_own_ensemble {
            return self.open_on_next_member(cx);
        }
        // A refusal tells the client that its session has expired. A server of another ensemble refuses every session,
        // so unless this member is trusted, ask the next one.
        if granted.is_none() && !cx.pool.trusts_refusal(name) {
            return self.open_on_next_member(cx);
        }

        let client_response = opening.response_for_client(response);
        let Some(credentials) = granted else {
            cx.links.send_to_client(&[&client_response]);
            return self.close(CloseReason::ClosedByMember, cx);
        };

        cx.pool.on_session_accepted(name, opening.connected_at);
        let welcome = ProxyWelcome::find(frame);
        if !opening.has_client_address {
            cx.pool.on_welcome(name, welcome);
            let has_proxy_protocol_port = welcome.is_some_and(|welcome| welcome.proxy_protocol_port != 0);
            if has_proxy_protocol_port && !opening.was_redirected {
                // The health check had not reported this port yet, so try the member again on it. A session that was
                // just created is left to expire.
                opening.was_redirected = true;
                opening.tried.pop();
                return self.open_on_next_member(cx);
            }
        }

        if welcome.is_none() && cx.pool.settings.requires_extension {
            return self.open_on_next_member(cx);
        }
        cx.links.send_to_client(&[&client_response]);
        self.timeout_ms = credentials.timeout_ms.into();

        // A session on a read-only member never moves, because that member may have transactions that were never
        // committed.
        if response.read_only != Some(true) {
            let zxid = welcome.map_or(opening.last_zxid_seen, |welcome| welcome.zxid);
            self.portable = Some(Box::new(Portable::new(credentials, zxid, opening.has_client_address)));
        }
        self.phase = Phase::Forwarding;
        self.deadline = None;
        self.answered_at = cx.now;
        self.reconsider_at = cx.now.plus(self.hold_ms());
    }
}
