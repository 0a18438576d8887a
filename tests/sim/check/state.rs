//! A reference model that derives the state at any zxid from the history. Members and clients are checked against it.

use std::collections::{BTreeMap, BTreeSet};

use super::history::History;
use super::{Change, Path, Session, WriteId, Zxid};
use crate::network::NodeId;

/// The value of every znode and the lifetime of every session, at every zxid.
#[derive(Debug, Default)]
pub struct State {
    /// The changes to each znode in order, with the write that set the value and the owner. `None` marks a deletion.
    nodes: BTreeMap<Path, Vec<(Zxid, Option<Node>)>>,
    /// When each session began and ended.
    sessions: BTreeMap<Session, (Zxid, Option<Zxid>)>,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    write: Option<WriteId>,
    owner: Option<Session>,
}

impl State {
    /// Builds the model from a complete history.
    ///
    /// # Errors
    /// If an ephemeral znode is written for a session that is not open.
    pub fn of(history: &History) -> Result<Self, String> {
        let mut state = Self::default();
        // The existing ephemerals, by owner.
        let mut owned: BTreeMap<Session, BTreeSet<Path>> = BTreeMap::new();
        for txn in history.txns() {
            let zxid = txn.zxid;
            match txn.change {
                Change::Set { path, owner } => {
                    let owner = owner.or_else(|| state.node(path, zxid).and_then(|node| node.owner));
                    if let Some(owner) = owner {
                        if !state.lives(owner, zxid) {
                            return Err(format!(
                                "ephemerals: {zxid:#x} writes an ephemeral of session {owner:#x}, which is not open"
                            ));
                        }
                        owned.entry(owner).or_default().insert(path);
                    }
                    let node = Node { write: txn.write, owner };
                    state.nodes.entry(path).or_default().push((zxid, Some(node)));
                }
                Change::SetBoth { paths } => {
                    for path in paths {
                        let owner = state.node(path, zxid).and_then(|node| node.owner);
                        let node = Node { write: txn.write, owner };
                        state.nodes.entry(path).or_default().push((zxid, Some(node)));
                    }
                }
                Change::Delete { path } => {
                    if let Some(owner) = state.node(path, zxid).and_then(|node| node.owner) {
                        owned.entry(owner).or_default().remove(&path);
                    }
                    state.nodes.entry(path).or_default().push((zxid, None));
                }
                Change::SessionBegins(session) => {
                    state.sessions.insert(session, (zxid, None));
                }
                Change::SessionEnds(session) => {
                    if let Some((_, end)) = state.sessions.get_mut(&session) {
                        *end = end.or(Some(zxid));
                    }
                    for path in owned.remove(&session).unwrap_or_default() {
                        state.nodes.entry(path).or_default().push((zxid, None));
                    }
                }
                Change::Members | Change::Nothing => {}
            }
        }
        Ok(state)
    }

    fn node(&self, path: Path, zxid: Zxid) -> Option<Node> {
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
