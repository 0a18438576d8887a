//! Measures how long writes are unavailable when the leader is lost.
//!
//! ```text
//! failover [--ensemble K,K,K]... [--fault kill|stop|end] [--rounds N] [--clients N] [--tick-ms N] [--sync-limit N]
//!          [--ringkeeper PATH]
//! ```
//!
//! Each ensemble is started once and then runs several rounds. In a round, all clients write continuously, the leader
//! receives SIGKILL, SIGSTOP or SIGTERM, the clients resume writing, and the member rejoins. All ensembles are measured
//! in the same run.
//!
//! A gap is the time between two acknowledged writes. It is reported across all clients, and for the client with the
//! longest gap. The program only reports measurements; there is no pass or fail threshold.
//!
//! Clients are assigned to members round-robin and move to the next member as soon as theirs fails. The connect timeout
//! is 10 ms. The handshake and write timeouts are longer, and matter for members that accept a connection but do not
//! respond.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::env;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use support::client::{Connection, Handshake, Session};
use support::ensemble::{Ensemble, LIMIT, Settings};
use support::server::Kind;
use support::wire::{ANY_VERSION, code, create_mode, opcode, record};

/// The connect timeout.
const CONNECT_LIMIT: Duration = Duration::from_millis(10);
/// The handshake timeout. It allows for the member validating the session with the leader.
const HANDSHAKE_LIMIT: Duration = Duration::from_millis(250);
/// How long a client waits for a write before it tries another member.
const WRITE_LIMIT: Duration = Duration::from_millis(1_000);
/// The delay between connection attempts. Six clients in a busy loop would take CPU time from the election.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(2);
/// How long clients write before the first fault, to warm up the JVMs.
const WARM_UP: Duration = Duration::from_secs(5);
/// The number of writes that each client must complete after the fault before a round ends.
const WRITES_AFTER: usize = 50;
/// The value that the clients write.
const VALUE: [u8; 100] = [7; 100];

/// The command line.
struct Options {
    ensembles: Vec<Vec<Kind>>,
    faults: Vec<Fault>,
    rounds: usize,
    clients: usize,
    tick_ms: u32,
    sync_limit: u32,
}

/// How the leader is lost.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A crash (SIGKILL).
    Kill,
    /// A hang (SIGSTOP).
    Stop,
    /// A graceful shutdown (SIGTERM).
    End,
}

fn main() -> ExitCode {
    match parse(env::args().skip(1)) {
        Ok(options) => {
            options.run();
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("{problem}; the options are documented in tests/support/bin/failover.rs");
            ExitCode::from(2)
        }
    }
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut ensembles = Vec::new();
    let mut ringkeeper = PathBuf::from("ringkeeper");
    let mut options = Options {
        ensembles: Vec::new(),
        faults: Vec::new(),
        rounds: 5,
        clients: 6,
        // The values from ZooKeeper's sample configuration.
        tick_ms: 2_000,
        sync_limit: 5,
    };

    while let Some(name) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{name} requires a value"))?;
        let number = || value.parse::<u32>().map_err(|error| format!("{name} {value}: {error}"));
        match (name.as_str(), value.as_str()) {
            ("--ensemble", _) => ensembles.push(value),
            ("--ringkeeper", _) => ringkeeper = PathBuf::from(value),
            ("--fault", "kill") => options.faults.push(Fault::Kill),
            ("--fault", "stop") => options.faults.push(Fault::Stop),
            ("--fault", "end") => options.faults.push(Fault::End),
            ("--rounds", _) => options.rounds = number()?.max(1) as usize,
            ("--clients", _) => options.clients = number()?.max(1) as usize,
            ("--tick-ms", _) => options.tick_ms = number()?,
            ("--sync-limit", _) => options.sync_limit = number()?,
            _ => return Err(format!("invalid option: {name} {value}")),
        }
    }

    if ensembles.is_empty() {
        ensembles.push("zookeeper395,zookeeper395,zookeeper395".to_owned());
    }
    if options.faults.is_empty() {
        options.faults = vec![Fault::Kill, Fault::Stop];
    }
    for names in &ensembles {
        options.ensembles.push(Kind::parse_list(names, &ringkeeper)?);
    }
    Ok(options)
}

