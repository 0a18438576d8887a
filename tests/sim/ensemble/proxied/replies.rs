//! Checks that each reply has the error and the metadata that the history implies.
//!
//! The checks of direct connections cover the order of replies, the values that are read, batches, and acknowledged writes.

use std::collections::BTreeMap;

use proto::record::{
    Create2Response, ExistsResponse, GetChildrenResponse, GetDataResponse, MultiResponse, MultiResult, ReplyHeader,
    SetDataResponse, Stat,
};
use tree::code::Code;

use crate::check::state::{NodeStat, State};
use crate::check::{Path, ROOT, Session, WriteId, Xid, Zxid};
use crate::ensemble::frames::{self, ClientOp, PRIVATE, record};

/// A reply, reduced to what the model can verify.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reply {
    /// The request's number in its session.
    pub xid: Xid,
    /// The request.
    pub op: ClientOp,
    /// The zxid in the header.
    pub zxid: Zxid,
    /// The error in the header, or that of the operation at which a multi failed.
    pub err: i32,
    stats: Vec<NodeStat>,
    /// In a list of the root's children, the number that clients created.
    children: Option<usize>,
}

/// The history against which replies are checked.
pub struct Truth<'a> {
    /// The state at each zxid.
    pub state: &'a State,
    /// The zxid of each write that was applied.
    pub applied: BTreeMap<WriteId, Zxid>,
}

impl Reply {
    /// Decodes the reply to `op`.
    pub fn decode(xid: Xid, op: ClientOp, header: ReplyHeader, body: &[u8]) -> Reply {
        let mut reply =
            Reply { xid, op, zxid: header.zxid as Zxid, err: header.err, stats: Vec::new(), children: None };
        match op {
            _ if header.err != 0 => {}
            ClientOp::CreateNext { .. } => {
                let Create2Response { path, stat } = record(body);
                reply.add(frames::number(&path).expect("a sequential znode has a number"), stat);
            }
            ClientOp::Set(path, _) => reply.add(path, record::<SetDataResponse>(body).stat),
            ClientOp::Read(path, _) => reply.add(path, record::<GetDataResponse<'_>>(body).stat),
            ClientOp::Watch(path) => reply.add(path, record::<ExistsResponse>(body).stat),
            ClientOp::SetBoth(one, other) => reply.add_results([one, other], record(body)),
            ClientOp::Replace(path) => reply.add_results([path, path], record(body)),
            ClientOp::List(ROOT, _) => {
                let GetChildrenResponse { children } = record(body);
                reply.children = Some(children.iter().filter(|child| *child != "zookeeper").count());
            }
            _ => {}
        }
        reply
    }

    fn add(&mut self, path: Path, stat: Stat) {
        let (created, modified) = (stat.czxid as Zxid, stat.mzxid as Zxid);
        self.stats.push(NodeStat { path, created, modified, version: stat.version });
    }

    fn add_results(&mut self, paths: [Path; 2], response: MultiResponse<'_>) {
        for (path, result) in paths.into_iter().zip(response.results) {
            match result {
                MultiResult::SetData(set) => self.add(path, set.stat),
                MultiResult::Error(err) if self.err == 0 => self.err = err,
                _ => {}
            }
        }
    }
}

impl Truth<'_> {
    /// Checks a reply that a connection of `session` received.
    ///
    /// # Errors
    /// If the reply contradicts the history.
    pub fn check(&self, session: Session, is_authenticated: bool, reply: &Reply) -> Result<(), String> {
        let &Reply { xid, op, zxid, err, .. } = reply;
        let applied = self.applied.get(&WriteId { session, xid });
        if let Some(at) = applied.filter(|at| **at != zxid || err != 0) {
            return Err(format!("exactly once: the request was applied at {at:#x}, but the reply is {reply:x?}"));
        }
        if op == ClientOp::Sync {
            let mut earlier = self.applied.range(WriteId { session, xid: 0 }..WriteId { session, xid });
            if let Some((write, at)) = earlier.next_back().filter(|(_, at)| **at > zxid) {
                return Err(format!("late write: {write:x?} was applied at {at:#x}, after the later {reply:x?}"));
            }
        }
        // These errors do not depend on the tree. A member whose disk is full reports a system error.
        let is_unavailable = [Code::SessionExpired, Code::SystemError].iter().any(|code| code.to_i32() == err);
        if is_unavailable
            || matches!(
                op,
                ClientOp::Join { .. } | ClientOp::Leave(_) | ClientOp::RemoveWatches(_) | ClientOp::Batch(_)
            )
        {
            return Ok(());
        }
        let expected = self.error_of(op, zxid - Zxid::from(applied.is_some()), is_authenticated);
        if err != expected.map_or(0, Code::to_i32) {
            let check =
                if err == Code::NoAuth.to_i32() || expected == Some(Code::NoAuth) { "identities" } else { "results" };
            return Err(format!("{check}: the history implies the error {expected:?}, but the reply is {reply:x?}"));
        }
        if reply.stats.iter().any(|stat| self.state.stat(stat.path, zxid) != Some(*stat))
            || reply.children.is_some_and(|count| count != self.state.count(zxid))
        {
            return Err(format!("results: the history has other metadata or children than {reply:x?}"));
        }
        Ok(())
    }

    /// Returns the error with which a request fails in the state at `zxid`.
    fn error_of(&self, op: ClientOp, zxid: Zxid, is_authenticated: bool) -> Option<Code> {
        let stat = |path| self.state.stat(path, zxid);
        let missing = |path| (path != ROOT && stat(path).is_none()).then_some(Code::NoNode);
        let denied = |path| missing(path).or((PRIVATE.contains(&path) && !is_authenticated).then_some(Code::NoAuth));
        match op {
            ClientOp::Create(path, _) => stat(path).map(|_| Code::NodeExists),
            ClientOp::Set(path, version) => {
                let differs = stat(path).is_some_and(|stat| version != -1 && version != stat.version);
                denied(path).or(differs.then_some(Code::BadVersion))
            }
            ClientOp::SetBoth(one, other) => denied(one).or(denied(other)),
            ClientOp::Delete(path) | ClientOp::Replace(path) => missing(path),
            ClientOp::Read(path, _) | ClientOp::Watch(path) | ClientOp::List(path, _) => denied(path),
            _ => None,
        }
    }
}
