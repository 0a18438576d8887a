//! Ringkeeper, a coordination server that is compatible with ZooKeeper.
//!
//! This crate holds the command line ([`command`]), and re-exports the crates that do the work. ARCHITECTURE.md shows how they
//! depend on each other. A program that needs only a client should depend on `ringkeeper-client` and `ringkeeper-recipe`.

pub mod command;
mod sys;
