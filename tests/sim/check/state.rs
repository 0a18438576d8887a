//! A reference model that derives the state at any zxid from the history. Members and clients are checked against it.

use std::collections::{BTreeMap, BTreeSet};

use support::random::Random;
use tree::watch_fire::EventKind;

use super::history::History;
use super::nested::{Edit, parent};
use super::{CONFIG, Change, Path, ROOT, Session, Txn, WriteId, Zxid};
use crate::network::NodeId;

/// The value of every znode and the lifetime of every session, at every zxid.
#[derive(Debug, Default)]
pub struct State {
    /// The changes to each znode in order, with the write that set the value and the owner. `None` marks a deletion.
    nodes: BTreeMap<Path, Vec<(Zxid, Option<Node>)>>,
    /// When each session began and ended.
    sessions: BTreeMap<Session, (Zxid, Option<Zxid>)>,
    /// The ephemerals at the end of the history, by owner.
    owned: BTreeMap<Session, BTreeSet<Path>>,
    triggers: Vec<Trigger>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub write: Option<WriteId>,
    pub owner: Option<Session>,
    /// Whether it is a container or a TTL znode.
    pub is_transient: bool,
    pub stat: NodeStat,
}

/// The part of a znode's metadata that the model knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeStat {
    /// The znode.
    pub path: Path,
    /// The zxid of its creation.
    pub created: Zxid,
    /// The zxid of its last write.
    pub modified: Zxid,
    /// The number of writes since its creation.
    pub version: i32,
}

/// An event that a transaction causes for the watches on a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// The transaction.
    pub zxid: Zxid,
    /// The type of the event.
    pub kind: EventKind,
    /// The znode.
    pub path: Path,
}

/// Returns a digest of paths that does not depend on their order.
pub fn digest_of(paths: impl Iterator<Item = Path>) -> u64 {
    paths.map(|path| Random::new(path.into()).bits()).fold(0, u64::wrapping_add)
}

impl State {
    /// Builds the model from a complete history.
    ///
    /// # Errors
    /// If an ephemeral znode is written for a session that is not open, an ordinary znode is reaped, or a znode is
    /// deleted before its children.
    pub fn of(history: &History) -> Result<Self, String> {
        let mut state = Self::default();
        for txn in history.txns() {
            let zxid = txn.zxid;
            match txn.change {
                Change::Set { path, owner } => state.set(txn, path, owner)?,
                Change::SetBoth { paths } => paths.into_iter().try_for_each(|path| state.set(txn, path, None))?,
                Change::Replace { path } => {
                    state.delete(zxid, path);
                    state.set(txn, path, None)?;
                }
                Change::CreateTransient { path } => state.set(txn, path, None)?,
                Change::Reap { path } if state.node(path, zxid).is_none_or(|node| !node.is_transient) => {
                    return Err(format!("reaping: {zxid:#x} deletes znode {path}, which is no container or TTL znode"));
                }
                Change::Delete { path } | Change::Reap { path } => state.delete(zxid, path),
                Change::Nested(edits) => {
                    edits.items().try_for_each(|(edit, path)| state.edit(txn, edit, path.into()))?
                }
                Change::SessionBegins(session) => {
                    state.sessions.insert(session, (zxid, None));
                }
                Change::SessionEnds(session) => {
                    if let Some((_, end)) = state.sessions.get_mut(&session) {
                        *end = end.or(Some(zxid));
                    }
                    let owned = state.owned.remove(&session).unwrap_or_default();
                    owned.into_iter().for_each(|path| state.delete(zxid, path));
                }
                Change::Members => state.trigger(zxid, EventKind::DataChanged, CONFIG),
                Change::Nothing => {}
            }
        }
        Ok(state)
    }

    fn edit(&mut self, txn: &Txn, edit: Edit, path: Path) -> Result<(), String> {
        if edit != Edit::Delete {
            return self.set(txn, path, txn.write.filter(|_| edit == Edit::CreateEphemeral).map(|write| write.session));
        }
        if self.node(path, txn.zxid).is_none() || self.children(path, txn.zxid).next().is_some() {
            return Err(format!("effects: {:#x} deletes znode {path}, which is missing or has children", txn.zxid));
        }
        self.delete(txn.zxid, path);
        Ok(())
    }

    fn set(&mut self, txn: &Txn, path: Path, owner: Option<Session>) -> Result<(), String> {
        let (zxid, before) = (txn.zxid, self.node(path, txn.zxid));
        let owner = owner.or(before.and_then(|node| node.owner));
        if let Some(owner) = owner {
            if !self.lives(owner, zxid) {
                return Err(format!(
                    "ephemerals: {zxid:#x} writes an ephemeral of session {owner:#x}, which is not open"
                ));
            }
            self.owned.entry(owner).or_default().insert(path);
        }
        let (created, version) = before.map_or((zxid, 0), |node| (node.stat.created, node.stat.version + 1));
        let is_transient = before.map_or(txn.change == Change::CreateTransient { path }, |node| node.is_transient);
        let node =
            Node { write: txn.write, owner, is_transient, stat: NodeStat { path, created, modified: zxid, version } };
        self.nodes.entry(path).or_default().push((zxid, Some(node)));
        self.trigger(zxid, if before.is_some() { EventKind::DataChanged } else { EventKind::Created }, path);
        Ok(())
    }

