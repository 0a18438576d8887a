//! `ringkeeper proxy`: forwarding, threads, signals and the metrics port. The submodules cover its limits, member list,
//! settings and TLS. `proxy_failover` covers failures of members under real clients.

mod http_ports;
mod identities;
mod limits;
mod members;
mod settings;
mod warnings;

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use support::client::{FRAME_LIMIT, Handshake, Received, Session};
use support::driver::Driver;
use support::ensemble::{self, Ensemble};
use support::proxy::Proxy;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{self, ANY_VERSION, Writer, code, frame, opcode, record};
use support::{four_letter, on_each_driver};
use tempfile::TempDir;

use crate::{start, under_test};

const BINARY: &str = env!("CARGO_BIN_EXE_ringkeeper");

/// Starts a standalone server, and a proxy in front of it.
fn start_behind_proxy(arguments: &[&str]) -> (Server, Proxy) {
    let server = start(Settings::new());
    let proxy = Proxy::start(BINARY, &[server.address()], arguments);
    (server, proxy)
}

/// Starts three members, and a proxy in front of a follower and the leader. Returns the ensemble, the proxy and the
/// follower's index.
///
/// The follower gets all sessions, because its weight is far higher than the leader's.
fn start_on_follower(settings: ensemble::Settings, arguments: &[&str]) -> (Ensemble, Proxy, usize) {
    let ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let leader = ensemble.wait_for_leader();
    let follower = (leader + 1) % 3;
    let follower_address = ensemble.address(follower);
    let leader_address = ensemble.address(leader);
    let servers = format!("--server={follower_address}=1000,{leader_address}");
    let base_arguments = [
        servers.as_str(),
        "--policy=round-robin",
        "--moves-per-second=0",
        "--threads=1",
        "--check-timeout-ms=60000",
    ];
    let proxy = Proxy::spawn(Command::new(BINARY), &[&base_arguments[..], arguments].concat());
    proxy.wait_for("both members", |proxy| proxy.sum("member_status", "in_step") == 2);
    (ensemble, proxy, follower)
}

fn get_request(path: &str) -> Vec<u8> {
    record::read(path, false)
}

on_each_driver!(pipelined_requests_of_any_size_are_answered_in_order);

fn pipelined_requests_of_any_size_are_answered_in_order(driver: Driver) {
    let (_server, proxy) = start_behind_proxy(&["--runtime", &driver.to_string(), "--threads=2"]);
    proxy.wait_for("the drivers", |proxy| Driver::logged(&proxy.log()) == [driver; 2]);
    let mut writer = Session::open(proxy.address());
    let mut watcher = Session::open(proxy.address());
    writer.create("/a", b"", PERSISTENT).expect("a new znode");
    watcher.get("/a", true).expect("it exists");

    // Each round writes and reads back a value of each length, without waiting in between.
    const VALUE_LENS: [usize; 4] = [3, 70_000, 0, 1_000_000];
    for round in 0..10 {
        let mut pending = Vec::new();
        for (index, len) in VALUE_LENS.into_iter().enumerate() {
            let fill = round * VALUE_LENS.len() + index;
            let value = vec![fill as u8; len];
            let set_xid = writer.send(opcode::SET_DATA, &record::set_data("/a", &value, ANY_VERSION));
            let get_xid = writer.send(opcode::GET_DATA, &get_request("/a"));
            pending.push((set_xid, get_xid, value));
        }
        for (set_xid, get_xid, value) in pending {
            let set = writer.receive_reply().expect("a reply");
            let get = writer.receive_reply().expect("a reply");
            assert_eq!(set.xid, set_xid);
            assert_eq!(get.xid, get_xid);
            assert_eq!(set.err, code::OK);
            assert!(get.body.starts_with(&Writer::new().buffer(Some(&value)).done()));
        }
    }

    watcher.sync();
    assert_eq!(watcher.events.len(), 1);
    assert_eq!(four_letter::ask(proxy.address(), "ruok").expect("an answer"), "imok");

    drop(writer);
    drop(watcher);
    proxy.wait_for("the end of all connections", |proxy| {
        ["connections", "member_sessions", "buffer_bytes"]
            .iter()
            .all(|name| proxy.metric(name) == 0)
    });
}

