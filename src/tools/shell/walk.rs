//! Traverses a subtree depth-first, with parents before their children and siblings sorted by name.
//!
//! [`Walk::next`] yields [`WalkStep::Enter`] for a znode, then the steps for its descendants, then [`WalkStep::Leave`]
//! for the same znode.
//!
//! Invariant: two walks over equal trees visit the same paths in the same order. Znodes that are deleted during the
//! walk are skipped.
//!
//! Memory use is bounded: for each level, the walk holds one page of a znode's children, and one batch of znodes that
//! were read ahead.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::vec::IntoIter;

use client::internal::{Reply, StatAndKind, decoded};
use client::{Client, ClientError};
use futures_lite::future;
use proto::record::{Acl, GetAclRequest, GetAclResponse, GetDataRequest, GetDataResponse, Id, Request, Stat};
use tree::owner::Owner;

/// How many znodes are read in one batch.
const BATCH_LEN: usize = 200;
/// How many znodes are read in one batch together with their data. It is small, because a value can be a megabyte.
const DATA_BATCH_LEN: usize = 16;

/// What to fetch for each znode, in addition to the names of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WalkDetail {
    /// Nothing else.
    Names,
    /// The stat and the kind.
    Stat,
    /// The stat and the data.
    Data,
    /// The stat, the kind, the data and the ACL.
    All,
}

impl WalkDetail {
    /// Returns how many znodes are read in one batch.
    fn batch_len(self) -> usize {
        if self >= WalkDetail::Data {
            DATA_BATCH_LEN
        } else {
            BATCH_LEN
        }
    }
}

/// A znode that the walk has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// The path relative to the walk's root, with a leading slash. Empty for the root itself.
    pub path: String,
    /// The data, if it was requested and is not null.
    pub data: Option<Vec<u8>>,
    /// The stat, if it was requested.
    pub stat: Stat,
    /// The ACL, if it was requested.
    pub acl: Vec<Acl<'static>>,
    /// The names of the children, sorted. If the list is many megabytes long, this is only its beginning, and
    /// `has_more_children` is set.
    pub children: Vec<String>,
    has_more_children: bool,
    /// The znode's kind, if it was requested and the server reports it.
    pub(crate) kind: Option<Owner>,
    /// Set if the server rejected a request for this znode. The walk fails when it reaches the znode.
    refused: Option<ClientError>,
}

impl Visit {
    /// Returns the znode's kind. If the server hides containers and TTLs, they appear as persistent znodes.
    pub(crate) fn owner(&self) -> Owner {
        match self.stat.ephemeral_owner {
            0 => self.kind.unwrap_or(Owner::None),
            session => Owner::Session(session),
        }
    }

    /// Returns the name after which the next page of children begins, if there is one.
    pub(crate) fn next_after(&self) -> Option<String> {
        if self.has_more_children {
            self.children.last().cloned()
        } else {
            None
        }
    }

    /// Returns the number of children. If `children` is incomplete, the result is exact only if the walk reads stats.
    pub(crate) fn child_count(&self) -> usize {
        let counted = self.stat.num_children.unsigned_abs() as usize;
        if self.has_more_children {
            counted.max(self.children.len())
        } else {
            self.children.len()
        }
    }
}

/// One step of a [`Walk`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalkStep {
    /// The walk has reached a znode. Its descendants follow.
    Enter(Box<Visit>),
    /// All descendants of the znode at this path have been visited.
    Leave(String),
}

/// The children of one znode that the walk has not visited yet.
#[derive(Default)]
struct Level {
    parent: String,
    /// The names in the current page that have not been read.
    names: IntoIter<String>,
    /// The name after which the next page begins, if it is to be visited.
    next_after: Option<String>,
    /// The znodes that were read ahead.
    ready: VecDeque<Visit>,
}

impl Level {
    /// Takes the relative paths of the next batch of children, and fetches another page of names if necessary.
    async fn next_batch(
        &mut self,
        client: &Client,
        root: &str,
        detail: WalkDetail,
    ) -> Result<Vec<String>, ClientError> {
        let is_page_exhausted = self.names.len() == 0;
        if is_page_exhausted && let Some(after) = self.next_after.take() {
            let parent = absolute(root, &self.parent);
            let page = client.next_page(&parent, &after).await?;
            self.names = page.names.into_iter();
            self.next_after = page.next_after;
        }

        let names = self.names.by_ref().take(detail.batch_len());
        Ok(names.map(|name| format!("{}/{name}", self.parent)).collect())
    }
}

/// A depth-first traversal of a subtree.
pub struct Walk {
    client: Client,
    /// The absolute path of the walk's root. Empty for the whole tree.
    root: String,
    detail: WalkDetail,
    /// One level for each znode from the root down to the current one, after a first level that holds the root.
    levels: Vec<Level>,
    /// Whether listing a znode's children sets a watch.
    watches: bool,
    /// How many children of each znode are visited.
    children_max: usize,
    /// Whether a znode was visited whose kind is unknown.
    has_unknown_kind: bool,
}

