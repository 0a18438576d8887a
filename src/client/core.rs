//! One client's session with an ensemble: what happened goes in, what to do comes out.
//!
//! Flow       `Connect` -> `on_connected` -> handshake -> who the client is, its watches, its requests -> `Answer`s and `Event`s.
//!            `on_closed`, silence -> the next server, with the same session.
//! Invariant  requests are sent, and answered, in the order in which they were submitted. One that was sent when its connection was
//!            lost is answered with [`Failure::Unknown`], once; one that was not is sent on the next.
//! Time       a session without a connection is given up one timeout after the last answered request was sent, less [`MARGIN_MS`].
//!            The leader may have expired it earlier: a holder of a lock relies on [`Core::lease_until`] instead.
//! Bound      requests without their answers, see [`Wishes`].
//! Absent     sockets, clocks, names, and trying again what failed.
//!
//! | what happens | state | requests that were sent | others | watches |
//! |---|---|---|---|---|
//! | connection lost | `Suspended` | `Unknown` | wait | set again |
//! | back in time | `Connected` | | sent | |
//! | back too late, or not | `Lost` | | `SessionLost` | gone |
//! | a server rejects the credentials | `Refused` | `SessionLost` | `SessionLost` | gone |

pub mod frames;
mod lease;
mod messages;
mod proof;

use std::collections::VecDeque;

use ids::Millis;
use proto::frame::{self, Split};
use proto::jute::decode;
use proto::record::{
    ConnectRequest, ConnectResponse, ExistsRequest, PASSWORD_LEN, ReplyHeader, Request, WatcherEvent, xid,
};
use sasl::gssapi::Introduction;
use tree::code::Code;

use crate::balance::Policy;
use crate::connect_string::Address;
use crate::servers::Servers;
use crate::watches::{Kind, Watches};
use frames::{Effect, bare, effect_of, framed, introduction, login, number};
use lease::{Lease, Reach};
pub use messages::{Action, Event, Failure, Reply, State, Ticket, Wishes};

/// Longest answer that is taken, bytes: the greatest `jute.maxbuffer` that anybody uses.
const ANSWER_LEN_MAX: usize = 64 << 20;
/// A member tells its leader twice a tick who is alive, and may die before it does.
const MARGIN_MS: i64 = 1_000;
/// Between two looks for a server that takes writes: first so short, then twice as long each time.
const LOOKS_MS: (i64, i64) = (100, 60_000);
/// Shortest time for a try.
const TRY_MIN_MS: i64 = 200;
/// The scheme of who shows that it knows a password, and does not send it.
const SASL: &str = "sasl";
/// Length of a reply's header.
const HEADER_LEN: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Until then nothing is tried.
    Resting(Millis),
    /// Until then the server may take to connect, and to grant the session.
    Connecting(Address, Millis),
    Greeting(Address, Millis),
    /// It has granted the session, and first wants to know who the client is. What it says if it knows the password, once the
    /// client has said that it does (nothing, if it was shown a ticket); and whether it can only be read from.
    Proving(Address, Millis, Option<String>, bool),
    Serving(Address),
    Ended,
}

/// What a server has granted.
#[derive(Clone, Copy, Debug)]
struct Granted {
    id: i64,
    password: [u8; PASSWORD_LEN],
    timeout_ms: i64,
    /// When it is given up, unless a server answers.
    lives_until: Millis,
}

/// A request without its answer. Loads have many of them.
#[derive(Debug)]
struct Asked {
    /// `None` when nobody waits for the answer any more.
    ticket: Option<Ticket>,
    /// What it does to the watches when it succeeds.
    watch: Option<Box<(Effect, Box<str>)>>,
    /// It ends the session.
    is_last: bool,
    /// Whether the record of the answer is wanted.
    is_record_wanted: bool,
    reach: Reach,
}

impl Asked {
    fn end(self, outcome: Result<Reply, Failure>) -> Option<Action> {
        self.ticket.map(|ticket| Action::Answer(ticket, outcome))
    }
}

/// See the head of the file.
#[derive(Debug)]
pub struct Core {
    wishes: Wishes,
    servers: Servers,
    phase: Phase,
    granted: Option<Granted>,
    lease: Lease,
    /// The last zxid that any server has told of.
    seen: i64,
    watches: Watches,
    tickets: u64,
    next_xid: i32,
    /// With their frames.
    unsent: VecDeque<(Vec<u8>, Asked)>,
    /// With their numbers, and when they were sent.
    sent: VecDeque<(i32, Millis, Asked)>,
    /// When the last ping was sent that is without its answer.
    pinged: Option<Millis>,
    /// When something was last sent, and heard.
    spoke: Millis,
    heard: Millis,
    received: Vec<u8>,
    /// The ticket for the server that is connected to, where a client shows one.
    introduction: Option<Introduction>,
    /// While we are served by one that can only be read from: when to look for another, and how long to wait behind that.
    look: Option<(Millis, i64)>,
}

