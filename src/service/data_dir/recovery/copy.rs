//! Recognises data that was copied or restored from another server, so that it does not disturb the original.
//!
//! Invariant: no file of the original is written or locked.
//!
//! Copies made below the file system, such as volume snapshots, are not detected. They look like the original after a
//! power failure.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use config::{Config, Membership};
use procfs::{FromRead as _, LockType, Locks};
use storage::Disk;
use storage::lock::LOCK_NAME;
use tree::tree::{CONFIG, Tree};
use zab::config::EnsembleConfig;

use super::data_paths::{DataPaths, is_same_dir};
use super::identity::Identity;
use super::stamp::is_copied;
use crate::member_list;
use crate::member_store::peek_members;
use crate::snapshot::{config_in_tree, erase_config_in_tree};

/// A member list in the data that has no address in common with the configuration.
pub(crate) enum OtherMembers {
    /// The committed list, as one line.
    Committed(String),
    /// The list with this version in the tree, which may only have been proposed. Data of 0.1.0 has no other list.
    Unconfirmed {
        /// The version of the list.
        version: u64,
    },
}

/// Returns the dataDir, other than `data_dir`, whose server used the log in `log_dir` at its last start.
pub(crate) fn other_owner(disk: &impl Disk, log_dir: &Path, data_dir: &Path) -> Option<PathBuf> {
    // The other server's dataDir is the one in the log's `owner` file, or else the log's own directory.
    let mut candidates = vec![log_dir.to_owned()];
    if let Some(owner) = Identity::peek(disk, &DataPaths::within(log_dir, log_dir).owner()) {
        candidates.insert(0, owner.other_dir);
    }

    let uses_the_log = |dir: &PathBuf| {
        let identity = Identity::peek(disk, &DataPaths::within(dir, dir).identity());
        identity.is_some_and(|identity| is_same_dir(&identity.other_dir, log_dir))
    };
    candidates
        .into_iter()
        .filter(|dir| !dir.as_os_str().is_empty() && !is_same_dir(dir, data_dir))
        .find(uses_the_log)
}

/// Returns whether a process on this host is known to hold the lock of `data_dir`.
///
/// This reads the kernel's list of locks. Trying to take the lock could keep the other server from starting.
pub(crate) fn is_in_use(data_dir: &Path) -> bool {
    let lock = DataPaths::within(data_dir, data_dir).base.join(LOCK_NAME);
    let (Ok(pid), Ok(metadata)) = (fs::read_to_string(&lock), lock.metadata()) else {
        return false;
    };

    let table = fs::read_to_string("/proc/locks").unwrap_or_default();
    pid.trim()
        .parse()
        .is_ok_and(|pid| has_flock(&table, pid, metadata.ino()))
}

/// Returns whether `table`, the kernel's list of locks, has a `flock` of the process `pid` on `inode`.
fn has_flock(table: &str, pid: i32, inode: u64) -> bool {
    // procfs refuses some lines, such as that of a process which waits for a lease.
    let tables = table.lines().filter_map(|line| Locks::from_read(line.as_bytes()).ok());
    let mut locks = tables.flat_map(|Locks(locks)| locks);
    locks.any(|lock| lock.lock_type == LockType::FLock && lock.pid == Some(pid) && lock.inode == inode)
}

/// Empties `/zookeeper/config`, as on a new server. A member writes its own list there before it serves.
pub(crate) fn clear_members(tree: &mut Tree) {
    let has_members = tree
        .get(CONFIG)
        .is_some_and(|node| node.data().is_some_and(|data| !data.as_slice().is_empty()));
    if has_members {
        erase_config_in_tree(tree);
    }
}

/// Returns the member list stored in `tree` if it has no address in common with the configured one.
pub(crate) fn other_members(config: &Config, tree: &Tree) -> Option<String> {
    let membership = config.membership.as_ref()?;
    let stored = config_in_tree(tree)?;
    text_if_disjoint(membership, &stored)
}

