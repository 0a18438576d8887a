//! What people build on znodes, with the layouts of Curator and kazoo, so that all work together.
//!
//! Everything here is code that waits, on a [`Client`](crate::client::handle::Client): it looks at the tree, and again when anything
//! has happened. `ephemerals` are the nodes by which a process takes part in something.

pub mod barrier;
pub mod config;
pub mod counter;
pub mod election;
pub mod ephemerals;
pub mod group;
pub mod instance;
mod lease;
pub mod lock;
pub mod once;
pub mod queue;
pub mod semaphore;
pub mod services;
pub mod stripes;
pub mod topic;
pub mod view;
