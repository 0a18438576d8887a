//! A quota can be set, read, watched or removed only by a client that may read its target.

use support::client::Session;
use support::four_letter::ask;
use support::http::{as_text, get, get_without_proof};
use support::server::{Server, Settings, free_address};
use support::wire::code::{NO_AUTH, QUOTA_EXCEEDED};
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ALL_PERMISSIONS, ANY_VERSION, Reader, Writer, opcode, record};

use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::ringkeeper;
use crate::start;

const QUOTA: &str = "/zookeeper/quota/vault";
const LIMITS: &str = "/zookeeper/quota/vault/zookeeper_limits";
const STATS: &str = "/zookeeper/quota/vault/zookeeper_stats";
const BOB: &str = "digest:bob:pw";

// The opcodes of ClickHouse Keeper's extensions.
const CHECK_NOT_EXISTS: i32 = 501;
const CREATE_IF_NOT_EXISTS: i32 = 502;
const REMOVE_RECURSIVE: i32 = 503;
/// The mode of an addWatch for a whole subtree.
const RECURSIVE: i32 = 1;

fn cli_as(auth: &str, server: &Server, line: &str) -> String {
    let connect = server.connect_string();
    let mut words = vec!["cli", "--server", &connect, "--auth", auth];
    words.extend(line.split(' '));
    ringkeeper(&words, None).expect_success(line).stdout
}

fn open_as_bob(server: &Server) -> Session {
    let mut bob = Session::open(server.address());
    let auth = Writer::new().int(0).string("digest").string("bob:pw");
    bob.call(opcode::AUTH, &auth.done()).expect("the password is accepted");
    bob
}

/// Starts a server with a quota on `/vault`, which bob then protects.
fn start_with_quota(settings: Settings) -> Server {
    let server = start(settings);
    for line in [
        "create /vault 12345",
        "setquota -n 7 /vault",
        "setAcl /vault auth::cdrwa",
    ] {
        cli_as(BOB, &server, line);
    }
    server
}

/// Returns the error code in the first result of a multi or a multiRead.
fn first_code(reply: &[u8]) -> i32 {
    let mut reader = Reader::new(reply);
    let _opcode = reader.int();
    let _is_end = reader.byte();
    reader.int().expect("the reply has a header")
}

/// Regression: any client measured a protected subtree, and blocked its writes.
#[test]
fn a_stranger_cannot_set_a_quota_on_a_protected_subtree() {
    let server = start(Settings::new().line("enforceQuota", true));
    cli_as(BOB, &server, "create /vault 12345 auth::cdrwa");
    let mut stranger = Session::open(server.address());
    for quota in [QUOTA, "/zookeeper/quota/vault/future"] {
        stranger.create(quota, b"", PERSISTENT).expect("the parent is open");
        for name in ["zookeeper_limits", "zookeeper_stats"] {
            let created = stranger.create(&format!("{quota}/{name}"), b"countHardLimit=0", PERSISTENT);
            assert_eq!(created, Err(NO_AUTH), "{quota}/{name}");
        }
    }
    cli_as(BOB, &server, "create /vault/future");
}

#[test]
fn no_request_of_a_stranger_reaches_an_existing_quota() {
    let server = start_with_quota(Settings::new().line("ringkeeper.keeperExtensions", "all"));
    let mut stranger = Session::open(server.address());
    stranger.get("/keeper/feature_flags", false).expect("it has extensions");

    for path in [LIMITS, STATS] {
        let with_path = || Writer::new().string(path);
        let with_version = || with_path().int(ANY_VERSION).done();
        let set = with_path().buffer(Some(b"count=1")).int(ANY_VERSION).done();
        let writes = [(opcode::SET_DATA, set), (opcode::DELETE, with_version())];
        let others = [
            (opcode::EXISTS, record::read(path, false)),
            (opcode::GET_DATA, record::read(path, false)),
            (opcode::GET_CHILDREN2, record::read(path, false)),
            (opcode::GET_ACL, with_path().done()),
            (opcode::SET_ACL, with_path().open_acl().int(ANY_VERSION).done()),
            (CHECK_NOT_EXISTS, with_version()),
            (CREATE_IF_NOT_EXISTS, record::create(path, b"", PERSISTENT)),
            (REMOVE_RECURSIVE, Writer::new().string(QUOTA).int(-1).done()),
        ];
        for (op, request) in writes.iter().chain(&others) {
            assert_eq!(stranger.call(*op, request), Err(NO_AUTH), "{op} on {path}");
        }

        for op in writes.into_iter().chain([(opcode::CHECK, with_version())]) {
            let code = stranger
                .call(opcode::MULTI, &wire::multi([op.clone()]))
                .map_or_else(|code| code, |reply| first_code(&reply));
            assert_eq!(code, NO_AUTH, "{op:?}");
        }
        // The longer one is answered in slices.
        for count in [1, 1000] {
            let reads = wire::multi(vec![(opcode::GET_DATA, record::read(path, false)); count]);
            let reply = stranger.call(opcode::MULTI_READ, &reads).expect("it serves");
            assert_eq!(first_code(&reply), NO_AUTH, "{count} reads of {path}");
        }
    }
    assert_contains(&cli_as(BOB, &server, "listquota /vault"), "count=1,bytes=5");
}

