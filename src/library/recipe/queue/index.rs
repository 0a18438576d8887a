//! A consumer's sorted copy of a queue's entries.
//!
//! The entries are listed once. After that, a persistent watch reports each entry that is created or deleted, so the
//! cost of an item does not depend on the length of the queue. If the server has no such watch, the entries
//! are listed for each item.
//!
//! Invariant: the entries are listed again if an event may have been missed.

use std::collections::BTreeSet;
use std::ops::Bound;

use client::{Change, Client, ClientError, WatchEvent, WatchScope, Watcher};
use proto::record::SET_WATCH;

use super::{Entry, parse_entry};
use crate::recovery::lacks_persistent_watches;

/// The entries of one queue, in the order in which they are taken. Claims are not tracked.
pub(super) struct EntryIndex {
    client: Client,
    /// The parent of the entries.
    path: String,
    entries: BTreeSet<Entry>,
    updates: Updates,
    /// Whether the entries must be listed. It stays set if the listing is cancelled or fails.
    is_stale: bool,
}

/// How the index learns of changes.
enum Updates {
    NotStarted,
    Watcher(Box<Watcher>),
    /// The server has no persistent watches, so the entries are listed for each item.
    Listings,
}

impl EntryIndex {
    /// Creates an empty index of the entries below `path`. The first call of [`next`](EntryIndex::next) lists them.
    pub(crate) fn new(client: &Client, path: String) -> EntryIndex {
        EntryIndex {
            client: client.clone(),
            path,
            entries: BTreeSet::new(),
            updates: Updates::NotStarted,
            is_stale: true,
        }
    }

    /// Returns the entry that follows `previous`, or the first entry.
    pub(crate) async fn next(&mut self, previous: Option<&Entry>) -> Result<Option<Entry>, ClientError> {
        match self.apply_events().await {
            Err(error) if lacks_persistent_watches(&error) => {
                self.updates = Updates::Listings;
                self.is_stale = true;
            }
            applied => applied?,
        }

        let needs_listings = matches!(self.updates, Updates::Listings);
        if self.is_stale || (needs_listings && previous.is_none()) {
            // An event from before the listing may still be applied later. That is harmless, because the event of any
            // newer change to the same entry follows it.
            let names = self.list(needs_listings).await?;
            self.entries = names.iter().map(|name| parse_entry(name)).collect();
            self.is_stale = false;
        }
        let start = previous.map_or(Bound::Unbounded, Bound::Excluded);
        Ok(self.entries.range((start, Bound::Unbounded)).next().cloned())
    }

    /// Returns the highest sequence number of the entries.
    pub(crate) fn highest_number(&self) -> Option<i64> {
        self.entries.iter().map(|entry| entry.number).max()
    }

    /// Forgets an entry that does not exist.
    pub(crate) fn remove(&mut self, entry: &Entry) {
        self.entries.remove(entry);
    }

    /// Returns the names of the entries. If `watch` is true, sets a one-time watch for any change to them.
    async fn list(&self, watch: bool) -> Result<Vec<String>, ClientError> {
        loop {
            if let Some(names) = self.client.children(&self.path, watch).await? {
                return Ok(names);
            }
            if !watch {
                return Ok(Vec::new());
            }
            // A child watch cannot be set on a missing znode, so watch for its creation.
            if self.client.exists(&self.path, SET_WATCH).await?.is_none() {
                return Ok(Vec::new());
            }
        }
    }

    async fn apply_events(&mut self) -> Result<(), ClientError> {
        if let Updates::NotStarted = self.updates {
            let watcher = self.client.watch(&self.path, WatchScope::Subtree).await?;
            self.updates = Updates::Watcher(Box::new(watcher));
        }
        let Updates::Watcher(watcher) = &mut self.updates else {
            return Ok(());
        };

        while let Some(event) = watcher.try_next().await? {
            let WatchEvent::Changed(event) = event else {
                self.is_stale = true;
                continue;
            };
            let Some((parent, name)) = event.path.rsplit_once('/') else {
                continue;
            };

            if parent != self.path {
                continue;
            }
            match event.change {
                Change::Created => {
                    self.entries.insert(parse_entry(name));
                }
                Change::Deleted => {
                    self.entries.remove(&parse_entry(name));
                }
                Change::Data | Change::Children => {}
            }
        }
        Ok(())
    }
}
