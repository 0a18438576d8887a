//! Prepares a multi atomically. It can be interrupted only within a recursive delete.
//!
//! Invariant: the transaction of a failed multi has exactly one operation for each request in the multi. In a
//! successful multi, a recursive delete becomes several operations: one delete for each node of the subtree, followed
//! by a check that changes nothing and stands for the request itself.

use alloc::vec::Vec;

use super::create::{create_in_multi, kind_in_multi};
use super::pending::PendingState;
use super::subtree::{Subtree, SubtreeDeletes};
use super::{PrepContext, check_safe_for_java, is_too_long, length, prepare_node_op};
use crate::code::Code;
use crate::request::{Create, Request};
use crate::tree::Tree;
use crate::txn::TxnOp;

/// How far a slice has come with a multi.
pub(super) enum Progress {
    Complete,
    OutOfSteps,
}

/// A recursive delete that is completely prepared.
#[derive(Debug)]
struct DeletedSubtree {
    /// The position of its request in the multi.
    request_index: usize,
    deletes: Vec<TxnOp>,
}

/// A multi that is being prepared.
#[derive(Debug, Default)]
pub(super) struct PartialMulti {
    /// One operation for each request that has succeeded.
    ops: Vec<TxnOp>,
    /// The finished recursive deletes, in request order.
    subtrees: Vec<DeletedSubtree>,
    /// The state of the recursive deletes. It is created only when the first one is reached, because creating it scans
    /// the overlay.
    deleting: Option<SubtreeDeletes>,
    /// The index of the last request that grows the tree. That request is reported as failed if the multi does not fit
    /// in memory.
    last_growing: usize,
    /// The encoded length of `ops` and `subtrees`.
    ops_len: usize,
    /// The pending digest before the multi, which a failure restores.
    digest_before: u64,
}

impl PartialMulti {
    /// Starts a multi of `request_count` requests.
    pub(super) fn new(request_count: usize, digest_before: u64) -> PartialMulti {
        PartialMulti {
            ops: Vec::with_capacity(request_count),
            digest_before,
            ..PartialMulti::default()
        }
    }

    /// Returns the pending digest before the multi.
    pub(super) fn digest_before(&self) -> u64 {
        self.digest_before
    }

