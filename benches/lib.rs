//! What the benches share: servers as processes, loads over them, and figures with their spread.
//!
//! Flow       `cluster.rs` gives each program its turn at each experiment: a `Trial` starts servers (`server`), loads them with
//!            `ringkeeper::load`, and puts what was seen into a `Report`.
//! Invariant  the load generator is the one that users have: what it measures here, they can measure.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

pub mod echo;
pub mod experiments;
pub mod machine;
pub mod report;
pub mod server;
pub mod trial;

use std::env;
use std::path::PathBuf;
use std::time::Duration;

/// How large everything is.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Where the servers' directories are made.
    pub base: PathBuf,
    /// Rounds of each experiment.
    pub rounds: u32,
    /// Of one measurement.
    pub time: Duration,
    /// Of each fresh server.
    pub warm_up: Duration,
    /// At saturation.
    pub sessions: usize,
    /// Requests on each of them.
    pub outstanding: usize,
    /// Sets per second of the moderate rate.
    pub rate: f64,
    /// Nodes of the large tree.
    pub million: u32,
    /// Idle sessions, and watchers of one node.
    pub idle: usize,
}

impl Setup {
    /// Enough to see that everything works.
    pub fn small() -> Self {
        Self {
            base: env::temp_dir(),
            rounds: 1,
            time: Duration::from_millis(200),
            warm_up: Duration::from_millis(100),
            sessions: 4,
            outstanding: 4,
            rate: 500.0,
            million: 2_000,
            idle: 50,
        }
    }
}

/// The allocator of the server, so that the benchmarks measure what it runs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
