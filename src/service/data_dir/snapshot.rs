//! The tree in a snapshot: its body, the metadata after it, and the member list in it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use codec::snapshot::Encoder;
use ids::Zxid;
use runtime::work;
use shared::file_guard::FileGuard;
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

/// The length of the metadata after the body: zxid, digest, node count and fingerprint. The log's salt may follow.
pub const METADATA_LEN: usize = 32;
/// The positions of the big-endian fields in the metadata.
const ZXID_FIELD: Range<usize> = 0..8;
const DIGEST_FIELD: Range<usize> = 8..16;
const NODES_FIELD: Range<usize> = 16..24;
const FINGERPRINT_FIELD: Range<usize> = 24..METADATA_LEN;
const SALT_FIELD: Range<usize> = METADATA_LEN..40;

/// What a snapshot records about the history that it belongs to. Version 0.4.0 and earlier record nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    /// The [fingerprint](tree::txn::Txn::fingerprint) of its last transaction.
    pub fingerprint: Option<u64>,
    /// The salt of the log that the server was writing.
    pub log_salt: Option<u64>,
}

impl Lineage {
    /// Reads the lineage from a snapshot's metadata.
    pub fn parse(metadata: &[u8]) -> Lineage {
        Lineage {
            fingerprint: field(metadata, FINGERPRINT_FIELD).filter(|&fingerprint| fingerprint != 0),
            log_salt: field(metadata, SALT_FIELD),
        }
    }
}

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
    metadata[FINGERPRINT_FIELD].copy_from_slice(&head.fingerprint.to_be_bytes());
    metadata
}

/// Registers the snapshot at `seq` that is about to get its name in `dir` with the file guard. Returns its complete
/// metadata, which also names the log.
pub fn register(guard: &FileGuard, dir: &Path, seq: u64, metadata: &[u8]) -> Vec<u8> {
    let mut metadata = metadata.to_vec();
    if let Some(salt) = guard.log_salt(dir) {
        metadata.extend_from_slice(&salt.to_be_bytes());
    }
    guard.register(dir, seq, Some(&metadata));
    metadata
}

/// Returns the digest and the node count from a snapshot's metadata.
pub fn parse_metadata(metadata: &[u8]) -> Option<(u64, usize)> {
    let digest = field(metadata, DIGEST_FIELD)?;
    let nodes = field(metadata, NODES_FIELD)?;
    Some((digest, usize::try_from(nodes).unwrap_or(0)))
}

fn field(metadata: &[u8], position: Range<usize>) -> Option<u64> {
    Some(u64::from_be_bytes(metadata.get(position)?.try_into().ok()?))
}
