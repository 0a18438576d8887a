//! The commands for queues, topics, counters, groups and services, as scripts use them: with slow or endless input,
//! with copied or foreign data, and on a terminal.

mod batches;
mod faults;
mod full_topics;
mod input;
mod output;
mod permissions;
mod queues;
mod round_trips;
mod services;
mod topics;

use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Stdio};

use support::client::Session;
use support::command::{Finished, captured, kill, run, without_host_env};
use support::needs;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::exit_code;
use crate::coordination::jobs::LIMIT;
use crate::start;

/// A server, and a working directory for shell scripts that call `$RK`.
struct Scripts {
    server: Server,
    directory: TempDir,
}

/// A script that runs in the background, and is killed on drop.
struct Background {
    process: Child,
}

impl Scripts {
    fn new() -> Scripts {
        Scripts::with(Settings::new())
    }

    fn with(settings: Settings) -> Scripts {
        Scripts::on(start(settings))
    }

    fn on(server: Server) -> Scripts {
        Scripts {
            server,
            directory: tempfile::tempdir().expect("the disk has room"),
        }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(words[0]);
        without_host_env(&mut command)
            .args(&words[1..])
            .current_dir(&self.directory)
            .stderr(captured());
        command
            .env("RK", crate::linked_binary(&self.server))
            .env("RINGKEEPER_CONNECT", self.server.connect_string());
        command
    }

    /// Runs a script. If it hangs, timeout(1) also kills the shell's children, which would keep its output open.
    fn run(&self, script: &str) -> Finished {
        let limit_s = LIMIT.as_secs().to_string();
        let mut command = self.command(&["timeout", "-s", "KILL", &limit_s, "sh", "-ec", script]);
        run(&mut command, LIMIT * 2)
    }

    fn stdout(&self, script: &str) -> String {
        self.run(script).expect_success(script).stdout
    }

    /// Runs a script that must exit with `code` and write `text` to stderr. Returns its stdout.
    fn assert_exit(&self, script: &str, code: i32, text: &str) -> String {
        let finished = self.run(script);
        assert_eq!(finished.status.code(), Some(code), "{script}: {finished:?}");
        assert!(finished.stderr.contains(text), "{script}: {finished:?}");
        finished.stdout
    }

    /// Runs a script that must exit with [`exit_code::FAILURE`] and write `text` to stderr. Returns its stdout.
    fn assert_fails(&self, script: &str, text: &str) -> String {
        self.assert_exit(script, exit_code::FAILURE, text)
    }

    /// Starts `ringkeeper WORDS` with a pipe as its input. Its output goes to the files `NAME.out` and `NAME.err`.
    fn spawn(&self, name: &str, words: &str) -> Background {
        let file = |ending| {
            File::create(self.directory.path().join(format!("{name}.{ending}"))).expect("the test owns the directory")
        };
        let mut command = self.command(&["sh", "-c", &format!("exec \"$RK\" {words}")]);
        command.stdin(Stdio::piped()).stdout(file("out")).stderr(file("err"));
        let process = command.spawn().expect("sh runs");
        Background { process }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    fn wait_for_text(&self, name: &str, text: &str) {
        until(&format!("{text:?} in {name}"), || self.read(name).contains(text));
    }

    /// Creates znodes, each with its own name as its data. Each call opens a session, because an idle one would expire.
    fn create(&self, paths: &[&str]) {
        let mut session = Session::open(self.server.address());
        for path in paths {
            let name = path.rsplit('/').next().expect("a path has a name");
            session
                .create(path, name.as_bytes(), PERSISTENT)
                .expect("the znode is new");
        }
    }
}

impl Background {
    fn write(&mut self, text: &str) {
        let input = self.process.stdin.as_mut().expect("the stream is a pipe");
        input.write_all(text.as_bytes()).expect("the command reads");
    }

    fn terminate(&self) {
        run(kill().arg(self.process.id().to_string()), LIMIT).expect_success("kill");
    }

    /// Waits for the script to exit, and returns its exit code.
    fn wait(&mut self) -> Option<i32> {
        until("the command's exit", || {
            self.process.try_wait().expect("the process is our child").is_some()
        });
        self.process.wait().expect("the process is our child").code()
    }

