//! Quotas: limits and usage are stored as text in two nodes under /zookeeper/quota.
//!
//! Creating or deleting a limits node updates the set of covered paths. Creating a stats node recounts the subtree.
//! Every other create, delete and setData adjusts the stats text of the deepest covering quota in place. Prep checks
//! hard limits.
//!
//! Invariant: a path is covered if and only if its limits node exists, except that the root is never covered. Updating
//! usage never changes the stats node's stat.
//!
//! ZooKeeper crashes on unparsable text. Here, unparsable limits mean no limits, and unparsable usage means zero.

pub(crate) mod paths;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;

use probe::Probe;

use crate::code::Code;
use crate::tree::Tree;
use crate::znode::NONE;

/// The root of the quota nodes.
pub const ROOT: &str = crate::path::QUOTA_ROOT;
/// Name of the node with the limits.
pub const LIMITS: &str = "zookeeper_limits";
/// Name of the node with the usage.
pub const STATS: &str = "zookeeper_stats";

const COUNT: &str = "count";
const BYTES: &str = "bytes";
const COUNT_HARD: &str = "countHardLimit";
const BYTES_HARD: &str = "byteHardLimit";

/// The text of a limits or stats node: key=value pairs. Four keys have a meaning, but all are preserved.
///
/// This is a map because a client can fill a whole frame with keys, and the text is parsed again on every write that
/// the quota covers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaText<'a> {
    pairs: BTreeMap<&'a str, i64>,
}

impl<'a> QuotaText<'a> {
    /// Parses the text as Java's `StatsTrack` does. Returns `None` where that throws.
    pub fn parse(text: &'a [u8]) -> Option<QuotaText<'a>> {
        let text = core::str::from_utf8(text).ok()?;
        let mut parsed = QuotaText::default();
        let mut pairs = text.split([',', ';']);
        // Consecutive separators act as one. A leading separator yields an empty pair, which is invalid.
        if text.starts_with([',', ';']) && !text.trim_start_matches([',', ';']).is_empty() {
            return None;
        }
        pairs.try_for_each(|pair| {
            if pair.is_empty() {
                return Some(());
            }
            let mut parts = pair.trim_end_matches('=').split('=');
            let key = parts.next()?;
            let value = parts.next()?;
            parsed.set(key, if value.is_empty() { -1 } else { value.parse().ok()? });
            Some(())
        })?;
        Some(parsed)
    }

    fn value(&self, key: &str) -> i64 {
        self.pairs.get(key).copied().unwrap_or(-1)
    }

    fn set(&mut self, key: &'a str, value: i64) {
        self.pairs.insert(key, value);
    }

    /// Returns the node count used, or its soft limit (-1 for none).
    pub fn count(&self) -> i64 {
        self.value(COUNT)
    }

    /// Returns the bytes used, or their soft limit (-1 for none).
    pub fn bytes(&self) -> i64 {
        self.value(BYTES)
    }

    /// Returns the hard limit on the node count, or -1 for none.
    pub fn count_hard_limit(&self) -> i64 {
        self.value(COUNT_HARD)
    }

    /// Returns the hard limit on bytes, or -1 for none.
    pub fn byte_hard_limit(&self) -> i64 {
        self.value(BYTES_HARD)
    }

    /// Formats the text as Java does: count and bytes, then an extra "=" for old parsers, then the other keys in order.
    pub fn to_text(&self) -> String {
        let mut out = format!("count={},bytes={}", self.count(), self.bytes());
        let others = self.pairs.iter().filter(|(key, _)| **key != COUNT && **key != BYTES);
        for (at, (key, value)) in others.enumerate() {
            let separator = if at == 0 { "=;" } else { ";" };
            write!(out, "{separator}{key}={value}").expect("writing to a String cannot fail");
        }
        out
    }
}

/// Fuzz target: checks that parsed text keeps its values when it is formatted and parsed again.
pub fn fuzz_quota_text(input: &[u8]) {
    if let Some(text) = QuotaText::parse(input) {
        let written = text.to_text();
        let again = QuotaText::parse(written.as_bytes());
        let numbers = |text: &QuotaText<'_>| {
            [
                text.count(),
                text.bytes(),
                text.count_hard_limit(),
                text.byte_hard_limit(),
            ]
        };
        // As in ZooKeeper, an odd key can make the output unparsable. If it parses, the values must match.
        assert!(again.is_none_or(|again| numbers(&again) == numbers(&text)), "{written}");
    }
}

