//! ZooKeeper's unmodified zkCli must print the same output as it does against ZooKeeper 3.9.5.
//!
//! The golden files are recorded with `RINGKEEPER_SERVER=zookeeper RINGKEEPER_BLESS=1` and reviewed as a diff. On a
//! fresh server every zxid is deterministic, so only dates are masked.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use support::server::{Server, Settings};
use support::{command, peers};

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::start;

/// How long a run may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(300);

/// Returns the path of a file in `tests/testdata`.
pub(crate) fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata").join(name)
}

fn zkcli(server: &Server) -> std::process::Command {
    let mut command = peers::java(128, None);
    command
        .arg("org.apache.zookeeper.ZooKeeperMain")
        .arg("-server")
        .arg(server.connect_string());
    command
}

/// Makes the output of zkCli comparable between runs.
///
/// Dates are masked, and lines that name this server or come from the logging library are removed. Notifications move
/// to the end, because another thread prints them at any point.
pub(crate) fn normalized(output: &str) -> String {
    let mut lines = Vec::new();
    let mut events = Vec::new();
    for line in output.lines().map(str::trim_end) {
        if line.starts_with("WatchedEvent ") {
            // Whether zkCli prints its Closed event depends on a race.
            if !line.contains("state:Closed") {
                events.push(line.to_owned());
            }
        } else if !is_noise(line) {
            lines.push(without_date(line));
        }
    }

    // The order of the identities from whoami is unspecified.
    let is_identity = |line: &String| line.starts_with("digest: ") || line.starts_with("ip: ");
    for identities in lines.chunk_by_mut(|line, next| is_identity(line) && is_identity(next)) {
        identities.sort();
    }

    lines.push("--- notifications".to_owned());
    lines.extend(events);
    lines.join("\n") + "\n"
}

/// Returns whether a line only surrounds a notification, comes from the logging library, or names this server.
fn is_noise(line: &str) -> bool {
    let prefixes = ["WATCHER::", "SLF4J", "Connecting to "];
    line.is_empty() || prefixes.iter().any(|prefix| line.starts_with(prefix))
}

fn without_date(line: &str) -> String {
    for field in ["ctime = ", "mtime = "] {
        if line.starts_with(field) {
            return format!("{field}<date>");
        }
    }
    line.to_owned()
}

/// Compares `output` with the golden file `name`, or rewrites that file if `RINGKEEPER_BLESS` is set.
fn assert_golden(name: &str, output: &str) {
    let path = testdata(name);
    let actual = normalized(output);
    if env::var_os("RINGKEEPER_BLESS").is_some() {
        fs::write(&path, &actual).expect("testdata is writable");
        return;
    }

    let expected = fs::read_to_string(&path).expect("the golden file is in the repository");
    for (number, (expected, actual)) in expected.lines().zip(actual.lines()).enumerate() {
        assert_eq!(
            actual,
            expected,
            "{name}:{} differs; full output:\n{output}",
            number + 1
        );
    }
    assert_eq!(actual, expected, "{name} has a different length");
}

/// Waits for zkCli to exit. If it hangs, kills it and fails with the contents of its `output` file.
fn wait_for_exit(child: &mut Child, output: &Path) -> ExitStatus {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(status) = child.try_wait().expect("the child is ours") {
            return status;
        }
        if Instant::now() > deadline {
            child.kill().expect("the child is ours");
            child.wait().expect("the child is ours");
            let printed = fs::read_to_string(output).unwrap_or_default();
            panic!("zkCli hangs; it printed\n{printed}");
        }
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
#[ignore = "needs other programs"]
fn zkcli_prints_the_same_as_against_zookeeper() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    // zkCli reads commands from its standard input when that is not a terminal.
    let script = server.directory().join("script");
    fs::copy(testdata("zkcli.txt"), &script).expect("our own directory is writable");

    let out = server.directory().join("out");
    let err = server.directory().join("err");
    let create = |path: &Path| File::create(path).expect("our own directory is writable");

    let mut child = zkcli(&server)
        .stdin(File::open(&script).expect("the script was just copied"))
        .stdout(create(&out))
        .stderr(create(&err))
        .spawn()
        .expect("java is installed");

    let status = wait_for_exit(&mut child, &out);
    assert!(status.success(), "zkCli ended with {status}");
    assert_golden("zkcli.out.txt", &fs::read_to_string(&out).expect("zkCli prints text"));
    assert_golden("zkcli.err.txt", &fs::read_to_string(&err).expect("zkCli prints text"));
}

#[test]
#[ignore = "needs other programs"]
fn one_command_ends_with_its_exit_code() {
    let server = start(Settings::new());
    let run = |arguments: &[&str]| command::run(zkcli(&server).stdin(Stdio::null()).args(arguments), LIMIT);

    assert_eq!(run(&["create", "/x", "1"]).status.code(), Some(0));
    let value = normalized(&run(&["get", "/x"]).stdout);
    assert!(value.starts_with("1\n--- notifications\n"), "{value}");
    let missing = run(&["get", "/y"]);
    assert_exit(&missing, 1, "Node does not exist: /y");
    assert_contains(&run(&["version"]).stdout, "ZooKeeper CLI version: 3.9.5");
}
