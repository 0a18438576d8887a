//! How terms begin and end: elections, connections to a leader, and lost data.

use super::quorums::ListStage;
use super::state::{Data, Ensemble, Handler, Leader, Learner, Member, Role, Stage, ToLearner};
use super::{Bug, Commits};
use crate::members::lists::{MEMBERS, MemberSet, contains, members_of, set_of};
use crate::members::log::Entry;

/// An election: `voters`, which include `leader`, promise it `epoch`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Election {
    pub leader: u8,
    pub voters: MemberSet,
    pub epoch: u8,
    /// The leader's lists. It may have heard from another member that the second list is committed.
    pub lists: ListStage,
}

impl Commits {
    /// Returns every election that `members`, which have left their terms, can complete.
    pub(super) fn elections(&self, members: &[Member]) -> Vec<Election> {
        let is_second_list_known = members.iter().any(|member| member.has_second_list);
        let mut elections = Vec::new();
        for (leader, candidate) in (0..MEMBERS).zip(members) {
            let may_adopt_list = is_second_list_known && !candidate.has_second_list;
            let adopted = may_adopt_list.then_some(ListStage::Second);
            for lists in adopted.into_iter().chain([candidate.lists()]) {
                let all_sets = 0..1 << MEMBERS;
                elections.extend(all_sets.filter_map(|voters| self.election(members, leader, lists, voters)));
            }
        }
        elections
    }

    /// Starts the term of an elected leader, and connects its voters.
    pub(super) fn elect(&self, state: &mut Ensemble, election: Election) {
        let leader = self.leave(state, election.leader);
        leader.role = Role::Leader(Leader::default());
        leader.accepted_epoch = election.epoch;
        leader.current_epoch = election.epoch;
        leader.has_second_list = election.lists == ListStage::Second;

        for voter in members_of(election.voters).filter(|voter| *voter != election.leader) {
            self.connect(state, voter, election.leader);
        }
        self.advance(state, election.leader);
    }

    /// Connects the member `id` to a leader that is already elected, if they accept each other.
    pub(super) fn join(&self, state: &mut Ensemble, id: u8, leader_id: u8) -> Option<()> {
        let member = state.member(id);
        let leader = state.member(leader_id);
        let has_newer_list = member.has_second_list && !leader.has_second_list;
        if member.accepted_epoch > leader.current_epoch || has_newer_list {
            return None;
        }
        state.budget.joins -= 1;
        self.connect(state, id, leader_id);
        self.advance(state, leader_id);
        Some(())
    }

    /// Damages or wipes the member `id`.
    pub(super) fn lose_data(&self, state: &mut Ensemble, id: u8, data: Data) -> Option<()> {
        state.budget.losses -= 1;
        if data == Data::Wiped {
            // A wiped member forgets its promise. That is safe only if no other member still has an older epoch.
            let promised = state.member(id).accepted_epoch;
            if state.members.iter().any(|member| member.accepted_epoch < promised) {
                return None;
            }
            *state.member_mut(id) = Member::new(Role::Looking, 0);
        }
        state.member_mut(id).data = data;
        self.leave(state, id);
        Some(())
    }

    /// Returns the election of `leader` by `voters`, if `Promises::count` and `Promises::are_sufficient` allow it.
    fn election(&self, members: &[Member], leader: u8, lists: ListStage, voters: MemberSet) -> Option<Election> {
        let quorums = &self.quorums;
        let are_voters = contains(voters, leader) && voters & !quorums.voters(lists) == 0;
        if !are_voters || !quorums.may_lead(lists, leader) || !quorums.is_quorum(lists, voters) {
            return None;
        }

        let member = |id: u8| &members[usize::from(id)];
        let promise_counts = |voter: &Member| {
            let has_newer_list = voter.has_second_list && lists != ListStage::Second;
            !has_newer_list && (voter.data == Data::Intact || self.has(Bug::PromiseCounts(voter.data)))
        };
        if member(leader).data != Data::Intact || !members_of(voters).map(member).all(promise_counts) {
            return None;
        }

        // Only a joiner, which votes only in the proposed list, may be ahead of the leader.
        let ahead = voters & set_of(|id| member(id).vote() > member(leader).vote());
        let may_be_ahead = set_of(|id| contains(ahead, id) || !contains(voters, id));
        if ahead & quorums.voters(lists.committed()) != 0 || quorums.may_be_quorum(lists, may_be_ahead) {
            return None;
        }

        let last_promise = members_of(voters).map(|id| member(id).accepted_epoch).max()?;
        Some(Election {
            leader,
            voters,
            epoch: last_promise + 1,
            lists,
        })
    }

    /// Ends the term of the member `id` with a crash, and returns that member.
    fn leave<'a>(&self, state: &'a mut Ensemble, id: u8) -> &'a mut Member {
        let member = state.member_mut(id);
        let report = member.report;
        *member = member.restarted();
        if self.has(Bug::KeepsReport) || self.has(Bug::IgnoresEpochOfReport) {
            member.report = report;
        }
        member
    }

    /// Takes the member `id` from its hello to DIFF, TRUNC or SNAP, and sends it the history and NEWLEADER.
    fn connect(&self, state: &mut Ensemble, id: u8, leader_id: u8) {
        self.leave(state, id);
        replace_handler(state.leader_mut(leader_id), id);
        if !self.has(Bug::TruncatesReported) {
            self.commit_reported(state, id, leader_id);
        }

        let leader = state.member(leader_id).clone();
        let commit_point = if leader.serves() {
            leader.committed
        } else {
            leader.log.len()
        };
        let base = leader.log.prefix(commit_point);

        let member = state.member_mut(id);
        member.accepted_epoch = leader.current_epoch;
        if member.data == Data::Intact {
            member.log = member.log.prefix(member.log.common_len(&base));
            member.has_second_list = leader.has_second_list;
        } else {
            member.log = base;
        }
        member.durable = member.log.len();
        member.role = Role::Learner(Learner::new(leader_id, Stage::Copying));

        let history_end = if self.has(Bug::EarlyNewLeader) {
            commit_point
        } else {
            leader.log.len()
        };
        let missing = &leader.log.entries()[member.log.len().into()..];
        let (before, after) = missing.split_at((history_end - member.log.len()).into());
        send_proposals(state.learner_mut(id), before);
        // A long history takes several turns, and the leader considers a report in each of them.
        self.report(state, leader_id, id);
        state.send_to_learner(leader_id, id, ToLearner::NewLeader);
        send_proposals(state.learner_mut(id), after);
    }

    /// Commits what the returning member `id` may have committed early, as in `Broadcast::commit_reported`.
    ///
    /// Its ACK may have been lost with its previous link. The leader would then truncate a committed entry.
    fn commit_reported(&self, state: &mut Ensemble, id: u8, leader_id: u8) {
        let reported = state.leader_mut(leader_id).reports[usize::from(id)];
        let on_both_disks = reported.min(state.member(id).durable);
        while state.member(leader_id).committed < on_both_disks {
            self.commit_next(state, leader_id);
        }
    }
}

/// Makes `leader` forget the previous link of the member `id`.
fn replace_handler(leader: &mut Leader, id: u8) {
    leader.syncs.retain(|sync| sync.request.member != id);
    *leader.handler_mut(id) = Handler {
        stage: Stage::Copying,
        ..Handler::default()
    };
}

fn send_proposals(learner: &mut Learner, entries: &[Entry]) {
    learner.inbox.extend(entries.iter().copied().map(ToLearner::Proposal));
}
