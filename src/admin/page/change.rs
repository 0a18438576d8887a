//! Changes to the tree from the web page, if `ringkeeper.page.writable` allows them.
//!
//! Each change is made by an ordinary client of this server, on a separate thread, within [`CHANGE_TIMEOUT_MS`].
//!
//! Invariant: a change has at most the permissions of one digest user. The server's own address and certificate grant
//! it nothing.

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
static CHANGES: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::parallel("page", 512));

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

/// Applies a change. The returned JSON has the error message if it failed.
pub(super) async fn make(admin: &AdminState, caller: &Caller, mut change: Change) -> Value {
    if change.user.is_empty() {
        change.user = caller.password.clone().unwrap_or_default();
    }
    let address = own_address(&admin.config.local);
    let path = change.path.clone();
    let user = change.user.split(':').next().unwrap_or_default().to_owned();
    let made = CHANGES.run(move || run(address, &change)).await;
    let problem = made.unwrap_or_else(|error| Some(error.to_string()));
    let caller = caller.names(true);
    match &problem {
        None => tracing::info!(path, user, caller, "znode changed from the web page"),
        Some(problem) => tracing::warn!(path, user, caller, problem, "change from the web page failed"),
    }
    json!({ "problem": problem })
}

fn run(address: Address, change: &Change) -> Option<String> {
    let mut identities: Vec<(Box<str>, Box<[u8]>)> = vec![(ANONYMOUS_SCHEME.into(), Box::default())];
    if !change.user.is_empty() {
        identities.push(("digest".into(), change.user.as_bytes().into()));
    }
    let client = sockets::client(
        vec![address],
        SessionConfig {
            identities,
            ..SessionConfig::with_timeout(SESSION_TIMEOUT_MS)
        },
    );
    let ended = sockets::run(&client, async {
        let late = async {
            client.sleep_until(client.now().plus(CHANGE_TIMEOUT_MS)).await;
            Some("The request timed out. The change may have been applied, so check before you retry.".to_owned())
        };
        let ended = future::or(send_change(&client, change), late).await;
        client.close().await;
        ended
    });
    ended.unwrap_or_else(|error| Some(error.to_string()))
}

async fn send_change(client: &Client, Change { path, what, .. }: &Change) -> Option<String> {
    let done = match what {
        ChangeKind::Create { data } => client
            .create(path, data.as_bytes(), CreateMode::Persistent)
            .await
            .map(drop),
        ChangeKind::Set { data, version } => client.set(path, data.as_bytes(), *version).await.map(drop),
        ChangeKind::Delete { version } => {
            let request = DeleteRequest {
                path: Some(path.into()),
                version: *version,
            };
            client.request(&Request::Delete(request)).await.map(drop)
        }
    };
    match done {
        Ok(()) => None,
        Err(Failure::Code(code)) if code == Code::NoAuth.to_i32() => {
            Some("The ACL does not allow this user to make the change.".to_owned())
        }
        Err(Failure::Code(code)) if code == Code::BadVersion.to_i32() => {
            Some("The node was modified in the meantime. Reload it and try again.".to_owned())
        }
        Err(Failure::Code(code)) if code == Code::SessionClosedRequireSaslAuth.to_i32() => Some(
            "The change failed: the page authenticates as a digest user, but this server requires another scheme."
                .to_owned(),
        ),
        Err(Failure::Code(code)) => Some(format!("The change failed: {}.", describe_code(code))),
        Err(Failure::ConnectionLoss) => {
            Some("The connection was lost. The change may have been applied, so check before you retry.".to_owned())
        }
        Err(Failure::SessionLost) => Some("The change failed: the server ended the session.".to_owned()),
    }
}
