//! Application settings stored as a tree: the znode `db/url` below the root is the setting `db.url`.
//!
//! Invariant: a read returns a consistent snapshot and a write is atomic, so a reader never sees half of a change.
//!
//! Two layouts are understood: Spring Cloud's, where an inner znode is a setting if it has data, and Archaius's, where
//! znode names contain the dots.

use std::collections::{BTreeMap, BTreeSet};

use client::internal::MultiError;
use client::path::parent;
use client::{Client, ClientError, CreateMode, Znode};
use proto::record::{ANY_VERSION, DeleteRequest, MultiOp, NO_WATCH, SetDataRequest, Stat};
use tree::code::Code;

use crate::acl::removal::check_inherited;
use crate::acl::{creator_of_root, inherit, protectors_below};
use crate::cache::{ROUNDS_MAX, Snapshot};
use crate::paths::{child, or_root, validate, without_outer_slashes};
use crate::view::{Depth, View};

/// The maximum number of attempts of a read or a write while other clients change the same settings.
pub const ATTEMPTS_MAX: usize = 100;
/// The codes which mean that another client has changed a znode since it was read.
const CONFLICTS: [Code; 3] = [Code::NodeExists, Code::NotEmpty, Code::BadVersion];

/// Setting values by key, as in `db.url`.
pub type Settings = BTreeMap<String, String>;

/// Setting values by key, as they are stored. [`text`] decodes one.
pub type RawSettings = BTreeMap<String, Vec<u8>>;

/// Reads a consistent snapshot of all settings below `root`. If `root` does not exist, the result is empty.
///
/// # Errors
/// The same as [`read_raw`] and [`text`].
pub async fn read(client: &Client, root: &str, watch: bool) -> Result<Settings, ClientError> {
    let settings = read_raw(client, root, watch).await?;
    decode(&settings).map_err(|problem| ClientError::invalid_data(root, problem))
}

/// Decodes all values.
///
/// # Errors
/// The same as [`text`].
pub fn decode(settings: &RawSettings) -> Result<Settings, String> {
    let mut decoded = Settings::new();
    for (key, value) in settings {
        decoded.insert(key.clone(), text(key, value)?.to_owned());
    }
    Ok(decoded)
}

/// Decodes the value of the setting `key`.
///
/// # Errors
/// If it is not UTF-8. The message names the key.
pub fn text<'a>(key: &str, value: &'a [u8]) -> Result<&'a str, String> {
    str::from_utf8(value).map_err(|_| format!("the value of {key} is not UTF-8; set it again as UTF-8, or remove it"))
}

/// Like [`read`], but also accepts values that are not text.
///
/// # Errors
/// If the server rejects a request, or if the settings change during each of [`ATTEMPTS_MAX`] reads.
pub async fn read_raw(client: &Client, root: &str, watch: bool) -> Result<RawSettings, ClientError> {
    let root = or_root(root);
    validate(root)?;
    client.sync(root).await?;
    let mut view = View::read(client, root, Depth::All, watch).await?;
    for _ in 0..ATTEMPTS_MAX {
        // If two reads are identical, the tree was in that state when the first one ended.
        let reread = View::read(client, root, Depth::All, watch).await?;
        if reread.diff(&view).is_empty() {
            return Ok(settings(&reread));
        }
        view = reread;
    }
    Err(unstable_error(root, ATTEMPTS_MAX))
}

/// Returns the settings in a snapshot of a [`Cache`](crate::Cache) with [`Depth::All`].
///
/// # Errors
/// If a setting may not be read, or the snapshot is not consistent. The cache reports a change once it is consistent
/// again.
pub fn from_snapshot(snapshot: &Snapshot) -> Result<RawSettings, ClientError> {
    snapshot.check_access()?;
    if snapshot.is_consistent() {
        Ok(settings(snapshot.view()))
    } else {
        Err(unstable_error(snapshot.path(), ROUNDS_MAX))
    }
}

/// Returns the error for settings that kept changing while they were read.
fn unstable_error(root: &str, reads: usize) -> ClientError {
    let problem = format!(
        "the settings changed during each of {reads} reads; move znodes that change constantly to another path"
    );
    ClientError::invalid_data(root, problem)
}

fn settings(view: &View) -> RawSettings {
    let znodes = view.znodes().iter().filter(|(path, node)| is_setting(view, path, node));
    znodes.map(|(path, node)| (key_of(path), node.data.clone())).collect()
}

fn key_of(path: &str) -> String {
    path.replace('/', ".")
}

