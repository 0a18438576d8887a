//! Changes to the tree from the web page, if `ringkeeper.page.writable` allows them.
//!
//! Each change is made by an ordinary client of this server, on a separate thread, within [`CHANGE_TIMEOUT_MS`].
//!
//! Invariant: a change has at most the permissions of one digest user. The server's own address and certificate grant
//! it nothing.

use std::io;
use std::sync::LazyLock;

use client::connect_string::Address;
use client::core::{Failure, SessionConfig};
use client::error::describe_code;
use client::handle::Client;
use client::sockets;
use client::znodes::CreateMode;
use futures_lite::future;
use proto::record::{DeleteRequest, Request};
use runtime::blocking::ThreadPool;
use security::auth::ANONYMOUS_SCHEME;
use serde::Deserialize;
use serde_json::{Value, json};
use tree::code::Code;

use crate::caller::Caller;
use crate::{AdminState, own_address};

/// Runs changes through the blocking client. Each admin connection submits at most one at a time.
static CHANGE_POOL: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::parallel("page", 512));

/// Timeout for a change, in ms.
const CHANGE_TIMEOUT_MS: i64 = 5_000;
/// Timeout of the client's session, in ms.
const SESSION_TIMEOUT_MS: i32 = 10_000;

/// A change requested by the page.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    path: String,
    /// `user:password`, or empty for an anonymous request.
    user: String,
    what: ChangeKind,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ChangeKind {
    /// Creates a persistent node with an open ACL.
    Create { data: String },
    /// Replaces the data if the node has this version.
    Set { data: String, version: i32 },
    /// Deletes a childless node if it has this version.
    Delete { version: i32 },
}

/// Why a change failed. The page displays the text.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("The ACL does not allow this user to make the change.")]
    NoAuth,
    #[error("The node was modified in the meantime. Reload it and try again.")]
    BadVersion,
    #[error("The change failed: the page authenticates as a digest user, but this server requires another scheme.")]
    WrongScheme,
    #[error("The change failed: {}.", describe_code(*.0))]
    Rejected(i32),
    #[error("The connection was lost. The change may have been applied, so check before you retry.")]
    ConnectionLoss,
    #[error("The change failed: the server ended the session.")]
    SessionLost,
    #[error("The request timed out. The change may have been applied, so check before you retry.")]
    TimedOut,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Failure> for ChangeError {
    fn from(failure: Failure) -> ChangeError {
        match failure {
            Failure::Code(code) if code == Code::NoAuth.to_i32() => ChangeError::NoAuth,
            Failure::Code(code) if code == Code::BadVersion.to_i32() => ChangeError::BadVersion,
            Failure::Code(code) if code == Code::SessionClosedRequireSaslAuth.to_i32() => ChangeError::WrongScheme,
            Failure::Code(code) => ChangeError::Rejected(code),
            Failure::ConnectionLoss => ChangeError::ConnectionLoss,
            Failure::SessionLost => ChangeError::SessionLost,
        }
    }
}

/// Applies a change. The returned JSON has the error message in `problem` if it failed.
pub(super) async fn make(admin: &AdminState, caller: &Caller, mut change: Change) -> Value {
    if change.user.is_empty() {
        change.user = caller.password.clone().unwrap_or_default();
    }
    let address = own_address(&admin.config.local);
    let path = change.path.clone();
    let user = change.user.split(':').next().unwrap_or_default().to_owned();

    let problem = match CHANGE_POOL.run(move || run(address, &change)).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(error) => Some(error.to_string()),
    };

    let caller = caller.names();
    match &problem {
        None => tracing::info!(path, user, caller, "znode changed from the web page"),
        Some(problem) => tracing::warn!(path, user, caller, problem, "change from the web page failed"),
    }
    json!({ "problem": problem })
}

/// Opens a session, makes the change, and closes the session. This blocks.
fn run(address: Address, change: &Change) -> Result<(), ChangeError> {
    let mut identities: Vec<(Box<str>, Box<[u8]>)> = vec![(ANONYMOUS_SCHEME.into(), Box::default())];
    if !change.user.is_empty() {
        identities.push(("digest".into(), change.user.as_bytes().into()));
    }
    let session = SessionConfig {
        identities,
        ..SessionConfig::with_timeout(SESSION_TIMEOUT_MS)
    };
    let client = sockets::client(vec![address], session);

    sockets::run(&client, async {
        let time_out = async {
            client.sleep_until(client.now().plus(CHANGE_TIMEOUT_MS)).await;
            Err(ChangeError::TimedOut)
        };
        let result = future::or(send_change(&client, change), time_out).await;
        client.close().await;
        result
    })?
}

async fn send_change(client: &Client, change: &Change) -> Result<(), ChangeError> {
    let path = &change.path;
    match &change.what {
        ChangeKind::Create { data } => {
            client.create(path, data.as_bytes(), CreateMode::Persistent).await?;
        }
        ChangeKind::Set { data, version } => {
            client.set(path, data.as_bytes(), *version).await?;
        }
        ChangeKind::Delete { version } => {
            let request = DeleteRequest {
                path: Some(path.into()),
                version: *version,
            };
            client.request(&Request::Delete(request)).await?;
        }
    }
    Ok(())
}