#[test]
fn only_readers_of_the_target_are_notified_of_a_quota() {
    let server = start_with_quota(Settings::new());
    let mut stranger = Session::open(server.address());
    let mut bob = open_as_bob(&server);
    let watch = Writer::new().string("/zookeeper").int(RECURSIVE).done();
    for session in [&mut stranger, &mut bob] {
        session.call(opcode::ADD_WATCH, &watch).expect("it serves");
    }

    // The events of a large transaction are encoded once for all watchers.
    let set = |path| {
        let request = Writer::new().string(path).buffer(Some(b"count=9"));
        (opcode::SET_DATA, request.int(ANY_VERSION).done())
    };
    for pairs in [1, 500] {
        let sets = wire::multi((0..pairs).flat_map(|_| [set(QUOTA), set(LIMITS)]));
        bob.call(opcode::MULTI, &sets).expect("bob may read the target");
    }
    bob.delete(STATS, ANY_VERSION).expect("bob may read the target");

    stranger.sync();
    bob.sync();
    assert!(stranger.events.iter().all(|event| event.path == QUOTA));
    assert_eq!(stranger.events.len(), 501);
    assert_eq!(bob.events.len(), 2 * 501 + 1);
}

#[test]
fn metrics_include_only_the_quotas_that_the_caller_may_read() {
    let admin = free_address();
    let server = start_with_quota(Settings::new().admin_port(admin));
    cli_as(BOB, &server, "create /open");
    cli_as(BOB, &server, "setquota -n 7 /open");

    let mntr = ask(server.address(), "mntr").unwrap();
    for text in [mntr, get(admin, "/commands/monitor").1] {
        assert_contains(&text, "open_quota_bytes_usage");
        assert_lacks(&text, "vault_quota");
    }
    let usage = r#"quota_bytes_usage_per_namespace{key="vault",} 5"#;
    assert_lacks(&get(admin, "/metrics").1, usage);
    assert_contains(&as_text(get_without_proof(admin, "/metrics", "digest bob:pw")).1, usage);
}

/// A tenant may read neither the parent of its subtree, nor the other tenants' subtrees.
#[test]
fn a_tenant_manages_its_quota_below_a_protected_parent() {
    let server = start(Settings::new().line("enforceQuota", true));
    let mut session = Session::open(server.address());
    let acl_entries = 1;
    let all_but_read = ALL_PERMISSIONS - 1;
    let create = Writer::new().string("/tenants").buffer(None).int(acl_entries);
    let create = create.int(all_but_read).string("world").string("anyone");
    session.call(opcode::CREATE, &create.int(PERSISTENT).done()).unwrap();

    for (auth, path) in [("digest:amy:pw", "/tenants/amy"), (BOB, "/tenants/bob")] {
        cli_as(auth, &server, &format!("create {path} 1 auth::cdrwa"));
        cli_as(auth, &server, &format!("setquota -N 1 {path}"));
    }
    let mut bob = open_as_bob(&server);
    assert_eq!(bob.create("/tenants/bob/a", b"", PERSISTENT), Err(QUOTA_EXCEEDED));
    assert_contains(&cli_as(BOB, &server, "listquota /tenants/bob"), "count=1,bytes=1");
    cli_as(BOB, &server, "delquota /tenants/bob");
    bob.create("/tenants/bob/a", b"", PERSISTENT)
        .expect("the quota is gone");
}
