//! A script runs completely or reports where it stopped, and every input and every wait ends.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{run, run_with_stdin};
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::{LIMIT, cli, run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_exit, assert_failed, assert_lacks, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::start;

/// A Latin-1 byte used to end a script with exit code 0, and a no-break space cut a value.
#[test]
fn a_script_is_read_as_utf8_or_refused_with_its_line() {
    let server = start(Settings::new());
    let script = |text: &[u8]| run_with_input(&server, &[], text);
    let refused = script(b"create /one\ncreate /two M\xfcnchen\ncreate /three\n");
    assert_refused(&refused, "line 2: byte 14 (0xfc) is not valid UTF-8");

    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let text: Vec<u8> = "\u{feff}create /wide\n".encode_utf16().flat_map(encode).collect();
        assert_refused(&script(&text), "line 1: the text is UTF-16");
    }

    assert_eq!(stdout_of(&server, &["ls", "/"]), "[one, zookeeper]");

    let text = "\u{feff}create /a 5\u{a0}km\u{3000}\r\n# old line ends\rget /a\rget /a";
    let finished = script(text.as_bytes()).expect_success("the script");
    assert_eq!(finished.stdout, "5\u{a0}km\u{3000}\n".repeat(2));

    assert_refused(&script(b"set /a -f -\n"), "standard input is the script itself");
}

#[test]
fn comments_are_skipped_and_values_may_start_with_a_hash() {
    let server = start(Settings::new());
    let text = "#!/bin/false\n  # it's a note\ncreate /a #fff\nget /a\nset /a #\nget /a\nset /a '# x'\nget /a\n";
    let finished = run_with_input(&server, &[], text.as_bytes()).expect_success("the script");
    assert_eq!(finished.stdout, "#fff\n#\n# x\n");
    assert_eq!(finished.stderr, "Created /a\n");

    let refused = run_with_input(&server, &[], b"get /none\n# the exit code stays\n");
    assert_refused(&refused, "/none");
    let refused = run_with_input(&server, &[], b"create /h # world:anyone:r\nset /h x\n");
    assert_refused(&refused, "Insufficient permission");
}

#[test]
fn stop_on_error_ends_a_script_at_its_first_failure() {
    let server = start(Settings::new());
    let text = b"create /one\r\n\r\n# a note\r\nunknown\r\ncreate /two\r\n";
    let finished = run_with_input(&server, &["--stop-on-error"], text);
    assert_exit(&finished, exit_code::NOT_FOUND, "stopped at line 4");
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[one, zookeeper]");
}

/// Regression: a script exited with the code of its last command.
#[test]
fn a_script_with_a_failed_command_continues_and_exits_with_1() {
    let server = start(Settings::new());
    let text = b"version\nget /none\nunknown\ncreate /two\nquit\n";
    let finished = run_with_input(&server, &[], text);
    assert_refused(&finished, "2 of the script's commands failed, the first at line 2");
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[two, zookeeper]");

    run_with_input(&server, &["--zkcli"], b"get /none\nget /two\n").expect_success("zkCli's exit code");
    let last_fails = run_with_input(&server, &["--zkcli"], b"get /two\nunknown\n");
    assert_eq!(last_fails.status.code(), Some(exit_code::NOT_FOUND));
}

