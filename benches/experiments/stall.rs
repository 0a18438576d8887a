//! Stalls: the longest wait of a client that gets a node a thousand times a second while another asks for much.
//!
//! One iteration is one get, due every millisecond whether the last was answered or not. The disturbances: nothing, the names
//! of a million children, and a change that all watchers are told.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use load::generator::{Phase, Progress};
use load::outcome::Outcome;
use load::plan::Load;
use load::workload::Pace;

use crate::server::LIMIT;
use crate::trial::Trial;

/// Gets per second.
const RATE: f64 = 1_000.0;

/// One round of one program.
///
/// # Errors
/// The kernel's, or the server's code.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start("")?;
    let load = |trial: &Trial<'_>, mixes| Load { sessions: 1, nodes: 1, ..trial.load(&servers, mixes) };
    let getting = Load { pace: Pace::Even(RATE), ..load(trial, "get") };
    let quiet = trial.run(&getting, &|| {})?.remove(0);
    trial.add_latencies("get in quiet", &quiet, &[("p99", 0.99), ("max", 1.0)]);
    let million = trial.setup.million;
    let disturbances = [
        ("listing", Load { pace: Pace::Outstanding(1), nodes: million, ..load(trial, "children") }),
        ("watchers", Load { pace: Pace::Outstanding(1), idle: trial.setup.idle, ..load(trial, "notify") }),
    ];
    for (name, disturbance) in disturbances {
        let disturbance = Load { keep: true, ..disturbance };
        let outcome = get_beside(trial, &getting, &disturbance)?;
        trial.add_latencies(&format!("get beside {name}"), &outcome, &[("p99", 0.99), ("max", 1.0)]);
    }
    Ok(())
}

/// Gets while another load is measured.
fn get_beside(trial: &Trial<'_>, getting: &Load, disturbance: &Load) -> io::Result<Outcome> {
    let stop = Arc::new(AtomicBool::new(false));
    let getting = Load { time: LIMIT, warm_up: Duration::ZERO, stop: Arc::clone(&stop), ..getting.clone() };
    let (begun, begins) = channel();
    thread::scope(|scope| {
        let disturbing = scope.spawn(move || {
            let ended = disturbance.run(&|progress| {
                if let Progress::Phase(Phase::Measuring(_)) = progress {
                    // Who does not wait has failed already.
                    let _ = begun.send(());
                }
            });
            stop.store(true, Ordering::Relaxed);
            ended
        });
        // An error means that it will never begin; it is told below.
        let _ = begins.recv();
        let got = trial.run(&getting, &|| {});
        disturbing
            .join()
            .expect("it gives an error where it fails")
            .map_err(|error| io::Error::other(error.to_string()))?;
        got?.pop().ok_or_else(|| io::Error::other("the disturbance was over before anybody got anything"))
    })
}
