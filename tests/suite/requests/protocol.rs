//! Edge cases of the client protocol, sent as raw bytes: frames, limits and authentication. `sessions` has those of
//! handshakes and sessions.
//!
//! Every test in these two files runs on each driver, and also passes against ZooKeeper
//! (`RINGKEEPER_SERVER=zookeeper`).

mod auth_acl;
mod multi_read;
mod sessions;
mod set_watches;

use std::time::Duration;

use support::client::{ConnectResponse, Connection, Handshake, Received, Reply, Session};
use support::differential::pool;
use support::driver::Driver;
use support::on_each_driver;
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, Reader, Writer, code, frame, opcode, record};

use crate::start;

/// The default maximum frame length.
const FRAME_LEN_MAX: usize = 0xf_ffff;
/// How long to wait for something that must not arrive. Too short a wait can hide a bug, but cannot fail a correct
/// server.
const SILENCE: Duration = Duration::from_millis(300);
const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;

on_each_driver!(
    requests_pipelined_after_the_handshake_are_answered_in_order,
    the_longest_frame_is_accepted_and_a_longer_one_closes_the_connection,
    a_smaller_jute_maxbuffer_is_enforced,
    impossible_lengths_end_the_connection_and_not_the_session,
    frames_may_come_byte_by_byte_and_many_at_once,
    a_partial_frame_does_not_block_other_clients,
    unknown_opcodes_are_answered_and_end_the_connection,
    xids_are_echoed_whatever_they_are,
    a_refused_auth_ends_the_connection_and_not_the_session,
    too_many_connections_are_closed_at_once,
    more_outstanding_requests_than_allowed_only_wait,
    a_client_that_does_not_read_does_not_block_others,
    enforced_authentication_closes_unauthenticated_connections,
    the_super_user_passes_every_acl,
    termination_finishes_what_is_in_flight_and_loses_nothing,
    a_watch_does_not_fire_for_another_path,
);

fn connect(server: &Server, handshake: &Handshake) -> Result<Session, Received> {
    Session::handshake(server.address(), handshake)
}

/// Encodes the record of an auth request.
fn auth_record(scheme: &str, credentials: Option<&[u8]>) -> Vec<u8> {
    let auth_type = 0;
    Writer::new().int(auth_type).string(scheme).buffer(credentials).done()
}

#[track_caller]
fn receive_frame(connection: &mut Connection) -> Vec<u8> {
    match connection.receive() {
        Received::Frame(bytes) => bytes,
        end => panic!("{end:?} instead of a frame"),
    }
}

fn requests_pipelined_after_the_handshake_are_answered_in_order(driver: Driver) {
    const CREATES: i32 = 50;
    /// Added to the xid of a create, this gives the xid of the read that follows it.
    const READ_XID_OFFSET: i32 = 1000;
    let server = start(Settings::new().driver(driver));
    let mut connection = Connection::open(server.address());

    let mut bytes = frame(&Handshake::default().encode());
    let mut append = |xid, op, request: &[u8]| bytes.extend(frame(&wire::request(xid, op, request)));
    append(AUTH_XID, opcode::AUTH, &auth_record("digest", Some(b"bob:pw")));
    let mut expected = Vec::new();
    for xid in 1..=CREATES {
        let path = format!("/n{xid}");
        let create = Writer::new().string(&path).buffer(None).open_acl().int(PERSISTENT);
        append(xid, opcode::CREATE, &create.done());
        append(READ_XID_OFFSET + xid, opcode::EXISTS, &record::read(&path, false));
        expected.extend([(xid, code::OK), (READ_XID_OFFSET + xid, code::OK)]);
    }
    connection.send(&bytes);

    let granted = ConnectResponse::decode(&receive_frame(&mut connection)).expect("the handshake's answer is first");
    assert!(granted.timeout_ms > 0);
    let mut replies = Vec::new();
    // One reply for the auth request, and one for each create and each read.
    for _ in 0..1 + 2 * CREATES {
        replies.push(Reply::decode(&receive_frame(&mut connection)).expect("a reply header"));
    }

    // Only the auth reply may arrive out of order.
    let auth_index = replies.iter().position(|reply| reply.xid == AUTH_XID);
    let auth = replies.remove(auth_index.expect("auth is answered"));
    assert_eq!(auth.zxid, 0);
    assert_eq!(auth.err, code::OK);
    let found: Vec<_> = replies.iter().map(|reply| (reply.xid, reply.err)).collect();
    assert_eq!(found, expected);
}

