//! Differential testing: sends the same random request sequence to two servers and compares every response.
//!
//! `generate` derives a step from the seed, `play` runs it on each server, and `compare` checks the outcomes. The next
//! step may build on ZooKeeper's responses. On a mismatch, a `Divergence` holds the plan so far, and `shrink` removes
//! the steps that are not needed.
//!
//! Invariant: a plan is self-contained, so a replay sends the same requests whatever the servers respond. Values that
//! depend on the server (session ids, the last zxid seen) are symbolic in the plan and are filled in per server.
//!
//! Requests that permanently break ZooKeeper are never sent; see `defect`.

pub mod answer;
pub mod compare;
pub mod defect;
mod describe;
pub mod generate;
pub mod play;
pub mod pool;
pub mod report;
pub mod request;
pub mod shrink;
pub mod step;
pub mod tree_model;

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::server::Kind;
use report::Divergence;

/// The seeds to run, and the size of their plans.
#[derive(Clone, Copy, Debug)]
pub struct Range {
    /// The first seed. The others are consecutive.
    pub first: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The number of requests in each plan.
    pub operations: usize,
    /// The number of plans that run in parallel, each with two servers.
    pub jobs: usize,
}

/// The server that is compared with ZooKeeper 3.9.5.
#[derive(Clone, Debug)]
pub struct Subject {
    /// Its implementation.
    pub kind: Kind,
    /// If set, clients reach the server through the proxy of this Ringkeeper binary.
    pub proxy: Option<PathBuf>,
}

/// Runs every seed of `range` against ZooKeeper 3.9.5 and `subject`, shrinks each divergence, and returns the seeds
/// that diverged. `on_finished` is called as each seed finishes.
pub fn run_seeds(
    range: &Range,
    subject: &Subject,
    on_finished: &(dyn Fn(u64, Option<Box<Divergence>>) + Sync),
) -> Vec<u64> {
    let next_seed = AtomicU64::new(range.first);
    let diverged = Mutex::new(Vec::new());
    let run_job = || {
        loop {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= range.first + range.seeds {
                return;
            }
            match report::explore(seed, range.operations, subject) {
                Ok(()) => on_finished(seed, None),
                Err(divergence) => {
                    let divergence = shrink::shrink(divergence, subject);
                    diverged.lock().expect("the lock is not poisoned").push(seed);
                    on_finished(seed, Some(divergence));
                }
            }
        }
    };

    thread::scope(|scope| {
        for _ in 0..range.jobs.max(1) {
            scope.spawn(run_job);
        }
    });
    diverged.into_inner().expect("the lock is not poisoned")
}
