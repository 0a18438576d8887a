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
    created: i32,
    children: usize,
    owner: Option<usize>,
}

/// The expected contents of the tree.
#[derive(Clone, Debug)]
pub struct TreeModel(BTreeMap<String, Node>);

impl TreeModel {
    /// Creates the model of a new server's tree, which has only the root.
    pub fn new() -> Self {
        Self(BTreeMap::from([("/".to_owned(), Node::default())]))
    }

    /// Picks a znode that should exist. The root is rarely picked.
    pub fn existing(&self, random: &mut Random) -> String {
        let skip = usize::from(self.0.len() > 1 && random.chance(95));
        let place = skip + random.below(self.0.len() - skip);
        self.0
            .keys()
            .nth(place)
            .expect("the index is less than the number of nodes")
            .clone()
    }

    /// Picks a znode without children.
    pub fn leaf(&self, random: &mut Random) -> String {
        let leaves: Vec<&String> = self
            .0
            .iter()
            .filter(|(_, node)| node.children == 0)
            .map(|(path, _)| path)
            .collect();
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
        let fit = |(path, node): &(&String, &Node)| node.owner.is_none() && path.split('/').count() <= DEPTH_MAX;
        let parents: Vec<&String> = self.0.iter().filter(fit).map(|(path, _)| path).collect();
        parents[random.below(parents.len())].clone()
    }

    /// Returns the expected version of a znode.
    pub fn version(&self, path: &str) -> i32 {
        self.0.get(path).map_or(0, |node| node.version)
    }

    /// Returns the expected ACL version of a znode.
    pub fn acl_version(&self, path: &str) -> i32 {
        self.0.get(path).map_or(0, |node| node.acl_version)
    }

    /// Records a create that should succeed, and returns the resulting path. `owner` is the slot that owns an
    /// ephemeral.
    pub fn created(&mut self, path: &str, sequential: bool, owner: Option<usize>) -> String {
        let parent = self.0.get(&parent_of(path));
        let number = parent.map_or(0, |parent| parent.created);
        let path = if sequential {
            format!("{path}{number:010}")
        } else {
            path.to_owned()
        };
        self.mark_present(&path, owner);
        path
    }

    /// Records that a znode exists.
    pub fn mark_present(&mut self, path: &str, owner: Option<usize>) {
        if self.0.contains_key(path) || !path.starts_with('/') {
            return;
        }
        let Some(parent) = self.0.get_mut(&parent_of(path)) else {
            return;
        };
        parent.created += 1;
        parent.children += 1;
        self.0.insert(
            path.to_owned(),
            Node {
                owner,
                ..Node::default()
            },
        );
    }

    /// Records that a znode and its descendants do not exist.
    pub fn mark_absent(&mut self, path: &str) {
        let below = format!("{path}/");
        let gone: Vec<String> = self
            .0
            .keys()
            .filter(|key| *key == path || key.starts_with(&below))
            .cloned()
            .collect();
        // Children sort after their parents.
        for path in gone.iter().rev() {
            self.deleted(path);
        }
    }

    /// Records a delete that succeeded or should succeed.
    pub fn deleted(&mut self, path: &str) {
        if path == "/" || self.0.get(path).is_none_or(|node| node.children > 0) {
            return;
        }
        self.0.remove(path);
        if let Some(node) = self.0.get_mut(&parent_of(path)) {
            node.children = node.children.saturating_sub(1);
        }
    }

    /// Records a znode's versions after a change.
    pub fn versions(&mut self, path: &str, version: i32, acl_version: i32) {
        if let Some(node) = self.0.get_mut(path) {
            node.version = version;
            node.acl_version = acl_version;
        }
    }

    /// Records that a slot's session was closed, which deletes its ephemerals.
    pub fn closed(&mut self, slot: usize) {
        let gone: Vec<String> = self
            .0
            .iter()
            .filter(|(_, node)| node.owner == Some(slot))
            .map(|(path, _)| path.clone())
            .collect();
        for path in gone {
            self.deleted(&path);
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
