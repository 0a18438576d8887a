//! `ringkeeper proxy`: forwarding, threads, signals and the metrics port. The submodules cover its limits, member list,
//! settings and TLS. `kept_clients` covers failures of members under real clients.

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
use support::wire::{Writer, code, frame, opcode};
use support::{four_letter, on_each_driver};
use tempfile::TempDir;

use crate::{start, under_test};

const BINARY: &str = env!("CARGO_BIN_EXE_ringkeeper");

/// Starts a standalone server, and a proxy in front of it.
fn behind_proxy(arguments: &[&str]) -> (Server, Proxy) {
    let server = start(Settings::new());
    let proxy = Proxy::start(BINARY, &[server.address()], arguments);
    (server, proxy)
}

/// Starts three members, and a proxy in front of the first follower and the leader. The follower has the sessions, because
/// its weight is far higher. Returns its index too.
fn on_a_follower(settings: ensemble::Settings, arguments: &[&str]) -> (Ensemble, Proxy, usize) {
    let ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let leader = ensemble.wait_for_leader();
    let follower = (leader + 1) % 3;
    let servers = format!(
        "--server={}=1000,{}",
        ensemble.address(follower),
        ensemble.address(leader)
    );
    let fixed = [
        servers.as_str(),
        "--policy=round-robin",
        "--moves-per-second=0",
        "--threads=1",
        "--check-timeout-ms=60000",
    ];
    let proxy = Proxy::spawn(Command::new(BINARY), &[&fixed[..], arguments].concat());
    proxy.wait_for("both members", |proxy| proxy.sum("member_status", "in_step") == 2);
    (ensemble, proxy, follower)
}

fn get_request(path: &str) -> Vec<u8> {
    Writer::new().string(path).byte(0).done()
}

on_each_driver!(pipelined_requests_of_any_size_are_answered_in_order);

fn pipelined_requests_of_any_size_are_answered_in_order(driver: Driver) {
    let (_server, proxy) = behind_proxy(&["--runtime", &driver.to_string(), "--threads=2"]);
    proxy.wait_for("the drivers", |proxy| Driver::logged(&proxy.log()) == [driver; 2]);
    let mut writer = Session::open(proxy.address());
    let mut watcher = Session::open(proxy.address());
    writer.create("/a", b"", 0).expect("a new znode");
    watcher.get("/a", true).expect("it exists");
    let values: Vec<Vec<u8>> = (0..40_u8)
        .map(|round| vec![round; [3, 70_000, 0, 1_000_000][usize::from(round % 4)]])
        .collect();
    for values in values.chunks(4) {
        let mut xids = Vec::new();
        for value in values {
            xids.push(writer.send(
                opcode::SET_DATA,
                &Writer::new().string("/a").buffer(Some(value)).int(-1).done(),
            ));
            xids.push(writer.send(opcode::GET_DATA, &get_request("/a")));
        }
        for (value, xids) in values.iter().zip(xids.chunks(2)) {
            let set = writer.receive_reply().expect("a reply");
            let get = writer.receive_reply().expect("a reply");
            assert_eq!(([set.xid, get.xid], set.err), ([xids[0], xids[1]], code::OK));
            assert!(get.body.starts_with(&Writer::new().buffer(Some(value)).done()));
        }
    }
    watcher.sync();
    assert_eq!(watcher.events.len(), 1);
    assert_eq!(four_letter::ask(proxy.address(), "ruok").expect("an answer"), "imok");
    drop((writer, watcher));
    proxy.wait_for("the end of all connections", |proxy| {
        ["connections", "member_sessions", "buffer_bytes"]
            .iter()
            .all(|name| proxy.metric(name) == 0)
    });
}

#[test]
fn connections_go_to_the_thread_with_the_fewest() {
    let (_server, proxy) = behind_proxy(&["--threads=3"]);
    let counts = |proxy: &Proxy| {
        proxy
            .samples("connections")
            .into_iter()
            .map(|(_, count)| count)
            .collect::<Vec<_>>()
    };
    let mut sessions: Vec<_> = (0..6).map(|_| Some(Session::open(proxy.address()))).collect();
    assert_eq!(counts(&proxy), [2, 2, 2]);
    sessions[1] = None;
    sessions[4] = None;
    proxy.wait_for("two closed connections", |proxy| counts(proxy) == [2, 0, 2]);
    sessions.extend((0..2).map(|_| Some(Session::open(proxy.address()))));
    assert_eq!((counts(&proxy), proxy.metric("member_sessions")), (vec![2, 2, 2], 6));
}

