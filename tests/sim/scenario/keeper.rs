//! ClickHouse Keeper's extensions while the leader changes, and while their work takes many turns.

use proto::jute::encode;
use proto::record::{ANY_VERSION, CONTROL_OP, ControlRequest, NO_WATCH};
use support::client::Received;
use support::wire::{Reader, Stat, Writer, code, multi, opcode};

use super::ensemble::{SHORT_TIMEOUT_MS, Session, Settings, SimEnsemble};
use super::request::{self, EPHEMERAL, PERSISTENT, WATCH, WatchMode};
use super::{SEEDS, Seed, for_seeds};
use sim::model::request::{Dialect, FLAGS_PATH};
use sim::model::wire::{CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, FILTERED_LIST, MULTI_END, REMOVE_RECURSIVE};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

/// The flag in the header of each operation or result of a multi. Only the closing header sets it.
const NOT_END: bool = false;
/// Authorization of the operator's requests is not under test.
const LINES: [&str; 2] = ["ringkeeper.keeperExtensions=all", "skipACL=yes"];
/// The filter of a list that leaves out ephemerals.
const ONLY_PERSISTENT: u8 = 1;
/// The limit of a recursive delete that may remove any number of znodes.
const NO_LIMIT: i32 = -1;
/// The large subtree has this many children, and each of them has as many.
const FAN_OUT: usize = 45;
/// The number of znodes below its root.
const DESCENDANTS: usize = FAN_OUT + FAN_OUT * FAN_OUT;
/// A time after the request at which the leader is still preparing the removal of the large subtree.
const MIDWAY: Micros = 30 * MILLI;

/// An opcode and its record.
type Op = (i32, Vec<u8>);

/// A request with the reply that it must get.
struct Exchange {
    request: Op,
    err: i32,
    body: Vec<u8>,
}

impl Exchange {
    fn succeeds(request: Op, body: Vec<u8>) -> Exchange {
        Exchange {
            request,
            err: code::OK,
            body,
        }
    }

    fn fails(request: Op, err: i32) -> Exchange {
        Exchange {
            request,
            err,
            body: Vec::new(),
        }
    }
}

/// Returns the settings of servers that accept requests of this size.
fn with_request_len_max(request_len_max: usize) -> Settings<'static> {
    Settings {
        request_len_max: Some(request_len_max),
        ..Settings::with(&LINES)
    }
}

fn create(path: &str) -> Op {
    (CREATE_IF_NOT_EXISTS, request::create(path, None, PERSISTENT))
}

fn check_missing(path: &str) -> Op {
    (CHECK_NOT_EXISTS, request::any_version(path))
}

fn remove(path: &str) -> Op {
    remove_at_most(path, 10_000)
}

fn remove_at_most(path: &str, limit: i32) -> Op {
    (REMOVE_RECURSIVE, Writer::new().string(path).int(limit).done())
}

/// Encodes the results of a multi, all of which have the error code `err`.
fn multi_results(err: i32, results: impl IntoIterator<Item = Op>) -> Vec<u8> {
    let mut body = Writer::new();
    for (op, result) in results {
        body = body.int(op).byte(NOT_END.into()).int(err).raw(&result);
    }
    body.raw(&MULTI_END).done()
}

/// Reads the feature flags, which switches the extensions on for the connection.
fn with_extensions(mut session: Session) -> Session {
    let (flags, _) = session.get(FLAGS_PATH, NO_WATCH).expect("the server has extensions");
    assert_eq!(flags.as_deref(), Some(Dialect::All.flags()));
    session
}

fn add_watch(session: &mut Session, path: &str, mode: WatchMode) {
    let body = request::add_watch(path, mode);
    session.call(opcode::ADD_WATCH, &body).expect("it serves");
}

fn transfer(to: NodeId) -> ControlRequest {
    ControlRequest::TransferLeader {
        successor: to as i64 + 1,
        draining: Vec::new(),
        unchecked: Vec::new(),
        is_dry_run: false,
    }
}

/// Lets the voters probe `to` in a dry run, so that a handover to it starts at once for a while.
fn prepare_handover(operator: &mut Session, to: NodeId) {
    let mut request = transfer(to);
    if let ControlRequest::TransferLeader { is_dry_run, .. } = &mut request {
        *is_dry_run = true;
    }
    operator.call(CONTROL_OP, &encode(&request)).expect("it serves");
}

