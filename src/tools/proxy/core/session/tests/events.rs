//! How a move restores watches, and from which zxid it asks for events.

use super::*;

/// The zxid of a change after the last reply.
const EVENT_ZXID: i64 = 30;
/// The zxid of an event that setWatches reports.
const NO_ZXID: i64 = -1;

/// Regression: the replay began at the last reply. A watch that its member had ended for lack of permission fired
/// again, with an older change than the last event.
#[test]
fn a_replay_begins_with_the_transaction_of_the_last_event() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.call(&read(1, OpCode::GetData, "/hidden"), REPLY_ZXID);
    fixture.call(&read(2, OpCode::GetData, "/fired"), REPLY_ZXID);
    fixture.receive(&event(EVENT_ZXID, CHANGED, "/fired"));
    fixture.kill_member();
    let sent = fixture.attach();
    assert_eq!(resume_request(&sent[0]).watches.relative_zxid, EVENT_ZXID - 1);
}

#[test]
fn a_partly_delivered_transaction_is_completed_without_repeats() {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.call(&watch_recursively(), REPLY_ZXID);
    let events = [
        event(EVENT_ZXID, CHANGED, "/a"),
        event(EVENT_ZXID, CHANGED, "/a"),
        event(EVENT_ZXID, CHANGED, "/b"),
    ];
    fixture.receive(&events[0]);

    fixture.kill_member();
    let sent = fixture.attach();
    assert_eq!(resume_request(&sent[0]).watches.relative_zxid, EVENT_ZXID - 1);

    for event in &events {
        fixture.receive(event);
    }
    assert_eq!(fixture.links.to_client, events);
}

#[test]
fn zookeeper_gets_the_one_shot_watches_and_a_deletion_is_reported_once() {
    let mut fixture = Fixture::new(ZOOKEEPER);
    fixture.call(&read(1, OpCode::Exists, "/found"), REPLY_ZXID);
    fixture.call(&read(2, OpCode::GetChildren, "/found"), REPLY_ZXID);
    fixture.call(&read(3, OpCode::GetData, "/fired"), REPLY_ZXID);
    fixture.send(&read(4, OpCode::Exists, "/missing"));
    let last_reply_zxid = REPLY_ZXID + 1;
    fixture.receive(&error_reply(4, last_reply_zxid, Code::NoNode));
    fixture.receive(&event(last_reply_zxid + 1, CHANGED, "/fired"));
    fixture.links.to_client.clear();
    fixture.kill_member();

    let list = |path: &'static str| Some(vec![Some(path.into())]);
    let watches = SetWatches {
        relative_zxid: last_reply_zxid,
        data_watches: list("/found"),
        exist_watches: list("/missing"),
        child_watches: list("/found"),
    };
    let expected = frames::request(xid::SET_WATCHES, OpCode::SetWatches.to_wire(), &watches);
    assert_eq!(fixture.attach(), [expected]);

    // The member reports the deletion for the data watch, and again for the child watch.
    for _ in 0..2 {
        fixture.receive(&event(NO_ZXID, DELETED, "/found"));
    }
    assert_eq!(fixture.links.to_client, [event(NO_ZXID, DELETED, "/found")]);
}

#[test]
fn many_watches_are_restored_in_batches() {
    let mut fixture = Fixture::new(RINGKEEPER);
    // Each path has 1,000 bytes, so 130 fit into one batch.
    for number in 0..300 {
        fixture.call(&read(1, OpCode::GetData, &format!("/{number:0999}")), REPLY_ZXID);
    }
    fixture.kill_member();
    let sent = fixture.attach();
    let overhead_max = 100; // The request's header and its other fields.
    assert!(sent.iter().all(|frame| frame.len() < BATCH_BYTES_MAX + overhead_max));

    let requests: Vec<_> = sent.iter().map(|frame| resume_request(frame)).collect();
    let watch_count = |request: &ResumeRequest<'_>| request.watches.data_watches.as_ref().map_or(0, Vec::len);
    let watch_counts: Vec<usize> = requests.iter().map(watch_count).collect();
    assert_eq!(watch_counts, [130, 130, 40]);

    let last_flags: Vec<bool> = requests.iter().map(|request| request.is_last).collect();
    assert_eq!(
        last_flags,
        [false, false, true],
        "only the third batch is marked as the last"
    );
}

/// Returns a fixture with a recursive watch, whose member has accepted an auth packet but not yet answered the probe
/// that follows it.
fn fixture_after_auth() -> Fixture {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.call(&watch_recursively(), REPLY_ZXID);
    fixture.send(&auth(b"a"));
    fixture.receive(&reply(xid::AUTH, 0));
    fixture
}

/// Regression: the replay began before the auth packet, and reported changes that the client had no right to see.
#[test]
fn a_replay_begins_after_the_last_auth_packet_or_the_connection_closes() {
    // The reply to the probe gives the proxy a zxid after the auth packet.
    let probe_zxid = REPLY_ZXID + 10;
    let mut probed = fixture_after_auth();
    probed.receive(&reply(PROBE_XID, probe_zxid));
    probed.kill_member();
    assert_eq!(probed.links.to_client, [reply(xid::AUTH, 0)]);
    let sent = probed.attach();
    assert_eq!(resume_request(&sent[0]).watches.relative_zxid, probe_zxid);

    // Without that reply, the proxy knows no zxid at which a replay may begin.
    let mut unprobed = fixture_after_auth();
    unprobed.kill_member();
    assert_eq!(unprobed.links.to_client, [reply(xid::AUTH, 0)]);
    assert_eq!(unprobed.session.close_reason(), Some(CloseReason::NoHistory));
}
