//! Runs the steps of a plan on one server and collects what each connection receives.
//!
//! The bytes of a step are sent in one write, and one reply is awaited per request. Then a `sync` on every open
//! connection acts as a fence, which flushes the notifications that the step caused.
//!
//! Invariant: nothing is in flight after a step, so the next step starts from the same state on every server.

use std::net::SocketAddr;

use super::answer::{self, Frame};
use super::request::{Op, Request};
use super::step::{HandshakeSpec, LastZxid, Password, SessionChoice, Step};
use crate::client::{ConnectResponse, Connection, Handshake, Received, Reply};
use crate::wire::{self, NODE_DELETED, NOTIFICATION_XID, PASSWORD_LEN, code, frame, opcode, record};

/// The number of clients in a plan.
pub const SLOTS: usize = 3;
/// The xid of fence requests. Other requests use smaller xids.
const FENCE_XID: i32 = 0x7f00_0000;
/// Far above any zxid that a test reaches.
const TOO_HIGH_ZXID: i64 = 0x7fff_ffff_ffff;

/// The zxid of an event that setWatches reports.
const MISSED_ZXID: i64 = -1;
/// The session timeout of a slot that reconnects by itself. It is within the servers' bounds.
const RECONNECT_TIMEOUT_MS: i32 = 700_000;
/// The length of a password that is too short.
const SHORT_PASSWORD_LEN: usize = 7;

/// The frames that each slot received in one step, in order of arrival.
pub type Outcome = Vec<(usize, Vec<Frame>)>;

/// One client. It keeps its session when its connection closes.
#[derive(Debug, Default)]
struct Slot {
    connection: Option<Connection>,
    session: i64,
    password: Vec<u8>,
    last_zxid: i64,
}

/// The clients of one server.
#[derive(Debug)]
pub struct Player {
    address: SocketAddr,
    slots: Vec<Slot>,
    /// Whether each resume is followed by a failed write. See [`Player::pad_resumes`].
    pads_resumes: bool,
}

