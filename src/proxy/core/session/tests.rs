//! Plays the client and the members of one session by hand. The simulator tests the core with real members.

mod busy;
mod ensembles;
mod events;

use std::collections::BTreeMap;

use proto::jute::encode;
use proto::record::{
    AddWatchRequest, AuthPacket, ConnectRequest, ConnectResponse, DeleteRequest, GetDataRequest, ProxyWelcome,
    RESUME_OP, ResumeRequest, SetWatches, WatcherEvent,
};
use tree::code::Code;

use super::*;
use crate::core::frames::{self, PROBE_XID, REQUEST_HEADER_LEN, SYNC_XID};
use crate::core::portable::AUTH_BYTES_MAX;
use crate::core::requests::{BYTES_MAX, REPEATS_MAX, REQUESTS_MAX};
use crate::core::watches::BATCH_BYTES_MAX;
use crate::core::{Action, Links, Settings};

const MEMBERS: [&str; 2] = ["a:1", "b:1"];
const TIMEOUT_MS: i32 = 8_000;
const RINGKEEPER: Option<ProxyWelcome> = Some(ProxyWelcome {
    zxid: 10,
    replays_after: 0,
    proxy_protocol_port: 0,
});
const ZOOKEEPER: Option<ProxyWelcome> = None;
const DELETED: i32 = 2;
const CHANGED: i32 = 3;

#[derive(Default)]
struct Wires {
    target: Option<Target>,
    to_client: Vec<Vec<u8>>,
    to_member: Vec<Vec<u8>>,
}

impl Links for Wires {
    fn send_to_client(&mut self, parts: &[&[u8]]) {
        self.to_client.push(parts.concat());
    }

    fn send_to_member(&mut self, parts: &[&[u8]]) {
        self.to_member.push(parts.concat());
    }

    fn connect(&mut self, target: &Target) {
        self.target = Some(target.clone());
    }

    fn disconnect(&mut self) {
        self.target = None;
        self.to_member = Vec::new();
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Dead,
    Frozen,
}

struct Rig {
    pool: Pool,
    session: Session,
    wires: Wires,
    now: Millis,
    welcome: Option<ProxyWelcome>,
    faults: BTreeMap<Rc<str>, Fault>,
    /// The zxid in the answers to health checks.
    checked_zxid: i64,
}

fn granted(welcome: Option<ProxyWelcome>) -> Vec<u8> {
    let response = ConnectResponse {
        timeout_ms: TIMEOUT_MS,
        session_id: 7,
        ..ConnectResponse::refused(Some(false))
    };
    welcome.map_or_else(|| encode(&response), |welcome| welcome.append_to(response))
}

fn reply(xid: i32, zxid: i64) -> Vec<u8> {
    encode(&ReplyHeader { xid, zxid, err: 0 })
}

fn event(zxid: i64, kind: i32, path: &str) -> Vec<u8> {
    [reply(xid::NOTIFICATION, zxid), encode(&WatcherEvent::new(kind, path))].concat()
}

fn read(xid: i32, op: OpCode, path: &str) -> Vec<u8> {
    frames::request(
        xid,
        op.to_wire(),
        &GetDataRequest {
            path: path.into(),
            watch: true,
        },
    )
}

fn write(xid: i32, path: &str) -> Vec<u8> {
    frames::request(
        xid,
        OpCode::Delete.to_wire(),
        &DeleteRequest {
            path: Some(path.into()),
            version: -1,
        },
    )
}

fn auth(secret: &[u8]) -> Vec<u8> {
    let packet = AuthPacket {
        auth_type: 0,
        scheme: Some("digest".into()),
        auth: Some(secret),
    };
    frames::request(xid::AUTH, OpCode::Auth.to_wire(), &packet)
}

fn watch_recursively() -> Vec<u8> {
    frames::request(
        1,
        OpCode::AddWatch.to_wire(),
        &AddWatchRequest {
            path: Some("/".into()),
            mode: 1,
        },
    )
}

fn header(frame: &[u8]) -> RequestHeader {
    decode(frame).expect("a request")
}

impl Rig {
    fn new(welcome: Option<ProxyWelcome>) -> Rig {
        Rig::with(welcome, Settings::default())
    }