fn the_longest_frame_is_accepted_and_a_longer_one_closes_the_connection(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());

    // The length of the header, path, value length, ACL and flags. The rest of the frame is left for the value.
    let overhead = wire::request(0, opcode::CREATE, &record::create("/big", b"", PERSISTENT)).len();
    let value = vec![b'v'; FRAME_LEN_MAX - overhead];
    assert_eq!(session.create("/big", &value, PERSISTENT), Ok("/big".to_owned()));
    assert_eq!(
        session.get("/big", false).map(|(data, _)| data),
        Ok(Some(value.clone()))
    );

    let longer = [value.as_slice(), b"v"].concat();
    session.send(opcode::CREATE, &record::create("/big", &longer, PERSISTENT));
    assert_eq!(session.receive_reply().expect_err("no reply"), Received::Closed);
    let mut resumed = session.reattach(server.address()).expect("the session lives on");
    assert!(resumed.exists("/big", false).is_ok());
}

fn a_smaller_jute_maxbuffer_is_enforced(driver: Driver) {
    let server = start(Settings::new().property("jute.maxbuffer", 2000).driver(driver));
    let mut session = Session::open(server.address());
    assert!(session.create("/a", &[0; 1900], PERSISTENT).is_ok());
    session.send(opcode::SET_DATA, &record::set_data("/a", &[0; 2000], ANY_VERSION));
    assert_eq!(session.receive_reply().expect_err("no reply"), Received::Closed);
}

fn impossible_lengths_end_the_connection_and_not_the_session(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    let one_byte_too_long = FRAME_LEN_MAX as i32 + 1;
    for length in [-1, i32::MIN, i32::MAX, one_byte_too_long] {
        session.connection().send(&length.to_be_bytes());
        assert!(session.connection().closes(), "length {length}");
        session = session.reattach(server.address()).expect("the session lives on");
    }

    // An impossible length also closes a connection that has no session yet.
    for length in [-1, i32::MAX] {
        let mut connection = Connection::open(server.address());
        connection.send(&length.to_be_bytes());
        assert!(connection.closes(), "length {length}");
    }
}

fn frames_may_come_byte_by_byte_and_many_at_once(driver: Driver) {
    const XID: i32 = 77;
    const REQUESTS: usize = 2000;
    /// A prime, so that the chunks end at every position within a frame.
    const CHUNK_LEN: usize = 997;

    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    let request = frame(&wire::request(XID, opcode::EXISTS, &record::read("/", false)));
    for byte in &request {
        session.connection().send(std::slice::from_ref(byte));
    }
    assert_eq!(session.receive_reply().expect("a reply").xid, XID);

    let many = request.repeat(REQUESTS);
    for part in many.chunks(CHUNK_LEN) {
        session.connection().send(part);
    }
    for _ in 0..REQUESTS {
        assert_eq!(session.receive_reply().expect("a reply").err, code::OK);
    }
}

fn a_partial_frame_does_not_block_other_clients(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut partial_request = Session::open(server.address());
    partial_request.connection().send(&frame(&[0; 100])[..50]);
    let mut partial_handshake = Connection::open(server.address());
    partial_handshake.send(&[0, 0]);
    let mut other = Session::open(server.address());
    for turn in 0..100 {
        assert!(other.set("/", &[turn], ANY_VERSION).is_ok());
    }
}

fn unknown_opcodes_are_answered_and_end_the_connection(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    // None of these numbers is the opcode of a request. They include gaps between the opcodes, and `check` (13), which
    // is valid only inside a multi.
    for op in [0, -1, 10, 13, 23, 99, 108, i32::MAX, i32::MIN] {
        let body = Writer::new().string("/").int(ANY_VERSION).done();
        let reply = session.try_call(op, &body).expect("a header");
        assert_eq!(reply.zxid, -1, "opcode {op}");
        assert_eq!(reply.err, code::UNIMPLEMENTED, "opcode {op}");
        assert_eq!(reply.body.len(), 0, "opcode {op}");
        assert!(session.connection().closes());
        session = session.reattach(server.address()).expect("the session lives on");
    }
}

