//! Traverses a subtree depth-first, with parents before their children and siblings sorted by name.
//!
//! [`Walk::next`] yields [`WalkStep::Enter`] for a znode, then the steps for its descendants, then [`WalkStep::Leave`]
//! for the same znode.
//!
//! Invariant: two walks over equal trees visit the same paths in the same order. Znodes that are deleted during the
//! walk are skipped.
//!
//! Memory use is bounded: for each level, the walk holds the child names of one znode and one batch of znodes that were
//! read ahead.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::vec::IntoIter;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::decoded;
use proto::record::{
    Acl, ExistsRequest, ExistsResponse, GetAclRequest, GetAclResponse, GetChildrenRequest, GetChildrenResponse,
    GetDataRequest, GetDataResponse, Id, Request, Stat,
};

/// What to fetch for each znode, in addition to the names of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WalkDetail {
    /// Nothing else.
    Names,
    /// The stat.
    Stat,
    /// The stat and the data.
    Data,
    /// The stat, the data and the ACL.
    All,
}

impl WalkDetail {
    /// Returns how many znodes are read in one batch. Batches with data are small, because a value can be a megabyte.
    fn batch_len(self) -> usize {
        if self >= WalkDetail::Data { 16 } else { 200 }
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
    /// The names of the children, sorted.
    pub children: Vec<String>,
    /// Set if the server rejected a request for this znode. The walk fails when it reaches the znode.
    refused: Option<ClientError>,
}

/// One step of a [`Walk`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalkStep {
    /// The walk has reached a znode. Its descendants follow.
    Enter(Visit),
    /// All descendants of the znode at this path have been visited.
    Leave(String),
}

struct Level {
    parent: String,
    names: IntoIter<String>,
    ready: VecDeque<Visit>,
}

/// A depth-first traversal of a subtree.
pub struct Walk {
    client: Client,
    /// The absolute path of the walk's root. Empty for the whole tree.
    root: String,
    want: WalkDetail,
    levels: Vec<Level>,
    watches: bool,
    children_max: usize,
}

impl Walk {
    /// Starts a walk of the subtree at the absolute path `root`. If that znode does not exist, the walk is empty.
    ///
    /// # Errors
    /// The server rejects a request.
    pub async fn new(client: &Client, root: &str, want: WalkDetail) -> Result<Walk, ClientError> {
        let mut walk = Walk {
            client: client.clone(),
            root: root.trim_end_matches('/').to_owned(),
            want,
            levels: Vec::new(),
            watches: false,
            children_max: usize::MAX,
        };
        let root = walk.read(vec![String::new()]).await?;
        walk.levels.push(Level { parent: String::new(), names: Vec::new().into_iter(), ready: root });
        Ok(walk)
    }

    /// Sets a child watch on each znode that is read from now on.
    #[must_use]
    pub fn watching(mut self) -> Walk {
        self.watches = true;
        self
    }

    /// Visits only the first `children` children of each znode.
    #[must_use]
    pub fn at_most(mut self, children: usize) -> Walk {
        self.children_max = children;
        self
    }

