//! `cli top` and `cli close-session`, and the server's handling of control requests.

use std::fs;

use serde_json::{Value, json};
use support::certificates::{Authority, LOOPBACK};
use support::client::Session;
use support::ensemble::Ensemble;
use support::proxy::Proxy;
use support::server::{self, free_address};
use support::transcript::Transcript;
use support::wire::{Writer, code, opcode};

use super::{
    BINARY, CONTROL_OP, anonymous, assert_expired, assert_fails, close_line, json, operate, settings, three, transfer,
};
use crate::{start, under_test};

/// Opens a session that sends more requests than any command does.
fn noisy_session(ensemble: &Ensemble, index: usize) -> Session {
    let mut session = ensemble.session(index);
    for _ in 0..100 {
        assert!(session.exists("/", false).is_ok());
    }
    session
}

fn status_request(member: i64) -> Vec<u8> {
    Writer::new().int(1).long(member).long(0).done()
}

#[test]
fn any_member_closes_a_global_or_local_session_of_any_member() {
    let ensemble = three(
        settings()
            .line("localSessionsEnabled", true)
            .line("localSessionsUpgradingEnabled", true),
    );
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    let mut bystander = ensemble.session(0);
    for server in ensemble.addresses().into_iter().chain([proxy.address()]) {
        for (owner, is_global) in (0..3).flat_map(|owner| [(owner, true), (owner, false)]) {
            let mut session = ensemble.session(owner);
            let paths = Vec::from_iter(is_global.then(|| session.create("/ephemeral", b"", 1).unwrap()));
            let line = close_line(&session);
            let preview = json(&operate(&ensemble, server, &format!("{line} --dry-run --json")));
            assert_eq!(
                (&preview["member"], &preview["ephemerals"]),
                (&json!(owner + 1), &json!(paths))
            );
            assert!(
                preview["address"].as_str().unwrap().starts_with("127.0.0.1:"),
                "{preview}"
            );
            session.sync();

            operate(&ensemble, server, &line).expect_success("close-session");
            assert_expired(&ensemble, owner, session);
            bystander.sync();
            assert_eq!(bystander.exists("/ephemeral", false).err(), Some(code::NO_NODE));
            assert_fails(&operate(&ensemble, server, &line), "there is no such session");
        }
    }
    ensemble.member(1).wait_for_log("closing a session on request");
}

#[test]
fn closing_a_session_needs_write_permission_on_the_configuration_and_is_audited() {
    let settings = server::Settings::new()
        .line("audit.enable", true)
        .property("jute.maxbuffer", 4096)
        .logged();
    let server = start(settings.property(
        "zookeeper.DigestAuthenticationProvider.superDigest",
        super::SUPER_DIGEST,
    ));
    let cli = |line: &str| anonymous(server.address(), line);
    let mut session = Session::open(server.address());
    for at in 0..10 {
        drop(session.create(&format!("/{at}{}", "x".repeat(1000)), b"", 1).unwrap());
    }
    let line = close_line(&session);
    let target = format!("operation=closeSession\ttarget={:#x}", session.id());
    let as_bob = format!("{line} --auth digest:bob:secret");
    for line in [&line, &as_bob, &format!("{line} --dry-run")] {
        assert_fails(&cli(line), "no permission to write /zookeeper/config");
    }
    server.wait_for_log(&format!("user=127.0.0.1,bob\tip=127.0.0.1\t{target}\tresult=failure"));
    for id in ["12", "0x", "0x0", "0x10000000000000000"] {
        assert_fails(&cli(&format!("cli close-session {id}")), "expected a session id");
    }

    let acl = "digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:rw";
    cli(&format!(
        "cli setAcl /zookeeper/config {acl} --auth digest:super:secret"
    ))
    .expect_success("setAcl");
    assert_eq!(session.call(CONTROL_OP, &status_request(-1)), Err(code::NO_AUTH));
    let closed = cli(&as_bob).expect_success("close-session").stdout;
    assert!(
        closed.contains("deleted: 10\n") && closed.ends_with("  and 6 more\n"),
        "{closed}"
    );
    server.wait_for_log(&format!("{target}\tresult=success"));
    assert!(session.connection().closes());
}

#[test]
fn top_lists_the_clients_of_all_members_and_names_those_that_it_cannot_ask() {
    let mut ensemble = three(
        settings()
            .line("enforce.auth.enabled", true)
            .line("enforce.auth.schemes", "digest"),
    );
    let leader = ensemble.wait_for_agreement();
    let via = ensemble.address((leader + 1) % 3);
    let other = (leader + 2) % 3;
    let sessions = [0, 1, 2].map(|index| ensemble.session(index));
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    for server in [via, ensemble.address(leader), proxy.address()] {
        let top = json(&operate(&ensemble, server, "cli top --json").expect_success("top"));
        assert_eq!(top["servers"].as_array().unwrap().len(), 3, "{top}");
        for (index, session) in sessions.iter().enumerate() {
            let is_its = |client: &&Value| client["session"] == format!("{:#x}", session.id());
            let listed = top["clients"].as_array().unwrap().iter().find(is_its);
            assert_eq!(listed.map(|client| &client["member"]), Some(&json!(index + 1)), "{top}");
        }
    }
    let stranger = anonymous(via, "cli top --json");
    assert_fails(&stranger, "the server requires authentication");
    assert_eq!(json(&stranger)["clients"], json!([]));

    ensemble.stop(other);
    let frozen = anonymous(via, "cli top --auth digest:super:secret");
    assert_fails(
        &frozen,
        &format!("cannot ask member {} (127.0.0.1): the member did not reply", other + 1),
    );
    ensemble.kill(other);
    assert_fails(
        &operate(&ensemble, via, "cli top"),
        &format!("member {} is down", other + 1),
    );
}

