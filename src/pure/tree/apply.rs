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
use ids::SessionId;

use crate::acl::AclList;
use crate::built_in::{CONFIG, CONFIG_VERSION, is_built_in};
use crate::code::Code;
use crate::effects::{ChangeKind, Effects};
use crate::node_hashes::{DigestChange, NodeHashes};
use crate::password::SessionPassword;
use crate::path;
use crate::path_cursor::PathCursor;
use crate::quota::usage::Quotas;
use crate::request::CreateKind;
use crate::session_table::{LastResume, SessionTable};
use crate::stat::Stat;
use crate::store::{NewData, NewNode, NodeStore};
use crate::txn::{CreateTxn, FENCE_MOVE_BIT, SetDataTxn, Txn, TxnOp};
use crate::znode::{NONE, NodeId};

/// The parent cversion in very old create records, which means the current value plus one.
const PARENT_CVERSION_UNKNOWN: i32 = -1;

const NO_NODE: OpResult<'static> = OpResult::Error(Code::NoNode.to_i32());

/// The result of a write, from which the reply is built.
#[derive(Clone, PartialEq, Debug)]
pub enum OpResult<'t> {
    /// The operation failed with a [`Code`], or with another number read from a log. In a failed multi, the
    /// operations before the failed one have `Ok`, and those after it `RuntimeInconsistency`.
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
pub(crate) struct TxnHeader {
    pub(crate) session: SessionId,
    pub(crate) zxid: i64,
    pub(crate) time: i64,
}

impl TxnHeader {
    /// Returns the header of `txn`, with the zxid as a stat stores it.
    #[inline]
    pub(crate) fn of(txn: &Txn) -> TxnHeader {
        TxnHeader {
            session: txn.session,
            zxid: txn.zxid.to_wire(),
            time: txn.time,
        }
    }
}

/// Applies one transaction to the parts of a tree that it borrows.
pub(crate) struct Applier<'a> {
    pub(crate) store: &'a mut NodeStore,
    pub(crate) quotas: &'a mut Quotas,
    pub(crate) sessions: &'a mut SessionTable,
    pub(crate) effects: &'a mut Effects,
    pub(crate) header: TxnHeader,
}

