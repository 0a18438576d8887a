//! Runs some seeds of every protocol and profile, and checks that injected bugs are found. Use `sim` to run more.

#![allow(clippy::print_stdout, reason = "not part of the product")]

mod ensembles;
mod keeper;
mod proxies;
mod recipes;
mod regressions;
mod replay;

use sim::run::{Trial, first_failure};

/// Returns a seed that finds the injected bug of `trial`, and the violation.
///
/// The search starts with `known_seed`, which has found the bug before. A change to the server or the simulator can
/// alter that run, so the search continues with `seeds`. If another seed finds the bug, this function prints that seed,
/// which should become the known one.
fn find_bug(trial: &impl Trial, known_seed: u64, seeds: impl IntoIterator<Item = u64>) -> Option<(u64, String)> {
    let others = seeds.into_iter().filter(|&seed| seed != known_seed);
    let candidates = std::iter::once(known_seed).chain(others);
    let (seed, message) = first_failure(trial, candidates)?;
    if seed != known_seed {
        println!("seed {known_seed} did not find the bug, but seed {seed} did; make that the known seed");
    }
    Some((seed, message))
}
