//! `ringkeeper cli` and `status`: scripts written for zkCli, the additional commands, and interactive use.

mod arguments;
mod control;
mod copies;
mod exports;
mod java_settings;
mod keeper;
mod kinds;
mod overlapping_lines;
mod parents;
mod protected;
mod scripts;
mod terminal;
mod walks;
mod writes;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use support::command::{Finished, run, run_with_stdin};
use support::ensemble::Ensemble;
use support::needs;
use support::server::{Server, Settings};

use crate::clients::zkcli;
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::{start, under_test};

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// The end of the first prompt of the shell, which may appear before the session is open.
const FIRST_PROMPT: &str = ") 0]";

/// Returns `ringkeeper cli` for this server, with an empty input.
fn cli(server: &Server) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["cli", "-server", &server.connect_string()])
        .env_remove("CLIENT_JVMFLAGS")
        .env_remove("JVMFLAGS")
        .stdin(Stdio::null());
    command
}

fn run_cli(server: &Server, words: &[&str]) -> Finished {
    run(cli(server).args(words), LIMIT)
}

fn run_with_input(server: &Server, words: &[&str], input: &[u8]) -> Finished {
    let path = server.directory().join("input");
    fs::write(&path, input).expect("the test owns the directory");
    let input = File::open(path).expect("the file was written");
    run_with_stdin(cli(server).args(words), input, LIMIT)
}

/// Runs a command that must succeed, and returns its output without the final line break.
fn stdout_of(server: &Server, words: &[&str]) -> String {
    run_cli(server, words)
        .expect_success(&words.join(" "))
        .stdout
        .trim_end()
        .to_owned()
}

/// Removes the lines that are specific to zkCli: its greeting, its connection event, and its list of commands.
fn without_zkcli_banner(golden: &str) -> String {
    let is_banner = |line: &&str| {
        line.starts_with('\t')
            || line.starts_with("ZooKeeper -server ")
            || line.contains("type:None")
            || ["Welcome to ZooKeeper!", "JLine support is disabled"].contains(line)
    };

    golden
        .lines()
        .filter(|line| !is_banner(line))
        .map(|line| format!("{line}\n"))
        .collect()
}

#[test]
fn a_script_for_zkcli_runs_unchanged() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    let script = File::open(zkcli::testdata("zkcli.txt")).expect("it is in the repository");
    let finished = run_with_stdin(cli(&server).arg("--zkcli"), script, LIMIT).expect_success("the script");

    for (name, printed) in [("zkcli.out.txt", &finished.stdout), ("zkcli.err.txt", &finished.stderr)] {
        let golden = fs::read_to_string(zkcli::testdata(name)).expect("it is in the repository");
        let expected = without_zkcli_banner(&golden);
        let actual = zkcli::normalized(printed);
        for (number, (expected, actual)) in expected.lines().zip(actual.lines()).enumerate() {
            assert_eq!(actual, expected, "{name}, line {}; all of it:\n{printed}", number + 1);
        }
        assert_eq!(actual.lines().count(), expected.lines().count(), "{name}");
    }
}

