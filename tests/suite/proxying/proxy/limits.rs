//! The proxy's limits: connections, file descriptors, frame lengths, slow readers and memory.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use support::client::{Connection, Handshake, Received, Session};
use support::ensemble;
use support::namespace::{Kind, Namespace};
use support::proxy::Proxy;
use support::server::Settings;
use support::wire::{Writer, frame, opcode};

use super::identities::{Client, OTHER_ADDRESS, connect_from};
use super::{BINARY, behind_proxy, get_request, on_a_follower};
use crate::start;

const MEGABYTE: usize = 1_000_000;

fn is_refused(proxy: &Proxy) -> bool {
    Session::handshake(proxy.address(), &Handshake::default()).err() == Some(Received::Closed)
}

/// Returns a session that has asked for `count` megabytes, and has read none.
fn slow_reader(proxy: &Proxy, count: usize) -> Session {
    let mut session = Session::open(proxy.address());
    let _ = session.create("/large", &vec![7; MEGABYTE], 0);
    for _ in 0..count {
        _ = session.send(opcode::GET_DATA, &get_request("/large"));
    }
    session
}

fn memory_kib(proxy: &Proxy, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", proxy.process_id())).expect("the process exists");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .expect("Linux reports it");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

/// Returns the most bytes that the kernel holds for one of the proxy's clients.
fn longest_send_queue(proxy: &Proxy) -> usize {
    let local_port = format!(":{:04X}", proxy.address().port());
    let queue = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        usize::from_str_radix(fields.get(4)?.split_once(':')?.0, 16)
            .ok()
            .filter(|_| fields[1].ends_with(&local_port))
    };
    fs::read_to_string("/proc/net/tcp")
        .expect("Linux has it")
        .lines()
        .filter_map(queue)
        .max()
        .unwrap_or(0)
}

#[test]
fn connections_are_limited_in_total_and_per_address() {
    let (_server, proxy) = behind_proxy(&["--max-connections=3", "--max-connections-per-address=2", "--threads=2"]);
    let first = Session::open(proxy.address());
    let _second = Session::open(proxy.address());
    assert!(is_refused(&proxy));
    proxy.wait_for("two connections", |proxy| proxy.metric("connections") == 2);
    let _third = Client::open(connect_from(OTHER_ADDRESS, proxy.address())).expect("another address is admitted");
    assert!(Client::open(connect_from(OTHER_ADDRESS, proxy.address())).is_none());
    assert_eq!(
        ["max_connections", "max_connections_per_address"].map(|why| proxy.sum("rejections_total", why)),
        [1, 1]
    );
    drop(first);
    proxy.wait_for("a free place", |proxy| proxy.metric("connections") == 2);
    Session::open(proxy.address()).sync();
}

#[test]
fn the_open_file_limit_bounds_the_connections() {
    let server = start(Settings::new());
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 132; exec \"$0\" \"$@\"", BINARY]);
    let proxy = Proxy::spawn(
        limited,
        &[
            "--server",
            &server.connect_string(),
            "--threads=1",
            "--max-connections=1000",
        ],
    );
    proxy.wait_for_log("the open-file limit allows only 10 connections");
    let _sessions: Vec<_> = (0..10).map(|_| Session::open(proxy.address())).collect();
    assert!(is_refused(&proxy));
}

#[test]
fn the_proxy_survives_running_out_of_descriptors() {
    let (_server, proxy) = behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    let pid = Pid::from_raw(proxy.process_id().cast_signed());
    let before = prlimit(
        pid,
        Resource::Nofile,
        Rlimit {
            current: Some(3),
            ..getrlimit(Resource::Nofile)
        },
    );
    let waiting = Connection::open(proxy.address());
    support::wait::until("accept fails", || proxy.log().contains("cannot accept connections"));
    session.sync();
    prlimit(pid, Resource::Nofile, before.expect("the process is ours")).expect("the hard limit is unchanged");
    Session::handshake_on(waiting, &Handshake::default())
        .expect("a session")
        .sync();
}

