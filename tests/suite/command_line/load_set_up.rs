//! What `ringkeeper bench` does before and after it measures: its znodes, its progress and its files.

use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use load::plan::Load;
use support::command::run;
use support::needs;
use support::round_trips::{Relay, floor};
use support::server::{Settings, free_address};
use support::wire::opcode;

use crate::command_line::assertions::{assert_contains, assert_exit, assert_refused};
use crate::command_line::exit_code;
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy_with};
use crate::start;

const LIMIT: Duration = Duration::from_secs(120);
const BINARY: &str = env!("CARGO_BIN_EXE_ringkeeper");
/// The options for the shortest measurement.
const SHORT: &str = "--warm-up 0 --time 1ms --outstanding 1";

/// Regression: the timeout applied to a whole window of requests, so a slow server caused "no response within 60 s".
#[test]
fn the_set_up_and_the_clean_up_continue_while_replies_arrive() {
    let server = start(Settings::new());
    // The 200 znodes fit into one window, which then takes longer than the timeout.
    let proxy = start_proxy_with(server.address(), |request| {
        if matches!(opcode_of(request), opcode::CREATE | opcode::DELETE) {
            thread::sleep(Duration::from_millis(25));
        }
        Reply::Deliver
    });
    let load = Load {
        sessions: 1,
        nodes: 200,
        response_timeout: Duration::from_secs(4),
        warm_up: Duration::ZERO,
        time: Duration::from_millis(1),
        ..Load::of(vec![proxy.parse().unwrap()])
    };
    load.run(&|_| {}).expect("replies keep arriving");
}

#[test]
fn the_set_up_and_the_clean_up_are_near_their_floor_of_round_trips() {
    let server = start(Settings::new());
    let relay = Relay::new(server.address());
    // The cases are a wide tree, one with many small directories, and a deep one.
    for (nodes, depth, directories) in [(2_000, 1, 0), (600, 3, 272), (2, 30, 29)] {
        let words = format!("--sessions 1 --nodes {nodes} --depth {depth} --warm-up 0 --time 1ms --rate 1");
        let mut bench = Command::new(BINARY);
        bench
            .args(["bench", "--server", &relay.connect_string()])
            .args(words.split(' '));
        let counted = relay.run(bench.current_dir(server.directory()));

        // Each znode is created and deleted, and each directory is also listed. Both passes go through all levels.
        let requests = 2 * nodes + 3 * directories;
        counted.expect_near_floor(floor(2 * (depth + 1), requests));
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_set_up_and_the_clean_up_show_their_progress_on_a_terminal() {
    let server = start(Settings::new());
    let address = server.address();
    let line = format!("{BINARY} bench --server {address} {SHORT} --threads 2 --sessions 3 --idle 2 --nodes 500");
    let mut script = needs::program("script");
    script.args(["-qec", &line, "/dev/null"]).env("TERM", "xterm");
    let screen = run(script.current_dir(server.directory()), LIMIT)
        .expect_success("bench")
        .stdout;

    assert_contains(&screen, "connecting: 5 of 5");
    assert_contains(&screen, "creating znodes: 500 of 500");
    // The others are the parent, the lock queue, and the watched znode of each thread.
    assert_contains(&screen, "deleting znodes: 504");
}

/// Regression: a failed run left empty JSON and HTML files, and replaced the HdrHistogram log with an empty one.
#[test]
fn a_failed_run_creates_no_file_and_keeps_earlier_results() {
    let directory = tempfile::tempdir().unwrap();
    let nowhere = free_address().to_string();
    let bench = |words: &str| {
        let mut command = Command::new(BINARY);
        command.args(["bench", "--server", &nowhere]).args(words.split(' '));
        run(command.current_dir(directory.path()), LIMIT)
    };
    let outputs = "--json json --html html --hdr hdr";

    assert_refused(&bench(outputs), &nowhere);
    assert_exit(
        &bench("--html html --hdr hdr --json no/json"),
        exit_code::USAGE,
        "no/json",
    );
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);

    let paths = ["json", "html", "hdr"].map(|name| directory.path().join(name));
    for path in &paths {
        fs::write(path, "earlier").unwrap();
    }
    assert_refused(&bench(outputs), &nowhere);
    assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), ["earlier"; 3]);
}
