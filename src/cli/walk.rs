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
use std::collections::VecDeque;
use std::vec::IntoIter;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::decoded;
use proto::record::{
    Acl, ExistsRequest, ExistsResponse, GetAclRequest, GetAclResponse, GetDataRequest, GetDataResponse, Id, Request,
    Stat,
};
use tree::owner::{Owner, OwnerRules};

/// How many znodes are read in one batch.
const BATCH_LEN: usize = 200;
/// How many znodes are read in one batch together with their data. It is small, because a value can be a megabyte.
const DATA_BATCH_LEN: usize = 16;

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
    /// Set if the server rejected a request for this znode. The walk fails when it reaches the znode.
    refused: Option<ClientError>,
}

impl Visit {
    /// Returns what the stat's `ephemeralOwner` stands for: a session, a container or a TTL.
    pub(crate) fn owner(&self) -> Owner {
        let rules = OwnerRules {
            extended_types: true,
            emulate_353: false,
        };
        rules.classify(self.stat.ephemeral_owner)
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
    Enter(Visit),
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
                let visit = self.enter(visit).await?;
                return Ok(Some(WalkStep::Enter(visit)));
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
            WalkDetail::Stat => {
                let request = |path| Request::Exists(ExistsRequest { path, watch: false });
                self.request_each(&mut visits, request, store_stat).await?;
            }
            WalkDetail::Data | WalkDetail::All => {
                let request = |path| Request::GetData(GetDataRequest { path, watch: false });
                self.request_each(&mut visits, request, store_data).await?;
            }
        }

        if self.detail == WalkDetail::All {
            let request = |path| Request::GetAcl(GetAclRequest { path });
            self.request_each(&mut visits, request, store_acl).await?;
        }

        let mut visits = self.read_children(visits).await;
        visits.sort_unstable_by(|left, right| left.path.cmp(&right.path));
        Ok(visits.into())
    }

    /// Adds the first page of children to each znode that may have some. Znodes that no longer exist are left out.
    async fn read_children(&self, visits: Vec<Visit>) -> Vec<Visit> {
        let may_have_children = |visit: &Visit| self.detail == WalkDetail::Names || visit.stat.num_children > 0;
        let (parents, mut complete): (Vec<Visit>, Vec<Visit>) = visits.into_iter().partition(may_have_children);
        let paths: Vec<String> = parents.iter().map(|visit| absolute(&self.root, &visit.path)).collect();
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

    /// Sends one request per znode, and calls `store` with the znode, the encoded response and the absolute path.
    /// Znodes that no longer exist are removed from `visits`.
    async fn request_each(
        &self,
        visits: &mut Vec<Visit>,
        request: impl Fn(Cow<'static, str>) -> Request<'static>,
        store: impl Fn(&mut Visit, &[u8], &str) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let paths: Vec<String> = visits.iter().map(|visit| absolute(&self.root, &visit.path)).collect();
        let requests: Vec<Request<'_>> = paths.iter().map(|path| request(path.clone().into())).collect();
        let replies = self.client.read_all(&requests, &paths).await;
        let mut existing = Vec::with_capacity(visits.len());
        for ((mut visit, path), reply) in visits.drain(..).zip(&paths).zip(replies) {
            match reply {
                Ok(Some(reply)) => store(&mut visit, &reply.record, path)?,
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
}

fn store_stat(visit: &mut Visit, record: &[u8], path: &str) -> Result<(), ClientError> {
    let response: ExistsResponse = decoded(record, path)?;
    visit.stat = response.stat;
    Ok(())
}

fn store_data(visit: &mut Visit, record: &[u8], path: &str) -> Result<(), ClientError> {
    let response: GetDataResponse<'_> = decoded(record, path)?;
    visit.data = response.data.map(<[u8]>::to_vec);
    visit.stat = response.stat;
    Ok(())
}

fn store_acl(visit: &mut Visit, record: &[u8], path: &str) -> Result<(), ClientError> {
    let response: GetAclResponse<'_> = decoded(record, path)?;
    visit.acl = response.acl.into_iter().map(owned_acl).collect();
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
