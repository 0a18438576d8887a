//! Interoperation with Java members: forwarded identities, zxids in an epoch without writes, and writes that a Java
//! member cannot apply.
//!
//! Each test runs a mixed ensemble with a chosen leader. A test client or test learner sends what a Java member would
//! send, and every member must keep running.

use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use codec::quorum::{Direction, ForwardedRequest, PeerPacket, encode, from_raw};
use ids::{Epoch, SessionId, Sid, Xid, Zxid};
use proto::quorum::{Decoder, Limits};
use support::client::{Handshake, Received, Session};
use support::ensemble::{Ensemble, Settings};
use support::four_letter;
use support::server::Kind;
use support::wire::{Reader, Stat, Writer, code, opcode};
use tree::acl::Identity;
use zab::message::{Hello, Packet};

use crate::replication::modes::kill_all_but;
use crate::under_test;

/// Resumes the session on member `to`. The session's last seen zxid includes the zxids of ping replies.
fn moved(ensemble: &Ensemble, session: &Session, to: usize) -> Session {
    let moved = session.reattach(ensemble.address(to));
    let moved = moved.unwrap_or_else(|end| panic!("member {to} rejects the client: {end:?}\n{}", ensemble.logs()));
    assert_eq!(
        moved.id(),
        session.id(),
        "member {to} reports that the session has expired"
    );
    moved
}

/// Sends a ping and returns the zxid in its reply, which is all that an idle client sees.
fn ping(session: &mut Session) -> i64 {
    session.try_call(opcode::PING, &[]).expect("pings are answered").zxid
}

/// Before the first write of an epoch, a Java leader answers pings with the epoch's first zxid. Ringkeeper members used
/// to reject its clients, whose sessions then expired.
#[test]
fn clients_of_an_idle_java_leader_are_accepted() {
    let kinds = [Kind::ZooKeeper395, under_test(), under_test()];
    // Long timeouts, because the session must outlast server restarts.
    let settings = Settings::new()
        .line("maxSessionTimeout", 600_000)
        .property("readonlymode.enabled", true);
    let mut ensemble = Ensemble::start(&kinds, settings);
    let patient = Handshake {
        timeout_ms: 600_000,
        ..Handshake::default()
    };
    let leader = ensemble.wait_for_agreement();
    let mut session = Session::handshake(ensemble.address(leader), &patient).expect("the leader accepts clients");
    ensemble.make_leader(0);
    session = ensemble.moved(&session, 0);
    let beginning = ping(&mut session);
    assert!(
        beginning > 0 && beginning.trailing_zeros() >= 32,
        "the epoch must have no writes: {beginning:#x}"
    );
    for ours in [1, 2] {
        session = moved(&ensemble, &session, ours);
        let more = Handshake {
            last_zxid_seen: beginning + 1,
            ..session.resume_handshake()
        };
        let refused = Session::handshake(ensemble.address(ours), &more);
        assert_eq!(
            refused.err(),
            Some(Received::Closed),
            "this client has seen a zxid that was never written"
        );
    }
    // An isolated member also has everything from before that epoch.
    kill_all_but(&mut ensemble, 1);
    for (last_zxid_seen, is_taken) in [(beginning, true), (beginning + 1, false)] {
        let reads = Handshake {
            last_zxid_seen,
            read_only: Some(true),
            ..Handshake::default()
        };
        assert_eq!(
            Session::handshake(ensemble.address(1), &reads).is_ok(),
            is_taken,
            "{last_zxid_seen:#x}"
        );
    }
    // The next epoch has no writes either, and a Ringkeeper member leads it.
    ensemble.spawn(2);
    let leader = ensemble.wait_for_leader();
    for ours in [leader, 3 - leader] {
        session = ensemble.moved(&session, ours);
    }
    // A Java follower accepts a client that has seen no more than a Ringkeeper member reports. A client that has seen
    // the Java leader's zxid has to wait for the first write, as in a pure Java ensemble.
    ensemble.restart(0);
    let of_ours = Handshake {
        last_zxid_seen: ping(&mut session),
        ..session.resume_handshake()
    };
    let taken = Session::handshake(ensemble.address(0), &of_ours).expect("the follower has seen the same zxid");
    assert_eq!(taken.id(), session.id());
}

/// A fake observer without a tree, which forwards any request with any identities.
struct Observer {
    stream: TcpStream,
    decoder: Decoder,
    received: Vec<u8>,
    session: SessionId,
    cxid: i32,
}

