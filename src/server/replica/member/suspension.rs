//! Keeps a learner's clients connected while a new leader is elected.
//!
//! 1. The member loses its leader. The frontends stop reading, so clients get no replies, not even to pings.
//! 2. It catches up with the next leader, but applies nothing until a quorum has adopted that leader's history.
//! 3. It applies that history. Watches fire as usual, and forwarded writes that the history contains get their replies.
//! 4. It claims its sessions and forwards the remaining requests again. The frontends continue.
//!
//! Invariant: a write takes effect at most once. The history of earlier epochs is final once a leader is active, so a
//! write that is missing from it will never commit. `fence.rs` keeps a connection that its client has abandoned from
//! writing. A ZooKeeper leader logs no fence, so any connection may have been abandoned under it, even one whose write
//! is still in the network. No connection outlives such a leader.
//!
//! When these steps cannot give every client its true answers and events, the connections are closed instead. A deposed
//! leader always closes them: it is usually cut off, so its clients are better served by another member.

use ids::{Epoch, Millis, SessionId, Xid, Zxid};
use runtime::clock::Now;
use status::roles::Mode;
use tree::txn::Txn;

use super::clients::ForwardedOp;
use crate::mailbox::messages::{ClientConn, ReplyTo, ToFrontend, ToReplica};
use crate::replica::Replica;

/// A client waits for at most its session timeout divided by this. Clients give up after two thirds of the timeout, and
/// one third may have passed since their last reply.
const WAITS_PER_TIMEOUT: i64 = 4;

/// The most transactions that are held back while catching up, in bytes of log entries.
pub(super) const WITHHELD_MAX_BYTES: u64 = 64 << 20;

/// The state of a member whose clients wait for the next leader.
#[derive(Debug)]
pub struct Suspension {
    /// The last transaction that was known to be committed when the leader was lost.
    committed: Zxid,
    /// The last transaction that Zab has delivered since then, but that may not be applied yet.
    withheld: Zxid,
    /// The replica's total of logged bytes when the leader was lost.
    logged_bytes: u64,
    /// When each session's connection is closed, on the monotonic clock. The earliest is last.
    deadlines: Vec<(Millis, SessionId)>,
    /// Requests that have not been forwarded yet. Bounded, because the frontends stop reading.
    requests: Vec<ToReplica>,
}

