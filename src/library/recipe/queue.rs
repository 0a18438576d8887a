//! A priority queue, in the layout of kazoo's LockingQueue.
//!
//! `push` creates an entry. `take` claims it with an ephemeral znode of the same name. [`Item::done`] deletes both
//! znodes, and [`Item::put_back`] deletes only the claim.
//!
//! Invariant: an item stays in the queue until it is marked as done. If its consumer crashes, the item becomes
//! available when that session ends. Each item is therefore processed at least once, and by one consumer at a time.

mod index;
mod stagger;

use std::collections::HashSet;

use client::internal::{Attempts, MultiError, delete};
use client::{Client, ClientError, CreateMode};
use futures_lite::future;
use ids::Millis;
use proto::record::{NO_WATCH, SET_WATCH};
use tree::code::Code;

use crate::acl::creator_below;
use crate::acl::removal::check_any_may_delete;
use crate::ephemerals::{Ephemerals, Ownership, sequence_number};
use crate::once::{ExactlyOnce, OnceError};
use crate::paths::{child, or_root};
use crate::recovery::waiting;
use crate::sequence::catch_up;
use index::EntryIndex;
use stagger::Stagger;

/// The default priority. Lower values come first.
pub const PRIORITY: u16 = 100;
/// The highest priority value, which is taken last.
pub const PRIORITY_MAX: u16 = 999;
/// The maximum number of items in a queue. At about 40,000 items, the list of names would approach the default
/// `jute.maxbuffer` of ZooKeeper clients, and no consumer could take any.
pub const ITEMS_MAX: i32 = 30_000;
/// The number of concurrent producers that together stay within [`ITEMS_MAX`]. A producer does not check the queue's
/// length on every push. After a check, it may fill the free space divided by this number before it checks again, so
/// near the limit every push checks.
const PRODUCERS_MAX: usize = 256;
/// After losing this many races with one listing of the claims, a consumer waits and lists them again. Otherwise a crowd
/// would move from entry to entry together, and all but one would lose each race.
const LOST_RACES_MAX: usize = 2;
/// The prefix before the priority in an entry's name.
const ENTRY: &str = "entry-";
/// The number of digits of the priority in an entry's name.
const PRIORITY_DIGITS: usize = 3;

/// A handle to a distributed priority queue.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_recipe::client::{Client, ClientError};
/// use ringkeeper_recipe::queue::Queue;
///
/// # async fn example(client: &Client) -> Result<(), ClientError> {
/// let mut queue = Queue::new(client, "/jobs", "host-1");
/// let priority = 100;
/// queue.push(&["resize photo 17".as_bytes()], priority).await?;
///
/// // Without a deadline, this waits for an item.
/// if let Some(item) = queue.take(None).await? {
///     println!("working on {}", String::from_utf8_lossy(&item.data));
///     item.done().await?;
/// }
/// # Ok(())
/// # }
/// ```
pub struct Queue {
    client: Client,
    path: String,
    once: ExactlyOnce,
    owner: String,
    index: EntryIndex,
    stagger: Stagger,
    /// How many more items may be pushed before the queue's length is checked again.
    until_length_check: usize,
}

/// An entry in a queue listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The priority. Lower values come first.
    pub priority: u16,
    /// The sequence number. Within one priority, lower numbers come first.
    pub number: i64,
    /// The name of the znode.
    pub name: String,
    /// Whether a consumer has claimed the entry.
    pub is_taken: bool,
}

/// An item that this client has claimed.
pub struct Item {
    client: Client,
    entry_path: String,
    /// The item's data.
    pub data: Vec<u8>,
    /// The ephemeral znode that holds the claim.
    pub taken: Ephemerals,
}

/// Parses the name of an entry, which counts as unclaimed. A name in another format gets the default priority.
fn parse_entry(name: &str) -> Entry {
    Entry {
        priority: priority_of(name).unwrap_or(PRIORITY),
        number: sequence_number(name).unwrap_or_default(),
        name: name.to_owned(),
        is_taken: false,
    }
}

