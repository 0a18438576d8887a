//! Idle sessions: their memory cost, whether they slow down an active session, and how long it takes to notify all of
//! them of a change.
//!
//! Memory is measured on a new server, because sessions would fit into the heap that a JVM has grown while warming up.
//! A process's RSS does not include the kernel memory of its sockets.

use std::cell::Cell;
use std::io;

use load::plan::Load;
use load::workload::Pace;
use tuning::probe;

use crate::report::mebibytes;
use crate::server::Server;
use crate::trial::{MAX, P50, P99, Trial, millis};

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    measure_memory(trial)?;

    let servers = trial.warm_servers()?;
    let idle = trial.setup.idle;
    let alone = trial.run(&load(trial, &servers, 0, "get"))?;
    trial.add_latencies("get without idle sessions", &alone[0], &[P99]);
    let crowded = trial.run(&load(trial, &servers, idle, "get"))?;
    trial.add_latencies("get beside idle sessions", &crowded[0], &[P99]);

    for watchers in [idle / 10, idle] {
        let outcomes = trial.run(&load(trial, &servers, watchers, "notify"))?;
        let name = format!("{watchers} watchers, last one notified");
        trial.add_latencies(&name, &outcomes[0], &[P50, MAX]);
    }

    measure_bare_fan_out(trial)
}

/// Returns the load of one active session beside `idle` others.
fn load(trial: &Trial<'_>, servers: &[Server], idle: usize, mix: &str) -> Load {
    Load {
        sessions: 1,
        idle,
        pace: Pace::Outstanding(1),
        nodes: 1,
        ..trial.load(servers, mix)
    }
}

fn measure_memory(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = Server::start_members(trial.program, &trial.setup.base, trial.members, "")?;
    let idle = trial.setup.idle;
    trial.run(&load(trial, &servers, 0, "get"))?;
    let before = servers[0].resident_bytes()?;
    let after = Cell::new(0);
    trial.run_observed(&load(trial, &servers, idle, "get"), &|| {
        after.set(servers[0].resident_bytes().unwrap_or_default());
    })?;

    trial.add("RSS before, MiB", mebibytes(before));
    trial.add("RSS with idle sessions, MiB", mebibytes(after.get()));
    let per_session = mebibytes(after.get().saturating_sub(before)) * 1024.0 / count(idle);
    trial.add("RSS per idle session, KiB", per_session);
    Ok(())
}

/// Measures the baseline of a notification: a loop that only writes to many sockets.
fn measure_bare_fan_out(trial: &mut Trial<'_>) -> io::Result<()> {
    // Each socket pair needs two descriptors.
    let sockets = trial.setup.idle / 2;
    let floor = probe::fan_out(sockets)?;
    let row = format!("{sockets} sockets written to by a bare loop: p50 ms");
    trial.add(&row, millis(floor.p50));
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "sessions are thousands")]
fn count(sessions: usize) -> f64 {
    sessions as f64
}
