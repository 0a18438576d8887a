//! Reads a subtree, and computes the changes between two reads.
//!
//! To follow a subtree, use a [`Cache`](crate::Cache), which reads only what has changed.
//!
//! Invariant: a znode that was deleted and created again counts as changed regardless of its version, because its czxid
//! differs.

use std::collections::BTreeMap;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Znode, decoded};
use proto::record::{GetChildrenRequest, GetChildrenResponse, GetDataRequest, GetDataResponse, Request};

use crate::paths::{child, or_root, validate};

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

/// The predecessor of [`ZnodeChange`]. It remains, because Rust has no aliases for variants with fields.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'v> {
    /// The znode was created.
    Came(&'v str, &'v Znode),
    /// The znode's data was set, or the znode was replaced.
    Became(&'v str, &'v Znode),
    /// The znode was deleted. This is its last known state.
    Went(&'v str, &'v Znode),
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
    pub(crate) fn between(path: &str, old: Option<&Znode>, new: Option<&Znode>) -> Option<ZnodeChange> {
        match (old, new) {
            (None, Some(new)) => Some(ZnodeChange::Created(path.to_owned(), new.clone())),
            (Some(old), None) => Some(ZnodeChange::Deleted(path.to_owned(), old.clone())),
            (Some(old), Some(new)) if differs(old, new) => Some(ZnodeChange::Updated(path.to_owned(), new.clone())),
            _ => None,
        }
    }
}

/// The data is compared too, because an ensemble that was set up again reuses zxids.
fn differs(old: &Znode, new: &Znode) -> bool {
    (old.stat.czxid, old.stat.mzxid, &old.data) != (new.stat.czxid, new.stat.mzxid, &new.data)
}

impl View {
    /// Reads the znodes below `root`. If `watch` is true, sets watches for any change to them.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn read(client: &Client, root: &str, depth: Depth, watch: bool) -> Result<View, ClientError> {
        let root = or_root(root);
        validate(root)?;
        if watch {
            // Only `exists` can set a watch on a missing znode.
            client.exists(root, true).await?;
        }
        let mut nodes = BTreeMap::new();
        let mut parents = vec![String::new()];
        while !parents.is_empty() {
            let path = |below: &String| match below.as_str() {
                "" => root.to_owned(),
                below => child(root, below),
            };
            let paths: Vec<String> = parents.iter().map(path).collect();
            let lists: Vec<Request<'_>> = paths
                .iter()
                .map(|path| {
                    Request::GetChildren(GetChildrenRequest {
                        path: path.into(),
                        watch,
                    })
                })
                .collect();
            let mut children = Vec::new();
            for ((parent, path), reply) in parents.iter().zip(&paths).zip(client.read_all(&lists, &paths).await) {
                let Some(reply) = reply? else { continue };
                let response: GetChildrenResponse<'_> = decoded(&reply.record, path)?;
                let below = |name: &str| {
                    if parent.is_empty() {
                        name.to_owned()
                    } else {
                        format!("{parent}/{name}")
                    }
                };
                children.extend(response.children.iter().map(|name| below(name)));
            }
            let paths: Vec<String> = children.iter().map(path).collect();
            let reads: Vec<Request<'_>> = paths
                .iter()
                .map(|path| {
                    Request::GetData(GetDataRequest {
                        path: path.into(),
                        watch,
                    })
                })
                .collect();
            for ((child, path), reply) in children.iter().zip(&paths).zip(client.read_all(&reads, &paths).await) {
                // The znode was deleted after it was listed.
                let Some(reply) = reply? else { continue };
                let response: GetDataResponse<'_> = decoded(&reply.record, path)?;
                let node = Znode {
                    data: response.data.unwrap_or_default().to_vec(),
                    stat: response.stat,
                };
                nodes.insert(child.clone(), node);
            }
            parents = if depth == Depth::All { children } else { Vec::new() };
        }
        Ok(View(nodes))
    }

    /// Returns the changes since `before`.
    pub fn diff(&self, before: &View) -> Vec<ZnodeChange> {
        let paths = self
            .0
            .keys()
            .chain(before.0.keys().filter(|path| !self.0.contains_key(*path)));
        paths
            .filter_map(|path| ZnodeChange::between(path, before.0.get(path), self.0.get(path)))
            .collect()
    }

    /// The predecessor of [`diff`](View::diff).
    #[doc(hidden)]
    pub fn changes<'v>(&'v self, before: &'v View) -> Vec<Change<'v>> {
        let identity = |node: &Znode| (node.stat.czxid, node.stat.mzxid);
        let now = self.0.iter().filter_map(|(path, node)| match before.0.get(path) {
            None => Some(Change::Came(path, node)),
            Some(old) if identity(old) != identity(node) => Some(Change::Became(path, node)),
            Some(_) => None,
        });
        let gone = before.0.iter().filter(|(path, _)| !self.0.contains_key(*path));
        now.chain(gone.map(|(path, node)| Change::Went(path, node))).collect()
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;

    fn view(nodes: &[(&str, i64, i64)]) -> View {
        let node = |czxid, mzxid| Znode {
            data: Vec::new(),
            stat: Stat {
                czxid,
                mzxid,
                ..Stat::default()
            },
        };
        View(
            nodes
                .iter()
                .map(|(path, czxid, mzxid)| ((*path).to_owned(), node(*czxid, *mzxid)))
                .collect(),
        )
    }

    #[test]
    fn changes_are_detected_by_zxid() {
        let before = view(&[("same", 1, 1), ("set", 2, 2), ("again", 3, 3), ("gone", 4, 4)]);
        let now = view(&[("same", 1, 1), ("set", 2, 7), ("again", 8, 8), ("new", 9, 9)]);
        let again = &now.0["again"];
        let new = &now.0["new"];
        let set = &now.0["set"];
        let gone = &before.0["gone"];
        let expected = [
            ZnodeChange::Updated("again".into(), again.clone()),
            ZnodeChange::Created("new".into(), new.clone()),
            ZnodeChange::Updated("set".into(), set.clone()),
            ZnodeChange::Deleted("gone".into(), gone.clone()),
        ];
        assert_eq!(now.diff(&before), expected);
        use Change::{Became, Came, Went};
        assert_eq!(
            now.changes(&before),
            [
                Became("again", again),
                Came("new", new),
                Became("set", set),
                Went("gone", gone)
            ]
        );
    }
}