impl Core {
    /// A session that is still to be had. [`on_time`](Core::on_time) begins.
    pub fn new(servers: Servers, wishes: Wishes, now: Millis) -> Core {
        Core {
            wishes,
            servers,
            phase: Phase::Resting(now),
            granted: None,
            lease: Lease::default(),
            seen: 0,
            introduction: None,
            watches: Watches::default(),
            tickets: 0,
            next_xid: 1,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            pinged: None,
            spoke: now,
            heard: now,
            received: Vec::new(),
            look: None,
        }
    }

    /// Whether a request may be submitted.
    pub fn has_room(&self) -> bool {
        self.unsent.len() + self.sent.len() < self.wishes.requests_max
    }

    /// The session's id; `None` while there is none.
    pub fn session(&self) -> Option<i64> {
        self.granted.map(|granted| granted.id)
    }

    /// How long a server keeps the session of a client that it does not hear, ms.
    pub fn timeout_ms(&self) -> Option<i64> {
        self.granted.map(|granted| granted.timeout_ms)
    }

    /// When the session is given up, unless a server answers. This is no proof that it lives: see [`Core::lease_until`].
    pub fn lives_until(&self) -> Option<Millis> {
        self.granted.map(|granted| granted.lives_until)
    }

    /// Asks for something, behind everything that was asked before.
    ///
    /// # Panics
    /// Without [room](Core::has_room).
    pub fn submit(&mut self, request: &Request<'_>, now: Millis, out: &mut Vec<Action>) -> Ticket {
        let ticket = self.take_ticket();
        if self.phase == Phase::Ended {
            out.push(Action::Answer(ticket, Err(Failure::SessionLost)));
            return ticket;
        }
        let is_last = *request == Request::CloseSession;
        let watch = effect_of(request).map(Box::new);
        let asked = Asked { ticket: Some(ticket), watch, is_last, is_record_wanted: true, reach: Reach::of(request) };
        self.unsent.push_back((framed(0, request), asked));
        self.send_waiting(now, out);
        ticket
    }

    /// As [`submit`](Core::submit), for a frame that sets no watch and whose answer has nothing that is wanted. It gets its number
    /// here. Says whether the driver is to send it now, behind everything else; if not, the core keeps a copy.
    ///
    /// # Panics
    /// As `submit`, and when the session has ended.
    pub fn submit_frame(&mut self, frame: &mut [u8], now: Millis) -> (Ticket, bool) {
        assert!(self.phase != Phase::Ended, "whoever loads a server ends it");
        let ticket = self.take_ticket();
        let asked =
            Asked { ticket: Some(ticket), watch: None, is_last: false, is_record_wanted: false, reach: Reach::Member };
        let is_served = matches!(self.phase, Phase::Serving(_));
        if is_served {
            let xid = self.take_xid();
            number(frame, xid);
            self.sent.push_back((xid, now, asked));
            self.spoke = now;
        } else {
            self.unsent.push_back((frame.to_vec(), asked));
        }
        (ticket, is_served)
    }

    fn take_ticket(&mut self) -> Ticket {
        assert!(self.has_room(), "whoever asks looks for room before");
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn take_xid(&mut self) -> i32 {
        let xid = self.next_xid;
        self.next_xid = if xid == i32::MAX { 1 } else { xid + 1 };
        xid
    }

    /// The ensemble has other servers now. Moves to another if that spreads clients evenly.
    pub fn replace_servers(&mut self, servers: Vec<Address>, now: Millis, out: &mut Vec<Action>) {
        let present = if let Phase::Serving(server) = &self.phase { Some(server) } else { None };
        if self.servers.replace(servers, present) {
            self.leave(now, out);
        }
    }

    /// That server takes writes. Goes there, if ours does not.
    pub fn on_better(&mut self, server: Address, now: Millis, out: &mut Vec<Action>) {
        if self.look.is_some() {
            self.servers.prefer(server);
            self.leave(now, out);
        }
    }

    /// Another identity, from now on and on each further connection. If a server rejects it, the session ends.
    pub fn authenticate(&mut self, scheme: &str, proof: &[u8], now: Millis, out: &mut Vec<Action>) {
        self.wishes.identities.push((scheme.into(), proof.into()));
        match self.phase {
            // A login is the first that a connection hears of.
            Phase::Serving(_) if scheme == SASL => self.leave(now, out),
            Phase::Serving(_) => out.push(Action::Send(introduction(scheme, proof))),
            _ => {}
        }
    }

    /// Nobody waits for the answer any more: there is none. What was not sent never is.
    pub fn forget(&mut self, ticket: Ticket) {
        self.unsent.retain(|(_, asked)| asked.ticket != Some(ticket));
        let sent = self.sent.iter_mut().find(|(_, _, asked)| asked.ticket == Some(ticket));
        sent.into_iter().for_each(|(_, _, asked)| asked.ticket = None);
    }

    /// The server that was to be connected to is.
    pub fn on_connected(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Connecting(server, until) = &self.phase else { return };
        self.phase = Phase::Greeting(server.clone(), *until);
        self.received.clear();
        let (session_id, password) =
            self.granted.map_or((0, [0; PASSWORD_LEN]), |granted| (granted.id, granted.password));
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.seen,
            timeout_ms: self.wishes.timeout_ms,
            session_id,
            password: Some(&password),
            read_only: Some(self.wishes.is_read_enough),
        };
        self.spoke = now;
        out.push(Action::Send(bare(&request)));
    }

