//! Resolves the limits whose default depends on the host's memory and on the size of the data's volume. Both can change
//! while a server runs.

use std::path::Path;

use rustix::fs::statvfs;
use tuning::{Plan, Role};

use crate::{Config, LocalSettings, Purge};

/// The share of the available memory that the trees, the watches, the connections and recent results may use together.
const MEMORY_PERCENT: u64 = 70;
/// The available memory divided by this is the minimum for the trees and the watches together. It applies in a very
/// small container, where connections and recent results would otherwise leave less.
const DATA_MIN_DIVISOR: u64 = 8;
/// The lowest automatic limit for one copy of the tree. A limit of 0 would mean no limit.
const DATA_MIN_MIB: u64 = 1;
/// The available memory divided by this is the minimum for the watches. It applies if the trees leave less than that.
const WATCH_MIN_DIVISOR: u64 = 8;
/// The automatic data limit is at most the size of the data's volume divided by this. The rest of the volume is needed
/// for the log, and for the next snapshot, which is written before the old files are purged.
const VOLUME_DIVISOR: u64 = 3;

/// Connections get the available memory divided by this, and at least the minimum below.
const CONNECTION_DIVISOR: u64 = 8;
const CONNECTION_MIN_MIB: u64 = 64;
/// The number of `jute.maxbuffer`-sized requests that must fit, so that one can always be received while others wait.
const REQUESTS_MIN: u64 = 8;

/// The available memory for each session. A session without a connection uses about a tenth of it.
const BYTES_PER_SESSION: u64 = 2 << 10;
/// The available memory for each ephemeral of one session. Closing the session uses about an eighth of it.
const BYTES_PER_EPHEMERAL: u64 = 4 << 10;
/// The highest automatic limit on the ephemerals of one session. Closing a session deletes them all without yielding,
/// which for this many can take longer than `ringkeeper.suspectAfterMs`.
const EPHEMERALS_MAX: u64 = 500_000;

/// What the host provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// The memory of the host or the container.
    pub memory_bytes: u64,
    /// The size of the volume that holds `dataDir`, unless it has no limit.
    pub volume_bytes: Option<u64>,
}

/// How many copies of its state a server keeps in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    /// The number of frontends, each of which keeps recent results.
    pub frontends: u64,
    /// The number of trees.
    pub trees: u64,
}

/// The limits of a server. A field that is named after a setting holds the configured number, or else the automatic
/// one. `u64::MAX` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// What `ringkeeper.dataMemoryMb=auto` stands for.
    pub auto_data_bytes: u64,
    /// Whether `auto_data_bytes` is determined by the size of the volume, instead of by the memory.
    pub is_data_bound_by_volume: bool,
    /// `ringkeeper.connectionMemoryMb`.
    pub connection_bytes: u64,
    /// `ringkeeper.watchMemoryMb`.
    pub watches: WatchLimit,
    /// `ringkeeper.maxSessions`.
    pub sessions: u64,
    /// `ringkeeper.maxEphemeralsPerSession`.
    pub ephemerals: u64,
}

/// The memory limit of watches, which may use what the data does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLimit {
    /// The memory that watches get however large the data is.
    min_bytes: u64,
    /// The memory for the trees and the watches together.
    shared_bytes: u64,
    /// The number of copies of the tree.
    trees: u64,
}

impl Resources {
    /// Reads the current values from the kernel. It blocks.
    pub fn read(local: &LocalSettings) -> Resources {
        Resources {
            memory_bytes: tuning::cgroup::memory_bytes(),
            volume_bytes: volume_bytes(&local.data_dir),
        }
    }
}

impl Copies {
    /// Returns the copies of a server that runs with `plan`.
    pub fn of(plan: &Plan) -> Copies {
        let trees = plan
            .executors
            .iter()
            .filter(|executor| executor.holds(Role::Serve) || executor.holds(Role::Replica));
        Copies {
            frontends: plan.holders(Role::Serve).count() as u64,
            trees: trees.count() as u64,
        }
    }
}

