//! Reads a subtree, and computes the changes between two reads.
//!
//! To follow a subtree, call [`View::read`], wait with [`Client::wait_for_change`], read again, and compare with
//! [`View::changes`].
//!
//! Invariant: a znode that was deleted and created again counts as changed regardless of its version, because its czxid
//! differs.

use std::collections::BTreeMap;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Znode, decoded};
use proto::record::{GetChildrenRequest, GetChildrenResponse, GetDataRequest, GetDataResponse, Request};

/// The znodes of a subtree, by their path relative to its root, without a leading slash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View(pub BTreeMap<String, Znode>);

/// How a znode differs between two views.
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

impl View {
    /// Reads the znodes below `root`. If `watch` is true, sets watches for any change to them.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn read(client: &Client, root: &str, depth: Depth, watch: bool) -> Result<View, ClientError> {
        if watch {
            // Only `exists` can set a watch on a missing znode.
            client.exists(root, true).await?;
        }
        let mut nodes = BTreeMap::new();
        let mut parents = vec![String::new()];
        while !parents.is_empty() {
            let path = |below: &String| match below.as_str() {
                "" if root.is_empty() => "/".to_owned(),
                "" => root.to_owned(),
                below => format!("{root}/{below}"),
            };
            let paths: Vec<String> = parents.iter().map(path).collect();
            let lists: Vec<Request<'_>> = paths
                .iter()
                .map(|path| Request::GetChildren(GetChildrenRequest { path: path.into(), watch }))
                .collect();
            let mut children = Vec::new();
            for ((parent, path), reply) in parents.iter().zip(&paths).zip(client.read_all(&lists, &paths).await) {
                let Some(reply) = reply? else { continue };
                let response: GetChildrenResponse<'_> = decoded(&reply.record, path)?;
                let below = |name: &str| if parent.is_empty() { name.to_owned() } else { format!("{parent}/{name}") };
                children.extend(response.children.iter().map(|name| below(name)));
            }
            let paths: Vec<String> = children.iter().map(path).collect();
            let reads: Vec<Request<'_>> =
                paths.iter().map(|path| Request::GetData(GetDataRequest { path: path.into(), watch })).collect();
            for ((child, path), reply) in children.iter().zip(&paths).zip(client.read_all(&reads, &paths).await) {
                // The znode was deleted after it was listed.
                let Some(reply) = reply? else { continue };
                let response: GetDataResponse<'_> = decoded(&reply.record, path)?;
                let node = Znode { data: response.data.unwrap_or_default().to_vec(), stat: response.stat };
                nodes.insert(child.clone(), node);
            }
            parents = if depth == Depth::All { children } else { Vec::new() };
        }
        Ok(View(nodes))
    }

    /// Returns the changes since `before`.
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
        let node = |czxid, mzxid| Znode { data: Vec::new(), stat: Stat { czxid, mzxid, ..Stat::default() } };
        View(nodes.iter().map(|(path, czxid, mzxid)| ((*path).to_owned(), node(*czxid, *mzxid))).collect())
    }

    #[test]
    fn changes_are_detected_by_zxid() {
        let before = view(&[("same", 1, 1), ("set", 2, 2), ("again", 3, 3), ("gone", 4, 4)]);
        let now = view(&[("same", 1, 1), ("set", 2, 7), ("again", 8, 8), ("new", 9, 9)]);
        let told: Vec<String> = now.changes(&before).iter().map(|change| format!("{change:?}")).collect();
        let begins = ["Became(\"again\"", "Came(\"new\"", "Became(\"set\"", "Went(\"gone\""];
        assert_eq!(told.len(), begins.len());
        assert!(told.iter().zip(begins).all(|(told, begin)| told.starts_with(begin)), "{told:?}");
    }
}
