//! The invariants of the model of the members, and the states that a search must reach to be meaningful.

use stateright::Property;

use super::lists::{MEMBERS, ORDINARY_WRITE};
use super::state::{Ensemble, Histories, Member, Role};
use super::{Bug, CURRENT_SYNC, Members, ONE_HISTORY};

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
    if model.recovers {
        let name = "two ensembles have committed different writes";
        properties.push(Property::sometimes(name, have_diverged));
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
        !answers || leader.log.starts_with(state.history_of(leader))
    })
}

fn has_stale_leader(_: &Members, state: &Ensemble) -> bool {
    active_leaders(state).any(|(_, leader)| !leader.log.starts_with(state.history_of(leader)))
}

fn has_partial_copy(_: &Members, state: &Ensemble) -> bool {
    let is_ahead_of_epoch = |member: &Member| member.log.last().epoch > member.current_epoch;
    state.members.iter().any(is_ahead_of_epoch)
}

fn has_two_lists(_: &Members, state: &Ensemble) -> bool {
    let original = state.histories.original;
    original.lists().count() > 1
}

fn inherits_proposed_list(_: &Members, state: &Ensemble) -> bool {
    let inherits = |member: &Member| member.role == Role::Elected && member.lists.proposed.is_some();
    state.members.iter().any(inherits)
}

fn has_one_copy(_: &Members, state: &Ensemble) -> bool {
    let original = state.histories.original;
    let holders = state.members.iter().filter(|member| member.log.starts_with(&original));
    holders.count() == 1
}

fn have_diverged(_: &Members, state: &Ensemble) -> bool {
    let Histories { original, recovered } = state.histories;
    !original.starts_with(&recovered) && !recovered.starts_with(&original)
}

/// Returns the active leaders with their ids.
fn active_leaders(state: &Ensemble) -> impl Iterator<Item = (u8, &Member)> {
    let members = (0..MEMBERS).zip(&state.members);
    members.filter(|(_, member)| matches!(member.role, Role::Active { .. }))
}
