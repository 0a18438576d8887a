//! Runs the HAProxy configuration of docs/operating/load-balancing.md in front of three members.

use std::net::SocketAddr;

use support::ensemble::{Ensemble, Settings};
use support::haproxy::Haproxy;
use support::server::free_address;
use support::wait::until;
use support::wire::{Writer, code, opcode};

use super::{Client, connect};
use crate::under_test;

/// The `maxClientCnxns` of each member.
const CONNECTIONS_PER_ADDRESS: usize = 2;

/// Returns the documented configuration with the addresses of `ensemble`.
fn configuration(listen: SocketAddr, ensemble: &Ensemble) -> String {
    let page = include_str!("../../../../docs/operating/load-balancing.md");
    let (_, rest) = page.split_once("```haproxy\n").expect("the page has a configuration");
    let (documented, _) = rest.split_once("```").expect("the block ends");
    let mut text = documented.to_owned();

    let mut replace = |documented: &str, real: &str| {
        assert!(text.contains(documented), "the configuration lacks {documented}");
        text = text.replace(documented, real);
    };
    replace("bind :2181", &format!("bind {listen}"));
    for index in 0..ensemble.size() {
        let port = ensemble.member(index).proxy_protocol_address();
        let admin = ensemble.admin_address(index);
        replace(
            &format!("10.0.0.1{}:2183 check port 8080", index + 1),
            &format!("{port} check port {}", admin.port()),
        );
    }
    text
}

#[test]
#[ignore = "needs other programs"]
fn the_documented_configuration_passes_on_client_addresses_and_avoids_a_dead_member() {
    let settings = Settings::new().proxy_protocol_port().admin_port();
    let settings = settings
        .line("audit.enable", true)
        .line("maxClientCnxns", CONNECTIONS_PER_ADDRESS);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let follower = (ensemble.wait_for_agreement() + 1) % 3;
    let listen = free_address();
    let haproxy = Haproxy::start(&configuration(listen, &ensemble));
    let open = |host: usize| Client::open(connect(&format!("127.0.1.{host}"), listen, &[]), None);

    // Open one connection more than the three members together allow for one address. From different addresses, all
    // must be accepted, which shows that the members count the clients' addresses and not HAProxy's. From a single
    // address, at least one must be refused.
    let connections = 3 * CONNECTIONS_PER_ADDRESS + 1;
    let mut clients: Vec<_> = (1..=connections)
        .map(|host| open(host).expect("it has its own limit"))
        .collect();
    let same_address: Vec<_> = (0..connections).map(|_| open(100)).collect();
    assert!(same_address[0].is_some());
    assert!(same_address.iter().any(Option::is_none));

    assert_eq!(clients[0].create("/first", "ip", "127.0.1.1"), code::OK);
    assert_eq!(clients[0].create("/first/own", "world", "anyone"), code::OK);
    assert_eq!(clients[1].create("/first/other", "world", "anyone"), code::NO_AUTH);
    let line = "user=127.0.1.2\tip=127.0.1.2\toperation=create\tznode=/first/other";
    until("the client is audited", || {
        (0..3).any(|index| ensemble.member(index).log().contains(line))
    });

    ensemble.kill(follower);
    until("the member is taken out", || {
        haproxy.log().contains(&format!("/zk{} is DOWN", follower + 1))
    });
    for host in 200..206 {
        let mut client = ensemble.wait_for("session", |_| open(host));
        assert_eq!(client.call(opcode::SYNC, Writer::new().string("/")).err, code::OK);
    }
}
