//! The load generator, checked against a stub server with known delays and against a real server.
//!
//! Only lower bounds on latency are asserted, because a busy machine can make replies later but never earlier.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use load::measurement::Measurement;
use load::outcome::MixResult;
use load::plan::{Load, LoadError};
use load::progress::{Phase, Progress};
use load::workload::{Operation, Pace};
use proto::jute::encode;
use proto::record::{ConnectResponse, GetChildrenResponse, NO_WATCH, PASSWORD_LEN, ReplyHeader};
use support::client::Session;
use support::command::run;
use support::server::Settings;
use support::wire::{Reader, code, frame, opcode};

use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::frames::{opcode_of, read_frame};
use crate::start;

/// How long a load may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// A server that answers every request with success, after a configurable delay.
struct Stub {
    address: SocketAddr,
    /// The number of getData requests received.
    gets: AtomicU64,
    /// The number of open connections.
    open: AtomicU64,
    /// Returns how long the nth getData waits.
    delay: Box<dyn Fn(u64) -> Duration + Send + Sync>,
    /// Held during a delay, so that the requests of all connections wait for it.
    busy: Mutex<()>,
}

impl Stub {
    /// Starts a stub. `delay` returns how long the nth getData waits, which also delays all later requests.
    fn start(delay: impl Fn(u64) -> Duration + Send + Sync + 'static) -> Arc<Stub> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        let stub = Arc::new(Stub {
            address: listener.local_addr().expect("the listener is bound"),
            gets: AtomicU64::new(0),
            open: AtomicU64::new(0),
            delay: Box::new(delay),
            busy: Mutex::new(()),
        });

        // This thread runs until the process exits. Its clients disconnect earlier.
        let acceptor = Arc::clone(&stub);
        thread::spawn(move || acceptor.accept(&listener));
        stub
    }

    /// Serves each connection on a thread of its own.
    fn accept(self: Arc<Stub>, listener: &TcpListener) {
        for stream in listener.incoming() {
            let mut stream = stream.expect("accepting a connection succeeds");
            let stub = Arc::clone(&self);
            stub.open.fetch_add(1, Ordering::Relaxed);
            thread::spawn(move || {
                // Every connection ends with an error, when the client closes it.
                let _ = stub.serve(&mut stream);
                stub.open.fetch_sub(1, Ordering::Relaxed);
            });
        }
    }

    fn serve(&self, stream: &mut TcpStream) -> io::Result<()> {
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: 30_000,
            session_id: 1,
            password: Some(&[0; PASSWORD_LEN]),
            read_only: Some(false),
        };
        let _handshake = read_frame(stream)?;
        stream.write_all(&frame(&encode(&response)))?;

        loop {
            let request = read_frame(stream)?;
            stream.write_all(&frame(&self.answer(&request)))?;
        }
    }

    /// Returns the reply to a request, after any delay.
    fn answer(&self, request: &[u8]) -> Vec<u8> {
        let xid = Reader::new(request).int().expect("a request starts with its xid");
        let op = opcode_of(request);

        let busy = self.busy.lock().expect("the mutex is not poisoned");
        if op == opcode::GET_DATA {
            let number = self.gets.fetch_add(1, Ordering::Relaxed);
            thread::sleep((self.delay)(number));
        }
        drop(busy);

        let mut reply = encode(&ReplyHeader {
            xid,
            zxid: 1,
            err: code::OK,
        });
        if op == opcode::GET_CHILDREN {
            reply.extend_from_slice(&encode(&GetChildrenResponse { children: Vec::new() }));
        }
        reply
    }
}

/// Returns a load of reads from four sessions.
fn read_load(stub: &Stub, pace: Pace, time: Duration) -> Load {
    Load {
        sessions: 4,
        mixes: vec!["get".parse().expect("a mix")],
        pace,
        nodes: 10,
        warm_up: Duration::ZERO,
        time,
        // A stub stores no znodes.
        keep: true,
        ..Load::of(vec![stub.address])
    }
}