impl Player {
    /// Creates the clients. Each one connects at its first step.
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            slots: (0..SLOTS).map(|_| Slot::default()).collect(),
            pads_resumes: false,
        }
    }

    /// Makes each resume use a zxid, as it does on a Ringkeeper server behind a proxy. A write that fails follows the
    /// handshake, and its reply is not compared.
    pub fn pad_resumes(&mut self) {
        self.pads_resumes = true;
    }

    /// Runs one step and returns the frames received.
    pub fn play(&mut self, step: &Step) -> Outcome {
        let slot = step.slot();
        let mut frames = Vec::new();
        match step {
            Step::Requests { requests, .. } => {
                self.ensure_connected(slot, &mut frames);
                let bytes = self.encode(slot, requests);
                self.slots[slot].send(&bytes);
                self.slots[slot].receive(requests, &mut frames);
            }
            Step::Connect { hello, requests, .. } => self.connect(slot, hello, requests, &mut frames),
            Step::Raw {
                bytes, server_closes, ..
            } => {
                self.ensure_connected(slot, &mut frames);
                self.slots[slot].send(bytes);
                if *server_closes {
                    self.slots[slot].receive_end(&mut frames);
                } else {
                    self.slots[slot].hang_up();
                }
            }
        }

        let mut outcome = vec![(slot, frames)];
        self.fence(&mut outcome);
        for (slot, frames) in &mut outcome {
            frames.retain(|frame| self.slots[*slot].is_compared(frame, step.requests()));
        }
        outcome
    }

    /// Reconnects a slot that has no connection. It resumes its session, or opens a new one if that is refused.
    fn ensure_connected(&mut self, slot: usize, frames: &mut Vec<Frame>) {
        if self.slots[slot].connection.is_some() {
            return;
        }
        let mut hello = HandshakeSpec {
            session: SessionChoice::Own,
            password: Password::Right,
            timeout_ms: RECONNECT_TIMEOUT_MS,
            last_zxid: LastZxid::Seen,
            read_only: Some(false),
            protocol_version: 0,
            leave_old_open: false,
        };
        if self.slots[slot].session != 0 {
            self.connect(slot, &hello, &[], frames);
        }
        if self.slots[slot].connection.is_none() {
            hello.session = SessionChoice::New;
            self.connect(slot, &hello, &[], frames);
        }
    }

    fn connect(&mut self, slot: usize, hello: &HandshakeSpec, requests: &[Request], frames: &mut Vec<Frame>) {
        let handshake = self.handshake(slot, hello);
        // ZooKeeper loses track of a session's new connection if it notices the old one closing only afterwards.
        if !hello.leave_old_open {
            self.slots[slot].hang_up();
        }
        let old = self.slots[slot].connection.take();

        let Ok(mut connection) = Connection::try_open(self.address) else {
            // The server is down. The other server should not be, so this is reported as a divergence.
            frames.push(Frame::Closed);
            return;
        };
        let is_padded = self.pads_resumes && handshake.session_id != 0;
        let encoded_requests = self.encode(slot, requests);
        let mut bytes = frame(&handshake.encode());
        if !is_padded {
            bytes.extend(&encoded_requests);
        }
        connection.send(&bytes);
        let Some(granted) = first_frame(&mut connection, frames) else {
            return;
        };
        if granted.timeout_ms <= 0 {
            // The session was refused, and the server closes the connection.
            frames.push(receive_close(&mut connection));
            return;
        }

        if is_padded {
            use_zxid(&mut connection);
            connection.send(&encoded_requests);
        }

        self.slots[slot].attach(connection, granted);
        self.slots[slot].receive(requests, frames);

        // The server closes the old connection of a session that has moved.
        if let Some(mut old) = old
            && hello.session == SessionChoice::Own
        {
            frames.push(receive_close(&mut old));
        }
    }

    fn handshake(&self, slot: usize, hello: &HandshakeSpec) -> Handshake {
        let client = &self.slots[slot];
        let (session_id, right_password) = match hello.session {
            SessionChoice::New => (0, vec![0; PASSWORD_LEN]),
            // A slot that never had a session asks for a new one.
            SessionChoice::Own if client.session == 0 => (0, vec![0; PASSWORD_LEN]),
            SessionChoice::Own => (client.session, client.password.clone()),
            SessionChoice::Unknown(offset) => {
                let unknown = client.session.wrapping_add(offset);
                (unknown, wire::session_password(unknown).to_vec())
            }
        };

        let password = match hello.password {
            Password::Right => Some(right_password),
            Password::Wrong => Some(right_password.iter().map(|byte| byte ^ 1).collect()),
            Password::Short => Some(right_password[..SHORT_PASSWORD_LEN].to_vec()),
            Password::Null => None,
        };
        let last_zxid_seen = match hello.last_zxid {
            LastZxid::Zero => 0,
            LastZxid::Seen => client.last_zxid,
            LastZxid::TooHigh => TOO_HIGH_ZXID,
        };
        Handshake {
            protocol_version: hello.protocol_version,
            last_zxid_seen,
            timeout_ms: hello.timeout_ms,
            session_id,
            password,
            read_only: hello.read_only,
        }
    }

    fn encode(&self, slot: usize, requests: &[Request]) -> Vec<u8> {
        let last_zxid = self.slots[slot].last_zxid;
        requests
            .iter()
            .flat_map(|request| frame(&request.encode(last_zxid)))
            .collect()
    }

    /// Sends all fences before awaiting any reply, so that all connections need only one round trip.
    fn fence(&mut self, outcome: &mut Outcome) {
        let fence = wire::request(FENCE_XID, opcode::SYNC, &record::path("/"));
        for slot in &mut self.slots {
            slot.send(&frame(&fence));
        }

        for (index, slot) in self.slots.iter_mut().enumerate() {
            if slot.connection.is_none() {
                continue;
            }
            let mut frames = Vec::new();
            slot.receive_one(opcode::SYNC, &mut frames);
            outcome.push((index, frames));
        }
    }
}

impl Slot {
    /// Takes over a connection on which the server has granted a session.
    fn attach(&mut self, connection: Connection, granted: ConnectResponse) {
        if self.session != granted.session_id {
            self.last_zxid = 0;
        }
        self.session = granted.session_id;
        self.password = granted.password;
        self.connection = Some(connection);
    }

    /// Returns whether both servers must send `frame` for `requests`.
    ///
    /// ZooKeeper 3.9.5 answers setWatches with events for znodes that the client may not read (CVE-2026-59739).
    /// Ringkeeper holds such an event back until an auth packet grants the permission, so these events are left out. An
    /// `exists` request shows whether the client may read a znode. If the step had further requests, they may have
    /// changed that, and the event is left out too.
    fn is_compared(&mut self, frame: &Frame, requests: &[Request]) -> bool {
        let Frame::Event(event) = frame else {
            return true;
        };
        if event.zxid != MISSED_ZXID {
            return true;
        }

        // The event reports a change that happened before the watch was set again.
        let has_set_watches = requests
            .iter()
            .any(|request| matches!(request.op, Op::SetWatches { .. }));
        if !has_set_watches {
            return false;
        }
        if event.body.number("kind") == Some(NODE_DELETED.into()) {
            return true;
        }
        match (requests, event.body.text("path")) {
            ([_], Some(path)) => self.may_read(&path),
            _ => false,
        }
    }

