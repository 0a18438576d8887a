//! A caller that may write `/zookeeper/config` is an administrator, and no client can give itself that permission.

use std::net::SocketAddr;
use std::time::Duration;

use support::client::{Handshake, Session};
use support::http::{get_as, get_without_proof, post};
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, code, opcode};

use super::Level::{Data, Root};
use super::{CONFIG, Caller, SUPER_AUTH, SUPER_LOGIN, UNKNOWN_USER_AUTH, admin_settings, cli, make_administrator};
use crate::{start, under_test};

/// Gives mallory all permissions on `path`, and returns the error code if that fails.
fn claim(mallory: &mut Session, path: &str) -> Option<i32> {
    let acl_entries = 2;
    let request = Writer::new().string(path).int(acl_entries);
    let request = request.int(ALL_PERMISSIONS).string("world").string("anyone");
    let request = request.int(ALL_PERMISSIONS).string("auth").string("");
    mallory.call(opcode::SET_ACL, &request.int(ANY_VERSION).done()).err()
}

/// Takes every permission that a client can get, and checks that they make no administrator.
fn assert_no_client_becomes_administrator(server: &Server, admin: SocketAddr) {
    let mut mallory = Session::open(server.address());
    let auth = Writer::new().int(0).string("digest").string("mallory:anything");
    mallory.call(opcode::AUTH, &auth.done()).expect("any password is valid");

    assert_eq!(claim(&mut mallory, "/"), None);
    assert_eq!(claim(&mut mallory, "/zookeeper"), None);
    assert_eq!(claim(&mut mallory, CONFIG), Some(code::NO_AUTH));
    assert_eq!(claim(&mut mallory, "/zookeeper/config/"), Some(code::BAD_ARGUMENTS));
    assert_eq!(mallory.delete(CONFIG, ANY_VERSION), Err(code::BAD_ARGUMENTS));
    assert_eq!(mallory.create(CONFIG, b"", PERSISTENT), Err(code::NODE_EXISTS));

    assert_eq!(get_without_proof(admin, "/commands/snapshot", UNKNOWN_USER_AUTH).0, 403);
    Caller::with_auth(UNKNOWN_USER_AUTH).assert_reaches(admin, Some(Data));
}

/// Regression: a client added itself to the ACL of the root, and then downloaded or replaced all data.
#[test]
fn no_client_can_make_itself_an_administrator() {
    let admin = free_address();
    let mut server = start(admin_settings(admin));
    assert_no_client_becomes_administrator(&server, admin);

    server.kill();
    server.restart();
    assert_no_client_becomes_administrator(&server, admin);

    let (_, _, snapshot) = get_without_proof(admin, "/commands/snapshot", SUPER_AUTH);
    let restored_admin = free_address();
    let restored = start(admin_settings(restored_admin));
    cli(&restored, &["create", "/replaced"]);
    assert_eq!(post(restored_admin, "/commands/restore", &snapshot).0, 200);
    until("the server has restarted", || {
        let session = Session::handshake_within(restored.address(), &Handshake::default(), Duration::from_secs(5));
        session.is_ok_and(|mut session| session.exists("/replaced", false) == Err(code::NO_NODE))
    });
    assert_no_client_becomes_administrator(&restored, restored_admin);
}

#[test]
#[ignore = "needs other programs"]
fn no_client_can_make_itself_an_administrator_of_imported_data() {
    let admin = free_address();
    let mut server = Server::start(&Kind::ZooKeeper395, Settings::new());
    // In ZooKeeper, this allows snapshots and restores.
    cli(
        &server,
        &[
            "--auth",
            "digest:mallory:anything",
            "setAcl",
            "/",
            "auth::cdrwa,world:anyone:cr",
        ],
    );
    server.terminate();

    server.set_kind(&under_test());
    server.change_settings(|settings| {
        settings
            .admin_port(admin)
            .environment("RINGKEEPER_MIGRATE", "from-zookeeper")
    });
    server.restart();
    assert_no_client_becomes_administrator(&server, admin);
}

#[test]
fn the_write_permission_applies_and_ends_at_once() {
    let admin = free_address();
    let server = start(admin_settings(admin));
    make_administrator(&server, "ip:127.0.0.1");
    Caller::with_auth("ip").assert_reaches(admin, Some(Root));

    make_administrator(&server, "ip:192.0.2.1");
    Caller::with_auth("ip").assert_reaches(admin, Some(Data));
}

#[test]
fn an_exposed_admin_port_logs_a_warning_only_if_anyone_may_change_the_configuration_znode() {
    const WARNING: &str = "is reachable from other hosts";
    let admin = free_address();
    let mut server = start(admin_settings(admin).line("admin.serverAddress", "0.0.0.0"));
    // The check runs on the admin thread, and reads the ACL before this request is handled.
    assert_eq!(get_as(admin, "/ready", None).0, 200);
    assert_eq!(get_as(admin, "/commands/snapshot", Some(SUPER_AUTH)).0, 200);
    server.wait_for_log("snapshot request succeeded");
    assert!(!server.log().contains(WARNING), "{}", server.log());

    cli(&server, &["--auth", SUPER_LOGIN, "setAcl", CONFIG, "world:anyone:ra"]);
    server.kill();
    server.restart();
    server.wait_for_log(WARNING);
}
