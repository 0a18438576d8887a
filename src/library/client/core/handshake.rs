//! The handshake, which opens or resumes the session on a new connection.

use ids::Millis;
use proto::record::{ConnectRequest, ConnectResponse, PASSWORD_LEN, xid};

use super::frames::{auth_frame, bare, framed, sasl_frame};
use super::lease::Reach;
use super::messages::{Action, State};
use super::timers::WritableProbe;
use super::{Core, EstablishedSession, Phase, SASL};
use crate::connect_string::Address;

impl Core {
    /// Called when the requested connection is established.
    pub fn on_connected(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Connecting { server, .. } = &self.phase else {
            return;
        };
        self.on_connected_to(server.clone(), None, now, out);
    }

    /// Returns the servers that a driver may try in parallel with `first`.
    pub fn other_servers(&mut self, first: &Address) -> Vec<Address> {
        self.servers.others(first)
    }

    /// Encodes the handshake, or returns `None` if a session is being resumed. A driver may send the handshake of a new
    /// session to several servers at once.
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
        let Phase::Connecting { deadline, .. } = self.phase else {
            return;
        };
        self.phase = Phase::Handshaking { server, deadline };
        self.received.clear();
        self.oversized = None;
        self.last_sent = handshake_sent.unwrap_or(now);
        if handshake_sent.is_none() {
            out.push(Action::Send(self.handshake_frame()));
        }
    }

    fn handshake_frame(&self) -> Vec<u8> {
        // A new session is requested with the id 0 and a password of zeros.
        let (session_id, password) = match self.established {
            Some(session) => (session.id, session.password),
            None => (0, [0; PASSWORD_LEN]),
        };
        let allows_read_only = self.config.is_read_enough;
        // The zxid that a read-only server must have reached. `None` if this attempt accepts only a writable server.
        let read_only_floor = if allows_read_only {
            self.zxid_floor.for_read_only_server()
        } else {
            None
        };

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
    /// Returns `None` if the server has granted no session, so that the caller disconnects.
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
        let is_same_session = self.session() == Some(response.session_id);
        self.lease.on_handshake(self.last_sent, timeout_ms, is_same_session);
        self.established = Some(EstablishedSession {
            id: response.session_id,
            password,
            timeout_ms,
            lives_until: now,
        });
        self.note_answer(Reach::Member, self.last_sent, now);
        self.servers.on_connected();

        let is_read_only = response.read_only == Some(true);
        let zxid_floor = self.zxid_floor.on_session(is_read_only);
        self.last_zxid_seen = self.last_zxid_seen.max(zxid_floor);

        if let Some(token) = self.first_sasl_token() {
            out.push(Action::Send(sasl_frame(token)));
            let sasl_timeout_ms = timeout_ms / 3;
            self.phase = Phase::Authenticating {
                server,
                deadline: now.plus(sasl_timeout_ms),
                expected_token: None,
                is_read_only,
            };
        } else {
            self.serve(server, is_read_only, now, out);
        }
        Some(())
    }

    /// Returns the token that starts SASL authentication, or `None` if the client does not use SASL.
    fn first_sasl_token(&self) -> Option<&[u8]> {
        if let Some(context) = &self.gss_context {
            return Some(&context.ticket);
        }
        let has_password = self.config.identities.iter().any(|(scheme, _)| &**scheme == SASL);
        has_password.then_some(b"")
    }

    /// Starts using the connection: sends the credentials, the watches and the queued requests.
    pub(super) fn serve(&mut self, server: Address, is_read_only: bool, now: Millis, out: &mut Vec<Action>) {
        self.phase = Phase::Serving(server);
        for (scheme, secret) in &self.config.identities {
            if &**scheme != SASL {
                out.push(Action::Send(auth_frame(scheme, secret)));
            }
        }
        for request in self.watches.requests(self.last_zxid_seen) {
            out.push(Action::Send(framed(xid::SET_WATCHES, &request)));
        }

        self.writable_probe = is_read_only.then(|| WritableProbe::first(now));
        out.push(Action::Become(State::Connected { is_read_only }));
        self.send_waiting(now, out);
    }
}
