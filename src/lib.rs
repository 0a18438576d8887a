//! Ringkeeper, a coordination server that is compatible with ZooKeeper.
//!
//! This crate runs the command line ([`command`]), and re-exports the crates that do the work. ARCHITECTURE.md shows
//! how they depend on each other. A program that needs only a client should depend on `ringkeeper-client` and
//! `ringkeeper-recipe`: see docs/applications/rust.md.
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

mod aliases;
mod sys;

#[doc(hidden)]
pub use aliases::{
    answer, backup, balance, cause, cli, client, config, dates, load, random, recipe, runtime, sasl, server, tls,
};

/// The `ringkeeper` command line.
pub mod command {
    use std::process::ExitCode;

    pub use ::command::{definition, exit, fuzz_template, job, signals};

    /// Parses the command line, runs the subcommand, and returns the exit code.
    pub fn run() -> ExitCode {
        ::process::memory::set_release(crate::sys::release_memory);
        ::process::memory::set_collect(crate::sys::collect_memory);
        let commit = Some(env!("RINGKEEPER_COMMIT")).filter(|commit| !commit.is_empty());
        ::command::run(commit)
    }
}
