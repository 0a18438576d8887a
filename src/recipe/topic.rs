//! A publish/subscribe topic: an ordered log of messages that any client can read, now or later.
//!
//! `publish` creates a sequential znode, whose sequence number is the message's offset. The parent `messages` is never
//! deleted, so offsets never restart.
//!
//! Invariant: a named subscription resumes after its last confirmed message, whichever client uses it, and only one
//! client uses it at a time.
//!
//! A reader requests one offset after another. It never lists the children, because a topic may have more than fit in
//! one reply.

use std::mem;
use std::ops::RangeInclusive;

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Done, Life, delete};
use ids::Millis;
use proto::record::Stat;
use tree::code::Code;

use crate::ephemerals::{DIGITS, Ephemerals, number};
use crate::lock::{Lock, Mode};
use crate::once::{Once, OnceError};

/// The default number of messages to retain.
pub const KEPT: u32 = 10_000;
/// A publisher applies the retention policy once per this many messages.
const LOOK_EVERY: u32 = 64;
/// The maximum number of old messages deleted in one transaction.
const FORGOTTEN_AT_ONCE: usize = 256;
/// The prefix before the offset in a message's name.
const MESSAGE: &str = "msg-";

/// The retention policy of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The maximum number of messages.
    pub count: u32,
    /// The maximum age of a message, in ms.
    pub age_ms: Option<i64>,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { count: KEPT, age_ms: None }
    }
}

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
    retention: Retention,
    once: Once,
    published: u32,
}

/// Returns the next offset, which is the number of messages ever published. `cversion` is creates plus deletes, and
/// `num_children` is creates minus deletes.
fn given(messages: &Stat) -> i64 {
    (i64::from(messages.cversion) + i64::from(messages.num_children)) / 2
}

/// Returns the offsets of the retained messages, assuming that only the oldest were deleted.
fn present(messages: &Stat) -> RangeInclusive<i64> {
    let given = given(messages);
    given - i64::from(messages.num_children)..=given - 1
}

impl Topic {
    /// Creates a handle for the topic at `path`. `retention` applies only when this handle publishes.
    pub fn new(client: &Client, path: &str, retention: Retention) -> Topic {
        let once = Once::new(client, path);
        Topic { client: client.clone(), path: path.to_owned(), retention, once, published: 0 }
    }

    fn messages(&self) -> String {
        format!("{}/messages", self.path)
    }

    fn message(&self, offset: i64) -> String {
        format!("{}/{MESSAGE}{offset:0width$}", self.messages(), width = DIGITS)
    }

    /// Publishes a message exactly once. Returns its offset, or `None` if it was published but the reply was lost.
    ///
    /// # Errors
    /// If the server rejects a request, or the outcome can no longer be determined.
    pub async fn publish(&mut self, data: &[u8]) -> Result<Option<i64>, ClientError> {
        let path = format!("{}/{MESSAGE}", self.messages());
        let offset = loop {
            match self.once.commit(&[self.client.create_op(path.as_str(), data, Life::PersistentSequential)]).await {
                Ok(Some(done)) => {
                    let [Done::Created(path)] = &done[..] else { unreachable!("the only operation was a create") };
                    break number(path);
                }
                Ok(None) => break None,
                Err(OnceError::Refused { code, .. }) if code == Code::NoNode.to_i32() => {
                    self.client.ensure(&self.messages(), Life::Persistent).await?;
                }
                Err(error) => return Err(error.about(&self.path)),
            }
        };
        if self.published.is_multiple_of(LOOK_EVERY) {
            self.forget_old(offset).await?;
        }
        self.published += 1;
        Ok(offset)
    }

    /// Deletes the messages outside the retention policy, oldest first. Other publishers may do the same concurrently.
    async fn forget_old(&self, last: Option<i64>) -> Result<(), ClientError> {
        let Some(messages) = self.client.stat(&self.messages(), false).await? else { return Ok(()) };
        let now_ms = match last {
            Some(last) => self.client.stat(&self.message(last), false).await?.map(|stat| stat.ctime),
            None => None,
        };
        let kept_from = given(&messages) - i64::from(self.retention.count);
        let mut old = Vec::new();
        for offset in present(&messages) {
            let path = self.message(offset);
            if offset >= kept_from && !self.is_too_old(&path, now_ms).await? {
                break;
            }
            old.push(path);
            if old.len() == FORGOTTEN_AT_ONCE {
                self.forget(&mem::take(&mut old)).await?;
            }
        }
        self.forget(&old).await
    }