impl Applier<'_> {
    /// Applies the transaction's operation. `hashes` belong to the node of a create or setData.
    #[inline]
    pub(crate) fn apply<'t>(&mut self, txn: &'t Txn, hashes: Option<NodeHashes>) -> OpResult<'t> {
        match &txn.op {
            TxnOp::Multi(ops) => self.multi(ops),
            TxnOp::Create(create) => self.create(create, hashes),
            TxnOp::SetData(set) => match self.set_data(set, hashes) {
                Some(stat) => OpResult::DataSet(stat),
                None => NO_NODE,
            },
            TxnOp::Error(code) => {
                self.record_if_resume(txn);
                if txn.is_retirement() {
                    self.sessions.retire_password(txn.session);
                }
                OpResult::Error(*code)
            }
            op => self.apply_op(op),
        }
    }

    /// Replaces the text of the configuration node.
    pub(crate) fn set_config(&mut self, text: &str) {
        let set = SetDataTxn {
            path: CONFIG.into(),
            data: Some(Bytes::copy_from_slice(text.as_bytes())),
            version: CONFIG_VERSION,
        };
        self.set_data(&set, None)
            .expect("the node is built in and cannot be deleted");
    }

    /// Records `txn` as its session's last resume if it is a fence, the error transaction that logs a resume. A fence
    /// that a proxy has caused by moving the session is ignored.
    fn record_if_resume(&mut self, txn: &Txn) {
        let is_resume_by_client = txn.is_fence() && txn.cxid.to_i32() & FENCE_MOVE_BIT == 0;
        if is_resume_by_client {
            self.sessions.record_resume(txn.session, LastResume::Fenced(txn.zxid));
        }
    }

    /// Applies a multi's operations, unless one of them is an error.
    fn multi<'t>(&mut self, ops: &'t [TxnOp]) -> OpResult<'t> {
        let is_failed = ops.iter().any(TxnOp::is_error);

        let mut results = Vec::with_capacity(ops.len());
        for op in ops {
            let result = match op {
                TxnOp::Error(code) => OpResult::Error(*code),
                // The operations before the failed one report code 0, but have no effect.
                _ if is_failed => OpResult::Error(Code::Ok.to_i32()),
                op => self.apply_op(op),
            };
            results.push(result);
        }
        OpResult::Multi(results)
    }

    /// Applies an operation for which no hashes were computed in advance.
    fn apply_op<'t>(&mut self, op: &'t TxnOp) -> OpResult<'t> {
        match op {
            TxnOp::Error(code) => OpResult::Error(*code),
            &TxnOp::CreateSession {
                timeout_ms,
                password_hash,
            } => {
                self.sessions
                    .open(self.header.session, timeout_ms, SessionPassword::new(password_hash));
                OpResult::SessionCreated { timeout_ms }
            }
            TxnOp::CloseSession { paths } => {
                self.close_session(paths.as_deref().unwrap_or_default());
                OpResult::SessionClosed
            }
            TxnOp::Create(create) => self.create(create, None),
            TxnOp::Delete { path } | TxnOp::DeleteContainer { path } => self.delete(path),
            TxnOp::SetData(set) => match self.set_data(set, None) {
                Some(stat) => OpResult::DataSet(stat),
                None => NO_NODE,
            },
            TxnOp::Reconfig(set) => {
                let text = set.data.as_deref().unwrap_or_default();
                match self.set_data(set, None) {
                    Some(stat) => OpResult::Reconfigured { text, stat },
                    None => NO_NODE,
                }
            }
            TxnOp::SetAcl { path, acl, version } => self.set_acl(path, acl, *version),
            TxnOp::Check { .. } => OpResult::Checked,
            // ZooKeeper does not allow nested multis.
            TxnOp::Multi(_) => OpResult::Error(Code::MarshallingError.to_i32()),
        }
    }

    /// Creates a node, and updates its parent and its quota.
    fn create<'t>(&mut self, txn: &'t CreateTxn, hashes: Option<NodeHashes>) -> OpResult<'t> {
        // Prep may have found the parent already, and computed its digests.
        let (parent, parent_digests) = match self.store.changed_node(hashes) {
            Some(parent) => (parent.id, Some(parent.digests)),
            None if let Some(parent) = self.find_parent(&txn.path) => (parent, None),
            None => return NO_NODE,
        };

        let TxnHeader { session, zxid, time } = self.header;
        let stat = txn.stat(self.store.options().owners, session, zxid, time);
        let hashes = hashes.unwrap_or_else(|| self.store.hasher().node(&txn.path, txn.data.as_deref(), &stat));

        if let Some(existing) = self.store.nodes().find_hashed(&txn.path, hashes.path_hash) {
            // The node exists only if this transaction is being replayed over a fuzzy snapshot, which ZooKeeper writes
            // while transactions are applied. Set the node's ACL, because the snapshot may have lacked that list.
            // Update the parent too: if the node was deleted and recreated during the snapshot, the parent may have
            // been copied before this create. ZooKeeper updates the parent only for the plain create opcode.
            self.store.replace_acl(existing, &txn.acl);
            self.advance_parent(parent, txn.parent_cversion, None);
            return OpResult::Error(Code::NodeExists.to_i32());
        }

        self.advance_parent(parent, txn.parent_cversion, parent_digests);
        let data = NewData::shared(txn.data.as_ref());
        let acl = self.store.acls_mut().intern(&txn.acl);
        let node = NewNode {
            path: &txn.path,
            hashes,
            data,
            acl,
            stat,
        };
        let id = self.store.attach(parent, node);

        // Read the stat for the reply before the quotas are updated, as ZooKeeper does. If the new node is a quota's
        // stats node, that update replaces its data.
        let stat = self.store.stat(id);
        self.quotas.on_created(self.store, &txn.path, data.len());

        self.record_created(&txn.path, acl, parent);

        OpResult::Created {
            kind: txn.kind,
            path: &txn.path,
            stat,
        }
    }

    /// Records the effects of creating the node at `node_path`, whose ACL has the id `acl`.
    #[inline]
    fn record_created(&mut self, node_path: &str, acl: u32, parent: NodeId) {
        let child_count = self.store.node(parent).child_count();
        self.effects.on_child_created(node_path, child_count);
        if !self.effects.skips_changes() {
            let acl = self.store.acls().list(acl);
            let parent_acl = self.store.acl_of(parent);
            self.effects
                .push(self.store, ChangeKind::Created, node_path, acl, Some(parent_acl));
        }
    }

    /// Finds the parent of a path from a transaction, which may be malformed. Returns `None` if the path does not start
    /// with a slash, or if its last component is empty. A node with an empty name would be found under its parent's
    /// path.
    fn find_parent(&self, node_path: &str) -> Option<NodeId> {
        let is_nameless = node_path.ends_with('/') && node_path != path::ROOT;
        if !node_path.starts_with('/') || is_nameless {
            return None;
        }
        self.store.nodes().find(path::parent(node_path))
    }

    /// Updates the parent's cversion and pzxid after a create, unless that would lower the cversion. `digests` are the
    /// parent's, if known.
    fn advance_parent(&mut self, parent: NodeId, recorded_cversion: i32, digests: Option<DigestChange>) {
        let current = self.store.node(parent).cversion();
        let cversion = match recorded_cversion {
            PARENT_CVERSION_UNKNOWN => current.wrapping_add(1),
            recorded => recorded,
        };

        if cversion > current {
            self.store.change_stat(parent, digests, |node| {
                let extra = node.extra_mut();
                extra.cversion = cversion;
                extra.pzxid = self.header.zxid;
            });
        }
    }

    /// Deletes a node, and updates its parent and its quota.
    fn delete(&mut self, node_path: &str) -> OpResult<'static> {
        // A leader never deletes a built-in node: prep rejects that, here and in ZooKeeper.
        if is_built_in(node_path) {
            return NO_NODE;
        }
        let Some(parent) = self.find_parent(node_path) else {
            return NO_NODE;
        };

        // Update the parent's pzxid even if the node no longer exists.
        let zxid = self.header.zxid;
        if zxid > self.store.node(parent).pzxid() {
            self.store
                .change_stat(parent, None, |node| node.extra_mut().pzxid = zxid);
        }

        let Some(id) = self.store.nodes().find(node_path) else {
            return NO_NODE;
        };
        self.detach_descendants(id);

        // Keep the node's ACL for the notifications, because detaching the node may free the list.
        let last_acl = if self.effects.skips_changes() {
            None
        } else {
            Some(self.store.acl_of(id).clone())
        };
        let node = self.store.detach(id, node_path);
        self.quotas.on_deleted(self.store, node_path, node.data_len());

        if let Some(acl) = last_acl {
            let parent_acl = self.store.acl_of(parent);
            self.effects
                .push(self.store, ChangeKind::Deleted, node_path, &acl, Some(parent_acl));
        }
        OpResult::Deleted
    }

    /// Removes all descendants of a node.
    ///
    /// Prep never deletes a node with children, but a fuzzy ZooKeeper snapshot may contain children that are created
    /// later in the log. Their own records recreate them during replay.
    fn detach_descendants(&mut self, top: NodeId) {
        let mut id = top;
        let mut cursor = PathCursor::default();
        while self.store.node(top).first_child() != NONE {
            // Descend to a leaf.
            while self.store.node(id).first_child() != NONE {
                id = self.store.node(id).first_child();
            }

            let parent = self.store.node(id).parent;
            let node_path = cursor.move_to(self.store.nodes().slab(), id).to_owned();
            self.store.before_change(parent);
            cursor.leave(self.store.nodes().slab(), id);

            let node = self.store.detach(id, &node_path);
            self.quotas.on_deleted(self.store, &node_path, node.data_len());
            id = parent;
        }
    }

    /// Replaces a node's data. Returns its new stat, or `None` if the node does not exist.
    fn set_data(&mut self, txn: &SetDataTxn, hashes: Option<NodeHashes>) -> Option<Stat> {
        // Use whatever was computed in advance: the node's id, or else the hash of its path.
        let id = match (self.store.changed_node(hashes), &hashes) {
            (Some(node), _) => node.id,
            (None, Some(hashes)) => self.store.nodes().find_hashed(&txn.path, hashes.path_hash)?,
            (None, None) => self.store.nodes().find(&txn.path)?,
        };

        let data = NewData::shared(txn.data.as_ref());
        let old_len = self.store.node(id).data_len();
        self.store.change_data(id, &txn.path, data, hashes.as_ref(), |node| {
            node.version = txn.version;
            node.mzxid = self.header.zxid;
            node.mtime = self.header.time;
        });
        let stat = self.store.stat(id);

        self.quotas.on_resized(self.store, &txn.path, old_len, data.len());
        if !self.effects.skips_changes() {
            self.effects.push(
                self.store,
                ChangeKind::DataChanged,
                &txn.path,
                self.store.acl_of(id),
                None,
            );
        }
        Some(stat)
    }

    fn set_acl(&mut self, node_path: &str, acl: &AclList, version: i32) -> OpResult<'static> {
        let Some(id) = self.store.nodes().find(node_path) else {
            return NO_NODE;
        };
        self.store.replace_acl(id, acl);
        self.store
            .change_stat(id, None, |node| node.extra_mut().aversion = version);
        OpResult::AclSet(self.store.stat(id))
    }

    /// Closes the transaction's session and deletes its ephemerals, starting with the `listed` ones.
    ///
    /// The results of the deletes are ignored, because during replay a node may already be gone.
    fn close_session(&mut self, listed: &[Box<str>]) {
        let session = self.header.session;
        self.sessions.close(session);
        for node_path in listed {
            self.delete(node_path);
        }

        // Delete the ephemerals that are not listed. Old logs have no list, and during replay the tree may contain more
        // than the list.
        let ids = self.store.owned().of_session(session);
        let unlisted: Vec<String> = ids.map(|id| self.store.nodes().path_of(id)).collect();
        for node_path in unlisted {
            self.delete(&node_path);
        }
    }
}

#[cfg(test)]
mod tests;
