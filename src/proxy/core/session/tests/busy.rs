//! What a session does when its member is too busy with other moves to answer health checks in time.

use super::*;

/// Regression: a member's health check waited behind the handshakes of thousands of moves. All its sessions then moved
/// again, which delayed the check of the next member, until their clients had waited too long.
#[test]
fn a_member_that_is_answering_moves_keeps_its_sessions() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.kill_member();
    let busy = rig.member();
    rig.faults.clear();
    rig.afflict_member(Fault::Frozen);

    rig.pass(600);
    rig.receive(&granted(RINGKEEPER));
    rig.pass(600);
    assert_eq!(
        rig.member(),
        busy,
        "its check is overdue, but it has just answered the handshake"
    );

    rig.receive(&reply(SYNC_XID, MEMBER_ZXID));
    rig.pass(600);
    assert_eq!(rig.member(), busy);

    rig.pass(100);
    assert!(
        rig.member().is_some_and(|member| Some(member) != busy),
        "it has answered nothing for the timeout"
    );
}

/// A handshake that overtakes the overdue check shows that the check is not merely waiting in a queue.
#[test]
fn a_move_that_began_after_the_overdue_check_does_not_excuse_it() {
    let mut rig = Rig::new(RINGKEEPER);
    let current = rig.member().unwrap();
    let stalled = MEMBERS.into_iter().find(|name| **name != *current).unwrap();
    let stalled: Rc<str> = stalled.into();
    rig.faults.insert(Rc::clone(&stalled), Fault::Frozen);
    rig.pass(400);
    rig.kill_member();

    rig.faults.retain(|name, _| *name == stalled);
    rig.pass(300);
    rig.receive(&granted(RINGKEEPER));
    assert_eq!(rig.member(), Some(Rc::clone(&stalled)));

    rig.pass(300);
    assert_ne!(rig.member(), Some(stalled));
}
