//! Months: finds what a server accumulates, by compressing months of use into minutes.
//!
//! Each [`Variant`] is an ensemble of three members, each in its own memory cgroup. All variants run at the same time.
//! Each gets three loads at fixed rates: `sessions` has clients that come and go, `data` has values that grow
//! and shrink, and `events` has elections and an operator's commands. The tree is then emptied, and the members settle.
//!
//! The run fails unless every Ringkeeper is then back near its start; see `results`. No member is ever restarted,
//! because a new process would hide what the old one has accumulated.
//!
//! The experiment needs root and a memory cgroup. It runs only if it is named, and never as a test.

mod client;
mod data;
mod events;
mod pacer;
mod results;
mod sample;
mod sessions;
mod variant;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use self::client::{Endpoints, SESSION_TIMEOUT};
use self::events::Operator;
use self::pacer::Tally;
use self::results::History;
pub use self::results::{CHART_FILE, Results};
use self::sample::{Probe, Sample};
use self::variant::{Deployment, Variant};
use crate::server::Program;

/// The size of each ensemble.
pub const MEMBERS: usize = 3;

/// How long new members are idle before the first sample, so that they have created their first files.
const START_TIME: Duration = Duration::from_secs(5);
/// How long the members are idle before the last sample, unless the load itself is shorter.
const SETTLE_TIME: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Loads all variants of `programs` for `duration`.
///
/// # Errors
/// Fails without root or a memory cgroup, if a member exits, or if the members stop serving.
pub fn run(programs: &[Program], duration: Duration) -> io::Result<Results> {
    let variants = Variant::of_programs(programs);
    if variants.is_empty() {
        return Err(io::Error::other("months needs ringkeeper or zookeeper in --programs"));
    }
    let mut deployments = Vec::new();
    for variant in variants {
        deployments.push(Deployment::start(variant)?);
    }
    thread::sleep(START_TIME);

    eprintln!("Months: the load runs for {duration:?}");
    let histories = thread::scope(|scope| {
        let mut threads = Vec::new();
        for deployment in &mut deployments {
            threads.push(scope.spawn(move || observe(deployment, duration)));
        }
        threads.into_iter().map(join).collect::<io::Result<_>>()
    })?;
    Ok(Results::new(histories))
}

/// Samples one ensemble before, during and after its load.
fn observe(deployment: &mut Deployment, duration: Duration) -> io::Result<History> {
    let variant = deployment.variant().clone();
    let probe = Probe::of(deployment);
    let start = probe.complete_sample()?;

    let is_over = AtomicBool::new(false);
    let (tallies, samples) = thread::scope(|scope| {
        let sampler = scope.spawn(|| sample_until(&probe, &is_over));
        // On its own thread, a panic of the harness cannot leave the sampler running.
        let tallies = join(scope.spawn(|| load_and_settle(deployment, duration)));
        is_over.store(true, Ordering::Relaxed);
        (tallies, join(sampler))
    });

    // A member that has exited explains a failed load, so the sampler's error comes first.
    let named = |error| io::Error::other(format!("{}: {error}", variant.name()));
    let samples = samples.map_err(named)?;
    let tallies = tallies.map_err(named)?;
    let end = probe.complete_sample().map_err(named)?;
    Ok(History {
        variant,
        start,
        samples,
        end,
        tallies,
    })
}

/// Returns each sample with its time since the call.
fn sample_until(probe: &Probe, is_over: &AtomicBool) -> io::Result<Vec<(Duration, Sample)>> {
    let begin = Instant::now();
    let mut samples = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        samples.push((begin.elapsed(), probe.sample()?));
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(samples)
}

fn load_and_settle(deployment: &mut Deployment, duration: Duration) -> io::Result<Vec<Tally>> {
    let name = deployment.variant().name();
    let endpoints = &Endpoints::of(deployment)?;
    let mut operator = Operator::new(deployment, endpoints)?;

    let tallies = thread::scope(|scope| -> io::Result<_> {
        let spawn = |share| scope.spawn(move || Ok(sessions::run(endpoints, share, duration)));
        let shares: Vec<_> = (0..sessions::THREADS).map(spawn).collect();
        let data = scope.spawn(|| Ok(data::run(endpoints, duration)));
        let events = operator.run(duration);

        let shares = shares.into_iter().map(join).collect::<io::Result<Vec<_>>>()?;
        let sessions = shares.into_iter().reduce(Tally::merge).expect("there is a thread");
        Ok([vec![sessions, join(data)?], events].concat())
    })?;

    data::empty_tree(endpoints)?;
    // The sessions that the last clients have abandoned expire meanwhile.
    thread::sleep(SESSION_TIMEOUT);
    data::replace_snapshots(endpoints)?;
    operator.finish_backups()?;
    eprintln!("  {name}: the tree is empty");
    thread::sleep(SETTLE_TIME.min(duration));
    Ok(tallies)
}

/// Waits for a thread. If it has panicked, it has already printed the reason.
fn join<T>(thread: ScopedJoinHandle<'_, io::Result<T>>) -> io::Result<T> {
    let panicked = |_| Err(io::Error::other("a thread has panicked; see its message above"));
    thread.join().unwrap_or_else(panicked)
}
