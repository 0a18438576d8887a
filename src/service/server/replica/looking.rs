//! A member between two terms, and what happens to its clients meanwhile.
//!
//! During a handover, the clients' requests are simply held. A member whose term ends otherwise *suspends* its
//! clients. A deposed leader does that as if it had forwarded their requests to itself.
//!
//! 1. The frontends stop reading, so clients get no replies, not even to pings.
//! 2. The member catches up with the next leader, but applies nothing until a quorum has adopted that leader's history.
//! 3. The member applies that history. Watches fire as usual, and forwarded writes that the history contains get their
//!    replies.
//! 4. If the leader is the same, it may have ordered some of those writes without committing them yet. The member sends
//!    a sync, the *barrier*, and applies everything that the leader has ordered before it.
//! 5. The member claims its clients' sessions at the new leader, and forwards the remaining requests again
//!    (`zab_handler/terms.rs`). The frontends continue.
//!
//! When these steps cannot give every client its true answers and events, the connections are closed instead.
//!
//! Invariant: a write takes effect at most once. The history of earlier epochs is final once a leader is active, so a
//! write that is missing from it will never commit. The same leader orders nothing from a member's earlier link, so a
//! write that it has not ordered before the barrier will never commit either.
//!
//! A connection that its client has abandoned cannot repeat its writes, because the *fence* that the leader logs when a
//! session is resumed (`requests/resume.rs`) closes that connection. A ZooKeeper leader logs no fence, so a member
//! closes all client connections when it loses such a leader.
//!
//! With `readonlymode.enabled`, a member that finds no leader serves its last state to clients that allow this. After a
//! restart that is the whole log, as in ZooKeeper. The mode ends as soon as a leader is elected, whether or not that
//! leader succeeds, so no client is served while the tree is replaced.

use std::cmp::Reverse;

use ids::{Epoch, Millis, SessionId, Xid, Zxid};
use probe::Probe;
use tree::txn::Txn;

use super::clients::Clients;
use super::database::Database;
use super::learning;
use super::member::Member;
use super::sessions::reports::Report;
use crate::mailbox::messages::{ToFrontend, ToReplica};

/// A suspended client is kept for this percentage of its timeout, from when its session was last reported to the
/// leader. That is just before the client gives up at two thirds, and leaves it time to resume the session elsewhere.
const KEPT_PERCENT: i64 = 60;
/// The usual clients ping after this percentage of their timeout. One that has been silent for longer is kept as long
/// as they are.
const PING_PERCENT: i64 = 33;
/// The maximum size of the log entries that a member may receive, but not apply, while its clients are suspended. Above
/// this size it closes their connections, and applies the transactions.
pub(super) const WITHHELD_MAX_BYTES: u64 = 64 << 20;

/// The state of a member that neither leads nor follows.
#[derive(Default)]
pub(crate) struct Looking {
    /// The epoch in which clients were last served.
    served_epoch: Epoch,
    /// Whether client requests are held for a handover.
    is_paused: bool,
    suspension: Option<Suspension>,
    /// Set once this member has joined an active leader.
    joined: Option<Joined>,
    /// When the current election began, by the protocol's clock.
    electing_since: Option<Millis>,
    is_read_only: bool,
}

/// What a member knows between joining an active leader and the start of its term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Joined {
    /// The zxid that the member must apply before the term begins.
    pub committed: Zxid,
    /// Whether the leader is already handing over.
    pub is_paused: bool,
    /// Set if suspended clients return to the leader that has served them.
    pub barrier: Option<Barrier>,
}

/// The sync with which a member learns which of its forwarded requests the same leader has ordered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Barrier {
    /// The leader has not answered yet.
    Sent,
    /// The leader has ordered none of them after this transaction.
    After(Zxid),
}

