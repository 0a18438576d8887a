//! Prepares writes: checks a request and turns it into a transaction. All decisions are made here.
//!
//! The checks run in ZooKeeper's order, against the tree plus the changes that are prepared but not yet applied. The
//! `Txn` contains the resulting versions and digest. A rejected request becomes an error transaction, which also takes
//! a zxid.
//!
//! Invariant: transactions are produced in zxid order, and each one's digest is the tree's digest after applying it.
//!
//! The caller supplies the session's state. It also decides whether a reconfiguration is allowed, and computes the new
//! configuration.

pub(crate) mod create;
mod growth;
mod length;
mod multi;
pub(crate) mod node;
mod subtree;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};
use probe::Probe;

use crate::acl::Identity;
use crate::code::Code;
use crate::digest;
use crate::java::crashes_java;
use crate::node_hashes::NodeHashes;
use crate::overlay::{NodeState, Overlay};
use crate::path;
use crate::prep::growth::Growth;
use crate::prep::multi::PartialMulti;
use crate::prep::node::PreparedNode;
use crate::request::Request;
use crate::scheme::Schemes;
use crate::session::SessionState;
use crate::tree::{SPECIAL_PATHS, Tree};
use crate::txn::{Txn, TxnOp};

/// Settings that affect how writes are prepared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PrepSettings {
    /// The enabled ACL schemes.
    pub schemes: Schemes,
    /// `enforceQuota`: reject writes that exceed a hard limit.
    pub enforce_quota: bool,
    /// `closeSessionTxn.enabled`: a closeSession transaction lists the session's ephemerals.
    pub close_session_txn: bool,
    /// `reconfigEnabled`: on a standalone server, it only changes the error code.
    pub reconfig_enabled: bool,
    /// Record a create2 inside a multi as a create. ZooKeeper 3.8.0 and 3.8.1 do not support create2 there: they stop
    /// in the middle of the multi, and their tree diverges. The result still has the stat.
    pub create2_in_multi_as_create: bool,
    /// Reject writes that would crash a Java member. Set while the ensemble may contain one.
    pub spares_java: bool,
    /// A write fails with SYSTEMERROR if it would grow [`Tree::memory_bytes`] beyond this.
    pub data_limit_bytes: Option<u64>,
    /// Creating an ephemeral fails with QUOTAEXCEEDED if its session already has this many in the tree. One transaction deletes
    /// them all, so its time and memory grow with their number.
    pub ephemerals_max: u64,
    /// `jute.maxbuffer`. A recursive delete fails with NOTEMPTY if its request and its deletes together are longer, because
    /// other members might not accept the transaction.
    pub request_len_max: usize,
    /// The longest transaction that the log and the other members accept. A write that would exceed it fails with
    /// BADARGUMENTS. Expanded ACLs, sequence numbers and replaced invalid UTF-8 make a transaction longer than its request.
    pub txn_len_max: usize,
}

impl Default for PrepSettings {
    fn default() -> PrepSettings {
        PrepSettings {
            schemes: Schemes::default(),
            enforce_quota: false,
            close_session_txn: true,
            reconfig_enabled: false,
            create2_in_multi_as_create: false,
            spares_java: false,
            data_limit_bytes: None,
            ephemerals_max: u64::MAX,
            request_len_max: 0xf_ffff,
            txn_len_max: 2 * 0xf_ffff,
        }
    }
}

/// The context in which a request is prepared.
#[derive(Clone, Copy, Debug)]
pub struct PrepContext<'a> {
    /// The requesting session, or `SessionId::NONE` for the reaper.
    pub session: SessionId,
    /// The session's state according to the tracker.
    pub standing: SessionState,
    /// The client's request number.
    pub cxid: Xid,
    /// The zxid to assign, one more than the previous one.
    pub zxid: Zxid,
    /// Wall clock, ms since 1970.
    pub time: i64,
    /// Identities of the connection when the request was received.
    pub identities: &'a [Identity],
    /// The frame that the request borrows from, if its buffer may be pinned until the transaction is applied.
    pub frame: Option<&'a Bytes>,
    /// The settings in effect.
    pub settings: &'a PrepSettings,
}

/// Turns requests into transactions, without waiting for earlier ones to be applied.
#[derive(Debug, Default)]
pub struct Prep {
    pub(crate) overlay: Overlay,
    growth: Growth,
    /// The tree's digest after all prepared transactions.
    digest: u64,
    last_zxid: Zxid,
    /// The hashes of the node that the last transaction creates or changes, if it affects a single node.
    pub(crate) hashes: Option<NodeHashes>,
    /// The remaining byte budget for expanding `auth` entries in the current request.
    pub(crate) expansion_left: usize,
    /// The multi that the last slice did not finish.
    unfinished: Option<Box<PartialMulti>>,
}

/// The maximum bytes to which one request's `auth` entries may expand; more gives INVALIDACL. Backpressure counts the
/// bytes of requests, so a short request must not become a long transaction.
pub(crate) const EXPANSION_MAX_BYTES: usize = 256 * 1024;
/// What each create of a multi adds to that limit. It is enough for several identities, or the subject of a certificate.
const EXPANSION_PER_CREATE_BYTES: usize = 1024;

