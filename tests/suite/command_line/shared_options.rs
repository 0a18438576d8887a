//! Options that many commands share: durations, and the TLS options.

use std::process::Command;
use std::time::Duration;

use support::command::{Finished, run};
use support::server::free_address;

use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;

const LIMIT: Duration = Duration::from_secs(60);
/// A file that does not exist.
const MISSING: &str = "/nonexistent/ca.pem";

/// Runs the binary with the space-separated `words`, and these environment variables.
fn ringkeeper(words: &str, variables: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(binary());
    command.args(words.split(' ')).envs(variables.iter().copied());
    run(&mut command, LIMIT)
}

/// Each command fails after it has parsed its options, with an error that shows how far it got.
#[test]
fn durations_have_units_or_the_unit_of_their_option() {
    let nowhere = free_address();
    let bench = format!("bench --server {nowhere}");
    let proxy = format!("proxy --listen 127.0.0.1:0 --server {nowhere} --check-interval-ms");

    // Each case has a command line, and a part of its error.
    let cases = [
        (format!("drain {nowhere} --timeout 1m30s"), "admin port"),
        (format!("drain {nowhere} --timeout 4294967295"), "admin port"),
        (format!("rebalance --server {nowhere} --timeout 500ms"), "admin port"),
        (format!("rebalance --server {nowhere} --timeout 300"), "admin port"),
        (
            format!("{proxy} 1s --check-timeout-ms 1999 --stop-delay-ms 5s --send-timeout-ms 1m"),
            "at least twice",
        ),
        (
            format!("{proxy} 1000 --check-timeout-ms 1.9s --stop-delay-ms 5 --send-timeout-ms 100"),
            "at least twice",
        ),
        (format!("{proxy} 3s"), "from 10 ms to 2000 ms"),
        (
            format!("{bench} --time 1500ms --fault 2=true"),
            "at 2 s is not within the measurement, which ends at 1.5 s",
        ),
        (
            format!("{bench} --time 2 --fault 1m=true"),
            "at 60 s is not within the measurement, which ends at 2 s",
        ),
        (
            format!("{bench} --find-max 800us --warm-up 1m --session-timeout 6s --time 0"),
            "at least 1ms",
        ),
        (format!("{bench} --find-max 0"), "greater than 0"),
        // `--keep` requires a unit, because a bare number that is read in the wrong unit would delete backups.
        (
            format!("backup /dev/null/backup --server {nowhere} --keep 30"),
            "expected a duration",
        ),
        (
            format!("backup /dev/null/backup --server {nowhere} --keep 1y --snapshot-every 90m"),
            "Not a directory",
        ),
    ];
    for (words, expected) in cases {
        let finished = ringkeeper(&words, &[]);
        assert!(finished.stderr.contains(expected), "{words}: {finished:?}");
    }
}

#[test]
fn huge_durations_are_usage_errors() {
    let nowhere = free_address();
    // Each entry has a command line, and the space-separated names of its options that take a duration.
    let options = [
        (format!("drain {nowhere}"), "timeout"),
        (format!("rebalance --server {nowhere}"), "timeout"),
        (
            format!("backup /dev/null/backup --server {nowhere}"),
            "keep snapshot-every",
        ),
        ("restore /dev/null/backup /dev/null/zoo.cfg".to_owned(), "at"),
        (
            "proxy".to_owned(),
            "stop-delay-ms check-interval-ms check-timeout-ms send-timeout-ms",
        ),
        (
            format!("bench --server {nowhere}"),
            "time warm-up session-timeout find-max",
        ),
    ];
    for (command, names) in options {
        for name in names.split(' ') {
            for value in ["18446744073709551615", "7000000d"] {
                let finished = ringkeeper(&format!("{command} --{name} {value}"), &[]);
                assert_eq!(finished.status.code(), Some(exit_code::USAGE), "{name}: {finished:?}");
                assert!(finished.stderr.contains("invalid value"), "{name}: {finished:?}");
            }
        }
    }
}

