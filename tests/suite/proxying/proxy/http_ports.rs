//! What the HTTP ports of the proxy and of the server have in common: IPv6, and health checks with a PROXY protocol header.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

use rustls::{ClientConnection, StreamOwned};
use support::client::{FRAME_LIMIT, Session};
use support::http::{exchange, get, get_as, try_exchange};
use support::network;
use support::proxy::Proxy;
use support::server::{Settings, free_address};
use support::wait::until;
use support::wire::{Writer, opcode};

use super::BINARY;
use crate::security::tls;
use crate::start;

const READY: &[u8] = b"GET /ready HTTP/1.0\r\n\r\n";
const ALL_PERMISSIONS: i32 = 31;

fn with_ports(admin: SocketAddr, metrics: SocketAddr) -> Settings {
    Settings::new()
        .admin_port(admin)
        .line(
            "metricsProvider.className",
            "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        )
        .line("metricsProvider.httpHost", metrics.ip())
        .line("metricsProvider.httpPort", metrics.port())
}

fn wait_until_ready(address: SocketAddr) {
    until("the port is ready", || {
        try_exchange(address, READY).is_ok_and(|response| response.0 == 200)
    });
}

/// Returns a header for TCP over IPv4. AWS sends the command 0x20 with 84 bytes.
fn header(command: u8, len: u16) -> Vec<u8> {
    [
        &b"\r\n\r\n\0\r\nQUIT\n"[..],
        &[command, 0x11],
        &len.to_be_bytes(),
        &vec![0; len.into()],
    ]
    .concat()
}

/// Connects, and sends a header byte by byte.
fn after_header(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream
        .set_nodelay(true)
        .and_then(|()| stream.set_read_timeout(Some(FRAME_LIMIT)))
        .expect("the options are valid");
    header(0x20, 84)
        .chunks(1)
        .try_for_each(|byte| stream.write_all(byte))
        .expect("the port accepts the header");
    stream
}

fn assert_ready(mut stream: impl Read + Write) {
    let mut status = [0; 12];
    stream
        .write_all(READY)
        .and_then(|()| stream.read_exact(&mut status))
        .expect("a response");
    assert_eq!(&status, b"HTTP/1.0 200");
}

#[test]
fn a_proxy_protocol_header_reaches_the_probes_and_no_commands() {
    let admin = free_address();
    let metrics = free_address();
    let server = start(with_ports(admin, metrics));
    let proxy = Proxy::start(BINARY, &[server.address()], &[]);
    for address in [admin, metrics, proxy.metrics_address()] {
        wait_until_ready(address);
        // An empty line before a request begins like a header.
        for start in [
            header(0x20, 84),
            header(0x20, 0),
            header(0x21, 12),
            header(0x21, u16::MAX),
            b"\r\n".to_vec(),
        ] {
            assert_eq!(
                exchange(address, &[&start, READY].concat()).0,
                200,
                "{} bytes",
                start.len()
            );
        }
        assert_ready(after_header(address));
    }
    let command: &[u8] = b"GET /commands/dump HTTP/1.0\r\n\r\n";
    assert_eq!(
        [
            exchange(admin, command).0,
            exchange(admin, &[&header(0x21, 12), command].concat()).0
        ],
        [200, 404]
    );
}

#[test]
fn tls_follows_the_header() {
    let authority = tls::authority();
    let admin = free_address();
    let settings = Settings::new().admin_port(admin).line("admin.portUnification", true);
    let lines = authority.settings("ssl.quorum.", "server");
    let _server = start(lines.fold(settings, |settings, (key, value)| settings.line(&key, value)));
    wait_until_ready(admin);
    let config = ::tls::files::client(&authority.path("ca.pem"), None, None).unwrap();
    let session = ClientConnection::new(Arc::new(config), admin.ip().into()).unwrap();
    assert_ready(StreamOwned::new(session, after_header(admin)));
}

#[test]
fn a_connection_with_an_incomplete_header_is_closed() {
    let admin = free_address();
    let _server = start(Settings::new().admin_port(admin).line("admin.idleTimeout", 200));
    wait_until_ready(admin);
    for len in [0, 5, 20] {
        let mut connection = support::client::Connection::open(admin);
        connection.send(&header(0x20, 84)[..len]);
        assert!(connection.closes(), "{len} bytes");
    }
}

#[test]
fn the_wildcard_address_includes_ipv6() {
    network::within(0, |_| {
        let [admin, metrics, clients, probes] =
            [8080, 7000, 2181, 7001].map(|port| (Ipv4Addr::UNSPECIFIED, port).into());
        let server = start(with_ports(admin, metrics));
        let _proxy = Proxy::spawn_on(
            Command::new(BINARY),
            clients,
            probes,
            &["--server", &server.connect_string()],
        );
        let at = |ip, address: SocketAddr| SocketAddr::new(ip, address.port());
        let v4 = IpAddr::from(Ipv4Addr::LOCALHOST);
        let v6 = IpAddr::from(Ipv6Addr::LOCALHOST);
        for address in [admin, metrics, probes] {
            wait_until_ready(at(v4, address));
            assert_eq!(get(at(v6, address), "/ready").0, 200);
        }

        let acl = Writer::new()
            .string("/")
            .int(1)
            .int(ALL_PERMISSIONS)
            .string("ip")
            .string("127.0.0.1")
            .int(-1);
        Session::open(at(v4, clients))
            .call(opcode::SET_ACL, &acl.done())
            .unwrap();
        let statuses = [v6, v4].map(|ip| get_as(at(ip, admin), "/commands/snapshot", Some("ip")).0);
        assert_eq!(statuses, [403, 200], "an IPv4 caller keeps its identity");
    });
}

#[test]
fn a_port_that_is_taken_for_ipv6_still_serves_ipv4() {
    network::within(0, |_| {
        let _other = TcpListener::bind((Ipv6Addr::LOCALHOST, 8080)).unwrap();
        let _server = start(Settings::new().admin_port((Ipv4Addr::UNSPECIFIED, 8080).into()));
        wait_until_ready((Ipv4Addr::LOCALHOST, 8080).into());
    });
}
