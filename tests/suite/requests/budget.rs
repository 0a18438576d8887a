//! Limits on connection memory and fairness between clients: one client's load must not cause another's outage.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread};

use support::client::{Connection, Handshake, Session};
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, Reader, Writer, code, opcode, record};

use crate::requests::layouts::on_each_layout;
use crate::start;

/// A value length close to the maximum that a request may carry.
const LARGE_VALUE_LEN: usize = 1_000_000;

/// The number of clients that write large values, and the outstanding requests of each.
const WRITERS: usize = 20;
const OUTSTANDING: usize = 10;

const PING_XID: i32 = -2;

/// Returns the server's resident memory in MiB, without the pages of its executable. The kernel may drop those at any time.
pub(crate) fn rss_mib(server: &Server) -> usize {
    let process_id = server.process_id().expect("it runs");
    let status = fs::read_to_string(format!("/proc/{process_id}/status")).expect("Linux");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .expect("a process has memory");
    let kib: usize = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib / 1024
}

/// Receives the next reply, and checks that its request has succeeded.
#[track_caller]
fn expect_success(session: &mut Session) {
    let reply = session.receive_reply().expect("the session is alive");
    assert_eq!(reply.err, code::OK);
}

/// Keeps the log busy with large writes while `action` runs. `action` receives the count of answered writes.
fn among_large_writers(server: &Server, action: impl FnOnce(&AtomicUsize)) {
    let answers = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let body = record::set_data("/large", &vec![7; LARGE_VALUE_LEN], ANY_VERSION);
    let write = || {
        let mut session = Session::open(server.address());
        for _ in 0..OUTSTANDING {
            session.send(opcode::SET_DATA, &body);
        }
        // Each reply is followed by a new request, so at most `OUTSTANDING` are unanswered at any time.
        expect_success(&mut session);
        while !is_over.load(Ordering::Relaxed) {
            session.send(opcode::SET_DATA, &body);
            expect_success(&mut session);
            answers.fetch_add(1, Ordering::Relaxed);
        }
        for _ in 1..OUTSTANDING {
            expect_success(&mut session);
        }
    };

    thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(write);
        }
        until("the writers are running", || answers.load(Ordering::Relaxed) > WRITERS);
        let _stop_writers = on_drop(|| is_over.store(true, Ordering::Relaxed));
        action(&answers);
    });
}

/// Runs a closure on drop. Without it, threads that wait for a stop flag would hang a failing test.
struct OnDrop<F: Fn()> {
    action: F,
}

fn on_drop<F: Fn()>(action: F) -> OnDrop<F> {
    OnDrop { action }
}

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.action)();
    }
}

