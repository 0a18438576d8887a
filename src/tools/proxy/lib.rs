//! A reverse proxy for ZooKeeper's client protocol. When a member fails, the proxy moves its sessions to another member
//! while the clients stay connected.
//!
//! [`core`] makes all decisions and does no I/O. The other modules drive it:
//!
//! - [`options`] defines the settings, and [`config`] validates them and reads the certificates.
//! - [`service`] starts, reloads and stops the threads. Each runs an `event_loop` with a `worker`'s state, and shares
//!   only the connection counts of `admission` and the ensemble id with the others.
//! - A client's task starts in `greeting` and continues in `relay`, on its `sockets`.
//! - `memory` bounds the buffers of all clients, and `long_frame` holds the largest of them.
//! - `link` is a connection to a member, which `dialer` opens.
//! - `members` derives the member list from the ensemble's configuration, and `member_list` adds the fallbacks.
//! - `http` serves `metrics` and the probes.
//! - `warnings` logs mistakes in the setup of members and clients.

mod admission;
pub mod config;
pub mod core;
mod dialer;
mod event_loop;
mod greeting;
mod http;
mod link;
mod long_frame;
mod member_list;
mod members;
mod memory;
mod metrics;
pub mod options;
mod port_check;
mod relay;
pub mod service;
mod sockets;
mod streamed_reply;
mod warnings;
mod worker;
