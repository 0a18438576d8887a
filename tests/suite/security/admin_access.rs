//! Authentication on every route of the admin port, under each setting that requires it.

mod administrators;
pub(crate) mod owner;
mod passwords;
mod protected;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ::tls::settings::{self as tls, StoreContents};
use Level::{Data, Public, Root, Status};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::Define;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use support::certificates::Authority;
use support::command::run;
use support::http::{get_as, get_without_proof, post};
use support::needs;
use support::server::{Server, Settings, free_address};
use support::wait::until;

use crate::command_line::commands::ringkeeper;
use crate::security::tls::{authority, with_stores};
use crate::{start, under_test};

/// The access levels of docs/reference/admin-port.md, in ascending order. A caller that reaches a level also reaches
/// all lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Level {
    Public,
    Status,
    Data,
    Root,
}

/// The routes that each level adds, as methods and paths separated by commas.
const PATHS: [(Level, &str); 4] = [
    (Public, "GET /live, GET /ready, GET /metrics"),
    (
        Status,
        "GET /commands, GET /commands/, GET /commands/drain_status, GET /owner-challenge",
    ),
    (
        Data,
        "GET /, GET /page/now, GET /page/heaviest, GET /page/connections, GET /page/warnings, GET /page/settings, \
         POST /page/node, POST /page/change",
    ),
    (
        Root,
        "GET /log, GET /commands/snapshot, GET /commands/snap, POST /commands/restore, POST /commands/rest, \
         POST /commands/shed_connections, POST /commands/shed, POST /commands/drain, POST /commands/undrain, \
         POST /commands/rebalance, GET /log/start",
    ),
];

/// The commands that each level adds, separated by spaces. Each name stands for the route `GET /commands/NAME`.
const COMMANDS: [(Level, &str); 2] = [
    (
        Status,
        "configuration conf config dirs get_trace_mask gtmk hash is_read_only isro last_snapshot lsnp leader lead \
         monitor mntr observers obsr restore rest ruok server_stats srvr watch_summary wchs zabstate",
    ),
    (
        Data,
        "connection_stat_reset crst connections cons dump environment env envi initial_configuration icfg \
         observer_connection_stat_reset orst set_trace_mask stmk stat_reset srst stats stat system_properties sysp \
         voting_view watches wchc watches_by_path wchp",
    ),
];

/// The hash of `super:secret`.
pub(crate) const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
const SUPER_AUTH: &str = "digest super:secret";
const SUPER_LOGIN: &str = "digest:super:secret";
const CONFIG: &str = "/zookeeper/config";
const LOGINS: &str = "Server { a.DigestLoginModule required user_bob=\"pw\" user_root=\"secret\"; };";
const UNKNOWN_USER_AUTH: &str = "digest mallory:anything";

/// Returns the level of each route, which is a method and a path.
fn routes() -> BTreeMap<String, Level> {
    let mut routes = BTreeMap::new();
    for (level, list) in PATHS {
        for route in list.split(", ") {
            routes.insert(route.to_owned(), level);
        }
    }
    for (level, list) in COMMANDS {
        for name in list.split(' ') {
            routes.insert(format!("GET /commands/{name}"), level);
        }
    }
    routes
}

/// An HTTP client of the admin port.
#[derive(Clone, Default)]
struct Caller {
    /// The value of the `Authorization` header.
    authorization: Option<String>,
    /// The value of the `Host` header, if it is not the port's address.
    host: Option<&'static str>,
    /// The settings for HTTPS. Without them, the caller uses plain HTTP.
    tls: Option<Arc<ClientConfig>>,
}

impl Caller {
    fn with_auth(authorization: &str) -> Caller {
        Caller {
            authorization: Some(authorization.to_owned()),
            ..Caller::default()
        }
    }

    /// Sends `user:password` with HTTP Basic authentication, as a browser does.
    fn browser(credentials: &str) -> Caller {
        Caller::with_auth(&format!("Basic {}", STANDARD.encode(credentials)))
    }

    fn with_host(self, host: &'static str) -> Caller {
        Caller {
            host: Some(host),
            ..self
        }
    }