fn priority_of(name: &str) -> Option<u16> {
    let digits = name.strip_prefix(ENTRY)?.get(..PRIORITY_DIGITS)?;
    digits.parse().ok()
}

impl Queue {
    /// Creates a handle for the queue at `path`.
    pub fn new(client: &Client, path: &str, owner: &str) -> Queue {
        Queue {
            client: client.clone(),
            path: or_root(path).to_owned(),
            once: ExactlyOnce::new(client, path),
            owner: owner.to_owned(),
            index: EntryIndex::new(client, child(path, "entries")),
            stagger: Stagger::default(),
            until_length_check: 0,
        }
    }

    fn entries_path(&self) -> String {
        child(&self.path, "entries")
    }

    fn claims_path(&self) -> String {
        child(&self.path, "taken")
    }

    /// Pushes the items atomically and exactly once.
    ///
    /// # Errors
    /// If the queue is full, the server rejects a request, or the outcome can no longer be determined.
    pub async fn push(&mut self, items: &[&[u8]], priority: u16) -> Result<(), ClientError> {
        let entries = self.entries_path();
        self.reserve(&entries, items.len()).await?;

        let priority = priority.min(PRIORITY_MAX);
        let path = format!("{entries}/{ENTRY}{priority:0PRIORITY_DIGITS$}-");
        let mode = CreateMode::PersistentSequential;
        let mut has_caught_up = false;
        loop {
            let creator = creator_below(&self.client, &self.path).await?;
            let creates = items.iter().map(|item| creator.create_op(path.as_str(), item, mode));
            let ops: Vec<_> = creates.collect();
            match self.once.commit_as(&creator, &ops).await {
                Ok(_) => return Ok(()),
                Err(OnceError::Refused { code, .. }) if code == Code::NoNode => self.create_parents().await?,
                // The sequence counter is behind the existing entries, as in a copy of the queue.
                Err(OnceError::Refused { code, .. }) if code == Code::NodeExists && !has_caught_up => {
                    catch_up(&self.client, &entries).await?;
                    has_caught_up = true;
                }
                Err(error) => return Err(error.into_client_error(&self.path)),
            }
        }
    }

    /// Fails if `count` more items do not fit below `entries`, or no consumer could remove them. It checks that only
    /// once this producer has used up its part of the free space.
    async fn reserve(&mut self, entries: &str, count: usize) -> Result<(), ClientError> {
        self.until_length_check = self.until_length_check.saturating_sub(count);
        if self.until_length_check > 0 {
            return Ok(());
        }

        let read_stat = self.client.exists(entries, NO_WATCH);
        let check_acl = check_any_may_delete(&self.client, entries);
        let (stat, ()) = Box::pin(future::try_zip(read_stat, check_acl)).await?;
        let len = stat.unwrap_or_default().num_children;
        if len as usize + count > ITEMS_MAX as usize {
            let problem = format!("the queue is full: it has {len} items, and the limit is {ITEMS_MAX}");
            return Err(ClientError::invalid_data(&self.path, problem));
        }
        self.until_length_check = (ITEMS_MAX - len) as usize / PRODUCERS_MAX;
        Ok(())
    }

    async fn create_parents(&self) -> Result<(), ClientError> {
        let creator = creator_below(&self.client, &self.path).await?;
        creator.ensure(&self.entries_path(), CreateMode::Persistent).await?;
        creator.ensure(&self.claims_path(), CreateMode::Persistent).await
    }

    /// Lists all entries, in the order in which they are taken.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn list(&self, watch: bool) -> Result<Vec<Entry>, ClientError> {
        let claims_path = self.claims_path();
        let entries_path = self.entries_path();
        let (claims, names) = future::zip(
            self.client.children(&claims_path, watch),
            self.client.children(&entries_path, watch),
        )
        .await;
        let claims: HashSet<String> = claims?.unwrap_or_default().into_iter().collect();
        let names = names?.unwrap_or_default();

