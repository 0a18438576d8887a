//! Quotas: limits and usage are stored as text in two nodes under /zookeeper/quota.
//!
//! Creating or deleting a limits node updates the set of covered paths. Creating a stats node recounts the subtree.
//! Every other create, delete and setData adjusts the stats text of the deepest covering quota in place. Prep checks
//! hard limits.
//!
//! A path is *covered* if it has a quota. Invariant: a path is covered if and only if its limits node exists, except
//! that the root is never covered. Updating usage never changes the stats node's stat.
//!
//! Every access to a limits or stats node also needs READ on the quota's [`target`].
//!
//! ZooKeeper crashes on unparsable text. Here, unparsable limits mean no limits, and unparsable usage means zero.

pub(crate) mod paths;
pub(crate) mod target;
pub(crate) mod usage;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::fmt::Write;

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

/// The value of a key that is missing or empty.
const NO_LIMIT: i64 = -1;

/// The characters between two pairs.
const SEPARATORS: [char; 2] = [',', ';'];

/// The text of a limits or stats node: key=value pairs. Four keys have a meaning, but all are preserved.
///
/// The pairs are kept in a map so that parsing does not take quadratic time. A client can fill a whole frame with keys,
/// and the text is parsed again on every write that the quota covers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaText<'a> {
    pairs: BTreeMap<&'a str, i64>,
}

impl<'a> QuotaText<'a> {
    /// Parses the text as Java's `StatsTrack` does. Returns `None` where that throws.
    pub fn parse(text: &'a [u8]) -> Option<QuotaText<'a>> {
        let text = core::str::from_utf8(text).ok()?;

        // Consecutive separators act as one. A leading separator yields an empty pair, which is invalid.
        let starts_with_empty_pair = text.starts_with(SEPARATORS) && !text.trim_start_matches(SEPARATORS).is_empty();
        if starts_with_empty_pair {
            return None;
        }

        let mut parsed = QuotaText::default();
        for pair in text.split(SEPARATORS).filter(|pair| !pair.is_empty()) {
            // Java's `split` drops empty parts at the end, and `StatsTrack` ignores any part after the value.
            let mut parts = pair.trim_end_matches('=').split('=');
            let key = parts.next()?;
            let value = match parts.next()? {
                "" => NO_LIMIT,
                digits => digits.parse().ok()?,
            };
            parsed.set(key, value);
        }
        Some(parsed)
    }

    fn value(&self, key: &str) -> i64 {
        self.pairs.get(key).copied().unwrap_or(NO_LIMIT)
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
        for (index, (key, value)) in others.enumerate() {
            let separator = if index == 0 { "=;" } else { ";" };
            write!(out, "{separator}{key}={value}").expect("writing to a String cannot fail");
        }
        out
    }
}

/// Fuzz target: checks that parsed text keeps its values when it is formatted and parsed again.
pub fn fuzz_quota_text(input: &[u8]) {
    let Some(text) = QuotaText::parse(input) else {
        return;
    };

    // As in ZooKeeper, an odd key can make the output unparsable. If it parses, the values must match.
    let written = text.to_text();
    if let Some(again) = QuotaText::parse(written.as_bytes()) {
        for key in [COUNT, BYTES, COUNT_HARD, BYTES_HARD] {
            assert_eq!(again.value(key), text.value(key), "{written}");
        }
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

#[cfg(test)]
mod tests {
    use super::paths::QuotaPaths;
    use super::*;

    #[test]
    fn text_is_read_and_written_as_java_does() {
        let text = QuotaText::parse(b"count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=4").unwrap();
        assert_eq!(text.count(), -1);
        assert_eq!(text.count_hard_limit(), 4);
        assert_eq!(text.byte_hard_limit(), 10);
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
        assert_eq!(parsed.pairs.len(), 120_000);
        assert_eq!(parsed.count(), -1);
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
        assert!(
            quota_node("/zookeeper/quota/zookeeper_limits").is_none(),
            "the root has no quota"
        );
    }

    #[test]
    fn a_long_path_is_hashed_once_and_not_once_per_ancestor() {
        let mut paths = QuotaPaths::default();
        paths.insert("/a");
        paths.insert("/a/b");
        let deep = format!("/a{}", "/c".repeat(5_000));

        let effort = crate::tests::effort::of(|| assert_eq!(paths.deepest(&deep), Some("/a")));

        assert!(effort.hashed < 2 * deep.len() as u64, "{effort:?}");
    }

    #[test]
    fn quota_nodes_are_recognised_only_below_the_quota_root() {
        assert!(quota_node("/zookeeper/quotas/x/zookeeper_limits").is_none());
        assert!(matches!(
            quota_node("/zookeeper/quota/a/b/zookeeper_stats"),
            Some(QuotaNode::Stats("/a/b"))
        ));
    }
}