impl Options {
    fn run(&self) {
        println!(
            "{} rounds, {} clients, tickTime {} ms, syncLimit {}; gaps in ms as min / median / max",
            self.rounds, self.clients, self.tick_ms, self.sync_limit
        );
        for kinds in &self.ensembles {
            self.measure(kinds);
        }
    }

    /// Starts one ensemble, and prints one line for each kind of fault.
    fn measure(&self, kinds: &[Kind]) {
        let names: Vec<String> = kinds.iter().map(Kind::to_string).collect();
        let names = names.join(",");

        let settings = Settings::new()
            .line("tickTime", self.tick_ms)
            .line("syncLimit", self.sync_limit);
        let mut ensemble = Ensemble::start(kinds, settings);
        let writers = Writers::start(&ensemble.addresses(), self.clients);
        thread::sleep(WARM_UP);

        for &fault in &self.faults {
            let gaps: Vec<Gap> = (0..self.rounds)
                .map(|_| round(&mut ensemble, &writers, fault))
                .collect();
            let all = spread(gaps.iter().map(|gap| gap.all_clients).collect());
            let slowest = spread(gaps.iter().map(|gap| gap.slowest_client).collect());
            println!("{names}, {fault:?}: all clients {all}, the slowest client {slowest}");
        }
        writers.finish();
    }
}

/// The longest intervals without an acknowledged write around a fault.
struct Gap {
    all_clients: Duration,
    slowest_client: Duration,
}

/// Injects `fault` into the leader, measures the gap, and brings that member back.
fn round(ensemble: &mut Ensemble, writers: &Writers, fault: Fault) -> Gap {
    let leader = ensemble.wait_for_leader();
    writers.clear_times();
    writers.wait(WRITES_AFTER);

    match fault {
        Fault::Kill => ensemble.kill(leader),
        Fault::Stop => ensemble.stop(leader),
        Fault::End => ensemble.terminate(leader),
    }

    // A write that was in flight during the fault is counted too, but that is at most one of many per client.
    writers.wait(WRITES_AFTER);
    let gap = writers.gap();
    eprintln!(
        "{fault:?} of member {leader}: {} ms, {} ms",
        gap.all_clients.as_millis(),
        gap.slowest_client.as_millis()
    );

    match fault {
        Fault::Kill | Fault::End => ensemble.restart(leader),
        Fault::Stop => ensemble.cont(leader),
    }
    ensemble.wait_for_agreement();
    gap
}

/// Formats the minimum, the median and the maximum in milliseconds.
fn spread(mut gaps: Vec<Duration>) -> String {
    gaps.sort_unstable();
    let min = gaps[0].as_millis();
    let median = gaps[gaps.len() / 2].as_millis();
    let max = gaps[gaps.len() - 1].as_millis();
    format!("{min} / {median} / {max}")
}

