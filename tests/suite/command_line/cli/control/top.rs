//! What `cli top` lists, hides and leaves out.

use std::thread;
use std::time::Instant;

use proto::record::NO_WATCH;
use serde_json::Value;
use support::client::Session;
use support::ensemble::LIMIT;
use support::four_letter::ask;
use support::server::Settings;
use support::wire::{ANY_VERSION, Writer, opcode};

use super::{SUPER_DIGEST, json, run_against, run_as_super, settings, start_ensemble};
use crate::command_line::assertions::{assert_contains, assert_lacks, assert_refused};
use crate::start;

fn rows<'v>(top: &'v Value, table: &str) -> &'v [Value] {
    top[table].as_array().expect("it is a table")
}

/// Regression: clients were ranked only by their requests, and the first tables had no rates.
#[test]
fn a_client_with_few_large_requests_is_listed_first_with_current_figures() {
    const VALUE_LEN: usize = 900_000;
    let server = start(Settings::new());
    let address = server.address();
    let mut others: Vec<Session> = (0..12).map(|_| Session::open(server.address())).collect();
    let mut writer = Session::open(server.address());
    let value = vec![0; VALUE_LEN];

    // A busy host may complete no write between the two rounds.
    let top = support::wait::value("a write between the rounds", || {
        let top = thread::scope(|scope| {
            let top = scope.spawn(|| json(&run_against(address, "cli top --json")));
            while !top.is_finished() {
                writer.set("/", &value, ANY_VERSION).unwrap();
                for other in &mut others {
                    other.exists("/", NO_WATCH).unwrap();
                    other.exists("/", NO_WATCH).unwrap();
                }
            }
            top.join().unwrap()
        });
        let has_writes = top["servers"][0]["write_latency_ms"].as_f64() > Some(0.0);
        (has_writes && top["clients"][0]["latency_ms"].is_number()).then_some(top)
    });

    let first = &top["clients"][0];
    assert_eq!(first["session"], format!("{:#x}", writer.id()), "{top}");
    assert_eq!(first["tls"], false, "{top}");
    let values_per_s = first["bytes_per_s"].as_f64().unwrap() / VALUE_LEN as f64;
    let requests_per_s = first["requests_per_s"].as_f64().unwrap();
    // The rate of requests is rounded to a whole number.
    assert!(
        (values_per_s - requests_per_s).abs() <= 0.5 + requests_per_s / 100.0,
        "{top}"
    );

    // The writes have ended, and no longer count.
    let top = json(&run_against(server.address(), "cli top --json -d 100ms"));
    assert_eq!(top["servers"][0]["write_latency_ms"], Value::Null, "{top}");
}

#[test]
fn users_need_write_permission_and_never_include_a_password() {
    let settings = Settings::new().line("4lw.commands.whitelist", "srvr,cons");
    let server = start(settings.property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST));
    let log_in = |credentials: &str| {
        let mut session = Session::open(server.address());
        let auth = Writer::new().int(0).string("digest").string(credentials);
        session.call(opcode::AUTH, &auth.done()).unwrap();
        session
    };
    let sessions = ["alice:hunter2", "hunter2", "a\n\x1b[2J(sid=1,\":pw"].map(log_in);

    let as_super = "cli top -d 100ms --auth digest:super:secret";
    let top = json(&run_against(server.address(), &format!("{as_super} --json")));
    for (session, user) in sessions.iter().zip(["alice", "", "a\n\x1b[2J(sid=1,\""]) {
        let id = format!("{:#x}", session.id());
        let row = rows(&top, "clients").iter().find(|row| row["session"] == id);
        assert_eq!(row.unwrap()["user"], user, "{top}");
    }
    let text = run_against(server.address(), as_super).expect_success("top").stdout;
    assert_contains(&text, " alice ");
    assert_lacks(&text, "hunter2");
    assert_lacks(&text, "\x1b");

    let anonymous = run_against(server.address(), "cli top -d 100ms").expect_success("top");
    assert_contains(&anonymous.stdout, "Users are hidden");
    assert_lacks(&anonymous.stdout, "alice");
    assert_lacks(&ask(server.address(), "cons").unwrap(), "alice");
}

