//! Ringkeeper, a coordination server that is compatible with ZooKeeper.
//!
//! This crate holds the command line ([`command`]), and re-exports the crates that do the work. ARCHITECTURE.md shows
//! how they depend on each other. A program that needs only a client should depend on `ringkeeper-client` and
//! `ringkeeper-recipe`: see docs/applications/rust.md.

mod aliases;
pub mod command;
mod sys;

#[doc(hidden)]
pub use aliases::{
    answer, backup, balance, cause, cli, client, config, dates, load, random, recipe, runtime, sasl, server, tls,
};