impl Walk {
    /// Starts a walk of the subtree at the absolute path `root`. If that znode does not exist, the walk is empty.
    ///
    /// # Errors
    /// The server rejects a request.
    pub async fn new(client: &Client, root: &str, detail: WalkDetail) -> Result<Walk, ClientError> {
        let mut walk = Walk {
            client: client.clone(),
            root: root.trim_end_matches('/').to_owned(),
            detail,
            levels: Vec::new(),
            watches: false,
            children_max: usize::MAX,
            has_unknown_kind: false,
        };
        let root = walk.read(vec![String::new()]).await?;
        walk.levels.push(Level {
            ready: root,
            ..Level::default()
        });
        Ok(walk)
    }

    /// Sets a child watch on each znode that is read from now on.
    #[must_use]
    pub fn watching(mut self) -> Walk {
        self.watches = true;
        self
    }

    /// Visits only the first `children` children of each znode, provided that one page holds them.
    #[must_use]
    pub(crate) fn at_most(mut self, children: usize) -> Walk {
        self.children_max = children;
        self
    }

    /// Returns the next step, or `None` at the end.
    ///
    /// # Errors
    /// The server rejects a request.
    pub async fn next(&mut self) -> Result<Option<WalkStep>, ClientError> {
        loop {
            let Some(level) = self.levels.last_mut() else {
                return Ok(None);
            };
            if let Some(visit) = level.ready.pop_front() {
                let visit = self.enter(visit).await?;
                return Ok(Some(WalkStep::Enter(Box::new(visit))));
            }

            let paths = level.next_batch(&self.client, &self.root, self.detail).await?;
            if paths.is_empty() {
                return Ok(self.leave());
            }
            let ready = self.read(paths).await?;
            self.levels.last_mut().expect("reading does not remove levels").ready = ready;
        }
    }

