//! Tests of the order of checks, and of writes prepared before earlier ones are applied.

mod multis;
mod overflow;
mod quotas;

use super::*;
use crate::acl::{AclEntry, perms};
use crate::apply::OpResult;
use crate::fixture::{
    BUILT_IN_NODES, OPEN, READ_ONLY, Server, acl_entry, check, create, create_acl, create_as, create_data, create_with,
    delete, multi, set, set_acl, set_null,
};
use crate::owner::{self, OwnerRules};
use crate::request::{ANY_VERSION, Create, CreateKind, NO_TTL, mode};
use crate::session::SessionState;
use crate::txn::SetDataTxn;

/// An entry that grants nothing.
const NOTHING: AclEntry<'static> = acl_entry(0, "world", "anyone");

/// A version that no node in these tests has.
const WRONG_VERSION: i32 = 99;

/// A create mode that does not exist.
const UNKNOWN_MODE: i32 = 7;

/// Runs a create that must succeed, and returns the path of the new node.
fn created_path(server: &mut Server, request: &Request<'_>) -> &'static str {
    match server.ok(request) {
        OpResult::Created { path, .. } => path,
        other => panic!("{other:?}"),
    }
}

/// Converts codes to their numbers.
fn wire_codes<const N: usize>(codes: [Code; N]) -> [i32; N] {
    codes.map(Code::to_i32)
}

fn multi_codes(result: &OpResult<'_>) -> Vec<i32> {
    let OpResult::Multi(results) = result else {
        panic!("{result:?}")
    };
    results.iter().map(OpResult::header_code).collect()
}

#[test]
fn flags_and_ttl_are_checked_before_anything_else() {
    let mut server = Server::new();
    for flags in [-1, UNKNOWN_MODE, i32::MAX] {
        server.fails(&create_with("no slash", flags), Code::BadArguments);
    }

    for kind in [CreateKind::Create, CreateKind::Create2, CreateKind::Container] {
        server.fails(&create_as(kind, "/t", mode::TTL, NO_TTL), Code::BadArguments);
        server.fails(&create_as(kind, "/t", mode::TTL_SEQUENTIAL, NO_TTL), Code::BadArguments);
    }

    for ttl in [-1, 0, owner::TTL_MAX_MS + 1] {
        server.fails(&create_as(CreateKind::Ttl, "/t", mode::TTL, ttl), Code::BadArguments);
    }

    server.ok(&create_as(CreateKind::Ttl, "/t", mode::TTL, owner::TTL_MAX_MS));
    server.fails(
        &create_as(CreateKind::Ttl, "/u", mode::PERSISTENT, 100),
        Code::BadArguments,
    );

    let mut ttl_disabled = Server::with_owner_rules(OwnerRules::default());
    ttl_disabled.fails(&create_as(CreateKind::Ttl, "/t", mode::TTL, 0), Code::Unimplemented);
    ttl_disabled.fails(
        &create_as(CreateKind::Create, "/t", mode::TTL_SEQUENTIAL, NO_TTL),
        Code::Unimplemented,
    );
}

/// ZooKeeper logs such a request and then crashes on it at every start.
#[test]
fn create_ttl_without_a_ttl_mode_is_refused() {
    let mut server = Server::new();
    for flags in mode::PERSISTENT..=mode::CONTAINER {
        server.fails(&create_as(CreateKind::Ttl, "/t", flags, NO_TTL), Code::BadArguments);
    }
}

#[test]
fn outside_a_multi_the_opcode_decides_the_kind() {
    let mut server = Server::new();
    server.ok(&create_with("/plain", mode::CONTAINER));
    server.ok(&create_as(CreateKind::Create2, "/plain2", mode::CONTAINER, NO_TTL));
    for (path, flags) in [
        ("/c0", mode::PERSISTENT),
        ("/c1", mode::EPHEMERAL),
        ("/c4", mode::CONTAINER),
    ] {
        server.ok(&create_as(CreateKind::Container, path, flags, NO_TTL));
    }

    let sequential = create_as(CreateKind::Container, "/c-", mode::SEQUENTIAL, NO_TTL);
    let path = created_path(&mut server, &sequential);
    assert_eq!(path, "/c-0000000005");
    assert_eq!(server.tree.container_count(), 4);
    assert_eq!(server.tree.ephemeral_count(), 0);

    let stat = server.tree.get("/c1").unwrap().stat_persisted();
    assert_eq!(stat.ephemeral_owner, owner::CONTAINER);
}

#[test]
fn create_checks_in_zookeepers_order() {
    let mut server = Server::new();
    server.fails(&create("nopath"), Code::BadArguments);
    server.fails(&create("/a\0"), Code::BadArguments);
    server.fails(&create_acl("/missing/x", &[]), Code::InvalidAcl);
    server.fails(&create("/missing/x"), Code::NoNode);
    server.fails(&create("/a/"), Code::NoNode);
    server.fails(&create("/"), Code::NodeExists);

    server.ok(&create("/a"));
    server.fails(&create("/a"), Code::NodeExists);
    server.fails(&create("/a/"), Code::BadArguments);
    server.fails(&create("/a/."), Code::BadArguments);
    let path = created_path(&mut server, &create_with("/a/.", mode::SEQUENTIAL));
    assert_eq!(path, "/a/.0000000000");
    let path = created_path(&mut server, &create_with("/a/", mode::SEQUENTIAL));
    assert_eq!(path, "/a/0000000001");

    server.ok(&create_acl("/locked", &[READ_ONLY]));
    server.fails(&create("/locked/."), Code::NoAuth);
    server.ok(&create_with("/e", mode::EPHEMERAL));
    server.fails(&create("/e/x"), Code::NoChildrenForEphemerals);

    server.ok(&create_as(CreateKind::Ttl, "/ttl", mode::TTL, 9));
    server.ok(&create("/ttl/x"));
}

#[test]
fn a_create_with_a_null_field_fails() {
    let mut server = Server::new();
    let null_path = Create {
        path: None,
        ..plain_create("/")
    };
    server.fails(&Request::Create(null_path), Code::MarshallingError);

    let null_acl = Create {
        acl: None,
        ..plain_create("/n")
    };
    server.fails(&Request::Create(null_acl), Code::InvalidAcl);

    let null_id = AclEntry { id: None, ..OPEN };
    server.fails(&create_acl("/n", &[null_id]), Code::MarshallingError);
}

fn plain_create(path: &str) -> Create<'_> {
    match create(path) {
        Request::Create(create) => create,
        other => panic!("{other:?}"),
    }
}

