//! Handshakes, and how sessions move, expire and end.

use std::time::{Duration, Instant};

use support::client::{ConnectResponse, Connection, Handshake, Received, Session, TIMEOUT_MS};
use support::driver::Driver;
use support::on_each_driver;
use support::server::Settings;
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, EPHEMERAL_SEQUENTIAL};
use support::wire::{self, ANY_VERSION, NODE_DELETED, PASSWORD_LEN, code, frame, opcode, record};

use super::connect;
use crate::start;

/// The type of the watch notification for changed children.
const CHILDREN_CHANGED: i32 = 4;
/// The timeout of sessions whose expiry a test waits for.
const SHORT_TIMEOUT_MS: i32 = 4000;

on_each_driver!(
    the_answer_to_a_handshake_depends_on_the_read_only_byte,
    session_ids_count_up,
    timeouts_are_clamped_on_every_attach,
    a_client_that_has_seen_a_later_zxid_is_refused,
    unknown_sessions_and_wrong_passwords_are_refused,
    attaching_again_closes_the_older_connection,
    close_session_is_answered_before_the_connection_closes,
    sessions_expire_after_silence_and_not_before,
    sessions_and_their_ephemerals_outlive_a_crash_and_expire_after_it,
    connections_without_a_handshake_are_closed,
);

fn the_answer_to_a_handshake_depends_on_the_read_only_byte(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let response = connect(&server, &Handshake::default()).expect("a session").granted;
    assert_eq!(response.protocol_version, 0);
    assert_eq!(response.timeout_ms, TIMEOUT_MS);
    assert_eq!(response.read_only, Some(0));

    let without_read_only_byte = Handshake {
        read_only: None,
        protocol_version: 7,
        ..Handshake::default()
    };
    assert_eq!(
        connect(&server, &without_read_only_byte)
            .expect("a session")
            .granted
            .read_only,
        None
    );

    let read_only_with_null_password = Handshake {
        password: None,
        read_only: Some(true),
        ..Handshake::default()
    };
    assert_eq!(
        connect(&server, &read_only_with_null_password)
            .expect("a session")
            .granted
            .read_only,
        Some(0)
    );
}

fn session_ids_count_up(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let first = Session::open(server.address());
    let second = Session::open(server.address());
    assert_eq!(second.id(), first.id() + 1);
    // The highest byte of a session id is the id of the server that created it.
    let server_id = first.id() >> 56;
    assert_eq!(server_id, 1, "a standalone server uses 1 for its id: {:#x}", first.id());
}

fn timeouts_are_clamped_on_every_attach(driver: Driver) {
    let settings = Settings::new()
        .line("minSessionTimeout", -1)
        .line("maxSessionTimeout", -1)
        .line("tickTime", 2000);
    let server = start(settings.driver(driver));
    // The default bounds are 2 and 20 ticks.
    for (requested, granted) in [
        (0, 4000),
        (-9, 4000),
        (i32::MIN, 4000),
        (5555, 5555),
        (i32::MAX, 40_000),
    ] {
        let handshake = Handshake {
            timeout_ms: requested,
            ..Handshake::default()
        };
        let session = connect(&server, &handshake).expect("a session");
        assert_eq!(session.granted.timeout_ms, granted, "asked for {requested}");

        let resume = Handshake {
            session_id: session.id(),
            password: Some(session.granted.password.clone()),
            timeout_ms: 7777,
            ..Handshake::default()
        };
        let resumed = connect(&server, &resume).expect("the same session");
        assert_eq!(resumed.granted.timeout_ms, 7777);
    }
}

fn a_client_that_has_seen_a_later_zxid_is_refused(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let ahead_of_server = Handshake {
        last_zxid_seen: 0x1_0000,
        ..Handshake::default()
    };
    assert_eq!(
        connect(&server, &ahead_of_server).expect_err("no session"),
        Received::Closed
    );

    let session = Session::open(server.address());
    let ahead_of_server = Handshake {
        session_id: session.id(),
        password: Some(session.granted.password.clone()),
        last_zxid_seen: i64::MAX,
        ..Handshake::default()
    };
    assert_eq!(
        connect(&server, &ahead_of_server).expect_err("no answer"),
        Received::Closed
    );

    let mut session = session.reattach(server.address()).expect("the session lives on");
    assert!(session.exists("/", false).is_ok());
}

fn unknown_sessions_and_wrong_passwords_are_refused(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let session = Session::open(server.address());
    let id = session.id();
    let password = session.granted.password.clone();
    let wrong_password: Vec<u8> = password.iter().map(|byte| byte ^ 0x80).collect();
    let unknown_id = id + 1_000_000;
    let unknown_password = wire::session_password(unknown_id).to_vec();

    for (session_id, password) in [
        (unknown_id, unknown_password),
        (id, wrong_password),
        (id, wire::session_password(id).to_vec()),
        (id, vec![0; PASSWORD_LEN]),
        (id, vec![]),
        (-1, password),
    ] {
        let thief = Handshake {
            session_id,
            password: Some(password),
            ..Handshake::default()
        };
        let mut refused = connect(&server, &thief).expect("a refusal is an answer");
        let expected = ConnectResponse {
            protocol_version: 0,
            timeout_ms: 0,
            session_id: 0,
            password: vec![0; PASSWORD_LEN],
            read_only: Some(0),
        };
        assert_eq!(refused.granted, expected);
        assert!(refused.connection().closes());
    }
    assert_eq!(session.reattach(server.address()).expect("an answer").id(), id);
}

