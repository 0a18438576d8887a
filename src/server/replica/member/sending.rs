//! Catches up learners that are far behind, with entries from the log on disk or with a snapshot.
//!
//! A snapshot is sent as a SNAP packet, then the tree in pieces as the link accepts them, then the signature. Zab
//! decides what each learner gets.
//!
//! Invariant: only one snapshot is sent at a time, because a tree supports only one traversal at a time.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use codec::quorum::PeerPacket;
use codec::snapshot::Encoder;
use data_dir::snapshot;
use ids::{Millis, Zxid};
use runtime::clock::Now;
use tree::snapshot::SnapshotHead;
use zab::message::{LinkId, Packet};
use zab::outbox::CloseReason;

use super::persistence::PIECE_TIMEOUT_MS;
use crate::mailbox::messages::ToLog;
use crate::replica::Replica;

/// The number of nodes encoded between checks of the piece's length.
const SLICE_NODES: usize = 8;

/// The size of a snapshot piece. One piece is in flight at a time.
const PIECE_BYTES: usize = 512 * 1024;

/// The leader's transfers to its learners.
#[derive(Default)]
pub struct LearnerTransfers {
    state: Option<OutgoingSnapshot>,
    /// Learners that wait for a snapshot.
    waiting: VecDeque<LinkId>,
    /// Log reads in progress, by learner.
    reading: HashMap<LinkId, LogTransfer>,
}

struct OutgoingSnapshot {
    link: LinkId,
    head: SnapshotHead,
    encoder: Encoder,
    /// Whether a piece is in flight.
    is_waiting: bool,
    /// When that piece was sent, by the protocol's clock.
    sent_at: Millis,
}

#[derive(Clone, Copy)]
struct LogTransfer {
    upto: Zxid,
    as_inform: bool,
    /// The zxid after which to continue, once the entries already read have been sent.
    next: Option<Zxid>,
}

impl Replica {
    /// Queues a snapshot transfer to a learner.
    pub(super) fn send_snapshot(&mut self, link: LinkId, now: Now) {
        self.member_mut().to_learners.waiting.push_back(link);
        self.advance_transfers(now);
    }

    pub(super) fn drop_stuck_learner(&mut self, now: Now) {
        let member = self.member_mut();
        let clock = member.now(now).to_i64();
        let Some(sending) = &member.to_learners.state else { return };
        let (link, for_ms) = (sending.link, clock - sending.sent_at.to_i64());
        if sending.is_waiting && for_ms > PIECE_TIMEOUT_MS {
            self.close_link(link, &CloseReason::Stuck { for_ms });
            self.drive_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
        }
    }

    pub(super) fn begin_sending(&mut self, now: Now) {
        if self.member_mut().to_learners.state.is_some() {
            return;
        }
        while let Some(link) = self.member_mut().to_learners.waiting.pop_front() {
            if self.member_mut().connections.of(link).is_none() {
                continue;
            }
            if !self.snapshot_control.lend() {
                // The snapshot writer will stop soon. Retry at the next tick.
                return self.member_mut().to_learners.waiting.push_front(link);
            }
            let head = self.tree.borrow_mut().begin_snapshot();
            let member = self.member_mut();
            member.connections.send(link, &PeerPacket::Zab(Packet::Snap { last: head.zxid }));
            let encoder = Encoder::new(head.sessions);
            let sent_at = member.now(now);
            member.to_learners.state = Some(OutgoingSnapshot { link, head, encoder, is_waiting: false, sent_at });
            return self.send_piece(now);
        }
        self.snapshot_control.give_back();
    }

