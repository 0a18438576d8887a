//! Reads a subtree, and computes the changes between two reads.
//!
//! To follow a subtree, use a [`Cache`](crate::Cache), which reads only what has changed.
//!
//! Invariant: a znode that was deleted and created again counts as changed regardless of its version, because its czxid
//! differs.

use std::collections::BTreeMap;

use client::internal::walk::{Visit, Walk, WalkDetail};
use client::{Client, ClientError, Znode};
use proto::record::SET_WATCH;

use crate::paths::{SUBTREE_ROOT, or_root, validate, without_outer_slashes};

/// The znodes of a subtree, by their path relative to its root, without a leading slash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View(pub BTreeMap<String, Znode>);

/// How a znode has changed. The path is relative to the root of the subtree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZnodeChange {
    /// The znode was created.
    Created(String, Znode),
    /// The znode's data was set, or the znode was replaced.
    Updated(String, Znode),
    /// The znode was deleted. This is its last known state.
    Deleted(String, Znode),
}

/// How deep to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Only the children.
    One,
    /// All descendants.
    All,
}

impl ZnodeChange {
    /// Returns the change from `old` to `new`, or `None` if the znode is the same.
    pub(crate) fn between(path: &str, old: Option<&Znode>, new: Option<&Znode>) -> Option<ZnodeChange> {
        match (old, new) {
            (None, Some(new)) => Some(ZnodeChange::Created(path.to_owned(), new.clone())),
            (Some(old), None) => Some(ZnodeChange::Deleted(path.to_owned(), old.clone())),
            (Some(old), Some(new)) if differs(old, new) => Some(ZnodeChange::Updated(path.to_owned(), new.clone())),
            _ => None,
        }
    }
}

/// Returns whether a znode was set or replaced. The data is compared too, because an ensemble that was set up again
/// reuses zxids.
fn differs(old: &Znode, new: &Znode) -> bool {
    old.stat.czxid != new.stat.czxid || old.stat.mzxid != new.stat.mzxid || old.data != new.data
}

/// Prepares a walk that reads the data of `root` and of the znodes below it. If `watch` is true, it sets watches.
pub(crate) fn walk_subtree(client: &Client, root: &str, depth: Depth, watch: bool) -> Walk {
    let whole = Walk::new(client, root, WalkDetail::Contents);
    let walk = match depth {
        Depth::One => whole.down_to(1),
        Depth::All => whole,
    };
    if watch { walk.watching() } else { walk }
}

/// Converts a visit to a path without a leading slash, and the znode at that path.
pub(crate) fn visited_znode(visit: Visit) -> (String, Znode) {
    let znode = Znode {
        data: visit.data.unwrap_or_default(),
        stat: visit.stat,
    };
    (without_outer_slashes(&visit.path).to_owned(), znode)
}

impl View {
    /// Returns the znodes by their relative path.
    pub(crate) fn znodes(&self) -> &BTreeMap<String, Znode> {
        let View(znodes) = self;
        znodes
    }

    /// Returns the znodes by their relative path, to change them.
    pub(crate) fn znodes_mut(&mut self) -> &mut BTreeMap<String, Znode> {
        let View(znodes) = self;
        znodes
    }

    /// Reads the znodes below `root`. If `watch` is true, sets watches for any change to them.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn read(client: &Client, root: &str, depth: Depth, watch: bool) -> Result<View, ClientError> {
        let root = or_root(root);
        validate(root)?;
        if watch {
            // Only `exists` can set a watch on a missing znode.
            client.exists(root, SET_WATCH).await?;
        }

        let mut nodes = BTreeMap::new();
        let mut walk = walk_subtree(client, root, depth, watch);
        while let Some(visit) = walk.next_node().await? {
            let (path, znode) = visited_znode(visit);
            if path != SUBTREE_ROOT {
                nodes.insert(path, znode);
            }
        }
        Ok(View(nodes))
    }

    /// Returns the changes since `before`.
    pub fn diff(&self, before: &View) -> Vec<ZnodeChange> {
        let deleted = before.znodes().keys().filter(|path| !self.znodes().contains_key(*path));
        let paths = self.znodes().keys().chain(deleted);
        paths
            .filter_map(|path| ZnodeChange::between(path, before.znodes().get(path), self.znodes().get(path)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;

    /// Builds a view from the path, czxid and mzxid of each znode.
    fn view(nodes: &[(&str, i64, i64)]) -> View {
        let mut view = View::default();
        for &(path, czxid, mzxid) in nodes {
            let stat = Stat {
                czxid,
                mzxid,
                ..Stat::default()
            };
            view.znodes_mut()
                .insert(path.to_owned(), Znode { data: Vec::new(), stat });
        }
        view
    }

    #[test]
    fn changes_are_detected_by_zxid() {
        let before = view(&[("same", 1, 1), ("set", 2, 2), ("made_again", 3, 3), ("gone", 4, 4)]);
        let after = view(&[("same", 1, 1), ("set", 2, 7), ("made_again", 8, 8), ("new", 9, 9)]);
        let made_again = &after.znodes()["made_again"];
        let new = &after.znodes()["new"];
        let set = &after.znodes()["set"];
        let gone = &before.znodes()["gone"];

        let expected = [
            ZnodeChange::Updated("made_again".into(), made_again.clone()),
            ZnodeChange::Created("new".into(), new.clone()),
            ZnodeChange::Updated("set".into(), set.clone()),
            ZnodeChange::Deleted("gone".into(), gone.clone()),
        ];
        assert_eq!(after.diff(&before), expected);
    }
}