    /// The connection is lost, or was not to be had.
    pub fn on_closed(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.phase == Phase::Ended {
            return;
        }
        if let Phase::Serving(_) = self.phase {
            out.push(Action::Become(State::Suspended));
        }
        let sent = std::mem::take(&mut self.sent);
        out.extend(sent.into_iter().filter_map(|(_, _, asked)| asked.end(Err(Failure::Unknown))));
        (self.pinged, self.look) = (None, None);
        let rest_ms = if self.servers.is_round_over() { self.wishes.rest_ms } else { 0 };
        self.phase = Phase::Resting(now.plus(rest_ms));
        self.on_time(now, out);
    }

    /// Bytes have come. For drivers that do not cut them into messages.
    pub fn on_bytes(&mut self, bytes: &[u8], now: Millis, out: &mut Vec<Action>) {
        self.heard = now;
        self.received.extend_from_slice(bytes);
        let mut received = std::mem::take(&mut self.received);
        let mut rest = &received[..];
        loop {
            match frame::split(rest, ANSWER_LEN_MAX) {
                Ok(Split::Frame { body_len }) => {
                    let (message, behind) = rest[frame::HEADER_LEN..].split_at(body_len);
                    rest = behind;
                    if !self.on_message(message, now, out) {
                        return;
                    }
                }
                Ok(Split::Partial { .. }) => break,
                Err(_) => return self.leave(now, out),
            }
        }
        // A long answer comes in many pieces: what waits for its end is not copied with each.
        let handled = received.len() - rest.len();
        received.drain(..handled);
        self.received = received;
    }