    /// Returns the next step, or `None` at the end.
    ///
    /// # Errors
    /// The server rejects a request.
    pub async fn next(&mut self) -> Result<Option<WalkStep>, ClientError> {
        loop {
            let Some(level) = self.levels.last_mut() else { return Ok(None) };
            if let Some(mut visit) = level.ready.pop_front() {
                if let Some(refused) = visit.refused.take() {
                    return Err(refused);
                }
                let names: Vec<String> = visit.children.iter().take(self.children_max).cloned().collect();
                let names = names.into_iter();
                self.levels.push(Level { parent: visit.path.clone(), names, ready: VecDeque::new() });
                return Ok(Some(WalkStep::Enter(visit)));
            }
            let below = |name| format!("{}/{name}", level.parent);
            let next: Vec<String> = level.names.by_ref().take(self.want.batch_len()).map(below).collect();
            if next.is_empty() {
                let left = self.levels.pop().expect("the level was checked above");
                if self.levels.is_empty() {
                    return Ok(None);
                }
                return Ok(Some(WalkStep::Leave(left.parent)));
            }
            let ready = self.read(next).await?;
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
                Some(WalkStep::Enter(visit)) => return Ok(Some(visit)),
                Some(WalkStep::Leave(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Skips the descendants of the znode that was entered last.
    pub fn skip(&mut self) {
        if let Some(level) = self.levels.last_mut() {
            level.names = Vec::new().into_iter();
            level.ready.clear();
        }
    }

    async fn read(&self, paths: Vec<String>) -> Result<VecDeque<Visit>, ClientError> {
        let visit = |path| Visit { path, ..Visit::default() };
        let mut visits: Vec<Visit> = paths.into_iter().map(visit).collect();
        match self.want {
            WalkDetail::Names => {}
            WalkDetail::Stat => {
                let request = |path| Request::Exists(ExistsRequest { path, watch: false });
                self.request_each(&mut visits, request, |visit, record, path| {
                    visit.stat = decoded::<ExistsResponse>(record, path)?.stat;
                    Ok(())
                })
                .await?;
            }
            WalkDetail::Data | WalkDetail::All => {
                let request = |path| Request::GetData(GetDataRequest { path, watch: false });
                self.request_each(&mut visits, request, |visit, record, path| {
                    let response: GetDataResponse<'_> = decoded(record, path)?;
                    (visit.data, visit.stat) = (response.data.map(<[u8]>::to_vec), response.stat);
                    Ok(())
                })
                .await?;
            }
        }
        if self.want == WalkDetail::All {
            self.request_each(
                &mut visits,
                |path| Request::GetAcl(GetAclRequest { path }),
                |visit, record, path| {
                    visit.acl = decoded::<GetAclResponse<'_>>(record, path)?.acl.into_iter().map(owned_acl).collect();
                    Ok(())
                },
            )
            .await?;
        }
        let may_have_children = |visit: &Visit| self.want == WalkDetail::Names || visit.stat.num_children > 0;
        let (mut parents, leaves): (Vec<Visit>, Vec<Visit>) = visits.into_iter().partition(may_have_children);
        let request = |path| Request::GetChildren(GetChildrenRequest { path, watch: self.watches });
        self.request_each(&mut parents, request, |visit, record, path| {
            let names = decoded::<GetChildrenResponse<'_>>(record, path)?.children;
            visit.children = names.into_iter().map(Cow::into_owned).collect();
            visit.children.sort_unstable();
            Ok(())
        })
        .await?;
        let mut all: Vec<Visit> = parents.into_iter().chain(leaves).collect();
        all.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(all.into())
    }

    /// Sends one request per znode, and passes each response to `take`. Znodes that no longer exist are removed from
    /// `visits`.
    async fn request_each(
        &self,
        visits: &mut Vec<Visit>,
        request: impl Fn(Cow<'static, str>) -> Request<'static>,
        take: impl Fn(&mut Visit, &[u8], &str) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let full = |visit: &Visit| match format!("{}{}", self.root, visit.path) {
            root if root.is_empty() => "/".to_owned(),
            path => path,
        };
        let paths: Vec<String> = visits.iter().map(full).collect();
        let requests: Vec<Request<'_>> = paths.iter().map(|path| request(path.clone().into())).collect();
        let replies = self.client.read_all(&requests, &paths).await;
        let mut there = Vec::with_capacity(visits.len());
        for ((mut visit, path), reply) in visits.drain(..).zip(&paths).zip(replies) {
            match reply {
                Ok(Some(reply)) => take(&mut visit, &reply.record, path)?,
                Ok(None) => continue,
                // Defer the error until the walk reaches this znode, so that the readable znodes before it are still
                // visited.
                Err(refused) => visit.refused = Some(refused),
            }
            there.push(visit);
        }
        *visits = there;
        Ok(())
    }
}

/// Converts an ACL entry to one that owns its strings.
pub fn owned_acl(acl: Acl<'_>) -> Acl<'static> {
    let own = |text: Option<Cow<'_, str>>| text.map(|text| Cow::Owned(text.into_owned()));
    Acl { perms: acl.perms, id: Id { scheme: own(acl.id.scheme), id: own(acl.id.id) } }
}
