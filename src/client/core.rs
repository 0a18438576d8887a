//! The state machine of one client session: events in, actions out.
//!
//! The core emits `Connect`, and the driver calls `on_connected`. After the handshake the core sends the credentials,
//! the watches and the queued requests, and then emits `Answer` and `Event` actions. If the connection closes or goes
//! silent, it resumes the session on the next server.
//!
//! Invariant: requests are sent and answered in the order of submission. A request in flight when the connection is
//! lost fails exactly once, with [`Failure::ConnectionLoss`]. A request that was not yet sent goes out on the next
//! connection.
//!
//! A disconnected session is considered lost one timeout after the last answered request was sent, minus [`MARGIN_MS`].
//! The leader may have expired it earlier, so a lock holder must use [`Core::lease_until`] instead.
//!
//! [`SessionConfig`] limits the number of outstanding requests. The core has no sockets, clocks or name resolution, and
//! does not retry failed requests.
//!
//! | event | state | requests in flight | unsent requests | watches |
//! |---|---|---|---|---|
//! | connection lost | `Suspended` | `ConnectionLoss` | stay queued | set again |
//! | reconnected in time | `Connected` | | sent | |
//! | not reconnected in time | `Lost` | | `SessionLost` | dropped |
//! | a server rejects the credentials | `AuthFailed` | `SessionLost` | `SessionLost` | dropped |

mod authentication;
mod control;
pub mod frames;
mod handshake;
mod lease;
mod messages;
mod receiving;
mod silence;
mod size_limit;
mod zxid_floor;

use std::collections::VecDeque;

use ids::Millis;
use proto::jute::decode;
use proto::record::{ConnectResponse, ExistsRequest, PASSWORD_LEN, ReplyHeader, Request, WatcherEvent, xid};
use sasl::gssapi::GssContext;
use tree::code::Code;

use crate::balance::Policy;
use crate::connect_string::Address;
use crate::error::REQUEST_TOO_LARGE;
use crate::servers::Servers;
use crate::watches::{WatchKind, Watches};
use frames::{WatchEffect, auth_frame, effect_of, framed, framed_with, set_xid};
use lease::{Lease, Reach};
pub use messages::{Action, Event, Failure, Reply, RequestId, SessionConfig, State};
use receiving::OversizedReply;
use silence::SilenceLimit;
use size_limit::SizeLimit;
use zxid_floor::ZxidFloor;

/// Maximum length of a reply, in bytes. This is the largest `jute.maxbuffer` used in practice.
const REPLY_LEN_MAX: usize = 64 << 20;
/// Safety margin on the session timeout. A member reports active sessions to its leader twice per tick, and may crash
/// before it does.
const MARGIN_MS: i64 = 1_000;
/// Initial and maximum interval between probes for a writable server. The interval doubles each time.
const PROBE_INTERVAL_MS: (i64, i64) = (100, 60_000);
/// Minimum timeout of a connection attempt.
const ATTEMPT_MIN_MS: i64 = 200;
/// The scheme for SASL authentication, which proves knowledge of a password without sending it.
const SASL: &str = "sasl";
/// Length of a reply's header.
const HEADER_LEN: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Waiting until the given time before the next connection attempt.
    Backoff(Millis),
    /// Connecting. The deadline covers both the connection and the handshake.
    Connecting(Address, Millis),
    Handshaking(Address, Millis),
    /// The session is established and SASL authentication is in progress. The fields are the server, the deadline, the
    /// expected final token and whether the server is read-only. The token is `None` until the client has answered the
    /// challenge, and empty for Kerberos.
    Authenticating(Address, Millis, Option<String>, bool),
    Serving(Address),
    Ended,
}

/// A session that a server has established.
#[derive(Clone, Copy, Debug)]
struct EstablishedSession {
    id: i64,
    password: [u8; PASSWORD_LEN],
    timeout_ms: i64,
    /// When the session is considered lost, unless a server responds first.
    lives_until: Millis,
}