    /// A message has come, without its length. False if the connection is of no use any more.
    pub fn on_message(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> bool {
        self.heard = now;
        if self.take(message, now, out).is_none() {
            self.leave(now, out);
            return false;
        }
        self.phase != Phase::Ended
    }

    /// `None` if it makes no sense, or the server does not want this client.
    fn take(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> Option<()> {
        if let Phase::Greeting(server, _) = &self.phase {
            let server = server.clone();
            let response: ConnectResponse<'_> = decode(message).ok()?;
            return self.on_granted(server, &response, now, out);
        }
        if let Phase::Proving(..) = &self.phase {
            return self.on_proof(message, now, out);
        }
        let header: ReplyHeader = decode(message.get(..HEADER_LEN)?).ok()?;
        let record = &message[HEADER_LEN..];
        match header.xid {
            xid::NOTIFICATION => {
                let event: WatcherEvent<'_> = decode(record).ok()?;
                if let Some(change) = self.watches.on_event(&event) {
                    out.push(Action::Event(Event { change, path: event.path.into(), zxid: header.zxid }));
                }
            }
            xid::PING => {
                if let Some(pinged) = self.pinged.take() {
                    self.note_answer(Reach::Member, pinged, now);
                }
            }
            xid::AUTH if header.err != 0 => self.refuse(out),
            xid::AUTH | xid::SET_WATCHES => {}
            xid => {
                self.sent.front().filter(|(sent, ..)| *sent == xid)?;
                let (_, at, asked) = self.sent.pop_front()?;
                self.seen = self.seen.max(header.zxid);
                self.note_answer(asked.reach.answered(header.err, record), at, now);
                self.on_answer(asked, header, record, out);
            }
        }
        self.send_waiting(now, out);
        Some(())
    }

    fn on_answer(&mut self, asked: Asked, header: ReplyHeader, record: &[u8], out: &mut Vec<Action>) {
        match asked.watch.as_deref() {
            Some((Effect::Sets(Kind::Exist), path)) if header.err == 0 => self.watches.add(Kind::Data, path),
            Some((Effect::Sets(Kind::Exist), path)) if header.err == Code::NoNode.to_i32() => {
                self.watches.add(Kind::Exist, path);
            }
            Some((Effect::Sets(kind), path)) if header.err == 0 => self.watches.add(*kind, path),
            Some((Effect::Ends(kinds), path)) if header.err == 0 => {
                kinds.iter().for_each(|kind| self.watches.remove(*kind, path));
            }
            _ => {}
        }
        let record = if asked.is_record_wanted { record } else { &[] };
        let reply = || Reply { zxid: header.zxid, record: record.to_vec() };
        let outcome = if header.err == 0 { Ok(reply()) } else { Err(Failure::Code(header.err)) };
        let is_last = asked.is_last;
        out.extend(asked.end(outcome));
        if is_last {
            out.push(Action::Close);
            self.end(State::Closed, out);
        }
    }

    /// A server has granted the session, or says that it is over.
    fn on_granted(
        &mut self,
        server: Address,
        response: &ConnectResponse<'_>,
        now: Millis,
        out: &mut Vec<Action>,
    ) -> Option<()> {
        if response.session_id == 0 || response.timeout_ms <= 0 {
            // Who had none before has come to a server without room, or to none.
            if self.granted.is_some() {
                self.servers.on_connected();
            }
            self.lose(out);
            return None;
        }
        let password = response.password.and_then(|password| password.try_into().ok()).unwrap_or_default();
        let timeout_ms = i64::from(response.timeout_ms);
        self.lease.on_handshake(self.spoke, timeout_ms, self.session() == Some(response.session_id));
        self.granted = Some(Granted { id: response.session_id, password, timeout_ms, lives_until: now });
        self.note_answer(Reach::Member, self.spoke, now);
        self.servers.on_connected();
        let is_read_only = response.read_only == Some(true);
        let has_password = self.wishes.identities.iter().any(|(scheme, _)| &**scheme == SASL);
        let first = self.introduction.as_ref().map(|introduction| &*introduction.ticket);
        if let Some(first) = first.or_else(|| has_password.then_some(b"")) {
            self.phase = Phase::Proving(server, now.plus(timeout_ms / 3), None, is_read_only);
            out.push(Action::Send(login(first)));
        } else {
            self.serve(server, is_read_only, now, out);
        }
        Some(())
    }

    /// Says what a new connection has to know, and what has waited for it.
    fn serve(&mut self, server: Address, is_read_only: bool, now: Millis, out: &mut Vec<Action>) {
        self.phase = Phase::Serving(server);
        let identities = self.wishes.identities.iter().filter(|(scheme, _)| &**scheme != SASL);
        out.extend(identities.map(|(scheme, proof)| Action::Send(introduction(scheme, proof))));
        let again = self.watches.requests(self.seen);
        out.extend(again.iter().map(|request| Action::Send(framed(xid::SET_WATCHES, request))));
        self.look = is_read_only.then_some((now.plus(LOOKS_MS.0), LOOKS_MS.0));
        out.push(Action::Become(State::Connected { is_read_only }));
        self.send_waiting(now, out);
    }

    /// Records that the server has answered a request that was sent at `sent_at`.
    fn note_answer(&mut self, reach: Reach, sent_at: Millis, now: Millis) {
        self.lease.on_answer(reach, sent_at, now);
        if let Some(granted) = &mut self.granted {
            let margin_ms = MARGIN_MS.min(granted.timeout_ms / 4);
            granted.lives_until = granted.lives_until.max(sent_at.plus(granted.timeout_ms - margin_ms));
        }
    }

    fn send_waiting(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Serving(_) = self.phase else { return };
        while let Some((mut frame, mut asked)) = self.unsent.pop_front() {
            self.lease.on_send(&mut asked.reach);
            let xid = self.take_xid();
            number(&mut frame, xid);
            out.push(Action::Send(frame));
            self.sent.push_back((xid, now, asked));
            self.spoke = now;
        }
    }

    /// The server is of no use.
    fn leave(&mut self, now: Millis, out: &mut Vec<Action>) {
        out.push(Action::Close);
        self.on_closed(now, out);
    }

    /// The session is over.
    fn lose(&mut self, out: &mut Vec<Action>) {
        if self.granted.take().is_some() {
            out.push(Action::Become(State::Lost));
        }
        self.watches.clear();
        let unsent = std::mem::take(&mut self.unsent);
        out.extend(unsent.into_iter().filter_map(|(_, asked)| asked.end(Err(Failure::SessionLost))));
    }

    fn end(&mut self, state: State, out: &mut Vec<Action>) {
        self.phase = Phase::Ended;
        self.granted = None;
        let sent = std::mem::take(&mut self.sent).into_iter().map(|(_, _, asked)| asked);
        let unsent = std::mem::take(&mut self.unsent).into_iter().map(|(_, asked)| asked);
        let left: Vec<Asked> = sent.chain(unsent).collect();
        out.extend(left.into_iter().filter_map(|asked| asked.end(Err(Failure::SessionLost))));
        out.push(Action::Become(state));
    }

    /// Time has passed.
    pub fn on_time(&mut self, now: Millis, out: &mut Vec<Action>) {
        let is_served = matches!(self.phase, Phase::Serving(_));
        if !is_served && self.granted.is_some_and(|granted| now >= granted.lives_until) {
            self.lose(out);
            if let Phase::Greeting(..) | Phase::Proving(..) = self.phase {
                // Else the server might grant what was given up, with everything that lives by it.
                return self.leave(now, out);
            }
        }
        match &self.phase {
            Phase::Resting(until) if now >= *until => {
                let server = self.servers.next_try();
                let share_ms = i64::from(self.wishes.timeout_ms) / self.servers.count() as i64;
                let share_ms = self.lease.attempt_limit_ms(share_ms, self.servers.count());
                self.phase = Phase::Connecting(server.clone(), now.plus(share_ms.max(TRY_MIN_MS)));
                out.push(Action::Connect(server));
            }
            Phase::Connecting(_, until) | Phase::Greeting(_, until) | Phase::Proving(_, until, ..) if now >= *until => {
                self.leave(now, out)
            }
            Phase::Serving(server) => {
                let timeout_ms = self.granted.map_or(0, |granted| granted.timeout_ms);
                if now >= self.heard.plus(timeout_ms * 2 / 3) {
                    return self.leave(now, out);
                }
                if let Some((at, pause_ms)) = self.look.filter(|(at, _)| now >= *at) {
                    self.look = Some((at.plus(pause_ms), (pause_ms * 2).min(LOOKS_MS.1)));
                    out.extend(self.servers.another(server).map(Action::Look));
                }
                if self.pinged.is_none() && now >= self.spoke.plus(self.lease.ping_interval_ms()) {
                    (self.pinged, self.spoke) = (Some(now), now);
                    out.push(Action::Send(framed(xid::PING, &Request::Ping)));
                }
            }
            Phase::Resting(_) | Phase::Connecting(..) | Phase::Greeting(..) | Phase::Proving(..) | Phase::Ended => {}
        }
    }

    /// When [`on_time`](Core::on_time) has something to do next.
    pub fn next_time(&self) -> Option<Millis> {
        let timeout_ms = self.granted.map_or(0, |granted| granted.timeout_ms);
        let next = match &self.phase {
            Phase::Resting(until)
            | Phase::Connecting(_, until)
            | Phase::Greeting(_, until)
            | Phase::Proving(_, until, ..) => *until,
            Phase::Serving(_) => {
                let silence = self.heard.plus(timeout_ms * 2 / 3);
                let ping = self.pinged.is_none().then(|| self.spoke.plus(self.lease.ping_interval_ms()));
                return ping.into_iter().chain(self.look.map(|(at, _)| at)).chain([silence]).min();
            }
            Phase::Ended => return None,
        };
        Some(self.granted.map_or(next, |granted| next.min(granted.lives_until)))
    }
}

/// Takes `bytes` as what a server says to a client that waits for two answers.
///
/// # Panics
/// When the client comes to a state that it cannot have, which is a bug.
pub fn fuzz_answers(bytes: &[u8]) {
    let server = Address { host: "a".into(), port: 1 };
    let servers = Servers::new(vec![server], Policy::Random, 0);
    let wishes = Wishes::of_timeout(10_000);
    let (now, mut out) = (Millis::new(0), Vec::new());
    let mut core = Core::new(servers, wishes, now);
    for path in ["/a", "/b"] {
        core.submit(&Request::Exists(ExistsRequest { path: path.into(), watch: true }), now, &mut out);
    }
    core.on_time(now, &mut out);
    core.on_connected(now, &mut out);
    core.on_bytes(bytes, now, &mut out);
    let answers = out.iter().filter(|action| matches!(action, Action::Answer(..))).count();
    assert_eq!(answers + core.unsent.len() + core.sent.len(), 2, "each request has one end");
}

#[cfg(test)]
mod tests;
