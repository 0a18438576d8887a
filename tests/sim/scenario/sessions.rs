//! Sessions that move between members, and connections that misbehave.

mod rejoining;
mod stalls;

use std::io::{Read as _, Write as _};

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::{Handshake, Reply};
use support::proxied::{Proxied, Watches};
use support::wire::{code, opcode};

use super::ensemble::{SHORT_TIMEOUT_MS, Session, Settings, SimEnsemble};
use super::request::{self};
use super::{SEEDS, for_seeds};
use sim::ensemble::server::STOPPED;
use sim::ensemble::{CLIENT_PORT, ELECTION_PORT, QUORUM_PORT};
use sim::faults::Fault;
use sim::model::wire::NOTIFICATION_XID;
use sim::schedule::{MILLI, SECOND};

/// A session timeout that outlasts the pauses in these tests.
const LONG_TIMEOUT_MS: i32 = 30_000;

/// Asserts that `frames` hold an event and a successful reply for each write in a non-empty prefix of `write_xids`.
/// Returns the length of that prefix.
fn assert_recovered_in_order(frames: &[Reply], write_xids: &[i32]) -> usize {
    let expected: Vec<i32> = write_xids.iter().flat_map(|xid| [NOTIFICATION_XID, *xid]).collect();
    let found: Vec<i32> = frames.iter().map(|frame| frame.xid).collect();
    assert!(found.len() >= 2, "{frames:?}");
    assert!(expected.starts_with(&found), "{frames:?}");
    assert!(frames.iter().all(|frame| frame.err == code::OK), "{frames:?}");
    frames.len() / 2
}

#[test]
fn a_write_in_flight_is_either_recovered_or_never_applied_wherever_its_session_moves() {
    for_seeds(3, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/count", b"");
        // A member keeps recent results for moves only once a proxy has connected. These connections stand for the
        // proxy's health checks.
        let _checks = [0, 1, 2].map(|node| Proxied::open_on(ensemble.connection(node)));
        let mut session = Proxied::open_on(ensemble.connection(0));
        let watches = Watches {
            persistent: &["/count"],
            ..Watches::default()
        };
        let mut seen_zxid = session.watch(watches);
        let set = request::set_data("/count", None);

        let mut recovered = 0;
        // Every ordered pair of members, including each member with itself.
        for member in [0, 1, 1, 2, 2, 0, 2, 1, 0] {
            let xids: Vec<i32> = (0..200).map(|_| session.send(opcode::SET_DATA, &set)).collect();
            session.until(xids[0]);

            let mut moved = session.moved_to(ensemble.connection(member));
            let frames = moved
                .resume(seen_zxid, watches, &xids)
                .expect("the member has the history");
            recovered += assert_recovered_in_order(&frames, &xids);

            let (late, zxid) = moved.sync();
            assert_eq!(late, [], "a write of the old connection was applied after the resume");
            seen_zxid = zxid;
            session = moved;
        }

        let stat = ensemble.session(0).exists("/count", NO_WATCH).expect("it exists");
        assert_eq!(stat.version as usize, recovered);
    });
}

/// Regression: a standalone server accepted the move, and the proxy sent old writes after the client's newer ones.
#[test]
fn a_proxy_cannot_take_a_session_back_from_its_client() {
    for voters in [1, 3] {
        for_seeds(2, |seed| {
            let ensemble = SimEnsemble::start(seed, voters, Settings::default());
            ensemble.session(0).close();
            let mut abandoned = Proxied::open_on(ensemble.connection(0));
            let (_, old_zxid) = abandoned.sync();

            let mut current = abandoned.moved_to(ensemble.connection(0));
            assert!(!abandoned.is_movable_to(ensemble.connection(0), old_zxid));

            let new_zxid = current.call(opcode::SET_DATA, &request::set_data("/", None)).zxid;
            assert!(!abandoned.is_movable_to(ensemble.connection(0), old_zxid));
            assert!(current.is_movable_to(ensemble.connection(0), new_zxid));
        });
    }
}

