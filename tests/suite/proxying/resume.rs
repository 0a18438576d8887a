//! A member resumes a session that a proxy has moved: it sends the notifications and replies that the session missed.
//!
//! Most tests keep the old connection open during the gap, and expect the replay to equal what that connection received.

use std::net::SocketAddr;

use support::client::{Reply, Session};
use support::four_letter::metric;
use support::proxied::{Proxied, RESUME_OP, RESUME_XID, Watches};
use support::server::Settings;
use support::wire::{Writer, code, opcode};

use crate::requests::layouts::on_each_layout;
use crate::start;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;
const CONTAINER: i32 = 4;

const CREATED: i32 = 1;
const DELETED: i32 = 2;
const CHANGED: i32 = 3;
const CHILDREN: i32 = 4;

fn create(path: &str, flags: i32) -> Vec<u8> {
    Writer::new()
        .string(path)
        .buffer(Some(b"v"))
        .open_acl()
        .int(flags)
        .done()
}

fn set(path: &str, version: i32) -> Vec<u8> {
    Writer::new().string(path).buffer(Some(b"w")).int(version).done()
}

fn multi(ops: &[(i32, Vec<u8>)]) -> Vec<u8> {
    let ops = ops.iter().fold(Writer::new(), |multi, (op, body)| {
        multi.int(*op).byte(0).int(-1).raw(body)
    });
    ops.int(-1).byte(1).int(-1).done()
}

/// Returns a session that has created `paths`.
fn writer(address: SocketAddr, paths: &[&str]) -> Session {
    let mut session = Session::open(address);
    for path in paths.iter() {
        _ = session.create(path, b"", 0).expect("a new node");
    }
    session
}