/// Returns the condition with which the completions for fish select the options of `command`.
fn fish_condition(command: &str) -> String {
    // `bench` has both options and a subcommand, so its condition also excludes that subcommand.
    if command == "bench" {
        return "subcommand bench; and not".to_owned();
    }
    let words = command.replace(' ', "; and __fish_seen_subcommand_from ");
    format!("subcommand {words}\"")
}

#[test]
fn only_commands_that_connect_show_the_tls_options() {
    let folder = tempfile::tempdir().unwrap();
    ringkeeper(&format!("package-files {}", folder.path().display()), &[]).expect_success("package-files");
    let read = |path: &str| std::fs::read_to_string(folder.path().join("usr/share").join(path)).unwrap();
    let completions = read("fish/vendor_completions.d/ringkeeper.fish");

    let clients = [
        "status",
        "cli",
        "queue push",
        "backup",
        "drain",
        "doctor",
        "bench",
        "proxy",
    ];
    let others = [
        "server",
        "check-config",
        "restore",
        "verify",
        "tune",
        "version",
        "bench report",
    ];

    for command in clients.into_iter().chain(others) {
        let help = ringkeeper(&format!("{command} --help"), &[])
            .expect_success(command)
            .stdout;
        let page = read(&format!("man/man1/ringkeeper-{}.1", command.replace(' ', "-")));
        let condition = fish_condition(command);
        let is_completed = completions
            .lines()
            .any(|line| line.contains(&condition) && line.contains("-l tls-key"));

        let connects = clients.contains(&command);
        assert_eq!(help.contains("--tls-key"), connects, "{command}");
        assert_eq!(page.contains(r"tls\-key"), connects, "{command}");
        assert_eq!(is_completed, connects, "{command}");
    }
    assert_lacks(&ringkeeper("--help", &[]).stdout, "--tls");
}

#[test]
fn tls_options_are_accepted_anywhere_and_used_only_by_commands_that_connect() {
    let nowhere = free_address();
    for command in [
        format!("status --server {nowhere}"),
        format!("bench --server {nowhere}"),
        format!("counter get /c --server {nowhere}"),
    ] {
        let option_first = format!("--tls {MISSING} {command}");
        for finished in [
            ringkeeper(&option_first, &[("RINGKEEPER_TLS", "overridden")]),
            ringkeeper(&format!("{option_first} --tls-key key.pem"), &[]),
            ringkeeper(&format!("{command} --tls {MISSING}"), &[]),
            ringkeeper(&command, &[("RINGKEEPER_TLS", MISSING)]),
        ] {
            let code = finished.status.code();
            assert_eq!(code, Some(exit_code::USAGE), "{command}: {finished:?}");
            assert!(finished.stderr.contains(MISSING), "{command}: {finished:?}");
        }

        let key_only = ringkeeper(&format!("{command} --tls-key key.pem"), &[]);
        assert_contains(&key_only.stderr, "require --tls");
    }

    // Commands that do not connect never read the file.
    for command in ["version", "completions bash"] {
        ringkeeper(command, &[("RINGKEEPER_TLS", MISSING)]).expect_success(command);
        ringkeeper(command, &[("RINGKEEPER_TLS", ""), ("RINGKEEPER_TLS_KEY", MISSING)]).expect_success(command);
        ringkeeper(&format!("--tls {MISSING} {command}"), &[]).expect_success(command);
        ringkeeper(&format!("{command} --tls {MISSING}"), &[]).expect_success(command);
    }

    let words = format!("bench report /nonexistent/result --tls {MISSING}");
    let report = ringkeeper(&words, &[("RINGKEEPER_TLS", MISSING)]);
    assert!(report.stderr.starts_with("error: /nonexistent/result"), "{report:?}");

    let server = ringkeeper(&format!("server /dev/null/zoo.cfg --tls {MISSING}"), &[]);
    assert_contains(&server.stderr, "set secureClientPort");
}
