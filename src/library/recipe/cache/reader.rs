//! Reads the znodes of a subtree that have changed.
//!
//! A server sends a watch event before any reply that reflects its transaction. If no event is waiting after a reply,
//! everything that was read so far is therefore still current as of that reply, and forms a consistent batch. A deleted
//! znode is read too, because only a reply proves that all events of its transaction have arrived.
//!
//! The reader works in *rounds*: it reads the znodes for which events have arrived, and repeats that until no further
//! event is waiting. A transaction may also create or delete znodes that cause no event, because the client may not
//! read them. Each round therefore includes a [`Count`]. If the count disagrees with the result, the whole subtree is
//! read.
//!
//! Paths are relative to the root, whose own path is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use client::{Client, ClientError, Code, Events, WatchEvent, WatchScope, Watcher};
use futures_lite::future;
use ids::Millis;
use proto::record::SET_WATCH;

use super::batch::{Batch, ZnodeState};
use super::census::{Census, Count, PendingContents};
use super::{ROUNDS_MAX, Snapshot};
use crate::paths::{SUBTREE_ROOT, absolute, relative};
use crate::reads::{data_requests, decode_znode};
use crate::recovery::lacks_persistent_watches;
use crate::view::{Depth, visited_znode, walk_subtree};

/// The interval between checks for changes that cause no event.
pub(super) const RECHECK_INTERVAL_MS: i64 = 5_000;
/// The time between two periodic counts of the znodes is at least this multiple of the time that one count takes.
/// ZooKeeper scans its whole tree for a count. With this factor, one idle cache uses at most 1/10,000 of a server's
/// CPU, and 1,000 idle caches at most a tenth.
const COUNT_INTERVAL_FACTOR: i64 = 10_000;

/// Follows one subtree. It cannot be used after an error or a cancelled call.
pub(super) struct Reader<'a> {
    client: &'a Client,
    root: &'a str,
    depth: Depth,
    watch: Watch,
    /// The znodes that have changed since they were read.
    stale: BTreeSet<String>,
    needs_full_read: bool,
    /// Whether the znodes must be counted even if no event has arrived.
    needs_count: bool,
    census: Census,
    /// The duration of the fastest round so far, as an estimate of what a periodic check costs. Full reads are included
    /// only with one-time watches, where the check is a full read. `None` before the first such round.
    round_min_ms: Option<i64>,
    /// When the last round began.
    counted_at: Millis,
}

/// How the reader learns of changes.
enum Watch {
    Persistent(Watcher),
    /// For servers without persistent watches: every read sets a one-time watch, which lasts until the session ends.
    OneTime {
        events: Events,
        session: i64,
    },
}

impl Watch {
    async fn one_time(client: &Client, root: &str) -> Result<Watch, ClientError> {
        Ok(Watch::OneTime {
            events: client.chroot(root)?.events(),
            session: client.connected().await?,
        })
    }
}