/// The state of a member whose clients wait for the next leader.
#[derive(Debug)]
pub(crate) struct Suspension {
    /// The last transaction that was known to be committed when the leader was lost.
    committed: Zxid,
    /// The last transaction that Zab has delivered since then, but that may not be applied yet.
    withheld: Zxid,
    /// The replica's total of logged bytes when the leader was lost.
    logged_bytes: u64,
    /// The deadline of each waiting session. The earliest is last.
    deadlines: Vec<Deadline>,
    /// Requests that have not been forwarded yet. Bounded, because the frontends stop reading.
    requests: Vec<ToReplica>,
}

/// The time at which a waiting session's connection is closed.
#[derive(Debug)]
struct Deadline {
    /// On the monotonic clock.
    at: Millis,
    session: SessionId,
}

impl Looking {
    /// Returns the state at the end of a term.
    pub(crate) fn after(served_epoch: Epoch, is_paused: bool) -> Looking {
        Looking {
            served_epoch,
            is_paused,
            ..Looking::default()
        }
    }

    /// Whether client requests are held for a handover.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Whether read-only clients are served.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Whether any client may be connected.
    pub(crate) fn has_clients(&self) -> bool {
        self.is_paused || self.suspension.is_some() || self.is_read_only
    }

    /// Returns the conditions of the next term, once this member has joined an active leader.
    pub(crate) fn joined(&self) -> Option<Joined> {
        self.joined
    }

    /// Returns the conditions of the next term if it can begin, now that the tree has the transactions up to `applied`.
    pub(crate) fn term_to_begin(&self, applied: Zxid) -> Option<Joined> {
        let joined = self.joined?;
        let is_past_barrier = match joined.barrier {
            Some(Barrier::Sent) => false,
            Some(Barrier::After(last)) => applied >= last,
            None => true,
        };
        // Without clients, nothing is repeated, so the member need not wait for a leader that cannot commit.
        let may_begin = applied >= joined.committed && (is_past_barrier || !self.is_suspended());
        may_begin.then_some(joined)
    }

    /// Handles the leader's answer to a sync, which between terms can only be the barrier.
    pub(crate) fn on_synced(&mut self, last: Zxid) {
        if let Some(joined) = &mut self.joined
            && joined.barrier == Some(Barrier::Sent)
        {
            joined.barrier = Some(Barrier::After(last));
        }
    }

    /// Returns the suspension, if clients wait for the next leader.
    pub(crate) fn suspension(&mut self) -> Option<&mut Suspension> {
        self.suspension.as_mut()
    }

    /// Whether clients wait for the next leader.
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// Whether `txn`, which matches no forwarded request, shows that its session has written through another member
    /// since the leader was lost. This detects that a client has moved even if the new leader runs ZooKeeper, which
    /// logs no fence.
    pub(crate) fn shows_move(&self, txn: &Txn) -> bool {
        let Some(suspension) = &self.suspension else {
            return false;
        };
        // The server's own transactions, such as the upgrade of a local session, have cxid 0.
        txn.zxid > suspension.committed && txn.cxid != Xid::new(0)
    }

    /// Whether read-only mode should start, because the election has lasted `after_ms`. The first call during an
    /// election records `now` as its start.
    pub(crate) fn is_read_only_due(&mut self, after_ms: i64, now: Millis) -> bool {
        let electing_since = *self.electing_since.get_or_insert(now);
        !self.is_read_only && now >= electing_since.plus(after_ms)
    }

    /// Returns the requests that arrived during a suspension, or `None` if there is no suspension.
    pub(crate) fn take_suspended(&mut self) -> Option<Vec<ToReplica>> {
        assert!(!self.is_read_only, "read-only mode ends with the election");
        self.suspension.take().map(|suspension| suspension.requests)
    }
}

impl Suspension {
    /// Handles a message that a frontend sent before it stopped reading, or a connection that has closed.
    pub(crate) fn hold(&mut self, message: ToReplica, clients: &mut Clients) {
        match message {
            ToReplica::Open { reply_to, .. } => clients.frontends.disconnect(reply_to.origin),
            ToReplica::Resume(request) => clients.frontends.disconnect(request.origin),
            ToReplica::Release { origin, session } => clients.sessions.release(session, origin),
            request => self.requests.push(request),
        }
    }
}

