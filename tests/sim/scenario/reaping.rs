//! Container and TTL znodes are deleted when they are due, and not earlier.

use support::wire::{Writer, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::schedule::SECOND;

const EVERY_SECOND: [&str; 2] = ["extendedTypesEnabled=true", "-Dznode.container.checkIntervalMs=1000"];

fn create_ttl(session: &mut Session, path: &str, ttl_ms: i64) {
    let body = Writer::new().string(path).buffer(Some(b"")).open_acl().int(5).long(ttl_ms).done();
    session.call(opcode::CREATE_TTL, &body).expect("TTL znodes are allowed here");
}

fn create_container(session: &mut Session, path: &str) {
    let body = Writer::new().string(path).buffer(Some(b"")).open_acl().int(4).done();
    session.call(opcode::CREATE_CONTAINER, &body).expect("containers are always allowed");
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
        ["/full", "/never-used", "/used"].into_iter().for_each(|path| create_container(&mut session, path));
        [("/long", 1_000_000), ("/parent", 3000), ("/short", 3000)]
            .into_iter()
            .for_each(|(path, ttl)| create_ttl(&mut session, path, ttl));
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
        ["/kept", "/left"].into_iter().for_each(|path| create_ttl(&mut session, path, 5000));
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
