//! The reply that a client gets if its member fails after it has forwarded a write.

use support::ensemble::Settings;
use support::wait::until;
use support::wire::create_mode::{CONTAINER, EPHEMERAL, PERSISTENT};
use support::wire::{self, ANY_VERSION, MultiHeader, Reader, Stat, code, opcode, record};

use super::cluster::Cluster;
use super::java::{LARGE_LEN, wait_for_unread_value};
use crate::under_test;

/// Regression: the next member knew only the transaction, in which a create2 is a plain create. It returned no stat.
#[test]
#[ignore = "takes long"]
fn each_create_in_a_recovered_multi_has_its_own_kind_of_result() {
    let settings = Settings::new().property("ringkeeper.suspectAfterMs", 60_000);
    let mut cluster = Cluster::start(&vec![under_test(); 3], settings);
    let (follower, leader) = cluster.follower_and_leader();
    let mut session = cluster.session_on(follower);
    let mut observer = cluster.ensemble.session(leader);
    session.create("/old", b"", PERSISTENT).unwrap();
    let multi = wire::multi([
        (opcode::DELETE, record::delete("/old", ANY_VERSION)),
        (opcode::CREATE, record::create("/plain", &[0; LARGE_LEN], PERSISTENT)),
        (opcode::CREATE_CONTAINER, record::create("/box", b"a", CONTAINER)),
        (opcode::CREATE2, record::create("/mine", b"ab", EPHEMERAL)),
    ]);

    // The multi reaches the leader, and its result never reaches the follower.
    cluster.ensemble.stop(leader);
    session.send(opcode::MULTI, &multi);
    wait_for_unread_value(cluster.ensemble.quorum_address(leader));
    cluster.ensemble.stop(follower);
    cluster.while_the_proxy_is_frozen(|ensemble| {
        ensemble.cont(leader);
        ensemble.wait_for("multi", |_| observer.exists("/mine", false).ok());
        ensemble.kill(follower);
    });

    let reply = session.receive_reply().expect("the session has moved");
    assert_eq!(reply.err, code::OK);
    let mut reader = Reader::new(&reply.body);
    assert_eq!(MultiHeader::read(&mut reader).unwrap().op, opcode::DELETE);
    assert_eq!(MultiHeader::read(&mut reader).unwrap().op, opcode::CREATE);
    assert_eq!(reader.string().unwrap(), "/plain");
    for path in ["/box", "/mine"] {
        assert_eq!(MultiHeader::read(&mut reader).unwrap().op, opcode::CREATE2, "{path}");
        assert_eq!(reader.string().unwrap(), path);
        assert_eq!(Stat::read(&mut reader), observer.exists(path, false).ok());
    }
    assert!(MultiHeader::read(&mut reader).unwrap().is_end);
    assert_eq!(reader.int(), None, "the member's list of stats is not passed on");
    until("the recovered write is counted", || {
        cluster.proxy.metric("recovered_writes_total") == 1
    });
}
