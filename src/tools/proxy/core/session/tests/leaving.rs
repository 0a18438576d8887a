//! When a session leaves its member: after a close, because the member hangs, or to even out the load.

use super::*;

/// The time after which a session asks again whether it should move: a quarter of its timeout.
const RECONSIDER_MS: i64 = TIMEOUT_MS as i64 / 4;

#[test]
fn a_session_is_not_taken_back_from_a_member_that_still_serves() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.run(Session::on_member_closed);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: the pool still remembered the refusal, so the proxy took the session back after a deliberate close.
#[test]
fn a_refusal_from_before_a_session_was_accepted_does_not_explain_its_close() {
    let mut fixture = Fixture::new(RINGKEEPER);
    for name in MEMBERS {
        fixture.pool.on_check_closed(name, fixture.now);
    }
    fixture.replace_session();
    fixture.open();
    fixture.run(Session::on_member_closed);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Leaves each member's health check unanswered for `ms`, on a dead connection. The members answer new connections.
fn strand_checks(fixture: &mut Fixture, ms: i64) {
    fixture.faults.extend(MEMBERS.map(|name| (name.into(), Fault::Frozen)));
    fixture.advance(ms);
    fixture.faults.clear();
}

/// Regression: the health check waited for 5 s at a member's previous address, while sessions reached the new one. A
/// session whose connection broke in that time could not move, and its client got neither a reply nor a close.
#[test]
fn a_health_check_that_a_new_session_has_overtaken_is_repeated_when_it_is_overdue() {
    let cases = [
        ("a handshake that is not overdue yet", true, 300),
        ("an overdue handshake", true, 1_500),
        ("a sync that is not overdue yet", false, 300),
        ("an overdue sync", false, 1_500),
    ];
    for (case, was_closed, stranded_ms) in cases {
        let mut fixture = Fixture::new(RINGKEEPER);
        if was_closed {
            for name in MEMBERS {
                fixture.pool.on_check_closed(name, fixture.now);
            }
        }
        strand_checks(&mut fixture, stranded_ms);
        fixture.replace_session();
        fixture.open();

        fixture.advance(Settings::default().check_timeout_ms);
        assert!(fixture.pool.is_ready(), "{case}");
        fixture.run(Session::on_member_closed);
        let close_reason = fixture.session.close_reason();
        assert_eq!(close_reason, Some(CloseReason::ClosedByMember), "{case}");
    }
}

#[test]
fn a_health_check_that_may_be_queued_after_a_session_keeps_its_connection() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let connected_at = fixture.now;
    strand_checks(&mut fixture, TICK_MS);
    fixture.pool.on_session_accepted(MEMBERS[0], connected_at);

    fixture.advance(2 * Settings::default().check_timeout_ms);
    assert!(!fixture.pool.is_ready());
}

/// Regression: the member had recovered when the close arrived, so the close seemed deliberate.
#[test]
fn a_close_that_arrives_after_the_member_has_recovered_moves_the_session() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    fixture.pool.on_check_closed(&first, fixture.now);
    // The member passes several health checks in this time.
    fixture.advance(5 * TICK_MS);
    fixture.run(Session::on_member_closed);
    assert!(fixture.member().is_some_and(|member| member != first));
}

/// Regression: after a quick reboot, the request waited on a dead connection until the client gave up.
#[test]
fn an_overdue_request_moves_its_session_when_the_health_connection_closes() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    // A reply is overdue after half of the check timeout, 350 ms, which passes at the last tick below.
    fixture.send(&write(1, "/a"));
    fixture.advance(300);
    fixture.pool.on_check_closed(&first, fixture.now);
    fixture.advance(TICK_MS);
    assert!(fixture.member().is_some_and(|member| member != first));
}

/// Regression: nothing woke the session until the retry pause and the check timeout had both passed.
#[test]
fn a_member_that_hangs_after_closing_its_health_connection_is_left_within_the_check_timeout() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    fixture.pool.on_check_closed(&first, fixture.now);
    fixture.inject_fault(Fault::Frozen);
    fixture.send(&write(1, "/a"));

    fixture.advance(Settings::default().check_timeout_ms);
    assert!(fixture.member().is_some_and(|member| member != first));
}

/// Regression: the member had rebooted before the request was overdue, and nothing woke the session afterwards.
#[test]
fn a_request_that_becomes_overdue_after_the_member_has_recovered_moves_its_session() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    fixture.pool.on_check_closed(&first, fixture.now);
    fixture.advance(TICK_MS);
    fixture.send(&write(1, "/a"));

    fixture.advance(300);
    assert_eq!(fixture.member().unwrap(), first, "the request is not overdue yet");
    fixture.advance(TICK_MS);
    assert!(fixture.member().is_some_and(|member| member != first));
}

