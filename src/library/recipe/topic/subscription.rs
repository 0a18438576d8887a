//! The stored position of a named subscriber.
//!
//! Invariant: each write is conditional on the version of the previous one, so a subscriber that has lost its name
//! cannot overwrite its successor's position.

use client::internal::{Attempts, Failure};
use client::{Client, ClientError, State};
use proto::record::NO_WATCH;
use tree::code::Code;

use crate::ephemerals::Ephemerals;

/// A named subscription that this client holds.
pub struct Subscription {
    client: Client,
    path: String,
    /// The lock that keeps other clients from using this subscription.
    pub held: Ephemerals,
    /// The offset of the next message, or `None` for a new subscription.
    pub next: Option<i64>,
    version: i32,
}

impl Subscription {
    /// Reads the position of the subscription at `path`, whose lock is `held`.
    pub(super) async fn load(client: &Client, path: String, held: Ephemerals) -> Result<Subscription, ClientError> {
        let node = held.client().get(&path, NO_WATCH).await?;
        let (data, version) = match node {
            Some(node) => (node.data, node.stat.version),
            None => (Vec::new(), 0),
        };
        let next = parse_position(&data, &path)?;
        Ok(Subscription {
            client: client.clone(),
            path,
            held,
            next,
            version,
        })
    }

    /// Records that all messages before `next` have been processed.
    ///
    /// # Errors
    /// If the server rejects a request, another client has taken over the subscription, or every attempt loses its
    /// connection.
    pub async fn confirm(&mut self, next: i64) -> Result<(), ClientError> {
        let text = next.to_string();
        let mut attempts = Attempts::default();
        self.version = loop {
            match self.client.set(&self.path, text.as_bytes(), self.version).await {
                Ok(stat) => break stat.version,
                Err(Failure::Code(code)) if code != Code::BadVersion => {
                    return Err(ClientError::refused(code, &self.path));
                }
                // Our own write may have been applied, so check what changed the version.
                Err(_) => {
                    // Pause before the check, because the subscription can be lost during the pause.
                    attempts.count_and_wait(&self.client).await?;
                    if self.was_written(text.as_bytes()).await? {
                        break self.version + 1;
                    }
                    attempts.check_limit()?;
                }
            }
        };
        self.next = Some(next);
        Ok(())
    }

    /// Returns true if `data` is the only write since our last one, and false if there was none and it may be repeated.
    /// Fails if the subscription is no longer ours.
    async fn was_written(&self, data: &[u8]) -> Result<bool, ClientError> {
        self.client.sync(&self.path).await?;
        let Some(node) = self.client.get(&self.path, NO_WATCH).await? else {
            return Err(ClientError::SessionExpired);
        };
        let is_held = self.client.session() == Some(self.held.session());
        let writes_since = node.stat.version - self.version;
        match writes_since {
            1 if node.data == data => Ok(true),
            0 if is_held => Ok(false),
            _ if self.client.state() == State::Closed => Err(ClientError::closed()),
            _ => Err(ClientError::SessionExpired),
        }
    }
}

/// Parses the data of the subscription at `path`. Returns `None` if it has no position yet.
fn parse_position(data: &[u8], path: &str) -> Result<Option<i64>, ClientError> {
    let text = String::from_utf8_lossy(data);
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    match text.parse() {
        Ok(offset) => Ok(Some(offset)),
        Err(_) => Err(ClientError::invalid_data(
            path,
            format!("{text:?} is not a valid offset"),
        )),
    }
}
