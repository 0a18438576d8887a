//! Changes to the tree from the web page, if `ringkeeper.page.writable` allows them.
//!
//! Each change is made by an ordinary client of this server, on a separate thread, within [`CHANGE_TIMEOUT_MS`].
//!
//! Invariant: a change has at most the permissions of one digest user. The server's own address and certificate grant
//! it nothing. A new node gets the ACL that the page has displayed for its parent.
//!
//! A node that was deleted and created again can have the displayed version, so its `czxid` is compared too. The
//! protocol has no write that is conditional on it, so that comparison is a read just before the write.

use std::io;
use std::sync::LazyLock;

use client::connect_string::Address;
use client::internal::{Failure, SessionConfig, describe_code, sockets};
use client::{Client, CreateMode};
use futures_lite::future;
use proto::jute::decode;
use proto::record::{CreateRequest, DeleteRequest, ExistsRequest, ExistsResponse, Request, SyncRequest};
use runtime::blocking::{BlockingError, ThreadPool};
use security::auth::{ANONYMOUS_SCHEME, AuthOutcome, authenticate, schemes};
use serde::Deserialize;
use serde_json::{Value, json};
use shared::channels::NodeQuery;
use tree::acl::{Acl, Identity, perms};
use tree::code::Code;

use super::node::{self, ReadError};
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
    /// The displayed node.
    path: String,
    /// Its `czxid`, in the form in which the page received it.
    czxid: String,
    /// `user:password`, or empty for an anonymous request.
    user: String,
    what: ChangeKind,
}

impl Change {
    /// Returns the path of the node that is created, updated or deleted.
    fn target(&self) -> String {
        match &self.what {
            ChangeKind::Create { name, .. } => format!("{}/{name}", self.path.trim_end_matches('/')),
            ChangeKind::Set { .. } | ChangeKind::Delete { .. } => self.path.clone(),
        }
    }