#[test]
fn connections_go_to_the_thread_with_the_fewest() {
    let (_server, proxy) = start_behind_proxy(&["--threads=3"]);
    let counts = |proxy: &Proxy| -> Vec<u64> {
        let per_thread = proxy.samples("connections");
        per_thread.into_iter().map(|(_, count)| count).collect()
    };
    let mut sessions: Vec<_> = (0..6).map(|_| Session::open(proxy.address())).collect();
    assert_eq!(counts(&proxy), [2, 2, 2]);

    // The second and the fifth session are on the second thread. After the first removal, the fifth has index 3.
    drop(sessions.remove(1));
    drop(sessions.remove(3));
    proxy.wait_for("two closed connections", |proxy| counts(proxy) == [2, 0, 2]);

    for _ in 0..2 {
        sessions.push(Session::open(proxy.address()));
    }
    assert_eq!(counts(&proxy), vec![2, 2, 2]);
    assert_eq!(proxy.metric("member_sessions"), 6);
}

/// The client sends a read, a write and a close while the proxy is suspended, and disconnects. The proxy holds back the
/// write and the close until the read is answered. It must still forward them, although the client has gone.
#[test]
fn requests_that_precede_a_close_are_forwarded() {
    let (server, proxy) = start_behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    let mut observer = Session::open(server.address());
    session.create("/ephemeral", b"", EPHEMERAL).expect("a new znode");

    proxy.send_signal("STOP");
    session.send(opcode::GET_DATA, &get_request("/"));
    let create = Writer::new().string("/last").buffer(None).open_acl().int(PERSISTENT);
    session.send(opcode::CREATE, &create.done());
    session.send(opcode::CLOSE_SESSION, &[]);
    drop(session);
    proxy.send_signal("CONT");

    until("the write is applied", || observer.exists("/last", false).is_ok());
    until("the session is closed", || {
        observer.exists("/ephemeral", false) == Err(code::NO_NODE)
    });
}

/// The client sends more requests than the proxy reads ahead, and then disconnects. If the proxy missed that and moved
/// the session, it would take the session away from the client's new connection.
#[test]
fn the_session_of_a_client_that_has_left_is_not_moved() {
    let (mut ensemble, proxy, follower) = start_on_follower(ensemble::Settings::new(), &[]);
    let mut session = Session::open(proxy.address());
    assert_eq!(proxy.sum("member_sessions", ensemble.address(follower)), 1);

    proxy.send_signal("STOP");
    ensemble.kill(follower);
    let mut resumed = ensemble.moved(&session, (follower + 1) % 3);
    let ping = frame(&wire::request(1, opcode::PING, &[]));
    session.connection().send(&ping.repeat(3_000));
    drop(session);
    proxy.send_signal("CONT");

    proxy.wait_for("the end of the connection", |proxy| proxy.metric("connections") == 0);
    assert_eq!(proxy.metric("moves_total"), 0);
    resumed
        .create("/still-mine", b"", EPHEMERAL)
        .expect("the session belongs to this connection");
}