#[test]
fn sequential_suffix_counts_only_creates() {
    let mut server = Server::new();
    server.ok(&create("/q"));
    let path = created_path(&mut server, &create_with("/q/a-", mode::SEQUENTIAL));
    assert_eq!(path, "/q/a-0000000000");

    server.ok(&create("/q/plain"));
    server.ok(&delete("/q/plain", ANY_VERSION));
    server.fails(&create("/q/a-0000000000"), Code::NodeExists);
    let path = created_path(&mut server, &create_with("/q/b-", mode::EPHEMERAL_SEQUENTIAL));
    assert_eq!(path, "/q/b-0000000002");

    // This create takes the name that the next sequential one would get. A failed create does not advance the counter.
    server.ok(&create("/q/c-0000000004"));
    server.fails(&create_with("/q/c-", mode::SEQUENTIAL), Code::NodeExists);
    server.fails(&create_with("/q/c-", mode::SEQUENTIAL), Code::NodeExists);

    server.ok(&create("/q/other"));
    let path = created_path(&mut server, &create_with("/q/c-", mode::SEQUENTIAL));
    assert_eq!(path, "/q/c-0000000005");
}

#[test]
fn the_sequential_counter_sticks_at_its_maximum() {
    let mut server = Server::new();
    server.ok(&create("/q"));
    server.change_stat("/q", |node| node.extra_mut().cversion = i32::MAX);
    let path = created_path(&mut server, &create_with("/q/a", mode::SEQUENTIAL));
    assert_eq!(path, "/q/a2147483647");
    server.fails(&create_with("/q/a", mode::SEQUENTIAL), Code::NodeExists);

    let pzxid = server.stat("/q").pzxid;
    let path = created_path(&mut server, &create_with("/q/b", mode::SEQUENTIAL));
    assert_eq!(path, "/q/b2147483647");
    assert_eq!(server.stat("/q").pzxid, pzxid, "cversion and pzxid no longer change");

    // A negative counter is padded to ten characters, including its sign.
    server.change_stat("/q", |node| node.extra_mut().cversion = -7);
    let path = created_path(&mut server, &create_with("/q/n", mode::SEQUENTIAL));
    assert_eq!(path, "/q/n-000000007");
    server.tree.check();
}

