//! A local copy of a subtree that keeps itself up to date.
//!
//! A background task reads the subtree once for each connection, and after that only the znodes that change. `reader`
//! does the reading, and this file stores the results.
//!
//! Invariant: the changes that [`Cache::changed`] has not returned yet are merged per znode. A caller that is slow, or
//! never calls it, therefore costs at most one more copy of the subtree.

mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;

use client::{Client, ClientError, Code, Znode};

use crate::background::{Background, Shared};
use crate::paths::{child, validate};
use crate::recovery::recovering;
use crate::view::{Depth, View, ZnodeChange};
use reader::{Batch, Reader, ZnodeState};

/// How many times in a row the cache reads changes before it publishes a snapshot that is not consistent.
pub(crate) const ROUNDS_MAX: usize = 100;
/// How often unreadable znodes are tried again. Servers send no events for them.
const RECHECK_INTERVAL_MS: i64 = 5_000;

/// A local copy of a subtree. It follows changes, reconnects and new sessions until it is dropped.
///
/// It uses [`Client::watch`], with its limit on ZooKeeper 3.6 to 3.8. With ZooKeeper 3.5, each change causes a full read.
#[derive(Debug)]
pub struct Cache(Background<Contents>);

/// The contents of a [`Cache`] at one time.
///
/// A znode is read when it is created or its data is set. The fields of its `Stat` that describe its children or its ACL
/// are from that time.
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
    /// The client's change count up to which all events are applied.
    applied_changes: u64,
    /// The last reported state of each descendant that has changed since.
    reported: BTreeMap<String, Option<Znode>>,
    /// Whether any other part of the snapshot has changed since the last report.
    has_other_change: bool,
}

impl Cache {
    /// Reads the subtree at `root`, which need not exist, and starts to follow it. It waits during an outage.
    ///
    /// # Errors
    /// If `root` is invalid or cannot be read, the client is closed, or its retry policy gives up.
    pub async fn start(client: &Client, root: &str, depth: Depth) -> Result<Cache, ClientError> {
        validate(root)?;
        let snapshot = Arc::new(Snapshot { path: root.to_owned(), ..Snapshot::default() });
        let (background, root) = (client.for_background().retrying(), root.to_owned());
        let task = |shared: Arc<Shared<Contents>>| async move {
            let is_loaded = || shared.read(|contents| contents.is_loaded);
            let attempt = || async {
                match follow(&background, &root, depth, &shared).await {
                    // The read was already retried, so its reply is probably too large.
                    Err(error @ ClientError::ConnectionLoss) if !is_loaded() => Ok(error),
                    Err(error) => Err(error),
                }
            };
            let (Ok(error) | Err(error)) = recovering(&background, attempt).await;
            if is_loaded() && error != ClientError::SessionExpired {
                tracing::warn!(path = root, %error, "the cache has stopped");
            }
            Err(error)
        };
        let task = Background::spawn(client, Contents { snapshot, ..Contents::default() }, task, async {});
        task.when(|contents| contents.is_loaded.then(|| contents.take_changes())).await?;
        Ok(Cache(task))
    }

    /// Returns the znode at `path`, which is relative to the root, as in `db/url`. It sends no request.
    pub fn get(&self, path: &str) -> Option<Znode> {
        self.0.read(|contents| contents.snapshot.view.0.get(path).cloned())
    }

    /// Returns the current contents, or during an outage the last known ones. This copies nothing, but the next change
    /// copies the subtree if the snapshot is still in use.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.0.read(|contents| contents.snapshot.clone())
    }

    /// Waits until the cache has every write that was acknowledged before the call.
    ///
    /// # Errors
    /// If the cache has stopped. [`get`](Cache::get) and [`snapshot`](Cache::snapshot) then keep returning its last contents.
    pub async fn sync(&self) -> Result<(), ClientError> {
        let (client, root) = (self.0.client().retrying(), self.snapshot().path.clone());
        recovering(&client, || client.sync(&root)).await?;
        let changes = client.change_count();
        self.0.when(|contents| (contents.applied_changes >= changes).then_some(())).await?;
        self.0.check()
    }

    /// Waits until the contents differ from those at the previous call, or at the start. Returns the changes below the
    /// root, ordered by path. The list is empty if only another part of the [`Snapshot`] has changed.
    ///
    /// Each change is returned to only one caller.
    ///
    /// # Errors
    /// If the cache has stopped, for one of the reasons of [`start`](Cache::start).
    ///
    /// # Cancel safety
    /// No change is lost if the future is dropped.
    pub async fn changed(&self) -> Result<Vec<ZnodeChange>, ClientError> {
        self.0.when(Contents::take_changes).await
    }
}