impl<'a> Reader<'a> {
    /// Sets the watch on the subtree at `root`. The first call of [`read_changes`](Reader::read_changes) reads it.
    pub(crate) async fn start(client: &'a Client, root: &'a str, depth: Depth) -> Result<Reader<'a>, ClientError> {
        let watch = match client.watch(root, WatchScope::Subtree).await {
            Err(error) if lacks_persistent_watches(&error) => Watch::one_time(client, root).await?,
            watcher => Watch::Persistent(watcher?),
        };
        Ok(Reader {
            client,
            root,
            depth,
            watch,
            stale: BTreeSet::new(),
            needs_full_read: true,
            needs_count: false,
            census: Census::default(),
            round_min_ms: None,
            counted_at: client.now(),
        })
    }

    /// Reads the changes to `published` that were reported before the call, if there are any. The first batch is the
    /// whole subtree.
    pub(crate) async fn read_changes(&mut self, published: &Snapshot) -> Result<Option<Batch>, ClientError> {
        self.client.connected().await?;
        let needs_count = take(&mut self.needs_count);
        let mut batch = Batch::default();
        let contents = PendingContents {
            published,
            batch: &batch,
        };
        let is_up_to_date = self.catch_up_with_events(&contents).await?;
        if is_up_to_date && !needs_count {
            return Ok(None);
        }

        for _ in 0..ROUNDS_MAX {
            let count = Box::pin(self.read_round(published, &mut batch)).await?;
            let contents = PendingContents {
                published,
                batch: &batch,
            };
            let is_up_to_date = self.catch_up_with_events(&contents).await?;
            if !is_up_to_date {
                continue;
            }

            let has_all_znodes = self.census.reconcile(count, &contents);
            if has_all_znodes {
                if batch.znodes.is_empty() && published.is_consistent {
                    return Ok(None);
                }
                batch.is_consistent = true;
                return Ok(Some(batch));
            }
            self.needs_full_read = true;
        }

        // The subtree has changed during every round, so the batch is published without being consistent.
        Ok(Some(batch))
    }

    /// Tries the denied znodes again. If one has become readable or is gone, the next batch is the whole subtree.
    pub(crate) async fn retry_denied(&mut self, published: &Snapshot) -> Result<(), ClientError> {
        let states = self.read_znodes(published.denied.iter().cloned().collect()).await?;
        if states.iter().any(|(_, state)| !state.is_denied()) {
            self.needs_full_read = true;
        }
        Ok(())
    }

    /// Makes the next call of [`read_changes`](Reader::read_changes) count the znodes, even if no event has arrived.
    /// With one-time watches, that call reads the whole subtree instead. A server removes a one-time watch even if an
    /// ACL makes it withhold the event, so the watches have to be set again.
    pub(crate) fn request_count(&mut self) {
        self.needs_count = true;
        if self.uses_one_time_watches() {
            self.needs_full_read = true;
        }
    }

    /// Returns whether a periodic check may count the znodes.
    pub(crate) fn is_count_due(&self) -> bool {
        let interval_ms = self.round_min_ms.unwrap_or(0).saturating_mul(COUNT_INTERVAL_FACTOR);
        self.client.now() >= self.counted_at.plus(interval_ms)
    }

    /// Adds the stale znodes to `batch`, or replaces it by the whole subtree.
    async fn read_round(&mut self, published: &Snapshot, batch: &mut Batch) -> Result<Count, ClientError> {
        let contents = PendingContents { published, batch };
        let stale: Vec<String> = take(&mut self.stale).into_iter().collect();
        self.counted_at = self.client.now();
        // A znode that has become readable may have children that are not known yet.
        let has_denied_changed = stale.iter().any(|path| contents.is_denied(path));
        let needs_full_read = take(&mut self.needs_full_read);
        if needs_full_read || has_denied_changed {
            batch.znodes = self.read_subtree().await?;
            batch.is_full = true;
            self.census.on_full_read();
            if self.uses_one_time_watches() {
                self.record_round();
            }
            return self.count().await;
        }

        let (states, count) = future::try_zip(self.read_znodes(stale), self.count()).await?;
        self.census.on_partial_read();
        self.record_round();
        // The children of a znode that has become unreadable are left out too.
        if states.iter().any(|(_, state)| state.is_denied()) {
            self.needs_full_read = true;
        }
        batch.znodes.extend(states);
        Ok(count)
    }

    /// Records the duration of the round that has just ended, which sets the interval between periodic counts.
    fn record_round(&mut self) {
        let round_ms = self.client.now().to_i64() - self.counted_at.to_i64();
        self.round_min_ms = Some(self.round_min_ms.map_or(round_ms, |fastest| fastest.min(round_ms)));
    }

    async fn count(&self) -> Result<Count, ClientError> {
        if self.uses_one_time_watches() {
            Ok(Count::Unavailable)
        } else {
            Count::read(self.client, self.root, self.depth).await
        }
    }

    /// Takes the waiting events, and returns whether nothing has to be read.
    async fn catch_up_with_events(&mut self, contents: &PendingContents<'_>) -> Result<bool, ClientError> {
        match self.take_events().await {
            // The session has moved to another kind of server.
            Err(error) if lacks_persistent_watches(&error) => {
                self.watch = Watch::one_time(self.client, self.root).await?;
                self.needs_full_read = true;
            }
            taken => taken?,
        }
        // Ignore events for znodes below an unreadable one, which are not cached. A round for such an event would only
        // find that the count has changed, and would then read the whole subtree.
        self.stale.retain(|path| !contents.is_below_denied(path));
        Ok(!self.needs_full_read && self.stale.is_empty())
    }

    /// Takes the waiting events. Marks their znodes as stale, or asks for a full read if they do not show all changes.
    async fn take_events(&mut self) -> Result<(), ClientError> {
        match &mut self.watch {
            Watch::Persistent(watcher) => {
                while let Some(event) = watcher.try_next().await? {
                    let WatchEvent::Changed(event) = event else {
                        self.needs_full_read = true;
                        continue;
                    };
                    let below = relative(self.root, &event.path);
                    if self.depth == Depth::All || !below.contains('/') {
                        self.stale.insert(below.to_owned());
                    }
                }
            }
            Watch::OneTime { events, session } => {
                let current = self.client.connected().await?;
                let event_count = std::iter::from_fn(|| events.take()).count();
                let has_lost_watches = current != *session;
                if event_count > 0 || has_lost_watches {
                    self.needs_full_read = true;
                }
                *session = current;
            }
        }
        Ok(())
    }

    /// Reads the whole subtree.
    async fn read_subtree(&self) -> Result<BTreeMap<String, ZnodeState>, ClientError> {
        // A new session may be on a server that is behind what the cache has already published.
        match self.client.sync(self.root).await {
            Err(error) if error.is(Code::NotReadOnly) => {}
            synced => synced?,
        }

        if self.uses_one_time_watches() {
            // Only `exists` can set a watch on a missing znode.
            match self.client.exists(self.root, SET_WATCH).await {
                Err(error) if !error.is(Code::NoAuth) => return Err(error),
                _ => {}
            }
        }

        let mut znodes = BTreeMap::new();
        znodes.insert(SUBTREE_ROOT.to_owned(), ZnodeState::Absent);
        let mut walk = walk_subtree(self.client, self.root, self.depth, self.uses_one_time_watches());
        loop {
            match walk.next_node().await {
                Ok(Some(visit)) => {
                    let (path, znode) = visited_znode(visit);
                    znodes.insert(path, ZnodeState::Present(znode));
                }
                Ok(None) => return Ok(znodes),
                Err(ClientError::Refused { code, path }) if code == Code::NoAuth => {
                    znodes.insert(relative(self.root, &path).to_owned(), ZnodeState::Denied);
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_znodes(&self, znodes: Vec<String>) -> Result<Vec<(String, ZnodeState)>, ClientError> {
        let paths: Vec<_> = znodes.iter().map(|below| self.path(below)).collect();
        let requests = data_requests(&paths, self.uses_one_time_watches());
        let replies = self.client.read_all(&requests, &paths).await;

        let mut states = Vec::with_capacity(znodes.len());
        for ((below, path), reply) in znodes.into_iter().zip(&paths).zip(replies) {
            let state = match reply {
                Ok(Some(reply)) => ZnodeState::Present(decode_znode(&reply.record, path)?),
                Ok(None) => ZnodeState::Absent,
                Err(error) if error.is(Code::NoAuth) => ZnodeState::Denied,
                Err(error) => return Err(error),
            };
            states.push((below, state));
        }
        Ok(states)
    }

    fn path(&self, below: &str) -> String {
        absolute(self.root, below)
    }

    fn uses_one_time_watches(&self) -> bool {
        matches!(self.watch, Watch::OneTime { .. })
    }
}