#[test]
fn delete_checks_in_zookeepers_order() {
    let mut server = Server::new();
    for special in [
        "/",
        "/zookeeper",
        "/zookeeper/quota",
        "/zookeeper/config",
        "nopath",
        "/a\0",
    ] {
        server.fails(&delete(special, ANY_VERSION), Code::BadArguments);
    }

    server.fails(&delete("/x/y", ANY_VERSION), Code::NoNode);
    server.ok(&create_acl("/locked", &[READ_ONLY]));
    server.fails(&delete("/locked/missing", ANY_VERSION), Code::NoAuth);

    server.ok(&create("/a"));
    server.fails(&delete("/a/", ANY_VERSION), Code::NoNode);
    server.ok(&create("/a/b"));
    server.fails(&delete("/a", WRONG_VERSION), Code::BadVersion);
    server.fails(&delete("/a", -2), Code::BadVersion);
    server.fails(&delete("/a", 0), Code::NotEmpty);

    server.ok(&delete("/a/b", 0));
    server.ok(&delete("/a", ANY_VERSION));
    server.ok(&delete("/locked", ANY_VERSION));
    let null_path = Request::Delete {
        path: None,
        version: ANY_VERSION,
    };
    server.fails(&null_path, Code::MarshallingError);
}

#[test]
fn set_data_and_set_acl_check_in_zookeepers_order() {
    let mut server = Server::new();
    server.fails(&set("/a/", "x", ANY_VERSION), Code::BadArguments);
    server.fails(&set("/a", "x", ANY_VERSION), Code::NoNode);

    let null_path = Request::SetData {
        path: None,
        data: None,
        version: ANY_VERSION,
    };
    server.fails(&null_path, Code::BadArguments);

    server.ok(&create_acl("/locked", &[READ_ONLY]));
    server.fails(&set("/locked", "x", WRONG_VERSION), Code::NoAuth);
    server.fails(&set_acl("/locked", &[OPEN], WRONG_VERSION), Code::NoAuth);
    server.fails(&set_acl("/missing", &[], ANY_VERSION), Code::InvalidAcl);
    server.fails(&set_acl("/missing", &[OPEN], ANY_VERSION), Code::NoNode);

    server.ok(&set("/", "root", 0));
    server.fails(&set("/", "root", 0), Code::BadVersion);
    server.ok(&create("/a"));
    server.fails(&set_acl("/a", &[OPEN], 1), Code::BadVersion);

    let write_only = acl_entry(perms::WRITE, "world", "anyone");
    server.ok(&set_acl("/a", &[write_only], 0));
    server.ok(&set("/a", "still writable", 0));

    server.fails(&set_acl("/a", &[OPEN], 1), Code::NoAuth);
    server.fails(&set("/zookeeper/config", "x", ANY_VERSION), Code::NoAuth);
    server.identities.push(Identity::new("super", ""));
    server.ok(&set("/zookeeper/config", "x", ANY_VERSION));
}

#[test]
fn the_data_version_wraps_at_its_maximum() {
    let mut server = Server::new();
    server.ok(&create("/a"));
    server.change_stat("/a", |node| node.version = i32::MAX);
    server.ok(&set("/a", "x", i32::MAX));
    assert_eq!(server.stat("/a").version, i32::MIN);
}

#[test]
fn closing_sessions_cannot_write() {
    let mut server = Server::new();
    server.session_state = SessionState::Closing;
    server.fails(&create_with("/e", mode::EPHEMERAL), Code::SessionExpired);
    server.fails(&create("/p"), Code::SessionExpired);
    server.fails(&create_with("/p", UNKNOWN_MODE), Code::BadArguments);

    server.session_state = SessionState::Unknown;
    server.fails(&set("/", "x", ANY_VERSION), Code::SessionExpired);
    server.fails(&delete("/x", ANY_VERSION), Code::SessionExpired);

    server.session_state = SessionState::Moved;
    server.fails(&delete("/", ANY_VERSION), Code::SessionMoved);
}

#[test]
fn a_local_session_cannot_create_ephemerals() {
    let mut server = Server::new();
    server.session_state = SessionState::Local;
    server.ok(&create("/p"));
    server.ok(&set("/p", "x", ANY_VERSION));
    let ephemeral = create_with("/e", mode::EPHEMERAL);
    server.fails(&ephemeral, Code::EphemeralOnLocalSession);
    assert!(ephemeral.makes_ephemeral());
    assert!(!create("/p").makes_ephemeral());
    assert!(multi([create("/q"), ephemeral]).makes_ephemeral());
}

