//! The proxy's flags and configuration file, and reloading them.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use support::client::Session;
use support::proxy::Proxy;
use support::server::{Settings, free_address};
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use super::BINARY;
use crate::command_line::commands::ringkeeper;
use crate::start;

#[test]
fn a_reload_applies_valid_files_and_keeps_the_clients() {
    let server = start(Settings::new());
    let added = free_address();
    let file = server.directory().join("proxy.toml");
    let write = |text: &str| {
        let text = text.replace("MEMBER", &server.connect_string());
        fs::write(&file, text).expect("it is writable");
    };
    write("server = ['MEMBER=2']\nmax-connections = 5\nmax-request-bytes = 1024\nthreads = 2");
    let proxy = Proxy::spawn(
        Command::new(BINARY),
        &["--config", &file.to_string_lossy(), "--max-request-bytes=9000"],
    );

    let mut session = Session::open(proxy.address());
    session
        .create("/a", &[0; 5000], PERSISTENT)
        .expect("the flag overrides the file");
    assert_eq!(proxy.metric("max_connections"), 5);

    write(&format!(
        "server = 'MEMBER, {added}'\nmax-connections = 1\nthreads = 3\nfixed-members = true"
    ));
    proxy.send_signal("HUP");
    proxy.wait_for("the new member", |proxy| proxy.samples("member_sessions").len() == 2);
    proxy.wait_for_log("the new value of threads takes effect after a restart");
    assert!(session.reattach(proxy.address()).is_err(), "the new limit applies");

    write("server = ['MEMBER']\nmax-connections = 'many'");
    proxy.send_signal("HUP");
    proxy.wait_for_log("the old settings stay in use");
    assert!(proxy.log().contains("proxy.toml: max-connections: invalid digit"));
    assert_eq!(proxy.sum("reloads_total", "ok"), 1);
    assert_eq!(proxy.sum("reloads_total", "failed"), 1);
    assert_eq!(proxy.metric("max_connections"), 1);
    assert_eq!(proxy.samples("connections").len(), 2);
    session
        .set("/a", &[1; 5000], ANY_VERSION)
        .expect("the client is still connected");
}

#[test]
fn invalid_settings_are_named_and_exit_with_2() {
    let folder = TempDir::new().expect("a temporary directory can be made");
    let file = folder.path().join("proxy.toml");
    let valid = format!("listen = '{}'\nserver = '{}'\n", free_address(), free_address());
    let missing = format!("{}: No such file", folder.path().join("missing.pem").display());

    // Each case has the text of a configuration file, and a part of the expected error. A leading `+` is replaced with
    // the two lines in `valid`.
    for (text, problem) in [
        ("", "set --listen or --secure-listen"),
        ("listen = '127.0.0.1:0'", "no members"),
        (
            "listen = '127.0.0.1:0'\nserver = ['localhost:1', 'LOCALHOST:1']",
            "lists localhost:1 twice",
        ),
        (
            "server = ['localhost:1=0']",
            "server: expected a weight between 1 and 1000",
        ),
        ("server = 2181", "server: expected a host and a port"),
        ("listen = 70000", "listen: expected a port up to 65535"),
        (
            "metrics-listen = '127.0.0.1'",
            "metrics-listen: expected an address with a port, as in 127.0.0.1:7001",
        ),
        (
            "+max-buffer-bytes = '64 megs'",
            "max-buffer-bytes: expected a size, as in 512KiB",
        ),
        ("+max-request-bytes = '1kB'", "expected at least 1024 bytes"),
        ("+max-reply-bytes = '2GiB'", "expected at most 2147483647 bytes"),
        ("+polcy = 'random'", "unknown setting \"polcy\""),
        ("+config = 'other.toml'", "unknown setting \"config\""),
        ("+max_connections = 1", "write \"max-connections\""),
        ("+policy = 'fastest'", "possible values: round-robin"),
        ("+threads = 0", "threads: 0 is not in 1..=64"),
        ("+threads = 1.5", "threads: expected a string or a whole number"),
        ("+fixed-members = 'yes'", "fixed-members: expected true or false"),
        ("+policy = random", "line 3: "),
        ("+check-timeout-ms = 100", "at least twice"),
        ("+tls-key = 'key.pem'", "--tls-key requires --tls"),
        ("+secure-listen = '127.0.0.1:0'", "requires --secure-key"),
        ("+tls = 'missing.pem'", missing.as_str()),
    ] {
        fs::write(&file, text.replacen('+', &valid, 1)).expect("the directory is writable");
        let finished = ringkeeper(&["proxy", "--config"], Some(&file));
        assert_eq!(finished.status.code(), Some(2), "{text}: {finished:?}");
        assert!(finished.stderr.contains(problem), "{text}: {finished:?}");
    }
}

#[test]
fn a_port_that_is_in_use_is_named_and_exits_with_1() {
    let taken = free_address().to_string();
    let free = free_address().to_string();
    let member = free_address().to_string();
    let _holder = TcpListener::bind(&taken).expect("the port is free");
    for (listen, metrics) in [(&taken, &free), (&free, &taken)] {
        let arguments = [
            "proxy",
            "--server",
            &member,
            "--listen",
            listen,
            "--metrics-listen",
            metrics,
        ];
        let finished = ringkeeper(&arguments, None);
        assert_eq!(finished.status.code(), Some(1), "{finished:?}");
        assert!(
            finished.stderr.contains(&format!("cannot listen on {taken}")),
            "{finished:?}"
        );
    }
}

#[test]
fn the_documented_file_is_valid() {
    let page = include_str!("../../../../docs/operating/load-balancing.md");
    let (_, rest) = page.split_once("```toml\n").expect("the page has an example");
    let (example, _) = rest.split_once("```").expect("the block ends");

    let server = start(Settings::new());
    let file = server.directory().join("proxy.toml");
    fs::write(&file, example).expect("the directory is writable");
    // The flags replace all of the example's addresses.
    let proxy = Proxy::start(BINARY, &[server.address()], &["--config", &file.to_string_lossy()]);
    Session::open(proxy.address()).sync();
}
