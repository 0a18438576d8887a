//! An async client for Ringkeeper and ZooKeeper, for any executor.
//!
//! Build a [`Config`], pass it to [`Client::connect`], and clone the [`Client`] into as many tasks and threads as you
//! like. Operations fail with a [`ClientError`]. The crate `ringkeeper-recipe` builds locks, queues and more on it.
//!
//! The features `tls` and `kerberos` are on by default. Changes of the session's state and retries are `tracing`
//! events.
//!
//! ```no_run
#![doc = include_str!("example.rs")]
//! ```

// The private modules are the implementation. `core` is the protocol, as a pure state machine, and `handle` turns it
// into futures. A driver supplies I/O and time: `sockets` in production, and the simulator in tests.

pub mod balance;
mod chroot;
mod config;
pub mod connect_string;
mod core;
mod error;
pub mod four_letter;
mod handle;
#[doc(hidden)]
pub mod internal;
mod kinds;
pub mod members;
mod pages;
pub mod path;
mod pipeline;
mod recursive_delete;
mod retry;
mod roster;
mod servers;
mod sockets;
pub mod survey;
mod threads;
mod transport;
mod walk;
mod watcher;
mod watches;
mod writes;
mod wrong_port;
mod znodes;

#[doc(inline)]
pub use ids::{Millis, Sid};
#[doc(inline)]
pub use proto::record::{Acl, Id, Stat};
pub use rand;
#[cfg(feature = "tls")]
pub use rustls;
#[doc(inline)]
pub use tree::{acl::perms, code::Code};

#[doc(inline)]
pub use crate::connect_string::{Address, ConnectString, ConnectStringError};
pub use crate::{
    config::Config,
    core::{Event, State},
    error::{ClientError, REQUEST_TOO_LARGE},
    handle::{Client, Events, States},
    retry::RetryPolicy,
    transport::Tls,
    watcher::{WatchEvent, WatchScope, Watcher},
    watches::Change,
    writes::{CreateOptions, Transaction},
    znodes::{CreateMode, OpOutcome, Znode},
};
