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

mod create;
mod growth;
mod length;
mod multi;
mod node;
mod pending;
mod quota;
mod subtree;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};
use probe::Probe;

use crate::acl::{Identity, perms};
use crate::code::Code;
use crate::java::crashes_java;
use crate::node_hashes::NodeHashes;
use crate::overlay::NodeState;
use crate::path;
use crate::quota::target;
use crate::request::Request;
use crate::scheme::Schemes;
use crate::session::SessionState;
use crate::tree::Tree;
use crate::txn::{Txn, TxnOp};
use multi::{PartialMulti, Progress};
use pending::PendingState;

/// ZooKeeper's default for `jute.maxbuffer`.
const REQUEST_LEN_MAX_DEFAULT: usize = 0xf_ffff;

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
    pub protects_java_members: bool,
    /// The memory limit of the tree, or `None` for no limit. A write fails with SYSTEMERROR if it would grow
    /// [`Tree::memory_bytes`] beyond this.
    pub data_limit_bytes: Option<u64>,
    /// The maximum number of ephemerals per session. Creating one more fails with QUOTAEXCEEDED. Only those in the tree
    /// count, and one with a long path counts as several. The limit exists because closing a session deletes all its
    /// ephemerals in one transaction, whose time and memory grow with their number.
    pub ephemerals_max: u64,
    /// `jute.maxbuffer`. A recursive delete fails with NOTEMPTY if its request and its deletes together are longer,
    /// because other members might not accept the transaction.
    pub request_len_max: usize,
    /// The longest transaction that the log and the other members accept. A write that would exceed it fails with
    /// BADARGUMENTS. Expanded ACLs, sequence numbers and replaced invalid UTF-8 make a transaction longer than its
    /// request.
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
            protects_java_members: false,
            data_limit_bytes: None,
            ephemerals_max: u64::MAX,
            request_len_max: REQUEST_LEN_MAX_DEFAULT,
            txn_len_max: 2 * REQUEST_LEN_MAX_DEFAULT,
        }
    }
}

/// The context in which a request is prepared.
#[derive(Clone, Copy, Debug)]
pub struct PrepContext<'a> {
    /// The requesting session, or `SessionId::NONE` for the reaper.
    pub session: SessionId,
    /// The session's state according to the tracker, which decides whether it may write.
    pub session_state: SessionState,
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

impl PrepContext<'_> {
    /// Checks that the ACL in `state` grants the connection one of the `wanted` permissions.
    fn check_permission(&self, tree: &Tree, state: &NodeState, wanted: i32) -> Result<(), Code> {
        let is_allowed = self.settings.schemes.allow(state.acl(tree), wanted, self.identities);
        if is_allowed { Ok(()) } else { Err(Code::NoAuth) }
    }

    /// Checks that the connection may read the quota's target, if `path` is that of a limits or stats node.
    #[inline]
    fn check_quota_target(&self, pending: &PendingState, tree: &Tree, path: &str) -> Result<(), Code> {
        match target::find(path, |candidate| pending.lookup(tree, candidate)) {
            Some(target) => self.check_permission(tree, &target.state, perms::READ),
            None => Ok(()),
        }
    }
}

/// Turns requests into transactions, without waiting for earlier ones to be applied.
#[derive(Debug, Default)]
pub struct Prep {
    pending: PendingState,
    last_zxid: Zxid,
    /// The multi that the last call of `prepare_slice` did not finish, if any.
    unfinished: Option<Box<PartialMulti>>,
}

