//! Tests of many slow clients whose replies exceed the memory budget, and of a fast client beside them.

use std::collections::BTreeSet;

use proto::record::{GetChildren2Response, GetChildrenRequest, MultiReadOp, MultiReadRequest};

use super::waiting::{
    LIMIT_BYTES, VALUE_LEN, VALUES, assert_value, assert_within_limit, check_at, create_value, delete_value, path_of,
    short_read_in_slices, stalled_client, with_values,
};
use super::*;

/// The children of the root in [`with_children`], whose list has about [`VALUE_LEN`] bytes.
const CHILDREN: usize = 10_000;
const USAGE_MAX_BYTES: usize = LIMIT_BYTES / 2 * 3;

fn with_children() -> Harness {
    let mut harness = Harness::with(&["ringkeeper.connectionMemoryMb=16", "maxClientCnxns=0"]);
    for number in 0..CHILDREN {
        add_child(&mut harness, number);
    }
    harness
}

fn add_child(harness: &mut Harness, number: usize) {
    harness.commit(SessionId::NONE, None, create_txn(&format!("/{number:046}")));
}

fn list_root() -> GetChildrenRequest<'static> {
    GetChildrenRequest {
        path: "/".into(),
        watch: false,
    }
}

/// Connects a stalled client for each value.
fn herd_of_readers(harness: &mut Harness) -> Vec<Client> {
    let herd = (0..VALUES)
        .map(|number| stalled_client(harness, &get_data(&path_of(number))))
        .collect();
    harness.build_replies();
    herd
}

/// Connects stalled clients that send `request`, and adds a child before each of them.
fn herd_of_listers(harness: &mut Harness, request: &Request<'_>) -> Vec<Client> {
    let mut herd = Vec::new();
    for number in 0..VALUES {
        add_child(harness, CHILDREN + number);
        herd.push(stalled_client(harness, request));
        harness.build_replies();
    }
    herd
}

/// Like [`herd_of_listers`], with multiReads. Their lists cannot be streamed, so the last clients must wait.
fn herd_beyond_the_budget(harness: &mut Harness) -> Vec<Client> {
    let ops = vec![MultiReadOp::GetChildren(list_root())];
    herd_of_listers(harness, &Request::MultiRead(MultiReadRequest { ops }))
}

/// Checks that a reply has each child of the root once, including the first `added` later ones.
fn assert_children(reply: &Reply, added: usize) {
    let response: GetChildren2Response<'_> = proto::jute::decode(&reply.record).unwrap();
    let names: BTreeSet<_> = response.children.iter().collect();
    let built_in = 1;
    assert_eq!(names.len(), built_in + CHILDREN + added);
    assert_eq!(response.children.len(), names.len());
    assert_eq!(response.stat.num_children as usize, names.len());
}

/// Regression: the budget counted the values of the tree, so a fast client waited until the slow ones had read them.
#[test]
fn values_that_the_tree_holds_use_no_budget() {
    let mut harness = with_values();
    let mut bystander = harness.connect();
    let herd = herd_of_readers(&mut harness);
    assert!(!harness.frontend.budget.is_short());

    harness.send(&mut bystander, 1, &get_data(&path_of(0)));
    assert_value(&bystander.replies()[0], 0);
    for (number, client) in herd.iter().enumerate() {
        client.resume_reading();
        assert_value(&client.replies()[0], number);
    }
    check_at(&mut harness, &[0]);
    assert_eq!(harness.frontend.budget.held_bytes(), 0);
}

#[test]
fn replies_cannot_keep_more_replaced_values_than_the_budget_holds() {
    let mut harness = with_values();
    let herd = herd_of_readers(&mut harness);

    for number in 0..VALUES {
        delete_value(&mut harness, number);
        create_value(&mut harness, number);
        assert!(harness.frontend.budget.held_bytes() < USAGE_MAX_BYTES);
    }

    let open = herd.iter().filter(|client| !client.link.is_closed()).count();
    assert!((LIMIT_BYTES / VALUE_LEN..VALUES).contains(&open), "{open}");
}

