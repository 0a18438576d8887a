//! `cli top` and `cli close-session`, and the server's handling of control requests.

use std::net::SocketAddr;
use std::{fs, thread};

use proto::record::NO_WATCH;
use serde_json::json;
use support::certificates::{Authority, LOOPBACK};
use support::client::Session;
use support::ensemble::Ensemble;
use support::proxy::Proxy;
use support::server::{self, free_address};
use support::transcript::Transcript;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{Writer, code, opcode, record};

use super::{
    BINARY, CONTROL_OP, SUPER_DIGEST, assert_expired, close_line, json, run_against, run_as_super, settings,
    start_ensemble, transfer,
};
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::{start, under_test};

/// Opens a session that sends more requests than any command does.
fn noisy_session(ensemble: &Ensemble, index: usize) -> Session {
    let mut session = ensemble.session(index);
    for _ in 0..100 {
        assert!(session.exists("/", NO_WATCH).is_ok());
    }
    session
}

/// Encodes a control request for the status of the member with this server id.
fn status_request(member: i64) -> Vec<u8> {
    const STATUS: i32 = 1;
    /// Selects the busiest connections instead of one session.
    const NO_SESSION: i64 = 0;
    Writer::new().int(STATUS).long(member).long(NO_SESSION).done()
}

/// Opens a session with these ephemeral znodes on the member `owner`. Previews and then closes that session with a
/// command that connects to `server`, and returns the command line.
fn close_new_session(ensemble: &Ensemble, server: SocketAddr, owner: usize, ephemerals: &[&str]) -> String {
    let mut session = ensemble.session(owner);
    for path in ephemerals {
        session
            .create(path, b"", EPHEMERAL)
            .expect("the previous one was deleted");
    }
    let line = close_line(&session);

    let preview = json(&run_as_super(ensemble, server, &format!("{line} --dry-run --json")));
    assert_eq!(preview["member"], json!(owner + 1));
    assert_eq!(preview["ephemerals"], json!(ephemerals));
    let address = preview["address"].as_str().expect("the preview has an address");
    assert!(address.starts_with("127.0.0.1:"), "{preview}");
    // The dry run has left the session open.
    session.sync();

    run_as_super(ensemble, server, &line).expect_success("close-session");
    assert_expired(ensemble, owner, session);
    line
}

#[test]
fn any_member_closes_a_global_or_local_session_of_any_member() {
    let settings = settings()
        .line("localSessionsEnabled", true)
        .line("localSessionsUpgradingEnabled", true);
    let ensemble = start_ensemble(settings);
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    let mut bystander = ensemble.session(0);
    let mut servers = ensemble.addresses();
    servers.push(proxy.address());

    for server in servers {
        for owner in 0..3 {
            // An ephemeral znode makes a session global. Without one, it stays local.
            for ephemerals in [&["/ephemeral"][..], &[]] {
                let line = close_new_session(&ensemble, server, owner, ephemerals);
                bystander.sync();
                assert_eq!(bystander.exists("/ephemeral", NO_WATCH).err(), Some(code::NO_NODE));
                assert_refused(&run_as_super(&ensemble, server, &line), "there is no such session");
            }
        }
    }
    ensemble.member(1).wait_for_log("closing a session on request");
}

