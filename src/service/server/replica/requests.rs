//! Handles the requests of this server's clients in order, and passes each to the handler of the current state.
//!
//! Invariant: once a request is held, all later ones are held too.

mod resume;

use ids::{Epoch, SessionId, Zxid};
use metrics::Metrics;
use probe::Probe;
use proto::opcode::OpCode;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use tree::code::Code;
use tree::txn::TxnOp;

use super::clients::Clients;
use super::clients::forwarded::Match;
use super::clients::syncs::{ApplyingSync, SyncWaiter, UnconfirmedSync};
use super::database::Database;
use super::leading::{Leading, with_decoded};
use super::learning::Learning;
use super::member::Member;
use super::state::ReplicaState;
use crate::mailbox::messages::{ClientConn, Committed, NewSession, ReplyTo, ToFrontend, ToReplica, Write};

/// The id of a confirmation round that no leader ever confirms. A sync gets this id if it arrives when the Zab peer no
/// longer leads.
const UNREACHABLE_ROUND: u64 = u64::MAX;

/// The handler of clients' requests.
pub(crate) struct Requests<'a> {
    pub state: &'a mut ReplicaState,
    pub clients: &'a mut Clients,
    pub db: &'a mut Database,
    /// `None` on a standalone server.
    pub member: Option<&'a mut Member>,
    pub metrics: &'a mut Metrics,
    pub now: Now,
}

