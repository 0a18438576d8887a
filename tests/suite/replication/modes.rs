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
use support::wire::create_mode::{CONTAINER, EPHEMERAL, PERSISTENT};
use support::wire::{self, ANY_VERSION, PASSWORD_LEN, Reader, Writer, code, opcode, record};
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

/// Returns the name, the opcode and the body of each request to compare. They assume that the znode `/a` exists.
fn requests() -> Vec<(&'static str, i32, Vec<u8>)> {
    const RECURSIVE_WATCH: i32 = 1;
    let path = record::path("/a");
    let read = record::read("/a", false);
    let watching_read = record::read("/a", true);
    let multi_read = wire::multi([(opcode::GET_DATA, read.clone())]);
    let add_watch = Writer::new().string("/a").int(RECURSIVE_WATCH).done();

    let create = |mode| record::create("/new", b"", mode);
    let delete = record::delete("/a", ANY_VERSION);
    let set_data = Writer::new().string("/a").buffer(None).int(ANY_VERSION).done();
    let set_acl = Writer::new().string("/a").open_acl().int(ANY_VERSION).done();
    let multi = wire::multi([(opcode::DELETE, delete.clone())]);
    // The lists of joining, leaving and new members are all empty.
    let reconfig = Writer::new()
        .string("")
        .string("")
        .string("")
        .long(ANY_VERSION.into())
        .done();

    vec![
        ("exists", opcode::EXISTS, watching_read.clone()),
        ("getData", opcode::GET_DATA, watching_read),
        ("getChildren2", opcode::GET_CHILDREN2, read),
        ("getACL", opcode::GET_ACL, path.clone()),
        ("getEphemerals", opcode::GET_EPHEMERALS, path.clone()),
        ("getAllChildrenNumber", opcode::GET_ALL_CHILDREN_NUMBER, path.clone()),
        ("multiRead", opcode::MULTI_READ, multi_read),
        ("addWatch", opcode::ADD_WATCH, add_watch),
        ("whoAmI", opcode::WHO_AM_I, Vec::new()),
        ("ping", opcode::PING, Vec::new()),
        ("create", opcode::CREATE, create(PERSISTENT)),
        ("ephemeral", opcode::CREATE, create(EPHEMERAL)),
        ("create2", opcode::CREATE2, create(PERSISTENT)),
        ("createContainer", opcode::CREATE_CONTAINER, create(CONTAINER)),
        ("delete", opcode::DELETE, delete),
        ("setData", opcode::SET_DATA, set_data),
        ("setACL", opcode::SET_ACL, set_acl),
        ("sync", opcode::SYNC, path),
        ("multi", opcode::MULTI, multi),
        ("reconfig", opcode::RECONFIG, reconfig),
    ]
}

/// Kills all members except `alone`, and waits until it serves in read-only mode.
pub(crate) fn kill_all_but(ensemble: &mut Ensemble, alone: usize) {
    for index in (0..ensemble.size()).filter(|index| *index != alone) {
        ensemble.kill(index);
    }
    ensemble.wait_for("read-only service", |ensemble| {
        let answer = four_letter::ask(ensemble.address(alone), "isro").ok()?;
        (answer == "ro").then_some(())
    });
}

