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
use crate::server::{LIMIT, Server};
use crate::trial::{MAX, P50, P99, Quantile, Trial};

/// The number of sessions that measure latency on the other members.
const PROBE_SESSIONS: usize = 16;
/// The fraction of the moderate rate to use. The members share two CPUs with everything else here.
const RATE_SHARE: f64 = 0.25;
const QUANTILES: &[Quantile] = &[P50, P99, MAX];

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let mut members = trial.start()?;
    let nodes = trial.setup.million;
    let fill = Load {
        nodes,
        keep: true,
        time: Duration::from_millis(1),
        ..trial.load(&members, "set")
    };
    trial.run(&fill)?;

    let mut absent = members.swap_remove(find(&members, "follower")?);
    let pace = Pace::Random(trial.setup.rate * RATE_SHARE);
    let probe = Load {
        sessions: PROBE_SESSIONS,
        pace,
        warm_up: Duration::ZERO,
        ..trial.load(&members, "set")
    };
    let quiet = trial.run(&probe)?.remove(0);
    trial.add_latencies("others' set, all members up", &quiet, QUANTILES);

    absent.stop()?;
    // Each znode is created and deleted, which makes two transactions.
    let missed_writes = Load {
        nodes: nodes / 2,
        time: Duration::from_millis(1),
        ..trial.load(&members, "set")
    };
    trial.run(&missed_writes)?;
    measure_restart(trial, "behind", &mut absent, &probe)?;

    absent.stop()?;
    absent.wipe()?;
    measure_restart(trial, "wiped", &mut absent, &probe)
}

/// Restarts the member `absent`, and runs `probe` on the others until it has caught up.
fn measure_restart(trial: &mut Trial<'_>, name: &str, absent: &mut Server, probe: &Load) -> io::Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    let probe = Load {
        time: LIMIT,
        stop: Arc::clone(&stop),
        ..probe.clone()
    };
    let (outcomes, elapsed) = thread::scope(|scope| {
        let restarting = scope.spawn(|| {
            let elapsed = absent.restart();
            stop.store(true, Ordering::Relaxed);
            elapsed
        });
        let outcomes = trial.run(&probe);
        let elapsed = restarting
            .join()
            .expect("the thread returns errors instead of panicking");
        (outcomes, elapsed)
    });

    trial.add(&format!("{name}: time to catch up, s"), elapsed?.as_secs_f64());
    if let Some(outcome) = outcomes?.first() {
        trial.add_latencies(&format!("others' set, {name}"), outcome, QUANTILES);
    }
    Ok(())
}
