//! A local copy of a subtree that keeps itself up to date.
//!
//! A background task reads the subtree once for each connection, and after that only the znodes that change. `reader`
//! does the reading, `census` detects changes that cause no event, and this file stores the results.
//!
//! Invariant: the changes that [`Cache::changed`] has not returned yet are merged per znode. A caller that is slow, or
//! never calls it, therefore costs at most one more copy of the subtree.

mod batch;
mod census;
mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem::{replace, take};
use std::sync::Arc;

use client::{Client, ClientError, Code, Znode};
use futures_lite::future;
use proto::frame::REPLY_TOO_LARGE;

use crate::background::{Background, Shared};
use crate::paths::{SUBTREE_ROOT, absolute, validate, without_outer_slashes};
use crate::recovery::recovering;
use crate::view::{Depth, View, ZnodeChange};
use batch::{Batch, ZnodeState};
use reader::{RECHECK_INTERVAL_MS, Reader};

/// The maximum number of rounds of reads for one update. A round reads the znodes that have changed. If the subtree
/// changes again during every round, the cache publishes a snapshot that is marked as not consistent.
pub(crate) const ROUNDS_MAX: usize = 100;

/// A local copy of a subtree. It follows changes, reconnects and new sessions until it is dropped.
///
/// It uses [`Client::watch`], with its limit on ZooKeeper 3.6 to 3.8. If the server has no persistent watches, each
/// change causes a full read.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_recipe::client::{Client, ClientError};
/// use ringkeeper_recipe::Cache;
/// use ringkeeper_recipe::view::Depth;
///
/// # async fn example(client: &Client) -> Result<(), ClientError> {
/// let settings = Cache::start(client, "/config/shop", Depth::All).await?;
/// loop {
///     if let Some(price) = settings.get("price") {
///         println!("the price is {}", String::from_utf8_lossy(&price.data));
///     }
///     settings.changed().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Cache {
    /// The task that follows the subtree, and the contents that it has read.
    task: Background<Contents>,
}

/// The contents of a [`Cache`] at one time.
///
/// A znode is read when it is created or its data is set. The fields of its `Stat` that describe its children or its
/// ACL are from that time.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    path: String,
    root: Option<Znode>,
    view: View,
    denied: BTreeSet<String>,
    is_consistent: bool,
}

#[derive(Debug, Default)]
struct Contents {
    snapshot: Arc<Snapshot>,
    is_loaded: bool,
    /// How many calls of [`Cache::sync`] have asked for a check, and how many of those checks are complete.
    syncs_requested: u64,
    syncs_done: u64,
    /// For each descendant that has changed since [`Cache::changed`] last returned, the state that the caller last saw.
    /// `None` means that the znode did not exist then.
    reported: BTreeMap<String, Option<Znode>>,
    /// Whether any other part of the snapshot has changed since the last report.
    has_other_change: bool,
    /// Whether the last report was an error from which the cache recovers by itself.
    has_reported_error: bool,
    /// Why the cache is out of date, while a reply is too large to read.
    read_error: Option<ClientError>,
}

impl Cache {
    /// Reads the subtree at `root`, which need not exist, and starts to follow it. It waits during an outage.
    ///
    /// # Errors
    /// If `root` is invalid or cannot be read, the client is closed, or its retry policy gives up.
    pub async fn start(client: &Client, root: &str, depth: Depth) -> Result<Cache, ClientError> {
        validate(root)?;
        let snapshot = Arc::new(Snapshot {
            path: root.to_owned(),
            ..Snapshot::default()
        });
        let background = client.for_background().retrying();
        let root = root.to_owned();
        let task = |shared: Arc<Shared<Contents>>| async move {
            let error = run(&background, &root, depth, &shared).await;
            Err(error)
        };
        let contents = Contents {
            snapshot,
            ..Contents::default()
        };
        let no_cleanup = async {};
        let handle = Background::spawn(client, contents, task, no_cleanup);

        handle.when(Contents::finish_loading).await?;
        Ok(Cache { task: handle })
    }

    /// Returns the znode at `path` below the root. It sends no request.
    ///
    /// The path is always relative to the root, and slashes at its ends are ignored. In a cache of `/shop`, both
    /// `db/url` and `/db/url` mean `/shop/db/url`. For the root itself, use [`Snapshot::root`].
    pub fn get(&self, path: &str) -> Option<Znode> {
        let path = without_outer_slashes(path);
        self.task
            .read(|contents| contents.snapshot.view.znodes().get(path).cloned())
    }