impl Observer {
    /// Connects to the leader, synchronizes with it, and creates a session.
    fn join(ensemble: &Ensemble, leader: usize) -> Self {
        let srvr = four_letter::ask(ensemble.address(leader), "srvr").expect("a leader answers");
        let last = srvr
            .lines()
            .find_map(|line| line.strip_prefix("Zxid: 0x"))
            .expect("a line of srvr");
        let last = Zxid::from_u64(u64::from_str_radix(last, 16).expect("a number"));
        let stream = TcpStream::connect(ensemble.quorum_address(leader)).expect("a leader listens");
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("the timeout is not zero");
        let decoder = Decoder::new(Limits::from_settings(1 << 20, None));
        let session = SessionId::new(0x0900_0000_0000_0000 + leader as i64);
        let mut observer = Self {
            stream,
            decoder,
            received: Vec::new(),
            session,
            cxid: 0,
        };
        let accepted_epoch = Epoch::new(0);
        let hello = Hello {
            sid: Sid::new(9),
            is_observer: true,
            accepted_epoch,
            config_version: 0,
            is_ringkeeper: false,
            origin: None,
        };
        observer.send(&PeerPacket::Zab(Packet::Hello(hello)));
        loop {
            match observer.receive() {
                Packet::LeaderInfo { .. } => observer.send(&PeerPacket::Zab(Packet::AckEpoch {
                    last,
                    current_epoch: None,
                })),
                Packet::NewLeader { epoch, .. } => observer.send(&PeerPacket::Zab(Packet::Ack {
                    zxid: Zxid::new(epoch, 0),
                })),
                Packet::UpToDate => break,
                Packet::Snap { .. } => panic!("the leader sent a snapshot to an up-to-date observer"),
                _ => {}
            }
        }
        observer.forward(opcode::CREATE_SESSION, &600_000_i32.to_be_bytes(), &[]);
        observer
    }

    fn send(&mut self, packet: &PeerPacket) {
        let mut bytes = Vec::new();
        encode(packet, &mut bytes);
        self.stream.write_all(&bytes).expect("the leader reads");
    }

    /// Returns the leader's next packet, answering any pings before it.
    fn receive(&mut self) -> Packet {
        loop {
            while let Some((raw, len)) = self.decoder.decode(&self.received).expect("packets") {
                self.received.drain(..len);
                match from_raw(raw, Direction::FromLeader).expect("a leader's packet") {
                    PeerPacket::Zab(Packet::Ping { last }) => {
                        self.send(&PeerPacket::Pong {
                            last,
                            touched: vec![(self.session, 600_000)],
                        });
                    }
                    PeerPacket::Zab(packet) => return packet,
                    _ => {}
                }
            }
            let mut bytes = [0; 4096];
            let len = self.stream.read(&mut bytes).expect("the leader keeps sending");
            assert!(len > 0, "the leader has closed the connection");
            self.received.extend(&bytes[..len]);
        }
    }

    /// Forwards a request and describes the resulting transaction: its error code, the ACL of a create, or its type.
    fn forward(&mut self, opcode: i32, body: &[u8], who: &[(&str, &str)]) -> String {
        self.cxid += 1;
        let identities = Some(who.iter().map(|(scheme, id)| Identity::new(scheme, id)).collect());
        let session = self.session;
        let cxid = Xid::new(self.cxid);
        self.send(&PeerPacket::Request(ForwardedRequest {
            session,
            cxid,
            opcode,
            body: body.to_vec().into(),
            identities,
        }));
        loop {
            let Packet::Inform { entry, .. } = self.receive() else {
                continue;
            };
            let mut reader = Reader::new(&entry);
            let head = (reader.long(), reader.int(), reader.long(), reader.long(), reader.int());
            if (head.0, head.1) != (Some(session.to_i64()), Some(self.cxid)) {
                continue;
            }
            return match head.4.expect("a type") {
                -1 => format!("error {}", reader.int().expect("a code")),
                opcode::CREATE => {
                    reader.string().expect("a path");
                    reader.buffer().expect("data");
                    let entry = |reader: &mut Reader<'_>| Some((reader.int()?, reader.string()?, reader.string()?));
                    format!("{:?}", reader.vector(entry).flatten().expect("a list"))
                }
                kind => format!("transaction {kind}"),
            };
        }
    }
}

