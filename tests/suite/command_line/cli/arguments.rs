//! Every argument and option takes effect or is refused, and every command has JSON output.

use std::fs;

use proto::record::NO_WATCH;
use serde_json::{Value, json};
use support::client::Session;
use support::command::run;
use support::needs;
use support::server::Settings;

use super::{LIMIT, fill, run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_exit, assert_lacks, assert_refused};
use crate::command_line::commands::{binary, ringkeeper};
use crate::command_line::exit_code;
use crate::start;

fn split(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// These commands used to exit with 0. Most of them had done only a part of their work.
#[test]
fn surplus_arguments_and_missing_paths_are_errors() {
    let server = start(Settings::new());
    fill(&server);
    let before = stdout_of(&server, &["export", "/a"]);

    for line in [
        "delete /a/d /a/b/c",
        "deleteall /a/d /a/b",
        "set /a two words",
        "get /a /a/b",
        "ls /a /a/b",
        "du /a /a/b",
    ] {
        assert_refused(&run_cli(&server, &split(line)), "too many arguments");
    }

    for line in [
        "export",
        "diff /a",
        "diff /none",
        "rm -rn",
        "ls -R",
        "tree",
        "du",
        "find",
        "listquota",
        "delquota",
    ] {
        let refused = run_cli(&server, &split(&format!("{line} /none")));
        assert_refused(&refused, "Node does not exist: /none");
    }

    let cases = [
        ("setAcl -R /none world:anyone:r", "Node does not exist: /none"),
        ("get /a foo", "too many arguments"),
        ("stat /a e2", "too many arguments"),
        ("create /a/v -fast", "Unrecognized option: -fast"),
        ("export -c /a", "name the file"),
        ("rm -n /a", "Node not empty: /a"),
        ("rm /a/d relative", "not a valid path"),
        ("create /\u{1f600}", "not a valid path: it contains U+1F600"),
        ("deleteall / -b 1", "Nothing was deleted"),
        ("deleteall /a -b x", "-b: expected a number"),
        ("printwatches yes", "expected on or off"),
    ];
    for (line, reason) in cases {
        assert_refused(&run_cli(&server, &split(line)), reason);
    }
    assert_eq!(stdout_of(&server, &["export", "/a"]), before);
}

/// Regression: zkCli's old form `delete PATH VERSION` was refused for a surplus argument, or its version was ignored.
#[test]
fn a_version_may_follow_the_arguments_of_delete_and_set_acl() {
    let server = start(Settings::new());
    fill(&server);
    for line in [
        "delete /a/d 0 0",
        "delete -v 0 /a/d 1",
        "delete /a/d /a/b/c 0",
        "set /a/d retries 0",
    ] {
        assert_refused(&run_cli(&server, &split(line)), "too many arguments");
    }

    for line in ["setAcl /a/d world:anyone:ra", "delete /a/d"] {
        let wrong_version = 7;
        let refused = run_cli(&server, &split(&format!("{line} {wrong_version}")));
        assert_refused(&refused, "version No is not valid");
        stdout_of(&server, &split(&format!("{line} 0")));
    }
    assert_refused(&run_cli(&server, &["get", "/a/d"]), "Node does not exist");
}

#[test]
fn watch_options_all_take_effect() {
    let server = start(Settings::new());
    fill(&server);
    // `ls -R -w` watches the children of every znode. The watches of `/a/d` are removed again, so they must not fire.
    let script = "ls -R -w /a\ncreate /a/new\ncreate /a/b/new\n\
                  get /a/d true\nremovewatches /a/d -c -d -l\nset /a/d x\ncreate /a/d/new\nsync /\n";
    let printed = run_with_input(&server, &[], script.as_bytes())
        .expect_success("the script")
        .stdout;
    let events = printed.lines().filter_map(|line| line.split_once(" path:"));
    let paths: Vec<&str> = events.filter_map(|(_, rest)| rest.split(' ').next()).collect();
    assert_eq!(paths, ["/a", "/a/b"], "{printed}");
}

#[test]
fn rm_deletes_every_path_and_create_makes_parents() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    for line in [
        "create -p /a/b/c x",
        "create -p -t 1h /a/d",
        "create -t 3600000 /e",
        "create /f",
        "create -p /g/h/i",
    ] {
        stdout_of(&server, &split(line));
    }

    let refused = run_cli(&server, &split("rm /e /none /f"));
    assert_refused(&refused, "Node does not exist: /none");
    assert_eq!(stdout_of(&server, &split("ls /")), "[a, g, zookeeper]");

    stdout_of(&server, &split("rm -rf /none /a"));
    stdout_of(&server, &split("deleteall /g -b 2"));
    assert_eq!(stdout_of(&server, &split("ls /")), "[zookeeper]");
}

