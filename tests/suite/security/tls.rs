//! TLS for every kind of client, with a configuration file that ZooKeeper also accepts, and TLS between members.

mod resumption;
mod rollover;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use support::certificates::{Authority, LOOPBACK};
use support::ensemble::{self, Ensemble};
use support::needs;
use support::scenario::{self, Run};
use support::server::{Kind, Server, Settings, free_address};
use support::{command, four_letter, peers};

use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Creates a certificate authority with certificates for a server and two clients.
pub fn authority() -> Authority {
    let authority = Authority::new();
    authority.issue("server", "/CN=localhost", LOOPBACK);
    authority.issue("alice", "/O=Example/CN=alice", "basicConstraints=CA:FALSE");
    authority.issue("bob", "/O=Example/CN=bob", "basicConstraints=CA:FALSE");
    authority
}

/// Returns TLS settings that work for both Ringkeeper and ZooKeeper, and the secure client address.
pub fn settings(authority: &Authority) -> (Settings, SocketAddr) {
    let secure = free_address();
    let settings = Settings::new()
        .line(
            "serverCnxnFactory",
            "org.apache.zookeeper.server.NettyServerCnxnFactory",
        )
        .line("secureClientPort", secure.port())
        .line("secureClientPortAddress", secure.ip())
        .line("ssl.enabledProtocols", "TLSv1.2,TLSv1.3");
    (
        authority
            .settings("ssl.", "server")
            .fold(settings, |settings, (key, value)| settings.line(&key, value)),
        secure,
    )
}

fn kazoo_output(authority: &Authority, secure: SocketAddr) -> String {
    let mut script = peers::python();
    script
        .arg(peers::sources().join("kazoo_tls.py"))
        .arg(secure.to_string())
        .arg(authority.path(""))
        .arg("alice");
    command::run(&mut script, LIMIT).expect_success("kazoo").stdout
}

/// Returns the x509 identity lines that zkCli prints for `whoami`.
fn java_identities(authority: &Authority, secure: SocketAddr, jars: &str) -> Vec<String> {
    // Debian's 3.8.0 has no usable Netty, so it gets the one from 3.9.5.
    let class_path = peers::server_class_path(jars, false)
        .into_string()
        .expect("the class path is UTF-8");
    let class_path = format!(
        "{class_path}{}",
        peers::class_path(None).into_string().expect("the class path is UTF-8")
    );
    let mut shell = peers::java_of(64, class_path.as_ref());
    shell.args([
        "-Dzookeeper.client.secure=true",
        "-Dzookeeper.ssl.hostnameVerification=true",
    ]);
    shell.arg("-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty");
    shell.args(
        authority
            .settings("zookeeper.ssl.", "alice")
            .map(|(key, value)| format!("-D{key}={value}")),
    );
    shell.args([
        "org.apache.zookeeper.ZooKeeperMain",
        "-server",
        &format!("localhost:{}", secure.port()),
        "whoami",
    ]);
    let output = command::run(&mut shell, LIMIT).stdout;
    let mut lines: Vec<String> = output
        .lines()
        .filter(|line| line.contains("509: "))
        .map(str::to_owned)
        .collect();
    lines.sort();
    lines
}

/// Sends `ruok` with OpenSSL's client, using the certificate `name` if given. Returns whether the server answers
/// `imok`.
pub fn openssl_is_served(authority: &Authority, secure: SocketAddr, name: Option<&str>, more: &[&str]) -> bool {
    openssl_request(authority, secure, name, more, "ruok") == "imok"
}

