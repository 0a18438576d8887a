//! Each rule rejects an exchange that breaks it, and accepts a similar one that does not.

use super::Violation::{BadReply, MissedWatch, ReplyFromTheFuture, ReplyOutOfOrder, StaleReply, Unanswered};
use super::*;

const SET: Request = Request::Set(Node::Value);
const GET: Request = Request::Read {
    node: Node::Value,
    watch: false,
};
const LIST: Request = Request::Read {
    node: Node::List,
    watch: false,
};
const GET_SHARED: Request = Request::Read {
    node: Node::Shared,
    watch: false,
};

fn watch(node: Node) -> Request {
    Request::Read { node, watch: true }
}

fn reply(xid: i32, version: i32) -> Frame {
    Frame::Reply {
        xid,
        zxid: 5,
        code: 0,
        version: Some(version),
    }
}

/// Returns an exchange in which each request is answered with its version.
fn answered(calls: &[(Request, i32)]) -> Exchange {
    let frames = calls
        .iter()
        .zip(1..)
        .map(|((_, version), xid)| reply(xid, *version))
        .collect();
    Exchange {
        requests: calls.iter().map(|(request, _)| *request).collect(),
        frames,
        ..Exchange::default()
    }
}

#[test]
fn a_skipped_swapped_or_repeated_reply_is_found_even_if_the_connection_closes() {
    for (xids, at) in [(&[2][..], 0), (&[2, 1], 0), (&[1, 1], 1), (&[1, 2, 3], 2)] {
        let frames = xids.iter().map(|xid| reply(*xid, 1)).collect();
        let exchange = Exchange {
            frames,
            is_closed: true,
            ..answered(&[(SET, 1), (GET, 1)])
        };
        assert_eq!(violations(&exchange), [(ReplyOutOfOrder, at)]);
    }
}

#[test]
fn the_last_replies_may_be_missing_only_if_the_connection_closes() {
    let mut exchange = answered(&[(SET, 1), (GET, 1)]);
    exchange.frames.pop();
    assert_eq!(violations(&exchange), [(Unanswered, 1)]);
    assert_eq!(
        violations(&Exchange {
            is_closed: true,
            ..exchange
        }),
        []
    );
}

#[test]
fn a_read_reflects_exactly_the_earlier_writes() {
    for read in [GET, LIST, Request::MultiRead] {
        let found = |version| violations(&answered(&[(Request::Multi, 1), (read, version), (Request::Multi, 2)]));
        assert_eq!(
            [0, 1, 2].map(found),
            [vec![(StaleReply, 1)], vec![], vec![(ReplyFromTheFuture, 1)]]
        );
    }
}

#[test]
fn the_shared_znode_may_advance_but_not_go_back() {
    let set = Request::Set(Node::Shared);
    assert_eq!(
        violations(&answered(&[(GET_SHARED, 7), (set, 9), (GET_SHARED, 12)])),
        []
    );
    assert_eq!(violations(&answered(&[(set, 9), (GET_SHARED, 8)])), [(StaleReply, 1)]);
    assert_eq!(violations(&answered(&[(GET_SHARED, 9), (set, 9)])), [(StaleReply, 1)]);
}

#[test]
fn the_zxids_of_replies_do_not_decrease() {
    let mut exchange = answered(&[(GET, 0), (GET, 0)]);
    exchange.frames[1] = Frame::Reply {
        xid: 2,
        zxid: 4,
        code: 0,
        version: Some(0),
    };
    assert_eq!(violations(&exchange), [(StaleReply, 1)]);
}

#[test]
fn a_watch_fires_between_its_read_and_the_first_reply_that_reflects_a_change() {
    let changes = [
        (Node::Value, SET),
        (Node::List, Request::Multi),
        (Node::Shared, GET_SHARED),
    ];
    for (node, change) in changes {
        let exchange = answered(&[(watch(node), 0), (change, 1)]);
        assert_eq!(violations(&exchange), [(MissedWatch, 1)]);
        for (at, expected) in [(0, vec![(MissedWatch, 1)]), (1, vec![]), (2, vec![(MissedWatch, 1)])] {
            let mut exchange = exchange.clone();
            exchange.frames.insert(at, Frame::Event(node));
            assert_eq!(violations(&exchange), expected);
        }
    }
    assert_eq!(
        violations(&answered(&[(watch(Node::List), 0), (SET, 1), (LIST, 0)])),
        []
    );
}

#[test]
fn only_the_end_of_the_session_excuses_a_failure_and_a_failed_write_has_no_effect() {
    for (code, expected) in [(-112, vec![]), (-101, vec![(BadReply, 0)])] {
        let mut exchange = answered(&[(SET, 0), (GET, 0)]);
        exchange.frames[0] = Frame::Reply {
            xid: 1,
            zxid: 5,
            code,
            version: None,
        };
        assert_eq!(violations(&exchange), expected);
    }
    let frames = vec![Frame::Reply {
        xid: 1,
        zxid: 5,
        code: 0,
        version: None,
    }];
    assert_eq!(
        violations(&Exchange {
            frames,
            ..answered(&[(LIST, 0)])
        }),
        [(BadReply, 0)]
    );
}

#[test]
#[should_panic(expected = "ReplyFromTheFuture, 2 times")]
fn violations_fail_the_test() {
    assert_ordered(&[answered(&[(GET, 0)]), answered(&[(GET, 1)]), answered(&[(GET, 1)])]);
}
