//! The server as an operating system process: signals, configuration reloads, systemd notifications and memory.

pub mod memory;
pub mod reload;
pub mod signals;
pub mod systemd;
