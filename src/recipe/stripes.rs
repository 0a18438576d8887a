//! Striped locks: many keys share a fixed number of locks, so that unrelated work rarely waits.
//!
//! Invariant  everybody agrees on the number of locks, which the parent's data says: with another number a key would be another
//!            lock. The number changes only when the parent is deleted.

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Life, parent};
use tree::code::Code;

/// Most locks of one parent.
pub const STRIPES_MAX: i64 = 100_000;

/// The node of a key's lock, one of `count` below `root`.
///
/// # Errors
/// When others use another number of locks, or the server refuses.
pub async fn stripe(client: &Client, root: &str, count: u32, key: &str) -> Result<String, ClientError> {
    let wanted = count.to_string();
    loop {
        match client.get(root, false).await? {
            Some(node) if node.data == wanted.as_bytes() => {
                return Ok(format!("{root}/{}", crc32fast::hash(key.as_bytes()) % count));
            }
            Some(node) => {
                let found = String::from_utf8_lossy(&node.data);
                let problem = format!(
                    "has {found:?} stripes, not {wanted}: say that number, or delete the node when nobody uses it"
                );
                return Err(ClientError::nonsense(root, problem));
            }
            None => match client.create(root, wanted.as_bytes(), Life::Persistent).await {
                Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => {
                    client.ensure(parent(root), Life::Persistent).await?;
                }
                Err(Failure::Code(code)) if code != Code::NodeExists.to_i32() => {
                    return Err(ClientError::refused(code, root));
                }
                // Whoever made it, it says what they want.
                _ => {}
            },
        }
    }
}