#[test]
fn invalid_input_closes_only_its_own_connection() {
    let (_server, proxy) = behind_proxy(&["--max-request-bytes=2000", "--max-reply-bytes=1500"]);
    let mut bystander = Session::open(proxy.address());
    for first in [
        &[0xff; 4][..],
        &1025_i32.to_be_bytes(),
        b"GET / HTTP/1.1\r\n\r\n",
        &frame(b""),
        &frame(b"short"),
    ] {
        let mut connection = Connection::open(proxy.address());
        connection.send(first);
        assert!(connection.closes(), "{first:?}");
    }
    let mut session = Session::open(proxy.address());
    let set = |len: usize| {
        Writer::new()
            .string("/a")
            .buffer(Some(&vec![0; len - 22]))
            .int(-1)
            .done()
    };
    session.create("/a", b"", 0).expect("a new znode");
    session
        .call(opcode::SET_DATA, &set(2000))
        .expect("a request of the maximum length");
    assert_eq!(
        session.try_call(opcode::SET_DATA, &set(2001)).err(),
        Some(Received::Closed)
    );
    assert_eq!(
        Session::open(proxy.address())
            .try_call(opcode::GET_DATA, &get_request("/a"))
            .err(),
        Some(Received::Closed)
    );
    let mut session = Session::open(proxy.address());
    session.connection().send_frame(b"abc");
    assert!(
        session.connection().closes(),
        "the member rejects a request without a header"
    );
    bystander.sync();
    assert_eq!(
        ["request_length", "reply_length"].map(|why| proxy.sum("rejections_total", why)),
        [4, 1]
    );
}

#[test]
fn a_connection_without_a_handshake_is_closed() {
    let (_server, proxy) = behind_proxy(&[]);
    let _silent = TcpStream::connect(proxy.address()).expect("it listens");
    let mut partial = Connection::open(proxy.address());
    partial.send(&frame(&Handshake::default().encode())[..10]);
    proxy.wait_for("both timeouts", |proxy| {
        proxy.sum("rejections_total", "handshake_timeout") == 1 && proxy.sum("closes_total", "timed_out") == 1
    });
    assert!(partial.closes());
}

#[test]
fn a_slow_reader_holds_little_memory_and_loses_nothing() {
    let (_server, proxy) = behind_proxy(&["--send-timeout-ms=600000"]);
    let mut session = slow_reader(&proxy, 40);
    proxy.wait_for("waiting replies", |proxy| proxy.metric("buffer_bytes") >= 256 << 10);
    for _ in 0..40 {
        assert!(proxy.metric("buffer_bytes") < 6 * MEGABYTE as u64);
        assert!(session.receive_reply().expect("a reply").body.len() > MEGABYTE);
    }
}

#[test]
fn a_client_that_never_reads_is_dropped() {
    let (_server, proxy) = behind_proxy(&["--send-timeout-ms=200"]);
    let _session = slow_reader(&proxy, 40);
    proxy.wait_for("the drop", |proxy| proxy.sum("rejections_total", "slow_reader") == 1);
    proxy.wait_for("freed memory", |proxy| {
        proxy.metric("connections") + proxy.metric("buffer_bytes") == 0
    });
}

#[test]
fn a_client_is_not_read_while_its_member_hangs() {
    let (server, proxy) = behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    session.create("/a", b"", 0).expect("a new znode");
    server.send_signal("STOP");
    let set = Writer::new()
        .string("/a")
        .buffer(Some(&vec![0; MEGABYTE]))
        .int(-1)
        .done();
    std::thread::scope(|scope| {
        scope.spawn(|| (0..30).for_each(|_| _ = session.send(opcode::SET_DATA, &set)));
        proxy.wait_for("a silent member", |proxy| proxy.sum("member_status", "silent") == 1);
        let held_bytes = proxy.metric("buffer_bytes");
        server.send_signal("CONT");
        assert!(held_bytes < 8 * MEGABYTE as u64, "{held_bytes}");
    });
    for _ in 0..30 {
        assert_eq!(session.receive_reply().expect("a reply").err, 0);
    }
}

#[test]
fn at_the_memory_limit_the_largest_holders_are_dropped() {
    let (_server, proxy) = behind_proxy(&["--max-buffer-bytes=4000000", "--threads=1"]);
    let mut bystander = Session::open(proxy.address());
    let incomplete = &frame(&vec![0; MEGABYTE])[..MEGABYTE];
    let mut hoarders: Vec<_> = (0..8).map(|_| Session::open(proxy.address())).collect();
    for session in hoarders.iter_mut() {
        session.connection().send(incomplete);
    }
    proxy.wait_for("the drops", |proxy| proxy.sum("rejections_total", "memory") >= 4);
    bystander
        .create("/a", &vec![0; 200_000], 0)
        .expect("a smaller request has room");
    assert!(proxy.metric("buffer_bytes") <= 4_000_000);
}