impl Prep {
    /// Creates a `Prep` with no outstanding changes. Anything prepared earlier must have been applied or discarded.
    pub fn new() -> Prep {
        Prep::default()
    }

    /// Checks a request and returns its transaction, which must be applied after all earlier ones.
    ///
    /// # Panics
    /// If the context's zxid is not greater than all previous ones.
    pub fn prepare(&mut self, tree: &Tree, cx: &PrepContext<'_>, request: &Request<'_>) -> Txn {
        let mut steps = usize::MAX;
        self.prepare_slice(tree, cx, request, &mut steps)
            .expect("the steps cannot run out")
    }

    /// Like [`prepare`](Prep::prepare), but subtracts the work of recursive deletes from `steps`, and returns `None` if none
    /// are left. The caller must then repeat the call with the same request and context, before it prepares anything else.
    /// Earlier transactions may be applied meanwhile.
    ///
    /// # Panics
    /// If the zxid of a new request is not greater than all previous ones.
    pub fn prepare_slice(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        request: &Request<'_>,
        steps: &mut usize,
    ) -> Option<Txn> {
        if self.unfinished.is_none() {
            self.begin(tree, cx.zxid);
        }
        let op = match request {
            Request::Multi(requests) => self.multi(tree, cx, requests, steps)?,
            _ => self
                .request(tree, cx, request)
                .unwrap_or_else(|code| TxnOp::Error(code.to_i32())),
        };
        self.growth.commit(cx.zxid);
        let digest = (tree.options().digest && !matches!(op, TxnOp::Error(_))).then_some(self.digest);
        Some(Txn {
            session: cx.session,
            cxid: cx.cxid,
            zxid: cx.zxid,
            time: cx.time,
            op,
            digest,
        })
    }

    /// Returns the node hashes of the last prepared transaction. Applying it to this tree or a clone can reuse them.
    pub fn hashes(&self) -> Option<NodeHashes> {
        self.hashes
    }

    /// Returns the total number of node changes ever prepared.
    pub fn touched(&self) -> u64 {
        self.overlay.touched()
    }

    /// Drops the changes up to `zxid`, which the tree has applied, and returns their number. Call this after each
    /// `Tree::apply` or each batch.
    pub fn applied(&mut self, zxid: Zxid) -> u64 {
        self.growth.expire(zxid);
        self.overlay.expire(zxid)
    }

    fn begin(&mut self, tree: &Tree, zxid: Zxid) {
        assert!(zxid > self.last_zxid && zxid > tree.last_zxid(), "zxids must increase");
        self.last_zxid = zxid;
        self.expansion_left = EXPANSION_MAX_BYTES;
        self.hashes = None;
        if self.overlay.is_empty() {
            self.digest = tree.digest();
        }
    }

    fn request(&mut self, tree: &Tree, cx: &PrepContext<'_>, request: &Request<'_>) -> Result<TxnOp, Code> {
        match request {
            Request::Multi(_) => unreachable!("the caller prepares a multi"),
            Request::MultiUndecodable => Err(Code::MarshallingError),
            Request::CreateSession { timeout_ms } => Ok(TxnOp::CreateSession {
                timeout_ms: *timeout_ms,
            }),
            Request::CloseSession => Ok(self.close_session(tree, cx)),
            Request::DeleteContainer { path } => {
                check_safe_for_java(tree, cx, request)?;
                self.delete_container(tree, cx, path)
            }
            Request::Reconfig { text: Some(text) } => self.reconfig(tree, cx, text),
            Request::Reconfig { text: None } => Err(refuse_reconfig(cx)),
            Request::Refused(code) => Err(*code),
            // The server passes these only inside a multi.
            Request::Check { .. }
            | Request::CheckNotExists { .. }
            | Request::CreateIfNotExists(_)
            | Request::RemoveRecursive { .. } => Err(Code::Unimplemented),
            Request::Create(_) | Request::Delete { .. } | Request::SetData { .. } | Request::SetAcl { .. } => {
                check_safe_for_java(tree, cx, request)?;
                let digest_before = self.digest;
                let op = self.simple(tree, cx, request)?;
                let code = if is_too_long(tree, cx, length::of_record(&op)) {
                    Code::BadArguments
                } else if !self.growth.fits(tree, cx.settings.data_limit_bytes) {
                    Probe::DataLimitRejectsWrite.reach();
                    Code::SystemError
                } else {
                    return Ok(op);
                };
                self.roll_back(cx.zxid, digest_before);
                Err(code)
            }
        }
    }

