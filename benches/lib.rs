//! Code shared by the benchmarks: server processes, loads against them, and results with their spread.
//!
//! `cluster.rs` runs each experiment for each program in turn. A `Trial` starts the servers (`server`), loads them with
//! the `load` crate, and records the results in a `Report`.
//!
//! The load generator is the one that ships with Ringkeeper, so users can repeat these measurements.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

pub mod echo;
pub mod experiments;
pub mod floor;
pub mod machine;
pub mod process;
pub mod report;
pub mod server;
pub mod trial;

use std::env;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

/// Answers a test runner that asks for the tests of a benchmark, as nextest does. Returns whether it has asked.
pub fn list_tests(names: impl IntoIterator<Item = impl Display>) -> bool {
    let has = |flag| env::args().any(|argument| argument == flag);
    if has("--list") && !has("--ignored") {
        for name in names {
            println!("{name}: test");
        }
    }
    has("--list")
}

/// The sizes and durations that all experiments use.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The directory under which the servers' directories are created.
    pub base: PathBuf,
    /// Rounds of each experiment.
    pub rounds: u32,
    /// The duration of one measurement.
    pub time: Duration,
    /// The warm-up time of each newly started server.
    pub warm_up: Duration,
    /// The number of sessions at saturation.
    pub sessions: usize,
    /// The number of outstanding requests per session at saturation.
    pub outstanding: usize,
    /// The moderate write rate, in sets per second.
    pub rate: f64,
    /// The number of znodes in the large tree.
    pub million: u32,
    /// The number of idle sessions, and of watchers on one znode.
    pub idle: usize,
}

impl Setup {
    /// Returns a setup just large enough to check that every experiment works.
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
