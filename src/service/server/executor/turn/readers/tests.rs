//! Tests of readers with connections over loopback. The clients send handshakes, which the replica never answers.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;

use config::Define;
use futures_lite::future;
use ids::Millis;
use net::buffer::Pool;
use net::listener::{ListenAddress, ListenOptions, Listener};
use proto::record::ConnectRequest;
use runtime::{Driver, Executor};
use shared::{MemberLease, Shared};
use tree::tree::{Tree, TreeOptions};

use super::*;
use crate::frontend::context::Context;
use crate::frontend::settings::FrontendSettings;
use crate::mailbox::messages::ToReplica;
use crate::mailbox::{Inlet, near};

/// How long a test waits for bytes to cross the loopback interface.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A frontend without a replica.
struct Server {
    readers: Rc<Readers>,
    to_replica: Inlet<ToReplica>,
    listener: Listener,
    pool: Rc<Pool>,
}

impl Server {
    fn new() -> Server {
        let defines = ["dataDir=/nowhere", "maxClientCnxns=0"].map(Define::parse);
        let config = config::load(None, &defines).expect("a configuration").config;
        let dir = Path::new("/nowhere");
        let settings = Rc::new(FrontendSettings::new(config, String::new(), dir, dir, Millis::new(0)));
        let tree = Rc::new(RefCell::new(Tree::new(0, TreeOptions::default())));
        let (outlet, to_replica) = near(Rc::default());
        let (_, from_replica) = near(Rc::default());
        let mut shared = Shared::new(1, 0);
        shared.lease = MemberLease::standalone();
        let context = Context::new((0, 1), settings, tree, outlet, Arc::new(shared));
        let roles = Roles::start(Some((Frontend::new(context), from_replica)), None, None, Rc::default());

        let pool = Pool::new();
        let loopback = ListenAddress::At("127.0.0.1:0".parse().unwrap());
        Server {
            readers: Rc::new(Readers::new(roles)),
            to_replica,
            listener: Listener::bind(loopback, &ListenOptions::default(), &pool).unwrap(),
            pool,
        }
    }

    /// Adds the reader of a new connection that has already received `bytes`, and returns the client's socket.
    async fn connect(&self, bytes: &[u8]) -> TcpStream {
        let client = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
        let connection = Rc::new(self.listener.accept().await.unwrap());
        let mut frontend = self.readers.roles.frontend();
        frontend.context().shared.connections.assign();
        let (id, resume) = frontend.connect(connection.clone(), Now::read()).unwrap();

        let mut inbox = ReceiveBuffer::new(&self.pool);
        inbox.space()[..bytes.len()].copy_from_slice(bytes);
        inbox.received(bytes.len());
        self.readers.add(id, connection, resume, inbox);
        client
    }

    /// Connects `count` clients that have each sent `bytes`, and returns the number of handshakes in each turn.
    async fn handshakes_per_turn(&self, count: u32, bytes: &[u8]) -> Vec<usize> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(self.connect(bytes).await);
        }
        let mut turns = Turns::new(&self.readers);
        self.readers.ready.take_all(&mut turns.waiting).await;

        let mut slots_by_turn = Vec::new();
        while !turns.waiting.is_empty() {
            turns.turn(usize::MAX);
            slots_by_turn.push(self.take_handshakes());
        }
        assert_eq!(slots_by_turn.concat(), Vec::from_iter(0..count), "the order is kept");
        slots_by_turn.iter().map(Vec::len).collect()
    }

    /// Returns the slots of the connections whose handshakes were sent to the replica since the last call.
    fn take_handshakes(&self) -> Vec<u32> {
        let mut slots = Vec::new();
        while let Some(message) = self.to_replica.pop() {
            if let ToReplica::Open { reply_to, .. } = message {
                slots.push(reply_to.origin.conn.slot);
            }
        }
        slots
    }

    fn connection_count(&self) -> usize {
        self.readers.roles.frontend().connections_and_sessions().0
    }
}

fn handshake() -> Vec<u8> {
    let body = proto::jute::encode(&ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout_ms: 10_000,
        session_id: 0,
        password: None,
        read_only: None,
    });
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

async fn wait_until(is_done: impl Fn() -> bool) {
    let waiting = async {
        while !is_done() {
            runtime::sleep(Duration::from_millis(1)).await;
        }
    };
    runtime::timeout(TIMEOUT, waiting).await.expect("in time");
}

#[test]
fn ready_connections_share_a_turn_up_to_its_limit_of_readers() {
    Executor::new(None).unwrap().run(async {
        let count = TURN_READERS_MAX as u32 + 3;
        let turns = Server::new().handshakes_per_turn(count, &handshake()).await;
        assert_eq!(turns, [TURN_READERS_MAX, 3]);
    });
}

#[test]
fn a_turn_takes_no_reader_beyond_its_limit_of_bytes() {
    Executor::new(None).unwrap().run(async {
        let mut bytes = handshake();
        bytes.resize(TURN_BYTES_MAX / 2, 0);
        let turns = Server::new().handshakes_per_turn(5, &bytes).await;
        assert_eq!(turns, [2, 2, 1]);
    });
}

#[test]
fn readers_beyond_the_limit_of_work_keep_their_places() {
    Executor::new(None).unwrap().run(async {
        work::set_slice_halvings(5);
        let units_max = work::slice_len(TURN_UNITS_MAX);
        let count = 2 * units_max as u32 + 1;
        let turns = Server::new().handshakes_per_turn(count, &handshake()).await;
        work::set_slice_halvings(0);
        assert_eq!(turns, [units_max, units_max, 1]);
    });
}

#[test]
fn receives_that_lead_to_no_turn_use_up_the_round() {
    Executor::new(None).unwrap().run(async {
        let server = Server::new();
        let count = 3 * TURN_READERS_MAX as u32;
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(server.connect(&[]).await);
        }
        let mut turns = Turns::new(&server.readers);
        server.readers.ready.take_all(&mut turns.waiting).await;
        while turns.next() {}

        drop(clients);
        turns.waiting.extend(0..count);
        let series = server.readers.roles.gate.run_turns(|| turns.next());
        assert!(future::poll_once(series).await.is_none(), "the gate closes");
        assert!((1..count as usize).contains(&turns.waiting.len()));
    });
}

#[test]
fn a_lone_request_is_handled_and_closed_connections_free_their_slots() {
    for driver in support::driver::usable(Driver::ALL) {
        Executor::new(Some(driver)).unwrap().run(async {
            let server = Server::new();
            let _reading = runtime::spawn(Rc::clone(&server.readers).run());

            // The first client leaves while its reader waits for bytes.
            drop(server.connect(&[]).await);
            wait_until(|| server.connection_count() == 0).await;

            let mut client = server.connect(&[]).await;
            client.write_all(&handshake()).unwrap();
            wait_until(|| server.take_handshakes() == [0]).await;

            // The second is closed while its reader is paused.
            server.readers.roles.frontend().finish_all();
            wait_until(|| server.connection_count() == 0).await;
        });
    }
}
