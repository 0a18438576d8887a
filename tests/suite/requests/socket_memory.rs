//! The bytes that the kernel holds in a server's sockets. Under cgroup v2 they count against its memory limit, and slow
//! clients got it killed. These tests read the kernel's own count, so they work under any cgroup.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;

use support::client::{Handshake, Session};
use support::four_letter::metric;
use support::proxy::Proxy;
use support::server::{Server, Settings};
use support::wait::{self, until};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, code, opcode, record};

use crate::command_line::commands::binary;
use crate::start;

const VALUE_LEN: usize = 900_000;
/// The most that the socket of a client holds which does not read: 32 KiB, and one more segment.
const UNSENT_MAX_BYTES: usize = 96 << 10;
/// The largest receive buffer of a near client.
const RECEIVED_MAX_BYTES: usize = 384 << 10;
const MEMORY_METRIC: &str = "zk_connection_memory_bytes";

/// The bytes in the sockets that were accepted at one address, including those that their process has closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Queued {
    to_send: usize,
    received: usize,
}

impl Queued {
    fn at(address: SocketAddr) -> Queued {
        let SocketAddr::V4(address) = address else {
            panic!("test servers listen on IPv4");
        };
        let ip = u32::from_ne_bytes(address.ip().octets());
        let local = format!("{ip:08X}:{:04X}", address.port());
        let hex = |text| usize::from_str_radix(text, 16).expect("a hexadecimal number");

        let table = fs::read_to_string("/proc/net/tcp").expect("Linux");
        let mut queued = Queued::default();
        for line in table.lines().filter(|line| line.contains(&format!(": {local} "))) {
            let queues = line.split_whitespace().nth(4).and_then(|field| field.split_once(':'));
            let (to_send, received) = queues.expect("the fifth field has both queues");
            queued.to_send += hex(to_send);
            queued.received += hex(received);
        }
        queued
    }

    /// Waits for two equal counts, because the kernel does not list all sockets at one instant.
    fn settled_at(address: SocketAddr) -> Queued {
        let mut previous = None;
        wait::value("the sockets' contents stop changing", || {
            let queued = Queued::at(address);
            previous.replace(queued).filter(|earlier| *earlier == queued)
        })
    }
}

fn start_with_value(settings: Settings) -> Server {
    let server = start(settings);
    let mut session = Session::open(server.address());
    let created = session.create("/value", &vec![7; VALUE_LEN], PERSISTENT);
    created.expect("a fresh server");
    server
}

/// Opens a session that does not expire during a test.
pub(super) fn open(address: SocketAddr) -> Session {
    let handshake = Handshake {
        timeout_ms: 120_000,
        ..Handshake::default()
    };
    Session::handshake(address, &handshake).expect("a session")
}

/// Returns clients that have asked for the value, and do not read it.
fn slow_readers(address: SocketAddr, count: usize) -> Vec<Session> {
    let mut readers: Vec<Session> = (0..count).map(|_| open(address)).collect();
    for reader in &mut readers {
        reader.send(opcode::GET_DATA, &record::read("/value", false));
    }
    readers
}

fn has_reply_begun(reader: &mut Session) -> bool {
    let stream = reader.connection().stream();
    stream.set_nonblocking(true).expect("it is a socket");
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).expect("it is a socket");
    !peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn read_values(readers: &mut [Session]) {
    for reader in readers {
        assert_eq!(reader.receive_reply().expect("the value arrives").err, code::OK);
    }
}

#[test]
fn the_socket_of_a_slow_reader_holds_little_and_is_counted() {
    const READERS: usize = 20;
    let server = start_with_value(Settings::new());
    let mut readers = slow_readers(server.address(), READERS);
    until("all replies have begun", || readers.iter_mut().all(has_reply_begun));

    let queued = Queued::settled_at(server.address());
    assert!(queued.to_send <= READERS * UNSENT_MAX_BYTES, "{queued:?}");
    until("the metric includes the sockets", || {
        metric(server.address(), MEMORY_METRIC) >= queued.to_send as i64
    });

    read_values(&mut readers);
    until("the memory is free", || metric(server.address(), MEMORY_METRIC) == 0);
}

#[test]
#[ignore = "takes long"]
fn the_sockets_of_any_number_of_slow_readers_share_one_budget() {
    const BUDGET_MIB: usize = 8;
    let server = start_with_value(Settings::new().line("ringkeeper.connectionMemoryMb", BUDGET_MIB));
    let mut small_client = open(server.address());
    let mut readers = slow_readers(server.address(), 400);

    // The later readers get their turn when the earlier ones are closed, which must also empty those sockets.
    until("all replies have begun", || {
        let have_begun = readers.iter_mut().all(has_reply_begun);
        let queued = Queued::settled_at(server.address());
        assert!(queued.to_send <= (BUDGET_MIB << 20) * 3 / 2, "{queued:?}");
        small_client.get("/", false).expect("a small read is answered");
        have_begun
    });
    assert!(metric(server.address(), "zk_connections_let_go") > 0);
}

#[test]
fn large_writes_do_not_enlarge_the_receive_buffer_of_a_near_client() {
    let server = start_with_value(Settings::new());
    let mut writer = open(server.address());
    let value = vec![8; VALUE_LEN];
    for _ in 0..20 {
        writer.set("/value", &value, ANY_VERSION).expect("it exists");
    }

    // The stopped server stands for one that does not read a connection, because its requests wait for memory.
    server.send_signal("STOP");
    let stream = writer.connection().stream();
    stream.set_nonblocking(true).expect("it is a socket");
    while stream.write(&value).is_ok() {}

    let queued = Queued::settled_at(server.address());
    assert!(queued.received <= RECEIVED_MAX_BYTES, "{queued:?}");
}

#[test]
fn a_proxys_sockets_hold_little_for_a_slow_reader() {
    const READERS: usize = 10;
    let server = start_with_value(Settings::new());
    let proxy = Proxy::start(binary(), &[server.address()], &[]);
    let mut readers = slow_readers(proxy.address(), READERS);
    until("all replies have begun", || readers.iter_mut().all(has_reply_begun));

    let queued = Queued::settled_at(proxy.address());
    assert!(queued.to_send <= READERS * UNSENT_MAX_BYTES, "{queued:?}");
    read_values(&mut readers);
}
