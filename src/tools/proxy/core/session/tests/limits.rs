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

/// Regression: a move ended after a quarter of the timeout, so a short fault of all members disconnected the client.
#[test]
fn a_move_ends_shortly_before_the_client_gives_up() {
    // The timeout is 8 s. A request may wait for 2 s, or until 4.8 s after the last reply.
    for (idle_ms, wait_ms) in [(0, 4_800), (2_000, 2_800), (4_000, 2_000)] {
        let mut fixture = Fixture::new(RINGKEEPER);
        fixture.advance(idle_ms);
        fixture.send(&write(1, "/a"));
        fixture.advance(500);
        fixture.kill_member();

        fixture.advance(wait_ms - 600);
        assert_eq!(fixture.session.close_reason(), None);

        fixture.advance(100);
        assert_eq!(fixture.session.close_reason(), Some(CloseReason::TimedOut));
    }
}

#[test]
fn a_sasl_session_stays_on_a_frozen_member_until_it_must_close() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.member();
    let empty_token = 0;
    let sasl = frames::request(1, OpCode::Sasl.to_wire(), &empty_token);
    fixture.call(&sasl, 0);
    fixture.inject_fault(Fault::Frozen);
    // The member fails its check after 800 ms. The proxy holds the session until 4.8 s after its last reply.
    fixture.advance(4_000);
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
    let long_path = "/a".repeat(50);
    let cases = [
        ("a large auth packet", auth(&[0; AUTH_BYTES_MAX])),
        ("a watch on a long path", read(1, OpCode::GetData, &long_path)),
    ];

    for (case, request) in cases {
        let mut fixture = Fixture::with_settings(RINGKEEPER, settings.clone());
        fixture.call(&request, REPLY_ZXID);
        fixture.call(&write(2, "/a"), REPLY_ZXID + 1);
        fixture.kill_member();
        assert!(fixture.session.close_reason().is_some(), "{case}");
    }
}

#[test]
fn unanswered_requests_are_bounded_in_number_and_size() {
    let small_write = write(1, "/");
    let large_write = write(1, &"/".repeat(BYTES_MAX / 2));
    let cases = [
        ("the limit on the number", small_write, REQUESTS_MAX),
        ("the limit on the size", large_write, 2),
    ];

    for (case, request, accepted_count) in cases {
        let mut fixture = Fixture::new(RINGKEEPER);
        for index in 0..accepted_count {
            assert_eq!(fixture.offer(&request), Offer::Taken, "{case}: request {index}");
        }
        assert_eq!(fixture.offer(&request), Offer::Later, "{case}");
    }
}
