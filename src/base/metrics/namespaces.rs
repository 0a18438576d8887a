//! Reads and writes by namespace, which is ZooKeeper's term for the first component of a path.
//!
//! Clients choose the names, so their number and length are bounded, and [`key`] escapes them. Only operations on
//! existing znodes are recorded, and deleted namespaces make room for new ones. Recording allocates only for the first
//! operation in a namespace.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::mem;

use tree::tree::Tree;
use tree::txn::TxnOp;

use crate::stats::{Extremes, QUANTILES, SummaryStats};

/// The most namespaces that are recorded separately. Each adds up to ten lines to `mntr`.
const NAMESPACES_MAX: usize = 256;
/// Longer names are truncated to this many bytes.
const NAME_LEN_MAX: usize = 64;
/// The name under which all further namespaces are recorded.
const OTHER: &str = "_other";
/// What ZooKeeper adds to the size of a read for the znode's `Stat`.
const STAT_BYTES: usize = 68;
/// The number of operations that the median covers. A histogram for each namespace would make status queries slow.
const RECENT_LEN: usize = 16;

/// The traffic of each namespace.
#[derive(Clone, Debug, Default)]
pub struct Namespaces {
    /// Sorted by name.
    by_name: Vec<(Box<[u8]>, Traffic)>,
    /// The traffic of the namespaces beyond [`NAMESPACES_MAX`].
    overflow: Traffic,
    /// The index of the last namespace that was used, which is usually the next one too.
    last_index: usize,
}

#[derive(Clone, Debug, Default)]
struct Traffic {
    reads: OperationSizes,
    writes: OperationSizes,
    /// The number of operations at the last call of [`Namespaces::forget_deleted`].
    checked_count: u64,
}

#[derive(Clone, Debug, Default)]
struct OperationSizes {
    extremes: Extremes,
    /// The latest sizes: a ring, indexed by the number of operations.
    recent: [u32; RECENT_LEN],
}

/// Returns the form of a namespace in metrics. Bytes other than ASCII letters, digits, `_`, `-` and `.` become `_` and
/// two hex digits, because monitoring agents split `mntr` at white space and reject other characters.
pub fn key(name: &[u8]) -> String {
    let mut key = String::new();
    for &byte in name.iter().take(NAME_LEN_MAX) {
        if byte.is_ascii_alphanumeric() || b"_-.".contains(&byte) {
            key.push(char::from(byte));
        } else {
            // Writing into a String cannot fail.
            let _ = write!(key, "_{byte:02X}");
        }
    }
    key
}

/// Returns the form of a namespace in the quota metrics: the name itself, unless that would break a line of `mntr`.
pub fn quota_key(name: &str) -> String {
    let breaks_line = name.contains(|letter: char| letter.is_whitespace() || letter.is_control());
    if breaks_line {
        key(name.as_bytes())
    } else {
        name.to_owned()
    }
}

impl Namespaces {
    /// Records a read of `path` that returned `len` bytes of data or of children's names.
    pub fn read(&mut self, path: &str, len: usize) {
        if let Some(traffic) = self.traffic_of_path(path) {
            traffic.reads.add(path.len() + len + STAT_BYTES);
        }
    }

    /// Records each znode that a committed operation creates, sets or deletes.
    pub fn written(&mut self, op: &TxnOp) {
        match op {
            TxnOp::Create(create) => self.write(&create.path, create.data.as_deref()),
            TxnOp::SetData(set) | TxnOp::Reconfig(set) => self.write(&set.path, set.data.as_deref()),
            TxnOp::Delete { path } | TxnOp::DeleteContainer { path } => self.write(path, None),
            TxnOp::CloseSession { paths } => {
                for path in paths.iter().flatten() {
                    self.write(path, None);
                }
            }
            TxnOp::Multi(ops) if ops.iter().any(|op| matches!(op, TxnOp::Error(_))) => {}
            TxnOp::Multi(ops) => {
                for op in ops {
                    self.written(op);
                }
            }
            TxnOp::Error(_) | TxnOp::CreateSession { .. } | TxnOp::SetAcl { .. } | TxnOp::Check { .. } => {}
        }
    }

    /// Drops the namespaces that are not in `tree`, and have had no traffic since the last call. A znode that is deleted
    /// and created again and again therefore keeps its counts.
    pub fn forget_deleted(&mut self, tree: &Tree) {
        self.by_name.retain_mut(|(name, traffic)| {
            let count = traffic.reads.extremes.count + traffic.writes.extremes.count;
            let is_active = mem::replace(&mut traffic.checked_count, count) != count;
            is_active || may_exist(name, tree)
        });
    }

    /// Adds another frontend's traffic.
    pub(super) fn merge(&mut self, other: &Namespaces) {
        for (name, traffic) in &other.by_name {
            self.traffic_of_namespace(name).merge(traffic);
        }
        self.overflow.merge(&other.overflow);
    }

