//! The load generator: asks any server that speaks ZooKeeper's protocol, and says how long the answers took.
//!
//! Flow       `workload` (what is asked, and when; pure) -> `generator` (phases) -> `fleet` (sessions on one executor, with
//!            `recipe` for what takes several requests) -> `count` -> `outcome` -> `report` (table, JSON) -> `page` (HTML).
//! Invariant  latency counts from the moment at which an operation was meant to begin, so that a server that stands still
//!            cannot hide the requests that it kept from being sent.

pub mod chart;
pub mod count;
pub mod fault;
mod fleet;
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
pub mod template;
pub mod workload;