#[test]
fn only_slow_clients_wait_while_the_value_that_they_read_is_replaced() {
    let mut harness = with_values();
    let mut bystander = harness.connect();
    let mut herd = herd_of_readers(&mut harness);
    check_at(&mut harness, &[0, 0]);

    for client in &mut herd {
        client.resume_reading();
        client.stop_reading();
        harness.send(client, 2, &get_data(&path_of(0)));
        harness.build_replies();
        delete_value(&mut harness, 0);
        create_value(&mut harness, 0);
    }
    harness.send(&mut bystander, 1, &get_data(&path_of(0)));
    harness.build_replies();

    assert_value(&bystander.replies()[0], 0);
    assert!(herd.iter().all(|client| !client.link.is_closed()));
    assert_within_limit(&harness);
}

/// Regression: each state of the list took its own memory, for which a fast client waited.
#[test]
fn lists_are_streamed_while_there_is_no_room_for_them() {
    let mut harness = with_children();
    let mut bystander = harness.connect();
    let list = Request::GetChildren2(list_root());
    let herd = herd_of_listers(&mut harness, &list);
    assert_within_limit(&harness);

    add_child(&mut harness, CHILDREN + VALUES);
    harness.send(&mut bystander, 1, &list);
    harness.build_replies();
    assert_children(&bystander.replies()[0], VALUES + 1);

    for (number, client) in herd.iter().enumerate().rev() {
        client.resume_reading();
        harness.build_replies();
        assert_children(&client.replies()[0], number + 1);
    }
    assert_eq!(harness.frontend.tree().borrow().view_bytes(), 0);
}

#[test]
fn streamed_lists_have_the_children_that_are_deleted_meanwhile() {
    let mut harness = with_children();
    let mut herd = herd_of_listers(&mut harness, &Request::GetChildren2(list_root()));
    let leaving = herd.pop().unwrap();

    for number in 0..CHILDREN {
        let path = format!("/{number:046}").as_str().into();
        harness.commit(SessionId::NONE, None, TxnOp::Delete { path });
    }
    harness.disconnect(&leaving);

    for (number, client) in herd.iter().enumerate().rev() {
        client.resume_reading();
        harness.build_replies();
        assert_children(&client.replies()[0], number + 1);
    }
}

#[test]
fn a_client_that_has_read_promptly_waits_for_no_herd() {
    let mut harness = with_children();
    create_value(&mut harness, 0);
    let mut bystander = harness.connect();
    harness.send(&mut bystander, 1, &get_data(&path_of(0)));
    let _herd = herd_beyond_the_budget(&mut harness);

    harness.send(&mut bystander, 2, &get_data(&path_of(0)));
    harness.send(&mut bystander, 3, &Request::GetChildren2(list_root()));
    harness.build_replies();

    assert_eq!(bystander.xids_and_errors(), [(1, OK), (2, OK), (3, OK)]);
}

#[test]
fn a_short_reply_in_slices_does_not_wait_for_memory() {
    let mut harness = with_children();
    let mut bystander = harness.connect();
    let _herd = herd_of_listers(&mut harness, &Request::GetChildren(list_root()));

    harness.send(&mut bystander, 1, &short_read_in_slices());
    harness.build_replies();

    assert_eq!(bystander.xids_and_errors(), [(1, OK)]);
}

#[test]
fn readers_far_beyond_the_budget_wait_while_short_reads_continue() {
    let mut harness = with_children();
    let mut bystander = harness.connect();
    let herd = herd_beyond_the_budget(&mut harness);
    let held_bytes = harness.frontend.budget.held_bytes();
    assert!(held_bytes < USAGE_MAX_BYTES, "{held_bytes}");

    harness.send(&mut bystander, 1, &get_data("/"));
    assert_eq!(bystander.xids_and_errors(), [(1, OK)]);

    for client in &herd {
        client.resume_reading();
        harness.build_replies();
    }
    for client in &herd {
        assert_eq!(client.xids_and_errors(), [(1, OK)]);
    }
}

#[test]
fn clients_that_stop_reading_are_closed_but_not_those_that_wait_for_them() {
    let mut harness = with_children();
    let herd = herd_beyond_the_budget(&mut harness);

    check_at(&mut harness, &[0, 3]);

    assert!(herd.iter().any(|client| client.link.is_closed()));
    assert!(!herd[VALUES - 1].link.is_closed());
}

#[test]
fn replies_that_exceed_the_budget_leave_room_for_large_requests() {
    let mut harness = with_children();
    let _herd = herd_beyond_the_budget(&mut harness);

    assert!(harness.frontend.budget.has_room_for_requests());
}
