//! What a session does when its member is too busy with other moves to answer health checks in time.

use super::*;

/// A delay that is one tick shorter than the default check timeout of 700 ms.
const JUST_IN_TIME_MS: i64 = 600;

/// Regression: a member's health check waited behind the handshakes of thousands of moves. All of that member's
/// sessions then moved again, which delayed the check of the next member. This repeated until the clients timed out.
#[test]
fn a_member_that_is_answering_moves_keeps_its_sessions() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.start_move_to_frozen_member();
    let busy = fixture.member();

    fixture.advance(JUST_IN_TIME_MS);
    fixture.receive(&granted(RINGKEEPER));
    fixture.advance(JUST_IN_TIME_MS);
    assert_eq!(
        fixture.member(),
        busy,
        "the check is overdue, but the member has just answered the handshake"
    );

    fixture.receive(&reply(SYNC_XID, MEMBER_ZXID));
    fixture.advance(JUST_IN_TIME_MS);
    assert_eq!(fixture.member(), busy, "the member has just answered the sync");

    fixture.advance(TICK_MS);
    assert!(
        fixture.member().is_some_and(|member| Some(member) != busy),
        "the member has answered nothing for the timeout"
    );
}

/// A handshake that overtakes the overdue check shows that the check is not merely waiting in a queue.
#[test]
fn a_move_that_began_after_the_overdue_check_does_not_excuse_it() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let current = fixture.member().unwrap();
    let stalled = MEMBERS.into_iter().find(|name| **name != *current).unwrap();
    let stalled: Rc<str> = stalled.into();
    fixture.faults.insert(Rc::clone(&stalled), Fault::Frozen);
    // The stalled member's check has waited for several intervals when the move to it begins.
    fixture.advance(400);
    fixture.kill_member();

    fixture.faults.retain(|name, _| *name == stalled);
    fixture.advance(300);
    fixture.receive(&granted(RINGKEEPER));
    assert_eq!(fixture.member(), Some(Rc::clone(&stalled)));

    // The check has now waited for a second, which exceeds its timeout of 700 ms.
    fixture.advance(300);
    assert_ne!(fixture.member(), Some(stalled));
}
