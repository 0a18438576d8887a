//! Chooses the ACL of a recipe's new znodes: the one that the program has set on the client, or else that of the
//! recipe's root. A missing root gets the ACL of its nearest ancestor, if that restricts who may create znodes.
//! A copied ACL gains the permissions that its creator needs (`completion`). Where that cannot help, a recipe refuses
//! to create a znode that would stay for ever (`removal`).
//!
//! The ACL is read for each operation, so a change also takes effect in a process that is already running.
//!
//! Invariant: a root that was found missing is created and read again, because another client may create it first.

mod completion;
pub(crate) mod removal;

use client::internal::{decoded, owned_acl};
use client::path::parent;
use client::{Acl, Client, ClientError, CreateMode};
use proto::record::{GetAclRequest, GetAclResponse, Request};
use tree::acl::perms;

use crate::paths::or_root;
use completion::Completer;

/// Returns the handle with which to create znodes below `root`, or `None` if its ACL is needed and it does not exist.
pub(crate) async fn inherit(client: &Client, root: &str) -> Result<Option<Client>, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(Some(client.clone()));
    }
    let Some(acl) = read(client, root).await? else {
        return Ok(None);
    };
    copy(&mut Completer::new(client), root, acl).await.map(Some)
}

/// Returns the handle with which to create the missing znode `path` and its missing ancestors, or `None` if the
/// nearest ancestor does not protect them.
async fn protector_of(client: &Client, path: &str) -> Result<Option<Client>, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(Some(client.clone()));
    }
    match nearest_ancestor(client, path).await? {
        Some((ancestor, acl)) => protector(&mut Completer::new(client), &ancestor, acl).await,
        None => Ok(None),
    }
}

/// Returns the path and the ACL of the nearest existing ancestor of `path`.
async fn nearest_ancestor(client: &Client, path: &str) -> Result<Option<(String, Vec<Acl<'static>>)>, ClientError> {
    if let Some(found) = nearest_within_chroot(client, path).await? {
        return Ok(Some(found));
    }
    // The chroot is missing too, and is created together with `path`.
    let (outer_client, chroot) = client.split_chroot();
    nearest_within_chroot(&outer_client, &chroot).await
}

async fn nearest_within_chroot(
    client: &Client,
    path: &str,
) -> Result<Option<(String, Vec<Acl<'static>>)>, ClientError> {
    let mut ancestor = path;
    while !ancestor.is_empty() {
        ancestor = parent(ancestor);
        if let Some(acl) = read(client, ancestor).await? {
            return Ok(Some((ancestor.to_owned(), acl)));
        }
    }
    Ok(None)
}

/// Returns the result of [`protector_of`] for a new child of each of `parents`. The reads are pipelined.
pub(crate) async fn protectors_below(client: &Client, parents: &[String]) -> Result<Vec<Option<Client>>, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(vec![Some(client.clone()); parents.len()]);
    }
    let paths: Vec<String> = parents.iter().map(|path| or_root(path).to_owned()).collect();
    let requests = paths.iter().map(|path| GetAclRequest { path: path.into() });
    let requests: Vec<_> = requests.map(Request::GetAcl).collect();
    let replies = client.read_all(&requests, &paths).await;

    let mut completer = Completer::new(client);
    let mut protectors = Vec::with_capacity(parents.len());
    for (path, reply) in parents.iter().zip(replies) {
        let found = match reply? {
            Some(reply) => {
                let response: GetAclResponse<'_> = decoded(&reply.record, path)?;
                let acl = response.acl.into_iter().map(owned_acl).collect();
                protector(&mut completer, path, or_open(acl)).await?
            }
            None => protector_of(client, path).await?,
        };
        protectors.push(found);
    }
    Ok(protectors)
}

/// Returns the handle with which to create the missing root of a recipe.
pub(crate) async fn creator_of_root(client: &Client, root: &str) -> Result<Client, ClientError> {
    let protector = protector_of(client, root).await?;
    Ok(protector.unwrap_or_else(|| client.clone()))
}

