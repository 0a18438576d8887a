//! Latency: what one client feels alone, what 16 feel that each wait for every answer, and what many feel at a moderate rate.
//!
//! One iteration is one request; at a rate, a Poisson process over 16 sessions, timed from the intended moment of sending.

use std::time::Duration;
use std::{io, thread};

use load::plan::Load;
use load::workload::Pace;

use super::etcd;
use crate::server::Program;
use crate::trial::{ALL, Trial};

/// Sessions that share a load.
const SESSIONS: usize = 16;
/// In which servers do what a load has left to be done: snapshots, new segments.
const REST: Duration = Duration::from_secs(10);

/// One round of one program.
///
/// # Errors
/// The kernel's, or the server's code.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    if *trial.program == Program::Etcd {
        return etcd::latency(trial);
    }
    let servers = trial.start("")?;
    let warm_up = trial.load(&servers, "set;get;create;get=3,set=1");
    trial.run(&Load { time: Duration::from_millis(1), ..warm_up }, &|| {})?;
    thread::sleep(REST.min(trial.setup.warm_up));
    let rate = trial.setup.rate;
    let loads = [
        ("one client", 1, Pace::Outstanding(1), "set;get"),
        ("16 clients", SESSIONS, Pace::Outstanding(1), "set;get"),
        (&format!("{rate:.0}/s"), SESSIONS, Pace::Random(rate), "set"),
    ];
    for (name, sessions, pace, mixes) in loads {
        let warm_up = trial.setup.warm_up / 10;
        let load = Load { sessions, pace, warm_up, ..trial.load(&servers, mixes) };
        for outcome in trial.run(&load, &|| {})? {
            trial.add_latencies(&format!("{}, {name}", outcome.mix), &outcome, ALL);
        }
    }
    Ok(())
}
