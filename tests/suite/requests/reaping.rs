//! Container and TTL znodes are deleted when they are due, and not earlier.

use support::client::Session;
use support::server::Settings;
use support::wait::until;
use support::wire::create_mode::{CONTAINER, PERSISTENT, PERSISTENT_WITH_TTL};
use support::wire::{self, ANY_VERSION, NODE_DELETED, Writer, code, opcode, record};

use crate::start;

fn ttl_request(path: &str, ttl_ms: i64) -> Vec<u8> {
    let create = record::create(path, b"", PERSISTENT_WITH_TTL);
    Writer::new().raw(&create).long(ttl_ms).done()
}

fn create_ttl(session: &mut Session, path: &str, ttl_ms: i64) {
    session
        .call(opcode::CREATE_TTL, &ttl_request(path, ttl_ms))
        .expect("TTL nodes are allowed here");
}

fn create_container(session: &mut Session, path: &str) {
    let body = record::create(path, b"", CONTAINER);
    session
        .call(opcode::CREATE_CONTAINER, &body)
        .expect("containers are always allowed");
}

fn is_gone(session: &mut Session, path: &str) -> bool {
    session.exists(path, false) == Err(code::NO_NODE)
}

/// Creates containers and TTL znodes, with and without children. Only `/short` becomes due without another change.
fn create_nodes(session: &mut Session) {
    for path in ["/used", "/never-used", "/full"] {
        create_container(session, path);
    }
    create_ttl(session, "/short", 300);
    create_ttl(session, "/long", 1_000_000);

    // One transaction creates both, because the parent is due as long as it has no child.
    let both = wire::multi([
        (opcode::CREATE_TTL, ttl_request("/parent", 1)),
        (opcode::CREATE, record::create("/parent/child", b"", PERSISTENT)),
    ]);
    session
        .call(opcode::MULTI, &both)
        .expect("a multi reports errors in its results");
    session
        .exists("/parent/child", false)
        .expect("TTL nodes may have children");

    for path in ["/full/child", "/used/child"] {
        session
            .create(path, b"", PERSISTENT)
            .expect("containers may have children");
    }
}

#[test]
fn emptied_containers_and_expired_ttl_nodes_are_deleted() {
    let settings = Settings::new()
        .line("extendedTypesEnabled", true)
        .property("znode.container.checkIntervalMs", 100);
    let mut server = start(settings);
    let mut session = Session::open(server.address());

    create_nodes(&mut session);

    session.exists("/used", true).expect("it is there");
    session.delete("/used/child", ANY_VERSION).expect("it is there");
    until("the emptied container is deleted", || is_gone(&mut session, "/used"));
    until("the expired TTL znode is deleted", || is_gone(&mut session, "/short"));
    session.sync();
    let events: Vec<_> = session
        .events
        .iter()
        .map(|event| (event.kind, event.path.as_str()))
        .collect();
    assert_eq!(
        events,
        [(NODE_DELETED, "/used")],
        "reaping must fire watches like a delete"
    );

    // The reaper has run since these znodes were created, and must have left them, because they are not due.
    for path in ["/never-used", "/full", "/long", "/parent"] {
        assert!(session.exists(path, false).is_ok(), "{path} was deleted too early");
    }

    // Znodes are also reaped after a restart.
    server.kill();
    server.restart();
    let mut session = session
        .reattach(server.address())
        .expect("the session outlives the crash");
    session.delete("/parent/child", ANY_VERSION).expect("it is there");
    session.delete("/full/child", ANY_VERSION).expect("it is there");
    until("the childless TTL znode is deleted", || {
        is_gone(&mut session, "/parent")
    });
    until("the emptied container is deleted", || is_gone(&mut session, "/full"));
    assert!(session.exists("/never-used", false).is_ok());
}
