//! Changes of the tree from the page, where `ringkeeper.page.writable` allows them.
//!
//! Flow       a change as JSON -> an ordinary client of this server, on a thread of its own -> done, or why not.
//! Invariant  a change has the rights of one digest user at most. The server's own address and certificate give it none.
//! Bound      [`PATIENCE_MS`] for all of it.

use std::sync::LazyLock;

use client::connect_string::Address;
use client::core::{Failure, Wishes};
use client::error::meaning;
use client::handle::Client;
use client::sockets;
use client::znodes::Life;
use futures_lite::future;
use proto::record::{DeleteRequest, Request};
use runtime::blocking::ThreadPool;
use serde::Deserialize;
use serde_json::{Value, json};
use tree::code::Code;

use crate::admin::caller::Caller;
use crate::admin::{Office, own_address};
use crate::serve::auth::NOBODY;

/// Runs changes through the blocking client. Each admin connection submits at most one at a time.
static CHANGES: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::parallel("page", 512));

/// How long a change may take, ms.
const PATIENCE_MS: i64 = 5_000;
/// How long its session outlives a lost connection, ms.
const SESSION_MS: i32 = 10_000;

/// What the page wants to have changed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    path: String,
    /// `user:password`; empty for nobody.
    user: String,
    what: What,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum What {
    /// A new node, which stays, and is open to everybody.
    Create { data: String },
    /// Other data, if it has this version.
    Set { data: String, version: i32 },
    /// The end of a node without children, if it has this version.
    Delete { version: i32 },
}

/// Makes a change, and says what is wrong if it could not.
pub(super) async fn make(office: &Office, caller: &Caller, mut change: Change) -> Value {
    if change.user.is_empty() {
        change.user = caller.password.clone().unwrap_or_default();
    }
    let address = own_address(&office.config.local);
    let (path, user) = (change.path.clone(), change.user.split(':').next().unwrap_or_default().to_owned());
    let made = CHANGES.run(move || run(address, &change)).await;
    let problem = made.unwrap_or_else(|error| Some(error.to_string()));
    let caller = caller.names(true);
    match &problem {
        None => tracing::info!(path, user, caller, "changed from the operators' page"),
        Some(problem) => tracing::info!(path, user, caller, problem, "not changed from the operators' page"),
    }
    json!({ "problem": problem })
}

fn run(address: Address, change: &Change) -> Option<String> {
    let mut identities: Vec<(Box<str>, Box<[u8]>)> = vec![(NOBODY.into(), Box::default())];
    if !change.user.is_empty() {
        identities.push(("digest".into(), change.user.as_bytes().into()));
    }
    let client = sockets::client(vec![address], Wishes { identities, ..Wishes::of_timeout(SESSION_MS) });
    let ended = sockets::run(&client, async {
        let late = async {
            client.sleep_until(client.now().plus(PATIENCE_MS)).await;
            Some("There was no answer in time: it may be done, so look before you do it again.".to_owned())
        };
        let ended = future::or(carry_out(&client, change), late).await;
        client.close().await;
        ended
    });
    ended.unwrap_or_else(|error| Some(error.to_string()))
}

async fn carry_out(client: &Client, Change { path, what, .. }: &Change) -> Option<String> {
    let done = match what {
        What::Create { data } => client.create(path, data.as_bytes(), Life::Persistent).await.map(drop),
        What::Set { data, version } => client.set(path, data.as_bytes(), *version).await.map(drop),
        What::Delete { version } => {
            let request = DeleteRequest { path: Some(path.into()), version: *version };
            client.ask(&Request::Delete(request)).await.map(drop)
        }
    };
    match done {
        Ok(()) => None,
        Err(Failure::Code(code)) if code == Code::NoAuth.to_i32() => {
            Some("The ACL does not let this user do that.".to_owned())
        }
        Err(Failure::Code(code)) if code == Code::BadVersion.to_i32() => {
            Some("Somebody has changed it meanwhile: look at it again.".to_owned())
        }
        Err(Failure::Code(code)) if code == Code::SessionClosedRequireSaslAuth.to_i32() => {
            Some("Not done: the page writes as a digest user, and this server enforces another scheme.".to_owned())
        }
        Err(Failure::Code(code)) => Some(format!("Not done: {}.", meaning(code))),
        Err(Failure::Unknown) => {
            Some("The connection was lost: it may be done, so look before you do it again.".to_owned())
        }
        Err(Failure::SessionLost) => Some("Not done: the server has ended the session.".to_owned()),
    }
}
