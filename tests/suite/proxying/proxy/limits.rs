//! The proxy's limits: connections, file descriptors, frame lengths, slow readers and memory.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;
use std::thread;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use support::client::{Connection, Handshake, Received, Session};
use support::ensemble;
use support::namespace::{Kind, Namespace};
use support::proxy::Proxy;
use support::server::Settings;
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, code, frame, opcode, record};

use super::identities::{Client, OTHER_ADDRESS, connect_from};
use super::{BINARY, get_request, start_behind_proxy, start_on_follower};
use crate::start;

const MEGABYTE: usize = 1_000_000;
/// More replies of a megabyte than the sockets can hold.
const UNREAD_REPLIES: usize = 40;
/// How much the memory of a proxy with a buffer limit of 32 MiB may grow. The extra 4 MiB are for everything other than
/// buffers.
const GROWTH_MAX_MIB: u64 = 32 + 4;

fn is_refused(proxy: &Proxy) -> bool {
    Session::handshake(proxy.address(), &Handshake::default()).err() == Some(Received::Closed)
}

/// Returns a session that has asked for `count` megabytes, and has read none.
fn slow_reader(proxy: &Proxy, count: usize) -> Session {
    let mut session = Session::open(proxy.address());
    // An earlier reader may have created it.
    let _ = session.create("/large", &vec![7; MEGABYTE], PERSISTENT);
    for _ in 0..count {
        session.send(opcode::GET_DATA, &get_request("/large"));
    }
    session
}

/// Returns a field of the proxy's `/proc/<pid>/status`, such as `VmHWM:`.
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
    let table = fs::read_to_string("/proc/net/tcp").expect("Linux has it");
    let mut longest = 0;
    for line in table.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [_slot, local, _remote, _state, queues, ..] = fields[..]
            && local.ends_with(&local_port)
        {
            let (send_queue, _) = queues.split_once(':').expect("there are two queues");
            longest = longest.max(usize::from_str_radix(send_queue, 16).expect("a number"));
        }
    }
    longest
}

#[test]
fn connections_are_limited_in_total_and_per_address() {
    let (_server, proxy) =
        start_behind_proxy(&["--max-connections=3", "--max-connections-per-address=2", "--threads=2"]);
    let first = Session::open(proxy.address());
    let _second = Session::open(proxy.address());
    assert!(is_refused(&proxy));

    proxy.wait_for("two connections", |proxy| proxy.metric("connections") == 2);
    let _third = Client::open(connect_from(OTHER_ADDRESS, proxy.address())).expect("another address is admitted");
    assert!(Client::open(connect_from(OTHER_ADDRESS, proxy.address())).is_none());
    assert_eq!(proxy.sum("rejections_total", "max_connections"), 1);
    assert_eq!(proxy.sum("rejections_total", "max_connections_per_address"), 1);

    drop(first);
    proxy.wait_for("a free place", |proxy| proxy.metric("connections") == 2);
    Session::open(proxy.address()).sync();
}

#[test]
fn the_open_file_limit_bounds_the_connections() {
    let server = start(Settings::new());
    // After the proxy's own reserve, 132 descriptors are enough for 10 connections.
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 132; exec \"$0\" \"$@\"", BINARY]);
    let member = server.connect_string();
    let proxy = Proxy::spawn(limited, &["--server", &member, "--threads=1", "--max-connections=1000"]);
    proxy.wait_for_log("the open-file limit allows only 10 connections");
    let _sessions: Vec<_> = (0..10).map(|_| Session::open(proxy.address())).collect();
    assert!(is_refused(&proxy));
}

#[test]
fn the_proxy_survives_running_out_of_descriptors() {
    let (_server, proxy) = start_behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    let pid = Pid::from_raw(proxy.process_id().cast_signed());

    let only_standard_streams = Rlimit {
        current: Some(3),
        ..getrlimit(Resource::Nofile)
    };
    let original_limit = prlimit(pid, Resource::Nofile, only_standard_streams).expect("the process is ours");
    let waiting = Connection::open(proxy.address());
    until("accept fails", || proxy.log().contains("cannot accept connections"));
    session.sync();

    prlimit(pid, Resource::Nofile, original_limit).expect("the hard limit is unchanged");
    let mut accepted = Session::handshake_on(waiting, &Handshake::default()).expect("a session");
    accepted.sync();
}