    /// Returns a rig whose session is established.
    fn with(welcome: Option<ProxyWelcome>, settings: Settings) -> Rig {
        let mut pool = Pool::new(settings, 1);
        let now = Millis::new(0);
        pool.set_members(&MEMBERS.map(|name| (name, 1)), now);
        let session = Session::new(SessionKey(0), [127, 0, 0, 1].into(), &mut pool, now);
        let mut rig = Rig {
            pool,
            session,
            wires: Wires::default(),
            now,
            welcome,
            faults: BTreeMap::new(),
            checked_zxid: 0,
        };
        rig.pass(300);
        rig.open();
        rig
    }

    fn open(&mut self) {
        self.send(&encode(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS,
            session_id: 0,
            password: None,
            read_only: Some(false),
        }));
        self.receive(&granted(self.welcome));
        (self.wires.to_client, self.wires.to_member) = Default::default();
    }

    /// Handles an event of the session, and then answers the health checks.
    fn run<T>(&mut self, event: impl FnOnce(&mut Session, &mut Context<'_>) -> T) -> T {
        let result = event(
            &mut self.session,
            &mut Context {
                pool: &mut self.pool,
                links: &mut self.wires,
                now: self.now,
            },
        );
        while let Some(action) = self.pool.next_action() {
            match action {
                Action::Wake(_) => self.run(Session::on_wake),
                Action::Send(name, frame) => match (self.faults.get(&name), header(&frame).xid) {
                    (Some(Fault::Frozen), _) => {}
                    (Some(Fault::Dead), _) => self.pool.on_check_closed(&name, self.now),
                    (None, 0) => self.pool.on_check_frame(&name, &granted(self.welcome), self.now),
                    (None, SYNC_XID) => self
                        .pool
                        .on_check_frame(&name, &reply(SYNC_XID, self.checked_zxid), self.now),
                    (None, _) => {}
                },
                _ => {}
            }
        }
        result
    }

    fn pass(&mut self, ms: i64) {
        for _ in 0..ms / 100 {
            self.now = self.now.plus(100);
            self.pool.on_tick(self.now);
            self.run(Session::on_wake);
        }
    }

    fn offer(&mut self, frame: &[u8]) -> Offer {
        self.run(|session, cx| session.on_client_frame(frame, cx))
    }

    /// Sends a client's frame, and returns the xid under which the member receives it.
    fn send(&mut self, frame: &[u8]) -> i32 {
        assert_eq!(self.offer(frame), Offer::Taken);
        header(self.wires.to_member.last().expect("it was forwarded")).xid
    }

    fn receive(&mut self, frame: &[u8]) {
        self.run(|session, cx| session.on_member_frame(frame, cx));
    }

    fn call(&mut self, frame: &[u8], zxid: i64) {
        let xid = self.send(frame);
        self.receive(&reply(xid, zxid));
        self.wires.to_client.clear();
    }

    fn member(&self) -> Option<Rc<str>> {
        self.wires.target.as_ref().map(|target| Rc::clone(&target.name))
    }

    fn afflict_member(&mut self, fault: Fault) {
        self.faults.insert(self.member().expect("a member"), fault);
    }

    fn kill_member(&mut self) {
        self.afflict_member(Fault::Dead);
        self.run(Session::on_member_closed);
    }

    /// Answers the next member's handshake and sync. Returns the requests that follow.
    fn attach(&mut self) -> Vec<Vec<u8>> {
        self.receive(&granted(self.welcome));
        self.wires.to_member.clear();
        self.receive(&reply(SYNC_XID, 100));
        std::mem::take(&mut self.wires.to_member)
    }
}

#[test]
fn an_applied_write_gets_its_reply_and_the_rest_are_sent_again() {
    let mut rig = Rig::new(RINGKEEPER);
    let xids = [rig.send(&write(1, "/a")), rig.send(&write(1, "/b"))];
    assert_ne!(xids[0], xids[1]);
    rig.send(&read(2, OpCode::GetData, "/c"));
    let unanswered = rig.wires.to_member.clone();
    rig.kill_member();
    assert_eq!(rig.offer(&read(3, OpCode::GetData, "/d")), Offer::Later);

    let sent = rig.attach();
    let resume: ResumeRequest<'_> = decode(&sent[0][REQUEST_HEADER_LEN..]).unwrap();
    assert_eq!(
        (header(&sent[0]).op, resume.results_after, &resume.write_xids[..]),
        (RESUME_OP, 10, &xids[..])
    );
    rig.receive(&reply(xids[0], 11));
    rig.receive(&reply(xid::SET_WATCHES, 100));
    assert_eq!(rig.wires.to_client, [reply(1, 11)]);
    let new_xid = header(&rig.wires.to_member[0]).xid;
    assert!(!xids.contains(&new_xid));
    assert_eq!(rig.wires.to_member, [write(new_xid, "/b"), unanswered[2].clone()]);
}

#[test]
fn a_write_waits_for_earlier_reads_or_else_its_move_closes_the_connection() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&read(1, OpCode::GetData, "/a"));
    assert_eq!(rig.offer(&write(2, "/a")), Offer::Later);

    let mut rig = Rig::with(
        RINGKEEPER,
        Settings {
            pipelines_writes: true,
            ..Settings::default()
        },
    );
    rig.send(&read(1, OpCode::GetData, "/a"));
    let xid = rig.send(&write(2, "/a"));
    rig.kill_member();
    rig.attach();
    rig.receive(&reply(xid, 11));
    assert_eq!(
        (rig.session.close_reason(), rig.wires.to_client.len()),
        (Some(CloseReason::OutOfOrder), 0)
    );
}

