//! Runs many seeds, and shrinks the fault plan of one that fails.
//!
//! Seeds run in parallel through `Trial::play`. To shrink a plan, faults are removed one by one while it
//! still fails. The seed is then run once more to record its trace.
//!
//! Invariant: the result does not depend on the number of parallel jobs. A panic in a node is treated like any other
//! failure.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::faults::FaultPlan;
use crate::trace::{Detail, Trace};

/// The maximum number of runs spent on shrinking a plan.
const SHRINK_PLAYS_MAX: usize = 200;

/// A simulation to run: a protocol with its nodes and its checker.
pub trait Trial: Sync {
    /// Returns the fault plan of a seed.
    fn plan(&self, seed: u64) -> FaultPlan;

    /// Runs one seed with the given plan.
    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome;
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The violation that the checker found, if any.
    pub result: Result<(), String>,
    /// The trace of the run.
    pub trace: Trace,
}

/// The seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Range {
    /// The first seed. The others are consecutive.
    pub first: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The number of seeds that run in parallel.
    pub jobs: usize,
    /// Whether the seeds after a failure still run.
    pub keeps_going: bool,
}

/// A seed that failed.
#[derive(Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// A description of the violation.
    pub message: String,
    /// The shrunk plan that still reproduces the failure.
    pub plan: FaultPlan,
    /// The number of faults that shrinking removed.
    pub dropped: usize,
    /// The full trace of the run with the shrunk plan.
    pub trace: Trace,
}

/// The result of running a range of seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of seeds up to and including the last one that had to run.
    pub played: u64,
    /// The total number of events in all runs.
    pub events: u64,
    /// The sum of the fingerprints of all runs.
    pub fingerprint: u64,
    /// The played seeds that have failed, each with its violation.
    pub failures: BTreeMap<u64, String>,
}

impl Summary {
    /// Adds the outcome of one seed.
    fn add(&mut self, seed: u64, outcome: Outcome) {
        self.events += outcome.trace.events();
        self.fingerprint = self.fingerprint.wrapping_add(outcome.trace.fingerprint());
        if let Err(message) = outcome.result {
            self.failures.insert(seed, message);
        }
    }
}

/// Runs a range of seeds.
pub fn run_seeds(trial: &impl Trial, range: &Range) -> Summary {
    let next_seed = AtomicU64::new(range.first);
    // A failure lowers the end, so that no later seed starts.
    let end = AtomicU64::new(range.first + range.seeds);
    let summary = Mutex::new(Summary::default());
    let work = || loop {
        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
        if seed >= end.load(Ordering::Relaxed) {
            return;
        }

        let outcome = play(trial, seed, trial.plan(seed), Detail::Nothing);
        if outcome.result.is_err() && !range.keeps_going {
            end.fetch_min(seed + 1, Ordering::Relaxed);
        }
        summary.lock().expect("adding cannot panic").add(seed, outcome);
    };

    thread::scope(|scope| {
        for _ in 0..range.jobs.max(1) {
            scope.spawn(work);
        }
    });

    let end = end.into_inner();
    let mut summary = summary.into_inner().expect("adding cannot panic");
    summary.played = end - range.first;
    summary.failures.retain(|seed, _| *seed < end);
    summary
}

/// Runs `seeds` on this thread.
///
/// # Panics
/// If one fails.
pub fn assert_passes(trial: &impl Trial, seeds: impl IntoIterator<Item = u64>) {
    if let Some((seed, message)) = first_failure(trial, seeds) {
        panic!("seed {seed}: {message}\n{}", trial.plan(seed));
    }
}

/// Runs `seeds` on this thread until one fails. Returns that seed and the description of its violation.
pub fn first_failure(trial: &impl Trial, seeds: impl IntoIterator<Item = u64>) -> Option<(u64, String)> {
    for seed in seeds {
        let outcome = play(trial, seed, trial.plan(seed), Detail::Nothing);
        if let Err(message) = outcome.result {
            return Some((seed, message));
        }
    }
    None
}

/// Runs one seed, and converts a panic into an error.
pub fn play(trial: &impl Trial, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
    match catch_unwind(AssertUnwindSafe(|| trial.play(seed, plan, detail))) {
        Ok(outcome) => outcome,
        Err(panic) => Outcome {
            result: Err(format!("panicked: {}", panic_message(&*panic))),
            trace: Trace::of_panicked_run(),
        },
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    match panic.downcast_ref::<String>() {
        Some(message) => message,
        None => panic.downcast_ref::<&str>().copied().unwrap_or("no message"),
    }
}

/// Removes as many faults as possible while a failed seed still fails the same check.
pub fn shrink(trial: &impl Trial, seed: u64) -> Failure {
    let mut plan = trial.plan(seed);
    let planned = plan.faults.len();
    let failed_check = |plan| {
        let message = play(trial, seed, plan, Detail::Nothing).result.err()?;
        Some(check_of(&message).to_owned())
    };
    let check = failed_check(plan.clone());

    let mut plays = 0;
    // A fault that was needed may be removable once others are gone, so the passes repeat until one removes nothing.
    let mut has_shrunk = true;
    while std::mem::take(&mut has_shrunk) {
        for index in (0..plan.faults.len()).rev().take(SHRINK_PLAYS_MAX - plays) {
            plays += 1;
            let smaller = plan.without(index);
            if failed_check(smaller.clone()) == check {
                plan = smaller;
                has_shrunk = true;
            }
        }
    }

    let Outcome { result, trace } = play(trial, seed, plan.clone(), Detail::Messages);
    let message = result.expect_err("a run is deterministic, so it fails again");
    Failure {
        seed,
        message,
        dropped: planned - plan.faults.len(),
        plan,
        trace,
    }
}

/// Returns the name of the check with which a message starts.
pub(crate) fn check_of(message: &str) -> &str {
    let message = message.strip_prefix("panicked: ").unwrap_or(message);
    message.split(':').next().unwrap_or_default()
}
