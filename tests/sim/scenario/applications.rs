//! Small forms of the loads in the benchmark `applications`. A correct client may have to wait, but a budget never gives
//! it an error or closes its connection.
//!
//! The scenarios count errors, lost connections and round trips. The simulator also checks that no turn is long.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::{Received, Reply};
use support::wire::{Reader, code, multi, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT, WATCH};
use super::{Seed, for_seeds};
use sim::schedule::{MILLI, Micros};

/// The round trip between distant members. All other work of a scenario takes a fraction of it.
const ROUND_TRIP: Micros = 200 * MILLI;
/// The most round trips for a pipeline of writes. It needs more than one only if it exceeds a socket's buffer.
const PIPELINE_ROUND_TRIPS_MAX: u64 = 3;
const REQUEST_LEN_MAX: usize = 256 << 10;
/// The length of a name in the log of a ClickHouse table.
const SHORT_NAME_LEN: usize = 14;
/// The length of a Dubbo provider's name, which is its URL.
const URL_LEN: usize = 1000;

/// An opcode and its record.
type Request = (i32, Vec<u8>);

/// What went wrong for the clients of a load.
#[derive(Debug, Default, PartialEq, Eq)]
struct Failures {
    /// The number of replies with each error code.
    errors: BTreeMap<i32, usize>,
    lost_connections: usize,
}

/// Starts three members. Returns them with a session at the leader.
fn start_ensemble(seed: Seed) -> (SimEnsemble, Session) {
    let settings = Settings {
        request_len_max: Some(REQUEST_LEN_MAX),
        ..Settings::with(&["maxClientCnxns=0"])
    };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    let session = ensemble.session(ensemble.wait_for_agreement());
    (ensemble, session)
}

/// Starts a server that has 4 MiB for its connections, and builds replies faster than its link carries them.
fn start_small_server(seed: Seed) -> (SimEnsemble, Session) {
    let settings = Settings {
        request_len_max: Some(REQUEST_LEN_MAX),
        ..Settings::with(&["maxClientCnxns=0", "ringkeeper.connectionMemoryMb=4"])
    };
    let server = SimEnsemble::start(seed, 1, settings);
    let clients_node = server.all().len();
    server.slow_link(0, clients_node, 10 * MILLI);
    let session = server.session(0);
    (server, session)
}

fn separate_members(ensemble: &SimEnsemble, round_trip: Micros) {
    for from in ensemble.all() {
        for to in ensemble.all_but(&[from]) {
            ensemble.slow_link(from, to, round_trip / 2);
        }
    }
}

fn child(parent: &str, number: usize, name_len: usize) -> String {
    format!("{parent}/{number:0name_len$}")
}

fn add_children(parent: &str, numbers: Range<usize>, name_len: usize) -> Request {
    let paths = numbers.map(|number| child(parent, number, name_len));
    let creates = paths.map(|path| (opcode::CREATE, request::create(&path, None, PERSISTENT)));
    (opcode::MULTI, multi(creates))
}

fn list(path: &str, watch: bool) -> Request {
    (opcode::GET_CHILDREN, request::read(path, watch))
}

fn get(path: &str, watch: bool) -> Request {
    (opcode::GET_DATA, request::read(path, watch))
}

fn small_write() -> Request {
    (opcode::SET_DATA, request::set_data("/", None))
}

fn create_parent(session: &mut Session, parent: &str, children: usize, name_len: usize) {
    session.create(parent, b"", PERSISTENT).expect("it is new");
    pipeline(session, &[add_children(parent, 0..children, name_len)]);
}

fn send(session: &mut Session, requests: &[Request]) {
    for (op, record) in requests {
        session.send(*op, record);
    }
}

/// Returns the next `count` replies of each session. Panics if any is an error, or if a connection is lost.
#[track_caller]
fn receive(sessions: &mut [Session], count: usize) -> Vec<Vec<Reply>> {
    let mut failures = Failures::default();
    let mut replies = Vec::new();
    for session in sessions {
        let received: Result<Vec<Reply>, Received> = (0..count).map(|_| session.receive_reply()).collect();
        match received {
            Ok(received) => replies.push(received),
            Err(Received::Silent) => panic!("the server has stopped answering"),
            Err(_) => failures.lost_connections += 1,
        }
    }
    for reply in replies.iter().flatten().filter(|reply| reply.err != code::OK) {
        *failures.errors.entry(reply.err).or_default() += 1;
    }
    assert_eq!(failures, Failures::default());
    replies
}

