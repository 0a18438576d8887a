//! What a test executable does before its first test, so that no result depends on where it was started.
//!
//! It leaves out the tests whose [`Feature`] the host lacks, and resets what it has inherited. Its children, such as
//! servers, then inherit the reset state. A crate's tests enable this with [`prepare_before_tests!`](crate::prepare_before_tests).

use std::env;
use std::ffi::{OsString, c_int};
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command};

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setpgid, setrlimit, umask};

use crate::feature::{Feature, OPEN_FILES};
use crate::needs;
use crate::sys::BeforeMain;

/// The variables that our commands read, or set for their children. `RINGKEEPER_CONNECT` could even send a test's writes to a real ensemble.
pub const PRODUCT_VARIABLES: [&str; 16] = [
    "JOURNAL_STREAM",
    "NOTIFY_SOCKET",
    "RINGKEEPER_AUTH",
    "RINGKEEPER_AUTH_FILE",
    "RINGKEEPER_BACKUP_AUTH",
    "RINGKEEPER_CONNECT",
    "RINGKEEPER_FENCE",
    "RINGKEEPER_FILE",
    "RINGKEEPER_LOG",
    "RINGKEEPER_LOG_FORMAT",
    "RINGKEEPER_MIGRATE",
    "RINGKEEPER_OFFSET",
    "RINGKEEPER_PERMANENT_ERROR_CODE",
    "RINGKEEPER_TLS",
    "RINGKEEPER_TLS_KEY",
    "RINGKEEPER_TLS_PASSWORD_FILE",
];

/// The signals that `nohup` ignores, and a script for its background jobs. They are sent to a whole process group.
const TERMINAL_SIGNALS: [c_int; 3] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT];
/// The other signals that tests send or depend on.
const OTHER_SIGNALS: [c_int; 5] = [
    libc::SIGTERM,
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGTSTP,
    libc::SIGCHLD,
];

/// The usual umask. Tests check the modes of new files, and read each other's files as another user.
const UMASK: Mode = Mode::WGRP.union(Mode::WOTH);

/// The exit code of a test executable after a panic.
const PANIC_EXIT_CODE: i32 = 101;

/// Prepares this process for its tests. It may replace the process, or end it.
pub fn prepare(process: &BeforeMain) {
    if env::args_os().any(|argument| argument == "--list") {
        return;
    }
    reset_signals(process);
    umask(UMASK);
    raise_open_files();
    for name in PRODUCT_VARIABLES {
        process.remove_variable(name);
    }

    match env::var("NEXTEST_TEST_NAME") {
        Ok(test) if env::args_os().any(|argument| argument == *test) => skip_if_impossible(&test),
        _ => leave_out_impossible_tests(),
    }
}

fn reset_signals(process: &BeforeMain) {
    for signal in OTHER_SIGNALS {
        process.restore_default_action(signal);
    }

    let were_ignored = TERMINAL_SIGNALS.map(|signal| process.restore_default_action(signal));
    if were_ignored.contains(&true) {
        // The run must still survive the terminal's signals. This fails only for a session's leader, which has its own
        // group already.
        _ = setpgid(None, None);
    }
}

/// Raises the soft limit on open files to [`OPEN_FILES`], or as far as the hard limit allows.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(OPEN_FILES, |maximum| maximum.min(OPEN_FILES));
    if limit.current.is_some_and(|current| current < wanted) {
        let raised = Rlimit {
            current: Some(wanted),
            ..limit
        };
        setrlimit(Resource::Nofile, raised).expect("a process may raise its limit up to the hard limit");
    }
}

/// Ends the process as a skipped test if `test`, which nextest runs in it, needs a feature that the host lacks.
fn skip_if_impossible(test: &str) {
    let needed = Feature::ALL.into_iter().filter(|feature| feature.is_needed_by(test));
    if let Some(reason) = needed.filter_map(Feature::obstacle).next() {
        eprintln!("{}", needs::record_skip(reason));
        process::exit(PANIC_EXIT_CODE);
    }
}

/// Reports the selected tests that need a feature which the host lacks, and starts the executable again without them.
///
/// A test that has begun can only pass or fail, so this is the only way to report it as neither.
fn leave_out_impossible_tests() {
    for feature in Feature::ALL {
        let Some(reason) = feature.obstacle() else { continue };
        let mut tests = selected_tests();
        tests.retain(|test| feature.is_needed_by(test));
        if tests.is_empty() || needs::is_strict() {
            continue;
        }

        report(&tests, reason);
        // The new process finds none of these tests, and goes on to the next feature.
        let mut remaining = this_executable();
        for test in &tests {
            remaining.args(["--skip", test]);
        }
        let error = remaining.args(arguments()).exec();
        panic!("cannot start the tests again: {error}");
    }
}

/// Prints the tests that are not run. `tests/run` adds up the numbers in the last line.
fn report(tests: &[String], reason: &str) {
    let is_quiet = arguments().any(|argument| argument == "--quiet" || argument == "-q");
    println!();
    if !is_quiet {
        for test in tests {
            println!("test {test} ... not run");
        }
    }
    println!("not run: {}; {reason}", tests.len());
}

/// Returns the names of the tests that the command line selects.
fn selected_tests() -> Vec<String> {
    let listing = this_executable().arg("--list").args(arguments()).output();
    let listing = listing.expect("a test executable can start itself");
    let lines = String::from_utf8_lossy(&listing.stdout);
    let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
    names.map(str::to_owned).collect()
}

fn this_executable() -> Command {
    // Unlike its path, this link works for a user who may not enter the build directory.
    Command::new("/proc/self/exe")
}

fn arguments() -> impl Iterator<Item = OsString> {
    env::args_os().skip(1)
}
