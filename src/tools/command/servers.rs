//! The subcommands that run servers, or check whether one could run.

pub(crate) mod check_config;
pub(crate) mod dev;
pub(crate) mod proxy;
pub(crate) mod server;
