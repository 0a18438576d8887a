//! Which `ip` and `x509` identities a client has behind the proxy, with and without TLS on each side.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;

use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustls::{ClientConnection, StreamOwned};
use support::certificates::{Authority, LOOPBACK, PASSWORD};
use support::client::{FRAME_LIMIT, Handshake, Reply};
use support::four_letter::ask;
use support::proxy::Proxy;
use support::server::{Kind, Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT_SEQUENTIAL;
use support::wire::{self, ALL_PERMISSIONS, Reader, Writer, code, frame, opcode, record};

use super::BINARY;
use crate::security::tls;
use crate::start;

/// A client address that differs from the proxy's.
pub(crate) const OTHER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const IP_IDENTITY: &str = "ip:127.0.0.2";
const ALICE_IDENTITY: &str = "x509:CN=alice,O=Example";

/// Connects to `address` from the local address `source`. Reads have a timeout.
pub(crate) fn connect_from(source: Ipv4Addr, address: SocketAddr) -> TcpStream {
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let stream = TcpStream::from(socket.expect("a socket can be made"));
    rustix::net::bind(&stream, &SocketAddr::from((source, 0))).expect("it is a local address");
    rustix::net::connect(&stream, &address).expect("it listens");
    stream
        .set_read_timeout(Some(FRAME_LIMIT))
        .expect("the timeout is not zero");
    stream
}

/// Connects with the key in the file `key`, if one is given, and trusts `authority`.
fn connect_tls(address: SocketAddr, authority: &Authority, key: Option<&str>) -> impl Read + Write + use<> {
    let key = key.map(|key| authority.path(key));
    let config = ::tls::files::client(&authority.path("ca.pem"), key.as_deref(), None).expect("the files were made");
    let session = ClientConnection::new(Arc::new(config), address.ip().into()).expect("the settings fit");
    StreamOwned::new(session, connect_from(OTHER_ADDRESS, address))
}

/// A session on any stream.
pub(crate) struct Client<S> {
    stream: S,
}

impl<S: Read + Write> Client<S> {
    /// Opens a session. Returns `None` if the connection is closed instead.
    pub(crate) fn open(stream: S) -> Option<Self> {
        let mut client = Client { stream };
        client.exchange(&Handshake::default().encode())?;
        Some(client)
    }

    /// Sends one frame and returns the next. Returns `None` if the connection is closed.
    fn exchange(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        self.stream.write_all(&frame(message)).ok()?;
        let mut len = [0; 4];
        self.stream.read_exact(&mut len).ok()?;
        let mut reply = vec![0; u32::from_be_bytes(len) as usize];
        self.stream.read_exact(&mut reply).ok()?;
        Some(reply)
    }

    fn call(&mut self, op: i32, body: &[u8]) -> Reply {
        let xid = 1;
        let reply = self.exchange(&wire::request(xid, op, body));
        Reply::decode(&reply.expect("a reply")).expect("a reply header")
    }

    /// Returns the session's identities as `scheme:id`, sorted and separated by spaces.
    fn identities(&mut self) -> String {
        let body = self.call(opcode::WHO_AM_I, &[]).body;
        let found = Reader::new(&body).vector(|reader| {
            let scheme = reader.string()?;
            let id = reader.string()?;
            Some(format!("{scheme}:{id}"))
        });
        let mut all = found.flatten().expect("a list of identities");
        all.sort();
        all.join(" ")
    }

    /// Returns whether the client may read a znode that only `identity` may read.
    fn has_rights_of(&mut self, identity: &str) -> bool {
        let (scheme, id) = identity.split_once(':').expect("scheme:id");
        let acl_entries = 1;
        let create = Writer::new().string("/n").buffer(None).int(acl_entries);
        let create = create.int(ALL_PERMISSIONS).string(scheme).string(id);
        let created = self.call(opcode::CREATE, &create.int(PERSISTENT_SEQUENTIAL).done());
        let path = Reader::new(&created.body).string().expect("it was created");

        let read = self.call(opcode::GET_DATA, &record::read(&path, false));
        read.err == code::OK
    }
}

/// Returns the identities of a new session on `stream`, or `None` if it is refused.
fn identities(stream: impl Read + Write) -> Option<String> {
    Client::open(stream).map(|mut client| client.identities())
}

/// Starts a proxy in the authority's directory, so that `arguments` can name its files.
fn proxy_in(authority: &Authority, member: impl ToString, arguments: &str) -> Proxy {
    let mut command = Command::new(BINARY);
    command.current_dir(authority.path(""));
    let member = member.to_string();
    let mut words = vec!["--server", &member];
    words.extend(arguments.split(' '));
    Proxy::spawn(command, &words)
}

#[test]
fn a_client_has_the_rights_of_its_own_address_or_none() {
    let server = start(Settings::new().proxy_protocol_port());
    let modes = [
        ("auto", server.address(), IP_IDENTITY),
        ("always", server.proxy_protocol_address(), IP_IDENTITY),
        ("never", server.address(), ""),
    ];
    for (mode, member, expected) in modes {
        let proxy = Proxy::start(BINARY, &[member], &["--proxy-protocol", mode]);
        let mut client = Client::open(connect_from(OTHER_ADDRESS, proxy.address())).expect("a session");
        assert_eq!(client.identities(), expected, "{mode}");
        assert_eq!(client.has_rights_of(IP_IDENTITY), mode != "never", "{mode}");
        assert!(!client.has_rights_of("ip:127.0.0.1"), "{mode}");
        assert_eq!(ask(proxy.address(), "ruok").expect("an answer"), "imok");
    }
}

/// The proxy presents bob's certificate to the member.
#[test]
#[ignore = "needs other programs"]
fn a_client_has_the_rights_of_its_own_certificate_and_never_the_proxys() {
    let authority = tls::authority();
    let proxy_tls_address = free_address();
    let (settings, member_tls_address) = tls::settings(&authority);
    let _server = start(settings.proxy_protocol_port());
    let tls_on_both_sides = format!(
        "--tls ca.pem --tls-key bob.pem \
         --secure-listen {proxy_tls_address} --secure-key server.pem --secure-trust ca.pem"
    );

    let arguments = format!("{tls_on_both_sides} --optional-client-certificate");
    let proxy = proxy_in(&authority, member_tls_address, &arguments);
    proxy.wait_until_ready();
    let mut alice = Client::open(connect_tls(proxy_tls_address, &authority, Some("alice.pem"))).expect("a session");
    assert_eq!(alice.identities(), format!("{IP_IDENTITY} {ALICE_IDENTITY}"));
    assert!(alice.has_rights_of(ALICE_IDENTITY));
    assert!(!alice.has_rights_of("x509:CN=bob,O=Example"));
    assert_eq!(
        identities(connect_tls(proxy_tls_address, &authority, None)).as_deref(),
        Some(IP_IDENTITY)
    );
    assert_eq!(
        identities(connect_from(OTHER_ADDRESS, proxy.address())).as_deref(),
        Some(IP_IDENTITY)
    );

    let proxy = proxy_in(
        &authority,
        member_tls_address,
        "--tls ca.pem --tls-key bob.pem --proxy-protocol never",
    );
    assert_eq!(
        identities(connect_from(OTHER_ADDRESS, proxy.address())).as_deref(),
        Some("")
    );
}

#[test]
#[ignore = "needs other programs"]
fn zookeeper_is_used_with_the_proxys_certificate_only_if_that_is_allowed() {
    let authority = tls::authority();
    let (settings, member_tls_address) = tls::settings(&authority);
    let _server = Server::start(&Kind::ZooKeeper395, settings);
    let sharing = proxy_in(
        &authority,
        member_tls_address,
        "--tls ca.pem --tls-key alice.pem --share-identity",
    );
    sharing.wait_until_ready();
    let shared = identities(connect_from(OTHER_ADDRESS, sharing.address())).expect("a session");
    assert!(shared.contains(ALICE_IDENTITY), "{shared}");

    let strict = proxy_in(&authority, member_tls_address, "--tls ca.pem --tls-key alice.pem");
    assert_eq!(identities(connect_from(OTHER_ADDRESS, strict.address())), None);
    strict.wait_for_log("would give clients the proxy's certificate");
    assert_eq!(strict.get("/ready").0, 503);
}

#[test]
#[ignore = "needs other programs"]
fn clients_need_a_trusted_certificate_and_a_reload_replaces_the_proxys() {
    let authority = tls::authority();
    let new_authority = Authority::new();
    let proxy_tls_address = free_address();
    new_authority.issue("server", "/CN=localhost", LOOPBACK);
    authority.openssl("req -x509 -newkey ed25519 -nodes -keyout stranger.key -out stranger.crt -subj /CN=stranger");
    authority.store("stranger");
    fs::write(authority.path("password"), format!("{PASSWORD}\n")).expect("the directory is writable");

    let server = start(Settings::new());
    let arguments = format!(
        "--secure-listen {proxy_tls_address} --secure-key server.p12 --secure-trust trust.jks \
         --secure-password-file password"
    );
    let proxy = proxy_in(&authority, server.address(), &arguments);

    assert!(Client::open(connect_tls(proxy_tls_address, &authority, None)).is_none());
    assert!(Client::open(connect_tls(proxy_tls_address, &authority, Some("stranger.pem"))).is_none());
    assert!(Client::open(connect_from(OTHER_ADDRESS, proxy_tls_address)).is_none());
    for reason in [
        "it sent no certificate",
        "no authority in --secure-trust",
        "it sent plaintext",
    ] {
        proxy.wait_for_log(reason);
    }
    let mut connected_before_reload =
        Client::open(connect_tls(proxy_tls_address, &authority, Some("alice.pem"))).expect("a session");

    fs::copy(new_authority.path("server.p12"), authority.path("server.p12")).expect("the file exists");
    fs::copy(authority.path("alice.pem"), new_authority.path("alice.pem")).expect("the file exists");
    proxy.send_signal("HUP");
    proxy.wait_for("the reload", |proxy| proxy.sum("reloads_total", "ok") == 1);
    assert!(Client::open(connect_tls(proxy_tls_address, &new_authority, Some("alice.pem"))).is_some());
    assert_eq!(connected_before_reload.identities(), "");
    assert!(!proxy.log().contains(PASSWORD));
}

#[test]
#[ignore = "needs other programs"]
fn a_member_is_used_only_if_its_certificate_is_trusted_and_names_it() {
    let authority = tls::authority();
    authority.issue("server", "/CN=other", "subjectAltName=DNS:localhost");
    let (settings, member_tls_address) = tls::settings(&authority);
    let _server = start(settings);
    let by_name = format!("localhost:{}", member_tls_address.port());
    proxy_in(&authority, &by_name, "--tls ca.pem --tls-key bob.pem").wait_until_ready();

    for (member, arguments, reason) in [
        (
            member_tls_address.to_string(),
            "--tls ca.pem --tls-key bob.pem",
            "its certificate names another host",
        ),
        (
            by_name.clone(),
            "--tls alice.crt --tls-key bob.pem",
            "has signed its certificate",
        ),
        (by_name, "--tls ca.pem", "give one with --tls-key"),
    ] {
        let proxy = proxy_in(&authority, member, arguments);
        proxy.wait_for_log(reason);
        assert_eq!(identities(connect_from(OTHER_ADDRESS, proxy.address())), None);
    }
}
