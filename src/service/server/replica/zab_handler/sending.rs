//! Catches up learners that are far behind, with entries from the log on disk or with a snapshot.
//!
//! A snapshot is sent as a SNAP packet, then the tree in pieces as the link accepts them, then the signature. Zab
//! decides what each learner gets. The pieces for a slow learner can take a detour through the disk ([`spool`]).
//!
//! Invariant: only one snapshot is sent at a time, because a tree supports only one traversal at a time. Voters go
//! first.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use codec::quorum::PeerPacket;
use ids::{Millis, Zxid};
use tree::snapshot::SnapshotHead;
use zab::message::{LinkId, Packet};
use zab::outbox::CloseReason;

use super::SNAPSHOT_STALL_MAX_MS;
use crate::mailbox::messages::ToLog;
use crate::replica::database::Database;
use crate::replica::log_port::LogPort;
use crate::replica::member::Member;
use crate::replica::member::connections::QuorumConnections;
use crate::replica::snapshots::spool::{self, Spool, Spooled};
use crate::replica::snapshots::traversal::{Piece, Traversal};

/// How long a voter waits for the snapshot of a learner that does not vote. Most transfers end sooner.
const VOTER_WAIT_MAX_MS: i64 = 10_000;

/// The transfers to learners. Each transfer ends with its link. A new leader's transfers begin before its term does.
#[derive(Default)]
pub(crate) struct LearnerTransfers {
    snapshot: Option<OutgoingSnapshot>,
    /// Learners that wait for a snapshot.
    waiting: VecDeque<WaitingLearner>,
    /// Log reads in progress, by learner.
    reading: HashMap<LinkId, LogTransfer>,
}

/// What a step of a transfer has achieved.
#[must_use]
pub(crate) enum Progress {
    /// There is nothing to report yet.
    Pending,
    /// The link has sent everything, and no transfer waits for it.
    Idle(LinkId),
    /// The entries up to `last` have been queued on the link.
    LogSent { link: LinkId, last: Zxid },
    /// A piece of a snapshot, other than the last, has been queued on the link.
    PieceSent(LinkId),
    /// The last piece of the snapshot at `zxid` has been queued on the link.
    SnapshotSent { link: LinkId, zxid: Zxid },
    /// The link must be closed.
    Failed(LinkId, CloseReason),
    /// This member's tree is corrupt. The learner discards the incomplete snapshot when this term ends.
    CorruptTree,
}

struct WaitingLearner {
    link: LinkId,
    /// When it began to wait, by the protocol's clock.
    since: Millis,
}

struct OutgoingSnapshot {
    link: LinkId,
    head: SnapshotHead,
    source: Source,
    /// Whether the link has sent all pieces so far, and waits for the spool.
    is_link_idle: bool,
    /// When the transfer last made progress, by the protocol's clock.
    progress_at: Millis,
}

/// Where the next piece of a snapshot comes from. A snapshot only moves forward through these.
enum Source {
    Tree(Traversal),
    Spool(Spool),
    /// The tree again, for what the spool has not taken.
    Rest(Traversal),
}

#[derive(Clone, Copy)]
struct LogTransfer {
    upto: Zxid,
    as_inform: bool,
    /// The zxid after which the next read of the log starts, once the link has sent the entries already read. `None`
    /// while a read is in progress.
    next: Option<Zxid>,
}

impl LearnerTransfers {
    /// Adds a learner to those that wait for a snapshot.
    pub(crate) fn queue_snapshot(&mut self, link: LinkId, now: Millis) {
        self.waiting.push_back(WaitingLearner { link, since: now });
    }

    /// Returns the link of the current snapshot, if its learner does not vote and a voter has waited for
    /// [`VOTER_WAIT_MAX_MS`].
    pub(crate) fn delaying_voter(&self, member: &Member) -> Option<LinkId> {
        let link = self.snapshot.as_ref()?.link;
        let voter = self.waiting.iter().find(|learner| is_voter(member, learner.link))?;
        let is_overdue = member.clock() >= voter.since.plus(VOTER_WAIT_MAX_MS);
        (is_overdue && !is_voter(member, link)).then_some(link)
    }

