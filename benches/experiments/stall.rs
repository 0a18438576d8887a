//! Stalls: the longest wait of a client that reads a znode 1,000 times per second while another client makes expensive
//! requests.
//!
//! One iteration is one get, sent every millisecond whether or not the previous one was answered. The gets run alone,
//! during listings of a million children, and during changes that notify all watchers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use load::generator::{Phase, Progress};
use load::outcome::MixResult;
use load::plan::Load;
use load::workload::Pace;

use crate::server::LIMIT;
use crate::trial::{MAX, P99, Trial};

/// Gets per second.
const RATE: f64 = 1_000.0;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start()?;
    let load = |trial: &Trial<'_>, mixes| Load {
        sessions: 1,
        nodes: 1,
        ..trial.load(&servers, mixes)
    };
    let getting = Load {
        pace: Pace::Even(RATE),
        ..load(trial, "get")
    };
    let quiet = trial.run(&getting)?.remove(0);
    trial.add_latencies("get without other load", &quiet, &[P99, MAX]);

    let listing = Load {
        nodes: trial.setup.million,
        ..load(trial, "children")
    };
    let notifying = Load {
        idle: trial.setup.idle,
        ..load(trial, "notify")
    };
    for (name, disturbance) in [("listing", listing), ("watchers", notifying)] {
        let disturbance = Load {
            pace: Pace::Outstanding(1),
            keep: true,
            ..disturbance
        };
        let outcome = get_beside(trial, &getting, &disturbance)?;
        trial.add_latencies(&format!("get beside {name}"), &outcome, &[P99, MAX]);
    }
    Ok(())
}

/// Runs the `getting` load during the measuring phase of `disturbance`.
fn get_beside(trial: &Trial<'_>, getting: &Load, disturbance: &Load) -> io::Result<MixResult> {
    let stop = Arc::new(AtomicBool::new(false));
    let getting = Load {
        time: LIMIT,
        warm_up: Duration::ZERO,
        stop: Arc::clone(&stop),
        ..getting.clone()
    };
    let (started_sender, started) = channel();
    thread::scope(|scope| {
        let disturbing = scope.spawn(move || {
            let result = disturbance.run(&|progress| {
                if let Progress::Phase(Phase::Measuring(_)) = progress {
                    // If the receiver is gone, its thread has already failed.
                    let _ = started_sender.send(());
                }
            });
            stop.store(true, Ordering::Relaxed);
            result
        });
        // An error means that the disturbance never started. That is reported below.
        let _ = started.recv();
        let outcomes = trial.run(&getting);
        disturbing
            .join()
            .expect("the thread returns errors instead of panicking")
            .map_err(|error| io::Error::other(error.to_string()))?;
        outcomes?
            .pop()
            .ok_or_else(|| io::Error::other("the disturbance ended before any get was measured"))
    })
}