impl Replica {
    /// Whether this member's clients wait for the next leader.
    pub(in super::super) fn is_suspended(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.suspension.is_some())
    }

    /// Makes the clients wait, because this member has lost its leader.
    pub(super) fn suspend_clients(&mut self, now: Now) {
        self.member_mut().is_paused = false;
        if self.is_suspended() {
            return;
        }
        if self.member_mut().clients.is_unfenced {
            tracing::info!(sessions = self.owners.len(), "closing the clients' connections: the leader ran ZooKeeper");
            return self.drop_clients();
        }
        self.close_attaching();
        for session in self.member_mut().clients.opening() {
            self.abandon_connection(session);
        }
        let mut deadlines: Vec<(Millis, SessionId)> =
            self.owners.keys().map(|session| (self.wait_deadline(*session, now), *session)).collect();
        deadlines.sort_unstable_by_key(|(deadline, session)| std::cmp::Reverse((*deadline, session.to_i64())));
        if deadlines.is_empty() {
            return self.drop_clients();
        }
        tracing::info!(sessions = deadlines.len(), "keeping the clients connected until there is a new leader");
        let (committed, logged_bytes) = (self.committed, self.logged_bytes);
        self.member_mut().suspension =
            Some(Suspension { committed, withheld: committed, logged_bytes, deadlines, requests: Vec::new() });
        for message in std::mem::take(&mut self.held) {
            self.hold_while_suspended(message);
        }
        self.post_to_all_cores(|| ToFrontend::Suspend);
    }

    /// Returns when a session's client must stop waiting. A request that was already unanswered counts towards the wait.
    fn wait_deadline(&self, session: SessionId, now: Now) -> Millis {
        let clients = &self.member.as_ref().expect("only members have leaders").clients;
        let local_timeout_ms = || self.local_sessions()?.timeout_ms(session);
        let timeout_ms = clients.timeouts.get(&session).copied().or_else(local_timeout_ms).unwrap_or(0);
        clients.waiting_since(session).unwrap_or(now.monotonic).plus(i64::from(timeout_ms) / WAITS_PER_TIMEOUT)
    }

    /// Closes the connections whose revalidation the previous leader did not answer. Their clients try again.
    pub(super) fn close_attaching(&mut self) {
        self.member_mut().clients.take_attaching().into_iter().for_each(|origin| self.disconnect_client(origin));
    }

    /// Handles a message that a frontend sent before it stopped reading, or a connection that has closed.
    pub(in super::super) fn hold_while_suspended(&mut self, message: ToReplica) {
        match message {
            ToReplica::Open { reply_to: ReplyTo { origin, .. }, .. } | ToReplica::Resume { origin, .. } => {
                self.disconnect_client(origin);
            }
            ToReplica::Release { origin, session } => self.detach_on_learner(origin, session),
            request => self.member_mut().suspension.as_mut().expect("the caller checked").requests.push(request),
        }
    }

    /// Handles Zab's report that the transactions up to `upto` may be applied.
    ///
    /// While a member catches up, they are part of the new leader's history but not always committed. Waiting clients
    /// must not see them before the leader is active.
    pub(super) fn deliver(&mut self, upto: Zxid) {
        let logged_bytes = self.logged_bytes;
        let member = self.member_mut();
        let has_joined = member.opens_at.is_some();
        let Some(suspension) = member.suspension.as_mut().filter(|_| !has_joined) else {
            self.committed = self.committed.max(upto);
            return;
        };
        suspension.withheld = suspension.withheld.max(upto);
        if logged_bytes - suspension.logged_bytes > WITHHELD_MAX_BYTES {
            self.abandon_suspension("this member is too far behind the new leader");
        }
        self.check_suspension_epoch();
    }

    /// Called when this member has joined an active leader. The withheld transactions are committed.
    pub(super) fn release_withheld(&mut self) {
        self.check_suspension_epoch();
        if let Some(withheld) = self.member_mut().suspension.as_ref().map(|suspension| suspension.withheld) {
            self.committed = self.committed.max(withheld);
        }
    }

    /// Ends the suspension unless the new leader directly follows the one under which the clients were served.
    pub(super) fn check_suspension_epoch(&mut self) {
        let member = self.member_mut();
        let (served, accepted) = (member.served_epoch, member.peer.epochs().accepted);
        if accepted == served {
            self.abandon_suspension("the leader is unchanged, and may still execute their unanswered requests");
        } else if served.to_u32().checked_add(1).map(Epoch::new) != Some(accepted) {
            self.abandon_suspension("there may have been another leader in between");
        }
    }

    /// Closes the connection of a session that has written through another member since the leader was lost.
    ///
    /// `txn` matches no forwarded request. This detects a move under a new leader that runs ZooKeeper.
    pub(super) fn dismiss_if_used_elsewhere(&mut self, txn: &Txn) {
        let is_new = self.member_mut().suspension.as_ref().is_some_and(|suspension| txn.zxid > suspension.committed);
        // The server's own transactions, such as the upgrade of a local session, have cxid 0.
        if is_new && txn.cxid != Xid::new(0) {
            self.abandon_connection(txn.session);
        }
    }

    /// Closes the connections that have waited too long, so that their clients can try another member in time.
    pub(super) fn expire_suspended(&mut self, now: Now) {
        while let Some(suspension) = self.member_mut().suspension.as_mut() {
            match suspension.deadlines.pop_if(|(deadline, _)| *deadline <= now.monotonic) {
                Some((_, session)) => self.evict_owner(session),
                None if self.owners.is_empty() => self.abandon_suspension("no client is waiting any more"),
                None => break,
            }
        }
    }

    /// Sends the requests that the previous leader did not execute to the new one, before any later request.
    pub(super) fn resume_clients(&mut self, now: Now) {
        self.member_mut().clients.is_unfenced = self.follows_zookeeper();
        self.publish_ensemble_id();
        let suspension = self.member_mut().suspension.take();
        self.repeat_syncs(now);
        // The next tick reads the learners whose requests had to wait.
        self.alarm.notify();
        let Some(suspension) = suspension else { return };
        for (session, op) in self.member_mut().clients.take_unanswered() {
            // If the connection has closed, these requests are rejected like any others from a former owner.
            match op {
                ForwardedOp::Write(write) => self.held.push_back(ToReplica::Write(write)),
                ForwardedOp::Close { reply_to, cxid } => {
                    self.held.push_back(ToReplica::Close { reply_to, session, cxid })
                }
                ForwardedOp::CreateSession { .. } if !self.owners.contains_key(&session) => {}
                ForwardedOp::CreateSession { timeout_ms, .. } => self.make_global(session, timeout_ms, now),
            }
        }
        tracing::info!(sessions = self.owners.len(), repeated = self.held.len(), "resuming the waiting clients");
        self.held.extend(suspension.requests);
        self.handle_held(now);
    }

    /// Closes all client connections, if they are waiting for the next leader.
    pub(super) fn abandon_suspension(&mut self, reason: &str) {
        if self.is_suspended() {
            tracing::info!(sessions = self.owners.len(), reason, "closing the connections of the waiting clients");
            self.drop_clients();
        }
    }

    /// Closes all client connections and discards their requests.
    pub(super) fn drop_clients(&mut self) {
        let member = self.member_mut();
        member.forget_clients();
        if let Some(suspension) = member.suspension.take() {
            self.committed = self.committed.max(suspension.withheld);
        }
        self.owners.clear();
        self.held.clear();
        self.expired.clear();
        self.post_to_all_cores(|| ToFrontend::SetMode { mode: Mode::Idle, config: None });
    }

    fn disconnect_client(&self, origin: ClientConn) {
        self.post_to_frontend(origin.frontend, ToFrontend::Disconnect(origin.conn));
    }
}
