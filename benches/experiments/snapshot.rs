//! Snapshots: the latency of a standalone server's writes while it writes a snapshot of a large tree, and while it does
//! not.
//!
//! One iteration is one request. Requests follow a Poisson process, a tenth of them are sets, and they are timed from
//! their intended send time. Unlike in `million`, a measurement ends with its snapshot, so quiet seconds do not dilute
//! its tail. One snapshot is caused by filling the tree, and one is requested later through the admin port.

use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{io, thread};

use load::outcome::MixResult;
use load::plan::Load;
use load::workload::{Operation, Pace};
use support::http;
use support::server::free_address;

use crate::report::Percentile;
use crate::server::{LIMIT, Server};
use crate::trial::{P50, P99, Trial, millis};

/// The size of the tree, as a share of `Setup::million`.
const NODES_PERCENT: u32 = 66;
/// The znodes that the requests use. They are few, because creating them must not cause a snapshot.
const ACTIVE_NODES: u32 = 1_000;
/// The rate is this many times `Setup::rate`.
const RATE_FACTOR: f64 = 2.0;
const SESSIONS: usize = 16;
/// The interval at which the data directory is checked for an unfinished snapshot.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A measurement includes at least this much time, so that it has some sets even if the snapshot is tiny.
const TIME_MIN: Duration = Duration::from_millis(200);
/// The pause in which a server begins another snapshot, if one is due, and purges old files.
const SETTLE_PAUSE: Duration = Duration::from_secs(1);

/// Runs one round for one Ringkeeper program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let admin = free_address();
    let servers = trial.start_with(&format!(
        "admin.enableServer=true\nadmin.serverAddress={}\nadmin.serverPort={}",
        admin.ip(),
        admin.port()
    ))?;
    let server = &servers[0];
    let fill = Load {
        nodes: trial.setup.million / 100 * NODES_PERCENT,
        keep: true,
        warm_up: Duration::ZERO,
        time: Duration::ZERO,
        ..trial.load(&servers, "set")
    };
    let steady = || Load {
        sessions: SESSIONS,
        pace: Pace::Random(trial.setup.rate * RATE_FACTOR),
        nodes: ACTIVE_NODES,
        warm_up: Duration::ZERO,
        ..trial.load(&servers, "get=9,set=1")
    };

    trial.run(&fill)?;
    let mut during = Vec::new();
    if is_writing(server)? {
        let outcome = trial.run_during(&steady(), || wait_until_written(server))?;
        during.push(("the snapshot after filling", outcome));
    }
    settle(server, SETTLE_PAUSE.min(trial.setup.warm_up))?;
    let quiet = trial.run(&steady())?.remove(0);
    during.push((
        "a requested snapshot",
        measure_requested(trial, &steady(), server, admin)?,
    ));

    add_latencies(trial, "set without a snapshot", &quiet);
    for (name, outcome) in during {
        let name = format!("set during {name}");
        let ratio = set_ms(&outcome, P99.1).relative_to(set_ms(&quiet, P99.1));
        add_latencies(trial, &name, &outcome);
        trial.add_percentile(&format!("{name}: p99 / p99 without"), ratio);
        trial.add(&format!("{name}: seconds"), outcome.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Requests a snapshot, and runs `load` until its file is complete. The reply comes later, because the admin port first
/// reads the file.
fn measure_requested(trial: &Trial<'_>, load: &Load, server: &Server, admin: SocketAddr) -> io::Result<MixResult> {
    let ask = || http::as_text(http::get_as(admin, "/commands/snapshot?streaming=false", Some("ip")));
    let earlier = server.snapshots()?;
    thread::scope(|scope| {
        let mut asking = None;
        let outcome = trial.run_during(load, || {
            let request = asking.insert(scope.spawn(ask));
            // A refused request ends without a new file.
            while !request.is_finished() && !has_new_snapshot(server, &earlier)? {
                thread::sleep(POLL_INTERVAL);
            }
            wait_until_written(server)
        })?;
        let asking = asking.expect("the measurement has run");
        match asking.join().expect("the admin port replies") {
            (200, _) => Ok(outcome),
            (_, body) => Err(io::Error::other(format!("the server refused a snapshot: {body}"))),
        }
    })
}

/// Waits until the server has written no snapshot for `pause`.
fn settle(server: &Server, pause: Duration) -> io::Result<()> {
    loop {
        thread::sleep(pause);
        if !is_writing(server)? {
            return Ok(());
        }
        wait_until_written(server)?;
    }
}

/// Waits for `TIME_MIN`, and then until no snapshot is being written.
fn wait_until_written(server: &Server) -> io::Result<()> {
    let begin = Instant::now();
    thread::sleep(TIME_MIN);
    while is_writing(server)? {
        if begin.elapsed() > LIMIT {
            return Err(io::Error::other("the server does not finish its snapshot"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Returns whether the server has begun a snapshot that is not among the `earlier` ones.
fn has_new_snapshot(server: &Server, earlier: &[String]) -> io::Result<bool> {
    Ok(server.snapshots()?.iter().any(|name| !earlier.contains(name)))
}

fn is_writing(server: &Server) -> io::Result<bool> {
    Ok(server.snapshots()?.iter().any(|name| name.ends_with(".tmp")))
}

fn add_latencies(trial: &mut Trial<'_>, name: &str, outcome: &MixResult) {
    for (label, quantile) in [P50, P99] {
        let row = format!("{name}: {label} ms");
        trial.add_percentile(&row, set_ms(outcome, quantile));
    }
}

/// Returns a quantile of the sets' latencies.
fn set_ms(outcome: &MixResult, quantile: f64) -> Percentile {
    let latencies = &outcome.of(Operation::Set).latencies;
    Percentile {
        quantile,
        value: millis(Duration::from_nanos(latencies.value_at_quantile(quantile))),
        samples: latencies.len(),
        steal_percent: outcome.steal_percent,
    }
}