/// A request that has no reply yet. It is kept small, because the load generator holds many.
#[derive(Debug)]
struct PendingRequest {
    /// `None` if the caller no longer waits for the reply.
    id: Option<RequestId>,
    /// The request's effect on the watches if it succeeds.
    watch: Option<Box<(WatchEffect, Box<str>)>>,
    /// Whether the request closes the session.
    closes_session: bool,
    /// Whether the caller needs the body of the reply.
    is_record_wanted: bool,
    /// The length of the frame in bytes, or 0 if the caller encoded it.
    len: u32,
    reach: Reach,
    /// Whether it reads a page of a child list, for which the server visits all children.
    is_page: bool,
}

impl PendingRequest {
    fn end(self, outcome: Result<Reply, Failure>) -> Option<Action> {
        self.id.map(|request_id| Action::Answer(request_id, outcome))
    }
}

/// The state machine of one client session. It performs no I/O.
#[derive(Debug)]
pub struct Core {
    config: SessionConfig,
    servers: Servers,
    phase: Phase,
    established: Option<EstablishedSession>,
    lease: Lease,
    size_limit: SizeLimit,
    /// The highest zxid seen in this session. A server that is behind it refuses the connection.
    last_zxid_seen: i64,
    zxid_floor: ZxidFloor,
    watches: Watches,
    last_request_id: u64,
    next_xid: i32,
    /// Queued requests with their encoded frames.
    unsent: VecDeque<(Vec<u8>, PendingRequest)>,
    /// Requests in flight, with their xids and send times.
    sent: VecDeque<(i32, Millis, PendingRequest)>,
    /// When the outstanding ping was sent, if there is one.
    pinged: Option<Millis>,
    /// When data was last sent, and last received.
    last_sent: Millis,
    last_received: Millis,
    silence: SilenceLimit,
    received: Vec<u8>,
    /// The reply whose bytes are being discarded.
    oversized: Option<OversizedReply>,
    /// The Kerberos context for the current server, if the client uses Kerberos.
    gss_context: Option<GssContext>,
    /// While connected to a read-only server: the time of the next probe for a writable one, and the interval after
    /// that probe.
    writable_probe: Option<(Millis, i64)>,
}

impl Core {
    /// Creates a session that is not yet connected. The first call to [`on_time`](Core::on_time) starts connecting.
    pub fn new(servers: Servers, config: SessionConfig, now: Millis) -> Core {
        Core {
            config,
            servers,
            phase: Phase::Backoff(now),
            established: None,
            lease: Lease::default(),
            size_limit: SizeLimit::default(),
            last_zxid_seen: 0,
            zxid_floor: ZxidFloor::default(),
            gss_context: None,
            watches: Watches::default(),
            last_request_id: 0,
            next_xid: 1,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            pinged: None,
            last_sent: now,
            last_received: now,
            silence: SilenceLimit::default(),
            received: Vec::new(),
            oversized: None,
            writable_probe: None,
        }
    }

    /// Returns whether another request may be submitted.
    pub fn has_room(&self) -> bool {
        self.unsent.len() + self.sent.len() < self.config.requests_max
    }

    /// Returns whether `path` has a watch of a kind that is not in `kinds`, or a pending request may set one.
    pub(crate) fn has_other_watch(&self, kinds: &[WatchKind], path: &str) -> bool {
        let pending = self
            .sent
            .iter()
            .map(|(.., entry)| entry)
            .chain(self.unsent.iter().map(|(_, entry)| entry));
        let mut effects = pending
            .filter_map(|entry| entry.watch.as_deref())
            .filter(|(_, other)| **other == *path);
        self.watches.has_other(kinds, path)
            || effects.any(|(effect, _)| matches!(effect, WatchEffect::Sets(kind) if !kinds.contains(kind)))
    }

    /// Returns the session id, or `None` if there is no session.
    pub fn session(&self) -> Option<i64> {
        self.established.map(|granted| granted.id)
    }

    /// Returns the highest zxid that the session has seen.
    pub(crate) fn last_zxid_seen(&self) -> i64 {
        self.last_zxid_seen
    }

    /// Returns the negotiated session timeout, in ms.
    pub fn timeout_ms(&self) -> Option<i64> {
        self.established.map(|granted| granted.timeout_ms)
    }

