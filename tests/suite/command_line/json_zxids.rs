//! Every zxid and fencing token that our JSON has as a number also has a string form, for readers that use doubles.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Deserializer, Value};
use support::command::run;
use support::ensemble::{Ensemble, Settings};
use support::http::get;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::{binary, ringkeeper};
use crate::under_test;

/// A timeout that only a hang reaches.
const LIMIT: Duration = Duration::from_secs(60);

/// Checks every object in `value`, and returns the number of string forms that it has found.
fn assert_string_forms(value: &Value, source: &str) -> usize {
    let mut count = 0;
    match value {
        Value::Array(elements) => {
            for element in elements {
                count += assert_string_forms(element, source);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_zxid = key.to_lowercase().ends_with("zxid") || key == "token";
                if is_zxid && field.is_number() {
                    let string_form = fields.get(&format!("{key}_str")).and_then(Value::as_str);
                    assert_eq!(string_form, Some(&*field.to_string()), "{key}_str in {source}: {value}");
                    count += 1;
                }
                count += assert_string_forms(field, source);
            }
        }
        _ => {}
    }
    count
}

/// Checks a sequence of JSON values, and returns the number of their string forms.
fn check(text: &str, source: &str) -> usize {
    let mut count = 0;
    for value in Deserializer::from_str(text).into_iter() {
        let value: Value = value.unwrap_or_else(|error| panic!("{source}: {error}: {text}"));
        count += assert_string_forms(&value, source);
    }
    count
}

fn check_admin_port(admin: SocketAddr) {
    let (_, list) = get(admin, "/commands");
    let links = list
        .lines()
        .filter_map(|line| line.strip_suffix("</a>")?.rsplit_once('>'));
    let mut with_zxids = Vec::new();
    for (_, name) in links.filter(|(_, name)| !["snapshot", "restore"].contains(name)) {
        let (_, body) = get(admin, &format!("/commands/{name}"));
        if check(&body, name) > 0 {
            with_zxids.push(name);
        }
    }
    with_zxids.sort_unstable();
    assert_eq!(
        with_zxids,
        ["connections", "hash", "observers", "server_stats", "stats"]
    );

    for path in ["/page/now", "/page/connections"] {
        check(&get(admin, path).1, path);
    }
}

fn check_commands(server: &str) {
    let binary = binary().display().to_string();
    let show_lock = ["lock", "/lock", "--show", "--json", "--server", server];
    let while_held = [&["lock", "/lock", "--server", server, "--", &binary][..], &show_lock].concat();
    let held = ringkeeper(&while_held, None).expect_success("lock");
    assert_eq!(check(&held.stdout, "lock --show"), 1);

    let logged = [
        "--log-format=json",
        "--log-level=ringkeeper::recipe::lock=debug",
        "lock",
        "/lock",
        "--server",
        server,
        "--",
        "true",
    ];
    let log = ringkeeper(&logged, None).expect_success("lock").stderr;
    assert!(check(&log, "the log of lock") > 0, "{log}");

    let watch = r#"printf 'stat -w /a\nset /a y\nsync /\n' | "$0" cli --json --server "$1""#;
    let events = run(Command::new("sh").args(["-c", watch, &binary, server]), LIMIT).expect_success("a watch");
    assert_contains(&events.stdout, r#""event":"#);
    check(&events.stdout, "a watch");

    // Each case has a command, and whether it prints a zxid as a number.
    let cases = [
        ("cli stat /a", true),
        ("cli get -s /a", true),
        ("cli getAcl -s /a", true),
        ("cli set -s /a x", true),
        ("cli ls -s /", true),
        ("cli top -n 1 -d 100ms", true),
        ("cli sessions", false),
        ("cli tree /a", false),
        ("status", false),
    ];
    for (line, has_zxids) in cases {
        let words: Vec<&str> = line.split(' ').chain(["--json", "--server", server]).collect();
        let output = ringkeeper(&words, None).expect_success(line).stdout;
        assert_eq!(check(&output, line) > 0, has_zxids, "{line}: {output}");
    }
}

#[test]
fn every_numeric_zxid_and_token_has_a_string_form() {
    let settings = Settings::new().admin_port().observers(1);
    let ensemble = Ensemble::start(&vec![under_test(); 3], settings);
    let leader = ensemble.wait_for_agreement();
    let mut session = ensemble.session(leader);
    // A server records a digest after every 128 transactions.
    session.create("/a", b"", PERSISTENT).expect("it serves");
    for _ in 0..128 {
        session.set("/a", b"", ANY_VERSION).expect("it serves");
    }

    check_admin_port(ensemble.admin_address(leader));
    check_commands(&ensemble.address(leader).to_string());
}