#[test]
fn closing_a_session_needs_write_permission_on_the_configuration_and_is_audited() {
    let settings = server::Settings::new()
        .line("audit.enable", true)
        .property("jute.maxbuffer", 4096)
        .logged()
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    let server = start(settings);
    let cli = |line: &str| run_against(server.address(), line);

    let mut session = Session::open(server.address());
    for number in 0..10 {
        let long_path = format!("/{number}{}", "x".repeat(1000));
        session.create(&long_path, b"", EPHEMERAL).unwrap();
    }

    let line = close_line(&session);
    let target = format!("operation=closeSession\ttarget={:#x}", session.id());
    let as_bob = format!("{line} --auth digest:bob:secret");
    for line in [&line, &as_bob, &format!("{line} --dry-run")] {
        assert_refused(&cli(line), "no permission to write /zookeeper/config");
    }
    server.wait_for_log(&format!("user=127.0.0.1,bob\tip=127.0.0.1\t{target}\tresult=failure"));

    for id in ["12", "0x", "0x0", "0x10000000000000000"] {
        assert_refused(&cli(&format!("cli close-session {id}")), "expected a session id");
    }

    // Only bob keeps any permission, so an anonymous session may no longer even read a status.
    let acl = "digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:rw";
    let grant = format!("cli setAcl /zookeeper/config {acl} --auth digest:super:secret");
    cli(&grant).expect_success("setAcl");
    assert_eq!(session.call(CONTROL_OP, &status_request(-1)), Err(code::NO_AUTH));

    let closed = cli(&as_bob).expect_success("close-session").stdout;
    assert_contains(&closed, "deleted: 10\n");
    // Only four of the ten long paths fit into a reply of 4096 bytes.
    assert!(closed.ends_with("  and 6 more\n"), "{closed}");
    server.wait_for_log(&format!("{target}\tresult=success"));
    assert!(session.connection().closes());
}

#[test]
fn top_lists_the_clients_of_all_members_and_names_those_that_it_cannot_ask() {
    let settings = settings()
        .line("enforce.auth.enabled", true)
        .line("enforce.auth.schemes", "digest");
    let mut ensemble = start_ensemble(settings);
    let leader = ensemble.wait_for_agreement();
    let via = ensemble.address((leader + 1) % 3);
    let other = (leader + 2) % 3;

    let sessions = [0, 1, 2].map(|index| ensemble.session(index));
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    for server in [via, ensemble.address(leader), proxy.address()] {
        let top = json(&run_as_super(&ensemble, server, "cli top --json").expect_success("top"));
        assert_eq!(top["servers"].as_array().unwrap().len(), 3, "{top}");
        for (index, session) in sessions.iter().enumerate() {
            let id = format!("{:#x}", session.id());
            let clients = top["clients"].as_array().unwrap();
            let listed = clients.iter().find(|client| client["session"] == id);
            assert_eq!(listed.map(|client| &client["member"]), Some(&json!(index + 1)), "{top}");
        }
    }

    let unauthenticated = run_against(via, "cli top --json");
    assert_refused(&unauthenticated, "the server requires authentication");
    assert_eq!(json(&unauthenticated)["clients"], json!([]));

    ensemble.stop(other);
    let frozen = run_against(via, "cli top --auth digest:super:secret");
    let cause = format!("cannot ask member {} (127.0.0.1): the member did not reply", other + 1);
    assert_refused(&frozen, &cause);

    ensemble.kill(other);
    let refused = run_as_super(&ensemble, via, "cli top");
    assert_refused(&refused, &format!("member {} is down", other + 1));
}

#[test]
fn control_requests_keep_their_order_and_are_limited() {
    let mut ensemble = start_ensemble(settings());
    let leader = ensemble.wait_for_agreement();
    let other = (leader + 1) % 3;
    let mut session = ensemble.session(leader);

    let unknown_kind = [0, 0, 0, 9];
    let truncated_status = [0, 0, 0, 1, 0];
    for malformed in [&[][..], &unknown_kind, &truncated_status] {
        assert_eq!(session.call(CONTROL_OP, malformed), Err(code::MARSHALLING_ERROR));
    }

    // The status request waits for the frozen member. The two requests after it must be executed and answered in order.
    ensemble.stop(other);
    let frozen = status_request(other as i64 + 1);
    let create = Writer::new().string("/a").buffer(None).open_acl().int(PERSISTENT);
    session.send(CONTROL_OP, &frozen);
    session.send(opcode::EXISTS, &record::read("/a", NO_WATCH));
    session.send(opcode::CREATE, &create.done());
    for expected in [code::OK, code::NO_NODE, code::OK] {
        assert_eq!(session.receive_reply().unwrap().err, expected);
    }

    assert_waiting_status_requests_are_limited(&ensemble, leader, &frozen);
}

