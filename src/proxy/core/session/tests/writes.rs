//! What a move does with writes that are unanswered.

use super::*;

#[test]
fn an_applied_write_gets_its_reply_and_the_rest_are_sent_again() {
    let mut rig = Rig::new(RINGKEEPER);
    let xids = [rig.send(&write(1, "/a")), rig.send(&write(1, "/b"))];
    assert_ne!(xids[0], xids[1]);

    rig.send(&read(2, OpCode::GetData, "/c"));
    let unanswered = rig.wires.to_member.clone();
    rig.kill_member();
    assert_eq!(rig.offer(&read(3, OpCode::GetData, "/d")), Offer::Later);

    let sent = rig.attach();
    assert_eq!(header(&sent[0]).op, RESUME_OP);

    let resume = resume_request(&sent[0]);
    assert_eq!(resume.results_after, 10);
    assert_eq!(resume.write_xids, xids);

    rig.receive(&reply(xids[0], 11));
    rig.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
    assert_eq!(rig.wires.to_client, [reply(1, 11)]);

    let new_xid = header(&rig.wires.to_member[0]).xid;
    assert!(!xids.contains(&new_xid));
    assert_eq!(rig.wires.to_member, [write(new_xid, "/b"), unanswered[2].clone()]);
}

#[test]
fn a_write_waits_for_earlier_reads_or_else_its_move_closes_the_connection() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&read(1, OpCode::GetData, "/a"));
    assert_eq!(rig.offer(&write(2, "/a")), Offer::Later);

    let settings = Settings {
        pipelines_writes: true,
        ..Settings::default()
    };
    let mut rig = Rig::with(RINGKEEPER, settings);
    rig.send(&read(1, OpCode::GetData, "/a"));
    let xid = rig.send(&write(2, "/a"));
    rig.kill_member();
    rig.attach();
    rig.receive(&reply(xid, 11));
    assert_eq!(rig.session.close_reason(), Some(CloseReason::OutOfOrder));
    assert!(rig.wires.to_client.is_empty());
}

#[test]
fn zookeeper_cannot_take_a_write_in_flight_or_a_persistent_watch() {
    let mut writer = Rig::new(ZOOKEEPER);
    let mut watcher = Rig::new(ZOOKEEPER);
    writer.send(&write(1, "/a"));
    watcher.call(&watch_recursively(), 20);
    for mut rig in [writer, watcher] {
        rig.kill_member();
        assert_eq!(rig.session.close_reason(), Some(CloseReason::NoHistory));
    }
}

#[test]
fn a_gap_older_than_the_history_closes_the_connection() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&write(1, "/a"));
    rig.kill_member();
    rig.attach();

    rig.receive(&error_reply(xid::SET_WATCHES, MEMBER_ZXID, Code::SystemError));

    assert_eq!(rig.session.close_reason(), Some(CloseReason::NoHistory));
    assert!(rig.wires.to_client.is_empty());
}

/// Moves the session, and returns the zxid after which the next member is to search for the results of writes.
fn results_after(rig: &mut Rig) -> i64 {
    rig.kill_member();
    let sent = rig.attach();
    resume_request(&sent[0]).results_after
}

/// Regression: the search began after the last reply, whose zxid can be that of the next write, which was then applied
/// twice.
#[test]
fn results_are_searched_from_before_the_oldest_write_was_sent() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.send(&write(1, "/a"));
    rig.send(&write(2, "/b"));
    rig.receive(&reply(first, 12));
    assert_eq!(results_after(&mut rig), 10);
}

#[test]
fn a_quiet_client_needs_history_only_from_the_last_health_check() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.checked_zxid = 90;
    rig.pass(100);
    rig.send(&write(1, "/a"));
    assert_eq!(results_after(&mut rig), 90);
}

/// Regression: the first move went to a member of a deposed ZooKeeper leader. The second asked only for the repeated
/// copy.
#[test]
fn a_move_asks_for_every_copy_of_a_write_and_their_number_is_bounded() {
    for moves in [1, REPEATS_MAX] {
        let mut rig = Rig::new(RINGKEEPER);
        let first_xid = rig.send(&write(1, "/a"));
        for _ in 0..moves {
            rig.run(|session, cx| session.start_move(MoveCause::MemberClosed, None, cx));
            rig.attach();
            rig.receive(&reply(xid::SET_WATCHES, MEMBER_ZXID));
        }

        rig.kill_member();
        if moves == REPEATS_MAX {
            assert_eq!(rig.session.close_reason(), Some(CloseReason::NotMovable));
            continue;
        }

        let sent = rig.attach();
        assert!(resume_request(&sent[0]).write_xids.contains(&first_xid));

        rig.receive(&reply(first_xid, 101));
        rig.receive(&reply(xid::SET_WATCHES, 101));
        assert_eq!(rig.wires.to_client, [reply(1, 101)]);
        assert!(rig.wires.to_member.is_empty());
    }
}