    fn close_input(&mut self) {
        drop(self.process.stdin.take());
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Regression: `counter add` read any 4 or 8 bytes as a number, and turned `true` into `truf`.
#[test]
fn text_is_a_binary_counter_only_if_the_form_is_given() {
    let scripts = Scripts::new();
    scripts.create(&["/true", "/disabled"]);
    for words in ["add /true", "get /true", "set /true 1", "add /disabled"] {
        scripts.assert_fails(&format!("$RK counter {words}"), "choose its encoding with --form");
    }

    // With the form, the same four bytes are an integer.
    let incremented = i32::from_be_bytes(*b"truf");
    assert_eq!(
        scripts.stdout("$RK counter add /true --form int"),
        format!("{incremented}\n")
    );

    // The first addition turns 999 into 1000. Those four bytes could also be an integer, so the second addition fails.
    let script = "$RK cli create /k 999; $RK counter add /k; $RK counter add /k";
    scripts.assert_fails(script, "--form text");
    assert_eq!(scripts.stdout("$RK counter add /k --form text"), "1001\n");

    // These binary numbers have bytes that are not text, so `add` recognizes their form.
    let cases = [
        ("int", 65),
        ("int", -1),
        ("int", 150_000_000),
        ("long", 1_800_000_000_000_i64),
    ];
    for (form, number) in cases {
        let script = format!("$RK counter set /{form} {number} --form {form} > /dev/null; $RK counter add /{form}");
        assert_eq!(scripts.stdout(&script), format!("{}\n", number + 1));
    }
}

#[test]
fn listing_a_missing_path_is_reported() {
    let scripts = Scripts::new();
    scripts.assert_exit("$RK queue list /typo", 0, "warning: there is no queue at /typo");
    scripts.assert_exit("$RK group list /typo", 0, "warning: /typo does not exist");
    scripts.assert_exit("$RK discover list /typo", 0, "warning: /typo does not exist");
}

/// Regression: a slash in a name created a nested znode, which no client saw as a member or an instance.
#[test]
fn names_with_a_slash_are_rejected() {
    let scripts = Scripts::new();
    scripts.assert_exit(
        "$RK group join /g --as a/b -- true",
        exit_code::RECIPE_FAILED,
        "without a slash",
    );
    scripts.assert_exit(
        "$RK discover register /s --id a/b -- true",
        exit_code::USAGE,
        "without a slash",
    );
}

#[test]
#[ignore = "needs other programs"]
fn stored_escape_sequences_reach_a_pipe_but_no_terminal() {
    needs::programs(&["script"]);
    let scripts = Scripts::new();
    let prepare = r#"text=$(printf 'a\033[2Jb'); $RK queue push /q "$text" "$text"; $RK topic publish /t "$text"
        $RK cli create /g; $RK cli create /g/member "$text"; $RK cli create /e; $RK cli create -s /e/x-lock- "$text""#;
    scripts.stdout(prepare);

    let subscribe = "topic subscribe /t --from first --count 1";
    // A listing escapes its fields in a pipe too.
    let escaped = r"a\x1b[2Jb";
    let raw = "a\x1b[2Jb";
    for (words, in_pipe) in [
        ("queue pop /q", raw),
        (subscribe, raw),
        ("group list /g", escaped),
        ("elect /e --show", escaped),
    ] {
        let screen = scripts.stdout(&format!("SHELL=/bin/sh script -qec '$RK {words}' /dev/null"));
        assert!(screen.contains(escaped), "{words}: {screen:?}");
        assert!(!screen.contains("\x1b[2J"), "{words}: {screen:?}");
        assert!(scripts.stdout(&format!("$RK {words}")).contains(in_pipe), "{words}");
    }
}

/// Regression: they were refused, so a command could not be given a file whose name is not UTF-8.
#[test]
fn the_arguments_of_a_job_may_be_any_bytes() {
    let scripts = Scripts::new();
    scripts.stdout("$RK queue push /q item; $RK topic publish /t message");
    for words in [
        "lock /l",
        "elect /e",
        "semaphore /s --leases 1",
        "barrier pass /b --members 1",
        "queue take /q",
        "topic subscribe /t --from first --count 1",
        "group join /g",
        "discover register /web --port 80",
    ] {
        let script = format!(r#"name=$(printf 'caf\351'); $RK {words} -- touch "$name"; rm "$name""#);
        scripts.stdout(&script);
    }
}
