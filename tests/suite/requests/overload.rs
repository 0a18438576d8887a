//! Long work runs in slices, and keeps its order. `tests/sim/scenario` checks that it costs no leader its followers.

use support::client::Session;
use support::four_letter::ask;
use support::server::{self, Server};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, Writer, code, length, opcode};

use crate::under_test;

const NODE_DATA_CHANGED: i32 = 3;

/// Encodes a setWatches2 with exists watches on `count` missing znodes, followed by persistent watches.
fn set_watches(count: usize, persistent: &[&str]) -> Vec<u8> {
    let last_zxid = 0;
    let no_watches = 0;
    // The lists are those of data, exists, child, persistent and recursive watches.
    let mut request = Writer::new().long(last_zxid).int(no_watches).int(length(count));
    for number in 0..count {
        request = request.string(&format!("/w{number}"));
    }
    request = request.int(no_watches).int(length(persistent.len()));
    for path in persistent {
        request = request.string(path);
    }
    request.int(no_watches).done()
}

/// The server handles a long setWatches in slices, and the persistent watch is in the last one. Missed events are not
/// replayed for such a watch, so the second write would never be reported if it overtook that slice.
#[test]
fn a_long_set_watches_keeps_its_place_between_two_writes() {
    let server = Server::start(&under_test(), server::Settings::new());
    let mut session = Session::open(server.address());
    session.create("/a", b"", PERSISTENT).expect("the name is new");

    let set = Writer::new().string("/a").buffer(None).int(ANY_VERSION).done();
    let watches = set_watches(50_000, &["/a"]);
    let first_set_xid = session.send(opcode::SET_DATA, &set);
    let watches_xid = session.send(opcode::SET_WATCHES2, &watches);
    let second_set_xid = session.send(opcode::SET_DATA, &set);

    for (xid, events) in [(first_set_xid, 0), (watches_xid, 0), (second_set_xid, 1)] {
        let reply = session.receive_reply().expect("the connection stays open");
        assert_eq!(reply.xid, xid);
        assert_eq!(reply.err, code::OK);
        assert_eq!(session.events.len(), events);
    }
    assert_eq!(session.events[0].kind, NODE_DATA_CHANGED);
    assert_eq!(&*session.events[0].path, "/a");

    // Both values must come from one report, because a longer turn may happen between two.
    let report = ask(server.address(), "mntr").expect("mntr is allowed here");
    let value = |name| {
        report
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .expect("the metric exists")
    };
    assert_eq!(value("zk_longest_turn_ms\t"), value("zk_max_turn_time_ms\t"));
}
