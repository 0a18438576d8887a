//! The client request `sync`, on the leader and on learners.
//!
//! The leader answers a sync once a quorum has confirmed it (`zab::leader`) and all earlier proposals are announced. A
//! learner forwards the sync, and answers it once it has announced the commits that preceded the leader's reply.
//!
//! Invariant: within a term, a sync is answered before any transaction that was proposed after it reached the leader is
//! announced. After an election, the frontend answers a sync that a write has overtaken (`serve/order.rs`).

use std::collections::VecDeque;

use codec::quorum::ForwardedRequest;
use futures_channel::oneshot;
use ids::{SessionId, Xid, Zxid};
use proto::opcode::OpCode;
use runtime::clock::Now;
use zab::message::LinkId;
use zab::outbox::Outbox;

use super::Member;
use crate::mailbox::messages::{ReplyTo, ToFrontend};
use crate::replica::{Replica, Resumption};

/// Waits for the result of a sync.
#[derive(Debug)]
pub enum SyncWaiter {
    /// A client's request.
    Client(ReplyTo),
    /// A backup, which receives the last applied zxid.
    Backup(oneshot::Sender<Zxid>),
    /// A revalidation that must not overtake the requests in a ZooKeeper leader's queue.
    Revalidation(Resumption),
}

/// The unanswered syncs of this member's clients.
#[derive(Debug, Default)]
pub struct PendingSyncs {
    /// Syncs forwarded to the leader, oldest first.
    forwarded: VecDeque<SyncWaiter>,
    /// On the leader, syncs that wait for a confirmation round, each with the last proposal at its arrival.
    unconfirmed: VecDeque<(u64, Zxid, SyncWaiter)>,
    /// Syncs that wait until the given zxid is announced.
    applying: VecDeque<(Zxid, SyncWaiter)>,
}

impl PendingSyncs {
    /// Returns the number of unanswered syncs.
    pub fn len(&self) -> usize {
        self.forwarded.len() + self.unconfirmed.len() + self.applying.len()
    }

    /// Discards all syncs, because the client connections are being closed.
    pub fn forget(&mut self) {
        *self = PendingSyncs::default();
    }
}

impl Member {
    /// Forwards a client's sync to the leader.
    pub(super) fn forward_sync(&mut self, reply_to: ReplyTo, request: ForwardedRequest) {
        self.syncs.forwarded.push_back(SyncWaiter::Client(reply_to));
        self.forward(request);
    }

    /// Sends the leader a sync that belongs to no session. Leaders of both kinds answer it regardless of the session.
    pub(super) fn forward_own_sync(&mut self, waiter: SyncWaiter) {
        self.syncs.forwarded.push_back(waiter);
        // The request's only field, the path "/".
        let body = bytes::Bytes::from_static(b"\0\0\0\x01/");
        let (session, opcode) = (SessionId::NONE, OpCode::Sync.to_wire());
        self.forward(ForwardedRequest { session, cxid: Xid::new(0), opcode, body, identities: Some(Vec::new()) });
    }
}

impl Replica {
    /// Handles a sync that a learner has forwarded.
    pub(super) fn on_learner_sync(&mut self, link: LinkId, now: Now) {
        self.drive_peer(now, |peer, _, out| peer.on_sync(link, out));
    }

    /// Repeats the syncs that the previous term left unanswered. Called when this member starts serving in a new epoch,
    /// before it sends or orders any other request, because a later write must not overtake a sync.
    pub(super) fn repeat_syncs(&mut self, now: Now) {
        // Their rounds ended with that term, and the proposals that they wait for may have been discarded.
        let PendingSyncs { forwarded, unconfirmed, applying } = std::mem::take(&mut self.member_mut().syncs);
        let applying = applying.into_iter().map(|(_, waiter)| waiter);
        let unconfirmed = unconfirmed.into_iter().map(|(_, _, waiter)| waiter);
        for waiter in applying.chain(unconfirmed).chain(forwarded) {
            self.begin_sync(waiter, now);
        }
    }

    /// Called when a quorum has confirmed this leader in `round`.
    pub(super) fn on_confirmed(&mut self, round: u64) {
        while let Some((_, upto, waiter)) = self.member_mut().syncs.unconfirmed.pop_front_if(|sync| sync.0 <= round) {
            self.complete_sync_after(upto, waiter);
        }
    }

    /// Handles the leader's reply to the oldest forwarded sync. All transactions committed before it have been
    /// received.
    pub(super) fn on_synced(&mut self) {
        if let Some(waiter) = self.member_mut().syncs.forwarded.pop_front() {
            self.complete_sync_after(self.committed, waiter);
        }
    }

    /// Handles the sync of a client of this leader.
    pub(in super::super) fn sync_here(&mut self, reply_to: ReplyTo, now: Now) {
        self.begin_sync(SyncWaiter::Client(reply_to), now);
    }

    /// Starts a sync for a backup. The receiver gets the last applied zxid, or is cancelled if this member has or gets no leader.
    ///
    /// Returns `None` if the caller has to try again, because leadership is being handed over.
    pub(crate) fn begin_backup_sync(&mut self, now: Now) -> Option<oneshot::Receiver<Zxid>> {
        let (sender, receiver) = oneshot::channel();
        let waiter = SyncWaiter::Backup(sender);
        if self.member.is_none() {
            self.complete_sync(waiter);
        } else if self.is_paused() {
            return None;
        } else if self.is_serving() {
            self.begin_sync(waiter, now);
        }
        Some(receiver)
    }

    /// Adds a sync to a confirmation round if this member leads, and forwards it otherwise.
    fn begin_sync(&mut self, waiter: SyncWaiter, now: Now) {
        if !self.leads() {
            return self.member_mut().forward_own_sync(waiter);
        }
        let (upto, mut out) = (self.prepared, Outbox::new());
        let member = self.member_mut();
        // If the term has just ended, no round confirms the sync. It is then repeated or discarded with the others.
        let round = member.peer.on_own_sync(&mut out).unwrap_or(u64::MAX);
        member.syncs.unconfirmed.push_back((round, upto, waiter));
        out.into_iter().for_each(|action| self.run_action(action, now));
    }

    /// Answers a sync once everything up to `upto` has been announced.
    pub(super) fn complete_sync_after(&mut self, upto: Zxid, waiter: SyncWaiter) {
        // At the start of an epoch, `upto` is not a transaction, so it cannot be compared with `announced`.
        if self.outstanding.front().is_none_or(|next| next.txn.zxid > upto) {
            return self.complete_sync(waiter);
        }
        self.member_mut().syncs.applying.push_back((upto, waiter));
    }

    /// Answers all syncs that are complete.
    pub(in super::super) fn complete_due_syncs(&mut self) {
        let announced = self.announced;
        while let Some(member) = self.member.as_mut()
            && let Some((_, waiter)) = member.syncs.applying.pop_front_if(|(upto, _)| *upto <= announced)
        {
            self.complete_sync(waiter);
        }
    }

    fn complete_sync(&mut self, waiter: SyncWaiter) {
        match waiter {
            SyncWaiter::Client(ReplyTo { origin, request_id }) => {
                self.post_to_frontend(origin.frontend, ToFrontend::Synced { conn: origin.conn, request_id });
            }
            // The backup may have timed out.
            SyncWaiter::Backup(sender) => _ = sender.send(self.announced),
            SyncWaiter::Revalidation(resumption) => self.member_mut().send_revalidation(resumption),
        }
    }
}
