//! The Ringkeeper server. It connects the pure crates (`tree`, `zab`) to clocks, disks and sockets.
//!
//! The work is divided into four roles, which run on executors and exchange messages through a [`mailbox`]:
//!
//! | role | job |
//! |---|---|
//! | [`frontend`] | client connections, reads, watches and replies |
//! | [`replica`] | the order of writes, sessions, snapshots and membership in an ensemble |
//! | [`log`] | appending and syncing the transaction log, and verifying its files |
//! | [`link`] | connections to other members |
//!
//! To follow a write, start at the header of [`frontend`], and continue at that of [`replica`].
//!
//! [`start`] creates the threads, and [`executor`] runs the roles and their tasks on them. No role depends on either.
//! [`monitor`] lets the simulator observe this code.

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "these comments are for readers of the source"
)]

pub mod executor;
pub mod frontend;
pub mod link;
mod log;
pub mod mailbox;
pub mod monitor;
pub mod replica;
pub mod start;

#[cfg(test)]
support::prepare_before_tests!();
