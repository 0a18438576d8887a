//! A durable log of records, keyed by an increasing sequence number (seq), and snapshots of the resulting state.
//!
//! - [`log`]: appends records in memory, syncs them in batches that may overlap, reads them back and truncates them. It prepares its
//!   segments ahead of use.
//! - [`record`] and [`segment`]: the byte formats of batches, records and segment headers.
//! - [`recover`]: decides at startup what a directory of segments contains.
//! - [`repair`](mod@repair): truncates a damaged log on request.
//! - [`inspect`]: identifies the log in a directory.
//! - [`snapshot`]: writes chunked, checksummed snapshots atomically, and loads the newest readable one.
//! - [`scrub`]: verifies snapshots and segments on the disk while the log is in use.
//! - [`register`]: stores a small value that is replaced atomically.
//! - [`mirrored`]: stores a value of any length twice, in a file that is replaced atomically.
//! - [`generation`]: replaces one complete state with another.
//! - [`held`]: keeps files open, and copies them back if another program removes them.
//! - [`disk`]: the disk interface. [`os`] implements it with real files, and [`mem`] in memory, with
//!   fault injection.
//! - [`lock`]: allows one server per directory, and waits for the writes of the previous one.
//! - [`error`]: one error type per operation.
//!
//! The private `sys` module maps files into memory, handles unreadable pages, and locks open files.
//!
//! Payloads are opaque: this crate knows nothing about proposals or znodes. `DESIGN.md` describes the file formats and
//! crash cases.

pub mod disk;
mod error;
mod generation;
pub mod held;
pub mod inspect;
pub mod lock;
pub mod log;
#[cfg(test)]
mod lost_pages;
pub mod mem;
pub mod mirrored;
mod os;
pub mod pacer;
mod prepare;
pub mod record;
mod recover;
pub mod register;
pub mod repair;
pub mod scrub;
pub mod segment;
pub mod snapshot;
mod sys;

pub use disk::{Disk, DiskFile, DiskMap, Strategy, Wait};
pub use error::{
    AppendError, GenerationError, LockError, OpenError, PrepareError, PurgeError, ReadError, RegisterError,
    RepairError, SnapshotError, SyncError, TruncateError,
};
pub use generation::{generation_dir, move_generation, prepare_generation, remove_generation, trim_generation};
pub use inspect::{LogPresence, LogSummary};
pub use lock::DirLock;
pub use log::{
    Located, Log, LogCursor, LogOptions, RECORD_LEN_MAX, Truncated, Window, WindowEvent, Written, WrittenBy,
};
pub use mem::MemDisk;
pub use os::OsDisk;
pub use recover::{LogReader, LogScan, Recovered, TornTail};
pub use register::Register;
pub use repair::{Repaired, repair};
pub use snapshot::{LoadError, Loaded, SnapshotReader, SnapshotWriter, Snapshots};

#[cfg(test)]
support::prepare_before_tests!();
