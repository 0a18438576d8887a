//! The admin port, compared with that of ZooKeeper 3.9.5.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;
use support::client::{Handshake, Session};
use support::http::{exchange, get, get_as, post};
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;
use support::wire::{Writer, opcode};

use crate::under_test;

fn start(kind: &Kind) -> (Server, SocketAddr) {
    let admin = free_address();
    let settings = Settings::new()
        .admin_port(admin)
        .line("DigestAuthenticationProvider.superDigest", "super:nobodys-business");
    (Server::start(kind, settings), admin)
}

/// Starts a server that does not limit the rate of snapshots and restores.
fn start_unlimited(kind: &Kind) -> (Server, SocketAddr) {
    let admin = free_address();
    let settings = Settings::new()
        .admin_port(admin)
        .property("zookeeper.admin.rateLimiterIntervalInMS", 0);
    (Server::start(kind, settings), admin)
}

/// Collects in `found` the fields of ZooKeeper's JSON that ours lacks or has with a different type.
fn collect_differences(java: &Value, ours: &Value, at: &str, found: &mut Vec<String>) {
    match (java, ours) {
        (Value::Object(java), Value::Object(ours)) => {
            // Numeric keys are session ids and times, which differ between the servers.
            for (key, java) in java.iter().filter(|(key, _)| key.parse::<i64>().is_err()) {
                let at = format!("{at}/{key}");
                match ours.get(key) {
                    Some(ours) => collect_differences(java, ours, &at, found),
                    None => found.push(at),
                }
            }
        }
        (Value::Array(java), Value::Array(ours)) => {
            if let Some((java, ours)) = java.first().zip(ours.first()) {
                collect_differences(java, ours, at, found);
            } else if java.len() != ours.len() {
                found.push(format!("{at}: {} elements instead of {}", ours.len(), java.len()));
            }
        }
        (Value::Number(_), Value::Number(_))
        | (Value::String(_), Value::String(_))
        | (Value::Bool(_), Value::Bool(_))
        | (Value::Null, Value::Null) => {}
        (java, ours) => found.push(format!("{at}: {ours} instead of {java}")),
    }
}

/// Commands whose field names are specific to a JVM.
const JVM_COMMANDS: [&str; 3] = ["environment", "system_properties", "monitor"];

#[test]
fn command_responses_have_the_same_fields_as_zookeepers() {
    let servers = [start(&Kind::ZooKeeper395), start(&under_test())];
    let _sessions = servers.each_ref().map(|(server, _)| {
        let mut session = Session::open(server.address());
        session.create("/e", b"", 1).expect("it serves");
        session.exists("/e", true).expect("it is there");
        session
    });
    let [java, ours] = servers.each_ref().map(|(_, admin)| *admin);
    let list = get(java, "/commands").1;
    let names: Vec<&str> = list
        .lines()
        .filter_map(|line| line.strip_suffix("</a>")?.rsplit_once('>'))
        .map(|(_, name)| name)
        .collect();
    assert!(names.len() > 25, "{list}");
    assert_eq!(get(ours, "/commands").1.trim(), list.trim());
    let mut found = Vec::new();
    for name in names
        .into_iter()
        .filter(|name| !["snapshot", "restore"].contains(name) && !JVM_COMMANDS.contains(name))
    {
        let answers = [java, ours].map(|address| {
            let (status, body) = get(address, &format!("/commands/{name}?traceMask=7"));
            assert_eq!(status, 200, "{name}");
            serde_json::from_str::<Value>(&body).unwrap_or_else(|error| panic!("{name}: {error}: {body}"))
        });
        collect_differences(&answers[0], &answers[1], name, &mut found);
    }
    assert_eq!(found, [""; 0]);
    assert!(get(ours, "/commands/nonsense").1.contains("Unknown command: nonsense"));
    let shown = get(ours, "/commands/icfg").1;
    assert!(
        shown.contains("tickTime=") && !shown.contains("nobodys-business"),
        "{shown}"
    );
}

/// Returns the value of a response header.
fn header(head: &str, name: &str) -> Option<String> {
    head.lines()
        .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
}

