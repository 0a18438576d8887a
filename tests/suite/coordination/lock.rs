//! `ringkeeper lock` together with Curator and kazoo, and when servers or holders die.
//!
//! Every holder writes `in` and `out` to a shared file. No other holder may be in at the same time as ours.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use support::command::{Finished, run};
use support::peers;
use support::server::{Server, Settings};
use support::wait::until;

use crate::command_line::commands::ringkeeper;
use crate::start;

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// How often each participant takes the lock.
const TURNS: usize = 12;
const LOCK: &str = "/jobs/nightly";

/// Creates the shared file and returns its path.
fn log(server: &Server) -> PathBuf {
    let path = server.directory().join("turns");
    fs::write(&path, "").expect("our own directory is writable");
    path
}

fn lines(log: &Path) -> Vec<String> {
    fs::read_to_string(log)
        .expect("readable")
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
        .env("LOG", log);
    command
}

fn code(finished: &Finished) -> Option<i32> {
    finished.status.code()
}

fn wait_for(log: &Path, line: &str) {
    while !lines(log).iter().any(|one| one == line) {
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn the_lock_excludes_curator_and_kazoo() {
    let server = start(Settings::new());
    let log = log(&server);
    let address = server.connect_string();
    let classes = peers::compile_java("CuratorTurns.java");
    let mut curator = peers::java(64, Some(&classes));
    let mut kazoo = peers::python();
    curator.args(["CuratorTurns", &address]);
    kazoo
        .arg(peers::sources().join("kazoo_suite.py"))
        .args([&address, "turns"]);
    let mut others = [curator, kazoo];
    for other in &mut others {
        other.arg(LOCK).arg(&log).arg(TURNS.to_string());
    }
    thread::scope(|scope| {
        let mut all: Vec<_> = others
            .iter_mut()
            .map(|other| scope.spawn(|| run(other, LIMIT)))
            .collect();
        // The libraries' exclusive locks used to ignore a shared holder.
        for options in [&[][..], &["--shared"]] {
            all.push(scope.spawn(|| {
                let turn = || {
                    run(
                        &mut lock(
                            &address,
                            options,
                            &log,
                            "echo in $RINGKEEPER_FENCE >> $LOG; sleep 0.005; echo out >> $LOG",
                        ),
                        LIMIT,
                    )
                };
                for _ in 1..TURNS {
                    drop(turn().expect_success("lock"));
                }
                turn()
            }));
        }
        for one in all {
            drop(one.join().expect("it ends").expect_success("a participant"));
        }
    });
    let lines = lines(&log);
    assert_eq!(lines.len(), 4 * TURNS * 2);
    // Curator and kazoo may hold the lock together, because neither recognizes the other's znodes.
    let mut libraries = 0;
    let mut ours = false;
    let mut last = 0;
    for line in &lines {
        match line.strip_prefix("in ") {
            Some(fence) => {
                let fence: i64 = fence.parse().expect("a number");
                assert!(libraries == 0 && !ours && fence > last, "{lines:?}");
                ours = true;
                last = fence;
            }
            None if ours => {
                assert_eq!(
                    line, "out",
                    "no other holder may enter while ours holds the lock: {lines:?}"
                );
                ours = false;
            }
            None => libraries += if line == "in" { 1 } else { -1 },
        }
    }
}

#[test]
fn the_exit_code_is_the_commands_or_identifies_the_failure() {
    let server = start(Settings::new());
    let log = log(&server);
    let address = server.connect_string();
    assert_eq!(code(&run(&mut lock(&address, &[], &log, "exit 3"), LIMIT)), Some(3));
    assert_eq!(
        code(&run(&mut lock(&address, &[], &log, "kill -9 $$"), LIMIT)),
        Some(128 + 9)
    );
    let mut missing = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    missing.args(["lock", LOCK, "--server", &address, "--", "/no/such/program"]);
    assert_eq!(code(&run(&mut missing, LIMIT)), Some(127));
    let mut holder = Holder::start(&address, &[], &log);
    let late = run(&mut lock(&address, &["--timeout", "0"], &log, "exit 3"), LIMIT);
    assert_eq!(code(&late), Some(124), "{}", late.stderr);
    let shared = run(
        &mut lock(&address, &["--timeout", "0", "--shared"], &log, "exit 3"),
        LIMIT,
    );
    assert_eq!(code(&shared), Some(124), "readers wait for a writer");
    // The holder's znodes are deleted when its session expires.
    holder.0.kill().expect("it runs");
    assert_eq!(code(&run(&mut lock(&address, &[], &log, "exit 3"), LIMIT)), Some(3));
}

/// A command that holds the lock until it receives SIGTERM.
struct Holder(Child);

impl Holder {
    fn start(server: &str, options: &[&str], log: &Path) -> Holder {
        let script = "trap 'echo told >> $LOG; exit 7' TERM; echo held >> $LOG; while :; do sleep 0.02; done";
        let holder = lock(server, options, log, script).spawn().expect("the binary runs");
        wait_for(log, "held");
        Holder(holder)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn readers_share_the_lock() {
    let server = start(Settings::new());
    let log = log(&server);
    let address = server.connect_string();
    let _reader = Holder::start(&address, &["--shared"], &log);
    assert_eq!(
        code(&run(
            &mut lock(&address, &["--timeout", "0", "--shared"], &log, "exit 3"),
            LIMIT
        )),
        Some(3)
    );
    assert_eq!(
        code(&run(&mut lock(&address, &["--timeout", "0"], &log, "exit 3"), LIMIT)),
        Some(124)
    );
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
fn kazoo_waits_for_a_shared_holder_unless_its_readers_are_admitted() {
    let server = start(Settings::new());
    let address = server.connect_string();
    for (options, admitted) in [
        (&["--shared"][..], ""),
        (&["--shared", "--kazoo-readers"], "Lock\nReadLock\n"),
    ] {
        let _reader = Holder::start(
            &address,
            &[options, &["--session-timeout", "100s"]].concat(),
            &log(&server),
        );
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
        ringkeeper(
            &[&["lock", LOCK, "--show", "--server", &address], format].concat(),
            None,
        )
        .expect_success("--show")
    };
    assert!(show(&[]).stderr.contains("does not exist"));
    let start = |options: &[&str]| {
        lock(&address, options, &log(&server), "exec sleep 100")
            .spawn()
            .map(Holder)
            .unwrap()
    };
    let mut all = Vec::new();
    for options in [&["--shared"][..], &["--shared"], &[], &["--shared"]] {
        all.push(start(&[options, &["--session-timeout", "100s"]].concat()));
        until("it has joined the queue", || {
            show(&["--json"]).stdout.lines().count() == all.len()
        });
    }
    let listed = show(&["--json"]).stdout;
    let expected = [(true, true), (true, true), (false, false), (false, true)];
    for ((line, process), (holds, shared)) in listed.lines().zip(&all).zip(expected) {
        let listed: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(listed["holds"] == holds && listed["shared"] == shared, "{line}");
        assert!(
            listed["owner"]
                .as_str()
                .unwrap()
                .ends_with(&format!(" {}", process.0.id())),
            "{line}"
        );
    }
    assert!(show(&[]).stdout.lines().nth(3).unwrap().starts_with("waits  exclusive"));

    let striped = |more: &[&str]| ringkeeper(&[&["lock", "/striped", "--server", &address], more].concat(), None);
    striped(&["--stripes", "4", "--key", "a", "--", "true"]).expect_success("a striped lock");
    assert!(
        striped(&["--show"]).stderr.contains("--stripes 4"),
        "it must not look like a free lock"
    );
}

#[test]
fn a_command_gets_sigterm_before_its_session_can_expire() {
    let mut server = start(Settings::new());
    let log = log(&server);
    let address = server.connect_string();
    let mut holder = Holder::start(&address, &[], &log);
    server.kill();
    assert_eq!(holder.0.wait().expect("it ends").code(), Some(7));
    assert_eq!(lines(&log), ["held", "told"]);
}
