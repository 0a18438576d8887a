//! A member keeps its role while one of its executors is stalled, but not for longer than `syncLimit`.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::Handshake;
use support::wire::opcode;

use super::ensemble::{SHORT_TIMEOUT_MS, SYNC_LIMIT, Settings, SimEnsemble};
use super::request::EPHEMERAL;
use super::{SEEDS, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

/// Four times `ringkeeper.suspectAfterMs`.
const STALL: Micros = 2 * SECOND;
/// A stall after which a member has closed the connections of sessions with [`SHORT_TIMEOUT_MS`].
const EVICTING_STALL: Micros = 2500 * MILLI;

fn separate_link() -> Settings<'static> {
    Settings {
        layout: Some("replica+log+serve=0/link=1"),
        ..Settings::default()
    }
}

fn separate_frontend() -> Settings<'static> {
    Settings {
        layout: Some("replica+link+log=0/serve=1"),
        ..Settings::default()
    }
}

fn short_handshake() -> Handshake {
    Handshake {
        timeout_ms: SHORT_TIMEOUT_MS,
        ..Handshake::default()
    }
}

/// Stalls `role` on one member, and checks that no member changes its role and that all keep their clients.
fn survives_a_stall(ensemble: &SimEnsemble, node: NodeId, role: &'static str) {
    let before = ensemble.status();
    let serving = ensemble.all().into_iter().filter(|node| before[*node].is_serving);
    let mut sessions: Vec<_> = serving.map(|node| ensemble.session(node)).collect();

    let stall = ensemble.stall(node, role);
    ensemble.run_for(STALL);
    ensemble.lift(stall);

    for session in &mut sessions {
        assert!(session.set("/", b"", ANY_VERSION).is_ok());
    }
    ensemble.run_for(STALL);
    assert_eq!(ensemble.status(), before);
}

#[test]
fn a_stalled_leader_and_a_stalled_follower_keep_their_roles() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        survives_a_stall(&ensemble, leader, "replica");
        ensemble.kill(&[other]);
        survives_a_stall(&ensemble, follower, "replica");
    });
}

#[test]
fn a_leader_keeps_its_role_while_a_separate_link_executor_is_stalled() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_link());
        let leader = ensemble.wait_for_agreement();
        survives_a_stall(&ensemble, leader, "link");
    });
}

/// Regression: a stalled leader kept its clients until `syncLimit`, although its successor had expired their sessions.
#[test]
fn a_stalled_leader_that_is_cut_off_closes_its_connections() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_frontend());
        let leader = ensemble.wait_for_agreement();
        let mut session = ensemble.session_with(leader, &short_handshake());

        ensemble.stall(leader, "replica");
        ensemble.isolate(leader);
        ensemble.run_for(EVICTING_STALL);
        let ping = session.try_call(opcode::PING, &[]);
        assert!(ping.is_err(), "the next leader may soon expire this session");
    });
}

/// Regression: a single tick of the replica reset the measured length of its stall, although the other members had long
/// given up on this member.
#[test]
fn stalls_of_the_replica_add_up_only_in_close_succession() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_frontend());
        let leader = ensemble.wait_for_agreement();
        let mut session = ensemble.session_with(leader, &short_handshake());

        // A single stall is too short to close the connection. The third stall follows the second so soon that their
        // times add up, which closes the connection.
        for (running_time, is_kept) in [(SECOND, true), (SECOND, true), (100 * MILLI, false)] {
            ensemble.run_for(running_time);
            let stall = ensemble.stall(leader, "replica");
            ensemble.run_for(1500 * MILLI);
            let ping = session.try_call(opcode::PING, &[]);
            assert_eq!(ping.is_ok(), is_kept, "after running for {running_time} us");
            ensemble.lift(stall);
        }
    });
}

/// Regression: after its stall, the replica executed the handshakes that had been refused during the stall. That took
/// sessions away from their new connections.
#[test]
fn a_stalled_member_does_not_queue_the_handshakes_that_it_refuses() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_frontend());
        let [leader, follower, _] = ensemble.roles();

        let stall = ensemble.stall(follower, "replica");
        ensemble.run_for(EVICTING_STALL);
        assert!(ensemble.handshake(follower, &short_handshake()).is_err());

        ensemble.lift(stall);
        ensemble.run_for(SECOND);
        assert_eq!(ensemble.tree(leader, |tree| tree.sessions().len()), 0);
    });
}

/// Regression: the frontend's executor kept answering while the replica was stalled, so the client held its locks after
/// its session had expired.
#[test]
fn a_member_whose_replica_is_stalled_closes_its_connections() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_frontend());
        let [_, follower, _] = ensemble.roles();
        let mut long_session = ensemble.session(follower);
        let mut short_session = ensemble.session_with(follower, &short_handshake());

        ensemble.stall(follower, "replica");
        ensemble.run_for(EVICTING_STALL);
        let ping = short_session.try_call(opcode::PING, &[]);
        assert!(ping.is_err(), "the leader may soon expire this session");

        // The stall has then lasted half a second less than `syncLimit`, and a second later it exceeds the limit.
        ensemble.run_for(SYNC_LIMIT - 3 * SECOND);
        assert!(long_session.exists("/", NO_WATCH).is_ok());

        ensemble.run_for(SECOND);
        assert!(long_session.connection().closes());
    });
}

/// Without its link executor, a follower cannot report its sessions. If it kept serving, clients would hold locks that
/// the leader has released.
#[test]
fn a_follower_whose_link_executor_is_stalled_stops_serving() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_link());
        let [_, follower, _] = ensemble.roles();

        let stall = ensemble.stall(follower, "link");
        let took = ensemble.wait_for("election", |servers| !servers[follower].is_serving);
        assert!(took < STALL, "it served for another {took} us");
        ensemble.lift(stall);
        ensemble.wait_for_agreement();
    });
}

