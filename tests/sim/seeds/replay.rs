//! A seed produces the same run in every process. Addresses, hash seeds and real time differ between processes, so this
//! fails if the code under test depends on one of them.

use std::process::{Command, Output};

use sim::ensemble::ServerBug;
use sim::ensemble::trial::ServerBugTrial;
use sim::faults::Profile;
use sim::run::first_failure;

/// Runs the simulator with arguments that are separated by spaces.
fn run_sim(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.args(arguments.split_whitespace());
    command.output().expect("the simulator starts")
}

/// Runs the simulator, asserts that it reports a failure, and returns its output.
fn failing_output(arguments: &str) -> String {
    let output = run_sim(arguments);
    assert_eq!(output.status.code(), Some(1), "sim {arguments}");
    String::from_utf8(output.stdout).expect("its output is text")
}

/// Returns the fingerprint of three seeds, from a new process.
fn fingerprint(protocol: &str, profile: &str) -> String {
    let output = run_sim(&format!("--protocol {protocol} --profile {profile} --seeds 3 --jobs 1"));
    let text = String::from_utf8(output.stdout).expect("its output is text");

    let Some((_, rest)) = text.split_once("fingerprint ") else {
        panic!("no fingerprint in {text}");
    };
    rest.lines().next().expect("a value follows the label").to_owned()
}

#[test]
fn two_processes_have_the_same_runs() {
    let combinations = [
        ("zab", "chaos"),
        ("zab", "members"),
        ("disaster", "crashes"),
        ("proxy", "chaos"),
    ];
    for (protocol, profile) in combinations {
        let first = fingerprint(protocol, profile);
        let second = fingerprint(protocol, profile);
        assert_eq!(first, second, "{protocol}, {profile}");
    }
}

/// Regression: the replay of a run that panicked printed only the end of its trace, and no result.
#[test]
fn the_suggested_command_prints_the_whole_trace_of_a_panic() {
    let trial = ServerBugTrial {
        profile: Profile::Members,
        bug: ServerBug::TrustsStaleList,
    };
    // In some runs, a check that does not panic finds the bug first.
    let mut failures = (1..=200).filter_map(|seed| first_failure(&trial, [seed]));
    let found = failures.find(|(_, message)| message.starts_with("panicked: member lists"));
    let (seed, _) = found.expect("a member votes without the list in effect");

    let report = failing_output(&format!("--bug TrustsStaleList --seed {seed} --seeds 1 --jobs 1"));
    let (_, suggested) = report.rsplit_once("run: sim ").expect("the report suggests a command");

    let trace = failing_output(suggested);

    let has_beginning = trace.lines().any(|line| line.trim_start().starts_with("0."));
    assert!(has_beginning, "the first millisecond is missing");
    assert!(trace.contains("FAILED, panicked: member lists"));
}
