//! A million znodes of 100 B: memory use, write latency during a snapshot, and the time from process start to the first
//! reply.
//!
//! One iteration is one set. A standalone server is also stopped with SIGTERM and restarted once.

use std::time::Duration;
use std::{io, thread};

use load::plan::Load;
use load::workload::Pace;

use crate::report::mebibytes;
use crate::server::Server;
use crate::trial::{ALL, Trial};

/// Sets per second while a snapshot is due.
const SETS_PER_SECOND: f64 = 5_000.0;
/// The pause in which servers write the snapshots that filling the tree has triggered.
const SETTLE_PAUSE: Duration = Duration::from_secs(20);
/// The number of sets after which a snapshot has begun. ZooKeeper's default snapCount is 100,000.
const SNAPSHOT_SETS: f64 = 105_000.0;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let mut servers = trial.start()?;
    let nodes = trial.setup.million;
    let fill = Load {
        nodes,
        keep: true,
        time: Duration::from_millis(1),
        ..trial.load(&servers, "set")
    };
    trial.run(&fill)?;
    trial.add("RSS after filling, MiB", mebibytes(servers[0].resident_bytes()?));
    thread::sleep(SETTLE_PAUSE.min(trial.setup.warm_up * 4));

    measure_sets(trial, &servers)?;
    measure_restart(trial, &mut servers)
}

/// Measures sets at a steady rate: first briefly, and then for long enough that a snapshot begins.
fn measure_sets(trial: &mut Trial<'_>, servers: &[Server]) -> io::Result<()> {
    let steady = Load {
        sessions: 16,
        pace: Pace::Random(SETS_PER_SECOND),
        ..trial.load(servers, "set")
    };
    let snapshot_sets = SNAPSHOT_SETS.min(f64::from(trial.setup.million));
    let until_snapshot = Duration::from_secs_f64(snapshot_sets / SETS_PER_SECOND);

    for (name, time) in [
        ("set without a snapshot", trial.setup.time),
        ("set during a snapshot", until_snapshot),
    ] {
        let before = snapshots(servers)?;
        let load = Load {
            time,
            warm_up: trial.setup.warm_up / 10,
            ..steady.clone()
        };
        let outcome = trial.run(&load)?.remove(0);

        let mut begun = snapshots(servers)?;
        begun.retain(|snapshot| !before.contains(snapshot));
        let begun_count = u32::try_from(begun.len()).expect("a server has few snapshots");
        trial.add(&format!("{name}: snapshots begun"), f64::from(begun_count));
        trial.add_latencies(name, &outcome, ALL);
    }
    Ok(())
}

/// Stops the servers. A standalone server is then restarted, to measure its start time and its memory use.
fn measure_restart(trial: &mut Trial<'_>, servers: &mut [Server]) -> io::Result<()> {
    for server in servers.iter_mut() {
        server.stop()?;
    }
    if servers.len() > 1 {
        return Ok(());
    }
    let time = servers[0].restart()?;
    trial.add("restart, s", time.as_secs_f64());
    trial.add("RSS after restart, MiB", mebibytes(servers[0].resident_bytes()?));
    Ok(())
}

/// Returns the names of all members' snapshots, each with the index of its member.
fn snapshots(servers: &[Server]) -> io::Result<Vec<(usize, String)>> {
    let mut all = Vec::new();
    for (member, server) in servers.iter().enumerate() {
        all.extend(server.snapshots()?.into_iter().map(|name| (member, name)));
    }
    Ok(all)
}