/// Returns whether a znode is a setting: a leaf, or an inner znode with data.
fn is_setting(view: &View, path: &str, node: &Znode) -> bool {
    !node.data.is_empty() || !has_children(view, path)
}

fn has_children(view: &View, path: &str) -> bool {
    let prefix = format!("{path}/");
    let mut following = view.znodes().range(prefix.clone()..);
    following.next().is_some_and(|(next, _)| next.starts_with(&prefix))
}

/// Atomically sets the `wanted` settings, and then removes the `unwanted` ones.
///
/// A setting that exists is changed in its znode, in either layout. A new one gets Archaius's layout if a child of
/// `root` has a dot in its name. Removing a setting also removes the empty parents that it would leave behind.
///
/// A key can also be written as a path below `root`: `db.url`, `db/url` and `/db/url` are the same setting.
///
/// # Errors
/// If the server rejects a request, or if [`ATTEMPTS_MAX`] attempts are lost or conflict with other writes.
pub async fn write(
    client: &Client,
    root: &str,
    wanted: &[(String, String)],
    unwanted: &[String],
) -> Result<(), ClientError> {
    let root = or_root(root);
    validate(root)?;
    for _ in 0..ATTEMPTS_MAX {
        client.sync(root).await?;
        let view = View::read(client, root, Depth::All, NO_WATCH).await?;
        let mut plan = Plan::new(client, root, view);
        plan.set(wanted);
        plan.unset(unwanted);
        if plan.ops.is_empty() {
            return Ok(());
        }

        // The root appears together with its first settings, so that no reader sees it empty.
        if client.exists(root, NO_WATCH).await?.is_none() {
            let create_root = client.create_op(root.to_owned(), &[], CreateMode::Persistent);
            plan.ops.insert(0, create_root);
            plan.choose_acls(client).await?;
        } else if plan.ops.iter().any(|op| matches!(op, MultiOp::Create(_))) {
            let Some(creator) = inherit(client, root).await? else {
                continue;
            };
            check_inherited(client, root, &creator).await?;
            plan.choose_acls(&creator).await?;
        }

        match client.multi(plan.ops).await {
            Ok(_) => return Ok(()),
            Err(MultiError::Refused { code, .. }) if code == Code::NoNode => {
                let creator = creator_of_root(client, root).await?;
                creator.ensure(parent(root), CreateMode::Persistent).await?;
            }
            // Another client was first, so plan the write again.
            Err(MultiError::Refused { code, .. }) if CONFLICTS.map(Code::to_i32).contains(&code) => {}
            Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, root)),
            // The write is idempotent, so it is safe to retry.
            Err(MultiError::ConnectionLoss | MultiError::SessionLost) => {
                client.connected().await?;
            }
        }
    }

    let problem =
        format!("{ATTEMPTS_MAX} attempts were lost or conflicted with other writes; check the settings, and try again");
    Err(ClientError::invalid_data(root, problem))
}

/// The operations of one write.
struct Plan<'a> {
    client: &'a Client,
    root: &'a str,
    /// The tree as it is after `ops`.
    view: View,
    /// The paths that are or were in `view`, by their key.
    paths_by_key: BTreeMap<String, BTreeSet<String>>,
    ops: Vec<MultiOp<'a>>,
}