    /// Encodes and sends the next piece.
    fn send_piece(&mut self, now: Now) {
        let Some(mut sending) = self.member_mut().to_learners.state.take() else { return };
        let link = sending.link;
        let is_done = loop {
            let encoder = &mut sending.encoder;
            let progress = self.tree.borrow_mut().snapshot_step(SLICE_NODES, |item| snapshot::encode(item, encoder));
            if progress.is_corrupt {
                // The learner discards the incomplete snapshot when this term ends.
                return self.reload_corrupt_tree();
            }
            if progress.done {
                break true;
            }
            if sending.encoder.bytes().len() >= PIECE_BYTES {
                break false;
            }
        };
        if is_done {
            sending.encoder.end();
            sending.encoder.sign();
        }
        let bytes = Bytes::copy_from_slice(sending.encoder.bytes());
        sending.encoder.clear();
        self.member_mut().connections.send_raw(link, bytes);
        if is_done {
            let SnapshotHead { zxid, nodes, .. } = sending.head;
            tracing::info!(%zxid, znodes = nodes, "a snapshot was sent to a learner");
            self.drive_peer(now, |peer, _, out| peer.on_snapshot_sent(link, zxid, out));
            return self.advance_transfers(now);
        }
        sending.is_waiting = true;
        sending.sent_at = self.member_mut().now(now);
        self.member_mut().to_learners.state = Some(sending);
    }

    /// Continues a transfer after all queued bytes of `link` have been sent.
    pub(super) fn on_link_drained(&mut self, link: LinkId, now: Now) {
        let learners = &mut self.member_mut().to_learners;
        if let Some(sending) = learners.state.as_mut().filter(|sending| sending.link == link && sending.is_waiting) {
            sending.is_waiting = false;
            return self.send_piece(now);
        }
        if let Some(reading) = learners.reading.get_mut(&link)
            && let Some(after) = reading.next.take()
        {
            let upto = reading.upto;
            return self.log.post(ToLog::Read { link, after, upto });
        }
        self.drive_peer(now, |peer, _, out| peer.on_drained(link, out));
    }

    /// Cancels the transfers on a closed link.
    pub(super) fn forget_transfers(&mut self, link: LinkId) {
        let learners = &mut self.member_mut().to_learners;
        learners.reading.remove(&link);
        learners.waiting.retain(|waiting| *waiting != link);
        if learners.state.as_ref().is_some_and(|sending| sending.link == link) {
            self.stop_sending();
        }
    }

    pub(super) fn stop_sending(&mut self) {
        if self.member_mut().to_learners.state.take().is_some() {
            self.tree.borrow_mut().cancel_snapshot();
        }
    }

    pub(super) fn send_history(&mut self, link: LinkId, after: Zxid, upto: Zxid, as_inform: bool) {
        self.member_mut().to_learners.reading.insert(link, LogTransfer { upto, as_inform, next: None });
        self.log.post(ToLog::Read { link, after, upto });
    }

    pub(super) fn on_read(&mut self, link: LinkId, entries: Option<Vec<(Zxid, Bytes)>>, now: Now) {
        let member = self.member_mut();
        let Some(LogTransfer { upto, as_inform, .. }) = member.to_learners.reading.get(&link).copied() else { return };
        let Some(entries) = entries.filter(|entries| !entries.is_empty()) else {
            // The entries were purged in the meantime. The learner will reconnect and get a snapshot.
            tracing::warn!("the log no longer has the entries that a learner needs; it must reconnect");
            self.close_link(link, &CloseReason::SyncFailed);
            return self.drive_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
        };
        let (last, _) = entries.last().expect("the entries are not empty");
        let last = *last;
        for (zxid, entry) in entries {
            if as_inform {
                member.connections.send(link, &PeerPacket::Zab(Packet::Inform { zxid, entry }));
            } else {
                member.connections.send(link, &PeerPacket::Zab(Packet::Proposal { zxid, entry }));
                member.connections.send(link, &PeerPacket::Zab(Packet::Commit { zxid }));
            }
        }
        if last < upto {
            member.to_learners.reading.insert(link, LogTransfer { upto, as_inform, next: Some(last) });
        } else {
            member.to_learners.reading.remove(&link);
        }
        self.drive_peer(now, |peer, _, out| peer.on_history_sent(link, last, out));
    }
}
