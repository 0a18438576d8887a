//! The unanswered `sync` requests of this member's clients.
//!
//! The leader answers a sync once a quorum has confirmed it (`zab::leader`) and all earlier proposals are announced. A
//! learner forwards the sync, and answers it once it has announced the commits that preceded the leader's reply, or the
//! proposal that the reply names.
//!
//! Invariant: within a term, a sync is answered before any transaction that was proposed after it reached the leader is
//! announced. After an election, the frontend answers a sync that a write has overtaken.

use std::collections::VecDeque;

use futures_channel::oneshot;
use ids::{SessionId, Zxid};

use crate::mailbox::messages::{ClientConn, ReplyTo, Resume};
use crate::replica::sessions::pending::Resumption;

/// Waits for the result of a sync.
#[derive(Debug)]
pub(crate) enum SyncWaiter {
    /// A client's request.
    Client(ReplyTo),
    /// A backup, which receives the last applied zxid.
    Backup(oneshot::Sender<Zxid>),
    /// A revalidation that this learner sends only when the sync is answered, so that it cannot overtake the session's
    /// requests in a ZooKeeper leader's queue.
    Revalidation(Resumption),
    /// A ZooKeeper leader's reply to a revalidation. The reply may have overtaken the session's earlier transactions,
    /// so this learner acts on it only when the sync is answered.
    Revalidated { session: SessionId, is_valid: bool },
    /// A handshake for a session that the leader has refused. The client gets the refusal only when the sync is
    /// answered, because a leader that has been replaced does not know the sessions that its successor has created.
    Refusal { origin: ClientConn, session: SessionId },
    /// A handshake whose password the frontend's tree has not accepted. The tree may lack the session's creation or the
    /// retirement of its secret password, so the frontend checks again when the sync is answered.
    PasswordCheck(Box<Resume>),
    /// A barrier (`looking.rs`) whose clients are gone. Its answer must not be taken for that of a later sync.
    AbandonedBarrier,
}

/// A sync that waits until a quorum has confirmed the leader.
#[derive(Debug)]
pub(crate) struct UnconfirmedSync {
    /// The id of the confirmation round that the sync waits for. In such a round, a quorum confirms that it still
    /// follows this leader (`zab::leader`).
    pub round: u64,
    /// The last proposal when the sync arrived.
    pub upto: Zxid,
    pub waiter: SyncWaiter,
}

/// A sync that waits until this server has announced the transactions that precede it.
#[derive(Debug)]
pub(crate) struct ApplyingSync {
    /// The last zxid that must be announced before the sync is answered.
    pub upto: Zxid,
    pub waiter: SyncWaiter,
}

/// The syncs in each stage, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Syncs {
    /// On a learner, those that wait for the leader's reply.
    pub forwarded: VecDeque<SyncWaiter>,
    /// On the leader, those that wait for a confirmation round.
    pub unconfirmed: VecDeque<UnconfirmedSync>,
    /// Those that wait for transactions to be announced.
    pub applying: VecDeque<ApplyingSync>,
}

impl Syncs {
    /// Returns the number of syncs in all stages.
    pub(crate) fn len(&self) -> usize {
        self.forwarded.len() + self.unconfirmed.len() + self.applying.len()
    }

    /// Whether no sync is unanswered.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the connections that wait for a learner's syncs.
    pub(crate) fn waiting_connections(&self) -> impl Iterator<Item = ClientConn> {
        let applying = self.applying.iter().map(|sync| &sync.waiter);
        applying.chain(&self.forwarded).filter_map(|waiter| match waiter {
            SyncWaiter::Client(ReplyTo { origin, .. }) | SyncWaiter::Refusal { origin, .. } => Some(*origin),
            SyncWaiter::PasswordCheck(resume) => Some(resume.origin),
            SyncWaiter::Backup(_)
            | SyncWaiter::Revalidation(_)
            | SyncWaiter::Revalidated { .. }
            | SyncWaiter::AbandonedBarrier => None,
        })
    }

    /// Lets the leader's next answer complete no sync, because it belongs to a barrier.
    pub(crate) fn expect_abandoned_barrier(&mut self) {
        self.forwarded.push_front(SyncWaiter::AbandonedBarrier);
    }

    /// Removes the syncs that may end by refusing a handshake, and returns the connections of those handshakes. Called
    /// when a term ends.
    pub(crate) fn take_refusals(&mut self) -> Vec<ClientConn> {
        let mut origins = Vec::new();
        // Collects the connection of a refusal, and returns whether `waiter` is one.
        let mut collect_refusal = |waiter: &SyncWaiter| {
            match waiter {
                SyncWaiter::Refusal { origin, .. } => origins.push(*origin),
                SyncWaiter::PasswordCheck(resume) => origins.push(resume.origin),
                _ => return false,
            }
            true
        };
        self.forwarded.retain(|waiter| !collect_refusal(waiter));
        self.unconfirmed.retain(|sync| !collect_refusal(&sync.waiter));
        self.applying.retain(|sync| !collect_refusal(&sync.waiter));
        origins
    }

    /// Takes all syncs, oldest first, so that the caller can repeat them in a new term. They cannot simply keep
    /// waiting: their confirmation rounds ended with the old term, and the proposals that they wait for may have been
    /// discarded.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = SyncWaiter> + use<> {
        let Syncs {
            forwarded,
            unconfirmed,
            applying,
        } = std::mem::take(self);
        let applying = applying.into_iter().map(|sync| sync.waiter);
        let unconfirmed = unconfirmed.into_iter().map(|sync| sync.waiter);
        applying.chain(unconfirmed).chain(forwarded)
    }
}