impl Limits {
    /// Resolves the settings for a host with these resources.
    pub fn new(config: &Config, copies: Copies, resources: Resources) -> Limits {
        let local = &config.local;
        let settings = local.limits;
        let memory_bytes = resources.memory_bytes;

        let configured_mib = u64::from(local.connection_memory_mib);
        let (connection_mib, reserved_mib) = if local.is_connection_memory_auto {
            let limit_mib = auto_connection_mib(memory_bytes, config.ensemble.jute_max_buffer_bytes);
            // Connections get the full limit, but only the usual share is subtracted from the memory for the data. The
            // extra room for a large `jute.maxbuffer` may never be used.
            (limit_mib, usual_auto_connection_mib(memory_bytes))
        } else {
            (configured_mib, configured_mib)
        };

        // The data must fit into memory. If old files are purged, the data must also fit on its volume.
        let shared_mib = shared_mib(local, memory_bytes, reserved_mib, copies.frontends);
        let in_memory_mib = (shared_mib / copies.trees).max(DATA_MIN_MIB);
        let is_purged = local.storage.retention.purge != Purge::Never;
        let on_volume_mib = match resources.volume_bytes {
            Some(bytes) if is_purged => ((bytes / VOLUME_DIVISOR) >> 20).max(DATA_MIN_MIB),
            _ => u64::MAX,
        };

        let watches = match settings.watch_mib {
            Some(mib) => WatchLimit::fixed(zero_as_unlimited(mib << 20)),
            None => WatchLimit {
                min_bytes: memory_bytes / WATCH_MIN_DIVISOR,
                shared_bytes: shared_mib << 20,
                trees: copies.trees,
            },
        };
        let auto_sessions = memory_bytes / BYTES_PER_SESSION;
        let auto_ephemerals = (memory_bytes / BYTES_PER_EPHEMERAL).min(EPHEMERALS_MAX);

        Limits {
            auto_data_bytes: in_memory_mib.min(on_volume_mib) << 20,
            is_data_bound_by_volume: on_volume_mib < in_memory_mib,
            connection_bytes: connection_mib << 20,
            watches,
            sessions: settings.sessions.map_or(auto_sessions, zero_as_unlimited),
            ephemerals: settings.ephemerals.map_or(auto_ephemerals, zero_as_unlimited),
        }
    }

    /// Returns the number that `auto` stands for in the setting `key`, for a server without data.
    pub fn auto_value(&self, key: &str) -> Option<u64> {
        match key {
            "ringkeeper.dataMemoryMb" => Some(self.auto_data_bytes >> 20),
            "ringkeeper.watchMemoryMb" => Some(self.watches.bytes(0) >> 20),
            "ringkeeper.maxSessions" => Some(self.sessions),
            "ringkeeper.maxEphemeralsPerSession" => Some(self.ephemerals),
            _ => None,
        }
    }
}

impl WatchLimit {
    /// Returns a limit that does not depend on the data.
    pub const fn fixed(bytes: u64) -> WatchLimit {
        WatchLimit {
            min_bytes: bytes,
            shared_bytes: 0,
            trees: 0,
        }
    }

    /// Returns the limit while one copy of the tree takes `tree_bytes`.
    #[inline]
    pub fn bytes(&self, tree_bytes: u64) -> u64 {
        let data_bytes = self.trees.saturating_mul(tree_bytes);
        let unused_bytes = self.shared_bytes.saturating_sub(data_bytes);
        unused_bytes.max(self.min_bytes)
    }
}

/// Returns what `ringkeeper.connectionMemoryMb=auto` stands for.
pub(crate) fn auto_connection_mib(memory_bytes: u64, request_len_max: u32) -> u64 {
    usual_auto_connection_mib(memory_bytes).max(connection_mib_min(request_len_max))
}

/// Returns the automatic memory for connections, without any extra room for large requests.
fn usual_auto_connection_mib(memory_bytes: u64) -> u64 {
    ((memory_bytes / CONNECTION_DIVISOR) >> 20).max(CONNECTION_MIN_MIB)
}

/// Returns the least `ringkeeper.connectionMemoryMb` for this `jute.maxbuffer`.
pub(crate) fn connection_mib_min(request_len_max: u32) -> u64 {
    // The default `jute.maxbuffer` is one byte short of 1 MiB, and counts as a whole one.
    let request_bytes = u64::from(request_len_max) + 1;
    (REQUESTS_MIN * request_bytes).div_ceil(1 << 20)
}

/// Returns the size of the volume that holds the directory, or will hold it. Returns `None` if the volume has no size
/// limit, as tmpfs may not.
pub(crate) fn volume_bytes(dir: &Path) -> Option<u64> {
    let found = dir.ancestors().find_map(|dir| statvfs(dir).ok())?;
    (found.f_blocks > 0).then(|| found.f_blocks.saturating_mul(found.f_frsize))
}

