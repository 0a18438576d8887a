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

/// The bytes that a znode counts towards the data limit, in addition to its name and data.
const ZNODE_BYTES: u64 = 128;
/// The bytes that an ACL counts towards the data limit, in addition to its entries.
const ACL_BYTES: u64 = 80;
/// The bytes that an entry of an ACL counts towards the data limit, in addition to its scheme and id.
const ACL_ENTRY_BYTES: usize = 40;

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

/// Returns the ACL of a quota's target, if `path` has the quota's limits or usage. A client needs to read the target for
/// any access to that znode. The target is the limited znode, or else its nearest ancestor that exists.
pub(super) fn target_acl<'s>(state: &'s State, path: &str) -> Option<&'s Acl> {
    let (mut target, name) = path.strip_prefix(QUOTA_ROOT)?.rsplit_once('/')?;
    if !target.starts_with('/') || ![QUOTA_LIMITS, QUOTA_USAGE].contains(&name) {
        return None;
    }
    loop {
        if let Some(znode) = state.get(target) {
            return Some(&znode.acl);
        }
        (target, _) = split(target);
    }
}

/// What znodes count towards the data limit. ACLs and the member list are left out, so the server counts a little more.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// The bytes of all znodes.
    pub bytes: u64,
    /// The bytes of the znodes that are neither ephemerals nor containers. These may not use the reserve above the
    /// limit.
    ordinary_bytes: u64,
}

/// What counts towards a quota, or a change of that.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    /// The number of znodes.
    pub count: i64,
    /// The length of their data.
    pub bytes: i64,
}

impl Memory {
    /// Records that a znode counts `after` bytes instead of `before`. A missing znode counts 0.
    pub(super) fn resize(&mut self, mode: Mode, before: u64, after: u64) {
        self.bytes = self.bytes + after - before;
        if !matches!(mode, Mode::Ephemeral | Mode::Container) {
            self.ordinary_bytes = self.ordinary_bytes + after - before;
        }
    }

    /// Returns the size up to which a write may grow the data, if the write turns `before` into `self`. Only ephemerals
    /// and containers may use the reserve, a tenth above the limit.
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
    let (_, name) = split(path);
    ZNODE_BYTES + allocated(name.len() + data.bytes().len())
}

/// Returns what an ACL counts towards the data limit, however many znodes have it.
pub fn acl_bytes(acl: &Acl) -> u64 {
    let mut bytes = ACL_BYTES + allocated(ACL_ENTRY_BYTES * acl.0.len());
    for entry in acl.0.iter() {
        bytes += allocated(entry.scheme.len()) + allocated(entry.id.len());
    }
    bytes
}

/// Rounds a length up to a size of the allocator, which has four sizes for each doubling, at least 16 bytes apart.
fn allocated(len: usize) -> u64 {
    // The range from half of `range_end` to `range_end` has four sizes, which are an eighth of `range_end` apart. Small
    // lengths use the steps of the range that ends at 128.
    let range_end = (len.max(64) + 1).next_power_of_two();
    let step = range_end / 8;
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

    let Usage { count, bytes } = usage(state, covered);
    let text = format!("count={count},bytes={bytes}");
    Some((usage_path, Data::of(text.as_bytes())))
}

/// Returns whether a hard quota forbids the `added` usage at `path` in `state`. The quotas are those of `applied`.
pub(super) fn exceeds_quota(state: &State, applied: &State, path: &str, added: Usage) -> bool {
    let Some(covered) = covering_quota(applied, path) else {
        return false;
    };
    let znode = applied
        .get(&quota_path(covered, QUOTA_LIMITS))
        .expect("the quota exists");
    let limits = String::from_utf8_lossy(znode.data.bytes());
    let exceeds = |key: &str, used: i64, added: i64| match parse_limit(&limits, key) {
        // A negative limit is not set.
        Some(limit) => limit >= 0 && added != 0 && used + added > limit,
        None => false,
    };

    let used = usage(state, covered);
    exceeds("countHardLimit=", used.count, added.count) || exceeds("byteHardLimit=", used.bytes, added.bytes)
}

/// Returns by how much the usage of the quota for `path` is higher `after` a write than `before` it.
pub(super) fn growth(before: &State, after: &State, applied: &State, path: &str) -> Usage {
    let Some(covered) = covering_quota(applied, path) else {
        return Usage { count: 0, bytes: 0 };
    };
    let old = usage(before, covered);
    let new = usage(after, covered);
    Usage {
        count: (new.count - old.count).max(0),
        bytes: (new.bytes - old.bytes).max(0),
    }
}

/// Returns the path of one of a quota's two znodes.
pub fn quota_path(covered: &str, name: &str) -> Path {
    format!("{QUOTA_ROOT}{covered}/{name}").into()
}

/// Returns the number that follows `key` in the text of a quota's limits.
fn parse_limit(limits: &str, key: &str) -> Option<i64> {
    let mut values = limits.split(';').filter_map(|pair| pair.strip_prefix(key));
    values.find_map(|value| value.parse().ok())
}

/// Returns the nearest of `path` and its ancestors that has a quota.
fn covering_quota<'p>(state: &State, path: &'p str) -> Option<&'p str> {
    let tops_with_quota = &state.get(QUOTA_ROOT)?.children;
    let top = path.split('/').nth(1)?;
    if !tops_with_quota.contains(top) {
        return None;
    }

    let has_quota = |covered: &&str| covered.len() > 1 && state.get(&quota_path(covered, QUOTA_LIMITS)).is_some();
    ancestry(path).find(has_quota)
}

fn usage(state: &State, covered: &str) -> Usage {
    let paths = state.subtree(covered);
    let znodes = paths.iter().filter_map(|path| state.get(path));
    Usage {
        count: paths.len() as i64,
        bytes: znodes.map(|znode| i64::from(znode.stat.data_length)).sum(),
    }
}
