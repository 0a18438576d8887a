//! Limits on connection memory and fairness between clients: one client's load must not cause another's outage.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread};

use support::client::{Connection, Handshake, Session};
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::{Writer, code, opcode};

use crate::requests::layouts::on_each_layout;
use crate::start;

/// A value length close to the maximum that a request may carry.
const LARGE: usize = 1_000_000;

/// The number of clients that write large values, and the outstanding requests of each.
const WRITERS: usize = 20;
const OUTSTANDING: usize = 10;

pub(crate) fn rss_mib(server: &Server) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", server.process_id().expect("it runs"))).expect("Linux");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .expect("a process has memory");
    line.split_whitespace()
        .next()
        .and_then(|kib| kib.parse::<usize>().ok())
        .expect("a number")
        / 1024
}

/// Keeps the log busy with large writes while `act` runs. `act` receives the count of answered writes.
fn among_large_writers(server: &Server, act: impl FnOnce(&AtomicUsize)) {
    let answers = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let body = Writer::new()
        .string("/large")
        .buffer(Some(&vec![7; LARGE]))
        .int(-1)
        .done();
    thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(|| {
                let mut session = Session::open(server.address());
                for _ in 0..OUTSTANDING {
                    session.send(opcode::SET_DATA, &body);
                }
                for _ in 0..OUTSTANDING {
                    assert_eq!(session.receive_reply().expect("a writer is answered").err, code::OK);
                    while !is_over.load(Ordering::Relaxed) {
                        session.send(opcode::SET_DATA, &body);
                        assert_eq!(session.receive_reply().expect("a writer is answered").err, code::OK);
                        answers.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        until("the writers are running", || answers.load(Ordering::Relaxed) > WRITERS);
        let _over = OnDrop(|| is_over.store(true, Ordering::Relaxed));
        act(&answers);
    });
}

/// Runs a closure on drop. Without it, threads that wait for a stop flag would hang a failing test.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn small_requests_do_not_wait_for_later_large_writes() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut small = Session::open(server.address());
        small.create("/small", b"", 0).expect("a fresh server");
        small.create("/large", b"", 0).expect("a fresh server");
        among_large_writers(&server, |answers| {
            for turn in 0..20 {
                let before = answers.load(Ordering::Relaxed);
                if turn % 2 == 0 {
                    small.get("/small", false).expect(layout);
                } else {
                    small.set("/small", &[turn], -1).expect(layout);
                }
                let overtaken = answers.load(Ordering::Relaxed) - before;
                // Only the writes that were already outstanding may be answered first.
                assert!(
                    overtaken <= WRITERS * OUTSTANDING,
                    "{layout}, turn {turn}: {overtaken} writes were answered first"
                );
            }
        });
    });
}

/// Returns by how many MiB the server's RSS exceeds `before`.
fn grown(server: &Server, before: usize) -> usize {
    rss_mib(server).saturating_sub(before)
}

/// The connection memory budget in these tests, and the additional memory allowed for pooled blocks and a debug build's
/// allocator.
const BUDGET_MIB: usize = 16;
const OVERHEAD_MIB: usize = 48;

fn with_small_budget() -> Settings {
    Settings::new().line("ringkeeper.connectionMemoryMb", BUDGET_MIB)
}

/// Checks that a client with small requests is still served.
fn assert_served(session: &mut Session) {
    session.set("/small", b"1", -1).expect("a small write is answered");
    assert_eq!(
        session
            .get("/small", false)
            .expect("a small read is answered")
            .0
            .as_deref(),
        Some(&b"1"[..])
    );
}

#[test]
fn partial_frames_share_one_budget() {
    let server = start(with_small_budget());
    let mut small = Session::open(server.address());
    small.create("/small", b"", 0).expect("a fresh server");
    let before = rss_mib(&server);
    let half = [&1_000_000_i32.to_be_bytes()[..], &vec![0; 700_000]].concat();
    let mut halves: Vec<Session> = (0..150).map(|_| Session::open(server.address())).collect();
    for session in &mut halves {
        session.connection().send(&half);
        assert_served(&mut small);
    }
    assert!(
        grown(&server, before) < BUDGET_MIB + OVERHEAD_MIB,
        "{} MiB more",
        grown(&server, before)
    );
    // Stalled connections are closed to make room for active ones.
    let large = vec![7; 900_000];
    small.set("/small", &large, -1).expect("a large write finds room");
    assert_eq!(small.get("/small", false).expect("a large read, too").0, Some(large));
}

