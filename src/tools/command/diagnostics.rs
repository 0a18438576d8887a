//! The subcommands that measure and diagnose a host or an ensemble.

pub(crate) mod bench;
pub(crate) mod doctor;
pub(crate) mod tune;
