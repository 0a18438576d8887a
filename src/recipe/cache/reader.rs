//! Reads the znodes of a subtree that have changed.
//!
//! A server sends a watch event before any reply that reflects its transaction. If no event is waiting after a reply,
//! everything that was read so far is therefore still current as of that reply, and forms a consistent batch. A deleted
//! znode is read too, because only a reply proves that all events of its transaction have arrived.
//!
//! Paths are relative to the root, whose own path is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use client::znodes::decoded;
use client::{Client, ClientError, Code, Events, WatchEvent, WatchScope, Watcher, Znode};
use proto::record::{GetChildrenRequest, GetChildrenResponse, GetDataRequest, GetDataResponse, Request};

use super::ROUNDS_MAX;
use crate::paths::child;
use crate::view::Depth;

/// The results of some reads, which are published together.
#[derive(Default)]
pub(super) struct Batch {
    pub znodes: BTreeMap<String, ZnodeState>,
    /// Whether the batch has all znodes of the subtree.
    pub is_full: bool,
    pub is_consistent: bool,
}

/// The result of reading one znode.
pub(super) enum ZnodeState {
    Present(Znode),
    Absent,
    /// The ACL does not allow the read.
    Denied,
}

/// Follows one subtree. It cannot be used after an error or a cancelled call.
pub(super) struct Reader<'a> {
    client: &'a Client,
    root: &'a str,
    depth: Depth,
    watch: Watch,
    /// The znodes that have changed since they were read.
    stale: BTreeSet<String>,
    needs_full_read: bool,
}

enum Watch {
    Persistent(Watcher),
    /// For ZooKeeper 3.5: every read sets a one-time watch, which lasts until the session ends.
    OneTime {
        events: Events,
        session: i64,
    },
}

impl ZnodeState {
    pub fn into_znode(self) -> Option<Znode> {
        if let ZnodeState::Present(znode) = self { Some(znode) } else { None }
    }
}

