//! Warns when a recipe's znodes are less protected than the command's options suggest.
//!
//! A znode's ACL does not prevent its deletion, because servers check the parent's ACL for that. Existing znodes are
//! never changed, so the command warns if a parent leaves the new znodes unprotected.

use client::Client;
use client::path::parent;
use output::errln;
use proto::record::Acl;
use tree::acl::perms;

/// Waits for the first node that the session creates, and warns if it is less protected than the options suggest.
pub(crate) async fn warn_if_unprotected(acl: Option<&[Acl<'_>]>, has_credentials: bool, client: &Client) {
    let created = client.until_created().await;
    let parent = match parent(&created) {
        "" => "/",
        parent => parent,
    };
    match acl {
        None if has_credentials && is_open(client, &created, parent).await => errln!(
            "warning: the nodes created in {parent} are open to all clients; add --acl auth::cdrwa to protect them, or \
             --acl world:anyone:cdrwa to keep them open"
        ),
        Some(acl) if !lets_anyone_delete(acl) && is_unprotected(client, parent).await => errln!(
            "warning: any client can delete the nodes in {parent}, because --acl does not change existing nodes; restrict its \
             ACL with `ringkeeper cli setAcl`"
        ),
        _ => {}
    }
}

/// Returns whether a new znode got an open ACL. If it has been deleted already, it is assumed to have had its parent's.
async fn is_open(client: &Client, created: &str, parent: &str) -> bool {
    match client.get_acl(created).await {
        Ok(Some((acl, _))) => lets_anyone_delete(&acl),
        _ => is_unprotected(client, parent).await,
    }
}

/// Returns whether any client can delete the children of `path`. Returns false if the ACL cannot be read.
async fn is_unprotected(client: &Client, path: &str) -> bool {
    matches!(client.get_acl(path).await, Ok(Some((acl, _))) if lets_anyone_delete(&acl))
}

/// Returns whether `acl` lets every client delete children. The admin permission is included, because a client that may
/// change the ACL can grant itself the delete permission.
fn lets_anyone_delete(acl: &[Acl<'_>]) -> bool {
    acl.iter()
        .any(|entry| entry.id == Acl::open().id && entry.perms & (perms::DELETE | perms::ADMIN) != 0)
}
