//! How `ringkeeper bench` finds its servers and authenticates.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use load::report::Report;
use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::namespace::{self, Namespace};
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;

use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::proxying::proxy_failover::cluster::forward;
use crate::security::tls;
use crate::start;

const LIMIT: Duration = Duration::from_secs(120);
const PASSWORD: &str = "opensesame";

/// Runs a short benchmark in the server's directory, with `connect` as `RINGKEEPER_CONNECT`.
fn bench(server: &Server, connect: &str, words: &str) -> Finished {
    let words = format!("bench --time=100ms --warm-up=0 --sessions=2 --nodes=2 {words}");
    let mut command = Command::new(binary());
    command
        .args(words.split_whitespace())
        .env("RINGKEEPER_CONNECT", connect)
        .current_dir(server.directory());
    run(&mut command, LIMIT)
}

#[test]
fn sessions_authenticate_and_reports_omit_the_credentials() {
    let logins = tempfile::NamedTempFile::new().unwrap();
    let text = format!("Server {{ a.DigestLoginModule required user_bob=\"{PASSWORD}\"; }};");
    fs::write(&logins, text).unwrap();
    let settings = Settings::new()
        .line("ringkeeper.loginFile", logins.path().display())
        .line("enforce.auth.enabled", true)
        .line("enforce.auth.schemes", "sasl,digest");
    let server = start(settings);

    let connect = server.connect_string();
    fs::write(server.directory().join("auth"), format!("sasl:bob:{PASSWORD}\n")).unwrap();

    for auth in [
        &format!("--auth digest:bob:{PASSWORD}"),
        &format!("--auth=sasl:bob:{PASSWORD}"),
        "--auth-file auth",
    ] {
        let words = format!("{auth} --mix=set,session --json=json --html=html --hdr=hdr");
        let finished = bench(&server, &connect, &words).expect_success(auth);
        let [json, html, hdr] =
            ["json", "html", "hdr"].map(|name| fs::read_to_string(server.directory().join(name)).unwrap());
        assert_contains(&json, "--auth");
        for output in [&finished.stdout, &finished.stderr, &json, &html, &hdr] {
            assert!(!output.contains(PASSWORD), "{auth}");
        }
    }

    let cases = [
        ("", exit_code::FAILURE, "requires authentication"),
        ("--auth sasl:bob:wrong", exit_code::FAILURE, "authentication failed"),
        ("--auth unknown:x", exit_code::FAILURE, "authentication failed"),
        ("--auth kerberos:", exit_code::USAGE, "does not support Kerberos"),
    ];
    for (auth, code, cause) in cases {
        let finished = bench(&server, &connect, auth);
        assert_eq!(finished.status.code(), Some(code), "{auth}: {finished:?}");
        assert!(finished.stderr.contains(cause), "{auth}: {finished:?}");
    }
}

#[test]
fn the_connect_string_may_have_a_chroot_and_come_from_a_file_or_the_environment() {
    let server = start(Settings::new());
    let chrooted = format!("{}/team", server.address());
    let nowhere = free_address().to_string();
    let missing = bench(&server, &chrooted, "");
    assert_refused(&missing, "/team: the chroot does not");

    let mut session = Session::open(server.address());
    session.create("/team", b"", PERSISTENT).unwrap();
    bench(&server, &chrooted, "--keep").expect_success("the environment");
    bench(&server, &nowhere, &format!("--keep --server {chrooted}")).expect_success("the command line");

    let file = format!(
        "server = '{},{chrooted}'\nkeep = true\nrate = '100'\nfault = '0s=true'",
        server.address()
    );
    fs::write(server.directory().join("load.toml"), file).unwrap();
    bench(&server, &nowhere, "--file load.toml").expect_success("the file");
    assert_eq!(
        session.children("/team", NO_WATCH).unwrap().len(),
        3,
        "each run has kept its znodes"
    );
}

/// Regression: all sessions went to the first address, which here is one that nothing listens on, and a certificate for
/// the name was refused.
#[test]
#[ignore = "needs root"]
fn sessions_are_spread_over_the_addresses_of_a_name_and_check_that_name() {
    let authority = tls::authority();
    authority.issue("server", "/CN=all", "subjectAltName=DNS:all");
    let (settings, secure) = tls::settings(&authority);
    let server = start(settings.line("ssl.clientAuth", "none"));
    let port = free_address().port();
    let addresses = [2, 3, 4].map(|last| SocketAddr::from(([127, 0, 0, last], port)));
    for address in addresses {
        forward(address, secure);
    }
    let hosts = server.directory().join("hosts");
    fs::write(&hosts, "::1 all\n127.0.0.2 all\n127.0.0.3 all\n127.0.0.4 all\n").unwrap();
    let script = r#"mount --bind "$1" /etc/hosts"#;
    let namespace = Namespace::hold(namespace::Kind::Mount, script, &[hosts.as_os_str()]);

    let words =
        format!("bench --server=all:{port} --sessions=3 --nodes=3 --outstanding=1 --time=500ms --warm-up=0 --json");
    let mut bench = Command::new(binary());
    bench.args(words.split(' ')).arg("--tls").arg(authority.path("ca.pem"));
    let mut bench = namespace.inside(bench.env("RESOLV_MULTI", "on"));
    let report: Report = serde_json::from_str(&run(&mut bench, LIMIT).expect_success("bench").stdout).unwrap();
    let addresses = addresses.map(|address| address.to_string());
    assert!(report.conditions.servers.keys().eq(&addresses), "{report:?}");
    assert!(report.measurements[0].members.keys().eq(&addresses), "{report:?}");
}
