//! What a member does with its clients while its leader is replaced.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::Received;
use support::wire::{Reader, code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, EPHEMERAL, PERSISTENT, SEQUENTIAL, WatchMode};
use super::{SEEDS, for_seeds};
use sim::faults::{Crash, Fault};
use sim::model::state::EventKind;
use sim::network::only;
use sim::schedule::{MILLI, SECOND};

/// How a leader loses contact with its followers.
#[derive(Clone, Copy)]
enum Outage {
    CutOff,
    PausedAndCutOff,
}

/// What a follower loses while one direction of its link is cut.
#[derive(Clone, Copy)]
enum Lost {
    Requests,
    Results,
}

/// Sends requests through every learner while the leader is frozen, kills the leader, and checks the replies.
fn requests_survive_the_leader(settings: Settings<'_>) {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        let leader = ensemble.wait_for_agreement();
        let mut clients = Vec::new();
        for learner in ensemble.all_but(&[leader]) {
            clients.push((format!("/{learner}"), ensemble.session(learner)));
        }
        for (path, session) in &mut clients {
            session.create(path, b"old", PERSISTENT).expect("the znode is new");
            let add_watch = request::add_watch(path, WatchMode::Recursive);
            session.call(opcode::ADD_WATCH, &add_watch).expect("a watch");
        }

        ensemble.pause(leader);
        for (path, session) in &mut clients {
            send_requests(session, path);
        }
        ensemble.run_for(50 * MILLI);
        ensemble.kill(&[leader]);

        for (path, session) in &mut clients {
            assert_executed_once_in_order(session, path);
        }
    });
}

/// Sends a create, a sync, a get and two sets that both expect the first version.
pub(crate) fn send_requests(session: &mut Session, path: &str) {
    let child = format!("{path}/n");
    session.send(opcode::CREATE, &request::create(&child, None, EPHEMERAL | SEQUENTIAL));
    session.send(opcode::SYNC, &request::path(path));
    session.send(opcode::GET_DATA, &request::read(path, NO_WATCH));
    session.send(opcode::SET_DATA, &request::set_data_at_version(path, Some(b"new"), 0));
    session.send(opcode::SET_DATA, &request::set_data_at_version(path, Some(b"stale"), 0));
}

/// Checks the replies and the events that [`send_requests`] has caused.
pub(crate) fn assert_executed_once_in_order(session: &mut Session, path: &str) {
    let replies: [_; 5] = std::array::from_fn(|_| session.receive_reply().expect("the connection stays open"));
    assert!(replies.is_sorted_by_key(|reply| reply.xid));
    let [create, sync, get, set, stale_set] = &replies;
    for reply in [create, sync, get, set] {
        assert_eq!(reply.err, code::OK);
    }
    assert_eq!(stale_set.err, code::BAD_VERSION);

    let data = Reader::new(&get.body).buffer().flatten();
    assert_eq!(data, Some(&b"old"[..]), "the get precedes the set");
    let children = session.children(path, NO_WATCH).expect("it exists");
    assert_eq!(children, ["n0000000000"], "the create ran once");

    let child = format!("{path}/n0000000000");
    let expected = [
        (EventKind::Created as i32, child.as_str()),
        (EventKind::DataChanged as i32, path),
    ];
    let events: Vec<_> = session.events.iter().map(|event| (event.kind, &*event.path)).collect();
    assert_eq!(events, expected);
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
    let lines = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"];
    requests_survive_the_leader(Settings::with(&lines));
}

/// Cuts a follower's packets to or from the leader for a second, while its client sends requests.
///
/// Regression: a follower that rejoined the same leader closed all its connections.
fn requests_survive_a_blip(lost: Lost) {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);
        session.create("/a", b"old", PERSISTENT).expect("the znode is new");
        let add_watch = request::add_watch("/a", WatchMode::Recursive);
        session.call(opcode::ADD_WATCH, &add_watch).expect("a watch");

        let (from, to) = match lost {
            Lost::Requests => (follower, leader),
            Lost::Results => (leader, follower),
        };
        let cut = ensemble.inject(Fault::OneWay {
            from: only(from),
            to: only(to),
        });
        send_requests(&mut session, "/a");
        ensemble.wait_for("the follower's loss of its leader", |servers| {
            !servers[follower].is_serving
        });
        ensemble.run_for(500 * MILLI);
        ensemble.lift(cut);

        assert_executed_once_in_order(&mut session, "/a");
        assert_eq!(ensemble.wait_for_agreement(), leader);
    });
}

#[test]
fn a_follower_repeats_the_requests_that_a_blip_has_lost() {
    requests_survive_a_blip(Lost::Requests);
}

#[test]
fn a_follower_fetches_the_results_that_a_blip_has_lost() {
    requests_survive_a_blip(Lost::Results);
}