/// Regression: a standalone server kept a resume only in memory.
#[test]
fn a_restarted_standalone_server_refuses_only_the_move_of_an_abandoned_connection() {
    for_seeds(2, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        let idle = Proxied::open_on(server.connection(0));
        let mut abandoned = Proxied::open_on(server.connection(0));
        let (_, old_zxid) = abandoned.sync();
        let current = abandoned.moved_to(server.connection(0));

        server.kill(&[0]);
        server.restart(&[0]);
        assert!(!abandoned.is_movable_to(server.connection(0), old_zxid));
        assert!(current.is_movable_to(server.connection(0), current.zxid));
        assert!(idle.is_movable_to(server.connection(0), idle.zxid));
    });
}

#[test]
fn a_standalone_server_logs_the_resume_of_a_recovered_session_before_any_proxy_connects() {
    for_seeds(2, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        let abandoned = Proxied::open_on(server.connection(0));
        server.kill(&[0]);
        server.restart(&[0]);
        server.session_with(0, abandoned.handshake());

        server.kill(&[0]);
        server.restart(&[0]);
        assert!(!abandoned.is_movable_to(server.connection(0), abandoned.zxid));
    });
}

#[test]
fn a_standalone_server_refuses_a_move_from_before_its_snapshot() {
    for_seeds(2, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::with(&["snapCount=20"]));
        let mut writer = server.session(0);
        let abandoned = Proxied::open_on(server.connection(0));
        let mut current = abandoned.moved_to(server.connection(0));

        // These writes cause snapshots that cover the resume.
        for _ in 0..100 {
            writer.set("/", &[0; 1000], ANY_VERSION).expect("it serves");
        }
        server.run_for(SECOND);
        let (_, new_zxid) = current.sync();

        server.kill(&[0]);
        server.restart(&[0]);
        assert!(!abandoned.is_movable_to(server.connection(0), abandoned.zxid));
        assert!(current.is_movable_to(server.connection(0), new_zxid));
    });
}

/// Regression: a snapshot has no fences, so the restarted members accepted the move.
#[test]
fn a_proxy_cannot_take_a_session_back_after_the_members_have_restarted() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapCount=20"]));
        let mut writer = ensemble.session(0);
        let mut abandoned = Proxied::open_on(ensemble.connection(0));
        let (_, old_zxid) = abandoned.sync();
        abandoned.moved_to(ensemble.connection(0));

        // These writes cause snapshots that cover the resume.
        for _ in 0..100 {
            writer.set("/", &[0; 1000], ANY_VERSION).expect("it serves");
        }
        ensemble.run_for(SECOND);

        ensemble.kill(&[0, 1, 2]);
        ensemble.restart(&[0, 1, 2]);
        let [_, follower, _] = ensemble.roles();
        ensemble.run_for(10 * MILLI);
        assert!(!abandoned.is_movable_to(ensemble.connection(follower), old_zxid));
    });
}

#[test]
fn a_follower_knows_the_resumes_that_a_restarted_leader_has_forgotten() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapCount=20"]));
        assert_eq!(ensemble.wait_for_agreement(), 2);
        let idle = Proxied::open_on(ensemble.connection(0));
        let mut abandoned = Proxied::open_on(ensemble.connection(0));
        let (_, old_zxid) = abandoned.sync();
        abandoned.moved_to(ensemble.connection(0));

        let mut writer = ensemble.session(0);
        // These writes cause snapshots that cover the resume.
        for _ in 0..100 {
            writer.set("/", &[0; 1000], ANY_VERSION).expect("it serves");
        }
        ensemble.run_for(SECOND);

        ensemble.kill(&[1]);
        ensemble.restart(&[1]);
        ensemble.kill(&[2]);
        assert_eq!(ensemble.wait_for_agreement(), 1);

        ensemble.run_for(10 * MILLI);
        assert!(!abandoned.is_movable_to(ensemble.connection(0), old_zxid));
        assert!(idle.is_movable_to(ensemble.connection(0), old_zxid));
    });
}