#[test]
fn snapshot_authorization_matches_zookeeper() {
    let servers = [start(&Kind::ZooKeeper395), start(&under_test())];
    let [java, ours] = servers.each_ref().map(|(server, admin)| {
        Session::open(server.address()).create("/e", b"", 0).expect("it serves");
        [None, Some("nonsense x"), Some("digest"), Some("digest a:b"), Some("ip")].map(|auth| {
            // Both servers rate-limit snapshots. Rejected requests do not count towards the limit.
            let (status, head, body) = loop {
                let answer = get_as(*admin, "/commands/snapshot?streaming=true", auth);
                if answer.0 != 429 {
                    break answer;
                }
            };
            let is_one = body.starts_with(b"ZKSN") && header(&head, "snapshot_size") == Some(body.len().to_string());
            let error = serde_json::from_slice::<Value>(&body)
                .ok()
                .map(|body| body["error"].clone());
            (
                auth,
                status,
                error,
                is_one,
                header(&head, "last_zxid"),
                header(&head, "content-type"),
            )
        })
    });
    assert_eq!(ours, java);
    // With DNS rebinding, a web site would otherwise get the permissions of the browser's host.
    let request = "GET /commands/snapshot HTTP/1.0\r\nHost: rebound.example:8080\r\nAuthorization: ip\r\n\r\n";
    assert_eq!(exchange(servers[1].1, request.as_bytes()).0, 401);
    assert!(ours[4].3, "{ours:?}");
}

#[test]
fn restoring_an_uploaded_snapshot_replaces_the_tree() {
    let (server, admin) = start(&under_test());
    let mut session = Session::open(server.address());
    session.create("/a", b"", 0).expect("it serves");
    let (_, _, snapshot) = get_as(admin, "/commands/snapshot?streaming=true", Some("ip"));
    assert_eq!(
        post(admin, "/commands/restore", &snapshot[..snapshot.len() / 2]).0,
        500,
        "a truncated snapshot must be rejected"
    );
    assert_eq!(post(admin, "/commands/restore", &snapshot).0, 429);
    assert!(session.exists("/a", false).is_ok(), "nothing has changed");
    for (server, admin) in [start_unlimited(&Kind::ZooKeeper395), start_unlimited(&under_test())] {
        let kind = server.kind().clone();
        let mut session = Session::open(server.address());
        session.create("/kept", b"1", 0).expect("it serves");
        let (_, _, snapshot) = get_as(admin, "/commands/snapshot?streaming=true", Some("ip"));
        session.create("/gone", b"", 0).expect("it serves");
        let (status, body) = post(admin, "/commands/restore", &snapshot);
        let body: Value = serde_json::from_str(&body).expect("JSON");
        assert!(
            status == 200 && body["last_zxid"].is_number() && body["error"].is_null(),
            "{kind}: {status} {body}"
        );
        until("the old state is gone", || {
            let connection = Session::handshake_within(server.address(), &Handshake::default(), Duration::from_secs(5));
            connection.is_ok_and(|mut session| {
                session.exists("/gone", false).is_err() && session.exists("/kept", false).is_ok()
            })
        });
        // A client that has seen a later zxid than the snapshot's can still reconnect.
        if !kind.is_java() {
            assert!(session.reattach(server.address()).is_ok(), "{}", server.log());
        }
    }
}

/// The server used to serve the old tree for 200 ms after its response, and lost the writes that it acknowledged then.
#[test]
fn no_write_to_the_old_tree_is_acknowledged_after_a_restore() {
    let (mut server, admin) = start_unlimited(&under_test());
    let (_, _, snapshot) = get_as(admin, "/commands/snapshot", Some("ip"));
    let mut session = Session::open(server.address());
    assert_eq!(post(admin, "/commands/restore", &snapshot).0, 200);
    let set_root = Writer::new().string("/").buffer(Some(b"late")).int(-1).done();
    assert!(
        session.try_call(opcode::SET_DATA, &set_root).is_err(),
        "the old connection must be closed"
    );
    server.wait_until_serving().expect("it starts again");
    assert_ne!(
        Session::open(server.address())
            .get("/", false)
            .expect("the root exists")
            .0,
        Some(b"late".to_vec())
    );
}

