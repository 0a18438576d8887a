//! Tests of the order of one connection's requests and replies.

use proto::keeper::Extensions;
use proto::record::{GetChildrenRequest, MultiReadOp, MultiReadRequest};

use super::*;

const CHILDREN: usize = 2000;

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

fn multi_read(path: &str, count: usize) -> Request<'_> {
    let read = || {
        MultiReadOp::GetData(GetDataRequest {
            path: path.into(),
            watch: false,
        })
    };
    Request::MultiRead(MultiReadRequest {
        ops: std::iter::repeat_with(read).take(count).collect(),
    })
}

fn create(path: &str) -> Request<'_> {
    Request::Create(CreateRequest {
        path: Some(path.into()),
        data: None,
        acl: Some(vec![Acl::open()]),
        flags: 0,
    })
}

fn take_write(harness: &mut Harness) -> Option<ReplyTo> {
    std::iter::from_fn(|| harness.to_replica.pop()).find_map(|message| match message {
        ToReplica::Write(write) => Some(write.reply_to),
        _ => None,
    })
}

fn xids_and_errors(client: &Client) -> Vec<(i32, i32)> {
    client
        .replies()
        .iter()
        .map(|(header, _)| (header.xid, header.err))
        .collect()
}

/// The replies to a create, a long read, an `exists` with a watch, and the create of the watched znode.
fn replies_in_order() -> [(i32, i32); 5] {
    [
        (1, 0),
        (2, 0),
        (3, Code::NoNode.to_i32()),
        (xid::NOTIFICATION, 0),
        (4, 0),
    ]
}

/// Regression: the write was applied while the long reply was pending, so the read saw it and its watch missed it.
#[test]
fn a_write_waits_for_an_earlier_long_read_but_other_clients_do_not() {
    for long_read in [list(), multi_read("/list", 300)] {
        let mut harness = Harness::new();
        let mut client = harness.connect();
        let mut other = harness.connect();
        add_children(&mut harness, &client);
        let first = harness.send_create(&mut client, 1, "/other");
        for (xid, request) in [(2, &long_read), (3, &watch("/value")), (4, &create("/value"))] {
            harness.send(&mut client, xid, request);
        }
        harness.commit_create(&client, first, "/other");
        harness.frontend.on_bytes(client.id, &mut client.inbox, Now::read());
        assert!(take_write(&mut harness).is_none());
        harness.send(&mut other, 1, &get_data("/other"));
        assert_eq!(other.reply_xids(), [1]);

        while harness.frontend.step_long_replies(Now::read()) {}
        harness.frontend.on_bytes(client.id, &mut client.inbox, Now::read());
        let last = take_write(&mut harness).expect("the write is read now");
        harness.commit_create(&client, last, "/value");
        assert_eq!(xids_and_errors(&client), replies_in_order());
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
    assert_eq!(xids_and_errors(&client), replies_in_order());
    assert!(!harness.frontend.step_long_replies(Now::read()));
}

/// Regression: such a read was completed in one turn, however long that took.
#[test]
fn the_work_of_a_read_that_must_end_at_once_is_bounded() {
    let too_long = Code::MarshallingError;
    for (extensions, lists, code) in [
        (Extensions::Off, 100, Code::Ok),
        (Extensions::Off, 200, too_long),
        (Extensions::Reads, 200, too_long),
    ] {
        let mut harness = Harness::new();
        let mut client = harness.connect();
        harness.frontend.conns.get(client.id).unwrap().dialect.extensions = Some(extensions);
        let first = harness.send_create(&mut client, 1, "/other");
        let ops = vec![
            MultiReadOp::GetChildren(GetChildrenRequest {
                path: "/list".into(),
                watch: false
            });
            lists
        ];
        harness.send(&mut client, 2, &Request::MultiRead(MultiReadRequest { ops }));
        let last = harness.send_create(&mut client, 3, "/value");
        add_children(&mut harness, &client);
        harness.commit_create(&client, first, "/other");
        harness.commit_create(&client, last, "/value");
        assert_eq!(xids_and_errors(&client), [(1, 0), (2, code.to_i32()), (3, 0)]);
    }
}

#[test]
fn a_write_does_not_wait_for_short_reads() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    harness.send_create(&mut client, 1, "/list");
    harness.send(&mut client, 2, &list());
    harness.send(&mut client, 3, &multi_read("/", 100));
    harness.send(&mut client, 4, &create("/value"));
    assert!(take_write(&mut harness).is_some());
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
    let TxnOp::Create(open) = create_txn("/closed") else {
        unreachable!()
    };
    let acl = AclList::anyone(tree::acl::perms::READ);
    harness.commit(client.session, None, TxnOp::Create(CreateTxn { acl, ..open }));
    harness.send(&mut client, 1, &create("/closed/a"));
    assert_eq!(xids_and_errors(&client), [(1, Code::NoAuth.to_i32())]);
    harness.send_create(&mut client, 2, "/a");
    harness.send(&mut client, 3, &create("/closed/a"));
    assert!(client.replies().is_empty());
}
