//! A publish/subscribe topic: an ordered log of messages that any client can read, now or later.
//!
//! `publish` creates a sequential znode, whose sequence number is the message's offset. The parent `messages` is never
//! deleted, so offsets never restart.
//!
//! Invariant: a named subscription resumes after its last confirmed message, whichever client uses it, and only one
//! client uses it at a time.
//!
//! A reader requests one offset after another. It does not list the children, because a topic may have very many;
//! `offsets` describes the exception. With each request it checks that the previous message is still the same
//! (`bookmark`).

mod bookmark;
mod offsets;
mod retention;

use client::internal::{Attempts, Failure, delete};
use client::{Client, ClientError, CreateMode, OpOutcome, State};
use futures_lite::future;
use ids::Millis;
use tree::code::Code;

use crate::acl::creator_below;
use crate::ephemerals::{Ephemerals, sequence_number};
use crate::lock::{Lock, Mode};
use crate::once::{ExactlyOnce, OnceError};
use crate::paths::{child, or_root};
use crate::reads::{NO_WATCH, SET_WATCH};
use crate::recovery::waiting;
use crate::sequence::{catch_up, next_number};
use bookmark::{Bookmark, SeenMessage};
use offsets::{MESSAGE, Offsets, message_path};
use retention::{AgeChange, RetentionChange};
pub use retention::{RETAINED_DEFAULT, Retention};

/// A publisher applies the retention policy once per this many messages.
const PRUNE_EVERY: u64 = 64;
/// The maximum number of old messages deleted in one transaction.
const PRUNE_BATCH: usize = 256;

/// A message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message's offset.
    pub offset: i64,
    /// The payload.
    pub data: Vec<u8>,
    /// The publish time on the leader's clock, in ms since the Unix epoch.
    pub time_ms: i64,
}

/// A handle to a topic.
pub struct Topic {
    client: Client,
    path: String,
    /// What this handle changes in the topic's retention before it publishes its first message.
    change: RetentionChange,
    once: ExactlyOnce,
    /// The number of messages that this handle has published.
    published_count: u64,
    bookmark: Bookmark,
}

impl Topic {
    /// Creates a handle for the topic at `path`.
    ///
    /// The topic stores its retention. Each limit of `retention` that differs from [`Retention::default`] replaces the
    /// stored one when this handle first publishes. Use [`keep`](Topic::keep) and [`keep_for`](Topic::keep_for) to set
    /// a limit to any value.
    pub fn new(client: &Client, path: &str, retention: Retention) -> Topic {
        let once = ExactlyOnce::new(client, path);
        Topic {
            client: client.clone(),
            path: or_root(path).to_owned(),
            change: RetentionChange::from_default_to(retention),
            once,
            published_count: 0,
            bookmark: Bookmark::default(),
        }
    }

    /// Makes the first message of this handle set how many messages the topic retains.
    #[must_use]
    pub fn keep(mut self, count: u32) -> Topic {
        self.change.count = Some(count);
        self
    }

    /// Makes the first message of this handle set the maximum age of the topic's messages, or remove that limit.
    #[must_use]
    pub fn keep_for(mut self, age_ms: Option<i64>) -> Topic {
        self.change.age = AgeChange::Set(age_ms);
        self
    }

    fn messages_path(&self) -> String {
        child(&self.path, "messages")
    }

    fn message_path(&self, offset: i64) -> String {
        message_path(&self.messages_path(), offset)
    }

    async fn offsets(&self) -> Result<Offsets, ClientError> {
        Offsets::read(&self.client, &self.path, &self.messages_path()).await
    }

    /// Publishes a message exactly once. Returns its offset, or `None` if it was published but the reply was lost.
    ///
    /// # Errors
    /// If the server rejects a request, or the outcome can no longer be determined.
    pub async fn publish(&mut self, data: &[u8]) -> Result<Option<i64>, ClientError> {
        self.publish_and_report(data, |_| {}).await
    }

    /// Like [`publish`](Topic::publish), but also passes the offset to `report` before old messages are deleted, which
    /// can fail.
    ///
    /// # Errors
    /// The same as [`publish`](Topic::publish).
    pub async fn publish_and_report(
        &mut self,
        data: &[u8],
        report: impl FnOnce(Option<i64>),
    ) -> Result<Option<i64>, ClientError> {
        if self.published_count == 0 {
            Box::pin(self.prepare()).await?;
        }
        let offset = self.append(data).await?;
        report(offset);

        if self.published_count.is_multiple_of(PRUNE_EVERY) {
            self.prune(offset).await.map_err(|error| {
                let problem = format!("the message was published, but old messages cannot be deleted: {error}");
                ClientError::invalid_data(&self.path, problem)
            })?;
        }
        self.published_count += 1;
        Ok(offset)
    }

