//! The subcommands of `ringkeeper` that need only a client connection, such as `lock`, `queue` and `status`.
//!
//! Each has a module with its `Arguments` and a `run` function. They share the connection options in [`client_arguments`], and
//! those that start another program run it as a [`job`].

mod acl_check;
pub mod barrier;
pub mod client_arguments;
pub mod config;
pub mod counter;
pub mod credentials;
pub mod dev;
pub mod discover;
pub mod elect;
pub mod exit;
pub mod group;
pub mod health;
pub mod input;
pub mod job;
mod line_stream;
pub mod lock;
pub mod queue;
pub mod recipe_arguments;
pub mod reconfig;
pub mod semaphore;
pub mod signals;
pub mod status;
pub mod tls_arguments;
pub mod topic;
pub mod transfer_leader;