/// Sends all requests at once, and returns their replies.
#[track_caller]
fn pipeline(session: &mut Session, requests: &[Request]) -> Vec<Reply> {
    send(session, requests);
    receive(slice::from_mut(session), requests.len()).remove(0)
}

/// Returns the number of names in a list, or of bytes in a value.
fn len_of(reply: &Reply) -> usize {
    Reader::new(&reply.body).int().expect("it starts with a length") as usize
}

/// Asserts that the writes of a pipeline commit together although `read` precedes each, at the leader and at a follower.
#[track_caller]
fn assert_writes_share_round_trips(ensemble: &SimEnsemble, read: &Request) {
    const PAIRS: usize = 32;
    let requests = vec![[read.clone(), small_write()]; PAIRS].concat();
    let [leader, follower, _] = ensemble.roles();
    for node in [leader, follower] {
        let mut session = ensemble.session(node);
        let started_at = ensemble.now();
        pipeline(&mut session, &requests);
        let round_trips = (ensemble.now() - started_at) / ROUND_TRIP;
        assert!(
            round_trips <= PIPELINE_ROUND_TRIPS_MAX,
            "{PAIRS} pairs took {round_trips} round trips at n{node}"
        );
    }
}

/// Lets each session send `read` as soon as it is notified.
fn read_when_notified(sessions: &mut [Session], read: &Request) {
    for session in sessions {
        let Received::Frame(frame) = session.connection().receive() else {
            panic!("a watcher was not notified");
        };
        assert!(Reply::decode(&frame).is_some_and(|reply| reply.as_event().is_some()));
        send(session, slice::from_ref(read));
    }
}

/// ClickHouse's tables share one session. Regression: a write did not start until a list of 1,024 children or more
/// before it was answered, so each pair took a round trip.
#[test]
fn writes_between_wide_lists_share_their_round_trips() {
    for_seeds(2, |seed| {
        let (ensemble, mut session) = start_ensemble(seed);
        create_parent(&mut session, "/narrow", 1000, SHORT_NAME_LEN);
        create_parent(&mut session, "/wide", 1100, SHORT_NAME_LEN);
        separate_members(&ensemble, ROUND_TRIP);

        assert_writes_share_round_trips(&ensemble, &list("/narrow", NO_WATCH));
        assert_writes_share_round_trips(&ensemble, &list("/wide", NO_WATCH));
    });
}

/// Pulsar sends its reads in batches. Regression: a write also waited for a long multiRead.
#[test]
fn writes_between_batches_of_reads_share_their_round_trips() {
    const LEDGERS: usize = 300;
    for_seeds(2, |seed| {
        let (ensemble, mut session) = start_ensemble(seed);
        create_parent(&mut session, "/ledgers", LEDGERS, SHORT_NAME_LEN);
        separate_members(&ensemble, ROUND_TRIP);

        let gets = (0..LEDGERS).map(|number| get(&child("/ledgers", number, SHORT_NAME_LEN), NO_WATCH));
        assert_writes_share_round_trips(&ensemble, &(opcode::MULTI_READ, multi(gets)));
    });
}

/// Dubbo's consumers list the providers after each change. Regression: the server built all replies at once, and then
/// closed connections to get back below its memory limit.
#[test]
fn a_herd_whose_lists_exceed_the_memory_limit_is_served() {
    const CONSUMERS: usize = 60;
    const PROVIDERS: usize = 200;
    for_seeds(2, |seed| {
        let (server, mut provider) = start_small_server(seed);
        create_parent(&mut provider, "/providers", 1, URL_LEN);
        let mut consumers: Vec<Session> = (0..CONSUMERS).map(|_| server.session(0)).collect();
        for consumer in &mut consumers {
            pipeline(consumer, &[list("/providers", WATCH)]);
        }

        for added in [1..PROVIDERS, PROVIDERS..PROVIDERS + 1] {
            pipeline(&mut provider, &[add_children("/providers", added.clone(), URL_LEN)]);
            read_when_notified(&mut consumers, &list("/providers", WATCH));
            for replies in receive(&mut consumers, 1) {
                assert_eq!(len_of(&replies[0]), added.end);
            }
        }
    });
}