    /// Stores this handle's retention, and repairs the sequence counter of a topic that was copied.
    async fn prepare(&self) -> Result<(), ClientError> {
        let offsets = self.offsets().await?;
        self.change.store(&self.client, &self.path, offsets.count()).await?;
        if offsets.is_counter_behind {
            catch_up(&self.client, &self.messages_path()).await?;
        }
        Ok(())
    }

    /// Creates the znode of a message. Returns its offset, or `None` if the reply was lost.
    async fn append(&mut self, data: &[u8]) -> Result<Option<i64>, ClientError> {
        let path = format!("{}/{MESSAGE}", self.messages_path());
        let mut has_caught_up = false;
        loop {
            let mode = CreateMode::PersistentSequential;
            let creator = creator_below(&self.client, &self.path).await?;
            let ops = [creator.create_op(path.as_str(), data, mode)];
            match self.once.commit_as(&creator, &ops).await {
                Ok(Some(outcomes)) => {
                    let [OpOutcome::Created(path)] = &outcomes[..] else {
                        unreachable!("the only operation was a create")
                    };
                    return Ok(sequence_number(path));
                }
                Ok(None) => return Ok(None),
                Err(OnceError::Refused { code, .. }) if code == Code::NoNode.to_i32() => {
                    creator.ensure(&self.messages_path(), CreateMode::Persistent).await?;
                }
                Err(OnceError::Refused { code, .. }) if code == Code::NodeExists.to_i32() && !has_caught_up => {
                    catch_up(&self.client, &self.messages_path()).await?;
                    has_caught_up = true;
                }
                Err(error) => return Err(error.into_client_error(&self.path)),
            }
        }
    }

    /// Deletes the messages outside the retention policy, oldest first. Other publishers may do the same concurrently.
    async fn prune(&self, published_offset: Option<i64>) -> Result<(), ClientError> {
        let offsets = self.offsets().await?;
        // Another publisher may have changed the policy, so read it again.
        let no_change = RetentionChange::default();
        let retention = Box::pin(no_change.store(&self.client, &self.path, offsets.count())).await?;

        // Ages are measured on the leader's clock, from the message that was just published.
        let mut oldest_ms = None;
        if let Some((offset, age_ms)) = published_offset.zip(retention.age_ms) {
            let stat = self.client.exists(&self.message_path(offset), NO_WATCH).await?;
            oldest_ms = stat.map(|stat| stat.ctime.saturating_sub(age_ms));
        }

        // The oldest `excess` messages are deleted whatever their age.
        let excess = offsets.count() - i64::from(retention.count);
        let mut old = Vec::new();
        for (position, offset) in (0..).zip(offsets.ascending()) {
            let path = self.message_path(offset);
            if position >= excess && !self.is_too_old(&path, oldest_ms).await? {
                break;
            }
            old.push(path);
            if old.len() == PRUNE_BATCH {
                self.delete_messages(&old).await?;
                old.clear();
            }
        }
        self.delete_messages(&old).await
    }

    async fn is_too_old(&self, message: &str, oldest_ms: Option<i64>) -> Result<bool, ClientError> {
        let Some(oldest_ms) = oldest_ms else {
            return Ok(false);
        };
        let stat = self.client.exists(message, NO_WATCH).await?;
        Ok(stat.is_none_or(|stat| stat.ctime < oldest_ms))
    }

    async fn delete_messages(&self, messages: &[String]) -> Result<(), ClientError> {
        if messages.is_empty() {
            return Ok(());
        }
        let ops = messages.iter().map(|path| delete(path.as_str())).collect();
        let outcome = self.client.multi(ops).await;
        if outcome.is_ok() {
            return Ok(());
        }
        // Another client already deleted one of them, so delete them one by one.
        for path in messages {
            self.client.remove(path).await?;
        }
        Ok(())
    }

