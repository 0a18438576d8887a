//! Container and TTL znodes are deleted when they are due, and not earlier.

use support::wire::{Writer, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::schedule::SECOND;

const EVERY_SECOND: [&str; 2] = ["extendedTypesEnabled=true", "-Dznode.container.checkIntervalMs=1000"];

fn create_ttl(session: &mut Session, path: &str, ttl_ms: i64) {
    let body = Writer::new()
        .string(path)
        .buffer(Some(b""))
        .open_acl()
        .int(5)
        .long(ttl_ms)
        .done();
    session
        .call(opcode::CREATE_TTL, &body)
        .expect("TTL znodes are allowed here");
}

fn create_container(session: &mut Session, path: &str) {
    let body = Writer::new().string(path).buffer(Some(b"")).open_acl().int(4).done();
    session
        .call(opcode::CREATE_CONTAINER, &body)
        .expect("containers are always allowed");
}

fn top_level(session: &mut Session) -> String {
    session.children("/", false).expect("the root exists").join(" ")
}

#[test]
fn the_next_leader_deletes_emptied_containers_and_expired_ttl_nodes() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&EVERY_SECOND));
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);
        for path in ["/full", "/never-used", "/used"] {
            create_container(&mut session, path);
        }
        for (path, ttl) in [("/long", 1_000_000), ("/parent", 3000), ("/short", 3000)] {
            create_ttl(&mut session, path, ttl);
        }
        for path in ["/full/child", "/parent/child", "/used/child"] {
            session.create(path, b"", 0).expect("they may have children");
        }
        ensemble.kill(&[leader]);
        session.delete("/used/child", -1).expect("it exists");
        ensemble.run_for(8 * SECOND);
        assert_eq!(top_level(&mut session), "full long never-used parent zookeeper");
    });
}

#[test]
fn set_data_renews_a_ttl() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&EVERY_SECOND));
        let mut session = ensemble.session(0);
        for path in ["/kept", "/left"] {
            create_ttl(&mut session, path, 5000);
        }
        ensemble.run_for(4 * SECOND);
        assert_eq!(top_level(&mut session), "kept left zookeeper");
        session.set("/kept", b"", -1).expect("it exists");
        ensemble.run_for(4 * SECOND);
        assert_eq!(top_level(&mut session), "kept zookeeper");
        ensemble.run_for(4 * SECOND);
        assert_eq!(top_level(&mut session), "zookeeper");
    });
}

#[test]
fn never_used_containers_are_deleted_if_configured() {
    for_seeds(SEEDS, |seed| {
        let lines = [EVERY_SECOND[1], "-Dznode.container.maxNeverUsedIntervalMs=5000"];
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&lines));
        let mut session = ensemble.session(0);
        create_container(&mut session, "/never-used");
        ensemble.run_for(4 * SECOND);
        assert_eq!(top_level(&mut session), "never-used zookeeper");
        ensemble.run_for(4 * SECOND);
        assert_eq!(top_level(&mut session), "zookeeper");
    });
}

/// Regression: the leader deleted whatever had a path that its sweep had found, which lost acknowledged writes.
#[test]
fn a_znode_that_is_written_or_replaced_after_the_sweep_is_kept() {
    for is_committed in [true, false] {
        for_seeds(2, |seed| {
            let lines = [EVERY_SECOND[0], EVERY_SECOND[1], "-Dznode.container.maxPerMinute=60"];
            let layout = Some("replica+serve=0/log=1");
            let server = SimEnsemble::start(
                seed,
                1,
                Settings {
                    layout,
                    ..Settings::with(&lines)
                },
            );
            let mut session = server.session(0);
            for path in ["/first", "/renewed", "/replaced"] {
                create_ttl(&mut session, path, 4500);
            }
            // One sweep finds all three, and deletes one each second.
            while session.exists("/first", false).is_ok() {
                server.run_for(SECOND / 10);
            }
            let stall = (!is_committed).then(|| server.stall(0, "log"));
            session.send(
                opcode::SET_DATA,
                &Writer::new().string("/renewed").buffer(None).int(-1).done(),
            );
            session.send(opcode::DELETE, &Writer::new().string("/replaced").int(-1).done());
            session.send(
                opcode::CREATE,
                &Writer::new().string("/replaced").buffer(None).open_acl().int(0).done(),
            );
            server.run_for(3 * SECOND);
            for stall in stall {
                server.lift(stall);
            }
            assert_eq!(
                [(); 3].map(|()| session.receive_reply().expect("it serves").err),
                [0; 3]
            );
            server.run_for(SECOND / 10);
            assert_eq!(top_level(&mut session), "renewed replaced zookeeper");
        });
    }
}
