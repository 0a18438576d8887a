//! The subcommands that operate a running ensemble.
//!
//! `status`, `reconfig` and `transfer_leader` use the client port. `drain` and `rebalance` use the `admin_port`.

mod admin_port;
pub(crate) mod drain;
pub(crate) mod rebalance;
pub(crate) mod reconfig;
pub(crate) mod status;
pub(crate) mod transfer_leader;
