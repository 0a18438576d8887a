//! The server as an operating system process: its user, signals, configuration reloads, systemd notifications and memory.

pub mod memory;
pub mod owner;
pub mod reload;
pub mod signals;
pub mod systemd;