impl<'a> Plan<'a> {
    fn new(client: &'a Client, root: &'a str, view: View) -> Plan<'a> {
        let mut paths_by_key = BTreeMap::<_, BTreeSet<_>>::new();
        for path in view.znodes().keys() {
            paths_by_key.entry(key_of(path)).or_default().insert(path.clone());
        }
        Plan {
            client,
            root,
            view,
            paths_by_key,
            ops: Vec::new(),
        }
    }

    fn set(&mut self, wanted: &'a [(String, String)]) {
        // Archaius's layout has dots in the names of the root's children.
        let is_flat = self
            .view
            .znodes()
            .keys()
            .any(|path| path.contains('.') && !path.contains('/'));
        for (key, value) in wanted {
            let key = without_outer_slashes(key);
            let mut paths = self.paths_of(key);
            if paths.is_empty() {
                paths.push(if is_flat { key.to_owned() } else { key.replace('.', "/") });
            }
            for path in paths {
                self.create_ancestors(&path);
                self.put(&path, value.as_bytes());
            }
        }
    }

    /// Gives each new znode the ACL of its nearest ancestor if that protects it, and otherwise that of `fallback`.
    async fn choose_acls(&mut self, fallback: &Client) -> Result<(), ClientError> {
        let parents = self.outer_parents();
        let protectors = protectors_below(self.client, &parents).await?;
        let chosen = protectors
            .iter()
            .map(|protector| protector.as_ref().unwrap_or(fallback).default_acl());

        // The ACL for the new children of each path. Parents are created before their children.
        let mut acls: BTreeMap<_, _> = parents.into_iter().zip(chosen).collect();
        for op in &mut self.ops {
            let MultiOp::Create(request) = op else {
                continue;
            };
            let path = request.path.as_deref().unwrap_or_default();
            let acl = acls[parent(path)].clone();
            acls.insert(path.to_owned(), acl.clone());
            request.acl = Some(acl);
        }
        Ok(())
    }

    /// Returns the parents of new znodes that the plan has not created before those children.
    fn outer_parents(&self) -> Vec<String> {
        let mut known = BTreeSet::new();
        let mut parents = Vec::new();
        for op in &self.ops {
            let MultiOp::Create(request) = op else {
                continue;
            };
            let path = request.path.as_deref().unwrap_or_default();
            if known.insert(parent(path)) {
                parents.push(parent(path).to_owned());
            }
            known.insert(path);
        }
        parents
    }

    /// Creates the missing znodes between the root and `path`.
    fn create_ancestors(&mut self, path: &str) {
        for (end, _) in path.match_indices('/') {
            let ancestor = &path[..end];
            if !self.view.znodes().contains_key(ancestor) {
                self.put(ancestor, &[]);
            }
        }
    }

    fn unset(&mut self, unwanted: &[String]) {
        let paths: BTreeSet<String> = unwanted.iter().flat_map(|key| self.paths_of(key)).collect();
        for path in paths {
            // A znode with children cannot be deleted, so only clear its value. Parents sort before their children, so
            // if all children are unwanted too, the loop below deletes this znode with the last one.
            if has_children(&self.view, &path) {
                self.put(&path, &[]);
                continue;
            }

            self.delete(&path);
            // Also delete the ancestors that are now empty and childless, because each would be read as a setting.
            for (end, _) in path.rmatch_indices('/') {
                let parent = &path[..end];
                let is_empty = self.view.znodes().get(parent).is_some_and(|node| node.data.is_empty());
                if is_empty && !has_children(&self.view, parent) {
                    self.delete(parent);
                }
            }
        }
    }

    /// Returns the znodes that hold the setting `key`. There are several if both layouts were used for it.
    fn paths_of(&self, key: &str) -> Vec<String> {
        let key = key_of(without_outer_slashes(key));
        let candidates = self.paths_by_key.get(&key).into_iter().flatten();
        let holds_setting = |path: &&String| {
            let node = self.view.znodes().get(*path);
            node.is_some_and(|node| is_setting(&self.view, path, node))
        };
        candidates.filter(holds_setting).cloned().collect()
    }

    /// Sets the data of a znode, or creates it.
    fn put(&mut self, below: &str, data: &'a [u8]) {
        let path = child(self.root, below);
        let stat = Stat {
            version: ANY_VERSION,
            ..Stat::default()
        };
        let node = Znode {
            data: data.to_vec(),
            stat,
        };
        let previous = self.view.znodes_mut().insert(below.to_owned(), node);
        self.paths_by_key
            .entry(key_of(below))
            .or_default()
            .insert(below.to_owned());

        let op = match previous {
            Some(_) => MultiOp::SetData(SetDataRequest {
                path: Some(path.into()),
                data: Some(data),
                version: ANY_VERSION,
            }),
            None => self.client.create_op(path, data, CreateMode::Persistent),
        };
        self.ops.push(op);
    }

    /// Deletes a znode, unless another client has given it a value since it was read.
    fn delete(&mut self, below: &str) {
        let Some(node) = self.view.znodes_mut().remove(below) else {
            return;
        };
        let path = child(self.root, below);
        self.ops.push(MultiOp::Delete(DeleteRequest {
            path: Some(path.into()),
            version: node.stat.version,
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_is_read_as_spring_reads_it() {
        let node = |data: &str| Znode {
            data: data.as_bytes().to_vec(),
            stat: Stat::default(),
        };
        let nodes = [
            ("db", ""),
            ("db/url", "x"),
            ("db/user", ""),
            ("db.x", "dotted"),
            ("log", "info"),
            ("log/a", "b"),
        ];
        let view = View(nodes.map(|(path, data)| (path.to_owned(), node(data))).into());

        let expected = [
            ("db.url", "x"),
            ("db.user", ""),
            ("db.x", "dotted"),
            ("log", "info"),
            ("log.a", "b"),
        ];
        assert_eq!(
            settings(&view),
            expected.map(|(key, value)| (key.to_owned(), value.into())).into()
        );
    }
}
