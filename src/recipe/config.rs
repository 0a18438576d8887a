//! Application settings stored as a tree: the znode `db/url` below the root is the setting `db.url`.
//!
//! Invariant: a read returns a consistent snapshot and a write is atomic, so a reader never sees half of a change.
//!
//! Two layouts are understood: Spring Cloud's, where an inner znode is a setting if it has data, and Archaius's, where
//! znode names contain the dots.

use std::collections::BTreeMap;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CreateMode, MultiError, delete, set};
use proto::record::MultiOp;
use tree::code::Code;

use crate::view::{Depth, View};

/// Setting values by key.
pub type Settings = BTreeMap<String, String>;

/// Reads a consistent snapshot of all settings below `root`. If `root` does not exist, the result is empty.
///
/// # Errors
/// If the server rejects a request.
pub async fn read(client: &Client, root: &str, watch: bool) -> Result<Settings, ClientError> {
    client.sync(root).await?;
    let mut view = View::read(client, root, Depth::All, watch).await?;
    loop {
        // If two reads are identical, the tree was in that state when the first one ended.
        let again = View::read(client, root, Depth::All, watch).await?;
        if again.changes(&view).is_empty() {
            return Ok(settings(&again));
        }
        view = again;
    }
}

fn settings(view: &View) -> Settings {
    let is_setting = |path: &str, data: &[u8]| !data.is_empty() || !has_children(view, path);
    let set = view.0.iter().filter(|(path, node)| is_setting(path, &node.data));
    set.map(|(path, node)| (path.replace('/', "."), String::from_utf8_lossy(&node.data).into_owned())).collect()
}

fn has_children(view: &View, path: &str) -> bool {
    let first = format!("{path}/");
    view.0.range(first.clone()..).next().is_some_and(|(next, _)| next.starts_with(&first))
}

/// Atomically sets the `wanted` settings and removes the `unwanted` ones.
///
/// # Errors
/// If the server rejects a request.
pub async fn write(
    client: &Client,
    root: &str,
    wanted: &[(String, String)],
    unwanted: &[String],
) -> Result<(), ClientError> {
    let path = |key: &str| format!("{root}/{}", key.replace('.', "/"));
    loop {
        let view = View::read(client, root, Depth::All, false).await?;
        let is_there = |path: &str| view.0.contains_key(path);
        let mut made: Vec<String> = Vec::new();
        let mut ops: Vec<MultiOp<'_>> = Vec::new();
        let paths: Vec<(String, &str)> = wanted.iter().map(|(key, value)| (path(key), value.as_str())).collect();
        for (path, value) in &paths {
            let below = &path[root.len() + 1..];
            for (end, _) in below.match_indices('/') {
                if !is_there(&below[..end]) && !made.iter().any(|one| one == &below[..end]) {
                    made.push(below[..end].to_owned());
                    ops.push(client.create_op(format!("{root}/{}", &below[..end]), &[], CreateMode::Persistent));
                }
            }
            if is_there(below) || made.iter().any(|one| one == below) {
                ops.push(set(path, value.as_bytes(), -1));
            } else {
                made.push(below.to_owned());
                ops.push(client.create_op(path.as_str(), value.as_bytes(), CreateMode::Persistent));
            }
        }
        let empty: Vec<String> = unwanted.iter().map(|key| path(key)).collect();
        for path in &empty {
            let below = &path[root.len() + 1..];
            // A znode with settings below it is kept, and only its value is cleared.
            match (is_there(below), has_children(&view, below)) {
                (true, true) => ops.push(set(path, &[], -1)),
                (true, false) => ops.push(delete(path.as_str())),
                (false, _) => {}
            }
        }
        if ops.is_empty() {
            return Ok(());
        }
        match client.multi(ops).await {
            Ok(_) => return Ok(()),
            Err(MultiError::Refused { code, .. }) if code == Code::NoNode.to_i32() => {
                client.ensure(root, CreateMode::Persistent).await?;
            }
            // Another client created or deleted one of the znodes since we read them.
            Err(MultiError::Refused { code, .. })
                if [Code::NodeExists, Code::NotEmpty].map(Code::to_i32).contains(&code) => {}
            Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, root)),
            // The write is idempotent, so it is safe to retry.
            Err(MultiError::ConnectionLoss | MultiError::SessionLost) => drop(client.connected().await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;
    use client::znodes::Znode;

    #[test]
    fn a_tree_is_read_as_spring_reads_it() {
        let node = |data: &str| Znode { data: data.as_bytes().to_vec(), stat: Stat::default() };
        let nodes = [("db", ""), ("db/url", "x"), ("db/user", ""), ("db.x", "dotted"), ("log", "info"), ("log/a", "b")];
        let view = View(nodes.iter().map(|(path, data)| ((*path).to_owned(), node(data))).collect());
        let expected = [("db.url", "x"), ("db.user", ""), ("db.x", "dotted"), ("log", "info"), ("log.a", "b")];
        assert_eq!(settings(&view), expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    }
}