/// Regression: each token needed tens of bytes, so such a line aborted the process.
#[test]
fn a_long_line_of_tiny_tokens_is_refused_within_2_gb_of_address_space() {
    const IMPORT: &str = "import - /a";
    const TOO_LONG: &str = "is longer than the limit of 1 MiB";
    let server = start(Settings::new());
    let input = server.directory().join("input");

    // Each case has the arguments, the line's start, its repeated token, the line's length in MB, and the error.
    let cases = [
        ("", "rm ", "a ", 90, "more than the limit of 100000 words"),
        ("", "get /a -", "s", 2, "more than the limit of 1000 options"),
        ("", "create /a x ", "a::,", 2, TOO_LONG),
        ("", "grep ", "a|", 2, TOO_LONG),
        ("--stop-on-error", "", "a\r", 90, "The script stopped at line 1"),
        (IMPORT, r#"{"path":"","data":["#, "0,", 90, TOO_LONG),
        (IMPORT, r#"{"path":"","acl":[""#, "ip::,", 2, TOO_LONG),
    ];
    for (arguments, line_start, token, len_mb, reason) in cases {
        let line = [line_start, &token.repeat(len_mb * 1_000_000 / token.len())].concat();
        fs::write(&input, line).expect("the test owns the directory");

        let script = format!(r#"ulimit -v 2000000 && exec "$0" cli --server "$1" {arguments}"#);
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(binary()).arg(server.connect_string());
        let input = File::open(&input).expect("the file was written");
        let finished = run_with_stdin(&mut command, input, LIMIT);
        assert_failed(&finished, reason);
    }
}

#[test]
fn the_data_in_a_script_may_exceed_the_limit_of_its_other_words() {
    let server = start(Settings::new().property("jute.maxbuffer", 4 << 20));
    let data = "x ".repeat(1 << 20);
    let script = format!("create /a '{data}' world:anyone:cdrwa\nset /a '{data}'\nget -n /a\n");
    let finished = run_with_input(&server, &[], script.as_bytes()).expect_success("the script");
    assert_eq!(finished.stdout.len(), data.len());
}

#[test]
fn endless_input_and_extreme_arguments_end_with_an_answer() {
    let server = start(Settings::new());
    let endless = |words: &[&str]| {
        let zeros = File::open("/dev/zero").expect("it exists");
        run_with_stdin(cli(&server).args(words), zeros, LIMIT)
    };

    for words in [
        &[][..],
        &["import", "-", "/a"],
        &["create", "/a", "-f", "-"],
        &["reconfig", "-file", "/dev/zero"],
    ] {
        assert_refused(&endless(words), "longer than the limit of 96 MiB");
    }

    assert_extreme_patterns_end(&server);
    let refused = run_cli(&server, &["top", "-d", &i64::MAX.to_string()]);
    assert_refused(&refused, "-d: expected a duration");

    assert_history_is_bounded(&server);
}

/// Checks that the history of a script drops its oldest command when its lines are very long.
fn assert_history_is_bounded(server: &Server) {
    // The history numbers its commands from 0. Commands 0 and 1 have 9 MiB each, which evicts command 0, so `redo 0`
    // must fail. `redo 2` repeats `version`, which gives the second line of output.
    let long_lines = format!("printwatches{}off\n", " ".repeat(9 << 20)).repeat(2);
    let finished = run_with_input(server, &[], format!("{long_lines}version\nredo 2\nredo 0\n").as_bytes());
    assert_refused(&finished, "redo: expected a command number");
    assert_eq!(finished.stdout.lines().count(), 2);
}

/// Checks that `find` answers for patterns with many stars, and refuses a pattern that is too long.
fn assert_extreme_patterns_end(server: &Server) {
    let name = format!("/{}", "a".repeat(200));
    stdout_of(server, &["create", &name]);
    // A matcher that backtracks would take exponential time for this pattern.
    let many_stars = "*a".repeat(40);
    assert_eq!(stdout_of(server, &["find", "-name", &format!("{many_stars}b")]), "");
    assert_eq!(stdout_of(server, &["find", "-name", &many_stars]), name);

    let refused = run_cli(server, &["find", "-name", &"*".repeat(1_001)]);
    assert_refused(&refused, "longer than 1000 characters");
}

#[test]
fn an_oversized_value_is_refused_with_its_path_and_the_setting() {
    let server = start(Settings::new().property("jute.maxbuffer", 10_000));
    let large = "x".repeat(20_000);
    stdout_of(&server, &["create", "/old"]);
    let line = |path| format!("{{\"path\":\"{path}\",\"data\":\"{large}\"}}\n");

    // Each case has a command, its standard input, and the path that the error must name.
    let cases = [
        (&["create", "/new", &large][..], String::new(), "/new"),
        (&["set", "/old", &large], String::new(), "/old"),
        (&["import", "-", "/old"], line("/big"), "/old/big"),
        (&["import", "-f", "-", "/old"], line(""), "/old"),
    ];
    for (words, input, path) in cases {
        let finished = run_with_input(&server, words, input.as_bytes());
        assert_refused(&finished, "jute.maxbuffer");
        assert_refused(&finished, path);
    }
}

/// Starts a command with pipes for its input and both outputs.
pub(super) fn spawn(command: &mut Command) -> Child {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs")
}

/// Sends SIGTERM, checks the exit code, and returns what the command has written to stderr.
pub(super) fn terminate(mut child: Child) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("kill -TERM {}", child.id())]);
    run(&mut command, LIMIT).expect_success("kill");
    until("the command has ended", || {
        child.try_wait().expect("the process is our child").is_some()
    });
    let finished = child.wait_with_output().expect("the process is our child");
    assert_eq!(finished.status.code(), Some(exit_code::INTERRUPTED), "{finished:?}");
    String::from_utf8_lossy(&finished.stderr).into_owned()
}

/// A script used to continue with its next line, and a blocked command ignored the signal.
#[test]
fn sigterm_ends_a_script_and_a_blocked_command() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    // The marker znode shows that the script has started. The first script then waits for input, the second in `watch`.
    for (marker, rest) in [("/idle", ""), ("/busy", "watch /\ncreate /after\n")] {
        let mut child = spawn(&mut cli(&server));
        let mut input = child.stdin.take().expect("the stream is a pipe");
        let script = format!("create {marker}\n{rest}");
        input.write_all(script.as_bytes()).expect("the command reads its input");
        until("the script runs", || session.exists(marker, NO_WATCH).is_ok());
        terminate(child);
    }
    assert!(session.exists("/after", NO_WATCH).is_err());

    // The value is larger than a pipe's buffer, and only its first byte is read.
    session
        .create("/large", &vec![b'x'; 1_000_000], PERSISTENT)
        .expect("the znode is new");
    let mut child = spawn(cli(&server).args(["get", "/large"]));
    let mut output = child.stdout.take().expect("the stream is a pipe");
    output.read_exact(&mut [0]).expect("it prints");
    terminate(child);
}

/// `watch` used to panic without a path, and reported a lost connection at every start.
#[test]
fn watch_follows_the_root_by_default_and_starts_quietly() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let printed = server.directory().join("printed");
    let mut command = cli(&server);
    command
        .args(["watch", "--session-timeout", "40000"])
        .stdout(File::create(&printed).expect("the test owns the directory"))
        .stderr(Stdio::piped());

    let child = command.spawn().expect("the binary runs");
    until("a change is printed", || {
        session.set("/", b"x", ANY_VERSION).expect("the root exists");
        fs::read_to_string(&printed)
            .expect("the test owns the directory")
            .contains("set      /")
    });
    assert_lacks(&terminate(child), "connection lost");

    let mut child = spawn(cli(&server).args(["watch", "/none"]));
    let mut note = String::new();
    let mut notes = BufReader::new(child.stderr.take().expect("the stream is a pipe"));
    while !note.contains("/none does not exist yet") {
        assert!(notes.read_line(&mut note).expect("the text is UTF-8") > 0, "{note}");
    }
    terminate(child);
}
