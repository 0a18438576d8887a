//! The subcommands that measure and diagnose a host or an ensemble.

pub mod bench;
pub mod doctor;
pub mod tune;