/// The maximum number of bytes to which the `auth` entries in one request's ACLs may expand. Each such entry is
/// replaced by all of the connection's authenticated identities. A request that needs more fails with INVALIDACL.
/// Backpressure counts only the bytes of requests, so a short request must not become a long transaction.
pub(crate) const EXPANSION_MAX_BYTES: usize = 256 * 1024;
/// The number of bytes that each create in a multi adds to [`EXPANSION_MAX_BYTES`]. It is enough for several
/// identities, or the subject of a certificate.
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

    /// Like [`prepare`](Prep::prepare), but subtracts the work of recursive deletes from `steps`, and returns `None` if
    /// the steps run out. The caller must then repeat the call with the same request and context, before it prepares
    /// anything else. Earlier transactions may be applied meanwhile.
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
        let is_new_request = self.unfinished.is_none();
        if is_new_request {
            self.begin(tree, cx);
        }

        let op = match request {
            Request::Multi(requests) => self.continue_multi(tree, cx, requests, steps)?,
            _ => prepare_request(&mut self.pending, tree, cx, request).unwrap_or_else(TxnOp::rejected),
        };
        self.pending.commit(tree, cx.zxid);

        let has_digest = tree.options().digest && !op.is_error();
        let digest = has_digest.then_some(self.pending.digest());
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
        self.pending.hashes()
    }

    /// Returns the total number of node changes ever prepared.
    pub fn touched(&self) -> u64 {
        self.pending.overlay().recorded_count()
    }

    /// Drops the changes up to `zxid`, which the tree has applied, and returns their number. Call this after each
    /// `Tree::apply` or each batch.
    pub fn applied(&mut self, zxid: Zxid) -> u64 {
        self.pending.expire(zxid)
    }

    /// Returns whether a prepared transaction that `tree` has not applied changes the node at `path`, or its children.
    pub fn changes(&self, tree: &Tree, path: &str) -> bool {
        self.pending.overlay().changes(tree, path)
    }

    /// Returns the future states of the nodes that will change.
    #[cfg(test)]
    pub(crate) fn overlay(&self) -> &crate::overlay::Overlay {
        self.pending.overlay()
    }

    fn begin(&mut self, tree: &Tree, cx: &PrepContext<'_>) {
        let zxid = cx.zxid;
        assert!(zxid > self.last_zxid && zxid > tree.last_zxid(), "zxids must increase");
        self.last_zxid = zxid;
        self.pending.begin_request(tree, cx.settings);
    }

    /// Begins or continues a multi. Returns `None` if `steps` run out. A failed multi is also a multi transaction,
    /// except where ZooKeeper gives no per-operation results.
    fn continue_multi(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        requests: &[Request<'_>],
        steps: &mut usize,
    ) -> Option<TxnOp> {
        let mut multi = match self.unfinished.take() {
            Some(multi) => *multi,
            None => PartialMulti::new(requests.len(), self.pending.digest()),
        };

        match multi.advance(&mut self.pending, tree, cx, requests, steps) {
            Ok(Progress::Complete) => Some(multi.into_success()),
            Ok(Progress::OutOfSteps) => {
                self.unfinished = Some(Box::new(multi));
                None
            }
            Err(code) => {
                self.pending.roll_back(cx.zxid, multi.digest_before());
                Some(multi.into_failure(code, requests))
            }
        }
    }
}

/// Prepares any request other than a multi.
fn prepare_request(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    request: &Request<'_>,
) -> Result<TxnOp, Code> {
    match *request {
        Request::Multi(_) => unreachable!("the caller prepares a multi"),
        Request::MultiUndecodable => Err(Code::MarshallingError),
        Request::CreateSession {
            timeout_ms,
            password_hash,
        } => Ok(TxnOp::CreateSession {
            timeout_ms,
            password_hash,
        }),
        Request::CloseSession => Ok(close_session(pending, tree, cx)),
        Request::DeleteContainer { path } => {
            check_safe_for_java(tree, cx, request)?;
            node::delete_container(pending, tree, cx, path)
        }
        Request::Reconfig { text: Some(text) } => node::reconfig(pending, tree, cx, text),
        Request::Reconfig { text: None } => Err(refuse_reconfig(cx)),
        Request::Refused(code) => Err(code),
        // The server passes these only inside a multi.
        Request::Check { .. }
        | Request::CheckNotExists { .. }
        | Request::CreateIfNotExists(_)
        | Request::RemoveRecursive { .. } => Err(Code::Unimplemented),
        Request::Create(_) | Request::Delete { .. } | Request::SetData { .. } | Request::SetAcl { .. } => {
            prepare_within_limits(pending, tree, cx, request)
        }
    }
}

