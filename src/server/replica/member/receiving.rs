//! Receiving: a leader's state, when this member is too far behind for anything less.
//!
//! Flow       SNAP -> bytes -> items -> a tree, and the same bytes into a snapshot file beside the present state -> both are
//!            whole -> the tree takes the old one's place.
//! Invariant  the state on disk changes only when the protocol adopts the new one, together with the epoch.
//! Absent     when any of it is right: the protocol's affair.

use bytes::Bytes;
use codec::snapshot::{Decoder, Item, SnapshotError, check_signature};
use ids::{Millis, Zxid};
use output::cause::with_cause;
use tree::loader::{Source, TreeLoader};
use tree::snapshot::SnapshotHead;
use tree::tree::Tree;
use zab::message::LinkId;
use zab::outbox::CloseReason;

use super::state::PIECE_PATIENCE_MS;
use crate::mailbox::messages::ToLog;
use crate::replica::{Replica, snapshots};
use crate::task::clock::Now;

/// A state on its way here.
pub struct Receiving {
    link: LinkId,
    zxid: Zxid,
    decoder: Decoder,
    loader: Option<TreeLoader>,
    /// Bytes of the body passed on to the log.
    passed: u64,
    /// The tree, complete, while the log makes its file durable.
    tree: Option<Tree>,
    /// When something of it came last, or could not be taken yet, by the protocol's clock.
    heard_at: Millis,
}

impl Replica {
    /// A state follows on this link.
    pub(super) fn receive_state(&mut self, link: LinkId, zxid: Zxid, now: Now) {
        tracing::info!(%zxid, "receiving the leader's state");
        let (heard_at, options) = (self.member_mut().now(now), self.tree.borrow().options());
        let receiving = Receiving {
            link,
            zxid,
            decoder: Decoder::new(),
            loader: Some(TreeLoader::of(Source::Leader, self.tree.borrow().seed(), options, 0)),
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

    /// Bytes of a state have come. What follows it is given back.
    pub(super) fn on_state_bytes(&mut self, link: LinkId, bytes: Bytes, now: Now) -> Option<Bytes> {
        let member = self.member_mut();
        let clock = member.now(now);
        let receiving = member.receiving.as_mut().filter(|receiving| receiving.link == link)?;
        receiving.heard_at = clock;
        match receiving.take(&bytes) {
            Ok(Taken { body, rest, is_whole }) => {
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
                tracing::error!("the leader's state cannot be read: {error}");
                self.member_mut().receiving = None;
                self.tell_peer(now, |peer, clock, out| peer.on_snapshot(None, clock, out));
                None
            }
        }
    }

    /// Whether the bytes of a state may be taken: the log keeps up with them.
    pub(super) fn takes_state(&mut self) -> bool {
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
            tracing::info!(zxid = %tree.last_zxid(), znodes = tree.node_count(), "the leader's state is here");
            self.outstanding.clear();
            self.replace_tree(tree);
        }
        self.tell_peer(now, |peer, clock, out| peer.on_snapshot(last, clock, out));
    }

    /// A connection may break without a word. The protocol does not look at the leader's silence while a state is on its way.
    pub(super) fn leave_silent_leader(&mut self, now: Now) {
        let takes_more = self.takes_state();
        let member = self.member_mut();
        let clock = member.now(now);
        let Some(receiving) = &mut member.receiving else { return };
        if !takes_more {
            receiving.heard_at = clock;
        }
        let (link, for_ms) = (receiving.link, clock.to_i64() - receiving.heard_at.to_i64());
        if for_ms > PIECE_PATIENCE_MS {
            self.close_link(link, &CloseReason::Silent { for_ms });
            self.tell_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
        }
    }

    /// The link is gone before the state was whole: nothing of it will come any more, and the protocol has to hear that.
    pub(super) fn forget_lost_state(&mut self, now: Now) {
        let member = self.member_mut();
        let Some(receiving) = &member.receiving else { return };
        if receiving.tree.is_none() && member.connections.of(receiving.link).is_none() {
            member.receiving = None;
            self.tell_peer(now, |peer, clock, out| peer.on_snapshot(None, clock, out));
        }
    }
}

/// What some bytes of a state came to.
struct Taken {
    body: Bytes,
    rest: Option<Bytes>,
    is_whole: bool,
}

impl Receiving {
    fn take(&mut self, bytes: &Bytes) -> Result<Taken, String> {
        let nothing = |rest| Taken { body: Bytes::new(), rest, is_whole: false };
        if self.tree.is_some() {
            return Ok(nothing(Some(bytes.clone())));
        }
        let body = if self.decoder.is_done() { Bytes::new() } else { self.take_body(bytes)? };
        if body.is_empty() && self.decoder.is_done() {
            self.decoder.push(bytes);
        }
        if !self.decoder.is_done() {
            return Ok(Taken { body, rest: None, is_whole: false });
        }
        let behind = self.decoder.rest();
        match check_signature(behind).map_err(|error| with_cause(&error))? {
            None => Ok(Taken { body, rest: None, is_whole: false }),
            Some(len) => {
                let rest = Bytes::copy_from_slice(&behind[len..]);
                Ok(Taken { body, rest: Some(rest).filter(|rest| !rest.is_empty()), is_whole: true })
            }
        }
    }

    /// The part of `bytes` that belongs to the body.
    fn take_body(&mut self, bytes: &Bytes) -> Result<Bytes, String> {
        let loader = self.loader.as_mut().expect("it is there until the state is whole");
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

    /// The tree is whole. Returns what the snapshot file's metadata says.
    fn finish(&mut self) -> Vec<u8> {
        let tree = self.loader.take().expect("a state is finished once").finish(self.zxid);
        let (digest, nodes, sessions) = (tree.digest(), tree.node_count(), tree.sessions().len());
        let metadata = snapshots::metadata(&SnapshotHead { zxid: self.zxid, digest, sessions, nodes });
        self.tree = Some(tree);
        metadata.to_vec()
    }
}
