//! Detects writes that would crash a ZooKeeper (Java) member, both when applied and at every restart.
//!
//! The leader rejects such writes while the ensemble may contain Java members; the caller decides when that is. The
//! checks follow exactly how `DataTree` treats quota nodes by name, and reject nothing else.
//!
//! Limitation: a dangerous ephemeral created while there were no Java members is still deleted when its session ends.

use crate::quota::{LIMITS, QuotaText, ROOT, STATS};
use crate::request::Request;
use crate::tree::Tree;

/// The number of UTF-16 units that ZooKeeper strips from the start of a quota path, without checking them.
const STRIPPED_PREFIX_LEN: usize = ROOT.len();

/// Returns the path of the first operation in `request` that would crash a Java member.
pub fn crashes_java<'a>(tree: &Tree, request: &Request<'a>) -> Option<&'a str> {
    let (path, is_fatal) = match *request {
        Request::Multi(ref ops) => return ops.iter().find_map(|op| crashes_java(tree, op)),
        // The sequential suffix makes the name harmless.
        Request::Create(ref create) if create.is_sequential() => return None,
        Request::Create(ref create) | Request::CreateIfNotExists(ref create) => {
            (create.path?, is_fatal_to_create(tree, create.path?))
        }
        Request::Delete { path, .. } => (path?, is_fatal_to_delete(path?)),
        Request::DeleteContainer { path } => (path, is_fatal_to_delete(path)),
        Request::SetData { path, data, .. } => (path?, is_statistics(path?) && !is_usage(data)),
        _ => return None,
    };
    is_fatal.then_some(path)
}

/// Returns whether deleting `path` crashes ZooKeeper.
///
/// For a limits node below any path that starts with `/zookeeper`, ZooKeeper strips the length of `/zookeeper/quota` to
/// get the covered path, and fails if nothing remains.
fn is_fatal_to_delete(path: &str) -> bool {
    let Some((parent, LIMITS)) = path.rsplit_once('/') else { return false };
    let is_blank = |unit: u16| unit <= u16::from(b' ') || unit == u16::from(b'/');
    parent.starts_with("/zookeeper") && parent.encode_utf16().skip(STRIPPED_PREFIX_LEN).all(is_blank)
}

/// Returns whether creating `path` can crash ZooKeeper.
///
/// This covers a node whose deletion is fatal (also at session end), a limits node that ZooKeeper mistakes for the
/// root's at startup, and a limits node that activates an unparsable stats node.
fn is_fatal_to_create(tree: &Tree, path: &str) -> bool {
    let Some((parent, LIMITS)) = path.rsplit_once('/') else { return false };
    let Some(covered) = parent.strip_prefix(ROOT).and_then(|inside| inside.strip_prefix('/')) else {
        return is_fatal_to_delete(path);
    };
    let is_unreadable = || {
        let statistics = tree.get(&alloc::format!("{parent}/{STATS}"));
        statistics.is_some_and(|node| !is_usage(node.data().as_ref().map(|data| data.as_slice())))
    };
    is_fatal_to_delete(path) || covered.starts_with(LIMITS) || is_unreadable()
}

/// Returns whether `path` is a quota stats node. ZooKeeper never reads the root's.
fn is_statistics(path: &str) -> bool {
    let covered = path.strip_prefix(ROOT).and_then(|inside| inside.rsplit_once('/'));
    covered.is_some_and(|(covered, name)| name == STATS && covered.starts_with('/'))
}

fn is_usage(data: Option<&[u8]>) -> bool {
    data.is_some_and(|data| QuotaText::parse(data).is_some())
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::crashes_java as stops_java;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::code::Code;
    use crate::fixture::{Server, create, delete, set};

    /// Each case was observed against ZooKeeper, where it either crashed the server or passed.
    #[test]
    fn fatal_names_match_zookeeper() {
        let tree = Server::new().tree;
        let is_fatal = |request: Request<'_>| crashes_java(&tree, &request).is_some();
        for fatal in [
            "/zookeeper/quota/zookeeper_limits",
            "/zookeeper/zookeeper_limits",
            "/zookeeper/f/zookeeper_limits",
            "/zookeeperish/zookeeper_limits",
            "/zookeeper/quota/ /zookeeper_limits",
        ] {
            assert!(is_fatal(create(fatal)) && is_fatal(delete(fatal, -1)), "{fatal}");
        }
        for fine in ["/zookeeper/quota/a/zookeeper_limits", "/zookeeper/quotas/zookeeper_limits", "/a/zookeeper_limits"]
        {
            assert!(!is_fatal(create(fine)) && !is_fatal(delete(fine, -1)), "{fine}");
        }
        let at_start = "/zookeeper/quota/zookeeper_limits2/zookeeper_limits";
        assert!(is_fatal(create(at_start)) && !is_fatal(delete(at_start, -1)));
        let statistics = "/zookeeper/quota/a/zookeeper_stats";
        assert!(is_fatal(set(statistics, "nonsense", -1)) && !is_fatal(set(statistics, "count=1,bytes=2", -1)));
        assert!(is_fatal(Request::SetData { path: Some(statistics), data: None, version: -1 }));
        assert!(!is_fatal(set("/zookeeper/quota/zookeeper_stats", "nonsense", -1)));
        let multi = |last| Request::Multi([create("/a"), set(statistics, "", -1), last].into());
        assert!(is_fatal(multi(set(statistics, "x", 1))) && !is_fatal(multi(delete("/a", -1))));
    }

    #[test]
    fn fatal_writes_are_rejected_only_with_java_members() {
        let mut server = Server::new();
        let (parent, limits) = ("/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_limits");
        let statistics = "/zookeeper/quota/a/zookeeper_stats";
        server.ok(&create(parent));
        server.ok(&create(statistics));
        server.ok(&set(statistics, "nonsense", -1));
        server.settings.spares_java = true;
        server.fails(&create(limits), Code::BadArguments);
        server.fails(&set(statistics, "count", -1), Code::BadArguments);
        server.ok(&set(statistics, "count=0", -1));
        server.ok(&create(limits));
        server.fails(&create("/zookeeper/quota/zookeeper_limits"), Code::BadArguments);
        server.settings.spares_java = false;
        server.ok(&create("/zookeeper/quota/zookeeper_limits"));
        server.settings.spares_java = true;
        server.fails(&delete("/zookeeper/quota/zookeeper_limits", -1), Code::BadArguments);
    }
}
