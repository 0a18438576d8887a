//! Plays the client and the members of one session by hand. The simulator tests the core with real members.

mod busy;
mod ensembles;
mod events;
mod leaving;
mod limits;
mod writes;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use proto::jute::encode;
use proto::record::{
    AddWatchRequest, AuthPacket, ConnectRequest, ConnectResponse, DeleteRequest, GetDataRequest, ProxyWelcome,
    RESUME_OP, ResumeRequest, SetWatches, WatcherEvent,
};
use tree::code::Code;

use super::*;
use crate::core::frames::{self, PROBE_XID, REQUEST_HEADER_LEN, SYNC_XID};
use crate::core::portable::AUTH_BYTES_MAX;
use crate::core::requests::{BYTES_MAX, REPEATS_MAX, REQUESTS_MAX};
use crate::core::watches::BATCH_BYTES_MAX;
use crate::core::{Action, Links, Settings};

const MEMBERS: [&str; 2] = ["a:1", "b:1"];
const CLIENT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const TIMEOUT_MS: i32 = 8_000;
/// The welcome of a Ringkeeper member that can replay all of its history.
const RINGKEEPER: Option<ProxyWelcome> = Some(ProxyWelcome {
    zxid: WELCOME_ZXID,
    replays_after: 0,
    proxy_protocol_port: 0,
});
/// ZooKeeper sends no welcome.
const ZOOKEEPER: Option<ProxyWelcome> = None;
/// The types of watch events, on the wire.
const DELETED: i32 = 2;
const CHANGED: i32 = 3;
const SESSION_ID: i64 = 7;
/// The zxid at which a session is opened.
const WELCOME_ZXID: i64 = 10;
/// The zxid in the replies to requests that only prepare a test.
const REPLY_ZXID: i64 = 20;
/// The zxid that a member reports when a session moves to it.
const MEMBER_ZXID: i64 = 100;
/// The default time between two health checks.
const TICK_MS: i64 = 100;

/// What a handshake has at the position of an xid: its protocol version.
const HANDSHAKE_XID: i32 = 0;

/// The frames that a session has sent, and the member to which it is connected.
#[derive(Default)]
struct RecordedLinks {
    target: Option<Target>,
    to_client: Vec<Vec<u8>>,
    to_member: Vec<Vec<u8>>,
}

impl Links for RecordedLinks {
    fn send_to_client(&mut self, parts: &[&[u8]]) {
        self.to_client.push(parts.concat());
    }

    fn send_to_member(&mut self, parts: &[&[u8]]) {
        self.to_member.push(parts.concat());
    }

    fn connect(&mut self, target: &Target) {
        self.target = Some(target.clone());
    }

    fn disconnect(&mut self) {
        self.target = None;
        self.to_member = Vec::new();
    }
}

/// How a member fails its health checks.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// The member closes its health connection.
    Dead,
    /// The member keeps its health connection open, but does not answer.
    Frozen,
}

/// One session and its pool. Members answer their health checks, unless they have a fault.
struct Fixture {
    pool: Pool,
    session: Session,
    links: RecordedLinks,
    now: Millis,
    welcome: Option<ProxyWelcome>,
    faults: BTreeMap<Rc<str>, Fault>,
    /// The zxid in the answers to health checks.
    checked_zxid: i64,
}

/// Returns the response to a handshake that grants the session.
fn granted(welcome: Option<ProxyWelcome>) -> Vec<u8> {
    let response = ConnectResponse {
        timeout_ms: TIMEOUT_MS,
        session_id: SESSION_ID,
        ..ConnectResponse::refused(Some(false))
    };
    welcome.map_or_else(|| encode(&response), |welcome| welcome.append_to(response))
}

fn reply(xid: i32, zxid: i64) -> Vec<u8> {
    encode(&ReplyHeader { xid, zxid, err: 0 })
}

fn event(zxid: i64, kind: i32, path: &str) -> Vec<u8> {
    [reply(xid::NOTIFICATION, zxid), encode(&WatcherEvent::new(kind, path))].concat()
}

/// Returns a read that sets a watch.
fn read(xid: i32, op: OpCode, path: &str) -> Vec<u8> {
    let request = GetDataRequest {
        path: path.into(),
        watch: true,
    };
    frames::request(xid, op.to_wire(), &request)
}

fn write(xid: i32, path: &str) -> Vec<u8> {
    let request = DeleteRequest {
        path: Some(path.into()),
        version: -1,
    };
    frames::request(xid, OpCode::Delete.to_wire(), &request)
}

fn auth(secret: &[u8]) -> Vec<u8> {
    let packet = AuthPacket {
        auth_type: 0,
        scheme: Some("digest".into()),
        auth: Some(secret),
    };
    frames::request(xid::AUTH, OpCode::Auth.to_wire(), &packet)
}

fn watch_recursively() -> Vec<u8> {
    let request = AddWatchRequest {
        path: Some("/".into()),
        mode: 1, // Persistent and recursive.
    };
    frames::request(1, OpCode::AddWatch.to_wire(), &request)
}

fn error_reply(xid: i32, zxid: i64, code: Code) -> Vec<u8> {
    let err = code.to_i32();
    encode(&ReplyHeader { xid, zxid, err })
}

fn resume_request(frame: &[u8]) -> ResumeRequest<'_> {
    decode(&frame[REQUEST_HEADER_LEN..]).expect("a resume request")
}

fn header(frame: &[u8]) -> RequestHeader {
    decode(frame).expect("a request")
}

impl Fixture {
    fn new(welcome: Option<ProxyWelcome>) -> Fixture {
        Fixture::with_settings(welcome, Settings::default())
    }