    /// Uses HTTPS, with the client certificate `name` if there is one.
    fn over_tls(self, authority: &Authority, name: Option<&str>) -> Caller {
        // The stores are loaded as a server's settings. Without a name, alice's are loaded and her key is left out.
        let stores = authority.settings("zookeeper.ssl.", name.unwrap_or("alice"));
        let mut defines: Vec<Define> = stores.map(|(name, value)| Define { name, value }).collect();
        defines.push(Define::parse("secureClientPort=1"));
        let loaded = config::load(None, &defines).expect("the stores are valid");
        let stores = loaded.config.local.tls.expect("TLS is on").stores;

        let anonymous = StoreContents {
            identities: Vec::new(),
            trusted: stores.contents.trusted.clone(),
        };
        let contents = if name.is_some() { &*stores.contents } else { &anonymous };
        let config = tls::client_for_any_host(contents, &stores.rules).expect("the key is valid");
        Caller {
            tls: Some(config.into()),
            ..self
        }
    }

    /// Sends a request. The response is empty if the server closes the connection without one.
    fn send(&self, admin: SocketAddr, route: &str, body: &str) -> String {
        let host = self.host.map_or_else(|| admin.to_string(), str::to_owned);
        let authorization = match &self.authorization {
            Some(credentials) => format!("Authorization: {credentials}\r\n"),
            None => String::new(),
        };
        let request = format!(
            "{route} HTTP/1.0\r\nHost: {host}\r\n{authorization}Content-Type: application/json\r\n\
             ringkeeper-page: 1\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );

        let stream = TcpStream::connect(admin).expect("it listens");
        match self.tls.clone() {
            Some(config) => {
                let client = ClientConnection::new(config, admin.ip().into()).expect("the settings are valid");
                exchange(StreamOwned::new(client, stream), &request)
            }
            None => exchange(stream, &request),
        }
    }

    /// Checks that the caller is admitted to all routes up to `highest`, and to no others. `None` admits it to none.
    #[track_caller]
    fn assert_reaches(&self, admin: SocketAddr, highest: Option<Level>) {
        let is_admitted = |route: &str| {
            // These bodies pass authorization and change nothing.
            let body = if route.starts_with("POST") { "{}" } else { "" };
            let response = self.send(admin, route, body);
            let status = response.split(' ').nth(1);
            assert!(!matches!(status, Some("404" | "405")), "{route}: {response}");
            !matches!(status, None | Some("401" | "403"))
        };

        let mut mismatches = Vec::new();
        for (route, level) in routes() {
            let is_allowed = highest.is_some_and(|highest| level <= highest);
            if is_admitted(&route) != is_allowed {
                mismatches.push((route, level));
            }
        }
        assert!(
            mismatches.is_empty(),
            "{:?} must reach exactly {highest:?}: {mismatches:?}",
            self.authorization
        );
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    let mut response = Vec::new();
    // A rejected handshake appears as an error from either call.
    if stream.write_all(request.as_bytes()).is_ok() {
        let _ = stream.read_to_end(&mut response);
    }
    String::from_utf8_lossy(&response).into_owned()
}

fn admin_settings(admin: SocketAddr) -> Settings {
    Settings::new()
        .admin_port(admin)
        .line("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
        .logged()
}

/// Starts a server whose client port the harness may not be able to use.
fn start_by_admin_port(settings: Settings, admin: SocketAddr) -> Server {
    let mut server = Server::prepare(&under_test(), settings);
    server.spawn().expect("it starts");
    until("the admin port listens", || TcpStream::connect(admin).is_ok());
    until("the server is ready", || get_as(admin, "/ready", None).0 == 200);
    server
}

fn cli(server: &Server, words: &[&str]) {
    ringkeeper(&[&["cli", "--server", &server.connect_string()], words].concat(), None).expect_success("cli");
}

/// Lets `id`, which is a scheme and an id, write the configuration znode.
fn make_administrator(server: &Server, id: &str) {
    let acl = format!("world:anyone:r,{id}:w");
    cli(server, &["--auth", SUPER_LOGIN, "setAcl", CONFIG, &acl]);
}

#[test]
fn every_route_of_the_server_has_a_level_here() {
    assert_eq!(admin::routes("/commands"), routes().into_keys().collect::<Vec<_>>());
}

#[test]
#[ignore = "needs other programs"]
fn without_required_authentication_the_acl_of_the_configuration_znode_decides() {
    let admin = free_address();
    let server = start(admin_settings(admin));
    Caller::default().assert_reaches(admin, Some(Data));
    Caller::with_auth("nonsense").assert_reaches(admin, Some(Data));
    Caller::with_auth("ip").assert_reaches(admin, Some(Data));

    make_administrator(&server, &format!("digest:{}", digest("backup:pw")));
    Caller::with_auth("ip").assert_reaches(admin, Some(Data));
    Caller::with_auth(UNKNOWN_USER_AUTH).assert_reaches(admin, Some(Data));
    Caller::with_auth("digest backup:pw").assert_reaches(admin, Some(Root));
    Caller::with_auth("digest backup:pw")
        .with_host("alias.example")
        .assert_reaches(admin, Some(Root));
    // A browser also adds its Basic credentials to requests that other sites cause, so they must not grant `Root`.
    Caller::browser("backup:pw").assert_reaches(admin, Some(Data));
}

/// Regression: a made-up digest header bypassed the check of the host name, and `/commands` had no such check.
#[test]
fn an_unknown_host_name_reaches_only_public_routes() {
    let admin = free_address();
    let server = start(admin_settings(admin).line("ringkeeper.admin.hostNames", "*.zk.example"));
    make_administrator(&server, "ip:127.0.0.1");
    for caller in [
        Caller::default(),
        Caller::with_auth("ip"),
        Caller::with_auth(UNKNOWN_USER_AUTH),
        Caller::browser("a:b"),
    ] {
        caller
            .with_host("rebound.example:8080")
            .assert_reaches(admin, Some(Public));
    }
    Caller::with_auth("ip")
        .with_host("zookeeper:8080")
        .assert_reaches(admin, Some(Status));

    // The line break ends the `Authorization` header, and adds the header with which a browser marks a request that
    // another site has caused.
    let cross_site = Caller::with_auth("ip\r\nSec-Fetch-Site: cross-site");
    for route in [
        "GET /commands/stmk?traceMask=5",
        "GET /commands/srst",
        "GET /commands/snapshot",
    ] {
        assert!(
            cross_site.send(admin, route, "").contains("cross-site requests"),
            "{route}"
        );
    }

    Caller::with_auth(SUPER_AUTH)
        .with_host("rebound.example:8080")
        .assert_reaches(admin, Some(Root));
    Caller::with_auth("ip")
        .with_host("one.zk.example:8080")
        .assert_reaches(admin, Some(Root));
}

#[test]
fn required_sasl_applies_to_the_admin_port() {
    let admin = free_address();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let logins = folder.path().join("logins.conf");
    fs::write(&logins, LOGINS).expect("it is writable");
    let settings = admin_settings(admin)
        .line("ringkeeper.loginFile", logins.display())
        .line("superUser", "root")
        .line("sessionRequireClientSASLAuth", true);
    let server = start(settings);
    let grant = |id: &str| {
        let acl = format!("world:anyone:r,{id}:w");
        cli(&server, &["--auth", "sasl:root:secret", "setAcl", CONFIG, &acl]);
    };

    for header in ["ip", UNKNOWN_USER_AUTH, "sasl bob:wrong", "sasl eve:pw", "x509"] {
        Caller::with_auth(header).assert_reaches(admin, Some(Status));
    }
    Caller::default().assert_reaches(admin, Some(Status));
    Caller::browser("bob:wrong").assert_reaches(admin, Some(Status));
    Caller::browser("bob:pw").assert_reaches(admin, Some(Data));
    Caller::with_auth("sasl bob:pw").assert_reaches(admin, Some(Data));
    grant("sasl:bob");
    Caller::with_auth("sasl bob:pw").assert_reaches(admin, Some(Root));
    Caller::with_auth(SUPER_AUTH).assert_reaches(admin, Some(Root));
    let challenge = Caller::default().send(admin, "GET /", "");
    assert!(challenge.contains("www-authenticate: Basic"), "{challenge}");

    let report = ringkeeper(
        &["doctor", "--auth", "sasl:bob:pw", "--output", "-"],
        Some(&server.config_path()),
    );
    assert!(
        report.expect_success("doctor").stdout.contains("ms since 1970)\n\n["),
        "doctor must get the warnings"
    );

    cli(
        &server,
        &["--auth", "sasl:bob:pw", "create", "/bobs", "private", "sasl:bob:cdrwa"],
    );
    let node = Caller::browser("bob:pw").send(admin, "POST /page/node", r#"{"path":"/bobs"}"#);
    assert!(node.contains(r#""text":"private""#), "{node}");
    grant("sasl:alice");
    Caller::with_auth("sasl bob:pw").assert_reaches(admin, Some(Data));
}

#[test]
fn an_enforced_digest_applies_to_the_admin_port() {
    let admin = free_address();
    let settings = admin_settings(admin)
        .line("enforce.auth.enabled", true)
        .line("enforce.auth.schemes", "digest");
    let _server = start(settings);
    Caller::default().assert_reaches(admin, Some(Status));
    Caller::with_auth("ip").assert_reaches(admin, Some(Status));
    Caller::with_auth(UNKNOWN_USER_AUTH).assert_reaches(admin, Some(Data));
}

#[test]
#[ignore = "needs other programs"]
fn required_client_certificates_apply_to_the_admin_port() {
    let authority = authority();
    let tls_only =
        |admin| with_stores(admin_settings(admin), &authority, "ssl.").line("secureClientPort", free_address().port());
    let enforced = |admin| {
        tls_only(admin)
            .line("enforce.auth.enabled", true)
            .line("enforce.auth.schemes", "x509")
    };

    let tls_only_admin = free_address();
    let enforced_admin = free_address();
    let loopback_admin = free_address();
    for (settings, admin) in [
        (tls_only(tls_only_admin).without_plain_port(), tls_only_admin),
        (enforced(enforced_admin), enforced_admin),
    ] {
        let _server = start_by_admin_port(settings, admin);
        for caller in [
            Caller::default(),
            Caller::with_auth("ip"),
            Caller::with_auth(UNKNOWN_USER_AUTH),
            Caller::with_auth("x509"),
        ] {
            caller.assert_reaches(admin, Some(Status));
        }
        Caller::with_auth(SUPER_AUTH).assert_reaches(admin, Some(Root));
    }

    // A plain port on the loopback address is open to this host only. A proxy's header makes the caller a remote one.
    let server = start(tls_only(loopback_admin).line("IPAuthenticationProvider.usexforwardedfor", true));
    make_administrator(&server, "ip:0.0.0.0/0");
    Caller::with_auth("ip").assert_reaches(loopback_admin, Some(Root));
    Caller::with_auth("ip\r\nX-Forwarded-For: 192.0.2.1").assert_reaches(loopback_admin, Some(Status));
}

/// Plain HTTP used to reach everything, without a warning.
#[test]
#[ignore = "needs other programs"]
fn need_client_auth_protects_data_even_where_plain_http_is_accepted() {
    let authority = authority();
    let alice = Caller::with_auth("x509").over_tls(&authority, Some("alice"));
    for tls_key in [None, Some("admin.portUnification"), Some("admin.forceHttps")] {
        let admin = free_address();
        let mut settings =
            with_stores(admin_settings(admin), &authority, "ssl.quorum.").line("admin.needClientAuth", true);
        if let Some(key) = tls_key {
            settings = settings.line(key, true);
        }
        let server = start(settings.line("X509AuthenticationProvider.superUser", "CN=alice,O=Example"));

        let is_forced = tls_key == Some("admin.forceHttps");
        let highest_without_tls = if is_forced { None } else { Some(Status) };
        for caller in [Caller::with_auth("ip"), Caller::with_auth(SUPER_AUTH)] {
            caller.assert_reaches(admin, highest_without_tls);
        }
        // The log is written in the background. This waits for the line about the drivers, which follows the warning.
        server.drivers();
        assert_eq!(
            server.log().contains("set admin.forceHttps=true"),
            !is_forced,
            "{}",
            server.log()
        );
        if tls_key.is_some() {
            alice
                .clone()
                .with_host("alias.example")
                .assert_reaches(admin, Some(Root));
            Caller::with_auth("ip")
                .over_tls(&authority, None)
                .assert_reaches(admin, None);
        }
    }
}

/// The admin port trusts the members' authority, which must not be able to issue a client's identity.
#[test]
#[ignore = "needs other programs"]
fn a_certificate_gives_an_identity_only_if_the_client_port_accepts_it() {
    let members = authority();
    let clients = authority();
    for (client_authority, highest) in [(&clients, Status), (&members, Root)] {
        let admin = free_address();
        let settings = with_stores(admin_settings(admin), &members, "ssl.quorum.");
        let settings = with_stores(settings, client_authority, "ssl.")
            .line("secureClientPort", free_address().port())
            .without_plain_port()
            .line("X509AuthenticationProvider.superUser", "CN=alice,O=Example")
            .line("admin.portUnification", true)
            .line("admin.needClientAuth", true);
        let _server = start_by_admin_port(settings, admin);
        Caller::with_auth("x509")
            .over_tls(&members, Some("alice"))
            .assert_reaches(admin, Some(highest));
        Caller::with_auth(SUPER_AUTH)
            .over_tls(&members, Some("bob"))
            .assert_reaches(admin, Some(Root));
    }
}

#[test]
#[ignore = "needs other programs"]
fn a_certificate_and_sasl_are_both_needed_where_clients_need_both() {
    let authority = authority();
    let admin = free_address();
    let logins = authority.path("logins.conf");
    fs::write(&logins, LOGINS).expect("it is writable");
    let settings = with_stores(admin_settings(admin), &authority, "ssl.quorum.");
    let settings = with_stores(settings, &authority, "ssl.")
        .line("secureClientPort", free_address().port())
        .without_plain_port()
        .line("ringkeeper.loginFile", logins.display())
        .line("sessionRequireClientSASLAuth", true)
        .line("admin.portUnification", true)
        .line("admin.needClientAuth", true);
    let _server = start_by_admin_port(settings, admin);
    Caller::with_auth("sasl bob:pw").assert_reaches(admin, Some(Status));
    Caller::with_auth("x509")
        .over_tls(&authority, Some("alice"))
        .assert_reaches(admin, Some(Status));
    Caller::with_auth("sasl bob:pw")
        .over_tls(&authority, Some("alice"))
        .assert_reaches(admin, Some(Data));
}

#[test]
fn the_metrics_port_has_only_public_routes() {
    let metrics = free_address();
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let settings = Settings::new()
        .line("metricsProvider.className", provider)
        .line("metricsProvider.httpHost", metrics.ip())
        .line("metricsProvider.httpPort", metrics.port());
    let _server = start(settings);
    for (route, level) in routes() {
        let response = Caller::with_auth("ip").send(metrics, &route, "");
        let is_absent = matches!(response.split(' ').nth(1), Some("404" | "405"));
        assert_eq!(is_absent, level != Public, "{route}: {response}");
    }
}

#[test]
fn snapshot_log_and_restore_requests_are_logged_and_audited_with_the_caller() {
    let admin = free_address();
    let settings = admin_settings(admin)
        .line("audit.enable", true)
        .line("ringkeeper.audit.file", "audit.log");
    let server = start(settings);

    let (_, _, snapshot) = get_without_proof(admin, "/commands/snapshot", SUPER_AUTH);
    assert_eq!(get_as(admin, "/log?after=0x0", Some("digest backup:hunter2")).0, 200);
    assert_eq!(get_as(admin, "/log?after=0x0", None).0, 401);
    assert_eq!(post(admin, "/commands/restore", &snapshot).0, 200);

    let audit = fs::read_to_string(server.directory().join("audit.log")).expect("the server wrote it");
    let lines: Vec<&str> = audit
        .lines()
        .filter(|line| line.contains("\tip="))
        .filter_map(|line| line.split(": ").nth(1))
        .collect();
    let line = |user: &str, operation: &str, result: &str| {
        format!("user={user}127.0.0.1\tip=127.0.0.1\toperation={operation}\tresult={result}")
    };
    let expected = [
        line("super,digest:super,", "snapshot", "success"),
        line("owner,digest:backup,", "log", "success"),
        line("", "log", "failure"),
        line("owner,", "restore", "success"),
    ];
    assert_eq!(lines, expected);

    until("the restore is logged", || {
        server.log().contains("restore request succeeded")
    });
    let log = server.log();
    assert!(log.contains("log request failed"), "{log}");
    assert!(log.contains(r#"user="super,digest:super,127.0.0.1""#), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

/// Returns `user:hash`, made by the command in docs/operating/security.md.
fn digest(password: &str) -> String {
    needs::programs(&["openssl"]);
    let page = include_str!("../../../docs/operating/security.md");
    let command = page
        .lines()
        .find(|line| line.starts_with("printf"))
        .expect("the page has the command");
    let script = command.replace("super:PASSWORD", password);
    let hash = run(Command::new("sh").args(["-c", &script]), Duration::from_secs(60))
        .expect_success("openssl")
        .stdout;
    let (user, _) = password.split_once(':').expect("it starts with the user");
    format!("{user}:{}", hash.trim())
}

/// `superDigest` without its prefix used to be ignored, and was then shown in full.
#[test]
#[ignore = "needs other programs"]
fn the_short_super_digest_key_works_and_stays_secret() {
    let admin = free_address();
    let hash = digest("super:secret");
    let server = start(Settings::new().admin_port(admin).line("superDigest", &hash));
    cli(&server, &["create", "/closed", "", "digest:other:x:cdrwa"]);
    cli(&server, &["--auth", "digest:super:secret", "get", "/closed"]);

    for route in ["GET /commands/icfg", "GET /page/settings"] {
        assert!(!Caller::default().send(admin, route, "").contains(&hash), "{route}");
    }

    let unhashed = "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:secret";
    let checked = ringkeeper(&["check-config", unhashed], Some(&server.config_path()));
    let output = checked.stdout + &checked.stderr;
    assert!(output.contains("matches no password"), "{output}");
}
