//! What the HTTP ports of the proxy and of the server have in common: IPv6, and health checks with a PROXY protocol
//! header.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

use rustls::{ClientConnection, StreamOwned};
use support::client::{Connection, FRAME_LIMIT, Session};
use support::http::{exchange, get, get_without_proof, try_exchange};
use support::network;
use support::proxy::Proxy;
use support::server::{Settings, free_address};
use support::wait::until;
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, opcode};

use super::BINARY;
use crate::security::admin_access::SUPER_DIGEST;
use crate::security::tls;
use crate::start;

const READY_REQUEST: &[u8] = b"GET /ready HTTP/1.0\r\n\r\n";
/// The version and command bytes of a PROXY protocol header: for a health check, and for a relayed connection.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;
/// The length of the body of the header that AWS sends with a health check.
const AWS_BODY_LEN: u16 = 84;
/// The length of a body with two IPv4 addresses and two ports.
const IPV4_BODY_LEN: u16 = 12;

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
        try_exchange(address, READY_REQUEST).is_ok_and(|(status, _, _)| status == 200)
    });
}

/// Returns a header for TCP over IPv4, whose body consists of `len` zeros.
fn header(command: u8, len: u16) -> Vec<u8> {
    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
    const TCP_OVER_IPV4: u8 = 0x11;
    let head = Writer::new().raw(SIGNATURE).byte(command).byte(TCP_OVER_IPV4);
    head.raw(&len.to_be_bytes()).raw(&vec![0; len.into()]).done()
}

/// Connects, and sends a header byte by byte.
fn connect_with_header(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream.set_nodelay(true).expect("the option is valid");
    stream.set_read_timeout(Some(FRAME_LIMIT)).expect("the option is valid");
    for byte in header(LOCAL, AWS_BODY_LEN) {
        stream.write_all(&[byte]).expect("the port accepts the header");
    }
    stream
}

fn assert_ready(mut stream: impl Read + Write) {
    stream.write_all(READY_REQUEST).expect("the port accepts the request");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a response");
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
        // The last prefix is not a header but an empty line, which has the same first two bytes as a header's
        // signature.
        for prefix in [
            header(LOCAL, AWS_BODY_LEN),
            header(LOCAL, 0),
            header(PROXY, IPV4_BODY_LEN),
            header(PROXY, u16::MAX),
            b"\r\n".to_vec(),
        ] {
            let (status, _, _) = exchange(address, &[&prefix, READY_REQUEST].concat());
            assert_eq!(status, 200, "{} bytes", prefix.len());
        }
        assert_ready(connect_with_header(address));
    }

    let command: &[u8] = b"GET /commands/dump HTTP/1.0\r\n\r\n";
    let (direct, _, _) = exchange(admin, command);
    assert_eq!(direct, 200);
    let (relayed, _, _) = exchange(admin, &[&header(PROXY, IPV4_BODY_LEN), command].concat());
    assert_eq!(relayed, 404);
}

#[test]
#[ignore = "needs other programs"]
fn tls_follows_the_header() {
    let authority = tls::authority();
    let admin = free_address();
    let mut settings = Settings::new().admin_port(admin).line("admin.portUnification", true);
    for (key, value) in authority.settings("ssl.quorum.", "server") {
        settings = settings.line(&key, value);
    }
    let _server = start(settings);
    wait_until_ready(admin);

    let config = ::tls::files::client(&authority.path("ca.pem"), None, None).unwrap();
    let session = ClientConnection::new(Arc::new(config), admin.ip().into()).unwrap();
    assert_ready(StreamOwned::new(session, connect_with_header(admin)));
}

#[test]
fn a_connection_with_an_incomplete_header_is_closed() {
    let admin = free_address();
    let _server = start(Settings::new().admin_port(admin).line("admin.idleTimeout", 200));
    wait_until_ready(admin);
    // Send nothing, a part of the signature, and a part of the body.
    for len in [0, 5, 20] {
        let mut connection = Connection::open(admin);
        connection.send(&header(LOCAL, AWS_BODY_LEN)[..len]);
        assert!(connection.closes(), "{len} bytes");
    }
}

#[test]
#[ignore = "needs root"]
fn the_wildcard_address_includes_ipv6() {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let wildcard = |port: u16| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        let admin = wildcard(8080);
        let metrics = wildcard(7000);
        let clients = wildcard(2181);
        let probes = wildcard(7001);
        let server = start(with_ports(admin, metrics).line("superDigest", SUPER_DIGEST));
        let _proxy = Proxy::spawn_on(
            Command::new(BINARY),
            clients,
            probes,
            &["--server", &server.connect_string()],
        );

        let with_ip = |ip, address: SocketAddr| SocketAddr::new(ip, address.port());
        let v4 = IpAddr::from(Ipv4Addr::LOCALHOST);
        let v6 = IpAddr::from(Ipv6Addr::LOCALHOST);
        for address in [admin, metrics, probes] {
            wait_until_ready(with_ip(v4, address));
            assert_eq!(get(with_ip(v6, address), "/ready").0, 200);
        }

        // Only the IPv4 loopback address may write the configuration znode, which a snapshot requires.
        let acl_entries = 1;
        let request = Writer::new().string("/zookeeper/config").int(acl_entries);
        let request = request.int(ALL_PERMISSIONS).string("ip").string("127.0.0.1");
        let mut session = Session::open(with_ip(v4, clients));
        let auth = Writer::new().int(0).string("digest").string("super:secret");
        session.call(opcode::AUTH, &auth.done()).unwrap();
        session.call(opcode::SET_ACL, &request.int(ANY_VERSION).done()).unwrap();
        drop(session);

        let snapshot_status = |ip| get_without_proof(with_ip(ip, admin), "/commands/snapshot", "ip").0;
        assert_eq!(snapshot_status(v6), 403);
        assert_eq!(snapshot_status(v4), 200, "an IPv4 caller keeps its identity");
    });
}

#[test]
#[ignore = "needs root"]
fn a_port_that_is_taken_for_ipv6_still_serves_ipv4() {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let _other = TcpListener::bind((Ipv6Addr::LOCALHOST, 8080)).unwrap();
        let _server = start(Settings::new().admin_port((Ipv4Addr::UNSPECIFIED, 8080).into()));
        wait_until_ready((Ipv4Addr::LOCALHOST, 8080).into());
    });
}
