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
use support::wire::{Writer, opcode};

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

struct FailoverOptions {
    ensembles: Vec<Vec<Kind>>,
    faults: Vec<Fault>,
    rounds: usize,
    clients: usize,
    tick_ms: u32,
    sync_limit: u32,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Stop,
    /// A graceful shutdown (SIGTERM).
    End,
}

fn main() -> ExitCode {
    match parse(env::args().skip(1)) {
        Ok(plan) => {
            plan.run();
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("{problem}; the options are documented in tests/support/bin/failover.rs");
            ExitCode::from(2)
        }
    }
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<FailoverOptions, String> {
    let mut ensembles = Vec::new();
    let mut ringkeeper = PathBuf::from("ringkeeper");
    let mut plan = FailoverOptions {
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
            ("--fault", "kill") => plan.faults.push(Fault::Kill),
            ("--fault", "stop") => plan.faults.push(Fault::Stop),
            ("--fault", "end") => plan.faults.push(Fault::End),
            ("--rounds", _) => plan.rounds = number()?.max(1) as usize,
            ("--clients", _) => plan.clients = number()?.max(1) as usize,
            ("--tick-ms", _) => plan.tick_ms = number()?,
            ("--sync-limit", _) => plan.sync_limit = number()?,
            _ => return Err(format!("invalid option: {name} {value}")),
        }
    }
    if ensembles.is_empty() {
        ensembles.push("zookeeper395,zookeeper395,zookeeper395".to_owned());
    }
    if plan.faults.is_empty() {
        plan.faults = vec![Fault::Kill, Fault::Stop];
    }
    plan.ensembles = ensembles
        .iter()
        .map(|names| Kind::parse_list(names, &ringkeeper))
        .collect::<Result<_, _>>()?;
    Ok(plan)
}

impl FailoverOptions {
    fn run(&self) {
        println!(
            "{} rounds, {} clients, tickTime {} ms, syncLimit {}; gaps in ms as min / median / max",
            self.rounds, self.clients, self.tick_ms, self.sync_limit
        );
        for kinds in &self.ensembles {
            let names: Vec<String> = kinds.iter().map(Kind::to_string).collect();
            let settings = Settings::new()
                .line("tickTime", self.tick_ms)
                .line("syncLimit", self.sync_limit);
            let mut ensemble = Ensemble::start(kinds, settings);
            let fleet = Writers::start(&ensemble.addresses(), self.clients);
            thread::sleep(WARM_UP);
            for fault in &self.faults {
                let gaps: Vec<Gap> = (0..self.rounds).map(|_| round(&mut ensemble, &fleet, *fault)).collect();
                let of = |which: fn(&Gap) -> Duration| spread(gaps.iter().map(which).collect());
                let any = of(|gap| gap.all_clients);
                let slowest = of(|gap| gap.slowest_client);
                println!(
                    "{}, {fault:?}: all clients {any}, the slowest client {slowest}",
                    names.join(",")
                );
            }
            fleet.finish();
        }
    }
}

/// The longest intervals without an acknowledged write around a fault.
struct Gap {
    all_clients: Duration,
    slowest_client: Duration,
}

fn round(ensemble: &mut Ensemble, fleet: &Writers, fault: Fault) -> Gap {
    let leader = ensemble.wait_for_leader();
    fleet.clear_times();
    fleet.wait(WRITES_AFTER);
    match fault {
        Fault::Kill => ensemble.kill(leader),
        Fault::Stop => ensemble.stop(leader),
        Fault::End => ensemble.terminate(leader),
    }
    // A write that was in flight during the fault is counted too, but that is at most one of many per client.
    fleet.wait(WRITES_AFTER);
    let gap = fleet.gap();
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

fn spread(mut gaps: Vec<Duration>) -> String {
    gaps.sort_unstable();
    let [least, median, most] = [gaps[0], gaps[gaps.len() / 2], gaps[gaps.len() - 1]].map(|gap| gap.as_millis());
    format!("{least} / {median} / {most}")
}

/// A set of clients that write continuously.
struct Writers {
    shared: Arc<WriterState>,
    clients: Vec<JoinHandle<()>>,
}

struct WriterState {
    addresses: Vec<SocketAddr>,
    ending: AtomicBool,
    /// The number of acknowledged writes of each client.
    written: Vec<AtomicUsize>,
    /// The times at which each client's writes were acknowledged, since the last `clear_times`.
    times: Vec<Mutex<Vec<Instant>>>,
}

impl Writers {
    fn start(addresses: &[SocketAddr], clients: usize) -> Self {
        let shared = Arc::new(WriterState {
            addresses: addresses.to_vec(),
            ending: AtomicBool::new(false),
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
        for times in self.shared.times.iter() {
            times.lock().expect("the lock is not poisoned").clear();
        }
    }

    fn gap(&self) -> Gap {
        let longest = |times: &[Instant]| times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        let each: Vec<Vec<Instant>> = self
            .shared
            .times
            .iter()
            .map(|times| times.lock().expect("the lock is not poisoned").clone())
            .collect();
        let mut all: Vec<Instant> = each.iter().flatten().copied().collect();
        all.sort_unstable();
        Gap {
            all_clients: longest(&all),
            slowest_client: each.iter().map(|times| longest(times)).max().unwrap_or_default(),
        }
    }

    fn finish(self) {
        self.shared.ending.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().expect("clients do not panic");
        }
    }
}

impl WriterState {
    fn write(&self, index: usize) {
        let path = format!("/client{index}");
        let mut member = index % self.addresses.len();
        let mut session = None;
        while session.is_none() && !self.ending.load(Ordering::Relaxed) {
            session = self.connect(member, None);
        }
        let Some(mut session) = session else { return };
        session
            .create(&path, b"", 0)
            .expect("the znode does not exist in a new ensemble");
        let body = Writer::new().string(&path).buffer(Some(&[7; 100])).int(-1).done();
        while !self.ending.load(Ordering::Relaxed) {
            if session
                .try_call(opcode::SET_DATA, &body)
                .is_ok_and(|reply| reply.err == 0)
            {
                self.times[index]
                    .lock()
                    .expect("the lock is not poisoned")
                    .push(Instant::now());
                self.written[index].fetch_add(1, Ordering::Relaxed);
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