    async fn is_too_old(&self, message: &str, now_ms: Option<i64>) -> Result<bool, ClientError> {
        let Some((now_ms, age_ms)) = now_ms.zip(self.retention.age_ms) else { return Ok(false) };
        let stat = self.client.stat(message, false).await?;
        Ok(stat.is_none_or(|stat| stat.ctime + age_ms < now_ms))
    }

    async fn forget(&self, messages: &[String]) -> Result<(), ClientError> {
        if messages.is_empty()
            || self.client.commit(messages.iter().map(|path| delete(path.as_str())).collect()).await.is_ok()
        {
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
        self.client.ensure(&self.messages(), Life::Persistent).await?;
        let messages = self.client.stat(&self.messages(), false).await?.unwrap_or_default();
        Ok((*present(&messages).start(), given(&messages)))
    }

    /// Waits for the message at `offset`. If that message was deleted, returns the next retained one. Returns `None` if
    /// the deadline `give_up` passes first.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn read(&self, offset: i64, give_up: Option<Millis>) -> Result<Option<Message>, ClientError> {
        let mut offset = offset;
        loop {
            let happened = self.client.happened();
            let path = self.message(offset);
            if let Some(node) = self.client.get(&path, false).await? {
                return Ok(Some(Message { offset, data: node.data, time_ms: node.stat.ctime }));
            }
            let (first, next) = self.range().await?;
            if offset < next {
                offset = first.max(offset + 1);
            } else if self.client.stat(&path, true).await?.is_none()
                && !self.client.happened_until(happened, give_up).await
            {
                return Ok(None);
            }
        }
    }

    /// Opens a named subscription, which stores its position. Waits while another client has it open, and returns
    /// `None` if the deadline `give_up` passes first.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn subscribe(&self, name: &str, give_up: Option<Millis>) -> Result<Option<Subscription>, ClientError> {
        let path = format!("{}/readers/{name}", self.path);
        let Some(held) = Lock::new(&self.client, &path, Mode::Exclusive, name).acquire(give_up).await? else {
            return Ok(None);
        };
        let node = self.client.get(&path, false).await?;
        let (data, version) = node.map(|node| (node.data, node.stat.version)).unwrap_or_default();
        let text = String::from_utf8_lossy(&data);
        let next = match text.trim() {
            "" => None,
            text => Some(
                text.parse().map_err(|_| ClientError::nonsense(&path, format!("{text:?} is not a valid offset")))?,
            ),
        };
        Ok(Some(Subscription { client: self.client.clone(), path, held, next, version }))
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
    /// If the server rejects a request, or another client has taken over the subscription.
    pub async fn confirm(&mut self, next: i64) -> Result<(), ClientError> {
        let text = next.to_string();
        loop {
            match self.client.set(&self.path, text.as_bytes(), self.version).await {
                Ok(stat) => {
                    (self.version, self.next) = (stat.version, Some(next));
                    return Ok(());
                }
                Err(Failure::Code(code)) if code != Code::BadVersion.to_i32() => {
                    return Err(ClientError::refused(code, &self.path));
                }
                // Our own write may have been applied, so check what changed the version.
                Err(_) => {
                    self.client.sync(&self.path).await?;
                    let node = self.client.get(&self.path, false).await?;
                    let is_held = self.client.session() == Some(self.held.session());
                    match node.map(|node| (node.stat.version - self.version, node.data == text.as_bytes())) {
                        Some((1, true)) => {
                            (self.version, self.next) = (self.version + 1, Some(next));
                            return Ok(());
                        }
                        Some((0, _)) if is_held => {}
                        _ => return Err(ClientError::Over),
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_knows_which_numbers_are_there() {
        // Ten creates and four deletes make 14 changes.
        let stat = Stat { cversion: 14, num_children: 6, ..Stat::default() };
        assert_eq!((given(&stat), present(&stat)), (10, 4..=9));
        assert!(present(&Stat::default()).is_empty());
    }
}
