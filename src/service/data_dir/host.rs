//! What a server needs from its host besides the [`runtime`]: the disk, the configuration file, the CPUs and the
//! memory.
//!
//! The binary uses [`OsHost`]. The simulator implements [`Host`] too, and otherwise runs the same code.

use std::io;
use std::path::{Path, PathBuf};

use config::auto_limits::Resources;
use config::{ClientPorts, LocalSettings};
use storage::{Disk, OsDisk};
use zab::election::ElectionSettings;
use zab::settings::ZabLimits;

use crate::recovery::read_ahead::LoadThreads;

/// The host of a server.
pub trait Host: 'static {
    /// The file system that holds the data.
    type Disk: Disk;

    /// Whether other processes can reach the data directories, so that a command must lock them.
    const NEEDS_LOCKS: bool;

    /// Returns a new handle to the file system, for use on the current executor.
    fn disk() -> Self::Disk;

    /// Saves a member list in the configuration, as [`config::rewrite`] does. It blocks.
    ///
    /// # Errors
    /// A file cannot be written.
    fn rewrite_config(file: &Path, list: &str, ports: ClientPorts) -> io::Result<PathBuf>;

    /// Returns the memory and the volume that the server has now. It blocks.
    fn resources(local: &LocalSettings) -> Resources;

    /// Returns the limits that no setting changes.
    fn limits() -> FixedLimits;
}

/// Limits that no setting changes. The simulator lowers them, so that short runs reach them.
#[derive(Clone, Copy, Debug)]
pub struct FixedLimits {
    /// The maximum size of the recent transactions that a member keeps in memory to send to its learners.
    pub history_bytes: usize,
    /// The most log bytes that one read returns for a member that is catching up.
    pub log_part_bytes: usize,
    /// If a learner lacks at most this many bytes of the log, the leader sends it the log instead of a snapshot,
    /// however small the snapshot is.
    pub short_log_bytes: u64,
    /// How long an election waits for a better vote after a quorum agrees.
    pub election_settle_ms: i64,
    /// How long a voter with a higher priority must have kept up with the log before the leader first hands over.
    pub priority_wait_ms: i64,
    /// An upper bound for `ringkeeper.resultBufferMb`.
    pub result_buffer_bytes_max: usize,
    /// How many threads load a state.
    pub load_threads: LoadThreads,
    /// How many times the size of every slice of work is halved.
    pub slice_halvings: u32,
    /// How many writes of the log may overlap, whatever the disk's speed. `None` adapts that to the disk.
    pub overlap_depth: Option<usize>,
}

/// The operating system.
pub enum OsHost {}

impl Host for OsHost {
    type Disk = OsDisk;

    const NEEDS_LOCKS: bool = true;

    fn disk() -> OsDisk {
        OsDisk::new()
    }

    fn rewrite_config(file: &Path, list: &str, ports: ClientPorts) -> io::Result<PathBuf> {
        config::rewrite(file, list, ports)
    }

    fn resources(local: &LocalSettings) -> Resources {
        Resources::read(local)
    }

    fn limits() -> FixedLimits {
        FixedLimits {
            history_bytes: ZabLimits::default().cache_bytes,
            log_part_bytes: READ_MAX_BYTES,
            short_log_bytes: SHORT_LOG_BYTES,
            election_settle_ms: ElectionSettings::default().final_wait_ms,
            priority_wait_ms: ZabLimits::default().priority_wait_ms,
            result_buffer_bytes_max: usize::MAX,
            load_threads: LoadThreads::Two,
            slice_halvings: 0,
            overlap_depth: None,
        }
    }
}

/// The maximum size of the entries in one response to `ToLog::Read`. A single entry may exceed it.
pub(crate) const READ_MAX_BYTES: usize = 1 << 20;
/// The value of [`FixedLimits::short_log_bytes`] in a real server.
pub(crate) const SHORT_LOG_BYTES: u64 = 4 << 20;
