//! A short fault of the leader or of a disk costs the clients only time. `elections.rs` has the faults of followers.

use proto::record::ANY_VERSION;
use support::client::Received;
use support::wire::{code, opcode};

use super::elections::{assert_executed_once_in_order, send_requests};
use super::ensemble::{ActiveFault, Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT, WatchMode};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::{NodeId, only, set_of};
use sim::schedule::{MILLI, Micros, SECOND};

const TIMEOUT_MS: i32 = 10_000;
/// A fifth of the session timeout.
const BLIP: Micros = 2 * SECOND;
/// The layout in which a stall of the log role stops nothing else.
const SEPARATE_LOG: &str = "replica+link+serve=0/log=1";

fn watching_session(ensemble: &SimEnsemble, node: NodeId) -> Session {
    let mut session = ensemble.session_with_timeout(node, TIMEOUT_MS);
    session.create("/a", b"old", PERSISTENT).expect("the znode is new");
    let add_watch = request::add_watch("/a", WatchMode::Recursive);
    session.call(opcode::ADD_WATCH, &add_watch).expect("a watch");
    session
}

/// Lets a client of the leader send requests during the fault that `begin` causes.
///
/// Regression: a deposed leader closed all its connections.
fn requests_survive_at_the_leader(settings: Settings<'_>, begin: impl Fn(&SimEnsemble, NodeId) -> ActiveFault) {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed.with_log(), 3, settings);
        let leader = ensemble.wait_for_agreement();
        let mut session = watching_session(&ensemble, leader);

        let fault = begin(&ensemble, leader);
        send_requests(&mut session, "/a");
        ensemble.run_for(BLIP);
        ensemble.lift(fault);

        assert_executed_once_in_order(&mut session, "/a");
        ensemble.assert_logged(leader, "resuming the waiting clients");
    });
}

#[test]
fn a_leader_that_was_cut_off_repeats_its_clients_requests() {
    requests_survive_at_the_leader(Settings::default(), SimEnsemble::isolate);
}

#[test]
fn a_leader_that_was_cut_off_repeats_the_upgrade_of_a_local_session() {
    let lines = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"];
    requests_survive_at_the_leader(Settings::with(&lines), SimEnsemble::isolate);
}

#[test]
fn a_leader_that_heard_nothing_answers_the_writes_that_its_successor_has_committed() {
    requests_survive_at_the_leader(Settings::default(), |ensemble, leader| {
        ensemble.inject(Fault::OneWay {
            from: set_of(ensemble.all_but(&[leader])),
            to: only(leader),
        })
    });
}

#[test]
fn a_leader_that_was_paused_keeps_its_clients() {
    requests_survive_at_the_leader(Settings::default(), SimEnsemble::pause);
}

#[test]
fn a_leader_keeps_its_clients_while_no_member_reaches_another() {
    requests_survive_at_the_leader(Settings::default(), |ensemble, _| {
        let all = set_of(ensemble.all());
        ensemble.inject(Fault::OneWay { from: all, to: all })
    });
}

#[test]
fn a_deposed_leader_answers_the_close_of_a_session() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let leader = ensemble.wait_for_agreement();
        let mut session = watching_session(&ensemble, leader);

        let cut = ensemble.isolate(leader);
        session.send(opcode::CLOSE_SESSION, &[]);
        ensemble.run_for(BLIP);
        ensemble.lift(cut);

        assert_eq!(session.receive_reply().map(|reply| reply.err), Ok(code::OK));
    });
}

#[test]
fn the_client_of_a_member_that_stays_cut_off_moves_before_its_session_expires() {
    for role in 0..2 {
        for_seeds(SEEDS, |seed| {
            let ensemble = SimEnsemble::start(seed, 3, Settings::default());
            let roles = ensemble.roles();
            let mut session = watching_session(&ensemble, roles[role]);

            // This ping is answered, but the leader does not learn of it.
            ensemble.run_for(3 * SECOND);
            ensemble.isolate(roles[role]);
            session
                .call(opcode::PING, &[])
                .expect("the member suspects nothing yet");
            let answered_at = ensemble.now();
            assert_eq!(session.receive_reply(), Err(Received::Closed));
            let took = ensemble.now() - answered_at;
            assert!((BLIP..6_666 * MILLI).contains(&took), "{took} µs");

            // A client needs time to find another member.
            ensemble.run_for(3 * SECOND);
            let resumed = ensemble.session_with(roles[2], &session.resume_handshake());
            assert_eq!(resumed.id(), session.id());
        });
    }
}

/// Freezes the disk of the member with this role, and returns how long its client needs to write 3/8 of a segment.
fn time_to_write_while_frozen(seed: Seed, role: usize) -> Micros {
    let settings = Settings {
        layout: Some(SEPARATE_LOG),
        ..Settings::default()
    };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    let node = ensemble.roles()[role];
    let mut session = ensemble.session(node);
    let before = ensemble.status();

    let started_at = ensemble.now();
    let _freeze = ensemble.stall(node, "log");
    for _ in 0..24 {
        session.set("/", &[7; 1000], ANY_VERSION).expect("the others commit");
    }
    assert_eq!(ensemble.status(), before);
    ensemble.now() - started_at
}

/// Regression: the writes waited for the local log from an eighth of a segment on, and a leader then resigned.
#[test]
fn the_clients_of_a_member_with_a_frozen_disk_write_while_the_others_commit() {
    for role in 0..2 {
        for_seeds(SEEDS, |seed| {
            let took = time_to_write_while_frozen(seed, role);
            assert!(took < 500 * MILLI, "{took} µs");
        });
    }
}

#[test]
fn a_follower_with_a_frozen_disk_buffers_only_half_a_segment() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some(SEPARATE_LOG),
            ..Settings::default()
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [_, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);

        let freeze = ensemble.stall(follower, "log");
        let proposals_before = ensemble.proposals();
        let writes = 100;
        for _ in 0..writes {
            session.send(opcode::SET_DATA, &request::set_data("/", Some(&[7; 1000])));
        }
        ensemble.run_for(BLIP);
        let proposals = ensemble.proposals() - proposals_before;
        assert!(proposals < writes * 3 / 4, "{proposals}");

        ensemble.lift(freeze);
        for _ in 0..writes {
            assert_eq!(session.receive_reply().map(|reply| reply.err), Ok(code::OK));
        }
    });
}