/// Sends `question` with OpenSSL's client and returns the response.
fn openssl_request(
    authority: &Authority,
    secure: SocketAddr,
    name: Option<&str>,
    more: &[&str],
    question: &str,
) -> String {
    let mut client = needs::program("openssl");
    client.args([
        "s_client",
        "-quiet",
        "-verify_return_error",
        "-CAfile",
        "ca.pem",
        "-connect",
        &secure.to_string(),
    ]);
    client.args(more).current_dir(authority.path(""));
    if let Some(name) = name {
        client.args(["-cert", &format!("{name}.crt"), "-key", &format!("{name}.key")]);
    }
    // Keep the client's input open, so that it exits only when the server closes the connection.
    let mut asked = Command::new("sh");
    asked
        .args(["-c", "printf \"$1\"; sleep 20", "sh", question])
        .stdout(Stdio::piped());
    let mut asked = asked.spawn().expect("there is a shell");
    let answer = command::run_with_stdin(&mut client, asked.stdout.take().expect("it is a pipe"), LIMIT).stdout;
    asked.kill().expect("the child is ours to kill");
    asked.wait().expect("the child is ours to wait for");
    answer
}

/// The admin port supports TLS too. It uses the members' stores, and can identify callers by their certificates.
#[test]
fn the_admin_port_supports_tls_like_zookeeper() {
    let authority = authority();
    let ask = |address, name, path: &str| {
        let head = format!("GET /commands/{path} HTTP/1.0\\r\\nAuthorization: x509\\r\\n\\r\\n");
        openssl_request(&authority, address, name, &[], &head)
    };
    for kind in [under_test(), Kind::ZooKeeper395] {
        for (switch, takes_plain) in [("admin.portUnification", true), ("admin.forceHttps", false)] {
            let address = free_address();
            let stores = authority
                .settings("ssl.quorum.", "server")
                .chain(authority.settings("ssl.", "server"));
            let settings = stores.fold(Settings::new(), |settings, (key, value)| settings.line(&key, value));
            let settings = settings
                .admin_port(address)
                .line(switch, true)
                .line("admin.needClientAuth", true);
            let provider = "org.apache.zookeeper.server.auth.X509AuthenticationProvider";
            let settings = settings.line("authProvider.x509", provider);
            let server = Server::start(&kind, settings);
            let answer = ask(address, Some("alice"), "ruok");
            let is_strict = answer
                .to_ascii_lowercase()
                .contains("strict-transport-security: max-age=86400; includesubdomains");
            assert!(answer.contains(" 200 OK") && is_strict, "{kind}: {answer}");
            let answer = ask(address, Some("alice"), "snapshot");
            assert!(answer.contains(" 200 OK"), "{kind}: {answer}\n{}", server.log_tail(9));
            assert_eq!(ask(address, None, "ruok"), "", "{kind}");
            let mut plain = TcpStream::connect(address).expect("it listens");
            plain
                .write_all(b"GET /commands/ruok HTTP/1.0\r\n\r\n")
                .expect("the write succeeds");
            let mut answer = Vec::new();
            let _ = plain.read_to_end(&mut answer);
            assert_eq!(
                answer.windows(6).any(|word| word == b"200 OK"),
                takes_plain,
                "{kind}, {switch}"
            );
        }
    }
}

#[test]
fn clients_connect_over_tls_as_with_zookeeper() {
    let authority = authority();
    let (common, _) = settings(&authority);
    let said = [under_test(), Kind::ZooKeeper395].map(|kind| {
        let secure = free_address();
        let server = Server::start(&kind, common.clone().line("secureClientPort", secure.port()));
        let kazoo = kazoo_output(&authority, secure);
        let java = ["jars", "jars-3.8.0"].map(|jars| java_identities(&authority, secure, jars));
        let openssl = [
            openssl_is_served(&authority, secure, Some("alice"), &["-tls1_2"]),
            openssl_is_served(&authority, secure, Some("alice"), &["-tls1_3"]),
            openssl_is_served(&authority, secure, None, &[]),
        ];
        drop(server);
        (kazoo, java, openssl)
    });
    let (kazoo, java, openssl) = &said[0];
    assert!(
        kazoo.contains("alice 100000\nbob NoAuthError\nnobody KazooTimeoutError"),
        "{kazoo}"
    );
    assert_eq!(java[0], ["x509: CN=alice,O=Example"]);
    assert_eq!(*openssl, [true, true, false]);
    assert_eq!(said[0], said[1]);
}

