//! `ringkeeper lock` together with Curator and kazoo, and when servers or holders die.
//!
//! Every holder writes `in` and `out` to a shared file, which shows whether two held the lock at the same time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use support::command::{captured, run};
use support::peers;
use support::server::{Server, Settings};
use support::wait::until;

use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::ringkeeper;
use crate::command_line::exit_code;
use crate::start;

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// How often each participant takes the lock.
const TURNS: usize = 12;
const LOCK: &str = "/jobs/nightly";

/// Creates the shared file and returns its path.
fn create_log(server: &Server) -> PathBuf {
    let path = server.directory().join("turns");
    fs::write(&path, "").expect("our own directory is writable");
    path
}

fn lines(log: &Path) -> Vec<String> {
    fs::read_to_string(log)
        .expect("the file is readable")
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Returns a `lock` command with these options that runs `script`. The script finds the shared file in `$LOG`.
fn lock(server: &str, options: &[&str], log: &Path, script: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(["lock", LOCK, "--server", server])
        .args(options)
        .args(["--", "sh", "-c", script])
        .env("LOG", log)
        .stderr(captured());
    command
}

/// The exit code of [`try_lock`]'s job, which shows that it has run.
const JOB_CODE: i32 = 3;

/// Runs a job under the lock, with these options, and returns the exit code of `lock`.
fn try_lock(server: &str, options: &[&str], log: &Path) -> Option<i32> {
    let mut command = lock(server, options, log, &format!("exit {JOB_CODE}"));
    run(&mut command, LIMIT).status.code()
}

fn wait_for_line(log: &Path, expected: &str) {
    while !lines(log).iter().any(|line| line == expected) {
        thread::sleep(Duration::from_millis(5));
    }
}

/// Takes the lock [`TURNS`] times. Each job writes its fencing token to the shared file.
fn take_turns(server: &str, options: &[&str], log: &Path) {
    let script = "echo in $RINGKEEPER_FENCE >> $LOG; sleep 0.005; echo out >> $LOG";
    for _ in 0..TURNS {
        run(&mut lock(server, options, log, script), LIMIT).expect_success("lock");
    }
}

/// Checks that no other process held the lock together with ours, and that our fencing tokens increase.
///
/// Our jobs write `in TOKEN`, the libraries write `in`, and all of them write `out`.
///
/// Curator and kazoo may hold the lock together, because neither recognizes the other's znodes.
fn assert_exclusion(lines: &[String]) {
    let mut libraries_inside = 0;
    let mut is_ours_inside = false;
    let mut last_fence = 0;

    for line in lines {
        if let Some(fence) = line.strip_prefix("in ") {
            let fence: i64 = fence.parse().expect("a number");
            assert_eq!(libraries_inside, 0, "{lines:?}");
            assert!(!is_ours_inside, "{lines:?}");
            assert!(fence > last_fence, "{lines:?}");
            is_ours_inside = true;
            last_fence = fence;
        } else if is_ours_inside {
            assert_eq!(
                line, "out",
                "no other holder may enter while ours holds the lock: {lines:?}"
            );
            is_ours_inside = false;
        } else if line == "in" {
            libraries_inside += 1;
        } else {
            libraries_inside -= 1;
        }
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_lock_excludes_curator_and_kazoo() {
    let server = start(Settings::new());
    let log = create_log(&server);
    let address = server.connect_string();

    let classes = peers::compile_java("CuratorTurns.java");
    let mut curator = peers::java(64, Some(&classes));
    curator.args(["CuratorTurns", &address]);
    let mut kazoo = peers::python();
    kazoo
        .arg(peers::sources().join("kazoo_suite.py"))
        .args([&address, "turns"]);

    thread::scope(|scope| {
        for library in [&mut curator, &mut kazoo] {
            library.arg(LOCK).arg(&log).arg(TURNS.to_string());
            scope.spawn(|| run(library, LIMIT).expect_success("a participant"));
        }
        scope.spawn(|| take_turns(&address, &[], &log));
        // The libraries' exclusive locks used to ignore a shared holder.
        scope.spawn(|| take_turns(&address, &["--shared"], &log));
    });

    let lines = lines(&log);
    assert_eq!(lines.len(), 4 * TURNS * 2, "four participants write two lines per turn");
    assert_exclusion(&lines);
}

#[test]
fn the_exit_code_is_the_commands_or_identifies_the_failure() {
    let server = start(Settings::new());
    let log = create_log(&server);
    let address = server.connect_string();
    assert_eq!(try_lock(&address, &[], &log), Some(JOB_CODE));

    let killed = run(&mut lock(&address, &[], &log, "kill -9 $$"), LIMIT);
    assert_eq!(killed.status.code(), Some(exit_code::KILLED));

    let mut missing = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    missing.args(["lock", LOCK, "--server", &address, "--", "/no/such/program"]);
    assert_eq!(run(&mut missing, LIMIT).status.code(), Some(exit_code::NOT_FOUND));

    let mut holder = Holder::start(&address, &[], &log);
    let writer = try_lock(&address, &["--timeout", "0"], &log);
    assert_eq!(writer, Some(exit_code::TIMED_OUT));
    let reader = try_lock(&address, &["--timeout", "0", "--shared"], &log);
    assert_eq!(reader, Some(exit_code::TIMED_OUT), "readers wait for a writer");

    // The holder's znodes are deleted when its session expires.
    holder.process.kill().expect("the process runs");
    assert_eq!(try_lock(&address, &[], &log), Some(JOB_CODE));
}

/// A command that holds the lock until it receives SIGTERM.
struct Holder {
    process: Child,
}

impl Holder {
    fn start(server: &str, options: &[&str], log: &Path) -> Holder {
        let script = "trap 'echo terminated >> $LOG; exit 7' TERM; echo held >> $LOG; while :; do sleep 0.02; done";
        let process = lock(server, options, log, script).spawn().expect("the binary runs");
        wait_for_line(log, "held");
        Holder { process }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn readers_share_the_lock() {
    let server = start(Settings::new());
    let log = create_log(&server);
    let address = server.connect_string();
    let _reader = Holder::start(&address, &["--shared"], &log);

    let reader = try_lock(&address, &["--timeout", "0", "--shared"], &log);
    assert_eq!(reader, Some(JOB_CODE));
    let writer = try_lock(&address, &["--timeout", "0"], &log);
    assert_eq!(writer, Some(exit_code::TIMED_OUT));
}

/// Prints which of kazoo's locks can be acquired at once.
const KAZOO_TRIES: &str = "
import sys
from kazoo.client import KazooClient
zk = KazooClient(sys.argv[1], timeout=60)
zk.start(60)
for kind in ['Lock', 'ReadLock', 'WriteLock']:
    lock = getattr(zk, kind)(sys.argv[2])
    if lock.acquire(blocking=False):
        print(kind)
        lock.release()
zk.stop()
";

#[test]
#[ignore = "needs other programs"]
fn kazoo_waits_for_a_shared_holder_unless_its_readers_are_admitted() {
    let server = start(Settings::new());
    let address = server.connect_string();
    let cases = [
        (&["--shared"][..], ""),
        (&["--shared", "--kazoo-readers"], "Lock\nReadLock\n"),
    ];
    for (options, admitted) in cases {
        let options = [options, &["--session-timeout", "100s"]].concat();
        let _reader = Holder::start(&address, &options, &create_log(&server));

        let tries = run(peers::python().args(["-c", KAZOO_TRIES, &address, LOCK]), LIMIT).expect_success("kazoo");
        assert_eq!(tries.stdout, admitted);

        ringkeeper(&["cli", "--server", &address, "deleteall", LOCK], None).expect_success("deleteall");
    }
}

#[test]
fn show_lists_the_holders_and_then_the_waiters() {
    let server = start(Settings::new());
    let address = server.connect_string();
    let show = |format: &[&str]| {
        let words = [&["lock", LOCK, "--show", "--server", &address], format].concat();
        ringkeeper(&words, None).expect_success("--show")
    };
    assert_contains(&show(&[]).stderr, "does not exist");

    // Two readers hold the lock. A writer waits for them, and a third reader waits for the writer.
    let mut contenders = Vec::new();
    for options in [&["--shared"][..], &["--shared"], &[], &["--shared"]] {
        let options = [options, &["--session-timeout", "100s"]].concat();
        let mut command = lock(&address, &options, &create_log(&server), "exec sleep 100");
        let process = command.spawn().unwrap();
        contenders.push(Holder { process });
        until("it has joined the queue", || {
            show(&["--json"]).stdout.lines().count() == contenders.len()
        });
    }

    let holder_count = 2;
    let writer_index = 2;
    for (index, line) in show(&["--json"]).stdout.lines().enumerate() {
        let listed: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(listed["holds"], index < holder_count, "{line}");
        assert_eq!(listed["shared"], index != writer_index, "{line}");
        let owner = listed["owner"].as_str().unwrap();
        assert!(
            owner.ends_with(&format!(" {}", contenders[index].process.id())),
            "{line}"
        );
    }

    let table = show(&[]).stdout;
    let heading_lines = 1;
    let writer_row = table.lines().nth(heading_lines + writer_index).unwrap();
    assert!(writer_row.starts_with("waits  exclusive"), "{table}");

    assert_show_names_the_stripes(&address);
}

/// Checks that `--show` reports the stripes of a striped lock, instead of listing that lock as free.
fn assert_show_names_the_stripes(address: &str) {
    let striped = |more: &[&str]| ringkeeper(&[&["lock", "/striped", "--server", address], more].concat(), None);
    striped(&["--stripes", "4", "--key", "a", "--", "true"]).expect_success("a striped lock");
    let shown = striped(&["--show"]).stderr;
    assert!(shown.contains("--stripes 4"), "it must not look like a free lock");
}

#[test]
fn a_command_gets_sigterm_before_its_session_can_expire() {
    let mut server = start(Settings::new());
    let log = create_log(&server);
    let address = server.connect_string();
    let mut holder = Holder::start(&address, &[], &log);

    server.kill();
    let status = holder.process.wait().expect("the process is our child");
    assert_eq!(status.code(), Some(7), "the job's trap sets this code");
    assert_eq!(lines(&log), ["held", "terminated"]);
}
