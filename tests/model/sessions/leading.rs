//! The leader's steps, as in `leading.rs` and `requests/resume.rs` of `src/server/replica`.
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
                let is_owner = *state.leader.owner.get_or_insert(member) == member;
                let is_late = state.resumed[usize::from(1 - member)] > write.reconnects;
                state.leader.log.push(match is_owner || self.has(Bug::NoOwnerCheck) {
                    true => Txn::Write { conn, write, is_late },
                    false => Txn::Refused { conn, write },
                });
            }
            Request::Revalidate { conn, after_sync } => {
                state.follower(member).maybe_queued &= !after_sync;
                self.on_revalidate(state, member, conn);
            }
            Request::Sync { conn } => {
                let is_waiting = state.committed().len() < state.leader.log.len();
                self.reply(state, member, Reply::Synced { conn }, is_waiting);
            }
            Request::Touch if *state.leader.owner.get_or_insert(member) != member => dismiss(state, member),
            Request::Touch => {}
        }
    }

    fn on_revalidate(&self, state: &mut State, member: u8, conn: u8) {
        let is_ringkeeper = !state.leader.is_zookeeper;
        let is_valid = !(is_ringkeeper && self.refuses_move(state, conn, state.leader.log.len()));
        if is_valid {
            let is_by_client = state.conn(conn).moved_after.is_none();
            let previous = state.leader.owner.replace(member);
            if let Some(previous) = previous.filter(|previous| *previous != member) {
                dismiss(state, previous);
            }
            if is_ringkeeper && (is_by_client || previous != Some(member)) && !self.has(Bug::NoFence) {
                state.leader.log.push(Txn::Fence { member, is_by_client });
            }
        }
        let has_fence = state.leader.log[state.committed().len()..]
            .iter()
            .any(|txn| matches!(txn, Txn::Fence { .. }));
        let is_waiting = match is_ringkeeper {
            true => has_fence && !self.has(Bug::ReplyBeforeFence),
            // The member syncs before it acts on the reply.
            false => state.committed().len() < state.leader.log.len() && !self.has(Bug::OpensWithoutSync),
        };
        self.reply(state, member, Reply::Revalidated { conn, is_valid }, is_waiting);
    }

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
                replies.pop_if(|last| matches!(last, Reply::Commit { .. }));
                replies.push(Reply::Commit { len });
            }
        }
        for (member, packet) in std::mem::take(&mut state.leader.waiting) {
            self.reply(state, member, packet, false);
        }
    }

    fn reply(&self, state: &mut State, member: u8, packet: Reply, is_waiting: bool) {
        if is_waiting {
            return state.leader.waiting.push((member, packet));
        }
        let packet = match packet {
            Reply::Revalidated { conn, .. }
                if state.leader.owner != Some(member)
                    && self.refuses_move(state, conn, state.leader.log.len())
                    && !self.has(Bug::AcceptsLateMove) =>
            {
                Reply::Revalidated { conn, is_valid: false }
            }
            packet => packet,
        };
        state.follower(member).replies.push(packet);
        if matches!(packet, Reply::Revalidated { is_valid: true, .. }) && state.leader.owner != Some(member) {
            dismiss(state, member);
        }
    }
}

fn dismiss(state: &mut State, member: u8) {
    if !state.leader.is_zookeeper {
        state.follower(member).replies.push(Reply::Dismiss);
    }
}