#[test]
fn control_requests_keep_their_order_and_are_limited() {
    let mut ensemble = three(settings());
    let leader = ensemble.wait_for_agreement();
    let other = (leader + 1) % 3;
    let mut session = ensemble.session(leader);
    for malformed in [&[][..], &[0, 0, 0, 9], &[0, 0, 0, 1, 0]] {
        assert_eq!(session.call(CONTROL_OP, malformed), Err(code::MARSHALLING_ERROR));
    }
    ensemble.stop(other);
    let frozen = status_request(other as i64 + 1);
    let create = Writer::new().string("/a").buffer(None).open_acl().int(0);
    let exists = Writer::new().string("/a").byte(0).done();
    session.send(CONTROL_OP, &frozen);
    session.send(opcode::EXISTS, &exists);
    session.send(opcode::CREATE, &create.done());
    assert_eq!(
        [(); 3].map(|()| session.receive_reply().unwrap().err),
        [code::OK, code::NO_NODE, code::OK]
    );

    let mut sessions: Vec<Session> = (0..17).map(|_| ensemble.session(leader)).collect();
    ensemble.wait_for("a refusal", |_| {
        for session in sessions.iter_mut() {
            _ = session.send(CONTROL_OP, &frozen);
        }
        let replies: Vec<Vec<u8>> = sessions
            .iter_mut()
            .map(|session| session.receive_reply().unwrap().body)
            .collect();
        replies
            .iter()
            .any(|reply| String::from_utf8_lossy(reply).contains("too many status requests"))
            .then_some(())
    });
}

#[test]
fn the_documented_search_for_a_noisy_client_works() {
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings());
    let lines: Vec<String> = (0..3).map(|index| ensemble.line(index)).collect();
    for index in 0..3 {
        let entries = lines.iter().filter_map(|line| line.split_once('='));
        ensemble.change_settings(index, |own| entries.fold(own, |own, (key, value)| own.line(key, value)));
        ensemble.spawn(index);
    }
    transfer(&ensemble, 0, 2);
    let mut noisy = noisy_session(&ensemble, 1);
    noisy.create("/worker-7", b"", 1).unwrap();
    noisy.get("/", false).unwrap();
    let mut transcript = Transcript::section(
        BINARY,
        "operating/troubleshooting.md",
        "Finding and stopping a noisy client",
    )
    .on(&ensemble)
    .alias("0x2000038a5f40003", format!("{:#x}", noisy.id()))
    .varying(r"\b(0x[0-9a-f]+|[0-9.]+)\b");
    transcript.repeat_next();
    transcript.repeat_next();
    transcript.finish();
    assert_expired(&ensemble, 1, noisy);
}

#[test]
fn a_sasl_user_or_a_certificate_can_have_the_permission() {
    let authority = Authority::new();
    let secure = free_address();
    authority.issue("server", "/CN=server", LOOPBACK);
    let path = |name: &str| authority.path(name).display().to_string();
    fs::write(
        path("logins"),
        "Server { a.DigestLoginModule required user_bob=\"pw\"; };\n",
    )
    .unwrap();
    let settings = server::Settings::new()
        .line("secureClientPort", secure.port())
        .line("secureClientPortAddress", secure.ip())
        .line("ringkeeper.loginFile", path("logins"))
        .property(
            "zookeeper.DigestAuthenticationProvider.superDigest",
            super::SUPER_DIGEST,
        );
    let server = start(
        authority
            .settings("ssl.", "server")
            .fold(settings, |all, (key, value)| all.line(&key, value)),
    );
    let set_acl = "cli setAcl /zookeeper/config sasl:bob:rw,x509:CN=server:rw --auth digest:super:secret";
    anonymous(server.address(), set_acl).expect_success("setAcl");
    let certificate = format!("--tls {} --tls-key {}", path("ca.pem"), path("server.pem"));
    for (address, credentials) in [(server.address(), "--auth sasl:bob:pw"), (secure, &*certificate)] {
        let mut session = Session::open(server.address());
        let top = anonymous(address, &format!("cli top {credentials}")).expect_success("top");
        assert!(top.stdout.contains(&format!("{:#x}", session.id())), "{top:?}");
        anonymous(address, &format!("{} {credentials}", close_line(&session))).expect_success("close-session");
        assert!(session.connection().closes());
    }
}