/// The leader has ordered the write, but cannot commit it until after the follower has rejoined.
#[test]
fn a_follower_does_not_repeat_a_write_that_the_same_leader_has_yet_to_commit() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some("replica+link+serve=0/log=1"),
            ..Settings::default()
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, follower, other] = ensemble.roles();
        let mut session = ensemble.session(follower);
        session.create("/a", b"old", PERSISTENT).expect("the znode is new");
        let add_watch = request::add_watch("/a", WatchMode::Recursive);
        session.call(opcode::ADD_WATCH, &add_watch).expect("a watch");

        let stalls = [leader, other].map(|node| ensemble.stall(node, "log"));
        let cut = ensemble.inject(Fault::OneWay {
            from: only(leader),
            to: only(follower),
        });
        send_requests(&mut session, "/a");
        ensemble.wait_for("the follower's loss of its leader", |servers| {
            !servers[follower].is_serving
        });
        ensemble.lift(cut);
        ensemble.run_for(2 * SECOND);
        ensemble.lift_all(stalls);

        assert_executed_once_in_order(&mut session, "/a");
        assert_eq!(ensemble.wait_for_agreement(), leader);
    });
}

#[test]
fn without_a_quorum_a_member_answers_no_ping_and_then_closes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, survivor, other] = ensemble.roles();
        let timeout_ms = 12_000;
        let mut session = ensemble.session_with_timeout(survivor, timeout_ms);

        ensemble.kill(&[other, leader]);
        let killed_at = ensemble.now();
        ensemble.run_for(10 * MILLI);
        session.send(opcode::PING, &[]);
        assert_eq!(session.receive_reply(), Err(Received::Closed));
        let took = ensemble.now() - killed_at;
        // A client gives up after two thirds of its session timeout, which is 8 s here.
        assert!(took < 8 * SECOND, "the client would have given up by itself");

        ensemble.restart(&[other]);
        let resumed = ensemble.session_with(survivor, &session.resume_handshake());
        assert_eq!(resumed.id(), session.id());
    });
}

/// Regression: a leader that was cut off or paused answered `sync` by itself, although another leader had already
/// acknowledged newer writes.
fn reads_no_old_data_at_a_replaced_leader(outage: Outage) {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        session.create("/value", b"old", PERSISTENT).expect("it is new");

        // The leader's clock runs at a tenth of its speed, so the leader is the last to notice the outage. The
        // guarantee must not depend on which member times out first.
        ensemble.inject(Fault::Drift {
            node: leader,
            ppm: -900_000,
        });
        let pause = match outage {
            Outage::CutOff => None,
            Outage::PausedAndCutOff => Some(ensemble.pause(leader)),
        };
        let cut = ensemble.isolate(leader);
        ensemble.wait_for_leader_among(&[follower, other]);
        ensemble
            .session(follower)
            .set("/value", b"new", ANY_VERSION)
            .expect("it has a quorum");
        assert!(
            ensemble.status()[leader].leads,
            "the old leader has noticed, so the test proves nothing"
        );

        session.send(opcode::SYNC, &request::path("/"));
        session.send(opcode::GET_DATA, &request::read("/value", NO_WATCH));
        ensemble.run_for(10 * MILLI);
        if let Some(pause) = pause {
            ensemble.lift(pause);
        }
        ensemble.run_for(200 * MILLI);
        ensemble.lift(cut);

        let sync_reply = session.receive_reply();
        match sync_reply.and_then(|_| session.receive_reply()) {
            Ok(get) => assert_eq!(Reader::new(&get.body).buffer().flatten(), Some(&b"new"[..])),
            Err(end) => assert_eq!(end, Received::Closed),
        }
    });
}

#[test]
fn a_leader_that_is_cut_off_does_not_answer_with_old_data() {
    reads_no_old_data_at_a_replaced_leader(Outage::CutOff);
}

#[test]
fn a_leader_that_was_paused_does_not_answer_with_old_data() {
    reads_no_old_data_at_a_replaced_leader(Outage::PausedAndCutOff);
}

/// Regression: the followers still named the rebooted member as their leader, so it led again. It refused their
/// promises because they were ahead, and then waited for `initLimit`.
#[test]
fn a_leader_that_reboots_unnoticed_with_a_shorter_log_is_replaced_soon() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some("replica+serve=0/log=1/link=2"),
            ..Settings::default()
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, one, other] = ensemble.roles();
        let mut writer = ensemble.session(leader);
        let log_stall = ensemble.stall(leader, "log");
        writer.send(opcode::SET_DATA, &request::set_data("/", None));
        ensemble.run_for(20 * MILLI);

        let outage = ensemble.crash(leader, Crash::Power);
        ensemble.lift_all([log_stall, outage]);
        let took = ensemble.wait_for_leader_among(&[one, other]);
        assert!(took < 2 * SECOND, "{took} µs");
    });
}

/// When pods are added, the absent member may be the one with the data.
#[test]
fn empty_members_start_no_ensemble_without_the_last_voter() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        ensemble.spawn(&[1, 2]);
        ensemble.run_for(30 * SECOND);
        assert!(ensemble.status().iter().all(|server| !server.is_serving));

        ensemble.spawn(&[0]);
        ensemble.wait_until_serving(&ensemble.all());
    });
}
