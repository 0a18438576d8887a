//! CVE-2026-59739: setWatches sent events for znodes that the client may not read.

use support::client::{Received, Session};
use support::server::{Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, NOTIFICATION_XID, Writer, code, length, opcode};

use super::auth_acl::{create, log_in};
use crate::start;

// The types of watch events.
const CREATED: i32 = 1;
const DELETED: i32 = 2;
const DATA_CHANGED: i32 = 3;
const CHILDREN_CHANGED: i32 = 4;

/// Creates znodes that only the user `owner` may read, and returns that user's session.
fn create_private(server: &Server, paths: &[&str]) -> Session {
    let mut owner = Session::open(server.address());
    log_in(&mut owner, "owner");
    for path in paths {
        owner
            .call(opcode::CREATE, &create(path, "auth", b""))
            .expect("it is new");
    }
    owner
}

/// The paths in a setWatches request.
#[derive(Clone, Copy, Default)]
struct Watches<'a> {
    data: &'a [&'a str],
    exist: &'a [&'a str],
    child: &'a [&'a str],
}

/// Restores the watches of a client that has seen no change.
fn set_watches(session: &mut Session, watches: Watches<'_>) {
    let last_zxid = 0;
    let mut request = Writer::new().long(last_zxid);
    for paths in [watches.data, watches.exist, watches.child] {
        request = request.int(length(paths.len()));
        for path in paths {
            request = request.string(path);
        }
    }
    session
        .call(opcode::SET_WATCHES, &request.done())
        .expect("the paths are valid");
}

fn assert_events(session: &mut Session, expected: &[(i32, &str)]) {
    session.sync();
    let events = std::mem::take(&mut session.events);
    let found: Vec<_> = events.iter().map(|event| (event.kind, &*event.path)).collect();
    assert_eq!(found, expected);
}

#[test]
fn missed_events_wait_for_an_identity_that_may_read_the_znode() {
    let server = start(Settings::new());
    let mut owner = create_private(&server, &["/a", "/b", "/c"]);
    owner.create("/open", b"", PERSISTENT).expect("it is new");

    let mut session = Session::open(server.address());
    let watches = Watches {
        data: &["/a", "/a", "/open", "/gone"],
        exist: &["/b"],
        child: &["/c"],
    };
    set_watches(&mut session, watches);
    assert_events(&mut session, &[(DATA_CHANGED, "/open"), (DELETED, "/gone")]);
    log_in(&mut session, "stranger");
    assert_events(&mut session, &[]);

    log_in(&mut session, "owner");
    assert_events(
        &mut session,
        &[(DATA_CHANGED, "/a"), (CREATED, "/b"), (CHILDREN_CHANGED, "/c")],
    );

    log_in(&mut session, "another");
    assert_events(&mut session, &[]);
    let watches = Watches {
        exist: &["/b"],
        ..Watches::default()
    };
    set_watches(&mut session, watches);
    assert_events(&mut session, &[(CREATED, "/b")]);
}

#[test]
fn a_znode_that_is_deleted_before_the_client_authenticates_is_reported_as_deleted() {
    let server = start(Settings::new());
    let mut owner = create_private(&server, &["/a"]);
    let mut session = Session::open(server.address());
    let watches = Watches {
        data: &["/a"],
        ..Watches::default()
    };
    set_watches(&mut session, watches);
    owner.delete("/a", ANY_VERSION).expect("it exists");
    assert_events(&mut session, &[]);

    log_in(&mut session, "owner");
    let event = session.connection().receive();
    let no_zxid = -1;
    let connected_state = 3;
    let header = Writer::new().int(NOTIFICATION_XID).long(no_zxid).int(code::OK);
    let expected = header.int(DELETED).int(connected_state).string("/a").done();
    assert_eq!(
        event,
        Received::Frame(expected),
        "the event must not wait for another request"
    );
}
