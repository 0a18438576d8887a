//! Faults: what clients notice of a fault that ends by itself, such as a network blip or a paused virtual machine.
//!
//! One iteration is one [`Fault`] of one length. Each member is on its own host and disk, and has an idle, a reading
//! and a writing client. A cut affects only the links between members, so clients can always reach a running one.
//!
//! Each iteration has new sessions, and lasts until all members serve again and every client has had a reply. The JVMs
//! are not warmed up, because the waits are far longer than a request. The experiment needs root.

mod client;
mod fault;

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use support::ensemble::{Ensemble, Settings};
use support::network::{self, Network};
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;

use self::client::{Activity, Client, Harm, ZNODE};
use self::fault::Fault;
use crate::Scale;
use crate::trial::{Trial, millis};

const LENGTHS_MS: [u64; 6] = [100, 300, 1_000, 2_000, 4_000, 8_000];
/// A fault of up to a fifth of the session timeout should cost a client only time.
const SHORT_MAX_MS: u64 = 2_000;
/// How long the clients run before the fault, and after the members have recovered.
const MARGIN: Duration = Duration::from_millis(300);

/// The harm of one fault, for each length.
struct Row {
    fault: Fault,
    harms: Vec<Harm>,
}

/// Injects every fault into one program, and prints its table.
///
/// # Panics
/// If the hosts cannot be created, or the members do not recover.
pub fn run(trial: &mut Trial<'_>) {
    let kind = match trial.program.binary() {
        Some(binary) => Kind::Ringkeeper(binary.to_owned()),
        None => Kind::ZooKeeper395,
    };
    let members = vec![kind; trial.members];
    let (faults, lengths_ms) = match trial.setup.scale {
        Scale::Full => (Fault::all(), &LENGTHS_MS[..]),
        Scale::Small => (Fault::of_a_follower(), &LENGTHS_MS[..1]),
    };

    let rows = network::within(members.len(), |network| {
        let mut ensemble = start(&members, network);
        let mut rows = Vec::new();
        for fault in faults {
            let measure = |&length_ms| measure(&mut ensemble, network, fault, Duration::from_millis(length_ms));
            let harms = lengths_ms.iter().map(measure).collect();
            rows.push(Row { fault, harms });
        }
        rows
    });

    println!("\n{}", table(trial.program.name(), lengths_ms, &rows));
    add_totals(trial, lengths_ms, &rows);
}

/// Starts the members with the timeouts of ZooKeeper's sample configuration.
fn start(members: &[Kind], network: &Network) -> Ensemble {
    let settings = Settings::new()
        .line("tickTime", 2_000)
        .line("initLimit", 10)
        .line("syncLimit", 5)
        .disks_that_stall()
        .on(network);
    let ensemble = Ensemble::start(members, settings);
    let created = ensemble.session(0).create(ZNODE, b"", PERSISTENT);
    created.expect("the tree is empty");
    ensemble
}

/// Injects one fault, and returns what it did to all clients.
fn measure(ensemble: &mut Ensemble, network: &Network, fault: Fault, length: Duration) -> Harm {
    let leader = ensemble.wait_for_agreement();
    let mut clients = Vec::new();
    for member in 0..ensemble.size() {
        clients.extend(Activity::ALL.map(|activity| Client::connect(ensemble.addresses(), member, activity)));
    }

    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let spawn = |client: Client| scope.spawn(move || client.run(is_over));
        let running: Vec<_> = clients.into_iter().map(spawn).collect();
        thread::sleep(MARGIN);
        fault.inject(ensemble, network, leader, length);
        ensemble.wait_for_agreement();
        thread::sleep(MARGIN);
        is_over.store(true, Ordering::Relaxed);

        let harms = running
            .into_iter()
            .map(|client| client.join().expect("it does not panic"));
        harms.fold(Harm::default(), Harm::plus)
    })
}

/// Formats the results with a row for each fault, and a column for each length.
fn table(program: &str, lengths_ms: &[u64], rows: &[Row]) -> String {
    let mut text = format!("| {program}: lost connections / failed requests / expired sessions (longest wait, s) |");
    for length_ms in lengths_ms {
        _ = write!(text, " {} s |", Duration::from_millis(*length_ms).as_secs_f64());
    }
    _ = write!(text, "\n|---|{}", "---|".repeat(lengths_ms.len()));
    for Row { fault, harms } in rows {
        _ = write!(text, "\n| {fault} |");
        for harm in harms {
            _ = write!(text, " {harm} |");
        }
    }
    text
}

/// Adds the sums over the short and over the long faults to the report.
fn add_totals(trial: &mut Trial<'_>, lengths_ms: &[u64], rows: &[Row]) {
    let short_count = lengths_ms.partition_point(|length_ms| *length_ms <= SHORT_MAX_MS);
    for (name, columns) in [("up to 2 s", 0..short_count), ("longer", short_count..lengths_ms.len())] {
        let harms = rows.iter().flat_map(|row| &row.harms[columns.clone()]);
        let Some(total) = harms.copied().reduce(Harm::plus) else {
            continue;
        };
        trial.add(&format!("{name}: lost connections"), total.lost_connections.into());
        trial.add(&format!("{name}: failed requests"), total.failed_requests.into());
        trial.add(&format!("{name}: expired sessions"), total.expired_sessions.into());
        trial.add(&format!("{name}: longest wait, ms"), millis(total.longest_wait));
    }
}
