//! The subcommands that run servers, or check whether one could run.

pub mod check_config;
pub mod dev;
pub mod proxy;
pub mod server;
