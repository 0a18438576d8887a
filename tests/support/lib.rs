//! Test support library: server processes, the reference implementations they are compared with, and a raw protocol
//! client.
//!
//! `server` starts Ringkeeper or a real ZooKeeper, `client` talks to it, and `differential` sends the same requests to
//! both. `ensemble` starts several servers of any kind, a `scenario` injects faults into them under load, and `history`
//! checks the recorded results.
//!
//! Invariant: each test owns its server and its directory, so tests can run in parallel. Nothing outlives its owner.
//!
//! Ringkeeper's own codecs are deliberately not used. `wire` is an independent implementation of the protocol, so that
//! a bug shared by the server's encoder and decoder is still detected.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

mod boot;
pub mod browser;
pub mod certificates;
pub mod cgroup;
mod checkout;
pub mod client;
pub mod command;
pub mod differential;
pub mod disk;
pub mod driver;
pub mod ensemble;
pub mod feature;
pub mod four_letter;
pub mod haproxy;
pub mod history;
pub mod http;
pub mod kerberos;
pub mod kind;
pub mod namespace;
pub mod needs;
pub mod network;
pub mod nginx;
pub mod peers;
pub mod proxied;
pub mod proxy;
pub mod random;
pub mod round_trips;
pub mod sandbox;
pub mod scenario;
pub mod server;
pub mod startup;
pub mod sys;
pub mod transcript;
pub mod volume;
pub mod wait;
pub mod wire;
