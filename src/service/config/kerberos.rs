//! Maps Kerberos principals to user names, with the `auth_to_local` rules that ZooKeeper supports, and locates the
//! replay cache.

pub(crate) mod java_regex;
pub mod principal;
pub mod realm;
pub(crate) mod rule;

use std::path::{Path, PathBuf};

/// Returns the path of a server's replay cache. It is stored with the data, because no other directory is sure to be
/// writable and to outlive a restart, but outside the directory that a restore replaces.
pub fn replay_cache(data_dir: &Path) -> PathBuf {
    data_dir.join("version-2/replay-cache")
}
