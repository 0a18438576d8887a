//! `ringkeeper cli` and `status`: scripts written for zkCli, the additional commands, and interactive use.

mod arguments;
mod control;
mod copies;
mod protected;
mod scripts;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use support::command::{Finished, run, run_with_stdin};
use support::ensemble::Ensemble;
use support::needs;
use support::server::{Server, Settings};

use crate::clients::zkcli;
use crate::command_line::commands::binary;
use crate::{start, under_test};

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);

fn cli(server: &Server) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["cli", "-server", &server.connect_string()])
        .stdin(Stdio::null());
    command
}

fn run_cli(server: &Server, words: &[&str]) -> Finished {
    run(cli(server).args(words), LIMIT)
}

fn run_with_input(server: &Server, words: &[&str], input: &[u8]) -> Finished {
    let path = server.directory().join("input");
    fs::write(&path, input).expect("it is ours");
    run_with_stdin(
        cli(server).args(words),
        File::open(path).expect("it was written"),
        LIMIT,
    )
}

#[track_caller]
fn refused(finished: &Finished, reason: &str) {
    assert!(
        finished.status.code() == Some(1) && finished.stderr.contains(reason),
        "{reason}: {finished:?}"
    );
}

fn stdout_of(server: &Server, words: &[&str]) -> String {
    run_cli(server, words)
        .expect_success(&words.join(" "))
        .stdout
        .trim_end()
        .to_owned()
}

/// Removes the lines that are specific to zkCli: its greeting, its connection event, and its list of commands.
fn without_zkcli_banner(golden: &str) -> String {
    let is_own = |line: &&str| {
        line.starts_with('\t')
            || line.starts_with("ZooKeeper -server ")
            || line.contains("type:None")
            || ["Welcome to ZooKeeper!", "JLine support is disabled"].contains(line)
    };
    golden
        .lines()
        .filter(|line| !is_own(line))
        .map(|line| format!("{line}\n"))
        .collect()
}

#[test]
fn a_script_for_zkcli_runs_unchanged() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    let script = File::open(zkcli::testdata("zkcli.txt")).expect("it is in the repository");
    let finished = run_with_stdin(&mut cli(&server), script, LIMIT).expect_success("the script");
    for (name, printed) in [("zkcli.out.txt", &finished.stdout), ("zkcli.err.txt", &finished.stderr)] {
        let golden = fs::read_to_string(zkcli::testdata(name)).expect("it is in the repository");
        let expected = without_zkcli_banner(&golden);
        let got = zkcli::normalized(printed);
        for (number, (expected, got)) in expected.lines().zip(got.lines()).enumerate() {
            assert_eq!(got, expected, "{name}, line {}; all of it:\n{printed}", number + 1);
        }
        assert_eq!(got.lines().count(), expected.lines().count(), "{name}");
    }
}

