//! What a client's member does about recursive deletes, before the leader prepares them.
//!
//! The leader answers NOTEMPTY if a subtree does not fit into one transaction. ClickHouse 25.8 sets no limit when it
//! drops an S3Queue table, and only logs that error. Such a subtree is therefore *pruned* with ordinary multis, one at
//! a time, until the rest fits. Each repeats the request's check. Only then is the request itself sent.
//!
//! Invariant: a batch deletes only nodes of the subtree that the client may delete. Pruning begins when the
//! connection's earlier requests are answered, and no later one starts meanwhile. It is not undone if the request then
//! fails.

use bytes::Bytes;
use ids::Xid;
use proto::keeper::{KeeperOp, WriteOp};
use proto::record::{CheckVersionRequest, DeleteRequest, MultiOp, MultiRequest};
use runtime::work;
use tree::acl::perms;
use tree::apply::OpResult;
use tree::code::Code;
use tree::node_ref::Children;
use tree::path;

use super::read::TreeView;

/// The most deletes in a batch.
const BATCH_DELETES_MAX: usize = 4096;
/// Pruning ends after this multiple of the subtree's first size, because other clients may add nodes faster.
const GROWTH_MAX: usize = 2;
/// The length of a delete in a transaction, without its path.
const LOGGED_DELETE_BYTES: usize = 12;
/// The length of a delete in a request, without its path.
const REQUESTED_DELETE_BYTES: usize = 17;
/// The assumed length of a delete with its path.
const TYPICAL_DELETE_BYTES: usize = 128;
/// The maximum estimate of what the recursive deletes of one request add to its transaction.
const EXPANSION_MAX_BYTES: usize = 1 << 20;

/// The limit of a recursive delete that has none.
const NO_LIMIT: u32 = u32::MAX;
/// The version of a delete that matches every node.
const ANY_VERSION: i32 = -1;
/// The two highest bits, which are set in the cxid of a batch.
const PRUNING_CXID_BITS: i32 = i32::MIN >> 1;

/// A multi that deletes part of a subtree.
pub struct Batch {
    pub body: Bytes,
    /// The maximum number of deletes in further batches.
    pub deletes_left: u32,
}

/// One of ClickHouse Keeper's writes, decoded.
pub struct KeeperWrite<'a> {
    op: KeeperOp,
    /// Its operations. There are none if it is malformed.
    parts: Vec<WriteOp<'a>>,
}

/// A recursive delete without a limit, and the check that may precede it.
struct Prunable<'w, 'a> {
    root: &'w str,
    check: Option<&'w CheckVersionRequest<'a>>,
}