#[test]
fn invalid_input_closes_only_its_own_connection() {
    let (_server, proxy) = start_behind_proxy(&["--max-request-bytes=2000", "--max-reply-bytes=1500"]);
    let mut bystander = Session::open(proxy.address());
    // The cases are a negative length, a length that is too large for a handshake, an HTTP request (whose first four
    // bytes are also such a length), an empty frame, and a frame that is too short for a handshake.
    for first_bytes in [
        &[0xff; 4][..],
        &1025_i32.to_be_bytes(),
        b"GET / HTTP/1.1\r\n\r\n",
        &frame(b""),
        &frame(b"short"),
    ] {
        let mut connection = Connection::open(proxy.address());
        connection.send(first_bytes);
        assert!(connection.closes(), "{first_bytes:?}");
    }

    let mut session = Session::open(proxy.address());
    // The header, the path, the length of the data and the version take this many bytes of a request.
    const SET_OVERHEAD: usize = 22;
    let set_of_len = |len: usize| record::set_data("/a", &vec![0; len - SET_OVERHEAD], ANY_VERSION);
    session.create("/a", b"", PERSISTENT).expect("a new znode");
    session
        .call(opcode::SET_DATA, &set_of_len(2000))
        .expect("a request of the maximum length");
    let long_request = session.try_call(opcode::SET_DATA, &set_of_len(2001));
    assert_eq!(long_request.err(), Some(Received::Closed));

    let long_reply = Session::open(proxy.address()).try_call(opcode::GET_DATA, &get_request("/a"));
    assert_eq!(long_reply.err(), Some(Received::Closed));

    let mut session = Session::open(proxy.address());
    session.connection().send_frame(b"abc");
    assert!(
        session.connection().closes(),
        "the member rejects a request without a header"
    );

    bystander.sync();
    // These are the first three cases of the loop, and the request of 2,001 bytes.
    assert_eq!(proxy.sum("rejections_total", "request_length"), 4);
    assert_eq!(proxy.sum("rejections_total", "reply_length"), 1);
}

#[test]
fn a_connection_without_a_handshake_is_closed() {
    let (_server, proxy) = start_behind_proxy(&[]);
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
    let (_server, proxy) = start_behind_proxy(&["--send-timeout-ms=600000"]);
    let mut session = slow_reader(&proxy, UNREAD_REPLIES);
    // The proxy buffers a few replies of a megabyte at most, however many are unread.
    proxy.wait_for("waiting replies", |proxy| proxy.metric("buffer_bytes") >= 256 << 10);
    for _ in 0..UNREAD_REPLIES {
        assert!(proxy.metric("buffer_bytes") < 6 * MEGABYTE as u64);
        assert!(session.receive_reply().expect("a reply").body.len() > MEGABYTE);
    }
}

#[test]
fn a_client_that_never_reads_is_dropped() {
    let (_server, proxy) = start_behind_proxy(&["--send-timeout-ms=200"]);
    let _session = slow_reader(&proxy, UNREAD_REPLIES);
    proxy.wait_for("the drop", |proxy| proxy.sum("rejections_total", "slow_reader") == 1);
    proxy.wait_for("freed memory", |proxy| {
        proxy.metric("connections") == 0 && proxy.metric("buffer_bytes") == 0
    });
}

#[test]
fn a_client_is_not_read_while_its_member_hangs() {
    const WRITES: usize = 30;
    let (server, proxy) = start_behind_proxy(&[]);
    let mut session = Session::open(proxy.address());
    session.create("/a", b"", PERSISTENT).expect("a new znode");

    server.send_signal("STOP");
    let set = record::set_data("/a", &vec![0; MEGABYTE], ANY_VERSION);
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..WRITES {
                session.send(opcode::SET_DATA, &set);
            }
        });
        proxy.wait_for("a silent member", |proxy| proxy.sum("member_status", "silent") == 1);
        let held_bytes = proxy.metric("buffer_bytes");
        server.send_signal("CONT");
        // The client is sending 30 MB, of which the proxy may have read only a small part.
        assert!(held_bytes < 8 * MEGABYTE as u64, "{held_bytes}");
    });

    for _ in 0..WRITES {
        assert_eq!(session.receive_reply().expect("a reply").err, code::OK);
    }
}

#[test]
fn at_the_memory_limit_the_largest_holders_are_dropped() {
    let (_server, proxy) = start_behind_proxy(&["--max-buffer-bytes=4000000", "--threads=1"]);
    let mut bystander = Session::open(proxy.address());
    let incomplete = &frame(&vec![0; MEGABYTE])[..MEGABYTE];
    let mut hoarders: Vec<_> = (0..8).map(|_| Session::open(proxy.address())).collect();

    for session in &mut hoarders {
        session.connection().send(incomplete);
    }
    // At most four of the eight frames fit within the limit.
    proxy.wait_for("the drops", |proxy| proxy.sum("rejections_total", "memory") >= 4);
    bystander
        .create("/a", &vec![0; 200_000], PERSISTENT)
        .expect("a smaller request has room");
    assert!(proxy.metric("buffer_bytes") <= 4_000_000);
}

