//! A queue of items with priorities, in the layout of kazoo's LockingQueue.
//!
//! Flow       `push` -> an entry;  `take` -> an ephemeral node of the same name says who has it -> [`Item::done`] deletes both, or
//!            [`Item::put_back`] the latter only.
//! Invariant  an item is there until somebody says that it is done. One whose taker dies comes back with the end of his session, so
//!            that it is worked on at least once, and by one at a time.

use std::collections::{HashSet, VecDeque};

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CommitError, Life, delete};
use futures_lite::future;
use ids::Millis;
use tree::code::Code;

use crate::ephemerals::{Ephemerals, number};
use crate::once::{Once, OnceError};

/// The priority of most items. Lower ones come first.
pub const PRIORITY: u16 = 100;
/// The last priority that there is.
pub const PRIORITY_MAX: u16 = 999;
/// Items over which nothing is put into a queue: with some 40,000 names a list of them comes near to what clients with ZooKeeper's
/// default `jute.maxbuffer` take, and then nobody can take any.
pub const ITEMS_MAX: i32 = 30_000;
/// A producer that has looked how many items wait may fill such a part of the room before it looks again: together, so many
/// producers keep to [`ITEMS_MAX`], and near to it everybody looks each time.
const PRODUCERS: usize = 256;
/// How long an item that is more urgent may wait for those that a taker knows of, ms: a list of a long queue takes time.
const URGENT_MS: i64 = 100;
/// Before a priority in an entry's name.
const ENTRY: &str = "entry-";

/// See the head of the file.
pub struct Queue {
    client: Client,
    path: String,
    once: Once,
    owner: String,
    /// Entries that were there when we looked last, in the order in which they are taken.
    known: VecDeque<String>,
    /// What had happened by then, and when that was.
    looked: (u64, Millis),
    /// Items that may be put into the queue before we look how many wait.
    until_look: usize,
}

/// An entry, for whoever looks at a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Lower ones come first.
    pub priority: u16,
    /// Of one priority, lower ones come first.
    pub number: i64,
    /// Its node.
    pub name: String,
    /// Somebody has it.
    pub is_taken: bool,
}

/// An item that is ours.
pub struct Item {
    client: Client,
    entry: String,
    /// What was put into the queue.
    pub data: Vec<u8>,
    /// The node that says so.
    pub taken: Ephemerals,
}

fn entry(name: &str, is_taken: bool) -> Entry {
    let priority = name.strip_prefix(ENTRY).and_then(|rest| rest.get(..3)?.parse().ok());
    let priority = priority.unwrap_or(PRIORITY);
    Entry { priority, number: number(name).unwrap_or_default(), name: name.to_owned(), is_taken }
}

impl Queue {
    /// The queue of a node.
    pub fn new(client: &Client, path: &str, owner: &str) -> Queue {
        Queue {
            client: client.clone(),
            path: path.to_owned(),
            once: Once::new(client, path),
            owner: owner.to_owned(),
            known: VecDeque::new(),
            looked: (0, client.now()),
            until_look: 0,
        }
    }

    fn entries(&self) -> String {
        format!("{}/entries", self.path)
    }

    fn taken(&self) -> String {
        format!("{}/taken", self.path)
    }

    /// Puts all items into the queue, or none; each once.
    ///
    /// # Errors
    /// When the queue is full, the server refuses, or nobody can say any more whether it was done.
    pub async fn push(&mut self, items: &[&[u8]], priority: u16) -> Result<(), ClientError> {
        let entries = self.entries();
        self.until_look = self.until_look.saturating_sub(items.len());
        if self.until_look == 0 {
            let waiting = self.client.stat(&entries, false).await?.unwrap_or_default().num_children;
            if waiting as usize + items.len() > ITEMS_MAX as usize {
                let problem = format!("the queue is full: it has {waiting} items, and {ITEMS_MAX} may wait");
                return Err(ClientError::nonsense(&self.path, problem));
            }
            self.until_look = (ITEMS_MAX - waiting) as usize / PRODUCERS;
        }
        let path = format!("{entries}/{ENTRY}{:03}-", priority.min(PRIORITY_MAX));
        let ops: Vec<_> =
            items.iter().map(|item| self.client.create_op(path.as_str(), item, Life::PersistentSequential)).collect();
        loop {
            match self.once.commit(&ops).await {
                Ok(_) => return Ok(()),
                Err(OnceError::Refused { code, .. }) if code == Code::NoNode.to_i32() => self.ensure().await?,
                Err(error) => return Err(error.about(&self.path)),
            }
        }
    }