#[test]
fn a_partly_delivered_transaction_is_completed_without_repeats() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.call(&watch_recursively(), 20);
    let events = [
        event(30, CHANGED, "/a"),
        event(30, CHANGED, "/a"),
        event(30, CHANGED, "/b"),
    ];
    rig.receive(&events[0]);
    rig.kill_member();
    let sent = rig.attach();
    assert_eq!(
        decode::<ResumeRequest<'_>>(&sent[0][REQUEST_HEADER_LEN..])
            .unwrap()
            .watches
            .relative_zxid,
        29
    );
    for event in events.iter() {
        rig.receive(event);
    }
    assert_eq!(rig.wires.to_client, events);
}

#[test]
fn zookeeper_gets_the_one_shot_watches_and_a_deletion_is_reported_once() {
    let mut rig = Rig::new(ZOOKEEPER);
    rig.call(&read(1, OpCode::Exists, "/found"), 20);
    rig.call(&read(2, OpCode::GetChildren, "/found"), 20);
    rig.call(&read(3, OpCode::GetData, "/fired"), 20);
    rig.send(&read(4, OpCode::Exists, "/missing"));
    rig.receive(&encode(&ReplyHeader {
        xid: 4,
        zxid: 21,
        err: Code::NoNode.to_i32(),
    }));
    rig.receive(&event(22, CHANGED, "/fired"));
    rig.wires.to_client.clear();
    rig.kill_member();

    let list = |path: &'static str| Some(vec![Some(path.into())]);
    let data_watches = list("/found");
    let exist_watches = list("/missing");
    let child_watches = list("/found");
    let expected = SetWatches {
        relative_zxid: 21,
        data_watches,
        exist_watches,
        child_watches,
    };
    assert_eq!(
        rig.attach(),
        [frames::request(
            xid::SET_WATCHES,
            OpCode::SetWatches.to_wire(),
            &expected
        )]
    );
    for _ in 0..2 {
        rig.receive(&event(-1, DELETED, "/found"));
    }
    assert_eq!(rig.wires.to_client, [event(-1, DELETED, "/found")]);
}

#[test]
fn zookeeper_cannot_take_a_write_in_flight_or_a_persistent_watch() {
    let mut writer = Rig::new(ZOOKEEPER);
    let mut watcher = Rig::new(ZOOKEEPER);
    writer.send(&write(1, "/a"));
    watcher.call(&watch_recursively(), 20);
    for mut rig in [writer, watcher] {
        rig.kill_member();
        assert_eq!(rig.session.close_reason(), Some(CloseReason::NoHistory));
    }
}

