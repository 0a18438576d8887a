//! The limits on what clients store and read: quotas, the data limit, and those of a session or a request.

use super::acl::Acl;
use super::request::Mode;
use super::state::State;
use super::{Data, Path, ancestry, split};

/// The znode below which the quota of each path has its limits and its usage.
pub const QUOTA_ROOT: &str = "/zookeeper/quota";
/// The name of the znode with a quota's limits.
pub const QUOTA_LIMITS: &str = "zookeeper_limits";
/// The name of the znode with a quota's usage.
pub const QUOTA_USAGE: &str = "zookeeper_stats";

/// The settings that restrict requests. `None` means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// `enforceQuota`.
    pub enforces_quota: bool,
    /// `ringkeeper.dataMemoryMb`, in bytes.
    pub data_bytes: Option<u64>,
    /// `ringkeeper.maxEphemeralsPerSession`.
    pub ephemerals: Option<u64>,
    /// `multiRead.maxOps`.
    pub multi_reads: Option<u64>,
    /// `multiRead.maxResponseBytes`.
    pub multi_read_bytes: Option<u64>,
}

/// What znodes count towards the data limit. ACLs and the member list are left out, so the server counts a little more.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// The bytes of all znodes.
    pub bytes: u64,
    /// The bytes of those that may not use the reserve.
    ordinary_bytes: u64,
}

impl Memory {
    pub(super) fn resize(&mut self, mode: Mode, before: u64, after: u64) {
        self.bytes = self.bytes + after - before;
        if !matches!(mode, Mode::Ephemeral | Mode::Container) {
            self.ordinary_bytes = self.ordinary_bytes + after - before;
        }
    }

    /// Returns how far a write may grow the data, if it leads from `before` to this.
    pub fn allowed_bytes(self, before: Memory, limit_bytes: u64) -> u64 {
        let reserve_bytes = if self.ordinary_bytes > before.ordinary_bytes {
            0
        } else {
            limit_bytes / 10
        };
        limit_bytes + reserve_bytes
    }
}

/// Returns what a znode counts towards the data limit.
pub(super) fn znode_bytes(path: &str, data: &Data) -> u64 {
    128 + allocated(split(path).1.len() + data.bytes().len())
}

/// Returns what an ACL counts towards the data limit, however many znodes have it.
pub fn acl_bytes(acl: &Acl) -> u64 {
    let texts = acl
        .0
        .iter()
        .map(|entry| allocated(entry.scheme.len()) + allocated(entry.id.len()));
    80 + allocated(40 * acl.0.len()) + texts.sum::<u64>()
}

/// Rounds a length up to a size of the allocator.
fn allocated(len: usize) -> u64 {
    let step = (len.max(64) + 1).next_power_of_two() / 8;
    len.next_multiple_of(step) as u64
}

/// Returns the znode with the usage that a change at `path` affects, and its new data.
pub(super) fn usage_after_change(state: &State, path: &str) -> Option<(Path, Data)> {
    let covered = match path.strip_prefix(QUOTA_ROOT).map(split) {
        Some((covered, QUOTA_USAGE)) => covered,
        _ => covering_quota(state, path)?,
    };
    let usage_path = quota_path(covered, QUOTA_USAGE);
    state.get(&usage_path)?;
    let (count, bytes) = usage(state, covered);
    Some((usage_path, Data::of(format!("count={count},bytes={bytes}").as_bytes())))
}

/// Returns whether a hard quota forbids adding `count` znodes and `bytes` of data at `path`.
pub(super) fn exceeds_quota(state: &State, path: &str, count: i64, bytes: i64) -> bool {
    let Some(covered) = covering_quota(state, path) else {
        return false;
    };
    let limits = &state
        .get(&quota_path(covered, QUOTA_LIMITS))
        .expect("the quota exists")
        .data;
    let limits = String::from_utf8_lossy(limits.bytes());
    let exceeds = |key: &str, used: i64, added: i64| {
        let limit = limits
            .split(';')
            .find_map(|pair| pair.strip_prefix(key)?.parse::<i64>().ok());
        added != 0 && limit.is_some_and(|limit| limit >= 0 && used + added > limit)
    };
    let (used_count, used_bytes) = usage(state, covered);
    exceeds("countHardLimit=", used_count, count) || exceeds("byteHardLimit=", used_bytes, bytes)
}

/// Returns the path of one of a quota's two znodes.
pub fn quota_path(covered: &str, name: &str) -> Path {
    format!("{QUOTA_ROOT}{covered}/{name}").into()
}

fn covering_quota<'p>(state: &State, path: &'p str) -> Option<&'p str> {
    let tops = &state.get(QUOTA_ROOT)?.children;
    let top = path.split('/').nth(1)?;
    let has_quota = |covered: &&str| covered.len() > 1 && state.get(&quota_path(covered, QUOTA_LIMITS)).is_some();
    tops.contains(top).then(|| ancestry(path).find(has_quota))?
}

fn usage(state: &State, covered: &str) -> (i64, i64) {
    let paths = state.subtree(covered);
    let lengths = paths
        .iter()
        .filter_map(|path| state.get(path))
        .map(|znode| i64::from(znode.stat.data_length));
    (paths.len() as i64, lengths.sum())
}
