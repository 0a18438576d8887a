//! Output is whole and has only its own rows, and pasted lines are separate commands.

use std::fs;

use proto::record::SET_WATCH;
use support::client::Session;
use support::command::run;
use support::four_letter::ask;
use support::needs;
use support::server::{Server, Settings};
use support::wire::create_mode::PERSISTENT;

use super::exports::start_with_sasl_scheme;
use super::{FIRST_PROMPT, InteractiveCli, LIMIT, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::binary;
use crate::start;

const PASTE_START: &str = "\x1b[200~";
const PASTE_END: &str = "\x1b[201~";
/// One more child than the shell lists.
const CHILDREN: usize = 1_001;

/// Returns what a single command prints on a terminal, as under `docker exec -t`.
fn on_terminal(server: &Server, words: &str) -> String {
    command_on_terminal(server, &format!("cli {words}"))
}

fn command_on_terminal(server: &Server, words: &str) -> String {
    let line = format!("{} {words}", binary().display());
    let mut script = needs::program("script");
    script.args(["-qec", &line, "/dev/null"]);
    let finished = run(script.env("RINGKEEPER_CONNECT", server.connect_string()), LIMIT);
    finished.expect_success(words).stdout.replace("\r\n", "\n")
}

/// Regression: any terminal shortened output, also one that leads to a file.
#[test]
#[ignore = "needs other programs"]
fn only_the_interactive_shell_shortens_output() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let value = "v".repeat(8_193);
    session.create("/a", value.as_bytes(), PERSISTENT).expect("it is new");
    assert!(session.create_many("/a/n", b"", CHILDREN));

    for words in ["get /a", "ls /a", "tree /a", "grep v /a"] {
        let in_pipe = stdout_of(&server, &words.split(' ').collect::<Vec<_>>());
        let is_whole = on_terminal(&server, words).trim_end() == in_pipe;
        assert!(is_whole, "{words}");
    }

    let mut shell = InteractiveCli::open(&server);
    shell.type_after(FIRST_PROMPT, "get /a\n");
    shell.type_after("8193 bytes in total", "ls /a\n");
    shell.type_after("1001 in total", "tree /a\n");
    shell.type_after("901 more", "grep v /a\n");
    shell.type_after("v…", "");
}

/// Regression: a terminal got `\x9b`, which is not JSON, and the summary of an export.
#[test]
#[ignore = "needs other programs"]
fn json_is_valid_on_a_terminal() {
    let server = start(Settings::new());
    stdout_of(&server, &["create", "/a", "\x7f\u{9b}"]);
    for words in ["--json get /a", "export /a"] {
        let json: serde_json::Value = serde_json::from_str(&on_terminal(&server, words)).expect(words);
        assert_eq!(json["data"], "\x7f\u{9b}");
    }

    let instance = serde_json::json!({ "name": "web", "id": "i", "address": "h", "port": 80, "payload": "\u{9b}" });
    stdout_of(&server, &["create", "/web"]);
    stdout_of(&server, &["create", "/web/i", &instance.to_string()]);
    let listed = command_on_terminal(&server, "discover list /web --json");
    let json: serde_json::Value = serde_json::from_str(&listed).expect(&listed);
    assert_eq!(json["payload"], "\u{9b}");
}

/// Regression: a marked paste was one command, and only the first line of an unmarked one ran.
#[test]
#[ignore = "needs other programs"]
fn each_pasted_line_is_a_command_and_no_password_reaches_the_history() {
    // An unmarked paste is longer than what the editor reads at once.
    let creates: String = (0..200).map(|number| format!("create /app/n{number}\r")).collect();
    let lines = format!("create /app\raddauth digest a:secret\n'addauth' digest b:secret\r\n{creates}quit\r");
    for keys in [format!("{PASTE_START}{lines}create /late{PASTE_END}\r"), lines] {
        let server = start(Settings::new());
        let mut shell = InteractiveCli::open(&server);
        shell.type_after(FIRST_PROMPT, &keys);
        shell.type_after("Created /app/n199", "");
        assert!(shell.script.wait().expect("the process is our child").success());

        assert_eq!(stdout_of(&server, &["get", "/app"]), "null");
        assert_eq!(stdout_of(&server, &["getAllChildrenNumber", "/app"]), "200");
        assert_eq!(stdout_of(&server, &["ls", "/"]), "[app, zookeeper]");
        let history = server.directory().join(".local/state/ringkeeper/history");
        let history = fs::read_to_string(history).expect("the shell saves its history");
        assert_contains(&history, "\ncreate /app\ncreate /app/n0\n");
        assert_lacks(&history, "secret");
    }
}

#[test]
fn an_id_or_a_user_cannot_forge_a_row() {
    let server = start_with_sasl_scheme();
    stdout_of(&server, &["create", "/a", "x", "world:anyone:r,sasl:bob\n'ip\x1b[2J:w"]);
    let acl = stdout_of(&server, &["getAcl", "/a"]);
    assert_eq!(acl, "'world,'anyone\n: r\n'sasl,'bob\\x0a'ip\\x1b[2J\n: w");

    let identities = stdout_of(&server, &["whoami", "--auth", "digest:bob\nsuper:pw"]);
    assert_contains(&identities, "digest: bob\\x0asuper");
}

/// A server does not validate the path of a watch.
#[test]
fn a_watched_path_cannot_forge_a_row_of_a_four_letter_command() {
    let server = start(Settings::new().line("4lw.commands.whitelist", "*"));
    let mut session = Session::open(server.address());
    assert!(session.exists("/a\n\t0x1\x1b[2J", SET_WATCH).is_err());

    let escaped = r"/a\n\t0x1\u{1b}[2J";
    let id = session.id();
    let report = |command| ask(server.address(), command).expect("the server answers");
    assert_eq!(report("wchp"), format!("{escaped}\n\t{id:#x}\n\n"));
    assert_eq!(report("wchc"), format!("{id:#x}\n\t{escaped}\n\n"));
}
