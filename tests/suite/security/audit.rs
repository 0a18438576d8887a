//! The audit log, compared with a real ZooKeeper's: the same requests must produce the same lines.

use std::fs;

use support::client::Session;
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::{Writer, opcode};

use crate::under_test;

const LOGGER: &str = "org.apache.zookeeper.audit.Slf4jAuditLogger";

fn settings(kind: &Kind) -> Settings {
    let settings = Settings::new()
        .line("audit.enable", true)
        .line("extendedTypesEnabled", true)
        .logged();
    match kind {
        Kind::Ringkeeper(_) => settings,
        _ => settings.property(&format!("org.slf4j.simpleLogger.log.{LOGGER}"), "info"),
    }
}

/// Sends every kind of audited request from an authenticated client.
fn send_audited_requests(server: &Server) {
    let mut session = Session::open(server.address());
    let bob = Writer::new().int(0).string("digest").buffer(Some(b"bob:secret")).done();
    assert!(session.call(opcode::AUTH, &bob).is_ok());
    for (path, flags) in [
        ("/p", 0),
        ("/e", 1),
        ("/p/s", 2),
        ("/es", 3),
        ("/c", 4),
        ("/no/x", 0),
        ("/p", 0),
        ("/a\tb", 0),
    ] {
        let _ = session.create(path, b"", flags);
    }
    let ttl = Writer::new()
        .string("/t")
        .buffer(Some(b""))
        .open_acl()
        .int(5)
        .long(60_000)
        .done();
    assert!(session.call(opcode::CREATE_TTL, &ttl).is_ok());
    assert!(session.set("/p", b"x", -1).is_ok() && session.set("/p", b"x", 77).is_err());
    let acl = Writer::new()
        .string("/c")
        .int(2)
        .int(31)
        .string("world")
        .string("anyone");
    let acl = acl.int(5).string("ip").string("10.0.0.0/8").int(-1).done();
    assert!(session.call(opcode::SET_ACL, &acl).is_ok());
    assert!(session.delete("/t", -1).is_ok() && session.delete("/p", -1).is_err());
    let end = |multi: Writer| multi.int(-1).byte(1).int(-1).done();
    let create = |multi: Writer, path: &str| {
        multi
            .int(opcode::CREATE)
            .byte(0)
            .int(-1)
            .string(path)
            .buffer(Some(b""))
            .open_acl()
            .int(0)
    };
    let delete = |multi: Writer, path: &str| multi.int(opcode::DELETE).byte(0).int(-1).string(path).int(-1);
    let good = end(delete(create(create(Writer::new(), "/m1"), "/m2"), "/m1"));
    assert!(session.call(opcode::MULTI, &good).is_ok());
    let bad = end(delete(create(Writer::new(), "/m3"), "/none"));
    assert!(session.call(opcode::MULTI, &bad).is_ok());
    let _ = session.get("/p", false);
    session.close();
}

/// Returns the audit events in a log, without the fields that differ between runs.
fn events(text: &str) -> Vec<String> {
    let begin = |line: &str| line.find("session=0x").or_else(|| line.find("user="));
    let audited = text.lines().filter(|line| line.contains("Slf4jAuditLogger"));
    let event = |line: &str| {
        let level = ["INFO", "ERROR"]
            .into_iter()
            .find(|level| line.contains(level))
            .unwrap_or_default();
        let fields = line[begin(line).expect("each has a user")..].split('\t');
        let fields = fields.map(|field| {
            if field.starts_with("session=") {
                "session=…"
            } else {
                field
            }
        });
        format!("{level} {}", fields.collect::<Vec<_>>().join("\t"))
    };
    let mut events: Vec<String> = audited.map(event).collect();
    // A session's ephemeral znodes are deleted in no specified order.
    let is_of_end = |line: &String| line.contains("OnSessionClose");
    let first = events.iter().position(is_of_end).unwrap_or(events.len());
    let last = events.iter().rposition(is_of_end).map_or(first, |last| last + 1);
    events[first..last].sort();
    events
}

#[test]
fn audit_lines_match_zookeeper() {
    let ours = under_test();
    let theirs = Kind::ZooKeeper395;
    let [said, expected] = [&ours, &theirs].map(|kind| {
        let mut server = Server::start(kind, settings(kind));
        send_audited_requests(&server);
        until("both ephemerals are gone", || {
            server.log().matches("OnSessionClose").count() == 2
        });
        server.terminate();
        events(&server.log())
    });
    // ZooKeeper lists users in arbitrary order, and does not escape a tab in a path.
    let expected: Vec<String> = expected
        .iter()
        .map(|line| {
            line.replace("user=127.0.0.1,bob", "user=bob,127.0.0.1")
                .replace("/a\tb", "/a\\u0009b")
        })
        .collect();
    let said: Vec<String> = said
        .iter()
        .map(|line| line.replace("user=127.0.0.1,bob", "user=bob,127.0.0.1"))
        .collect();
    assert!(expected.len() > 20, "{expected:#?}");
    assert_eq!(said, expected);
}

/// The audit log has its own file, which is renamed while the server runs.
#[test]
fn a_file_can_be_rotated() {
    let directory = tempfile::TempDir::new().expect("a temporary directory can be made");
    let file = directory.path().join("audit.log");
    let old = directory.path().join("audit.log.1");
    let settings = settings(&under_test()).line("ringkeeper.audit.file", file.display());
    let settings = settings.line("ringkeeper.audit.digestUsers", false);
    let mut server = Server::start(&under_test(), settings);
    let mut session = Session::open(server.address());
    let admin = Writer::new().int(0).string("digest").buffer(Some(b"admin:x")).done();
    assert!(session.call(opcode::AUTH, &admin).is_ok());
    assert!(session.create("/before", b"", 0).is_ok());
    // The line is written before the reply is sent.
    assert!(fs::read_to_string(&file).is_ok_and(|text| text.contains("znode=/before\t")));
    fs::rename(&file, &old).expect("it is ours");
    server.send_signal("HUP");
    // The new file exists a moment before the server switches to it.
    let descriptors = format!("/proc/{}/fd", server.process_id().expect("it runs"));
    until("the old audit file is closed", || {
        let mut open = fs::read_dir(&descriptors).expect("it runs").flatten();
        !open.any(|entry| fs::read_link(entry.path()).is_ok_and(|path| path.ends_with("audit.log.1")))
    });
    assert!(session.create("/behind", b"", 0).is_ok());
    server.terminate();
    let [first, second] = [&old, &file].map(|file| events(&fs::read_to_string(file).expect("it is a file")));
    let operations = |events: &[String]| {
        let field = |event: &String| {
            event
                .split('\t')
                .find_map(|field| field.strip_prefix("operation=").map(str::to_owned))
        };
        events.iter().filter_map(field).collect::<Vec<_>>()
    };
    assert_eq!(operations(&first), ["serverStart", "create"]);
    assert!(first[1].contains("user=127.0.0.1\t"), "{first:?}");
    assert_eq!(operations(&second), ["create", "serverStop"]);
}
