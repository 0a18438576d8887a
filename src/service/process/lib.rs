//! A server as a process of the operating system: it handles signals, reports to the service manager, returns memory,
//! and ends with an [`error`] that explains why it could not run.

pub mod dump;
pub mod error;
pub mod memory;
pub mod port;
pub mod reload;
pub mod signals;
pub mod systemd;

#[cfg(test)]
support::prepare_before_tests!();
