//! Growth: throughput and p99 of gets and sets against the number of sessions, the number of nodes, and the length of values.
//!
//! One iteration is one request of a closed loop. While one quantity grows, the others stay at 64 sessions with 16 requests
//! outstanding each, 10,000 nodes and 100 B; single sessions wait for every answer.

use std::io;
use std::time::Duration;

use load::plan::Load;
use load::workload::Pace;

use crate::trial::Trial;

/// Outstanding on each session while sessions grow: the more there are, the more is asked at once.
const WINDOW: Pace = Pace::Outstanding(1);
/// Values that are longer than this are fewer nodes, or they would be gigabytes.
const LONG: u32 = 10_000;

/// One round of one program.
///
/// # Errors
/// The kernel's, or the server's code.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let most = trial.setup.million.saturating_mul(10);
    for sessions in [1, 10, 100, 1_000, 10_000].into_iter().filter(|sessions| *sessions <= trial.setup.idle) {
        grow(trial, "sessions", sessions, |load| Load { sessions, pace: WINDOW, ..load })?;
    }
    for nodes in [1_000, 10_000, 100_000, 1_000_000, 10_000_000].into_iter().filter(|nodes| *nodes <= most) {
        grow(trial, "nodes", nodes as usize, |load| Load { nodes, ..load })?;
    }
    for len in [10, 100, 1_000, 10_000, 100_000, 1_000_000] {
        let values = len.to_string().parse().expect("a length");
        let nodes = if len > LONG { 100 } else { 1_000 };
        // As many bytes on their way as the longest values allow.
        let pace = Pace::Outstanding(if len > LONG { 1 } else { trial.setup.outstanding });
        grow(trial, "bytes", len as usize, |load| Load { values, nodes, pace, ..load })?;
    }
    Ok(())
}

/// A fresh server for each size.
fn grow(trial: &mut Trial<'_>, what: &'static str, size: usize, change: impl FnOnce(Load) -> Load) -> io::Result<()> {
    let servers = trial.start("")?;
    // It goes away with its nodes.
    let load = Load { keep: true, ..change(trial.load(&servers, "get;set")) };
    for outcome in trial.run(&Load { warm_up: load.warm_up.max(Duration::from_millis(100)), ..load }, &|| {})? {
        let (mix, seconds) = (outcome.mix.to_string(), outcome.elapsed().as_secs_f64());
        let p99 = outcome.quantile(0.99).as_secs_f64() * 1e3;
        trial.add_point(&format!("{mix} by {what}, 1/s"), size, count(outcome.answered()) / seconds);
        trial.add_point(&format!("{mix} by {what}, p99 ms"), size, p99);
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn count(answers: u64) -> f64 {
    answers as f64
}
