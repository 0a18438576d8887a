//! The simple lines of a script overlap, and each has the result that it would have had alone.

use std::fs::{self, File};
use std::process::Command;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run, run_with_stdin};
use support::round_trips::{Counted, Next, Relay, Shape, floor};
use support::server::{Kind, Server, Settings};
use support::wire::opcode;

use super::walks::cli_at;
use super::{LIMIT, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_exit, assert_refused};
use crate::command_line::exit_code;
use crate::command_line::interceptor::{Reply, start_proxy};
use crate::start;

/// The most lines in flight.
const WINDOW: usize = 200;

fn run_counted(server: &Server, options: &str, script: &str) -> Counted {
    let relay = Relay::new(server.address()).input(script);
    relay.run(&mut cli_at(&relay.connect_string(), options))
}

/// Returns a script that creates `count` children of `root`.
fn creations(root: &str, count: usize) -> String {
    let children = (0..count).map(|number| format!("create {root}/{number:04}\n"));
    format!("create {root}\n{}", children.collect::<String>())
}

fn sorted_children(server: &Server, root: &str) -> Vec<String> {
    let mut names = Session::open(server.address())
        .children(root, NO_WATCH)
        .expect("it exists");
    names.sort();
    names
}

fn check_overlap(server: &Server) {
    const ZNODES: usize = 400;
    let mut script = String::new();
    let mut expected = String::new();
    for number in 0..ZNODES {
        let path = format!("/n{number}");
        script += &format!("create {path} a{number}\nget {path}\n# a note\nset {path} b{number}\nget {path}\n");
        expected += &format!("a{number}\nb{number}\n");
    }
    let counted = run_counted(server, "", &script);
    assert_eq!(counted.in_flight_max, WINDOW);
    assert_eq!(counted.expect_near_floor(floor(1, 4 * ZNODES)).stdout, expected);

    let reads: String = (0..ZNODES)
        .map(|number| format!("ls /n{number}\nstat /n{number}\n"))
        .collect();
    run_counted(server, "--stop-on-error", &reads).expect_near_floor(floor(1, 2 * ZNODES));
}

#[test]
fn simple_lines_overlap_and_print_in_order() {
    check_overlap(&start(Settings::new()));
}

#[test]
#[ignore = "needs other programs"]
fn simple_lines_overlap_on_zookeeper() {
    check_overlap(&Server::start(&Kind::ZooKeeper395, Settings::new()));
}

#[test]
fn failed_lines_overlap_too() {
    let server = start(Settings::new());
    let script = format!("sync /\n{}create /last\n", "delete /none\n".repeat(1_000));
    let counted = run_counted(&server, "", &script);
    assert!(counted.round_trips <= 2 * floor(1, 1_000), "{}", counted.round_trips);
    assert_refused(
        &counted.finished,
        "1000 of the script's commands failed, the first at line 2",
    );
    assert_contains(&counted.finished.stderr, "Created /last");
}

#[test]
fn with_stop_on_error_nothing_after_the_failed_line_has_an_effect() {
    let server = start(Settings::new());
    let script = "create /a x\nget /a\nget /none\nget /a\ncreate /b\n";
    let finished = run_counted(&server, "--stop-on-error", script).finished;
    assert_refused(&finished, "stopped at line 3");
    assert_eq!(finished.stdout, "x\n");
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[a, zookeeper]");
}

#[test]
fn a_listing_of_several_pages_does_not_see_later_lines() {
    let server = start(Settings::new());
    Shape::Siblings(6_000).create(&mut Session::open(server.address()), "/t");
    let finished = run_counted(&server, "", "sync /\nls /t\ndelete /t/child-005999\n").finished;
    assert_contains(&finished.expect_success("the script").stdout, "child-005999]");
}

#[test]
fn an_oversized_line_fails_alone() {
    let server = start(Settings::new().property("jute.maxbuffer", 10_000));
    let script = format!("sync /\ncreate /a\ncreate /big {}\ncreate /b\n", "x".repeat(20_000));
    let finished = run_with_input(&server, &[], script.as_bytes());
    assert_refused(&finished, "1 of the script's commands failed, the first at line 3");
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[a, b, zookeeper]");
}

/// Runs a script whose connection is closed when it sends `get /a`.
fn run_with_lost_read(server: &Server, script: &str) -> Finished {
    let file = server.directory().join("script");
    fs::write(&file, script).expect("the test owns the directory");
    let proxy = start_proxy(server.address(), opcode::GET_DATA, || Reply::LoseWithRequest);
    let input = File::open(file).expect("the file was written");
    run_with_stdin(&mut cli_at(&proxy, ""), input, LIMIT)
}

#[test]
fn a_lost_read_is_repeated_only_if_it_cannot_see_a_later_write() {
    let server = start(Settings::new());
    let finished = run_with_lost_read(&server, "create /a old\nget /a\nget /a\n");
    assert_eq!(finished.expect_success("the script").stdout, "old\nold\n");

    // The write is sent either before the script learns of the loss, or after the repeated read.
    let finished = run_with_lost_read(&server, "sync /\nget /a\nset /a new\n");
    if finished.status.success() {
        assert_eq!(finished.stdout, "old\n");
    } else {
        assert_refused(&finished, "line 2: the connection was lost");
        assert_contains(&finished.stderr, "line 3: the connection was lost");
    }
}

#[test]
fn a_killed_script_has_run_its_first_lines() {
    let server = start(Settings::new());
    let relay = Relay::new(server.address()).input(creations("/t", 1_000));
    relay.kill_after(4, &mut cli_at(&relay.connect_string(), ""));

    let names = sorted_children(&server, "/t");
    assert!((1..1_000).contains(&names.len()), "{}", names.len());
    assert_eq!(names.last(), Some(&format!("{:04}", names.len() - 1)));
}

#[test]
fn after_a_signal_a_script_reports_each_line_that_it_has_sent() {
    let server = start(Settings::new());
    let relay = Relay::new(server.address()).input(creations("/t", 1_000));
    let counted = relay.run_with(&mut cli_at(&relay.connect_string(), ""), |pause| {
        if pause.in_flight == WINDOW {
            let mut kill = Command::new("sh");
            kill.args(["-c", &format!("kill -TERM {}", pause.process_id)]);
            run(&mut kill, LIMIT).expect_success("kill");
        }
        Next::Continue
    });
    assert_exit(&counted.finished, exit_code::INTERRUPTED, "interrupted");

    let printed = &counted.finished.stderr;
    let reported = printed.matches("Created /t/").count() + printed.matches("may have been applied").count();
    let created = sorted_children(&server, "/t").len();
    assert!(created < 1_000, "{printed}");
    assert_eq!(reported, created, "{printed}");
}