fn request_handover(operator: &mut Session, to: NodeId) {
    operator.send(CONTROL_OP, &encode(&transfer(to)));
}

/// Returns requests that create `top` and remove it again. A lost, repeated or reordered write changes a reply.
fn round(top: &str) -> [Exchange; 6] {
    let child = &format!("{top}/child");
    let create_new = multi([check_missing(top), create(top)]);
    let created = multi_results(
        code::OK,
        [
            (CHECK_NOT_EXISTS, Vec::new()),
            (CREATE_IF_NOT_EXISTS, request::path(top)),
        ],
    );
    let read_child = multi([(opcode::EXISTS, request::read(child, NO_WATCH))]);
    let child_missing = multi_results(code::NO_NODE, [(opcode::EXISTS, Vec::new())]);

    [
        Exchange::succeeds((opcode::MULTI, create_new), created),
        Exchange::succeeds(create(top), request::path(top)),
        Exchange::succeeds(create(child), request::path(child)),
        Exchange::fails(check_missing(child), code::NODE_EXISTS),
        Exchange::succeeds(remove(top), Vec::new()),
        Exchange::succeeds((opcode::MULTI_READ, read_child), child_missing),
    ]
}

fn send(session: &mut Session, op: &Op) {
    let (opcode, body) = op;
    session.send(*opcode, body);
}

fn send_round(session: &mut Session, round: &[Exchange]) {
    for exchange in round {
        send(session, &exchange.request);
    }
}

fn assert_round_answered(session: &mut Session, round: &[Exchange]) {
    for exchange in round {
        let reply = session.receive_reply().expect("the connection stays open");
        assert_eq!(reply.err, exchange.err);
        assert_eq!(reply.body, exchange.body);
    }
}

/// Keeps requests in flight on both followers, from before `replace_leader` until one of them leads.
fn requests_survive(replace_leader: impl Fn(&mut SimEnsemble, &mut Session, [NodeId; 3])) {
    const ROUNDS_MIN: u32 = 20;

    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&LINES));
        let roles @ [leader, follower, other] = ensemble.roles();
        let mut operator = ensemble.session(leader);
        let mut clients = Vec::new();
        for node in [follower, other] {
            let session = with_extensions(ensemble.session(node));
            clients.push((session, round(&format!("/{node}"))));
        }

        prepare_handover(&mut operator, follower);
        let started_at = ensemble.now();
        for number in 0.. {
            for (session, round) in &mut clients {
                send_round(session, round);
            }
            if number == 0 {
                // Each seed replaces the leader at another step of the first round.
                let step = seed.number % SEEDS;
                ensemble.run_for(step * MILLI / 4);
                replace_leader(&mut ensemble, &mut operator, roles);
            }
            for (session, round) in &mut clients {
                assert_round_answered(session, round);
            }

            // A leader that has yet to apply a commit postpones a transfer until its next tick.
            let status = ensemble.status();
            let is_replaced = status[follower].leads || status[other].leads;
            if is_replaced && number >= ROUNDS_MIN {
                break;
            }
            let is_late = ensemble.now() > started_at + SECOND;
            assert!(is_replaced || !is_late, "the leader was not replaced");
        }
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
    const UNIT_COST: Micros = 20;
    const SLICE_HALVINGS: u32 = 6;

    let mut ensemble = SimEnsemble::prepare(seed, voters, with_request_len_max(128 << 10));
    ensemble.set_pace(UNIT_COST, SLICE_HALVINGS);
    ensemble.restart(&ensemble.all());
    ensemble
}

/// Opens a session, and creates the large subtree `/t`.
fn populate(ensemble: &SimEnsemble, node: NodeId) -> Session {
    let mut session = with_extensions(ensemble.session(node));
    for child in 0..FAN_OUT {
        let mut creates = vec![create("/t"), create(&format!("/t/{child}"))];
        for grandchild in 0..FAN_OUT {
            creates.push(create(&format!("/t/{child}/{grandchild}")));
        }
        session.call(opcode::MULTI, &multi(creates)).expect("it serves");
    }
    session
}