#[test]
fn a_large_first_frame_closes_the_connection() {
    let server = start(Settings::new());
    for length in [2_000_i32, 1_000_000] {
        let mut connection = Connection::open(server.address());
        connection.send(&length.to_be_bytes());
        assert!(connection.closes(), "a first frame of {length} bytes");
    }
    until("the server logs the reason", || {
        server.log().contains("that did not start with a ConnectRequest")
    });
}

#[test]
fn watchers_that_do_not_read_share_one_budget() {
    let server = start(with_small_budget());
    let mut small = Session::open(server.address());
    small.create("/small", b"", 0).expect("a fresh server");
    // A notification is as long as its path.
    let path = format!("/{}", "w".repeat(50_000));
    small.create(&path, b"", 0).expect("a fresh server");
    let before = rss_mib(&server);
    let persistent = Writer::new().string(&path).int(0).done();
    let mut deaf: Vec<Session> = (0..40).map(|_| Session::open(server.address())).collect();
    for session in &mut deaf {
        session.call(opcode::ADD_WATCH, &persistent).expect("a watch");
    }
    let mut most = 0;
    for _ in 0..300 {
        small.set(&path, b"", -1).expect("a write is answered");
        most = most.max(grown(&server, before));
    }
    assert!(most < BUDGET_MIB + OVERHEAD_MIB, "{most} MiB more");
    assert!(metric(server.address(), "zk_connections_let_go") > 0);
    assert_eq!(
        metric(server.address(), "zk_connection_memory_limit_bytes"),
        (BUDGET_MIB as i64) << 20
    );
    assert_served(&mut small);
}

fn multi_read(paths: &[&str]) -> Vec<u8> {
    let read = |writer: Writer, path: &&str| writer.int(opcode::GET_DATA).byte(0).int(-1).string(path).byte(0);
    paths.iter().fold(Writer::new(), read).int(-1).byte(1).int(-1).done()
}

#[test]
fn unread_replies_share_one_budget() {
    const VALUE: usize = 8_000;
    let server = start(Settings::new().line("ringkeeper.connectionMemoryMb", 64));
    let mut small = Session::open(server.address());
    small.create("/small", b"", 0).expect("a fresh server");
    small.create("/value", &[5; VALUE], 0).expect("a fresh server");
    let before = rss_mib(&server);
    // Each client's 27 kB request produces a 7 MB reply.
    let body = multi_read(&["/value"; 900]);
    let mut deaf: Vec<Session> = (0..60).map(|_| Session::open(server.address())).collect();
    let mut most = 0;
    for session in &mut deaf {
        session.send(opcode::MULTI_READ, &body);
        session.send(opcode::MULTI_READ, &body);
        assert_served(&mut small);
        most = most.max(grown(&server, before));
    }
    until("a client that reads its reply gets all of it", || {
        assert_served(&mut small);
        most = most.max(grown(&server, before));
        // On a busy machine this client may become the heaviest before it reads anything. It is then closed and
        // retries.
        let mut reader = Session::open(server.address());
        reader
            .try_call(opcode::MULTI_READ, &body)
            .is_ok_and(|reply| reply.body.len() > 900 * VALUE)
    });
    assert!(most < 64 + OVERHEAD_MIB, "{most} MiB more");
}

#[test]
fn a_long_multi_read_sees_one_consistent_state() {
    let server = start(Settings::new());
    let mut writer = Session::open(server.address());
    for path in ["/first", "/middle", "/last"] {
        writer.create(path, &[0; 4], 0).expect("a fresh server");
    }
    // Both znodes change in one transaction, and the multiRead does far more than one turn's work between them.
    let both = |value: u32| {
        let set = |writer: Writer, path: &str| {
            writer
                .int(opcode::SET_DATA)
                .byte(0)
                .int(-1)
                .string(path)
                .buffer(Some(&value.to_be_bytes()))
                .int(-1)
        };
        set(set(Writer::new(), "/first"), "/last")
            .int(-1)
            .byte(1)
            .int(-1)
            .done()
    };
    let paths: Vec<&str> = [&["/first"][..], &["/middle"; 5_000], &["/last"]].concat();
    let body = multi_read(&paths);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut value = 0;
            while !is_over.load(Ordering::Relaxed) {
                value += 1;
                writer.call(opcode::MULTI, &both(value)).expect("a multi");
            }
        });
        let _over = OnDrop(|| is_over.store(true, Ordering::Relaxed));
        let mut reader = Session::open(server.address());
        let mut last = 0;
        for _ in 0..50 {
            reader.exists("/first", true).expect("it is there");
            let answer = reader.call(opcode::MULTI_READ, &body).expect("an answer");
            let value = |at: usize| u32::from_be_bytes(answer[at..at + 4].try_into().expect("four bytes"));
            // Each result is a 9-byte header, the value with its length, and a 68-byte Stat. The reply ends with 9 more
            // bytes.
            let first = value(13);
            let last_one = value(answer.len() - 9 - 68 - 4);
            assert_eq!(first, last_one, "one reply mixes two states of the tree");
            assert!(first >= last, "the value went backwards");
            last = first;
        }
    });
}