fn restart_all_but(ensemble: &mut Ensemble, alone: usize) {
    for index in (0..ensemble.size()).filter(|index| *index != alone) {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
}

/// Performs a handshake. Returns its outcome as text, and the session if one was granted.
fn try_handshake(address: SocketAddr, handshake: &Handshake) -> (String, Option<Session>) {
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

/// Returns how a read-only member responds to clients that need to write, and to sessions that it has not created
/// itself. `global` is a global session from before the member was isolated.
fn other_handshakes_transcript(address: SocketAddr, global: &Session) -> Vec<String> {
    let mut lines = Vec::new();
    let mut attempt = |what: &str, handshake: Handshake| {
        let (outcome, _) = try_handshake(address, &handshake);
        lines.push(format!("{what}: {outcome}"));
    };

    for read_only in [None, Some(false)] {
        let handshake = Handshake {
            read_only,
            ..Handshake::default()
        };
        attempt(&format!("a client with read_only {read_only:?}"), handshake);
    }

    let resume_global = Handshake {
        read_only: Some(true),
        ..global.resume_handshake()
    };
    attempt("a global session", resume_global);

    let resume_unknown = Handshake {
        session_id: 0x0900_0000_0000_0001,
        password: Some(vec![7; PASSWORD_LEN]),
        ..read_only_handshake()
    };
    attempt("an unknown session", resume_unknown);
    lines
}

/// Returns a transcript of how a member responds after it has lost all others, and of what happens to its clients when
/// they return.
fn isolated_member_transcript(ensemble: &mut Ensemble, alone: usize) -> Vec<String> {
    let address = ensemble.address(alone);
    let mut global = ensemble.session(alone);
    global
        .create(&format!("/ephemeral-{alone}"), b"", EPHEMERAL)
        .expect("the first ephemeral makes the session global");
    kill_all_but(ensemble, alone);

    let mut lines = other_handshakes_transcript(address, &global);
    let mut note = |what: &str, outcome: String| lines.push(format!("{what}: {outcome}"));

    let (granted, session) = try_handshake(address, &read_only_handshake());
    note("a client that only reads", granted);
    let mut session = session.expect("the session is granted");
    for (name, op, body) in requests() {
        note(name, format!("{:?}", session.call(op, &body).map(|_| ())));
    }
    let srvr = four_letter::ask(address, "srvr").expect("it answers");
    let is_about_mode = |line: &&str| line.starts_with("READ-ONLY") || line.starts_with("Mode");
    for line in srvr.lines().filter(is_about_mode) {
        note("srvr", line.to_owned());
    }

    let resume = Handshake {
        read_only: Some(true),
        ..session.resume_handshake()
    };
    let (granted, resumed) = try_handshake(address, &resume);
    note("the same session again", granted);
    note("its first connection", format!("{:?}", session.connection().receive()));
    let mut resumed = resumed.expect("the member knows the session");
    assert_eq!(resumed.id(), session.id());
    Session::handshake(address, &read_only_handshake())
        .expect("another session is granted")
        .close();

    restart_all_but(ensemble, alone);
    note(
        "the connection when there is a quorum",
        format!("{:?}", resumed.connection().receive()),
    );
    note("isro", four_letter::ask(address, "isro").expect("it answers"));
    lines
}

#[test]
#[ignore = "needs other programs"]
fn an_isolated_member_responds_like_zookeeper() {
    let settings = Settings::new()
        .property("readonlymode.enabled", true)
        .line("localSessionsEnabled", true)
        .line("localSessionsUpgradingEnabled", true);
    let mut ensemble = Ensemble::start(&[Kind::ZooKeeper395, under_test(), under_test()], settings);
    ensemble
        .session(0)
        .create("/a", b"here", PERSISTENT)
        .expect("a fresh ensemble");

    let zookeeper = isolated_member_transcript(&mut ensemble, 0);
    let ours = isolated_member_transcript(&mut ensemble, 1);
    assert_eq!(ours, zookeeper, "{}", ensemble.logs());
    let refused_write: Result<(), i32> = Err(code::NOT_READ_ONLY);
    assert!(ours.contains(&format!("setData: {refused_write:?}")), "{ours:#?}");
}

/// Runs a command in ZooKeeper's shell as a read-only client, and checks that it prints the line `expected`.
#[track_caller]
fn assert_zkcli_prints(server: SocketAddr, words: &[&str], expected: &str) {
    let heap_mib = 128;
    let mut zkcli = peers::java(heap_mib, None);
    let server = server.to_string();
    zkcli.args(["org.apache.zookeeper.ZooKeeperMain", "-r", "-server", &server]);
    let finished = command::run(zkcli.args(words), LIMIT);
    let output = finished.stdout + &finished.stderr;
    assert!(output.lines().any(|line| line == expected), "{words:?}: {output}");
}

/// Without local sessions, ZooKeeper sends a malformed handshake response, so no read-only client can connect.
#[test]
#[ignore = "needs other programs"]
fn defect_9_read_only_clients_can_connect_to_an_isolated_member() {
    let settings = Settings::new().line("readonlymode.enabled", true);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    ensemble
        .session(0)
        .create("/a", b"here", PERSISTENT)
        .expect("a fresh ensemble");
    ensemble.session(1).sync();
    kill_all_but(&mut ensemble, 1);

    assert_zkcli_prints(ensemble.address(1), &["get", "/a"], "here");
    assert_zkcli_prints(ensemble.address(1), &["set", "/a", "x"], "Not a read-only call: /a");

    let addresses: Vec<String> = ensemble.addresses().iter().map(SocketAddr::to_string).collect();
    let mut kazoo = peers::python()
        .arg(peers::sources().join("kazoo_read_only.py"))
        .arg(addresses.join(","))
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python runs");
    let mut output = BufReader::new(kazoo.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    output.read_line(&mut line).expect("the output is UTF-8");
    assert_eq!(line.trim(), "reads");

    restart_all_but(&mut ensemble, 1);
    assert!(
        kazoo.wait().expect("it is ours").success(),
        "kazoo must notice that it can write again"
    );
}

/// Returns the `mntr` line with the number of a member's sessions of this `kind`: local or global.
fn session_count(address: SocketAddr, kind: &str) -> String {
    let metrics = four_letter::ask(address, "mntr").expect("it answers");
    let name = format!("zk_{kind}_sessions\t");
    let line = metrics.lines().find(|line| line.starts_with(&name));
    line.expect("a gauge").to_owned()
}

/// Tries to resume `session` at `address`, and describes the result.
fn resume_outcome(session: &Session, address: SocketAddr) -> &'static str {
    match try_handshake(address, &session.resume_handshake()) {
        (_, None) => "expired",
        (_, Some(moved)) if moved.id() == session.id() => "known",
        (_, Some(_)) => "another session",
    }
}

/// Creates an ephemeral in a multi, and returns whether that succeeded.
fn creates_ephemeral_in_multi(session: &mut Session) -> bool {
    let create = Writer::new().string("/m").buffer(None).open_acl().int(EPHEMERAL);
    let multi = wire::multi([(opcode::CREATE, create.done())]);
    let results = session
        .call(opcode::MULTI, &multi)
        .expect("a multi reports errors in its results");
    Reader::new(&results).int() == Some(opcode::CREATE)
}

/// Returns a transcript of the life cycle of sessions on one member. `upgrades` is `localSessionsUpgradingEnabled`.
fn session_transcript(ensemble: &Ensemble, member: usize, upgrades: bool) -> Vec<String> {
    let address = ensemble.address(member);
    let neighbour = (member + 1) % ensemble.size();
    let counts = || {
        format!(
            "{} {}",
            session_count(address, "local"),
            session_count(address, "global")
        )
    };
    // This member may not yet have applied the end of sessions on other members.
    ensemble.wait_for("end of all sessions", |_| {
        session_count(address, "global").ends_with("\t0").then_some(())
    });
    let mut lines = Vec::new();

    // A local session.
    let mut session = ensemble.session(member);
    lines.push(format!("new: {}", counts()));
    let created = session.create("/plain", b"", PERSISTENT);
    lines.push(format!("create: {created:?}"));
    let version = session.set("/plain", b"x", 0).map(|stat| stat.version);
    lines.push(format!("set: {version:?}"));
    session.sync();
    let elsewhere = resume_outcome(&session, ensemble.address(neighbour));
    lines.push(format!("elsewhere: {elsewhere}"));
    let version = session.exists("/plain", false).map(|stat| stat.version);
    lines.push(format!("still read: {version:?}"));

    // An ephemeral makes it global, if upgrades are enabled.
    let created = session.create("/ephemeral", b"", EPHEMERAL);
    lines.push(format!("ephemeral: {created:?}"));
    lines.push(format!("then: {}", counts()));
    let deleted = session.delete("/plain", ANY_VERSION);
    lines.push(format!("delete: {deleted:?}"));
    if upgrades {
        let mut moved = ensemble.moved(&session, neighbour);
        let owner = moved.exists("/ephemeral", false).expect("it lives").ephemeral_owner;
        lines.push(format!("owner: {}", owner == moved.id()));
        session = moved;
    }
    session.close();

    // An ephemeral in a multi also makes a session global, if upgrades are enabled.
    let mut other = ensemble.session(member);
    ensemble.wait_for("end of the ephemeral", |_| other.exists("/ephemeral", false).err());
    let is_created = creates_ephemeral_in_multi(&mut other);
    lines.push(format!("multi: {is_created}"));
    other.close();
    lines.push(format!("closed: {}", counts()));
    lines
}

#[test]
#[ignore = "needs other programs"]
fn local_sessions_are_the_same_at_every_member_under_every_leader() {
    for upgrades in [true, false] {
        let settings = Settings::new()
            .line("localSessionsEnabled", true)
            .line("localSessionsUpgradingEnabled", upgrades);
        let mut ensemble = Ensemble::start(&[Kind::ZooKeeper395, under_test(), under_test()], settings);

        let mut transcripts = Vec::new();
        for leader in [0, 1] {
            ensemble.make_leader(leader);
            for member in 0..ensemble.size() {
                println!("upgrades {upgrades}, member {leader} leads, at member {member}");
                transcripts.push(session_transcript(&ensemble, member, upgrades));
            }
        }

        for transcript in &transcripts {
            assert_eq!(transcript, &transcripts[0], "{}", ensemble.logs());
        }
        let ephemeral = if upgrades {
            Ok("/ephemeral".to_owned())
        } else {
            Err(code::EPHEMERAL_ON_LOCAL_SESSION)
        };
        assert!(
            transcripts[0].contains(&format!("ephemeral: {ephemeral:?}")),
            "{:#?}",
            transcripts[0]
        );
    }
}