/// Requests the removal of `/t`, and a write that must follow it. Returns while the leader is still preparing the
/// removal.
fn begin_removal(ensemble: &SimEnsemble, session: &mut Session) {
    let proposals = ensemble.proposals();
    send(session, &remove("/t"));
    send(session, &check_missing("/t"));
    ensemble.run_for(MIDWAY);
    assert_eq!(
        ensemble.proposals(),
        proposals,
        "the preparation has ended, or another write has overtaken it"
    );
}

/// Asserts that both writes succeed, and that no server keeps the subtree.
fn assert_removed(ensemble: &SimEnsemble, session: &mut Session) {
    for _ in 0..2 {
        let reply = session.receive_reply().expect("the connection stays open");
        assert_eq!(reply.err, code::OK);
    }
    for node in ensemble.all() {
        assert!(is_removed(&mut ensemble.session(node)));
        ensemble.tree(node, |tree| tree.check());
    }
}

/// Returns whether `/t` is gone, and asserts that it is complete otherwise.
fn is_removed(session: &mut Session) -> bool {
    session.sync();
    match session.call(opcode::GET_ALL_CHILDREN_NUMBER, &request::path("/t")) {
        Ok(count) => {
            assert_eq!(Reader::new(&count).int(), Some(DESCENDANTS as i32));
            false
        }
        Err(error) => {
            assert_eq!(error, code::NO_NODE);
            true
        }
    }
}

/// Regression: the events were encoded separately for each watcher, all in the turn that applied the removal.
#[test]
fn every_recursive_watcher_gets_all_events_of_a_large_removal() {
    for_seeds(1, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, with_request_len_max(128 << 10));
        let leader = ensemble.wait_for_agreement();
        let mut session = populate(&ensemble, leader);

        let mut watchers: Vec<Session> = (0..50).map(|_| ensemble.session(leader)).collect();
        for watcher in &mut watchers {
            add_watch(watcher, "/t", WatchMode::Recursive);
        }
        let mut persistent_watcher = ensemble.session(leader);
        let mut double_watcher = ensemble.session(leader);
        add_watch(&mut persistent_watcher, "/t/0", WatchMode::Persistent);
        add_watch(&mut double_watcher, "/t/0", WatchMode::Persistent);
        add_watch(&mut double_watcher, "/t", WatchMode::Recursive);
        let before = ensemble.status();

        let (op, body) = remove("/t");
        session.call(op, &body).expect("it exists");
        for watcher in &mut watchers {
            watcher.sync();
        }
        persistent_watcher.sync();
        double_watcher.sync();

        let deletions = &watchers[0].events;
        assert_eq!(deletions.len(), 1 + DESCENDANTS);
        assert!(watchers.iter().all(|watcher| watcher.events == *deletions));

        // A persistent watch reports the removal of each child, and then that of its own znode.
        assert_eq!(persistent_watcher.events.len(), FAN_OUT + 1);
        assert!(persistent_watcher.events.iter().all(|event| event.path == "/t/0"));

        // The two watches share the deletion of their common znode, which is reported once.
        assert_eq!(double_watcher.events.len(), deletions.len() + FAN_OUT);
        assert_eq!(ensemble.status(), before);
    });
}

#[test]
fn a_large_removal_survives_a_handover() {
    for_seeds(3, |seed| {
        let ensemble = start_slow(seed, 3);
        let roles @ [leader, successor, _] = ensemble.roles();
        let member = roles[seed.number as usize % 3];
        let mut session = populate(&ensemble, member);
        let mut operator = ensemble.session(leader);

        prepare_handover(&mut operator, successor);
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
        let mut probe = ensemble.session_with_timeout(leader, SHORT_TIMEOUT_MS);
        let mut owner = ensemble.session_with_timeout(leader, SHORT_TIMEOUT_MS + (TICK / MILLI) as i32);
        for path in ["/t/0/owned", "/t/owned", "/owned"] {
            owner.create(path, b"", EPHEMERAL).expect("it is new");
        }

        // Both sessions fall silent together. The owner's timeout is one tick longer, so the owner expires one tick
        // after the probe. The close of the probe's connection therefore tells the script when to begin the removal.
        owner.send(opcode::PING, &[]);
        probe.call(opcode::PING, &[]).expect("it serves");
        assert_eq!(probe.receive_reply(), Err(Received::Closed));
        ensemble.run_for(TICK - MIDWAY);
        let is_owner_alive = ensemble.tree(leader, |tree| tree.get("/owned").is_some());
        assert!(is_owner_alive, "the owner has expired too early");

        begin_removal(&ensemble, &mut session);
        assert_removed(&ensemble, &mut session);
        assert_eq!(session.exists("/owned", NO_WATCH), Err(code::NO_NODE));
    });
}

