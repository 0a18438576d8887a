//! Tests the session state machine against a scripted server.

use proto::jute::{Record, Writer, encode};
use proto::opcode::OpCode;
use proto::record::{
    ConnectRequest, GetDataRequest, RequestHeader, SaslRequest, SaslResponse, SetWatches, SyncRequest,
};
use sasl::digest_md5::{CLIENTS, Exchange};

use super::*;
use crate::watches::Change;

const TIMEOUT_MS: i64 = 9_000;

struct Fixture {
    core: Core,
    now: Millis,
    out: Vec<Action>,
}

impl Fixture {
    fn new(servers: u16) -> Fixture {
        let addresses = (1..=servers).map(|port| Address { host: "a".into(), port }).collect();
        let servers = Servers::new(addresses, Policy::Random, 1);
        let identities = vec![("digest".into(), b"me:secret".as_slice().into())];
        let config = SessionConfig {
            identities,
            ..SessionConfig::with_timeout(TIMEOUT_MS as i32)
        };
        let now = Millis::new(1_000_000);
        Fixture {
            core: Core::new(servers, config, now),
            now,
            out: Vec::new(),
        }
    }

    fn connected(servers: u16) -> Fixture {
        let mut bench = Fixture::new(servers);
        bench.connect(7);
        bench
    }

    fn advance(&mut self, ms: i64) -> Vec<Action> {
        self.now = self.now.plus(ms);
        self.core.on_time(self.now, &mut self.out);
        self.take()
    }

    fn take(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.out)
    }

    /// Runs from the `Connect` action through the handshake response.
    fn connect(&mut self, session: i64) -> Vec<Action> {
        let actions = self.advance(0);
        assert!(matches!(actions[..], [Action::Connect(_)]), "{actions:?}");
        self.handshake(session)
    }

    fn handshake(&mut self, session: i64) -> Vec<Action> {
        self.core.on_connected(self.now, &mut self.out);
        self.take();
        let timeout_ms = if session == 0 { 0 } else { TIMEOUT_MS as i32 };
        let response = ConnectResponse {
            timeout_ms,
            session_id: session,
            ..ConnectResponse::refused(Some(false))
        };
        self.receive(&with_len(encode(&response)))
    }

    fn receive(&mut self, bytes: &[u8]) -> Vec<Action> {
        self.core.on_bytes(bytes, self.now, &mut self.out);
        self.take()
    }

    fn submit(&mut self, request: &Request<'_>) -> (RequestId, Vec<Action>) {
        let request_id = self.core.submit(request, self.now, &mut self.out);
        (request_id, self.take())
    }

    fn drop_connection(&mut self) -> Vec<Action> {
        self.core.on_closed(self.now, &mut self.out);
        self.take()
    }
}

fn with_len(body: Vec<u8>) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

fn reply(xid: i32, err: i32) -> Vec<u8> {
    with_len(encode(&ReplyHeader { xid, zxid: 40, err }))
}

fn sync() -> Request<'static> {
    Request::Sync(SyncRequest { path: Some("/".into()) })
}

fn sent(actions: &[Action]) -> Vec<(i32, i32)> {
    let header = |action: &Action| {
        let Action::Send(frame) = action else { return None };
        let header: RequestHeader = decode(&frame[4..12]).unwrap();
        Some((header.xid, header.op))
    };
    actions.iter().filter_map(header).collect()
}

#[test]
fn requests_are_sent_and_answered_in_order() {
    let mut bench = Fixture::new(1);
    let (early, actions) = bench.submit(&sync());
    assert!(actions.is_empty(), "there is no connection yet");
    let actions = bench.connect(7);
    assert_eq!(
        sent(&actions),
        [(xid::AUTH, OpCode::Auth.to_wire()), (1, OpCode::Sync.to_wire())]
    );
    let (late, actions) = bench.submit(&sync());
    assert_eq!(sent(&actions), [(2, OpCode::Sync.to_wire())]);
    let answers = bench.receive(&[reply(1, 0), reply(2, -101)].concat());
    let first = Reply {
        zxid: 40,
        record: Vec::new(),
    };
    assert_eq!(
        answers,
        [
            Action::Answer(early, Ok(first)),
            Action::Answer(late, Err(Failure::Code(-101)))
        ]
    );
}

