//! Chooses the ACL of a recipe's new znodes: the one that the program has set on the client, or else that of the
//! recipe's root. A missing root gets the ACL of its nearest ancestor, if that restricts who may create znodes.
//!
//! The ACL is read for each operation, so a change also takes effect in a process that is already running.
//!
//! Invariant: a root that was found missing is created and read again, because another client may create it first.

use client::path::parent;
use client::{Acl, Client, ClientError, CreateMode};
use tree::acl::perms;

use crate::paths::or_root;

/// Returns the handle with which to create znodes below `root`, or `None` if its ACL is needed and it does not exist.
pub(crate) async fn inherit(client: &Client, root: &str) -> Result<Option<Client>, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(Some(client.clone()));
    }
    let acl = read(client, root).await?;
    acl.map(|acl| copy(client, root, acl)).transpose()
}

/// Returns the handle with which to create the missing znode `path` and its missing ancestors, or `None` if the
/// nearest ancestor does not protect them.
pub(crate) async fn protector_of(client: &Client, path: &str) -> Result<Option<Client>, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(Some(client.clone()));
    }
    let mut ancestor = path;
    while !ancestor.is_empty() {
        ancestor = parent(ancestor);
        match read(client, ancestor).await? {
            Some(acl) if lets_anyone_create(&acl) => break,
            Some(acl) => return copy(client, ancestor, acl).map(Some),
            None => {}
        }
    }
    Ok(None)
}

/// Returns the handle with which to create the missing root of a recipe.
pub(crate) async fn creator_of_root(client: &Client, root: &str) -> Result<Client, ClientError> {
    let protector = protector_of(client, root).await?;
    Ok(protector.unwrap_or_else(|| client.clone()))
}

/// Like [`inherit`], but creates a missing `root` and its ancestors with `mode`.
pub(crate) async fn inherit_or_create(client: &Client, root: &str, mode: CreateMode) -> Result<Client, ClientError> {
    loop {
        if let Some(creator) = inherit(client, root).await? {
            return Ok(creator);
        }
        let creator = creator_of_root(client, root).await?;
        Box::pin(creator.ensure(root, mode)).await?;
    }
}

/// Returns the handle with which to create znodes below the persistent znode `root`.
pub(crate) async fn creator_below(client: &Client, root: &str) -> Result<Client, ClientError> {
    inherit_or_create(client, root, CreateMode::Persistent).await
}

/// Returns the mode of a parent that is needed only while it has children. A parent that protects them is persistent,
/// because its ACL would be deleted with a container.
pub(crate) fn transient_parent_mode(client: &Client) -> CreateMode {
    if client.default_acl() == [Acl::open()] {
        CreateMode::Container
    } else {
        CreateMode::Persistent
    }
}

/// Returns the ACL of `path`, or `None` if it does not exist.
async fn read(client: &Client, path: &str) -> Result<Option<Vec<Acl<'static>>>, ClientError> {
    let Some((mut acl, _)) = Box::pin(client.get_acl(or_root(path))).await? else {
        return Ok(None);
    };
    // ClickHouse Keeper reports the open ACL as an empty list, which no request may contain.
    if acl.is_empty() {
        acl.push(Acl::open());
    }
    Ok(Some(acl))
}

/// Returns a handle that creates znodes with `acl`, which was read from `path`.
fn copy(client: &Client, path: &str, acl: Vec<Acl<'static>>) -> Result<Client, ClientError> {
    if acl.iter().any(is_masked) {
        let problem = "cannot copy its ACL to new znodes, because only clients with the admin permission may read its \
                       digests; pass the ACL with --acl, or as the client's default";
        return Err(ClientError::invalid_data(or_root(path), problem));
    }
    Ok(client.with_acl(acl))
}

fn lets_anyone_create(acl: &[Acl<'_>]) -> bool {
    let is_anyone = |entry: &&Acl<'_>| entry.id == Acl::open().id;
    acl.iter()
        .filter(is_anyone)
        .any(|entry| entry.perms & perms::CREATE != 0)
}

/// Returns whether the server has replaced the hash in `entry`, as in `digest:amy:x`.
fn is_masked(entry: &Acl<'_>) -> bool {
    let is_digest = entry.id.scheme.as_deref() == Some("digest");
    is_digest && entry.id.id.as_deref().is_some_and(|id| id.ends_with(":x"))
}