/// A limits or stats node, with the path that it covers.
enum QuotaNode<'p> {
    Limits(&'p str),
    Stats(&'p str),
}

/// Classifies the node at `path` as a limits or stats node. The root's quota nodes are ignored.
fn quota_node(path: &str) -> Option<QuotaNode<'_>> {
    let inside = path.strip_prefix(ROOT)?;
    let (covered, name) = inside.rsplit_once('/')?;
    match name {
        _ if !covered.starts_with('/') => None,
        LIMITS => Some(QuotaNode::Limits(covered)),
        STATS => Some(QuotaNode::Stats(covered)),
        _ => None,
    }
}

impl Tree {
    /// Returns the paths that have a quota, in order, from `first` on.
    pub fn quotas_from(&self, first: &str) -> impl Iterator<Item = &str> {
        self.quotas.iter_from(first)
    }

    /// Updates quotas after a node with `bytes` of data was created at `path`.
    pub(crate) fn quota_created(&mut self, path: &str, bytes: usize) {
        match quota_node(path) {
            Some(QuotaNode::Limits(covered)) => self.quotas.insert(covered),
            Some(QuotaNode::Stats(covered)) => self.quota_recount(covered),
            None => {}
        }
        self.quota_used(path, bytes as i64, 1);
    }

    /// Updates quotas after a node with `bytes` of data was deleted.
    pub(crate) fn quota_deleted(&mut self, path: &str, bytes: usize) {
        if let Some(QuotaNode::Limits(covered)) = quota_node(path) {
            self.quotas.remove(covered);
        }
        self.quota_used(path, -(bytes as i64), -1);
    }

    /// Adjusts the usage of the deepest quota that covers `path`.
    pub(crate) fn quota_used(&mut self, path: &str, bytes: i64, count: i64) {
        let Some(covered) = self.quotas.deepest(path) else {
            return;
        };
        let stats_path = format!("{ROOT}{covered}/{STATS}");
        let Some(stats) = self.get(&stats_path) else {
            return;
        };
        let data = stats.data();
        let usage = data.as_ref().and_then(|data| QuotaText::parse(data.as_slice()));
        let mut usage = usage.unwrap_or_else(|| QuotaText {
            pairs: BTreeMap::from([(COUNT, 0), (BYTES, 0)]),
        });
        usage.set(COUNT, usage.count().wrapping_add(count));
        usage.set(BYTES, usage.bytes().wrapping_add(bytes));
        let text = usage.to_text();
        self.quota_write(&stats_path, &text);
    }

    /// Recounts the subtree at `covered` and writes the result to its stats node, if that exists.
    pub(crate) fn quota_recount(&mut self, covered: &str) {
        let mut count = 0;
        let mut bytes = 0;
        let mut stack: Vec<_> = self.find(covered).into_iter().collect();
        while let Some(id) = stack.pop() {
            let node = &self.slab[id];
            count += 1;
            bytes += node.data_len() as i64;
            let mut child = node.first_child();
            while child != NONE {
                stack.push(child);
                child = self.slab[child].next;
            }
        }
        let text = QuotaText {
            pairs: BTreeMap::from([(COUNT, count), (BYTES, bytes)]),
        }
        .to_text();
        self.quota_write(&format!("{ROOT}{covered}/{STATS}"), &text);
    }

    fn quota_write(&mut self, stats_path: &str, text: &str) {
        if let Some(id) = self.find(stats_path) {
            self.change(id, |tree| {
                tree.replace_data(id, stats_path, (Some(text.as_bytes()), None), None)
            });
        }
    }

    /// Finds and recounts all quotas of a newly loaded tree.
    pub(crate) fn quota_rebuild(&mut self) {
        let mut stack: Vec<_> = self.find(ROOT).into_iter().collect();
        let mut covered: Vec<Box<str>> = Vec::new();
        while let Some(id) = stack.pop() {
            let mut child = self.slab[id].first_child();
            while child != NONE {
                if self.slab[child].name() == LIMITS
                    && let Some(QuotaNode::Limits(path)) = quota_node(&self.path_of(child))
                {
                    covered.push(path.into());
                }
                stack.push(child);
                child = self.slab[child].next;
            }
        }
        for path in covered {
            self.quota_recount(&path);
            self.quotas.insert(&path);
        }
    }