/// Returns `stored` as one line, if it has members and none of their addresses is configured.
fn text_if_disjoint(membership: &Membership, stored: &EnsembleConfig) -> Option<String> {
    // Every member may list itself as 0.0.0.0, so ignore wildcards as long as there are other addresses to compare.
    let has_names = membership.members.iter().any(|member| !is_wildcard(&member.host));
    let configured: Vec<_> = membership
        .members
        .iter()
        .filter(|member| !has_names || !is_wildcard(&member.host))
        .collect();
    let is_configured = |host: &str, port: u16| {
        configured
            .iter()
            .any(|member| member.host.eq_ignore_ascii_case(host) && member.quorum_port == port)
    };

    let mut addresses = stored.members().values().flat_map(|member| &member.addresses);
    let shares_address = addresses.any(|address| is_configured(&address.host, address.quorum_port));
    if shares_address || stored.members().is_empty() {
        return None;
    }
    Some(stored.to_text().replace('\n', " "))
}

/// Detects data from another ensemble: a member list that this member would adopt and connect to, although none of its
/// addresses is configured.
///
/// Three such lists are not reported:
///
/// - A list without this member. A reconfiguration that replaced all members looks like that, and must take effect.
/// - A list that the operator has replaced, unless the data is a copy, which may be meant for a new ensemble.
/// - A list that has this member on its configured host, if the data has run with this configuration and is no copy.
///   The configuration is then only stale. With another host, the data may be a volume snapshot of the member there.
///
/// The error message suggests that the operator write the returned list into the configuration, and a configured list
/// is treated as committed. The list in the tree may only have been proposed, so it is never returned. If a committed
/// list is stored, this function compares and returns that one instead.
pub(crate) fn members_to_dial(disk: &impl Disk, config: &Config, tree: &Tree) -> Option<OtherMembers> {
    let membership = config.membership.as_ref()?;
    let paths = DataPaths::new(config);
    let committed = peek_members(disk, &paths);
    let stored = committed.clone().or_else(|| config_in_tree(tree));
    let has_kept_host = stored.is_some_and(|list| has_configured_host(membership, &list));
    if has_kept_host && member_list::is_recorded(disk, membership, &paths) && !is_copied(disk, &paths) {
        return None;
    }

    if let Some(version) = version_in_tree_to_dial(disk, config, tree) {
        return match committed {
            Some(committed) => text_if_disjoint(membership, &committed).map(OtherMembers::Committed),
            None => Some(OtherMembers::Unconfirmed { version }),
        };
    }

    // The tree has no list before the first snapshot or reconfiguration.
    let committed = member_list::unless_replaced(disk, config, committed)?;
    let is_listed = committed.member(membership.my_id).is_some();
    if is_listed {
        text_if_disjoint(membership, &committed).map(OtherMembers::Committed)
    } else {
        None
    }
}

/// Returns whether `list` has this member on the host that its configuration names. A wildcard names no host.
fn has_configured_host(membership: &Membership, list: &EnsembleConfig) -> bool {
    let host = &membership.me().host;
    let Some(listed) = list.member(membership.my_id) else {
        return false;
    };
    let mut addresses = listed.addresses.iter();
    !is_wildcard(host) && addresses.all(|address| address.host.eq_ignore_ascii_case(host))
}

fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Applies the rules of [`members_to_dial`] to the list in `tree`, and returns its version.
fn version_in_tree_to_dial(disk: &impl Disk, config: &Config, tree: &Tree) -> Option<u64> {
    let membership = config.membership.as_ref()?;
    let stored = config_in_tree(tree)?;
    let is_adopted = config.ensemble.reconfig_enabled && stored.version() > membership.version;
    let paths = DataPaths::new(config);
    let is_replaced = member_list::replaces(disk, membership, &paths, stored.version()) && !is_copied(disk, &paths);
    let is_listed = stored.member(membership.my_id).is_some();
    let is_disjoint = text_if_disjoint(membership, &stored).is_some();
    (is_adopted && !is_replaced && is_listed && is_disjoint).then_some(stored.version())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the line of a process that waits for a lease hid all locks.
    #[test]
    fn a_lock_is_found_beside_one_without_a_file() {
        let table =
            "1: -> LEASE  BREAKER   WRITE 28610 <none>:0 0 EOF\n2: FLOCK  ADVISORY  WRITE 77 fe:00:1234 0 EOF\n";
        assert!(has_flock(table, 77, 1234));
        assert!(!has_flock(table, 78, 1234));
        assert!(!has_flock(table, 77, 123));
    }
}