/// A disconnect used to cancel the restart but not the restore, which then discarded all later writes at the next start.
#[test]
fn a_restore_whose_caller_disconnects_takes_effect_at_once() {
    let (server, admin) = start_unlimited(&under_test());
    let mut session = Session::open(server.address());
    // Enough data that saving it outlasts the connection.
    for number in 0..20 {
        session
            .create(&format!("/large{number}"), &vec![7; 500_000], 0)
            .expect("it serves");
    }
    let (_, _, snapshot) = get_as(admin, "/commands/snapshot", Some("ip"));
    session.create("/later", b"", 0).expect("it serves");
    let mut stream = TcpStream::connect(admin).expect("it listens");
    let head = format!(
        "POST /commands/restore HTTP/1.1\r\nAuthorization: ip\r\nContent-Length: {}\r\n\r\n",
        snapshot.len()
    );
    stream
        .write_all(&[head.as_bytes(), &snapshot].concat())
        .expect("it reads");
    let saved = |name: &str| server.data_dir().join("version-2").join(name).exists();
    until("the restore begins", || {
        ["ringkeeper.importing", "ringkeeper.restored", "ringkeeper.replaced"].map(saved) != [false; 3]
    });
    drop(stream);
    until("the restored tree is served", || {
        let connection = Session::handshake_within(server.address(), &Handshake::default(), Duration::from_secs(5));
        let exists = Writer::new().string("/later").byte(0).done();
        connection.is_ok_and(|mut session| {
            session
                .try_call(opcode::EXISTS, &exists)
                .is_ok_and(|reply| reply.err != 0)
        })
    });
}

/// Our snapshot lacked the section from which ZooKeeper's `restore` reads the zxid, and left ZooKeeper at zxid 0.
#[test]
fn zookeeper_restores_our_snapshot_at_its_zxid() {
    let [(ours, our_admin), (java, java_admin)] = [&under_test(), &Kind::ZooKeeper395].map(start_unlimited);
    let mut session = Session::open(ours.address());
    session.create("/kept", b"1", 0).expect("it serves");
    let zxid = session.exists("/kept", false).expect("it exists").czxid;
    let (_, _, snapshot) = get_as(our_admin, "/commands/snapshot", Some("ip"));
    let (status, body) = post(java_admin, "/commands/restore", &snapshot);
    assert_eq!(
        (
            status,
            serde_json::from_str::<Value>(&body).expect("JSON")["last_zxid"].as_i64()
        ),
        (200, Some(zxid))
    );
    assert_eq!(
        Session::open(java.address()).get("/kept", false).expect("it exists").0,
        Some(b"1".to_vec())
    );
}

#[test]
fn metrics_are_in_prometheus_format_and_health_probes_respond() {
    let (server, admin) = start(&under_test());
    let mut session = Session::open(server.address());
    session.create("/zookeeper/quota/a", b"", 0).expect("it serves");
    session
        .create("/zookeeper/quota/a/zookeeper_limits", b"count=5,bytes=-1", 0)
        .expect("it serves");
    let (status, text) = get(admin, "/metrics");
    assert_eq!(status, 200);
    let mut kinds = BTreeSet::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            current = kind.split(' ').next().expect("it has a name").to_owned();
            assert!(kinds.insert(kind.to_owned()), "{kind} comes twice");
        } else if !line.starts_with('#') {
            let (name, value) = line.rsplit_once(' ').expect("a name and a value");
            assert!(name.starts_with(&current), "{line} is listed under {current}");
            assert!(value.parse::<f64>().is_ok(), "{line}");
        }
    }
    for kind in [
        "znode_count gauge",
        "outstanding_requests gauge",
        "connection_request_count counter",
        "fsynctime summary",
        "updatelatency summary",
        "ringkeeper_stage_sync_seconds histogram",
    ] {
        assert!(kinds.contains(kind), "{kind} is missing in\n{text}");
    }
    assert!(
        text.contains("\nquota_count_limit_per_namespace{key=\"a\",} 5.0\n"),
        "{text}"
    );
    assert_eq!(get(admin, "/live").0, 200);
    assert_eq!(get(admin, "/ready"), (200, "standalone\n".to_owned()));
    assert_eq!(get(admin, "/etc/passwd").0, 404);
}