    /// Returns the current contents, or during an outage the last known ones. This copies nothing, but the next change
    /// copies the subtree if the snapshot is still in use.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.task.read(|contents| contents.snapshot.clone())
    }

    /// Waits until the cache has every write that was acknowledged before the call. [`Snapshot::check_access`]
    /// describes the exception.
    ///
    /// # Errors
    /// `NoAuth` while the root may not be read; the cache is then empty. The error of its last read while a child list
    /// is too large; it then keeps its contents. In both cases it recovers by itself.
    ///
    /// Any other error if the cache has stopped. [`get`](Cache::get) and [`snapshot`](Cache::snapshot) then keep
    /// returning its last contents.
    pub async fn sync(&self) -> Result<(), ClientError> {
        let client = self.task.client().retrying();
        let root = self.snapshot().path.clone();
        recovering(&client, || client.sync(&root)).await?;

        let number = self.task.update(|contents| {
            contents.syncs_requested += 1;
            contents.syncs_requested
        });
        let outcome = self.task.when(|contents| contents.sync_outcome(number)).await?;
        outcome?;

        self.task.check()?;
        self.snapshot().check_root_access()
    }

    /// Waits until the contents differ from those at the previous call, or at the start. Returns the changes below the
    /// root, ordered by path. The list is empty if only another part of the [`Snapshot`] has changed.
    ///
    /// Each change is returned to only one caller.
    ///
    /// # Errors
    /// Once if the root has become unreadable (`NoAuth`), or a child list exceeds 64 MiB. The next call waits until the
    /// cache has recovered, and returns what has changed meanwhile.
    ///
    /// Any other error if the cache has stopped, because the client is closed, its retry policy gives up, or a request
    /// is rejected.
    ///
    /// # Cancel safety
    /// No change is lost if the future is dropped.
    pub async fn changed(&self) -> Result<Vec<ZnodeChange>, ClientError> {
        self.task.when(Contents::take_report).await?
    }
}

impl Snapshot {
    /// Returns the root znode, or `None` if it does not exist or may not be read.
    pub fn root(&self) -> Option<&Znode> {
        self.root.as_ref()
    }

    /// Returns the znodes below the root.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns whether the subtree was in exactly this state at some time, so that no transaction is partly visible.
    /// That is false only if it changed again during each of 100 reads in a row.
    pub fn is_consistent(&self) -> bool {
        self.is_consistent
    }

    /// Checks that no znode was left out because of its ACL.
    ///
    /// Servers report neither changes to an ACL nor changes to znodes that the client may not read. The cache notices
    /// that such a znode was created or deleted, but not that its data was set. A cached znode that becomes unreadable
    /// can therefore keep its last readable value until the next connection.
    ///
    /// # Errors
    /// `NoAuth`, with the path of the first such znode.
    pub fn check_access(&self) -> Result<(), ClientError> {
        let Some(below) = self.denied.first() else {
            return Ok(());
        };
        let path = absolute(&self.path, below);
        Err(ClientError::refused(Code::NoAuth, &path))
    }

    /// Returns the path of the cache's root.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    fn check_root_access(&self) -> Result<(), ClientError> {
        if self.denied.contains(SUBTREE_ROOT) {
            self.check_access()
        } else {
            Ok(())
        }
    }
}

/// Follows the subtree through all transient errors, and returns the error that stops the cache.
async fn run(client: &Client, root: &str, depth: Depth, shared: &Shared<Contents>) -> ClientError {
    let is_loaded = || shared.read(|contents| contents.is_loaded);
    // `recovering` retries only `Err`. An oversized reply during the first load must fail `Cache::start` instead, so
    // that error is returned as `Ok`.
    let attempt = || async {
        let Err(error) = follow(client, root, depth, shared).await;
        if is_oversized(&error) {
            if !is_loaded() {
                return Ok(error);
            }
            shared.update(|contents| contents.read_error = Some(error.clone()));
        }
        Err(error)
    };

    let (Ok(error) | Err(error)) = recovering(client, attempt).await;
    if is_loaded() && !error.is_closed() {
        tracing::warn!(path = root, %error, "the cache has stopped");
    }
    error
}

/// Reads the subtree, and then publishes its changes until a request fails.
async fn follow(
    client: &Client,
    root: &str,
    depth: Depth,
    shared: &Shared<Contents>,
) -> Result<Infallible, ClientError> {
    let mut reader = Reader::start(client, root, depth).await?;
    let mut recheck_at = client.now().plus(RECHECK_INTERVAL_MS);
    loop {
        let changes = client.change_count();
        let sync_number = shared.read(|contents| contents.syncs_requested);
        let is_recheck_due = client.now() >= recheck_at;
        let published = shared.read(|contents| contents.snapshot.clone());
        let is_syncing = shared.read(|contents| contents.syncs_done < sync_number);

        // Some changes cause no event, so a sync and the periodic check look for them.
        if is_syncing || is_recheck_due {
            reader.retry_denied(&published).await?;
        }
        let needs_count = is_syncing || (is_recheck_due && reader.is_count_due());
        if needs_count {
            reader.request_count();
        }

        let batch = reader.read_changes(&published).await?;
        // Release the snapshot first. `publish` changes it in place only if no other reference exists, and otherwise
        // has to copy the whole subtree.
        drop(published);
        if let Some(batch) = batch {
            publish(root, batch, shared)?;
        }
        shared.update(|contents| contents.syncs_done = sync_number);
        if is_recheck_due {
            recheck_at = client.now().plus(RECHECK_INTERVAL_MS);
        }

        let changed = async {
            client.wait_for_change_until(changes, Some(recheck_at)).await;
        };
        future::or(changed, shared.until(|contents| contents.syncs_requested > sync_number)).await;
    }
}