/// Prepares a write to one node, and cancels it if its transaction is too long or the tree would become too large.
#[inline]
fn prepare_within_limits(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    request: &Request<'_>,
) -> Result<TxnOp, Code> {
    check_safe_for_java(tree, cx, request)?;
    let digest_before = pending.digest();
    let op = prepare_node_op(pending, tree, cx, request)?;

    if is_too_long(tree, cx, length::of_record(&op)) {
        pending.roll_back(cx.zxid, digest_before);
        return Err(Code::BadArguments);
    }
    if !pending.fits_in_memory(tree, cx) {
        Probe::DataLimitRejectsWrite.reach();
        pending.roll_back(cx.zxid, digest_before);
        return Err(Code::SystemError);
    }
    Ok(op)
}

/// Prepares a single-node operation, standalone or inside a multi.
fn prepare_node_op(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    request: &Request<'_>,
) -> Result<TxnOp, Code> {
    match *request {
        Request::Create(ref request) => create::create(pending, tree, cx, request),
        Request::Delete { path, version } => node::delete(pending, tree, cx, path, version),
        Request::SetData { path, data, version } => node::set_data(pending, tree, cx, path, data, version),
        Request::SetAcl { path, ref acl, version } => node::set_acl(pending, tree, cx, path, acl.as_deref(), version),
        Request::Check { path, version } => node::check_version(pending, tree, cx, path, version),
        Request::CheckNotExists { path, version } => node::check_not_exists(pending, tree, cx, path, version),
        _ => Err(Code::MarshallingError),
    }
}

/// Closes a session and deletes its ephemerals, including those not yet applied.
fn close_session(pending: &mut PendingState, tree: &Tree, cx: &PrepContext<'_>) -> TxnOp {
    let session = cx.session.to_i64();
    let in_tree = tree.ephemerals_of(cx.session);
    let in_overlay = pending.overlay().owned_by(session).map(String::from);
    let mut paths: Vec<Box<str>> = in_tree.chain(in_overlay).map(String::into_boxed_str).collect();
    paths.sort_unstable();
    paths.dedup();

    // Keep only the nodes that the session will still own. A prepared transaction may have deleted one of the tree's
    // ephemerals, or recreated it with another owner.
    paths.retain(|path| {
        let node = pending.lookup(tree, path);
        node.is_some_and(|node| node.state.stat.ephemeral_owner == session)
    });

    for path in &paths {
        if let Some(parent) = pending.lookup(tree, path::parent(path))
            && let Some(node) = pending.lookup(tree, path)
        {
            pending.record_delete(tree, cx.zxid, &parent, &node);
        }
    }

    let paths = cx.settings.close_session_txn.then_some(paths);
    TxnOp::CloseSession { paths }
}

/// Returns whether a transaction whose record has `record_len` bytes exceeds the limit.
fn is_too_long(tree: &Tree, cx: &PrepContext<'_>, record_len: usize) -> bool {
    let digest_len = if tree.options().digest { length::DIGEST_LEN } else { 0 };
    length::HEADER_LEN + record_len + digest_len > cx.settings.txn_len_max
}

/// Rejects a write that would crash a Java member, if the ensemble may contain one.
fn check_safe_for_java(tree: &Tree, cx: &PrepContext<'_>, request: &Request<'_>) -> Result<(), Code> {
    let is_fatal = cx.settings.protects_java_members && crashes_java(tree, request).is_some();
    if is_fatal { Err(Code::BadArguments) } else { Ok(()) }
}

/// Returns the code with which a standalone server rejects a reconfiguration.
fn refuse_reconfig(cx: &PrepContext<'_>) -> Code {
    if !cx.settings.reconfig_enabled {
        return Code::ReconfigDisabled;
    }
    match cx.session_state.check() {
        Ok(()) => Code::Unimplemented,
        Err(code) => code,
    }
}

#[cfg(test)]
mod tests;