#[test]
fn sessions_live_while_the_server_does_not_read_them() {
    on_each_layout(|layout, settings| {
        // If the log has its own executor, the other roles keep running while the disk is stalled.
        if layout.starts_with("log=") {
            check_sessions_survive_a_stalled_disk(settings);
        }
    });
}

fn check_sessions_survive_a_stalled_disk(settings: Settings) {
    let server = start(settings.disk_that_stalls());
    let of = |timeout_ms| {
        let handshake = Handshake {
            timeout_ms,
            ..Handshake::default()
        };
        Session::handshake(server.address(), &handshake).expect("a session")
    };
    let mut writer = of(60_000);
    writer.create("/large", b"", 0).expect("a fresh server");
    let mut held = of(4_000);
    let _silent = of(16_000);
    let body = Writer::new()
        .string("/large")
        .buffer(Some(&vec![7; LARGE]))
        .int(-1)
        .done();
    // Freezing first flushes the file system, which can take longer than the session's timeout.
    let disk = thread::scope(|scope| {
        let freezing = scope.spawn(|| server.disk().expect("the server has its own disk").stall());
        until("the disk is frozen", || {
            held.call(opcode::PING, &[]).expect("the session is alive");
            freezing.is_finished()
        });
        freezing.join().expect("the disk can be frozen")
    });
    // Send more writes than may be queued for the disk.
    let asked: Vec<i32> = (0..6).map(|_| writer.send(opcode::SET_DATA, &body)).collect();
    until("the server stops reading the writer", || {
        metric(server.address(), "zk_connections_not_read") > 0
    });
    held.send(opcode::SET_DATA, &body);
    // This session's pings are queued after a request that the server does not read. Another session, with four times
    // its timeout, sends nothing.
    until("the silent session expires", || {
        held.connection()
            .send_frame(&Writer::new().int(-2).int(opcode::PING).done());
        metric(server.address(), "zk_stale_sessions_expired") > 0
    });
    drop(disk);
    assert_eq!(held.receive_reply().expect("the session is still alive").err, code::OK);
    for _ in asked {
        assert_eq!(
            writer.receive_reply().expect("the session is still alive").err,
            code::OK
        );
    }
}

#[test]
fn memory_is_released_after_large_replies() {
    const CHILDREN: usize = 100_000;
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    session.create("/l", b"", 0).expect("a fresh server");
    for first in (0..CHILDREN).step_by(1000) {
        let child = |writer: Writer, number: usize| {
            let path = format!("/l/{number:026}");
            writer
                .int(opcode::CREATE)
                .byte(0)
                .int(-1)
                .string(&path)
                .buffer(None)
                .open_acl()
                .int(0)
        };
        let multi = (first..first + 1000)
            .fold(Writer::new(), child)
            .int(-1)
            .byte(1)
            .int(-1)
            .done();
        session.call(opcode::MULTI, &multi).expect("all are new");
    }
    let before = rss_mib(&server);
    let list = Writer::new().string("/l").byte(0).done();
    let mut readers: Vec<Session> = (0..60).map(|_| Session::open(server.address())).collect();
    for reader in &mut readers {
        reader.send(opcode::GET_CHILDREN, &list);
    }
    // If the clients read earlier, they could keep pace with a slow server, which would then have no memory to release.
    until("the replies use memory", || grown(&server, before) > 50);
    for reader in &mut readers {
        reader.receive_reply().expect("a list");
    }
    until("the memory is released", || grown(&server, before) < 30);
}