    /// Returns a fixture whose session is established.
    fn with_settings(welcome: Option<ProxyWelcome>, settings: Settings) -> Fixture {
        let mut pool = Pool::new(settings, 1);
        let now = Millis::new(0);
        pool.set_members(&MEMBERS.map(|name| (name, 1)), now);
        let session = Session::new(SessionKey(0), CLIENT_ADDRESS, &mut pool, now);
        let mut fixture = Fixture {
            pool,
            session,
            links: RecordedLinks::default(),
            now,
            welcome,
            faults: BTreeMap::new(),
            checked_zxid: 0,
        };
        // Let the members pass enough health checks to count as steady.
        fixture.advance(3 * TICK_MS);
        fixture.open();
        fixture
    }

    /// Replaces the session by that of a newly accepted connection.
    fn replace_session(&mut self) {
        self.session = Session::new(SessionKey(1), CLIENT_ADDRESS, &mut self.pool, self.now);
    }

    /// Completes the client's handshake, and clears the recorded frames.
    fn open(&mut self) {
        self.send(&encode(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS,
            session_id: 0,
            password: None,
            read_only: Some(false),
        }));
        self.receive(&granted(self.welcome));
        self.links.to_client.clear();
        self.links.to_member.clear();
    }

    /// Handles an event of the session, and then answers the health checks.
    fn run<T>(&mut self, event: impl FnOnce(&mut Session, &mut Context<'_>) -> T) -> T {
        let mut cx = Context {
            pool: &mut self.pool,
            links: &mut self.links,
            now: self.now,
        };
        let result = event(&mut self.session, &mut cx);
        while let Some(action) = self.pool.next_action() {
            match action {
                Action::Wake(_) => self.run(Session::on_wake),
                Action::Send(name, frame) => self.answer_check(&name, &frame),
                _ => {}
            }
        }
        result
    }

    fn answer_check(&mut self, name: &str, frame: &[u8]) {
        let answer = match (self.faults.get(name), header(frame).xid) {
            (Some(Fault::Dead), _) => return self.pool.on_check_closed(name, self.now),
            (None, HANDSHAKE_XID) => granted(self.welcome),
            (None, SYNC_XID) => reply(SYNC_XID, self.checked_zxid),
            (Some(Fault::Frozen) | None, _) => return,
        };
        self.pool.on_check_frame(name, &answer, self.now);
    }

    /// Lets `ms` pass, with a health check at each tick. As in a real proxy, only the pool or a deadline wakes the
    /// session.
    fn advance(&mut self, ms: i64) {
        for _ in 0..ms / TICK_MS {
            self.now = self.now.plus(TICK_MS);
            self.pool.on_tick(self.now);
            self.run(|session, cx| {
                if session.deadline().is_some_and(|deadline| cx.now >= deadline) {
                    session.on_wake(cx);
                }
            });
        }
    }

    fn offer(&mut self, frame: &[u8]) -> Offer {
        self.run(|session, cx| session.on_client_frame(frame, cx))
    }

    /// Sends a client's frame, and returns the xid under which the member receives it.
    fn send(&mut self, frame: &[u8]) -> i32 {
        assert_eq!(self.offer(frame), Offer::Taken);
        header(self.links.to_member.last().expect("it was forwarded")).xid
    }

    fn receive(&mut self, frame: &[u8]) {
        self.run(|session, cx| session.on_member_frame(frame, cx));
    }

    /// Sends a client's frame, and answers it with `zxid`.
    fn call(&mut self, frame: &[u8], zxid: i64) {
        let xid = self.send(frame);
        self.receive(&reply(xid, zxid));
        self.links.to_client.clear();
    }

    fn member(&self) -> Option<Rc<str>> {
        self.links.target.as_ref().map(|target| Rc::clone(&target.name))
    }

    /// Gives the session's current member a fault.
    fn inject_fault(&mut self, fault: Fault) {
        self.faults.insert(self.member().expect("a member"), fault);
    }

    fn kill_member(&mut self) {
        self.inject_fault(Fault::Dead);
        self.run(Session::on_member_closed);
    }

    /// Kills the session's member, and freezes the member to which the session then starts to move. The killed member
    /// answers health checks again.
    fn start_move_to_frozen_member(&mut self) {
        self.kill_member();
        self.faults.clear();
        self.inject_fault(Fault::Frozen);
    }

    /// Answers the next member's handshake and sync. Returns the requests that follow.
    fn attach(&mut self) -> Vec<Vec<u8>> {
        self.receive(&granted(self.welcome));
        self.links.to_member.clear();
        self.receive(&reply(SYNC_XID, MEMBER_ZXID));
        std::mem::take(&mut self.links.to_member)
    }
}

#[test]
fn a_member_that_is_behind_the_client_does_not_get_the_session() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.call(&read(1, OpCode::GetData, "/a"), MEMBER_ZXID + 1);
    fixture.kill_member();
    let sent_after_sync = fixture.attach();
    assert!(sent_after_sync.is_empty());
    assert_eq!(fixture.member(), None);
}

#[test]
fn auth_packets_are_repeated_once_each_before_the_sync() {
    let mut fixture = Fixture::new(RINGKEEPER);
    for secret in [b"a", b"b", b"a"] {
        fixture.call(&auth(secret), 0);
    }
    fixture.kill_member();
    fixture.receive(&granted(RINGKEEPER));
    let after_handshake = &fixture.links.to_member[1..];
    assert_eq!(after_handshake, [auth(b"b"), auth(b"a"), frames::sync()]);
}

#[test]
fn the_handshake_of_a_proxy_is_not_forwarded() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.replace_session();
    let hello = proto::record::ProxyHello { is_health_check: true };
    let handshake = frames::Credentials::for_new_session(TIMEOUT_MS).handshake(hello, 0);

    assert_eq!(fixture.offer(&handshake), Offer::Taken);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::InvalidFrame));
}