#[test]
#[ignore = "takes long"]
fn small_requests_do_not_wait_for_later_large_writes() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut small_client = Session::open(server.address());
        small_client.create("/small", b"", PERSISTENT).expect("a fresh server");
        small_client.create("/large", b"", PERSISTENT).expect("a fresh server");
        among_large_writers(&server, |answers| {
            for turn in 0..20 {
                let before = answers.load(Ordering::Relaxed);
                if turn % 2 == 0 {
                    small_client.get("/small", false).expect(layout);
                } else {
                    small_client.set("/small", &[turn], ANY_VERSION).expect(layout);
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

/// Returns by how many MiB the server's RSS exceeds `baseline_mib`.
fn growth_mib(server: &Server, baseline_mib: usize) -> usize {
    rss_mib(server).saturating_sub(baseline_mib)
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
    session
        .set("/small", b"1", ANY_VERSION)
        .expect("a small write is answered");
    let (data, _) = session.get("/small", false).expect("a small read is answered");
    assert_eq!(data, Some(b"1".to_vec()));
}

#[test]
#[ignore = "takes long"]
fn partial_frames_share_one_budget() {
    let server = start(with_small_budget());
    let mut small_client = Session::open(server.address());
    small_client.create("/small", b"", PERSISTENT).expect("a fresh server");
    let baseline_mib = rss_mib(&server);

    // Together, the 150 partial frames have 105 MB, which is far more than the budget and the overhead.
    let announced_len = 1_000_000;
    let partial_frame = Writer::new().int(announced_len).raw(&vec![0; 700_000]).done();
    let mut stalled: Vec<Session> = (0..150).map(|_| Session::open(server.address())).collect();
    for session in &mut stalled {
        session.connection().send(&partial_frame);
        assert_served(&mut small_client);
    }
    let growth = growth_mib(&server, baseline_mib);
    assert!(growth < BUDGET_MIB + OVERHEAD_MIB, "{growth} MiB more");

    // Stalled connections are closed to make room for active ones.
    let large = vec![7; 900_000];
    small_client
        .set("/small", &large, ANY_VERSION)
        .expect("a large write finds room");
    let (data, _) = small_client.get("/small", false).expect("a large read, too");
    assert_eq!(data, Some(large));
}

#[test]
#[ignore = "takes long"]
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
#[ignore = "takes long"]
fn watchers_that_do_not_read_share_one_budget() {
    let server = start(with_small_budget());
    let mut small_client = Session::open(server.address());
    small_client.create("/small", b"", PERSISTENT).expect("a fresh server");
    // A notification is as long as its path.
    let path = format!("/{}", "w".repeat(50_000));
    small_client.create(&path, b"", PERSISTENT).expect("a fresh server");
    let baseline_mib = rss_mib(&server);

    let persistent_mode = 0;
    let persistent = Writer::new().string(&path).int(persistent_mode).done();
    let mut non_readers: Vec<Session> = (0..40).map(|_| Session::open(server.address())).collect();
    for session in &mut non_readers {
        session.call(opcode::ADD_WATCH, &persistent).expect("a watch");
    }

    // The 300 notifications for each of 40 watchers would take 600 MB.
    let mut peak_mib = 0;
    for _ in 0..300 {
        small_client.set(&path, b"", ANY_VERSION).expect("a write is answered");
        peak_mib = peak_mib.max(growth_mib(&server, baseline_mib));
    }

    assert!(peak_mib < BUDGET_MIB + OVERHEAD_MIB, "{peak_mib} MiB more");
    assert!(metric(server.address(), "zk_connections_let_go") > 0);
    assert_eq!(
        metric(server.address(), "zk_connection_memory_limit_bytes"),
        (BUDGET_MIB as i64) << 20
    );
    assert_served(&mut small_client);
}

fn multi_read(paths: &[&str]) -> Vec<u8> {
    wire::multi(paths.iter().map(|path| (opcode::GET_DATA, record::read(path, false))))
}

#[test]
#[ignore = "takes long"]
fn unread_replies_share_one_budget() {
    const VALUE_LEN: usize = 8_000;
    const READS: usize = 900;
    const LARGER_BUDGET_MIB: usize = 64;

    let server = start(Settings::new().line("ringkeeper.connectionMemoryMb", LARGER_BUDGET_MIB));
    let mut small_client = Session::open(server.address());
    small_client.create("/small", b"", PERSISTENT).expect("a fresh server");
    small_client
        .create("/value", &[5; VALUE_LEN], PERSISTENT)
        .expect("a fresh server");
    let baseline_mib = rss_mib(&server);

    // Each client's 27 kB request produces a 7 MB reply.
    let body = multi_read(&["/value"; READS]);
    let mut non_readers: Vec<Session> = (0..60).map(|_| Session::open(server.address())).collect();
    let mut peak_mib = 0;
    for session in &mut non_readers {
        session.send(opcode::MULTI_READ, &body);
        session.send(opcode::MULTI_READ, &body);
        assert_served(&mut small_client);
        peak_mib = peak_mib.max(growth_mib(&server, baseline_mib));
    }

    let mut reader = Session::open(server.address());
    let reply = reader
        .call(opcode::MULTI_READ, &body)
        .expect("a client that reads only has to wait");
    assert!(reply.len() > READS * VALUE_LEN);
    assert_served(&mut small_client);
    peak_mib = peak_mib.max(growth_mib(&server, baseline_mib));
    assert!(peak_mib < LARGER_BUDGET_MIB + OVERHEAD_MIB, "{peak_mib} MiB more");
}

/// Encodes a multi that sets `/first` and `/last` to `value`.
fn set_first_and_last(value: u32) -> Vec<u8> {
    let set = |path| record::set_data(path, &value.to_be_bytes(), ANY_VERSION);
    wire::multi([(opcode::SET_DATA, set("/first")), (opcode::SET_DATA, set("/last"))])
}

#[test]
#[ignore = "takes long"]
fn a_long_multi_read_sees_one_consistent_state() {
    // The lengths of the parts of a reply. Each result is a header, a value with its length, and a Stat. One more
    // header ends the reply.
    const HEADER_LEN: usize = 9;
    const INT_LEN: usize = 4;
    const STAT_LEN: usize = 68;

    let server = start(Settings::new());
    let mut writer = Session::open(server.address());
    for path in ["/first", "/middle", "/last"] {
        writer.create(path, &[0; 4], PERSISTENT).expect("a fresh server");
    }

    // The multiRead does far more than one turn's work between the two znodes that change.
    let paths: Vec<&str> = [&["/first"][..], &["/middle"; 5_000], &["/last"]].concat();
    let body = multi_read(&paths);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut value = 0;
            while !is_over.load(Ordering::Relaxed) {
                value += 1;
                writer.call(opcode::MULTI, &set_first_and_last(value)).expect("a multi");
            }
        });

        let _stop_writers = on_drop(|| is_over.store(true, Ordering::Relaxed));
        let mut reader = Session::open(server.address());
        let mut previous = 0;
        for _ in 0..50 {
            reader.exists("/first", true).expect("it is there");
            let reply = reader.call(opcode::MULTI_READ, &body).expect("an answer");
            let value_at = |offset: usize| Reader::new(&reply[offset..]).int().expect("four bytes");
            let first = value_at(HEADER_LEN + INT_LEN);
            let last = value_at(reply.len() - HEADER_LEN - STAT_LEN - INT_LEN);
            assert_eq!(first, last, "one reply mixes two states of the tree");
            assert!(first >= previous, "the value went backwards");
            previous = first;
        }
    });
}

