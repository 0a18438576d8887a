//! Timeouts and retries, on a clock that the tests advance.

use std::pin::{Pin, pin};

use proto::record::ConnectResponse;

use super::*;
use crate::balance::Policy;
use crate::core::Action;
use crate::core::frames::bare;

const CONNECT_TIMEOUT_MS: i64 = 100;
const LIMIT_MS: i64 = 1_000;

/// Returns a client without a connection, and with room for one request.
fn disconnected() -> Client {
    let servers = Servers::new(
        vec![Address {
            host: "a".into(),
            port: 1,
        }],
        Policy::Random,
        0,
    );
    let config = SessionConfig {
        requests_max: 1,
        ..SessionConfig::with_timeout(60_000)
    };
    let options = ClientOptions {
        connect_timeout_ms: Some(CONNECT_TIMEOUT_MS),
        ..ClientOptions::default()
    };
    Client::with_options(Core::new(servers, config, Millis::new(0)), Millis::new(0), 0, options)
}

fn connect(client: &Client) {
    let response = ConnectResponse {
        protocol_version: 0,
        timeout_ms: 60_000,
        session_id: 1,
        password: None,
        read_only: None,
    };
    client.with_core(|core, now, out| {
        core.on_time(now, out);
        core.on_connected(now, out);
        core.on_bytes(&bare(&response), now, out);
    });
}

fn limited() -> Client {
    disconnected().with_retry_policy(RetryPolicy::default().give_up_after(Duration::from_millis(LIMIT_MS as u64)))
}

/// Advances the clock, and polls `future`.
fn after<T>(client: &Client, ms: i64, future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    client.on_time(client.now().plus(ms));
    future::block_on(future::poll_once(future))
}

#[test]
fn an_operation_times_out_although_retrying_ones_fill_the_queue() {
    let client = disconnected();
    let retrying = client.retrying();
    let mut waiting = pin!(retrying.get("/a", false));
    let mut single = pin!(client.get("/a", false));
    assert_eq!(after(&client, 0, waiting.as_mut()), None);
    assert_eq!(after(&client, CONNECT_TIMEOUT_MS - 1, single.as_mut()), None);
    assert_eq!(
        after(&client, 1, single),
        Some(Err(ClientError::Unreachable { cause: None }))
    );
    assert_eq!(after(&client, 86_400_000, waiting), None);
}

#[test]
fn each_retrying_handle_waits_for_the_whole_limit() {
    let client = limited();
    for _ in 0..2 {
        let retrying = client.retrying();
        let mut waiting = pin!(retrying.connected());
        assert_eq!(after(&client, LIMIT_MS - 1, waiting.as_mut()), None);
        assert_eq!(
            after(&client, 1, waiting),
            Some(Err(ClientError::Unreachable { cause: None }))
        );
    }
}

#[test]
fn a_backoff_ends_with_its_limit_a_permanent_error_or_the_client() {
    let client = limited();
    connect(&client);
    let mut backoff = client.backoff();
    let [transient, permanent] =
        [Code::ThrottledOp, Code::NoAuth].map(|code| ClientError::refused(code.to_i32(), "/a"));
    assert_eq!(
        after(&client, 0, pin!(backoff.wait(permanent.clone()))),
        Some(Err(permanent))
    );
    for half_pause_ms in [50, 100, 200] {
        let mut pause = pin!(backoff.wait(transient.clone()));
        let polls = [0, half_pause_ms - 1, half_pause_ms + 1].map(|ms| after(&client, ms, pause.as_mut()));
        assert_eq!(polls, [None, None, Some(Ok(()))]);
    }
    assert_eq!(
        after(&client, 300, pin!(backoff.wait(transient.clone()))),
        Some(Err(transient.clone()))
    );
    backoff.reset();
    let mut pause = pin!(backoff.wait(transient));
    assert_eq!(after(&client, 0, pause.as_mut()), None);
    client.end();
    assert_eq!(after(&client, 0, pause), Some(Err(ClientError::SessionExpired)));
}

/// Regression: a reply that a proxy would not pass on closed 20 connections without a pause, so no lease was renewed.
#[test]
fn a_read_that_keeps_losing_the_connection_pauses() {
    let client = disconnected();
    let mut read = pin!(client.children("/a", false));
    let mut is_sent_after = |ms| {
        client.take_actions();
        assert_eq!(after(&client, ms, read.as_mut()), None);
        client
            .take_actions()
            .iter()
            .any(|action| matches!(action, Action::Send(_)))
    };
    connect(&client);
    for _ in 0..3 {
        assert!(is_sent_after(0));
        client.with_core(Core::on_closed);
        connect(&client);
    }
    assert_eq!([0, 999, 1].map(is_sent_after), [false, false, true]);
}

#[test]
fn states_that_last_only_briefly_are_reported_in_order() {
    let client = disconnected();
    connect(&client);
    let mut states = client.states();
    client.on_time(Millis::new(100_000));
    client.end();
    let seen: Vec<State> = std::iter::from_fn(|| after(&client, 0, pin!(states.recv())).unwrap()).collect();
    assert_eq!(
        seen,
        [
            State::Connected { is_read_only: false },
            State::Suspended,
            State::Lost,
            State::Closed
        ]
    );
    assert_eq!(future::block_on(states.recv()), None);
}

#[test]
fn an_old_refusal_is_not_reported() {
    let client = disconnected();
    client.set_refusal("draining".to_owned(), 10);
    assert_eq!(client.connect_error().as_deref(), Some("draining"));
    client.on_time(Millis::new(10));
    assert_eq!(client.connect_error(), None);
}