    /// Returns when the session is considered lost, unless a server responds first. This does not prove that the
    /// session is alive: see [`Core::lease_until`].
    pub fn lives_until(&self) -> Option<Millis> {
        self.established.map(|granted| granted.lives_until)
    }

    /// Queues a request after all earlier ones.
    ///
    /// # Panics
    /// If [`has_room`](Core::has_room) is false.
    pub fn submit(&mut self, request: &Request<'_>, now: Millis, out: &mut Vec<Action>) -> RequestId {
        self.submit_with(request, &[], now, out)
    }

    /// Like [`submit`](Core::submit), and sends `suffix` after the request's record.
    pub(crate) fn submit_with(
        &mut self,
        request: &Request<'_>,
        suffix: &[u8],
        now: Millis,
        out: &mut Vec<Action>,
    ) -> RequestId {
        let request_id = self.next_request_id();
        if self.phase == Phase::Ended {
            out.push(Action::Answer(request_id, Err(Failure::SessionLost)));
            return request_id;
        }
        let frame = framed_with(0, request, suffix);
        let len = u32::try_from(frame.len()).unwrap_or(u32::MAX);
        if self.size_limit.rejects(len) {
            out.push(Action::Answer(request_id, Err(Failure::Code(REQUEST_TOO_LARGE))));
            return request_id;
        }
        let is_last = *request == Request::CloseSession;
        if is_last {
            self.lease.give_up();
        }
        let watch = effect_of(request).map(Box::new);
        let entry = PendingRequest {
            id: Some(request_id),
            watch,
            closes_session: is_last,
            is_record_wanted: true,
            len,
            reach: Reach::of(request),
            is_page: !suffix.is_empty(),
        };
        self.unsent.push_back((frame, entry));
        self.send_waiting(now, out);
        request_id
    }

    /// Like [`submit`](Core::submit), for an encoded frame that sets no watch and whose reply body is not needed.
    ///
    /// If the returned flag is true, the xid has been written into the frame, and the driver must send it now, after
    /// all earlier output. Otherwise the core has queued a copy.
    ///
    /// # Panics
    /// Like `submit`, and if the session has ended.
    pub fn submit_frame(&mut self, frame: &mut [u8], now: Millis) -> (RequestId, bool) {
        assert!(
            self.phase != Phase::Ended,
            "a frame was submitted after the session ended"
        );
        let request_id = self.next_request_id();
        let entry = PendingRequest {
            id: Some(request_id),
            watch: None,
            closes_session: false,
            is_record_wanted: false,
            len: 0,
            reach: Reach::Member,
            is_page: false,
        };
        let is_served = matches!(self.phase, Phase::Serving(_));
        if is_served {
            let xid = self.take_xid();
            set_xid(frame, xid);
            self.sent.push_back((xid, now, entry));
            self.last_sent = now;
        } else {
            self.unsent.push_back((frame.to_vec(), entry));
        }
        (request_id, is_served)
    }

    fn next_request_id(&mut self) -> RequestId {
        assert!(
            self.has_room(),
            "the caller must check has_room before it submits a request"
        );
        self.last_request_id += 1;
        RequestId(self.last_request_id)
    }

    fn take_xid(&mut self) -> i32 {
        let xid = self.next_xid;
        self.next_xid = if xid == i32::MAX { 1 } else { xid + 1 };
        xid
    }

    /// Replaces the server list. Reconnects to another server if that is needed to keep clients evenly distributed.
    pub fn replace_servers(&mut self, servers: Vec<Address>, now: Millis, out: &mut Vec<Action>) {
        let present = if let Phase::Serving(server) = &self.phase {
            Some(server)
        } else {
            None
        };
        if self.servers.replace(servers, present) {
            self.disconnect(now, out);
        }
    }

    /// Called when a probe finds a writable server. Moves to it if the current server is read-only.
    pub fn on_writable_server(&mut self, server: Address, now: Millis, out: &mut Vec<Action>) {
        if self.writable_probe.is_some() {
            self.servers.prefer(server);
            self.disconnect(now, out);
        }
    }