/// Returns the memory for the trees and the watches.
fn shared_mib(local: &LocalSettings, memory_bytes: u64, connection_mib: u64, frontends: u64) -> u64 {
    let memory_mib = memory_bytes >> 20;
    let others_mib = connection_mib + u64::from(local.result_buffer_mib) * frontends;
    let budget_mib = memory_mib * MEMORY_PERCENT / 100;
    let min_mib = memory_mib / DATA_MIN_DIVISOR;
    budget_mib.saturating_sub(others_mib).max(min_mib)
}

/// Converts a setting in which 0 means no limit.
fn zero_as_unlimited(setting: u64) -> u64 {
    if setting == 0 { u64::MAX } else { setting }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Define, load};

    const MIB: u64 = 1 << 20;

    /// Returns a host with this much memory, and a volume without a size limit.
    fn host(memory_mib: u64) -> Resources {
        Resources {
            memory_bytes: memory_mib * MIB,
            volume_bytes: None,
        }
    }

    const ONE_TREE: Copies = Copies { frontends: 1, trees: 1 };
    const TWO_TREES: Copies = Copies { frontends: 1, trees: 2 };

    fn limits(defines: &[&str], copies: Copies, resources: Resources) -> Limits {
        let defines: Vec<Define> = defines.iter().map(|define| Define::parse(define)).collect();
        let loaded = load(None, &defines).unwrap();
        Limits::new(&loaded.config, copies, resources)
    }

    #[test]
    fn the_trees_share_what_connections_and_results_leave() {
        let data_mib = |copies, resources| limits(&[], copies, resources).auto_data_bytes / MIB;

        // 70 % of 1024 MiB, less 128 MiB for connections and 32 MiB for results.
        assert_eq!(data_mib(ONE_TREE, host(1024)), 556);
        assert_eq!(data_mib(TWO_TREES, host(1024)), 278);
        // 70 % of 256 MiB, less the minimum of 64 MiB for connections and 32 MiB for results.
        assert_eq!(data_mib(ONE_TREE, host(256)), 83);
        assert_eq!(
            data_mib(ONE_TREE, host(128)),
            16,
            "a small container can still store data"
        );
    }

    /// Regression: room for eight such requests left an eighth of the memory for the data.
    #[test]
    fn a_large_request_limit_does_not_lower_the_data_limit() {
        let large = limits(&["jute.maxbuffer=104857599"], ONE_TREE, host(1024));
        assert_eq!(large.auto_data_bytes, 556 * MIB, "as with the default request limit");
        assert_eq!(large.connection_bytes, 800 * MIB, "eight requests of 100 MiB");
    }

    #[test]
    fn only_an_automatic_connection_limit_follows_the_memory() {
        let connection_mib = |define| limits(&[define], ONE_TREE, host(4096)).connection_bytes / MIB;
        assert_eq!(connection_mib("ringkeeper.connectionMemoryMb=auto"), 512);
        assert_eq!(connection_mib("ringkeeper.connectionMemoryMb=64"), 64);
    }

    #[test]
    fn the_data_leaves_room_on_its_volume_for_the_next_snapshot() {
        let with_volume = |volume_mib: u64| Resources {
            volume_bytes: Some(volume_mib * MIB),
            ..host(1024)
        };

        let small = limits(&[], ONE_TREE, with_volume(600));
        assert_eq!(small.auto_data_bytes, 200 * MIB);
        assert!(small.is_data_bound_by_volume);

        let large = limits(&[], ONE_TREE, with_volume(6000));
        assert!(!large.is_data_bound_by_volume);
    }

    #[test]
    fn watches_get_what_the_data_leaves() {
        let auto = limits(&[], TWO_TREES, host(1024)).watches;
        // Both trees and the watches share 556 MiB. The watches get at least an eighth of the memory, or 128 MiB.
        for (tree_mib, watch_mib) in [(0, 556), (200, 156), (278, 128), (999, 128)] {
            assert_eq!(
                auto.bytes(tree_mib * MIB) / MIB,
                watch_mib,
                "with a tree of {tree_mib} MiB"
            );
        }
    }

    #[test]
    fn a_configured_watch_limit_replaces_the_automatic_one() {
        let configured = |define| limits(&[define], TWO_TREES, host(1024)).watches.bytes(0);
        assert_eq!(configured("ringkeeper.watchMemoryMb=5"), 5 * MIB);
        assert_eq!(configured("ringkeeper.watchMemoryMb=0"), u64::MAX);
    }

    #[test]
    fn a_missing_directory_uses_the_volume_of_its_parent() {
        assert_eq!(
            volume_bytes(Path::new("/no/such/directory")),
            volume_bytes(Path::new("/"))
        );
    }
}
