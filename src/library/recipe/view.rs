//! Reads a subtree, and computes the changes between two reads.
//!
//! To follow a subtree, use a [`Cache`](crate::Cache), which reads only what has changed.
//!
//! Invariant: a znode that was deleted and created again counts as changed regardless of its version, because its czxid
//! differs.

use std::collections::BTreeMap;

use client::{Client, ClientError, Znode};

use crate::paths::{SUBTREE_ROOT, absolute, or_root, validate};
use crate::reads::{SET_WATCH, children_requests, data_requests, decode_children, decode_znode};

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

/// Lists the children of `parents`. All paths are relative to `root`.
async fn list_children(
    client: &Client,
    root: &str,
    parents: &[String],
    watch: bool,
) -> Result<Vec<String>, ClientError> {
    let paths: Vec<String> = parents.iter().map(|parent| absolute(root, parent)).collect();
    let replies = client.read_all(&children_requests(&paths, watch), &paths).await;

    let mut children = Vec::new();
    for ((parent, path), reply) in parents.iter().zip(&paths).zip(replies) {
        let Some(reply) = reply? else { continue };
        children.extend(decode_children(&reply.record, path, parent)?);
    }
    Ok(children)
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
        let mut parents = vec![SUBTREE_ROOT.to_owned()];
        while !parents.is_empty() {
            let children = list_children(client, root, &parents, watch).await?;
            let paths: Vec<String> = children.iter().map(|child| absolute(root, child)).collect();
            let replies = client.read_all(&data_requests(&paths, watch), &paths).await;
            for ((child, path), reply) in children.iter().zip(&paths).zip(replies) {
                // The znode was deleted after it was listed.
                let Some(reply) = reply? else { continue };
                nodes.insert(child.clone(), decode_znode(&reply.record, path)?);
            }
            parents = if depth == Depth::All { children } else { Vec::new() };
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
