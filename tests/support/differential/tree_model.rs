//! The generator's approximate model of the tree, used to make most requests refer to existing znodes.
//!
//! The model is corrected from ZooKeeper's responses after every step. Within a step, creates and deletes are assumed
//! to succeed.
//!
//! Invariant: every node except the root has a parent in the model. The model never affects whether the test passes.

use std::collections::BTreeMap;

use crate::random::Random;

/// The znode names. There are few, so that creates often hit existing znodes.
const NAMES: [&str; 6] = ["a", "b", "c", "d", "ü", ".x"];
/// The maximum depth of created znodes.
const DEPTH_MAX: usize = 4;

#[derive(Clone, Debug, Default)]
struct Node {
    version: i32,
    acl_version: i32,
    /// The number of children ever created, which is the next sequence number.
    created: i32,
    children: usize,
    /// The slot that owns an ephemeral znode.
    owner: Option<usize>,
}

/// The expected contents of the tree.
#[derive(Clone, Debug)]
pub struct TreeModel {
    /// The znodes by path.
    nodes: BTreeMap<String, Node>,
}

impl TreeModel {
    /// Creates the model of a new server's tree, which has only the root.
    pub fn new() -> Self {
        let nodes = BTreeMap::from([("/".to_owned(), Node::default())]);
        Self { nodes }
    }

    /// Picks a znode that should exist. The root is rarely picked.
    pub fn existing(&self, random: &mut Random) -> String {
        // The root sorts first, so starting at index 1 leaves it out.
        let skips_root = self.nodes.len() > 1 && random.chance(95);
        let first = if skips_root { 1 } else { 0 };
        let index = first + random.below(self.nodes.len() - first);
        let path = self
            .nodes
            .keys()
            .nth(index)
            .expect("the index is less than the number of nodes");
        path.clone()
    }

    /// Picks a znode without children.
    pub fn leaf(&self, random: &mut Random) -> String {
        let leaves = self.paths_where(|_, node| node.children == 0);
        if leaves.is_empty() {
            "/".to_owned()
        } else {
            leaves[random.below(leaves.len())].clone()
        }
    }

    /// Picks a path to create, under a znode that can have children. The path may already exist.
    pub fn new_child(&self, random: &mut Random) -> String {
        join(&self.parent(random), random.pick(&NAMES))
    }

    /// Picks a prefix for a sequential create.
    pub fn new_prefix(&self, random: &mut Random) -> String {
        join(&self.parent(random), random.pick(&["s-", "s-", "s-", "", "."]))
    }

    fn parent(&self, random: &mut Random) -> String {
        let parents = self.paths_where(|path, node| node.owner.is_none() && path.split('/').count() <= DEPTH_MAX);
        parents[random.below(parents.len())].clone()
    }

    /// Returns the paths of the znodes that `is_selected` accepts, in sorted order.
    fn paths_where(&self, is_selected: impl Fn(&str, &Node) -> bool) -> Vec<String> {
        self.nodes
            .iter()
            .filter(|(path, node)| is_selected(path, node))
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Returns the expected version of a znode.
    pub fn version(&self, path: &str) -> i32 {
        self.nodes.get(path).map_or(0, |node| node.version)
    }

    /// Returns the expected ACL version of a znode.
    pub fn acl_version(&self, path: &str) -> i32 {
        self.nodes.get(path).map_or(0, |node| node.acl_version)
    }

    /// Records a create that should succeed. `owner` is the slot that owns an ephemeral.
    pub fn create(&mut self, path: &str, is_sequential: bool, owner: Option<usize>) {
        if is_sequential {
            let parent = self.nodes.get(&parent_of(path));
            let number = parent.map_or(0, |parent| parent.created);
            self.mark_present(&format!("{path}{number:010}"), owner);
        } else {
            self.mark_present(path, owner);
        }
    }

    /// Records that a znode exists.
    pub fn mark_present(&mut self, path: &str, owner: Option<usize>) {
        if self.nodes.contains_key(path) || !path.starts_with('/') {
            return;
        }
        let Some(parent) = self.nodes.get_mut(&parent_of(path)) else {
            return;
        };
        parent.created += 1;
        parent.children += 1;

        let node = Node {
            owner,
            ..Node::default()
        };
        self.nodes.insert(path.to_owned(), node);
    }

    /// Records that a znode and its descendants do not exist.
    pub fn mark_absent(&mut self, path: &str) {
        let below = format!("{path}/");
        let paths = self.paths_where(|known, _| known == path || known.starts_with(&below));
        // Children sort after their parents.
        for path in paths.iter().rev() {
            self.delete(path);
        }
    }

    /// Records a delete that succeeded or should succeed.
    pub fn delete(&mut self, path: &str) {
        if path == "/" || self.nodes.get(path).is_none_or(|node| node.children > 0) {
            return;
        }
        self.nodes.remove(path);
        if let Some(node) = self.nodes.get_mut(&parent_of(path)) {
            node.children = node.children.saturating_sub(1);
        }
    }

    /// Records a znode's versions after a change.
    pub fn set_versions(&mut self, path: &str, version: i32, acl_version: i32) {
        if let Some(node) = self.nodes.get_mut(path) {
            node.version = version;
            node.acl_version = acl_version;
        }
    }

    /// Records that a slot's session was closed, which deletes its ephemerals.
    pub fn close_session(&mut self, slot: usize) {
        for path in self.paths_where(|_, node| node.owner == Some(slot)) {
            self.delete(&path);
        }
    }
}

impl Default for TreeModel {
    fn default() -> Self {
        Self::new()
    }
}

fn join(parent: &str, name: &str) -> String {
    if parent == "/" {
        format!("/{name}")
    } else {
        format!("{parent}/{name}")
    }
}

fn parent_of(path: &str) -> String {
    match path.rsplit_once('/') {
        None | Some(("", _)) => "/".to_owned(),
        Some((parent, _)) => parent.to_owned(),
    }
}
