//! Deletes a very large subtree in several transactions, on the member that the client is connected to.
//!
//! The leader rejects a recursive delete with NOTEMPTY if the subtree does not fit into one transaction. ClickHouse
//! 25.8 sets no limit on the number of nodes when it drops an S3Queue table, and only logs that error. The frontend
//! therefore first *prunes* such a subtree: it sends *batches*, which are ordinary multis of deletes, one at a time,
//! until the rest of the subtree fits. If the request has a version check, every batch repeats that check. Only then
//! does the frontend send the request itself.
//!
//! Invariant: a batch deletes only nodes of the subtree that the client may delete. Pruning begins when the
//! connection's earlier requests are answered, and no later request starts meanwhile. The batches are not undone if the
//! request itself then fails.

use bytes::Bytes;
use ids::Xid;
use proto::keeper::{KeeperOp, WriteOp};
use proto::record::{ANY_VERSION, CheckVersionRequest, DeleteRequest, MultiOp, MultiRequest};
use runtime::work;
use tree::acl::perms;
use tree::apply::OpResult;
use tree::code::Code;
use tree::node_ref::Children;
use tree::path;

use super::read::TreeView;

/// The most deletes in a batch.
const BATCH_DELETES_MAX: usize = 4096;
/// All batches of a request together delete at most this many times the nodes that the subtree had at first. Without
/// this bound, pruning would never end if other clients added nodes faster than the batches delete them.
const GROWTH_MAX: usize = 2;
/// The length of a delete in a transaction, without its path.
const LOGGED_DELETE_BYTES: usize = 12;
/// The length of a delete in a request, without its path.
const REQUESTED_DELETE_BYTES: usize = 17;
/// The assumed length of a delete in a transaction, including its path. It is used only for estimates.
const TYPICAL_DELETE_BYTES: usize = 128;
/// The maximum estimate of what the recursive deletes of one request add to its transaction.
const EXPANSION_MAX_BYTES: usize = 1 << 20;

/// The value of a recursive delete's `limit` field with which the client allows any number of nodes.
const NO_LIMIT: u32 = u32::MAX;
/// The two highest bits, which are set in the cxid of a batch.
const PRUNING_CXID_BITS: i32 = i32::MIN >> 1;

/// A multi that deletes part of a subtree.
pub(crate) struct Batch {
    pub body: Bytes,
    /// The maximum number of deletes in further batches.
    pub deletes_left: u32,
}

/// One of ClickHouse Keeper's writes, decoded.
pub(crate) struct KeeperWrite<'a> {
    op: KeeperOp,
    /// The operations of the request. The list is empty if the request is malformed.
    parts: Vec<WriteOp<'a>>,
}

/// A recursive delete without a limit, and the check that may precede it.
struct Prunable<'w, 'a> {
    root: &'w str,
    check: Option<&'w CheckVersionRequest<'a>>,
}

impl<'a> KeeperWrite<'a> {
    /// Decodes the body of a request. A malformed one is left for the leader to reject.
    pub(crate) fn new(op: KeeperOp, body: &'a [u8]) -> KeeperWrite<'a> {
        let parts = WriteOp::decode_all(op, body).unwrap_or_default();
        KeeperWrite { op, parts }
    }

    /// Returns the operation of the request as a whole.
    pub(crate) fn op(&self) -> KeeperOp {
        self.op
    }

    /// Estimates how many bytes the request's recursive deletes add to its transaction, from their limits on the number
    /// of nodes.
    ///
    /// A recursive delete is a short request that can expand into thousands of deletes. Backpressure adds this estimate
    /// to the request's length. Otherwise it would admit a burst of such requests, which could occupy the leader for
    /// seconds.
    pub(crate) fn expansion_bytes(&self) -> usize {
        let mut nodes = 0;
        for part in &self.parts {
            if let WriteOp::RemoveRecursive { limit, .. } = part {
                nodes += *limit as usize;
            }
        }
        nodes.saturating_mul(TYPICAL_DELETE_BYTES).min(EXPANSION_MAX_BYTES)
    }

    /// Returns whether the request may be pruned. It must consist of one recursive delete without a limit on the number
    /// of nodes, optionally preceded by one version check.
    pub(crate) fn is_prunable(&self) -> bool {
        self.as_prunable().is_some()
    }

    /// Chooses the next batch of deletes from the tree in `view`.
    ///
    /// `room_bytes` is the space for deletes in one transaction or request. `deletes_left` is the maximum number of
    /// deletes in this batch and all later ones. Pass `None` for the first batch, and the bound is then derived from
    /// the size of the subtree.
    ///
    /// Returns `None` if the caller must now send the request itself. That is the case if the rest of the subtree fits
    /// into `room_bytes`, if the leader would reject the request anyway, or if no further node may be pruned.
    pub(super) fn next_batch(&self, view: TreeView<'_>, room_bytes: usize, deletes_left: Option<u32>) -> Option<Batch> {
        let Prunable { root, check } = self.as_prunable()?;
        let checked_path = match check {
            Some(check) => check.path.as_deref()?,
            // Without a check, no node has to be spared. `is_within` is false for "", so the filter below keeps every
            // path.
            None => "",
        };
        let subtree_size = view.tree.get(root)?.descendant_count();
        let deletes_left = deletes_left.map_or(GROWTH_MAX * subtree_size, |left| left as usize);

        let mut paths = first_deletes(view, root, room_bytes)?;
        // Every batch and the final request repeat the check, which would fail if its node were gone. The checked node
        // and its ancestors are therefore left for the final request.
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

    /// Returns whether another batch may follow the one whose result is `batch`.
    ///
    /// Pruning continues if the batch has succeeded. It also continues if a delete has failed with NONODE or NOTEMPTY,
    /// which means that another client has changed the subtree. After any other failure, the caller sends the request
    /// itself, so that the client gets the leader's error for its own request.
    pub(crate) fn may_prune_after(&self, batch: &OpResult<'_>) -> bool {
        let OpResult::Multi(results) = batch else { return false };
        let Some(failed) = results.iter().position(|result| result.header_code() != 0) else {
            return true;
        };
        // If the request has two parts, the batch starts with its check, and the deletes begin at index 1. Otherwise
        // they begin at index 0.
        let is_delete = failed + 1 >= self.parts.len();
        let code = results[failed].header_code();
        is_delete && (code == Code::NoNode || code == Code::NotEmpty)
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

/// Returns the cxid for the batches of the request with `xid`.
///
/// The highest bit makes the cxid negative, so that a proxy does not mistake a batch's result for the reply to the
/// request. The second highest bit distinguishes a batch from a fence (the transaction that is logged when a session
/// resumes), whose cxid is negative too.
pub(crate) fn pruning_cxid(xid: i32) -> Xid {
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

/// Returns the paths to prune first from the subtree at `root`, with every child before its parent.
///
/// Returns `None` if the deletes of the whole subtree fit into `room_bytes`, so that no pruning is needed. Also returns
/// `None` if the walk finds that the leader would reject the request for a reason other than its size.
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
    // Every descendant's delete is at least as long as the root's, so this product is a lower bound for the
    // transaction. If even that does not fit, the walk can stop as soon as it has enough paths for one batch.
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
