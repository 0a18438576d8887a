//! Latency: for a single client, for 16 clients that each wait for every reply, and at a moderate request rate.
//! Also measures the latency of gets during sets.
//!
//! One iteration is one request. At a fixed rate, requests follow a Poisson process over 16 sessions and are timed from
//! their intended send time.

use std::time::Duration;
use std::{io, thread};

use load::plan::Load;
use load::workload::{Operation, Pace};

use super::etcd;
use crate::server::{Program, Server};
use crate::trial::{ALL, P50, P99, Trial, micros, millis};

/// Sessions that share a load.
const SESSIONS: usize = 16;
/// The sessions and the requests per second of the read-heavy mix. Its requests are evenly spaced.
const MIXED_SESSIONS: usize = 32;
const MIXED_RATE: f64 = 30_000.0;
/// The pause in which servers finish the background work that a load has caused: snapshots and new log segments.
const SETTLE_PAUSE: Duration = Duration::from_secs(10);

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    if *trial.program == Program::Etcd {
        return etcd::latency(trial);
    }
    let servers = trial.warm_servers()?;
    let warm_up = Load {
        time: Duration::from_millis(1),
        ..trial.load(&servers, "set;get;create;get=3,set=1")
    };
    trial.run(&warm_up)?;
    thread::sleep(SETTLE_PAUSE.min(trial.setup.warm_up));
    let process_ids: Vec<u32> = servers.iter().map(Server::process_id).collect();
    let rate = trial.setup.rate;
    let loads = [
        ("one client", 1, Pace::Outstanding(1), "set;get"),
        ("16 clients", SESSIONS, Pace::Outstanding(1), "set;get"),
        (&format!("{rate:.0}/s"), SESSIONS, Pace::Random(rate), "set"),
    ];
    for (name, sessions, pace, mixes) in loads {
        let warm_up = trial.setup.warm_up / 10;
        let load = Load {
            sessions,
            pace,
            warm_up,
            ..trial.load(&servers, mixes)
        };
        for (outcome, cpu) in trial.run_timed(&load, &process_ids)? {
            let name = format!("{}, {name}", outcome.mix);
            let cpu_us = micros(cpu) / outcome.answered() as f64;
            trial.add_latencies(&name, &outcome, ALL);
            trial.add(&format!("{name}: servers' CPU us each"), cpu_us);
        }
    }
    gets_during_sets(trial, &servers)
}

fn gets_during_sets(trial: &mut Trial<'_>, servers: &[Server]) -> io::Result<()> {
    let pace = Pace::Even(MIXED_RATE);
    let warm_up = trial.setup.warm_up / 10;
    let load = Load {
        sessions: MIXED_SESSIONS,
        pace,
        warm_up,
        ..trial.load(servers, "get=9,set=1")
    };
    let outcome = trial.run(&load)?.remove(0);
    for (name, operation) in [("get during sets", Operation::Get), ("set during gets", Operation::Set)] {
        for (label, quantile) in [P50, P99] {
            let latency = Duration::from_nanos(outcome.of(operation).latencies.value_at_quantile(quantile));
            let row = format!("{name}: {label} ms");
            trial.add_quantile(&row, quantile, millis(latency), outcome.steal_percent);
        }
    }
    Ok(())
}
