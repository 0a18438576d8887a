//! What a move does with writes that are unanswered.

use super::*;

/// The zxid of a session's first write.
const FIRST_WRITE_ZXID: i64 = WELCOME_ZXID + 1;

#[test]
fn an_applied_write_gets_its_reply_and_the_rest_are_sent_again() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let xids = [fixture.send(&write(1, "/a")), fixture.send(&write(1, "/b"))];
    assert_ne!(xids[0], xids[1]);

    fixture.send(&read(2, OpCode::GetData, "/c"));
    let unanswered = fixture.links.to_member.clone();
    fixture.kill_member();
    assert_eq!(fixture.offer(&read(3, OpCode::GetData, "/d")), Offer::Later);

    let sent = fixture.attach();
    assert_eq!(header(&sent[0]).op, RESUME_OP);

    let resume = resume_request(&sent[0]);
    assert_eq!(resume.results_after, WELCOME_ZXID);
    assert_eq!(resume.write_xids, xids);

    fixture.receive(&reply(xids[0], FIRST_WRITE_ZXID));
    fixture.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
    assert_eq!(fixture.links.to_client, [reply(1, FIRST_WRITE_ZXID)]);

    let new_xid = header(&fixture.links.to_member[0]).xid;
    assert!(!xids.contains(&new_xid));
    assert_eq!(fixture.links.to_member, [write(new_xid, "/b"), unanswered[2].clone()]);
}

#[test]
fn a_write_waits_for_earlier_reads_or_else_its_move_closes_the_connection() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.send(&read(1, OpCode::GetData, "/a"));
    assert_eq!(fixture.offer(&write(2, "/a")), Offer::Later);

    let settings = Settings {
        pipelines_writes: true,
        ..Settings::default()
    };
    let mut fixture = Fixture::with_settings(RINGKEEPER, settings);
    fixture.send(&read(1, OpCode::GetData, "/a"));
    let xid = fixture.send(&write(2, "/a"));
    fixture.kill_member();
    fixture.attach();
    fixture.receive(&reply(xid, FIRST_WRITE_ZXID));
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::OutOfOrder));
    assert!(fixture.links.to_client.is_empty());
}

#[test]
fn zookeeper_cannot_take_a_write_in_flight_or_a_persistent_watch() {
    let mut writer = Fixture::new(ZOOKEEPER);
    let mut watcher = Fixture::new(ZOOKEEPER);
    writer.send(&write(1, "/a"));
    watcher.call(&watch_recursively(), REPLY_ZXID);
    for (case, mut fixture) in [("a write in flight", writer), ("a persistent watch", watcher)] {
        fixture.kill_member();
        assert_eq!(fixture.session.close_reason(), Some(CloseReason::NoHistory), "{case}");
    }
}

#[test]
fn a_gap_older_than_the_history_closes_the_connection() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.send(&write(1, "/a"));
    fixture.kill_member();
    fixture.attach();

    fixture.receive(&error_reply(xid::SET_WATCHES, MEMBER_ZXID, Code::SystemError));

    assert_eq!(fixture.session.close_reason(), Some(CloseReason::NoHistory));
    assert!(fixture.links.to_client.is_empty());
}

/// Moves the session, and returns the zxid after which the next member is to search for the results of writes.
fn results_after(fixture: &mut Fixture) -> i64 {
    fixture.kill_member();
    let sent = fixture.attach();
    resume_request(&sent[0]).results_after
}

/// Regression: the search began after the zxid of the last reply. A reply can carry the zxid of the next write, so the
/// search missed that write, and the write was applied twice.
#[test]
fn results_are_searched_from_before_the_oldest_write_was_sent() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let first = fixture.send(&write(1, "/a"));
    fixture.send(&write(2, "/b"));
    fixture.receive(&reply(first, FIRST_WRITE_ZXID + 1));
    assert_eq!(results_after(&mut fixture), WELCOME_ZXID);
}

#[test]
fn a_quiet_client_needs_history_only_from_the_last_health_check() {
    let mut fixture = Fixture::new(RINGKEEPER);
    let checked_zxid = 90;
    fixture.checked_zxid = checked_zxid;
    fixture.advance(TICK_MS);
    fixture.send(&write(1, "/a"));
    assert_eq!(results_after(&mut fixture), checked_zxid);
}

/// Completes a move whose new member finds no results, so that the proxy repeats the unanswered writes.
fn move_and_repeat_writes(fixture: &mut Fixture) {
    fixture.run(|session, cx| session.start_move(MoveCause::MemberClosed, None, cx));
    fixture.attach();
    fixture.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
}

/// Regression: the first move went to a follower of a deposed ZooKeeper leader. The second move asked only for the
/// result of the repeated copy of a write, and not for the result of the original.
#[test]
fn a_move_asks_for_every_copy_of_a_write_and_their_number_is_bounded() {
    // After one repeat, the next move still finds the result of the original.
    let mut fixture = Fixture::new(RINGKEEPER);
    let original_xid = fixture.send(&write(1, "/a"));
    move_and_repeat_writes(&mut fixture);
    fixture.kill_member();
    let sent = fixture.attach();
    assert!(resume_request(&sent[0]).write_xids.contains(&original_xid));

    let write_zxid = MEMBER_ZXID + 1;
    fixture.receive(&reply(original_xid, write_zxid));
    fixture.receive(&reply(xid::SET_WATCHES, write_zxid));
    assert_eq!(fixture.links.to_client, [reply(1, write_zxid)]);
    assert!(fixture.links.to_member.is_empty());

    // After the most repeats, the session cannot move again.
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.send(&write(1, "/a"));
    for _ in 0..REPEATS_MAX {
        move_and_repeat_writes(&mut fixture);
    }
    fixture.kill_member();
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::NotMovable));
}
