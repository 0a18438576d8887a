//! Names and data with line breaks, escape sequences or arbitrary bytes, in listings and in JSON.

use serde_json::Value;
use support::client::Session;
use support::needs;
use support::wire::create_mode::PERSISTENT;

use super::Scripts;

/// Text that would add a row and a column, and clear the screen.
const FORGED: &[u8] = b"a\nb\tc\x1b[2J";
const ESCAPED: &str = r"a\x0ab\x09c\x1b[2J";
const BINARY: &[u8] = b"\xff\x00\xc8";
const BINARY_BASE64: &str = "/wDI";

/// Starts a server on which `data` is a setting, a group's member, the owner of a lock, and a message.
fn with_data(data: &[u8]) -> Scripts {
    let scripts = Scripts::new();
    scripts.create(&["/c", "/g", "/l", "/t", "/t/messages"]);
    let mut session = Session::open(scripts.server.address());
    for path in [
        "/c/key",
        "/g/member",
        "/l/x-lock-0000000000",
        "/t/messages/msg-0000000000",
    ] {
        session.create(path, data, PERSISTENT).expect("the path is new");
    }
    scripts
}

/// Returns the first line that a command prints, which may keep running.
fn first_line(scripts: &Scripts, words: &str) -> String {
    let _running = scripts.spawn("first", words);
    scripts.wait_for_text("first.out", "\n");
    let output = scripts.read("first.out");
    output.lines().next().expect("it has a line").to_owned()
}

#[test]
fn a_line_break_in_data_forges_no_row() {
    let scripts = with_data(FORGED);
    for (words, row) in [
        ("config get /c", format!("key={ESCAPED}")),
        ("config watch /c", format!("+ key={ESCAPED}")),
        ("group list /g", format!("member\t{ESCAPED}")),
        ("group watch /g", format!("+ member\t{ESCAPED}")),
        ("elect /l --show", ESCAPED.to_owned()),
    ] {
        assert_eq!(first_line(&scripts, words), row, "{words}");
    }

    let table = scripts.stdout("$RK lock /l --show");
    assert_eq!(table.lines().count(), 2, "{table}");
    assert!(table.contains(ESCAPED), "{table}");

    // A single value is not a listing.
    assert_eq!(scripts.stdout("$RK config get /c key").trim_end().as_bytes(), FORGED);
}

#[test]
fn a_name_forges_no_setting_and_no_member() {
    let scripts = Scripts::new();
    scripts.create(&["/c", "/c/admin=true", "/g"]);
    let mut session = Session::open(scripts.server.address());
    session.create("/g/1__party__", FORGED, PERSISTENT).unwrap();

    assert_eq!(scripts.stdout("$RK config get /c"), "admin\\x3dtrue=admin=true\n");
    assert_eq!(scripts.stdout("$RK group list /g"), format!("{ESCAPED}\n"));
}

/// Regression: bytes that are not UTF-8 were replaced, and `config watch` left the change out.
#[test]
fn json_has_binary_data_in_base64() {
    let binary = with_data(BINARY);
    let text = with_data(FORGED);
    for (words, field) in [
        ("topic subscribe /t --from first --json", "data"),
        ("group list /g --json", "data"),
        ("group watch /g --json", "data"),
        ("lock /l --show --json", "owner"),
        ("elect /l --show --json", "id"),
        ("config watch /c --json", "value"),
    ] {
        let object = |scripts| serde_json::from_str::<Value>(&first_line(scripts, words)).unwrap();
        let encoded = object(&binary);
        assert_eq!(encoded["base64"], BINARY_BASE64, "{words}");
        assert_eq!(encoded.get(field), None, "{words}");
        assert_eq!(
            object(&text)[field].as_str().map(str::as_bytes),
            Some(FORGED),
            "{words}"
        );
    }
}

/// Regression: a terminal got `\x9b`, which is not JSON.
#[test]
#[ignore = "needs other programs"]
fn the_json_of_recipes_is_valid_on_a_terminal() {
    const CONTROLS: &str = "\x7f\u{85}\u{9b}";
    needs::programs(&["script"]);
    let scripts = with_data(CONTROLS.as_bytes());
    for (words, field) in [
        ("topic subscribe /t --from first --count 1", "data"),
        ("group list /g", "data"),
        ("lock /l --show", "owner"),
        ("elect /l --show", "id"),
        ("config get /c", "key"),
    ] {
        let screen = scripts.stdout(&format!("SHELL=/bin/sh script -qec '$RK {words} --json' /dev/null"));
        let object: Value = serde_json::from_str(&screen).expect(&screen);
        assert_eq!(object[field], CONTROLS, "{words}");
    }
}
