//! Finds the *target* of a limits or stats node: the node that a client must be allowed to read before it may read,
//! watch or change the quota. Otherwise any client could measure a protected subtree, and block its writes.
//!
//! The target is the covered node. While that is missing, it is the nearest ancestor that exists, because a quota can
//! be set before its subtree is created.
//!
//! The nodes above a quota's two nodes have no target. Clients create them for each ancestor of the covered node, which
//! they need not be allowed to read.

use alloc::vec::Vec;

use super::{QuotaNode, quota_node};
use crate::path;

/// Returns what `lookup` finds for the target of the node at `node_path`, or `None` if that is no limits or stats node.
///
/// Which paths are looked up depends only on the results of the earlier lookups.
#[inline]
pub(crate) fn find<'p, T>(node_path: &'p str, mut lookup: impl FnMut(&'p str) -> Option<T>) -> Option<T> {
    let (QuotaNode::Limits(covered) | QuotaNode::Stats(covered)) = quota_node(node_path)?;
    lookup(covered).or_else(|| nearest_ancestor(covered, lookup))
}

/// Uses a binary search, because trying each ancestor of a deep path would take quadratic time.
fn nearest_ancestor<'p, T>(missing: &'p str, mut lookup: impl FnMut(&'p str) -> Option<T>) -> Option<T> {
    let below_root = missing.match_indices('/').skip(1);
    let ancestors: Vec<&str> = below_root.map(|(end, _)| &missing[..end]).collect();
    let existing = ancestors.partition_point(|ancestor| lookup(ancestor).is_some());
    lookup(ancestors[..existing].last().copied().unwrap_or(path::ROOT))
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn target_of(node_path: &str) -> Option<&str> {
        find(node_path, |path| ["/", "/a", "/a/b"].contains(&path).then_some(path))
    }

    #[test]
    fn the_target_is_the_covered_node_or_its_nearest_ancestor() {
        assert_eq!(target_of("/zookeeper/quota/a/zookeeper_limits"), Some("/a"));
        assert_eq!(target_of("/zookeeper/quota/a/b/zookeeper_stats"), Some("/a/b"));
        assert_eq!(target_of("/zookeeper/quota/a/b/c/d/zookeeper_stats"), Some("/a/b"));
        assert_eq!(target_of("/zookeeper/quota/c/zookeeper_stats"), Some("/"));
        assert_eq!(target_of("/zookeeper/quota/c/d/zookeeper_stats"), Some("/"));
        assert_eq!(target_of("/zookeeper/quota/a"), None);
        assert_eq!(target_of("/a/zookeeper_limits"), None);
    }

    #[test]
    fn a_deep_path_takes_few_lookups() {
        let node_path = format!("/zookeeper/quota{}/zookeeper_limits", "/a".repeat(100_000));
        let mut lookups = 0;
        let target = find(&node_path, |path| {
            lookups += 1;
            (path.len() <= 1000).then_some(path.len())
        });
        assert_eq!(target, Some(1000));
        assert!(lookups <= 20, "{lookups}");
    }
}
