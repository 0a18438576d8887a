//! The command line on a tree: ZooKeeper's commands as zkCli has them, and more.
//!
//! ```text
//! words.rs     a line -> words             commands.rs  what there is, and who does it
//! options.rs   words -> options            session.rs   what commands share
//! shell.rs     a person types              show.rs      data, statistics, access lists as text
//! failure.rs   what went wrong             walk.rs      through a subtree, in bounded memory
//!
//! nodes.rs  access.rs  quota.rs  watches.rs  ensemble.rs        zkCli's commands
//! listing.rs  copying.rs  moving.rs  transfer.rs  difference.rs  top.rs    the others
//! records.rs  nodes in transit         overlap.rs   whether a source and a target are the same nodes
//! ```

mod access;
pub mod command;
pub mod commands;
mod copying;
mod difference;
mod ensemble;
pub mod failure;
mod listing;
mod moving;
mod nodes;
pub mod options;
mod overlap;
mod quota;
pub mod records;
pub mod session;
pub mod shell;
pub mod show;
pub mod top;
mod transfer;
pub mod walk;
mod watches;
pub mod words;
