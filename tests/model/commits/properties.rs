//! The invariants of the model of commits, and the states that a search must reach to be meaningful.

use stateright::Property;

use super::state::{Ensemble, Member, ToLearner};
use super::{Bounds, COMPLETE_LEADERS, CURRENT_SYNC, Commits, NO_STUCK_FOLLOWER, ONE_HISTORY};
use crate::members::lists::MEMBERS;

/// Returns the properties that apply within `bounds`.
pub(super) fn of(bounds: &Bounds) -> Vec<Property<Commits>> {
    let mut properties = vec![
        Property::always(ONE_HISTORY, has_one_history),
        Property::always(COMPLETE_LEADERS, leaders_are_complete),
        Property::always(CURRENT_SYNC, |_, state: &Ensemble| !state.has_answered_stale_sync),
        Property::always(NO_STUCK_FOLLOWER, has_no_stuck_follower),
        Property::sometimes("a follower has committed more than its leader", has_follower_ahead),
    ];
    if bounds.epoch_max > 1 {
        properties.push(Property::sometimes(
            "a deposed leader lacks a committed write",
            has_stale_leader,
        ));
    }
    if bounds.second_list.is_some() {
        properties.push(Property::sometimes("the second list is committed", has_second_list));
    }
    if bounds.budget.losses > 0 {
        properties.push(Property::sometimes(
            "only one member has a committed write",
            has_one_copy,
        ));
    }
    if bounds.budget.syncs > 0 {
        properties.push(Property::sometimes(
            "a sync must cover more than the leader has committed",
            has_sync_ahead,
        ));
        properties.push(Property::sometimes(
            "a sync is answered before its commit",
            has_early_answer,
        ));
    }
    properties
}

fn has_one_history(_: &Commits, state: &Ensemble) -> bool {
    let agrees = |member: &Member| state.history.starts_with(&member.log.prefix(member.committed));
    state.members.iter().all(agrees)
}

/// Checks the current leaders, and every leader that could be elected if all members crashed now.
fn leaders_are_complete(model: &Commits, state: &Ensemble) -> bool {
    let restarted = state.restarted_members();
    let elections = model.elections(&restarted);
    let electable = elections
        .iter()
        .map(|election| &restarted[usize::from(election.leader)]);
    let current = leaders(state).filter(|leader| leader.current_epoch >= state.history_epoch);
    current
        .chain(electable)
        .all(|leader| leader.log.starts_with(&state.history))
}

fn has_no_stuck_follower(_: &Commits, state: &Ensemble) -> bool {
    followers_with_leaders(state).all(|(follower, leader)| {
        let has_packets = follower.learner().is_some_and(|learner| !learner.inbox.is_empty());
        has_packets || follower.committed >= leader.committed
    })
}

fn has_follower_ahead(_: &Commits, state: &Ensemble) -> bool {
    followers_with_leaders(state).any(|(follower, leader)| follower.committed > leader.committed)
}

fn has_stale_leader(_: &Commits, state: &Ensemble) -> bool {
    leaders(state).any(|leader| leader.serves() && !leader.log.starts_with(&state.history))
}

fn has_second_list(_: &Commits, state: &Ensemble) -> bool {
    state.members.iter().any(|member| member.has_second_list)
}

fn has_one_copy(_: &Commits, state: &Ensemble) -> bool {
    let holders = state
        .members
        .iter()
        .filter(|member| member.log.starts_with(&state.history));
    holders.count() == 1
}

fn has_sync_ahead(_: &Commits, state: &Ensemble) -> bool {
    state.members.iter().any(|member| {
        let mut syncs = member.leader().into_iter().flat_map(|leader| &leader.syncs);
        syncs.any(|sync| sync.request.must_cover > member.committed)
    })
}

fn has_early_answer(_: &Commits, state: &Ensemble) -> bool {
    let learners = state.members.iter().filter_map(Member::learner);
    let mut packets = learners.flat_map(|learner| &learner.inbox);
    packets.any(|packet| matches!(packet, ToLearner::SyncAfter(_)))
}

fn leaders(state: &Ensemble) -> impl Iterator<Item = &Member> {
    state.members.iter().filter(|member| member.leader().is_some())
}

/// Returns each serving learner whose leader is still in its term, with that leader.
fn followers_with_leaders(state: &Ensemble) -> impl Iterator<Item = (&Member, &Member)> {
    let serving = (0..MEMBERS).filter(|id| state.member(*id).serves());
    serving.filter_map(|id| Some((state.member(id), state.member(state.connected_leader(id)?))))
}