#[test]
fn writes_in_flight_are_seen() {
    let mut server = Server::new();
    let writes = [
        (create("/a"), Code::Ok),
        (create_with("/a/s", mode::SEQUENTIAL), Code::Ok),
        (create_with("/a/s", mode::SEQUENTIAL), Code::Ok),
        (create("/a"), Code::NodeExists),
        (set("/a", "x", 0), Code::Ok),
        (set("/a", "x", 0), Code::BadVersion),
        (delete("/a", ANY_VERSION), Code::NotEmpty),
        (delete("/a/s0000000000", ANY_VERSION), Code::Ok),
        (create_acl("/locked", &[READ_ONLY]), Code::Ok),
        (set("/locked", "x", ANY_VERSION), Code::NoAuth),
        (delete("/locked", ANY_VERSION), Code::Ok),
        (create("/locked"), Code::Ok),
        (set("/locked", "x", 0), Code::Ok),
    ];

    let txns: Vec<Txn> = writes.iter().map(|(request, _)| server.prepare(request)).collect();
    assert_eq!(server.tree.node_count(), BUILT_IN_NODES, "nothing is applied yet");

    for (txn, (request, code)) in txns.into_iter().zip(&writes) {
        assert_eq!(server.apply(txn).header_code(), code.to_i32(), "{request:?}");
    }
    assert!(server.prep.overlay().is_empty());
    server.tree.check();
}

#[test]
fn close_session_lists_pending_ephemerals() {
    let mut server = Server::new();
    for path in ["/old", "/gone", "/taken"] {
        server.ok(&create_with(path, mode::EPHEMERAL));
    }
    server.ok(&create("/p"));
    let mut txns = Vec::from([
        server.prepare(&delete("/gone", ANY_VERSION)),
        server.prepare(&delete("/taken", ANY_VERSION)),
        server.prepare(&create("/taken")),
        server.prepare(&create_with("/p/new", mode::EPHEMERAL)),
    ]);
    let close = server.prepare(&Request::CloseSession);
    let TxnOp::CloseSession { paths: Some(paths) } = &close.op else {
        panic!("expected CloseSession")
    };

    assert_eq!(paths.iter().map(|path| &**path).collect::<Vec<_>>(), ["/old", "/p/new"]);

    // Later requests already see the ephemerals as deleted.
    server.session = SessionId::new(2);
    let next = server.prepare(&create("/old"));
    let parent_gone = server.prepare(&delete("/p", ANY_VERSION));
    txns.extend([close, next, parent_gone]);

    for txn in txns {
        assert_eq!(server.apply(txn).header_code(), 0);
    }
    assert!(server.exists("/old"));
    assert!(server.exists("/taken"));
    assert!(!server.exists("/p"));
    assert_eq!(server.tree.ephemeral_count(), 0);
    server.tree.check();
}

#[test]
fn a_close_without_a_list_finds_the_ephemerals_itself() {
    let mut server = Server::new();
    server.settings.close_session_txn = false;
    server.ok(&Request::CreateSession {
        timeout_ms: 4000,
        password_hash: None,
    });
    assert_eq!(server.tree.sessions().collect::<Vec<_>>(), [(server.session, 4000)]);

    server.ok(&create_with("/a", mode::EPHEMERAL));
    server.ok(&create_with("/b", mode::EPHEMERAL));
    let pzxid_before = server.stat("/").pzxid;
    let txn = server.prepare(&Request::CloseSession);
    assert_eq!(txn.op, TxnOp::CloseSession { paths: None });

    server.apply(txn);
    assert_eq!(server.tree.ephemeral_count(), 0);
    assert_eq!(server.tree.sessions().len(), 0);
    assert!(server.stat("/").pzxid > pzxid_before);
    server.tree.check();
}

#[test]
fn the_reaper_deletes_only_empty_non_ephemeral_nodes() {
    let mut server = Server::new();
    server.ok(&create_as(CreateKind::Container, "/c", mode::PERSISTENT, NO_TTL));
    server.ok(&create("/c/x"));
    server.ok(&create_with("/e", mode::EPHEMERAL));
    server.session = SessionId::NONE;
    server.session_state = SessionState::Unknown;
    server.identities.clear();

    for (path, code) in [
        ("/c", Code::NotEmpty),
        ("/e", Code::BadVersion),
        ("/missing", Code::NoNode),
        ("/", Code::BadArguments),
        ("/zookeeper/config", Code::BadArguments),
    ] {
        server.fails(&Request::DeleteContainer { path }, code);
    }

    server.ok(&Request::DeleteContainer { path: "/c/x" });
    server.ok(&Request::DeleteContainer { path: "/c" });
    assert!(!server.exists("/c"));
}

#[test]
fn a_standalone_server_refuses_reconfiguration() {
    let mut server = Server::new();
    let reconfig = Request::Reconfig { text: None };
    server.fails(&reconfig, Code::ReconfigDisabled);
    server.settings.reconfig_enabled = true;
    server.fails(&reconfig, Code::Unimplemented);
    server.session_state = SessionState::Closing;
    server.fails(&reconfig, Code::SessionExpired);
}

