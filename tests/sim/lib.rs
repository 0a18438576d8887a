//! A deterministic simulator that runs whole ensembles in one thread. A run depends only on its seed and the code.
//!
//! - [`world`] runs the nodes from one event queue, in the virtual time of [`schedule`].
//! - [`network`] models links, partitions and datagrams, and [`stream`] models TCP connections over them.
//! - [`time`] models clock drift and wall clock jumps.
//! - [`disk`] models a disk with latency, and [`tasks`] runs the futures that await it.
//! - [`faults`] plans which faults occur, and when.
//! - [`trace`] records a run's timeline and fingerprint.
//! - [`run`] runs many seeds and shrinks failures.
//! - [`check`] checks the guarantees, with a [`model`] of the service and its own reader of the servers' [`files`].
//! - [`ensemble`] runs the real servers with simulated clients.
//! - [`paxos`] is single-decree Paxos, a small protocol that also runs in the simulator.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

pub mod check;
mod choice;
pub mod disk;
pub mod ensemble;
pub mod faults;
pub mod files;
pub mod model;
pub mod network;
pub mod paxos;
pub mod run;
pub mod schedule;
pub mod stream;
pub mod tasks;
pub mod time;
pub mod trace;
pub mod world;

/// The server's allocator, which also makes runs faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
