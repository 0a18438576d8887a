//! What all threads of a server process share: its signals, reloads, limits and counters, and the reason why it stops.
//!
//! The admin thread reaches the executors only through [`channels`] and [`shared`].

mod aliases;
pub mod channels;
pub mod dump;
pub mod error;
pub mod memory;
pub mod port;
pub mod reload;
pub mod shared;
pub mod signals;
pub mod systemd;