#[test]
fn exit_codes_and_json_output_suit_scripts() {
    let server = start(Settings::new());
    let code = |words: &[&str]| run_cli(&server, words).status.code();
    assert_eq!(code(&["create", "/a", "one two"]), Some(0));
    assert_eq!((code(&["get", "/none"]), code(&["nonsense"])), (Some(1), Some(127)));
    assert_eq!(stdout_of(&server, &["get", "/a"]), "one two");
    let json = run(
        Command::new(env!("CARGO_BIN_EXE_ringkeeper")).args([
            "cli",
            "--json",
            "--server",
            &server.connect_string(),
            "get",
            "/a",
        ]),
        LIMIT,
    );
    assert!(
        json.stdout.starts_with(r#"{"data":"one two","path":"/a","stat":{"#),
        "{}",
        json.stdout
    );
    let mut nobody = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    let nobody = run(nobody.args(["cli", "--server", "127.0.0.1:1", "ls", "/"]), LIMIT);
    assert!(
        nobody.status.code() == Some(1) && nobody.stderr.contains("refused"),
        "{}",
        nobody.stderr
    );
}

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
    assert_eq!(
        stdout_of(&server, &["tree", "/a"]),
        "/a  4 B\n  b  1 B\n    c  4 B\n  d  11 B"
    );
    let used = stdout_of(&server, &["du", "/a"]);
    assert!(
        used.ends_with("20          4  /a") && used.contains("5          2  /a/b"),
        "{used}"
    );
    assert_eq!(
        stdout_of(&server, &["find", "-name", "?", "-size", "+3", "/a"]),
        "/a\n/a/b/c\n/a/d"
    );
    assert_eq!(stdout_of(&server, &["grep", "-i", "NEED", "/"]), "/a/d: needle");
    assert_eq!(run_cli(&server, &["grep", "absent", "/"]).status.code(), Some(1));
    stdout_of(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert_eq!(stdout_of(&server, &["diff", "/a", "/x/copy"]), "");
    stdout_of(&server, &["set", "/x/copy/d", "other"]);
    stdout_of(&server, &["deleteall", "/x/copy/b"]);
    stdout_of(&server, &["create", "/x/copy/new"]);
    let differs = run_cli(&server, &["diff", "/a", "/x/copy"]);
    assert_eq!(
        (differs.stdout.as_str(), differs.status.code()),
        ("- /b/…\n~ /d  data\n+ /new\n", Some(1))
    );
    let refused = run_cli(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert!(
        refused.stderr.contains("/x/copy/d already exists with different data"),
        "{}",
        refused.stderr
    );
    stdout_of(&server, &["cp", "-r", "-f", "/a", "/x/copy"]);
    stdout_of(&server, &["mv", "/x/copy", "/y"]);
    assert_eq!(stdout_of(&server, &["ls", "/x"]), "[]");
    assert_eq!(stdout_of(&server, &["get", "/y/d"]), "needle\nline");
    assert_eq!(stdout_of(&server, &["rm", "-r", "-n", "/y"]).lines().count(), 5);
    stdout_of(&server, &["rm", "-r", "/y"]);
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[a, x, zookeeper]");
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
    stdout_of(&server, &["export", "/a", name]);
    let whole = fs::read_to_string(&file).expect("it was written");
    // An export that was interrupted in the middle of a line can be continued.
    fs::write(&file, &whole[..whole.len() / 2]).expect("ours");
    assert!(run_cli(&server, &["export", "/a", name]).stderr.contains("-c"));
    stdout_of(&server, &["export", "-c", "/a", name]);
    assert_eq!(fs::read_to_string(&file).expect("it was written"), whole);
    for _ in 0..2 {
        stdout_of(&other, &["import", name, "/again"]);
    }
    assert_eq!(stdout_of(&other, &["diff", "/again", "/from/here"]), "");
    fs::write(&file, "{\"path\":\"/a\"}\nnonsense\n").expect("ours");
    let refused = run_cli(&other, &["import", name, "/third"]);
    assert!(refused.stderr.contains("line 2"), "{}", refused.stderr);
}

/// An interactive `cli` on a pseudo-terminal, which script(1) provides.
struct InteractiveCli {
    script: Child,
    keys: ChildStdin,
    screen: ChildStdout,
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
            .env("HOME", server.directory());
        let mut script = script
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("every Debian has it");
        let keys = script.stdin.take().expect("a pipe");
        let screen = script.stdout.take().expect("a pipe");
        InteractiveCli {
            script,
            keys,
            screen,
            seen: String::new(),
        }
    }

    /// Waits until `when` appears on the screen after the previous match, then types `keys`.
    fn type_after(&mut self, when: &str, keys: &str) {
        let mut piece = [0; 4096];
        while !self.seen.contains(when) {
            let count = self.screen.read(&mut piece).expect("it is a pipe");
            assert!(count > 0, "it ended before {when:?}: {}", self.seen);
            self.seen += &String::from_utf8_lossy(&piece[..count]);
        }
        let behind = self.seen.find(when).expect("just seen") + when.len();
        self.seen.drain(..behind);
        self.keys.write_all(keys.as_bytes()).expect("it reads");
    }
}

#[test]
fn the_interactive_shell_prompts_completes_and_exits() {
    let server = start(Settings::new());
    fill(&server);
    let mut person = InteractiveCli::open(&server);
    // One tab completes the command, and another completes the path from the live tree.
    person.type_after("(CONNECTED) 0]", "ge\t");
    person.type_after("get ", "/a/b/\t");
    person.type_after("/a/b/c", "\n");
    person.type_after("deep", "");
    person.type_after("(CONNECTED) 1]", "set /a/b 'with blank'\n");
    person.type_after("(CONNECTED) 2]", "get -w /a/b\n");
    person.type_after("with blank", "");
    person.type_after("(CONNECTED) 3]", "");
    // Watch events are printed while the prompt is idle.
    stdout_of(&server, &["set", "/a/b", "new"]);
    person.type_after("NodeDataChanged path:/a/b", "nonsense\n");
    person.type_after("Command not found", "");
    person.type_after("run help to list the commands", "");
    person.type_after("(CONNECTED) 4]", "\x04");
    let status = person.script.wait().expect("it is ours");
    assert_eq!(
        status.code(),
        Some(127),
        "the exit code must be that of the last command"
    );
    assert!(
        !person.seen.contains("\x1b[2m"),
        "NO_COLOR is honoured: {:?}",
        person.seen
    );
    let kept = fs::read_to_string(server.directory().join(".local/state/ringkeeper/history")).expect("lines are kept");
    assert!(kept.contains("get -w /a/b"), "{kept}");
}

#[test]
fn status_reports_the_leader_and_fails_for_a_dead_member() {
    let mut ensemble = Ensemble::start(
        &[under_test(), under_test(), under_test()],
        support::ensemble::Settings::new(),
    );
    let leader = ensemble.wait_for_leader();
    let all: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let status = |words: &[&str]| {
        run(
            Command::new(env!("CARGO_BIN_EXE_ringkeeper"))
                .args(["status", "--server"])
                .args(words),
            LIMIT,
        )
    };
    let told = status(&[&all.join(",")])
        .expect_success("an ensemble that serves")
        .stdout;
    let line = |text: &str, at: usize| text.lines().find(|line| line.starts_with(&all[at])).map(str::to_owned);
    assert!(
        line(&told, leader).is_some_and(|line| line.contains("leader")),
        "{told}"
    );
    assert_eq!(told.matches("follower").count(), 2, "{told}");
    // The members run on one host and differ only in their client ports, which their member lists do not include.
    let known = status(&[&all[0], "--all", "--json"]);
    assert_eq!(known.status.code(), Some(1), "{known:?}");
    assert!(
        known.stdout.lines().count() == 1 && known.stderr.contains("list them in --server"),
        "{}",
        known.stderr
    );
    ensemble.kill(leader);
    let told = status(&[&all[leader]]);
    assert!(
        told.status.code() == Some(1) && told.stdout.contains("not responding"),
        "{}",
        told.stdout
    );
}