    /// Returns whether `link` is in the middle of a snapshot, where it cannot carry a packet.
    pub(crate) fn is_in_snapshot(&self, link: LinkId) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.link == link)
    }

    /// Restarts the timeout of the snapshot on `link`, if there is one.
    pub(crate) fn restart_timeout(&mut self, link: LinkId, now: Millis) {
        if let Some(snapshot) = &mut self.snapshot
            && snapshot.link == link
        {
            snapshot.progress_at = now;
        }
    }

    /// Fails the snapshot transfer if it has made no progress for [`SNAPSHOT_STALL_MAX_MS`].
    pub(crate) fn check_timeout(&self, now: Millis) -> Progress {
        let Some(snapshot) = &self.snapshot else {
            return Progress::Pending;
        };
        let for_ms = now.to_i64() - snapshot.progress_at.to_i64();
        if for_ms > SNAPSHOT_STALL_MAX_MS {
            Progress::Failed(snapshot.link, CloseReason::Stuck { for_ms })
        } else {
            Progress::Pending
        }
    }

    /// Starts the next snapshot, unless one is being sent or written to disk. The snapshot writer is asked to stop, so
    /// a later tick succeeds. A snapshot that is being sent is spooled if necessary, or continued from its spool.
    pub(crate) fn begin_next(&mut self, member: &mut Member, db: &Database) -> Progress {
        self.waiting
            .retain(|learner| member.connections.socket_of(learner.link).is_some());
        if let Some(snapshot) = self.snapshot.take() {
            return self.continue_snapshot(snapshot, member, db);
        }
        let first_voter = self.waiting.iter().position(|learner| is_voter(member, learner.link));
        let next = first_voter.unwrap_or(0);
        let Some(&WaitingLearner { link, .. }) = self.waiting.get(next) else {
            db.snapshots().reclaim_tree();
            return Progress::Pending;
        };
        let has_tree = db.snapshots().lend_tree();
        if !has_tree {
            return Progress::Pending;
        }

        self.waiting.remove(next);
        let head = db.tree().borrow_mut().begin_snapshot();
        member
            .connections
            .send(link, &PeerPacket::Zab(Packet::Snap { last: head.zxid }));
        let snapshot = OutgoingSnapshot {
            link,
            head,
            source: Source::Tree(Traversal::new(&head)),
            is_link_idle: true,
            progress_at: member.clock(),
        };
        self.send_piece(snapshot, member, db)
    }

    /// Continues a transfer after all queued bytes of `link` have been sent.
    pub(crate) fn on_drained(&mut self, link: LinkId, member: &mut Member, db: &Database) -> Progress {
        if let Some(snapshot) = self.snapshot.take_if(|snapshot| snapshot.link == link) {
            return self.send_piece(snapshot, member, db);
        }
        let Some(&LogTransfer {
            upto,
            as_inform,
            next: Some(after),
        }) = self.reading.get(&link)
        else {
            return Progress::Idle(link);
        };
        self.send_log(link, after, upto, as_inform, db.log());
        Progress::Pending
    }

    /// Cancels the transfers on a closed link.
    pub(crate) fn on_closed(&mut self, link: LinkId, db: &Database) {
        self.reading.remove(&link);
        if self.is_in_snapshot(link) {
            self.cancel_snapshot(db);
        }
    }

    /// Stops sending the current snapshot, if there is one, and ends its traversal of the tree.
    pub(crate) fn cancel_snapshot(&mut self, db: &Database) {
        if self.snapshot.take().is_some() {
            db.tree().borrow_mut().cancel_snapshot();
        }
    }

    /// Asks the log for a learner's entries after `after` up to `upto`. With `as_inform`, they are sent as to an
    /// observer.
    pub(crate) fn send_log(&mut self, link: LinkId, after: Zxid, upto: Zxid, as_inform: bool, log: &LogPort) {
        let transfer = LogTransfer {
            upto,
            as_inform,
            next: None,
        };
        self.reading.insert(link, transfer);
        log.post(ToLog::Read { link, after, upto });
    }

    /// Sends the entries that the log has read for a learner.
    pub(crate) fn on_read(
        &mut self,
        link: LinkId,
        entries: Vec<(Zxid, Bytes)>,
        connections: &mut QuorumConnections,
    ) -> Progress {
        let Some(transfer) = self.reading.remove(&link) else {
            return Progress::Pending;
        };
        let Some(&(last, _)) = entries.last() else {
            // The entries were purged in the meantime. The learner will reconnect and get a snapshot.
            tracing::warn!("the log no longer has the entries that a learner needs; it must reconnect");
            return Progress::Failed(link, CloseReason::TransferFailed);
        };
        for (zxid, entry) in entries {
            if transfer.as_inform {
                connections.send(link, &PeerPacket::Zab(Packet::Inform { zxid, entry }));
            } else {
                connections.send(link, &PeerPacket::Zab(Packet::Proposal { zxid, entry }));
                connections.send(link, &PeerPacket::Zab(Packet::Commit { zxid }));
            }
        }

        if last < transfer.upto {
            let next = Some(last);
            self.reading.insert(link, LogTransfer { next, ..transfer });
        }
        Progress::LogSent { link, last }
    }

    /// Begins to spool a snapshot whose learner is too slow, and sends a piece for which the link waits.
    fn continue_snapshot(&mut self, mut outgoing: OutgoingSnapshot, member: &mut Member, db: &Database) -> Progress {
        outgoing.source = match outgoing.source {
            Source::Tree(traversal) if spool::is_needed(&db.tree().borrow()) => {
                tracing::info!("a learner receives its snapshot slowly: moving the rest of it to temporary files");
                Source::Spool(db.snapshots().spooler.begin(traversal))
            }
            source => source,
        };
        if outgoing.is_link_idle {
            return self.send_piece(outgoing, member, db);
        }
        self.snapshot = Some(outgoing);
        Progress::Pending
    }

    /// Queues the next piece of a snapshot, or its end, unless the spool is still reading it.
    fn send_piece(&mut self, mut outgoing: OutgoingSnapshot, member: &mut Member, db: &Database) -> Progress {
        assert!(
            self.snapshot.is_none() && db.snapshots().is_lent(),
            "a tree supports one traversal at a time"
        );
        let OutgoingSnapshot { link, head, .. } = outgoing;
        let piece = match &mut outgoing.source {
            Source::Tree(traversal) | Source::Rest(traversal) => {
                let piece = match traversal.piece(&mut db.tree().borrow_mut()) {
                    Piece::Inner(bytes) => Bytes::copy_from_slice(bytes),
                    Piece::Last(bytes) => return send_last_piece(link, &head, bytes, member),
                    Piece::CorruptTree => return Progress::CorruptTree,
                };
                traversal.discard_piece();
                piece
            }
            Source::Spool(spool) => match spool.take() {
                Some(Spooled::Piece(piece)) => piece,
                Some(Spooled::Rest(traversal)) => {
                    outgoing.source = Source::Rest(traversal);
                    return self.send_piece(outgoing, member, db);
                }
                Some(Spooled::CorruptTree) => return Progress::CorruptTree,
                Some(Spooled::Unreadable(error)) => {
                    tracing::warn!("cannot read a part of a learner's snapshot back: {error}; it must reconnect");
                    db.tree().borrow_mut().cancel_snapshot();
                    return Progress::Failed(link, CloseReason::TransferFailed);
                }
                None => {
                    outgoing.is_link_idle = true;
                    self.snapshot = Some(outgoing);
                    return Progress::Pending;
                }
            },
        };

        member.connections.send_raw(link, piece);
        outgoing.is_link_idle = false;
        self.snapshot = Some(outgoing);
        Progress::PieceSent(link)
    }
}

/// Queues the piece that ends the snapshot `head`.
fn send_last_piece(link: LinkId, head: &SnapshotHead, piece: &[u8], member: &mut Member) -> Progress {
    member.connections.send_raw(link, Bytes::copy_from_slice(piece));
    tracing::info!(zxid = %head.zxid, znodes = head.nodes, "a snapshot was sent to a learner");
    Progress::SnapshotSent { link, zxid: head.zxid }
}

/// Returns whether the learner on `link` can count toward a quorum.
fn is_voter(member: &Member, link: LinkId) -> bool {
    let electorate = member.peer().electorate();
    let learner = member.learner(link);
    learner.is_some_and(|learner| !learner.is_observer && electorate.is_voter(learner.sid))
}
