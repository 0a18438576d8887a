//! What a move does with writes that are unanswered.

use proto::record::{
    Create2Response, CreateRequest, CreateResponse, MultiOp, MultiRequest, MultiResponse, MultiResult, Stat,
};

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

fn created(path: &str) -> MultiResult<'_> {
    MultiResult::Create(CreateResponse { path: path.into() })
}

/// Moves a session during a multi, which creates `/a` with `create` and `/b` with `second_op`. The new member replays
/// both as plain creates, and appends `stats`.
fn replay_two_creates(second_op: fn(CreateRequest<'static>) -> MultiOp<'static>, stats: &[Stat]) -> Fixture {
    let create = |path: &'static str| CreateRequest {
        path: Some(path.into()),
        data: None,
        acl: None,
        flags: 0,
    };
    let ops = vec![MultiOp::Create(create("/a")), second_op(create("/b"))];
    let mut fixture = Fixture::new(RINGKEEPER);
    let xid = fixture.send(&frames::request(1, OpCode::Multi.to_wire(), &MultiRequest { ops }));
    fixture.kill_member();
    let sent = fixture.attach();
    assert!(resume_request(&sent[0]).wants_stats);

    let mut frame = multi_reply(xid, vec![created("/a"), created("/b")]);
    frame.extend(stats.iter().flat_map(encode));
    fixture.receive(&frame);
    fixture
}

fn multi_reply(xid: i32, results: Vec<MultiResult<'_>>) -> Vec<u8> {
    [reply(xid, FIRST_WRITE_ZXID), encode(&MultiResponse { results })].concat()
}

/// Regression: an ensemble logs a create2 in a multi as a plain create, so its replayed result had no stat.
#[test]
fn only_a_create2_in_a_replayed_multi_gets_its_stat() {
    let stats = [1, 2].map(|data_length| Stat {
        data_length,
        ..Stat::default()
    });
    let fixture = replay_two_creates(MultiOp::Create2, &stats);

    let second = MultiResult::Create2(Create2Response {
        path: "/b".into(),
        stat: stats[1],
    });
    assert_eq!(fixture.links.to_client, [multi_reply(1, vec![created("/a"), second])]);
}

#[test]
fn an_older_member_closes_the_connection_only_if_a_stat_is_needed() {
    let fixture = replay_two_creates(MultiOp::Create2, &[]);
    assert_eq!(fixture.session.close_reason(), Some(CloseReason::NoHistory));
    assert!(fixture.links.to_client.is_empty());

    let fixture = replay_two_creates(MultiOp::Create, &[]);
    let expected = multi_reply(1, vec![created("/a"), created("/b")]);
    assert_eq!(fixture.links.to_client, [expected]);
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
