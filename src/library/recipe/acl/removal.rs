//! Refuses to create a persistent znode that could not be removed again.
//!
//! The permission to delete a znode comes from its parent, and recipes never change an existing ACL. If that ACL raises
//! a doubt, the server decides, because only it knows about super users, `skipACL` and other authentication providers.
//!
//! A client that has chosen its own ACL is never refused.

use client::{Acl, Client, ClientError, Code};
use tree::acl::perms;

use super::{lets_anyone_create, perms_of_anyone, read};
use crate::paths::{child, or_root};

/// Fails if `creator` has inherited from `root` an ACL with which any client may create, but none may delete.
pub(crate) async fn check_inherited(client: &Client, root: &str, creator: &Client) -> Result<(), ClientError> {
    let acl = creator.default_acl();
    if client.chosen_acl().is_none() && lets_anyone_create(&acl) && lets_none_delete(&acl) {
        Box::pin(ask_server(client, root)).await?;
    }
    Ok(())
}

/// Fails if no client may delete the children of `parent`. It suffices that another may, such as a queue's consumer.
pub(crate) async fn check_any_may_delete(client: &Client, parent: &str) -> Result<(), ClientError> {
    check_if(client, parent, lets_none_delete).await
}

/// Fails if `client` may not delete the children of `parent`.
pub(crate) async fn check_may_delete(client: &Client, parent: &str) -> Result<(), ClientError> {
    check_if(client, parent, has_creator_without_delete).await
}

/// Asks the server if `parent` exists, and has an ACL that `is_doubtful`.
async fn check_if(client: &Client, parent: &str, is_doubtful: fn(&[Acl<'_>]) -> bool) -> Result<(), ClientError> {
    if client.chosen_acl().is_some() {
        return Ok(());
    }
    match read(client, parent).await {
        Ok(Some(acl)) if is_doubtful(&acl) => Box::pin(ask_server(client, parent)).await,
        Err(error) if !error.is(Code::NoAuth) => Err(error),
        _ => Ok(()),
    }
}

/// Deletes a child that does not exist. Servers check the permission before they look for the znode.
async fn ask_server(client: &Client, parent: &str) -> Result<(), ClientError> {
    let parent = or_root(parent);
    let missing = child(parent, &format!("permission-check-{:x}", client.random()));
    match client.remove(&missing).await {
        Err(error) if error.is(Code::NoAuth) => {
            let problem = "this client could not delete a new child again; add the permission d to this znode's ACL, \
                           or use another path; to create the child anyway, pass its ACL with --acl";
            Err(ClientError::invalid_data(parent, problem))
        }
        outcome => outcome,
    }
}

/// Returns whether no entry may delete children, or grant itself that permission.
fn lets_none_delete(acl: &[Acl<'_>]) -> bool {
    let has_creator = acl.iter().any(|entry| entry.perms & perms::CREATE != 0);
    has_creator
        && acl
            .iter()
            .all(|entry| entry.perms & (perms::DELETE | perms::ADMIN) == 0)
}

fn has_creator_without_delete(acl: &[Acl<'_>]) -> bool {
    let lacks_delete = |entry: &Acl<'_>| entry.perms & (perms::CREATE | perms::DELETE) == perms::CREATE;
    perms_of_anyone(acl) & perms::DELETE == 0 && acl.iter().any(lacks_delete)
}