/// The handler of a member that waits for its next term.
pub(crate) struct Waiting<'a> {
    pub looking: &'a mut Looking,
    pub clients: &'a mut Clients,
    pub db: &'a mut Database,
    pub member: &'a mut Member,
}

impl Waiting<'_> {
    /// Makes the clients wait, because this member has lost its leader.
    pub(crate) fn suspend(&mut self, now: Millis) {
        self.looking.is_paused = false;
        if self.looking.is_suspended() {
            return;
        }

        for session in self.clients.forwarded.opening() {
            self.clients.abandon(session);
        }
        let deadlines = self.deadlines(now);
        if deadlines.is_empty() {
            return self.drop_clients();
        }

        Probe::ClientsSuspended.reach();
        tracing::info!(
            sessions = deadlines.len(),
            "keeping the clients connected until there is a new leader"
        );
        let committed = self.db.committed();
        let mut suspension = Suspension {
            committed,
            withheld: committed,
            logged_bytes: self.db.logged_bytes(),
            deadlines,
            requests: Vec::new(),
        };
        for message in std::mem::take(&mut self.clients.held) {
            suspension.hold(message, self.clients);
        }
        self.looking.suspension = Some(suspension);
        self.clients.frontends.post_to_all(|| ToFrontend::Suspend);
    }

    /// Returns until when each session's connection may wait. The earliest deadline is last.
    fn deadlines(&self, now: Millis) -> Vec<Deadline> {
        let mut deadlines = Vec::new();
        for session in self.clients.sessions.owned() {
            let Report {
                timeout_ms, sent_at, ..
            } = self.clients.sessions.last_report(session, now);
            let part_ms = |percent| i64::from(timeout_ms) * percent / 100;
            let since = sent_at.max(now.plus(-part_ms(PING_PERCENT)));
            let at = since.plus(part_ms(KEPT_PERCENT));
            deadlines.push(Deadline { at, session });
        }
        deadlines.sort_unstable_by_key(|deadline| Reverse((deadline.at, deadline.session.to_i64())));
        deadlines
    }

    /// Handles Zab's report that the transactions up to `upto` may be applied.
    ///
    /// While a member catches up, they are part of the new leader's history but not always committed. Waiting clients
    /// must not see them before the leader is active.
    pub(crate) fn deliver(&mut self, upto: Zxid) {
        let Looking {
            suspension: Some(suspension),
            joined: None,
            ..
        } = self.looking
        else {
            return self.db.commit(upto);
        };
        suspension.withheld = suspension.withheld.max(upto);
        if self.db.logged_bytes() - suspension.logged_bytes > WITHHELD_MAX_BYTES {
            self.abandon("this member is too far behind the new leader");
        }
        self.check_epoch();
    }

    /// Called before the log is truncated after `last`.
    pub(crate) fn on_truncation(&mut self, last: Zxid) {
        if let Some(suspension) = &mut self.looking.suspension {
            suspension.withheld = suspension.withheld.min(last);
        }
        self.check_epoch();
        if last < self.db.committed() {
            self.abandon("the leader lacks transactions that they have seen");
        }
    }

    /// Called when this member has joined an active leader, which has committed everything up to `committed`. Sends the
    /// barrier if one is needed.
    pub(crate) fn join(&mut self, committed: Zxid) {
        self.check_epoch();
        let is_same_leader = self.accepted_epoch() == self.looking.served_epoch;
        if is_same_leader && !self.member.leader_continues_sessions() {
            self.abandon("the leader is unchanged, and its version does not let them continue");
        }

        let mut barrier = None;
        if let Some(suspension) = &self.looking.suspension {
            self.db.commit(suspension.withheld);
            if is_same_leader {
                Probe::SuspendedClientsReturnToSameLeader.reach();
                self.member.send_to_leader(&learning::root_sync());
                barrier = Some(Barrier::Sent);
            }
        }
        self.looking.joined = Some(Joined {
            committed,
            is_paused: false,
            barrier,
        });
    }

    /// Called when the joined leader, if any, is gone before this member's term has begun.
    pub(crate) fn leave(&mut self) {
        self.looking.joined = None;
    }

    /// Called when the joined leader starts a handover.
    pub(crate) fn pause(&mut self) {
        Probe::SuspensionEndsForHandover.reach_if(self.looking.is_suspended());
        self.abandon("the new leader is already handing over");
        self.looking.is_paused = true;
        if let Some(joined) = &mut self.looking.joined {
            joined.is_paused = true;
        }
    }

    /// Closes the connections that have waited too long, so that their clients can try another member in time.
    pub(crate) fn expire(&mut self, now: Millis) {
        let Some(suspension) = &mut self.looking.suspension else {
            return;
        };
        while let Some(expired) = suspension.deadlines.pop_if(|deadline| deadline.at <= now) {
            Probe::SuspendedClientTimesOut.reach();
            self.clients.sessions.evict(expired.session);
        }
        if self.clients.sessions.is_empty() {
            self.abandon("no client is waiting any more");
        }
    }

    /// Starts read-only mode, and closes the connections of any waiting clients.
    pub(crate) fn start_read_only(&mut self) {
        Probe::ReadOnlyModeStarts.reach();
        self.abandon("read-only mode is starting");
        self.looking.is_read_only = true;
        tracing::warn!("no leader found; serving the last known state to read-only clients");
    }

    /// Ends read-only mode because the state may be replaced: a leader was elected, or the tree is corrupt.
    pub(crate) fn end_read_only(&mut self) {
        self.looking.electing_since = None;
        if self.looking.is_read_only {
            self.looking.is_read_only = false;
            tracing::info!("leaving read-only mode");
            self.clients.sessions.locals_mut().end_read_only();
            self.clients.disconnect_all();
        }
    }

    /// Closes all client connections, if they are suspended.
    pub(crate) fn abandon(&mut self, reason: &str) {
        if self.looking.is_suspended() {
            let sessions = self.clients.sessions.len();
            tracing::info!(sessions, reason, "closing the connections of the waiting clients");
            self.drop_clients();
        }
    }

    /// Closes all client connections and discards their requests.
    pub(crate) fn drop_clients(&mut self) {
        self.looking.is_paused = false;
        if let Some(suspension) = self.looking.suspension.take() {
            self.db.commit(suspension.withheld);
        }
        self.clients.disconnect_all();
    }

    /// Returns the last epoch that this member has accepted from a leader.
    fn accepted_epoch(&self) -> Epoch {
        self.member.peer().epochs().accepted
    }

    /// Ends the suspension if a leader that logs no fences may have served since the clients were.
    fn check_epoch(&mut self) {
        let epochs_since_serving = self
            .accepted_epoch()
            .to_u32()
            .checked_sub(self.looking.served_epoch.to_u32());
        match epochs_since_serving {
            Some(0 | 1) => {}
            Some(_) if self.member.are_all_voters_ringkeeper() => {
                Probe::SuspensionSkipsEpoch.reach_if(self.looking.is_suspended());
            }
            _ => self.abandon("there may have been a ZooKeeper leader in between"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_a_leader_counts_from_the_last_election_that_ended() {
        let mut looking = Looking::default();
        let after_ms = 2000;
        assert!(!looking.is_read_only_due(after_ms, Millis::new(100)));
        assert!(!looking.is_read_only_due(after_ms, Millis::new(2099)));
        assert!(looking.is_read_only_due(after_ms, Millis::new(2100)));

        looking.electing_since = None;
        assert!(!looking.is_read_only_due(after_ms, Millis::new(2200)));
        assert!(looking.is_read_only_due(after_ms, Millis::new(4200)));
    }
}