/// Creates a self-signed certificate with one line of extensions.
fn self_sign(authority: &Authority, name: &str, extension: &str, days: u32) {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    authority.openssl(format!("req {key} -keyout {name}.key -out {name}.csr -subj /CN={name}"));
    fs::write(authority.path("own"), extension).expect("it is the test's directory");
    let sign = format!("x509 -req -in {name}.csr -signkey {name}.key -days {days} -extfile own -out {name}.crt");
    authority.openssl(sign);
    authority.store(name);
}

/// Runs the first script in docs/operating/tls.md.
#[test]
fn the_documented_tls_setup_works() {
    needs::programs(&["openssl"]);
    let page =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operating/tls.md")).expect("it is there");
    let (_, script) = page.split_once("```sh\n").expect("a script");
    let (script, _) = script.split_once("```").expect("its end");
    let script = script
        .replace("2281", &free_address().port().to_string())
        .replace("sleep 1\n", "sleep 5\n");
    let folder = tempfile::TempDir::new().expect("a temporary directory can be made");
    let binary = Path::new(env!("CARGO_BIN_EXE_ringkeeper"))
        .parent()
        .expect("it is in a folder")
        .display()
        .to_string();
    let search = std::env::var("PATH").expect("there is one");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{script}code=$?; kill $!; wait; exit $code")])
        .current_dir(folder.path());
    let finished = command::run(shell.env("PATH", format!("{binary}:{search}")), LIMIT).expect_success("the page");
    assert!(finished.stdout.contains("x509: CN=alice,O=Example"), "{finished:?}");
}

/// Ringkeeper and ZooKeeper must accept and reject the same client certificates.
#[test]
fn certificates_are_accepted_as_java_accepts_them() {
    let authority = authority();
    authority.issue("for-clients", "/CN=a", "extendedKeyUsage=clientAuth");
    authority.issue("for-servers", "/CN=b", "extendedKeyUsage=serverAuth");
    authority.issue("version-1", "/CN=c", "");
    authority.issue("authority", "/CN=d", "basicConstraints=critical,CA:TRUE");
    self_sign(&authority, "known-authority", "basicConstraints=critical,CA:TRUE", 30);
    self_sign(&authority, "known", "basicConstraints=CA:FALSE", 30);
    self_sign(&authority, "known-and-expired", "basicConstraints=CA:FALSE", 0);
    self_sign(&authority, "stranger", "basicConstraints=CA:FALSE", 30);
    authority.trust(
        "trust.jks",
        "JKS",
        &["known-authority.crt", "known.crt", "known-and-expired.crt"],
    );
    let cases = [
        ("alice", true),
        ("for-clients", true),
        ("for-servers", false),
        ("version-1", true),
        ("authority", true),
        ("known-authority", true),
        ("known", true),
        ("known-and-expired", true),
        ("stranger", false),
    ];
    let (common, _) = settings(&authority);
    for kind in [under_test(), Kind::ZooKeeper395] {
        let secure = free_address();
        let server = Server::start(&kind, common.clone().line("secureClientPort", secure.port()));
        for version in ["-tls1_2", "-tls1_3"] {
            for (name, expected) in cases {
                let is_let_in = openssl_is_served(&authority, secure, Some(name), &[version]);
                assert_eq!(is_let_in, expected, "{name}, {version}, {kind}\n{}", server.log_tail(5));
            }
        }
        // Clients that offer only one key exchange group.
        for group in ["X25519", "P-256", "P-384", "P-521"] {
            let is_let_in = openssl_is_served(&authority, secure, Some("alice"), &["-tls1_3", "-groups", group]);
            assert!(is_let_in, "{group}, {kind}\n{}", server.log_tail(5));
        }
    }
}

