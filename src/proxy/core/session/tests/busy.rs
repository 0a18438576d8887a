//! What a session does when its member is too busy with other moves to answer health checks in time.

use super::*;

/// Regression: a member's health check waited behind the handshakes of thousands of moves. All its sessions then moved
/// again, which delayed the check of the next member, until their clients had waited too long.
#[test]
fn a_member_that_is_answering_moves_keeps_its_sessions() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.kill_member();
    let busy = fixture.member();
    fixture.faults.clear();
    fixture.inject_fault(Fault::Frozen);

    // Each answer arrives just within the check timeout of 700 ms.
    fixture.advance(600);
    fixture.receive(&granted(RINGKEEPER));
    fixture.advance(600);
    assert_eq!(
        fixture.member(),
        busy,
        "its check is overdue, but it has just answered the handshake"
    );

    fixture.receive(&reply(SYNC_XID, MEMBER_ZXID));
    fixture.advance(600);
    assert_eq!(fixture.member(), busy);

    fixture.advance(100);
    assert!(
        fixture.member().is_some_and(|member| Some(member) != busy),
        "it has answered nothing for the timeout"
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
