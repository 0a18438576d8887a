//! A server does not blame its clients or its followers for its own stall, or for its own lack of room.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::wire::opcode;

use crate::ensemble::{SHORT_TIMEOUT_MS, SYNC_LIMIT, Session, Settings, SimEnsemble};
use crate::request::{self, EPHEMERAL, PERSISTENT};
use crate::{Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const TIMEOUT_MS: i32 = 6000;
const TICK: Micros = 2 * SECOND;
/// Longer than [`TIMEOUT_MS`] and a tick.
const STALL: Micros = 9 * SECOND;
/// One such value puts the log behind, and a segment holds six.
const VALUE: [u8; 10_000] = [7; 10_000];

const SEPARATE_ROLES: &str = "replica=0/link=1/log=2/serve=3";

fn start(seed: Seed, voters: usize, layout: &'static str) -> SimEnsemble {
    let settings = Settings {
        layout: Some(layout),
        ..Settings::default()
    };
    SimEnsemble::start(seed, voters, settings)
}

/// Opens a session that owns the ephemeral `path`.
fn owner_of(ensemble: &SimEnsemble, node: NodeId, path: &str, timeout_ms: i32) -> Session {
    let mut session = ensemble.session_with_timeout(node, timeout_ms);
    session.create(path, b"", EPHEMERAL).expect("it serves");
    session
}

/// Regression: after the stall, the server expired every session before it had read from its clients.
#[test]
fn a_stall_of_a_standalone_server_expires_only_dead_sessions() {
    for (layout, role) in [
        ("single", "replica"),
        (SEPARATE_ROLES, "replica"),
        (SEPARATE_ROLES, "serve"),
    ] {
        println!("{role} stalls in {layout}");
        for_seeds(2, |seed| {
            let server = start(seed, 1, layout);
            let _dead = owner_of(&server, 0, "/dead", TIMEOUT_MS);
            let mut live = owner_of(&server, 0, "/live", TIMEOUT_MS);

            let stall = server.stall(0, role);
            server.run_for(STALL);
            server.lift(stall);

            // A client that has given up its connection needs time to return.
            server.run_for(TICK + SECOND);
            assert!(live.exists("/live", NO_WATCH).is_ok());

            server.run_for(2 * TICK + SECOND);
            assert!(live.exists("/dead", NO_WATCH).is_err());
        });
    }
}

/// Regression: while the log was behind, the replica did not read the frontend's reports of active sessions.
#[test]
fn a_stalled_disk_does_not_expire_readers_on_another_executor() {
    for_seeds(2, |seed| {
        let server = start(seed, 1, SEPARATE_ROLES);
        let mut reader = owner_of(&server, 0, "/reader", TIMEOUT_MS);
        let mut writer = server.session(0);
        server.run_for(SECOND);

        let stall = server.stall(0, "log");
        writer.send(opcode::SET_DATA, &request::set_data("/", Some(&VALUE)));
        for _ in 0..STALL / SECOND + 2 {
            server.run_for(SECOND);
            assert!(reader.exists("/reader", NO_WATCH).is_ok());
        }

        server.lift(stall);
        server.run_for(TICK);
        assert!(reader.exists("/reader", NO_WATCH).is_ok());
    });
}

/// Regression: a stall of less than `suspectAfterMs` did not postpone expiry, although it delayed the follower's report.
#[test]
fn a_short_stall_of_the_leader_does_not_expire_a_session_that_was_just_active() {
    for role in ["replica", "link"] {
        for_seeds(2, |seed| {
            let ensemble = start(seed, 3, SEPARATE_ROLES);
            let [leader, follower, _] = ensemble.roles();

            // The expiry of one session shows when the leader's ticks end.
            let _first = owner_of(&ensemble, follower, "/first", SHORT_TIMEOUT_MS);
            while ensemble.tree(leader, |tree| tree.sessions().len()) > 0 {
                ensemble.run_for(10 * MILLI);
            }
            let due_at = ensemble.now() + 3 * TICK;
            let mut session = owner_of(&ensemble, follower, "/second", SHORT_TIMEOUT_MS);

            ensemble.run_for(due_at - 300 * MILLI - ensemble.now());
            let stall = ensemble.stall(leader, role);
            assert!(session.exists("/second", NO_WATCH).is_ok());
            ensemble.run_for(400 * MILLI);
            ensemble.lift(stall);

            ensemble.run_for(TICK + SECOND);
            assert!(session.exists("/second", NO_WATCH).is_ok());
        });
    }
}

/// Regression: once the leader's log could buffer no more, writes waited until the leader resigned after `syncLimit`.
#[test]
fn writes_pause_for_at_most_a_second_while_the_leaders_disk_hangs() {
    for_seeds(3, |seed| {
        let ensemble = start(seed, 3, SEPARATE_ROLES);
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);
        ensemble.run_for(SECOND);

        ensemble.inject(Fault::SlowDisk {
            node: leader,
            times: 1_000_000,
        });
        for _ in 0..30 {
            let sent_at = ensemble.now();
            // A write that meets the election may fail.
            let reply = session.try_call(opcode::SET_DATA, &request::set_data("/", Some(&VALUE)));
            let took = ensemble.now() - sent_at;
            assert!(reply.is_ok() && took <= SECOND, "{reply:?} after {took} us");
        }
        assert!(session.set("/", b"", ANY_VERSION).is_ok());
        assert!(!ensemble.status()[leader].leads);
    });
}

/// The leader needs a snapshot of its own to free its volume, and cannot write one while it sends one.
///
/// Regression: it stopped reading from its followers meanwhile, dropped the healthy one as stuck, and resigned.
#[test]
fn a_leader_that_lacks_room_during_a_slow_snapshot_keeps_its_follower() {
    const WRITES: usize = 250;
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        ensemble.change_setup(|setup| {
            setup.deployment.limits.slice_halvings = 4;
            setup.deployment.limits.history_bytes = 16 << 10;
            setup.deployment.send_buffer_len = 16 << 10;
        });
        for node in ensemble.all() {
            ensemble.disk(node, |disk| disk.set_capacity(Some(2 << 20)));
        }
        ensemble.restart(&ensemble.all());
        let [leader, healthy, slow] = ensemble.roles();
        let mut sessions = [ensemble.session(healthy), ensemble.session(leader)];

        ensemble.kill(&[slow]);
        for number in 0..34 {
            let created = sessions[0].create(&format!("/n{number}"), &VALUE, PERSISTENT);
            created.expect("it serves");
        }
        for _ in 0..WRITES {
            sessions[0].set("/", &VALUE, ANY_VERSION).expect("it serves");
        }
        ensemble.inject(Fault::NarrowLink {
            from: leader,
            to: slow,
            byte_us: 70,
        });
        let before = ensemble.status();
        ensemble.spawn(&[slow]);
        ensemble.run_for(SECOND);

        let mut pause_max = 0;
        for _ in 0..WRITES / 2 {
            let sent_at = ensemble.now();
            for session in &mut sessions {
                session.send(opcode::SET_DATA, &request::set_data("/", Some(&VALUE)));
            }
            for session in &mut sessions {
                assert_eq!(session.receive_reply().expect("it stays connected").err, 0);
            }
            pause_max = pause_max.max(ensemble.now() - sent_at);
        }
        assert_eq!(ensemble.status()[leader], before[leader]);
        assert_eq!(ensemble.status()[healthy], before[healthy]);
        assert!(pause_max > SYNC_LIMIT, "the leader lacked room for only {pause_max} us");
    });
}
