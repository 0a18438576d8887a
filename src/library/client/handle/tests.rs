//! Timeouts and retries, on a clock that the tests advance.

mod pipeline;

use std::pin::{Pin, pin};

use proto::record::{ConnectResponse, NO_WATCH};

use super::*;
use crate::balance::Policy;
use crate::core::Action;
use crate::core::frames::bare;

const CONNECT_TIMEOUT_MS: i64 = 100;
const LIMIT_MS: i64 = 1_000;
const DAY_MS: i64 = 86_400_000;

/// Returns a client without a connection, and with room for one request.
fn disconnected() -> Client {
    with_room_for(1)
}

/// Returns a client without a connection.
fn with_room_for(requests_max: usize) -> Client {
    let server = Address {
        host: "a".into(),
        port: 1,
    };
    let servers = Servers::new(vec![server], Policy::Random, 0);
    let config = SessionConfig {
        requests_max,
        ..SessionConfig::with_timeout(60_000)
    };
    let options = ClientOptions {
        connect_timeout_ms: Some(CONNECT_TIMEOUT_MS),
        ..ClientOptions::default()
    };
    let now = Millis::new(0);
    Client::with_options(Core::new(servers, config, now), now, 0, options)
}

/// Plays a server that accepts the session.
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

/// Returns a disconnected client whose retry policy gives up after [`LIMIT_MS`].
fn with_retry_limit() -> Client {
    let policy = RetryPolicy::default().give_up_after(Duration::from_millis(LIMIT_MS as u64));
    disconnected().with_retry_policy(policy)
}

/// Advances the clock, and polls `future`.
fn poll_after<T>(client: &Client, ms: i64, future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    client.on_time(client.now().plus(ms));
    future::block_on(future::poll_once(future))
}

#[test]
fn an_operation_times_out_although_retrying_ones_fill_the_queue() {
    let client = disconnected();
    let retrying = client.retrying();
    let mut waiting = pin!(retrying.get("/a", NO_WATCH));
    let mut single = pin!(client.get("/a", NO_WATCH));
    assert_eq!(poll_after(&client, 0, waiting.as_mut()), None);
    assert_eq!(poll_after(&client, CONNECT_TIMEOUT_MS - 1, single.as_mut()), None);
    assert_eq!(
        poll_after(&client, 1, single),
        Some(Err(ClientError::Unreachable { cause: None }))
    );
    assert_eq!(poll_after(&client, DAY_MS, waiting), None);
}

#[test]
fn each_retrying_handle_waits_for_the_whole_limit() {
    let client = with_retry_limit();
    for _ in 0..2 {
        let retrying = client.retrying();
        let mut waiting = pin!(retrying.connected());
        assert_eq!(poll_after(&client, LIMIT_MS - 1, waiting.as_mut()), None);
        assert_eq!(
            poll_after(&client, 1, waiting),
            Some(Err(ClientError::Unreachable { cause: None }))
        );
    }
}

#[test]
fn a_backoff_ends_with_its_limit_a_permanent_error_or_the_client() {
    let client = with_retry_limit();
    connect(&client);
    let mut backoff = client.backoff();
    let transient = ClientError::refused(Code::ThrottledOp, "/a");
    let permanent = ClientError::refused(Code::NoAuth, "/a");
    assert_eq!(
        poll_after(&client, 0, pin!(backoff.wait(permanent.clone()))),
        Some(Err(permanent))
    );

    // The pause doubles from 100 ms, and jitter shortens it by at most half.
    for half_pause_ms in [50, 100, 200] {
        let mut pause = pin!(backoff.wait(transient.clone()));
        assert_eq!(poll_after(&client, 0, pause.as_mut()), None);
        assert_eq!(poll_after(&client, half_pause_ms - 1, pause.as_mut()), None);
        assert_eq!(poll_after(&client, half_pause_ms + 1, pause), Some(Ok(())));
    }

    // The pauses have taken 700 ms, so 300 ms more reach the limit.
    assert_eq!(
        poll_after(&client, 300, pin!(backoff.wait(transient.clone()))),
        Some(Err(transient.clone()))
    );

    backoff.reset();
    let mut pause = pin!(backoff.wait(transient));
    assert_eq!(poll_after(&client, 0, pause.as_mut()), None);

    client.end();
    assert_eq!(poll_after(&client, 0, pause), Some(Err(ClientError::closed())));
}

/// Regression: both writes failed with `SessionExpired`, although a retry helps only after an expiry.
#[test]
fn a_waiting_write_reports_whether_the_session_expired_or_the_client_was_closed() {
    let client = disconnected().retrying();
    connect(&client);
    let mut write = pin!(client.set_data("/a", b"", None));
    assert_eq!(poll_after(&client, 0, write.as_mut()), None);
    client.end();
    assert_eq!(poll_after(&client, 0, write), Some(Err(ClientError::closed())));

    let client = disconnected().retrying();
    connect(&client);
    // This read fills the queue, so that the write is not sent before the session expires.
    let mut read = pin!(client.get("/a", NO_WATCH));
    assert_eq!(poll_after(&client, 0, read.as_mut()), None);
    let bound = client.bound_to(client.session().unwrap());
    let mut write = pin!(bound.set_data("/a", b"", None));
    assert_eq!(poll_after(&client, 0, write.as_mut()), None);
    assert_eq!(
        poll_after(&client, DAY_MS, write),
        Some(Err(ClientError::SessionExpired))
    );
}

/// Regression: a reply that a proxy would not pass on closed 20 connections without a pause, so no lease was renewed.
#[test]
fn a_read_that_keeps_losing_the_connection_pauses() {
    let client = disconnected();
    let mut read = pin!(client.children("/a", NO_WATCH));
    let mut is_sent_after = |ms| {
        client.take_actions();
        assert_eq!(poll_after(&client, ms, read.as_mut()), None);
        let actions = client.take_actions();
        actions.iter().any(|action| matches!(action, Action::Send(_)))
    };

    connect(&client);
    for _ in 0..3 {
        assert!(is_sent_after(0));
        client.with_core(Core::on_closed);
        connect(&client);
    }

    // After three losses, the read pauses for a second.
    assert!(!is_sent_after(0));
    assert!(!is_sent_after(999));
    assert!(is_sent_after(1));
}

#[test]
fn states_that_last_only_briefly_are_reported_in_order() {
    let client = disconnected();
    connect(&client);
    let mut states = client.states();
    client.on_time(Millis::new(100_000));
    client.end();

    let mut seen = Vec::new();
    while let Some(state) = poll_after(&client, 0, pin!(states.recv())).expect("no state is waited for") {
        seen.push(state);
    }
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
    let valid_ms = 10;
    client.set_refusal("draining".to_owned(), valid_ms);
    assert_eq!(client.connect_error().as_deref(), Some("draining"));

    client.on_time(Millis::new(valid_ms));
    assert_eq!(client.connect_error(), None);
}
