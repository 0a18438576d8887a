//! A leader's steps: it proposes, counts acknowledgements, commits, and reports its durable zxid.

use super::quorums::{ListStage, pair};
use super::state::{Data, Ensemble, Stage, ToLeader, ToLearner};
use super::{Bug, Commits, syncs};
use crate::members::lists::{MEMBERS, MemberSet, set_of};
use crate::members::log::Entry;

impl Commits {
    /// Makes the active leader `id` append and send a write or a list of `voters`.
    pub(super) fn propose(&self, state: &mut Ensemble, id: u8, voters: MemberSet) {
        state.budget.proposals -= 1;
        let leader = state.member_mut(id);
        let entry = Entry {
            epoch: leader.current_epoch,
            leader: id,
            voters,
        };
        leader.log.push(entry);

        for learner in 0..MEMBERS {
            state.send_to_learner(id, learner, ToLearner::Proposal(entry));
        }
        self.advance(state, id);
    }

    /// Makes the active leader `id` propose the second list, if its history does not have it yet.
    pub(super) fn propose_list(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        if self.bounds.second_list.is_none() || state.member(id).lists() != ListStage::First {
            return None;
        }
        self.propose(state, id, self.quorums.voters(ListStage::Second));
        Some(())
    }

    /// Makes the leader `id` handle the next packet of the learner `from`.
    pub(super) fn hear(&self, state: &mut Ensemble, id: u8, from: u8) -> Option<()> {
        let handler = state.leader_mut(id).handler_mut(from);
        match handler.inbox.pop_front()? {
            ToLeader::AckNewLeader => handler.stage = Stage::Acked,
            ToLeader::Ack(len) => handler.acked = len,
            ToLeader::Pong { sync } => syncs::on_pong(state.leader_mut(id), from, sync),
            ToLeader::Sync(request) => self.hold_sync(state, id, request),
        }
        self.advance(state, id);
        Some(())
    }

    /// Makes the leader `id` do all that its last input allows.
    pub(super) fn advance(&self, state: &mut Ensemble, id: u8) {
        self.activate(state, id);
        if !state.member(id).serves() {
            return;
        }

        send_up_to_date(state, id);
        self.answer_syncs(state, id);
        while self.has_quorum_for_next(state, id) {
            self.commit_next(state, id);
        }
        self.answer_syncs_early(state, id);
        for follower in 0..MEMBERS {
            self.report(state, id, follower);
        }
    }

    /// Makes the leader `id` commit its next entry. The answers to syncs keep their positions among the commits.
    pub(super) fn commit_next(&self, state: &mut Ensemble, id: u8) {
        let len = state.member(id).committed + 1;
        syncs::confirm_before(state.leader_mut(id), len);
        self.answer_syncs(state, id);

        state.commit_and_activate(id, len);
        for follower in 0..MEMBERS {
            let handler = state.leader_mut(id).handler(follower);
            let has_acked = handler.acked >= len || self.has(Bug::OmitsCommitWithoutAck);
            let has_report = handler.reported >= len || self.has(Bug::OmitsCommitWithoutReport);
            let needs_commit = !has_acked || !has_report;
            if handler.stage == Stage::Serving && needs_commit {
                state.send_to_learner(id, follower, ToLearner::Commit(len));
            }
        }
        self.answer_syncs(state, id);
    }

    /// Sends DURABLE to `follower`, if that lets it commit an entry that the leader `id` has not committed.
    pub(super) fn report(&self, state: &mut Ensemble, id: u8, follower: u8) {
        let member = state.member(id);
        let upto = if self.has(Bug::ReportsAppended) {
            member.log.len()
        } else {
            member.durable
        };
        if !member.serves() || upto <= member.committed || !self.may_report(state, id, follower) {
            return;
        }
        let position = member.log.prefix(upto).last();

        let leader = state.leader_mut(id);
        let holds_sync = leader.syncs.iter().any(|sync| sync.request.member == follower);
        if upto > leader.handler(follower).reported && !holds_sync {
            leader.handler_mut(follower).reported = upto;
            leader.reports[usize::from(follower)] = upto;
            state.send_to_learner(id, follower, ToLearner::Durable(position));
        }
    }

    /// Returns whether `follower` serves, no list is proposed, and it is a quorum together with the leader `id`.
    pub(super) fn may_commit_early(&self, state: &Ensemble, id: u8, follower: u8) -> bool {
        let member = state.member(id);
        let is_serving = member
            .leader()
            .is_some_and(|leader| leader.handler(follower).stage == Stage::Serving);
        let lists = member.lists();
        is_serving && lists != ListStage::Changing && self.quorums.is_quorum(lists, pair(id, follower))
    }

    /// Commits the initial history once a quorum has acknowledged NEWLEADER, as in `Leader::activate`.
    fn activate(&self, state: &mut Ensemble, id: u8) {
        let lists = state.member(id).lists();
        let leader = state.leader_mut(id);
        let synced = set_of(|member| member == id || leader.handler(member).stage == Stage::Acked);
        if !leader.is_active && self.quorums.is_quorum(lists, synced) {
            leader.is_active = true;
            state.commit_and_activate(id, state.member(id).log.len());
        }
    }

    /// Returns whether a quorum has the next entry on disk, as in `Broadcast::commit`. That need not include the leader.
    fn has_quorum_for_next(&self, state: &Ensemble, id: u8) -> bool {
        let member = state.member(id);
        let Some(leader) = member.leader().filter(|_| member.committed < member.log.len()) else {
            return false;
        };

        let durable_at = |other| {
            if other == id {
                member.durable
            } else {
                leader.handler(other).acked
            }
        };
        let holders = set_of(|other| durable_at(other) > member.committed);
        let lists = match member.log.list_at(member.committed) {
            Some(_) => member.lists(),
            None => member.lists().committed(),
        };
        self.quorums.is_quorum(lists, holders)
    }

    /// Returns whether `follower` may get a report. Without a bug, that is `may_commit_early`.
    fn may_report(&self, state: &Ensemble, id: u8, follower: u8) -> bool {
        let lists = state.member(id).lists();
        let is_stable = lists != ListStage::Changing;
        let is_quorum = |lists| self.quorums.is_quorum(lists, pair(id, follower));
        let stage = state.member(id).leader().map(|leader| leader.handler(follower).stage);

        match (self.bounds.bug, stage) {
            _ if state.withholds_reports => false,
            (Some(Bug::NoQuorumCheck), Some(Stage::Serving)) => is_stable,
            (Some(Bug::OldListDuringChange), Some(Stage::Serving)) => is_quorum(lists.committed()),
            (Some(Bug::NewListDuringChange), Some(Stage::Serving)) => is_quorum(lists.newest()),
            (Some(Bug::BeforeUpToDate | Bug::ReportsBeforeUpToDate), Some(Stage::Copying)) => {
                is_stable && is_quorum(lists)
            }
            (Some(Bug::WhileDamaged), Some(Stage::Copying)) => is_stable && state.member(follower).data != Data::Intact,
            _ => self.may_commit_early(state, id, follower),
        }
    }
}

/// Sends UPTODATE to the learners of the active leader `id` that have acknowledged NEWLEADER.
fn send_up_to_date(state: &mut Ensemble, id: u8) {
    let committed = state.member(id).committed;
    for learner in 0..MEMBERS {
        let handler = state.leader_mut(id).handler_mut(learner);
        if handler.stage == Stage::Acked {
            handler.stage = Stage::Serving;
            state.send_to_learner(id, learner, ToLearner::UpToDate { committed });
        }
    }
}