impl Requests<'_> {
    /// Returns the handler of a standalone server or a leader.
    #[inline]
    pub(crate) fn leading(&mut self) -> Option<Leading<'_>> {
        let is_paused = self.state.is_paused();
        let sequencer = self.state.sequencer_mut()?;
        Some(Leading {
            sequencer,
            sessions: &mut self.clients.sessions,
            frontends: &self.clients.frontends,
            db: self.db,
            member: self.member.as_deref_mut(),
            metrics: self.metrics,
            is_paused,
            now: self.now,
        })
    }

    /// Runs `act` if this server orders writes.
    #[inline]
    pub(crate) fn if_leading(&mut self, act: impl FnOnce(&mut Leading<'_>)) {
        if let Some(mut leading) = self.leading() {
            act(&mut leading);
        }
    }

    /// Returns the handler of a follower or an observer.
    fn learning(&mut self) -> Option<Learning<'_>> {
        let ReplicaState::Learner(_, revalidations) = self.state else {
            return None;
        };
        Some(Learning {
            revalidations,
            clients: self.clients,
            member: self.member.as_deref_mut()?,
        })
    }

    /// Handles a request, or holds it until the log has room or there is a new leader.
    #[inline]
    pub(crate) fn handle(&mut self, message: ToReplica) {
        if let ReplicaState::Looking(looking) = self.state
            && let Some(suspension) = looking.suspension()
        {
            suspension.hold(message, self.clients);
        } else if !self.clients.held.is_empty() || self.state.must_hold(self.db) {
            self.clients.held.push_back(message);
        } else {
            self.execute(message);
        }
    }

    /// Resumes one slice of the held requests.
    pub(crate) fn handle_held(&mut self) {
        let slice = Slice::begin();
        while !self.state.must_hold(self.db)
            && !slice.is_used_up()
            && let Some(message) = self.clients.held.pop_front()
        {
            work::charge(1);
            self.execute(message);
        }
    }

    /// Restarts the timeout of `session`. Has no effect if it is closing or gone.
    pub(crate) fn touch(&mut self, session: SessionId) {
        if self.clients.sessions.is_local(session) {
            let tracker = self.clients.sessions.locals_mut().tracker_mut();
            tracker.touch(session, self.now.monotonic);
        } else if let Some(mut leading) = self.leading() {
            leading.touch(session);
        } else {
            self.clients.sessions.reports_mut().touch(session, self.now.monotonic);
        }
    }

    /// Ends a session as if it had expired.
    pub(crate) fn end_session(&mut self, session: SessionId) {
        if self.clients.sessions.is_local(session) {
            self.clients.sessions.end_local(session);
        } else if let Some(mut leading) = self.leading() {
            leading.end_session(session);
        } else if let Some(mut learning) = self.learning() {
            learning.end_session(session);
        }
    }

    /// Orders or forwards the transaction that creates a session. `reply_to` is the handshake to answer, or `None` if
    /// a local session becomes global.
    pub(crate) fn create_session(&mut self, session: SessionId, terms: NewSession, reply_to: Option<ReplyTo>) {
        Probe::LocalSessionUpgraded.reach_if(reply_to.is_none());
        if let Some(mut leading) = self.leading() {
            leading.create_own_session(session, terms, reply_to);
        } else if let Some(mut learning) = self.learning() {
            learning.create_session(session, terms, reply_to);
        }
    }

    /// Starts a sync. A leader adds it to a confirmation round, and a learner forwards it.
    pub(crate) fn sync(&mut self, waiter: SyncWaiter) {
        let Some(member) = &mut self.member else {
            return self.complete_sync(waiter);
        };
        if self.state.leads() {
            // If the term has just ended, no round confirms the sync. The sync is then repeated or discarded together
            // with the other syncs of that term.
            let round = member.input(|peer, _, out| peer.on_own_sync(out));
            let sync = UnconfirmedSync {
                round: round.unwrap_or(UNREACHABLE_ROUND),
                upto: self.db.prepared(),
                waiter,
            };
            self.clients.syncs.unconfirmed.push_back(sync);
        } else if let Some(mut learning) = self.learning() {
            learning.sync(waiter);
        }
    }

    /// Called when a quorum has confirmed this leader in `round`.
    pub(crate) fn on_confirmed(&mut self, round: u64) {
        while let Some(sync) = self.clients.syncs.unconfirmed.pop_front_if(|sync| sync.round <= round) {
            match sync.waiter {
                // A refusal needs only the confirmation of the leader. It does not wait for earlier proposals to
                // commit, because refusals would then pile up while the disks are stalled.
                SyncWaiter::Refusal { .. } => self.complete_sync(sync.waiter),
                // For the same reason, a password waits only for proposals that could make it right.
                SyncWaiter::PasswordCheck(ref resume) if self.last_outstanding(resume.session).is_none() => {
                    self.complete_sync(sync.waiter);
                }
                waiter => self.complete_sync_after(sync.upto, waiter),
            }
        }
    }

    /// Handles the leader's reply to the oldest forwarded sync. All transactions committed before it have been
    /// received.
    pub(crate) fn on_synced(&mut self) {
        self.on_synced_after(self.db.committed());
    }

    /// Handles the leader's reply to the oldest forwarded sync, which completes once `upto` is announced. That
    /// transaction has been received, but may not be committed yet. Between two terms, the sync is the barrier.
    pub(crate) fn on_synced_after(&mut self, upto: Zxid) {
        if let ReplicaState::Looking(looking) = self.state {
            // At the start of an epoch, `upto` is not the zxid of a transaction.
            let awaited = self.db.outstanding().iter().rfind(|next| next.txn.zxid <= upto);
            Probe::BarrierAwaitsTransaction.reach_if(awaited.is_some());
            looking.on_synced(awaited.map_or(self.db.announced(), |last| last.txn.zxid));
        } else if let Some(waiter) = self.clients.syncs.forwarded.pop_front() {
            self.complete_sync_after(upto, waiter);
        }
    }

    /// Finds the request that a committed transaction answers, and applies its effect on sessions.
    #[inline]
    pub(crate) fn before_announcing(&mut self, committed: &mut Committed) {
        if self.member.is_some() {
            self.match_forwarded(committed);
        }
        if let TxnOp::CloseSession { .. } = committed.txn.op {
            let session = committed.txn.session;
            self.clients.sessions.on_closed(session, self.now.monotonic);
            match self.state {
                ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) => {
                    sequencer.on_closed(session);
                }
                ReplicaState::Learner(_, revalidations) => revalidations.on_closed(session),
                ReplicaState::Looking(_) => {}
            }
        }
    }

    /// Completes the syncs and the handshakes that waited for the last announced transaction.
    #[inline]
    pub(crate) fn after_announcing(&mut self) {
        let announced = self.db.announced();
        while let Some(sync) = self.clients.syncs.applying.pop_front_if(|sync| sync.upto <= announced) {
            self.complete_sync(sync.waiter);
        }
        self.clients.sessions.on_announced(announced);
    }

    /// Handles a request that need not be held.
    fn execute(&mut self, message: ToReplica) {
        let sessions = &self.clients.sessions;
        match message {
            // This member serves no clients, and the connection that sent the request is being closed. Drop the
            // request.
            _ if !self.state.is_serving() && !self.state.is_read_only() => {}
            ToReplica::Open { reply_to, terms, seen } => self.open(reply_to, terms, seen),
            ToReplica::Resume(request) => self.resume(request),
            ToReplica::Close { reply_to, session, .. } if sessions.is_local(session) => {
                self.close_local(reply_to, session);
            }
            ToReplica::Write(write) if sessions.is_local(write.session) => self.write_as_local(write),
            ToReplica::Sync { reply_to, .. } if self.state.leads() => self.sync(SyncWaiter::Client(reply_to)),
            message => self.order_or_forward(message),
        }
    }

    #[inline]
    fn order_or_forward(&mut self, message: ToReplica) {
        if let Some(mut leading) = self.leading() {
            leading.handle(message);
        } else if self.is_learner_without_space() {
            self.clients.turn_away(&message);
        } else if self.reaches_leader()
            && let Some(mut learning) = self.learning()
        {
            learning.handle(message);
        }
    }

    /// Whether this member is a learner that cannot read its leader's answers, so that its clients must use another.
    fn is_learner_without_space(&self) -> bool {
        self.db.space_wait().is_some() && !self.state.leads()
    }

    /// Whether a new request can reach the leader. A learner that is stopping forwards none.
    fn reaches_leader(&self) -> bool {
        self.state.leads() || self.db.is_accepting()
    }

    /// Starts a session. A global one exists when its transaction is committed.
    fn open(&mut self, reply_to: ReplyTo, terms: NewSession, seen: Zxid) {
        let is_local = self.state.is_read_only() || self.clients.sessions.locals().are_enabled();
        if !is_local && !self.reaches_leader() {
            return;
        }
        if self.reject_if_ahead(reply_to.origin, seen) {
            return;
        }

        if is_local {
            let awaited = self.awaited_by_client(seen);
            let sessions = &mut self.clients.sessions;
            let session = sessions.create(reply_to.origin);
            sessions.locals_mut().open(session, terms, self.now.monotonic);
            return sessions.grant_after(awaited, session, reply_to.origin);
        }

        if self.is_learner_without_space() {
            return self.clients.frontends.disconnect(reply_to.origin);
        }
        if let Some(leading) = self.leading()
            && leading.reject_if_unavailable(reply_to)
        {
            return;
        }
        let session = self.clients.sessions.create(reply_to.origin);
        self.create_session(session, terms, Some(reply_to));
    }

    /// Rejects a client that has seen a later zxid than this server has, and returns whether it did. Such a client must
    /// connect to another server, unless it can [wait](Requests::awaited_by_client) for that zxid.
    ///
    /// No transaction has an epoch's first zxid. But a Java leader reports that zxid to clients until the first write,
    /// and they present it to the next server. The zxid is treated as announced once all earlier transactions are.
    fn reject_if_ahead(&self, origin: ClientConn, seen: Zxid) -> bool {
        // A member enters an epoch only when its log has all earlier transactions. A serving member has also applied
        // them, but one without a leader may not have.
        let is_applied = self.state.is_serving() || self.db.outstanding().is_empty();
        let epoch_start = if is_applied {
            Zxid::new(self.epoch(), 0)
        } else {
            Zxid::ZERO
        };
        let newest_known = self.db.announced().max(epoch_start);
        let can_wait = self.awaited_by_client(seen).is_some();
        Probe::ClientAheadOfLeader.reach_if(can_wait);
        let is_ahead = seen.to_wire() > newest_known.to_wire() && !can_wait;
        if is_ahead {
            Probe::ClientAheadOfServer.reach();
            self.clients
                .frontends
                .post(origin.frontend, ToFrontend::Ahead(origin.conn, seen));
        }
        is_ahead
    }

    /// Returns `seen` if it is a proposal that this leader has not announced yet. A client can have seen one at a
    /// follower that has committed it early. Its handshake then waits until the leader has announced it too.
    fn awaited_by_client(&self, seen: Zxid) -> Option<Zxid> {
        let ReplicaState::Leader(..) = self.state else {
            return None;
        };
        let outstanding = self.db.outstanding();
        let is_outstanding = outstanding.binary_search_by_key(&seen, |next| next.txn.zxid).is_ok();
        is_outstanding.then_some(seen)
    }

    fn epoch(&self) -> Epoch {
        self.member
            .as_ref()
            .map_or(Epoch::default(), |member| member.peer().epochs().current)
    }

    /// Closes a local session, which needs no transaction.
    fn close_local(&mut self, reply_to: ReplyTo, session: SessionId) {
        let ReplyTo { origin, request_id } = reply_to;
        if !self.clients.sessions.is_owner(session, origin) {
            return self.clients.frontends.disconnect(origin);
        }
        self.clients.sessions.release(session, origin);
        self.clients.sessions.end_local(session);
        self.clients
            .frontends
            .post(origin.frontend, ToFrontend::Closed(origin.conn, request_id));
    }

    /// Handles a write of a local session. Creating an ephemeral requires a global session, so an upgrade is ordered
    /// first.
    fn write_as_local(&mut self, write: Write) {
        let session = write.session;
        let is_refused_anyway = self.state.leads() && self.db.room().rejects_writes();
        let is_owner = self.clients.sessions.is_owner(session, write.reply_to.origin);
        if is_owner && !is_refused_anyway && makes_ephemeral(&write) {
            match self.clients.sessions.locals_mut().upgrade(session) {
                Some(terms) => self.create_session(session, terms, None),
                // The reply to a multi must identify the failed operation, so the leader rejects it instead.
                None if write.op == OpCode::Multi => {}
                None => {
                    self.clients
                        .frontends
                        .refuse(write.reply_to, Code::EphemeralOnLocalSession);
                    return;
                }
            }
        }
        self.order_or_forward(ToReplica::Write(write));
    }

    /// Looks for the forwarded request that a transaction answers. If there is none, checks whether the transaction
    /// shows that a local client has moved.
    fn match_forwarded(&mut self, committed: &mut Committed) {
        let Committed { txn, reply_to, .. } = committed;
        let session = txn.session;
        match self.clients.forwarded.take_match(session, txn.cxid) {
            // The leader reports that the session has moved. That error may belong to a late write of the client's
            // previous connection, which had the same cxid. The outcome of this request is then unknown, so the
            // connection is closed without a reply.
            Match::Oldest(request) if is_refused_as_moved(&txn.op) => {
                Probe::ForwardedWriteRejectedAsMoved.reach();
                self.clients.abandon(session);
                if let Some(request) = request {
                    self.clients.frontends.reject_former_owner(request);
                }
            }
            Match::Oldest(request) => *reply_to = request,
            Match::None if txn.is_fence() => self.on_fence(txn),
            Match::None if self.state.shows_move(txn) => self.clients.abandon(session),
            Match::None => {}
            // The transaction may belong to another connection of the session: a client that moves may restart its
            // xids, and a ZooKeeper leader logs no fence that would have closed this connection.
            Match::OutOfOrder => {
                tracing::warn!(%session, "a transaction overtook a forwarded request; closing the client's connection");
                self.clients.abandon(session);
            }
        }
    }

    /// Answers a sync once everything up to `upto` has been announced.
    fn complete_sync_after(&mut self, upto: Zxid, waiter: SyncWaiter) {
        // At the start of an epoch, `upto` is not the zxid of a transaction, so the announced zxid would not reach it
        // until the next write. Check instead that no transaction up to `upto` is still outstanding.
        let is_announced = self.db.outstanding().front().is_none_or(|next| next.txn.zxid > upto);
        if is_announced {
            return self.complete_sync(waiter);
        }
        self.clients.syncs.applying.push_back(ApplyingSync { upto, waiter });
    }

    fn complete_sync(&mut self, waiter: SyncWaiter) {
        match waiter {
            SyncWaiter::Client(ReplyTo { origin, request_id }) => {
                self.clients
                    .frontends
                    .post(origin.frontend, ToFrontend::Synced(origin.conn, request_id));
            }
            // Sending fails only if the backup has stopped waiting, for example after a timeout.
            SyncWaiter::Backup(sender) => _ = sender.send(self.db.announced()),
            SyncWaiter::AbandonedBarrier => {}
            SyncWaiter::Revalidation(resumption) => self.send_revalidation(resumption),
            SyncWaiter::Revalidated { session, is_valid } => self.finish_revalidation(session, is_valid),
            SyncWaiter::Refusal { origin, session } => self.reject(origin, session),
            SyncWaiter::PasswordCheck(resume) => {
                let frontend = resume.origin.frontend;
                self.clients
                    .frontends
                    .post(frontend, ToFrontend::RecheckPassword(resume));
            }
        }
    }
}

/// Whether a write creates an ephemeral znode. A write that cannot be decoded creates none.
fn makes_ephemeral(write: &Write) -> bool {
    if let Some(op) = write.extension {
        return codec::request::with_keeper_write(op, &write.body, |request| request.makes_ephemeral());
    }
    let may_create = matches!(write.op, OpCode::Create | OpCode::Create2 | OpCode::Multi);
    may_create && with_decoded(write.op, &write.body, |request, _| request.makes_ephemeral()).unwrap_or(false)
}

/// Whether a write has failed because its session has moved. A ZooKeeper leader refuses a multi by failing its
/// operations.
fn is_refused_as_moved(op: &TxnOp) -> bool {
    match op {
        TxnOp::Multi(ops) => ops.iter().any(is_refused_as_moved),
        _ => *op == TxnOp::Error(Code::SessionMoved.to_i32()),
    }
}