    fn delete(&mut self, zxid: Zxid, path: Path) {
        if let Some(owner) = self.node(path, zxid).and_then(|node| node.owner) {
            self.owned.entry(owner).or_default().remove(&path);
        }
        self.nodes.entry(path).or_default().push((zxid, None));
        self.trigger(zxid, EventKind::Deleted, path);
    }

    fn trigger(&mut self, zxid: Zxid, kind: EventKind, path: Path) {
        self.triggers.push(Trigger { zxid, kind, path });
        if kind != EventKind::DataChanged {
            self.triggers.push(Trigger { zxid, kind: EventKind::ChildrenChanged, path: parent(path) });
        }
    }

    /// Returns the events of the transactions after `after` and up to `upto`, in order.
    pub fn triggers(&self, after: Zxid, upto: Zxid) -> &[Trigger] {
        let end_of = |zxid| self.triggers.partition_point(|trigger| trigger.zxid <= zxid);
        &self.triggers[end_of(after)..end_of(upto.max(after))]
    }

    /// Returns a znode's metadata, or `None` if it does not exist at `zxid`.
    pub fn stat(&self, path: Path, zxid: Zxid) -> Option<NodeStat> {
        self.node(path, zxid).map(|node| node.stat)
    }

    /// Returns the number of the root's children at `zxid`.
    pub fn count(&self, zxid: Zxid) -> usize {
        self.children(ROOT, zxid).count()
    }

    /// Returns the digest of the root's children at `zxid`.
    pub fn children_digest(&self, zxid: Zxid) -> u64 {
        digest_of(self.children(ROOT, zxid))
    }

    fn children(&self, of: Path, zxid: Zxid) -> impl Iterator<Item = Path> {
        self.nodes.keys().copied().filter(move |path| parent(*path) == of && self.node(*path, zxid).is_some())
    }

    pub(super) fn node(&self, path: Path, zxid: Zxid) -> Option<Node> {
        let changes = self.nodes.get(&path)?;
        changes[..changes.partition_point(|(at, _)| *at <= zxid)].last()?.1
    }

    fn lives(&self, session: Session, zxid: Zxid) -> bool {
        self.sessions.get(&session).is_some_and(|(begin, end)| *begin <= zxid && end.is_none_or(|end| end > zxid))
    }

    /// Returns `None` if the znode does not exist at `zxid`. Otherwise returns the client write that set its value, if
    /// any.
    pub fn value(&self, path: Path, zxid: Zxid) -> Option<Option<WriteId>> {
        self.node(path, zxid).map(|node| node.write)
    }

    /// Returns the zxid at which the znode that exists at `zxid` was last written.
    pub fn since(&self, path: Path, zxid: Zxid) -> Option<Zxid> {
        let changes = self.nodes.get(&path)?;
        let (at, node) = changes[..changes.partition_point(|(at, _)| *at <= zxid)].last()?;
        node.map(|_| *at)
    }

    /// Returns the first change to a znode after `zxid`.
    pub fn next_change(&self, path: Path, zxid: Zxid) -> Option<Zxid> {
        let changes = self.nodes.get(&path)?;
        changes.get(changes.partition_point(|(at, _)| *at <= zxid)).map(|(at, _)| *at)
    }

    /// Compares a member's sessions and ephemerals with the model.
    ///
    /// # Errors
    /// If they differ.
    pub fn check_inventory(
        &self,
        member: NodeId,
        zxid: Zxid,
        sessions: &[Session],
        ephemerals: &[(Path, Session)],
    ) -> Result<(), String> {
        let living: Vec<Session> = self.sessions.keys().copied().filter(|&session| self.lives(session, zxid)).collect();
        if living != sessions {
            return Err(format!(
                "sessions: at {zxid:#x}, n{member} has {sessions:x?}, but the history has {living:x?}"
            ));
        }
        let owned = |path: &Path| self.node(*path, zxid).and_then(|node| node.owner).map(|owner| (*path, owner));
        let owned: Vec<(Path, Session)> = self.nodes.keys().filter_map(owned).collect();
        if owned != ephemerals {
            return Err(format!(
                "ephemerals: at {zxid:#x}, n{member} has {ephemerals:x?}, but the history has {owned:x?}"
            ));
        }
        Ok(())
    }
}