/// Connections that send no TLS, or never finish the handshake, do not affect other clients. The log reports the
/// problem once.
#[test]
fn connections_without_a_tls_handshake_are_closed() {
    let authority = authority();
    let (settings, secure) = settings(&authority);
    let settings = settings
        .line("nio.sessionlessCnxnTimeout", 1000)
        .line("netty.server.outstandingHandshake.limit", 20);
    let server = Server::start(&under_test(), settings);
    let silent: Vec<TcpStream> = (0..40)
        .map(|_| TcpStream::connect(secure).expect("it listens"))
        .collect();
    // A ClientHello that is never finished.
    let half = (0..10).map(|_| {
        let mut stream = TcpStream::connect(secure).expect("it listens");
        stream.write_all(&[0x16, 3, 1, 2, 0, 1, 0]).expect("the write succeeds");
        stream
    });
    let half: Vec<TcpStream> = half.collect();
    for words in [&b"ruok"[..], &[0x16; 100], &[0x16, 3, 1, 0xff, 0xff, 0], &[0; 45]] {
        let mut stream = TcpStream::connect(secure).expect("it listens");
        stream.set_read_timeout(Some(LIMIT)).expect("the timeout is not zero");
        stream.write_all(words).expect("the write succeeds");
        let mut answer = Vec::new();
        // A reset also counts as a closed connection.
        let _ = stream.read_to_end(&mut answer);
        assert!(
            !answer.windows(4).any(|window| window == b"imok"),
            "{words:?}: {answer:?}"
        );
    }
    assert!(
        openssl_is_served(&authority, secure, Some("alice"), &[]),
        "a valid client must still be served\n{}",
        server.log_tail(9)
    );
    for mut stream in silent.into_iter().chain(half) {
        stream.set_read_timeout(Some(LIMIT)).expect("the timeout is not zero");
        assert!(
            !matches!(stream.read(&mut [0; 1]), Ok(1)),
            "the connection must be closed without a response"
        );
    }
    let line = "the client sent plaintext, but secureClientPort requires TLS";
    let log = server.wait_for_log(line);
    assert_eq!(log.matches(line).count(), 1, "{log}");
}

/// A replaced store takes effect for the next client, also through a symlink. An unreadable store is ignored.
#[test]
fn new_certificates_need_no_restart() {
    let authority = authority();
    authority.issue("next", "/CN=next", LOOPBACK);
    let (settings, secure) = settings(&authority);
    let folders = ["old", "new"].map(|name| authority.path(name));
    for (folder, store) in folders.iter().zip(["server.p12", "next.p12"]) {
        fs::create_dir(folder).expect("it is the test's directory");
        fs::copy(authority.path(store), folder.join("store.p12")).expect("both are there");
    }
    let link = authority.path("current");
    symlink(&folders[0], &link).expect("the name is free");
    let server = Server::start(
        &under_test(),
        settings.line("ssl.keyStore.location", link.join("store.p12").display()),
    );
    let shown = || {
        let mut client = needs::program("openssl");
        client.args([
            "s_client",
            "-connect",
            &secure.to_string(),
            "-cert",
            "alice.crt",
            "-key",
            "alice.key",
        ]);
        command::run(client.current_dir(authority.path("")), LIMIT).stdout
    };
    assert!(shown().contains("CN = localhost"), "{}", server.log_tail(5));
    let wait_for = |text: &str, shows: &str| {
        let begun = Instant::now();
        while !(server.log().contains(text) && shown().contains(shows)) {
            assert!(begun.elapsed() < LIMIT, "{text}\n{}", server.log_tail(5));
            thread::sleep(Duration::from_millis(50));
        }
    };
    let replace = |folder| {
        let other = authority.path("other");
        symlink(folder, &other).expect("the name is free");
        fs::rename(&other, &link).expect("it is the test's directory");
    };
    replace(&folders[1]);
    wait_for("reloaded the TLS stores for clients: new", "CN = next");
    fs::write(folders[0].join("store.p12"), "half a store").expect("it is the test's directory");
    replace(&folders[0]);
    wait_for(
        "cannot reload the TLS stores for clients, keeping the previous ones",
        "CN = next",
    );
}

