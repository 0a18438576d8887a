//! Mistakes in the setup that the proxy names: `maxClientCnxns`, clients that follow the member list, and a second
//! proxy.

use std::process::Command;

use support::client::{Handshake, Received, Session};
use support::ensemble::{self, Ensemble};
use support::four_letter::ask;
use support::proxy::Proxy;

use super::{BINARY, start_behind_proxy};
use crate::replication::ensemble::list_client_ports;
use crate::under_test;

/// Regression: sessions expired when a member stopped, and nothing had named the cause.
#[test]
fn the_members_connection_limit_is_named_before_a_failure_reaches_it() {
    let settings = ensemble::Settings::new().line("maxClientCnxns", 12);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let follower = (ensemble.wait_for_leader() + 1) % 3;
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &["--threads=2"]);
    proxy.wait_for_log("clients=0 safe_clients=20");
    let handshake = Handshake {
        timeout_ms: 120_000,
        ..Handshake::default()
    };
    let mut sessions = Vec::new();
    // The two members that remain after a failure take 20 clients. 16 are near that number, and 21 exceed it.
    for (count, warning) in [(16, "near that limit"), (21, "sessions will expire if a member stops")] {
        assert!(!proxy.log().contains(warning));
        sessions.resize_with(count, || Session::handshake(proxy.address(), &handshake).unwrap());
        proxy.wait_for_log(warning);
    }
    ensemble.kill(follower);
    proxy.wait_for_log("maxClientCnxns to the proxy's address, and now refuse further sessions");
}

#[test]
fn a_client_that_watches_the_member_list_gets_the_true_one_and_is_named() {
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test()], ensemble::Settings::new());
    list_client_ports(&mut ensemble);
    for index in 0..2 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    let proxy = Proxy::start(BINARY, &[ensemble.address(0)], &["--threads=1"]);
    proxy.wait_for("the member list", |proxy| proxy.sum("member_status", "in_step") == 2);

    let read = |mut session: Session| {
        let (member_list, _) = session.get("/zookeeper/config", true).unwrap();
        member_list
    };
    assert_eq!(read(Session::open(proxy.address())), read(ensemble.session(0)));
    proxy.wait_for_log("ensembleTracker(false)");
}

/// Regression: the outer proxy opened no session, but answered `imok`, and reported only that its member was down.
#[test]
fn a_proxy_does_not_use_another_proxy_and_both_log_why() {
    let (_server, inner) = start_behind_proxy(&[]);
    let outer = Proxy::spawn(
        Command::new(BINARY),
        &["--threads=1", "--server", &inner.address().to_string()],
    );
    outer.wait_for("the first check", |outer| outer.sum("member_status", "refusing") == 1);
    assert_eq!(ask(outer.address(), "ruok").unwrap(), "");
    let refused = Session::handshake(outer.address(), &Handshake::default());
    assert_eq!(refused.err(), Some(Received::Closed));
    assert_eq!(outer.get("/ready").0, 503);
    outer.wait_for_log("not using an address that leads to a proxy");
    inner.wait_for_log("refusing a client that is a proxy itself");
}
