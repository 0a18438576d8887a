//! Tests of writes on their way to the replica and back.

use proto::record::{GetDataResponse, SyncRequest};

use super::*;

#[test]
fn answers_keep_the_order_of_requests_when_a_refusal_overtakes_a_commit() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    let first = harness.send_create(&mut client, 1, "/a");
    let second = harness.send_create(&mut client, 2, "/a/b/c");
    harness.send(&mut client, 3, &get_data("/a"));

    harness.deliver(ToFrontend::Refused(client.id, second.request_id, Code::SystemError));
    assert!(client.replies().is_empty(), "the first has no answer yet");

    harness.commit_create(&client, first, "/a");
    assert_eq!(client.reply_xids(), [1, 2, 3]);
}

#[test]
fn a_read_after_a_write_waits_for_it_and_sees_it() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut reader = harness.connect();
    let reply_to = harness.send_create(&mut writer, 1, "/a");
    harness.send(&mut writer, 2, &get_data("/a"));
    assert!(writer.replies().is_empty(), "the write is not committed");

    // A client without pending writes does not wait.
    harness.send(&mut reader, 1, &get_data("/a"));
    assert_eq!(reader.xids_and_errors(), [(1, Code::NoNode.to_i32())]);

    harness.commit_create(&writer, reply_to, "/a");
    let read = writer.replies().pop().expect("two answers");
    assert_eq!(read.header.xid, 2);
    assert_eq!(read.header.err, OK);
    let found: GetDataResponse<'_> = proto::jute::decode(&read.record).expect("a znode");
    assert_eq!(found.data, Some(DATA));
}

#[test]
fn a_session_is_kept_alive_while_its_connection_is_paused() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    harness.frontend.context.shared.log_pressure.set_behind(true);
    harness.send(&mut client, 1, &create("/a"));
    assert!(harness.to_replica.pop().is_none(), "the write is not read");

    let mut a_minute_later = Now::read();
    a_minute_later.monotonic = a_minute_later.monotonic.plus(60_000);
    harness.frontend.check_connections(a_minute_later);

    match harness.to_replica.pop() {
        Some(ToReplica::Touch(session)) => assert_eq!(session, client.session),
        other => panic!("expected a touch, got {other:?}"),
    }
}

#[test]
fn the_auditor_forgets_finished_writes() {
    let mut harness = Harness::with(&["zookeeper.audit.enable=true"]);
    let mut client = harness.connect();
    let committed = harness.send_create(&mut client, 1, "/1");
    let refused = harness.send_create(&mut client, 2, "/2");
    let dropped = harness.send_create(&mut client, 3, "/3");
    assert_eq!(harness.frontend.output.audit.pending_count(), 3);

    harness.commit_create(&client, committed, "/1");
    harness.deliver(ToFrontend::Refused(client.id, refused.request_id, Code::SystemError));
    harness.deliver(ToFrontend::Dropped(client.id, dropped.request_id));

    assert_eq!(harness.frontend.output.audit.pending_count(), 0);
}

/// A leader can fail after it has proposed a write, but before it has answered the sync that preceded it.
#[test]
fn a_read_between_an_unanswered_sync_and_a_write_does_not_see_the_write() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    let sync = Request::Sync(SyncRequest { path: Some("/".into()) });
    let exists = Request::Exists(ExistsRequest {
        path: "/a".into(),
        watch: false,
    });
    harness.send(&mut client, 1, &sync);
    harness.send(&mut client, 2, &exists);
    harness.discard_replica_messages();

    let reply_to = harness.send_create(&mut client, 3, "/a");
    harness.commit_create(&client, reply_to, "/a");

    assert_eq!(client.xids_and_errors(), [(1, OK), (2, Code::NoNode.to_i32()), (3, OK)]);
}