    /// Prepares a single-node operation, standalone or inside a multi.
    fn simple(&mut self, tree: &Tree, cx: &PrepContext<'_>, request: &Request<'_>) -> Result<TxnOp, Code> {
        match *request {
            Request::Create(ref create) => self.create(tree, cx, create),
            Request::Delete { path, version } => self.delete(tree, cx, path, version),
            Request::SetData { path, data, version } => self.set_data(tree, cx, path, data, version),
            Request::SetAcl { path, ref acl, version } => self.set_acl(tree, cx, path, acl.as_deref(), version),
            Request::Check { path, version } => self.check_version(tree, cx, path, version),
            Request::CheckNotExists { path, version } => self.check_not_exists(tree, cx, path, version),
            _ => Err(Code::MarshallingError),
        }
    }

    /// Cancels the changes of the request that is being prepared.
    fn roll_back(&mut self, zxid: Zxid, digest_before: u64) {
        self.overlay.roll_back(zxid);
        self.growth.forget_request();
        self.digest = digest_before;
        self.hashes = None;
    }

    /// Closes a session and deletes its ephemerals, including those not yet applied.
    fn close_session(&mut self, tree: &Tree, cx: &PrepContext<'_>) -> TxnOp {
        let session = cx.session.to_i64();
        let in_tree = tree.ephemerals_of(cx.session, "");
        let pending = self.overlay.owned_by(session).map(String::from);
        let mut paths: Vec<Box<str>> = in_tree.chain(pending).map(String::into_boxed_str).collect();
        paths.sort_unstable();
        paths.dedup();
        // The overlay takes precedence: some of the tree's ephemerals will be deleted or have another owner by then.
        paths.retain(|path| {
            let state = self.overlay.state(tree, path, tree.hash_of(path));
            state.is_some_and(|state| state.stat.ephemeral_owner == session)
        });
        for path in &paths {
            let (parent_path, _) = path::split(path);
            if let (Some(parent), Some(node)) = (self.lookup(tree, parent_path), self.lookup(tree, path)) {
                self.record_delete(tree, cx, parent, node);
            }
        }
        TxnOp::CloseSession {
            paths: cx.settings.close_session_txn.then_some(paths),
        }
    }

    /// Records that `node` changes to the state `after`. Returns its new digest.
    pub(crate) fn record_change(&mut self, tree: &Tree, zxid: Zxid, node: &PreparedNode<'_>, after: NodeState) -> u64 {
        self.subtract_digest(tree, node);
        self.record_state(tree, zxid, node.path, node.hash, after)
    }

    /// Puts a node's new state into the overlay, and adds its digest to the pending one. Returns the node's digest.
    pub(crate) fn record_state(&mut self, tree: &Tree, zxid: Zxid, path: &str, hash: u64, state: NodeState) -> u64 {
        let digest = digest_of(tree, path, &state);
        self.digest = self.digest.wrapping_add(digest);
        self.overlay.put(
            tree.options().owners,
            path,
            hash,
            zxid,
            Some(NodeState {
                digest: Some(digest),
                ..state
            }),
        );
        digest
    }

    /// Subtracts a node that is changed or deleted from the pending digest.
    pub(crate) fn subtract_digest(&mut self, tree: &Tree, node: &PreparedNode<'_>) {
        let digest = node
            .state
            .digest
            .unwrap_or_else(|| digest_of(tree, node.path, &node.state));
        self.digest = self.digest.wrapping_sub(digest);
    }

    /// Returns whether a prepared transaction that `tree` has not applied changes the node at `path`, or its children.
    pub fn changes(&self, tree: &Tree, path: &str) -> bool {
        self.overlay.changes(tree, path)
    }

    /// Looks up a node's state after all prepared transactions.
    pub(crate) fn lookup<'p>(&self, tree: &Tree, path: &'p str) -> Option<PreparedNode<'p>> {
        let hash = tree.hash_of(path);
        let state = self.overlay.state(tree, path, hash)?;
        Some(PreparedNode { path, hash, state })
    }
}

fn digest_of(tree: &Tree, path: &str, state: &NodeState) -> u64 {
    let has_digest = tree.options().digest && !digest::is_excluded(path);
    if has_digest {
        digest::node(state.content_crc, &state.stat)
    } else {
        0
    }
}

/// Returns whether a transaction whose record has `record_len` bytes exceeds the limit.
fn is_too_long(tree: &Tree, cx: &PrepContext<'_>, record_len: usize) -> bool {
    let digest_len = if tree.options().digest { length::DIGEST_LEN } else { 0 };
    length::HEADER_LEN + record_len + digest_len > cx.settings.txn_len_max
}

fn check_safe_for_java(tree: &Tree, cx: &PrepContext<'_>, request: &Request<'_>) -> Result<(), Code> {
    let is_fatal = cx.settings.spares_java && crashes_java(tree, request).is_some();
    if is_fatal { Err(Code::BadArguments) } else { Ok(()) }
}

fn refuse_reconfig(cx: &PrepContext<'_>) -> Code {
    if !cx.settings.reconfig_enabled {
        return Code::ReconfigDisabled;
    }
    cx.standing.check().err().unwrap_or(Code::Unimplemented)
}

/// Returns whether `path` is a built-in node, which cannot be deleted.
pub(crate) fn is_special(path: &str) -> bool {
    SPECIAL_PATHS.contains(&path)
}

#[cfg(test)]
mod tests;