/// Returns a transcript of how a leader handles forwarded requests from clients that authenticated with certificates or
/// SASL.
fn identity_transcript(ensemble: &Ensemble, leader: usize) -> Vec<String> {
    const ALICE: (&str, &str) = ("x509", "CN=alice,O=Example");
    const BOB: (&str, &str) = ("sasl", "bob/host@REALM");
    const NOBODY: (&str, &str) = ("ip", "127.0.0.1");
    let mut observer = Observer::join(ensemble, leader);
    let mut lines = Vec::new();
    let create = |path: &str, (scheme, id): (&str, &str)| {
        let list = Writer::new()
            .string(path)
            .buffer(Some(b""))
            .int(1)
            .int(31)
            .string(scheme)
            .string(id);
        list.int(0).done()
    };
    let everybody = [
        NOBODY,
        ALICE,
        ("custom", "x"),
        BOB,
        ("super", "CN=root"),
        ("digest", "u:h"),
    ];
    let groups = [&everybody[..], &everybody[..1], &everybody[2..3], &everybody[4..5]];
    for (at, who) in groups.into_iter().enumerate() {
        let answer = observer.forward(
            opcode::CREATE,
            &create(&format!("/auth-{leader}-{at}"), ("auth", "")),
            who,
        );
        lines.push(format!("auth of {who:?}: {answer}"));
    }
    let ids = [
        ALICE,
        BOB,
        ("x509", ""),
        ("x509", "alice"),
        ("sasl", ""),
        ("sasl", "a@b@c"),
        ("custom", "x"),
        ("key", ""),
    ];
    for (at, id) in ids.into_iter().enumerate() {
        let path = format!("/of-{leader}-{at}");
        lines.push(format!(
            "a node of {id:?}: {}",
            observer.forward(opcode::CREATE, &create(&path, id), &[NOBODY])
        ));
        let set = Writer::new().string(&path).buffer(Some(b"")).int(-1).done();
        for who in [
            NOBODY,
            ALICE,
            BOB,
            ("x509", "super"),
            ("sasl", "super"),
            ("super", ""),
            ("sasl", "bob"),
            ("custom", "x"),
        ] {
            lines.push(format!(
                "{who:?} sets it: {}",
                observer.forward(opcode::SET_DATA, &set, &[NOBODY, who])
            ));
        }
    }
    lines
}

/// Clients that had authenticated to a Java member with a certificate or SASL used to lose their permissions under a
/// Ringkeeper leader.
#[test]
fn identities_forwarded_by_java_members_are_honored() {
    let kinds = [Kind::ZooKeeper395, under_test(), under_test()];
    let provider = |name: &str| format!("org.apache.zookeeper.server.auth.{name}AuthenticationProvider");
    let settings = Settings::new().property("zookeeper.authProvider.1", provider("SASL"));
    let mut ensemble = Ensemble::start(
        &kinds,
        settings.property("zookeeper.authProvider.x509", provider("X509")),
    );
    ensemble.make_leader(0);
    let expected = identity_transcript(&ensemble, 0);
    ensemble.make_leader(1);
    let found = identity_transcript(&ensemble, 1);
    assert_eq!(found.join("\n"), expected.join("\n"));
    assert!(found[0].contains("alice") && found[0].contains("bob"), "{}", found[0]);
}

/// Returns writes that crash a ZooKeeper process, and crash it again on every start.
fn fatal_writes() -> Vec<(i32, Vec<u8>)> {
    let create = |path: &str| Writer::new().string(path).buffer(Some(b"")).open_acl().int(0).done();
    let delete = |path: &str| Writer::new().string(path).int(-1).done();
    let set = |data: Option<&[u8]>| {
        Writer::new()
            .string("/zookeeper/quota/q/zookeeper_stats")
            .buffer(data)
            .int(-1)
            .done()
    };
    let multi = Writer::new()
        .int(opcode::CREATE)
        .byte(0)
        .int(-1)
        .raw(&create("/zookeeper/quota/zookeeper_limits"));
    vec![
        (opcode::CREATE, create("/zookeeper/quota/zookeeper_limits")),
        (opcode::CREATE, create("/zookeeper/zookeeper_limits")),
        (opcode::DELETE, delete("/zookeeper/f/zookeeper_limits")),
        (opcode::CREATE, create("/zookeeper/quota/ /zookeeper_limits")),
        (opcode::SET_DATA, set(None)),
        (opcode::SET_DATA, set(Some(b"nonsense"))),
        (opcode::MULTI, multi.int(-1).byte(1).int(-1).done()),
    ]
}

/// A Ringkeeper leader used to accept each of these writes, which stopped its Java followers permanently.
#[test]
fn writes_that_crash_java_members_are_refused_in_a_mixed_ensemble() {
    let mut ensemble = Ensemble::start(&[Kind::ZooKeeper395, Kind::ZooKeeper380, under_test()], Settings::new());
    // Create the znodes under a Java leader, which accepts those that are fatal only when deleted.
    ensemble.make_leader(0);
    let mut session = ensemble.session(0);
    for path in [
        "/q",
        "/zookeeper/f",
        "/zookeeper/f/zookeeper_limits",
        "/zookeeper/quota/ ",
        "/zookeeper/quota/q",
    ] {
        session.create(path, b"", 0).expect("it has a parent");
    }
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        session
            .create(&format!("/zookeeper/quota/q/{name}"), b"count=9,bytes=9", 0)
            .expect("an ordinary quota");
    }
    ensemble.make_leader(2);
    for member in [2, 0, 1] {
        let mut session = ensemble.session(member);
        for (op, body) in fatal_writes() {
            let answer = match session.call(op, &body) {
                // The code follows the header of the first result, which is the one that failed.
                Ok(results) if op == opcode::MULTI => Reader::new(&results[5..]).int().expect("a code"),
                Ok(_) => code::OK,
                Err(code) => code,
            };
            assert_eq!(answer, code::BAD_ARGUMENTS, "member {member}, opcode {op}: {body:02x?}");
            // A successful write shows that the answering member has applied everything before it.
            session.set("/q", b"1", -1).expect("the member is still running");
        }
        session.close();
    }
    ensemble
        .member(2)
        .wait_for_log("would permanently crash ZooKeeper members");
    assert_eq!(ensemble.wait_for_agreement(), 2);
}

