//! The layouts and drivers of a standalone server: the latency of one client, and the throughput at saturation.
//!
//! One iteration is one request in a closed loop. A host with more CPUs gets more layouts, and more generator threads.

use std::{io, thread};

use load::plan::Load;
use load::workload::Pace;
use rustix::thread::{CpuSet, sched_getaffinity};

use super::saturate;
use crate::trial::Trial;

/// Runs one round for one Ringkeeper program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let allowed = sched_getaffinity(None)?;
    let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    let cpus: Vec<_> = cpus.take(thread::available_parallelism()?.get()).collect();
    let mut layouts = layouts(&cpus);
    if trial.round % 2 == 1 {
        layouts.reverse();
    }
    for (name, lines) in layouts {
        let servers = trial.start(&lines)?;
        for mix in ["get", "set"] {
            let load = || Load {
                warm_up: trial.setup.time / 4,
                keep: true,
                ..trial.load(&servers, mix)
            };
            let alone = trial.run(
                &Load {
                    sessions: 1,
                    pace: Pace::Outstanding(1),
                    ..load()
                },
                &|| {},
            )?;
            let saturated = trial.run_together(&Vec::from_iter((0..cpus.len().div_ceil(3)).map(|_| load())))?;
            trial.add(
                &format!("{name}: {mix}, one client, p50 us"),
                alone[0].quantile(0.5).as_secs_f64() * 1e6,
            );
            trial.add(
                &format!("{name}: {mix}, 1/s"),
                saturated.iter().map(saturate::rate).sum(),
            );
        }
    }
    Ok(())
}

/// Returns the names and the settings of the layouts that fit on `cpus`.
fn layouts(cpus: &[usize]) -> Vec<(String, String)> {
    let first = cpus[0];
    let last = cpus[cpus.len() - 1];
    let one = format!("ringkeeper.layout=replica+log+serve={last}");
    let mut layouts = vec![("one executor, sleeping".to_owned(), format!("{one}\nringkeeper.spin=0"))];
    // By default, only the executors that poll use glommio.
    for (driver, setting) in [("glommio", "auto"), ("uring", "uring")] {
        let mut add = |name: &str, lines| {
            layouts.push((
                format!("{name}, {driver}"),
                format!("{lines}\nringkeeper.runtime={setting}"),
            ))
        };
        add("one executor, polling", format!("{one}\nringkeeper.spin=100"));
        add(
            "two executors",
            format!("ringkeeper.layout=replica+log={last}/serve={first}"),
        );
        for cores in [1, 2, 4, 8, 16].into_iter().filter(|cores| 4 * cores <= cpus.len()) {
            add(
                &format!("dedicated, {cores} serving"),
                format!("ringkeeper.layout=dedicated\nringkeeper.servingCores={cores}"),
            );
        }
    }
    layouts
}