/// Regression: growing and copying the buffers of long replies took two to three times the limit.
#[test]
fn slow_readers_of_long_replies_keep_the_process_within_the_limit() {
    let (_server, proxy) = start_behind_proxy(&["--max-buffer-bytes=32MiB", "--threads=2", "--send-timeout-ms=1s"]);
    let mut bystander = slow_reader(&proxy, 0);
    let four_megabytes = wire::multi(vec![(opcode::GET_DATA, get_request("/large")); 4]);
    let mut readers: Vec<_> = (0..40).map(|_| Session::open(proxy.address())).collect();
    let before_kib = memory_kib(&proxy, "VmHWM:");

    for session in &mut readers {
        for _ in 0..4 {
            session.send(opcode::MULTI_READ, &four_megabytes);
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

    let grown_mib = (memory_kib(&proxy, "VmHWM:") - before_kib) / 1024;
    assert!(grown_mib <= GROWTH_MAX_MIB, "{grown_mib} MiB");
    assert!(proxy.sum("rejections_total", "memory") > 0, "{grown_mib} MiB");
}

#[test]
fn slow_senders_of_long_requests_keep_the_process_within_the_limit() {
    let (_server, proxy) = start_behind_proxy(&["--max-buffer-bytes=32MiB", "--threads=1"]);
    let mut senders: Vec<_> = (0..100).map(|_| Session::open(proxy.address())).collect();
    let before_kib = memory_kib(&proxy, "VmHWM:");

    for part in frame(&vec![0; MEGABYTE])[..MEGABYTE].chunks(50_000) {
        for session in &mut senders {
            session.connection().send(part);
        }
    }

    // At most 33 frames of a megabyte fit into 32 MiB.
    proxy.wait_for("the drops", |proxy| proxy.metric("connections") <= 33);
    let grown_mib = (memory_kib(&proxy, "VmHWM:") - before_kib) / 1024;
    assert!(grown_mib <= GROWTH_MAX_MIB, "{grown_mib} MiB");
}

#[test]
#[ignore = "needs root"]
fn the_default_memory_limit_is_a_quarter_of_the_containers() {
    // Fake a limit of 256 MiB, in the files of both cgroup versions.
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
    const REPLIES: usize = 60;
    let (mut ensemble, proxy, follower) = start_on_follower(ensemble::Settings::new(), &[]);
    let mut session = slow_reader(&proxy, REPLIES);
    let first_reply = session.receive_reply().expect("a reply");
    ensemble.kill(follower);
    for _ in 1..REPLIES {
        assert!(session.receive_reply().expect("a reply").body == first_reply.body);
    }
    assert_eq!(proxy.metric("moves_total"), 1);
}

mod many_sockets {
    use super::*;

    #[test]
    fn an_idle_client_takes_at_most_4_kib() {
        const CLIENTS: u64 = 1_000;
        let server = start(Settings::new().line("forceSync", "no"));
        let proxy = Proxy::start(BINARY, &[server.address()], &["--threads=1", "--runtime", "auto"]);
        let open = |count: u64| {
            let mut sessions = Vec::new();
            for _ in 0..count {
                let mut session = Session::open(proxy.address());
                session.get("/", true).expect("the root exists");
                sessions.push(session);
            }
            sessions
        };

        let _warm_up = open(200);
        let before_kib = memory_kib(&proxy, "RssAnon:");
        let _idle = open(CLIENTS);
        let bytes_each = memory_kib(&proxy, "RssAnon:").saturating_sub(before_kib) * 1024 / CLIENTS;
        println!("{bytes_each} bytes per idle client");
        assert!(bytes_each <= 4096, "{bytes_each} bytes");
    }
}

#[test]
fn the_metrics_port_recovers_from_too_many_connections() {
    let (_server, proxy) = start_behind_proxy(&[]);
    let descriptors = || {
        fs::read_dir(format!("/proc/{}/fd", proxy.process_id()))
            .expect("it runs")
            .count()
    };
    let before = descriptors();
    let idle: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(proxy.metrics_address()).expect("it listens"))
        .collect();

    // The port accepts 64 connections. The margins around that allow for other descriptors that open or close.
    until("the port is full", || descriptors() >= before + 60);
    Session::open(proxy.address()).sync();
    assert!(descriptors() <= before + 70);
    drop(idle);
    assert_eq!(proxy.get("/live").0, 200);
}

/// Regression: writes that waited for earlier reads used up the memory for which those reads' replies waited. All frames
/// were then admitted at once, and half of the clients were evicted.
#[test]
fn clients_that_read_and_write_large_values_are_not_dropped() {
    const CLIENTS: usize = 20;
    let server = start(Settings::new().line("forceSync", "no"));
    let proxy = Proxy::start(
        BINARY,
        &[server.address()],
        &["--max-buffer-bytes=48MiB", "--threads=1"],
    );
    let _creator = slow_reader(&proxy, 0);
    let get = frame(&wire::request(1, opcode::GET_DATA, &get_request("/large")));
    let value = record::set_data("/large", &vec![7; MEGABYTE], ANY_VERSION);
    let requests = [get, frame(&wire::request(2, opcode::SET_DATA, &value))].concat();

    let read_and_write = |mut session: Session| {
        let mut sender = session.connection().stream().try_clone().expect("it is a socket");
        thread::scope(|scope| {
            scope.spawn(|| sender.write_all(&requests).expect("the client is connected"));
            for _ in 0..2 {
                assert_eq!(session.receive_reply().expect("a reply").err, code::OK);
            }
        });
    };
    let sessions: Vec<_> = (0..CLIENTS).map(|_| Session::open(proxy.address())).collect();
    thread::scope(|scope| {
        for session in sessions {
            scope.spawn(|| read_and_write(session));
        }
    });
}