    /// Returns the next znode, or `None` at the end.
    ///
    /// # Errors
    /// See [`next`](Walk::next).
    pub async fn next_node(&mut self) -> Result<Option<Visit>, ClientError> {
        loop {
            match self.next().await? {
                Some(WalkStep::Enter(visit)) => return Ok(Some(*visit)),
                Some(WalkStep::Leave(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Returns whether the kind of a visited znode is unknown, because the server hides it or it was not requested.
    pub(crate) fn has_unknown_kind(&self) -> bool {
        self.has_unknown_kind
    }

    /// Skips the descendants of the znode that was entered last.
    pub fn skip(&mut self) {
        if let Some(level) = self.levels.last_mut() {
            level.names = Vec::new().into_iter();
            level.next_after = None;
            level.ready.clear();
        }
    }

    /// Ends the innermost level. Returns `None` if that was the last one, which has no znode above it to leave.
    fn leave(&mut self) -> Option<WalkStep> {
        let finished = self.levels.pop()?;
        if self.levels.is_empty() {
            return None;
        }
        Some(WalkStep::Leave(finished.parent))
    }

    /// Begins the level below a znode.
    async fn enter(&mut self, mut visit: Visit) -> Result<Visit, ClientError> {
        if let Some(refused) = visit.refused.take() {
            return Err(refused);
        }
        self.has_unknown_kind |= visit.kind.is_none();

        // Reading ahead has fetched only a short first page of children, so add a full one.
        if let Some(after) = visit.next_after() {
            let path = absolute(&self.root, &visit.path);
            let page = self.client.next_page(&path, &after).await?;
            visit.children.extend(page.names);
            visit.has_more_children = page.next_after.is_some();
        }

        let names: Vec<String> = visit.children.iter().take(self.children_max).cloned().collect();
        let next_after = if names.len() < self.children_max {
            visit.next_after()
        } else {
            None
        };
        let parent = visit.path.clone();
        self.levels.push(Level {
            parent,
            names: names.into_iter(),
            next_after,
            ready: VecDeque::new(),
        });
        Ok(visit)
    }

    /// Reads the znodes at these relative paths, and returns those that exist, sorted by path.
    async fn read(&self, paths: Vec<String>) -> Result<VecDeque<Visit>, ClientError> {
        let new_visit = |path| Visit {
            path,
            ..Visit::default()
        };
        let mut visits: Vec<Visit> = paths.into_iter().map(new_visit).collect();
        match self.detail {
            WalkDetail::Names => {}
            WalkDetail::Stat => self.read_stats(&mut visits).await?,
            WalkDetail::Data => self.read_data(&mut visits).await?,
            WalkDetail::All => {
                self.read_data(&mut visits).await?;
                self.read_acls_and_kinds(&mut visits).await?;
            }
        }

        let mut visits = self.read_children(visits).await;
        visits.sort_unstable_by(|left, right| left.path.cmp(&right.path));
        Ok(visits.into())
    }

    /// Adds the first page of children to each znode that may have some. Znodes that no longer exist are left out.
    async fn read_children(&self, visits: Vec<Visit>) -> Vec<Visit> {
        let may_have_children = |visit: &Visit| self.detail == WalkDetail::Names || visit.stat.num_children > 0;
        let (parents, mut complete): (Vec<Visit>, Vec<Visit>) = visits.into_iter().partition(may_have_children);
        let paths = self.absolute_paths(&parents);
        let pages = self.client.first_pages(&paths, self.watches).await;

        for (mut visit, page) in parents.into_iter().zip(pages) {
            match page {
                Ok(Some(page)) => {
                    visit.has_more_children = page.next_after.is_some();
                    visit.children = page.names;
                }
                Ok(None) => continue,
                Err(refused) => visit.refused = Some(refused),
            }
            complete.push(visit);
        }
        complete
    }

    async fn read_stats(&self, visits: &mut Vec<Visit>) -> Result<(), ClientError> {
        let results = self.client.stats_and_kinds(&self.absolute_paths(visits)).await;
        store_each(visits, results, |visit, found| {
            visit.kind = reported_kind(&found);
            visit.stat = found.stat;
            Ok(())
        })
    }

    async fn read_data(&self, visits: &mut Vec<Visit>) -> Result<(), ClientError> {
        let request = |path| Request::GetData(GetDataRequest { path, watch: false });
        let results = self.request_each(&self.absolute_paths(visits), request).await;
        store_each(visits, results, |visit, reply| {
            let response: GetDataResponse<'_> = decoded(&reply.record, &absolute(&self.root, &visit.path))?;
            visit.data = response.data.map(<[u8]>::to_vec);
            visit.stat = response.stat;
            Ok(())
        })
    }

    /// Reads both in one round trip. The stat stays the one that was read with the data.
    async fn read_acls_and_kinds(&self, visits: &mut Vec<Visit>) -> Result<(), ClientError> {
        let paths = self.absolute_paths(visits);
        let acls = self.request_each(&paths, |path| Request::GetAcl(GetAclRequest { path }));
        let (acls, kinds) = future::zip(acls, self.client.stats_and_kinds(&paths)).await;
        let results = acls.into_iter().zip(kinds).map(|(acl, kind)| Ok(acl?.zip(kind?)));
        store_each(visits, results, |visit, (reply, found)| {
            let response: GetAclResponse<'_> = decoded(&reply.record, &absolute(&self.root, &visit.path))?;
            visit.acl = response.acl.into_iter().map(owned_acl).collect();
            visit.kind = reported_kind(&found);
            Ok(())
        })
    }

    /// Sends one request for each of these absolute paths.
    async fn request_each(
        &self,
        paths: &[String],
        request: impl Fn(Cow<'static, str>) -> Request<'static>,
    ) -> Vec<Result<Option<Reply>, ClientError>> {
        let requests: Vec<Request<'_>> = paths.iter().map(|path| request(path.clone().into())).collect();
        self.client.read_all(&requests, paths).await
    }

    fn absolute_paths(&self, visits: &[Visit]) -> Vec<String> {
        visits.iter().map(|visit| absolute(&self.root, &visit.path)).collect()
    }
}

/// Compares two paths by the order in which a [`Walk`] visits them.
pub(crate) fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}

/// Returns a znode's kind, or `None` if the server hides it.
pub(crate) fn reported_kind(found: &StatAndKind) -> Option<Owner> {
    let session = found.stat.ephemeral_owner;
    match &found.kind {
        _ if session != 0 => Some(Owner::Session(session)),
        None => None,
        Some(kind) if kind.is_container => Some(Owner::Container),
        Some(kind) if kind.ttl_ms != 0 => Some(Owner::Ttl(kind.ttl_ms)),
        Some(_) => Some(Owner::None),
    }
}

/// Calls `store` with each znode and its result. Znodes that no longer exist are removed from `visits`.
fn store_each<T>(
    visits: &mut Vec<Visit>,
    results: impl IntoIterator<Item = Result<Option<T>, ClientError>>,
    store: impl Fn(&mut Visit, T) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut existing = Vec::with_capacity(visits.len());
    for (mut visit, result) in visits.drain(..).zip(results) {
        match result {
            Ok(Some(found)) => store(&mut visit, found)?,
            Ok(None) => continue,
            // Defer the error until the walk reaches this znode, so that the readable znodes before it are still
            // visited.
            Err(refused) => visit.refused = Some(refused),
        }
        existing.push(visit);
    }
    *visits = existing;
    Ok(())
}

fn absolute(root: &str, relative: &str) -> String {
    let path = format!("{root}{relative}");
    if path.is_empty() { "/".to_owned() } else { path }
}

/// Converts an ACL entry to one that owns its strings.
pub fn owned_acl(acl: Acl<'_>) -> Acl<'static> {
    let own = |text: Option<Cow<'_, str>>| text.map(|text| Cow::Owned(text.into_owned()));
    Acl {
        perms: acl.perms,
        id: Id {
            scheme: own(acl.id.scheme),
            id: own(acl.id.id),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_sort_in_depth_first_order() {
        let mut paths = ["/a-b", "/a/b", "", "/b", "/a"];
        paths.sort_by(|a, b| order(a, b));
        assert_eq!(paths, ["", "/a", "/a/b", "/a-b", "/b"]);
    }
}