/// Applies a batch to the cache. Fails if it is the first, and the root may not be read.
fn publish(root: &str, batch: Batch, shared: &Shared<Contents>) -> Result<(), ClientError> {
    let is_root_denied = batch.znodes.get(SUBTREE_ROOT).is_some_and(ZnodeState::is_denied);
    if is_root_denied && !shared.read(|contents| contents.is_loaded) {
        return Err(ClientError::refused(Code::NoAuth, root));
    }

    tracing::debug!(
        path = root,
        znodes = batch.znodes.len(),
        full = batch.is_full,
        "updated the cache"
    );
    shared.update(|contents| contents.apply(batch));
    Ok(())
}

/// Returns whether a read has failed because its reply is too large. A connection loss counts too: the read was already
/// retried, so a proxy has probably closed the connection because of the reply's size.
fn is_oversized(error: &ClientError) -> bool {
    error.code() == REPLY_TOO_LARGE || *error == ClientError::ConnectionLoss
}

impl Contents {
    /// Updates the snapshot, and records what has changed for the next report.
    fn apply(&mut self, batch: Batch) {
        let Batch {
            mut znodes,
            is_full,
            is_consistent,
        } = batch;
        let snapshot = Arc::make_mut(&mut self.snapshot);
        if is_full {
            // A znode that a full read has not found was deleted.
            for path in snapshot.view.znodes().keys().chain(&snapshot.denied) {
                znodes.entry(path.clone()).or_insert(ZnodeState::Absent);
            }
        }

        if snapshot.is_consistent != is_consistent {
            self.has_other_change = true;
        }
        snapshot.is_consistent = is_consistent;
        self.is_loaded = true;
        self.read_error = None;

        for (path, state) in znodes {
            // Both calls return whether the set has changed.
            let has_access_changed = if state.is_denied() {
                snapshot.denied.insert(path.clone())
            } else {
                snapshot.denied.remove(&path)
            };
            if has_access_changed {
                self.has_other_change = true;
            }

            if path == SUBTREE_ROOT {
                let root = state.into_znode();
                if ZnodeChange::between(SUBTREE_ROOT, snapshot.root.as_ref(), root.as_ref()).is_some() {
                    self.has_other_change = true;
                }
                snapshot.root = root;
                continue;
            }

            let previous = match state.into_znode() {
                Some(znode) => snapshot.view.znodes_mut().insert(path.clone(), znode),
                None => snapshot.view.znodes_mut().remove(&path),
            };

            // Keep the last reported state only for as long as the znode differs from it.
            let reported = self.reported.remove(&path).unwrap_or(previous);
            if reported.as_ref() != snapshot.view.znodes().get(&path) {
                self.reported.insert(path, reported);
            }
        }
    }

    /// Returns `Some` once the subtree has been read. Those first contents are not reported as changes.
    fn finish_loading(&mut self) -> Option<()> {
        if !self.is_loaded {
            return None;
        }
        self.take_changes();
        Some(())
    }

    /// Returns the result of the call of [`Cache::sync`] with this number, once there is one.
    fn sync_outcome(&self, number: u64) -> Option<Result<(), ClientError>> {
        if self.syncs_done >= number {
            Some(Ok(()))
        } else {
            self.read_error.clone().map(Err)
        }
    }

    /// Returns the next result of [`Cache::changed`], once there is one.
    fn take_report(&mut self) -> Option<Result<Vec<ZnodeChange>, ClientError>> {
        // `read_error` may also be a connection loss. That is not reported here, because it can have other causes than
        // the size of a reply.
        let oversized = self.read_error.clone().filter(|error| error.code() == REPLY_TOO_LARGE);
        let error = oversized.or_else(|| self.snapshot.check_root_access().err());
        let was_reported = replace(&mut self.has_reported_error, error.is_some());
        match error {
            None => self.take_changes().map(Ok),
            Some(_) if was_reported => None,
            Some(error) => Some(Err(error)),
        }
    }

    /// Returns the changes since the last report, or `None` if nothing at all has changed.
    fn take_changes(&mut self) -> Option<Vec<ZnodeChange>> {
        let reported = take(&mut self.reported);
        let view = self.snapshot.view.znodes();
        let changes: Vec<_> = reported
            .iter()
            .filter_map(|(path, old)| ZnodeChange::between(path, old.as_ref(), view.get(path)))
            .collect();
        let has_other_change = take(&mut self.has_other_change);
        if changes.is_empty() && !has_other_change {
            return None;
        }
        Some(changes)
    }
}

#[cfg(test)]
mod tests {
    use client::Stat;

    use super::*;

    #[test]
    fn znodes_that_come_and_go_unreported_use_no_memory() {
        let mut contents = Contents::default();
        let znode = Znode {
            data: Vec::new(),
            stat: Stat::default(),
        };

        for state in [ZnodeState::Present(znode), ZnodeState::Absent] {
            let znodes = [("a".to_owned(), state)].into();
            contents.apply(Batch {
                znodes,
                ..Batch::default()
            });
        }
        assert!(contents.reported.is_empty());
    }
}
