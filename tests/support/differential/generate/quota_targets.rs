//! Keeps quotas and unreadable znodes in separate parts of the tree.
//!
//! Ringkeeper refuses a quota's znodes to a client that may not read the quota's target, and ZooKeeper does not.
//! `tests/suite/security/quotas.rs` tests that difference.
//!
//! Invariant: every client may read each znode that can be the target of a quota.

use super::text_of;
use crate::differential::request::{Acl, Corruption, Op, Request};

/// The top-level znodes whose subtrees may have quotas. The empty name is that of the root, which is the target while
/// such a znode is missing.
const TOP_LEVEL_NAMES: [&str; 4] = ["", "a", "b", "zookeeper"];
const READ_PERMISSION: i32 = 1;

/// Returns whether the znode at `path` can be the target of a quota.
pub(super) fn may_be_target(path: &str) -> bool {
    path.split('/').nth(1).is_some_and(|top| TOP_LEVEL_NAMES.contains(&top))
}

/// Returns whether `request` can give the target of a quota an ACL that some client may not read.
pub(super) fn may_hide_target(request: &Request) -> bool {
    op_may_hide_target(&request.op, &request.corruption)
}

fn op_may_hide_target(op: &Op, corruption: &Corruption) -> bool {
    match op {
        Op::Create { path, acl, .. } | Op::CreateTtl { path, acl, .. } | Op::SetAcl { path, acl, .. } => {
            let is_target = may_be_target(&text_of(path));
            let is_hidden = !acl.iter().flatten().any(lets_anyone_read);
            match corruption {
                // The replaced byte may be in the path or in the ACL.
                Corruption::Replace(..) => is_target || is_hidden,
                _ => is_target && is_hidden,
            }
        }
        Op::Multi { ops, .. } => ops.iter().any(|op| op_may_hide_target(op, corruption)),
        _ => false,
    }
}

fn lets_anyone_read(entry: &Acl) -> bool {
    entry.scheme.as_deref() == Some("world") && entry.perms & READ_PERMISSION != 0
}
