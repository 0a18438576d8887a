//! Resumed TLS sessions, on every port, while the clock of the process under test passes the end of a certificate.
//!
//! Regression: a resumed handshake did not verify the chain, so a peer kept its identity after its certificate had
//! expired.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use ::tls::settings::{self, ClientAuth, TlsRules};
use rustls::client::{Resumption, Tls12Resumption};
use rustls::{AlertDescription, ClientConfig, ClientConnection, Error, HandshakeKind, ProtocolVersion};
use support::certificates::{Authority, LOOPBACK};
use support::client::{FRAME_LIMIT, Handshake};
use support::ensemble::Ensemble;
use support::needs;
use support::proxy::Proxy;
use support::server::free_address;
use support::wire::frame;

use super::{ONLY_TLS_1_2, ONLY_TLS_1_3, authority, member_settings, with_stores};
use crate::{start, under_test};

/// A wall clock for chosen processes, through libfaketime.
///
/// The clock starts an hour before the certificate `brief` expires, and then advances by two hours. Session tickets
/// last longer than that, so only the certificate can prevent a resumption.
struct FakeClock {
    /// The file from which libfaketime reads the offset from the real time.
    offset_file: PathBuf,
}

impl FakeClock {
    /// Issues the certificate `brief`, which is valid for one day, and sets the clock to its last hour.
    fn new(authority: &Authority) -> FakeClock {
        needs::installed(format!(
            "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
            std::env::consts::ARCH
        ));
        authority.issue("brief", "/CN=localhost", LOOPBACK);
        authority
            .openssl("x509 -req -in brief.csr -CA ca.pem -CAkey ca.key -days 1 -extfile extensions -out brief.crt");
        authority.store("brief");
        let clock = FakeClock {
            offset_file: authority.path("clock"),
        };
        clock.set("+23h");
        clock
    }

    fn pass_expiry(&self) {
        self.set("+25h");
    }

    fn set(&self, offset: &str) {
        let next = self.offset_file.with_extension("next");
        fs::write(&next, offset).expect("it is the test's directory");
        fs::rename(&next, &self.offset_file).expect("it is the test's directory");
    }

    fn environment(&self) -> [(&str, &str); 5] {
        [
            // The dynamic linker expands $LIB.
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            (
                "FAKETIME_TIMESTAMP_FILE",
                self.offset_file.to_str().expect("the path is UTF-8"),
            ),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("NO_FAKE_STAT", "1"),
        ]
    }

    fn spawn_proxy(&self, authority: &Authority, arguments: &str) -> Proxy {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command.current_dir(authority.path("")).envs(self.environment());
        Proxy::spawn(command, &arguments.split(' ').collect::<Vec<_>>())
    }
}

/// Returns a client for each way to resume: by session id and by ticket in TLS 1.2, and by ticket in TLS 1.3.
fn clients(authority: &Authority, key: &str) -> [Arc<ClientConfig>; 3] {
    let contents = ::tls::files::read(Some(&authority.path("ca.pem")), Some(&authority.path(key)), None);
    let contents = contents.expect("the files were made");
    let methods = [
        (ONLY_TLS_1_2, Tls12Resumption::SessionIdOnly),
        (ONLY_TLS_1_2, Tls12Resumption::SessionIdOrTickets),
        (ONLY_TLS_1_3, Tls12Resumption::Disabled),
    ];
    methods.map(|(versions, method)| {
        let rules = TlsRules {
            versions,
            ciphers: Vec::new(),
            client_auth: ClientAuth::None,
        };
        let mut config = settings::client_for_any_host(&contents, &rules).expect("the key is valid");
        config.resumption = Resumption::default().tls12_resumption(method);
        Arc::new(config)
    })
}

/// Performs a handshake, and waits until the server has accepted or refused it.
fn handshake(client: &Arc<ClientConfig>, port: SocketAddr) -> Result<HandshakeKind, Error> {
    let mut socket = TcpStream::connect(port).expect("it listens");
    socket
        .set_read_timeout(Some(FRAME_LIMIT))
        .expect("the timeout is not zero");
    let mut session = ClientConnection::new(Arc::clone(client), port.ip().into())?;

    // In TLS 1.3 the server verifies the client last, and then sends a ticket.
    let awaits_ticket = |session: &ClientConnection| {
        session.protocol_version() == Some(ProtocolVersion::TLSv1_3) && session.tls13_tickets_received() == 0
    };
    while session.is_handshaking() || awaits_ticket(&session) {
        match session.complete_io(&mut socket) {
            Ok((read_len, written_len)) => assert!(
                read_len > 0 || written_len > 0,
                "{port} closed the connection without an alert"
            ),
            Err(error) => match error.downcast::<Error>() {
                Ok(refusal) => return Err(refusal),
                Err(error) => panic!("{port}: {error}"),
            },
        }
    }
    Ok(session.handshake_kind().expect("the handshake is complete"))
}

