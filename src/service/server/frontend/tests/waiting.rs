//! Tests of replies that wait for their client or for memory.

use std::time::Duration;

use proto::record::{AddWatchRequest, GetChildrenRequest, GetDataResponse, MultiReadOp, MultiReadRequest};

use super::*;

pub(super) const LIMIT_BYTES: usize = 16 << 20;
pub(super) const VALUE_LEN: usize = 500_000;
/// Enough values to need more than twice the limit.
pub(super) const VALUES: usize = 70;

/// Returns the path of a value.
pub(super) fn path_of(number: usize) -> String {
    format!("/v{number}")
}

/// Returns a frontend with a small budget, in which every byte of a value is its number.
pub(super) fn with_values() -> Harness {
    let mut harness = Harness::with(&["ringkeeper.connectionMemoryMb=16", "maxClientCnxns=0"]);
    for number in 0..VALUES {
        create_value(&mut harness, number);
    }
    harness
}

/// Creates the znode with this value.
pub(super) fn create_value(harness: &mut Harness, number: usize) {
    let TxnOp::Create(mut txn) = create_txn(&path_of(number)) else {
        unreachable!()
    };
    txn.data = Some(vec![number as u8; VALUE_LEN].into());
    harness.commit(SessionId::NONE, None, TxnOp::Create(txn));
}

/// Deletes the znode with this value.
pub(super) fn delete_value(harness: &mut Harness, number: usize) {
    let path = path_of(number).as_str().into();
    harness.commit(SessionId::NONE, None, TxnOp::Delete { path });
}

/// Returns a multiRead with a short reply, but more reads than one slice has.
pub(super) fn short_read_in_slices() -> Request<'static> {
    let read = MultiReadOp::GetData(GetDataRequest {
        path: "/".into(),
        watch: false,
    });
    Request::MultiRead(MultiReadRequest { ops: vec![read; 300] })
}

/// Checks that a reply has this value.
pub(super) fn assert_value(reply: &Reply, number: usize) {
    let response: GetDataResponse<'_> = proto::jute::decode(&reply.record).unwrap();
    assert!(response.data == Some(&vec![number as u8; VALUE_LEN]));
}

/// Checks that the connections use less memory than their limit.
pub(super) fn assert_within_limit(harness: &Harness) {
    let held_bytes = harness.frontend.budget.held_bytes();
    assert!(held_bytes < LIMIT_BYTES, "{held_bytes} bytes");
}

/// Connects a client that sends `request` and does not read yet.
pub(super) fn stalled_client(harness: &mut Harness, request: &Request<'_>) -> Client {
    harness.discard_replica_messages();
    let mut client = harness.connect();
    client.stop_reading();
    harness.send(&mut client, 1, request);
    client
}

/// Returns a stalled client that has read and watched every value between two committed writes.
fn reader_between_writes(harness: &mut Harness) -> Client {
    let mut client = stalled_client(harness, &create("/first"));
    let first = harness.take_write().unwrap();
    for number in 0..VALUES {
        let path = path_of(number).into();
        harness.send(&mut client, 2, &Request::GetData(GetDataRequest { path, watch: true }));
    }
    let last = harness.send_create(&mut client, 3, "/last");
    harness.commit_create(&client, first, "/first");
    harness.commit_create(&client, last, "/last");
    client
}

/// Runs the periodic check at each of these seconds from now.
pub(super) fn check_at(harness: &mut Harness, seconds: &[u64]) {
    for &second in seconds {
        let mut now = Now::read();
        now.instant += Duration::from_secs(second);
        harness.frontend.check_connections(now);
        harness.frontend.end_turn();
    }
}

#[test]
fn shared_events_count_once_while_they_wait_for_unbuilt_replies() {
    const PERSISTENT_RECURSIVE: i32 = 1;
    let mut harness = Harness::with(&["ringkeeper.connectionMemoryMb=16", "maxClientCnxns=0"]);
    let watch_all = Request::AddWatch(AddWatchRequest {
        path: Some("/".into()),
        mode: PERSISTENT_RECURSIVE,
    });
    let mut herd: Vec<Client> = (0..100).map(|_| stalled_client(&mut harness, &watch_all)).collect();
    for client in &mut herd {
        harness.send(client, 2, &short_read_in_slices());
    }

    let creates = (0..240).map(|number| create_txn(&format!("/{number:01000}")));
    harness.commit(SessionId::NONE, None, TxnOp::Multi(creates.collect()));
    harness.build_replies();

    assert!(herd.iter().all(|client| !client.link.is_closed()));
}

