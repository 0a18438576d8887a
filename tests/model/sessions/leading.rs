//! The leader's steps, as in `leading.rs` and `requests/resume.rs` of `src/service/server/replica`.
//!
//! A ZooKeeper leader logs no fence, refuses no move, dismisses no connection, and may handle a revalidation before the
//! requests that precede it.

use super::state::{FOLLOWERS, Reply, Request, State, Txn};
use super::{Bug, Sessions};

impl Sessions {
    /// Handles the request at `index` on a follower's link.
    pub(super) fn on_request(&self, state: &mut State, member: u8, index: usize) {
        match state.follower(member).requests.remove(index) {
            Request::Write { conn, write } => {
                let is_owner = claim(state, member);
                let other_member = 1 - member;
                let is_late = state.resumed[usize::from(other_member)] > write.reconnects;
                let txn = if is_owner || self.has(Bug::NoOwnerCheck) {
                    Txn::Write { conn, write, is_late }
                } else {
                    Txn::Refused { conn, write }
                };
                state.leader.log.push(txn);
            }
            Request::Revalidate { conn, after_sync } => {
                if after_sync {
                    state.follower(member).may_have_queued_writes = false;
                }
                self.on_revalidate(state, member, conn);
            }
            Request::Sync { conn } if state.has_uncommitted() => {
                state.leader.waiting.push((member, Reply::Synced { conn }));
            }
            Request::Sync { conn } => self.reply(state, member, Reply::Synced { conn }),
            Request::Touch => {
                let is_owner = claim(state, member);
                if !is_owner {
                    dismiss(state, member);
                }
            }
        }
    }

    /// Gives the session to `member` unless this is a superseded move, and replies now or after the next commit.
    fn on_revalidate(&self, state: &mut State, member: u8, conn: u8) {
        let is_refused = !state.leader.is_zookeeper && self.refuses_move(state, conn, state.leader.log.len());
        if !is_refused {
            self.change_owner(state, member, conn);
        }

        let reply = Reply::Revalidated {
            conn,
            is_valid: !is_refused,
        };
        if self.delays_revalidation(state) {
            state.leader.waiting.push((member, reply));
        } else {
            self.reply(state, member, reply);
        }
    }

    /// Gives the session to `member`, dismisses its previous owner, and logs a fence if one is needed.
    fn change_owner(&self, state: &mut State, member: u8, conn: u8) {
        let previous = state.leader.owner.replace(member);
        if let Some(previous) = previous
            && previous != member
        {
            dismiss(state, previous);
        }

        let is_by_client = !state.conn(conn).is_move();
        let needs_fence = is_by_client || previous != Some(member);
        if needs_fence && !state.leader.is_zookeeper && !self.has(Bug::NoFence) {
            state.leader.log.push(Txn::Fence { member, is_by_client });
        }
    }

    /// Returns whether the reply to a revalidation takes effect only after the next commit.
    fn delays_revalidation(&self, state: &State) -> bool {
        if state.leader.is_zookeeper {
            // With a ZooKeeper leader, the member sends a sync before it acts on the reply. The model represents that
            // sync by delaying the reply until the pending proposals are committed.
            return state.has_uncommitted() && !self.has(Bug::OpensWithoutSync);
        }
        let uncommitted = &state.leader.log[state.committed().len()..];
        let has_fence = uncommitted.iter().any(|txn| matches!(txn, Txn::Fence { .. }));
        has_fence && !self.has(Bug::ReplyBeforeFence)
    }

    /// Returns whether the first `len` transactions show that `conn` is a move that must be refused.
    pub(super) fn refuses_move(&self, state: &State, conn: u8, len: usize) -> bool {
        state.is_superseded(conn, len) && !self.has(Bug::MoveNotRefused)
    }

    /// Commits all proposals. The COMMIT is sent before the replies that have waited for it.
    pub(super) fn commit(&self, state: &mut State) {
        let len = state.leader.log.len() as u8;
        state.leader.committed = len;
        for member in 0..FOLLOWERS {
            if state.serves(member) {
                let replies = &mut state.follower(member).replies;
                // A COMMIT is cumulative, so the new one can replace a COMMIT that is still last in the queue. That
                // reduces the number of states.
                replies.pop_if(|last| matches!(last, Reply::Commit { .. }));
                replies.push(Reply::Commit { len });
            }
        }
        for (member, packet) in std::mem::take(&mut state.leader.waiting) {
            self.reply(state, member, packet);
        }
    }

    /// Sends a reply now. If the reply has waited for a commit, another member may own the session by now.
    fn reply(&self, state: &mut State, member: u8, mut packet: Reply) {
        let is_owner = state.leader.owner == Some(member);
        if let Reply::Revalidated { conn, is_valid } = &mut packet {
            let is_late_move = !is_owner && self.refuses_move(state, *conn, state.leader.log.len());
            if is_late_move && !self.has(Bug::AcceptsLateMove) {
                *is_valid = false;
            }
        }

        state.follower(member).replies.push(packet);
        if matches!(packet, Reply::Revalidated { is_valid: true, .. }) && !is_owner {
            dismiss(state, member);
        }
    }
}

/// Makes `member` the owner of the session if it has none. Returns whether `member` owns it.
fn claim(state: &mut State, member: u8) -> bool {
    let owner = state.leader.owner.get_or_insert(member);
    *owner == member
}

/// Makes `member` close its connection for the session. A ZooKeeper leader cannot do that.
fn dismiss(state: &mut State, member: u8) {
    let has_link = state.follower(member).broken_at.is_none();
    if has_link && !state.leader.is_zookeeper {
        state.follower(member).replies.push(Reply::Dismiss);
    }
}
