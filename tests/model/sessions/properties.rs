//! The invariants of the model of a session, and the states that a search must reach to be meaningful.

use stateright::Property;

use super::state::{Follower, Request, State, Txn, Write};
use super::{AT_MOST_ONCE, IN_ORDER, NOT_AFTER_RESUME, OWN_REPLY, Sessions};

/// Returns the properties that apply within the bounds of `model`.
pub(super) fn of(model: &Sessions) -> Vec<Property<Sessions>> {
    let mut properties = vec![
        Property::always(AT_MOST_ONCE, writes_are_unique),
        Property::always(IN_ORDER, writes_are_in_order),
        Property::always(NOT_AFTER_RESUME, no_write_is_late),
        Property::sometimes("every write takes effect", has_all_writes),
        Property::sometimes("a write of an abandoned connection is refused", has_refused_write),
        Property::sometimes("a member repeats a write after an election", repeats_write),
    ];
    if model.moves_max > 0 {
        properties.push(Property::sometimes(
            "a write takes effect after a move",
            has_write_after_move,
        ));
    } else {
        // This invariant applies only without a proxy. A client reuses its xids on each connection, so a reply can be
        // mistaken for another. The proxy assigns its own xids.
        properties.push(Property::always(OWN_REPLY, replies_are_unambiguous));
    }
    properties
}

fn writes_are_unique(_: &Sessions, state: &State) -> bool {
    state.writes().enumerate().all(|(index, write)| {
        let mut earlier_writes = state.writes().take(index);
        earlier_writes.all(|earlier| earlier != write)
    })
}

fn writes_are_in_order(_: &Sessions, state: &State) -> bool {
    let mut previous: Option<Write> = None;
    for write in state.writes() {
        let is_next = match previous {
            Some(previous) if write.reconnects == previous.reconnects => write.number == previous.number + 1,
            Some(previous) => write.reconnects > previous.reconnects && write.number == 0,
            None => write.number == 0,
        };
        if !is_next {
            return false;
        }
        previous = Some(write);
    }
    true
}

fn no_write_is_late(_: &Sessions, state: &State) -> bool {
    let is_late = |txn: &Txn| matches!(txn, Txn::Write { is_late: true, .. });
    !state.committed().iter().any(is_late)
}

fn replies_are_unambiguous(_: &Sessions, state: &State) -> bool {
    !state
        .followers
        .iter()
        .any(|follower| may_confuse_replies(follower, &state.leader.log))
}

/// Returns whether `follower` could mistake another transaction for the reply to one of its forwarded writes. That is
/// possible while it has yet to apply a write that an earlier connection of the session sent through another member.
fn may_confuse_replies(follower: &Follower, log: &[Txn]) -> bool {
    let unapplied = &log[usize::from(follower.applied)..];
    unapplied.iter().any(|txn| {
        let Txn::Write { conn, write, .. } = *txn else {
            return false;
        };
        let is_own = follower.forwarded.contains(&(conn, write));
        let awaits_later = follower
            .forwarded
            .iter()
            .any(|(_, awaited)| awaited.reconnects > write.reconnects);
        !is_own && awaits_later
    })
}

fn has_all_writes(model: &Sessions, state: &State) -> bool {
    let issued: u8 = model.writes.iter().sum();
    state.writes().count() == usize::from(issued)
}

fn has_refused_write(_: &Sessions, state: &State) -> bool {
    state.committed().iter().any(|txn| matches!(txn, Txn::Refused { .. }))
}

fn repeats_write(_: &Sessions, state: &State) -> bool {
    let requests = state.followers[0].requests.as_slice();
    matches!(requests, [Request::Touch, Request::Write { .. }, ..])
}

fn has_write_after_move(_: &Sessions, state: &State) -> bool {
    let is_moved = |conn: u8| state.conns[usize::from(conn)].is_move();
    let is_after_move = |txn: &Txn| matches!(txn, Txn::Write { conn, .. } if is_moved(*conn));
    state.committed().iter().any(is_after_move)
}
