//! Commands that hold something, against members that are killed and stopped, and while they are killed and stopped themselves: what
//! they do counts once.
//!
//! Resource   a number in a file. Whoever reads or writes it shows its fencing token, and is refused if a greater one was seen.
//! Judged     the number is what was written so many times: nobody's write is lost under another's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use support::command::run;
use support::ensemble::{Ensemble, Settings};
use support::random::Random;

use crate::under_test;

/// How long a command may take. Only a hang gets near it.
const LIMIT: Duration = Duration::from_secs(120);
/// What goes wrong, one after the other.
const FAULTS: usize = 6;
/// Between two of them.
const PAUSE: Duration = Duration::from_millis(1_200);
/// So that a session ends soon after its process.
const SESSION: [&str; 2] = ["--session-timeout", "2000"];

/// Reads and writes the number under a lock of the file system's, which lasts for one look: `read` or `write VALUE`.
///
/// Each access appends one line, `OPERATION TOKEN VALUE`, and the last line is the state. A holder that loses its lock is
/// killed at any point, so rewriting the file could leave it empty.
const RESOURCE: &str = r#"#!/bin/sh
exec 9>>"$R"; flock 9
operation=$1 new=$2
set -- $(tail -n 1 "$R")
[ "$RINGKEEPER_FENCE" -ge "$2" ] || exit 9
echo "$operation $RINGKEEPER_FENCE ${new:-$3}" >&9
[ "$operation" = write ] || echo "$3"
"#;

/// Adds one, and takes its time between looking and writing.
const ADD: &str = r#"now=$("$R.sh" read) || exit 9; sleep 0.05; "$R.sh" write $((now + 1))"#;

fn resource(directory: &Path) -> PathBuf {
    use std::os::unix::fs::PermissionsExt;
    let path = directory.join("number");
    let script = path.with_extension("sh");
    fs::write(&path, "start 0 0\n").expect("ours");
    fs::write(&script, RESOURCE).expect("ours");
    fs::set_permissions(script, fs::Permissions::from_mode(0o700)).expect("ours");
    path
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Ours, with all members to choose from.
fn command(ensemble: &str, words: &[&str], script: &str, resource: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(words).args(["--server", ensemble]).args(SESSION).args(["--", "sh", "-c", script]);
    command.env("R", resource).stdin(Stdio::null()).stderr(Stdio::null());
    command
}

fn signal(child: &Child, name: &str) {
    // It may have ended.
    let _ = Command::new("kill").args([&format!("-{name}"), &child.id().to_string()]).stderr(Stdio::null()).status();
}

/// Lets members and one more holder die and stand still, again and again.
fn trouble(ensemble: &mut Ensemble, mut holder: impl FnMut() -> Child) {
    let mut random = Random::new(crate::number("RINGKEEPER_SEED", 1));
    for fault in 0..FAULTS {
        let mut child = holder();
        thread::sleep(PAUSE / 4);
        let member = if fault.is_multiple_of(2) { ensemble.wait_for_leader() } else { random.below(ensemble.size()) };
        match fault % 3 {
            0 => {
                signal(&child, "KILL");
                ensemble.kill(member);
                thread::sleep(PAUSE);
                ensemble.restart(member);
            }
            1 => {
                // Beyond its session; what it has started goes on meanwhile.
                signal(&child, "STOP");
                thread::sleep(3 * PAUSE);
                signal(&child, "CONT");
            }
            _ => {
                ensemble.stop(member);
                thread::sleep(PAUSE);
                ensemble.cont(member);
            }
        }
        signal(&child, "KILL");
        child.wait().expect("it is ours");
    }
}

#[test]
fn whoever_holds_a_lock_or_leads_loses_nobodys_writes() {
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], Settings::new());
    let all: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let all = all.join(",");
    for words in [&["lock", "/l"][..], &["elect", "/e"]] {
        let folder = tempfile::tempdir().expect("there is room");
        let number = resource(folder.path());
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        run(&mut command(&all, words, ADD, &number), LIMIT);
                    }
                });
            }
            // Holds on for long, and writes all the time.
            let slow = format!("while :; do {ADD}; done");
            trouble(&mut ensemble, || command(&all, words, &slow, &number).spawn().expect("it runs"));
            is_over.store(true, Ordering::Relaxed);
        });
        let history = lines(&number);
        let parse = |word: &str| word.parse::<usize>().expect("a number");
        let writes = history.iter().filter_map(|line| line.strip_prefix("write ")?.split_once(' '));
        let (tokens, values): (Vec<_>, Vec<_>) = writes.map(|(token, value)| (parse(token), parse(value))).unzip();
        assert!(tokens.is_sorted(), "{words:?}: a lower token wrote after a greater one: {history:?}");
        assert!(tokens.len() > FAULTS, "{words:?}: hardly anybody wrote: {history:?}");
        assert!(values.into_iter().eq(1..=tokens.len()), "{words:?}: a write is lost: {history:?}");
    }
}

#[test]
fn every_item_is_done_and_twice_only_where_a_taker_died() {
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], Settings::new());
    let all: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let all = all.join(",");
    let folder = tempfile::tempdir().expect("there is room");
    let done = folder.path().join("done");
    let work = "item=$(cat); sleep 0.02; echo $item >> $R";
    let is_over = AtomicBool::new(false);
    let mut pushed: Vec<usize> = Vec::new();
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    run(&mut command(&all, &["queue", "take", "/q", "--timeout", "1", "--each"], work, &done), LIMIT);
                }
            });
        }
        let pusher = scope.spawn(|| {
            let mut sure = Vec::new();
            for item in 0.. {
                let mut push = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
                push.args(["queue", "push", "/q", &item.to_string(), "--server", &all]);
                // Else it may be there all the same.
                if run(&mut push, LIMIT).status.success() {
                    sure.push(item);
                }
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
            }
            sure
        });
        trouble(&mut ensemble, || {
            command(&all, &["queue", "take", "/q", "--each"], work, &done).spawn().expect("it runs")
        });
        is_over.store(true, Ordering::Relaxed);
        pushed = pusher.join().expect("it ends");
    });
    // What the dead had comes back, and is done.
    run(&mut command(&all, &["queue", "take", "/q", "--timeout", "5", "--each"], work, &done), LIMIT);
    let mut items: Vec<usize> = lines(&done).iter().map(|item| item.parse().expect("a number")).collect();
    let count = items.len();
    items.sort_unstable();
    items.dedup();
    assert!(count - items.len() <= FAULTS, "{} items were done twice, and {FAULTS} takers died", count - items.len());
    let lost: Vec<&usize> = pushed.iter().filter(|item| items.binary_search(item).is_err()).collect();
    assert!(pushed.len() > FAULTS && lost.is_empty(), "of {} items these are lost: {lost:?}", pushed.len());
}
