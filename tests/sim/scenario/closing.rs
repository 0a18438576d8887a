//! Connections that end: their last replies, and their places within `maxClientCnxns`.

use proto::record::NO_WATCH;
use support::client::Handshake;
use support::wire::{code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const SERVER: NodeId = 0;
/// The node of the script's clients, which follows those of the servers.
const CLIENTS: NodeId = 1;

/// Sends reads whose replies take many round trips, and then closes the session. Returns the xids of these requests.
fn read_and_close(session: &mut Session) -> Vec<i32> {
    session.create("/large", &[7; 10_000], PERSISTENT).expect("it is new");
    let mut xids = Vec::new();
    for _ in 0..80 {
        xids.push(session.send(opcode::GET_DATA, &request::read("/large", NO_WATCH)));
    }
    xids.push(session.send(opcode::CLOSE_SESSION, &[]));
    xids
}

/// Regression: the server discarded all replies that it had not sent two seconds after the session's end.
#[test]
fn a_client_on_a_slow_link_gets_all_replies_before_its_connection_closes() {
    for_seeds(3, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(SERVER);
        server.slow_link(SERVER, CLIENTS, 3 * SECOND);

        let started_at = server.now();
        for xid in read_and_close(&mut session) {
            let reply = session.receive_reply().expect("the client keeps reading");
            assert_eq!((reply.xid, reply.err), (xid, code::OK));
        }
        assert!(session.connection().closes());
        assert!(
            server.now() - started_at > 30 * SECOND,
            "the link is too fast for this test"
        );
    });
}

#[test]
fn a_client_that_takes_none_of_its_last_replies_loses_its_connection() {
    for_seeds(3, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(SERVER);
        read_and_close(&mut session);
        let stall = server.slow_link(SERVER, CLIENTS, 100 * SECOND);
        server.run_for(SECOND);
        // The bytes that are on their way keep their delay.
        server.lift(stall);

        // One connection asks for the metric.
        assert_eq!(server.metric(SERVER, "zk_num_alive_connections"), 2);
        server.run_for(25 * SECOND);
        assert_eq!(server.metric(SERVER, "zk_num_alive_connections"), 1);
    });
}

/// Regression: 33 workers on one host that opened and closed sessions reached the limit of 60, because the server
/// accepted their new connections before it had read the ends of the old ones.
#[test]
fn a_connection_that_overtakes_the_end_of_its_predecessor_is_served() {
    for_seeds(SEEDS, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::with(&["maxClientCnxns=2"]));
        let _other = server.session(SERVER);
        let predecessor = server.session(SERVER);

        let connection = server.connection(SERVER);
        server.run_for(10 * MILLI);
        drop(predecessor);
        let _successor = Session::handshake_on(connection, &Handshake::default()).expect("it is within the limit");
        assert!(server.handshake(SERVER, &Handshake::default()).is_err());
    });
}
