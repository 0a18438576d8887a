//! Goes through a subtree, each node before what is below it, and siblings by name.
//!
//! Flow       [`Walk::next`] -> [`Step::Enter`] for a node -> everything below -> [`Step::Leave`] for the same node.
//! Invariant  two walks over equal trees come by equal paths in equal order. What goes while we walk is passed over.
//! Bound      of each level some nodes are read ahead; no list is longer than the children of one node.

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

/// What is to be known of each node, beside the names of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// Nothing.
    Names,
    /// How long it is, who owns it, and when it changed.
    Stat,
    /// What it holds.
    Data,
    /// That, and who may do what.
    All,
}

impl Want {
    /// Nodes that are read together: a value may be a megabyte.
    fn at_once(self) -> usize {
        if self >= Want::Data { 16 } else { 200 }
    }
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// Below the root of the walk, with a slash in front; empty for the root.
    pub path: String,
    /// Its data, if that was wanted and there is some.
    pub data: Option<Vec<u8>>,
    /// If that was wanted.
    pub stat: Stat,
    /// If that was wanted.
    pub acl: Vec<Acl<'static>>,
    /// By name.
    pub children: Vec<String>,
    /// Why the server does not tell all that. A walk ends there.
    refused: Option<ClientError>,
}

/// See the head of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A node. What is below it comes next.
    Enter(Visit),
    /// Everything below this one has come.
    Leave(String),
}

struct Level {
    parent: String,
    names: IntoIter<String>,
    ready: VecDeque<Visit>,
}

/// See the head of the file.
pub struct Walk {
    client: Client,
    /// The full path of the root; empty for the whole tree.
    root: String,
    want: Want,
    levels: Vec<Level>,
    watches: bool,
    children_max: usize,
}

impl Walk {
    /// Through everything at and below a node, by its full path.
    ///
    /// # Errors
    /// When the server refuses. A root that is not there is no node.
    pub async fn new(client: &Client, root: &str, want: Want) -> Result<Walk, ClientError> {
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

    /// Sets a watch for the children of each node.
    #[must_use]
    pub fn watching(mut self) -> Walk {
        self.watches = true;
        self
    }

    /// Goes to the first children of each node only.
    #[must_use]
    pub fn at_most(mut self, children: usize) -> Walk {
        self.children_max = children;
        self
    }

    /// The next step; `None` at the end.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn next(&mut self) -> Result<Option<Step>, ClientError> {
        loop {
            let Some(level) = self.levels.last_mut() else { return Ok(None) };
            if let Some(mut visit) = level.ready.pop_front() {
                if let Some(refused) = visit.refused.take() {
                    return Err(refused);
                }
                let names: Vec<String> = visit.children.iter().take(self.children_max).cloned().collect();
                let names = names.into_iter();
                self.levels.push(Level { parent: visit.path.clone(), names, ready: VecDeque::new() });
                return Ok(Some(Step::Enter(visit)));
            }
            let below = |name| format!("{}/{name}", level.parent);
            let next: Vec<String> = level.names.by_ref().take(self.want.at_once()).map(below).collect();
            if next.is_empty() {
                let left = self.levels.pop().expect("it was just there");
                if self.levels.is_empty() {
                    return Ok(None);
                }
                return Ok(Some(Step::Leave(left.parent)));
            }
            let ready = self.read(next).await?;
            self.levels.last_mut().expect("it is still there").ready = ready;
        }
    }

    /// The next node; `None` at the end.
    ///
    /// # Errors
    /// As [`next`](Walk::next).
    pub async fn next_node(&mut self) -> Result<Option<Visit>, ClientError> {
        loop {
            match self.next().await? {
                Some(Step::Enter(visit)) => return Ok(Some(visit)),
                Some(Step::Leave(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Leaves out what is below the node that was entered last.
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
            Want::Names => {}
            Want::Stat => {
                let request = |path| Request::Exists(ExistsRequest { path, watch: false });
                self.ask(&mut visits, request, |visit, record, path| {
                    visit.stat = decoded::<ExistsResponse>(record, path)?.stat;
                    Ok(())
                })
                .await?;
            }
            Want::Data | Want::All => {
                let request = |path| Request::GetData(GetDataRequest { path, watch: false });
                self.ask(&mut visits, request, |visit, record, path| {
                    let response: GetDataResponse<'_> = decoded(record, path)?;
                    (visit.data, visit.stat) = (response.data.map(<[u8]>::to_vec), response.stat);
                    Ok(())
                })
                .await?;
            }
        }
        if self.want == Want::All {
            self.ask(
                &mut visits,
                |path| Request::GetAcl(GetAclRequest { path }),
                |visit, record, path| {
                    visit.acl = decoded::<GetAclResponse<'_>>(record, path)?.acl.into_iter().map(owned).collect();
                    Ok(())
                },
            )
            .await?;
        }
        let may_have_children = |visit: &Visit| self.want == Want::Names || visit.stat.num_children > 0;
        let (mut parents, leaves): (Vec<Visit>, Vec<Visit>) = visits.into_iter().partition(may_have_children);
        let request = |path| Request::GetChildren(GetChildrenRequest { path, watch: self.watches });
        self.ask(&mut parents, request, |visit, record, path| {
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

    /// Asks something of each node. Those that are gone meanwhile are left out.
    async fn ask(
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
                // It is told when its turn comes, behind what can be seen.
                Err(refused) => visit.refused = Some(refused),
            }
            there.push(visit);
        }
        *visits = there;
        Ok(())
    }
}

/// One that lives by itself.
pub fn owned(acl: Acl<'_>) -> Acl<'static> {
    let own = |text: Option<Cow<'_, str>>| text.map(|text| Cow::Owned(text.into_owned()));
    Acl { perms: acl.perms, id: Id { scheme: own(acl.id.scheme), id: own(acl.id.id) } }
}
