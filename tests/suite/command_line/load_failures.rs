//! `ringkeeper bench` reports what has failed, and deletes its znodes however it ends.

use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use proto::record::NO_WATCH;
use serde_json::Value;
use support::client::Session;
use support::command::{self, Finished, run, without_host_env};
use support::server::{Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::opcode;

use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::{binary, ringkeeper_line};
use crate::command_line::interceptor::{Reply, start_proxy};
use crate::start;

const LIMIT: Duration = Duration::from_secs(120);

fn command(server: &Server, address: &str, words: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["bench", "--server", address, "--sessions=2", "--warm-up=0"]);
    command.args(words.split(' ')).current_dir(server.directory());
    command
}

fn bench(server: &Server, chroot: &str, words: &str) -> Finished {
    run(
        &mut command(server, &format!("{}{chroot}", server.address()), words),
        LIMIT,
    )
}

fn cli(server: &Server, words: &str) {
    ringkeeper_line(&format!("cli --server {} {words}", server.address()), None).expect_success(words);
}

fn children(server: &Server, path: &str) -> Vec<String> {
    let mut session = Session::open(server.address());
    let names = session.children(path, NO_WATCH).expect("the znode exists");
    session.close();
    names
}

/// Regression: refusals counted as throughput, and a refused multi even as a success.
#[test]
fn refused_operations_are_no_throughput_and_fail_a_search() {
    let server = start(Settings::new().line("enforceQuota", true));
    Session::open(server.address())
        .create("/full", b"", PERSISTENT)
        .unwrap();
    // The benchmark's set-up creates four znodes.
    cli(&server, "setquota -N 5 /full");

    let searched = bench(
        &server,
        "/full",
        "--nodes=1 --mix=create --find-max=1m --rate=4 --even --time=200ms",
    );
    assert_refused(&searched, "no rate of create");
    assert_eq!(searched.stdout, "");

    let words = "--nodes=1 --mix=create;insert;lock --rate=100 --even --time=100ms --json";
    let measured = bench(&server, "/full", words);
    assert_refused(&measured, "no operation of create succeeded");
    let json: Value = serde_json::from_str(&measured.stdout).unwrap();
    for (index, mix) in ["create", "insert", "lock"].into_iter().enumerate() {
        assert_eq!(json["measurements"][index]["operations"][mix]["per_second"], 0.0);
        let problem = format!("operations failed: of 10 in {mix}, 10 were refused and 0 lost");
        assert_eq!(json["problems"][index], problem);
    }
    assert_eq!(children(&server, "/full"), [""; 0]);
}

/// Regression: it left its znodes, so that the applications could create none.
#[test]
fn a_set_up_that_reaches_the_data_limit_is_removed() {
    let server = start(Settings::new().line("ringkeeper.dataMemoryMb", 1));
    assert_refused(&bench(&server, "", "--preset=ycsb-a"), "ringkeeper.dataMemoryMb");
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

/// Regression: it left its parent znode.
#[test]
fn nothing_is_created_where_it_could_not_be_deleted() {
    let server = start(Settings::new());
    cli(&server, "create /drop-box - world:anyone:cr");
    let refused = bench(&server, "/drop-box", "--nodes=1 --time=1ms");
    assert_refused(&refused, "/drop-box: the benchmark may not both create and delete");
    assert_eq!(children(&server, "/drop-box"), [""; 0]);
    bench(&server, "/drop-box", "--nodes=1 --time=1ms --keep").expect_success("bench --keep");
}

/// Regression: it first created all znodes, which for this many takes minutes.
#[test]
fn a_signal_ends_the_set_up() {
    let server = start(Settings::new());
    let process: Arc<OnceLock<u32>> = Arc::default();
    let known_process = Arc::clone(&process);
    let proxy = start_proxy(server.address(), opcode::CREATE, move || {
        let id = known_process.wait().to_string();
        run(command::kill().args(["-TERM", &id]), LIMIT).expect_success("kill");
        Reply::Deliver
    });

    let mut bench = command(&server, &proxy, "--nodes=10000000");
    let child = without_host_env(&mut bench).stderr(Stdio::piped()).spawn().unwrap();
    process.set(child.id()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_contains(
        &String::from_utf8_lossy(&output.stderr),
        "the benchmark was interrupted",
    );
    assert_eq!(children(&server, "/"), ["zookeeper"]);
    let transactions = Session::open(server.address()).exists("/", NO_WATCH).unwrap().pzxid;
    assert!(transactions < 10_000_000, "{transactions}");
}

/// Regression: the result looked complete, and the exit code was 0.
#[test]
fn an_interrupted_measurement_is_marked_as_partial() {
    let server = start(Settings::new());
    let interrupted = bench(
        &server,
        "",
        "--nodes=5 --mix=create --time=1h --fault=0.1=kill${IFS}$PPID",
    );
    assert_refused(&interrupted, "the benchmark was interrupted");
    assert_contains(&interrupted.stdout, "WARNING: the result is partial");
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}