    /// Returns the offset of the oldest message and the offset of the next one to be published.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn range(&self) -> Result<(i64, i64), ClientError> {
        let offsets = self.offsets().await?;
        let oldest = offsets.first_from(0).unwrap_or(offsets.next);
        Ok((oldest, offsets.next))
    }

    /// Returns whether a message was published at `offset` or later. This takes one request, but always returns false
    /// for the last messages of a copied topic.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn has_reached(&self, offset: i64) -> Result<bool, ClientError> {
        let stat = self.client.exists(&self.messages_path(), NO_WATCH).await?;
        Ok(stat.is_some_and(|stat| offset < next_number(&stat)))
    }

    /// Waits for the message at `offset`. If that message was deleted, returns the next retained one. Returns `None` if
    /// `deadline` passes first.
    ///
    /// # Errors
    /// If the server rejects a request, or the topic was deleted or restored during the wait. A read that continues the
    /// last read of this handle also fails, once, if that has happened since.
    pub async fn read(&self, offset: i64, deadline: Option<Millis>) -> Result<Option<Message>, ClientError> {
        let topic = Topic::new(&waiting(&self.client, deadline), &self.path, Retention::default());
        Box::pin(topic.wait_for_message(offset, deadline, &self.bookmark)).await
    }

    async fn wait_for_message(
        &self,
        requested: i64,
        deadline: Option<Millis>,
        bookmark: &Bookmark,
    ) -> Result<Option<Message>, ClientError> {
        let mut offset = requested;
        let mut seen = bookmark.before(requested);
        // The end of the topic, as of the previous iteration or read.
        let mut known_end = seen.map_or(0, |seen| seen.offset + 1);
        let mut is_last_try = false;
        loop {
            let changes = self.client.change_count();
            if let Some(message) = self.get_message(offset, seen, bookmark).await? {
                return Ok(Some(message));
            }

            // A missing message was deleted only if its offset was already below the end before the read. Otherwise it
            // may have been published just after the read.
            if offset < known_end {
                offset += 1;
            }
            let offsets = self.offsets().await?;
            if offsets.next < known_end {
                let symptom = format!("the topic has gone back from offset {known_end} to {}", offsets.next);
                return Err(self.replaced_error(&symptom, bookmark));
            }

            known_end = offsets.next;
            if offset < known_end {
                offset = offsets.first_from(offset).unwrap_or(known_end);
                continue;
            }

            // A reader that has not received a message yet depends on the topic's last one.
            if seen.is_none() && known_end > 0 {
                let last = known_end - 1;
                if let Some(stat) = self.client.exists(&self.message_path(last), NO_WATCH).await? {
                    let message = SeenMessage::new(last, &stat);
                    bookmark.set(requested, message);
                    seen = Some(message);
                }
            }

            // This sets the watch for the message's creation.
            if self
                .client
                .exists(&self.message_path(offset), SET_WATCH)
                .await?
                .is_some()
            {
                continue;
            }
            let has_changed = self.client.wait_for_change_until(changes, deadline).await;
            if !has_changed {
                if is_last_try {
                    return Ok(None);
                }
                is_last_try = true;
                // The deadline has passed without a change, but a stalled connection or a lagging server would look the
                // same. Sync and look once more before reporting that there is no message.
                self.client.sync(&self.path).await?;
            }
        }
    }

    /// Returns the message at `offset` if it exists, and moves `bookmark` after it. Fails if `seen` has been replaced.
    async fn get_message(
        &self,
        offset: i64,
        seen: Option<SeenMessage>,
        bookmark: &Bookmark,
    ) -> Result<Option<Message>, ClientError> {
        // The two reads are pipelined. The check is second, so that it cannot see an older state than the message's.
        let path = self.message_path(offset);
        let get = self.client.get(&path, NO_WATCH);
        let (node, checked) = Box::pin(future::zip(get, self.check_unchanged(seen, bookmark))).await;
        checked?;

        let Some(node) = node? else { return Ok(None) };
        bookmark.set(offset.saturating_add(1), SeenMessage::new(offset, &node.stat));
        Ok(Some(Message {
            offset,
            data: node.data,
            time_ms: node.stat.ctime,
        }))
    }

    /// Fails if another message has the offset of `seen`. It may have no message, because old ones are deleted.
    async fn check_unchanged(&self, seen: Option<SeenMessage>, bookmark: &Bookmark) -> Result<(), ClientError> {
        let Some(seen) = seen else { return Ok(()) };
        let stat = self.client.exists(&self.message_path(seen.offset), NO_WATCH).await?;
        if stat.is_none_or(|stat| seen.matches(&stat)) {
            return Ok(());
        }
        let symptom = format!("the topic's message at offset {} has been replaced", seen.offset);
        Err(self.replaced_error(&symptom, bookmark))
    }

    /// Returns the error for a topic that does not continue what the reader has seen, and clears its `bookmark`.
    fn replaced_error(&self, symptom: &str, bookmark: &Bookmark) -> ClientError {
        bookmark.clear();
        let problem = format!(
            "{symptom}, because it was deleted or its server was restored or set up again; read it from a new offset"
        );
        ClientError::invalid_data(&self.path, problem)
    }

    /// Opens a named subscription, which stores its position. Waits while another client has it open, and returns
    /// `None` if `deadline` passes first.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn subscribe(&self, name: &str, deadline: Option<Millis>) -> Result<Option<Subscription>, ClientError> {
        let path = child(&self.path, &format!("readers/{name}"));
        let creator = creator_below(&waiting(&self.client, deadline), &self.path).await?;
        let lock = Lock::new(&creator, &path, Mode::Exclusive, name);
        let Some(held) = lock.acquire(deadline).await? else {
            return Ok(None);
        };

        let node = held.client().get(&path, NO_WATCH).await?;
        let (data, version) = match node {
            Some(node) => (node.data, node.stat.version),
            None => (Vec::new(), 0),
        };
        let next = parse_position(&data, &path)?;
        Ok(Some(Subscription {
            client: self.client.clone(),
            path,
            held,
            next,
            version,
        }))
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
                Err(Failure::Code(code)) if code != Code::BadVersion.to_i32() => {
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
