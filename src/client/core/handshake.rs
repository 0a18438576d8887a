//! The handshake, which opens or resumes the session on a new connection.

use ids::Millis;
use proto::record::{ConnectRequest, ConnectResponse, PASSWORD_LEN, xid};

use super::frames::{auth_frame, bare, framed, sasl_frame};
use super::lease::Reach;
use super::messages::{Action, State};
use super::{Core, EstablishedSession, PROBE_INTERVAL_MS, Phase, SASL};
use crate::connect_string::Address;

impl Core {
    /// Called when the requested connection is established.
    pub fn on_connected(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Connecting(server, _) = &self.phase else {
            return;
        };
        self.on_connected_to(server.clone(), None, now, out);
    }

    /// Returns the servers that a driver may try in parallel with `first`.
    pub fn other_servers(&mut self, first: &Address) -> Vec<Address> {
        self.servers.others(first)
    }

    /// Returns the handshake, if it opens a new session. A driver may send that to several servers at once.
    pub fn new_session_frame(&self) -> Option<Vec<u8>> {
        self.established.is_none().then(|| self.handshake_frame())
    }

    /// Like [`on_connected`](Core::on_connected), for the server that responded first. `handshake_sent` is when the
    /// driver sent it the [handshake](Core::new_session_frame), if it did.
    pub fn on_connected_to(
        &mut self,
        server: Address,
        handshake_sent: Option<Millis>,
        now: Millis,
        out: &mut Vec<Action>,
    ) {
        let Phase::Connecting(_, until) = self.phase else {
            return;
        };
        self.phase = Phase::Handshaking(server, until);
        self.received.clear();
        self.oversized = None;
        self.last_sent = handshake_sent.unwrap_or(now);
        if handshake_sent.is_none() {
            out.push(Action::Send(self.handshake_frame()));
        }
    }

    fn handshake_frame(&self) -> Vec<u8> {
        let (session_id, password) = self
            .established
            .map_or((0, [0; PASSWORD_LEN]), |granted| (granted.id, granted.password));
        let read_only_floor = self
            .zxid_floor
            .for_read_only_server()
            .filter(|_| self.config.is_read_enough);
        bare(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid_seen.max(read_only_floor.unwrap_or(0)),
            timeout_ms: self.config.timeout_ms,
            session_id,
            password: Some(&password),
            read_only: Some(read_only_floor.is_some()),
        })
    }

    /// Handles the handshake response, which either establishes the session or reports that it has expired.
    pub(super) fn on_connect_response(
        &mut self,
        server: Address,
        response: &ConnectResponse<'_>,
        now: Millis,
        out: &mut Vec<Action>,
    ) -> Option<()> {
        if response.session_id == 0 || response.timeout_ms <= 0 {
            // If there was no session yet, the server is full or is not serving, and this counts as a failed attempt.
            if self.established.is_some() {
                self.servers.on_connected();
            }
            self.lose_session(out);
            return None;
        }
        let password = response
            .password
            .and_then(|password| password.try_into().ok())
            .unwrap_or_default();
        let timeout_ms = i64::from(response.timeout_ms);
        self.lease
            .on_handshake(self.last_sent, timeout_ms, self.session() == Some(response.session_id));
        self.established = Some(EstablishedSession {
            id: response.session_id,
            password,
            timeout_ms,
            lives_until: now,
        });
        self.note_answer(Reach::Member, self.last_sent, now);
        self.servers.on_connected();
        let is_read_only = response.read_only == Some(true);
        self.last_zxid_seen = self.last_zxid_seen.max(self.zxid_floor.on_session(is_read_only));
        let has_password = self.config.identities.iter().any(|(scheme, _)| &**scheme == SASL);
        let first = self.gss_context.as_ref().map(|context| &*context.ticket);
        if let Some(first) = first.or_else(|| has_password.then_some(b"")) {
            self.phase = Phase::Authenticating(server, now.plus(timeout_ms / 3), None, is_read_only);
            out.push(Action::Send(sasl_frame(first)));
        } else {
            self.serve(server, is_read_only, now, out);
        }
        Some(())
    }

    /// Starts using the connection: sends the credentials, the watches and the queued requests.
    pub(super) fn serve(&mut self, server: Address, is_read_only: bool, now: Millis, out: &mut Vec<Action>) {
        self.phase = Phase::Serving(server);
        let identities = self.config.identities.iter().filter(|(scheme, _)| &**scheme != SASL);
        out.extend(identities.map(|(scheme, secret)| Action::Send(auth_frame(scheme, secret))));
        let again = self.watches.requests(self.last_zxid_seen);
        out.extend(
            again
                .iter()
                .map(|request| Action::Send(framed(xid::SET_WATCHES, request))),
        );
        self.writable_probe = is_read_only.then_some((now.plus(PROBE_INTERVAL_MS.0), PROBE_INTERVAL_MS.0));
        out.push(Action::Become(State::Connected { is_read_only }));
        self.send_waiting(now, out);
    }
}
