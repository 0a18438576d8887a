//! Tests of the scripts that install and run the tests.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{FlockOperation, fcntl_lock};
use support::command::run;
use support::needs;
use tempfile::TempDir;

use crate::command_line::assertions::assert_contains;

/// How long a script may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

/// Returns a directory for apt that has no package sources, so that apt contacts no host.
fn apt_root() -> TempDir {
    needs::programs(&["apt-get"]);
    let root = TempDir::new().expect("a temporary directory can be made");
    for folder in [
        "etc/apt/apt.conf.d",
        "var/lib/apt/lists/partial",
        "var/cache/apt",
        "var/lib/dpkg",
    ] {
        fs::create_dir_all(root.path().join(folder)).expect("the test owns the directory");
    }

    File::create(root.path().join("var/lib/dpkg/status")).expect("the test owns the directory");
    fs::write(root.path().join("apt.conf"), format!("Dir {:?};\n", root.path())).expect("the test owns the directory");
    root
}

fn apt_get(root: &TempDir, arguments: &[&str]) -> Command {
    let mut command = Command::new(script("apt-get"));
    command.env("APT_CONFIG", root.path().join("apt.conf")).args(arguments);
    command
}

/// The installation failed if another package manager ran at the same time, as one does after a machine's first boot.
#[test]
#[ignore = "needs other programs"]
fn apt_get_waits_for_each_lock_of_another_package_manager() {
    let cases = [
        ("var/lib/apt/lists/lock", "update"),
        ("var/lib/dpkg/lock-frontend", "install"),
    ];
    for (lock_path, command) in cases {
        let root = apt_root();
        let lock = File::create(root.path().join(lock_path)).expect("the test owns the directory");
        fcntl_lock(&lock, FlockOperation::LockExclusive).expect("the file system supports locks");

        let mut child = apt_get(&root, &["-qq", command])
            .stderr(Stdio::piped())
            .spawn()
            .expect("the script starts");
        let mut errors = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        let first_line = errors
            .next()
            .expect("the script reports the lock")
            .expect("the text is UTF-8");
        drop(lock);

        let status = child.wait().expect("it is our child");
        assert!(
            first_line.starts_with("waiting for another package manager"),
            "{command}: {first_line}"
        );
        assert!(status.success(), "{command}: {:?}", errors.collect::<Vec<_>>());
    }
}

#[test]
#[ignore = "needs other programs"]
fn apt_get_reports_other_errors_without_waiting() {
    let root = apt_root();
    let failed = run(&mut apt_get(&root, &["install", "no-such-package"]), LIMIT);
    assert_eq!(failed.status.code(), Some(100), "this is apt's code for an error");
    assert_contains(&failed.stderr, "Unable to locate package no-such-package");
}

/// The gate repeats every test that was not recorded as passed. It relies on strict mode to turn a skip into a failure.
#[test]
fn only_a_test_that_ran_is_recorded_as_passed() {
    // These are the values of `RINGKEEPER_STRICT`.
    let strict = "1";
    let lenient = "";
    // A test that skips itself writes its reason to a file and panics, which ends it with the code 101.
    let skip = |reason| format!("printf '{reason}' >\"$RINGKEEPER_SKIP_NOTE\"; exit 101");
    let needs_root = skip("root is required");
    let succeeds_after_a_skip = needs_root.replace("exit 101", "exit 0");

    // Each case has a script, the value of `RINGKEEPER_STRICT`, the recorded outcome and the exit code.
    let cases = [
        ("exit 0", strict, "passed", 0),
        ("exit 101", lenient, "failed", 101),
        ("kill -KILL $$", lenient, "failed", 137),
        (&needs_root, lenient, "skipped", 0),
        (&needs_root, strict, "failed", 101),
        (&skip("the tier host is not selected"), strict, "unselected", 0),
        (&succeeds_after_a_skip, strict, "failed", 101),
    ];
    for (test, strictness, outcome, code) in cases {
        let results = TempDir::new().expect("a temporary directory can be made");
        let mut command = Command::new(script("run-one"));
        command
            .args(["sh", "-c", test])
            .env("RINGKEEPER_RESULTS", results.path())
            .env("RINGKEEPER_STRICT", strictness)
            .env("NEXTEST_BINARY_ID", "crate/bench")
            .env("NEXTEST_TEST_NAME", "module::name");
        assert_eq!(run(&mut command, LIMIT).status.code(), Some(code), "{test}");

        let recorded = fs::read_to_string(results.path().join("outcomes")).expect("the script writes it");
        let fields: Vec<&str> = recorded.split('\t').collect();
        assert_eq!(fields[..2], [outcome, "crate/bench module::name"], "{test}");
        assert_eq!(fields.len(), 6, "{recorded}");
        assert_eq!(recorded.lines().count(), 1, "{recorded}");

        let is_marked = results.path().join("not-run/crate:bench module::name").exists();
        assert_eq!(is_marked, ["skipped", "unselected"].contains(&outcome), "{test}");
    }
}

#[test]
fn cpu_time_is_summed_by_folder() {
    let results = TempDir::new().expect("a temporary directory can be made");
    let file = results.path().join("outcomes");
    let outcomes = [
        "passed\tringkeeper::suite requests::protocol::first\t4.0\t1.0\t0.5\t\n",
        "failed\tringkeeper::suite requests::second\t2.0\t1.0\t0.0\t\n",
        "passed\tringkeeper-storage log::tests::third\t9.0\t8.0\t0.0\t\n",
        "passed\tringkeeper-benches::bench/cluster pace\t1.0\t0.5\t0.0\t\n",
    ];
    fs::write(&file, outcomes.concat()).expect("the test owns the directory");

    let finished = run(Command::new(script("cpu-time")).arg(&file), LIMIT).expect_success("cpu-time");
    let rows: Vec<&str> = finished.stdout.lines().skip(1).map(str::trim).collect();
    let expected = [
        "11.0     16.0      4  in total",
        "8.0      9.0      1  storage",
        "2.5      6.0      2  tests/suite/requests",
        "0.5      1.0      1  benches",
    ];
    assert_eq!(rows, expected);
}
