//! How a move restores watches, and from which zxid it asks for events.

use super::*;

/// Regression: the replay began at the last reply. A watch that its member had ended for lack of permission fired
/// again, with an older change than the last event.
#[test]
fn a_replay_begins_with_the_transaction_of_the_last_event() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.call(&read(1, OpCode::GetData, "/hidden"), 20);
    rig.call(&read(2, OpCode::GetData, "/fired"), 20);
    rig.receive(&event(30, CHANGED, "/fired"));
    rig.kill_member();
    let sent = rig.attach();
    assert_eq!(resume_request(&sent[0]).watches.relative_zxid, 29);
}

#[test]
fn a_partly_delivered_transaction_is_completed_without_repeats() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.call(&watch_recursively(), 20);
    let events = [
        event(30, CHANGED, "/a"),
        event(30, CHANGED, "/a"),
        event(30, CHANGED, "/b"),
    ];
    rig.receive(&events[0]);

    rig.kill_member();
    let sent = rig.attach();
    assert_eq!(resume_request(&sent[0]).watches.relative_zxid, 29);

    for event in &events {
        rig.receive(event);
    }
    assert_eq!(rig.wires.to_client, events);
}

#[test]
fn zookeeper_gets_the_one_shot_watches_and_a_deletion_is_reported_once() {
    let mut rig = Rig::new(ZOOKEEPER);
    rig.call(&read(1, OpCode::Exists, "/found"), 20);
    rig.call(&read(2, OpCode::GetChildren, "/found"), 20);
    rig.call(&read(3, OpCode::GetData, "/fired"), 20);
    rig.send(&read(4, OpCode::Exists, "/missing"));
    rig.receive(&error_reply(4, 21, Code::NoNode));
    rig.receive(&event(22, CHANGED, "/fired"));
    rig.wires.to_client.clear();
    rig.kill_member();

    let list = |path: &'static str| Some(vec![Some(path.into())]);
    let watches = SetWatches {
        relative_zxid: 21,
        data_watches: list("/found"),
        exist_watches: list("/missing"),
        child_watches: list("/found"),
    };
    let expected = frames::request(xid::SET_WATCHES, OpCode::SetWatches.to_wire(), &watches);
    assert_eq!(rig.attach(), [expected]);

    for _ in 0..2 {
        rig.receive(&event(-1, DELETED, "/found"));
    }
    assert_eq!(rig.wires.to_client, [event(-1, DELETED, "/found")]);
}

#[test]
fn many_watches_are_restored_in_batches() {
    let mut rig = Rig::new(RINGKEEPER);
    for number in 0..300 {
        rig.call(&read(1, OpCode::GetData, &format!("/{number:0999}")), 20);
    }
    rig.kill_member();
    let sent = rig.attach();
    assert!(sent.iter().all(|frame| frame.len() < BATCH_BYTES_MAX + 100));

    let requests: Vec<_> = sent.iter().map(|frame| resume_request(frame)).collect();
    let watch_count = |request: &ResumeRequest<'_>| request.watches.data_watches.as_ref().map_or(0, Vec::len);
    let watch_counts: Vec<usize> = requests.iter().map(watch_count).collect();
    assert_eq!(watch_counts, [130, 130, 40]);

    let last_flags: Vec<bool> = requests.iter().map(|request| request.is_last).collect();
    assert_eq!(last_flags, [false, false, true]);
}

/// Regression: the replay began before the auth packet, and reported changes that the client had no right to see.
#[test]
fn a_replay_begins_after_the_last_auth_packet_or_the_connection_closes() {
    for is_probe_answered in [true, false] {
        let mut rig = Rig::new(RINGKEEPER);
        rig.call(&watch_recursively(), 20);
        rig.send(&auth(b"a"));
        rig.receive(&reply(xid::AUTH, 0));
        if is_probe_answered {
            rig.receive(&reply(PROBE_XID, 30));
        }

        rig.kill_member();
        assert_eq!(rig.wires.to_client, [reply(xid::AUTH, 0)]);

        if is_probe_answered {
            let sent = rig.attach();
            assert_eq!(resume_request(&sent[0]).watches.relative_zxid, 30);
        } else {
            assert_eq!(rig.session.close_reason(), Some(CloseReason::NoHistory));
        }
    }
}
