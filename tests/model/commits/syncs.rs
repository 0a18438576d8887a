//! The path of a `sync`: to the leader, through its confirmation, and back to the client.
//!
//! Each sync has a round of its own. A sync is dropped when its member leaves the term, because repeating it in the
//! next term is the same as a new sync.

use super::state::{Ensemble, HeldSync, Leader, Request, Stage, ToLeader, ToLearner, WaitingSync};
use super::{Bug, Commits};
use crate::members::lists::{MEMBERS, contains, set_of};

impl Commits {
    /// Starts a sync of a client of the member `id`, which serves.
    pub(super) fn begin_sync(&self, state: &mut Ensemble, id: u8) {
        state.budget.syncs -= 1;
        let request = Request {
            id: state.budget.syncs,
            member: id,
            must_cover: state.history.len(),
        };
        if state.member(id).leader().is_some() {
            self.hold_sync(state, id, request);
            self.advance(state, id);
        } else {
            state.send_to_leader(id, ToLeader::Sync(request));
        }
    }

    /// Makes the leader `id` hold a sync. It starts a round, unless the sync is its own confirmation.
    pub(super) fn hold_sync(&self, state: &mut Ensemble, id: u8, request: Request) {
        let member = state.member(id);
        let upto = if self.has(Bug::SyncAtCommitted) {
            member.committed
        } else {
            member.log.len()
        };
        let is_confirmed = self.confirms_itself(state, id, request.member);

        let leader = state.leader_mut(id);
        for earlier in &mut leader.syncs {
            let is_same_link = earlier.request.member == request.member;
            if is_confirmed && (is_same_link || self.has(Bug::ConfirmsEarlierSyncs)) {
                earlier.partly_confirmed_by = None;
            }
        }
        leader.syncs.push(HeldSync {
            request,
            upto,
            partly_confirmed_by: (!is_confirmed).then_some(1 << id),
        });
        if is_confirmed {
            return;
        }

        for follower in 0..MEMBERS {
            if state.leader_mut(id).handler(follower).stage == Stage::Serving {
                state.send_to_learner(id, follower, ToLearner::Ping { sync: request.id });
            }
        }
    }

    /// Makes the leader `id` answer the syncs that are confirmed, and whose earlier proposals are committed.
    pub(super) fn answer_syncs(&self, state: &mut Ensemble, id: u8) {
        let lists = state.member(id).lists();
        let committed = state.member(id).committed;
        let syncs = &mut state.leader_mut(id).syncs;
        for sync in syncs.iter_mut() {
            sync.partly_confirmed_by
                .take_if(|members| self.quorums.is_quorum(lists, *members));
        }

        let is_ready = |sync: &mut HeldSync| sync.partly_confirmed_by.is_none() && sync.upto <= committed;
        let ready: Vec<HeldSync> = syncs.extract_if(.., is_ready).collect();
        for HeldSync { request, .. } in ready {
            if request.member == id {
                answer_client(state, request);
            } else {
                state.send_to_learner(id, request.member, ToLearner::Sync(request));
            }
        }
    }

    /// Makes the leader `id` send SYNCAFTER for the confirmed syncs of the followers that may commit early.
    pub(super) fn answer_syncs_early(&self, state: &mut Ensemble, id: u8) {
        let early = set_of(|follower| self.may_commit_early(state, id, follower));
        let is_ready = |sync: &mut HeldSync| sync.partly_confirmed_by.is_none() && contains(early, sync.request.member);
        let ready: Vec<HeldSync> = state.leader_mut(id).syncs.extract_if(.., is_ready).collect();
        for HeldSync { request, upto, .. } in ready {
            state.send_to_learner(id, request.member, ToLearner::SyncAfter(WaitingSync { request, upto }));
        }
    }

    /// Returns whether the leader `id` needs no round for a sync of the member `from`, because the two are a quorum.
    fn confirms_itself(&self, state: &Ensemble, id: u8, from: u8) -> bool {
        let lists = state.member(id).lists();
        let is_voter = contains(self.quorums.voters(lists), from);
        match self.bounds.bug {
            Some(Bug::ObserverConfirms) if !is_voter => true,
            Some(Bug::AnyVoterConfirms) if is_voter && from != id => true,
            _ => self.may_commit_early(state, id, from),
        }
    }
}

/// Counts the answer of the member `from` to the round of the sync `id`.
pub(crate) fn on_pong(leader: &mut Leader, from: u8, id: u8) {
    let sync = leader.syncs.iter_mut().find(|sync| sync.request.id == id);
    if let Some(members) = sync.and_then(|sync| sync.partly_confirmed_by.as_mut()) {
        *members |= 1 << from;
    }
}

/// Confirms the syncs that arrived before the entry at `len` was proposed, as in `Rounds::confirm_before`.
pub(crate) fn confirm_before(leader: &mut Leader, len: u8) {
    for sync in leader.syncs.iter_mut().filter(|sync| sync.upto < len) {
        sync.partly_confirmed_by = None;
    }
}

/// Answers the syncs that wait at the learner `id` for what it has now committed.
pub(crate) fn complete_waiting(state: &mut Ensemble, id: u8) {
    let committed = state.member(id).committed;
    let waiting = &mut state.learner_mut(id).syncs;
    let ready: Vec<WaitingSync> = waiting.extract_if(.., |sync| sync.upto <= committed).collect();
    for sync in ready {
        answer_client(state, sync.request);
    }
}

/// Answers a sync. The client's next read sees what its member has committed.
pub(crate) fn answer_client(state: &mut Ensemble, request: Request) {
    state.has_answered_stale_sync |= state.member(request.member).committed < request.must_cover;
}