impl<'a> KeeperWrite<'a> {
    /// Decodes the body of a request. A malformed one is left for the leader to reject.
    pub fn new(op: KeeperOp, body: &'a [u8]) -> KeeperWrite<'a> {
        let parts = WriteOp::decode_all(op, body).unwrap_or_default();
        KeeperWrite { op, parts }
    }

    /// Returns the operation of the request as a whole.
    pub fn op(&self) -> KeeperOp {
        self.op
    }

    /// Estimates what its recursive deletes add to its transaction, in bytes. Backpressure counts this too, or a burst
    /// of short requests could occupy the leader for seconds.
    pub fn expansion_bytes(&self) -> usize {
        let mut nodes = 0;
        for part in &self.parts {
            if let WriteOp::RemoveRecursive { limit, .. } = part {
                nodes += *limit as usize;
            }
        }
        nodes.saturating_mul(TYPICAL_DELETE_BYTES).min(EXPANSION_MAX_BYTES)
    }

    /// Returns whether it is a recursive delete without a limit, alone or after one check.
    pub fn is_prunable(&self) -> bool {
        self.as_prunable().is_some()
    }

    /// Returns the next batch, or `None` if the request itself must be sent, such as when its deletes fit `room_bytes`.
    /// `deletes_left` bounds all further batches. It is `None` for the first, which derives it from the subtree's size.
    pub(super) fn next_batch(&self, view: TreeView<'_>, room_bytes: usize, deletes_left: Option<u32>) -> Option<Batch> {
        let Prunable { root, check } = self.as_prunable()?;
        let checked_path = match check {
            Some(check) => check.path.as_deref()?,
            // The empty path is within no subtree.
            None => "",
        };
        let subtree_size = view.tree.get(root)?.descendant_count();
        let deletes_left = deletes_left.map_or(GROWTH_MAX * subtree_size, |left| left as usize);

        let mut paths = first_deletes(view, root, room_bytes)?;
        // Every batch repeats the check, so the checked node and its ancestors must stay.
        paths.retain(|path| !is_within(checked_path, path));
        paths.truncate(deletes_left.min(work::slice_len(BATCH_DELETES_MAX)));
        paths.truncate(count_fitting(&paths, room_bytes));
        if paths.is_empty() {
            return None;
        }

        Some(Batch {
            deletes_left: u32::try_from(deletes_left - paths.len()).unwrap_or(u32::MAX),
            body: encode_batch(check, paths),
        })
    }

    /// Returns whether pruning continues after a batch: it has succeeded, or another client has changed the subtree.
    /// Otherwise the request itself is sent, and reports the error.
    pub fn may_prune_after(&self, batch: &OpResult<'_>) -> bool {
        let OpResult::Multi(results) = batch else { return false };
        let Some(failed) = results.iter().position(|result| result.header_code() != 0) else {
            return true;
        };
        // A batch starts with the request's check, if that has one.
        let is_delete = failed + 1 >= self.parts.len();
        let code = results[failed].header_code();
        is_delete && (code == Code::NoNode.to_i32() || code == Code::NotEmpty.to_i32())
    }

    fn as_prunable(&self) -> Option<Prunable<'_, 'a>> {
        let (last, before) = self.parts.split_last()?;
        let WriteOp::RemoveRecursive { path, limit: NO_LIMIT } = last else {
            return None;
        };
        let root = path.as_deref()?;
        let check = match before {
            [] => None,
            [WriteOp::Ordinary(MultiOp::Check(check))] => Some(check),
            _ => return None,
        };
        Some(Prunable { root, check })
    }
}

/// Returns the cxid of a request's batches. It is negative, so that a proxy does not take a batch's result for the
/// reply, and it differs from that of a fence.
pub fn pruning_cxid(xid: i32) -> Xid {
    Xid::new(xid | PRUNING_CXID_BITS)
}

/// Returns how many of the first paths can be deleted by a request of `room_bytes`.
fn count_fitting(paths: &[String], room_bytes: usize) -> usize {
    let mut bytes = 0;
    for (index, path) in paths.iter().enumerate() {
        bytes += REQUESTED_DELETE_BYTES + path.len();
        if bytes > room_bytes {
            return index;
        }
    }
    paths.len()
}

/// Encodes a multi with the check, if there is one, and a delete for each path.
fn encode_batch(check: Option<&CheckVersionRequest<'_>>, paths: Vec<String>) -> Bytes {
    let mut ops = Vec::with_capacity(paths.len() + 1);
    if let Some(check) = check {
        ops.push(MultiOp::Check(check.clone()));
    }
    for path in paths {
        let delete = DeleteRequest {
            path: Some(path.into()),
            version: ANY_VERSION,
        };
        ops.push(MultiOp::Delete(delete));
    }
    proto::jute::encode(&MultiRequest { ops }).into()
}

/// Returns paths of a subtree, children first, if its deletes exceed `room_bytes`. Returns `None` if it finds that the
/// leader would reject the request for another reason.
fn first_deletes(view: TreeView<'_>, root: &str, room_bytes: usize) -> Option<Vec<String>> {
    if path::validate(root).is_err() || root == path::ROOT || is_within(root, "/zookeeper") {
        return None;
    }
    let (parent_of_root, _) = path::split(root);
    // The client must be allowed to delete the root itself.
    deletable_children(view, parent_of_root)?;

    // A depth-first walk. The stack has the path of each open node, and its children that are not visited yet.
    let mut stack = vec![(deletable_children(view, root)?, root.to_owned())];
    let mut paths = Vec::new();
    let mut bytes = LOGGED_DELETE_BYTES + root.len();
    // No path below the root is shorter than the root's.
    let is_surely_too_large = view.tree.get(root)?.descendant_count() * bytes > room_bytes;
    while bytes <= room_bytes {
        if is_surely_too_large && paths.len() == BATCH_DELETES_MAX {
            break;
        }
        // If the walk ends, the whole subtree fits.
        let (names, parent) = stack.last_mut()?;
        if let Some(name) = names.next() {
            let child = [parent, "/", name].concat();
            work::charge(1);
            bytes += LOGGED_DELETE_BYTES + child.len();
            stack.push((deletable_children(view, &child)?, child));
        } else {
            let (_, finished) = stack.pop()?;
            paths.push(finished);
        }
    }
    Some(paths)
}

/// Returns the names of a node's children, or `None` if it is missing or the client may not delete them.
fn deletable_children<'t>(view: TreeView<'t>, path: &str) -> Option<Children<'t>> {
    let node = view.tree.get(path)?;
    let is_allowed = view.schemes.allow(node.acl(), perms::DELETE, view.identities);
    is_allowed.then(|| node.children())
}

/// Returns whether `path` is `root` or one of its descendants.
fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