#[test]
fn reconfig_requires_write_on_the_config_node() {
    let mut server = Server::new();
    let reconfig = Request::Reconfig {
        text: Some("server.1=a:1:2\nversion=7"),
    };
    server.fails(&reconfig, Code::NoAuth);

    server.identities.push(Identity::new("super", ""));
    server.ok(&reconfig);
    assert_eq!(server.stat("/zookeeper/config").version, -1);

    server.ok(&reconfig);
    assert_eq!(
        server.stat("/zookeeper/config").version,
        -1,
        "its version is in the text"
    );
}

#[test]
fn acl_checks_use_the_identities_of_the_request() {
    let mut server = Server::new();
    server.identities.push(Identity::new("digest", "bob:hash"));
    let creator = acl_entry(perms::ALL, "auth", "");
    server.ok(&create_acl("/bobs", &[creator]));
    let acl = server.tree.get("/bobs").unwrap().acl();
    assert_eq!(acl.len(), 1);
    assert_eq!(&*acl[0].scheme, "digest");
    assert_eq!(&*acl[0].id, "bob:hash");

    server.identities.pop();
    server.fails(&set("/bobs", "x", ANY_VERSION), Code::NoAuth);
    server.fails(&create_acl("/nobodys", &[creator]), Code::InvalidAcl);

    let schemes = server.settings.schemes.clone();
    assert_eq!(
        server.tree.readable("/bobs", &server.identities, &schemes).err(),
        Some(Code::NoAuth)
    );
    assert_eq!(
        server.tree.read_acl("/bobs", &server.identities, &schemes).err(),
        Some(Code::NoAuth)
    );
}

#[test]
fn exists_validates_a_path_only_for_nul() {
    let server = Server::new();
    let schemes = server.settings.schemes.clone();
    assert_eq!(
        server.tree.exists("/a\0", &server.identities, &schemes).err(),
        Some(Code::BadArguments)
    );
    assert_eq!(
        server.tree.exists("nopath", &server.identities, &schemes).err(),
        Some(Code::NoNode)
    );
}

#[test]
fn get_acl_masks_digests_unless_the_client_has_admin() {
    let mut server = Server::new();
    let schemes = server.settings.schemes.clone();
    let bob_is_admin = acl_entry(perms::ADMIN, "digest", "bob:hash");
    server.ok(&create_acl("/masked", &[READ_ONLY, bob_is_admin]));
    let bob = [Identity::new("digest", "bob:hash")];
    let (masked, _) = server.tree.read_acl("/masked", &server.identities, &schemes).unwrap();
    assert_eq!(&*masked[1].id, "bob:x");

    let (unmasked, _) = server.tree.read_acl("/masked", &bob, &schemes).unwrap();
    assert_eq!(&*unmasked[1].id, "bob:hash");
}

#[test]
fn an_entry_without_permissions_denies_reads() {
    let mut server = Server::new();
    let schemes = server.settings.schemes.clone();
    server.ok(&create_acl("/nothing", &[NOTHING]));
    assert_eq!(
        server.tree.readable("/nothing", &server.identities, &schemes).err(),
        Some(Code::NoAuth)
    );
}

#[test]
fn a_repeated_acl_is_shared_only_while_it_is_valid() {
    let mut server = Server::new();
    let acl = [READ_ONLY, acl_entry(perms::ALL, "digest", "bob:hash")];
    let first = acl_of_create(&mut server, "/a", &acl);
    let second = acl_of_create(&mut server, "/b", &acl);
    assert_eq!(first.as_ptr(), second.as_ptr());
    assert_eq!(acl_of_create(&mut server, "/c", &acl[..1]).len(), 1);

    acl_of_create(&mut server, "/d", &acl);
    server.settings.schemes.digest = false;
    let txn = server.prepare(&create_acl("/e", &acl));
    assert_eq!(txn.op, TxnOp::rejected(Code::InvalidAcl));
}

#[test]
fn a_repeated_auth_entry_expands_to_the_current_identity() {
    let mut server = Server::new();
    let auth = [acl_entry(perms::ALL, "auth", "")];
    for (path, id) in [("/a", "alice:hash"), ("/b", "bob:hash")] {
        server.identities = Vec::from([Identity::new("digest", id)]);
        assert_eq!(&*acl_of_create(&mut server, path, &auth)[0].id, id);
    }
}

/// Prepares a create without applying it, and returns the list that it will store.
fn acl_of_create(server: &mut Server, path: &str, acl: &[AclEntry<'_>]) -> crate::acl::AclList {
    match server.prepare(&create_acl(path, acl)).op {
        TxnOp::Create(create) => create.acl,
        other => panic!("{other:?}"),
    }
}