/// The write and the close are held back until the read is answered, and by then the client has gone.
#[test]
fn requests_that_precede_a_close_are_forwarded() {
    let (server, proxy) = behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    let mut observer = Session::open(server.address());
    session.create("/ephemeral", b"", 1).expect("a new znode");
    proxy.send_signal("STOP");
    session.send(opcode::GET_DATA, &get_request("/"));
    session.send(
        opcode::CREATE,
        &Writer::new().string("/last").buffer(None).open_acl().int(0).done(),
    );
    session.send(opcode::CLOSE_SESSION, &[]);
    drop(session);
    proxy.send_signal("CONT");
    until("the write is applied", || observer.exists("/last", false).is_ok());
    until("the session is closed", || {
        observer.exists("/ephemeral", false) == Err(code::NO_NODE)
    });
}

/// The close is behind more requests than the proxy reads ahead. A move would take the session from its new connection.
#[test]
fn the_session_of_a_client_that_has_left_is_not_moved() {
    let (mut ensemble, proxy, follower) = on_a_follower(ensemble::Settings::new(), &[]);
    let mut session = Session::open(proxy.address());
    assert_eq!(proxy.sum("member_sessions", ensemble.address(follower)), 1);
    proxy.send_signal("STOP");
    ensemble.kill(follower);
    let mut resumed = ensemble.moved(&session, (follower + 1) % 3);
    session
        .connection()
        .send(&frame(&Writer::new().int(1).int(opcode::PING).done()).repeat(3_000));
    drop(session);
    proxy.send_signal("CONT");
    proxy.wait_for("the end of the connection", |proxy| proxy.metric("connections") == 0);
    assert_eq!(proxy.metric("moves_total"), 0);
    resumed
        .create("/still-mine", b"", 1)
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
    let (mut ensemble, proxy, follower) = on_a_follower(settings, &["--log-level=trace"]);
    let mut pinned = Session::open(proxy.address());
    let mut movable = Session::open(proxy.address());
    let challenge = pinned
        .call(opcode::SASL, &Writer::new().buffer(Some(b"")).done())
        .expect("a challenge");
    assert!(String::from_utf8_lossy(&challenge).contains("nonce="));
    movable
        .call(
            opcode::AUTH,
            &Writer::new().int(0).string("digest").string("eve:evesecret").done(),
        )
        .expect("valid");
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
    let (mut server, proxy) = behind_proxy(&[]);
    assert_eq!(
        [proxy.get("/live").0, proxy.get("/ready").0, proxy.get("/commands").0],
        [200, 200, 404]
    );
    server.kill();
    proxy.wait_for("a failing probe", |proxy| proxy.get("/ready").0 == 503);
    assert_eq!((proxy.get("/live").0, proxy.sum("member_status", "refusing")), (200, 1));
    assert_eq!(
        Session::handshake(proxy.address(), &Handshake::default()).err(),
        Some(Received::Closed)
    );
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
        let mut proxy = Proxy::spawn(
            command,
            &[
                "--server",
                &server.connect_string(),
                &format!("--stop-delay-ms={delay_ms}"),
            ],
        );
        assert_eq!(manager.recv(&mut [0; 64]).expect("a notification"), b"READY=1".len());
        let mut session = Session::open(proxy.address());
        proxy.send_signal(signal);
        if delay_ms > 0 {
            proxy.wait_for("a failing probe", |proxy| proxy.get("/ready").1.contains("stopping"));
            session.sync();
            proxy.send_signal(signal);
        }
        assert_eq!(proxy.wait_for_exit().code(), Some(0));
        assert!(session.connection().closes());
        assert_eq!(
            session.reattach(server.address()).expect("an answer").id(),
            session.id()
        );
    }
}

#[test]
fn every_metric_is_documented() {
    let (_server, proxy) = behind_proxy(&[]);
    let page = include_str!("../../../docs/reference/proxy.md");
    for line in proxy.get("/metrics").1.lines() {
        let name = line
            .strip_prefix("# TYPE ringkeeper_proxy_")
            .and_then(|rest| rest.split(' ').next());
        let label = line
            .split('"')
            .nth_back(1)
            .filter(|_| !line.contains("sessions{") && !line.contains("{thread"));
        for word in name.or(label) {
            assert!(page.contains(&format!("`{word}`")), "{word}");
        }
    }
}