/// Runs [`read_load`], and returns its only result.
fn run_reads(stub: &Stub, pace: Pace, time: Duration) -> MixResult {
    read_load(stub, pace, time)
        .run(&|_| {})
        .expect("the stub answers everything")
        .remove(0)
}

#[test]
fn a_known_delay_is_reported_and_no_answer_is_missing() {
    let stub = Stub::start(|_| Duration::from_millis(5));
    let outcome = run_reads(&stub, Pace::Outstanding(1), Duration::from_secs(1));
    let latencies = &outcome.of(Operation::Get).latencies;
    assert_eq!(latencies.len(), stub.gets.load(Ordering::Relaxed));

    // No latency is below the 5 ms of the stub, less 0.1 % for the histogram's rounding error.
    assert!(latencies.min() >= 4_995_000, "{} ns", latencies.min());

    let started = Instant::now();
    while stub.open.load(Ordering::Relaxed) > 0 {
        assert!(started.elapsed() < LIMIT, "a finished load still holds connections");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Checks for coordinated omission. A closed loop would report only four slow replies, for the requests sent before the
/// stall.
#[test]
fn a_stall_counts_for_the_requests_that_it_delayed() {
    let stalled_request = 200;
    let stall = move |number| {
        if number == stalled_request {
            Duration::from_millis(500)
        } else {
            Duration::ZERO
        }
    };

    let stub = Stub::start(stall);
    let outcome = run_reads(&stub, Pace::Even(1_000.0), Duration::from_secs(1));
    let latencies = &outcome.of(Operation::Get).latencies;
    assert_eq!(latencies.len(), 1_000);
    assert_eq!(stub.gets.load(Ordering::Relaxed), 1_000);

    // One request is due every millisecond. Those due in the first 400 ms of the stall wait for at least 100 ms.
    let slow_ns = 100_000_000;
    let slow = latencies.count_between(slow_ns, u64::MAX);
    assert!(
        slow >= 399,
        "only {slow} of the requests due in the stall's first 400 ms waited for 100 ms or more"
    );
}

/// The stub takes 2 ms per request, so it handles at most 500 per second. At 600 per second for half a second, the last
/// request would wait 100 ms, which is twice the latency limit. The search must therefore end below 600.
#[test]
fn the_rate_search_does_not_exceed_the_servers_capacity() {
    let stub = Stub::start(|_| Duration::from_millis(2));
    let mut load = read_load(&stub, Pace::Even(400.0), Duration::from_millis(500));
    load.p99_max = Some(Duration::from_millis(50));

    let results = load.run(&|_| {}).expect("the stub answers everything");
    // On a busy host, the search may find no rate that meets the latency limit.
    if let Some(found) = results.first() {
        assert!(matches!(found.pace, Pace::Even(rate) if rate < 600.0));
    }
}

/// Requests that cannot be sent are queued in memory. With values this long, that would take gigabytes.
#[test]
fn a_stalled_server_does_not_cause_unbounded_memory_use() {
    let stub = Stub::start(|_| Duration::from_secs(1));
    let mut load = read_load(&stub, Pace::Even(1_000.0), Duration::from_secs(30));
    load.mixes = vec!["get=1,set=9".parse().expect("a mix")];
    load.values = "1000000".parse().expect("a length");

    assert!(matches!(load.run(&|_| {}), Err(LoadError::Behind)));
}

/// Regression: closing a session that had reached its limit of outstanding requests panicked.
#[test]
fn a_full_session_ends_the_benchmark_with_an_error() {
    const OUTSTANDING_MAX: usize = 1 << 18;
    let stub = Stub::start(|_| LIMIT);
    let load = read_load(&stub, Pace::Outstanding(OUTSTANDING_MAX + 1), LIMIT);

    assert!(matches!(load.run(&|_| {}), Err(LoadError::Behind)));
}

/// Regression: an operation failed with "no response" once it had waited for the timeout, however many replies came.
#[test]
fn a_server_that_falls_behind_is_reported_with_the_rate_that_it_reached() {
    // The 1,000 requests take at least 6 s, so the last waits longer than the timeout.
    let stub = Stub::start(|_| Duration::from_millis(6));
    let mut load = read_load(&stub, Pace::Even(1_000.0), Duration::from_secs(1));
    load.response_timeout = Duration::from_secs(4);

    let outcome = load.run(&|_| {}).expect("replies keep arriving").remove(0);
    assert_eq!(outcome.answered(), 1_000);
    let missed = Measurement::from(&outcome).missed_rate.expect("the stub is too slow");
    assert!(missed.reached < 200.0, "{missed:?}");
}

#[test]
fn a_server_that_stops_replying_ends_the_benchmark() {
    let stub = Stub::start(|_| LIMIT);
    let mut load = read_load(&stub, Pace::Outstanding(1), Duration::from_secs(1));
    load.response_timeout = Duration::from_secs(4);

    let error = load.run(&|_| {}).err().expect("no get has a reply");
    assert_eq!(error.to_string(), "no response within 4 s");
}

#[test]
fn a_load_of_every_operation_leaves_the_tree_unchanged() {
    let server = start(Settings::new());
    let address = server.address().to_string();
    let mut session = Session::open(server.address());
    let before = session.children("/", NO_WATCH);

    let operations: Vec<&str> = Operation::ALL.iter().map(|operation| operation.name()).collect();
    let mix = format!("--mix={}", operations.join(","));
    let words = [
        "--rate=600",
        "--time=1",
        "--warm-up=0",
        "--nodes=50",
        "--sessions=3",
        "--idle=5",
        &mix,
    ];

    let result = server.directory().join("result.json");
    let mut bench = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    bench.args(["bench", "--server", &address, "--json"]);
    bench.arg(&result).args(words);
    let table = run(&mut bench, LIMIT).expect_success("a load").stdout;

    let mut report = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    report.args(["bench", "report"]).arg(&result);
    let report = run(&mut report, LIMIT).expect_success("a report").stdout;

    for operation in operations {
        assert_contains(&report, operation);
        let row = table
            .lines()
            .find(|line| line.split_whitespace().next() == Some(operation));
        let figures: Vec<&str> = row.expect(&table).split_whitespace().collect();
        let refused_and_lost = &figures[3..5];
        assert_eq!(
            refused_and_lost,
            ["0", "0"],
            "no request may be refused or lost: {table}"
        );
    }
    assert_eq!(session.children("/", NO_WATCH), before);
    session.close();
}

/// The sessions survive, and the requests that became due during the outage are sent when the server is back.
#[test]
fn a_server_restart_is_reported_as_a_gap() {
    let mut server = start(Settings::new());
    let load = Load {
        sessions: 4,
        pace: Pace::Even(200.0),
        nodes: 10,
        warm_up: Duration::ZERO,
        time: Duration::from_secs(3),
        ..Load::of(vec![server.address()])
    };

    let parent = load.parent();
    let measurement_start = Arc::new(Barrier::new(2));
    let start_for_load = Arc::clone(&measurement_start);
    let address = server.address();

    let loading = thread::spawn(move || {
        let progress = |progress: Progress<'_>| {
            if matches!(progress, Progress::Phase(Phase::Measuring(_))) {
                start_for_load.wait();
            }
        };
        load.run(&progress).expect("the server comes back").remove(0)
    });

    measurement_start.wait();
    server.kill();
    let outage = Duration::from_millis(300);
    thread::sleep(outage);
    server.restart();
    let outcome = loading.join().expect("the load ends");

    assert_outage_is_reported(&outcome, outage);

    let mut session = Session::open(address);
    let is_deleted = session.exists(&parent, NO_WATCH).is_err();
    assert!(is_deleted, "the load must delete its znodes");
    session.close();
}

/// Checks that every session has survived an `outage` and reports it as a gap, and that no request is unaccounted for.
fn assert_outage_is_reported(outcome: &MixResult, outage: Duration) {
    for session in &outcome.sessions {
        assert!(session.losses >= 1);
        assert_eq!(session.expiries, 0);
        assert!(session.gap.longest >= outage);
    }
    assert!(outcome.count.longest_gap() >= outage);

    // The load sends 200 requests per second for 3 seconds.
    let lost: u64 = outcome.count.tallies.iter().map(|tally| tally.lost).sum();
    assert_eq!(
        outcome.answered() + lost,
        600,
        "every request must be answered or counted as lost"
    );
}

/// Regression: they were missing from the report, and the session of a closed loop sent no further request.
#[test]
fn requests_to_a_silent_server_count_as_lost_and_are_replaced() {
    let server = start(Settings::new().line("minSessionTimeout", 1_000));
    let load = Load {
        sessions: 1,
        session_timeout: Duration::from_secs(1),
        pace: Pace::Outstanding(1),
        nodes: 10,
        warm_up: Duration::ZERO,
        time: LIMIT,
        ..Load::of(vec![server.address()])
    };

    let has_paused = Cell::new(false);
    let has_loss = Cell::new(false);
    let has_resumed = Cell::new(false);
    let progress = |progress: Progress<'_>| {
        let Progress::Second(second) = progress else { return };
        if !has_paused.replace(true) {
            server.send_signal("STOP");
        } else if !has_loss.get() && second.errors > 0 {
            has_loss.set(true);
            server.send_signal("CONT");
        } else if has_loss.get() && second.succeeded > 0 {
            has_resumed.set(true);
            load.stop.store(true, Ordering::Relaxed);
        }
    };
    let total = load.run(&progress).expect("the server resumes")[0].total();
    assert!(has_resumed.get());
    // Regression: a lost request had no latency, so a longer pause had the better p99.
    assert_eq!(total.latencies.len(), total.answers() + total.lost);
    let silence_ns = 666_000_000;
    assert!(total.latencies.max() >= silence_ns);
}