/// Sends `request`, which waits for a frozen member, on too many sessions of the member `via`. Waits for a refusal.
fn assert_waiting_status_requests_are_limited(ensemble: &Ensemble, via: usize, request: &[u8]) {
    /// The number of status requests that may wait at once.
    const WAITING_MAX: usize = 16;
    let mut sessions: Vec<Session> = (0..=WAITING_MAX).map(|_| ensemble.session(via)).collect();
    ensemble.wait_for("a refusal", |_| {
        for session in &mut sessions {
            session.send(CONTROL_OP, request);
        }

        let mut was_refused = false;
        for session in &mut sessions {
            let reply = session.receive_reply().expect("the member replies");
            if String::from_utf8_lossy(&reply.body).contains("too many status requests") {
                was_refused = true;
            }
        }
        was_refused.then_some(())
    });
}

#[test]
fn the_documented_search_for_a_noisy_client_works() {
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings());
    // Give every member the `server.N` line of each member, as on the page.
    let lines: Vec<String> = (0..3).map(|index| ensemble.line(index)).collect();
    for index in 0..3 {
        for (key, value) in lines.iter().filter_map(|line| line.split_once('=')) {
            ensemble.change_settings(index, |settings| settings.line(key, value));
        }
        ensemble.spawn(index);
    }

    transfer(&ensemble, 0, 2);
    let mut noisy = noisy_session(&ensemble, 1);
    noisy.create("/worker-7", b"", EPHEMERAL).unwrap();
    noisy.get("/", NO_WATCH).unwrap();

    let section = "Finding and stopping a noisy client";
    let mut transcript = Transcript::section(BINARY, "operating/troubleshooting.md", section)
        .on(&ensemble)
        .alias("0x2000038a5f40003", format!("{:#x}", noisy.id()))
        .varying(r"\b(0x[0-9a-f]+|[0-9.]+( [KM]?i?B)?)\b");
    thread::scope(|scope| {
        let top = scope.spawn(|| transcript.repeat_next());
        while !top.is_finished() {
            noisy.get("/", NO_WATCH).unwrap();
        }
    });
    transcript.repeat_next();
    transcript.finish();

    assert_expired(&ensemble, 1, noisy);
}

#[test]
#[ignore = "needs other programs"]
fn a_sasl_user_or_a_certificate_can_have_the_permission() {
    let authority = Authority::new();
    let secure = free_address();
    authority.issue("server", "/CN=server", LOOPBACK);
    let path = |name: &str| authority.path(name).display().to_string();
    let logins = "Server { a.DigestLoginModule required user_bob=\"pw\"; };\n";
    fs::write(path("logins"), logins).unwrap();

    let mut settings = server::Settings::new()
        .line("secureClientPort", secure.port())
        .line("secureClientPortAddress", secure.ip())
        .line("ringkeeper.loginFile", path("logins"))
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    for (key, value) in authority.settings("ssl.", "server") {
        settings = settings.line(&key, value);
    }
    let server = start(settings);

    let set_acl = "cli setAcl /zookeeper/config sasl:bob:rw,x509:CN=server:rw --auth digest:super:secret";
    run_against(server.address(), set_acl).expect_success("setAcl");

    let certificate = format!("--tls {} --tls-key {}", path("ca.pem"), path("server.pem"));
    let with_sasl = (server.address(), "--auth sasl:bob:pw", ["bob", "no"]);
    let with_certificate = (secure, &*certificate, ["CN=server", "yes"]);
    for (address, credentials, user_and_tls) in [with_sasl, with_certificate] {
        let mut session = Session::open(server.address());
        let top = run_against(address, &format!("cli top {credentials}")).expect_success("top");
        assert_contains(&top.stdout, &format!("{:#x}", session.id()));
        let words: Vec<&str> = top.stdout.split_whitespace().collect();
        assert!(words.windows(2).any(|cells| cells == user_and_tls), "{top:?}");
        run_against(address, &format!("{} {credentials}", close_line(&session))).expect_success("close-session");
        assert!(session.connection().closes());
    }
}