fn attaching_again_closes_the_older_connection(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut first = Session::open(server.address());
    first.create("/e", b"", EPHEMERAL).expect("a fresh server");
    first.exists("/e", true).expect("just created");

    let mut second = first.reattach(server.address()).expect("the session lives on");
    assert_eq!(second.id(), first.id());
    assert!(first.connection().closes());
    assert_eq!(
        second.exists("/e", false).map(|stat| stat.ephemeral_owner),
        Ok(first.id())
    );

    second.set("/e", b"1", ANY_VERSION).expect("it is there");
    assert!(
        second.events.is_empty(),
        "watches belong to the connection that set them"
    );
}

fn close_session_is_answered_before_the_connection_closes(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let mut watcher = Session::open(server.address());
    let mut session = Session::open(server.address());
    session.create("/e1", b"", EPHEMERAL).expect("a fresh server");
    session
        .create("/e2", b"", EPHEMERAL_SEQUENTIAL)
        .expect("a fresh server");
    watcher.exists("/e1", true).expect("just created");
    watcher.children("/", true).expect("always there");

    let close_xid = 1;
    let read_xid = 2;
    let close = frame(&wire::request(close_xid, opcode::CLOSE_SESSION, &[]));
    let read = frame(&wire::request(read_xid, opcode::EXISTS, &record::read("/", false)));
    session.connection().send(&[close, read].concat());
    let reply = session.receive_reply().expect("closing is answered");
    assert_eq!(reply.xid, close_xid);
    assert_eq!(reply.err, code::OK);
    assert_eq!(reply.body.len(), 0);
    // ZooKeeper may either answer or drop a read that arrived in the same packet.
    while let Ok(later) = session.receive_reply() {
        assert_eq!(later.xid, read_xid);
    }

    watcher.sync();
    assert_eq!(watcher.exists("/e1", false), Err(code::NO_NODE));
    let mut events: Vec<_> = watcher
        .events
        .iter()
        .map(|event| (event.kind, event.path.as_str(), event.zxid))
        .collect();
    events.sort_unstable();
    assert_eq!(
        events,
        [(NODE_DELETED, "/e1", reply.zxid), (CHILDREN_CHANGED, "/", reply.zxid)],
        "both events must come from one transaction, in any order"
    );
    let refused = session.reattach(server.address()).expect("a refusal is an answer");
    assert_eq!(refused.granted.timeout_ms, 0);
}

fn sessions_expire_after_silence_and_not_before(driver: Driver) {
    let server = start(Settings::new().driver(driver));
    let handshake = Handshake {
        timeout_ms: SHORT_TIMEOUT_MS,
        ..Handshake::default()
    };
    let mut silent = connect(&server, &handshake).expect("a session");
    let mut pinging = connect(&server, &handshake).expect("a session");
    let mut watcher = Session::open(server.address());
    pinging.create("/pinging", b"", EPHEMERAL).expect("a fresh server");
    let touched = Instant::now();
    silent.create("/silent", b"", EPHEMERAL).expect("a fresh server");

    until("the silent session expires", || {
        pinging.call(opcode::PING, &[]).expect("a living session");
        watcher.exists("/silent", false) == Err(code::NO_NODE)
    });
    assert!(
        touched.elapsed() >= Duration::from_millis(SHORT_TIMEOUT_MS as u64),
        "it expired after {:?}",
        touched.elapsed()
    );
    assert!(watcher.exists("/pinging", false).is_ok(), "pings keep a session alive");
    assert!(
        silent.connection().closes(),
        "the connection of an expired session must be closed without a message"
    );
    let refused = silent.reattach(server.address()).expect("an answer");
    assert_eq!(refused.granted.timeout_ms, 0);
}

fn sessions_and_their_ephemerals_outlive_a_crash_and_expire_after_it(driver: Driver) {
    let mut server = start(Settings::new().driver(driver));
    let handshake = Handshake {
        timeout_ms: SHORT_TIMEOUT_MS,
        ..Handshake::default()
    };
    let mut lost = connect(&server, &handshake).expect("a session");
    let mut kept = connect(&server, &handshake).expect("a session");
    lost.create("/lost", b"", EPHEMERAL).expect("a fresh server");
    kept.create("/kept", b"", EPHEMERAL).expect("a fresh server");

    server.kill();
    server.restart();
    let mut kept = kept.reattach(server.address()).expect("an answer");
    assert_eq!(
        kept.granted.timeout_ms, SHORT_TIMEOUT_MS,
        "the session must survive the crash"
    );

    until("the abandoned session expires", || {
        kept.exists("/lost", false) == Err(code::NO_NODE)
    });
    assert_eq!(
        kept.exists("/kept", false).map(|stat| stat.ephemeral_owner),
        Ok(kept.id())
    );
}

fn connections_without_a_handshake_are_closed(driver: Driver) {
    let server = start(Settings::new().line("nio.sessionlessCnxnTimeout", 3000).driver(driver));
    let mut session = Session::open(server.address());
    let opened = Instant::now();
    let mut connection = Connection::open(server.address());
    assert!(connection.closes());
    // The connection must last for the timeout of 3 s, less a margin of 100 ms.
    assert!(
        opened.elapsed() >= Duration::from_millis(2900),
        "after {:?}",
        opened.elapsed()
    );

    // This timeout does not apply to the older connection, which has a session.
    session.connection().set_limit(Duration::from_millis(700));
    assert_eq!(session.connection().receive(), Received::Silent);
}
