//! Writes that other clients may make at the same time.
//!
//! A write that loses the race, or whose outcome is unknown, is not an error while attempts are left. The caller reads
//! the znode again.

use client::internal::{Attempts, Failure};
use client::path::parent;
use client::{Client, ClientError, Code, CreateMode};

use crate::acl::creator_of_root;

/// Tries to create a persistent znode. If its parent is missing, creates that instead.
pub(crate) async fn try_create(
    client: &Client,
    path: &str,
    data: &[u8],
    attempts: &mut Attempts,
) -> Result<(), ClientError> {
    attempts.check_limit()?;
    let client = &creator_of_root(client, path).await?;
    match client.create(path, data, CreateMode::Persistent).await {
        Err(Failure::Code(code)) if code == Code::NoNode => client.ensure(parent(path), CreateMode::Persistent).await,
        Err(Failure::Code(code)) if code != Code::NodeExists => Err(ClientError::refused(code, path)),
        Err(Failure::ConnectionLoss) => attempts.count_and_wait(client).await,
        _ => Ok(()),
    }
}

/// Tries to replace the data of a znode that has `version`.
pub(crate) async fn try_set(
    client: &Client,
    path: &str,
    data: &[u8],
    version: i32,
    attempts: &mut Attempts,
) -> Result<(), ClientError> {
    attempts.check_limit()?;
    match client.set(path, data, version).await {
        Err(Failure::Code(code)) if code != Code::BadVersion => Err(ClientError::refused(code, path)),
        Err(Failure::ConnectionLoss) => attempts.count_and_wait(client).await,
        _ => Ok(()),
    }
}
