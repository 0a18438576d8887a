//! Pace: write latency at different rates, from one at which everything sleeps between writes up to saturation. Also
//! measures read latency during writes.
//!
//! One iteration is one request. Requests are evenly spaced over 32 sessions and timed from their intended send time.
//! Each write latency is reported with its floor: the time that a sync and the round trips take on this host at that
//! rate, measured immediately afterwards. An ensemble's leader needs one additional round trip.

use std::io;
use std::time::Duration;

use load::outcome::MixResult;
use load::plan::Load;
use load::workload::{Operation, Pace};
use tuning::probe;

use crate::server::Server;
use crate::trial::Trial;

/// The write rates, in sets per second.
const RATES: [u32; 5] = [100, 500, 2_000, 4_000, 8_000];
/// Sessions that share a rate.
const SESSIONS: usize = 32;
/// Requests per second in the read-heavy mix.
const MIXED_RATE: f64 = 30_000.0;
/// The servers are already warm, so each rate settles for the warm-up time divided by this.
const SETTLE_PART: u32 = 10;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start("")?;
    let warm_up = trial.load(&servers, "set;get");
    trial.run(&Load { time: Duration::from_millis(1), ..warm_up }, &|| {})?;
    for rate in RATES {
        let outcome = one(trial, &servers, SESSIONS, Pace::Even(rate.into()), "set")?;
        add_beside_floor(trial, &format!("{rate} sets/s"), &outcome)?;
    }
    let outcome = one(trial, &servers, 1, Pace::Outstanding(1), "set")?;
    add_beside_floor(trial, "one client's set", &outcome)?;
    let outcome = one(trial, &servers, 16, Pace::Outstanding(1), "set")?;
    add(trial, "16 clients' set", &outcome, Operation::Set);
    let outcome = one(trial, &servers, SESSIONS, Pace::Even(MIXED_RATE), "get=9,set=1")?;
    add(trial, "get beside sets", &outcome, Operation::Get);
    add(trial, "set beside gets", &outcome, Operation::Set);
    let outcome = one(trial, &servers, trial.setup.sessions, Pace::Outstanding(trial.setup.outstanding), "set")?;
    trial.add("saturated: sets/s", per_second(&outcome));
    Ok(())
}

fn one(trial: &Trial<'_>, servers: &[Server], sessions: usize, pace: Pace, mix: &str) -> io::Result<MixResult> {
    let warm_up = trial.setup.warm_up / SETTLE_PART;
    let load = Load { sessions, pace, warm_up, ..trial.load(servers, mix) };
    Ok(trial.run(&load, &|| {})?.remove(0))
}

/// Records p50 and p99 in microseconds, and returns p50.
fn add(trial: &mut Trial<'_>, name: &str, outcome: &MixResult, operation: Operation) -> f64 {
    let latencies = &outcome.of(operation).latencies;
    let [p50, p99] = [0.5, 0.99].map(|quantile| us(Duration::from_nanos(latencies.value_at_quantile(quantile))));
    trial.add(&format!("{name}: p50 us"), p50);
    trial.add(&format!("{name}: p99 us"), p99);
    p50
}

fn add_beside_floor(trial: &mut Trial<'_>, name: &str, outcome: &MixResult) -> io::Result<()> {
    let rest = outcome.pace.mean_interval();
    let round_trips = if trial.members > 1 { 2.0 } else { 1.0 };
    let sync = probe::sync(&trial.setup.base, 1, rest)?;
    let floor = us(sync.p50) + round_trips * us(probe::round_trip(rest)?.p50);
    let p50 = add(trial, name, outcome, Operation::Set);
    trial.add(&format!("{name}: floor us"), floor);
    trial.add(&format!("{name}: p50 / floor"), p50 / floor);
    Ok(())
}

fn us(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn per_second(outcome: &MixResult) -> f64 {
    outcome.answered() as f64 / outcome.elapsed().as_secs_f64()
}
