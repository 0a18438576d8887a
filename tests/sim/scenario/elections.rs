//! What a member does with its clients while its leader is replaced.

use support::client::{Handshake, Received};
use support::wire::{Reader, Writer, code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::faults::Fault;
use sim::schedule::{MILLI, SECOND};

const EPHEMERAL_SEQUENTIAL: i32 = 3;
const PERSISTENT_RECURSIVE: i32 = 1;

fn at(path: &str) -> Writer {
    Writer::new().string(path)
}

/// Sends requests through every learner while the leader is frozen, kills the leader, and checks the replies.
fn requests_survive_the_leader(settings: Settings<'_>) {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        let leader = ensemble.wait_for_agreement();
        let learners = ensemble.all().into_iter().filter(|node| *node != leader);
        let mut clients: Vec<(String, Session)> = learners.map(|at| (format!("/{at}"), ensemble.session(at))).collect();
        for (path, session) in &mut clients {
            session.create(path, b"old", 0).expect("the znode is new");
            session
                .call(opcode::ADD_WATCH, &at(path).int(PERSISTENT_RECURSIVE).done())
                .expect("a watch");
        }
        ensemble.pause(leader);
        for (path, session) in &mut clients {
            session.send(
                opcode::CREATE,
                &at(&format!("{path}/n"))
                    .buffer(None)
                    .open_acl()
                    .int(EPHEMERAL_SEQUENTIAL)
                    .done(),
            );
            session.send(opcode::SYNC, &at(path).done());
            session.send(opcode::GET_DATA, &at(path).byte(0).done());
            session.send(opcode::SET_DATA, &at(path).buffer(Some(b"new")).int(0).done());
            session.send(opcode::SET_DATA, &at(path).buffer(Some(b"stale")).int(0).done());
        }
        ensemble.run_for(50 * MILLI);
        ensemble.kill(&[leader]);
        for (path, session) in &mut clients {
            let replies = [(); 5].map(|()| session.receive_reply().expect("the connection stays open"));
            assert_eq!(
                replies.each_ref().map(|reply| reply.err),
                [0, 0, 0, 0, code::BAD_VERSION]
            );
            assert!(replies.is_sorted_by_key(|reply| reply.xid));
            assert_eq!(
                Reader::new(&replies[2].body).buffer(),
                Some(Some(&b"old"[..])),
                "the get precedes the set"
            );
            assert_eq!(
                session.children(path, false),
                Ok(vec!["n0000000000".to_owned()]),
                "the create ran once"
            );
            let events: Vec<(i32, &str)> = session.events.iter().map(|event| (event.kind, &*event.path)).collect();
            assert_eq!(events, [(1, &*format!("{path}/n0000000000")), (3, &**path)]);
        }
    });
}

#[test]
fn requests_in_flight_are_answered_by_the_next_leader() {
    requests_survive_the_leader(Settings::default());
}

#[test]
fn a_frontend_on_another_executor_keeps_its_clients() {
    requests_survive_the_leader(Settings {
        layout: Some("replica+link+log=0/serve=1"),
        ..Settings::default()
    });
}

#[test]
fn an_observer_keeps_its_clients() {
    requests_survive_the_leader(Settings {
        observers: 1,
        ..Settings::default()
    });
}

#[test]
fn a_local_session_is_upgraded_by_the_next_leader() {
    requests_survive_the_leader(Settings::with(&[
        "localSessionsEnabled=true",
        "localSessionsUpgradingEnabled=true",
    ]));
}

#[test]
fn without_a_quorum_a_member_answers_no_ping_and_then_closes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, survivor, other] = ensemble.roles();
        let mut session = ensemble.session_with(
            survivor,
            &Handshake {
                timeout_ms: 12_000,
                ..Handshake::default()
            },
        );
        ensemble.kill(&[other, leader]);
        let killed_at = ensemble.now();
        ensemble.run_for(10 * MILLI);
        session.send(opcode::PING, &[]);
        assert_eq!(session.receive_reply(), Err(Received::Closed));
        assert!(
            ensemble.now() - killed_at < 8 * SECOND,
            "the client would have given up by itself"
        );
        ensemble.restart(&[other]);
        assert_eq!(
            ensemble.session_with(survivor, &session.resume_handshake()).id(),
            session.id()
        );
    });
}

/// Regression: a leader that was cut off or paused answered `sync` by itself, although another leader had already
/// acknowledged newer writes.
fn reads_no_old_data_at_a_replaced_leader(pauses: bool) {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, one, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        session.create("/value", b"old", 0).expect("it is new");
        // With this clock, the leader is the last to notice. The guarantee must not depend on who times out first.
        ensemble.inject(Fault::Drift {
            node: leader,
            ppm: -900_000,
        });
        let pause = pauses.then(|| ensemble.pause(leader));
        let cut = ensemble.isolate(leader);
        ensemble.wait_for("successor", |servers| servers[one].leads || servers[other].leads);
        ensemble
            .session(one)
            .set("/value", b"new", -1)
            .expect("it has a quorum");
        assert!(
            ensemble.status()[leader].leads,
            "the old leader has noticed, so the test proves nothing"
        );
        session.send(opcode::SYNC, &at("/").done());
        session.send(opcode::GET_DATA, &at("/value").byte(0).done());
        ensemble.run_for(10 * MILLI);
        for pause in pause {
            ensemble.lift(pause);
        }
        ensemble.run_for(200 * MILLI);
        ensemble.lift(cut);
        match session.receive_reply().and_then(|_| session.receive_reply()) {
            Ok(reply) => assert_eq!(Reader::new(&reply.body).buffer(), Some(Some(&b"new"[..]))),
            Err(end) => assert_eq!(end, Received::Closed),
        }
    });
}

#[test]
fn a_leader_that_is_cut_off_does_not_answer_with_old_data() {
    reads_no_old_data_at_a_replaced_leader(false);
}

#[test]
fn a_leader_that_was_paused_does_not_answer_with_old_data() {
    reads_no_old_data_at_a_replaced_leader(true);
}