#[test]
fn values_pass_through_files_and_pipes_unchanged() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());

    let file = server.directory().join("value");
    let bytes = b"\xef\xbb\xbf\0\xff\r\n";
    let name = file.display().to_string();
    fs::write(&file, bytes).expect("the test owns the directory");
    stdout_of(&server, &["create", "/a", "--file", &name, "world:anyone:rw"]);

    let (data, _) = session.get("/a", NO_WATCH).expect("it was created");
    assert_eq!(data.as_deref(), Some(&bytes[..]));

    // Each case has a command, its standard input, and the value that it must store.
    let cases = [
        ("set /a -f -", "one\ntwo", "one\ntwo"),
        ("set -b -f - /a", "eHl6\neHl6\n", "xyzxyz"),
        ("set /a -", "unused", "-"),
        ("set /a -- --json", "", "--json"),
    ];
    for (line, input, value) in cases {
        run_with_input(&server, &split(line), input.as_bytes()).expect_success(line);
        assert_eq!(run_cli(&server, &split("get -n /a")).stdout, value);
    }

    let refused = run_cli(&server, &["set", "/a", "x", "-f", &name]);
    assert_refused(&refused, "too many arguments");
    assert_refused(&run_cli(&server, &["set", "/a"]), "set needs data");
}

#[test]
fn common_options_may_follow_the_command() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let output = |line: String| ringkeeper(&split(&line), None).expect_success(&line).stdout;

    output(format!("cli create /--json --server {here} --session-timeout=20000"));
    assert_eq!(
        output(format!("--log-level off cli ls --json / --server={here}")),
        "[\"--json\",\"zookeeper\"]\n"
    );
    assert_eq!(output(format!("cli find -name --json --server {here}")), "/--json\n");

    let identities = output(format!("cli -timeout 20s -server {here} whoami --auth digest:bob:pw"));
    assert_contains(&identities, "digest: bob");

    for line in ["rm --help", "rm -h", "rm /a --help"] {
        let help = output(format!("cli {line} --server {here}"));
        assert!(help.starts_with("rm [-r]"), "{line}");
    }

    let finished = ringkeeper(&split("cli ls / --server"), None);
    assert_exit(&finished, exit_code::USAGE, "a value is required");
}

#[test]
fn every_command_prints_json_lines() {
    let server = start(Settings::new());
    fill(&server);
    let lines = |line: &str| -> Vec<Value> {
        let printed = run_cli(&server, &split(&format!("{line} --json"))).stdout;
        printed
            .lines()
            .map(|text| serde_json::from_str(text).unwrap_or_else(|_| panic!("{line}: {text}")))
            .collect()
    };

    let leaf = json!({ "path": "/a/b/c", "bytes": 4, "children": 0, "kind": "persistent" });
    assert_eq!(lines("tree /a")[2], leaf);
    assert_eq!(lines("find -name c /a")[0], leaf);
    assert_eq!(lines("du -d 0 /a"), [json!({ "path": "/a", "bytes": 20, "nodes": 4 })]);
    assert_eq!(lines("grep need /a"), [json!({ "path": "/a/d", "line": "needle" })]);
    assert_eq!(
        lines("cp -r /a /b"),
        [json!({ "created": 4, "replaced": 0, "unchanged": 0 })]
    );

    stdout_of(&server, &split("setquota -n 9 /b"));
    let others = [
        "ls -R -s /a",
        "diff /a /a/b",
        "whoami",
        "sync /",
        "config -s",
        "version",
        "listquota /b",
        "delquota /a",
        "printwatches",
        "help",
        "setAcl -R -s /a world:anyone:cdrwa",
        "getAllChildrenNumber /a",
        "top -n 2 -d 100ms -p",
        "rm -rn /a",
        "rm -r /a",
    ];
    for line in others {
        assert!(!lines(line).is_empty(), "{line}");
    }
}

/// Paths cannot contain control characters, but values and the ids in an ACL can.
#[test]
#[ignore = "needs other programs"]
fn no_stored_escape_sequence_reaches_a_terminal() {
    let server = start(Settings::new());
    let text = "\x1b]0;title\x07\u{9b}31m";
    let acl = format!("world:anyone:cdrwa,digest:{text}:hash:r");
    stdout_of(&server, &["create", "/a", text, &acl]);

    let commands = "get /a\nget -n /a\ngrep title /a\ngetAcl /a\nexport /a\nwhoami\nhistory\n";
    let script = server.directory().join("script");
    let lines = format!("addauth digest {text}:pw\n{commands}get /{text}\n{text}\nsync /\n");
    fs::write(&script, lines).expect("the test owns the directory");

    for option in ["", "--json"] {
        let program = binary();
        let here = server.connect_string();
        let line = format!(
            "{} cli --server {here} {option} < {}",
            program.display(),
            script.display()
        );
        let screen = run(needs::program("script").args(["-qec", &line, "/dev/null"]), LIMIT).stdout;
        assert_contains(&screen, "commands failed, the first at line 9");

        // The text must still be printed, with its control characters escaped. At least seven of the commands print it.
        assert!(screen.matches("0;title").count() >= 7, "{screen:?}");
        assert_lacks(&screen, "\x1b]");
        assert!(!screen.contains(['\x07', '\u{9b}']), "{screen:?}");
    }
}
