//! ClickHouse Keeper's extensions while the leader changes, and while their work takes many turns.

use proto::jute::encode;
use proto::record::{CONTROL_OP, ControlRequest};
use support::client::{Handshake, Received};
use support::wire::{Reader, Stat, Writer, code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::model::request::FLAGS_PATH;
use sim::model::wire::{CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, FILTERED_LIST, MULTI_END, REMOVE_RECURSIVE};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

/// Authorization of the operator's requests is not under test.
const LINES: [&str; 2] = ["ringkeeper.keeperExtensions=all", "skipACL=yes"];
const EPHEMERAL: i32 = 1;
const ONLY_PERSISTENT: u8 = 1;
/// The large subtree has this many children, and each of them has as many.
const FAN_OUT: usize = 45;
/// A time after the request at which the leader is still preparing the removal of the large subtree.
const MIDWAY: Micros = 30 * MILLI;

/// An opcode and its record.
type Op = (i32, Vec<u8>);

fn settings() -> Settings<'static> {
    Settings::with(&LINES)
}

fn at(path: &str) -> Writer {
    Writer::new().string(path)
}

fn create(path: &str) -> Op {
    (CREATE_IF_NOT_EXISTS, at(path).buffer(None).open_acl().int(0).done())
}

fn check_missing(path: &str) -> Op {
    (CHECK_NOT_EXISTS, at(path).int(-1).done())
}

fn remove(path: &str) -> Op {
    (REMOVE_RECURSIVE, at(path).int(10_000).done())
}

/// Encodes the operations or the results of a multi. Each header has the error `err`, which is -1 in a request.
fn multi(err: i32, ops: impl IntoIterator<Item = Op>) -> Vec<u8> {
    ops.into_iter()
        .fold(Writer::new(), |all, (op, body)| all.int(op).byte(0).int(err).raw(&body))
        .raw(&MULTI_END)
        .done()
}

fn with_extensions(mut session: Session) -> Session {
    assert_eq!(
        session.get(FLAGS_PATH, false).map(|(flags, _)| flags),
        Ok(Some(vec![0xf8, 0]))
    );
    session
}

fn request_handover(operator: &mut Session, to: NodeId) {
    let successor = to as i64 + 1;
    let draining = Vec::new();
    let unchecked = Vec::new();
    operator.send(
        CONTROL_OP,
        &encode(&ControlRequest::TransferLeader {
            successor,
            draining,
            unchecked,
            is_dry_run: false,
        }),
    );
}

/// Returns requests with the error and the body of their replies. A lost, repeated or reordered write changes a reply.
fn round(top: &str) -> [(Op, i32, Vec<u8>); 6] {
    let child = &format!("{top}/child");
    let results = multi(
        0,
        [(CHECK_NOT_EXISTS, Vec::new()), (CREATE_IF_NOT_EXISTS, at(top).done())],
    );
    let read = multi(-1, [(opcode::EXISTS, at(child).byte(0).done())]);
    [
        (
            (opcode::MULTI, multi(-1, [check_missing(top), create(top)])),
            code::OK,
            results,
        ),
        (create(top), code::OK, at(top).done()),
        (create(child), code::OK, at(child).done()),
        (check_missing(child), code::NODE_EXISTS, Vec::new()),
        (remove(top), code::OK, Vec::new()),
        (
            (opcode::MULTI_READ, read),
            code::OK,
            multi(code::NO_NODE, [(opcode::EXISTS, Vec::new())]),
        ),
    ]
}

/// Keeps requests in flight on both followers, from before `replace` until one of them leads.
fn requests_survive(replace: impl Fn(&mut SimEnsemble, &mut Session, [NodeId; 3])) {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, settings());
        let roles @ [leader, one, other] = ensemble.roles();
        let mut operator = ensemble.session(leader);
        let mut clients =
            [one, other].map(|node| (round(&format!("/{node}")), with_extensions(ensemble.session(node))));
        for number in 0..20 {
            for (round, session) in &mut clients {
                for ((op, body), ..) in round.iter() {
                    _ = session.send(*op, body);
                }
            }
            if number == 0 {
                ensemble.run_for(seed.number % SEEDS * MILLI / 4);
                replace(&mut ensemble, &mut operator, roles);
            }
            for (round, session) in &mut clients {
                for (_, err, body) in &*round {
                    assert_eq!(
                        session.receive_reply().map(|reply| (reply.err, reply.body)),
                        Ok((*err, body.clone()))
                    );
                }
            }
        }
        assert!(ensemble.status()[one].leads || ensemble.status()[other].leads);
    });
}