/// A Ringkeeper leader used to accept a quota that stops ZooKeeper 3.6.3, and a path of any depth.
#[test]
fn the_limits_of_java_members_apply_only_while_there_are_some() {
    let mut ensemble = Ensemble::start(&[Kind::ZooKeeper363, under_test(), under_test()], Settings::new());
    ensemble.make_leader(2);
    let limits = "/zookeeper/quota/q/zookeeper_limits";
    let mut session = ensemble.session(2);
    for path in ["/q", "/zookeeper/quota/q", limits, "/zookeeper/quota/q/zookeeper_stats"] {
        session
            .create(path, b"count=2147483647,bytes=9000000000", 0)
            .expect("it has a parent");
    }
    let write = |ensemble: &Ensemble| {
        let mut session = ensemble.session(2);
        let large = session.set(limits, b"count=2147483648,bytes=-1", -1).map(drop);
        let deep = session.create(&"/a".repeat(2_001), b"", 0).map(drop);
        session.set("/q", b"covered", -1).expect("the ensemble has a quorum");
        [large, deep]
    };
    let kill_first = |ensemble: &mut Ensemble| {
        ensemble.kill(0);
        ensemble.wait_for("the leader notices", |ensemble| {
            let metrics = four_letter::ask(ensemble.address(2), "mntr").ok()?;
            metrics.contains("zk_learners\t1\n").then_some(())
        });
    };
    assert_eq!(write(&ensemble), [Err(code::BAD_ARGUMENTS); 2]);
    ensemble.check_equal();
    kill_first(&mut ensemble);
    assert_eq!(
        write(&ensemble),
        [Err(code::BAD_ARGUMENTS); 2],
        "ZooKeeper may come back"
    );

    ensemble.replace(0, &under_test());
    assert_eq!(ensemble.wait_for_agreement(), 2);
    kill_first(&mut ensemble);
    assert_eq!(
        write(&ensemble),
        [Ok(()), Err(code::NO_NODE)],
        "the member that is down runs Ringkeeper"
    );
}

/// No ensemble used to return the stat. The log must still be one that ZooKeeper 3.8.0 can replay after a rollback.
#[test]
fn create2_in_a_multi_returns_its_stat_and_survives_a_rollback() {
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], Settings::new());
    let follower = (ensemble.wait_for_agreement() + 1) % 3;
    for member in 0..3 {
        check_create2_in_multi(&ensemble, member);
    }
    ensemble.kill(follower);
    check_create2_in_multi(&ensemble, (follower + 1) % 3);
    ensemble.replace(follower, &Kind::ZooKeeper380);
    check_create2_in_multi(&ensemble, (follower + 1) % 3);
    ensemble.check_equal();
}

/// Pipelines two multis with different kinds of create, and checks that exactly each create2 returns its stat.
fn check_create2_in_multi(ensemble: &Ensemble, member: usize) {
    const SEQUENTIAL: i32 = 2;
    let mut session = ensemble.session(member);
    let multis = [[opcode::CREATE2, opcode::CREATE], [opcode::CREATE, opcode::CREATE2]];
    for ops in multis {
        let create = |multi: Writer, op| {
            multi
                .int(op)
                .byte(0)
                .int(-1)
                .string("/n")
                .buffer(Some(b"value"))
                .open_acl()
                .int(SEQUENTIAL)
        };
        session.send(
            opcode::MULTI,
            &ops.into_iter()
                .fold(Writer::new(), create)
                .int(-1)
                .byte(1)
                .int(-1)
                .done(),
        );
    }
    for (ops, reply) in multis.map(|ops| (ops, session.receive_reply().expect("the member serves"))) {
        let mut reader = Reader::new(&reply.body);
        for op in ops {
            assert_eq!(
                (reader.int(), reader.byte(), reader.int()),
                (Some(op), Some(0), Some(0)),
                "member {member}"
            );
            let path = reader.string().expect("a path");
            if op == opcode::CREATE2 {
                assert_eq!(
                    Stat::read(&mut reader),
                    Some(session.exists(&path, false).expect("it was created"))
                );
            }
        }
    }
    session.close();
}
