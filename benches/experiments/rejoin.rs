//! Rejoin: one of three members restarts, first after missing as many transactions as there are znodes, then with an
//! empty data directory. Measures how long it takes to catch up, and the latency that the other members' clients see
//! meanwhile.
//!
//! One iteration is one restart, timed from process start to the member's first reply to a client. To reply, it must
//! have applied everything committed earlier. The other members' clients keep setting znodes at a quarter of the
//! moderate rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use load::plan::Load;
use load::workload::Pace;

use super::failover::find;
use crate::server::LIMIT;
use crate::trial::Trial;

/// The number of sessions that measure latency on the other members.
const PROBE_SESSIONS: usize = 16;
/// The fraction of the moderate rate to use. The members share two CPUs with everything else here.
const RATE_SHARE: f64 = 0.25;
const QUANTILES: &[(&str, f64)] = &[("p50", 0.5), ("p99", 0.99), ("max", 1.0)];

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let mut members = trial.start("")?;
    let nodes = trial.setup.million;
    let fill = Load {
        nodes,
        keep: true,
        time: Duration::from_millis(1),
        ..trial.load(&members, "set")
    };
    trial.run(&fill, &|| {})?;
    let mut away = members.swap_remove(find(&members, "follower")?);
    let pace = Pace::Random(trial.setup.rate * RATE_SHARE);
    let feel = Load {
        sessions: PROBE_SESSIONS,
        pace,
        warm_up: Duration::ZERO,
        ..trial.load(&members, "set")
    };
    let quiet = trial.run(&feel, &|| {})?.remove(0);
    trial.add_latencies("others' set, all members up", &quiet, QUANTILES);
    for name in ["behind", "wiped"] {
        away.stop()?;
        if name == "wiped" {
            away.wipe()?;
        } else {
            // Each znode is created and deleted, which makes two transactions.
            let miss = Load {
                nodes: nodes / 2,
                time: Duration::from_millis(1),
                ..trial.load(&members, "set")
            };
            trial.run(&miss, &|| {})?;
        }
        let stop = Arc::new(AtomicBool::new(false));
        let feel = Load {
            time: LIMIT,
            stop: Arc::clone(&stop),
            ..feel.clone()
        };
        let (outcomes, took) = thread::scope(|scope| {
            let coming = scope.spawn(|| {
                let took = away.restart();
                stop.store(true, Ordering::Relaxed);
                took
            });
            (
                trial.run(&feel, &|| {}),
                coming.join().expect("the thread returns errors instead of panicking"),
            )
        });
        trial.add(&format!("{name}: time to catch up, s"), took?.as_secs_f64());
        if let Some(outcome) = outcomes?.first() {
            trial.add_latencies(&format!("others' set, {name}"), outcome, QUANTILES);
        }
    }
    Ok(())
}
