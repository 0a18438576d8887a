//! Messages that everybody reads who wants to, in order, now or later.
//!
//! Flow       `publish` -> a node with the next number;  a reader asks for one number after the other, and waits for the next one.
//! Offset     a message's number. The parent counts it, so that it never begins again: `messages` is never deleted.
//! Invariant  a reader that has a name goes on behind what it has confirmed, whoever reads by that name, and one at a time.
//! Absent     lists of all names: a topic may hold more than any list.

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

/// Messages that are kept where nobody says how many.
pub const KEPT: u32 = 10_000;
/// Messages of one publisher between two looks for old ones.
const LOOK_EVERY: u32 = 64;
/// Old messages that one transaction deletes.
const FORGOTTEN_AT_ONCE: usize = 256;
/// Before a message's number.
const MESSAGE: &str = "msg-";

/// What is kept of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// So many messages.
    pub count: u32,
    /// Those that are not older, ms.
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
    /// Its number.
    pub offset: i64,
    /// What was published.
    pub data: Vec<u8>,
    /// When, by the leader's clock, ms since 1970.
    pub time_ms: i64,
}

/// See the head of the file.
pub struct Topic {
    client: Client,
    path: String,
    retention: Retention,
    once: Once,
    published: u32,
}

/// Numbers that were given, with those of deleted messages: a node tells how many children it has had, mixed with how many it
/// has.
fn given(messages: &Stat) -> i64 {
    (i64::from(messages.cversion) + i64::from(messages.num_children)) / 2
}

/// Numbers of messages that are there, where nobody has deleted any but the oldest.
fn present(messages: &Stat) -> RangeInclusive<i64> {
    let given = given(messages);
    given - i64::from(messages.num_children)..=given - 1
}

impl Topic {
    /// The topic of a node. Those who publish say what is kept.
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

    /// Publishes a message, once, and gives its number; `None` if the answer was lost.
    ///
    /// # Errors
    /// When the server refuses, or nobody can say any more whether it was done.
    pub async fn publish(&mut self, data: &[u8]) -> Result<Option<i64>, ClientError> {
        let path = format!("{}/{MESSAGE}", self.messages());
        let offset = loop {
            match self.once.commit(&[self.client.create_op(path.as_str(), data, Life::PersistentSequential)]).await {
                Ok(Some(done)) => {
                    let [Done::Created(path)] = &done[..] else { unreachable!("it was a create") };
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

    /// Deletes what need not be kept, oldest first. Others may do the same at the same time.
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
        // Somebody has deleted one of them.
        for path in messages {
            self.client.remove(path).await?;
        }
        Ok(())
    }

    /// The number of the oldest message, and the one that the next will have.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn range(&self) -> Result<(i64, i64), ClientError> {
        self.client.ensure(&self.messages(), Life::Persistent).await?;
        let messages = self.client.stat(&self.messages(), false).await?.unwrap_or_default();
        Ok((*present(&messages).start(), given(&messages)))
    }

    /// Waits for the message with this number, or for the first behind it if it is not kept any more; or until `give_up`, then it is
    /// `None`.
    ///
    /// # Errors
    /// When the server refuses.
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

    /// Reads by a name, which remembers how far it has come. Waits while somebody else does, or until `give_up`: then it is `None`.
    ///
    /// # Errors
    /// When the server refuses.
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
            text => Some(text.parse().map_err(|_| ClientError::nonsense(&path, format!("{text:?} is no offset")))?),
        };
        Ok(Some(Subscription { client: self.client.clone(), path, held, next, version }))
    }
}

/// A name's place in a topic, while it is ours.
pub struct Subscription {
    client: Client,
    path: String,
    /// Nobody else reads by this name meanwhile.
    pub held: Ephemerals,
    /// The number of the next message; `None` for a new name.
    pub next: Option<i64>,
    version: i32,
}

impl Subscription {
    /// Remembers that everything before `next` was read.
    ///
    /// # Errors
    /// When the server refuses, or the name is read by somebody else by now.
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
                // What made it another version may be ours.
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
        // Ten were created and four deleted, which makes 14 changes.
        let stat = Stat { cversion: 14, num_children: 6, ..Stat::default() };
        assert_eq!((given(&stat), present(&stat)), (10, 4..=9));
        assert!(present(&Stat::default()).is_empty());
    }
}
