//! Keeps the usage in the stats nodes up to date, and checks writes against the hard limits.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{Add, Neg};

use probe::Probe;

use super::paths::QuotaPaths;
use super::{BYTES, COUNT, LIMITS, NO_LIMIT, QuotaNode, QuotaText, ROOT, STATS, quota_node};
use crate::code::Code;
use crate::store::{NewData, NodeStore};
use crate::znode::NodeId;

/// An amount of nodes and data, or a change of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Usage {
    count: i64,
    bytes: i64,
}

impl Usage {
    /// Returns what a new node adds.
    pub(crate) fn of_create(data_len: usize) -> Usage {
        Usage {
            count: 1,
            bytes: data_len as i64,
        }
    }

    /// Returns what replacing a node's data adds, which may be negative.
    #[inline]
    pub(crate) fn of_resize(old_len: usize, new_len: usize) -> Usage {
        Usage {
            count: 0,
            bytes: new_len as i64 - old_len as i64,
        }
    }

    /// Returns what deleting a node adds, which is negative.
    pub(crate) fn of_delete(data_len: usize) -> Usage {
        -Usage::of_create(data_len)
    }

    fn to_stats(self) -> QuotaText<'static> {
        QuotaText {
            pairs: BTreeMap::from([(COUNT, self.count), (BYTES, self.bytes)]),
        }
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage {
            count: self.count + other.count,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl Neg for Usage {
    type Output = Usage;

    fn neg(self) -> Usage {
        Usage {
            count: -self.count,
            bytes: -self.bytes,
        }
    }
}

/// The quotas of a tree. Their limits and usage are in the nodes, so the methods borrow the store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quotas {
    paths: QuotaPaths,
}

impl Quotas {
    /// Finds and recounts all quotas of a newly loaded store.
    pub(crate) fn rebuild(store: &mut NodeStore) -> Quotas {
        let mut quotas = Quotas::default();
        for covered in covered_paths(store) {
            recount(store, &covered);
            quotas.paths.insert(&covered);
        }
        quotas
    }

    /// Returns the paths that have a quota.
    pub(crate) fn paths(&self) -> &QuotaPaths {
        &self.paths
    }

    /// Updates the quotas after a node was created at `path`.
    pub(crate) fn on_created(&mut self, store: &mut NodeStore, path: &str, data_len: usize) {
        match quota_node(path) {
            Some(QuotaNode::Limits(covered)) => self.paths.insert(covered),
            Some(QuotaNode::Stats(covered)) => recount(store, covered),
            None => {}
        }
        self.add_usage(store, path, Usage::of_create(data_len));
    }

    /// Updates the quotas after the node at `path` was deleted.
    pub(crate) fn on_deleted(&mut self, store: &mut NodeStore, path: &str, data_len: usize) {
        if let Some(QuotaNode::Limits(covered)) = quota_node(path) {
            self.paths.remove(covered);
        }
        self.add_usage(store, path, Usage::of_delete(data_len));
    }

    /// Updates the quotas after the data of the node at `path` was replaced.
    #[inline]
    pub(crate) fn on_resized(&self, store: &mut NodeStore, path: &str, old_len: usize, new_len: usize) {
        // Most trees have no quotas. Check for that here, so that a setData saves the call.
        if !self.paths.is_empty() {
            self.add_usage(store, path, Usage::of_resize(old_len, new_len));
        }
    }

    /// Checks the hard limits of the quota at `covered`, for a write that adds `added` after writes in flight that add
    /// `pending`.
    ///
    /// # Errors
    /// `QuotaExceeded`.
    pub(crate) fn check(store: &NodeStore, covered: &str, pending: Usage, added: Usage) -> Result<(), Code> {
        let limits_id = store.nodes().find(&format!("{ROOT}{covered}/{LIMITS}"));
        let stats_id = store.nodes().find(&stats_path(covered));
        let (Some(limits_id), Some(stats_id)) = (limits_id, stats_id) else {
            return Ok(());
        };

        let limits = read_text(store, limits_id).unwrap_or_default();
        let stats = read_stats(store, stats_id);
        let used_count = stats.count().saturating_add(pending.count);
        let used_bytes = stats.bytes().saturating_add(pending.bytes);
        let exceeds_count = exceeds(used_count, added.count, limits.count_hard_limit());
        let exceeds_bytes = exceeds(used_bytes, added.bytes, limits.byte_hard_limit());
        if exceeds_count || exceeds_bytes {
            Probe::QuotaRejectsWrite.reach();
            return Err(Code::QuotaExceeded);
        }
        Ok(())
    }

    /// Adjusts the usage of the deepest quota that covers `path`.
    fn add_usage(&self, store: &mut NodeStore, path: &str, added: Usage) {
        let Some(covered) = self.paths.deepest(path) else {
            return;
        };
        let stats_path = stats_path(covered);
        let Some(id) = store.nodes().find(&stats_path) else {
            return;
        };

        let mut stats = read_stats(store, id);
        stats.set(COUNT, stats.count().wrapping_add(added.count));
        stats.set(BYTES, stats.bytes().wrapping_add(added.bytes));
        let text = stats.to_text();
        write_stats(store, id, &stats_path, &text);
    }
}

/// Returns whether adding to an amount takes it beyond `limit`. A write that leaves it unchanged always passes.
fn exceeds(used: i64, added: i64, limit: i64) -> bool {
    added != 0 && limit > NO_LIMIT && used.saturating_add(added) > limit
}

/// Returns the paths whose limits node exists.
fn covered_paths(store: &NodeStore) -> Vec<Box<str>> {
    let nodes = store.nodes();
    let mut covered = Vec::new();
    let mut stack = Vec::from_iter(nodes.find(ROOT));
    while let Some(id) = stack.pop() {
        for child in nodes.slab().children(id) {
            if store.node(child).name() == LIMITS
                && let Some(QuotaNode::Limits(path)) = quota_node(&nodes.path_of(child))
            {
                covered.push(path.into());
            }
            stack.push(child);
        }
    }
    covered
}

/// Recounts the subtree at `covered` and writes the result to its stats node, if that exists.
fn recount(store: &mut NodeStore, covered: &str) {
    let mut usage = Usage::default();
    let mut stack = Vec::from_iter(store.nodes().find(covered));
    while let Some(id) = stack.pop() {
        usage.count += 1;
        usage.bytes += store.node(id).data_len() as i64;
        stack.extend(store.nodes().slab().children(id));
    }

    let stats_path = stats_path(covered);
    if let Some(id) = store.nodes().find(&stats_path) {
        write_stats(store, id, &stats_path, &usage.to_stats().to_text());
    }
}

fn stats_path(covered: &str) -> String {
    format!("{ROOT}{covered}/{STATS}")
}

/// Parses a node's data. Returns `None` if it is null or unparsable.
fn read_text(store: &NodeStore, id: NodeId) -> Option<QuotaText<'_>> {
    let data = store.node(id).data()?;
    QuotaText::parse(data.into_slice())
}

/// Parses a stats node. Unparsable usage means zero.
fn read_stats(store: &NodeStore, id: NodeId) -> QuotaText<'_> {
    read_text(store, id).unwrap_or_else(|| Usage::default().to_stats())
}

/// Replaces the text of a stats node, and leaves its stat unchanged.
fn write_stats(store: &mut NodeStore, id: NodeId, stats_path: &str, text: &str) {
    let data = NewData::copied(Some(text.as_bytes()));
    let hashes = None;
    store.change_data(id, stats_path, data, hashes, |_node| {});
}
