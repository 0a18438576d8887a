//! Ringkeeper, a coordination server that is compatible with ZooKeeper.
//!
//! This crate re-exports what other programs may use: see "The Rust API" in COMPATIBILITY.md. A program that needs only
//! a client should depend on `ringkeeper-client` and `ringkeeper-recipe`: see docs/applications/rust.md.
//!
//! It has almost no code of its own, because every commit recompiles it, at the highest level of optimization.
//!
//! # Examples
//! This program runs a server until it receives a signal. It also depends on the crate `ringkeeper-tuning`, which plans
//! the server's threads.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use ringkeeper::config;
//! use ringkeeper::server::start;
//! use tuning::{Machine, PlanOptions};
//!
//! let loaded = config::load(Some(Path::new("zoo.cfg")), &[])?;
//! let options = PlanOptions {
//!     has_peers: loaded.config.membership.is_some(),
//!     ..PlanOptions::default()
//! };
//! let plan = tuning::plan(&Machine::read(), &options)?;
//! let greeting = Some("the server is ready".to_owned());
//! start::run(loaded.config, loaded.effective, &plan, greeting, None)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod sys;

use std::process::ExitCode;

pub use client::{self, balance};
pub use recipe;

/// Reads a server's configuration.
pub mod config {
    pub use ::config::load;
}

/// The server.
pub mod server {
    /// Runs a server in this process.
    pub mod start {
        pub use ::server::start::run;
    }
}

/// Runs the command line, for the executable and the benchmarks.
#[doc(hidden)]
pub fn run() -> ExitCode {
    process::memory::set_release(sys::release_memory);
    process::memory::set_collect(sys::collect_memory);
    let commit = Some(env!("RINGKEEPER_COMMIT")).filter(|commit| !commit.is_empty());
    command::run(commit)
}