#[test]
fn a_large_removal_is_not_applied_after_its_session_has_resumed() {
    /// The session's old and new member. Each is counted from the leader, which is 0.
    struct Move {
        voters: usize,
        from: usize,
        to: usize,
    }

    let moves = [
        Move {
            voters: 1,
            from: 0,
            to: 0,
        },
        Move {
            voters: 3,
            from: 0,
            to: 1,
        },
        Move {
            voters: 3,
            from: 1,
            to: 0,
        },
        Move {
            voters: 3,
            from: 1,
            to: 2,
        },
    ];
    for Move { voters, from, to } in moves {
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
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&LINES));
        let [leader, follower, _] = ensemble.roles();
        let mut session = populate(&ensemble, follower);
        let proposals = ensemble.proposals();

        send(&mut session, &remove_at_most("/t", NO_LIMIT));
        send(&mut session, &check_missing("/t"));
        let deadline = ensemble.now() + SECOND;
        while ensemble.proposals() < proposals + 2 {
            assert!(ensemble.now() < deadline, "there is no second batch");
            ensemble.run_for(MILLI / 10);
        }
        assert!(ensemble.tree(leader, |tree| tree.get("/t").is_some()));

        ensemble.kill(&[leader]);
        ensemble.restart(&[leader]);
        assert_removed(&ensemble, &mut session);
    });
}

/// Regression: the server classified the read as short while its znode was missing, so the next write did not wait for
/// the read. When that write was applied, the rest of the read ran without a pause. The check `long turn` reports that.
#[test]
fn a_queued_multi_read_is_sliced_although_its_znode_was_missing_when_it_arrived() {
    for_seeds(SEEDS, |seed| {
        let server = SimEnsemble::start(seed, 1, with_request_len_max(64 << 10));
        let mut session = with_extensions(server.session(0));
        let list = Writer::new().raw(&request::read("/a", NO_WATCH)).byte(ONLY_PERSISTENT);
        let lists = multi(vec![(FILTERED_LIST, list.done()); 200]);

        let mut xids = Vec::new();
        for (op, body) in [create("/a"), (opcode::MULTI_READ, lists), create("/b")] {
            xids.push(session.send(op, &body));
        }

        for xid in xids {
            let reply = session.receive_reply().expect("the connection stays open");
            assert_eq!(reply.xid, xid);
            assert_eq!(reply.err, code::OK);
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
        reader.create("/value", &[7; 1000], PERSISTENT).expect("it is new");
        let watching_get = request::read("/value", WATCH);
        let snapshot = reader.call(opcode::GET_DATA, &watching_get).expect("it exists");
        let zxid = reader.last_zxid;

        let gets = vec![(opcode::GET_DATA, request::read("/value", NO_WATCH)); READS];
        reader.send(opcode::MULTI_READ, &multi(gets));
        reader.send(opcode::SET_DATA, &request::set_data("/value", None));
        ensemble.run_for(10 * MILLI);
        writer.set("/value", b"", ANY_VERSION).expect("it serves");
        assert!(
            ensemble.metric(0, "zk_connection_memory_bytes") > 0,
            "no write was applied during the read, so the test proves nothing"
        );
        for len in 1..30 {
            writer.set("/value", &vec![8; len], ANY_VERSION).expect("it serves");
        }

        let reply = reader.receive_reply().expect("the connection stays open");
        assert_eq!(reply.zxid, zxid);
        assert!(reader.events.is_empty());
        let expected = multi_results(code::OK, vec![(opcode::GET_DATA, snapshot); READS]);
        assert!(reply.body == expected, "the reply has other values");

        let set = reader.receive_reply().expect("the connection stays open");
        let stat = Stat::read(&mut Reader::new(&set.body)).expect("the write succeeds");
        assert_eq!(stat.version, 1, "the write does not wait for the read");
        assert_eq!(reader.events.len(), 1);
    });
}
