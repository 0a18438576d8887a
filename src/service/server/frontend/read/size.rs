//! Estimates the length of a read's reply without building it.

use codec::request::decoded;
use proto::jute::Reader;
use proto::keeper::{Extensions, ReadKind, ReadOp};
use proto::opcode::OpCode;
use proto::record::{GetAclRequest, GetDataRequest};
use tree::acl::Acl;
use tree::node_ref::NodeRef;

use super::{ListRequest, TreeView};
use crate::frontend::request::Op;

/// The number of names from which the length of a list is estimated.
const SAMPLED_NAMES: usize = 4;
/// The length of the prefix of an encoded string.
const PREFIX_BYTES: usize = size_of::<i32>();
/// The length of one result of a multiRead without its data or names, roughly.
const RESULT_BYTES: usize = 80;

/// Returns whether the data, names or ACL in the reply to a read have at most `len_max` bytes. The work is
/// proportional to `len_max`. A read that fails has none.
pub(in crate::frontend) fn fits(view: TreeView<'_>, op: Op, body: &[u8], len_max: usize) -> bool {
    let len = match op.closest_opcode() {
        OpCode::GetData => decoded::<GetDataRequest<'_>>(body)
            .ok()
            .map(|request| result_len(view, &request.path, ReadKind::Data, len_max)),
        OpCode::GetChildren | OpCode::GetChildren2 => {
            ListRequest::decode(op, body).map(|request| result_len(view, &request.path, request.kind, len_max))
        }
        OpCode::GetAcl => get_acl_len(view, body),
        OpCode::MultiRead => Some(multi_read_len(view, body, len_max)),
        _ => None,
    };
    len.is_none_or(|len| len <= len_max)
}

/// Estimates the encoded length of a node's children from the first few.
#[inline]
pub(super) fn expected_list_bytes(node: NodeRef<'_>) -> usize {
    let sampled = node.child_count().clamp(1, SAMPLED_NAMES);
    let sampled_bytes: usize = node.children().take(sampled).map(str::len).sum();
    (PREFIX_BYTES + sampled_bytes / sampled) * node.child_count()
}

/// Returns the length of a node's data or names, or any length above `len_max` if it is greater.
fn result_len(view: TreeView<'_>, path: &str, kind: ReadKind, len_max: usize) -> usize {
    let Ok(node) = view.tree.readable(path, view.identities, view.schemes) else {
        return 0;
    };
    match kind {
        ReadKind::Stat => 0,
        ReadKind::Data => node.data().map_or(0, |data| data.as_slice().len()),
        ReadKind::Children | ReadKind::ChildrenAndStat(_) => {
            let mut len = node.child_count() * PREFIX_BYTES;
            let mut names = node.children();
            while len <= len_max
                && let Some(name) = names.next()
            {
                len += name.len();
            }
            len
        }
    }
}

/// Returns the length of the names in an ACL.
pub(super) fn acl_len(acl: &[Acl]) -> usize {
    acl.iter().map(|entry| entry.scheme.len() + entry.id.len()).sum()
}

fn get_acl_len(view: TreeView<'_>, body: &[u8]) -> Option<usize> {
    let request: GetAclRequest<'_> = decoded(body).ok()?;
    Some(acl_len(view.tree.get(&request.path)?.acl()))
}

/// Returns the length of the reply to a multiRead, or any length above `len_max` if it is greater.
pub(super) fn multi_read_len(view: TreeView<'_>, body: &[u8], len_max: usize) -> usize {
    let mut reader = Reader::new(body);
    let mut len = 0;
    while len <= len_max
        && let Ok(Some(op)) = ReadOp::next(&mut reader, Extensions::Reads)
    {
        len += RESULT_BYTES + result_len(view, &op.path, op.kind, len_max - len);
    }
    len
}