    /// Adds credentials for this and every later connection. If a server rejects them, the session ends.
    pub fn authenticate(&mut self, scheme: &str, secret: &[u8], now: Millis, out: &mut Vec<Action>) {
        self.config.identities.push((scheme.into(), secret.into()));
        match self.phase {
            // SASL must be the first exchange on a connection, so reconnect.
            Phase::Serving(_) if scheme == SASL => self.disconnect(now, out),
            Phase::Serving(_) => out.push(Action::Send(auth_frame(scheme, secret))),
            _ => {}
        }
    }

    /// Cancels a request: its reply is discarded, and if it has not been sent yet it never will be.
    pub fn forget(&mut self, request_id: RequestId) {
        self.unsent.retain(|(_, entry)| entry.id != Some(request_id));
        let sent = self.sent.iter_mut().find(|(_, _, entry)| entry.id == Some(request_id));
        for (_, _, entry) in sent {
            entry.id = None;
        }
    }

    /// Ends the session without telling a server, unless it has already ended.
    pub fn abandon(&mut self, out: &mut Vec<Action>) {
        if self.phase != Phase::Ended {
            out.push(Action::Close);
            self.end(State::Closed, out);
        }
    }

    /// Called when the connection is lost or the connection attempt fails.
    pub fn on_closed(&mut self, now: Millis, out: &mut Vec<Action>) {
        self.size_limit
            .on_loss(self.sent.iter().map(|(_, _, entry)| entry.len).max().unwrap_or(0));
        self.reconnect(now, out);
    }

    /// Fails the requests in flight, and schedules the next connection attempt.
    fn reconnect(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.phase == Phase::Ended {
            return;
        }
        if let Phase::Serving(_) = self.phase {
            out.push(Action::Become(State::Suspended));
        }
        let sent = std::mem::take(&mut self.sent);
        out.extend(
            sent.into_iter()
                .filter_map(|(_, _, entry)| entry.end(Err(Failure::ConnectionLoss))),
        );
        self.pinged = None;
        self.writable_probe = None;
        let mut rest_ms = 0;
        if self.servers.is_round_over() {
            rest_ms = self.config.rest_ms;
            self.zxid_floor.on_round_failed();
        }
        self.phase = Phase::Backoff(now.plus(rest_ms));
        self.on_time(now, out);
    }