/// Checks that each port resumes a session exactly while the client's certificate is valid.
fn check_ports(authority: &Authority, clock: &FakeClock, ports: &[(&str, SocketAddr)]) {
    let expired = Error::AlertReceived(AlertDescription::CertificateExpired);
    let outcomes_after_expiry = [("alice.pem", Ok(HandshakeKind::Resumed)), ("brief.pem", Err(expired))];
    let mut cases = Vec::new();
    for (name, port) in ports {
        for (key, after_expiry) in &outcomes_after_expiry {
            for (method, client) in clients(authority, key).into_iter().enumerate() {
                let case = format!("{name} port, {key}, method {method}");
                assert_eq!(handshake(&client, *port), Ok(HandshakeKind::Full), "{case}");
                assert_eq!(handshake(&client, *port), Ok(HandshakeKind::Resumed), "{case}");
                cases.push((case, client, *port, after_expiry.clone()));
            }
        }
    }

    clock.pass_expiry();
    let mut mismatches = Vec::new();
    for (case, client, port, expected) in cases {
        let found = handshake(&client, port);
        if found != expected {
            mismatches.push(format!("{case}: {found:?}"));
        }
    }
    assert!(mismatches.is_empty(), "{mismatches:#?}");
}

#[test]
#[ignore = "needs other programs"]
fn no_port_of_a_member_resumes_with_an_expired_certificate() {
    let authority = authority();
    let secure = free_address();
    let clock = FakeClock::new(&authority);
    let settings = member_settings(&authority)
        .each(|member| with_stores(member, &authority, "ssl."))
        .line("sslQuorum", true)
        .line("ssl.quorum.hostnameVerification", false)
        .admin_port()
        .line("admin.portUnification", true)
        .line("admin.needClientAuth", true)
        .quorum_bootstrap();
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    ensemble.change_settings(1, |settings| {
        settings
            .line("secureClientPort", secure.port())
            .line("secureClientPortAddress", secure.ip())
    });
    for (key, value) in clock.environment() {
        ensemble.change_settings(1, |settings| settings.environment(key, value));
    }

    for index in 0..2 {
        ensemble.spawn(index);
    }
    assert_eq!(ensemble.wait_for_leader(), 1, "only a leader needs its quorum port");
    let ports = [
        ("client", secure),
        ("admin", ensemble.admin_address(1)),
        ("election", ensemble.election_address(1)),
        ("quorum", ensemble.quorum_address(1)),
    ];
    check_ports(&authority, &clock, &ports);
}

#[test]
#[ignore = "needs other programs"]
fn the_proxy_does_not_resume_with_an_expired_client_certificate() {
    let authority = authority();
    let proxy_address = free_address();
    let clock = FakeClock::new(&authority);
    let server = start(support::server::Settings::new());
    let secure = format!("--secure-listen {proxy_address} --secure-key server.pem --secure-trust ca.pem");
    let proxy = clock.spawn_proxy(&authority, &format!("--server {} {secure}", server.address()));
    proxy.wait_until_ready();
    check_ports(&authority, &clock, &[("proxy", proxy_address)]);
}

/// Members, the proxy and the commands build the configuration of their outgoing connections with the same function.
#[test]
#[ignore = "needs other programs"]
fn an_outgoing_connection_does_not_resume_with_an_expired_server() {
    let authority = authority();
    let clock = FakeClock::new(&authority);
    let (settings, secure) = super::settings(&authority);
    let _server = start(settings.line("ssl.keyStore.location", authority.path("brief.p12").display()));
    let proxy = clock.spawn_proxy(&authority, &format!("--server {secure} --tls ca.pem --tls-key bob.pem"));
    proxy.wait_until_ready();
    let gets_session = || {
        let mut client = TcpStream::connect(proxy.address()).expect("it listens");
        client
            .set_read_timeout(Some(FRAME_LIMIT))
            .expect("the timeout is not zero");
        let request = frame(&Handshake::default().encode());
        client.write_all(&request).is_ok() && client.read_exact(&mut [0; 4]).is_ok()
    };

    assert!(gets_session(), "{}", proxy.log());
    clock.pass_expiry();
    assert!(!gets_session(), "{}", proxy.log());
    proxy.wait_for_log("has expired");
}
