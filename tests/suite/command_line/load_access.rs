//! How `ringkeeper bench` finds its servers and authenticates.

use std::fs;
use std::process::Command;
use std::time::Duration;

use support::client::Session;
use support::command::{Finished, run};
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;

use crate::clients::watch_flag::NO_WATCH;
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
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
