//! Backups: copies of a server's snapshots and transaction log, in ZooKeeper's file formats.
//!
//! A backup consists of timelines. A timeline is a snapshot followed by a log without gaps, plus any later snapshots. A
//! new timeline begins when no server can continue the last one, because the server's log was purged or the server was
//! itself restored.
//!
//! ```text
//! <directory>/manifest                                lists every timeline and file, and where each ends
//! <directory>/20261221T142233Z/                       a timeline, which is also a valid ZooKeeper dataDir
//! <directory>/20261221T142233Z/version-2/snapshot.5   its first snapshot
//! <directory>/20261221T142233Z/version-2/log.5        its log, starting with the snapshot's last transaction
//! <directory>/20261221T142233Z/in-manifest            empty marker: distinguishes a lost manifest from none
//! <directory>/damaged/                                files that were set aside; never read and never pruned
//! <directory>/receiving                               a timeline's first snapshot, until it is complete
//! <directory>/lock                                    held by the process that writes the backup
//! ```
//!
//! Nothing depends on a file's time, which a copy changes and a network share may refuse to set. Times come from the
//! manifest, the transactions and the timelines' names.
//!
//! Writing: `runner` decides what to fetch and from which `source` server. `timeline` writes the files, and `store`
//! manages the directory. `repair` checks a backup before it is continued, and `continuity` checks a server's log
//! against a snapshot. `history` decides whether two timelines are related, `prune` removes old files, and `private`
//! sets file modes. `start` decides whether a timeline reaches back far enough.
//!
//! Reading: `catalog` lists the files that should exist according to the `manifest`. `log_reader` and `replay` build a
//! checked tree from them, or fail with an error from `damage`. `point_in_time` resolves a zxid or time to a state,
//! `state` loads that state for a restore or for `browse`, and `verify` checks all states. `deletions` searches
//! the log for deleted znodes.
//!
//! `admin_client` is the HTTP client for admin ports.

pub mod admin_client;
pub mod browse;
mod catalog;
mod continuity;
mod damage;
pub mod deletions;
mod history;
mod log_reader;
pub mod manifest;
pub mod point_in_time;
mod private;
mod prune;
mod repair;
mod replay;
pub mod runner;
pub mod source;
pub mod start;
pub mod state;
pub mod store;
mod timeline;
mod torn_write;
pub mod verify;