    /// Prepares the next requests, until all are prepared or `steps` run out.
    ///
    /// # Errors
    /// The code of the first request that fails. The caller must roll back `pending`.
    pub(super) fn advance(
        &mut self,
        pending: &mut PendingState,
        tree: &Tree,
        cx: &PrepContext<'_>,
        requests: &[Request<'_>],
        steps: &mut usize,
    ) -> Result<Progress, Code> {
        while self.ops.len() < requests.len() {
            pending.usage().begin_operation(self.ops.len());
            let growth_before = pending.request_growth_bytes();
            let Some(op) = self.prepare_next(pending, tree, cx, requests, steps)? else {
                return Ok(Progress::OutOfSteps);
            };

            self.ops_len += length::in_multi(&op);
            if is_too_long(tree, cx, self.record_len_min(requests.len())) {
                return Err(Code::BadArguments);
            }

            if let Some(deleting) = &mut self.deleting
                && let TxnOp::Create(create) = &op
            {
                deleting.on_created(&create.path);
            }
            if pending.request_growth_bytes() > growth_before {
                self.last_growing = self.ops.len();
            }
            self.ops.push(op);
        }

        // `into_failure` blames the first request without an operation, so drop the operations from the culprit on.
        if let Some(index) = pending.usage().exceeding_operation(tree) {
            self.ops.truncate(index);
            return Err(Code::QuotaExceeded);
        }
        if !pending.fits_in_memory(tree, cx) {
            self.ops.truncate(self.last_growing);
            return Err(Code::SystemError);
        }
        Ok(Progress::Complete)
    }

    /// Returns the operation of a complete multi, with the deletes of each subtree before the check of its request.
    pub(super) fn into_success(self) -> TxnOp {
        if self.subtrees.is_empty() {
            return TxnOp::Multi(self.ops);
        }

        let mut ops = Vec::new();
        let mut subtrees = self.subtrees.into_iter().peekable();
        for (index, op) in self.ops.into_iter().enumerate() {
            if let Some(subtree) = subtrees.next_if(|subtree| subtree.request_index == index) {
                ops.extend(subtree.deletes);
            }
            ops.push(op);
        }
        TxnOp::Multi(ops)
    }

    /// Returns the operation of a multi whose next request has failed with `code`.
    pub(super) fn into_failure(self, code: Code, requests: &[Request<'_>]) -> TxnOp {
        let is_undecodable = code == Code::MarshallingError || !requests.iter().all(is_multi_op);
        if is_undecodable {
            return TxnOp::rejected(Code::MarshallingError);
        }

        let mut ops = self.ops;
        ops.push(TxnOp::rejected(code));
        ops.resize_with(requests.len(), || TxnOp::rejected(Code::RuntimeInconsistency));
        TxnOp::Multi(ops)
    }

    /// Prepares the first request that has no operation yet. Returns `None` if `steps` run out.
    #[inline]
    fn prepare_next(
        &mut self,
        pending: &mut PendingState,
        tree: &Tree,
        cx: &PrepContext<'_>,
        requests: &[Request<'_>],
        steps: &mut usize,
    ) -> Result<Option<TxnOp>, Code> {
        let request = &requests[self.ops.len()];
        if !is_multi_op(request) {
            return Err(Code::MarshallingError);
        }
        check_safe_for_java(tree, cx, request)?;

        let op = match *request {
            Request::Create(ref create) => create_in_multi(pending, tree, cx, create)?,
            Request::CreateIfNotExists(ref create) => {
                let is_batched = requests.len() > 1;
                create_if_not_exists(pending, tree, cx, create, is_batched)?
            }
            Request::RemoveRecursive {
                path: Some(root),
                limit,
            } => {
                let deleting = self.deleting.get_or_insert_with(|| {
                    // With several recursive deletes, the empty prefix selects the whole overlay.
                    let prefix = only_root(requests).unwrap_or_default();
                    SubtreeDeletes::new(pending, cx, prefix, steps)
                });
                let Some(deletes) = deleting.advance(pending, tree, cx, Subtree { root, limit }, steps)? else {
                    return Ok(None);
                };

                self.ops_len += deletes.iter().map(length::in_multi).sum::<usize>();
                self.subtrees.push(DeletedSubtree {
                    request_index: self.ops.len(),
                    deletes,
                });
                TxnOp::no_change(root)
            }
            _ => prepare_node_op(pending, tree, cx, request)?,
        };
        Ok(Some(op))
    }

    /// Returns a lower bound of the length of the multi's record. `ops_len` must already include the current operation,
    /// which is not in `ops` yet.
    ///
    /// The bound assumes an error for each later request, because an error is the shortest operation.
    fn record_len_min(&self, request_count: usize) -> usize {
        let later_count = request_count - self.ops.len() - 1;
        let error_len = length::in_multi(&TxnOp::Error(0));
        length::INT_LEN + self.ops_len + later_count * error_len
    }
}

/// Prepares a create that succeeds without a change if the node exists.
///
/// If the node exists, and the create is one of several operations (`is_batched`), the client needs no CREATE
/// permission on the parent, unlike in ClickHouse Keeper. ClickHouse sends all ancestors of a path in one batch,
/// including those that it would not touch without this operation. The result reveals no more than an exists request
/// does.
fn create_if_not_exists(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    create: &Create<'_>,
    is_batched: bool,
) -> Result<TxnOp, Code> {
    if create.is_sequential() {
        return Err(Code::BadArguments);
    }
    let path = create.path.ok_or(Code::BadArguments)?;

    match create_in_multi(pending, tree, cx, create) {
        Err(Code::NodeExists) => Ok(TxnOp::no_change(path)),
        Err(Code::NoAuth) if is_batched && pending.exists(tree, path) => Ok(TxnOp::no_change(path)),
        created => created,
    }
}

/// Returns the path of the recursive delete, unless there are several.
fn only_root<'a>(requests: &[Request<'a>]) -> Option<&'a str> {
    let mut roots = requests.iter().filter_map(|request| match request {
        Request::RemoveRecursive { path, .. } => *path,
        _ => None,
    });
    let first = roots.next()?;
    let is_only = roots.next().is_none();
    is_only.then_some(first)
}

/// Returns whether `request` is allowed in a multi. A create must also have valid flags.
fn is_multi_op(request: &Request<'_>) -> bool {
    match request {
        Request::Create(create) | Request::CreateIfNotExists(create) => {
            create.path.is_some() && kind_in_multi(create).is_some()
        }
        Request::Delete { path, .. }
        | Request::SetData { path, .. }
        | Request::Check { path, .. }
        | Request::CheckNotExists { path, .. }
        | Request::RemoveRecursive { path, .. } => path.is_some(),
        _ => false,
    }
}