    async fn ensure(&self) -> Result<(), ClientError> {
        self.client.ensure(&self.entries(), Life::Persistent).await?;
        self.client.ensure(&self.taken(), Life::Persistent).await
    }

    /// All items, in the order in which they are taken.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn list(&self, watch: bool) -> Result<Vec<Entry>, ClientError> {
        let (taken, entries) = (self.taken(), self.entries());
        let (taken, names) =
            future::zip(self.client.children(&taken, watch), self.client.children(&entries, watch)).await;
        let (taken, names) = (taken?.unwrap_or_default(), names?.unwrap_or_default());
        let taken: HashSet<String> = taken.into_iter().collect();
        let mut entries: Vec<Entry> = names.iter().map(|name| entry(name, taken.contains(name))).collect();
        entries.sort_unstable();
        Ok(entries)
    }

    /// Waits for an item, or until `give_up`: then it is `None`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn take(&mut self, give_up: Option<Millis>) -> Result<Option<Item>, ClientError> {
        self.client.prepare_lease();
        loop {
            let happened = self.client.happened();
            let has_news = happened > self.looked.0 && self.client.now() >= self.looked.1.plus(URGENT_MS);
            if self.known.is_empty() || has_news {
                self.looked = (happened, self.client.now());
                let free = self.list(true).await?.into_iter().filter(|entry| !entry.is_taken);
                self.known = free.map(|entry| entry.name).collect();
            }
            while let Some(name) = self.known.pop_front() {
                if let Some(item) = self.try_take(&name).await? {
                    return Ok(Some(item));
                }
            }
            if self.client.stat(&self.entries(), false).await?.is_none() {
                // What is missing cannot be watched.
                self.ensure().await?;
            } else if !self.client.happened_until(self.looked.0, give_up).await {
                return Ok(None);
            }
        }
    }

    /// `None` if somebody was faster.
    async fn try_take(&self, name: &str) -> Result<Option<Item>, ClientError> {
        let (entry, path) = (format!("{}/{name}", self.entries()), format!("{}/{name}", self.taken()));
        let Some(taken) = Ephemerals::claim(&self.client, &path, &self.owner).await? else { return Ok(None) };
        match self.client.get(&entry, false).await? {
            Some(node) => {
                let is_ours = taken.confirm().await?;
                Ok(is_ours.then(|| Item { client: self.client.clone(), entry, data: node.data, taken }))
            }
            None => {
                // It was done between our look and our word.
                taken.remove().await;
                Ok(None)
            }
        }
    }
}

impl Item {
    /// Takes it out of the queue. False if it was ours no longer, and somebody else works on it.
    ///
    /// # Errors
    /// When the server refuses, or nobody can say any more whether it was done.
    pub async fn done(self) -> Result<bool, ClientError> {
        let (taken, mut is_certain) = (&self.taken.paths()[0], true);
        while self.client.session() == Some(self.taken.session()) {
            match self.client.commit(vec![delete(taken.as_str()), delete(self.entry.as_str())]).await {
                Ok(_) => return Ok(true),
                Err(CommitError::Refused { code, .. }) if code == Code::NoNode.to_i32() => return Ok(false),
                Err(CommitError::Refused { code, .. }) => return Err(ClientError::refused(code, &self.entry)),
                Err(CommitError::SessionLost) => {}
                Err(CommitError::Unknown) => {
                    is_certain = false;
                    self.client.sync(taken).await?;
                    let is_gone = self.client.stat(taken, false).await?.is_none();
                    // Ours as long as the session lives: if it is gone, then with the entry.
                    if self.client.session() == Some(self.taken.session()) {
                        if is_gone {
                            return Ok(true);
                        }
                        is_certain = true;
                    }
                }
            }
        }
        if is_certain { Ok(false) } else { Err(ClientError::Unknown) }
    }

    /// Gives it to the next who wants one.
    pub async fn put_back(self) {
        // If our claim was deleted, the node may be the claim of the next taker.
        if self.taken.during_session(self.taken.exist(false)).await != Some(Ok(false)) {
            self.taken.remove().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_items_come_first_then_old_ones() {
        let names = ["entry-100-0000000001", "entry-100-0000000000", "entry-005-0000000007", "foreign"];
        let mut entries: Vec<Entry> = names.iter().map(|name| entry(name, false)).collect();
        entries.sort_unstable();
        let sorted: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(sorted, [names[2], names[1], names[3], names[0]]);
    }
}