/// The observer needs a connection to the election port of its new leader. An election would open that connection, but
/// a handover has no election.
#[test]
fn a_stalled_successor_keeps_its_followers_and_observers() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::default()
        };
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        let first = ensemble.wait_for_agreement();
        ensemble.terminate(first);
        ensemble.restart(&[first]);

        let successor = ensemble.wait_for_agreement();
        survives_a_stall(&ensemble, successor, "replica");
    });
}

/// Checks that a leader does not expire active sessions after a stall of its `role`. A follower reports its active
/// sessions only in reply to a ping, so the leader receives no reports while it is stalled.
fn keeps_active_sessions(settings: Settings<'_>, role: &'static str) {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session_with(follower, &short_handshake());

        let stall = ensemble.stall(leader, role);
        // The client stays active for twice its timeout.
        for _ in 0..16 {
            assert!(session.exists("/", NO_WATCH).is_ok());
            ensemble.run_for(500 * MILLI);
        }

        ensemble.lift(stall);
        assert!(session.create("/mine", b"", EPHEMERAL).is_ok());
    });
}

#[test]
fn a_stalled_leader_does_not_expire_active_sessions_when_it_resumes() {
    keeps_active_sessions(Settings::default(), "replica");
}

#[test]
fn a_leader_whose_link_executor_is_stalled_does_not_expire_active_sessions() {
    keeps_active_sessions(separate_link(), "link");
}

/// A leader without Ringkeeper learners ticks less often than the `suspectAfterMs` of this test. The leader must not
/// mistake the time between its ticks for a stall, because a stall postpones the expiry of sessions.
#[test]
fn sessions_expire_with_a_short_suspicion_time() {
    for_seeds(SEEDS, |seed| {
        let lines = [
            "standaloneEnabled=false",
            "ringkeeper.heartbeatMs=10",
            "ringkeeper.suspectAfterMs=30",
        ];
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&lines));
        drop(ensemble.session_with(0, &short_handshake()));

        // The session has a timeout of 4 s.
        ensemble.run_for(3900 * MILLI);
        assert_eq!(ensemble.tree(0, |tree| tree.sessions().len()), 1);

        // The expiry is rounded up to a tick of 2 s.
        ensemble.run_for(2200 * MILLI);
        assert_eq!(ensemble.tree(0, |tree| tree.sessions().len()), 0);
    });
}

#[test]
fn a_leader_that_stays_stalled_is_replaced_after_sync_limit() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed.with_log(), 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        ensemble.run_for(SECOND);

        let stall = ensemble.stall(leader, "replica");
        let took = ensemble.wait_for_leader_among(&[follower, other]);
        let expected = SYNC_LIMIT - SECOND..SYNC_LIMIT + 2 * SECOND;
        assert!(expected.contains(&took), "it took {took} us");
        ensemble.assert_logged(leader, "no longer sending heartbeats");
        assert!(ensemble.session(follower).set("/", b"", ANY_VERSION).is_ok());

        ensemble.lift(stall);
        assert_ne!(ensemble.wait_for_agreement(), leader);
    });
}

#[test]
fn a_leader_whose_disk_stalls_is_replaced_as_soon_as_it_resigns() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some("replica+link+serve=0/log=1"),
            ..Settings::default()
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, follower, other] = ensemble.roles();
        ensemble.run_for(SECOND);

        let _stall = ensemble.stall(leader, "log");
        assert!(ensemble.session(follower).set("/", b"", ANY_VERSION).is_ok());
        ensemble.wait_for("resignation", |servers| !servers[leader].leads);
        let took = ensemble.wait_for_leader_among(&[follower, other]);
        assert!(took < 2 * SECOND, "it took {took} us");
    });
}

#[test]
fn a_frozen_leader_is_replaced_within_a_second() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        ensemble.run_for(SECOND);

        ensemble.pause(leader);
        let took = ensemble.wait_for_leader_among(&[follower, other]);
        assert!(took < SECOND, "it took {took} us");
    });
}

/// Checks what `srvr`, on which `ringkeeper status` relies, reports while the replica of `node` hangs and afterwards.
fn assert_hang_is_reported(ensemble: &SimEnsemble, node: NodeId) {
    let srvr_after = |time| {
        ensemble.run_for(time);
        ensemble.four_letter(node, "srvr")
    };
    assert!(srvr_after(SYNC_LIMIT + SECOND).contains("Mode: "));

    let stall = ensemble.stall(node, "replica");
    // Without the replica's part, this query takes more than a second.
    assert!(srvr_after(SYNC_LIMIT - 3 * SECOND).contains("Mode: "));
    let stalled = srvr_after(3 * SECOND);
    assert!(stalled.contains("executor is stalled"), "{stalled}");
    assert!(!stalled.contains("Mode: "), "{stalled}");
    assert!(srvr_after(17 * SECOND).contains("executor is stalled"));
    assert!(srvr_after(3 * SECOND).contains("executor hangs"));

    ensemble.lift(stall);
    assert!(srvr_after(SYNC_LIMIT).contains("Mode: "));
}

/// Regression: the frontend reported the server's mode for as long as the replica hung.
#[test]
fn a_hung_replica_is_reported_in_every_role() {
    for_seeds(1, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, separate_frontend());
        let [leader, follower, _] = ensemble.roles();
        assert_hang_is_reported(&ensemble, follower);
        assert_hang_is_reported(&ensemble, leader);
    });
    for_seeds(1, |seed| {
        let standalone = SimEnsemble::start(seed, 1, separate_frontend());
        assert_hang_is_reported(&standalone, 0);
    });
}