    /// Asks the server whether this client may read `path`.
    fn may_read(&mut self, path: &str) -> bool {
        let without_watch = record::read(path, false);
        let exists = wire::request(FENCE_XID, opcode::EXISTS, &without_watch);
        self.send(&frame(&exists));

        let mut frames = Vec::new();
        self.receive_one(opcode::EXISTS, &mut frames);
        matches!(&frames[..], [Frame::Reply(reply)] if reply.err == code::OK)
    }

    fn send(&mut self, bytes: &[u8]) {
        if let Some(connection) = &mut self.connection {
            connection.send(bytes);
        }
    }

    fn receive(&mut self, requests: &[Request], frames: &mut Vec<Frame>) {
        for request in requests {
            self.receive_one(request.op.opcode(), frames);
        }
        if frames.last().is_some_and(closes_connection) {
            self.receive_end(frames);
        }
    }

    /// Receives the next reply and any notifications before it.
    fn receive_one(&mut self, op: i32, frames: &mut Vec<Frame>) {
        while let Some(connection) = &mut self.connection {
            let bytes = match connection.receive() {
                Received::Frame(bytes) => bytes,
                other => {
                    frames.push(undecoded(other));
                    self.hang_up();
                    return;
                }
            };
            let Some(Reply { xid, zxid, err, body }) = Reply::decode(&bytes) else {
                frames.push(undecoded(Received::Frame(bytes)));
                continue;
            };

            if xid == NOTIFICATION_XID {
                let body = answer::event(&body);
                frames.push(Frame::Event(answer::Event { zxid, body }));
                continue;
            }

            self.last_zxid = self.last_zxid.max(zxid);
            let reply = answer::Reply {
                opcode: op,
                xid,
                zxid,
                err,
                body: answer::decode(op, err, &body),
            };
            frames.push(Frame::Reply(reply));
            return;
        }
    }

    fn receive_end(&mut self, frames: &mut Vec<Frame>) {
        if let Some(mut connection) = self.connection.take() {
            frames.push(receive_close(&mut connection));
        }
    }

    fn hang_up(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.hang_up();
        }
    }
}

/// Returns whether the server closes the connection after this reply. Until it does, it could still answer a fence.
fn closes_connection(frame: &Frame) -> bool {
    let Frame::Reply(reply) = frame else {
        return false;
    };
    let is_unknown_opcode = reply.err == code::UNIMPLEMENTED && reply.zxid == -1;
    reply.opcode == opcode::CLOSE_SESSION || reply.err == code::AUTH_FAILED || is_unknown_opcode
}

/// Adds the response to a handshake to `frames`, and returns it if it is valid.
fn first_frame(connection: &mut Connection, frames: &mut Vec<Frame>) -> Option<ConnectResponse> {
    match connection.receive() {
        Received::Frame(bytes) => {
            frames.push(Frame::Granted(answer::granted(&bytes)));
            ConnectResponse::decode(&bytes)
        }
        other => {
            frames.push(undecoded(other));
            None
        }
    }
}

/// Sends a write that fails, which uses a zxid and changes nothing. Discards its reply.
fn use_zxid(connection: &mut Connection) {
    let delete = wire::request(
        FENCE_XID,
        opcode::DELETE,
        &record::delete("/never-created", wire::ANY_VERSION),
    );
    connection.send(&frame(&delete));
    let reply = connection.receive();
    assert!(matches!(reply, Received::Frame(_)), "the write has no reply: {reply:?}");
}

/// Reads from a connection that the server is expected to close now.
fn receive_close(connection: &mut Connection) -> Frame {
    undecoded(connection.receive())
}

/// Converts the end of a connection, or a frame that is not expected, into a frame that can be compared.
fn undecoded(received: Received) -> Frame {
    match received {
        Received::Frame(bytes) => Frame::Granted(answer::Value::Rest(bytes)),
        Received::Closed => Frame::Closed,
        Received::Silent => Frame::Silent,
    }
}