#[test]
fn the_reply_to_a_cancelled_request_is_discarded() {
    let mut bench = Fixture::connected(1);
    let (given_up, _) = bench.submit(&sync());
    let (wanted, _) = bench.submit(&sync());
    bench.core.forget(given_up);
    assert!(bench.receive(&reply(1, 0)).is_empty());
    assert!(matches!(bench.receive(&reply(2, 0))[..], [Action::Answer(answered, Ok(_))] if answered == wanted));
}

#[test]
fn a_message_may_be_split_across_reads() {
    let mut bench = Fixture::connected(1);
    let (request_id, _) = bench.submit(&sync());
    let bytes = reply(1, 0);
    let (last, first) = bytes.split_last().unwrap();
    assert!(first.iter().all(|byte| bench.receive(&[*byte]).is_empty()));
    assert!(matches!(bench.receive(&[*last])[..], [Action::Answer(answered, Ok(_))] if answered == request_id));
}

#[test]
fn connection_loss_fails_requests_in_flight_but_keeps_the_session() {
    let mut bench = Fixture::connected(3);
    let (request_id, _) = bench.submit(&sync());
    let actions = bench.drop_connection();
    let unknown = Action::Answer(request_id, Err(Failure::ConnectionLoss));
    assert!(
        matches!(&actions[..], [Action::Become(State::Suspended), answer, Action::Connect(_)] if *answer == unknown)
    );
    let (waiting, _) = bench.submit(&sync());
    let actions = bench.handshake(7);
    assert_eq!(
        sent(&actions)[1..],
        [(2, OpCode::Sync.to_wire())],
        "the queued request is sent after the reconnect"
    );
    assert!(matches!(bench.receive(&reply(2, 0))[..], [Action::Answer(answered, Ok(_))] if answered == waiting));
}

#[test]
fn a_session_that_cannot_be_reached_is_given_up_before_its_timeout() {
    let mut bench = Fixture::connected(1);
    bench.now = bench.now.plus(500);
    let (waiting, _) = {
        bench.drop_connection();
        bench.submit(&sync())
    };
    let lives_until = bench.core.lives_until().unwrap();
    assert_eq!(
        lives_until,
        Millis::new(1_000_000 + TIMEOUT_MS - MARGIN_MS),
        "the deadline starts when the last answered request was sent"
    );
    let mut seen = Vec::new();
    while bench.now < lives_until {
        let next = bench.core.next_time().expect("the client keeps retrying").to_i64() - bench.now.to_i64();
        assert!(
            !seen.contains(&Action::Become(State::Lost)),
            "the session was lost before its deadline"
        );
        seen.extend(bench.advance(next));
    }
    assert!(seen.contains(&Action::Become(State::Lost)));
    assert!(seen.contains(&Action::Answer(waiting, Err(Failure::SessionLost))));
    assert_eq!(bench.core.session(), None, "the next session is a new one");
}

