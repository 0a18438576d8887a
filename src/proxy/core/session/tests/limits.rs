//! The limits of a session: what it may hold, how long a move may take, and when it cannot move.

use super::*;

#[test]
fn a_silent_client_is_not_kept_alive_by_a_move() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.pass(6_000);
    rig.kill_member();
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClientSilent));
}

#[test]
fn a_move_ends_a_quarter_of_the_timeout_after_the_oldest_request() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&write(1, "/a"));
    rig.pass(500);
    rig.kill_member();
    rig.pass(1_400);
    assert_eq!(rig.session.close_reason(), None);

    rig.pass(100);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::TimedOut));
}

#[test]
fn a_sasl_session_stays_on_a_frozen_member_until_it_must_close() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.call(&frames::request(1, OpCode::Sasl.to_wire(), &0), 0);
    rig.afflict_member(Fault::Frozen);
    rig.pass(2_000);
    assert_eq!(rig.member(), first);

    rig.pass(1_000);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::NotMovable));
}

#[test]
fn a_session_beyond_a_memory_limit_is_served_but_does_not_move() {
    let settings = Settings {
        watch_bytes_max: 100,
        ..Settings::default()
    };
    for request in [auth(&[0; AUTH_BYTES_MAX]), read(1, OpCode::GetData, &"/a".repeat(50))] {
        let mut rig = Rig::with(RINGKEEPER, settings.clone());
        rig.call(&request, 20);
        rig.call(&write(2, "/a"), 21);
        rig.kill_member();
        assert!(rig.session.close_reason().is_some());
    }
}

#[test]
fn unanswered_requests_are_bounded_in_number_and_size() {
    for (path_len, expected) in [(1, REQUESTS_MAX), (BYTES_MAX / 2, 2)] {
        let mut rig = Rig::new(RINGKEEPER);
        let request = write(1, &"/".repeat(path_len));
        for _ in 0..expected {
            assert_eq!(rig.offer(&request), Offer::Taken);
        }
        assert_eq!(rig.offer(&request), Offer::Later);
    }
}
