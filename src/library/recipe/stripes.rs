//! Striped locks: many keys share a fixed number of locks, so that unrelated work rarely waits.
//!
//! Invariant: all clients use the same number of locks, which is stored in the parent's data. With a different number,
//! a key would map to a different lock. The number can change only if the parent is deleted.

use client::internal::Attempts;
use client::{Client, ClientError, CreateMode};
use proto::record::NO_WATCH;

use crate::acl::creator_below;
use crate::contended::{try_create, try_set};
use crate::paths::child;

/// The maximum number of locks under one parent.
pub const STRIPES_MAX: i64 = 100_000;

/// Returns the path of the lock for `key`, which is one of `count` locks below `root`. It creates the lock's
/// znode, so that the lock gets the ACL of `root`.
///
/// # Errors
/// If `count` is 0, `root` has a different number of locks, or the server rejects a request.
pub async fn stripe(client: &Client, root: &str, count: u32, key: &str) -> Result<String, ClientError> {
    let path = stripe_path(client, root, count, key).await?;
    if client.exists(&path, NO_WATCH).await?.is_none() {
        let creator = creator_below(client, root).await?;
        creator.ensure(&path, CreateMode::Persistent).await?;
    }
    Ok(path)
}

/// Like [`stripe`], for a client that only inspects the lock, and may not be allowed to create it.
///
/// # Errors
/// The same as [`stripe`].
pub async fn stripe_path(client: &Client, root: &str, count: u32, key: &str) -> Result<String, ClientError> {
    if count == 0 {
        return Err(ClientError::invalid_data(root, "cannot have 0 stripes; use at least 1"));
    }
    let wanted = count.to_string();
    let mut attempts = Attempts::default();
    loop {
        match client.get(root, NO_WATCH).await? {
            Some(node) if node.data == wanted.as_bytes() => {
                let index = crc32fast::hash(key.as_bytes()) % count;
                return Ok(child(root, &index.to_string()));
            }
            // With a chroot, `/` usually exists before its first use, so an empty root is initialized instead of
            // rejected.
            Some(node) if root == "/" && node.data.is_empty() => {
                try_set(client, root, wanted.as_bytes(), node.stat.version, &mut attempts).await?;
            }
            Some(node) => {
                let found = String::from_utf8_lossy(&node.data);
                let problem = format!(
                    "has {found:?} stripes, not {wanted}; use that number, or delete the znode while it is not \
                         in use"
                );
                return Err(ClientError::invalid_data(root, problem));
            }
            None => try_create(client, root, wanted.as_bytes(), &mut attempts).await?,
        }
    }
}
