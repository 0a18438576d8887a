//! The Zab protocol: ensemble members agree on one order of opaque payloads. It is wire-compatible with ZooKeeper.
//!
//! The crate is pure. It has no clock, I/O, threads or randomness; the time is passed as an argument.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod change;
pub mod config;
pub mod election;
pub mod election_conns;
pub mod electorate;
pub mod history;
pub mod leader;
pub mod learner;
pub mod message;
pub mod origin;
pub mod outbox;
pub mod peer;
pub mod quorum;
pub mod restored;
pub mod settings;
pub mod standing;
pub mod sync;
pub mod vote;
