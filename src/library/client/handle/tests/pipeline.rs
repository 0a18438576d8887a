//! The bounds of a pipeline, and what it sends after a failure.

use std::iter;

use proto::record::{MultiRequest, ReplyHeader};

use super::*;
use crate::pipeline::{Pipeline, WriteFailure};
use crate::znodes::{delete, set};

fn connected() -> Client {
    let client = with_room_for(1_000);
    connect(&client);
    client
}

fn deletion(path: &str) -> Request<'_> {
    Request::Delete(proto::record::DeleteRequest {
        path: Some(path.into()),
        version: 0,
    })
}

fn send(pipeline: &mut Pipeline<()>, request: &Request<'_>) {
    future::block_on(pipeline.send(request, ())).expect("the client is connected");
}

/// Plays a server that answers the request `xid` with this code.
fn answer(client: &Client, xid: i32, err: i32) {
    let header = ReplyHeader { xid, zxid: 1, err };
    client.with_core(|core, now, out| core.on_bytes(&bare(&header), now, out));
}

/// Returns the failure of each request in the window, or `None` for one that has succeeded.
fn failures(pipeline: &mut Pipeline<()>) -> Vec<Option<WriteFailure>> {
    let outcomes = iter::from_fn(|| future::block_on(pipeline.next()));
    outcomes.map(|((), outcome)| outcome.err()).collect()
}

#[test]
fn a_window_is_bounded_in_requests_bytes_and_operations() {
    let megabyte = vec![0; 1 << 20];
    let multi = |ops| Request::Multi(MultiRequest { ops });
    let cases = [
        (deletion("/a"), 200),
        (multi(vec![set("/a", &megabyte, 0)]), 4),
        (multi(vec![delete("/a"); 1_000]), 10),
    ];
    for (request, window_len) in cases {
        let mut pipeline = Pipeline::new(&connected());
        for _ in 0..window_len {
            send(&mut pipeline, &request);
        }
        assert!(!pipeline.has_room(), "{window_len}");
    }
}

#[test]
fn a_rejection_stops_new_requests_and_those_in_flight_are_reported() {
    let client = connected();
    let mut pipeline = Pipeline::new(&client);
    let code = Code::NoNode.to_i32();
    for (xid, err) in [(1, 0), (2, code), (3, 0)] {
        send(&mut pipeline, &deletion("/a"));
        answer(&client, xid, err);
    }

    let refused = WriteFailure::Refused { op: 0, code };
    assert_eq!(failures(&mut pipeline), [None, Some(refused), None]);
    assert!(!pipeline.has_room());
    pipeline.resume();
    assert!(pipeline.has_room());
}

#[test]
fn no_request_follows_one_that_has_failed_in_the_client() {
    let mut pipeline = Pipeline::new(&connected());
    let ops = vec![delete("/a"), delete("relative")];
    send(&mut pipeline, &Request::Multi(MultiRequest { ops }));
    pipeline.resume();
    assert!(!pipeline.has_room());

    let code = Code::BadArguments.to_i32();
    assert_eq!(failures(&mut pipeline), [Some(WriteFailure::Refused { op: 1, code })]);
}

#[test]
fn no_request_overtakes_one_that_was_lost_with_its_connection() {
    let client = connected();
    let mut pipeline = Pipeline::new(&client);
    send(&mut pipeline, &deletion("/lost"));
    client.with_core(|core, now, out| core.on_closed(now, out));
    client.on_time(client.now().plus(LIMIT_MS));
    connect(&client);
    assert_eq!(client.connection_count(), 2);

    send(&mut pipeline, &deletion("/later"));
    let expected = [Some(WriteFailure::Unknown), Some(WriteFailure::NotSent)];
    assert_eq!(failures(&mut pipeline), expected);
}
