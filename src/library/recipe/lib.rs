//! Coordination recipes built on znodes. They use the layouts of Curator and kazoo, so that they interoperate with
//! both.
//!
//! A recipe's new znodes get the ACL of the znode at its path, unless the client has a
//! [default ACL](client::Config::default_acl). The client's own entry gains the permissions that it lacks to use them.
//!
//! A recipe runs on a [`client::Client`], and fails with a [`client::ClientError`]. [`Cache`], [`Election`] and
//! [`Registration`] run in the background, and recover from outages by themselves. This example uses a [`Lock`]:
//!
//! ```no_run
#![doc = include_str!("example.rs")]
//! # use ringkeeper_recipe::client as ringkeeper_client;
//! ```

// A recipe reads the tree, and reads it again after each event or state change. `ephemerals` manages the znodes through
// which a process takes part in a recipe.

mod acl;
mod background;
pub mod barrier;
pub mod cache;
pub mod config;
mod contended;
pub mod counter;
pub mod election;
pub mod ephemerals;
pub mod group;
mod guard;
pub mod instance;
mod lease;
pub mod lock;
pub mod once;
mod paths;
pub mod queue;
mod reads;
mod recovery;
mod registration;
mod search;
pub mod semaphore;
pub mod sequence;
pub mod services;
pub mod stripes;
pub mod topic;
pub mod view;

#[doc(hidden)]
pub use acl::creator_of_parents;
pub use cache::Cache;
pub use client;
pub use election::Election;
pub use guard::LockGuard;
pub use lock::{Lock, Mode};
pub use registration::Registration;
pub use semaphore::Semaphore;
/// The crate of [`Instance::payload`](instance::Instance::payload).
pub use serde_json;
