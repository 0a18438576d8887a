//! Leaves out the tests that need a [`Feature`] which the host lacks, and reports them as not run.
//!
//! libtest cannot skip a test that has started, so the executable starts itself again with other arguments. nextest
//! runs one test in each process, which then ends as `tests/run-one` expects of a skipped test.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::{env, process};

use super::{arguments, has_argument, this_executable};
use crate::feature::Feature;
use crate::needs;

/// The exit code of a test executable after a panic.
const PANIC_EXIT_CODE: i32 = 101;

/// Returns only if the host supports every selected test, or if the run is strict.
pub(super) fn leave_out_unsupported_tests() {
    match env::var("NEXTEST_TEST_NAME") {
        Ok(test) if has_argument(&test) => skip_if_unsupported(&test),
        _ if needs::is_strict() => {}
        _ => restart_without_unsupported(),
    }
}

fn skip_if_unsupported(test: &str) {
    if let Some(reason) = obstacle_to(test) {
        eprintln!("{}", needs::record_skip(reason));
        process::exit(PANIC_EXIT_CODE);
    }
}

fn restart_without_unsupported() {
    let selected = list(&[]);
    let mut unsupported = selected.clone();
    unsupported.retain(|test| obstacle_to(test).is_some());
    if !unsupported.is_empty() && !has_argument("--ignored") && !has_argument("--include-ignored") {
        unsupported = &unsupported - &list(&["--ignored"]);
    }
    if unsupported.is_empty() {
        return;
    }

    report(&unsupported);
    let mut remaining = this_executable();
    for test in &unsupported {
        let is_also_skipped = |other: &&String| other.contains(test) && obstacle_to(other).is_none();
        if let Some(other) = selected.iter().find(is_also_skipped) {
            panic!("--skip {test} would also match {other}; rename one of them");
        }
        remaining.args(["--skip", test]);
    }
    let error = remaining.args(arguments()).exec();
    panic!("cannot start the tests again: {error}");
}

/// Returns why `test` cannot run on this host, or `None` if it can.
fn obstacle_to(test: &str) -> Option<&'static str> {
    let mut needed = Feature::ALL.into_iter().filter(|feature| feature.is_needed_by(test));
    needed.find_map(Feature::obstacle)
}

/// Prints the tests that are not run. `tests/run` reads the lines with the counts.
fn report(tests: &BTreeSet<String>) {
    let is_quiet = has_argument("--quiet") || has_argument("-q");
    let reasons: BTreeSet<&str> = tests.iter().filter_map(|test| obstacle_to(test)).collect();
    println!();
    for reason in reasons {
        let affected: Vec<&String> = tests.iter().filter(|test| obstacle_to(test) == Some(reason)).collect();
        if !is_quiet {
            for test in &affected {
                println!("test {test} ... not run");
            }
        }
        println!("not run: {}; {reason}", affected.len());
    }
}

/// Returns the names of the tests that the command line selects, together with `options`.
fn list(options: &[&str]) -> BTreeSet<String> {
    let mut command = this_executable();
    command.arg("--list").args(options).args(arguments_without_format());
    let listing = command.output().expect("a test executable can start itself");
    let lines = String::from_utf8_lossy(&listing.stdout);
    let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
    names.map(str::to_owned).collect()
}

/// Returns the arguments without `--format`, which would change the listing too.
fn arguments_without_format() -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut given = arguments();
    while let Some(argument) = given.next() {
        if argument == "--format" {
            given.next();
        } else if !argument.as_encoded_bytes().starts_with(b"--format=") {
            kept.push(argument);
        }
    }
    kept
}
