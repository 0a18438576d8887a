//! Receives the leader's snapshot when this member is too far behind to catch up from the log.
//!
//! The bytes after SNAP are decoded into a new tree, and also written to a snapshot file in a staged generation. When
//! both are complete, the new tree replaces the old one.
//!
//! Invariant: the current generation on disk changes only when Zab adopts the staged one, together with the epoch. Zab
//! decides when each step happens.

use bytes::Bytes;
use codec::snapshot::{Decoder, Item, SnapshotError, check_signature};
use data_dir::snapshot;
use ids::{Millis, Zxid};
use output::cause::with_cause;
use runtime::clock::Now;
use tree::loader::{SnapshotSource, TreeLoader};
use tree::snapshot::SnapshotHead;
use tree::tree::Tree;
use zab::message::LinkId;
use zab::outbox::CloseReason;

use super::persistence::PIECE_TIMEOUT_MS;
use crate::mailbox::messages::ToLog;
use crate::replica::Replica;

/// A snapshot being received.
pub struct IncomingSnapshot {
    link: LinkId,
    zxid: Zxid,
    decoder: Decoder,
    loader: Option<TreeLoader>,
    /// The number of body bytes passed to the log so far.
    passed: u64,
    /// The completed tree, while the log makes the file durable.
    tree: Option<Tree>,
    /// When bytes last arrived or were last held back, by the protocol's clock.
    heard_at: Millis,
}

impl Replica {
    /// Starts receiving a snapshot on `link`.
    pub(super) fn receive_snapshot(&mut self, link: LinkId, zxid: Zxid, now: Now) {
        self.abandon_suspension("this member needs the leader's snapshot, so they would miss events");
        tracing::info!(%zxid, "receiving a snapshot from the leader");
        let (heard_at, options) = (self.member_mut().now(now), self.tree.borrow().options());
        let receiving = IncomingSnapshot {
            link,
            zxid,
            decoder: Decoder::new(),
            loader: Some(TreeLoader::with_source(SnapshotSource::Leader, self.tree.borrow().seed(), options, 0)),
            passed: 0,
            tree: None,
            heard_at,
        };
        let member = self.member_mut();
        if let Some(socket) = member.connections.of(link).and_then(|id| member.connections.get_mut(id)) {
            socket.is_raw = true;
        }
        member.receiving = Some(receiving);
        self.post_to_log(ToLog::BeginState { zxid });
    }

    /// Handles bytes of the snapshot stream. Returns any bytes that follow its end.
    pub(super) fn on_snapshot_bytes(&mut self, link: LinkId, bytes: Bytes, now: Now) -> Option<Bytes> {
        let member = self.member_mut();
        let clock = member.now(now);
        let receiving = member.receiving.as_mut().filter(|receiving| receiving.link == link)?;
        receiving.heard_at = clock;
        match receiving.take(&bytes) {
            Ok(DecodedPiece { body, rest, is_whole }) => {
                let metadata = is_whole.then(|| receiving.finish());
                if !body.is_empty() {
                    self.defer_to_log(ToLog::State(body));
                }
                if let Some(metadata) = metadata {
                    self.defer_to_log(ToLog::EndState { metadata });
                }
                rest
            }
            Err(error) => {
                tracing::error!("cannot decode the leader's snapshot: {error}");
                self.member_mut().receiving = None;
                self.drive_peer(now, |peer, clock, out| peer.on_snapshot(None, clock, out));
                None
            }
        }
    }

    /// Whether more of the snapshot can be accepted, because the log keeps up with it.
    pub(super) fn accepts_snapshot_bytes(&mut self) -> bool {
        let is_full = self.log.is_full();
        let member = self.member_mut();
        let is_open = member.receiving.as_ref().is_some_and(|receiving| receiving.tree.is_none());
        is_open && member.deferred.is_empty() && !is_full
    }

    pub(super) fn on_state_ready(&mut self, is_ready: bool, now: Now) {
        let Some(receiving) = self.member_mut().receiving.take() else { return };
        let tree = receiving.tree.filter(|_| is_ready);
        let last = tree.as_ref().map(Tree::last_zxid);
        let id = self.member_mut().connections.of(receiving.link);
        if let Some(socket) = id.and_then(|id| self.member_mut().connections.get_mut(id)) {
            socket.is_raw = false;
        }
        if let Some(tree) = tree {
            tracing::info!(zxid = %tree.last_zxid(), znodes = tree.node_count(), "received the leader's snapshot");
            self.outstanding.clear();
            self.replace_tree(tree);
        }
        self.drive_peer(now, |peer, clock, out| peer.on_snapshot(last, clock, out));
    }