    /// Returns the metric name, key and statistics of each namespace with reads, and of each with writes.
    pub(super) fn summaries(&self) -> Vec<(&'static str, String, SummaryStats)> {
        // Different names can have the same key, and Prometheus rejects a series that appears twice.
        let mut by_key = BTreeMap::from([(OTHER.to_owned(), self.overflow.clone())]);
        for (name, traffic) in &self.by_name {
            by_key.entry(key(name)).or_default().merge(traffic);
        }

        let mut all = Vec::new();
        for (key, Traffic { reads, writes, .. }) in by_key {
            for (name, sizes) in [("read_per_namespace", reads), ("write_per_namespace", writes)] {
                if sizes.extremes.count > 0 {
                    all.push((name, key.clone(), sizes.stats()));
                }
            }
        }
        all
    }

    #[inline]
    fn write(&mut self, path: &str, data: Option<&[u8]>) {
        if let Some(traffic) = self.traffic_of_path(path) {
            traffic.writes.add(path.len() + data.map_or(0, <[u8]>::len));
        }
    }

    /// Returns the traffic of a path's namespace, or `None` for the root, which is in no namespace.
    #[inline]
    fn traffic_of_path(&mut self, path: &str) -> Option<&mut Traffic> {
        let rest = path.as_bytes().get(1..)?;
        let last = self.by_name.get(self.last_index);
        if last.is_some_and(|(name, _)| starts_with_component(rest, name)) {
            return Some(&mut self.by_name[self.last_index].1);
        }
        let len = rest.iter().take(NAME_LEN_MAX).take_while(|byte| **byte != b'/').count();
        (len > 0).then(|| self.traffic_of_namespace(&rest[..len]))
    }

    /// Returns the traffic of a namespace, and adds the namespace if there is room.
    fn traffic_of_namespace(&mut self, name: &[u8]) -> &mut Traffic {
        self.last_index = match self.by_name.binary_search_by(|(known, _)| (**known).cmp(name)) {
            Ok(index) => index,
            Err(_) if self.by_name.len() == NAMESPACES_MAX => return &mut self.overflow,
            Err(index) => {
                self.by_name.insert(index, (name.into(), Traffic::default()));
                index
            }
        };
        &mut self.by_name[self.last_index].1
    }
}

/// Returns whether `tree` has this top-level znode. A name that may have been truncated cannot be looked up.
fn may_exist(name: &[u8], tree: &Tree) -> bool {
    let path = format!("/{}", String::from_utf8_lossy(name));
    name.len() == NAME_LEN_MAX || tree.get(&path).is_some()
}

/// Returns whether `name` is the first component of a relative path.
#[inline]
fn starts_with_component(path: &[u8], name: &[u8]) -> bool {
    matches!(path.strip_prefix(name), Some([] | [b'/', ..]))
}

impl Traffic {
    fn merge(&mut self, other: &Traffic) {
        self.reads.merge(&other.reads);
        self.writes.merge(&other.writes);
    }
}

impl OperationSizes {
    fn add(&mut self, len: usize) {
        self.recent[self.extremes.count as usize % RECENT_LEN] = u32::try_from(len).unwrap_or(u32::MAX);
        self.extremes.add(len as u64);
    }

    /// Adds another frontend's sizes. The median is that of the side with more operations.
    fn merge(&mut self, other: &OperationSizes) {
        if other.extremes.count > self.extremes.count {
            self.recent = other.recent;
        }
        self.extremes.merge(&other.extremes);
    }

    /// Returns the summary statistics. There must be at least one operation.
    fn stats(&self) -> SummaryStats {
        // No operation has the size 0, which marks an unused place in the ring.
        let mut recent: Vec<u32> = self.recent.into_iter().filter(|bytes| *bytes > 0).collect();
        recent.sort_unstable();
        let at = QUANTILES.map(|quantile| {
            let index = (recent.len() - 1) as f64 * quantile;
            u64::from(recent[index as usize])
        });

        let Extremes { count, sum, min, max } = self.extremes;
        SummaryStats {
            count,
            recent: recent.len() as u64,
            sum,
            min,
            max,
            at,
        }
    }
}

#[cfg(test)]
mod tests {
    use tree::tree::TreeOptions;

    use super::*;

    #[test]
    fn a_namespace_is_not_taken_for_the_last_one_whose_name_it_begins_with() {
        let mut namespaces = Namespaces::default();
        for path in ["/app", "/app/a", "/apple", "/ap", "/"] {
            namespaces.read(path, 0);
        }
        let summaries = namespaces.summaries();
        let counts: Vec<_> = summaries
            .iter()
            .map(|(_, key, stats)| (&key[..], stats.count))
            .collect();
        assert_eq!(counts, [("ap", 1), ("app", 2), ("apple", 1)]);
    }

    /// Regression: deleted namespaces kept their series, and left no room for those of new applications.
    #[test]
    fn a_deleted_namespace_is_dropped_once_it_has_no_traffic() {
        let tree = Tree::new(0, TreeOptions::default());
        let long_name = "x".repeat(NAME_LEN_MAX);
        let mut namespaces = Namespaces::default();
        for name in ["zookeeper", "deleted", "recreated", &long_name] {
            namespaces.read(&format!("/{name}"), 0);
        }

        namespaces.forget_deleted(&tree);
        assert_eq!(namespaces.summaries().len(), 4);
        namespaces.read("/recreated", 0);
        namespaces.forget_deleted(&tree);

        let keys: Vec<_> = namespaces.summaries().into_iter().map(|(_, key, _)| key).collect();
        assert_eq!(keys, ["recreated", &long_name, "zookeeper"]);
    }
}