#[test]
fn extensions_in_flight_are_answered_after_an_election() {
    requests_survive(|ensemble, _, [leader, ..]| ensemble.kill(&[leader]));
}

#[test]
fn extensions_in_flight_are_answered_after_a_handover() {
    requests_survive(|_, operator, [_, successor, _]| request_handover(operator, successor));
}

/// Starts slow servers with small slices.
fn start_slow(seed: Seed, voters: usize) -> SimEnsemble {
    let mut ensemble = SimEnsemble::prepare(
        seed,
        voters,
        Settings {
            request_len_max: Some(128 << 10),
            ..settings()
        },
    );
    ensemble.set_pace(20, 6);
    ensemble.restart(&ensemble.all());
    ensemble
}

/// Opens a session, and creates the large subtree `/t`.
fn populate(ensemble: &SimEnsemble, node: NodeId) -> Session {
    let mut session = with_extensions(ensemble.session(node));
    for child in 0..FAN_OUT {
        let below = (0..FAN_OUT).map(|number| create(&format!("/t/{child}/{number}")));
        let ops = [create("/t"), create(&format!("/t/{child}"))].into_iter().chain(below);
        session.call(opcode::MULTI, &multi(-1, ops)).expect("it serves");
    }
    session
}

/// Requests the removal of `/t`, and a write that must follow it. Returns while the leader prepares the first.
fn begin_removal(ensemble: &SimEnsemble, session: &mut Session) {
    let proposals = ensemble.proposals();
    for (op, body) in [remove("/t"), check_missing("/t")] {
        session.send(op, &body);
    }
    ensemble.run_for(MIDWAY);
    assert_eq!(
        ensemble.proposals(),
        proposals,
        "the preparation has ended, or another write has overtaken it"
    );
}

/// Asserts that both writes succeed, and that no server keeps the subtree.
fn assert_removed(ensemble: &SimEnsemble, session: &mut Session) {
    assert_eq!(
        [(); 2].map(|()| session.receive_reply().map(|reply| reply.err)),
        [Ok(code::OK), Ok(code::OK)]
    );
    for node in ensemble.all() {
        assert!(is_removed(&mut ensemble.session(node)));
        ensemble.tree(node, |tree| tree.check());
    }
}

/// Returns whether `/t` is gone, and asserts that it is complete otherwise.
fn is_removed(session: &mut Session) -> bool {
    session.sync();
    let count = session
        .call(opcode::GET_ALL_CHILDREN_NUMBER, &at("/t").done())
        .map(|body| Reader::new(&body).int());
    assert!(
        [Err(code::NO_NODE), Ok(Some((FAN_OUT + FAN_OUT * FAN_OUT) as i32))].contains(&count),
        "{count:?}"
    );
    count.is_err()
}

