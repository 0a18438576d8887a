//! Compares a member's whole tree with the model. Comparing digests is not enough, because a digest does not cover
//! ACLs, sessions or quotas.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

use proto::record::Stat;

use super::history::History;
use crate::model::acl::Acl;
use crate::model::request::Mode;
use crate::model::state::State;
use crate::model::{CONFIG, Data, Path, Session, Zxid};
use crate::network::NodeId;

/// Everything in a tree.
#[derive(Default)]
pub struct Contents {
    /// Its last transaction.
    pub zxid: Zxid,
    /// Its open sessions.
    pub sessions: BTreeMap<Session, StoredSession>,
    /// Its znodes.
    pub znodes: BTreeMap<Path, StoredZnode>,
}

/// Everything that a tree has of a session.
#[derive(Debug, Default, PartialEq)]
pub struct StoredSession {
    /// Its timeout.
    pub timeout_ms: i32,
    /// The paths of its ephemerals, in order.
    pub ephemerals: Vec<Path>,
}

/// Everything in a znode.
#[derive(Debug, PartialEq)]
pub struct StoredZnode {
    /// Its data.
    pub data: Data,
    /// Its ACL.
    pub acl: Acl,
    /// Its create mode.
    pub mode: Mode,
    /// Its metadata.
    pub stat: Stat,
}

impl Contents {
    /// Compares the contents with the state that the history has at their zxid.
    ///
    /// # Errors
    /// If they differ.
    pub fn check(&self, member: NodeId, history: &History) -> Result<(), String> {
        let zxid = self.zxid;
        let expected = Contents::of(&history.entry(zxid).state);
        if self.sessions != expected.sessions {
            let found = &self.sessions;
            let expected = expected.sessions;
            return Err(format!(
                "ephemerals: n{member} has {found:x?} at {zxid:#x}, but the history has {expected:x?}"
            ));
        }

        for path in self.znodes.keys().chain(expected.znodes.keys()) {
            if &**path == CONFIG {
                continue;
            }
            let found = self.znodes.get(path);
            let expected = expected.znodes.get(path);
            if found != expected {
                return Err(format!(
                    "identical trees: n{member} has {found:x?} in {path} at {zxid:#x}, but the history has {expected:x?}"
                ));
            }
        }
        Ok(())
    }

    fn of(state: &State) -> Contents {
        let mut contents = Contents::default();
        for (session, open) in state.sessions() {
            let stored = StoredSession {
                timeout_ms: open.timeout_ms,
                ephemerals: open.ephemerals.iter().cloned().collect(),
            };
            contents.sessions.insert(*session, stored);
        }
        for (path, znode) in state.znodes() {
            let stored = StoredZnode {
                data: znode.data.clone(),
                acl: znode.acl.clone(),
                mode: znode.mode,
                stat: znode.stat,
            };
            contents.znodes.insert(path.clone(), stored);
        }
        contents
    }
}

impl fmt::Debug for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} znodes at {:#x}", self.znodes.len(), self.zxid)
    }
}

impl Hash for Contents {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.zxid.hash(hasher);
    }
}
