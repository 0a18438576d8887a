//! No password reaches the log or the web page's warnings, even if a user types it in the wrong place.

use serde_json::json;
use support::client::Session;
use support::http::{get, get_without_proof};
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, opcode};

use super::{CONFIG, Caller, SUPER_AUTH, SUPER_LOGIN, admin_settings, cli};
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::start;

const PASSWORD: &str = "hunter2";
/// Credentials that consist of the password alone. A browser appends the colon.
const WITHOUT_USER: [&str; 2] = ["hunter2", "hunter2:"];
/// A password that contains a colon, or one that is swapped with its user.
const SWAPPED: &str = "hunter2:bob";

/// Returns a session that has sent an auth packet, whatever its result.
fn authenticate(server: &Server, scheme: &str, credentials: &str) -> Session {
    let mut session = Session::open(server.address());
    let auth = Writer::new().int(0).string(scheme).string(credentials);
    let _ = session.try_call(opcode::AUTH, &auth.done());
    session
}

/// Regression: the name of a user was all text before the first colon, and every visitor of the page saw it.
#[test]
fn a_misplaced_password_is_in_no_warning_and_no_log_line() {
    for credentials in WITHOUT_USER.into_iter().chain([SWAPPED]) {
        // Each case needs its own server, because the log omits repeated warnings.
        let admin = free_address();
        let settings = admin_settings(admin)
            .line("ringkeeper.page.writable", true)
            .line("4lw.commands.whitelist", "srvr");
        let server = start(settings);

        let what = json!({ "delete": { "version": 0 } });
        let change = json!({ "path": "/missing", "czxid": "0x1", "user": credentials, "what": what });
        Caller::default().send(admin, "POST /page/change", &change.to_string());
        Caller::browser(credentials).send(admin, "GET /commands/stat_reset", "");
        Caller::with_auth(&format!("digest {credentials}")).send(admin, "GET /commands/snapshot", "");
        Caller::with_auth(&format!("sasl {credentials}")).send(admin, "GET /log", "");
        authenticate(&server, credentials, "digest");
        server.wait_for_log("authentication failed");

        let (_, warnings) = get(admin, "/page/warnings");
        for text in [warnings, server.log()] {
            assert_contains(&text, "change from the web page failed");
            assert_contains(&text, "request rejected");
            assert_contains(&text, "snapshot request failed");
            assert_lacks(&text, PASSWORD);
        }
    }
}

#[test]
fn the_log_names_a_digest_user_whose_password_the_server_knows() {
    let admin = free_address();
    let server = start(admin_settings(admin));
    let acl = "world:anyone:r,digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:w";
    cli(&server, &["--auth", SUPER_LOGIN, "setAcl", CONFIG, acl]);

    for (auth, user) in [("digest bob:pw", "digest:bob"), (SUPER_AUTH, "super,digest:super")] {
        assert_eq!(get_without_proof(admin, "/log?after=0x0", auth).0, 200);
        server.wait_for_log(&format!("user=\"{user},127.0.0.1\""));
    }
}

#[test]
fn the_audit_log_has_no_password() {
    let admin = free_address();
    let server = start(Settings::new().admin_port(admin).line("audit.enable", true).logged());
    for credentials in WITHOUT_USER {
        let mut session = authenticate(&server, "digest", credentials);
        session.set("/", b"", ANY_VERSION).expect("the root is open");
        Caller::with_auth(&format!("digest {credentials}")).send(admin, "GET /commands/snapshot", "");
    }

    let mut bob = authenticate(&server, "digest", "bob:pw");
    let entries = [
        ("digest", "bob:hunter2", "digest:bob:x"),
        ("digest", PASSWORD, "digest:x"),
        ("auth", "bob:hunter2", "auth:"),
        ("sasl", "bob:hunter2", "sasl:bob:x"),
        (PASSWORD, PASSWORD, "x:x"),
    ];
    for (scheme, id, logged) in entries {
        let acl_entries = 1;
        let request = Writer::new().string("/missing").int(acl_entries);
        let request = request.int(ALL_PERMISSIONS).string(scheme).string(id);
        bob.call(opcode::SET_ACL, &request.int(ANY_VERSION).done()).unwrap_err();
        server.wait_for_log(&format!("acl={logged}:cdrwa"));
    }

    bob.create("/last", b"", PERSISTENT).expect("the znode is new");
    server.wait_for_log("znode=/last");
    assert_contains(&server.log(), "user=127.0.0.1,bob\t");
    assert_lacks(&server.log(), PASSWORD);
}