/// Our own commands connect over TLS to both Ringkeeper and ZooKeeper.
#[test]
fn our_commands_connect_over_tls() {
    let authority = authority();
    let (common, _) = settings(&authority);
    for kind in [under_test(), Kind::ZooKeeper395] {
        let secure = free_address();
        let _server = Server::start(&kind, common.clone().line("secureClientPort", secure.port()));
        let file = |name: &str| authority.path(name).display().to_string();
        let trusted = file("ca.pem");
        let alice = file("alice.pem");
        let servers = secure.to_string();
        let ask = |more: &[&str]| ringkeeper(&[&["cli", "--server", &servers, "--tls"], more].concat(), None);
        let said = ask(&[&trusted, "--tls-key", &alice, "whoami"])
            .expect_success("cli")
            .stdout;
        assert!(said.contains("x509: CN=alice,O=Example"), "{kind}: {said}");
        let large = "x".repeat(100_000);
        let said = ask(&[&trusted, "--tls-key", &alice, "create", "/large", &large]);
        said.expect_success("create");
        let said = ask(&[&trusted, "--tls-key", &alice, "get", "/large"])
            .expect_success("get")
            .stdout;
        assert!(said.contains(&large), "{kind}: {} bytes", said.len());
        let refused = ask(&[&alice, "--tls-key", &alice, "whoami"]);
        assert!(
            !refused.status.success() && refused.stderr.contains("has signed its certificate"),
            "{refused:?}"
        );
        let status = ["status", "--server", &servers, "--tls", &trusted, "--tls-key", &alice];
        assert!(
            ringkeeper(&status, None)
                .expect_success("status")
                .stdout
                .contains("standalone")
        );
    }
}

/// Our client sends its empty certificate list and its next message in one record, so the refusal leaves a message unread.
#[test]
fn both_sides_name_a_missing_certificate() {
    let authority = authority();
    let (settings, secure) = settings(&authority);
    let server = Server::start(&under_test(), settings);
    let trusted = authority.path("ca.pem").display().to_string();
    let refused = ringkeeper(
        &["cli", "--server", &secure.to_string(), "--tls", &trusted, "whoami"],
        None,
    );
    server.wait_for_log("it sent no certificate; ssl.clientAuth=want");
    assert!(
        !refused.status.success() && refused.stderr.contains("--tls-key"),
        "{refused:?}"
    );
}

/// Returns the settings with which members authenticate each other by certificate.
pub fn member_lines(authority: &Authority) -> Vec<(String, String)> {
    let stores = authority.settings("ssl.quorum.", "server");
    // ZooKeeper 3.9.5 verifies host names only when FIPS mode is off.
    let more = [("ssl.quorum.hostnameVerification", "true"), ("fips-mode", "false")];
    stores
        .chain(more.map(|(key, value)| (key.to_owned(), value.to_owned())))
        .collect()
}

/// Returns a client that authenticates with SASL to whichever member serves it.
fn witness(members: &[SocketAddr]) -> Command {
    let members: Vec<String> = members.iter().map(ToString::to_string).collect();
    let mut script = peers::python();
    script
        .arg(peers::sources().join("kazoo_witness.py"))
        .args([&members.join(","), "bob", "bobsecret"]);
    script
}

