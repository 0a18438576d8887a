//! Tests of what a test executable does before its first test (`support::startup`). Each starts this executable again.

use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use regex::Regex;
use support::command::run;
use support::sandbox::{IoUring, Sandbox};
use support::startup::PRODUCT_VARIABLES;
use tempfile::TempDir;

use crate::command_line::assertions::assert_contains;

/// How long a run of a few tests may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Returns a command that runs `setup` in a shell, and then the tests that match `filter`, as `cargo test` does.
fn run_after(setup: &str, filter: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!(r#"{setup} && exec "$0" {filter}"#)]);
    command.arg(env::current_exe().expect("this executable has a path"));
    command.env_remove("RINGKEEPER_STRICT");
    command
}

/// Runs tests that must pass, and returns their output. It is indented, so that `tests/run` does not count its summary.
fn output_of(tests: &mut Command) -> String {
    let finished = run(tests, LIMIT);
    let output = (finished.stdout + &finished.stderr).replace('\n', "\n    ");
    assert!(finished.status.success(), "{output}");
    output
}

#[test]
fn a_child_of_a_test_starts_in_the_default_state() {
    let script = r#"umask && echo "${RINGKEEPER_CONNECT-unset}" && grep SigIgn /proc/self/status"#;
    let child = Command::new("sh").args(["-c", script]).output().unwrap();
    let output = String::from_utf8(child.stdout).unwrap();

    let (start, ignored) = output.split_once("SigIgn:").expect(&output);
    assert_eq!(start, "0022\nunset\n");
    // glibc's `posix_spawn` ignores the two signals that glibc uses itself, which come after the standard ones.
    let standard_signals = (1 << 31) - 1;
    assert_eq!(u64::from_str_radix(ignored.trim(), 16).unwrap() & standard_signals, 0);
}

/// Regression: under `nohup`, servers inherited the ignored SIGHUP, and four tests failed.
#[test]
fn ignored_signals_the_umask_and_our_variables_are_not_passed_on() {
    let setup = "trap '' HUP INT QUIT TTIN TTOU && umask 077 && export RINGKEEPER_CONNECT=127.0.0.1:1";
    let mut tests = run_after(setup, "a_child_of_a_test_starts_in_the_default_state");
    assert_contains(&output_of(&mut tests), "1 passed");
}

#[test]
fn every_variable_of_a_command_is_removed() {
    let reference = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md")).unwrap();
    let (_comment, page) = reference.split_once('\n').unwrap();
    let variable = Regex::new("RINGKEEPER_[A-Z_]+").unwrap();
    assert!(variable.is_match(page));

    for name in variable.find_iter(page).map(|found| found.as_str()) {
        assert!(PRODUCT_VARIABLES.contains(&name), "add {name} to PRODUCT_VARIABLES");
    }
}

#[test]
fn a_test_that_needs_many_files_is_reported_as_not_run_except_in_the_gate() {
    let mut tests = run_after("ulimit -n 1024", "many_sockets");
    let lenient = output_of(&mut tests);
    assert_contains(&lenient, "not run: 1; 8192 open files are required");
    assert_contains(&lenient, "0 passed; 0 failed; 1 ignored");

    let strict = run(tests.env("RINGKEEPER_STRICT", "1"), LIMIT);
    assert!(strict.stdout.contains("0 passed; 1 failed"), "it runs out of files");
}

/// Regression: 125 tests failed in Docker's default container.
#[test]
#[ignore = "needs root"]
fn tests_that_need_io_uring_are_reported_as_not_run_where_it_is_blocked() {
    let directory = TempDir::with_prefix("ringkeeper-test-").unwrap();
    let mut tests = Command::new(env::current_exe().unwrap());
    tests.args(["::uring", "::glommio"]);
    let sandbox = Sandbox::new(IoUring::NotPermitted).memlock_kib(8192);
    let mut confined = sandbox.inside(&tests, directory.path());

    let output = output_of(confined.env_remove("RINGKEEPER_STRICT"));
    assert_contains(&output, "::glommio ... not run");
    assert_contains(&output, "io_uring is blocked on this host: Operation not permitted");
    assert_contains(&output, "0 passed; 0 failed");
}
