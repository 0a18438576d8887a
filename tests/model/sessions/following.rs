//! A follower's steps, as in `learning.rs` and `looking.rs` of `src/service/server/replica`.

use super::state::{Reply, Request, Stage, State, Txn, Write};
use super::{Bug, Sessions};

/// The state of a member's clients while it applies transactions.
#[derive(Clone, Copy, PartialEq)]
enum Clients {
    Active,
    /// The clients have waited through an election, and the member is applying the new leader's history.
    Suspended,
}

impl Sessions {
    /// Reads the next handshake or write from a connection.
    pub(super) fn read(&self, state: &mut State, conn: u8) -> Option<()> {
        let member = state.conn(conn).member;
        if !state.serves(member) {
            return None;
        }
        match state.conn(conn).stage {
            Stage::Connecting => self.on_handshake(state, member, conn),
            Stage::Open { next } => {
                let write = Write {
                    reconnects: state.conn(conn).reconnects,
                    number: next,
                };
                let issued = self.writes[usize::from(write.reconnects)];
                if next >= issued {
                    return None;
                }
                state.conn(conn).stage = Stage::Open { next: next + 1 };
                forward(state, member, conn, write);
            }
            Stage::Revalidating | Stage::Syncing | Stage::Closed => return None,
        }
        Some(())
    }

    /// Asks the leader to revalidate the session for `conn`. The connection is closed if the member refuses it.
    fn on_handshake(&self, state: &mut State, member: u8, conn: u8) {
        state.conn(conn).stage = Stage::Closed;
        let applied = state.follower(member).applied.into();
        if self.refuses_move(state, conn, applied) {
            return;
        }
        if !self.has(Bug::OldConnectionStaysOpen) {
            evict(state, member);
        }

        let is_move = state.conn(conn).is_move();
        // A ZooKeeper leader could handle the revalidation before the unanswered writes, so a move is refused.
        let is_overtaking = state.leader.is_zookeeper && !state.follower(member).forwarded.is_empty();
        if is_overtaking && is_move && !self.has(Bug::MoveOvertakes) {
            return;
        }

        // The member may have stopped waiting for forwarded writes that are still queued at a ZooKeeper leader. The
        // member therefore sends the revalidation only after a sync, so that it cannot overtake those writes.
        let may_have_queued_writes = if self.has(Bug::ForgetsDiscards) {
            is_overtaking
        } else {
            state.follower(member).may_have_queued_writes
        };
        let skips_sync = if is_move {
            self.has(Bug::MoveOvertakes)
        } else {
            self.has(Bug::ResumeOvertakes)
        };
        let after_sync = may_have_queued_writes && !skips_sync;
        state.conn(conn).stage = Stage::Revalidating;
        let request = Request::Revalidate { conn, after_sync };
        state.follower(member).requests.push(request);
    }

    /// Handles the next packet from the leader.
    pub(super) fn receive(&self, state: &mut State, member: u8) {
        match state.follower(member).replies.remove(0) {
            Reply::Commit { len } => apply(state, member, len, Clients::Active),
            Reply::Dismiss => evict(state, member),
            Reply::Revalidated { conn, is_valid: false } => state.conn(conn).stage = Stage::Closed,
            Reply::Revalidated { conn, is_valid: true } => self.on_revalidated(state, member, conn),
            Reply::Synced { conn } if state.conn(conn).stage == Stage::Syncing => resend(state, member, conn),
            Reply::Synced { .. } => {}
        }
    }

    /// Gives the session to `conn` after the leader has revalidated it. A client may then send writes at once. The
    /// proxy first sends a sync, to learn which of its writes have taken effect.
    fn on_revalidated(&self, state: &mut State, member: u8, conn: u8) {
        let waiting = state
            .conns
            .iter()
            .filter(|conn| conn.member == member && conn.stage == Stage::Revalidating);
        // `conn` itself is one of the waiting connections.
        let awaits_another_revalidation = waiting.count() > 1;
        if awaits_another_revalidation && !self.has(Bug::AttachesEarly) {
            state.conn(conn).stage = Stage::Closed;
            return;
        }

        evict(state, member);
        let reconnects = state.conn(conn).reconnects;
        if !state.conn(conn).is_move() {
            // The client sends nothing on a connection that it has abandoned during the handshake.
            if reconnects == state.reconnects() {
                state.resumed[usize::from(member)] = reconnects;
                state.conn(conn).stage = Stage::Open { next: 0 };
            } else {
                state.conn(conn).stage = Stage::ABANDONED;
            }
        } else if self.has(Bug::MoveWithoutSync) {
            resend(state, member, conn);
        } else {
            state.conn(conn).stage = Stage::Syncing;
            state.follower(member).requests.push(Request::Sync { conn });
        }
    }