#[test]
fn ids_of_sessions_with_computed_passwords_need_write_permission_or_cons() {
    let as_super = " --auth digest:super:secret";
    for (passwords, whitelist, options, is_shown) in [
        ("secret", "srvr", "", true),
        ("computed", "srvr", "", false),
        ("computed", "srvr", as_super, true),
        ("computed", "srvr,cons", "", true),
    ] {
        let settings = Settings::new()
            .line("4lw.commands.whitelist", whitelist)
            .line("ringkeeper.sessionPasswords", passwords);
        let server = start(settings.property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST));
        let session = Session::open(server.address());

        let top = run_against(server.address(), &format!("cli top{options}"))
            .expect_success("top")
            .stdout;
        assert_eq!(top.contains(&format!("{:#x}", session.id())), is_shown, "{top}");
        assert_eq!(top.contains("Session ids are hidden"), !is_shown, "{top}");

        // Two names for one server must not list it twice.
        let both = format!("{},localhost:{}", server.address(), server.address().port());
        let top = json(&run_against(both, &format!("cli top --json{options}")));
        assert_eq!(rows(&top, "servers").len(), 1, "{top}");
        for client in rows(&top, "clients") {
            assert_eq!(client["session"].is_null(), !is_shown, "{top}");
        }
    }
}

#[test]
fn a_new_busy_client_is_listed_although_the_list_is_cut() {
    let settings = Settings::new()
        .property("jute.maxbuffer", 2048)
        .property("zookeeper.skipACL", "yes");
    let server = start(settings);

    let open_busy_session = |requests: usize| {
        let mut session = Session::open(server.address());
        for _ in 0..requests {
            assert!(session.exists("/", NO_WATCH).is_ok());
        }
        session
    };

    let mut old: Vec<Session> = (0..20).map(|_| open_busy_session(100)).collect();
    let deadline = Instant::now() + LIMIT;

    // Idle clients are ranked by their average rate since they connected. The new client sends fewer requests than the
    // old ones did, but their rates fall while they are almost idle, so it must eventually appear in the list.
    loop {
        for session in &mut old {
            session.sync();
        }
        let new = open_busy_session(90);
        let top = run_against(server.address(), "cli top").expect_success("top").stdout;
        assert_contains(&top, "busiest connections, and left out");

        if top.contains(&format!("{:#x}", new.id())) {
            break;
        }
        assert!(Instant::now() < deadline, "{top}");
        new.close();
    }
}

#[test]
fn each_server_is_listed_once_with_its_true_mode() {
    let settings = settings()
        .line("reconfigEnabled", true)
        .line("readonlymode.enabled", true);
    let mut ensemble = start_ensemble(settings);
    let leader = ensemble.wait_for_agreement();
    let removed = (leader + 1) % 3;
    let kept = (leader + 2) % 3;
    let server = ensemble.address(removed);

    let two_names = format!("{server},localhost:{}", server.port());
    let top = json(&run_against(two_names, "cli top --json"));
    assert_eq!(rows(&top, "servers").len(), 3, "{top}");

    run_as_super(&ensemble, server, &format!("reconfig --remove {}", removed + 1)).expect_success("reconfig");
    let mode = || json(&run_as_super(&ensemble, server, "cli top --json"))["servers"][0]["mode"].clone();
    ensemble.wait_for("non-member", |_| (mode() == "non-member").then_some(()));

    ensemble.kill(leader);
    let server = ensemble.address(kept);
    ensemble.wait_for("read-only mode", |_| {
        ask(server, "srvr").ok().filter(|text| text.contains("Mode: read-only"))
    });
    assert_refused(&run_against(server, "cli top"), "it has no leader");
}