/// Returns the handle with which to create `path` and its missing ancestors, as the parents of a command's target.
///
/// They inherit like the root of a recipe, and also from an ancestor in which every client may create, but not delete.
/// A recipe's root is open there, because its users delete each other's znodes. Parents are open only if their creator
/// has no identity with which it alone could remove their children.
///
/// # Errors
/// If the ACL of the nearest ancestor cannot be read or copied.
pub async fn creator_of_parents(client: &Client, path: &str) -> Result<Client, ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(client.clone());
    }
    let Some((ancestor, mut acl)) = nearest_ancestor(client, path).await? else {
        return Ok(client.clone());
    };
    let mut completer = Completer::new(client);
    if !lets_anyone_create(&acl) {
        return copy(&mut completer, &ancestor, acl).await;
    }
    if perms_of_anyone(&acl) & perms::DELETE != 0 {
        return Ok(client.clone());
    }

    acl.retain(|entry| !is_masked(entry));
    let creator = completer.creator_with(acl).await?;
    let may_remove = completer.may_delete(&creator.default_acl());
    Ok(if may_remove { creator } else { client.clone() })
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

/// Returns the handle with which to create persistent znodes below the persistent znode `root`.
pub(crate) async fn creator_below(client: &Client, root: &str) -> Result<Client, ClientError> {
    let creator = inherit_or_create(client, root, CreateMode::Persistent).await?;
    removal::check_inherited(client, root, &creator).await?;
    Ok(creator)
}

/// Like [`creator_below`], for ephemeral znodes. The end of their session removes them, whatever the ACL is.
pub(crate) async fn creator_of_ephemerals(client: &Client, root: &str) -> Result<Client, ClientError> {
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
    let found = Box::pin(client.get_acl(or_root(path))).await?;
    Ok(found.map(|(acl, _)| or_open(acl)))
}

/// Replaces an empty ACL, which no request may contain. ClickHouse Keeper reports the open ACL in that way.
fn or_open(acl: Vec<Acl<'static>>) -> Vec<Acl<'static>> {
    if acl.is_empty() { vec![Acl::open()] } else { acl }
}

/// Returns the handle for the new descendants of `path`, or `None` if its `acl` does not protect them.
async fn protector(
    completer: &mut Completer<'_>,
    path: &str,
    acl: Vec<Acl<'static>>,
) -> Result<Option<Client>, ClientError> {
    if lets_anyone_create(&acl) {
        return Ok(None);
    }
    copy(completer, path, acl).await.map(Some)
}

/// Returns a handle that creates znodes with `acl`, which was read from `path`.
async fn copy(completer: &mut Completer<'_>, path: &str, acl: Vec<Acl<'static>>) -> Result<Client, ClientError> {
    if acl.iter().any(is_masked) {
        let problem = "cannot copy its ACL to new znodes, because only clients with the admin permission may read its \
                       digests; pass the ACL with --acl, or as the client's default";
        return Err(ClientError::invalid_data(or_root(path), problem));
    }
    completer.creator_with(acl).await
}

fn lets_anyone_create(acl: &[Acl<'_>]) -> bool {
    perms_of_anyone(acl) & perms::CREATE != 0
}

/// Returns the permissions that `acl` grants to every client.
fn perms_of_anyone(acl: &[Acl<'_>]) -> i32 {
    let entries = acl.iter().filter(|entry| is_anyone(entry));
    entries.fold(0, |granted, entry| granted | entry.perms)
}

fn is_anyone(entry: &Acl<'_>) -> bool {
    entry.id == Acl::open().id
}

/// Returns whether the server has replaced the hash in `entry`, as in `digest:amy:x`.
fn is_masked(entry: &Acl<'_>) -> bool {
    let is_digest = entry.id.scheme.as_deref() == Some("digest");
    is_digest && entry.id.id.as_deref().is_some_and(|id| id.ends_with(":x"))
}
