//! Long work runs in slices, and keeps its order. `tests/sim/scenario` checks that it costs no leader its followers.

use support::client::Session;
use support::four_letter::ask;
use support::server::{self, Server};
use support::wire::{Writer, length, opcode};

use crate::under_test;

const NODE_DATA_CHANGED: i32 = 3;

/// Encodes a setWatches2 with exists watches on `count` missing znodes, followed by persistent watches.
fn set_watches(count: usize, persistent: &[&str]) -> Vec<u8> {
    let start = Writer::new().long(0).int(0).int(length(count));
    let exist = (0..count).fold(start, |writer, number| writer.string(&format!("/w{number}")));
    persistent
        .iter()
        .fold(exist.int(0).int(length(persistent.len())), |writer, path| {
            writer.string(path)
        })
        .int(0)
        .done()
}

/// A persistent watch has no missed events, so a write that overtook its slice would never be reported.
#[test]
fn a_long_set_watches_keeps_its_place_between_two_writes() {
    let server = Server::start(&under_test(), server::Settings::new());
    let mut session = Session::open(server.address());
    session.create("/a", b"", 0).expect("the name is new");
    let set = Writer::new().string("/a").buffer(None).int(-1).done();
    let requests = [
        (opcode::SET_DATA, &set),
        (opcode::SET_WATCHES2, &set_watches(50_000, &["/a"])),
        (opcode::SET_DATA, &set),
    ];
    let xids = requests.map(|(op, body)| session.send(op, body));
    for (xid, events) in xids.into_iter().zip([0, 0, 1]) {
        let reply = session.receive_reply().expect("the connection stays open");
        assert_eq!((reply.xid, reply.err, session.events.len()), (xid, 0, events));
    }
    assert_eq!(
        (session.events[0].kind, &*session.events[0].path),
        (NODE_DATA_CHANGED, "/a")
    );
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