/// Regression: the next leader took the session's first timeout from the tree, although the client had stayed
/// connected.
#[test]
fn a_renegotiated_timeout_outlasts_an_election() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        // One of these members becomes the leader.
        let sessions = [follower, other].map(|node| {
            let first = ensemble.session_with_timeout(node, SHORT_TIMEOUT_MS);
            let resume = Handshake {
                timeout_ms: LONG_TIMEOUT_MS,
                ..first.resume_handshake()
            };
            ensemble.session_with(node, &resume)
        });

        ensemble.kill(&[leader]);
        ensemble.run_for(10 * SECOND);
        for mut session in sessions {
            assert!(session.exists("/", NO_WATCH).is_ok());
        }
    });
}

/// The follower's report of the session, with the old timeout, reaches the leader after the resume has changed the
/// timeout.
#[test]
fn a_followers_report_does_not_restore_an_earlier_timeout() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [_, follower, _] = ensemble.roles();
        let mut first = ensemble.session_with_timeout(follower, SHORT_TIMEOUT_MS);
        ensemble.run_for(SECOND);
        first.exists("/", NO_WATCH).expect("the root exists");

        let resume = Handshake {
            timeout_ms: LONG_TIMEOUT_MS,
            ..first.resume_handshake()
        };
        let mut second = ensemble.handshake(follower, &resume).expect("the session is open");
        ensemble.run_for(10 * SECOND);
        assert!(second.exists("/", NO_WATCH).is_ok());
    });
}

/// Regression: the deposed leader did not know the session and reported it as expired. The client then gave up the
/// session and its ephemerals.
#[test]
fn a_deposed_leader_does_not_report_a_session_of_its_successor_as_expired() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        let mut connection = ensemble.connection(leader);

        let paused = ensemble.pause(leader);
        ensemble.isolate(leader);
        ensemble.wait_for_leader_among(&[follower, other]);

        let resume = Handshake {
            last_zxid_seen: 0,
            ..ensemble.session(follower).resume_handshake()
        };
        connection.send_frame(&resume.encode());
        ensemble.run_for(10 * MILLI);
        ensemble.lift(paused);
        assert!(connection.closes());
    });
}

#[test]
fn silent_connections_are_closed_on_every_port() {
    for_seeds(2, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let leader = ensemble.wait_for_agreement();
        let before = ensemble.status();

        for port in [CLIENT_PORT, QUORUM_PORT, ELECTION_PORT] {
            let received = ensemble.stream(leader, port).read(&mut [0]);
            assert_eq!(received.ok(), Some(0), "port {port}");
        }
        assert_eq!(ensemble.status(), before);
    });
}

#[test]
fn another_protocol_on_the_client_port_is_refused_at_once() {
    for_seeds(2, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(0);
        let http = b"GET / HTTP/1.1\r\n\r\n";
        let tls = [0x16, 3, 1, 0, 5, 1, 0, 0, 1, 0];
        let negative_length = [0xff; 8];
        let empty_frame = [0; 4];

        for greeting in [&http[..], &tls, &negative_length, &empty_frame] {
            let mut stream = server.stream(0, CLIENT_PORT);
            let started_at = server.now();
            stream.write_all(greeting).expect("a write cannot fail");
            stream.read_to_end(&mut Vec::new()).expect("it closes");
            assert!(server.now() - started_at < 2 * SECOND, "{greeting:?}");
        }
        assert!(session.exists("/", NO_WATCH).is_ok());
    });
}

#[test]
fn an_address_has_at_most_max_client_cnxns_connections() {
    for_seeds(SEEDS, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::with(&["maxClientCnxns=2"]));
        let first = server.session(0);
        let _second = server.session(0);
        assert!(server.handshake(0, &Handshake::default()).is_err());
        first.close();
        assert_ne!(server.session(0).id(), 0);
    });
}

