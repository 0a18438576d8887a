//! `ringkeeper cli` and `status`: scripts written for zkCli, the additional commands, and interactive use.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use support::command::{Finished, run, run_fed};
use support::ensemble::Ensemble;
use support::server::{Server, Settings};

use crate::{start, under_test, zkcli};

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);

fn cli(server: &Server) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(["cli", "-server", &server.connect_string()]).stdin(Stdio::null());
    command
}

fn one(server: &Server, words: &[&str]) -> Finished {
    run(cli(server).args(words), LIMIT)
}

fn answer(server: &Server, words: &[&str]) -> String {
    one(server, words).expect_success(&words.join(" ")).stdout.trim_end().to_owned()
}

/// Removes the lines that are specific to zkCli: its greeting, its connection event, and its list of commands.
fn without_itself(golden: &str) -> String {
    let is_own = |line: &&str| {
        line.starts_with('\t')
            || line.starts_with("ZooKeeper -server ")
            || line.contains("type:None")
            || ["Welcome to ZooKeeper!", "JLine support is disabled"].contains(line)
    };
    golden.lines().filter(|line| !is_own(line)).map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_script_for_zkcli_runs_unchanged() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    let script = File::open(zkcli::testdata("zkcli.txt")).expect("it is in the repository");
    let finished = run_fed(&mut cli(&server), script, LIMIT).expect_success("the script");
    for (name, printed) in [("zkcli.out.txt", &finished.stdout), ("zkcli.err.txt", &finished.stderr)] {
        let golden = fs::read_to_string(zkcli::testdata(name)).expect("it is in the repository");
        let (expected, got) = (without_itself(&golden), zkcli::normalized(printed));
        for (number, (expected, got)) in expected.lines().zip(got.lines()).enumerate() {
            assert_eq!(got, expected, "{name}, line {}; all of it:\n{printed}", number + 1);
        }
        assert_eq!(got.lines().count(), expected.lines().count(), "{name}");
    }
}