    /// Handles one message, without its length prefix. Returns false if the connection must no longer be used.
    pub fn on_message(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> bool {
        self.last_received = now;
        if self.handle_message(message, now, out).is_none() {
            self.disconnect(now, out);
            return false;
        }
        self.phase != Phase::Ended
    }

    /// Returns `None` if the message is invalid or the server rejects the session.
    fn handle_message(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> Option<()> {
        if let Phase::Handshaking(server, _) = &self.phase {
            let server = server.clone();
            let response: ConnectResponse<'_> = decode(message).ok()?;
            return self.on_connect_response(server, &response, now, out);
        }
        if let Phase::Authenticating(..) = &self.phase {
            return self.on_sasl_response(message, now, out);
        }
        let header: ReplyHeader = decode(message.get(..HEADER_LEN)?).ok()?;
        let record = &message[HEADER_LEN..];
        match header.xid {
            xid::NOTIFICATION => {
                let event: WatcherEvent<'_> = decode(record).ok()?;
                if let Some(change) = self.watches.on_event(&event) {
                    out.push(Action::Event(Event {
                        change,
                        path: event.path.into(),
                        zxid: header.zxid,
                    }));
                }
            }
            xid::PING => {
                if let Some(pinged) = self.pinged.take() {
                    self.note_answer(Reach::Member, pinged, now);
                }
            }
            xid::AUTH if header.err != 0 => self.fail_authentication(out),
            xid::AUTH | xid::SET_WATCHES => {}
            xid => {
                self.sent.front().filter(|(sent, ..)| *sent == xid)?;
                let (_, at, entry) = self.sent.pop_front()?;
                self.last_zxid_seen = self.last_zxid_seen.max(header.zxid);
                self.note_answer(entry.reach.answered(header.err, record), at, now);
                self.size_limit.on_answer(entry.len);
                self.on_answer(entry, header, record, out);
            }
        }
        self.send_waiting(now, out);
        Some(())
    }

    fn on_answer(&mut self, entry: PendingRequest, header: ReplyHeader, record: &[u8], out: &mut Vec<Action>) {
        match entry.watch.as_deref() {
            Some((WatchEffect::Sets(WatchKind::Exist), path)) if header.err == 0 => {
                self.watches.add(WatchKind::Data, path)
            }
            Some((WatchEffect::Sets(WatchKind::Exist), path)) if header.err == Code::NoNode.to_i32() => {
                self.watches.add(WatchKind::Exist, path);
            }
            Some((WatchEffect::Sets(kind), path)) if header.err == 0 => self.watches.add(*kind, path),
            Some((WatchEffect::Ends(kinds), path)) if header.err == 0 => {
                for kind in kinds.iter() {
                    self.watches.remove(*kind, path);
                }
            }
            _ => {}
        }
        let record = if entry.is_record_wanted { record } else { &[] };
        let reply = || Reply {
            zxid: header.zxid,
            record: record.to_vec(),
        };
        let outcome = if header.err == 0 {
            Ok(reply())
        } else {
            Err(Failure::Code(header.err))
        };
        let is_last = entry.closes_session;
        out.extend(entry.end(outcome));
        if is_last {
            out.push(Action::Close);
            self.end(State::Closed, out);
        }
    }

    /// Records that the server has answered a request that was sent at `sent_at`.
    fn note_answer(&mut self, reach: Reach, sent_at: Millis, now: Millis) {
        self.lease.on_answer(reach, sent_at, now);
        if let Some(granted) = &mut self.established {
            let margin_ms = MARGIN_MS.min(granted.timeout_ms / 4);
            granted.lives_until = granted.lives_until.max(sent_at.plus(granted.timeout_ms - margin_ms));
        }
    }

    fn send_waiting(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Serving(_) = self.phase else { return };
        while let Some((mut frame, mut entry)) = self.unsent.pop_front() {
            self.lease.on_send(&mut entry.reach);
            let xid = self.take_xid();
            set_xid(&mut frame, xid);
            out.push(Action::Send(frame));
            self.sent.push_back((xid, now, entry));
            self.last_sent = now;
        }
    }

    /// Closes the connection and moves on to the next server.
    fn disconnect(&mut self, now: Millis, out: &mut Vec<Action>) {
        out.push(Action::Close);
        self.reconnect(now, out);
    }

    /// Drops the session and its watches, and fails the unsent requests.
    fn lose_session(&mut self, out: &mut Vec<Action>) {
        if self.established.take().is_some() {
            out.push(Action::Become(State::Lost));
        }
        self.watches.clear();
        // A server that was set up again would refuse this zxid in every new session.
        self.zxid_floor
            .on_session_lost(std::mem::take(&mut self.last_zxid_seen));
        let unsent = std::mem::take(&mut self.unsent);
        out.extend(
            unsent
                .into_iter()
                .filter_map(|(_, entry)| entry.end(Err(Failure::SessionLost))),
        );
    }

    fn end(&mut self, state: State, out: &mut Vec<Action>) {
        self.phase = Phase::Ended;
        self.established = None;
        let sent = std::mem::take(&mut self.sent).into_iter().map(|(_, _, entry)| entry);
        let unsent = std::mem::take(&mut self.unsent).into_iter().map(|(_, entry)| entry);
        let left: Vec<PendingRequest> = sent.chain(unsent).collect();
        out.extend(
            left.into_iter()
                .filter_map(|entry| entry.end(Err(Failure::SessionLost))),
        );
        out.push(Action::Become(state));
    }

    /// Handles all timers that are due at `now`.
    pub fn on_time(&mut self, now: Millis, out: &mut Vec<Action>) {
        let is_served = matches!(self.phase, Phase::Serving(_));
        if !is_served && self.established.is_some_and(|granted| now >= granted.lives_until) {
            self.lose_session(out);
            if let Phase::Handshaking(..) | Phase::Authenticating(..) = self.phase {
                // Abort the handshake. Otherwise the server might resume the abandoned session and keep its ephemeral
                // znodes alive.
                return self.disconnect(now, out);
            }
        }
        match &self.phase {
            Phase::Backoff(until) if now >= *until => {
                let server = self.servers.next_try();
                let share_ms = i64::from(self.config.timeout_ms) / self.servers.count() as i64;
                let share_ms = self.lease.attempt_limit_ms(share_ms, self.servers.count());
                self.phase = Phase::Connecting(server.clone(), now.plus(share_ms.max(ATTEMPT_MIN_MS)));
                out.push(Action::Connect(server));
            }
            Phase::Connecting(_, until) | Phase::Handshaking(_, until) | Phase::Authenticating(_, until, ..)
                if now >= *until =>
            {
                self.disconnect(now, out)
            }
            Phase::Serving(server) => {
                if now >= self.silent_at() {
                    self.silence.on_exceeded(self.awaits_page());
                    // A frozen server would accept the next connection too, and use up the rest of the timeout.
                    self.servers.avoid(server);
                    return self.disconnect(now, out);
                }
                if let Some((at, pause_ms)) = self.writable_probe.filter(|(at, _)| now >= *at) {
                    self.writable_probe = Some((at.plus(pause_ms), (pause_ms * 2).min(PROBE_INTERVAL_MS.1)));
                    out.extend(self.servers.another(server).map(Action::Look));
                }
                if self.pinged.is_none() && now >= self.last_sent.plus(self.lease.ping_interval_ms()) {
                    self.pinged = Some(now);
                    self.last_sent = now;
                    out.push(Action::Send(framed(xid::PING, &Request::Ping)));
                }
            }
            Phase::Backoff(_)
            | Phase::Connecting(..)
            | Phase::Handshaking(..)
            | Phase::Authenticating(..)
            | Phase::Ended => {}
        }
    }

    fn silent_at(&self) -> Millis {
        let timeout_ms = self.established.map_or(0, |granted| granted.timeout_ms);
        self.last_received
            .plus(self.silence.limit_ms(timeout_ms, self.awaits_page()))
    }

    fn awaits_page(&self) -> bool {
        self.sent.front().is_some_and(|(.., entry)| entry.is_page)
    }

    /// Returns when [`on_time`](Core::on_time) must next be called.
    pub fn next_time(&self) -> Option<Millis> {
        let next = match &self.phase {
            Phase::Backoff(until)
            | Phase::Connecting(_, until)
            | Phase::Handshaking(_, until)
            | Phase::Authenticating(_, until, ..) => *until,
            Phase::Serving(_) => {
                let silence = self.silent_at();
                let ping = self
                    .pinged
                    .is_none()
                    .then(|| self.last_sent.plus(self.lease.ping_interval_ms()));
                return ping
                    .into_iter()
                    .chain(self.writable_probe.map(|(at, _)| at))
                    .chain([silence])
                    .min();
            }
            Phase::Ended => return None,
        };
        Some(self.established.map_or(next, |granted| next.min(granted.lives_until)))
    }
}

/// Fuzz target: feeds `bytes` as server output to a client with two outstanding requests.
///
/// # Panics
/// If the client reaches an inconsistent state, which is a bug.
pub fn fuzz_answers(bytes: &[u8]) {
    let server = Address {
        host: "a".into(),
        port: 1,
    };
    let servers = Servers::new(vec![server], Policy::Random, 0);
    let config = SessionConfig::with_timeout(10_000);
    let now = Millis::new(0);
    let mut out = Vec::new();
    let mut core = Core::new(servers, config, now);
    for path in ["/a", "/b"] {
        core.submit(
            &Request::Exists(ExistsRequest {
                path: path.into(),
                watch: true,
            }),
            now,
            &mut out,
        );
    }
    core.on_time(now, &mut out);
    core.on_connected(now, &mut out);
    core.on_bytes(bytes, now, &mut out);
    let answers = out.iter().filter(|action| matches!(action, Action::Answer(..))).count();
    assert_eq!(
        answers + core.unsent.len() + core.sent.len(),
        2,
        "each request is either pending or completed exactly once"
    );
}

#[cfg(test)]
mod tests;
