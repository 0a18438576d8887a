//! The limits of a session: what it may hold, how long a move may take, and when it cannot move.

use super::*;

#[test]
fn a_silent_client_is_not_kept_alive_by_a_move() {
    let mut fixture = Fixture::new(RINGKEEPER);
    // This is more than two thirds of the session timeout.
    fixture.advance(6_000);
    fixture.kill_member();
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::ClientSilent));
}

#[test]
fn a_move_ends_a_quarter_of_the_timeout_after_the_oldest_request() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.send(&write(1, "/a"));
    fixture.advance(500);
    fixture.kill_member();

    // A quarter of the timeout is 2 s, of which 500 ms have passed.
    fixture.advance(1_400);
    assert_eq!(fixture.session.close_reason(), None);

    fixture.advance(100);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::TimedOut));
}

#[test]
fn a_sasl_session_stays_on_a_frozen_member_until_it_must_close() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member();
    let empty_token = 0;
    let sasl = frames::request(1, OpCode::Sasl.to_wire(), &empty_token);
    fixture.call(&sasl, 0);
    fixture.inject_fault(Fault::Frozen);
    // The session is held for 2 s from when the member has failed its check, which takes 800 ms.
    fixture.advance(2_000);
    assert_eq!(fixture.member(), first);

    fixture.advance(1_000);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::NotMovable));
}

#[test]
fn a_session_beyond_a_memory_limit_is_served_but_does_not_move() {
    let settings = Settings {
        watch_bytes_max: 100,
        ..Settings::default()
    };
    for request in [auth(&[0; AUTH_BYTES_MAX]), read(1, OpCode::GetData, &"/a".repeat(50))] {
        let mut fixture = Fixture::with_settings(RINGKEEPER, settings.clone());
        fixture.call(&request, REPLY_ZXID);
        fixture.call(&write(2, "/a"), 21);
        fixture.kill_member();
        assert!(fixture.session.close_reason().is_some());
    }
}

#[test]
fn unanswered_requests_are_bounded_in_number_and_size() {
    for (path_len, expected) in [(1, REQUESTS_MAX), (BYTES_MAX / 2, 2)] {
        let mut fixture = Fixture::new(RINGKEEPER);
        let request = write(1, &"/".repeat(path_len));
        for _ in 0..expected {
            assert_eq!(fixture.offer(&request), Offer::Taken);
        }
        assert_eq!(fixture.offer(&request), Offer::Later);
    }
}
