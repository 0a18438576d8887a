//! Prepares a multi atomically. It can be interrupted only within a recursive delete.
//!
//! Invariant: a failed multi has one operation for each requested one. A successful one also has the deletes of each subtree,
//! followed by the check that stands for its recursive delete.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::create::effective_kind_in_multi;
use super::subtree::SubtreeDeletes;
use super::{EXPANSION_PER_CREATE_BYTES, Prep, PrepContext, check_safe_for_java, is_too_long, length};
use crate::code::Code;
use crate::request::{Create, CreateKind, Request};
use crate::tree::Tree;
use crate::txn::TxnOp;

/// A multi that is being prepared.
#[derive(Debug, Default)]
pub(super) struct PartialMulti {
    /// One operation for each request that has succeeded.
    ops: Vec<TxnOp>,
    /// The deletes of each finished subtree, with the index of its request.
    subtrees: Vec<(usize, Vec<TxnOp>)>,
    /// Set from the first recursive delete on.
    deleting: Option<SubtreeDeletes>,
    /// The index of the last request that grows the tree. It fails if the multi does not fit in memory.
    last_growing: usize,
    /// The encoded length of `ops` and `subtrees`.
    ops_len: usize,
    digest_before: u64,
}

impl Prep {
    /// Begins or continues a multi. Returns `None` if `steps` run out. A failed multi is also a multi transaction, except where
    /// ZooKeeper gives no per-operation results.
    pub(super) fn multi(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        requests: &[Request<'_>],
        steps: &mut usize,
    ) -> Option<TxnOp> {
        let mut multi = match self.unfinished.take() {
            Some(multi) => *multi,
            None => PartialMulti {
                ops: Vec::with_capacity(requests.len()),
                digest_before: self.digest,
                ..PartialMulti::default()
            },
        };
        match self.multi_ops(tree, cx, requests, &mut multi, steps) {
            Ok(true) => Some(multi.into_success()),
            Ok(false) => {
                self.unfinished = Some(Box::new(multi));
                None
            }
            Err(code) => {
                self.roll_back(cx.zxid, multi.digest_before);
                Some(multi.into_failure(code, requests))
            }
        }
    }

    /// Prepares the next requests until one fails. Returns whether all are prepared.
    fn multi_ops(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        requests: &[Request<'_>],
        multi: &mut PartialMulti,
        steps: &mut usize,
    ) -> Result<bool, Code> {
        while let Some(request) = requests.get(multi.ops.len()) {
            if !is_multi_op(request) {
                return Err(Code::MarshallingError);
            }
            check_safe_for_java(tree, cx, request)?;
            let growth_before = self.growth.of_request();
            let op = match *request {
                Request::Create(ref create) => self.create_in_multi(tree, cx, create)?,
                Request::CreateIfNotExists(ref create) => {
                    self.create_if_not_exists(tree, cx, create, requests.len() > 1)?
                }
                Request::RemoveRecursive {
                    path: Some(path),
                    limit,
                } => {
                    let begin = || SubtreeDeletes::new(self, cx, only_root(requests).unwrap_or_default(), steps);
                    let deleting = multi.deleting.get_or_insert_with(begin);
                    let Some(deletes) = deleting.advance(self, tree, cx, (path, limit), steps)? else {
                        return Ok(false);
                    };
                    multi.ops_len += deletes.iter().map(length::in_multi).sum::<usize>();
                    multi.subtrees.push((multi.ops.len(), deletes));
                    TxnOp::no_change(path)
                }
                _ => self.simple(tree, cx, request)?,
            };
            multi.ops_len += length::in_multi(&op);
            // A failed multi keeps its earlier operations, and has an error for each of the others. No operation is shorter.
            let rest_len = (requests.len() - multi.ops.len() - 1) * length::in_multi(&TxnOp::Error(0));
            if is_too_long(tree, cx, length::INT_LEN + multi.ops_len + rest_len) {
                return Err(Code::BadArguments);
            }
            if let (Some(deleting), TxnOp::Create(create)) = (&mut multi.deleting, &op) {
                deleting.on_created(&create.path);
            }
            if self.growth.of_request() > growth_before {
                multi.last_growing = multi.ops.len();
            }
            multi.ops.push(op);
        }
        if !self.growth.fits(tree, cx.settings.data_limit_bytes) {
            multi.ops.truncate(multi.last_growing);
            return Err(Code::SystemError);
        }
        Ok(true)
    }

    fn create_in_multi(&mut self, tree: &Tree, cx: &PrepContext<'_>, create: &Create<'_>) -> Result<TxnOp, Code> {
        let mut effective = create.clone();
        (effective.kind, effective.ttl) = effective_kind_in_multi(create).ok_or(Code::MarshallingError)?;
        if effective.kind == CreateKind::Create2 && cx.settings.create2_in_multi_as_create {
            effective.kind = CreateKind::Create;
        }
        self.expansion_left += EXPANSION_PER_CREATE_BYTES;
        self.create(tree, cx, &effective)
    }

    /// ClickHouse sends all ancestors of a path in one batch, including those that it would not touch without this operation.
    /// In a batch, an existing node therefore needs no CREATE on its parent, unlike in Keeper. `exists` reveals as much.
    fn create_if_not_exists(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        create: &Create<'_>,
        is_batched: bool,
    ) -> Result<TxnOp, Code> {
        let path = create
            .path
            .filter(|_| !create.is_sequential())
            .ok_or(Code::BadArguments)?;
        match self.create_in_multi(tree, cx, create) {
            Err(Code::NodeExists) => Ok(TxnOp::no_change(path)),
            Err(Code::NoAuth) if is_batched && self.lookup(tree, path).is_some() => Ok(TxnOp::no_change(path)),
            created => created,
        }
    }
}

impl PartialMulti {
    fn into_success(self) -> TxnOp {
        if self.subtrees.is_empty() {
            return TxnOp::Multi(self.ops);
        }
        let mut ops = Vec::new();
        let mut subtrees = self.subtrees.into_iter().peekable();
        for (at, op) in self.ops.into_iter().enumerate() {
            if let Some((_, deletes)) = subtrees.next_if(|(request, _)| *request == at) {
                ops.extend(deletes);
            }
            ops.push(op);
        }
        TxnOp::Multi(ops)
    }

    fn into_failure(mut self, code: Code, requests: &[Request<'_>]) -> TxnOp {
        if code == Code::MarshallingError || !requests.iter().all(is_multi_op) {
            return TxnOp::Error(Code::MarshallingError.to_i32());
        }
        self.ops.push(TxnOp::Error(code.to_i32()));
        self.ops
            .resize_with(requests.len(), || TxnOp::Error(Code::RuntimeInconsistency.to_i32()));
        TxnOp::Multi(self.ops)
    }
}

/// Returns the path of the recursive delete, unless there are several.
fn only_root<'a>(requests: &[Request<'a>]) -> Option<&'a str> {
    let mut roots = requests.iter().filter_map(|it| {
        if let Request::RemoveRecursive { path, .. } = it {
            *path
        } else {
            None
        }
    });
    roots.next().filter(|_| roots.next().is_none())
}

/// Returns whether `request` is allowed in a multi. A create must also have valid flags.
fn is_multi_op(request: &Request<'_>) -> bool {
    match request {
        Request::Create(create) | Request::CreateIfNotExists(create) => {
            create.path.is_some() && effective_kind_in_multi(create).is_some()
        }
        Request::Delete { path, .. }
        | Request::SetData { path, .. }
        | Request::Check { path, .. }
        | Request::CheckNotExists { path, .. }
        | Request::RemoveRecursive { path, .. } => path.is_some(),
        _ => false,
    }
}