        let mut entries: Vec<Entry> = names.iter().map(|name| parse_entry(name)).collect();
        for entry in &mut entries {
            entry.is_taken = claims.contains(&entry.name);
        }
        entries.sort_unstable();
        Ok(entries)
    }

    /// Waits for an item and claims it. Returns `None` if `deadline` passes first.
    ///
    /// The first call lists the queue, and sets a watch on it that lasts as long as this handle. Use one handle for
    /// many items, because later calls do not depend on the length of the queue.
    ///
    /// # Errors
    /// If the server rejects a request, or every attempt loses its connection.
    pub async fn take(&mut self, deadline: Option<Millis>) -> Result<Option<Item>, ClientError> {
        self.client.prepare_lease();
        let client = waiting(&self.client, deadline);
        loop {
            match self.wait_for_item(&client, deadline).await {
                Err(ClientError::Unreachable { .. }) if deadline.is_none() => {
                    client.connected().await?;
                }
                result => return result,
            }
        }
    }

    /// Waits for an item, and claims it. The claim is made with the handle `claimant`, which waits through an outage if
    /// there is no deadline. A request that timed out instead could leave a claim that no consumer knows about.
    async fn wait_for_item(
        &mut self,
        claimant: &Client,
        deadline: Option<Millis>,
    ) -> Result<Option<Item>, ClientError> {
        let client = self.client.clone();
        let mut is_last_try = false;
        // The entries above this number have appeared during a wait, and were not left to other consumers yet.
        let mut new_above = None;
        'look: loop {
            let mut change = client.next_change();
            change.include(&self.claims_path());
            change.include_with_children(&self.entries_path());
            let Some(claims) = claimant.children(&self.claims_path(), SET_WATCH).await? else {
                // A child watch cannot be set on a missing znode.
                self.create_parents().await?;
                continue;
            };

            let claims: HashSet<String> = claims.into_iter().collect();
            let mut previous = None;
            let mut lost_races = 0;
            while let Some(entry) = self.index.next(previous.as_ref()).await? {
                if !claims.contains(&entry.name) {
                    let is_new = new_above.is_some_and(|number| entry.number > number);
                    if (is_new || lost_races >= LOST_RACES_MAX) && self.has_time_to_defer(deadline) {
                        new_above = self.index.highest_number();
                        client.sleep_until(client.now().plus(self.stagger.delay_ms())).await;
                        continue 'look;
                    }
                    if let Some(item) = self.try_take(claimant, &entry).await? {
                        return Ok(Some(item));
                    }
                    lost_races += 1;
                }
                previous = Some(entry);
            }

            new_above = Some(i64::MIN);
            let has_changed = change.wait_until(deadline).await;
            if !has_changed {
                if is_last_try {
                    return Ok(None);
                }
                is_last_try = true;
                // The deadline has passed without a change, but a stalled connection or a lagging server would look the
                // same. Sync and look once more before reporting that the queue is empty.
                self.client.sync(&self.path).await?;
            }
        }
    }

    /// Returns whether this consumer has a delay, which would end before `deadline`.
    fn has_time_to_defer(&self, deadline: Option<Millis>) -> bool {
        let delay_ms = self.stagger.delay_ms();
        delay_ms > 0 && deadline.is_none_or(|deadline| self.client.now().plus(delay_ms) < deadline)
    }

    /// Tries to claim an entry. Returns `None` if another consumer was first.
    async fn try_take(&mut self, claimant: &Client, wanted: &Entry) -> Result<Option<Item>, ClientError> {
        let name = &wanted.name;
        let entry_path = format!("{}/{name}", self.entries_path());
        let claim_path = format!("{}/{name}", self.claims_path());
        let creator = creator_below(claimant, &self.path).await?;
        let zxid_before = claimant.last_zxid_seen();
        let Some(taken) = Ephemerals::claim(&creator, &claim_path, &self.owner).await? else {
            self.stagger
                .on_lost(claimant.last_zxid_seen().saturating_sub(zxid_before));
            return Ok(None);
        };
        let Some(node) = claimant.get(&entry_path, NO_WATCH).await? else {
            // Another consumer finished the item between our listing and our claim.
            self.stagger.on_lost(taken.token().saturating_sub(zxid_before));
            self.index.remove(wanted);
            taken.remove().await;
            return Ok(None);
        };

        let cleanup = taken.remove_on_drop();
        let is_ours = taken.confirm().await?;
        cleanup.disarm();
        if !is_ours {
            return Ok(None);
        }
        self.stagger.on_won();
        Ok(Some(Item {
            client: self.client.clone(),
            entry_path,
            data: node.data,
            taken,
        }))
    }
}