/// Returns the longest interval between two consecutive times in a sorted list.
fn longest_interval(times: &[Instant]) -> Duration {
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// A set of clients that write continuously.
struct Writers {
    shared: Arc<WriterState>,
    clients: Vec<JoinHandle<()>>,
}

/// What the client threads share with the main thread.
struct WriterState {
    addresses: Vec<SocketAddr>,
    is_ending: AtomicBool,
    /// The number of acknowledged writes of each client.
    written: Vec<AtomicUsize>,
    /// The times at which each client's writes were acknowledged, since the last `clear_times`.
    times: Vec<Mutex<Vec<Instant>>>,
}

impl Writers {
    fn start(addresses: &[SocketAddr], clients: usize) -> Self {
        let shared = Arc::new(WriterState {
            addresses: addresses.to_vec(),
            is_ending: AtomicBool::new(false),
            written: (0..clients).map(|_| AtomicUsize::new(0)).collect(),
            times: (0..clients).map(|_| Mutex::default()).collect(),
        });
        let spawn = |index: usize| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || shared.write(index))
        };
        let clients = (0..clients).map(spawn).collect();
        Self { shared, clients }
    }

    /// Waits until each client has completed `writes` more writes.
    fn wait(&self, writes: usize) {
        let goals: Vec<usize> = self
            .shared
            .written
            .iter()
            .map(|count| count.load(Ordering::Relaxed) + writes)
            .collect();
        let deadline = Instant::now() + LIMIT;
        for (count, goal) in self.shared.written.iter().zip(goals) {
            while count.load(Ordering::Relaxed) < goal {
                assert!(Instant::now() < deadline, "timed out waiting for a client to write");
                thread::sleep(Duration::from_millis(1));
            }
        }
    }

    fn clear_times(&self) {
        for times in &self.shared.times {
            times.lock().expect("the lock is not poisoned").clear();
        }
    }

    fn gap(&self) -> Gap {
        let mut all_times = Vec::new();
        let mut slowest_client = Duration::ZERO;
        for times in &self.shared.times {
            let times = times.lock().expect("the lock is not poisoned").clone();
            slowest_client = slowest_client.max(longest_interval(&times));
            all_times.extend(times);
        }
        all_times.sort_unstable();
        Gap {
            all_clients: longest_interval(&all_times),
            slowest_client,
        }
    }

    fn finish(self) {
        self.shared.is_ending.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().expect("clients do not panic");
        }
    }
}

impl WriterState {
    /// Runs the client `index`: it sets its own znode until the end, and moves to the next member after each failure.
    fn write(&self, index: usize) {
        let path = format!("/client{index}");
        let mut member = index % self.addresses.len();
        let Some(mut session) = self.open_session(member) else {
            return;
        };
        session
            .create(&path, b"", create_mode::PERSISTENT)
            .expect("the znode does not exist in a new ensemble");

        let body = record::set_data(&path, &VALUE, ANY_VERSION);
        while !self.is_ending.load(Ordering::Relaxed) {
            let reply = session.try_call(opcode::SET_DATA, &body);
            if reply.is_ok_and(|reply| reply.err == code::OK) {
                self.record_write(index);
                continue;
            }

            member = (member + 1) % self.addresses.len();
            match self.connect(member, Some(&session)) {
                Some(found) => session = found,
                None => thread::sleep(ATTEMPT_PAUSE),
            }
        }
        session.close();
    }

    /// Retries until `member` grants a new session. Returns `None` if the run ends first.
    fn open_session(&self, member: usize) -> Option<Session> {
        while !self.is_ending.load(Ordering::Relaxed) {
            if let Some(session) = self.connect(member, None) {
                return Some(session);
            }
        }
        None
    }

    fn record_write(&self, index: usize) {
        self.times[index]
            .lock()
            .expect("the lock is not poisoned")
            .push(Instant::now());
        self.written[index].fetch_add(1, Ordering::Relaxed);
    }

    /// Resumes the session `old` on `member`, or opens a new one. Returns `None` if the member does not answer in time.
    fn connect(&self, member: usize, old: Option<&Session>) -> Option<Session> {
        let connection = Connection::try_open_within(self.addresses[member], CONNECT_LIMIT).ok()?;
        connection.set_limit(HANDSHAKE_LIMIT);
        let handshake = old.map_or_else(Handshake::default, Session::resume_handshake);
        let mut session = Session::handshake_on(connection, &handshake).ok()?;
        // If the session expired during a fault, all further writes would fail, so abort the run.
        assert!(session.id() != 0, "a session expired");
        session.connection().set_limit(WRITE_LIMIT);
        Some(session)
    }
}