/// Regression: the leader's reply to the resume overtook the commits that waited for room on the link. The follower
/// then answered a request with the result of an older one.
#[test]
fn a_follower_that_is_behind_completes_a_resume_after_the_previous_connections_writes() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut old = ensemble.session(leader);
        ensemble.slow_link(leader, follower, 20 * MILLI);

        // Together, these writes exceed the link's buffers.
        let writes = 20;
        for _ in 0..writes {
            old.set("/", &[7; 10_000], ANY_VERSION).expect("it serves");
        }

        let resume = Handshake {
            last_zxid_seen: 0,
            ..old.resume_handshake()
        };
        let mut new = ensemble.handshake(follower, &resume).expect("the follower answers");
        assert_eq!(new.exists("/", NO_WATCH).expect("the root exists").version, writes);
    });
}

#[test]
fn a_server_under_load_stops_within_a_second_and_keeps_every_acknowledged_write() {
    for force_sync in ["forceSync=yes", "forceSync=no"] {
        for_seeds(SEEDS, |seed| {
            let mut server = SimEnsemble::start(seed, 1, Settings::with(&[force_sync]));
            let mut session = server.session(0);
            server.inject(Fault::SlowDisk { node: 0, times: 20 });
            let set = request::set_data("/", Some(&[7; 2000]));
            for _ in 0..300 {
                session.send(opcode::SET_DATA, &set);
            }
            session.receive_reply().expect("it serves");
            let mut acknowledged = 1;

            let started_at = server.now();
            server.terminate(0);
            let took = server.now() - started_at;
            assert!(took < SECOND, "it took {took} us");

            while session.receive_reply().is_ok() {
                acknowledged += 1;
            }
            server.restart(&[0]);
            let stat = server.session(0).exists("/", NO_WATCH).expect("the root exists");
            assert!(stat.version >= acknowledged);
        });
    }
}

/// Regression: a failure after SIGTERM was not recorded, so the server waited for its timeouts and reported another
/// cause.
#[test]
fn a_disk_that_fails_during_a_stop_ends_it_at_once() {
    for_seeds(SEEDS, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(0);

        // A sync on the slowed disk takes 3 to 750 ms, so it is still running when the signal arrives.
        server.inject(Fault::SlowDisk { node: 0, times: 50 });
        server.inject(Fault::FailingSync { node: 0, skip: 0 });
        let before = server.proposals();
        session.send(opcode::SET_DATA, &request::set_data("/", None));
        while server.proposals() == before {
            server.run_for(MILLI);
        }

        let started_at = server.now();
        server.inject(Fault::Stop { node: 0 });
        let cause = server.wait_for_exit(0);
        assert!(cause.contains("the state of the disk is unknown"), "{cause}");
        let took = server.now() - started_at;
        assert!(took < SECOND, "it took {took} us");
    });
}

/// Regression: the follower went on logging proposals after it had told its log to end. The check `shutdown` reports
/// that.
#[test]
fn a_follower_stops_while_the_leader_keeps_proposing() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(leader);

        let stall = ensemble.stall(follower, "replica");
        for _ in 0..50 {
            session.set("/", b"", ANY_VERSION).expect("it serves");
        }

        ensemble.inject(Fault::Stop { node: follower });
        ensemble.lift(stall);
        while ensemble.status()[follower].exit.is_none() {
            session.set("/", b"", ANY_VERSION).expect("it serves");
        }
        assert_eq!(ensemble.wait_for_exit(follower), STOPPED);
    });
}

/// Regression: the server granted the session without a fence, so a proxy could take it back after the restart.
#[test]
fn a_server_that_is_stopping_leaves_a_resume_to_its_next_process() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some("replica+serve=0/log=1/link=2"),
            ..Settings::default()
        };
        let mut server = SimEnsemble::start(seed, 1, settings);
        let resume = server.session_with_timeout(0, LONG_TIMEOUT_MS).resume_handshake();
        let mut writer = server.session(0);
        let connection = server.connection(0);

        // The stop waits for this write.
        let stall = server.stall(0, "log");
        writer.send(opcode::SET_DATA, &request::set_data("/", None));
        server.run_for(10 * MILLI);
        server.inject(Fault::Stop { node: 0 });
        server.run_for(100 * MILLI);
        assert!(Session::handshake_on(connection, &resume).is_err());

        server.kill(&[0]);
        server.lift(stall);
        server.restart(&[0]);
        assert!(server.handshake(0, &resume).is_ok());
    });
}
