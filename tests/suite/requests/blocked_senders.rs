//! Clients that read nothing while they send, as kazoo does.
//!
//! Regression: the server and the proxy stopped receiving once replies were waiting. The client was then blocked in its
//! send, and each side waited for the other until the connection timed out.

use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

use support::client::Session;
use support::driver::Driver;
use support::four_letter::metric;
use support::proxy::Proxy;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, Reader, code, frame, opcode, record};
use support::{command, on_each_driver, peers};

use crate::command_line::commands::binary;
use crate::requests::socket_memory::open;
use crate::start;

const PATH: &str = "/value";
const VALUE_LEN: usize = 100_000;
/// The requests and the replies of this many pairs each exceed what the sockets can hold.
const PAIRS: usize = 100;
/// The limit in the tests with floods. The twelfth that one flood leaves has room for a client's pairs.
const LIMIT_MIB: usize = 256;

on_each_driver!(a_client_may_send_all_requests_before_it_reads);

fn start_with_value(settings: Settings) -> Server {
    let server = start(settings);
    let mut session = Session::open(server.address());
    let created = session.create(PATH, &vec![0; VALUE_LEN], PERSISTENT);
    created.expect("a fresh server");
    server
}

fn send(session: &mut Session, op: i32, body: &[u8]) -> io::Result<()> {
    let request = wire::request(1, op, body);
    session.connection().stream().write_all(&frame(&request))
}

/// Sends pairs of a set and a get, each with a value of its own, and reads nothing.
fn send_pairs(session: &mut Session, count: usize) {
    for pair in 0..count {
        let set = record::set_data(PATH, &vec![pair as u8; VALUE_LEN], ANY_VERSION);
        send(session, opcode::SET_DATA, &set).expect("the request is received");
        send(session, opcode::GET_DATA, &record::read(PATH, false)).expect("the request is received");
    }
}

/// Checks that each get of [`send_pairs`] has seen the set before it.
fn expect_pairs(session: &mut Session, count: usize) {
    for pair in 0..count {
        assert_eq!(session.receive_reply().expect("the set's reply").err, code::OK);
        let reply = session.receive_reply().expect("the get's reply");
        let value = Reader::new(&reply.body).buffer().expect("a value");
        assert!(
            value.is_some_and(|value| value == vec![pair as u8; VALUE_LEN]),
            "pair {pair}"
        );
    }
}

/// Returns a client that has asked for more replies than its socket holds, and then sent until it was blocked.
fn flood(address: SocketAddr) -> Session {
    let mut session = open(address);
    for _ in 0..PAIRS {
        session.send(opcode::GET_DATA, &record::read(PATH, false));
    }
    // If this expires too early, the flood is only smaller.
    let patience = Some(Duration::from_secs(1));
    let stream = session.connection().stream();
    stream.set_write_timeout(patience).expect("it is a socket");

    let long_read = record::read(&format!("/{}", "n".repeat(VALUE_LEN)), false);
    let mut sent_bytes = 0;
    while send(&mut session, opcode::EXISTS, &long_read).is_ok() {
        sent_bytes += long_read.len();
        assert!(sent_bytes < LIMIT_MIB << 20, "one client has taken the whole limit");
    }
    session
}

fn a_client_may_send_all_requests_before_it_reads(driver: Driver) {
    let server = start_with_value(Settings::new().driver(driver));
    let mut session = open(server.address());
    send_pairs(&mut session, PAIRS);
    expect_pairs(&mut session, PAIRS);
    until("the memory is free", || {
        metric(server.address(), "zk_connection_memory_bytes") == 0
    });
}

#[test]
fn one_client_may_use_more_than_half_of_the_smallest_default_limit() {
    let server = start_with_value(Settings::new().line("ringkeeper.connectionMemoryMb", 64));
    let count = (38 << 20) / VALUE_LEN;
    let mut session = open(server.address());
    send_pairs(&mut session, count);
    expect_pairs(&mut session, count);
}

#[test]
fn a_proxys_client_may_send_all_requests_before_it_reads() {
    let server = start_with_value(Settings::new());
    let proxy = Proxy::start(
        binary(),
        &[server.address()],
        &["--threads=1", "--max-buffer-bytes=256MiB"],
    );
    let mut session = open(proxy.address());
    send_pairs(&mut session, PAIRS);
    expect_pairs(&mut session, PAIRS);
    proxy.wait_for("free memory", |proxy| proxy.metric("buffer_bytes") == 0);
}

#[test]
fn requests_that_were_read_ahead_are_executed_although_their_client_has_finished_sending() {
    let server = start_with_value(Settings::new());
    let mut session = open(server.address());
    send_pairs(&mut session, PAIRS);
    session.send(opcode::CLOSE_SESSION, &[]);
    let stream = session.connection().stream();
    stream.shutdown(Shutdown::Write).expect("it is connected");
    expect_pairs(&mut session, PAIRS);
}

#[test]
#[ignore = "takes long"]
fn a_flood_that_never_reads_leaves_room_for_the_next_client() {
    let server = start_with_value(Settings::new().line("ringkeeper.connectionMemoryMb", LIMIT_MIB));
    let flood = flood(server.address());
    let used_bytes = metric(server.address(), "zk_connection_memory_bytes") as usize;
    assert!(used_bytes < (LIMIT_MIB << 20) * 3 / 4, "{used_bytes}");
    until("the server names the setting", || {
        server
            .log()
            .contains("send less at once, or raise ringkeeper.connectionMemoryMb")
    });

    let mut session = open(server.address());
    send_pairs(&mut session, PAIRS);
    expect_pairs(&mut session, PAIRS);
    assert_eq!(metric(server.address(), "zk_connections_let_go"), 0);

    drop(flood);
    until("the memory is free", || {
        metric(server.address(), "zk_connection_memory_bytes") == 0
    });
}

#[test]
#[ignore = "takes long"]
fn a_flood_that_never_reads_leaves_room_for_a_proxys_next_client() {
    let server = start_with_value(Settings::new());
    let limit = format!("--max-buffer-bytes={LIMIT_MIB}MiB");
    let options = ["--threads=1", "--send-timeout-ms=600000", &limit];
    let proxy = Proxy::start(binary(), &[server.address()], &options);
    let _flood = flood(proxy.address());

    let mut session = open(proxy.address());
    send_pairs(&mut session, PAIRS);
    expect_pairs(&mut session, PAIRS);
    assert_eq!(proxy.sum("rejections_total", "memory"), 0);
}

#[test]
#[ignore = "needs other programs"]
fn kazoo_stays_connected_while_it_reads_and_writes_large_values() {
    let server = start(Settings::new());
    let proxy = Proxy::start(binary(), &[server.address()], &[]);
    for address in [server.address(), proxy.address()] {
        let mut program = peers::python();
        program.arg(peers::sources().join("kazoo_large_values.py"));
        program.arg(address.to_string());
        command::run(&mut program, Duration::from_secs(300)).expect_success("kazoo");
    }
}
