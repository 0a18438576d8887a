//! What `cli top` lists, hides and leaves out.

use std::time::Instant;

use serde_json::Value;
use support::client::Session;
use support::ensemble::LIMIT;
use support::four_letter::ask;
use support::server::Settings;

use super::{SUPER_DIGEST, json, run_against, run_as_super, settings, start_ensemble};
use crate::clients::watch_flag::NO_WATCH;
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::start;

fn rows<'v>(top: &'v Value, table: &str) -> &'v [Value] {
    top[table].as_array().expect("it is a table")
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

    // `top` ranks clients by their average rate since they connected. The new client sends fewer requests than the old
    // ones did, but their rates fall while they are almost idle, so it must eventually appear in the list.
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