#[test]
fn exit_codes_and_json_are_for_scripts() {
    let server = start(Settings::new());
    let code = |words: &[&str]| one(&server, words).status.code();
    assert_eq!(code(&["create", "/a", "one two"]), Some(0));
    assert_eq!((code(&["get", "/none"]), code(&["nonsense"])), (Some(1), Some(127)));
    assert_eq!(answer(&server, &["get", "/a"]), "one two");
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
    assert!(json.stdout.starts_with(r#"{"data":"one two","path":"/a","stat":{"#), "{}", json.stdout);
    let mut nobody = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    let nobody = run(nobody.args(["cli", "--server", "127.0.0.1:1", "ls", "/"]), LIMIT);
    assert!(nobody.status.code() == Some(1) && nobody.stderr.contains("refused"), "{}", nobody.stderr);
}

fn fill(server: &Server) {
    for words in [
        ["create", "/a", "root"],
        ["create", "/a/b", "x"],
        ["create", "/a/b/c", "deep"],
        ["create", "/a/d", "needle\nline"],
    ] {
        answer(server, &words);
    }
}

#[test]
fn subtrees_are_seen_copied_and_moved() {
    let server = start(Settings::new());
    fill(&server);
    assert_eq!(answer(&server, &["tree", "/a"]), "/a  4 B\n  b  1 B\n    c  4 B\n  d  11 B");
    let used = answer(&server, &["du", "/a"]);
    assert!(used.ends_with("20          4  /a") && used.contains("5          2  /a/b"), "{used}");
    assert_eq!(answer(&server, &["find", "-name", "?", "-size", "+3", "/a"]), "/a\n/a/b/c\n/a/d");
    assert_eq!(answer(&server, &["grep", "-i", "NEED", "/"]), "/a/d: needle");
    assert_eq!(one(&server, &["grep", "absent", "/"]).status.code(), Some(1));
    answer(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert_eq!(answer(&server, &["diff", "/a", "/x/copy"]), "");
    answer(&server, &["set", "/x/copy/d", "other"]);
    answer(&server, &["deleteall", "/x/copy/b"]);
    answer(&server, &["create", "/x/copy/new"]);
    let differs = one(&server, &["diff", "/a", "/x/copy"]);
    assert_eq!((differs.stdout.as_str(), differs.status.code()), ("- /b/…\n~ /d  data\n+ /new\n", Some(1)));
    let refused = one(&server, &["cp", "-r", "/a", "/x/copy"]);
    assert!(refused.stderr.contains("/x/copy/d already exists with different data"), "{}", refused.stderr);
    answer(&server, &["cp", "-r", "-f", "/a", "/x/copy"]);
    answer(&server, &["mv", "/x/copy", "/y"]);
    assert_eq!(answer(&server, &["ls", "/x"]), "[]");
    assert_eq!(answer(&server, &["get", "/y/d"]), "needle\nline");
    assert_eq!(answer(&server, &["rm", "-r", "-n", "/y"]).lines().count(), 5);
    answer(&server, &["rm", "-r", "/y"]);
    assert_eq!(answer(&server, &["ls", "/"]), "[a, x, zookeeper]");
}

#[test]
fn subtrees_go_to_other_ensembles_and_to_files() {
    let (server, other) = (start(Settings::new()), start(Settings::new()));
    fill(&server);
    answer(&server, &["setAcl", "/a/d", "world:anyone:rwa"]);
    let there = format!("{}/from/here", other.connect_string());
    answer(&server, &["cp", "-r", "/a", &there]);
    assert_eq!(answer(&server, &["diff", "/a", &there]), "");
    assert_eq!(answer(&other, &["getAcl", "/from/here/d"]), "'world,'anyone\n: rwa");
    let file = server.directory().join("a.jsonl");
    let name = file.to_str().expect("a plain name");
    answer(&server, &["export", "/a", name]);
    let whole = fs::read_to_string(&file).expect("it was written");
    // An export that was interrupted in the middle of a line can be continued.
    fs::write(&file, &whole[..whole.len() / 2]).expect("ours");
    assert!(one(&server, &["export", "/a", name]).stderr.contains("-c"));
    answer(&server, &["export", "-c", "/a", name]);
    assert_eq!(fs::read_to_string(&file).expect("it was written"), whole);
    for _ in 0..2 {
        answer(&other, &["import", name, "/again"]);
    }
    assert_eq!(answer(&other, &["diff", "/again", "/from/here"]), "");
    fs::write(&file, "{\"path\":\"/a\"}\nnonsense\n").expect("ours");
    let refused = one(&other, &["import", name, "/third"]);
    assert!(refused.stderr.contains("line 2"), "{}", refused.stderr);
}

/// An interactive `cli` on a pseudo-terminal, which script(1) provides.
struct Person {
    script: Child,
    keys: ChildStdin,
    screen: ChildStdout,
    seen: String,
}

impl Person {
    fn sit_down(server: &Server) -> Person {
        let line = format!("{} cli -server {}", env!("CARGO_BIN_EXE_ringkeeper"), server.connect_string());
        let mut script = Command::new("script");
        script
            .args(["-qec", &line, "/dev/null"])
            .env("NO_COLOR", "1")
            .env("TERM", "xterm")
            .env("HOME", server.directory());
        let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("every Debian has it");
        let (keys, screen) = (script.stdin.take().expect("a pipe"), script.stdout.take().expect("a pipe"));
        Person { script, keys, screen, seen: String::new() }
    }

    /// Waits until `when` appears on the screen after the previous match, then types `keys`.
    fn types(&mut self, when: &str, keys: &str) {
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
fn a_person_gets_prompts_completion_and_an_end() {
    let server = start(Settings::new());
    fill(&server);
    let mut person = Person::sit_down(&server);
    // One tab completes the command, and another completes the path from the live tree.
    person.types("(CONNECTED) 0]", "ge\t");
    person.types("get ", "/a/b/\t");
    person.types("/a/b/c", "\n");
    person.types("deep", "");
    person.types("(CONNECTED) 1]", "set /a/b 'with blank'\n");
    person.types("(CONNECTED) 2]", "get -w /a/b\n");
    person.types("with blank", "");
    person.types("(CONNECTED) 3]", "");
    // Watch events are printed while the prompt is idle.
    answer(&server, &["set", "/a/b", "new"]);
    person.types("NodeDataChanged path:/a/b", "nonsense\n");
    person.types("Command not found", "");
    person.types("help lists the commands", "");
    person.types("(CONNECTED) 4]", "\x04");
    let status = person.script.wait().expect("it is ours");
    assert_eq!(status.code(), Some(127), "the exit code must be that of the last command");
    assert!(!person.seen.contains("\x1b[2m"), "NO_COLOR is honoured: {:?}", person.seen);
    let kept = fs::read_to_string(server.directory().join(".local/state/ringkeeper/history")).expect("lines are kept");
    assert!(kept.contains("get -w /a/b"), "{kept}");
}

#[test]
fn status_says_who_leads_and_is_a_probe() {
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], support::ensemble::Settings::new());
    let leader = ensemble.wait_for_leader();
    let all: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let status = |words: &[&str]| {
        run(Command::new(env!("CARGO_BIN_EXE_ringkeeper")).args(["status", "--server"]).args(words), LIMIT)
    };
    let told = status(&[&all.join(",")]).expect_success("an ensemble that serves").stdout;
    let line = |text: &str, at: usize| text.lines().find(|line| line.starts_with(&all[at])).map(str::to_owned);
    assert!(line(&told, leader).is_some_and(|line| line.contains("leader")), "{told}");
    assert_eq!(told.matches("follower").count(), 2, "{told}");
    // The members run on one host and differ only in their client ports, which their member lists do not include.
    let known = status(&[&all[0], "--all", "--json"]).expect_success("one that serves");
    assert!(known.stdout.lines().count() == 1 && known.stderr.contains("name them with --server"), "{}", known.stderr);
    ensemble.kill(leader);
    let told = status(&[&all[leader]]);
    assert!(told.status.code() == Some(1) && told.stdout.contains("does not answer"), "{}", told.stdout);
}
