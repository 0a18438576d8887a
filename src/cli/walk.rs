//! Traverses a subtree depth-first, with parents before their children and siblings sorted by name.
//!
//! [`Walk::next`] yields [`WalkStep::Enter`] for a znode, then the steps for its descendants, then [`WalkStep::Leave`]
//! for the same znode.
//!
//! Invariant: two walks over equal trees visit the same paths in the same order. Znodes that are deleted during the
//! walk are skipped.
//!
//! Memory use is bounded: for each level, the walk holds one page of a znode's children, and one batch of znodes that were
//! read ahead.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::vec::IntoIter;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::decoded;
use proto::record::{
    Acl, ExistsRequest, ExistsResponse, GetAclRequest, GetAclResponse, GetDataRequest, GetDataResponse, Id, Request,
    Stat,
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
    /// The names of the children, sorted. A list of many megabytes has only its first page here.
    pub children: Vec<String>,
    has_more_children: bool,
    /// Set if the server rejected a request for this znode. The walk fails when it reaches the znode.
    refused: Option<ClientError>,
}

impl Visit {
    /// Returns the name after which the next page of children begins, if there is one.
    pub(crate) fn next_after(&self) -> Option<String> {
        self.children.last().filter(|_| self.has_more_children).cloned()
    }

    /// Returns the number of children. For a list of several pages, this needs the stat.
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
    Enter(Visit),
    /// All descendants of the znode at this path have been visited.
    Leave(String),
}

#[derive(Default)]
struct Level {
    parent: String,
    names: IntoIter<String>,
    /// The name after which the next page begins, if it is to be visited.
    next_after: Option<String>,
    ready: VecDeque<Visit>,
}

/// A depth-first traversal of a subtree.
pub struct Walk {
    client: Client,
    /// The absolute path of the walk's root. Empty for the whole tree.
    root: String,
    detail: WalkDetail,
    levels: Vec<Level>,
    watches: bool,
    children_max: usize,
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
            let Some(level) = self.levels.last_mut() else {
                return Ok(None);
            };
            if let Some(visit) = level.ready.pop_front() {
                return self.enter(visit).await.map(|visit| Some(WalkStep::Enter(visit)));
            }
            if let Some(after) = level.next_after.take_if(|_| level.names.len() == 0) {
                let page = self
                    .client
                    .next_page(&absolute(&self.root, &level.parent), &after)
                    .await?;
                level.names = page.names.into_iter();
                level.next_after = page.next_after;
            }
            let below = |name| format!("{}/{name}", level.parent);
            let next: Vec<String> = level.names.by_ref().take(self.detail.batch_len()).map(below).collect();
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
            level.next_after = None;
            level.ready.clear();
        }
    }

    /// Begins the level below a znode.
    async fn enter(&mut self, mut visit: Visit) -> Result<Visit, ClientError> {
        if let Some(refused) = visit.refused.take() {
            return Err(refused);
        }
        // The page that was read ahead is a short one.
        if let Some(after) = visit.next_after() {
            let page = self
                .client
                .next_page(&absolute(&self.root, &visit.path), &after)
                .await?;
            visit.children.extend(page.names);
            visit.has_more_children = page.next_after.is_some();
        }
        let names: Vec<String> = visit.children.iter().take(self.children_max).cloned().collect();
        let next_after = visit.next_after().filter(|_| names.len() < self.children_max);
        let parent = visit.path.clone();
        self.levels.push(Level {
            parent,
            names: names.into_iter(),
            next_after,
            ready: VecDeque::new(),
        });
        Ok(visit)
    }

    async fn read(&self, paths: Vec<String>) -> Result<VecDeque<Visit>, ClientError> {
        let visit = |path| Visit {
            path,
            ..Visit::default()
        };
        let mut visits: Vec<Visit> = paths.into_iter().map(visit).collect();
        match self.detail {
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
                    visit.data = response.data.map(<[u8]>::to_vec);
                    visit.stat = response.stat;
                    Ok(())
                })
                .await?;
            }
        }
        if self.detail == WalkDetail::All {
            self.request_each(
                &mut visits,
                |path| Request::GetAcl(GetAclRequest { path }),
                |visit, record, path| {
                    visit.acl = decoded::<GetAclResponse<'_>>(record, path)?
                        .acl
                        .into_iter()
                        .map(owned_acl)
                        .collect();
                    Ok(())
                },
            )
            .await?;
        }
        let may_have_children = |visit: &Visit| self.detail == WalkDetail::Names || visit.stat.num_children > 0;
        let (parents, mut all): (Vec<Visit>, Vec<Visit>) = visits.into_iter().partition(may_have_children);
        let paths: Vec<String> = parents.iter().map(|visit| absolute(&self.root, &visit.path)).collect();
        for (mut visit, page) in parents
            .into_iter()
            .zip(self.client.first_pages(&paths, self.watches).await)
        {
            match page {
                Ok(Some(page)) => {
                    visit.has_more_children = page.next_after.is_some();
                    visit.children = page.names;
                }
                Ok(None) => continue,
                Err(refused) => visit.refused = Some(refused),
            }
            all.push(visit);
        }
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
        let paths: Vec<String> = visits.iter().map(|visit| absolute(&self.root, &visit.path)).collect();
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
