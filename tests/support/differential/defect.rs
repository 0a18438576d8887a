//! Known ZooKeeper bugs that plans must avoid, because ZooKeeper never recovers from them.
//!
//! The numbers refer to the list in `tests/suite/requests/defects.rs`, which sends each of these requests to Ringkeeper. The
//! other bugs need not be avoided: either the responses agree (a container flag in create), or the decoder ignores the
//! difference (the stray body of a rejected multiRead).

use super::request::{Corruption, Data, Op, Path, Request};
use crate::wire::opcode;

/// Returns whether this request may permanently break ZooKeeper.
pub fn breaks_zookeeper(request: &Request) -> bool {
    by_op(&request.op, false) || by_corruption(request)
}

/// Returns whether ZooKeeper may delete the created znode if the session closes right afterwards, although it is not
/// ephemeral. createContainer with an ephemeral flag creates a container, but ZooKeeper treats it as owned by the
/// session while the request is in flight.
pub fn outlives_its_session(op: &Op) -> bool {
    match op {
        Op::Create {
            opcode: opcode::CREATE_CONTAINER,
            flags: 1 | 3,
            ..
        } => true,
        Op::Multi { ops, .. } => ops.iter().any(outlives_its_session),
        _ => false,
    }
}

fn by_op(op: &Op, inside_multi: bool) -> bool {
    match op {
        // 1: a createTTL without a TTL is logged but cannot be applied.
        Op::CreateTtl { path, flags, ttl, .. } => {
            (!inside_multi && (0..=4).contains(flags) && *ttl < 0) || root_quota(path)
        }
        // 2: a quota for the root.
        Op::Create { path, .. } => root_quota(path),
        // 3: a limits node outside the quota tree.
        Op::Delete { path, .. } => limits_outside_quota(path),
        // 4, 10: quota nodes that do not parse.
        Op::SetData { path, data, .. } => quota_node(path) && !parses(data),
        Op::Multi { ops, .. } => ops.iter().any(|op| by_op(op, true)),
        // 5, 6: internal opcodes that ZooKeeper executes for any client.
        Op::Unknown { opcode, .. } => [opcode::DELETE_CONTAINER, opcode::CREATE_SESSION].contains(opcode),
        _ => false,
    }
}

/// Replacing one byte can turn a harmless request into one of the above, so similar requests are never corrupted that
/// way.
fn by_corruption(request: &Request) -> bool {
    matches!(request.corruption, Corruption::Replace(..)) && resembles_defect(&request.op)
}

fn resembles_defect(op: &Op) -> bool {
    match op {
        Op::CreateTtl { .. } => true,
        Op::Create { path, .. } | Op::Delete { path, .. } | Op::SetData { path, .. } => starts(path, b"/zookeeper"),
        Op::Multi { ops, .. } => ops.iter().any(resembles_defect),
        _ => false,
    }
}

fn starts(path: &Path, start: &[u8]) -> bool {
    path.as_ref().is_some_and(|path| path.starts_with(start))
}

fn ends(path: &Path, end: &[u8]) -> bool {
    path.as_ref().is_some_and(|path| path.ends_with(end))
}

fn root_quota(path: &Path) -> bool {
    path.as_deref() == Some(b"/zookeeper/quota/zookeeper_limits")
}

fn limits_outside_quota(path: &Path) -> bool {
    starts(path, b"/zookeeper") && ends(path, b"/zookeeper_limits") && !starts(path, b"/zookeeper/quota/")
}

fn quota_node(path: &Path) -> bool {
    starts(path, b"/zookeeper/quota/") && (ends(path, b"/zookeeper_limits") || ends(path, b"/zookeeper_stats"))
}

fn parses(data: &Data) -> bool {
    let Some(text) = data.as_ref().and_then(|data| str::from_utf8(data).ok()) else {
        return false;
    };
    text.split([',', ';']).filter(|part| !part.is_empty()).all(|part| {
        let mut words = part.split('=');
        words.next().is_some_and(|key| !key.is_empty())
            && words.next().is_some_and(|value| value.parse::<i64>().is_ok())
    })
}
