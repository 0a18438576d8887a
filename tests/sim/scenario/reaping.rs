//! Container and TTL znodes are deleted when they are due, and not earlier.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::wire::{Writer, code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, for_seeds};
use sim::schedule::SECOND;

const ALLOWS_TTL: &str = "extendedTypesEnabled=true";
const SWEEPS_EVERY_SECOND: &str = "-Dznode.container.checkIntervalMs=1000";
/// The create flag of a container.
const CONTAINER: i32 = 4;
/// The create flag of a TTL znode.
const WITH_TTL: i32 = 5;

fn create_ttl(session: &mut Session, path: &str, ttl_ms: i64) {
    let create = request::create(path, Some(b""), WITH_TTL);
    let body = Writer::new().raw(&create).long(ttl_ms).done();
    session
        .call(opcode::CREATE_TTL, &body)
        .expect("TTL znodes are allowed here");
}

fn create_container(session: &mut Session, path: &str) {
    let body = request::create(path, Some(b""), CONTAINER);
    session
        .call(opcode::CREATE_CONTAINER, &body)
        .expect("containers are always allowed");
}

fn root_children(session: &mut Session) -> String {
    session.children("/", NO_WATCH).expect("the root exists").join(" ")
}

#[test]
fn the_next_leader_deletes_emptied_containers_and_expired_ttl_nodes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&[ALLOWS_TTL, SWEEPS_EVERY_SECOND]));
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);
        for path in ["/full", "/never-used", "/used"] {
            create_container(&mut session, path);
        }
        for (path, ttl_ms) in [("/long", 1_000_000), ("/parent", 3000), ("/short", 3000)] {
            create_ttl(&mut session, path, ttl_ms);
        }
        for path in ["/full/child", "/parent/child", "/used/child"] {
            session.create(path, b"", PERSISTENT).expect("they may have children");
        }

        ensemble.kill(&[leader]);
        session.delete("/used/child", ANY_VERSION).expect("it exists");
        ensemble.run_for(8 * SECOND);
        assert_eq!(root_children(&mut session), "full long never-used parent zookeeper");
    });
}

#[test]
fn set_data_renews_a_ttl() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&[ALLOWS_TTL, SWEEPS_EVERY_SECOND]));
        let mut session = ensemble.session(0);
        for path in ["/kept", "/left"] {
            create_ttl(&mut session, path, 5000);
        }

        ensemble.run_for(4 * SECOND);
        assert_eq!(root_children(&mut session), "kept left zookeeper");

        session.set("/kept", b"", ANY_VERSION).expect("it exists");
        ensemble.run_for(4 * SECOND);
        assert_eq!(root_children(&mut session), "kept zookeeper");

        ensemble.run_for(4 * SECOND);
        assert_eq!(root_children(&mut session), "zookeeper");
    });
}

#[test]
fn never_used_containers_are_deleted_if_configured() {
    for_seeds(SEEDS, |seed| {
        let lines = [SWEEPS_EVERY_SECOND, "-Dznode.container.maxNeverUsedIntervalMs=5000"];
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&lines));
        let mut session = ensemble.session(0);
        create_container(&mut session, "/never-used");

        ensemble.run_for(4 * SECOND);
        assert_eq!(root_children(&mut session), "never-used zookeeper");

        ensemble.run_for(4 * SECOND);
        assert_eq!(root_children(&mut session), "zookeeper");
    });
}

/// Regression: the leader deleted every path that its sweep had found, even if the znode had been written or replaced
/// since. That lost acknowledged writes.
#[test]
fn a_znode_that_is_written_or_replaced_after_the_sweep_is_kept() {
    for stalls_log in [false, true] {
        for_seeds(2, |seed| {
            let lines = [ALLOWS_TTL, SWEEPS_EVERY_SECOND, "-Dznode.container.maxPerMinute=60"];
            let layout = Some("replica+serve=0/log=1");
            let settings = Settings {
                layout,
                ..Settings::with(&lines)
            };
            let server = SimEnsemble::start(seed, 1, settings);
            let mut session = server.session(0);
            for path in ["/first", "/renewed", "/replaced"] {
                create_ttl(&mut session, path, 4500);
            }
            // One sweep finds all three, and deletes one each second.
            while session.exists("/first", NO_WATCH).is_ok() {
                server.run_for(SECOND / 10);
            }

            // With a stalled log, the writes are still uncommitted when the znodes are due.
            let stall = if stalls_log { Some(server.stall(0, "log")) } else { None };
            session.send(opcode::SET_DATA, &request::set_data("/renewed", None));
            session.send(opcode::DELETE, &request::any_version("/replaced"));
            session.send(opcode::CREATE, &request::create("/replaced", None, PERSISTENT));
            server.run_for(3 * SECOND);
            if let Some(stall) = stall {
                server.lift(stall);
            }

            // The set, the delete and the create all succeed.
            for _ in 0..3 {
                assert_eq!(session.receive_reply().expect("it serves").err, code::OK);
            }
            server.run_for(SECOND / 10);
            assert_eq!(root_children(&mut session), "renewed replaced zookeeper");
        });
    }
}

/// Regression: a whole interval followed each pass, so znodes piled up well below the permitted rate of deletions.
#[test]
fn the_time_of_a_pass_is_part_of_the_interval() {
    for_seeds(2, |seed| {
        let lines = [
            ALLOWS_TTL,
            "-Dznode.container.checkIntervalMs=10000",
            "-Dznode.container.maxPerMinute=60",
        ];
        let server = SimEnsemble::start(seed, 1, Settings::with(&lines));
        let mut session = server.session(0);
        for number in 0..8 {
            create_ttl(&mut session, &format!("/n{number}"), 1);
        }
        while session.exists("/n0", NO_WATCH).is_ok() {
            server.run_for(SECOND / 10);
        }

        // The pass that has just begun takes 8 s, and does not know of this znode.
        create_ttl(&mut session, "/late", 1);
        for _ in 0..11 {
            server.run_for(SECOND);
            session.exists("/", NO_WATCH).expect("the root exists");
        }
        assert_eq!(root_children(&mut session), "zookeeper");
    });
}
