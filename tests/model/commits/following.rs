//! A learner's steps: it logs proposals, acknowledges them, and commits by a COMMIT or by the leader's report.
//!
//! An observer gets the same packets as a follower here. The quorums ignore its answers.

use super::quorums::pair;
use super::state::{Data, Ensemble, Member, Stage, ToLeader, ToLearner};
use super::{Bug, Commits, syncs};

impl Commits {
    /// Makes the learner `id` handle the next packet from its leader.
    pub(super) fn receive(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        match state.learner_mut(id).inbox.pop_front()? {
            ToLearner::Proposal(entry) => state.member_mut(id).log.push(entry),
            ToLearner::NewLeader => adopt_epoch(state, id),
            ToLearner::UpToDate { committed } => {
                state.learner_mut(id).stage = Stage::Serving;
                state.commit_and_activate(id, committed);
                acknowledge(state, id);
            }
            ToLearner::Durable(report) => state.member_mut(id).report = report,
            ToLearner::Commit(len) => state.commit_and_activate(id, len),
            ToLearner::Ping { sync } => state.send_to_leader(id, ToLeader::Pong { sync }),
            ToLearner::Sync(request) => syncs::answer_client(state, request),
            ToLearner::SyncAfter(sync) if self.has(Bug::IgnoresSyncZxid) => syncs::answer_client(state, sync.request),
            ToLearner::SyncAfter(sync) => state.learner_mut(id).syncs.push(sync),
        }
        self.commit_early(state, id);
        syncs::complete_waiting(state, id);
        Some(())
    }

    /// Makes the learner `id` commit up to the lower of the leader's report and its own durable zxid.
    pub(super) fn commit_early(&self, state: &mut Ensemble, id: u8) {
        let member = state.member(id);
        if !self.may_commit(member, id) {
            return;
        }

        let durable = if self.has(Bug::NoOwnDisk) {
            member.log.len()
        } else {
            member.durable
        };
        let is_reported = |len: &u8| match self.bounds.bug {
            Some(Bug::NoReport) => true,
            Some(Bug::IgnoresEpochOfReport) => *len <= member.report.counter,
            _ => member.log.prefix(*len).last() <= member.report,
        };
        if let Some(len) = (1..=durable).rfind(is_reported) {
            state.commit(id, len);
        }
    }

    /// Returns whether `member` may act on a report. It serves only after it has adopted the epoch and is intact.
    fn may_commit(&self, member: &Member, id: u8) -> bool {
        match (self.bounds.bug, member.learner()) {
            (Some(Bug::BeforeUpToDate), _) => true,
            (Some(Bug::WhileDamaged), Some(learner)) if member.data != Data::Intact => {
                let stored_list = member.lists().committed();
                self.quorums.is_quorum(stored_list, pair(learner.leader, id))
            }
            _ => member.serves(),
        }
    }
}

/// Acknowledges what the learner `id` has on disk, if it serves.
pub(crate) fn acknowledge(state: &mut Ensemble, id: u8) {
    let member = state.member(id);
    if member.serves() && member.durable > 0 {
        state.send_to_leader(id, ToLeader::Ack(member.durable));
    }
}

/// Handles NEWLEADER: syncs the log, and then saves the epoch. That also heals a member that has lost its data.
fn adopt_epoch(state: &mut Ensemble, id: u8) {
    let member = state.member_mut(id);
    member.durable = member.log.len();
    member.current_epoch = member.accepted_epoch;
    member.data = Data::Intact;
    state.learner_mut(id).stage = Stage::Acked;
    state.send_to_leader(id, ToLeader::AckNewLeader);
}