/// Each watcher's events used to be encoded separately, in the turn that applied the removal.
#[test]
fn every_recursive_watcher_gets_all_events_of_a_large_removal() {
    const PERSISTENT: i32 = 0;
    const RECURSIVE: i32 = 1;
    for_seeds(1, |seed| {
        let ensemble = SimEnsemble::start(
            seed,
            3,
            Settings {
                request_len_max: Some(128 << 10),
                ..settings()
            },
        );
        let leader = ensemble.wait_for_agreement();
        let mut session = populate(&ensemble, leader);
        let mut watchers: Vec<Session> = (0..50).map(|_| ensemble.session(leader)).collect();
        for watcher in &mut watchers {
            watcher
                .call(opcode::ADD_WATCH, &at("/t").int(RECURSIVE).done())
                .expect("it serves");
        }
        let [mut of_parent, mut of_both] = [(); 2].map(|()| ensemble.session(leader));
        of_parent
            .call(opcode::ADD_WATCH, &at("/t/0").int(PERSISTENT).done())
            .expect("it serves");
        of_both
            .call(opcode::ADD_WATCH, &at("/t/0").int(PERSISTENT).done())
            .expect("it serves");
        of_both
            .call(opcode::ADD_WATCH, &at("/t").int(RECURSIVE).done())
            .expect("it serves");
        let before = ensemble.status();
        let (op, body) = remove("/t");
        session.call(op, &body).expect("it exists");
        watchers.iter_mut().for_each(Session::sync);
        assert_eq!(watchers[0].events.len(), 1 + FAN_OUT + FAN_OUT * FAN_OUT);
        assert!(watchers.iter().all(|watcher| watcher.events == watchers[0].events));
        of_parent.sync();
        of_both.sync();
        assert!(of_parent.events.len() == FAN_OUT + 1 && of_parent.events.iter().all(|event| event.path == "/t/0"));
        assert_eq!(of_both.events.len(), watchers[0].events.len() + FAN_OUT);
        assert_eq!(ensemble.status(), before);
    });
}

#[test]
fn a_large_removal_survives_a_handover() {
    for_seeds(3, |seed| {
        let ensemble = start_slow(seed, 3);
        let roles @ [leader, successor, _] = ensemble.roles();
        let mut session = populate(&ensemble, roles[seed.number as usize % 3]);
        let mut operator = ensemble.session(leader);
        begin_removal(&ensemble, &mut session);
        request_handover(&mut operator, successor);
        ensemble.wait_for("handover", |servers| servers[successor].leads);
        assert_removed(&ensemble, &mut session);
    });
}

#[test]
fn a_large_removal_survives_a_stop_of_the_leader() {
    for_seeds(2, |seed| {
        let mut ensemble = start_slow(seed, 3);
        let [leader, follower, _] = ensemble.roles();
        let mut session = populate(&ensemble, follower);
        begin_removal(&ensemble, &mut session);
        ensemble.terminate(leader);
        ensemble.restart(&[leader]);
        assert_removed(&ensemble, &mut session);
    });
}

#[test]
fn a_standalone_server_that_stops_during_a_large_removal_keeps_all_or_nothing() {
    for_seeds(2, |seed| {
        let mut server = start_slow(seed, 1);
        let mut session = populate(&server, 0);
        begin_removal(&server, &mut session);
        server.terminate(0);
        let is_acknowledged = session.receive_reply().is_ok_and(|reply| reply.err == code::OK);
        server.restart(&[0]);
        assert!(is_removed(&mut server.session(0)) || !is_acknowledged);
    });
}

#[test]
fn a_session_expires_during_a_large_removal_of_its_ephemerals() {
    const TICK: Micros = 2 * SECOND;
    for_seeds(2, |seed| {
        let ensemble = start_slow(seed, 3);
        let [leader, follower, _] = ensemble.roles();
        let mut session = populate(&ensemble, follower);
        let [mut probe, mut owner] = [4000, 6000].map(|timeout_ms| {
            ensemble.session_with(
                leader,
                &Handshake {
                    timeout_ms,
                    ..Handshake::default()
                },
            )
        });
        for path in ["/t/0/owned", "/t/owned", "/owned"] {
            owner.create(path, b"", EPHEMERAL).expect("it is new");
        }
        // Both fall silent together, so the owner expires one tick after the probe.
        owner.send(opcode::PING, &[]);
        probe.call(opcode::PING, &[]).expect("it serves");
        assert_eq!(probe.receive_reply(), Err(Received::Closed));
        ensemble.run_for(TICK - MIDWAY);
        assert!(
            ensemble.tree(leader, |tree| tree.get("/owned").is_some()),
            "the owner has expired too early"
        );
        begin_removal(&ensemble, &mut session);
        assert_removed(&ensemble, &mut session);
        assert_eq!(session.exists("/owned", false), Err(code::NO_NODE));
    });
}

