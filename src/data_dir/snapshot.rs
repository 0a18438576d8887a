//! The tree in a snapshot: its body, the metadata after it, and the member list in it.

use std::ops::Range;
use std::sync::Arc;

use codec::snapshot::Encoder;
use ids::Zxid;
use runtime::work;
use tree::snapshot::{SnapshotHead, SnapshotItem};
use tree::tree::{CONFIG, Tree};
use zab::config::EnsembleConfig;

/// Returns the configuration stored in a recovered tree.
pub fn config_in_tree(tree: &Tree) -> Option<Arc<EnsembleConfig>> {
    let node = tree.get(CONFIG)?;
    let data = node.data()?;
    parse_list(data.as_slice())
}

/// Empties the configuration node, and resets its version and time to those of a new server.
pub(crate) fn erase_config_in_tree(tree: &mut Tree) {
    tree.set_config("", Zxid::ZERO, 0);
}

/// Parses the text of a member list. Returns `None` if it is not valid.
pub(crate) fn parse_list(bytes: &[u8]) -> Option<Arc<EnsembleConfig>> {
    let text = str::from_utf8(bytes).ok()?;
    EnsembleConfig::parse(text).ok().map(Arc::new)
}

/// The number of nodes encoded before yielding to other tasks. This takes about 50 us.
pub const SLICE_NODES: usize = 128;

/// The length of the metadata after the body: zxid, digest and node count.
pub const METADATA_LEN: usize = 24;
/// The positions of the big-endian fields in the metadata.
const ZXID_FIELD: Range<usize> = 0..8;
const DIGEST_FIELD: Range<usize> = 8..16;
const NODES_FIELD: Range<usize> = 16..METADATA_LEN;

/// Encodes an item of a snapshot.
pub fn encode(item: SnapshotItem<'_>, encoder: &mut Encoder) {
    match item {
        SnapshotItem::Session { id, timeout_ms } => encoder.session(id, timeout_ms),
        SnapshotItem::Acl { key, list } => encoder.acl(key, list),
        SnapshotItem::Node {
            path,
            data,
            acl_key,
            stat,
        } => {
            // ZooKeeper's format stores the root under the empty path.
            let path = if path == tree::path::ROOT { "" } else { path };
            encoder.node(path, data.as_ref().map(|data| data.as_slice()), acl_key, &stat);
        }
    }
}

/// Encodes a tree as a snapshot body, for callers that have exclusive access to the tree.
pub struct SnapshotBody<'t> {
    tree: &'t mut Tree,
    encoder: Encoder,
    /// Whether the encoder's bytes have already been returned.
    is_returned: bool,
    is_done: bool,
}

impl SnapshotBody<'_> {
    /// Starts a snapshot of `tree`.
    ///
    /// # Panics
    /// If another snapshot of the tree is in progress.
    pub fn begin(tree: &mut Tree) -> (SnapshotHead, SnapshotBody<'_>) {
        let head = tree.begin_snapshot();
        let body = SnapshotBody {
            tree,
            encoder: Encoder::new(head.sessions),
            is_returned: false,
            is_done: false,
        };
        (head, body)
    }

    /// Returns the next slice of the body, or `None` at the end.
    pub fn next_slice(&mut self) -> Option<&[u8]> {
        if self.is_done {
            return None;
        }
        if self.is_returned {
            self.encoder.clear();
        }

        let encoder = &mut self.encoder;
        let step = self
            .tree
            .snapshot_step(work::slice_len(SLICE_NODES), |item| encode(item, encoder));
        self.is_done = step.done;
        if self.is_done {
            self.encoder.end();
        }
        self.is_returned = true;
        Some(self.encoder.bytes())
    }
}

/// Encodes the metadata that follows the body.
pub fn metadata(head: &SnapshotHead) -> [u8; METADATA_LEN] {
    let mut metadata = [0; METADATA_LEN];
    metadata[ZXID_FIELD].copy_from_slice(&head.zxid.to_u64().to_be_bytes());
    metadata[DIGEST_FIELD].copy_from_slice(&head.digest.to_be_bytes());
    metadata[NODES_FIELD].copy_from_slice(&(head.nodes as u64).to_be_bytes());
    metadata
}

/// Returns the digest and the node count from a snapshot's metadata.
pub fn parse_metadata(metadata: &[u8]) -> Option<(u64, usize)> {
    let digest = u64::from_be_bytes(metadata.get(DIGEST_FIELD)?.try_into().ok()?);
    let nodes = u64::from_be_bytes(metadata.get(NODES_FIELD)?.try_into().ok()?);
    Some((digest, usize::try_from(nodes).unwrap_or(0)))
}
