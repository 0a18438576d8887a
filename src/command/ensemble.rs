//! The subcommands that operate a running ensemble.
//!
//! `status`, `reconfig` and `transfer_leader` use the client port. `drain` and `rebalance` use the `admin_port`.

mod admin_port;
pub mod drain;
pub mod rebalance;
pub mod reconfig;
pub mod status;
pub mod transfer_leader;