#[test]
fn a_large_removal_is_not_applied_after_its_session_has_resumed() {
    for (voters, from, to) in [(1, 0, 0), (3, 0, 1), (3, 1, 0), (3, 1, 2)] {
        for_seeds(1, |seed| {
            let ensemble = start_slow(seed, voters);
            let leader = ensemble.wait_for_agreement();
            let mut old = populate(&ensemble, (leader + from) % voters);
            ensemble.run_for(100 * MILLI);
            begin_removal(&ensemble, &mut old);
            let resumed = ensemble.handshake((leader + to) % voters, &old.resume_handshake());
            let mut new = with_extensions(resumed.expect("it serves"));
            let was_removed = is_removed(&mut new);
            ensemble.run_for(SECOND);
            assert_eq!(is_removed(&mut new), was_removed);
        });
    }
}

/// The subtree does not fit into one transaction, so the follower deletes it in batches.
#[test]
fn a_removal_without_a_limit_continues_after_an_election() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, settings());
        let [leader, follower, _] = ensemble.roles();
        let mut session = populate(&ensemble, follower);
        let proposals = ensemble.proposals();
        for (op, body) in [(REMOVE_RECURSIVE, at("/t").int(-1).done()), check_missing("/t")] {
            session.send(op, &body);
        }
        let has_second_batch = (0..10_000).any(|_| {
            ensemble.run_for(MILLI / 10);
            ensemble.proposals() >= proposals + 2
        });
        assert!(has_second_batch && ensemble.tree(leader, |tree| tree.get("/t").is_some()));
        ensemble.kill(&[leader]);
        ensemble.restart(&[leader]);
        assert_removed(&ensemble, &mut session);
    });
}

/// Regression: the read was taken for a short one, so the next write did not wait for it. When that write was applied, the
/// rest of the read ran without a pause. The check `long turn` reports that.
#[test]
fn a_queued_multi_read_is_sliced_although_its_znode_was_missing_when_it_arrived() {
    for_seeds(SEEDS, |seed| {
        let server = SimEnsemble::start(
            seed,
            1,
            Settings {
                request_len_max: Some(64 << 10),
                ..settings()
            },
        );
        let mut session = with_extensions(server.session(0));
        let lists = multi(
            -1,
            vec![(FILTERED_LIST, at("/a").byte(0).byte(ONLY_PERSISTENT).done()); 200],
        );
        let xids = [create("/a"), (opcode::MULTI_READ, lists), create("/b")].map(|(op, body)| session.send(op, &body));
        for xid in xids {
            assert_eq!(
                session.receive_reply().map(|reply| (reply.xid, reply.err)),
                Ok((xid, code::OK))
            );
        }
    });
}

/// The reply is four times as large as the size from which these servers stream it.
#[test]
fn a_streamed_multi_read_is_one_snapshot_and_keeps_its_place_in_the_session() {
    const READS: usize = 1000;
    for_seeds(SEEDS, |seed| {
        let ensemble = start_slow(seed, 3);
        let mut reader = with_extensions(ensemble.session(0));
        let mut writer = ensemble.session(0);
        reader.create("/value", &[7; 1000], 0).expect("it is new");
        let snapshot = reader
            .call(opcode::GET_DATA, &at("/value").byte(1).done())
            .expect("it exists");
        let zxid = reader.last_zxid;
        reader.send(
            opcode::MULTI_READ,
            &multi(-1, vec![(opcode::GET_DATA, at("/value").byte(0).done()); READS]),
        );
        reader.send(opcode::SET_DATA, &at("/value").buffer(None).int(-1).done());
        ensemble.run_for(10 * MILLI);
        for len in 0..30 {
            _ = writer.set("/value", &vec![8; len], -1).expect("it serves");
        }
        let reply = reader.receive_reply().expect("the connection stays open");
        assert_eq!((reply.zxid, reader.events.len()), (zxid, 0));
        assert!(
            reply.body == multi(0, vec![(opcode::GET_DATA, snapshot); READS]),
            "the reply has other values"
        );
        let set = reader.receive_reply().expect("the connection stays open");
        let version = Stat::read(&mut Reader::new(&set.body))
            .expect("the write succeeds")
            .version;
        assert!(
            version > 2,
            "no write was applied during the read, so the test proves nothing"
        );
        assert_eq!(reader.events.len(), 1);
    });
}