#[test]
fn a_sasl_session_is_passed_through_and_closed_when_its_member_dies() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let users = folder.path().join("users.conf");
    let text = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"bobsecret\"; };";
    fs::write(&users, text).expect("the directory is writable");
    let settings = ensemble::Settings::new()
        .line(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .property("java.security.auth.login.config", users.display());
    let (mut ensemble, proxy, follower) = start_on_follower(settings, &["--log-level=trace"]);

    let mut pinned = Session::open(proxy.address());
    let mut movable = Session::open(proxy.address());
    let challenge = pinned
        .call(opcode::SASL, &Writer::new().buffer(Some(b"")).done())
        .expect("a challenge");
    assert!(String::from_utf8_lossy(&challenge).contains("nonce="));
    let auth_type = 0;
    let auth = Writer::new().int(auth_type).string("digest").string("eve:evesecret");
    movable.call(opcode::AUTH, &auth.done()).expect("valid");
    assert_eq!(proxy.sum("member_sessions", ensemble.address(follower)), 2);

    ensemble.kill(follower);
    assert!(pinned.connection().closes());
    let identities = movable.call(opcode::WHO_AM_I, &[]).expect("the session has moved");
    assert!(String::from_utf8_lossy(&identities).contains("eve"));
    proxy.wait_for_log("moved a session");
    assert!(!proxy.log().contains("evesecret"));
}

#[test]
fn readiness_follows_the_members() {
    let (mut server, proxy) = start_behind_proxy(&[]);
    assert_eq!(proxy.get("/live").0, 200);
    assert_eq!(proxy.get("/ready").0, 200);
    assert_eq!(proxy.get("/commands").0, 404);

    server.kill();
    proxy.wait_for("a failing probe", |proxy| proxy.get("/ready").0 == 503);
    assert_eq!(proxy.get("/live").0, 200);
    assert_eq!(proxy.sum("member_status", "refusing"), 1);
    let refused = Session::handshake(proxy.address(), &Handshake::default());
    assert_eq!(refused.err(), Some(Received::Closed));
    assert_eq!(proxy.sum("closes_total", "no_member"), 1);

    server.restart();
    proxy.wait_until_ready();
    Session::open(proxy.address()).sync();
}

#[test]
fn the_proxy_notifies_systemd_and_stops_on_a_signal() {
    let server = start(Settings::new());
    for (signal, delay_ms) in [("TERM", 0), ("INT", 0), ("TERM", 600_000)] {
        let path = server.directory().join(format!("notify-{signal}-{delay_ms}"));
        let manager = UnixDatagram::bind(&path).expect("the directory is writable");
        manager
            .set_read_timeout(Some(FRAME_LIMIT))
            .expect("the timeout is not zero");
        let mut command = Command::new(BINARY);
        command.env("NOTIFY_SOCKET", path);
        let delay = format!("--stop-delay-ms={delay_ms}");
        let mut proxy = Proxy::spawn(command, &["--server", &server.connect_string(), &delay]);
        assert_eq!(manager.recv(&mut [0; 64]).expect("a notification"), b"READY=1".len());

        let mut session = Session::open(proxy.address());
        proxy.send_signal(signal);
        // During the delay the proxy still serves. A second signal ends the delay.
        if delay_ms > 0 {
            proxy.wait_for("a failing probe", |proxy| proxy.get("/ready").1.contains("stopping"));
            session.sync();
            proxy.send_signal(signal);
        }

        assert_eq!(proxy.wait_for_exit().code(), Some(0));
        assert!(session.connection().closes());
        let resumed = session.reattach(server.address()).expect("an answer");
        assert_eq!(resumed.id(), session.id());
    }
}

/// Returns the word in a line of `/metrics` that the reference must mention: a metric's name, or a label's value.
fn documented_word(line: &str) -> Option<&str> {
    if let Some(declaration) = line.strip_prefix("# TYPE ringkeeper_proxy_") {
        return declaration.split(' ').next();
    }
    // The values of these labels are addresses and numbers.
    if line.contains("sessions{") || line.contains("{thread") {
        return None;
    }
    // The value of the last label is between the last two quotes.
    line.split('"').nth_back(1)
}

#[test]
fn every_metric_is_documented() {
    let (_server, proxy) = start_behind_proxy(&[]);
    let page = include_str!("../../../docs/reference/proxy.md");
    let (_, metrics) = proxy.get("/metrics");
    for word in metrics.lines().filter_map(documented_word) {
        assert!(page.contains(&format!("`{word}`")), "{word}");
    }
}