fn xids_are_echoed_whatever_they_are(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    for xid in [0, 5, 5, 3, -8, i32::MIN, i32::MAX, -2] {
        let request = wire::request(xid, opcode::SYNC, &record::path("/"));
        session.connection().send_frame(&request);
        assert_eq!(session.receive_reply().expect("a reply").xid, xid);
    }

    // The exception is a ping, whose reply has a fixed xid.
    let ignored_xid = 44;
    session
        .connection()
        .send_frame(&wire::request(ignored_xid, opcode::PING, &[]));
    let ping = session.receive_reply().expect("a reply");
    assert_eq!(ping.xid, PING_XID);
    assert_eq!(ping.err, code::OK);
    assert_eq!(ping.body.len(), 0);

    let auth_xid = 45;
    let request = wire::request(auth_xid, opcode::AUTH, &auth_record("ip", Some(b"")));
    session.connection().send_frame(&request);
    let auth = session.receive_reply().expect("a reply");
    assert_eq!(auth.xid, auth_xid);
    assert_eq!(auth.zxid, 0);
    assert_eq!(auth.err, code::OK);
}

fn a_refused_auth_ends_the_connection_and_not_the_session(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    for (scheme, data) in [
        ("nosuch", Some(&b"x"[..])),
        ("world", Some(b"anyone")),
        ("digest", None),
    ] {
        let reply = session.try_call(opcode::AUTH, &auth_record(scheme, data));
        let reply = reply.expect("a header");
        assert_eq!(reply.zxid, 0, "{scheme}");
        assert_eq!(reply.err, code::AUTH_FAILED, "{scheme}");
        assert!(session.connection().closes());
        session = session.reattach(server.address()).expect("the session lives on");
    }
}

fn too_many_connections_are_closed_at_once(driver: Driver) {
    for settings in [
        Settings::new().line("maxClientCnxns", 3),
        Settings::new().line("maxCnxns", 3),
    ] {
        let server = start(settings.driver(driver));
        // The readiness probes may still be closing, so retry until three connections are accepted.
        let mut accepted = Vec::new();
        until("three connections are accepted", || {
            if let Ok(session) = connect(&server, &Handshake::default()) {
                accepted.push(session);
            }
            accepted.len() == 3
        });
        assert_eq!(
            connect(&server, &Handshake::default()).expect_err("no session"),
            Received::Closed
        );
        for session in &mut accepted {
            assert!(session.exists("/", false).is_ok());
        }
        accepted.pop().expect("three were kept").close();
        until("a connection slot is free again", || {
            connect(&server, &Handshake::default()).is_ok()
        });
    }
}

fn more_outstanding_requests_than_allowed_only_wait(driver: Driver) {
    const WRITES_PER_SESSION: i32 = 500;
    let server = start(Settings::new().line("globalOutstandingLimit", 10).driver(driver));
    let mut sessions: Vec<Session> = (0..3).map(|_| Session::open(server.address())).collect();
    sessions[0].create("/n", b"", PERSISTENT).expect("a fresh server");
    let set = record::set_data("/n", b"x", ANY_VERSION);

    for session in &mut sessions {
        for _ in 0..WRITES_PER_SESSION {
            session.send(opcode::SET_DATA, &set);
        }
    }

    for session in &mut sessions {
        for _ in 0..WRITES_PER_SESSION {
            assert_eq!(session.receive_reply().expect("a reply").err, code::OK);
        }
    }
    assert_eq!(
        sessions[0].exists("/n", false).map(|stat| stat.version),
        Ok(3 * WRITES_PER_SESSION)
    );
}

fn a_client_that_does_not_read_does_not_block_others(driver: Driver) {
    const VALUE_LEN: usize = 900_000;
    const REQUESTS: usize = 200;

    let server = start(Settings::new().driver(driver));
    let mut non_reader = Session::open(server.address());
    non_reader
        .create("/big", &vec![1; VALUE_LEN], PERSISTENT)
        .expect("a fresh server");
    let read = record::read("/big", false);
    for _ in 0..REQUESTS {
        non_reader.send(opcode::GET_DATA, &read);
    }

    let mut other = Session::open(server.address());
    for turn in 0..200 {
        assert!(other.set("/", &[turn], ANY_VERSION).is_ok());
    }

    // When the client finally reads, it gets every reply.
    let length_prefix_len = 4;
    let stat_len = 68;
    for _ in 0..REQUESTS {
        let reply = non_reader.receive_reply().expect("a reply");
        assert_eq!(reply.body.len(), length_prefix_len + VALUE_LEN + stat_len);
    }
}

