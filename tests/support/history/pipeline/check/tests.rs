//! Each rule rejects an exchange that breaks it, and accepts a similar one that does not.
//!
//! The number after a request is the version in its reply. The number after a violation is the index of its request.

use super::Violation::{BadReply, MissedWatch, ReplyFromTheFuture, ReplyOutOfOrder, StaleReply, Unanswered};
use super::*;

/// The zxid in the header of every reply, unless a test changes it.
const ZXID: i64 = 5;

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
        zxid: ZXID,
        code: code::OK,
        version: Some(version),
    }
}

/// Returns an exchange in which each request is answered with its version.
fn answered(calls: &[(Request, i32)]) -> Exchange {
    let mut exchange = Exchange::default();
    for (&(request, version), xid) in calls.iter().zip(1..) {
        exchange.requests.push(request);
        exchange.frames.push(reply(xid, version));
    }
    exchange
}

#[test]
fn a_skipped_swapped_or_repeated_reply_is_found_even_if_the_connection_closes() {
    let with_replies = |xids: &[i32]| {
        let mut exchange = answered(&[(SET, 1), (GET, 1)]);
        exchange.frames = xids.iter().map(|xid| reply(*xid, 1)).collect();
        exchange.is_closed = true;
        exchange
    };

    let skipped = with_replies(&[2]);
    assert_eq!(violations(&skipped), [(ReplyOutOfOrder, 0)]);

    let swapped = with_replies(&[2, 1]);
    assert_eq!(violations(&swapped), [(ReplyOutOfOrder, 0)]);

    let repeated = with_replies(&[1, 1]);
    assert_eq!(violations(&repeated), [(ReplyOutOfOrder, 1)]);

    let surplus = with_replies(&[1, 2, 3]);
    assert_eq!(violations(&surplus), [(ReplyOutOfOrder, 2)]);
}

#[test]
fn the_last_replies_may_be_missing_only_if_the_connection_closes() {
    let mut exchange = answered(&[(SET, 1), (GET, 1)]);
    exchange.frames.pop();
    assert_eq!(violations(&exchange), [(Unanswered, 1)]);

    exchange.is_closed = true;
    assert_eq!(violations(&exchange), []);
}

#[test]
fn a_read_reflects_exactly_the_earlier_writes() {
    for read in [GET, LIST, Request::MultiRead] {
        let reading = |version| answered(&[(Request::Multi, 1), (read, version), (Request::Multi, 2)]);

        assert_eq!(violations(&reading(0)), [(StaleReply, 1)]);
        assert_eq!(violations(&reading(1)), []);
        assert_eq!(violations(&reading(2)), [(ReplyFromTheFuture, 1)]);
    }
}

#[test]
fn the_shared_znode_may_advance_but_not_go_back() {
    let set = Request::Set(Node::Shared);

    let advancing = answered(&[(GET_SHARED, 7), (set, 9), (GET_SHARED, 12)]);
    assert_eq!(violations(&advancing), []);

    let read_goes_back = answered(&[(set, 9), (GET_SHARED, 8)]);
    assert_eq!(violations(&read_goes_back), [(StaleReply, 1)]);

    let set_does_not_advance = answered(&[(GET_SHARED, 9), (set, 9)]);
    assert_eq!(violations(&set_does_not_advance), [(StaleReply, 1)]);
}

#[test]
fn the_zxids_of_replies_do_not_decrease() {
    let mut exchange = answered(&[(GET, 0), (GET, 0)]);
    exchange.frames[1] = Frame::Reply {
        xid: 2,
        zxid: ZXID - 1,
        code: code::OK,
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

        let with_event_at = |position| {
            let mut exchange = exchange.clone();
            exchange.frames.insert(position, Frame::Event(node));
            exchange
        };
        assert_eq!(violations(&with_event_at(0)), [(MissedWatch, 1)], "before the read");
        assert_eq!(violations(&with_event_at(1)), [], "between the replies");
        assert_eq!(violations(&with_event_at(2)), [(MissedWatch, 1)], "after the change");
    }

    let other_znode_changes = answered(&[(watch(Node::List), 0), (SET, 1), (LIST, 0)]);
    assert_eq!(violations(&other_znode_changes), []);
}

#[test]
fn only_the_end_of_the_session_excuses_a_failure_and_a_failed_write_has_no_effect() {
    let without_version = |code| Frame::Reply {
        xid: 1,
        zxid: ZXID,
        code,
        version: None,
    };

    let mut set = answered(&[(SET, 0), (GET, 0)]);
    set.frames[0] = without_version(code::SESSION_EXPIRED);
    assert_eq!(violations(&set), []);

    set.frames[0] = without_version(code::NO_NODE);
    assert_eq!(violations(&set), [(BadReply, 0)]);

    let mut list = answered(&[(LIST, 0)]);
    list.frames[0] = without_version(code::OK);
    assert_eq!(violations(&list), [(BadReply, 0)]);
}

#[test]
#[should_panic(expected = "ReplyFromTheFuture, 2 times")]
fn violations_fail_the_test() {
    assert_ordered(&[answered(&[(GET, 0)]), answered(&[(GET, 1)]), answered(&[(GET, 1)])]);
}