fn assert_events(frames: &[Reply], expected: &[(i32, &str)]) {
    let events: Vec<_> = frames
        .iter()
        .map(|frame| frame.as_event().expect("a notification"))
        .collect();
    assert_eq!(
        events
            .iter()
            .map(|event| (event.kind, event.path.as_str()))
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn a_replay_has_the_events_that_set_watches_gets_wrong() {
    let server = start(Settings::new());
    let nodes = [
        "/again", "/both", "/one", "/two", "/kept", "/tree", "/tree/a", "/leaf", "/quiet",
    ];
    let mut other = writer(server.address(), &nodes);
    let mut old = Proxied::open(server.address());
    let watches = Watches {
        data: &["/again", "/both", "/one", "/two", "/quiet"],
        exist: &["/brief"],
        child: &["/both"],
        persistent: &["/kept"],
        recursive: &["/tree", "/leaf"],
    };
    let after = old.watch(watches);
    for path in ["/brief", "/kept/child", "/leaf/child"] {
        other.create(path, b"", 0).unwrap();
        other.delete(path, -1).unwrap();
    }
    other.delete("/again", -1).unwrap();
    other.create("/again", b"", 0).unwrap();
    other.delete("/both", -1).unwrap();
    for path in ["/two", "/one", "/one", "/tree/a"].iter() {
        _ = other.set(path, b"", -1).unwrap();
    }
    let (live, _) = old.sync();

    let mut new = old.moved(server.address());
    assert_eq!(new.resume(after, watches, &[]).as_ref(), Ok(&live));
    let brief = [(CREATED, "/brief"), (CHILDREN, "/kept"), (CHILDREN, "/kept")];
    let deleted = [
        (CREATED, "/leaf/child"),
        (DELETED, "/leaf/child"),
        (DELETED, "/again"),
        (DELETED, "/both"),
    ];
    assert_events(
        &live,
        &[
            &brief[..],
            &deleted,
            &[(CHANGED, "/two"), (CHANGED, "/one"), (CHANGED, "/tree/a")],
        ]
        .concat(),
    );
    assert_eq!(metric(server.address(), "zk_resume_count"), 1);
    assert_eq!(metric(server.address(), "zk_resume_replayed_events_count"), 10);

    // One-shot watches that fired are consumed, and all others are live.
    for path in ["/one", "/again", "/quiet", "/kept", "/tree"].iter() {
        _ = other.set(path, b"", -1).unwrap();
    }
    assert_events(
        &new.sync().0,
        &[(CHANGED, "/quiet"), (CHANGED, "/kept"), (CHANGED, "/tree")],
    );

    // On its own, no watch may be mistaken for one whose node is unchanged.
    let none = Watches::default();
    for (watches, event) in [
        (
            Watches {
                exist: &["/brief"],
                ..none
            },
            (CREATED, "/brief"),
        ),
        (
            Watches {
                data: &["/again"],
                ..none
            },
            (DELETED, "/again"),
        ),
        (
            Watches {
                child: &["/kept"],
                ..none
            },
            (CHILDREN, "/kept"),
        ),
        (
            Watches {
                persistent: &["/leaf"],
                ..none
            },
            (CHILDREN, "/leaf"),
        ),
        (
            Watches {
                recursive: &["/leaf"],
                ..none
            },
            (CREATED, "/leaf/child"),
        ),
        (
            Watches {
                recursive: &["/tree/a"],
                ..none
            },
            (CHANGED, "/tree/a"),
        ),
    ] {
        assert_events(
            &old.moved(server.address()).resume(after, watches, &[]).unwrap()[..1],
            &[event],
        );
    }
}

/// Sends every kind of write, some of which fail. Returns their xids.
fn send_all_writes(session: &mut Proxied) -> Vec<i32> {
    let check = |version| (opcode::CHECK, Writer::new().string("/a").int(version).done());
    let writes = [
        (opcode::CREATE, create("/a", 0)),
        (opcode::CREATE, create("/a", 0)),
        (opcode::CREATE2, create("/a/n-", EPHEMERAL | SEQUENTIAL)),
        (opcode::CREATE_CONTAINER, create("/a/box", CONTAINER)),
        (opcode::SET_DATA, set("/a", -1)),
        (opcode::SET_DATA, set("/a", 7)),
        (opcode::SET_ACL, Writer::new().string("/a").open_acl().int(-1).done()),
        (
            opcode::MULTI,
            multi(&[
                check(1),
                (opcode::CREATE, create("/a/m-", SEQUENTIAL)),
                (opcode::SET_DATA, set("/a", 1)),
            ]),
        ),
        (opcode::MULTI, multi(&[(opcode::SET_DATA, set("/a", -1)), check(0)])),
        (opcode::DELETE, Writer::new().string("/a/box").int(-1).done()),
    ];
    writes.iter().map(|(op, body)| session.send(*op, body)).collect()
}

#[test]
fn recovered_replies_and_their_notifications_equal_the_live_ones_on_each_layout() {
    on_each_layout(|_, settings| {
        let server = start(settings);
        let mut old = Proxied::open(server.address());
        let watches = Watches {
            recursive: &["/"],
            ..Watches::default()
        };
        let after = old.watch(watches);
        let mut xids = send_all_writes(&mut old);
        let (live, _) = old.sync();
        assert_eq!(live.iter().filter(|frame| frame.xid > 0).count(), xids.len());
        xids.push(1_000_000);
        // The old connection stays open, so the new one goes to another frontend if there is one.
        assert_eq!(old.moved(server.address()).resume(after, watches, &xids), Ok(live));
        assert_eq!(metric(server.address(), "zk_resume_recovered_replies_count"), 10);
    });
}

#[test]
fn only_listed_writes_of_the_session_after_the_given_zxid_are_answered() {
    let server = start(Settings::new());
    let mut old = Proxied::open(server.address());
    let mut other = Proxied::open(server.address());
    let [early, listed, _] = ["/a", "/b", "/c"].map(|path| old.call(opcode::CREATE, &create(path, 0)));
    let foreign = ["/d", "/e", "/f", "/g"].map(|path| other.call(opcode::CREATE, &create(path, 0)).xid);
    let xids = [early.xid, listed.xid, foreign[3]];
    assert_eq!(
        old.moved(server.address())
            .resume(early.zxid, Watches::default(), &xids),
        Ok(vec![listed])
    );
}

#[test]
fn replayed_events_are_filtered_by_the_acl_at_the_time_of_the_change() {
    let server = start(Settings::new());
    let mut other = writer(server.address(), &["/a", "/b"]);
    let mut grant = |path: &str, perms| {
        let acl = Writer::new()
            .string(path)
            .int(1)
            .int(perms)
            .string("world")
            .string("anyone")
            .int(-1);
        other.call(opcode::SET_ACL, &acl.done()).unwrap();
        other.set(path, b"", -1).unwrap();
    };
    let mut old = Proxied::open(server.address());
    let watches = Watches {
        data: &["/a"],
        persistent: &["/b"],
        ..Watches::default()
    };
    let after = old.watch(watches);
    let unreadable = 30;
    let readable = 31;
    for (path, perms) in [
        ("/a", unreadable),
        ("/a", readable),
        ("/b", readable),
        ("/b", unreadable),
    ] {
        grant(path, perms);
    }
    let (live, _) = old.sync();
    assert_events(&live, &[(CHANGED, "/b")]);
    assert_eq!(old.moved(server.address()).resume(after, watches, &[]), Ok(live));
}

#[test]
fn a_gap_older_than_the_ring_ends_the_connection_unless_nothing_was_missed() {
    let server = start(Settings::new().line("ringkeeper.resultBufferMb", 1));
    let mut other = writer(server.address(), &["/busy", "/quiet"]);
    assert_eq!(
        metric(server.address(), "zk_result_buffer_bytes"),
        0,
        "nothing is kept before a proxy connects"
    );
    let old = Proxied::open(server.address());
    let after = old.zxid;
    assert_eq!(old.replays_after, after);
    // A create's path is kept twice: in its reply and in its change.
    for _ in 0..6 {
        _ = other
            .create(&format!("/busy/{}", "x".repeat(100_000)), b"", SEQUENTIAL)
            .unwrap()
    }
    assert!((1..=1 << 20).contains(&metric(server.address(), "zk_result_buffer_bytes")));

    let none = Watches::default();
    let busy = Watches {
        child: &["/busy"],
        ..Watches::default()
    };
    for (watches, xids) in [(busy, &[][..]), (none, &[1])] {
        let mut new = old.moved(server.address());
        assert_eq!(new.resume(after, watches, xids), Err(code::RUNTIME_INCONSISTENCY));
        assert!(new.connection.closes());
    }
    assert_eq!(metric(server.address(), "zk_resume_gap_count"), 2);
    let quiet = Watches {
        data: &["/quiet"],
        exist: &["/quiet/missing"],
        recursive: &["/quiet"],
        ..none
    };
    for watches in [none, quiet] {
        assert_eq!(old.moved(server.address()).resume(after, watches, &[]), Ok(Vec::new()));
    }
    let mut new = old.moved(server.address());
    let floor = new.replays_after;
    assert_eq!(new.resume(floor, busy, &[]).map(|frames| frames[0].zxid), Ok(floor + 1));
}

#[test]
fn a_disabled_ring_announces_that_it_replays_nothing() {
    let server = start(Settings::new().line("ringkeeper.resultBufferMb", 0));
    assert_eq!(Proxied::open(server.address()).replays_after, i64::MAX);
}

#[test]
fn watches_in_several_requests_fire_in_zxid_order_after_the_last() {
    let server = start(Settings::new());
    let mut other = Session::open(server.address());
    let mut new = Proxied::open(server.address());
    let paths: Vec<String> = (0..9_000).map(|number| format!("/{number}")).collect();
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    other.create("/8999", b"", 0).unwrap();
    for (exist, between) in paths[..6_000].chunks(3_000).zip(["/3000", "/0"]) {
        new.send_resume(
            new.zxid,
            Watches {
                exist,
                ..Watches::default()
            },
            &[],
            false,
        );
        assert_eq!(
            new.until(RESUME_XID),
            (
                Vec::new(),
                Reply {
                    xid: RESUME_XID,
                    zxid: 0,
                    err: 0,
                    body: Vec::new()
                }
            )
        );
        other.create(between, b"", 0).unwrap();
    }
    new.send_resume(
        new.zxid,
        Watches {
            exist: &paths[6_000..],
            ..Watches::default()
        },
        &[],
        true,
    );
    let (frames, reply) = new.until(RESUME_XID);
    assert_events(&frames, &[(CREATED, "/8999"), (CREATED, "/3000"), (CREATED, "/0")]);
    assert_eq!((reply.err, reply.zxid), (code::OK, other.last_zxid));
    assert_eq!(metric(server.address(), "zk_watch_count"), 8_997);
}

#[test]
fn a_resume_that_is_out_of_place_ends_the_connection() {
    let server = start(Settings::new());
    assert_eq!(
        Session::open(server.address()).call(RESUME_OP, &[]),
        Err(code::UNIMPLEMENTED)
    );
    let watches = Watches {
        data: &["/"],
        ..Watches::default()
    };

    let mut malformed = Proxied::open(server.address());
    assert_eq!(malformed.call(RESUME_OP, &[]).err, code::MARSHALLING_ERROR);
    assert!(malformed.connection.closes());

    let mut watching = Proxied::open(server.address());
    let after = watching.watch(watches);
    assert_eq!(watching.resume(after, watches, &[]), Err(code::BAD_ARGUMENTS));

    let mut greedy = Proxied::open(server.address());
    assert_eq!(
        greedy.resume(after, watches, &(0..=65_536).collect::<Vec<_>>()),
        Err(code::BAD_ARGUMENTS)
    );

    // The zxid of a reply would imply that no event is missing.
    let mut interrupted = Proxied::open(server.address());
    interrupted.send_resume(after, watches, &[], false);
    interrupted.until(RESUME_XID);
    interrupted.send(opcode::PING, &[]);
    assert!(interrupted.connection.closes());
}
