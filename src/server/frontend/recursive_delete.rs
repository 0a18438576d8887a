//! What a client's member does about recursive deletes, before the leader prepares them.
//!
//! The leader answers NOTEMPTY if a subtree does not fit into one transaction. ClickHouse 25.8 sets no limit when it drops an
//! S3Queue table, and only logs that error. Such a subtree is therefore *pruned* with ordinary multis, one at a
//! time, until the rest fits. Each repeats the request's check. Only then is the request itself sent.
//!
//! Invariant: a batch deletes only nodes of the subtree that the client may delete. Pruning begins when the connection's earlier
//! requests are answered, and no later one starts meanwhile. It is not undone if the request then fails.

use bytes::Bytes;
use ids::Xid;
use proto::keeper::{KeeperOp, WriteOp};
use proto::record::{CheckVersionRequest, DeleteRequest, MultiOp, MultiRequest};
use runtime::work;
use tree::acl::perms;
use tree::apply::OpResult;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::path;

use super::read::TreeView;

/// The most deletes in a batch.
const BATCH_DELETES_MAX: usize = 4096;
/// Pruning ends after this multiple of the subtree's first size, because other clients may add nodes faster.
const GROWTH_MAX: usize = 2;
/// The length of a delete in a transaction, without its path.
const LOGGED_DELETE_BYTES: usize = 12;
/// Its length in a request.
const REQUESTED_DELETE_BYTES: usize = 17;
/// The assumed length of a delete with its path.
const TYPICAL_DELETE_BYTES: usize = 128;
/// The most that the recursive deletes of one request are assumed to add.
const EXPANSION_MAX_BYTES: usize = 1 << 20;

/// A multi that deletes part of a subtree.
pub struct Batch {
    pub body: Bytes,
    /// The most deletes in later batches.
    pub deletes_left: u32,
}

/// The operations of one of ClickHouse Keeper's writes. There are none if it is malformed.
pub struct KeeperWrite<'a>(Vec<WriteOp<'a>>);

impl<'a> KeeperWrite<'a> {
    pub fn new(op: KeeperOp, body: &'a [u8]) -> KeeperWrite<'a> {
        KeeperWrite(WriteOp::decode_all(op, body).unwrap_or_default())
    }

    /// Estimates what its recursive deletes add to its transaction, in bytes. Backpressure counts this too, or a burst of short
    /// requests could occupy the leader for seconds.
    pub fn expansion_bytes(&self) -> usize {
        let nodes = |op: &WriteOp<'_>| {
            if let WriteOp::RemoveRecursive { limit, .. } = op {
                *limit as usize
            } else {
                0
            }
        };
        self.0
            .iter()
            .map(nodes)
            .sum::<usize>()
            .saturating_mul(TYPICAL_DELETE_BYTES)
            .min(EXPANSION_MAX_BYTES)
    }

    /// Whether it is a recursive delete without a limit, alone or after one check.
    pub fn is_prunable(&self) -> bool {
        self.root_and_check().is_some()
    }

    /// Returns the next batch, if the deletes of the subtree exceed `room_bytes`. `deletes_left` is that of the previous batch.
    pub(super) fn next_batch(&self, view: TreeView<'_>, room_bytes: usize, deletes_left: Option<u32>) -> Option<Batch> {
        let (root, check) = self.root_and_check()?;
        let checked = check.map_or(Some(""), |check| check.path.as_deref())?;
        let deletes_left = deletes_left.map_or(GROWTH_MAX * view.tree.get(root)?.descendant_count(), |it| it as usize);
        let mut bytes = 0;
        let paths = first_deletes(view, root, room_bytes)?;
        let fitting = paths
            .into_iter()
            .filter(|path| !is_within(checked, path))
            .take_while(|path| {
                bytes += REQUESTED_DELETE_BYTES + path.len();
                bytes <= room_bytes
            });
        let delete = |path: String| {
            MultiOp::Delete(DeleteRequest {
                path: Some(path.into()),
                version: -1,
            })
        };
        let deletes: Vec<_> = fitting
            .take(deletes_left.min(work::slice_len(BATCH_DELETES_MAX)))
            .map(delete)
            .collect();
        let deletes_left = u32::try_from(deletes_left - deletes.len()).unwrap_or(u32::MAX);
        (!deletes.is_empty()).then(|| {
            let ops = check.cloned().map(MultiOp::Check).into_iter().chain(deletes).collect();
            Batch {
                body: proto::jute::encode(&MultiRequest { ops }).into(),
                deletes_left,
            }
        })
    }

    /// Returns whether pruning continues after a batch: it has succeeded, or another client has changed the subtree. Otherwise
    /// the request itself is sent, and reports the error.
    pub fn may_prune_after(&self, batch: &OpResult<'_>) -> bool {
        let OpResult::Multi(results) = batch else { return false };
        let Some(failed) = results.iter().position(|result| result.header_code() != 0) else {
            return true;
        };
        let is_delete = failed + 1 >= self.0.len();
        is_delete
            && [Code::NoNode, Code::NotEmpty]
                .map(Code::to_i32)
                .contains(&results[failed].header_code())
    }

    fn root_and_check(&self) -> Option<(&str, Option<&CheckVersionRequest<'a>>)> {
        let (
            WriteOp::RemoveRecursive {
                path: Some(root),
                limit: u32::MAX,
            },
            before,
        ) = self.0.split_last()?
        else {
            return None;
        };
        match before {
            [] => Some((root, None)),
            [WriteOp::Ordinary(MultiOp::Check(check))] => Some((root, Some(check))),
            _ => None,
        }
    }
}

/// Returns the cxid of a request's batches. It is negative, so that a proxy does not take a batch's result for the reply, and it
/// differs from that of a fence.
pub fn pruning_cxid(xid: i32) -> Xid {
    Xid::new(xid | (i32::MIN >> 1))
}

/// Returns paths of a subtree, children first, if its deletes exceed `room_bytes`. Returns `None` if it finds that the leader
/// would reject the request for another reason.
fn first_deletes(view: TreeView<'_>, root: &str, room_bytes: usize) -> Option<Vec<String>> {
    if path::validate(root).is_err() || root == path::ROOT || is_within(root, "/zookeeper") {
        return None;
    }
    let allows = |node: &NodeRef<'_>| view.schemes.allow(node.acl(), perms::DELETE, view.identities);
    let children = |path: &str| view.tree.get(path).filter(allows).map(|node| node.children());
    children(path::split(root).0)?;
    let mut stack = vec![(children(root)?, root.to_owned())];
    let mut paths = Vec::new();
    let mut bytes = LOGGED_DELETE_BYTES + root.len();
    let is_certain = view.tree.get(root)?.descendant_count() * bytes > room_bytes;
    while bytes <= room_bytes && !(is_certain && paths.len() == BATCH_DELETES_MAX) {
        let (names, parent) = stack.last_mut()?;
        if let Some(name) = names.next() {
            let child = [parent, "/", name].concat();
            work::charge(1);
            bytes += LOGGED_DELETE_BYTES + child.len();
            stack.push((children(&child)?, child));
        } else {
            paths.extend(stack.pop().map(|(_, path)| path));
        }
    }
    Some(paths)
}

fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
