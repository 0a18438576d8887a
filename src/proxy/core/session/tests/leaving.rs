//! When a session leaves its member: after a close, because the member hangs, or to even out the load.

use super::*;

#[test]
fn a_session_is_not_taken_back_from_a_member_that_still_serves() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: the pool still remembered the refusal, so the proxy took the session back after a deliberate close.
#[test]
fn a_refusal_from_before_a_session_was_accepted_does_not_explain_its_close() {
    let mut rig = Rig::new(RINGKEEPER);
    for name in MEMBERS {
        rig.pool.on_check_closed(name, rig.now);
    }
    rig.session = Session::new(SessionKey(1), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
    rig.open();
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: the member had recovered when the close arrived, so the close seemed deliberate.
#[test]
fn a_close_that_arrives_after_the_member_has_recovered_moves_the_session() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    rig.pool.on_check_closed(&first, rig.now);
    rig.pass(500);
    rig.run(Session::on_member_closed);
    assert!(rig.member().is_some_and(|member| member != first));
}

/// Regression: after a quick reboot, the request waited on a dead connection until the client gave up.
#[test]
fn an_overdue_request_moves_its_session_when_the_health_connection_closes() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    rig.send(&write(1, "/a"));
    rig.pass(300);
    rig.pool.on_check_closed(&first, rig.now);
    rig.pass(100);
    assert!(rig.member().is_some_and(|member| member != first));
}

#[test]
fn sessions_leave_a_frozen_member_only_if_another_answers() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.faults.extend(MEMBERS.map(|name| (name.into(), Fault::Frozen)));
    rig.pass(3_000);
    assert_eq!(rig.member(), first);

    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.afflict_member(Fault::Frozen);
    rig.pass(700);
    assert_eq!(rig.member(), first);

    rig.pass(100);
    assert!(rig.member().is_some());
    assert_ne!(rig.member(), first);
}

#[test]
fn a_planned_move_waits_for_the_outstanding_replies() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    let other = MEMBERS.into_iter().find(|name| **name != *first).unwrap();
    rig.pool.set_members(&[(other, 1)], rig.now);
    rig.pass(2_000);

    let xids = [rig.send(&write(1, "/a")), rig.send(&write(2, "/b"))];
    rig.receive(&reply(xids[0], 11));
    assert_eq!(rig.offer(&write(3, "/c")), Offer::Later);
    assert_eq!(rig.member(), Some(first));

    rig.receive(&reply(xids[1], 12));
    rig.attach();
    rig.pass(100);
    assert_eq!(rig.offer(&write(3, "/c")), Offer::Taken);

    let members: Vec<_> = rig.pool.members().collect();
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].name, other);
    assert_eq!(members[0].sessions, 1);
}

/// Regression: rebalancing disconnected local sessions, which no other member accepts.
#[test]
fn a_session_whose_planned_move_is_rejected_returns_and_stays() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();

    // Three more sessions overload the member.
    let mut wires = Wires::default();
    for key in 1..4 {
        let mut other = Session::new(SessionKey(key), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
        let mut cx = Context {
            pool: &mut rig.pool,
            links: &mut wires,
            now: rig.now,
        };
        other.connect(&[], &mut cx, |member| member.name == first);
    }

    rig.pass(2_000);
    rig.call(&read(1, OpCode::GetData, "/a"), 20);
    assert_ne!(rig.member().unwrap(), first);

    rig.receive(&encode(&ConnectResponse::refused(Some(false))));
    rig.attach();
    rig.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
    assert_eq!(rig.member().unwrap(), first);
    assert_eq!(rig.session.close_reason(), None);

    // No further move is planned.
    rig.pass(2_000);
    rig.call(&read(1, OpCode::GetData, "/a"), 20);
    assert_eq!(rig.member().unwrap(), first);
    assert_eq!(rig.session.close_reason(), None);
}

/// Regression: after one lost health connection, every later close counted as a failure.
#[test]
fn a_session_that_was_answered_after_a_lost_health_connection_is_not_taken_back() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.pool.on_check_closed(&rig.member().unwrap(), rig.now);
    rig.pass(2_000);
    rig.call(&read(1, OpCode::GetData, "/a"), 20);
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: a frozen member acted on an abandoned handshake later, which disconnected the client.
#[test]
fn a_session_that_its_own_abandoned_handshake_may_have_displaced_moves_again() {
    for (welcome, expected) in [(RINGKEEPER, None), (ZOOKEEPER, Some(CloseReason::ClosedByMember))] {
        let mut rig = Rig::new(welcome);
        rig.kill_member();
        rig.faults.clear();
        rig.afflict_member(Fault::Frozen);
        rig.pass(1_200);
        rig.attach();
        assert_eq!(rig.session.deadline(), None, "the move has ended");

        rig.run(Session::on_member_closed);
        assert_eq!(rig.session.close_reason(), expected);
    }
}
