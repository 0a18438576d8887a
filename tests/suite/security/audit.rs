//! The audit log, compared with a real ZooKeeper's: the same requests must produce the same lines.

use std::fs;

use support::client::Session;
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::{
    CONTAINER, EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT, PERSISTENT_SEQUENTIAL, PERSISTENT_WITH_TTL,
};
use support::wire::{self, ALL_PERMISSIONS, ANY_VERSION, Writer, opcode, record};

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

fn log_in(session: &mut Session, credentials: &str) {
    let auth_type = 0;
    let request = Writer::new().int(auth_type).string("digest").string(credentials);
    assert!(session.call(opcode::AUTH, &request.done()).is_ok());
}

/// Sends every kind of audited request from an authenticated client.
fn send_audited_requests(server: &Server) {
    const READ_AND_CREATE: i32 = 5;
    let mut session = Session::open(server.address());
    log_in(&mut session, "bob:secret");

    // Some of these fail.
    for (path, mode) in [
        ("/p", PERSISTENT),
        ("/e", EPHEMERAL),
        ("/p/s", PERSISTENT_SEQUENTIAL),
        ("/es", EPHEMERAL_SEQUENTIAL),
        ("/c", CONTAINER),
        ("/no/x", PERSISTENT),
        ("/p", PERSISTENT),
        ("/a\tb", PERSISTENT),
    ] {
        let _ = session.create(path, b"", mode);
    }
    let ttl_ms = 60_000;
    let ttl = Writer::new()
        .raw(&record::create("/t", b"", PERSISTENT_WITH_TTL))
        .long(ttl_ms);
    assert!(session.call(opcode::CREATE_TTL, &ttl.done()).is_ok());
    assert!(session.set("/p", b"x", ANY_VERSION).is_ok());
    let wrong_version = 77;
    assert!(session.set("/p", b"x", wrong_version).is_err());

    let acl_entries = 2;
    let acl = Writer::new().string("/c").int(acl_entries);
    let acl = acl.int(ALL_PERMISSIONS).string("world").string("anyone");
    let acl = acl.int(READ_AND_CREATE).string("ip").string("10.0.0.0/8");
    assert!(session.call(opcode::SET_ACL, &acl.int(ANY_VERSION).done()).is_ok());
    assert!(session.delete("/t", ANY_VERSION).is_ok());
    assert!(session.delete("/p", ANY_VERSION).is_err());

    let create = |path| (opcode::CREATE, record::create(path, b"", PERSISTENT));
    let delete = |path| (opcode::DELETE, record::delete(path, ANY_VERSION));
    let succeeding = wire::multi([create("/m1"), create("/m2"), delete("/m1")]);
    assert!(session.call(opcode::MULTI, &succeeding).is_ok());
    let failing = wire::multi([create("/m3"), delete("/none")]);
    assert!(session.call(opcode::MULTI, &failing).is_ok());

    // Reads are not audited.
    let _ = session.get("/p", false);
    session.close();
}

/// Returns the level and the fields of an audit line, without the session id.
fn parse_event(line: &str) -> String {
    let level = ["INFO", "ERROR"]
        .into_iter()
        .find(|level| line.contains(level))
        .unwrap_or_default();
    let start = line
        .find("session=0x")
        .or_else(|| line.find("user="))
        .expect("each has a user");
    let mut fields: Vec<&str> = line[start..].split('\t').collect();
    for field in &mut fields {
        if field.starts_with("session=") {
            *field = "session=…";
        }
    }
    format!("{level} {}", fields.join("\t"))
}

/// Returns the audit events in a log, without the fields that differ between runs.
fn parse_events(text: &str) -> Vec<String> {
    let audited = text.lines().filter(|line| line.contains("Slf4jAuditLogger"));
    let mut events: Vec<String> = audited.map(parse_event).collect();

    // A session's ephemeral znodes are deleted in no specified order.
    let is_of_session_close = |line: &String| line.contains("OnSessionClose");
    let first = events.iter().position(is_of_session_close);
    let last = events.iter().rposition(is_of_session_close);
    if let (Some(first), Some(last)) = (first, last) {
        events[first..=last].sort();
    }
    events
}

/// Sends the audited requests to a server of this kind, and returns its audit events.
fn audit_events_of(kind: &Kind) -> Vec<String> {
    let mut server = Server::start(kind, settings(kind));
    send_audited_requests(&server);
    until("both ephemerals are gone", || {
        server.log().matches("OnSessionClose").count() == 2
    });
    server.terminate();

    let mut events = parse_events(&server.log());
    for event in &mut events {
        // ZooKeeper lists users in arbitrary order.
        *event = event.replace("user=127.0.0.1,bob", "user=bob,127.0.0.1");
    }
    events
}

/// Returns the `operation` field of each event.
fn operations(events: &[String]) -> Vec<&str> {
    let fields = events.iter().flat_map(|event| event.split('\t'));
    fields.filter_map(|field| field.strip_prefix("operation=")).collect()
}

