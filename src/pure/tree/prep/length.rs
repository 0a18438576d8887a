//! The encoded length of a transaction, which must be known while its changes can still be cancelled.
//!
//! Invariant: the lengths are exactly those of `codec::txn::encode`. A test in that crate compares them. The hash of a
//! session's password is not part of a record.

use crate::acl::{Acl, AclList};
use crate::request::CreateKind;
use crate::txn::{CreateTxn, TxnOp};

/// The length of a transaction's header.
pub(super) const HEADER_LEN: usize = 32;
/// The length of the digest after a record.
pub(super) const DIGEST_LEN: usize = 12;
/// The length of a number, a count, or the prefix of a string.
pub(super) const INT_LEN: usize = 4;

/// Returns the length of an operation's record.
pub(super) fn of_record(op: &TxnOp) -> usize {
    match op {
        TxnOp::Error(_) | TxnOp::CreateSession { .. } => INT_LEN,
        TxnOp::CloseSession { paths: None } => 0,
        TxnOp::CloseSession { paths: Some(paths) } => INT_LEN + paths.iter().map(|path| of_text(path)).sum::<usize>(),
        TxnOp::Create(create) => of_create(create),
        TxnOp::Delete { path } | TxnOp::DeleteContainer { path } => of_text(path),
        TxnOp::SetData(set) | TxnOp::Reconfig(set) => of_text(&set.path) + of_data(set.data.as_deref()) + INT_LEN,
        TxnOp::SetAcl { path, acl, .. } => of_text(path) + of_acl(acl) + INT_LEN,
        TxnOp::Check { path, .. } => of_text(path) + INT_LEN,
        TxnOp::Multi(ops) => INT_LEN + ops.iter().map(in_multi).sum::<usize>(),
    }
}

/// Returns the length of an operation inside a multi, where its type and its length precede it.
pub(super) fn in_multi(op: &TxnOp) -> usize {
    2 * INT_LEN + of_record(op)
}

fn of_create(create: &CreateTxn) -> usize {
    let kind_specific_len = match create.kind {
        CreateKind::Create | CreateKind::Create2 => size_of::<bool>(),
        CreateKind::Container => 0,
        CreateKind::Ttl => size_of::<i64>(),
    };
    of_text(&create.path) + of_data(create.data.as_deref()) + of_acl(&create.acl) + INT_LEN + kind_specific_len
}

fn of_acl(acl: &AclList) -> usize {
    let of_entry = |entry: &Acl| INT_LEN + of_text(&entry.scheme) + of_text(&entry.id);
    INT_LEN + acl.iter().map(of_entry).sum::<usize>()
}

fn of_data(data: Option<&[u8]>) -> usize {
    INT_LEN + data.map_or(0, <[u8]>::len)
}

fn of_text(text: &str) -> usize {
    INT_LEN + text.len()
}
