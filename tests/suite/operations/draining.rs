//! Moving clients away from a member: `shed_connections` and `ringkeeper drain`. Rebalancing is in a submodule.

mod rebalancing;

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use proto::jute::decode;
use proto::record::ProxyHello;
use serde_json::{Value, json};
use support::client::{Connection, Handshake, Received, Session};
use support::command::Finished;
use support::ensemble::{Ensemble, Settings};
use support::http::{get_as, post};
use support::server::{self, Kind, Server, free_address};
use support::wait::until;
use support::wire::{Writer, opcode};

use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

const PING_XID: i32 = -2;

/// Starts members that know each other's client ports.
fn ensemble_of(kinds: &[Kind], settings: Settings) -> Ensemble {
    let mut ensemble = Ensemble::prepare(kinds, settings.admin_port());
    let lines: Vec<String> = (0..kinds.len()).map(|index| ensemble.line(index)).collect();
    for index in 0..kinds.len() {
        let entries = lines.iter().filter_map(|line| line.split_once('='));
        ensemble.change_settings(index, |own| entries.fold(own, |own, (key, value)| own.line(key, value)));
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    ensemble
}

fn three(settings: Settings) -> Ensemble {
    ensemble_of(&[under_test(), under_test(), under_test()], settings)
}

fn standalone_with_two_frontends() -> (Server, SocketAddr) {
    let admin = free_address();
    let cpus = tuning::Machine::read().cpus().to_vec();
    let first = cpus[0].id;
    let last = cpus[cpus.len() - 1].id;
    let layout = format!("replica+log+serve={first}/serve={last}");
    (
        start(
            server::Settings::new()
                .admin_port(admin)
                .property("ringkeeper.layout", layout),
        ),
        admin,
    )
}

/// Opens a session as `ringkeeper proxy` does.
fn proxy_connection(address: SocketAddr, is_health_check: bool) -> Connection {
    let mut connection = Connection::open(address);
    let request = Handshake::default().encode();
    connection.send_frame(&ProxyHello { is_health_check }.append_to(decode(&request).expect("it is a handshake")));
    assert!(matches!(connection.receive(), Received::Frame(_)));
    connection
}

/// Opens a session whose first request never arrives completely.
fn busy_session(address: SocketAddr) -> Session {
    let mut session = Session::open(address);
    session.connection().send(&Writer::new().int(8).int(PING_XID).done());
    session
}

fn is_open(connection: &mut Connection) -> bool {
    connection.send_frame(&Writer::new().int(PING_XID).int(opcode::PING).done());
    matches!(connection.receive(), Received::Frame(_))
}

fn count_open(sessions: &mut [Session]) -> usize {
    sessions
        .iter_mut()
        .map(|session| usize::from(is_open(session.connection())))
        .sum()
}

fn drain(admin: SocketAddr, options: &[&str]) -> Finished {
    ringkeeper(&[&["drain", &admin.to_string()], options].concat(), None)
}

#[track_caller]
fn assert_fails(finished: &Finished, reason: &str) {
    assert!(
        finished.status.code() == Some(1) && finished.stderr.contains(reason),
        "{finished:?}"
    );
}

fn gauge(address: SocketAddr, name: &str) -> u64 {
    support::four_letter::metric(address, &format!("zk_{name}")).cast_unsigned()
}

#[test]
fn shed_connections_closes_a_share_of_the_direct_connections() {
    let (server, admin) = standalone_with_two_frontends();
    let shed = |path: &str, body: &str| {
        let (status, text) = post(admin, &format!("/commands/{path}"), body.as_bytes());
        (status, serde_json::from_str::<Value>(&text).unwrap())
    };
    let mut sessions: Vec<Session> = (0..64).map(|_| Session::open(server.address())).collect();
    let mut proxied = [true, false].map(|is_health_check| proxy_connection(server.address(), is_health_check));
    for (body, error) in [
        ("", "Missing required field: percentage"),
        (r#"{"percentage": 101}"#, "Percentage must be between 0 and 100"),
        (r#"{"percentage": -1}"#, "Percentage must be between 0 and 100"),
        ("{", "Invalid JSON or failed to read request body"),
        (&" ".repeat(4097), "Invalid JSON or failed to read request body"),
    ] {
        let (status, response) = shed("shed", body);
        assert!(
            status == 400 && response["error"].as_str().unwrap().starts_with(error),
            "{response}"
        );
    }
    let none =
        json!({ "command": "shed_connections", "error": null, "connections_shed": 0, "percentage_requested": 0 });
    assert_eq!(shed("shed", r#"{"percentage": 0}"#), (200, none));

    let half = shed("shed_connections", r#"{"percentage": "50"}"#).1["connections_shed"]
        .as_u64()
        .unwrap() as usize;
    assert!(
        (1..64).contains(&half) && count_open(&mut sessions) == 64 - half,
        "{half}"
    );
    assert_eq!(
        shed("shed_connections", r#"{"percentage": 100}"#).1["connections_shed"],
        64 - half
    );
    assert_eq!(
        (count_open(&mut sessions), gauge(server.address(), "connections_shed")),
        (0, 64)
    );
    assert!(proxied.iter_mut().all(is_open));
    assert_eq!(sessions[0].reattach(server.address()).unwrap().id(), sessions[0].id());
}

#[test]
fn a_drain_closes_health_checks_first_and_proxied_connections_last() {
    let (server, admin) = standalone_with_two_frontends();
    assert_fails(&drain(admin, &[]), "standalone server");
    let _busy = busy_session(server.address());
    let mut proxied = [false; 2].map(|is_health_check| proxy_connection(server.address(), is_health_check));
    let mut direct: Vec<Session> = (0..10).map(|_| Session::open(server.address())).collect();
    let mut health = [true; 2].map(|is_health_check| proxy_connection(server.address(), is_health_check));
    let began = Instant::now();
    thread::scope(|scope| {
        let command = scope.spawn(|| drain(admin, &["--force", "--rate", "10"]));
        until("all are closed", || {
            // Each group is checked before the one that must be closed earlier, so a delay cannot fail the test.
            let proxied_closed = proxied.iter_mut().map(is_open).filter(|is_open| !is_open).count();
            let direct_closed = 10 - count_open(&mut direct);
            let is_any_health_open = health.iter_mut().any(is_open);
            let elapsed = began.elapsed();
            assert!(
                proxied_closed == 0 || direct_closed == 10 && elapsed >= Duration::from_secs(4),
                "{elapsed:?}"
            );
            let earliest = Duration::from_millis(1000 + 100 * direct_closed as u64);
            assert!(
                direct_closed == 0 || !is_any_health_open && elapsed >= earliest,
                "{direct_closed}, {elapsed:?}"
            );
            proxied_closed == 2
        });
        command.join().unwrap().expect_success("drain");
    });
}

#[test]
fn a_drained_leader_follows_and_refuses_clients_until_the_drain_is_undone() {
    let mut ensemble = three(Settings::new());
    let leader = ensemble.wait_for_agreement();
    let address = ensemble.address(leader);
    let admin = ensemble.admin_address(leader);
    let other = (leader + 1) % 3;
    let mut own = ensemble.session(leader);
    let mut bystander = ensemble.session(other);
    own.create("/ephemeral", b"", 1).unwrap();

    assert!(
        drain(admin, &[])
            .expect_success("drain")
            .stdout
            .ends_with("is drained\n")
    );
    assert_ne!(ensemble.wait_for_agreement(), leader);
    assert!(own.connection().closes());
    assert!(matches!(own.reattach(address), Err(Received::Closed)));
    assert!(matches!(
        Session::handshake(address, &Handshake::default()),
        Err(Received::Closed)
    ));
    ensemble.moved(&own, other).exists("/ephemeral", false).unwrap();
    bystander
        .create("/after", b"", 0)
        .expect("the clients of other members stay connected");

    assert_eq!(
        (get_as(admin, "/ready", None).0, get_as(admin, "/live", None).0),
        (503, 200)
    );
    assert_eq!(gauge(address, "draining"), 1);
    assert!(
        String::from_utf8(get_as(admin, "/metrics", None).2)
            .unwrap()
            .contains("\ndraining 1")
    );
    let status = ringkeeper(&["status", "--server", &address.to_string()], None);
    assert!(
        status.stdout.contains("follower (draining)") && !status.status.success(),
        "{status:?}"
    );

    drain(admin, &["--undo"]).expect_success("undo");
    assert_eq!((get_as(admin, "/ready", None).0, gauge(address, "draining")), (200, 0));
    ensemble.moved(&own, leader).exists("/after", false).unwrap();

    drain(admin, &[]).expect_success("drain");
    ensemble.terminate(leader);
    ensemble.restart(leader);
    assert_eq!(gauge(address, "draining"), 0);
}

/// Regression: the destination was checked only at the start, so all sessions expired once it failed.
#[test]
fn a_drain_ends_when_the_last_member_that_accepts_clients_fails() {
    let mut ensemble = three(Settings::new());
    for index in [0, 1] {
        drain(ensemble.admin_address(index), &[]).expect_success("drain");
    }
    ensemble.kill(2);
    until("a drained member accepts clients", || {
        [0, 1]
            .iter()
            .any(|index| Session::handshake(ensemble.address(*index), &Handshake::default()).is_ok())
    });
}

#[test]
fn a_server_without_snapshot_and_restore_routes_cannot_be_drained_unless_that_is_enabled() {
    let admin = free_address();
    let closed = || {
        let settings = server::Settings::new().admin_port(admin);
        settings
            .line("admin.snapshot.enabled", false)
            .line("admin.restore.enabled", false)
    };
    let server = start(closed());
    assert_fails(&drain(admin, &["--force"]), "ringkeeper.admin.balance.enabled");
    drop(server);
    let _server = start(closed().line("ringkeeper.admin.balance.enabled", true));
    drain(admin, &["--force"]).expect_success("drain");
}

#[test]
fn leadership_ends_at_the_only_member_that_is_not_draining() {
    let ensemble = three(Settings::new());
    let first = ensemble.wait_for_agreement();
    // Without a preference, the leader would hand over to the higher of the two others.
    let others: Vec<usize> = (0..3).filter(|index| *index != first).collect();
    let lower = others[0];
    let higher = others[1];
    drain(ensemble.admin_address(higher), &["--force"]).expect_success("drain of a follower");
    drain(ensemble.admin_address(first), &["--force"]).expect_success("drain of the leader");
    ensemble.wait_for("handover", |ensemble| {
        ensemble.leader().filter(|leader| *leader == lower)
    });

    let last = ensemble.admin_address(lower);
    assert_fails(&drain(last, &[]), "no other member is known to accept clients");
    assert_eq!(get_as(last, "/ready", None).0, 200);
    assert_fails(
        &drain(last, &["--force", "--timeout", "2"]),
        "leadership not handed over",
    );

    // The member is still draining, and hands over as soon as another can lead.
    drain(ensemble.admin_address(first), &["--undo"]).expect_success("undo");
    ensemble.wait_for("handover", |ensemble| {
        ensemble.leader().filter(|leader| *leader == first)
    });
}