#[test]
fn a_gap_older_than_the_history_closes_the_connection() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&write(1, "/a"));
    rig.kill_member();
    rig.attach();
    rig.receive(&encode(&ReplyHeader {
        xid: xid::SET_WATCHES,
        zxid: 100,
        err: Code::SystemError.to_i32(),
    }));
    assert_eq!(
        (rig.session.close_reason(), rig.wires.to_client.len()),
        (Some(CloseReason::NoHistory), 0)
    );
}

#[test]
fn a_member_that_is_behind_the_client_does_not_get_the_session() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.call(&read(1, OpCode::GetData, "/a"), 101);
    rig.kill_member();
    assert!(rig.attach().is_empty() && rig.member().is_none());
}

#[test]
fn a_session_is_not_taken_back_from_a_member_that_still_serves() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: the pool still remembered the refusal, so the proxy took the session back after a deliberate close.
#[test]
fn a_refusal_from_before_a_session_was_accepted_does_not_explain_its_close() {
    let mut rig = Rig::new(RINGKEEPER);
    for name in MEMBERS.iter() {
        rig.pool.on_check_closed(name, rig.now);
    }
    rig.session = Session::new(SessionKey(1), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
    rig.open();
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: the member had recovered when the close arrived, so the close seemed deliberate.
#[test]
fn a_close_that_arrives_after_the_member_has_recovered_moves_the_session() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    rig.pool.on_check_closed(&first, rig.now);
    rig.pass(500);
    rig.run(Session::on_member_closed);
    assert!(rig.member().is_some_and(|member| member != first));
}

/// Regression: after a quick reboot, the request waited on a dead connection until the client gave up.
#[test]
fn an_overdue_request_moves_its_session_when_the_health_connection_closes() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    rig.send(&write(1, "/a"));
    rig.pass(300);
    rig.pool.on_check_closed(&first, rig.now);
    rig.pass(100);
    assert!(rig.member().is_some_and(|member| member != first));
}

#[test]
fn a_silent_client_is_not_kept_alive_by_a_move() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.pass(6_000);
    rig.kill_member();
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClientSilent));
}

#[test]
fn sessions_leave_a_frozen_member_only_if_another_answers() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.faults.extend(MEMBERS.map(|name| (name.into(), Fault::Frozen)));
    rig.pass(3_000);
    assert_eq!(rig.member(), first);

    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.afflict_member(Fault::Frozen);
    rig.pass(700);
    assert_eq!(rig.member(), first);
    rig.pass(100);
    assert!(rig.member().is_some() && rig.member() != first);
}

#[test]
fn a_move_ends_a_quarter_of_the_timeout_after_the_oldest_request() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.send(&write(1, "/a"));
    rig.pass(500);
    rig.kill_member();
    rig.pass(1_400);
    assert_eq!(rig.session.close_reason(), None);
    rig.pass(100);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::TimedOut));
}

#[test]
fn a_sasl_session_stays_on_a_frozen_member_until_it_must_close() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member();
    rig.call(&frames::request(1, OpCode::Sasl.to_wire(), &0), 0);
    rig.afflict_member(Fault::Frozen);
    rig.pass(2_000);
    assert_eq!(rig.member(), first);
    rig.pass(1_000);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::NotMovable));
}

#[test]
fn a_planned_move_waits_for_the_outstanding_replies() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    let others: Vec<_> = MEMBERS
        .into_iter()
        .filter(|name| **name != *first)
        .map(|name| (name, 1))
        .collect();
    rig.pool.set_members(&others, rig.now);
    rig.pass(2_000);
    let xids = [rig.send(&write(1, "/a")), rig.send(&write(2, "/b"))];
    rig.receive(&reply(xids[0], 11));
    assert_eq!((rig.offer(&write(3, "/c")), rig.member()), (Offer::Later, Some(first)));
    rig.receive(&reply(xids[1], 12));
    rig.attach();
    rig.pass(100);
    assert_eq!(rig.offer(&write(3, "/c")), Offer::Taken);
    assert_eq!(
        rig.pool
            .members()
            .map(|member| (member.name, member.sessions))
            .collect::<Vec<_>>(),
        [(others[0].0.into(), 1)]
    );
}