    /// Closes the link if the snapshot has stalled. A connection can fail silently, and Zab does not time out the
    /// leader during a transfer.
    pub(super) fn leave_silent_leader(&mut self, now: Now) {
        let takes_more = self.accepts_snapshot_bytes();
        let member = self.member_mut();
        let clock = member.now(now);
        let Some(receiving) = &mut member.receiving else { return };
        if !takes_more {
            receiving.heard_at = clock;
        }
        let (link, for_ms) = (receiving.link, clock.to_i64() - receiving.heard_at.to_i64());
        if for_ms > PIECE_TIMEOUT_MS {
            self.close_link(link, &CloseReason::Silent { for_ms });
            self.drive_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
        }
    }

    /// Reports a failed transfer to Zab if the link closed before the snapshot was complete.
    pub(super) fn abort_lost_snapshot(&mut self, now: Now) {
        let member = self.member_mut();
        let Some(receiving) = &member.receiving else { return };
        if receiving.tree.is_none() && member.connections.of(receiving.link).is_none() {
            member.receiving = None;
            self.drive_peer(now, |peer, clock, out| peer.on_snapshot(None, clock, out));
        }
    }
}

/// The result of decoding a piece of the snapshot stream.
struct DecodedPiece {
    body: Bytes,
    rest: Option<Bytes>,
    is_whole: bool,
}

impl IncomingSnapshot {
    fn take(&mut self, bytes: &Bytes) -> Result<DecodedPiece, String> {
        let nothing = |rest| DecodedPiece { body: Bytes::new(), rest, is_whole: false };
        if self.tree.is_some() {
            return Ok(nothing(Some(bytes.clone())));
        }
        let body = if self.decoder.is_done() { Bytes::new() } else { self.take_body(bytes)? };
        if body.is_empty() && self.decoder.is_done() {
            self.decoder.push(bytes);
        }
        if !self.decoder.is_done() {
            return Ok(DecodedPiece { body, rest: None, is_whole: false });
        }
        let behind = self.decoder.rest();
        match check_signature(behind).map_err(|error| with_cause(&error))? {
            None => Ok(DecodedPiece { body, rest: None, is_whole: false }),
            Some(len) => {
                let rest = Bytes::copy_from_slice(&behind[len..]);
                Ok(DecodedPiece { body, rest: Some(rest).filter(|rest| !rest.is_empty()), is_whole: true })
            }
        }
    }

    /// Decodes `bytes` into the tree, and returns the part that belongs to the body.
    fn take_body(&mut self, bytes: &Bytes) -> Result<Bytes, String> {
        let loader = self.loader.as_mut().expect("the loader exists until the snapshot is complete");
        self.decoder.push(bytes);
        let fail = |error: SnapshotError| with_cause(&error);
        while let Some(item) = self.decoder.next_item().map_err(fail)? {
            match item {
                Item::Session { id, timeout_ms } => loader.session(id, timeout_ms),
                Item::Acl { key, list } => loader.acl(key, &list),
                Item::Node { path, data, acl_key, stat } => {
                    loader.node(&path, data, acl_key, stat).map_err(|error| error.to_string())?;
                }
                Item::End => {}
            }
        }
        let body_len = if self.decoder.is_done() {
            usize::try_from(self.decoder.decoded_bytes() - self.passed).expect("at most what was pushed")
        } else {
            bytes.len()
        };
        self.passed += body_len as u64;
        Ok(bytes.slice(..body_len))
    }

    /// Completes the tree, and returns the metadata for the snapshot file.
    fn finish(&mut self) -> Vec<u8> {
        let tree = self.loader.take().expect("a snapshot is finished only once").finish(self.zxid);
        let (digest, nodes, sessions) = (tree.digest(), tree.node_count(), tree.sessions().len());
        let metadata = snapshot::metadata(&SnapshotHead { zxid: self.zxid, digest, sessions, nodes });
        self.tree = Some(tree);
        metadata.to_vec()
    }
}