impl Snapshot {
    /// Returns the root znode, or `None` if it does not exist.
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

    /// Checks that no znode was left out because of its ACL. Servers report neither changes to an ACL nor changes to
    /// znodes that the client may not read, so the cache may notice a new one only on its next connection.
    ///
    /// # Errors
    /// `NoAuth`, with the path of the first such znode.
    pub fn check_access(&self) -> Result<(), ClientError> {
        let Some(below) = self.denied.first() else { return Ok(()) };
        Err(ClientError::refused(Code::NoAuth.to_i32(), &child(&self.path, below)))
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }
}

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
        if let Some(batch) = reader.read_changes().await? {
            tracing::debug!(path = root, znodes = batch.znodes.len(), full = batch.is_full, "updated the cache");
            shared.update(|contents| contents.apply(batch));
        }
        shared.update(|contents| contents.applied_changes = changes);
        let has_denied = shared.read(|contents| !contents.snapshot.denied.is_empty());
        if !client.wait_for_change_until(changes, has_denied.then_some(recheck_at)).await {
            let denied = shared.read(|contents| contents.snapshot.denied.iter().cloned().collect());
            reader.recheck(denied).await?;
            recheck_at = client.now().plus(RECHECK_INTERVAL_MS);
        }
    }
}

impl Contents {
    fn apply(&mut self, Batch { mut znodes, is_full, is_consistent }: Batch) {
        let snapshot = Arc::make_mut(&mut self.snapshot);
        if is_full {
            for path in snapshot.view.0.keys().chain(&snapshot.denied) {
                znodes.entry(path.clone()).or_insert(ZnodeState::Absent);
            }
        }
        self.has_other_change |= snapshot.is_consistent != is_consistent;
        (snapshot.is_consistent, self.is_loaded) = (is_consistent, true);
        if let Some(root) = znodes.remove("").map(ZnodeState::into_znode) {
            self.has_other_change |= ZnodeChange::between("", snapshot.root.as_ref(), root.as_ref()).is_some();
            snapshot.root = root;
        }
        for (path, state) in znodes {
            self.has_other_change |= match state {
                ZnodeState::Denied => snapshot.denied.insert(path.clone()),
                _ => snapshot.denied.remove(&path),
            };
            let previous = match state.into_znode() {
                Some(znode) => snapshot.view.0.insert(path.clone(), znode),
                None => snapshot.view.0.remove(&path),
            };
            let reported = self.reported.remove(&path).unwrap_or(previous);
            if reported.as_ref() != snapshot.view.0.get(&path) {
                self.reported.insert(path, reported);
            }
        }
    }

    fn take_changes(&mut self) -> Option<Vec<ZnodeChange>> {
        let (reported, view) = (take(&mut self.reported), &self.snapshot.view.0);
        let changes: Vec<_> = reported
            .iter()
            .filter_map(|(path, old)| ZnodeChange::between(path, old.as_ref(), view.get(path)))
            .collect();
        (take(&mut self.has_other_change) || !changes.is_empty()).then_some(changes)
    }
}

#[cfg(test)]
mod tests {
    use client::Stat;

    use super::*;

    #[test]
    fn znodes_that_come_and_go_unreported_use_no_memory() {
        let mut contents = Contents::default();
        for state in [ZnodeState::Present(Znode { data: Vec::new(), stat: Stat::default() }), ZnodeState::Absent] {
            contents.apply(Batch { znodes: [("a".to_owned(), state)].into(), ..Batch::default() });
        }
        assert!(contents.reported.is_empty());
    }
}