#[test]
fn a_lost_health_connection_causes_no_early_move_while_all_members_are_frozen() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    fixture.faults.extend(MEMBERS.map(|name| (name.into(), Fault::Frozen)));
    fixture.advance(TICK_MS);
    fixture.pool.on_check_closed(&first, fixture.now);
    fixture.send(&write(1, "/a"));

    fixture.advance(Settings::default().check_timeout_ms);
    assert_eq!(fixture.member(), Some(first));
}

#[test]
fn sessions_leave_a_frozen_member_only_if_another_answers() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member();
    fixture.faults.extend(MEMBERS.map(|name| (name.into(), Fault::Frozen)));
    // This is several times the check timeout.
    fixture.advance(3_000);
    assert_eq!(fixture.member(), first);
}

#[test]
fn sessions_leave_a_frozen_member_after_the_check_timeout() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member();
    fixture.inject_fault(Fault::Frozen);
    fixture.advance(Settings::default().check_timeout_ms);
    assert_eq!(fixture.member(), first);

    fixture.advance(TICK_MS);
    assert!(fixture.member().is_some());
    assert_ne!(fixture.member(), first);
}

#[test]
fn a_planned_move_waits_for_the_outstanding_replies() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    let other = MEMBERS.into_iter().find(|name| **name != *first).unwrap();
    fixture.pool.set_members(&[(other, 1)], fixture.now);
    fixture.advance(RECONSIDER_MS);

    let xids = [fixture.send(&write(1, "/a")), fixture.send(&write(2, "/b"))];
    fixture.receive(&reply(xids[0], WELCOME_ZXID + 1));
    assert_eq!(fixture.offer(&write(3, "/c")), Offer::Later);
    assert_eq!(fixture.member(), Some(first));

    fixture.receive(&reply(xids[1], WELCOME_ZXID + 2));
    fixture.attach();
    fixture.advance(TICK_MS);
    assert_eq!(fixture.offer(&write(3, "/c")), Offer::Taken);

    let members: Vec<_> = fixture.pool.members().collect();
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].name, other);
    assert_eq!(members[0].sessions, 1);
}

/// Connects three more sessions to the member `name`, so that the pool wants to move a session away from it.
fn overload_member(fixture: &mut Fixture, name: &str) {
    let mut links = RecordedLinks::default();
    for key in 1..=3 {
        let mut session = Session::new(SessionKey(key), CLIENT_ADDRESS, &mut fixture.pool, fixture.now);
        let mut cx = Context {
            pool: &mut fixture.pool,
            links: &mut links,
            now: fixture.now,
        };
        session.connect(&[], &mut cx, |member| *member.name == *name);
    }
}

/// Regression: rebalancing disconnected local sessions, which no other member accepts.
#[test]
fn a_session_whose_planned_move_is_rejected_returns_and_stays() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member().unwrap();
    overload_member(&mut fixture, &first);

    fixture.advance(RECONSIDER_MS);
    fixture.call(&read(1, OpCode::GetData, "/a"), REPLY_ZXID);
    assert_ne!(fixture.member().unwrap(), first);

    let refusal = ConnectResponse::refused(Some(false));
    fixture.receive(&encode(&refusal));
    fixture.attach();
    fixture.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
    assert_eq!(fixture.member().unwrap(), first);
    assert_eq!(fixture.session.close_reason(), None);

    // No further move is planned.
    fixture.advance(RECONSIDER_MS);
    fixture.call(&read(1, OpCode::GetData, "/a"), REPLY_ZXID);
    assert_eq!(fixture.member().unwrap(), first);
    assert_eq!(fixture.session.close_reason(), None);
}

/// Regression: after one lost health connection, every later close counted as a failure.
#[test]
fn a_session_that_was_answered_after_a_lost_health_connection_is_not_taken_back() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let member = fixture.member().unwrap();
    fixture.pool.on_check_closed(&member, fixture.now);
    fixture.advance(RECONSIDER_MS);
    fixture.call(&read(1, OpCode::GetData, "/a"), REPLY_ZXID);
    fixture.run(Session::on_member_closed);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: a frozen member acted on an abandoned handshake later, which disconnected the client.
#[test]
fn a_session_that_its_own_abandoned_handshake_may_have_displaced_moves_again() {
    let cases = [
        ("Ringkeeper", RINGKEEPER, None),
        ("ZooKeeper", ZOOKEEPER, Some(CloseReason::ClosedByMember)),
    ];
    for (case, welcome, close_reason) in cases {
        let mut fixture = Fixture::new(welcome);
        fixture.start_move_to_frozen_member();
        // The frozen member fails its check within this time, so the move abandons the handshake with it.
        fixture.advance(1_200);
        fixture.attach();
        assert_eq!(fixture.session.deadline(), None, "{case}: the move has ended");

        fixture.run(Session::on_member_closed);
        assert_eq!(fixture.session.close_reason(), close_reason, "{case}");
    }
}