#[test]
fn exit_codes_and_json_output_suit_scripts() {
    let server = start(Settings::new());
    let code = |words: &[&str]| run_cli(&server, words).status.code();
    assert_eq!(code(&["create", "/a", "one two"]), Some(0));
    assert_eq!(code(&["get", "/none"]), Some(exit_code::FAILURE));
    assert_eq!(code(&["quit"]), Some(0));
    assert_eq!(code(&["nonsense"]), Some(exit_code::NOT_FOUND));
    assert_eq!(stdout_of(&server, &["get", "/a"]), "one two");

    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(["cli", "--json", "--server", &server.connect_string(), "get", "/a"]);
    let json = run(&mut command, LIMIT).stdout;
    assert!(json.starts_with(r#"{"data":"one two","path":"/a","stat":{"#), "{json}");

    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(["cli", "--server", "127.0.0.1:1", "ls", "/"]);
    assert_refused(&run(&mut command, LIMIT), "refused");
}

/// Creates the subtree `/a`, which has 4 znodes and 20 bytes of data.
fn fill(server: &Server) {
    for words in [
        ["create", "/a", "root"],
        ["create", "/a/b", "x"],
        ["create", "/a/b/c", "deep"],
        ["create", "/a/d", "needle\nline"],
    ] {
        stdout_of(server, &words);
    }
}

#[test]
fn subtrees_can_be_inspected_copied_and_moved() {
    let server = start(Settings::new());
    fill(&server);
    assert_subtree_can_be_inspected(&server);

    // A copy equals its source until it is changed.
    stdout_of(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert_eq!(stdout_of(&server, &["diff", "/a", "/x/copy"]), "");

    stdout_of(&server, &["set", "/x/copy/d", "other"]);
    stdout_of(&server, &["deleteall", "/x/copy/b"]);
    stdout_of(&server, &["create", "/x/copy/new"]);
    let differs = run_cli(&server, &["diff", "/a", "/x/copy"]);
    assert_eq!(differs.stdout, "- /b/…\n~ /d  data\n+ /new\n");
    assert_eq!(differs.status.code(), Some(exit_code::FAILURE));

    // Only -f overwrites different data.
    let refused = run_cli(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert_contains(&refused.stderr, "/x/copy/d already exists with different data");

    stdout_of(&server, &["cp", "-r", "-f", "/a", "/x/copy"]);
    stdout_of(&server, &["mv", "/x/copy", "/y"]);
    assert_eq!(stdout_of(&server, &["ls", "/x"]), "[]");
    assert_eq!(stdout_of(&server, &["get", "/y/d"]), "needle\nline");

    // A dry run lists the four copied znodes and `new`.
    let dry_run = stdout_of(&server, &["rm", "-r", "-n", "/y"]);
    assert_eq!(dry_run.lines().count(), 5, "{dry_run}");
    stdout_of(&server, &["rm", "-r", "/y"]);
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[a, x, zookeeper]");
}

/// Checks `tree`, `du`, `find` and `grep` on the subtree that [`fill`] creates.
fn assert_subtree_can_be_inspected(server: &Server) {
    let output = stdout_of(server, &["tree", "/a"]);
    assert_eq!(output, "/a  4 B\n  b  1 B\n    c  4 B\n  d  11 B");

    let used = stdout_of(server, &["du", "/a"]);
    assert!(used.ends_with("20          4  /a"), "{used}");
    assert_contains(&used, "5          2  /a/b");

    let output = stdout_of(server, &["find", "-name", "?", "-size", "+3", "/a"]);
    assert_eq!(output, "/a\n/a/b/c\n/a/d");
    assert_eq!(stdout_of(server, &["grep", "-i", "NEED", "/"]), "/a/d: needle");

    let no_match = run_cli(server, &["grep", "absent", "/"]);
    assert_eq!(no_match.status.code(), Some(exit_code::FAILURE));
}

#[test]
fn subtrees_can_be_copied_to_other_ensembles_and_files() {
    let server = start(Settings::new());
    let other = start(Settings::new());
    fill(&server);
    stdout_of(&server, &["setAcl", "/a/d", "world:anyone:rwa"]);
    let there = format!("{}/from/here", other.connect_string());
    stdout_of(&server, &["cp", "-r", "/a", &there]);
    assert_eq!(stdout_of(&server, &["diff", "/a", &there]), "");
    assert_eq!(stdout_of(&other, &["getAcl", "/from/here/d"]), "'world,'anyone\n: rwa");

    let file = server.directory().join("a.jsonl");
    let name = file.to_str().expect("a plain name");
    export_with_an_interruption(&server, name);

    // The second import finds everything in place.
    for _ in 0..2 {
        stdout_of(&other, &["import", name, "/again"]);
    }
    assert_eq!(stdout_of(&other, &["diff", "/again", "/from/here"]), "");

    fs::write(&file, "{\"path\":\"/a\"}\nnonsense\n").expect("the test owns the directory");
    let refused = run_cli(&other, &["import", name, "/third"]);
    assert_contains(&refused.stderr, "line 2");
}

/// Exports `/a` to the file `name`, cuts that file in the middle of a line, and checks that `export -c` completes it.
fn export_with_an_interruption(server: &Server, name: &str) {
    stdout_of(server, &["export", "/a", name]);
    let whole = fs::read_to_string(name).expect("the file was written");

    fs::write(name, &whole[..whole.len() / 2]).expect("the test owns the directory");
    let finished = run_cli(server, &["export", "/a", name]);
    assert_contains(&finished.stderr, "-c");

    stdout_of(server, &["export", "-c", "/a", name]);
    assert_eq!(fs::read_to_string(name).expect("the file was written"), whole);
}

/// An interactive `cli` on a pseudo-terminal, which script(1) provides.
struct InteractiveCli {
    script: Child,
    keys: ChildStdin,
    /// The output, in the pieces in which it was read.
    screen: Receiver<Vec<u8>>,
    /// The output since the previous match.
    seen: String,
}

impl InteractiveCli {
    fn open(server: &Server) -> InteractiveCli {
        let line = format!(
            "{} cli -server {}",
            env!("CARGO_BIN_EXE_ringkeeper"),
            server.connect_string()
        );
        let mut script = needs::program("script");
        script
            .args(["-qec", &line, "/dev/null"])
            .env("NO_COLOR", "1")
            .env("TERM", "xterm")
            .env("HOME", server.directory())
            .env_remove("XDG_STATE_HOME")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());

        let mut script = script.spawn().expect("script(1) is installed");
        let keys = script.stdin.take().expect("the stream is a pipe");
        let mut output = script.stdout.take().expect("the stream is a pipe");
        let (pieces, screen) = mpsc::channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(len @ 1..) = output.read(&mut buffer) {
                // The send fails only if the test has ended.
                let _ = pieces.send(buffer[..len].to_vec());
            }
        });
        InteractiveCli {
            script,
            keys,
            screen,
            seen: String::new(),
        }
    }

    /// Waits until `text` appears on the screen after the previous match, then types `keys`.
    fn type_after(&mut self, text: &str, keys: &str) {
        while !self.seen.contains(text) {
            match self.screen.recv_timeout(LIMIT) {
                Ok(piece) => self.seen += &String::from_utf8_lossy(&piece),
                Err(error) => panic!("{text:?} did not appear ({error}) after: {:?}", self.seen),
            }
        }

        let match_end = self.seen.find(text).expect("the loop has found it") + text.len();
        self.seen.drain(..match_end);
        self.keys
            .write_all(keys.as_bytes())
            .expect("the command reads its input");
    }
}

impl Drop for InteractiveCli {
    /// Closes the terminal, which ends the shell. Both calls fail only if `script` has already ended.
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_interactive_shell_prompts_completes_and_exits() {
    let server = start(Settings::new());
    fill(&server);
    let mut shell = InteractiveCli::open(&server);

    // One tab completes the command, and another completes the path from the live tree.
    shell.type_after(FIRST_PROMPT, "ge\t");
    shell.type_after("get ", "/a/b/\t");
    shell.type_after("/a/b/c", "\n");
    shell.type_after("deep", "");
    shell.type_after("(CONNECTED) 1]", "set /a/b 'with blank'\n");
    shell.type_after("(CONNECTED) 2]", "get -w /a/b\n");
    shell.type_after("with blank", "");
    shell.type_after("(CONNECTED) 3]", "");

    // Watch events are printed while the prompt is idle.
    stdout_of(&server, &["set", "/a/b", "new"]);
    shell.type_after("NodeDataChanged path:/a/b", "nonsense\n");
    shell.type_after("Command not found", "");
    shell.type_after("run help to list the commands", "");
    let ctrl_d = "\x04";
    shell.type_after("(CONNECTED) 4]", ctrl_d);

    let status = shell.script.wait().expect("the process is our child");
    assert_eq!(
        status.code(),
        Some(exit_code::NOT_FOUND),
        "the exit code must be that of the last command"
    );
    let has_dim_text = shell.seen.contains("\x1b[2m");
    assert!(!has_dim_text, "NO_COLOR must be honoured: {:?}", shell.seen);

    let history = server.directory().join(".local/state/ringkeeper/history");
    let history = fs::read_to_string(history).expect("the shell saves its history");
    assert_contains(&history, "get -w /a/b");
}

/// Regression: a completion gave up after 250 ms, so it never worked with a distant or busy server.
#[test]
#[ignore = "needs other programs"]
fn a_completion_waits_for_a_slow_server_until_another_key_is_pressed() {
    let server = start(Settings::new());
    fill(&server);
    let mut shell = InteractiveCli::open(&server);
    shell.type_after(FIRST_PROMPT, "");

    server.send_signal("STOP");
    shell.type_after("", "get /a/b/\t");
    shell.type_after("/a/b/", "");
    thread::sleep(Duration::from_secs(1));
    server.send_signal("CONT");
    shell.type_after("/a/b/c", "\n");
    shell.type_after("(CONNECTED) 1]", "");

    server.send_signal("STOP");
    shell.type_after("", "get /a/b/\t");
    shell.type_after("/a/b/", "typed");
    shell.type_after("typed", "");
    server.send_signal("CONT");
}

#[test]
fn status_reports_the_leader_and_fails_for_a_dead_member() {
    let kinds = [under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, support::ensemble::Settings::new());
    let leader = ensemble.wait_for_leader();
    let all: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();

    let status = |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command.args(["status", "--server"]).args(words);
        run(&mut command, LIMIT)
    };

    let table = status(&[&all.join(",")])
        .expect_success("an ensemble that serves")
        .stdout;
    let leader_row = table.lines().find(|line| line.starts_with(&all[leader]));
    assert!(leader_row.is_some_and(|row| row.contains("leader")), "{table}");
    assert_eq!(table.matches("follower").count(), 2, "{table}");

    // The member list has no client ports, and all members run on one host, so `--all` cannot find the other members.
    let known = status(&[&all[0], "--all", "--json"]);
    assert_refused(&known, "list them in --server");
    assert_eq!(known.stdout.lines().count(), 1, "{known:?}");

    ensemble.kill_and_wait_for_ports(&[leader]);
    let dead = status(&[&all[leader]]);
    assert_refused(&dead, "start the server, or pass its client address in --server");
    assert_contains(&dead.stdout, "not responding");
}