    /// Checks hard limits for a create (`count` 1) or setData (`count` 0) that adds `bytes` at `path`. As in ZooKeeper,
    /// it uses the applied usage plus this request, and ignores writes in flight.
    ///
    /// # Errors
    /// `QuotaExceeded`.
    pub(crate) fn quota_check(&self, path: &str, bytes: i64, count: i64) -> Result<(), Code> {
        let Some(covered) = self.quotas.deepest(path) else {
            return Ok(());
        };
        let (Some(limits), Some(stats)) = (
            self.get(&format!("{ROOT}{covered}/{LIMITS}")),
            self.get(&format!("{ROOT}{covered}/{STATS}")),
        ) else {
            return Ok(());
        };
        let limits = limits.data();
        let stats = stats.data();
        let limits = limits
            .as_ref()
            .and_then(|data| QuotaText::parse(data.as_slice()))
            .unwrap_or_default();
        let zero = || QuotaText {
            pairs: BTreeMap::from([(COUNT, 0), (BYTES, 0)]),
        };
        let usage = stats
            .as_ref()
            .and_then(|data| QuotaText::parse(data.as_slice()))
            .unwrap_or_else(zero);
        let exceeds =
            |used: i64, added: i64, limit: i64| added != 0 && limit > -1 && used.saturating_add(added) > limit;
        if exceeds(usage.count(), count, limits.count_hard_limit())
            || exceeds(usage.bytes(), bytes, limits.byte_hard_limit())
        {
            Probe::QuotaRejectsWrite.reach();
            return Err(Code::QuotaExceeded);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::paths::QuotaPaths;
    use super::*;

    #[test]
    fn text_is_read_and_written_as_java_does() {
        let text = QuotaText::parse(b"count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=4").unwrap();
        assert_eq!(
            (text.count(), text.count_hard_limit(), text.byte_hard_limit()),
            (-1, 4, 10)
        );
        assert_eq!(text.to_text(), "count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=4");
        assert_eq!(QuotaText::parse(b"").unwrap().to_text(), "count=-1,bytes=-1");
        assert_eq!(
            QuotaText::parse(b"bytes=7;;,count==3").unwrap().to_text(),
            "count=-1,bytes=7"
        );
        for bad in [
            &b"count"[..],
            b"count=",
            b",count=1",
            b"count=x",
            b"count= 1",
            b"\xff=1",
        ] {
            assert_eq!(QuotaText::parse(bad), None, "{bad:?}");
        }
        for empty in [&b","[..], b";;"] {
            assert_eq!(QuotaText::parse(empty), Some(QuotaText::default()));
        }
    }

    #[test]
    fn a_quota_node_may_contain_any_bytes() {
        for input in [
            &b"count=1,bytes=2"[..],
            b"",
            b"=",
            b"==;=,",
            b"\xf0\x9f",
            b"a=1;a=2;count=9223372036854775807",
        ] {
            fuzz_quota_text(input);
        }
    }

    /// Regression: each key was compared with all previous keys, so one frame-sized text stalled the server for many
    /// seconds.
    #[test]
    fn many_keys_are_parsed_without_quadratic_time() {
        let text: String = (0..120_000).map(|key| format!("{key:x}=1,")).collect();
        assert!(text.len() < 0xf_ffff, "the text fits in a frame");
        let parsed = QuotaText::parse(text.as_bytes()).unwrap();
        assert_eq!((parsed.pairs.len(), parsed.count()), (120_000, -1));
        fuzz_quota_text(text.as_bytes());
    }

    #[test]
    fn the_deepest_quota_applies_and_the_root_has_none() {
        let mut paths = QuotaPaths::default();
        paths.insert("/a");
        paths.insert("/a/b");
        assert_eq!(paths.deepest("/a/b/c"), Some("/a/b"));
        assert_eq!(paths.deepest("/a/bc"), Some("/a"));
        assert_eq!(paths.deepest("/ab"), None);
        // A long path is hashed once, not once per ancestor.
        let deep = format!("/a{}", "/c".repeat(5_000));
        let effort = crate::tests::effort::of(|| assert_eq!(paths.deepest(&deep), Some("/a")));
        assert!(effort.hashed < 2 * deep.len() as u64, "{effort:?}");
        assert!(
            quota_node("/zookeeper/quota/zookeeper_limits").is_none(),
            "the root has no quota"
        );
        assert!(quota_node("/zookeeper/quotas/x/zookeeper_limits").is_none());
        assert!(matches!(
            quota_node("/zookeeper/quota/a/b/zookeeper_stats"),
            Some(QuotaNode::Stats("/a/b"))
        ));
    }
}
