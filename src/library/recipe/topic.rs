//! A publish/subscribe topic: an ordered log of messages that any client can read, now or later.
//!
//! `publish` creates a sequential znode, whose sequence number is the message's offset. The parent `messages` is never
//! deleted, so offsets never restart. Many messages share one transaction.
//!
//! Invariant: a named subscription resumes after its last confirmed message, whichever client uses it, and only one
//! client uses it at a time.
//!
//! A reader requests one offset after another. It does not list the children, because a topic may have very many;
//! `offsets` describes the exception. With each request it checks that the previous message is still the same
//! (`bookmark`). A reader that is behind requests many offsets at once (`backlog`).

mod backlog;
mod bookmark;
mod offsets;
mod pruning;
mod retention;
mod subscription;

use client::{Client, ClientError, CreateMode, OpOutcome, REQUEST_TOO_LARGE, Znode};
use futures_lite::future;
use ids::Millis;
use proto::record::{NO_WATCH, SET_WATCH};
use tree::code::Code;

use crate::acl::creator_below;
use crate::ephemerals::sequence_number;
use crate::lock::{Lock, Mode};
use crate::once::{ExactlyOnce, OnceError};
use crate::paths::{child, or_root};
use crate::recovery::waiting;
use crate::sequence::{catch_up, next_number};
use bookmark::{Bookmark, SeenMessage};
use offsets::{MESSAGE, Offsets, message_path};
use pruning::{Trigger, make_room, prune};
use retention::{AgeChange, RetentionChange};
pub use retention::{RETAINED_DEFAULT, Retention};
pub use subscription::Subscription;

