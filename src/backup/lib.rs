//! Backups: a copy of a server's snapshots and log, in ZooKeeper's own file formats.
//!
//! ```text
//! <directory>/manifest                                   every timeline and file, and how far each reaches
//! <directory>/20261221T142233Z/version-2/snapshot.5      a timeline: one history without a gap, and a ZooKeeper dataDir
//! <directory>/20261221T142233Z/version-2/log.5           from the snapshot's last transaction on
//! <directory>/20261221T142233Z/in-manifest               empty: tells a lost manifest from a backup that never had one
//! <directory>/damaged/                                   files that were set aside; never read and never pruned
//! <directory>/receiving                                  a timeline's first snapshot, until it is complete
//! <directory>/lock                                       held by the process that writes
//!
//! writing    source (the server) -> take (what to fetch, from which server) -> timeline (its files) -> store (the directory)
//!            repair (checks before a backup is continued), history (whether timelines are related), prune (removes old files),
//!            private (file modes)
//! reading    manifest -> catalog (the files that should exist) -> log_reader -> replay (a checked tree), or damage (why not)
//!            moment (which state is meant) -> state (that state, for restore and past), verify (all states)
//! ```
//!
//! A new timeline begins when no server can continue the last one: its log was purged, or it was itself restored.

pub mod admin_client;
mod catalog;
mod damage;
mod history;
mod log_reader;
pub mod manifest;
pub mod moment;
pub mod past;
mod private;
mod prune;
mod repair;
mod replay;
pub mod source;
pub mod state;
pub mod store;
pub mod take;
pub mod timeline;
pub mod verify;
