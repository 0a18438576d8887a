//! Known ZooKeeper bugs that plans must avoid, because ZooKeeper never recovers from them.
//!
//! The numbers refer to the list in `tests/suite/requests/defects.rs`, which sends each of these requests to
//! Ringkeeper. The other bugs need not be avoided: either the responses agree (a container flag in create), or the
//! decoder ignores the difference (the stray body of a rejected multiRead).

use super::request::{Corruption, Data, Op, Path, Request};
use crate::wire::{create_mode, opcode};

/// Returns whether this request may permanently break ZooKeeper.
pub fn breaks_zookeeper(request: &Request) -> bool {
    is_create_without_ttl(&request.op) || has_defect(&request.op) || may_be_corrupted_into_defect(request)
}

/// Returns whether `op` has a createContainer with an ephemeral mode. That creates a container, but until it is applied
/// ZooKeeper treats it as ephemeral: it cannot have children, and is deleted if its session closes.
pub fn is_half_ephemeral(op: &Op) -> bool {
    match op {
        Op::Create {
            opcode: opcode::CREATE_CONTAINER,
            flags,
            ..
        } => create_mode::is_ephemeral(*flags),
        Op::Multi { ops, .. } => ops.iter().any(is_half_ephemeral),
        _ => false,
    }
}

/// Detects defect 1: outside a multi, a createTTL without a TTL is logged but cannot be applied.
fn is_create_without_ttl(op: &Op) -> bool {
    matches!(op, Op::CreateTtl { flags, ttl, .. } if create_mode::WITHOUT_TTL.contains(flags) && *ttl < 0)
}

/// Detects the defects that an operation also has inside a multi.
fn has_defect(op: &Op) -> bool {
    match op {
        // 2: a quota for the root.
        Op::Create { path, .. } | Op::CreateTtl { path, .. } => is_root_quota(path),
        // 3: a limits node outside the quota tree.
        Op::Delete { path, .. } => is_limits_outside_quota(path),
        // 4, 10: quota nodes that do not parse.
        Op::SetData { path, data, .. } => is_quota_node(path) && !is_valid_quota(data),
        Op::Multi { ops, .. } => ops.iter().any(has_defect),
        // 5, 6: internal opcodes that ZooKeeper executes for any client.
        Op::Unknown { opcode, .. } => [opcode::DELETE_CONTAINER, opcode::CREATE_SESSION].contains(opcode),
        _ => false,
    }
}

/// Returns whether a replaced byte could turn a harmless request into one with a defect.
fn may_be_corrupted_into_defect(request: &Request) -> bool {
    matches!(request.corruption, Corruption::Replace(..)) && resembles_defect(&request.op)
}

fn resembles_defect(op: &Op) -> bool {
    match op {
        Op::CreateTtl { .. } => true,
        Op::Create { path, .. } | Op::Delete { path, .. } | Op::SetData { path, .. } => {
            starts_with(path, b"/zookeeper")
        }
        Op::Multi { ops, .. } => ops.iter().any(resembles_defect),
        _ => false,
    }
}

fn starts_with(path: &Path, start: &[u8]) -> bool {
    path.as_ref().is_some_and(|path| path.starts_with(start))
}

fn ends_with(path: &Path, end: &[u8]) -> bool {
    path.as_ref().is_some_and(|path| path.ends_with(end))
}

fn is_root_quota(path: &Path) -> bool {
    path.as_deref() == Some(b"/zookeeper/quota/zookeeper_limits")
}

fn is_limits_outside_quota(path: &Path) -> bool {
    starts_with(path, b"/zookeeper")
        && ends_with(path, b"/zookeeper_limits")
        && !starts_with(path, b"/zookeeper/quota/")
}

fn is_quota_node(path: &Path) -> bool {
    starts_with(path, b"/zookeeper/quota/")
        && (ends_with(path, b"/zookeeper_limits") || ends_with(path, b"/zookeeper_stats"))
}

fn is_valid_quota(data: &Data) -> bool {
    let Some(text) = data.as_ref().and_then(|data| str::from_utf8(data).ok()) else {
        return false;
    };
    text.split([',', ';'])
        .filter(|part| !part.is_empty())
        .all(is_valid_limit)
}

/// Returns whether `text` starts with a key, `=` and a number.
fn is_valid_limit(text: &str) -> bool {
    let mut words = text.split('=');
    let (Some(key), Some(value)) = (words.next(), words.next()) else {
        return false;
    };
    !key.is_empty() && value.parse::<i64>().is_ok()
}