/// Regression: a slow handshake resumed an abandoned session, including ephemeral znodes that the client believed were
/// gone. A lock then stayed locked with no holder.
#[test]
fn an_abandoned_session_is_not_resumed() {
    let mut bench = Fixture::connected(1);
    bench.drop_connection();
    bench.core.on_connected(bench.now, &mut bench.out);
    bench.take();
    let actions = bench.advance(TIMEOUT_MS - MARGIN_MS);
    assert_eq!(actions, [Action::Become(State::Lost), Action::Close]);
    assert!(matches!(
        bench.advance(SessionConfig::with_timeout(0).rest_ms)[..],
        [Action::Connect(_)]
    ));
    bench.core.on_connected(bench.now, &mut bench.out);
    let actions = bench.take();
    let [Action::Send(frame)] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert_eq!(decode::<ConnectRequest<'_>>(&frame[4..]).unwrap().session_id, 0);
}

#[test]
fn an_expired_session_is_replaced_by_a_new_one() {
    let mut bench = Fixture::connected(1);
    bench.drop_connection();
    let actions = bench.handshake(0);
    assert!(
        matches!(
            actions[..],
            [Action::Become(State::Lost), Action::Close, Action::Connect(_)]
        ),
        "{actions:?}"
    );
    let actions = bench.handshake(8);
    assert!(actions.contains(&Action::Become(State::Connected { is_read_only: false })));
    assert_eq!(bench.core.session(), Some(8));
}

#[test]
fn watches_are_restored_after_a_reconnect_and_fire_once() {
    let mut bench = Fixture::connected(2);
    bench.submit(&Request::GetData(GetDataRequest {
        path: "/there".into(),
        watch: true,
    }));
    bench.submit(&Request::Exists(ExistsRequest {
        path: "/missing".into(),
        watch: true,
    }));
    bench.receive(&[reply(1, 0), reply(2, Code::NoNode.to_i32())].concat());
    bench.drop_connection();
    let actions = bench.handshake(7);
    let Some(Action::Send(frame)) = actions.get(1) else {
        panic!("{actions:?}")
    };
    let again: SetWatches<'_> = decode(&frame[12..]).unwrap();
    assert_eq!(again.relative_zxid, 40);
    assert_eq!(again.data_watches, Some(vec![Some("/there".into())]));
    assert_eq!(again.exist_watches, Some(vec![Some("/missing".into())]));
    let mut event = encode(&ReplyHeader {
        xid: xid::NOTIFICATION,
        zxid: -1,
        err: 0,
    });
    WatcherEvent::new(Change::Created as i32, "/missing").encode(&mut Writer::new(&mut event));
    let told = Event {
        change: Change::Created,
        path: "/missing".into(),
        zxid: -1,
    };
    assert_eq!(bench.receive(&with_len(event)), [Action::Event(told)]);
    bench.drop_connection();
    let actions = bench.handshake(7);
    let Some(Action::Send(frame)) = actions.get(1) else {
        panic!("{actions:?}")
    };
    assert_eq!(
        decode::<SetWatches<'_>>(&frame[12..]).unwrap().exist_watches,
        Some(Vec::new())
    );
}

#[test]
fn an_idle_client_pings_and_disconnects_from_a_silent_server() {
    let mut bench = Fixture::connected(2);
    let pause = |bench: &Fixture| bench.core.next_time().unwrap().to_i64() - bench.now.to_i64();
    assert_eq!(pause(&bench), TIMEOUT_MS / 3);
    assert_eq!(
        sent(&bench.advance(TIMEOUT_MS / 3)),
        [(xid::PING, OpCode::Ping.to_wire())]
    );
    bench.receive(&reply(xid::PING, 0));
    assert_eq!(
        sent(&bench.advance(TIMEOUT_MS / 3)),
        [(xid::PING, OpCode::Ping.to_wire())]
    );
    assert_eq!(pause(&bench), TIMEOUT_MS / 3);
    let actions = bench.advance(TIMEOUT_MS / 3);
    assert!(
        matches!(
            actions[..],
            [Action::Close, Action::Become(State::Suspended), Action::Connect(_)]
        ),
        "{actions:?}"
    );
}

#[test]
fn an_authentication_failure_stops_the_client() {
    let mut bench = Fixture::connected(1);
    let (request_id, _) = bench.submit(&sync());
    let actions = bench.receive(&reply(xid::AUTH, Code::AuthFailed.to_i32()));
    let lost = Action::Answer(request_id, Err(Failure::SessionLost));
    assert_eq!(actions, [Action::Close, lost, Action::Become(State::AuthFailed)]);
    assert_eq!((bench.core.next_time(), bench.advance(100_000)), (None, Vec::new()));
}

#[test]
fn a_read_only_client_probes_for_a_writable_server() {
    let mut bench = Fixture::new(2);
    bench.advance(0);
    bench.core.on_connected(bench.now, &mut bench.out);
    bench.take();
    let granted = ConnectResponse {
        timeout_ms: 9_000,
        session_id: 7,
        ..ConnectResponse::refused(Some(true))
    };
    let actions = bench.receive(&with_len(encode(&granted)));
    assert!(actions.contains(&Action::Become(State::Connected { is_read_only: true })));
    let actions = bench.advance(PROBE_INTERVAL_MS.0);
    let [Action::Look(other)] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert!(
        bench.advance(PROBE_INTERVAL_MS.0).len() + bench.advance(PROBE_INTERVAL_MS.0).len() == 1,
        "the probe interval grows"
    );
    bench.core.on_writable_server(other.clone(), bench.now, &mut bench.out);
    assert_eq!(bench.take().last(), Some(&Action::Connect(other.clone())));
}

#[test]
fn a_submitted_frame_gets_its_xid_in_place() {
    let mut bench = Fixture::new(1);
    let mut frame = framed(0, &sync());
    let (early, is_sent) = bench.core.submit_frame(&mut frame, bench.now);
    assert!(!is_sent, "there is no connection yet");
    assert_eq!(sent(&bench.connect(7))[1..], [(1, OpCode::Sync.to_wire())]);
    let (late, is_sent) = bench.core.submit_frame(&mut frame, bench.now);
    assert!(is_sent && frame[4..8] == 2_i32.to_be_bytes());
    let answers = bench.receive(&[reply(1, 0), reply(2, 0)].concat());
    let nothing = || {
        Ok(Reply {
            zxid: 40,
            record: Vec::new(),
        })
    };
    assert_eq!(
        answers,
        [Action::Answer(early, nothing()), Action::Answer(late, nothing())]
    );
}

#[test]
fn a_malformed_reply_closes_the_connection_but_keeps_the_session() {
    for bytes in [&[0xff; 8][..], &[0x7f; 20], &reply(99, 0), &with_len(vec![1, 2, 3])] {
        let mut bench = Fixture::connected(2);
        let (request_id, _) = bench.submit(&sync());
        let actions = bench.receive(bytes);
        let is_left = actions.first() == Some(&Action::Close) && matches!(actions.last(), Some(Action::Connect(_)));
        assert!(is_left && bench.core.session().is_some(), "{actions:?}");
        assert!(
            actions.contains(&Action::Answer(request_id, Err(Failure::ConnectionLoss))),
            "{actions:?}"
        );
    }
}

#[test]
fn sasl_completes_before_any_request_is_sent() {
    for password in ["secret", "wrong"] {
        let mut bench = Fixture::new(1);
        bench.core.config.identities = vec![(SASL.into(), b"bob:secret".as_slice().into())];
        let (waiting, _) = bench.submit(&sync());
        let say = |err, token: &str| {
            let mut answer = encode(&ReplyHeader { xid: 0, zxid: 0, err });
            SaslResponse {
                token: Some(token.as_bytes()),
            }
            .encode(&mut Writer::new(&mut answer));
            with_len(answer)
        };
        let exchange = Exchange::new(CLIENTS, "nonce".to_owned());
        assert_eq!(sent(&bench.connect(7)), [(0, OpCode::Sasl.to_wire())]);
        let actions = bench.receive(&say(0, &exchange.challenge()));
        let [Action::Send(frame)] = &actions[..] else {
            panic!("{actions:?}")
        };
        let answer: SaslRequest<'_> = decode(&frame[12..]).unwrap();
        match exchange.verify(answer.token.unwrap(), |_| Some(password)) {
            Some(known) => assert_eq!(
                sent(&bench.receive(&say(0, &known.token))),
                [(1, OpCode::Sync.to_wire())]
            ),
            None => {
                let actions = bench.receive(&say(Code::AuthFailed.to_i32(), ""));
                let lost = Action::Answer(waiting, Err(Failure::SessionLost));
                assert_eq!(actions, [Action::Close, lost, Action::Become(State::AuthFailed)]);
            }
        }
    }
    // The client must reject a server that cannot prove that it knows the password.
    let mut bench = Fixture::new(1);
    bench.core.config.identities = vec![(SASL.into(), b"bob:secret".as_slice().into())];
    bench.connect(7);
    let mut answer = encode(&ReplyHeader {
        xid: 0,
        zxid: 0,
        err: 0,
    });
    SaslResponse {
        token: Some(b"rspauth=00"),
    }
    .encode(&mut Writer::new(&mut answer));
    assert!(
        bench
            .receive(&with_len(answer))
            .contains(&Action::Become(State::AuthFailed))
    );
}

/// Regression: a server that was set up again refused the client forever, because it had seen a later zxid.
#[test]
fn the_last_zxid_is_presented_for_as_long_as_its_session_lives() {
    let presented = |bench: &mut Fixture| {
        bench.core.on_connected(bench.now, &mut bench.out);
        let actions = bench.take();
        let [Action::Send(frame)] = &actions[..] else {
            panic!("{actions:?}")
        };
        let request: ConnectRequest<'_> = decode(&frame[4..]).unwrap();
        (request.session_id, request.last_zxid_seen)
    };
    let mut bench = Fixture::connected(1);
    bench.submit(&sync());
    bench.receive(&reply(1, 0));
    for _ in 0..5 {
        bench.drop_connection();
        bench.advance(bench.core.config.rest_ms);
        assert_eq!(presented(&mut bench), (7, 40));
    }
    assert!(bench.advance(TIMEOUT_MS).contains(&Action::Become(State::Lost)));
    bench.advance(bench.core.config.rest_ms);
    assert_eq!(presented(&mut bench), (0, 0));
}

#[test]
fn a_read_only_server_must_have_what_the_lost_session_has_seen() {
    let mut bench = Fixture::connected(1);
    bench.core.config.is_read_enough = true;
    bench.submit(&sync());
    bench.receive(&reply(1, 0));
    bench.drop_connection();
    assert!(bench.advance(TIMEOUT_MS).contains(&Action::Become(State::Lost)));
    let mut presented = Vec::new();
    for _ in 0..4 {
        bench.advance(bench.core.config.rest_ms);
        let frame = bench.core.new_session_frame().unwrap();
        let request: ConnectRequest<'_> = decode(&frame[4..]).unwrap();
        presented.push((request.last_zxid_seen, request.read_only));
        bench.drop_connection();
    }
    presented.sort_unstable();
    assert_eq!(
        presented,
        [(0, Some(false)), (0, Some(false)), (40, Some(true)), (40, Some(true))]
    );
}

/// Regression: the client closed the connection, and so failed all other requests too.
#[test]
fn an_oversized_reply_fails_only_its_own_request() {
    let mut bench = Fixture::connected(1);
    let (oversized, _) = bench.submit(&Request::GetData(GetDataRequest {
        path: "/a".into(),
        watch: false,
    }));
    let (next, _) = bench.submit(&sync());
    let piece = vec![0; 1 << 20];
    let mut start = reply(1, 0);
    start[..4].copy_from_slice(&((HEADER_LEN + REPLY_LEN_MAX + 1) as u32).to_be_bytes());
    for byte in start {
        assert_eq!(bench.receive(&[byte]), []);
    }
    for _ in 0..REPLY_LEN_MAX / piece.len() {
        assert_eq!(bench.receive(&piece), []);
        assert!(bench.core.received.is_empty());
    }
    let failed = Action::Answer(oversized, Err(Failure::Code(proto::frame::REPLY_TOO_LARGE)));
    let answered = Action::Answer(
        next,
        Ok(Reply {
            zxid: 40,
            record: Vec::new(),
        }),
    );
    assert_eq!(bench.receive(&[vec![0], reply(2, 0)].concat()), [failed, answered]);
}
