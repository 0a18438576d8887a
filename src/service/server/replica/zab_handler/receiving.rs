//! Receives the leader's snapshot when this member is too far behind to catch up from the log.
//!
//! The bytes after SNAP are decoded into a new tree, and also written to a snapshot file in a staged generation. The
//! old tree is freed first. If the transfer fails, it is loaded from disk again.
//!
//! Invariant: the current generation on disk changes only when Zab adopts the staged one, together with the epoch. Zab
//! decides when each step happens.

use bytes::Bytes;
use codec::snapshot::{Decoder, SnapshotError, check_signature};
use data_dir::recovery::load::Batch;
use data_dir::snapshot;
use ids::{Millis, Zxid};
use output::cause::with_cause;
use tree::epoch_start::EpochStart;
use tree::loader::{LoadError, SnapshotSource, TreeLoader};
use tree::snapshot::SnapshotHead;
use tree::tree::Tree;
use zab::message::LinkId;

use super::{SNAPSHOT_STALL_MAX_MS, forks};
use crate::mailbox::messages::ToLog;
use crate::replica::database::Database;
use crate::replica::member::Member;
use crate::replica::member::connections::QuorumConnections;

/// Why the leader's snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSnapshot {
    /// The bytes are not in the format of a snapshot.
    #[error("{}", with_cause(.0))]
    Format(#[from] SnapshotError),
    /// The items do not form a tree.
    #[error(transparent)]
    Tree(#[from] LoadError),
}

/// A snapshot being received.
pub(crate) struct IncomingSnapshot {
    link: LinkId,
    zxid: Zxid,
    decoder: Decoder,
    loader: Option<TreeLoader>,
    /// The number of body bytes passed to the log so far.
    body_len: u64,
    /// The length of the longest value so far.
    value_len_max: usize,
    /// The completed tree, while the log makes the file durable.
    tree: Option<Tree>,
    /// When bytes last arrived, by the protocol's clock. Time in which this member does not read the link also advances
    /// it.
    heard_at: Millis,
    /// The first transactions of the epochs in the state that the snapshot replaces.
    replaced_starts: Vec<EpochStart>,
}

impl IncomingSnapshot {
    /// Starts receiving a snapshot on `link`.
    pub(crate) fn begin(link: LinkId, zxid: Zxid, member: &mut Member, db: &mut Database) -> IncomingSnapshot {
        tracing::info!(%zxid, "receiving a snapshot from the leader");
        if let Some(connection) = member.connections.on_link(link) {
            connection.is_raw = true;
        }

        db.replace_on_disk(ToLog::BeginState { zxid });
        let tree = db.tree().borrow();
        let loader = TreeLoader::with_source(SnapshotSource::Leader, tree.seed(), tree.options(), tree.node_count());
        IncomingSnapshot {
            link,
            zxid,
            decoder: Decoder::new(),
            loader: Some(loader),
            body_len: 0,
            value_len_max: 0,
            tree: None,
            heard_at: member.clock(),
            replaced_starts: forks::epoch_starts(db),
        }
    }

    /// Whether the snapshot is incomplete, and the log keeps up with it.
    pub(crate) fn accepts_more(&self, db: &Database) -> bool {
        self.tree.is_none() && db.accepts_snapshot_bytes()
    }

    /// Handles the buffered bytes of `link`, and puts back those after the end of the stream. Returns false if `link`
    /// had no bytes of this snapshot to handle.
    pub(crate) fn read(
        &mut self,
        link: LinkId,
        member: &mut Member,
        db: &mut Database,
    ) -> Result<bool, InvalidSnapshot> {
        assert!(
            self.accepts_more(db),
            "the connection is blocked until the log has caught up"
        );
        let clock = member.clock();
        let Some(connection) = member.connections.on_link(link) else {
            return Ok(false);
        };

        let bytes = connection.take_raw();
        if bytes.is_empty() || link != self.link {
            return Ok(false);
        }

        self.heard_at = clock;
        self.decoder.push(&bytes);
        if !self.decoder.is_done() {
            let body = self.take_body(&bytes)?;
            db.post_after_snapshot(ToLog::State(body));
        }

        if self.decoder.is_done()
            && let Some(signature_len) = check_signature(self.decoder.rest())?
        {
            connection.put_back(Bytes::copy_from_slice(&self.decoder.rest()[signature_len..]));
            let metadata = self.finish();
            db.post_after_snapshot(ToLog::EndState { metadata });
            member.connections.warn_if_too_long(link, self.value_len_max);
        }
        Ok(true)
    }

    /// Returns the link and its silence in ms, if the snapshot has stalled. A connection can fail silently, and Zab
    /// does not time out the leader during a transfer.
    pub(crate) fn check_timeout(&mut self, db: &Database, now: Millis) -> Option<(LinkId, i64)> {
        // While this member is not reading, the silence is not the fault of the link.
        if !self.accepts_more(db) {
            self.heard_at = now;
        }
        let silent_ms = now.to_i64() - self.heard_at.to_i64();
        (silent_ms > SNAPSHOT_STALL_MAX_MS).then_some((self.link, silent_ms))
    }

    /// Returns the length of the body so far.
    pub(crate) fn body_len(&self) -> u64 {
        self.body_len
    }

    /// Whether the link has closed before the snapshot was complete.
    pub(crate) fn is_lost(&self, connections: &QuorumConnections) -> bool {
        self.tree.is_none() && connections.socket_of(self.link).is_none()
    }

    /// Takes the first transactions of the epochs in the state that the snapshot replaces.
    pub(super) fn take_replaced_starts(&mut self) -> Vec<EpochStart> {
        std::mem::take(&mut self.replaced_starts)
    }

    /// Switches the connection back to packets, and returns the tree if it is complete.
    pub(crate) fn end(self, connections: &mut QuorumConnections) -> Option<Tree> {
        if let Some(connection) = connections.on_link(self.link) {
            connection.is_raw = false;
        }
        self.tree
    }

    /// Decodes the pushed `bytes` into the tree, and returns the part that belongs to the body.
    fn take_body(&mut self, bytes: &Bytes) -> Result<Bytes, InvalidSnapshot> {
        let loader = self
            .loader
            .as_mut()
            .expect("the loader exists until the snapshot is complete");
        let mut batch = Batch::default();
        while let Some(item) = self.decoder.next_item()? {
            if let codec::snapshot::Item::Node { data: Some(data), .. } = &item {
                self.value_len_max = self.value_len_max.max(data.len());
            }
            batch.push(item, loader.hasher());
            if batch.is_full() {
                batch.load(loader)?;
                batch.clear();
            }
        }

        batch.load(loader)?;
        let body_len = if self.decoder.is_done() {
            usize::try_from(self.decoder.decoded_bytes() - self.body_len).expect("at most what was pushed")
        } else {
            bytes.len()
        };
        self.body_len += body_len as u64;
        Ok(bytes.slice(..body_len))
    }

    /// Completes the tree, and returns the metadata for the snapshot file.
    fn finish(&mut self) -> Vec<u8> {
        let loader = self.loader.take().expect("a snapshot is finished only once");
        let tree = loader.finish(self.zxid);
        let head = SnapshotHead {
            zxid: self.zxid,
            digest: tree.digest(),
            sessions: tree.sessions().len(),
            nodes: tree.node_count(),
            fingerprint: 0,
        };
        self.tree = Some(tree);
        snapshot::metadata(&head).to_vec()
    }
}
