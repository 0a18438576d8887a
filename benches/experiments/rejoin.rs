//! Rejoin: one of three members comes back, once as many transactions behind as there are nodes, and once with nothing. When it
//! is in step again, and what clients of the others feel meanwhile.
//!
//! One iteration is one return: from the process's start to the first answer to a client of its own, for which it must have
//! applied what was committed before. The others' clients set nodes all the time, at a quarter of the moderate rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use load::plan::Load;
use load::workload::Pace;

use super::failover::find;
use crate::server::LIMIT;
use crate::trial::Trial;

/// Sessions that feel what happens.
const FEELERS: usize = 16;
/// Of the moderate rate: members share two CPUs with all the rest here.
const RATE_SHARE: f64 = 0.25;
const QUANTILES: &[(&str, f64)] = &[("p50", 0.5), ("p99", 0.99), ("max", 1.0)];

/// One round of one program.
///
/// # Errors
/// The kernel's, or the server's code.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let mut members = trial.start("")?;
    let nodes = trial.setup.million;
    let fill = Load { nodes, keep: true, time: Duration::from_millis(1), ..trial.load(&members, "set") };
    trial.run(&fill, &|| {})?;
    let mut away = members.swap_remove(find(&members, "follower")?);
    let pace = Pace::Random(trial.setup.rate * RATE_SHARE);
    let feel = Load { sessions: FEELERS, pace, warm_up: Duration::ZERO, ..trial.load(&members, "set") };
    let quiet = trial.run(&feel, &|| {})?.remove(0);
    trial.add_latencies("others' set, nobody is away", &quiet, QUANTILES);
    for name in ["behind", "wiped"] {
        away.stop()?;
        if name == "wiped" {
            away.wipe()?;
        } else {
            // Each node is made and removed.
            let miss = Load { nodes: nodes / 2, time: Duration::from_millis(1), ..trial.load(&members, "set") };
            trial.run(&miss, &|| {})?;
        }
        let stop = Arc::new(AtomicBool::new(false));
        let feel = Load { time: LIMIT, stop: Arc::clone(&stop), ..feel.clone() };
        let (outcomes, took) = thread::scope(|scope| {
            let coming = scope.spawn(|| {
                let took = away.restart();
                stop.store(true, Ordering::Relaxed);
                took
            });
            (trial.run(&feel, &|| {}), coming.join().expect("it gives an error where it fails"))
        });
        trial.add(&format!("{name}: in step after s"), took?.as_secs_f64());
        if let Some(outcome) = outcomes?.first() {
            trial.add_latencies(&format!("others' set, {name}"), outcome, QUANTILES);
        }
    }
    Ok(())
}