/// Regression: growing and copying the buffers of long replies took two to three times the limit.
#[test]
fn slow_readers_of_long_replies_keep_the_process_within_the_limit() {
    let (_server, proxy) = behind_proxy(&["--max-buffer-bytes=32MiB", "--threads=2", "--send-timeout-ms=1s"]);
    let mut bystander = slow_reader(&proxy, 0);
    let get = Writer::new()
        .int(opcode::GET_DATA)
        .byte(0)
        .int(-1)
        .raw(&get_request("/large"))
        .done();
    let four_megabytes = Writer::new().raw(&get.repeat(4)).int(-1).byte(1).int(-1).done();
    let mut readers: Vec<_> = (0..40).map(|_| Session::open(proxy.address())).collect();
    let before_kib = memory_kib(&proxy, "VmHWM:");
    for session in &mut readers {
        for _ in 0..4 {
            _ = session.send(opcode::MULTI_READ, &four_megabytes);
        }
    }
    proxy.wait_for("the drops", |proxy| {
        bystander.sync();
        assert!(
            longest_send_queue(proxy) < MEGABYTE,
            "a container's limit includes socket buffers"
        );
        proxy.metric("connections") == 1
    });
    let grown_mib = (memory_kib(&proxy, "VmHWM:") - before_kib) >> 10;
    assert!(
        grown_mib <= 32 + 4 && proxy.sum("rejections_total", "memory") > 0,
        "{grown_mib} MiB"
    );
}

#[test]
fn slow_senders_of_long_requests_keep_the_process_within_the_limit() {
    let (_server, proxy) = behind_proxy(&["--max-buffer-bytes=32MiB", "--threads=1"]);
    let mut senders: Vec<_> = (0..100).map(|_| Session::open(proxy.address())).collect();
    let before_kib = memory_kib(&proxy, "VmHWM:");
    for part in frame(&vec![0; MEGABYTE])[..MEGABYTE].chunks(50_000) {
        for session in senders.iter_mut() {
            session.connection().send(part);
        }
    }
    proxy.wait_for("the drops", |proxy| proxy.metric("connections") <= 33);
    let grown_mib = (memory_kib(&proxy, "VmHWM:") - before_kib) >> 10;
    assert!(grown_mib <= 32 + 4, "{grown_mib} MiB");
}

#[test]
fn the_default_memory_limit_is_a_quarter_of_the_containers() {
    let script = "mount -t tmpfs limits /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory && \
                  echo 268435456 | tee memory.max >memory/memory.limit_in_bytes";
    let container = Namespace::hold(Kind::Mount, script, &[]);
    let server = start(Settings::new());
    let proxy = Proxy::spawn(
        container.inside(&Command::new(BINARY)),
        &["--threads=2", "--server", &server.connect_string()],
    );
    assert_eq!(proxy.metric("max_buffer_bytes"), 64 << 20);
}

#[test]
fn a_session_moves_in_the_middle_of_a_long_reply() {
    let (mut ensemble, proxy, follower) = on_a_follower(ensemble::Settings::new(), &[]);
    let mut session = slow_reader(&proxy, 60);
    let first = session.receive_reply().expect("a reply");
    ensemble.kill(follower);
    for _ in 1..60 {
        assert!(session.receive_reply().expect("a reply").body == first.body);
    }
    assert_eq!(proxy.metric("moves_total"), 1);
}

#[test]
fn an_idle_client_takes_at_most_4_kib() {
    const CLIENTS: u64 = 1_000;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    )
    .expect("the soft limit can be raised");
    let server = start(Settings::new().line("forceSync", "no"));
    let proxy = Proxy::start(BINARY, &[server.address()], &["--threads=1", "--runtime", "auto"]);
    let open = |count: u64| -> Vec<Session> {
        let used = |mut session: Session| session.get("/", true).map(|_| session).expect("the root exists");
        (0..count).map(|_| used(Session::open(proxy.address()))).collect()
    };
    let _first = open(200);
    let before_kib = memory_kib(&proxy, "RssAnon:");
    let _idle = open(CLIENTS);
    let bytes_each = memory_kib(&proxy, "RssAnon:").saturating_sub(before_kib) * 1024 / CLIENTS;
    println!("{bytes_each} bytes per idle client");
    assert!(bytes_each <= 4096, "{bytes_each} bytes");
}

#[test]
fn the_metrics_port_recovers_from_too_many_connections() {
    let (_server, proxy) = behind_proxy(&[]);
    let descriptors = || {
        fs::read_dir(format!("/proc/{}/fd", proxy.process_id()))
            .expect("it runs")
            .count()
    };
    let before = descriptors();
    let idle: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(proxy.metrics_address()).expect("it listens"))
        .collect();
    support::wait::until("the port is full", || descriptors() >= before + 60);
    Session::open(proxy.address()).sync();
    assert!(descriptors() <= before + 70);
    drop(idle);
    assert_eq!(proxy.get("/live").0, 200);
}
