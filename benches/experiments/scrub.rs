//! The scrubber's effect on writes: the latency at 2,000 sets per second with the scrubber off, and while it reads
//! without a pause at its default rate. The two take turns on new servers, and each round reports their ratio.
//!
//! Each server first fills one log segment, which takes the scrubber about a minute to read. At this write rate, a
//! server with the default pause also reads only closed segments and snapshots.
//!
//! One iteration is one set. Sets follow a Poisson process over 16 sessions and are timed from their intended send
//! time.

use std::cell::RefCell;
use std::io;
use std::time::{Duration, Instant};

use load::outcome::MixResult;
use load::plan::Load;
use load::workload::Pace;
use support::client::Session;
use support::four_letter;
use support::wire::{ANY_VERSION, create_mode};

use crate::server::{LIMIT, Server};
use crate::trial::{P50, P99, Quantile, Trial};

/// Sets per second.
const RATE: f64 = 2_000.0;
const SESSIONS: usize = 16;
/// This many values of this length exceed a segment of the default size.
const FILL_COUNT: usize = 70;
const FILL_LEN: usize = 1_000_000;
const QUANTILES: &[Quantile] = &[P50, P99];

/// Whether the measured servers scrub their files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scrubber {
    Off,
    On,
}

/// Runs one round for one Ringkeeper program.
///
/// # Errors
/// Returns I/O errors and error codes from the server. Fails if the scrubber never reads.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let off;
    let on;
    if trial.round.is_multiple_of(2) {
        off = measure(trial, Scrubber::Off)?;
        on = measure(trial, Scrubber::On)?;
    } else {
        on = measure(trial, Scrubber::On)?;
        off = measure(trial, Scrubber::Off)?;
    }

    let steal_percent = on.steal_percent.max(off.steal_percent);
    for &(label, quantile) in QUANTILES {
        let ratio = on.quantile(quantile).div_duration_f64(off.quantile(quantile));
        trial.add_quantile(&format!("on / off: {label}"), quantile, ratio, steal_percent);
    }
    Ok(())
}

/// Measures new servers, and reports how fast the slowest of their scrubbers read during the measurement.
fn measure(trial: &mut Trial<'_>, scrubber: Scrubber) -> io::Result<MixResult> {
    // A pause of 0 turns the scrubber off, so 1 ms is the shortest pause with which it runs.
    let (name, pause_ms) = match scrubber {
        Scrubber::On => ("scrubber on", 1),
        Scrubber::Off => ("scrubber off", 0),
    };
    let servers = trial.start_with(&format!("ringkeeper.scrub.pauseMs={pause_ms}\n"))?;
    fill_segment(&servers[0])?;
    if scrubber == Scrubber::On {
        wait_until_scrubbing(&servers)?;
    }

    let load = Load {
        sessions: SESSIONS,
        pace: Pace::Random(RATE),
        keep: true,
        ..trial.load(&servers, "set")
    };
    // Record the time and the counters at the start of every phase. The load keeps its znodes, so no cleanup phase
    // follows the measurement, and the last record is from the start of the measurement.
    let before = RefCell::new((Instant::now(), Ok(Vec::new())));
    let on_phase = || *before.borrow_mut() = (Instant::now(), bytes_read(&servers));
    let outcome = trial.run_observed(&load, &on_phase)?.remove(0);

    let after = bytes_read(&servers)?;
    let (began, before) = before.into_inner();
    let growths = after.iter().zip(before?).map(|(after, before)| after - before);
    let slowest_kib = growths.fold(f64::INFINITY, f64::min) / 1024.0;
    trial.add_latencies(name, &outcome, QUANTILES);
    trial.add(
        &format!("{name}: KiB/s read"),
        slowest_kib / began.elapsed().as_secs_f64(),
    );
    Ok(outcome)
}

/// Waits until the scrubber of every server has read something.
fn wait_until_scrubbing(servers: &[Server]) -> io::Result<()> {
    let deadline = Instant::now() + LIMIT;
    while bytes_read(servers)?.contains(&0.0) {
        if Instant::now() > deadline {
            return Err(io::Error::other("the scrubber does not read"));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn fill_segment(server: &Server) -> io::Result<()> {
    let mut session = Session::open(server.address());
    let value = vec![7; FILL_LEN];
    let refused = |code| io::Error::other(format!("cannot fill a log segment: error {code:?}"));
    session.create("/fill", b"", create_mode::PERSISTENT).map_err(refused)?;
    for _ in 0..FILL_COUNT {
        session.set("/fill", &value, ANY_VERSION).map_err(refused)?;
    }
    session.close();
    Ok(())
}

/// Returns the bytes that each server's scrubber has read.
fn bytes_read(servers: &[Server]) -> io::Result<Vec<f64>> {
    let of = |server: &Server| {
        let report = four_letter::ask(server.address(), "mntr")?;
        let count = report
            .lines()
            .find_map(|line| line.strip_prefix("zk_scrub_bytes_count\t")?.parse().ok());
        count.ok_or_else(|| io::Error::other(format!("{} reports no scrubber metrics", server.address())))
    };
    servers.iter().map(of).collect()
}