#[test]
#[ignore = "takes long"]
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
    let open_with_timeout = |timeout_ms| {
        let handshake = Handshake {
            timeout_ms,
            ..Handshake::default()
        };
        Session::handshake(server.address(), &handshake).expect("a session")
    };
    let mut writer = open_with_timeout(60_000);
    writer.create("/large", b"", PERSISTENT).expect("a fresh server");
    let mut blocked = open_with_timeout(4_000);
    let _silent = open_with_timeout(16_000);
    let body = record::set_data("/large", &vec![7; LARGE_VALUE_LEN], ANY_VERSION);

    // Freezing first flushes the file system, which can take longer than the session's timeout.
    let stall = thread::scope(|scope| {
        let freezing = scope.spawn(|| server.disk().expect("the server has its own disk").stall());
        until("the disk is frozen", || {
            blocked.call(opcode::PING, &[]).expect("the session is alive");
            freezing.is_finished()
        });
        freezing.join().expect("the disk can be frozen")
    });

    // Send more writes than may be queued for the disk.
    let xids: Vec<i32> = (0..6).map(|_| writer.send(opcode::SET_DATA, &body)).collect();
    until("the server stops reading the writer", || {
        metric(server.address(), "zk_connections_not_read") > 0
    });
    blocked.send(opcode::SET_DATA, &body);

    // The pings of `blocked` are queued after a write that the server does not read, so the server cannot see them.
    // `_silent` sends nothing and has four times the timeout. Once it has expired, `blocked` has therefore been unheard
    // for longer than its own timeout, and must still be alive.
    until("the silent session expires", || {
        let ping = wire::request(PING_XID, opcode::PING, &[]);
        blocked.connection().send_frame(&ping);
        metric(server.address(), "zk_stale_sessions_expired") > 0
    });

    drop(stall);
    expect_success(&mut blocked);
    for _ in xids {
        expect_success(&mut writer);
    }
}

#[test]
#[ignore = "takes long"]
fn memory_is_released_after_large_replies() {
    const CHILDREN: usize = 100_000;
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    session.create("/l", b"", PERSISTENT).expect("a fresh server");
    for first in (0..CHILDREN).step_by(1000) {
        let mut creates = Vec::new();
        for number in first..first + 1000 {
            let path = format!("/l/{number:026}");
            let create = Writer::new().string(&path).buffer(None).open_acl().int(PERSISTENT);
            creates.push((opcode::CREATE, create.done()));
        }
        session.call(opcode::MULTI, &wire::multi(creates)).expect("all are new");
    }

    // Each of the 60 replies takes 3 MB. The bounds on the growth below are small parts of their sum.
    let baseline_mib = rss_mib(&server);
    // The replies to plain lists would share their memory.
    let list = wire::multi([(opcode::GET_CHILDREN, record::read("/l", false))]);
    let mut readers: Vec<Session> = (0..60).map(|_| Session::open(server.address())).collect();
    for reader in &mut readers {
        reader.send(opcode::MULTI_READ, &list);
    }

    // If the clients read earlier, they could keep pace with a slow server, which would then have no memory to release.
    until("the replies use memory", || growth_mib(&server, baseline_mib) > 50);
    for reader in &mut readers {
        reader.receive_reply().expect("a list");
    }
    until("the memory is released", || growth_mib(&server, baseline_mib) < 30);
}
