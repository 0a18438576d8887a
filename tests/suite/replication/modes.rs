//! Local sessions and read-only mode. Ringkeeper members must respond like ZooKeeper 3.9.5 members of the same
//! ensemble.
//!
//! A test isolates a member, or makes a member of either kind the leader. It sends the same requests to a member of
//! each kind and compares the results as text.
//!
//! The error codes for ephemerals in a multi differ on purpose and are not compared, because ZooKeeper's leader and
//! followers return different ones.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use support::client::{Handshake, Received, Session};
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::{Writer, code, opcode};
use support::{command, four_letter, peers};

use crate::under_test;

/// How long a client may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Returns the handshake of a client that accepts a read-only server.
fn read_only_handshake() -> Handshake {
    Handshake {
        read_only: Some(true),
        ..Handshake::default()
    }
}

/// Returns named requests that assume that the znode `/a` exists.
fn requests() -> Vec<(&'static str, i32, Vec<u8>)> {
    let path = || Writer::new().string("/a");
    let create = |flags| {
        Writer::new()
            .string("/new")
            .buffer(Some(b""))
            .open_acl()
            .int(flags)
            .done()
    };
    let end_of_multi = |writer: Writer| writer.int(-1).byte(1).int(-1).done();
    let in_multi = |op| Writer::new().int(op).byte(0).int(-1);
    vec![
        ("exists", opcode::EXISTS, path().byte(1).done()),
        ("getData", opcode::GET_DATA, path().byte(1).done()),
        ("getChildren2", opcode::GET_CHILDREN2, path().byte(0).done()),
        ("getACL", opcode::GET_ACL, path().done()),
        ("getEphemerals", opcode::GET_EPHEMERALS, path().done()),
        ("getAllChildrenNumber", opcode::GET_ALL_CHILDREN_NUMBER, path().done()),
        (
            "multiRead",
            opcode::MULTI_READ,
            end_of_multi(in_multi(opcode::GET_DATA).string("/a").byte(0)),
        ),
        ("addWatch", opcode::ADD_WATCH, path().int(1).done()),
        ("whoAmI", opcode::WHO_AM_I, Vec::new()),
        ("ping", opcode::PING, Vec::new()),
        ("create", opcode::CREATE, create(0)),
        ("ephemeral", opcode::CREATE, create(1)),
        ("create2", opcode::CREATE2, create(0)),
        ("createContainer", opcode::CREATE_CONTAINER, create(4)),
        ("delete", opcode::DELETE, path().int(-1).done()),
        ("setData", opcode::SET_DATA, path().buffer(None).int(-1).done()),
        (
            "setACL",
            opcode::SET_ACL,
            path().int(1).int(31).string("world").string("anyone").int(-1).done(),
        ),
        ("sync", opcode::SYNC, path().done()),
        (
            "multi",
            opcode::MULTI,
            end_of_multi(in_multi(opcode::DELETE).string("/a").int(-1)),
        ),
        (
            "reconfig",
            opcode::RECONFIG,
            Writer::new().string("").string("").string("").long(-1).done(),
        ),
    ]
}

/// Kills all members except `alone`, and waits until it serves in read-only mode.
pub fn kill_all_but(ensemble: &mut Ensemble, alone: usize) {
    for index in (0..ensemble.size()).filter(|index| *index != alone) {
        ensemble.kill(index);
    }
    ensemble.wait_for("read-only service", |ensemble| {
        let answer = four_letter::ask(ensemble.address(alone), "isro").ok()?;
        (answer == "ro").then_some(())
    });
}