/// Regression: the time of lost requests ended with the measurement, so a long outage looked like a short one.
#[test]
fn an_outage_that_outlasts_the_measurement_counts_in_full() {
    let server = start(Settings::new().line("minSessionTimeout", 1_000));
    let load = Load {
        sessions: 1,
        session_timeout: Duration::from_secs(1),
        pace: Pace::Even(100.0),
        nodes: 10,
        warm_up: Duration::ZERO,
        time: Duration::from_secs(1),
        keep: true,
        ..Load::of(vec![server.address()])
    };

    let seconds = Cell::new(0);
    let progress = |progress: Progress<'_>| match progress {
        Progress::Phase(Phase::Measuring(..)) => server.send_signal("STOP"),
        Progress::Second(_) if seconds.replace(seconds.get() + 1) == 3 => server.send_signal("CONT"),
        _ => {}
    };
    let total = load.run(&progress).expect("the server resumes")[0].total();
    assert!(total.latencies.max() >= 3_000_000_000, "{}", total.latencies.max());
}

/// A closed loop used to send its queued request only with the next ping, so a reconnect seemed to take a third of the
/// session timeout. With this test's long timeout, the load would give up on the reply before that ping.
#[test]
fn a_closed_loop_sends_its_queued_request_when_it_reconnects() {
    let server = RefCell::new(start(Settings::new().line("maxSessionTimeout", 600_000)));
    let load = Load {
        sessions: 1,
        session_timeout: Duration::from_secs(600),
        stop_timeout: LIMIT,
        pace: Pace::Outstanding(1),
        nodes: 10,
        warm_up: Duration::ZERO,
        time: LIMIT,
        ..Load::of(vec![server.borrow().address()])
    };

    let restart = |progress: Progress<'_>| {
        if matches!(progress, Progress::Second(_)) && !load.stop.load(Ordering::Relaxed) {
            server.borrow_mut().kill();
            server.borrow_mut().restart();
            load.stop.store(true, Ordering::Relaxed);
        }
    };
    let outcome = load.run(&restart).expect("the queued request is answered").remove(0);
    let lost: u64 = outcome.count.tallies.iter().map(|tally| tally.lost).sum();
    // Only the request that was outstanding at the kill is lost.
    assert_eq!(lost, 1);
}

#[test]
fn an_unreachable_server_is_an_error() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    let refused = run(command.args(["bench", "--server", "127.0.0.1:1"]), LIMIT);
    assert_refused(&refused, "127.0.0.1:1: ");
}
