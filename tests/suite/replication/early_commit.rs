//! The leader's admin port after a write that a follower has committed early. The simulator has no admin port.

use std::time::Duration;

use support::client::Session;
use support::ensemble::{Ensemble, Settings};
use support::http::get_without_proof;
use support::network;
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, opcode};
use tree::acl::perms;

use crate::security::admin_access::SUPER_DIGEST;
use crate::under_test;

/// The latency between members. The test's own requests have none, so they overtake the follower's ACK.
const DELAY: Duration = Duration::from_millis(50);
const ADMIN_PORT: u16 = 8080;

/// Gives `perms` on the configuration znode to every IPv4 address. The session must be the super user's.
fn set_config_acl(session: &mut Session, perms: i32) {
    let entries = 1;
    let request = Writer::new().string("/zookeeper/config").int(entries);
    let request = request.int(perms).string("ip").string("0.0.0.0/0");
    let body = request.int(ANY_VERSION).done();
    session.call(opcode::SET_ACL, &body).expect("the ACL allows it");
}

#[test]
#[ignore = "needs root"]
fn the_leaders_admin_port_waits_for_a_write_that_a_follower_has_acknowledged() {
    network::within_delayed(2, DELAY, |network| {
        let settings = Settings::new().on(network);
        let mut ensemble = Ensemble::prepare(&[under_test(), under_test()], settings);
        for (index, host) in network.hosts().iter().enumerate() {
            ensemble.change_settings(index, |settings| {
                settings
                    .admin_port(host.at(ADMIN_PORT))
                    .line("superDigest", SUPER_DIGEST)
            });
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        let leader = ensemble.wait_for_agreement();
        let admin = network.hosts()[leader].at(ADMIN_PORT);
        let mut session = ensemble.session(1 - leader);
        let auth = Writer::new().int(0).string("digest").string("super:secret");
        session.call(opcode::AUTH, &auth.done()).expect("it serves");

        // A request with the owner's proof would take a further round trip, and its permission depends on no ACL.
        set_config_acl(&mut session, ALL_PERMISSIONS);
        let log = format!("/log?after={:#x}", i64::MAX);
        for path in ["/commands/snapshot", &log] {
            session.set("/", b"new", ANY_VERSION).expect("it serves");
            let (_, head, _) = get_without_proof(admin, path, "ip");
            let expected = format!("last_zxid: {:#x}", session.last_zxid);
            assert!(
                head.to_lowercase().contains(&expected),
                "{path} lacks {expected}: {head}"
            );
        }

        set_config_acl(&mut session, perms::READ);
        let (status, ..) = get_without_proof(admin, &log, "ip");
        assert_eq!(status, 403);
    });
}
