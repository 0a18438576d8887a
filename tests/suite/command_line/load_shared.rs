//! `bench` with several threads and generators: one report with all of their operations, or none.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

use load::measurement::Measurement;
use load::report::Report;
use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::server::{Server, Settings};
use support::wait::until;

use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::binary;
use crate::start;

const LIMIT: Duration = Duration::from_secs(120);

fn bench(server: &Server, words: &str) -> Finished {
    let mut command = Command::new(binary());
    command.args([
        "bench",
        "--json",
        "--warm-up=0",
        "--nodes=100",
        "--server",
        &server.connect_string(),
    ]);
    run(command.args(words.split(' ')).current_dir(server.directory()), LIMIT)
}

/// Runs a generator with each of `words` at the same time.
fn bench_together<const N: usize>(server: &Server, words: [&str; N]) -> [Finished; N] {
    thread::scope(|scope| {
        let generators = words.map(|words| scope.spawn(move || bench(server, words)));
        generators.map(|generator| generator.join().expect("it ends in time"))
    })
}

fn measurement(finished: Finished) -> Measurement {
    let stdout = finished.expect_success("bench").stdout;
    let mut report: Report = serde_json::from_str(&stdout).expect("it prints JSON");
    report.measurements.remove(0)
}

fn assert_no_result(finished: &Finished, cause: &str) {
    assert_eq!(finished.status.code(), Some(1), "{}", finished.stderr);
    assert_eq!(finished.stdout, "");
    assert_contains(&finished.stderr, cause);
}

fn assert_tree_is_empty(server: &Server) {
    let mut session = Session::open(server.address());
    assert_eq!(session.children("/", NO_WATCH), Ok(vec!["zookeeper".to_owned()]));
    session.close();
}

#[test]
fn generators_share_the_rate_and_report_the_same_sum() {
    let server = start(Settings::new());
    let words = "--generators=2 --run=sum --threads=2 --rate=400 --even --time=1 --depth=4 --keys=latest \
                 --mix=get,set,create,children,sync,multi-read,lock,notify,session";
    let [first, second] = bench_together(&server, [words; 2]).map(measurement);

    assert_eq!(first, second);
    assert_eq!(first.generator.threads, 4);
    let operations = || first.operations.values();
    assert_eq!(operations().map(|stats| stats.answers).sum::<u64>(), 400);
    assert_eq!(operations().map(|stats| stats.refused + stats.lost).sum::<u64>(), 0);
    assert_eq!(first.members[&server.address().to_string()], first.operations);
    assert_tree_is_empty(&server);
}

#[test]
fn a_seed_repeats_the_operations() {
    let server = start(Settings::new());
    let counts = |seed: u64| {
        let words = format!("--seed={seed} --threads=2 --time=300ms --mix=get,set,exists,sync");
        let operations = measurement(bench(&server, &words)).operations;
        operations.into_values().map(|stats| stats.answers).collect::<Vec<_>>()
    };
    assert_eq!(counts(1), counts(1));
    assert_ne!(counts(1), counts(2));
}

#[test]
fn a_generator_that_never_comes_ends_the_run() {
    let server = start(Settings::new());
    let alone = bench(&server, "--generators=2 --run=alone --wait=100ms");
    assert_no_result(&alone, "only 1 of 2 generators");
    assert_tree_is_empty(&server);
}

#[test]
fn a_run_without_a_result_keeps_an_earlier_one_in_its_file() {
    let server = start(Settings::new());
    let path = server.directory().join("page.html");
    fs::write(&path, "earlier").expect("a test's own directory is writable");
    let alone = bench(&server, "--generators=2 --run=alone --wait=0 --html=page.html");
    assert_no_result(&alone, "only 1 of 2 generators");
    assert_eq!(fs::read(&path).expect("it stays"), b"earlier");
}

#[test]
fn a_generator_with_other_options_is_refused() {
    let server = start(Settings::new());
    let words = [
        "--generators=2 --run=odd --wait=5 --rate=10",
        "--generators=2 --run=odd --wait=5 --rate=20",
    ];
    let finished = bench_together(&server, words);
    for generator in &finished {
        assert_no_result(generator, "generator");
    }
    assert!(
        finished
            .iter()
            .any(|generator| generator.stderr.contains("need the same options"))
    );
}

#[test]
fn a_generator_that_dies_ends_the_run() {
    let server = start(Settings::new().line("maxSessionTimeout", 5_000));
    let words = "--generators=2 --run=dies --time=100";
    let [survivor, _] = bench_together(
        &server,
        [words, &format!("{words} --fault=0=kill${{IFS}}-9${{IFS}}$PPID")],
    );
    assert_no_result(&survivor, "has left the run");

    let mut session = Session::open(server.address());
    until("the znodes are deleted", || {
        session
            .children("/", NO_WATCH)
            .is_ok_and(|names| names == ["zookeeper"])
    });
    session.close();
}
