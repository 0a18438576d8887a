//! The load generator. It sends requests to any server that speaks ZooKeeper's protocol, and measures their latency.
//!
//! `workload` decides what to send and when, without I/O. `generator` runs the phases of a benchmark. `session_pool`
//! runs the sessions on one executor, and `recipe` adds the operations that need several requests. `count` records the
//! results, `outcome` summarizes them, `report` formats them as a table or JSON, and `page` as HTML.
//!
//! Invariant: latency is measured from the time at which an operation was scheduled to start. A stalled server
//! therefore cannot hide the requests that it delayed (coordinated omission).

mod aliases;
pub mod chart;
pub mod count;
pub mod fault;
pub mod generator;
pub mod hdr;
pub mod host;
pub mod outcome;
pub mod page;
pub mod plan;
mod recipe;
pub mod report;
mod search;
mod session;
mod session_pool;
pub mod template;
pub mod workload;