/// A live ZooKeeper ensemble with TLS between members and SASL for clients is replaced by Ringkeeper one member at a
/// time, and then replaced back, under load.
#[test]
fn a_secured_ensemble_migrates_from_zookeeper_and_back() {
    let authority = authority();
    let users = authority.path("users.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    fs::write(&users, format!("Server {{ {module} user_bob=\"bobsecret\"; }};")).expect("it is the test's directory");
    let mut run = Run::new(&[Kind::ZooKeeper395, Kind::ZooKeeper395, Kind::ZooKeeper395], 2);
    run.other = under_test();
    run.lines = member_lines(&authority);
    run.lines.push(("sslQuorum".to_owned(), "true".to_owned()));
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    run.lines.push(("authProvider.1".to_owned(), provider.to_owned()));
    run.properties.push((
        "java.security.auth.login.config".to_owned(),
        users.display().to_string(),
    ));
    run.witness = Some(witness);
    scenario::named("rolling").expect("it is there")(&run);
}

/// Enables TLS in three steps, each applied to all members before the next. A client session survives all of them.
#[test]
fn tls_can_be_enabled_in_a_running_ensemble() {
    let authority = authority();
    let lines = member_lines(&authority);
    let mut ensemble = Ensemble::start(
        &[under_test(), Kind::ZooKeeper395, under_test()],
        ensemble::Settings::new(),
    );
    ensemble.wait_for_agreement();
    let mut session = ensemble.session(0);
    assert!(session.create("/mine", b"", 1).is_ok());
    for (step, value) in [
        ("portUnification", true),
        ("sslQuorum", true),
        ("portUnification", false),
    ] {
        for index in 0..ensemble.size() {
            ensemble.terminate(index);
            ensemble.change_settings(index, |settings| {
                lines
                    .iter()
                    .fold(settings, |settings, (key, value)| settings.line(key, value))
                    .line(step, value)
            });
            ensemble.restart(index);
            session = ensemble.moved(&session, (index + 1) % ensemble.size());
            assert!(session.set("/mine", step.as_bytes(), -1).is_ok(), "{step}, {index}");
        }
    }
    assert_eq!(
        session.exists("/mine", false).map(|stat| stat.ephemeral_owner),
        Ok(session.id())
    );
}

/// Two cases that ZooKeeper gets wrong: a trust store with two authorities of the same name, and clients whose
/// certificates must contain their address.
#[test]
fn authorities_may_share_a_name_and_client_addresses_are_verified() {
    let authority = authority();
    let other = Authority::new();
    other.issue("carol", "/CN=carol", "subjectAltName=IP:127.0.0.1");
    authority.issue("dave", "/CN=dave", "subjectAltName=IP:127.0.0.1");
    for ending in ["key", "crt"] {
        let file = format!("carol.{ending}");
        fs::copy(other.path(&file), authority.path(&file)).expect("it was made");
    }
    // A certificate that is larger than any real one, but below the size that is rejected without parsing.
    let comment = format!("1.2.3.4=ASN1:UTF8String:{}", "x".repeat(40_000));
    authority.issue("huge", "/CN=huge", &format!("subjectAltName=IP:127.0.0.1\n{comment}"));
    let both = [&other, &authority].map(|one| fs::read_to_string(one.path("ca.pem")).expect("it was made"));
    fs::write(authority.path("both.pem"), both.concat()).expect("it is the test's directory");
    let (settings, secure) = settings(&authority);
    let settings = settings.line("ssl.trustStore.location", authority.path("both.pem").display());
    let mut server = Server::start(&under_test(), settings.clone());
    for name in ["alice", "carol", "dave", "huge"] {
        assert!(
            openssl_is_served(&authority, secure, Some(name), &[]),
            "{name}\n{}",
            server.log_tail(5)
        );
    }
    server.kill();
    server.change_settings(|settings| settings.line("ssl.clientHostnameVerification", true));
    server.restart();
    assert!(
        openssl_is_served(&authority, secure, Some("dave"), &[]),
        "{}",
        server.log_tail(5)
    );
    assert!(
        !openssl_is_served(&authority, secure, Some("alice"), &[]),
        "alice's certificate contains no address"
    );
    server.wait_for_log("the certificate does not match the client's address");
}

/// With host name verification, a certificate from the same authority is not enough. Silent connections from unknown
/// peers do not block the members.
#[test]
fn a_members_certificate_must_match_its_host() {
    let authority = authority();
    authority.issue("elsewhere", "/CN=elsewhere", "subjectAltName=DNS:elsewhere.example");
    let lines = member_lines(&authority)
        .into_iter()
        .chain([("sslQuorum".to_owned(), "true".to_owned())]);
    let settings = lines.fold(ensemble::Settings::new(), |settings, (key, value)| {
        settings.line(&key, value)
    });
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    let store = |name: &str| authority.path(name).display().to_string();
    ensemble.change_settings(2, |settings| {
        settings.line("ssl.quorum.keyStore.location", store("elsewhere.p12"))
    });
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();
    let ports = (0..2).flat_map(|index| [ensemble.quorum_address(index), ensemble.election_address(index)]);
    let _silent: Vec<TcpStream> = ports
        .map(|port| TcpStream::connect(port).expect("it listens"))
        .collect();
    ensemble.wait_for("a log line with the reason", |ensemble| {
        let says = |index: usize| {
            ensemble
                .member(index)
                .log()
                .contains("the peer's certificate names no member")
        };
        (says(0) || says(1)).then_some(())
    });
    assert_eq!(ensemble.mode(2), None, "{}", ensemble.logs());
    ensemble.kill(2);
    ensemble.change_settings(2, |settings| {
        settings.line("ssl.quorum.keyStore.location", store("server.p12"))
    });
    ensemble.restart(2);
    ensemble.wait_for_agreement();
}

/// Prepares three members with TLS, and without any setting for host names.
fn members_with_tls(authority: &Authority, kinds: [Kind; 3]) -> Ensemble {
    let settings = ensemble::Settings::new().line("sslQuorum", true);
    let lines = authority.settings("ssl.quorum.", "server");
    Ensemble::prepare(
        &kinds,
        lines.fold(settings, |settings, (key, value)| settings.line(&key, value)),
    )
}

/// Regression (CVE-2026-59969): by default, any certificate from the authority was able to join.
#[test]
fn members_verify_host_names_by_default() {
    let authority = authority();
    authority.issue("by-name", "/CN=by-name", "subjectAltName=DNS:localhost");
    let mut ensemble = members_with_tls(&authority, [under_test(), under_test(), under_test()]);
    let present = |ensemble: &mut Ensemble, name: &str| {
        ensemble.kill(2);
        let store = authority.path(&format!("{name}.p12"));
        ensemble.change_settings(2, |settings| {
            settings.line("ssl.quorum.keyStore.location", store.display())
        });
        ensemble.spawn(2);
    };
    let expect_refused = |ensemble: &Ensemble, subject: &str| {
        let refusal = format!("the peer's certificate names no member (\"{subject}");
        ensemble.wait_for("a member refuses the certificate", |ensemble| {
            assert_eq!(ensemble.mode(2), None, "{subject} has joined");
            (0..2)
                .any(|index| ensemble.member(index).log().contains(&refusal))
                .then_some(())
        });
    };
    for index in 0..2 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();
    present(&mut ensemble, "alice");
    expect_refused(&ensemble, "CN=alice");
    let is_warned = |index| {
        let checked = ringkeeper(&["check-config"], Some(&ensemble.member(index).config_path()));
        checked.stderr.contains("does not name")
    };
    assert_eq!([0, 2].map(is_warned), [false, true]);

    // The members are listed by address, so only reverse DNS leads to this name.
    present(&mut ensemble, "by-name");
    ensemble.wait_for_agreement();
    for index in 0..3 {
        ensemble.kill(index);
    }
    for index in 0..3 {
        ensemble.change_settings(index, |settings| {
            settings.line("ssl.quorum.allowReverseDnsLookup", false)
        });
        ensemble.spawn(index);
    }
    expect_refused(&ensemble, "CN=by-name");

    // The error names the setting that restores the earlier behaviour.
    assert!(
        ensemble.logs().contains("set ssl.quorum.hostnameVerification=false"),
        "{}",
        ensemble.logs()
    );
    for index in 0..3 {
        ensemble.kill(index);
    }
    for index in 0..3 {
        ensemble.change_settings(index, |settings| {
            settings.line("ssl.quorum.hostnameVerification", false)
        });
        ensemble.spawn(index);
    }
    ensemble.wait_for_agreement();
}

/// The server used to fail to start with an EC key from keytool. With TLS 1.2, Java also uses a P-521 key only if the
/// peer offers that curve.
#[test]
fn members_share_a_keytool_key_with_zookeeper() {
    let authority = Authority::new();
    let store = "-alias own -keystore server.p12";
    authority.keytool(format!(
        "-genkeypair {store} -keyalg EC -groupname secp521r1 -dname CN=a -ext san=dns:localhost"
    ));
    authority.keytool(format!("-exportcert {store} -file server.crt"));
    authority.trust("trust.jks", "JKS", &["server.crt"]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let mut ensemble = members_with_tls(&authority, [under_test(), Kind::ZooKeeper395, under_test()]);
        for index in 0..3 {
            ensemble.change_settings(index, |settings| {
                settings
                    .line("ssl.quorum.enabledProtocols", version)
                    .line("fips-mode", false)
            });
        }
        // ZooKeeper leads the first member. The third joins later, so both kinds dial and both accept.
        for index in 0..2 {
            ensemble.spawn(index);
        }
        ensemble.wait_for_leader();
        ensemble.spawn(2);
        ensemble.wait_for_agreement();
    }
}

#[test]
fn expiry_metrics_follow_the_stores() {
    const DAY: f64 = 86_400.0;
    let authority = authority();
    self_sign(&authority, "renewed", LOOPBACK, 90);
    let operators = free_address();
    let (settings, _) = settings(&authority);
    let server = Server::start(&under_test(), settings.admin_port(operators));
    let days = |text: &str, start: &str| {
        let (_, value) = text
            .lines()
            .find(|line| line.starts_with(start))?
            .rsplit_once([' ', '\t'])?;
        Some((value.parse::<f64>().ok()? / DAY).round())
    };
    let of = |store: &str, subject: &str| {
        let labels = format!("port=\"clients\",store=\"{store}\",subject=\"{subject}\",serial=");
        days(
            &support::http::get(operators, "/metrics").1,
            &format!("ringkeeper_certificate_expiry_seconds{{{labels}"),
        )
    };
    assert_eq!([of("key", "CN=localhost"), of("trust", "CN=Test")], [Some(30.0); 2]);

    fs::rename(authority.path("renewed.p12"), authority.path("server.p12")).expect("both are there");
    let begun = Instant::now();
    while of("key", "CN=renewed").is_none() {
        assert!(begun.elapsed() < LIMIT, "{}", server.log_tail(5));
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!([of("key", "CN=renewed"), of("key", "CN=localhost")], [Some(90.0), None]);
    let mntr = four_letter::ask(server.address(), "mntr").expect("it answers");
    let found = ["key", "trust"].map(|store| days(&mntr, &format!("zk_{store}_store_expiry_seconds\t")));
    assert_eq!(found, [Some(90.0), Some(30.0)], "{mntr}");
}

/// The log used to show the library's name for an unrelated error, such as `UnsupportedCertVersion` for an expired
/// certificate.
#[test]
fn the_log_explains_certificate_problems() {
    let authority = authority();
    authority.issue("old", "/CN=old", "");
    authority.openssl("x509 -req -in old.csr -CA ca.pem -CAkey ca.key -days -1 -out old.crt");
    // The log must not repeat all of a subject that the peer chooses.
    authority.issue("odd", &"/OU=0123456789".repeat(500), "1.2.3.4=critical,ASN1:NULL");
    authority.issue("pinned", "/CN=pinned", "");
    authority.trust("trust.jks", "JKS", &["pinned.crt"]);
    for (name, reason) in [
        ("old", "has expired"),
        ("odd", "unsupported critical extension 1.2.3.4"),
    ] {
        let (settings, secure) = settings(&authority);
        let server = Server::start(&under_test(), settings);
        assert!(!openssl_is_served(&authority, secure, Some(name), &[]));
        let begun = Instant::now();
        while !server.log().contains(reason) {
            assert!(begun.elapsed() < LIMIT, "{}", server.log_tail(5));
            thread::sleep(Duration::from_millis(50));
        }
        assert!(server.log().contains("CN=pinned has version 1"), "{}", server.log());
        assert!(server.log().lines().all(|line| line.len() < 1000), "{}", server.log());
    }
}