/// Regression: the received parts of waiting requests filled the budget, so that none was ever admitted.
#[test]
fn requests_that_wait_for_memory_do_not_keep_each_other_waiting() {
    let mut harness = Harness::with(&["ringkeeper.connectionMemoryMb=16", "maxClientCnxns=0"]);
    let mut admitted = Vec::new();
    let mut waiting = Vec::new();
    for _ in 0..VALUES {
        harness.discard_replica_messages();
        let mut client = harness.connect();
        let prefix = (2 * VALUE_LEN as u32).to_be_bytes();
        client.inbox.space()[..prefix.len()].copy_from_slice(&prefix);
        while client.inbox.bytes().len() < VALUE_LEN {
            let len = client.inbox.space().len();
            client.inbox.received(len);
        }
        match harness.read(&mut client) {
            ReaderAction::Receive => admitted.push(client),
            _ => waiting.push(client),
        }
    }

    for client in &admitted {
        harness.disconnect(client);
    }

    assert_eq!(harness.read(&mut waiting[0]), ReaderAction::Receive);
}

#[test]
fn a_herd_shares_one_list() {
    // The first list is built at once, and the second in slices.
    for (children, name_len) in [(200, 1000), (4000, 50)] {
        let mut harness = Harness::with(&["ringkeeper.connectionMemoryMb=16", "maxClientCnxns=0"]);
        for number in 0..children {
            harness.commit(SessionId::NONE, None, create_txn(&format!("/{number:0name_len$}")));
        }
        let list = Request::GetChildren(GetChildrenRequest {
            path: "/".into(),
            watch: true,
        });

        let herd: Vec<Client> = (0..200).map(|_| stalled_client(&mut harness, &list)).collect();
        harness.build_replies();

        assert_within_limit(&harness);
        for client in &herd {
            assert!(client.link.pending_bytes() > children * name_len);
        }
    }
}

#[test]
fn reads_before_a_write_keep_their_state_and_their_watches_fire_after_them() {
    let mut harness = with_values();
    let client = reader_between_writes(&mut harness);
    let read_zxid = harness.last_zxid as i64 - 1;
    for number in 0..VALUES {
        delete_value(&mut harness, number);
    }
    assert_within_limit(&harness);

    client.resume_reading();
    harness.build_replies();

    let replies = client.replies();
    let xids: Vec<i32> = replies.iter().map(|reply| reply.header.xid).collect();
    assert_eq!(
        xids,
        [&[1][..], &[2; VALUES], &[3], &[xid::NOTIFICATION; VALUES]].concat()
    );
    for (number, reply) in replies[1..=VALUES].iter().enumerate() {
        assert_value(reply, number);
        assert_eq!(reply.header.zxid, read_zxid);
    }
    assert_eq!(harness.frontend.tree().borrow().view_bytes(), 0);
}

#[test]
fn a_client_cannot_keep_more_old_values_than_the_budget_holds() {
    let mut harness = with_values();
    let client = reader_between_writes(&mut harness);
    let bystander = stalled_client(&mut harness, &get_data(&path_of(0)));

    for number in 0..VALUES {
        delete_value(&mut harness, number);
        create_value(&mut harness, number);
        assert_within_limit(&harness);
    }

    assert!(client.link.is_closed());
    assert!(!bystander.link.is_closed());
}

#[test]
fn reads_that_wait_for_their_client_do_not_count_as_outstanding() {
    let mut harness = with_values();
    let mut client = stalled_client(&mut harness, &create("/first"));
    let first = harness.take_write().unwrap();
    for number in 0..VALUES {
        harness.send(&mut client, 2, &get_data(&path_of(number)));
    }

    harness.commit_create(&client, first, "/first");
    assert_eq!(harness.frontend.context.backlog.get().requests, 0);

    client.resume_reading();
    harness.build_replies();
    assert_eq!(client.replies().len(), 1 + VALUES);
}

/// Regression: it failed at an eighth of the budget, unless its client was ClickHouse.
#[test]
fn a_multi_read_may_exceed_the_budget() {
    let mut harness = with_values();
    let read = |number| {
        let path = path_of(number).into();
        MultiReadOp::GetData(GetDataRequest { path, watch: false })
    };
    let ops = (0..VALUES).map(read).collect();
    let client = stalled_client(&mut harness, &Request::MultiRead(MultiReadRequest { ops }));
    harness.build_replies();
    assert_within_limit(&harness);

    client.resume_reading();
    harness.build_replies();

    assert!(client.replies()[0].record.len() > VALUES * VALUE_LEN);
}

#[test]
fn a_closed_session_gets_its_earlier_replies_unless_it_stops_reading() {
    let mut harness = with_values();
    let mut client = reader_between_writes(&mut harness);
    harness.frontend.conns.get(client.id).unwrap().finish();
    assert_eq!(harness.read(&mut client), ReaderAction::Wait);

    check_at(&mut harness, &[0, 3]);
    assert!(!client.link.is_closed());
    check_at(&mut harness, &[SESSION_TIMEOUT_MS as u64 / 1000 + 1]);
    assert!(client.link.is_closed());
}
