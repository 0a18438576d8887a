//! Applies transactions to the tree. Live writes, log replay and followers all use this code.
//!
//! Applying changes the nodes, returns an `OpResult` for the reply, and records `Effects` for watches.
//!
//! Invariant: applying cannot fail, and afterwards `last_zxid` covers the transaction. A transaction that does not
//! match the tree (such as a create of an existing node, replayed over a newer snapshot) has the same effect as in
//! ZooKeeper and returns an error result. A transaction with a wrong digest is applied, and the mismatch is reported.

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{SessionId, Zxid};

use crate::acl::AclList;
use crate::code::Code;
use crate::effects::{ChangeKind, Effects};
use crate::node_hashes::NodeHashes;
use crate::node_ref::NodeRef;
use crate::path;
use crate::path_cursor::PathCursor;
use crate::prep::is_special;
use crate::request::CreateKind;
use crate::stat::Stat;
use crate::tree::{CONFIG, CONFIG_VERSION, LastResume, NewNode, Tree};
use crate::txn::{CreateTxn, FENCE_MOVE_BIT, SetDataTxn, Txn, TxnOp};
use crate::znode::{NONE, NodeId};

/// The result of a write, from which the reply is built.
#[derive(Clone, PartialEq, Debug)]
pub enum OpResult<'t> {
    /// The operation failed with a [`Code`], or with another number read from a log. A failed multi also contains 0 and
    /// -2.
    Error(i32),
    /// A node was created.
    Created {
        /// The reply's opcode. A reply to `Create` contains only the path.
        kind: CreateKind,
        /// The node's path, including any sequential suffix.
        path: &'t str,
        /// The new node's stat.
        stat: Stat,
    },
    /// A node was deleted.
    Deleted,
    /// Data was replaced.
    DataSet(Stat),
    /// The configuration was replaced.
    Reconfigured {
        /// The new configuration text.
        text: &'t [u8],
        /// The stat of the configuration node.
        stat: Stat,
    },
    /// An ACL was replaced.
    AclSet(Stat),
    /// A version check passed.
    Checked,
    /// One result per operation. If the first is an error, all are, and nothing changed. The reply header's code is 0
    /// either way.
    Multi(Vec<OpResult<'t>>),
    /// A session was created.
    SessionCreated {
        /// The negotiated timeout.
        timeout_ms: i32,
    },
    /// A session was closed and its ephemerals were deleted.
    SessionClosed,
}

impl OpResult<'_> {
    /// Returns the code for the reply header. It is 0 for a failed multi, whose codes are in the reply body.
    pub fn header_code(&self) -> i32 {
        match self {
            OpResult::Error(code) => *code,
            _ => Code::Ok.to_i32(),
        }
    }
}

/// The fields shared by all operations of a transaction.
#[derive(Clone, Copy)]
struct Header {
    session: SessionId,
    zxid: i64,
    time: i64,
}

