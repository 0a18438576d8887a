//! A seed produces the same run in every process. Addresses, hash seeds and real time differ between processes, so this
//! fails if the code under test depends on one of them.

use std::process::Command;

fn fingerprint(protocol: &str, profile: &str) -> String {
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = sim
        .args([
            "--protocol",
            protocol,
            "--profile",
            profile,
            "--seeds",
            "3",
            "--jobs",
            "1",
        ])
        .output();
    let text = String::from_utf8(output.expect("the simulator starts").stdout).expect("its output is text");
    let fingerprint = text
        .split_once("fingerprint ")
        .and_then(|(_, rest)| rest.lines().next());
    fingerprint
        .unwrap_or_else(|| panic!("no fingerprint in {text}"))
        .to_owned()
}

#[test]
fn two_processes_have_the_same_runs() {
    for (protocol, profile) in [
        ("zab", "chaos"),
        ("zab", "members"),
        ("disaster", "crashes"),
        ("proxy", "chaos"),
    ] {
        assert_eq!(
            fingerprint(protocol, profile),
            fingerprint(protocol, profile),
            "{protocol}, {profile}"
        );
    }
}

/// The replay of a run that panicked printed only the end of its trace, and no result.
#[test]
fn the_suggested_command_prints_the_whole_trace_of_a_panic() {
    let failing_output = |arguments: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_sim"))
            .args(arguments.split_whitespace())
            .output();
        let output = output.expect("the simulator starts");
        assert_eq!(output.status.code(), Some(1), "sim {arguments}");
        String::from_utf8(output.stdout).expect("its output is text")
    };
    let report = failing_output("--bug TrustsStaleList --seed 16 --seeds 200 --jobs 1");
    let trace = failing_output(
        report
            .rsplit_once("run: sim ")
            .expect("the report suggests a command")
            .1,
    );
    assert!(
        trace.lines().any(|line| line.trim_start().starts_with("0.")),
        "the first millisecond is missing"
    );
    assert!(trace.contains("FAILED, panicked: member lists"));
}
