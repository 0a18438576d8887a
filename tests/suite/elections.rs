//! What a member does with its clients during an election, seen on the wire. `kept_clients` uses the real libraries,
//! and `tests/sim/scenario` has more cases.

use support::client::Session;
use support::ensemble::{Ensemble, Settings};
use support::wire::{Reader, Writer, code, opcode};

use crate::under_test;

/// A failure timeout that no busy test machine reaches, so that only the test decides when the leader is lost.
const PATIENCE_MS: u32 = 60_000;

const EPHEMERAL_SEQUENTIAL: i32 = 3;
const PERSISTENT_RECURSIVE: i32 = 1;

/// Sends requests through both followers while the leader is frozen, and then kills the leader.
#[test]
fn requests_in_flight_are_answered_by_the_next_leader() {
    let settings = Settings::new().line("ringkeeper.suspectAfterMs", PATIENCE_MS).line("syncLimit", 120);
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], settings);
    let leader = ensemble.wait_for_agreement();
    let learners = (0..3).filter(|index| *index != leader);
    let mut clients: Vec<(String, Session)> = learners.map(|at| (format!("/{at}"), ensemble.session(at))).collect();
    for (path, session) in &mut clients {
        session.create(path, b"old", 0).expect("the znode is new");
        session.call(opcode::ADD_WATCH, &Writer::new().string(path).int(PERSISTENT_RECURSIVE).done()).expect("a watch");
    }
    ensemble.stop(leader);
    for (path, session) in &mut clients {
        let at = |path: &str| Writer::new().string(path);
        let child = at(&format!("{path}/n")).buffer(None).open_acl().int(EPHEMERAL_SEQUENTIAL);
        session.send(opcode::CREATE, &child.done());
        session.send(opcode::SYNC, &at(path).done());
        session.send(opcode::GET_DATA, &at(path).byte(0).done());
        session.send(opcode::SET_DATA, &at(path).buffer(Some(b"new")).int(0).done());
        session.send(opcode::SET_DATA, &at(path).buffer(Some(b"stale")).int(0).done());
    }
    ensemble.kill(leader);
    for (path, session) in &mut clients {
        let replies = [(); 5].map(|()| session.receive_reply().expect("the connection stays open"));
        assert_eq!(replies.each_ref().map(|reply| reply.err), [0, 0, 0, 0, code::BAD_VERSION]);
        assert!(replies.is_sorted_by_key(|reply| reply.xid));
        assert_eq!(Reader::new(&replies[2].body).buffer(), Some(Some(&b"old"[..])), "the get precedes the set");
        assert_eq!(session.children(path, false), Ok(vec!["n0000000000".to_owned()]), "the create ran once");
        let events: Vec<(i32, &str)> = session.events.iter().map(|event| (event.kind, &*event.path)).collect();
        assert_eq!(events, [(1, &*format!("{path}/n0000000000")), (3, &**path)]);
    }
}