#[test]
fn auth_packets_are_repeated_once_each_before_the_sync() {
    let mut rig = Rig::new(RINGKEEPER);
    for secret in [b"a", b"b", b"a"] {
        rig.call(&auth(secret), 0);
    }
    rig.kill_member();
    rig.receive(&granted(RINGKEEPER));
    assert_eq!(rig.wires.to_member[1..], [auth(b"b"), auth(b"a"), frames::sync()]);
}

#[test]
fn many_watches_are_restored_in_batches() {
    let mut rig = Rig::new(RINGKEEPER);
    for number in 0..300 {
        rig.call(&read(1, OpCode::GetData, &format!("/{number:0999}")), 20);
    }
    rig.kill_member();
    let sent = rig.attach();
    assert!(sent.iter().all(|frame| frame.len() < BATCH_BYTES_MAX + 100));
    let requests: Vec<ResumeRequest<'_>> = sent
        .iter()
        .map(|frame| decode(&frame[REQUEST_HEADER_LEN..]).unwrap())
        .collect();
    let summary = requests
        .iter()
        .map(|request| (request.watches.data_watches.iter().flatten().count(), request.is_last));
    assert_eq!(summary.collect::<Vec<_>>(), [(130, false), (130, false), (40, true)]);
}

#[test]
fn a_session_beyond_a_memory_limit_is_served_but_does_not_move() {
    let settings = Settings {
        watch_bytes_max: 100,
        ..Settings::default()
    };
    for request in [auth(&[0; AUTH_BYTES_MAX]), read(1, OpCode::GetData, &"/a".repeat(50))] {
        let mut rig = Rig::with(RINGKEEPER, settings.clone());
        rig.call(&request, 20);
        rig.call(&write(2, "/a"), 21);
        rig.kill_member();
        assert!(rig.session.close_reason().is_some());
    }
}

#[test]
fn unanswered_requests_are_bounded_in_number_and_size() {
    for (path_len, expected) in [(1, REQUESTS_MAX), (BYTES_MAX / 2, 2)] {
        let mut rig = Rig::new(RINGKEEPER);
        let request = write(1, &"/".repeat(path_len));
        assert_eq!(
            (0..2 * REQUESTS_MAX)
                .take_while(|_| rig.offer(&request) == Offer::Taken)
                .count(),
            expected
        );
    }
}

fn results_after(rig: &mut Rig) -> i64 {
    rig.kill_member();
    decode::<ResumeRequest<'_>>(&rig.attach()[0][REQUEST_HEADER_LEN..])
        .expect("a resume")
        .results_after
}

/// Regression: the search began after the last reply, whose zxid can be that of the next write, which was then applied twice.
#[test]
fn results_are_searched_from_before_the_oldest_write_was_sent() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.send(&write(1, "/a"));
    rig.send(&write(2, "/b"));
    rig.receive(&reply(first, 12));
    assert_eq!(results_after(&mut rig), 10);
}

#[test]
fn a_quiet_client_needs_history_only_from_the_last_health_check() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.checked_zxid = 90;
    rig.pass(100);
    rig.send(&write(1, "/a"));
    assert_eq!(results_after(&mut rig), 90);
}