fn bring_back(ensemble: &mut Ensemble, alone: usize) {
    for index in (0..ensemble.size()).filter(|index| *index != alone) {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
}

/// Performs a handshake. Returns its outcome as text, and the session if one was granted.
fn outcome(address: SocketAddr, handshake: &Handshake) -> (String, Option<Session>) {
    match Session::handshake(address, handshake) {
        Err(Received::Closed) => ("closed".to_owned(), None),
        Err(other) => panic!("{other:?} instead of a handshake response"),
        Ok(session) if session.id() == 0 => (format!("expired, read-only {:?}", session.granted.read_only), None),
        Ok(session) => (
            format!("granted, read-only {:?}", session.granted.read_only),
            Some(session),
        ),
    }
}

/// Returns a transcript of how a member responds after it has lost all others, and of what happens to its clients when
/// they return.
fn isolated_member_transcript(ensemble: &mut Ensemble, alone: usize) -> Vec<String> {
    let address = ensemble.address(alone);
    let mut global = ensemble.session(alone);
    global
        .create(&format!("/ephemeral-{alone}"), b"", 1)
        .expect("the first ephemeral makes the session global");
    kill_all_but(ensemble, alone);
    let mut lines = Vec::new();
    let mut tell = |what: &str, outcome: String| lines.push(format!("{what}: {outcome}"));
    for read_only in [None, Some(false)] {
        tell(
            &format!("a client with read_only {read_only:?}"),
            outcome(
                address,
                &Handshake {
                    read_only,
                    ..read_only_handshake()
                },
            )
            .0,
        );
    }
    let global = Handshake {
        read_only: Some(true),
        ..global.resume_handshake()
    };
    tell("a global session", outcome(address, &global).0);
    let unknown = Handshake {
        session_id: 0x0900_0000_0000_0001,
        password: Some(vec![7; 16]),
        ..read_only_handshake()
    };
    tell("an unknown session", outcome(address, &unknown).0);
    let (granted, session) = outcome(address, &read_only_handshake());
    tell("a client that only reads", granted);
    let mut session = session.expect("the session is granted");
    for (name, op, body) in requests() {
        tell(name, format!("{:?}", session.call(op, &body).map(|_| ())));
    }
    let srvr = four_letter::ask(address, "srvr").expect("it answers");
    let is_told = |line: &&str| line.starts_with("READ-ONLY") || line.starts_with("Mode");
    for line in srvr.lines().filter(is_told) {
        tell("srvr", line.to_owned());
    }
    let again = Handshake {
        read_only: Some(true),
        ..session.resume_handshake()
    };
    let (granted, again) = outcome(address, &again);
    tell("the same session again", granted);
    tell("its first connection", format!("{:?}", session.connection().receive()));
    let mut again = again.expect("the member knows the session");
    assert_eq!(again.id(), session.id());
    Session::handshake(address, &read_only_handshake())
        .expect("another session is granted")
        .close();
    bring_back(ensemble, alone);
    tell(
        "the connection when there is a quorum",
        format!("{:?}", again.connection().receive()),
    );
    tell("isro", four_letter::ask(address, "isro").expect("it answers"));
    lines
}

#[test]
fn an_isolated_member_responds_like_zookeeper() {
    let settings = Settings::new()
        .property("readonlymode.enabled", true)
        .line("localSessionsEnabled", true)
        .line("localSessionsUpgradingEnabled", true);
    let mut ensemble = Ensemble::start(&[Kind::ZooKeeper395, under_test(), under_test()], settings);
    ensemble.session(0).create("/a", b"here", 0).expect("a fresh ensemble");
    let original = isolated_member_transcript(&mut ensemble, 0);
    let ours = isolated_member_transcript(&mut ensemble, 1);
    assert_eq!(ours, original, "{}", ensemble.logs());
    assert!(
        ours.contains(&format!("setData: {:?}", Err::<(), i32>(code::NOT_READ_ONLY))),
        "{ours:#?}"
    );
}

/// Without local sessions, ZooKeeper sends a malformed handshake response, so no read-only client can connect.
#[test]
fn defect_9_read_only_clients_can_connect_to_an_isolated_member() {
    let settings = Settings::new().line("readonlymode.enabled", true);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    ensemble.session(0).create("/a", b"here", 0).expect("a fresh ensemble");
    ensemble.session(1).sync();
    kill_all_but(&mut ensemble, 1);
    for (line, expected) in [
        (&["get", "/a"][..], "here"),
        (&["set", "/a", "x"], "Not a read-only call: /a"),
    ] {
        let mut zkcli = peers::java(128, None);
        zkcli.args([
            "org.apache.zookeeper.ZooKeeperMain",
            "-r",
            "-server",
            &ensemble.address(1).to_string(),
        ]);
        let finished = command::run(zkcli.args(line), LIMIT);
        let told = finished.stdout + &finished.stderr;
        assert!(told.lines().any(|told| told == expected), "{line:?}: {told}");
    }
    let addresses: Vec<String> = ensemble.addresses().iter().map(SocketAddr::to_string).collect();
    let mut kazoo = peers::python()
        .arg(peers::sources().join("kazoo_read_only.py"))
        .arg(addresses.join(","))
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python runs");
    let mut told = BufReader::new(kazoo.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    told.read_line(&mut line).expect("the output is UTF-8");
    assert_eq!(line.trim(), "reads");
    bring_back(&mut ensemble, 1);
    assert!(
        kazoo.wait().expect("it is ours").success(),
        "kazoo must notice that it can write again"
    );
}

/// Returns a transcript of the life cycle of sessions on one member.
fn session_transcript(ensemble: &Ensemble, at: usize, upgrades: bool) -> Vec<String> {
    let here = ensemble.address(at);
    let elsewhere = ensemble.address((at + 1) % ensemble.size());
    let is_known = |session: &Session, address| {
        outcome(address, &session.resume_handshake())
            .1
            .map_or(
                "expired",
                |moved| if moved.id() == session.id() { "known" } else { "?" },
            )
    };
    let count = |what: &str| {
        let told = four_letter::ask(here, "mntr").expect("it answers");
        let line = told
            .lines()
            .find(|line| line.starts_with(&format!("zk_{what}_sessions\t")));
        line.expect("a gauge").to_owned()
    };
    // This member may not yet have applied the end of sessions on other members.
    ensemble.wait_for("end of all sessions", |_| {
        count("global").ends_with("\t0").then_some(())
    });
    let mut lines = Vec::new();
    let mut session = ensemble.session(at);
    lines.push(format!("new: {} {}", count("local"), count("global")));
    lines.push(format!("create: {:?}", session.create("/plain", b"", 0)));
    lines.push(format!(
        "set: {:?}",
        session.set("/plain", b"x", 0).map(|stat| stat.version)
    ));
    session.sync();
    lines.push(format!("elsewhere: {}", is_known(&session, elsewhere)));
    lines.push(format!(
        "still read: {:?}",
        session.exists("/plain", false).map(|stat| stat.version)
    ));
    lines.push(format!("ephemeral: {:?}", session.create("/ephemeral", b"", 1)));
    lines.push(format!("then: {} {}", count("local"), count("global")));
    lines.push(format!("delete: {:?}", session.delete("/plain", -1)));
    if upgrades {
        let mut moved = ensemble.moved(&session, (at + 1) % ensemble.size());
        lines.push(format!(
            "owner: {}",
            moved.exists("/ephemeral", false).expect("it lives").ephemeral_owner == moved.id()
        ));
        session = moved;
    }
    session.close();
    let mut other = ensemble.session(at);
    ensemble.wait_for("end of the ephemeral", |_| other.exists("/ephemeral", false).err());
    let in_multi = |flags: i32| {
        Writer::new()
            .int(opcode::CREATE)
            .byte(0)
            .int(-1)
            .string("/m")
            .buffer(None)
            .open_acl()
            .int(flags)
    };
    let multi = in_multi(1).int(-1).byte(1).int(-1).done();
    let answer = other
        .call(opcode::MULTI, &multi)
        .expect("a multi reports errors in its results");
    lines.push(format!(
        "multi: {}",
        if answer[..4] == opcode::CREATE.to_be_bytes() {
            "made"
        } else {
            "refused"
        }
    ));
    other.close();
    lines.push(format!("closed: {} {}", count("local"), count("global")));
    lines
}

#[test]
fn local_sessions_are_the_same_at_every_member_under_every_leader() {
    for upgrades in [true, false] {
        let settings = Settings::new()
            .line("localSessionsEnabled", true)
            .line("localSessionsUpgradingEnabled", upgrades);
        let mut ensemble = Ensemble::start(&[Kind::ZooKeeper395, under_test(), under_test()], settings);
        let mut told = Vec::new();
        for leader in [0, 1] {
            ensemble.make_leader(leader);
            for at in 0..ensemble.size() {
                println!("upgrades {upgrades}, member {leader} leads, at member {at}");
                told.push(session_transcript(&ensemble, at, upgrades));
            }
        }
        for other in &told {
            assert_eq!(other, &told[0], "{}", ensemble.logs());
        }
        let ephemeral = if upgrades {
            Ok("/ephemeral".to_owned())
        } else {
            Err(code::EPHEMERAL_ON_LOCAL_SESSION)
        };
        assert!(told[0].contains(&format!("ephemeral: {ephemeral:?}")), "{:#?}", told[0]);
    }
}