    /// Handles the loss of the leader.
    pub(super) fn suspend(&self, state: &mut State, member: u8) {
        state.follower(member).requests.clear();
        state.follower(member).replies.clear();
        for conn in &mut state.conns {
            if conn.member == member && conn.stage == Stage::Revalidating {
                conn.stage = Stage::Closed;
            }
        }

        if state.serves(member) && state.leader.is_zookeeper && !self.has(Bug::OutlivesZooKeeperLeader) {
            abandon(state, member);
        }
        state.follower(member).may_have_queued_writes = false;
    }

    /// Applies the new leader's history, and forwards the unanswered requests again.
    pub(super) fn join(&self, state: &mut State, member: u8) {
        let epoch = state.leader.epoch;
        let has_missed_leader = state.follower(member).served_epoch + 1 < epoch;
        state.follower(member).broken_at = None;
        state.follower(member).served_epoch = epoch;
        if has_missed_leader && self.has_zookeeper && !self.has(Bug::SkipsEpoch) {
            abandon(state, member);
        }

        let all_forwarded = state.follower(member).forwarded.clone();
        apply(state, member, state.leader.committed, Clients::Suspended);
        let still_forwarded = std::mem::take(&mut state.follower(member).forwarded);

        let Some(owner) = state.owner_on(member) else { return };
        state.follower(member).requests.push(Request::Touch);
        if state.conn(owner).stage == Stage::Syncing {
            state.follower(member).requests.push(Request::Sync { conn: owner });
        }

        let unanswered = if self.has(Bug::RepeatsAnsweredWrites) {
            all_forwarded
        } else {
            still_forwarded
        };
        for (conn, write) in unanswered.into_iter().filter(|(conn, _)| *conn == owner) {
            forward(state, member, conn, write);
        }
    }
}

/// Sends a write to the leader, and waits for its transaction.
fn forward(state: &mut State, member: u8, conn: u8, write: Write) {
    let is_zookeeper = state.leader.is_zookeeper;
    let follower = state.follower(member);
    if is_zookeeper {
        follower.may_have_queued_writes = true;
    }
    follower.forwarded.push((conn, write));
    follower.requests.push(Request::Write { conn, write });
}

/// Ends a move: the proxy sends the writes for which the member has no result.
fn resend(state: &mut State, member: u8, conn: u8) {
    if !state.is_read_by_proxy(conn) {
        state.conn(conn).stage = Stage::ABANDONED;
        return;
    }

    state.proxy_seen = state.follower(member).applied;
    let applied = &state.leader.log[..state.proxy_seen.into()];
    let is_by_proxy = |txn: &&Txn| matches!(txn, Txn::Write { write, .. } if write.reconnects == 0);
    let next = applied.iter().filter(is_by_proxy).count() as u8;
    state.conn(conn).stage = Stage::Open { next };
}

/// Applies the first `len` transactions, and matches them with the forwarded writes.
fn apply(state: &mut State, member: u8, len: u8, clients: Clients) {
    for index in state.follower(member).applied..len {
        // If a transaction is the member's oldest forwarded write, it answers that write. Any other transaction may
        // show that the session is in use elsewhere, and the member then closes its connection.
        let oldest = state.follower(member).forwarded.first().copied();
        match state.leader.log[usize::from(index)] {
            Txn::Write { conn, write, .. } if oldest == Some((conn, write)) => {
                state.follower(member).forwarded.remove(0);
            }
            Txn::Refused { conn, write } if oldest == Some((conn, write)) => abandon(state, member),
            Txn::Write { .. } | Txn::Refused { .. } if clients == Clients::Suspended => abandon(state, member),
            Txn::Fence { member: named, .. } if named != member => abandon(state, member),
            _ => {}
        }
        if let Some(owner) = state.owner_on(member)
            && state.is_read_by_proxy(owner)
            && state.conn(owner).stage != Stage::Syncing
        {
            state.proxy_seen = index + 1;
        }
    }
    state.follower(member).applied = len;
}

/// Closes the connection that owns the session on a member.
fn evict(state: &mut State, member: u8) {
    if let Some(conn) = state.owner_on(member) {
        state.conn(conn).stage = Stage::Closed;
    }
}

/// Closes the connection that owns the session on a member, and stops waiting for its forwarded writes.
fn abandon(state: &mut State, member: u8) {
    evict(state, member);
    state.follower(member).forwarded.clear();
}