/// Unlike those of a herd, these replies cannot share their memory.
#[test]
fn clients_whose_different_lists_exceed_the_memory_limit_are_served() {
    const SERVICES: usize = 40;
    const PROVIDERS: usize = 200;
    for_seeds(2, |seed| {
        let (server, mut provider) = start_small_server(seed);
        let services: Vec<String> = (0..SERVICES).map(|number| format!("/service{number}")).collect();
        for service in &services {
            create_parent(&mut provider, service, PROVIDERS, URL_LEN);
        }

        let mut consumers: Vec<Session> = (0..SERVICES).map(|_| server.session(0)).collect();
        for (consumer, service) in consumers.iter_mut().zip(&services) {
            send(consumer, &[list(service, WATCH)]);
        }
        for replies in receive(&mut consumers, 1) {
            assert_eq!(len_of(&replies[0]), PROVIDERS);
        }
    });
}

/// Regression: the lists became long after the last write had started. They had to be answered in the turn that
/// applied it, and those that did not fit failed with MARSHALLINGERROR.
#[test]
fn lists_succeed_if_their_own_pipeline_makes_the_parent_wide() {
    const CHILDREN: usize = 1024;
    const LISTS: usize = 200;
    for_seeds(2, |seed| {
        let (ensemble, mut session) = start_ensemble(seed);
        create_parent(&mut session, "/parent", CHILDREN - 1, SHORT_NAME_LEN);
        separate_members(&ensemble, 10 * MILLI);

        let mut requests = vec![add_children("/parent", CHILDREN - 1..CHILDREN, SHORT_NAME_LEN)];
        requests.extend(vec![list("/parent", NO_WATCH); LISTS]);
        requests.push(add_children("/parent", CHILDREN..CHILDREN + 1, SHORT_NAME_LEN));
        for reply in &pipeline(&mut session, &requests)[1..=LISTS] {
            assert_eq!(len_of(reply), CHILDREN);
        }
    });
}

/// Regression: the lists of all clients shared the budget of that one turn. The multi is smaller than in the benchmark,
/// because it cannot be divided into turns, so there are more lists instead.
#[test]
fn lists_between_writes_succeed_if_another_client_makes_the_parent_wide() {
    const ADDED: Range<usize> = 1000..2100;
    const CLIENTS: usize = 30;
    const LISTS: usize = 6;
    for_seeds(2, |seed| {
        let (ensemble, mut creator) = start_ensemble(seed);
        create_parent(&mut creator, "/parent", ADDED.start, SHORT_NAME_LEN);
        let leader = ensemble.wait_for_agreement();
        let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
        separate_members(&ensemble, ROUND_TRIP);

        // The other requests arrive after the multi is proposed, and before it is committed.
        send(&mut creator, &[add_children("/parent", ADDED, SHORT_NAME_LEN)]);
        ensemble.run_for(ROUND_TRIP / 4);
        let lists = vec![list("/parent", NO_WATCH); LISTS];
        for session in &mut sessions {
            send(session, &[small_write()]);
            send(session, &lists);
            send(session, &[small_write()]);
        }
        for replies in receive(&mut sessions, LISTS + 2) {
            assert!(replies[1..=LISTS].iter().all(|reply| len_of(reply) == ADDED.end));
        }
    });
}

/// Helix requests the states of all tables at once, while other threads write in the same session.
#[test]
fn values_between_two_writes_may_exceed_the_memory_limit() {
    const TABLES: usize = 40;
    const STATE_LEN: usize = 200_000;
    for_seeds(2, |seed| {
        let (_server, mut controller) = start_small_server(seed);
        let state = vec![0; STATE_LEN];
        let mut requests = vec![small_write()];
        for number in 0..TABLES {
            let path = format!("/table{number}");
            controller.create(&path, &state, PERSISTENT).expect("it is new");
            requests.push(get(&path, WATCH));
        }
        requests.push(small_write());

        for reply in &pipeline(&mut controller, &requests)[1..=TABLES] {
            assert_eq!(len_of(reply), STATE_LEN);
        }
    });
}

/// Solr's nodes read the state of a collection after each change.
#[test]
fn a_herd_whose_values_exceed_the_memory_limit_is_served() {
    const NODES: usize = 60;
    for_seeds(2, |seed| {
        let (server, mut overseer) = start_small_server(seed);
        overseer.create("/state.json", b"", PERSISTENT).expect("it is new");
        let mut nodes: Vec<Session> = (0..NODES).map(|_| server.session(0)).collect();
        for node in &mut nodes {
            pipeline(node, &[get("/state.json", WATCH)]);
        }

        for state_len in [200_000, 200_001] {
            let state = vec![0; state_len];
            overseer.set("/state.json", &state, ANY_VERSION).expect("it exists");
            read_when_notified(&mut nodes, &get("/state.json", WATCH));
            for replies in receive(&mut nodes, 1) {
                assert_eq!(len_of(&replies[0]), state_len);
            }
        }
    });
}