impl Tree {
    /// Applies a transaction. `effects` must have been cleared.
    pub fn apply<'t>(&mut self, txn: &'t Txn, effects: &mut Effects) -> OpResult<'t> {
        self.apply_hashed(txn, None, effects)
    }

    /// Like [`Tree::apply`], but uses the node's precomputed `hashes` if given. They contain a node id, so they must
    /// come from preparing the transaction on this tree or on a clone of it.
    pub fn apply_hashed<'t>(
        &mut self,
        txn: &'t Txn,
        hashes: Option<NodeHashes>,
        effects: &mut Effects,
    ) -> OpResult<'t> {
        if txn.zxid.epoch() > self.last_zxid.epoch() {
            self.record_gap(txn.zxid);
        }
        let header = Header {
            session: txn.session,
            zxid: txn.zxid.to_wire(),
            time: txn.time,
        };
        let result = match &txn.op {
            TxnOp::Multi(ops) => self.apply_multi(header, ops, effects),
            TxnOp::Create(create) => self.create(header, create, hashes, effects),
            TxnOp::SetData(set) => self
                .set_data(header, set, hashes, effects)
                .map_or_else(no_node, OpResult::DataSet),
            TxnOp::Error(code) => {
                if txn.is_fence() && txn.cxid.to_i32() & FENCE_MOVE_BIT == 0 && self.has_session(txn.session) {
                    self.resumes.insert(txn.session.to_i64(), LastResume::Fenced(txn.zxid));
                }
                OpResult::Error(*code)
            }
            op => self.apply_op(header, op, effects),
        };
        self.last_zxid = self.last_zxid.max(txn.zxid);
        if let Some(expected) = txn.digest
            && self.options.digest
        {
            let actual = self.digest();
            self.digest_check.record(txn.zxid, actual.wrapping_sub(expected));
            if actual != expected {
                effects.set_digest_mismatch(expected, actual);
            }
        }
        result
    }

    /// Writes the committed configuration to `/zookeeper/config` without a transaction.
    ///
    /// Every member does this to its own tree, as ZooKeeper does when it starts serving. The digest excludes that node.
    /// `version` is the configuration's version, and is used as the zxid.
    pub fn set_config(&mut self, text: &str, version: Zxid, time: i64) {
        let header = Header {
            session: SessionId::NONE,
            zxid: version.to_wire(),
            time,
        };
        let data = Some(Bytes::copy_from_slice(text.as_bytes()));
        let set = SetDataTxn {
            path: CONFIG.into(),
            data,
            version: CONFIG_VERSION,
        };
        self.set_data(header, &set, None, &mut Effects::without_changes())
            .expect("the node is built in and cannot be deleted");
    }

    fn apply_multi<'t>(&mut self, header: Header, ops: &'t [TxnOp], effects: &mut Effects) -> OpResult<'t> {
        let is_failed = ops.iter().any(|op| matches!(op, TxnOp::Error(_)));
        let apply = |op: &'t TxnOp| match op {
            TxnOp::Error(code) => OpResult::Error(*code),
            _ if is_failed => OpResult::Error(Code::Ok.to_i32()),
            op => self.apply_op(header, op, effects),
        };
        OpResult::Multi(ops.iter().map(apply).collect())
    }

    fn apply_op<'t>(&mut self, header: Header, op: &'t TxnOp, effects: &mut Effects) -> OpResult<'t> {
        match op {
            TxnOp::Error(code) => OpResult::Error(*code),
            TxnOp::CreateSession { timeout_ms } => {
                self.sessions.insert(header.session.to_i64(), *timeout_ms);
                OpResult::SessionCreated {
                    timeout_ms: *timeout_ms,
                }
            }
            TxnOp::CloseSession { paths } => {
                self.close_session(header, paths.as_deref().unwrap_or_default(), effects);
                OpResult::SessionClosed
            }
            TxnOp::Create(create) => self.create(header, create, None, effects),
            TxnOp::Delete { path } | TxnOp::DeleteContainer { path } => self.delete(header, path, effects),
            TxnOp::SetData(set) => self
                .set_data(header, set, None, effects)
                .map_or_else(no_node, OpResult::DataSet),
            TxnOp::Reconfig(set) => {
                let text = set.data.as_deref().unwrap_or_default();
                match self.set_data(header, set, None, effects) {
                    Ok(stat) => OpResult::Reconfigured { text, stat },
                    Err(()) => no_node(()),
                }
            }
            TxnOp::SetAcl { path, acl, version } => self.set_acl(path, acl, *version),
            TxnOp::Check { .. } => OpResult::Checked,
            TxnOp::Multi(_) => OpResult::Error(Code::MarshallingError.to_i32()), // ZooKeeper does not allow nested multis.
        }
    }

    fn create<'t>(
        &mut self,
        header: Header,
        txn: &'t CreateTxn,
        hashes: Option<NodeHashes>,
        effects: &mut Effects,
    ) -> OpResult<'t> {
        let changed = self.changed_node(hashes);
        let Some(parent) = changed.map(|parent| parent.id).or_else(|| self.find_parent(&txn.path)) else {
            return no_node(());
        };
        let data = txn.data.as_deref();
        let shared = txn.data.as_ref();
        let stat = txn.stat(self.options.owners, header.session, header.zxid, header.time);
        let hashes = hashes.unwrap_or_else(|| self.hasher().node(&txn.path, data, &stat));
        if let Some(existing) = self.find_hashed(&txn.path, hashes.path_hash) {
            // This is a replay over a fuzzy snapshot, which may have lacked the node's ACL list. If the node was
            // deleted and recreated during the snapshot, the parent may have been copied before this create, so update
            // it too. ZooKeeper does that only for type 1.
            self.replace_acl(existing, &txn.acl);
            self.advance_parent(header, parent, txn.parent_cversion, None);
            return OpResult::Error(Code::NodeExists.to_i32());
        }
        self.advance_parent(header, parent, txn.parent_cversion, changed.map(|parent| parent.digest));
        let acl = self.acls.intern(&txn.acl);
        let id = self.attach(
            parent,
            NewNode {
                path: &txn.path,
                hashes,
                data,
                shared,
                acl,
                stat,
            },
        );
        effects.on_child_created(&txn.path, self.slab[parent].child_count());
        // As in ZooKeeper, read the stat before a quota stats node receives its first count.
        let stat = NodeRef { tree: self, id }.stat();
        self.quota_created(&txn.path, data.map_or(0, <[u8]>::len));
        if !effects.skips_changes() {
            let acl = self.acls.list(acl);
            let parent_acl = self.acls.list(self.slab[parent].acl);
            effects.push(ChangeKind::Created, &txn.path, acl, Some(parent_acl));
        }
        OpResult::Created {
            kind: txn.kind,
            path: &txn.path,
            stat,
        }
    }

    /// Finds the parent of a path from an untrusted record. A path with an empty last component has no parent;
    /// otherwise the node would be found under its parent's path.
    fn find_parent(&self, node_path: &str) -> Option<NodeId> {
        let is_nameless = node_path.ends_with('/') && node_path != path::ROOT;
        if !node_path.starts_with('/') || is_nameless {
            return None;
        }
        self.find(path::split(node_path).0)
    }

    /// Updates the parent's cversion and pzxid after a create, unless that would lower the cversion. `digest` is the
    /// parent's resulting digest, if known.
    fn advance_parent(&mut self, header: Header, parent: NodeId, recorded_cversion: i32, digest: Option<u64>) {
        let current = self.slab[parent].cversion();
        let cversion = if recorded_cversion == -1 {
            current.wrapping_add(1)
        } else {
            recorded_cversion
        };
        if cversion > current {
            self.change_to(parent, digest, |tree| {
                let inner = tree.slab[parent].extra_mut();
                inner.cversion = cversion;
                inner.pzxid = header.zxid;
            });
        }
    }

    fn delete(&mut self, header: Header, node_path: &str, effects: &mut Effects) -> OpResult<'static> {
        // A leader never deletes a built-in node: prep rejects that, here and in ZooKeeper.
        let Some(parent) = self.find_parent(node_path).filter(|_| !is_special(node_path)) else {
            return no_node(());
        };
        // Update the parent's pzxid even if the node no longer exists.
        if header.zxid > self.slab[parent].pzxid() {
            self.change(parent, |tree| tree.slab[parent].extra_mut().pzxid = header.zxid);
        }
        let Some(id) = self.find(node_path) else {
            return no_node(());
        };
        self.detach_descendants(id);
        let acl = (!effects.skips_changes()).then(|| self.acls.list(self.slab[id].acl).clone());
        let node = self.detach(id, node_path);
        self.quota_deleted(node_path, node.data_len());
        if let Some(acl) = acl {
            effects.push(
                ChangeKind::Deleted,
                node_path,
                &acl,
                Some(self.acls.list(self.slab[parent].acl)),
            );
        }
        OpResult::Deleted
    }

    /// Removes all descendants of a node.
    ///
    /// Prep never deletes a node with children, but a fuzzy ZooKeeper snapshot may contain children that are created
    /// later in the log. Their own records recreate them during replay.
    fn detach_descendants(&mut self, id: NodeId) {
        let mut at = id;
        let mut place = PathCursor::default();
        while self.slab[id].first_child() != NONE {
            while self.slab[at].first_child() != NONE {
                at = self.slab[at].first_child();
            }
            let parent = self.slab[at].parent;
            let node_path = place.move_to(&self.slab, at).to_owned();
            self.before_change(parent);
            place.leave(&self.slab, at);
            let node = self.detach(at, &node_path);
            self.quota_deleted(&node_path, node.data_len());
            at = parent;
        }
    }

    fn set_data(
        &mut self,
        header: Header,
        txn: &SetDataTxn,
        hashes: Option<NodeHashes>,
        effects: &mut Effects,
    ) -> Result<Stat, ()> {
        let path_hash = || hashes.map_or_else(|| self.hash_of(&txn.path), |hashes| hashes.path_hash);
        let known = self.changed_node(hashes).map(|node| node.id);
        let id = known.or_else(|| self.find_hashed(&txn.path, path_hash())).ok_or(())?;
        let data = txn.data.as_deref();
        let shared = txn.data.as_ref();
        let before = self.slab[id].data_len() as i64;
        self.change_to(id, hashes.map(|hashes| hashes.digest), |tree| {
            tree.replace_data(id, &txn.path, (data, shared), hashes.map(|hashes| hashes.content_crc));
            let node = &mut tree.slab[id];
            node.version = txn.version;
            node.mzxid = header.zxid;
            node.mtime = header.time;
        });
        let stat = NodeRef { tree: self, id }.stat();
        self.quota_used(&txn.path, data.map_or(0, |data| data.len() as i64) - before, 0);
        if !effects.skips_changes() {
            effects.push(
                ChangeKind::DataChanged,
                &txn.path,
                self.acls.list(self.slab[id].acl),
                None,
            );
        }
        Ok(stat)
    }

    fn set_acl(&mut self, node_path: &str, acl: &AclList, version: i32) -> OpResult<'static> {
        let Some(id) = self.find(node_path) else {
            return no_node(());
        };
        self.replace_acl(id, acl);
        self.change(id, |tree| tree.slab[id].extra_mut().aversion = version);
        OpResult::AclSet(NodeRef { tree: self, id }.stat())
    }

    fn close_session(&mut self, header: Header, listed: &[Box<str>], effects: &mut Effects) {
        self.sessions.remove(&header.session.to_i64());
        self.resumes.remove(&header.session.to_i64());
        for node_path in listed {
            self.delete(header, node_path, effects);
        }
        // Delete the ephemerals that are not listed. Old logs have no list, and during replay the tree may contain more
        // than the list.
        let rest: Vec<String> = self.ephemerals_of(header.session, "").collect();
        for node_path in rest {
            self.delete(header, &node_path, effects);
        }
        effects.set_closed_session(header.session);
    }
}

fn no_node(_: ()) -> OpResult<'static> {
    OpResult::Error(Code::NoNode.to_i32())
}

#[cfg(test)]
mod tests;
