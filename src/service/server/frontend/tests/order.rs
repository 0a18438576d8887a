//! Tests of the order of one connection's requests and replies.

use proto::keeper::Extensions;
use proto::record::{GetChildrenRequest, MultiReadOp, MultiReadRequest};

use super::*;

/// Enough children that listing them takes several slices.
const CHILDREN: usize = 2000;
/// A number of reads that fits into one slice of a multiRead. The next constant is a number that does not.
const FEW_READS: usize = 100;
const MANY_READS: usize = 300;

fn add_children(harness: &mut Harness, client: &Client) {
    harness.commit(client.session, None, create_txn("/list"));
    for number in 0..CHILDREN {
        harness.commit(client.session, None, create_txn(&format!("/list/{number}")));
    }
}

fn list() -> Request<'static> {
    Request::GetChildren(GetChildrenRequest {
        path: "/list".into(),
        watch: false,
    })
}

/// Returns a multiRead that gets the data of `path` `count` times.
fn multi_read(path: &str, count: usize) -> Request<'_> {
    let read = MultiReadOp::GetData(GetDataRequest {
        path: path.into(),
        watch: false,
    });
    Request::MultiRead(MultiReadRequest { ops: vec![read; count] })
}

/// Returns a multiRead that lists the children of `/list` `count` times.
fn multi_list(count: usize) -> Request<'static> {
    let read = MultiReadOp::GetChildren(GetChildrenRequest {
        path: "/list".into(),
        watch: false,
    });
    Request::MultiRead(MultiReadRequest { ops: vec![read; count] })
}

/// Returns the xid and the error code of each reply to these requests: a create (xid 1), a long read (2), an `exists`
/// with a watch (3), and the create of the watched znode (4).
fn replies_in_order() -> [(i32, i32); 5] {
    [
        (1, OK),
        (2, OK),
        (3, Code::NoNode.to_i32()),
        (xid::NOTIFICATION, OK),
        (4, OK),
    ]
}

/// Regression: the write was applied while the long reply was pending, so the read saw it and its watch missed it.
#[test]
fn neither_a_later_write_nor_another_client_waits_for_a_long_read() {
    for long_read in [list(), multi_read("/list", MANY_READS)] {
        let mut harness = Harness::new();
        let mut client = harness.connect();
        let mut other = harness.connect();
        add_children(&mut harness, &client);
        let first = harness.send_create(&mut client, 1, "/other");
        harness.send(&mut client, 2, &long_read);
        harness.send(&mut client, 3, &watch("/value"));
        let last = harness.send_create(&mut client, 4, "/value");

        harness.commit_create(&client, first, "/other");
        harness.commit_create(&client, last, "/value");
        harness.send(&mut other, 1, &get_data("/value"));
        assert_eq!(other.xids_and_errors(), [(1, OK)]);

        harness.build_replies();
        assert_eq!(client.xids_and_errors(), replies_in_order());
    }
}

#[test]
fn a_read_that_becomes_long_while_it_is_queued_does_not_see_a_later_write() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    let first = harness.send_create(&mut client, 1, "/other");
    harness.send(&mut client, 2, &list());
    harness.send(&mut client, 3, &watch("/value"));
    let last = harness.send_create(&mut client, 4, "/value");

    add_children(&mut harness, &client);
    harness.commit_create(&client, first, "/other");
    harness.commit_create(&client, last, "/value");
    harness.build_replies();

    assert_eq!(client.xids_and_errors(), replies_in_order());
}

/// Regression: a long read before a committed write was completed in one turn, or failed if that took too long.
#[test]
fn a_long_read_before_a_committed_write_succeeds_and_stays_sliced() {
    const LISTS: usize = 200;
    for extensions in [Extensions::Off, Extensions::Reads] {
        let mut harness = Harness::new();
        let mut client = harness.connect();
        let conn = harness.frontend.conns.get(client.id).unwrap();
        conn.decide_extensions(extensions);
        let first = harness.send_create(&mut client, 1, "/other");
        harness.send(&mut client, 2, &multi_list(LISTS));
        let last = harness.send_create(&mut client, 3, "/value");

        add_children(&mut harness, &client);
        let slice = Slice::begin();
        harness.commit_create(&client, first, "/other");
        harness.commit_create(&client, last, "/value");
        assert!(!slice.is_used_up());

        harness.build_replies();
        assert_eq!(client.xids_and_errors(), [(1, OK), (2, OK), (3, OK)]);
    }
}

#[test]
fn a_write_does_not_wait_for_short_reads() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    harness.send_create(&mut client, 1, "/list");
    harness.send(&mut client, 2, &list());
    harness.send(&mut client, 3, &multi_read("/", FEW_READS));

    harness.send(&mut client, 4, &create("/value"));

    assert!(harness.take_write().is_some());
}

/// Regression: the read after the dropped write was answered, which ends kazoo's connection thread.
#[test]
fn a_connection_closes_at_a_dropped_write_after_the_earlier_replies() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    let first = harness.send_create(&mut client, 1, "/a");
    let dropped = harness.send_create(&mut client, 2, "/b");
    harness.send(&mut client, 3, &get_data("/a"));

    harness.deliver(ToFrontend::Dropped(client.id, dropped.request_id));
    harness.commit_create(&client, first, "/a");

    assert_eq!(client.reply_xids(), [1]);
    assert!(client.link.is_closed());
}

/// Regression: the rejection was sent at once, before the earlier reply.
#[test]
fn an_eager_acl_check_does_not_overtake_an_earlier_write() {
    let mut harness = Harness::with(&["zookeeper.enableEagerACLCheck=true"]);
    let mut client = harness.connect();
    let read_only = AclList::anyone(tree::acl::perms::READ);
    harness.commit(client.session, None, create_txn_with_acl("/closed", read_only));

    // Without an earlier write, the check rejects the create at once.
    harness.send(&mut client, 1, &create("/closed/a"));
    assert_eq!(client.xids_and_errors(), [(1, Code::NoAuth.to_i32())]);

    harness.send_create(&mut client, 2, "/a");
    harness.send(&mut client, 3, &create("/closed/a"));
    assert!(client.replies().is_empty());
}