fn enforced_authentication_closes_unauthenticated_connections(driver: Driver) {
    const SESSION_CLOSED_REQUIRE_AUTH: i32 = -124;
    let settings = Settings::new()
        .property("zookeeper.enforce.auth.enabled", true)
        .property("zookeeper.enforce.auth.schemes", "digest");
    let server = start(settings.driver(driver));
    let mut session = Session::open(server.address());
    let reply = session
        .try_call(opcode::EXISTS, &record::read("/", false))
        .expect("a header");
    assert_eq!(reply.zxid, 0);
    assert_eq!(reply.err, SESSION_CLOSED_REQUIRE_AUTH);
    assert!(session.connection().closes());

    let mut session = session.reattach(server.address()).expect("the session lives on");
    let auth = auth_record("digest", Some(b"bob:pw"));
    assert!(session.call(opcode::AUTH, &auth).is_ok());
    assert!(session.exists("/", false).is_ok());
}

fn the_super_user_passes_every_acl(driver: Driver) {
    let settings = Settings::new().property("zookeeper.DigestAuthenticationProvider.superDigest", pool::SUPER);
    let server = start(settings.driver(driver));
    let mut session = Session::open(server.address());
    let acl_entries = 1;
    let no_permissions = 0;
    let create = Writer::new().string("/locked").buffer(Some(b"x")).int(acl_entries);
    let create = create.int(no_permissions).string("world").string("anyone");
    assert!(session.call(opcode::CREATE, &create.int(PERSISTENT).done()).is_ok());
    assert_eq!(session.get("/locked", false).map(|_| ()), Err(code::NO_AUTH));

    let auth = auth_record("digest", Some(b"super:duper"));
    assert!(session.call(opcode::AUTH, &auth).is_ok());
    assert!(session.get("/locked", false).is_ok());

    let reply = session.call(opcode::WHO_AM_I, &[]).expect("always possible");
    let identity = |reader: &mut Reader<'_>| Some((reader.string()?, reader.string()?));
    let mut identities = Reader::new(&reply)
        .vector(identity)
        .flatten()
        .expect("a vector of pairs");
    identities.sort();
    let expected = [("digest", "super"), ("ip", "127.0.0.1"), ("super", "")];
    assert_eq!(
        identities,
        expected.map(|(scheme, id)| (scheme.to_owned(), id.to_owned()))
    );
}

fn termination_finishes_what_is_in_flight_and_loses_nothing(driver: Driver) {
    const REQUESTS: i32 = 200;
    let mut server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    session.create("/n", b"", PERSISTENT).expect("a fresh server");
    let set = record::set_data("/n", b"x", ANY_VERSION);
    for _ in 0..REQUESTS {
        session.send(opcode::SET_DATA, &set);
    }

    let status = server.terminate();
    let mut acknowledged = 0;
    while let Ok(reply) = session.receive_reply() {
        if reply.err == code::OK {
            acknowledged += 1;
        }
    }
    // ZooKeeper exits by the signal's default action or with the signal's code. Ringkeeper exits with 0.
    if *server.kind() != Kind::ZooKeeper395 {
        assert_eq!(status.code(), Some(0), "{status}");
    }

    server.restart();
    let mut session = session.reattach(server.address()).expect("the session lives on");
    let version = session.exists("/n", false).expect("it was acknowledged").version;
    assert!(
        (acknowledged..=REQUESTS).contains(&version),
        "{acknowledged} writes were acknowledged, and {version} are stored"
    );
}

fn a_watch_does_not_fire_for_another_path(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut session = Session::open(server.address());
    let mut other = Session::open(server.address());
    session.exists("/mine", true).expect_err("not there");
    other.create("/other", b"", PERSISTENT).expect("a fresh server");
    session.connection().set_limit(SILENCE);
    assert_eq!(session.connection().receive(), Received::Silent);
}
