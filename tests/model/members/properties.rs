//! The invariants of the model of the members, and the states that a search must reach to be meaningful.

use stateright::Property;
use zab::standing::{Relation, Standing};

use super::lists::{MEMBERS, ORDINARY_WRITE};
use super::state::{Ensemble, Member, ORIGINAL, Role, shorten};
use super::{Bug, CURRENT_SYNC, Members, ONE_HISTORY, ONE_NEW_ENSEMBLE, Restores};

/// Returns the properties that apply within the bounds of `model`.
pub(super) fn of(model: &Members) -> Vec<Property<Members>> {
    let mut properties = vec![
        Property::always(ONE_HISTORY, has_one_history),
        Property::always(CURRENT_SYNC, syncs_are_current),
        Property::sometimes("a deposed leader lacks a committed write", has_stale_leader),
        Property::sometimes("a log is copied in part", has_partial_copy),
    ];
    if model.proposals.iter().any(|voters| *voters != ORDINARY_WRITE) {
        properties.extend([
            Property::sometimes("two lists are committed", has_two_lists),
            Property::sometimes("a leader inherits a proposed list", inherits_proposed_list),
        ]);
    }
    if model.loses_data {
        properties.push(Property::sometimes(
            "only one member has a committed write",
            has_one_copy,
        ));
    }
    if model.recovers || model.restores != Restores::Never {
        properties.push(Property::always(ONE_NEW_ENSEMBLE, has_one_new_ensemble));
    }
    if model.recovers || model.restores == Restores::Once {
        let name = "two ensembles have committed different writes";
        properties.push(Property::sometimes(name, have_diverged));
    }
    if model.recovers {
        properties.extend([
            Property::sometimes("a pledged member counts after the first term", counts_pledge),
            Property::sometimes("an old member recognises its successor", recognises_successor),
        ]);
    }
    if model.restores != Restores::Never {
        properties.extend([
            Property::sometimes("a restored member joins late", has_late_seed),
            Property::sometimes("two first leaders have different ids", has_two_new_ids),
        ]);
    }
    if model.restores == Restores::Again {
        let name = "a second restore starts a second ensemble";
        properties.push(Property::sometimes(name, has_two_new_ensembles));
    }
    if model.copied != 0 {
        properties.push(Property::sometimes(
            "an older copy helps to elect a leader",
            counts_older_copy,
        ));
    }
    if model.moves_files {
        properties.push(Property::sometimes("three copies elect a leader", elects_among_copies));
    }
    properties
}

fn has_one_history(_: &Members, state: &Ensemble) -> bool {
    active_leaders(state).all(|(_, leader)| state.history_of(leader).starts_with(&leader.base()))
}

fn syncs_are_current(model: &Members, state: &Ensemble) -> bool {
    active_leaders(state).all(|(id, leader)| {
        // Any follower can confirm its leader, however few entries the follower has.
        let entries_min = 0;
        let followers = state.holders(id, entries_min);
        let answers = model.has(Bug::UnconfirmedSync) || model.is_quorum(leader.lists, followers);
        !answers || leader.log.starts_with(&state.history_of(leader))
    })
}

fn has_stale_leader(_: &Members, state: &Ensemble) -> bool {
    active_leaders(state).any(|(_, leader)| !leader.log.starts_with(&state.history_of(leader)))
}

fn has_partial_copy(_: &Members, state: &Ensemble) -> bool {
    let is_ahead_of_epoch = |member: &Member| member.log.last().epoch > shorten(member.current_epoch);
    state.members.iter().any(is_ahead_of_epoch)
}

fn has_two_lists(_: &Members, state: &Ensemble) -> bool {
    let original = state.original_history();
    original.lists().count() > 1
}

fn inherits_proposed_list(_: &Members, state: &Ensemble) -> bool {
    let inherits = |member: &Member| member.role == Role::Elected && member.lists.proposed.is_some();
    state.members.iter().any(inherits)
}

fn has_one_copy(_: &Members, state: &Ensemble) -> bool {
    let original = state.original_history();
    let holders = state.members.iter().filter(|member| member.log.starts_with(&original));
    holders.count() == 1
}

fn have_diverged(_: &Members, state: &Ensemble) -> bool {
    let original = state.original_history();
    let mut later = state.later_histories();
    later.any(|history| !original.starts_with(history) && !history.starts_with(&original))
}

fn has_one_new_ensemble(model: &Members, state: &Ensemble) -> bool {
    state.operator.has_restored_again || !has_two_new_ensembles(model, state)
}

fn has_two_new_ensembles(_: &Members, state: &Ensemble) -> bool {
    state.later_histories().count() > 1
}

fn has_two_new_ids(_: &Members, state: &Ensemble) -> bool {
    state.new_ids > 1
}

fn counts_pledge(_: &Members, state: &Ensemble) -> bool {
    any_pair(state, |member, leader| {
        let is_pledged = matches!(member.standing, Standing::Pledged(_));
        let has_decided_id = leader.leads() && leader.origin.decided().is_some();
        is_pledged && has_decided_id && member.counts_for(leader)
    })
}

fn recognises_successor(_: &Members, state: &Ensemble) -> bool {
    any_pair(state, |member, other| {
        member.origin.id() == Some(ORIGINAL) && member.relation_to(other) == Relation::Successor
    })
}

fn has_late_seed(_: &Members, state: &Ensemble) -> bool {
    let is_late = |member: &Member, leader: u8| member.standing.is_seed() && !member.counts_for(state.member(leader));
    let mut members = state.members.iter();
    members.any(|member| member.leader().is_some_and(|leader| is_late(member, leader)))
}

fn counts_older_copy(_: &Members, state: &Ensemble) -> bool {
    let history = state.original_history();
    let mut members = state.members.iter();
    members.any(|member| matches!(member.role, Role::Promised { .. }) && !member.log.starts_with(&history))
}

fn elects_among_copies(model: &Members, state: &Ensemble) -> bool {
    let are_copies = state.members.iter().all(|member| member.standing == Standing::Copied);
    let has_data = state.original_history().len() > 0;
    are_copies && has_data && model.elect(&mut state.clone(), 0, model.first_list).is_some()
}

/// Returns whether `holds` is true of any two members.
fn any_pair(state: &Ensemble, holds: impl Fn(&Member, &Member) -> bool) -> bool {
    let members = &state.members;
    members
        .iter()
        .any(|member| members.iter().any(|other| holds(member, other)))
}

/// Returns the active leaders with their ids.
fn active_leaders(state: &Ensemble) -> impl Iterator<Item = (u8, &Member)> {
    let members = (0..MEMBERS).zip(&state.members);
    members.filter(|(_, member)| matches!(member.role, Role::Active { .. }))
}
