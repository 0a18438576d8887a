//! The counters that ZooKeeper 3.10 has added: one for each operation, and two for TTL znodes.

use proto::record::NO_WATCH;
use support::client::Session;
use support::four_letter::{ask, value_of};
use support::server::Settings;
use support::wire::ANY_VERSION;
use support::wire::create_mode::{CONTAINER, PERSISTENT};

use crate::command_line::commands::ringkeeper;

#[test]
fn each_answered_request_counts_once_and_so_does_each_ttl_znode() {
    let server = crate::start(Settings::new().property("zookeeper.extendedTypesEnabled", true));
    let connect = server.connect_string();
    for path in ["/one", "/two"] {
        ringkeeper(&["cli", "--server", &connect, "create", "-t", "600000", path], None).expect_success("create");
    }
    let before = ask(server.address(), "mntr").expect("the server serves");

    let mut session = Session::open(server.address());
    session.create("/plain", b"", PERSISTENT).expect("the path is free");
    session.create("/container", b"", CONTAINER).expect("the path is free");
    session.get("/plain", NO_WATCH).expect("it was created");
    session.get("/missing", NO_WATCH).expect_err("it was not created");
    for path in ["/one", "/plain"] {
        session.delete(path, ANY_VERSION).expect("it was created");
    }

    let after = ask(server.address(), "mntr").expect("the server serves");
    for (name, expected) in [
        ("zk_op_count_create_session", 1),
        ("zk_op_count_create", 2),
        ("zk_op_count_get_data", 2),
        ("zk_op_count_delete", 2),
        ("zk_op_count_total", 7),
    ] {
        assert_eq!(value_of(&after, name) - value_of(&before, name), expected, "{name}");
    }
    assert_eq!(value_of(&after, "zk_ttl_node_created_count"), 2);
    assert_eq!(value_of(&after, "zk_ttl_node_deleted_count"), 1);
}