impl Item {
    /// Removes the item from the queue. Returns false if the claim was lost, so that another consumer may be processing
    /// it, or if another client has deleted the item.
    ///
    /// # Errors
    /// If the server rejects a request, or the outcome can no longer be determined. If every attempt loses its
    /// connection, the item is put back in the background.
    pub async fn done(self) -> Result<bool, ClientError> {
        // If our claim was deleted, the znode may now be the next consumer's claim.
        let read_claim = self.taken.ownership(&self.client);
        let Some(claim) = self.taken.during_session(read_claim).await else {
            return Ok(false);
        };
        let claim = claim?;
        if claim == Ownership::Lost {
            return Ok(false);
        }

        let session = self.taken.session();
        let mut attempts = Attempts::default();
        while self.client.session() == Some(session) {
            let ops = vec![delete(self.claim_path()), delete(self.entry_path.as_str())];
            match self.client.bound_to(session).multi(ops).await {
                Ok(_) => return Ok(true),
                Err(MultiError::Refused { op: 0, code }) if code == Code::NoNode => return Ok(false),
                Err(MultiError::Refused { code, .. }) if code == Code::NoNode => {
                    // Another client has deleted the entry, and only the claim is left.
                    self.taken.remove().await;
                    return Ok(false);
                }
                Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, &self.entry_path)),
                Err(MultiError::SessionLost) => {}
                Err(MultiError::ConnectionLoss) => {
                    if let Some(is_removed) = self.find_outcome(claim, &mut attempts).await? {
                        return Ok(is_removed);
                    }
                    if claim == Ownership::Unreadable {
                        // The znode that is left may be the next consumer's claim.
                        return Err(ClientError::refused(Code::NoAuth, self.claim_path()));
                    }
                    let put_back = self.taken.remove_on_drop();
                    attempts.check_limit()?;
                    put_back.disarm();
                }
            }
        }
        Ok(false)
    }

    fn claim_path(&self) -> &str {
        &self.taken.paths()[0]
    }

    /// Finds out whether the item has been removed, after the reply to a multi was lost. Returns `None` if the claim is
    /// left, so that the multi must be sent again. Fails with [`ClientError::ConnectionLoss`] if the session ends
    /// first, because a missing claim then proves nothing.
    async fn find_outcome(&self, claim: Ownership, attempts: &mut Attempts) -> Result<Option<bool>, ClientError> {
        let read = async {
            if self.taken.is_left(&self.client, claim, attempts).await? {
                return Ok(None);
            }
            // If the entry is left, another client has deleted the claim, and the multi had no effect.
            let entry = self.client.exists(&self.entry_path, NO_WATCH).await?;
            Ok(Some(entry.is_none()))
        };
        match self.taken.during_session(read).await {
            Some(outcome) if self.taken.has_session() => outcome,
            _ => Err(ClientError::ConnectionLoss),
        }
    }

    /// Releases the claim, so that another consumer can take the item.
    pub async fn put_back(self) {
        self.taken.remove().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_items_come_first_then_old_ones() {
        let newer = "entry-100-0000000001";
        let older = "entry-100-0000000000";
        let urgent = "entry-005-0000000007";
        let foreign = "foreign";
        let names = [newer, older, urgent, foreign];

        let mut entries: Vec<Entry> = names.iter().map(|name| parse_entry(name)).collect();
        entries.sort_unstable();
        let sorted: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(sorted, [urgent, older, foreign, newer]);
    }
}
