//! Tests of when notifications are sent, and of how many may wait.

use proto::record::AddWatchRequest;

use super::*;
use crate::frontend::output::{FLUSH_TURN_MAX, UNFLUSHED_MAX_BYTES};

#[test]
fn a_notification_is_sent_before_the_reply_that_reflects_its_change() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut watcher = harness.connect();
    harness.send(&mut writer, 1, &watch("/a"));
    harness.send(&mut watcher, 1, &watch("/a"));
    assert_eq!(writer.reply_xids(), [1]);
    assert_eq!(watcher.reply_xids(), [1]);

    let reply_to = harness.send_create(&mut writer, 2, "/a");
    harness.commit_create(&writer, reply_to, "/a");
    harness.send(&mut watcher, 2, &get_data("/a"));

    assert_eq!(writer.reply_xids(), [xid::NOTIFICATION, 2]);
    assert_eq!(watcher.reply_xids(), [xid::NOTIFICATION, 2]);
}

#[test]
fn a_closed_connection_detaches_its_session_and_gets_no_notifications() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut watcher = harness.connect();
    harness.send(&mut watcher, 1, &watch("/a"));
    watcher.replies();
    let reply_to = harness.send_create(&mut writer, 1, "/a");

    harness.disconnect(&watcher);
    let Some(ToReplica::Release { origin, session }) = harness.to_replica.pop() else {
        panic!("expected the release of the session");
    };
    assert_eq!(origin.conn, watcher.id);
    assert_eq!(session, watcher.session);

    harness.commit_create(&writer, reply_to, "/a");
    assert!(watcher.link.is_closed());
    assert_eq!(writer.reply_xids(), [1]);
    assert!(watcher.replies().is_empty());
}

#[test]
fn a_commit_sends_the_oldest_pending_notifications_but_not_all_of_them() {
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut writer = harness.connect();
    let mut watchers: Vec<Client> = (0..4 * FLUSH_TURN_MAX).map(|_| harness.connect()).collect();
    for watcher in &mut watchers {
        harness.send(watcher, 1, &watch("/a"));
        watcher.replies();
    }
    harness.discard_replica_messages();

    let watched = harness.send_create(&mut writer, 1, "/a");
    let unwatched = harness.send_create(&mut writer, 2, "/b");
    harness.commit_create(&writer, watched, "/a");
    harness.commit_create(&writer, unwatched, "/b");

    assert_eq!(writer.reply_xids(), [1, 2], "replies do not wait for the notifications");
    let notified: Vec<bool> = watchers.iter().map(|watcher| !watcher.replies().is_empty()).collect();
    assert_eq!(notified.first(), Some(&true), "{notified:?}");
    assert_eq!(notified.last(), Some(&true), "{notified:?}");
    assert!(notified.contains(&false), "all were flushed");
}

fn watchers_of_everything(harness: &mut Harness, count: usize) -> Vec<Client> {
    const PERSISTENT_RECURSIVE: i32 = 1;
    let mut watchers: Vec<Client> = (0..count).map(|_| harness.connect()).collect();
    let request = Request::AddWatch(AddWatchRequest {
        path: Some("/".into()),
        mode: PERSISTENT_RECURSIVE,
    });
    for watcher in &mut watchers {
        harness.send(watcher, 1, &request);
    }
    watchers
}

/// Regression: fewer than 256 events were copied for each watcher, whatever their length, and all were disconnected.
#[test]
fn watchers_share_a_few_long_events() {
    const CHANGES: usize = 240;
    let mut harness = Harness::with(&["maxClientCnxns=0", "ringkeeper.connectionMemoryMb=16"]);
    let watchers = watchers_of_everything(&mut harness, 100);

    let creates = (0..CHANGES).map(|number| create_txn(&format!("/{number:01000}")));
    harness.commit(SessionId::NONE, None, TxnOp::Multi(creates.collect()));

    for watcher in &watchers {
        assert_eq!(watcher.replies().len(), 1 + CHANGES);
    }
}

/// Regression: each commit notified all watchers but flushed only a few, so their notifications accumulated without a
/// limit.
#[test]
fn notifications_that_wait_for_a_flush_are_bounded() {
    const WATCHERS: usize = 8 * FLUSH_TURN_MAX;
    const COMMITS: usize = 8;
    const NAME_LEN: usize = 4000;
    const FRAME_OVERHEAD_MAX: usize = 64;
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut watchers = watchers_of_everything(&mut harness, WATCHERS);

    let one_commit_bytes = WATCHERS * (NAME_LEN + FRAME_OVERHEAD_MAX);
    for number in 0..COMMITS {
        let path = format!("/{number:0NAME_LEN$}");
        harness.commit(watchers[0].session, None, create_txn(&path));
        let pending: usize = watchers.iter().map(|watcher| watcher.link.pending_bytes()).sum();
        assert!(
            pending <= UNFLUSHED_MAX_BYTES + one_commit_bytes,
            "{pending} bytes after commit {number}"
        );
    }

    // The count stays right if a connection closes before its flush.
    let unflushed = watchers.iter().position(|watcher| watcher.link.pending_bytes() > 0);
    let leaving = watchers.swap_remove(unflushed.expect("most are not flushed"));
    harness.disconnect(&leaving);
    while harness.frontend.has_unsent() {
        harness.frontend.end_turn();
    }
    harness.frontend.output.check(&harness.frontend.conns);
    for watcher in &watchers {
        assert_eq!(watcher.replies().len(), 1 + COMMITS, "the reply and all notifications");
    }
}
