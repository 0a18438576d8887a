//! Tests that an operation costs the same at any depth.
//!
//! Regression: operations were linear or quadratic in the node's depth, so a chain of a few thousand nodes cost as much
//! as millions of siblings.

use alloc::string::String;
use alloc::vec::Vec;
use std::format;

use crate::acl::AclList;
use crate::fixture::{BUILT_IN_NODES, Server, create, delete, set};
use crate::loader::TreeLoader;
use crate::path_cursor::DEEP_PATH_LEN;
use crate::request::ANY_VERSION;
use crate::snapshot::SnapshotItem;
use crate::stat::StatPersisted;
use crate::tree::{Tree, TreeOptions};
use crate::watch::{Watch, WatcherId};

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

    /// Counts one access to the slab.
    pub(crate) fn visit() {
        VISITED.set(VISITED.get() + 1);
    }

    /// Counts that `bytes` bytes are hashed.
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
fn assert_bounded_effort<'p>(operation: &str, paths: impl Iterator<Item = &'p String>, mut work: impl FnMut(&'p str)) {
    for path in paths {
        let effort = effort::of(|| work(path));

        let depth = path.len() / 2;
        let hashed_max = HASHED_PER_BYTE_MAX * path.len() as u64 + HASHED_MAX;
        assert!(
            effort.visited <= VISITED_MAX,
            "{operation} at depth {depth}: {effort:?}"
        );
        assert!(effort.hashed <= hashed_max, "{operation} at depth {depth}: {effort:?}");
    }
}

/// The budget of each step of a snapshot.
const STEP_BUDGET: usize = 128;

/// The ACL lists and nodes that a snapshot has emitted.
#[derive(Default)]
struct Emitted {
    lists: Vec<(i64, AclList)>,
    nodes: Vec<EmittedNode>,
}

struct EmittedNode {
    path: String,
    data: Vec<u8>,
    acl_key: i64,
    stat: StatPersisted,
}

impl Emitted {
    /// Runs the snapshot in progress to its end.
    fn finish_snapshot(&mut self, tree: &mut Tree) {
        while tree.is_snapshotting() {
            tree.snapshot_step(STEP_BUDGET, |item| self.push(item));
        }
    }

    /// Builds a tree from the items, and asserts that each node stays within the access limit.
    fn load_with_bounded_effort(&self, zxid: ids::Zxid) -> Tree {
        let mut loader = TreeLoader::new(1, TreeOptions::default(), self.nodes.len());
        for (key, list) in &self.lists {
            loader.acl(*key, list);
        }

        for node in &self.nodes {
            let data = Some(&node.data[..]);
            let effort = effort::of(|| loader.node(&node.path, data, node.acl_key, node.stat).unwrap());
            let depth = node.path.len() / 2;
            assert!(effort.visited <= VISITED_MAX, "loading at depth {depth}: {effort:?}");
        }
        loader.finish(zxid)
    }

    fn push(&mut self, item: SnapshotItem<'_>) {
        match item {
            SnapshotItem::Acl { key, list } => self.lists.push((key, list.clone())),
            SnapshotItem::Node {
                path,
                data,
                acl_key,
                stat,
            } => {
                let data = data.unwrap().as_slice().into();
                self.nodes.push(EmittedNode {
                    path: path.into(),
                    data,
                    acl_key,
                    stat,
                });
            }
            SnapshotItem::Session { .. } => {}
        }
    }
}

#[test]
fn a_node_costs_the_same_at_any_depth() {
    let mut server = Server::new();
    let paths = chain();
    server.watches.add(WatcherId(1), "/a", Watch::PersistentRecursive);
    assert_bounded_effort("a create", paths.iter(), |path| _ = server.ok(&create(path)));
    assert_eq!(
        server.notifications.len(),
        LEVELS,
        "every create triggers the recursive watch"
    );
    let depth = 10;
    assert_eq!(
        server.tree.get(&paths[depth - 1]).unwrap().descendant_count(),
        LEVELS - depth
    );

    let mut emitted = Emitted::default();
    let effort = effort::of(|| {
        server.tree.begin_snapshot();
        emitted.finish_snapshot(&mut server.tree);
    });

    // The tree may change between steps, so each step walks to the root once.
    let steps = LEVELS / STEP_BUDGET + 1;
    // Such a walk accesses each level twice: for its parent, and for its name.
    let visited_per_walk = 2 * LEVELS;
    let visited_max = VISITED_MAX * LEVELS as u64 + (steps * visited_per_walk) as u64;
    assert!(effort.visited < visited_max, "a snapshot: {effort:?}");

    let loaded = emitted.load_with_bounded_effort(server.zxid);
    assert_eq!(loaded.digest(), server.tree.digest());
    assert_eq!(loaded.node_count(), LEVELS + BUILT_IN_NODES);
    loaded.check();

    server.tree = loaded;
    assert_bounded_effort("a delete", paths.iter().rev(), |path| {
        server.ok(&delete(path, ANY_VERSION));
    });
    assert_eq!(server.tree.get("/").unwrap().descendant_count(), BUILT_IN_NODES - 1);
    server.tree.check();
}

#[test]
fn a_change_during_a_snapshot_builds_ancestor_paths_once() {
    let mut server = Server::new();
    let paths = chain();
    server.create_all(&paths);
    server.tree.begin_snapshot();
    let effort = effort::of(|| _ = server.ok(&set(&paths[LEVELS - 1], "new", ANY_VERSION)));
    // The bound only has to be linear. Building each ancestor's path separately would take quadratic effort.
    let visited_per_level_max = 16;
    assert!(
        effort.visited < visited_per_level_max * LEVELS as u64,
        "saving the old images of all ancestors: {effort:?}"
    );

    let mut emitted = Emitted::default();
    emitted.finish_snapshot(&mut server.tree);
    let seen: Vec<String> = emitted.nodes.into_iter().map(|node| node.path).collect();
    assert_eq!(seen[..2], ["/", "/a"].map(String::from));
    assert_eq!(seen[1..=LEVELS], paths);
    assert_eq!(seen.len(), LEVELS + BUILT_IN_NODES);
}

#[test]
fn descendant_counts_are_correct_after_scattered_changes() {
    let mut server = Server::new();
    for top in ["/a", "/b"] {
        server.ok(&create(top));
        for name in 0..5 {
            server.ok(&create(&format!("{top}/{name}")));
        }
    }

    let built_in = BUILT_IN_NODES - 1;
    let created = 2 * (1 + 5);
    let mut descendants = built_in + created;
    assert_eq!(
        server.tree.get("/").unwrap().descendant_count(),
        descendants,
        "built in and created"
    );

    for path in ["/a/1/x", "/b/1/x", "/b/1/x/y", "/b/1/x/y/z", "/a/1/x/y", "/c", "/b/2/x"] {
        server.ok(&create(path));
        descendants += 1;
        assert_eq!(server.tree.get("/").unwrap().descendant_count(), descendants);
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
        server.ok(&delete(path, ANY_VERSION));
        server.tree.check();
    }
}