/// Regression: rebalancing disconnected local sessions, which no other member accepts.
#[test]
fn a_session_whose_planned_move_is_rejected_returns_and_stays() {
    let mut rig = Rig::new(RINGKEEPER);
    let first = rig.member().unwrap();
    let mut wires = Wires::default();
    let mut others = Vec::new();
    for key in 1..4 {
        let mut other = Session::new(SessionKey(key), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
        other.connect(
            &[],
            &mut Context {
                pool: &mut rig.pool,
                links: &mut wires,
                now: rig.now,
            },
            |it| it.name == first,
        );
        others.push(other);
    }
    for round in 0..2 {
        rig.pass(2_000);
        rig.call(&read(1, OpCode::GetData, "/a"), 20);
        if round == 0 {
            assert_ne!(rig.member().unwrap(), first);
            rig.receive(&encode(&ConnectResponse::refused(Some(false))));
            rig.attach();
            rig.receive(&reply(xid::SET_WATCHES, 100));
        }
        assert_eq!(
            (rig.member(), rig.session.close_reason()),
            (Some(Rc::clone(&first)), None)
        );
    }
}

#[test]
fn the_handshake_of_a_proxy_is_not_forwarded() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.session = Session::new(SessionKey(1), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
    let hello = proto::record::ProxyHello { is_health_check: true };
    assert_eq!(
        rig.offer(&frames::Credentials::for_new_session(TIMEOUT_MS).handshake(hello, 0)),
        Offer::Taken
    );
    assert_eq!(rig.session.close_reason(), Some(CloseReason::InvalidFrame));
}

/// Regression: after one lost health connection, every later close counted as a failure.
#[test]
fn a_session_that_was_answered_after_a_lost_health_connection_is_not_taken_back() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.pool.on_check_closed(&rig.member().unwrap(), rig.now);
    rig.pass(2_000);
    rig.call(&read(1, OpCode::GetData, "/a"), 20);
    rig.run(Session::on_member_closed);
    assert_eq!(rig.session.close_reason(), Some(CloseReason::ClosedByMember));
}

/// Regression: a frozen member acted on an abandoned handshake later, which disconnected the client.
#[test]
fn a_session_that_its_own_abandoned_handshake_may_have_displaced_moves_again() {
    for (welcome, expected) in [(RINGKEEPER, None), (ZOOKEEPER, Some(CloseReason::ClosedByMember))] {
        let mut rig = Rig::new(welcome);
        rig.kill_member();
        rig.faults.clear();
        rig.afflict_member(Fault::Frozen);
        rig.pass(1_200);
        rig.attach();
        assert_eq!(rig.session.deadline(), None, "the move has ended");
        rig.run(Session::on_member_closed);
        assert_eq!(rig.session.close_reason(), expected);
    }
}

/// Regression: the first move went to a member of a deposed ZooKeeper leader. The second asked only for the repeated copy.
#[test]
fn a_move_asks_for_every_copy_of_a_write_and_their_number_is_bounded() {
    for moves in [1, REPEATS_MAX] {
        let mut rig = Rig::new(RINGKEEPER);
        let first_xid = rig.send(&write(1, "/a"));
        for _ in 0..moves {
            rig.run(|session, cx| session.start_move(MoveCause::MemberClosed, None, cx));
            rig.attach();
            rig.receive(&reply(xid::SET_WATCHES, 100));
        }
        rig.kill_member();
        if moves == REPEATS_MAX {
            assert_eq!(rig.session.close_reason(), Some(CloseReason::NotMovable));
            continue;
        }
        let sent = rig.attach();
        assert!(
            decode::<ResumeRequest<'_>>(&sent[0][REQUEST_HEADER_LEN..])
                .unwrap()
                .write_xids
                .contains(&first_xid)
        );
        rig.receive(&reply(first_xid, 101));
        rig.receive(&reply(xid::SET_WATCHES, 101));
        assert_eq!(
            (&rig.wires.to_client[..], rig.wires.to_member.len()),
            (&[reply(1, 101)][..], 0)
        );
    }
}

/// Regression: the replay began before the auth packet, and reported changes that the client had no right to see.
#[test]
fn a_replay_begins_after_the_last_auth_packet_or_the_connection_closes() {
    for is_probe_answered in [true, false] {
        let mut rig = Rig::new(RINGKEEPER);
        rig.call(&watch_recursively(), 20);
        rig.send(&auth(b"a"));
        rig.receive(&reply(xid::AUTH, 0));
        if is_probe_answered {
            rig.receive(&reply(PROBE_XID, 30));
        }
        rig.kill_member();
        assert_eq!(rig.wires.to_client, [reply(xid::AUTH, 0)]);
        if is_probe_answered {
            let sent = rig.attach();
            assert_eq!(
                decode::<ResumeRequest<'_>>(&sent[0][REQUEST_HEADER_LEN..])
                    .unwrap()
                    .watches
                    .relative_zxid,
                30
            );
        } else {
            assert_eq!(rig.session.close_reason(), Some(CloseReason::NoHistory));
        }
    }
}
