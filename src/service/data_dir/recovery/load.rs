//! Loads a snapshot in two stages. The first reads, verifies and decodes the file, on a second thread if available. The
//! second builds the tree from the decoded items.

use codec::java_file::RecordedDigest;
use codec::snapshot::{Decoder, Item};
use ids::SessionId;
use storage::{DiskMap, LoadError, SnapshotReader};
use tree::acl::AclList;
use tree::loader::TreeLoader;
use tree::node_hashes::{NodeHasher, NodeHashes};
use tree::stat::StatPersisted;
use tree::tree::{Tree, TreeOptions};

use super::read_ahead::{BATCH_BYTES, BATCH_ITEMS, LoadThreads, read_ahead};
use crate::snapshot::parse_metadata;

/// Decoded items in order. Their paths and their data are concatenated in one buffer each.
#[derive(Default)]
pub struct Batch {
    items: Vec<BatchItem>,
    paths: String,
    data: Vec<u8>,
}

enum BatchItem {
    Session { id: SessionId, timeout_ms: i32 },
    Acl { key: i64, list: AclList },
    Node(BatchNode),
}

struct BatchNode {
    path_len: usize,
    /// `None` for null data, which differs from empty data.
    data_len: Option<usize>,
    acl_key: i64,
    stat: StatPersisted,
    hashes: NodeHashes,
}

/// Builds the tree stored in a snapshot, and checks it against the digest recorded when the snapshot was started.
/// `progress` is called with the number of bytes read so far and the total.
///
/// # Errors
/// If the file is damaged, or its body is not a valid tree.
pub fn load<M: DiskMap + Send>(
    reader: &mut SnapshotReader<M>,
    seed: u64,
    options: TreeOptions,
    threads: LoadThreads,
    progress: impl FnMut(u64, u64) + Send,
) -> Result<Tree, LoadError> {
    let metadata = parse_metadata(reader.metadata());
    let zxid = ids::Zxid::from_u64(reader.seq());
    let nodes = metadata.map_or(0, |(_digest, nodes)| nodes);
    let mut loader = TreeLoader::new(seed, options, nodes);
    let hasher = loader.hasher();

    // `consume` cannot stop the reader. After the first error it therefore ignores the remaining batches.
    let mut loaded = Ok(());
    let read = |submit: &mut dyn FnMut(&mut Batch)| decode(reader, hasher, progress, submit);
    let consume = |batch: &mut Batch| {
        if loaded.is_ok() {
            loaded = batch.load(&mut loader);
        }
    };
    let decoded = read_ahead(threads, read, consume).map_err(|error| LoadError::Refused(error.into()))?;
    decoded?;
    loaded.map_err(|error| LoadError::Refused(error.into()))?;

    let tree = loader.finish(zxid);
    // A snapshot that was written with `digest.enabled=false` records no digest.
    if options.digest
        && let Some((digest, _nodes)) = metadata
        && let Some(recorded) = RecordedDigest::of(zxid, digest)
    {
        check_digest(&tree, recorded.digest)?;
    }
    Ok(tree)
}

fn check_digest(tree: &Tree, recorded: u64) -> Result<(), LoadError> {
    let actual = tree.digest();
    if actual == recorded {
        return Ok(());
    }
    let text = format!("the tree's digest is {actual:#x}, but the snapshot recorded {recorded:#x}");
    Err(LoadError::Refused(text.into()))
}

/// Decodes all items of the body and calls `submit` with each batch.
fn decode<M: DiskMap>(
    reader: &mut SnapshotReader<M>,
    hasher: NodeHasher,
    mut progress: impl FnMut(u64, u64),
    submit: &mut dyn FnMut(&mut Batch),
) -> Result<(), LoadError> {
    let total = reader.payload_len();
    let mut decoder = Decoder::new();
    let mut batch = Batch::default();
    while let Some(chunk) = reader.next_chunk()? {
        decoder.push(chunk);
        // Check that no page of the mapped chunk was unreadable, because such a page reads as zeros. The decoder has
        // copied the chunk, so a page that becomes unreadable after this check does not affect the result.
        reader.confirm()?;
        while let Some(item) = decoder.next_item().map_err(|error| LoadError::Refused(error.into()))? {
            batch.push(item, hasher);
            if batch.is_full() {
                submit(&mut batch);
                batch.clear();
            }
        }
        progress(reader.payload_read(), total);
    }

    submit(&mut batch);
    if decoder.is_done() {
        Ok(())
    } else {
        Err(LoadError::Refused("the body has no end marker".into()))
    }
}

impl Batch {
    /// Returns whether the batch should be loaded before more items are added.
    pub fn is_full(&self) -> bool {
        self.items.len() >= BATCH_ITEMS || self.data.len() >= BATCH_BYTES
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        self.items.clear();
        self.paths.clear();
        self.data.clear();
    }

    /// Copies and hashes an item.
    pub fn push(&mut self, item: Item<'_>, hasher: NodeHasher) {
        let item = match item {
            Item::Session { id, timeout_ms } => BatchItem::Session { id, timeout_ms },
            Item::Acl { key, list } => BatchItem::Acl { key, list },
            Item::Node {
                path,
                data,
                acl_key,
                stat,
            } => {
                self.paths.push_str(&path);
                self.data.extend_from_slice(data.unwrap_or_default());
                let hashes = hasher.node(&path, data, &stat);
                let path_len = path.len();
                let data_len = data.map(<[u8]>::len);
                BatchItem::Node(BatchNode {
                    path_len,
                    data_len,
                    acl_key,
                    stat,
                    hashes,
                })
            }
            Item::End => return,
        };
        self.items.push(item);
    }

    /// Adds the items to a tree. Their places in the tree are prefetched first, so that the cache misses overlap.
    ///
    /// # Errors
    /// They do not form a valid tree.
    pub fn load(&self, loader: &mut TreeLoader) -> Result<(), tree::loader::LoadError> {
        loader.warm_up(self.items.iter().filter_map(|item| match item {
            BatchItem::Node(node) => Some(node.hashes),
            BatchItem::Session { .. } | BatchItem::Acl { .. } => None,
        }));
        let mut paths = self.paths.as_str();
        let mut data = self.data.as_slice();
        for item in &self.items {
            match item {
                BatchItem::Session { id, timeout_ms } => loader.session(*id, *timeout_ms),
                BatchItem::Acl { key, list } => loader.acl(*key, list),
                BatchItem::Node(node) => {
                    let (path, more_paths) = paths.split_at(node.path_len);
                    let (bytes, more_data) = data.split_at(node.data_len.unwrap_or(0));
                    paths = more_paths;
                    data = more_data;
                    let bytes = node.data_len.map(|_| bytes);
                    loader.hashed_node(path, bytes, node.acl_key, node.stat, node.hashes)?;
                }
            }
        }
        Ok(())
    }
}