/// A publisher applies the retention policy once per this many messages.
const PRUNE_EVERY: u64 = 64;
/// The most messages in one transaction. With the deletion of old messages, it takes at least four round trips, so a
/// publisher is slower than a subscriber that reads 100 messages in each.
const BATCH_LEN_MAX: usize = 250;
/// The retained messages span at least this many transactions. A waiting reader needs the time of about five to wake up
/// and reach its full speed.
const RETAINED_BATCHES_MIN: u32 = 16;
/// The most bytes in a transaction of several messages, which is half of the default `jute.maxbuffer`.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The encoded size of a create with a usual ACL, without its path and data.
const CREATE_BYTES: usize = 100;
/// The number by which the length of a rejected transaction is divided.
const SHRINK_DIVISOR: usize = 8;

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
    /// The most messages in one transaction. It shrinks if the server's size limit is lower than expected.
    batch_len_max: usize,
    /// The number of messages that the topic retains, as of the last read of its retention.
    retained_count: u32,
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
            batch_len_max: BATCH_LEN_MAX,
            retained_count: RETAINED_DEFAULT,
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
        let mut report = Some(report);
        let mut offset = None;
        let on_published = |offsets: &[Option<i64>]| {
            offset = offsets[0];
            if let Some(report) = report.take() {
                report(offset);
            }
        };
        self.publish_all(&[data], on_published).await?;
        Ok(offset)
    }

    /// Publishes messages in order, each exactly once, and up to 250 in one transaction, or a sixteenth of the number
    /// that the topic retains if that is less. After each transaction, `report` gets the offsets of its messages, which
    /// are `None` if the reply was lost.
    ///
    /// # Errors
    /// The same as [`publish`](Topic::publish). If the server rejects a message, those before it are published, and
    /// none after it. If the outcome cannot be determined, that concerns the one transaction after the reported ones.
    pub async fn publish_all(
        &mut self,
        messages: &[&[u8]],
        mut report: impl FnMut(&[Option<i64>]),
    ) -> Result<(), ClientError> {
        let mut unsent = messages;
        while !unsent.is_empty() {
            if self.published_count == 0 {
                Box::pin(self.prepare()).await?;
            }
            let offsets = Box::pin(self.append(unsent)).await?;
            report(&offsets);

            Box::pin(self.prune_if_due(&offsets)).await?;
            self.published_count += offsets.len() as u64;
            unsent = &unsent[offsets.len()..];
        }
        Ok(())
    }

    /// Prepares the topic for this handle's first message. If it has no room for that, deletes old messages first.
    async fn prepare(&mut self) -> Result<(), ClientError> {
        match Box::pin(self.try_prepare()).await {
            Err(error) if is_out_of_room(error.code()) => {
                Box::pin(make_room(&self.client, &self.path, &self.messages_path(), self.change)).await?;
                Box::pin(self.try_prepare()).await
            }
            outcome => outcome,
        }
    }

    /// Stores this handle's retention, and repairs the sequence counter of a topic that was copied.
    async fn try_prepare(&mut self) -> Result<(), ClientError> {
        let offsets = self.offsets().await?;
        let retention = self.change.store(&self.client, &self.path, offsets.count()).await?;
        self.retained_count = retention.count;
        if offsets.is_counter_behind {
            catch_up(&self.client, &self.messages_path()).await?;
        }
        Ok(())
    }

    /// Creates the znodes of one or more of the first `messages`, in one transaction. Returns the offset of each, or
    /// `None` if the reply was lost.
    async fn append(&mut self, messages: &[&[u8]]) -> Result<Vec<Option<i64>>, ClientError> {
        let path = format!("{}/{MESSAGE}", self.messages_path());
        let share_of_retained = (self.retained_count / RETAINED_BATCHES_MIN).max(1) as usize;
        let mut count = batch_len(messages, &path)
            .min(self.batch_len_max)
            .min(share_of_retained);
        let mut has_caught_up = false;
        let mut has_pruned = false;
        loop {
            let mode = CreateMode::PersistentSequential;
            let creator = creator_below(&self.client, &self.path).await?;
            let creates = messages[..count]
                .iter()
                .map(|data| creator.create_op(path.as_str(), data, mode));
            let ops: Vec<_> = creates.collect();
            match self.once.commit_as(&creator, &ops).await {
                Ok(Some(outcomes)) => return Ok((0..count).map(|index| offset_of(outcomes.get(index))).collect()),
                Ok(None) => return Ok(vec![None; count]),
                Err(OnceError::Refused { code, .. }) if code == Code::NoNode => {
                    creator.ensure(&self.messages_path(), CreateMode::Persistent).await?;
                }
                // Old messages are otherwise deleted only after a publication, so a full topic would stay full.
                Err(OnceError::Refused { code, .. }) if is_out_of_room(code) && !has_pruned => {
                    let no_change = RetentionChange::default();
                    Box::pin(make_room(&self.client, &self.path, &self.messages_path(), no_change)).await?;
                    has_pruned = true;
                }
                // The messages before the rejected one must be published, so try fewer.
                Err(OnceError::Refused { code, .. }) if count > 1 => {
                    count = count.div_ceil(SHRINK_DIVISOR);
                    if code == REQUEST_TOO_LARGE {
                        self.batch_len_max = count;
                    }
                }
                Err(OnceError::Refused { code, .. }) if code == Code::NodeExists && !has_caught_up => {
                    catch_up(&self.client, &self.messages_path()).await?;
                    has_caught_up = true;
                }
                Err(error) => return Err(error.into_client_error(&self.path)),
            }
        }
    }

    /// Deletes old messages if that is due after one of the new ones, which have these `offsets`.
    async fn prune_if_due(&mut self, offsets: &[Option<i64>]) -> Result<(), ClientError> {
        let is_due = |index: &usize| (self.published_count + *index as u64).is_multiple_of(PRUNE_EVERY);
        let Some(index) = (0..offsets.len()).rfind(is_due) else {
            return Ok(());
        };
        let trigger = Trigger {
            offset: offsets[index],
            later_count: offsets[index + 1..].len() as i64,
        };
        let outcome = prune(&self.client, &self.path, &self.messages_path(), trigger).await;
        let retention = outcome.map_err(|error| {
            let problem = format!("the message was published, but old messages cannot be deleted: {error}");
            ClientError::invalid_data(&self.path, problem)
        })?;
        self.retained_count = retention.count;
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

    /// Like [`read`](Topic::read), and also returns messages that directly follow the first, up to `count_max` in all.
    /// Returns no message if `deadline` passes first.
    ///
    /// A reader that continues after each result gets more with each call while it is behind, up to about 200.
    ///
    /// # Errors
    /// The same as [`read`](Topic::read).
    pub async fn read_many(
        &self,
        offset: i64,
        count_max: usize,
        deadline: Option<Millis>,
    ) -> Result<Vec<Message>, ClientError> {
        let messages = Box::pin(self.read_backlog(offset, count_max, deadline)).await?;
        if !messages.is_empty() {
            return Ok(messages);
        }
        let message = self.read(offset, deadline).await?;
        Ok(message.into_iter().collect())
    }

    /// Returns consecutive messages from `offset` on, if the last read has ended there without a wait.
    async fn read_backlog(
        &self,
        offset: i64,
        count_max: usize,
        deadline: Option<Millis>,
    ) -> Result<Vec<Message>, ClientError> {
        let Some(position) = self.bookmark.at(offset) else {
            return Ok(Vec::new());
        };
        let count = position.count.min(count_max);
        if count <= 1 {
            return Ok(Vec::new());
        }

        let client = waiting(&self.client, deadline);
        let nodes = backlog::read(&client, &self.messages_path(), offset, count, position.seen).await?;
        let numbered = (offset..=i64::MAX).zip(nodes);
        let messages: Vec<Message> = numbered
            .map(|(offset, node)| deliver(offset, node, &self.bookmark))
            .collect();
        if let Some(len_max) = messages.iter().map(|message| message.data.len()).max() {
            self.bookmark.allow(backlog::next_count(messages.len(), len_max));
        }
        Ok(messages)
    }

    async fn wait_for_message(
        &self,
        requested: i64,
        deadline: Option<Millis>,
        bookmark: &Bookmark,
    ) -> Result<Option<Message>, ClientError> {
        let mut offset = requested;
        let mut seen = bookmark.at(requested).map(|position| position.seen);
        // The end of the topic, as of the previous iteration or read.
        let mut known_end = seen.map_or(0, |seen| seen.offset + 1);
        let mut is_last_try = false;
        let mut has_waited = false;
        loop {
            let mut change = self.client.next_change();
            if let Some(message) = self.get_message(offset, seen, bookmark).await? {
                if !has_waited {
                    bookmark.allow(backlog::next_count(1, message.data.len()));
                }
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
            let awaited = self.message_path(offset);
            change.include(&awaited);
            if self.client.exists(&awaited, SET_WATCH).await?.is_some() {
                continue;
            }
            let has_changed = change.wait_until(deadline).await;
            has_waited = true;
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

        Ok(node?.map(|node| deliver(offset, node, bookmark)))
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

        Subscription::load(&self.client, path, held).await.map(Some)
    }
}

/// Returns how many of the first `messages` fit into one transaction, if each is created with `path`. It is at least 1.
fn batch_len(messages: &[&[u8]], path: &str) -> usize {
    let mut bytes = 0;
    let fitting = messages.iter().take_while(|data| {
        bytes += CREATE_BYTES + path.len() + data.len();
        bytes <= BATCH_BYTES_MAX
    });
    fitting.count().max(1)
}

/// Returns whether a write was refused by a hard quota or by the data limit.
fn is_out_of_room(code: i32) -> bool {
    code == Code::QuotaExceeded || code == Code::SystemError
}

/// Returns the offset of a new message, from the result of its create.
fn offset_of(outcome: Option<&OpOutcome>) -> Option<i64> {
    match outcome? {
        OpOutcome::Created(path) => sequence_number(path),
        OpOutcome::Other => None,
    }
}

/// Converts the znode at `offset`, and moves `bookmark` after it.
fn deliver(offset: i64, node: Znode, bookmark: &Bookmark) -> Message {
    bookmark.set(offset.saturating_add(1), SeenMessage::new(offset, &node.stat));
    Message {
        offset,
        data: node.data,
        time_ms: node.stat.ctime,
    }
}
