//! Tests that an operation costs the same at any depth.
//!
//! Regression: operations were linear or quadratic in the node's depth, so a chain of a few thousand nodes cost as much
//! as millions of siblings.

use alloc::string::String;
use alloc::vec::Vec;
use std::format;

use crate::fixture::{Server, create, delete, set};
use crate::loader::TreeLoader;
use crate::path_cursor::DEEP_PATH_LEN;
use crate::snapshot::SnapshotItem;
use crate::tree::{Tree, TreeOptions};
use crate::watch::Watch;

/// Per-thread counters that measure the tree's work without timing it.
pub(crate) mod effort {
    use std::cell::Cell;
    use std::thread_local;

    thread_local! {
        static VISITED: Cell<u64> = const { Cell::new(0) };
        static HASHED: Cell<u64> = const { Cell::new(0) };
    }

    /// The work counted.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Effort {
        /// The number of slab accesses.
        pub(crate) visited: u64,
        /// Bytes of paths that were hashed.
        pub(crate) hashed: u64,
    }

    pub(crate) fn visit() {
        VISITED.set(VISITED.get() + 1);
    }

    pub(crate) fn hash(bytes: usize) {
        HASHED.set(HASHED.get() + bytes as u64);
    }

    /// Runs `work` and returns the work counted.
    pub(crate) fn of(work: impl FnOnce()) -> Effort {
        let visited = VISITED.get();
        let hashed = HASHED.get();
        work();
        Effort {
            visited: VISITED.get() - visited,
            hashed: HASHED.get() - hashed,
        }
    }
}

const LEVELS: usize = 3_000;
/// The maximum slab accesses per operation. It allows several walks up a short path.
const VISITED_MAX: u64 = 4 * DEEP_PATH_LEN as u64;
/// An operation may hash its path this many times, plus `HASHED_MAX` bytes for hashing each prefix of a short path.
const HASHED_PER_BYTE_MAX: u64 = 16;
const HASHED_MAX: u64 = (DEEP_PATH_LEN * DEEP_PATH_LEN) as u64;

/// Returns the paths of a chain of nodes, from the top.
fn chain() -> Vec<String> {
    (1..=LEVELS).map(|depth| "/a".repeat(depth)).collect()
}

/// Runs `work` for each path, and asserts that it stays within the access and hashing limits.
fn measure<'p>(what: &str, paths: impl Iterator<Item = &'p String>, mut work: impl FnMut(&'p str)) {
    for path in paths {
        let effort = effort::of(|| work(path));
        assert!(
            effort.visited <= VISITED_MAX,
            "{what} at depth {}: {effort:?}",
            path.len() / 2
        );
        assert!(
            effort.hashed <= HASHED_PER_BYTE_MAX * path.len() as u64 + HASHED_MAX,
            "{what} at depth {}: {effort:?}",
            path.len() / 2
        );
    }
}

fn emit(tree: &mut Tree, mut out: impl FnMut(SnapshotItem<'_>)) {
    tree.begin_snapshot();
    while !tree.snapshot_step(128, &mut out).done {}
}

#[test]
fn a_node_costs_the_same_at_any_depth() {
    let mut server = Server::new();
    let paths = chain();
    server
        .watches
        .add(crate::watch::WatcherId(1), "/a", Watch::PersistentRecursive);
    measure("a create", paths.iter(), |path| _ = server.ok(&create(path)));
    assert_eq!(
        server.notifications.len(),
        LEVELS,
        "every create triggers the recursive watch"
    );
    assert_eq!(server.tree.get(&paths[9]).unwrap().descendant_count(), LEVELS - 10);

    let mut items: Vec<(String, Vec<u8>, i64, _)> = Vec::new();
    let mut lists = Vec::new();
    let tree = &mut server.tree;
    let effort = effort::of(|| {
        emit(tree, |item| match item {
            SnapshotItem::Acl { key, list } => lists.push((key, list.clone())),
            SnapshotItem::Node {
                path,
                data,
                acl_key,
                stat,
            } => {
                items.push((path.into(), data.unwrap().as_slice().into(), acl_key, stat));
            }
            SnapshotItem::Session { .. } => {}
        });
    });
    // The tree may change between steps, so each step walks to the root once.
    let climbs = (LEVELS / 128 + 1) * LEVELS;
    assert!(
        effort.visited < VISITED_MAX * LEVELS as u64 + 2 * climbs as u64,
        "a snapshot: {effort:?}"
    );

    let mut loader = TreeLoader::new(1, TreeOptions::default(), items.len());
    for (key, list) in lists.iter() {
        loader.acl(*key, list);
    }
    for (path, data, acl_key, stat) in &items {
        let effort = effort::of(|| loader.node(path, Some(data), *acl_key, *stat).unwrap());
        assert!(
            effort.visited <= VISITED_MAX,
            "loading at depth {}: {effort:?}",
            path.len() / 2
        );
    }
    let loaded = loader.finish(server.zxid);
    assert_eq!(
        (loaded.digest(), loaded.node_count()),
        (server.tree.digest(), LEVELS + 4)
    );
    loaded.check();

    server.tree = loaded;
    measure("a delete", paths.iter().rev(), |path| _ = server.ok(&delete(path, -1)));
    assert_eq!(server.tree.get("/").unwrap().descendant_count(), 3);
    server.tree.check();
}

#[test]
fn a_change_during_a_snapshot_builds_ancestor_paths_once() {
    let mut server = Server::new();
    let paths = chain();
    for path in paths.iter() {
        _ = server.ok(&create(path));
    }
    server.tree.begin_snapshot();
    let effort = effort::of(|| _ = server.ok(&set(&paths[LEVELS - 1], "new", -1)));
    assert!(
        effort.visited < 16 * LEVELS as u64,
        "saving the old images of all ancestors: {effort:?}"
    );
    let mut seen: Vec<String> = Vec::new();
    while !server
        .tree
        .snapshot_step(128, |item| {
            if let SnapshotItem::Node { path, .. } = item {
                seen.push(path.into());
            }
        })
        .done
    {}
    assert_eq!(seen[..2], ["/", "/a"].map(String::from));
    assert_eq!(seen[1..=LEVELS], paths);
    assert_eq!(seen.len(), LEVELS + 4);
}

#[test]
fn descendant_counts_are_correct_after_scattered_changes() {
    let mut server = Server::new();
    for top in ["/a", "/b"] {
        server.ok(&create(top));
        for name in 0..5 {
            _ = server.ok(&create(&format!("{top}/{name}")));
        }
    }
    for (step, path) in ["/a/1/x", "/b/1/x", "/b/1/x/y", "/b/1/x/y/z", "/a/1/x/y", "/c", "/b/2/x"]
        .into_iter()
        .enumerate()
    {
        server.ok(&create(path));
        assert_eq!(server.tree.get("/").unwrap().descendant_count(), 3 + 12 + step + 1);
        server.tree.check();
    }
    for path in [
        "/b/1/x/y/z",
        "/b/1/x/y",
        "/a/1/x/y",
        "/b/1/x",
        "/a/1/x",
        "/b/2/x",
        "/b/2",
        "/c",
    ] {
        server.ok(&delete(path, -1));
        server.tree.check();
    }
}