    /// Checks that `czxid` is that of the displayed node.
    fn check_czxid(&self, czxid: i64) -> Result<(), ChangeError> {
        if self.czxid == node::zxid_text(czxid) {
            Ok(())
        } else {
            Err(ChangeError::Replaced)
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ChangeKind {
    /// Creates a persistent child with the node's ACL, if that ACL has this version.
    Create { name: String, data: String, aversion: i32 },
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
    #[error("The node was modified in the meantime. Press Show to reload it. Your input is kept.")]
    BadVersion,
    #[error("The node was deleted and created again in the meantime. Press Show to reload it. Your input is kept.")]
    Replaced,
    #[error("A name cannot contain a slash. Open the parent of the new node, and create it there.")]
    SlashInName,
    #[error(
        "The child would get this node's ACL, which allows this user neither to write it nor to change its ACL. Enter \
         a user who may, or create the child with an ACL of its own in `ringkeeper cli`."
    )]
    Unchangeable,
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
    #[error("Cannot read the parent's ACL. {0}")]
    Parent(#[from] ReadError),
    #[error(transparent)]
    Pool(#[from] BlockingError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Failure> for ChangeError {
    fn from(failure: Failure) -> ChangeError {
        match failure {
            Failure::Code(code) if code == Code::NoAuth => ChangeError::NoAuth,
            Failure::Code(code) if code == Code::BadVersion => ChangeError::BadVersion,
            Failure::Code(code) if code == Code::SessionClosedRequireSaslAuth => ChangeError::WrongScheme,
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
    let path = change.target();
    // No part of the form's credentials is logged, because any part may be a password. The audit log names the user.
    let has_credentials = !change.user.is_empty();

    let problem = apply(admin, change).await.err().map(|error| error.to_string());

    let caller = caller.names();
    match &problem {
        None => tracing::info!(path, has_credentials, caller, "znode changed from the web page"),
        Some(problem) => tracing::warn!(
            path,
            has_credentials,
            caller,
            problem,
            "change from the web page failed"
        ),
    }
    json!({ "problem": problem })
}

async fn apply(admin: &AdminState, change: Change) -> Result<(), ChangeError> {
    let acl = match change.what {
        ChangeKind::Create { ref name, .. } if name.contains('/') => return Err(ChangeError::SlashInName),
        ChangeKind::Create { aversion, .. } => parents_acl(admin, &change, aversion).await?,
        ChangeKind::Set { .. } | ChangeKind::Delete { .. } => Vec::new(),
    };
    let address = own_address(&crate::current_config(admin).local);
    CHANGE_POOL.run(move || run(address, &change, &acl)).await?
}

/// Returns the ACL for a new child of the displayed node. It is read as the super user, because a user without the
/// admin permission gets it without its password hashes. The page never receives it.
async fn parents_acl(admin: &AdminState, change: &Change, aversion: i32) -> Result<Vec<Acl>, ChangeError> {
    let query = NodeQuery {
        path: change.path.as_str().into(),
        identities: vec![Identity::new("super", "")],
        after: Box::default(),
        part: Box::default(),
    };
    let parent = node::read(admin, query).await?;

    // This check is first, so that the other errors reveal nothing to a user who may not create a child.
    if !allows(admin, &change.user, &parent.acl, perms::CREATE) {
        return Err(ChangeError::NoAuth);
    }
    change.check_czxid(parent.stat.czxid)?;
    if parent.stat.aversion != aversion {
        return Err(ChangeError::BadVersion);
    }
    if !allows(admin, &change.user, &parent.acl, perms::WRITE | perms::ADMIN) {
        return Err(ChangeError::Unchangeable);
    }
    Ok(parent.acl)
}

/// Returns whether `acl` grants any of the `wanted` permissions to `user`, which is `user:password` or empty.
fn allows(admin: &AdminState, user: &str, acl: &[Acl], wanted: i32) -> bool {
    let latest = admin.reloads.latest();
    let config = latest.as_deref().unwrap_or(&admin.config);
    let identities = match authenticate(&config.local.auth, "digest", Some(user.as_bytes())) {
        AuthOutcome::Added(identities) if !user.is_empty() => identities,
        _ => Vec::new(),
    };
    schemes(config).allow(acl, wanted, &identities)
}

/// Opens a session, makes the change, and closes the session. `acl` is for a new node. This blocks.
fn run(address: Address, change: &Change, acl: &[Acl]) -> Result<(), ChangeError> {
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
        let result = future::or(send_change(&client, change, acl), time_out).await;
        client.close().await;
        result
    })?
}

async fn send_change(client: &Client, change: &Change, acl: &[Acl]) -> Result<(), ChangeError> {
    let path = &change.target();
    match &change.what {
        ChangeKind::Create { data, .. } => {
            let request = CreateRequest {
                path: Some(path.into()),
                data: Some(data.as_bytes()),
                acl: Some(acl.iter().map(wire_acl).collect()),
                flags: CreateMode::Persistent as i32,
            };
            client.request(&Request::Create(request)).await?;
        }
        ChangeKind::Set { data, version } => {
            change.check_czxid(current_czxid(client, path).await?)?;
            client.set(path, data.as_bytes(), *version).await?;
        }
        ChangeKind::Delete { version } => {
            change.check_czxid(current_czxid(client, path).await?)?;
            let request = DeleteRequest {
                path: Some(path.into()),
                version: *version,
            };
            client.request(&Request::Delete(request)).await?;
        }
    }
    Ok(())
}

/// Returns a node's `czxid`, after this server has caught up with the leader.
async fn current_czxid(client: &Client, path: &str) -> Result<i64, Failure> {
    let sync = SyncRequest {
        path: Some(path.into()),
    };
    client.request(&Request::Sync(sync)).await?;

    let exists = ExistsRequest {
        path: path.into(),
        watch: false,
    };
    let reply = client.request(&Request::Exists(exists)).await?;
    let response: ExistsResponse = decode(&reply.record).map_err(|_| Failure::Code(Code::MarshallingError.to_i32()))?;
    Ok(response.stat.czxid)
}

fn wire_acl(entry: &Acl) -> proto::record::Acl<'_> {
    proto::record::Acl::new(entry.perms, &entry.scheme, &entry.id)
}