impl<'a> Reader<'a> {
    pub async fn start(client: &'a Client, root: &'a str, depth: Depth) -> Result<Reader<'a>, ClientError> {
        let watch = match client.watch(root, WatchScope::Subtree).await {
            Err(error) if error.is(Code::Unimplemented) => {
                Watch::OneTime { events: client.chroot(root)?.events(), session: client.connected().await? }
            }
            watcher => Watch::Persistent(watcher?),
        };
        Ok(Reader { client, root, depth, watch, stale: BTreeSet::new(), needs_full_read: true })
    }

    /// Reads the changes that were reported before the call, if there are any. The first batch is the whole subtree.
    pub async fn read_changes(&mut self) -> Result<Option<Batch>, ClientError> {
        self.client.connected().await?;
        if self.is_current().await? {
            return Ok(None);
        }
        let mut batch = Batch::default();
        for _ in 0..ROUNDS_MAX {
            let stale = take(&mut self.stale);
            if take(&mut self.needs_full_read) {
                (batch.znodes, batch.is_full) = (self.read_subtree().await?, true);
            } else {
                batch.znodes.extend(self.read_znodes(stale.into_iter().collect()).await?);
            }
            if self.is_current().await? {
                return Ok(Some(Batch { is_consistent: true, ..batch }));
            }
        }
        Ok(Some(batch))
    }

    /// Schedules a full read if one of the `denied` znodes has become readable or is gone.
    pub async fn recheck(&mut self, denied: Vec<String>) -> Result<(), ClientError> {
        let states = self.read_znodes(denied).await?;
        self.needs_full_read |= states.iter().any(|(_, state)| !matches!(state, ZnodeState::Denied));
        Ok(())
    }

    /// Takes the waiting events, and returns whether nothing has to be read.
    async fn is_current(&mut self) -> Result<bool, ClientError> {
        match &mut self.watch {
            Watch::Persistent(watcher) => {
                while let Some(event) = watcher.try_next().await? {
                    let WatchEvent::Changed(event) = event else {
                        self.needs_full_read = true;
                        continue;
                    };
                    let below = event.path.strip_prefix(self.root).unwrap_or_default().trim_start_matches('/');
                    if self.depth == Depth::All || !below.contains('/') {
                        self.stale.insert(below.to_owned());
                    }
                }
            }
            Watch::OneTime { events, session } => {
                let current = self.client.connected().await?;
                self.needs_full_read |= std::iter::from_fn(|| events.take()).count() > 0 || current != *session;
                *session = current;
            }
        }
        Ok(!self.needs_full_read && self.stale.is_empty())
    }

    async fn read_subtree(&self) -> Result<BTreeMap<String, ZnodeState>, ClientError> {
        // A new session may be on a server that is behind what the cache has already published.
        match self.client.sync(self.root).await {
            Err(error) if error.is(Code::NotReadOnly) => {}
            synced => synced?,
        }
        if self.sets_watches() {
            // Only `exists` can set a watch on a missing znode.
            self.client.exists(self.root, true).await?;
        }
        let (mut znodes, mut level) = (BTreeMap::new(), vec![String::new()]);
        while !level.is_empty() {
            let read = self.read_znodes(level).await?;
            let parents: Vec<&str> =
                read.iter().filter(|(path, state)| self.must_list(path, state)).map(|(path, _)| &**path).collect();
            level = self.list(&parents).await?;
            znodes.extend(read);
        }
        Ok(znodes)
    }

    fn must_list(&self, path: &str, state: &ZnodeState) -> bool {
        let ZnodeState::Present(znode) = state else { return false };
        (self.depth == Depth::All || path.is_empty()) && (znode.stat.num_children > 0 || self.sets_watches())
    }

    async fn read_znodes(&self, znodes: Vec<String>) -> Result<Vec<(String, ZnodeState)>, ClientError> {
        let (paths, watch): (Vec<_>, _) = (znodes.iter().map(|below| self.path(below)).collect(), self.sets_watches());
        let reads: Vec<_> =
            paths.iter().map(|path| Request::GetData(GetDataRequest { path: path.into(), watch })).collect();
        let replies = self.client.read_all(&reads, &paths).await;
        let states = znodes.into_iter().zip(&paths).zip(replies).map(|((below, path), reply)| {
            let state = match reply {
                Ok(Some(reply)) => {
                    let GetDataResponse { data, stat } = decoded(&reply.record, path)?;
                    ZnodeState::Present(Znode { data: data.unwrap_or_default().to_vec(), stat })
                }
                Ok(None) => ZnodeState::Absent,
                Err(error) if error.is(Code::NoAuth) && !below.is_empty() => ZnodeState::Denied,
                Err(error) => return Err(error),
            };
            Ok((below, state))
        });
        states.collect()
    }

    /// Returns the children of all `parents`.
    async fn list(&self, parents: &[&str]) -> Result<Vec<String>, ClientError> {
        let (paths, watch): (Vec<_>, _) = (parents.iter().map(|below| self.path(below)).collect(), self.sets_watches());
        let lists: Vec<_> =
            paths.iter().map(|path| Request::GetChildren(GetChildrenRequest { path: path.into(), watch })).collect();
        let (replies, mut children) = (self.client.read_all(&lists, &paths).await, Vec::new());
        for ((parent, path), reply) in parents.iter().zip(&paths).zip(replies) {
            let Some(reply) = reply? else { continue };
            let response: GetChildrenResponse<'_> = decoded(&reply.record, path)?;
            let separator = if parent.is_empty() { "" } else { "/" };
            children.extend(response.children.iter().map(|name| format!("{parent}{separator}{name}")));
        }
        Ok(children)
    }

    fn path(&self, below: &str) -> String {
        if below.is_empty() { self.root.to_owned() } else { child(self.root, below) }
    }

    fn sets_watches(&self) -> bool {
        matches!(self.watch, Watch::OneTime { .. })
    }
}