#[test]
#[ignore = "needs other programs"]
fn audit_lines_match_zookeeper() {
    let ours = audit_events_of(&under_test());
    let zookeeper = audit_events_of(&Kind::ZooKeeper395);

    // ZooKeeper does not escape a tab in a path.
    let expected: Vec<String> = zookeeper
        .iter()
        .map(|line| line.replace("/a\tb", "/a\\u0009b"))
        .collect();
    // Two empty logs would be equal too.
    assert!(expected.len() > 20, "{expected:#?}");
    assert_eq!(ours, expected);
}

/// The audit log has its own file, which is renamed while the server runs.
#[test]
fn a_file_can_be_rotated() {
    let directory = tempfile::TempDir::new().expect("a temporary directory can be made");
    let file = directory.path().join("audit.log");
    let rotated = directory.path().join("audit.log.1");
    let settings = settings(&under_test()).line("ringkeeper.audit.file", file.display());
    let settings = settings.line("ringkeeper.audit.digestUsers", false);
    let mut server = Server::start(&under_test(), settings);
    let mut session = Session::open(server.address());
    log_in(&mut session, "admin:x");
    assert!(session.create("/before", b"", PERSISTENT).is_ok());
    // The line is written before the reply is sent.
    assert!(fs::read_to_string(&file).is_ok_and(|text| text.contains("znode=/before\t")));

    fs::rename(&file, &rotated).expect("it is ours");
    server.send_signal("HUP");
    // The new file exists a moment before the server switches to it.
    let descriptors = format!("/proc/{}/fd", server.process_id().expect("it runs"));
    until("the old audit file is closed", || {
        let mut open = fs::read_dir(&descriptors).expect("it runs").flatten();
        !open.any(|entry| fs::read_link(entry.path()).is_ok_and(|path| path.ends_with("audit.log.1")))
    });
    assert!(session.create("/behind", b"", PERSISTENT).is_ok());
    server.terminate();

    let before_rotation = parse_events(&fs::read_to_string(&rotated).expect("it is a file"));
    let after_rotation = parse_events(&fs::read_to_string(&file).expect("it is a file"));
    assert_eq!(operations(&before_rotation), ["serverStart", "create"]);
    assert!(before_rotation[1].contains("user=127.0.0.1\t"), "{before_rotation:?}");
    assert_eq!(operations(&after_rotation), ["create", "serverStop"]);
}

/// Returns the number of the server's system calls that have written to a file or a pipe.
fn write_calls(server: &Server) -> usize {
    let io = fs::read_to_string(format!("/proc/{}/io", server.process_id().expect("it runs"))).expect("it runs");
    let calls = io.lines().find_map(|line| line.strip_prefix("syscw: "));
    calls.and_then(|calls| calls.parse().ok()).expect("the kernel counts")
}

/// Regression: in the server's log, each line was formatted and written by itself, which tripled the cost of a write.
#[test]
fn the_lines_of_a_turn_share_system_calls_and_have_the_format_of_the_log() {
    const LINES: usize = 2000;
    for format in ["text", "json"] {
        let settings = settings(&under_test()).environment("RINGKEEPER_LOG_FORMAT", format);
        let server = Server::start(&under_test(), settings);
        let mut session = Session::open(server.address());
        let mut paths: Vec<String> = (0..LINES).map(|number| format!("/\"a\\{number}")).collect();
        paths[LINES / 2].push('\u{e9}');
        let create = |path: &String| (opcode::CREATE, record::create(path, b"", PERSISTENT));

        let calls_before = write_calls(&server);
        let multi = wire::multi(paths.iter().map(create));
        assert!(session.call(opcode::MULTI, &multi).is_ok());
        until("all lines are written", || {
            let log = server.log();
            log.ends_with('\n') && log.matches("operation=create").count() == LINES
        });
        let calls = write_calls(&server) - calls_before;
        assert!(calls < LINES / 2, "{calls} calls");

        let log = server.log();
        let lines = log.lines().filter(|line| line.contains("operation=create"));
        for (line, path) in lines.zip(&paths) {
            let message = message_of(line, format);
            assert!(message.starts_with("session=0x"), "{line}");
            let end = format!("\tznode={path}\tznode_type=persistent\tresult=success");
            assert!(message.ends_with(&end), "{line}");
        }
    }
}

/// Checks the level and the target of an audit line in the server's log, and returns its message.
fn message_of(line: &str, format: &str) -> String {
    if format == "text" {
        let (_time, message) = line.split_once(&format!(" INFO {LOGGER}: ")).expect("it has a header");
        return message.to_owned();
    }
    let object: serde_json::Value = serde_json::from_str(line).expect("it is JSON");
    assert_eq!(object["level"], "INFO");
    assert_eq!(object["target"], LOGGER);
    object["message"].as_str().expect("it is a string").to_owned()
}
