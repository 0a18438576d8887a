//! Runs ClickHouse's own client with each value of `ringkeeper.keeperExtensions`.
//!
//! `clickhouse.py` expects the same results with every value, and fails if ClickHouse loses its session. The number of
//! requests of a statement shows whether ClickHouse has used an extension.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::mem;
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Command, Stdio};

use proto::record::NO_WATCH;
use support::client::Session;
use support::ensemble::{self, Ensemble, LIMIT};
use support::proxy::Proxy;
use support::server::Settings;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, Writer, opcode};
use support::{command, four_letter, needs, peers};

use crate::command_line::commands::binary;
use crate::{start, under_test};

const SETTING: &str = "ringkeeper.keeperExtensions";
/// The session timeout of `clickhouse.py`, which identifies its connection in the output of `cons`.
const SESSION_TIMEOUT: &str = ",to=110000,";
/// Keeps the proxy from moving a session unless its member has closed the connection.
const PROXY_OPTIONS: [&str; 2] = ["--check-timeout-ms=60000", "--moves-per-second=0"];
/// The bit of an ACL entry that allows reading.
const READ_PERMISSION: i32 = 1;

#[test]
#[ignore = "needs other programs"]
fn without_extensions_the_session_of_a_follower_outlives_the_leader() {
    kill_the_leader_during("KeeperMap INSERT", "off", Route::Follower);
}

#[test]
#[ignore = "needs other programs"]
fn with_reads_the_proxy_moves_the_session() {
    kill_the_leader_during("KeeperMap INSERT", "reads", Route::ProxyToLeader);
}

/// The first write of this statement is a multi with `CheckNotExists`.
#[test]
#[ignore = "needs other programs"]
fn with_all_extensions_the_session_of_a_follower_outlives_the_leader() {
    kill_the_leader_during("S3Queue SELECT", "all", Route::Follower);
}

#[test]
#[ignore = "needs other programs"]
fn with_all_extensions_the_proxy_moves_the_session() {
    kill_the_leader_during("S3Queue SELECT", "all", Route::ProxyToLeader);
}

#[test]
#[ignore = "needs other programs"]
fn a_multi_read_may_exceed_the_limits_of_a_server() {
    let server = start(Settings::new());
    read_large_tables(server.address());
}

#[test]
#[ignore = "needs other programs"]
fn a_multi_read_may_exceed_the_limits_of_the_proxy() {
    let server = start(Settings::new());
    let proxy = Proxy::start(binary(), &[server.address()], &PROXY_OPTIONS);
    read_large_tables(proxy.address());
}

#[test]
#[ignore = "needs other programs"]
fn a_table_that_is_too_large_for_a_recursive_delete_is_dropped() {
    let settings = Settings::new()
        .property(SETTING, "all")
        .property("jute.maxbuffer", 65_536);
    let server = start(settings);

    let mut clickhouse = ClickHouse::start(server.address(), &["s3_queue"]);
    clickhouse.run_until("S3Queue DROP");

    // The 200 paths of more than 400 bytes exceed `jute.maxbuffer` together. ClickHouse's own batches of 100 fit.
    let mut session = Session::open(server.address());
    for file in 0..200 {
        let path = format!("/clickhouse/queues/queue/processed/{file:0400}");
        session.create(&path, b"", PERSISTENT).unwrap();
    }

    clickhouse.start_statement();
    clickhouse.finish_statement("S3Queue DROP");
    let requests = clickhouse.finish();
    assert!(
        requests["S3Queue DROP"] > 100,
        "ClickHouse did not walk the tree: {requests:?}"
    );

    let queues = Session::open(server.address()).children("/clickhouse/queues", NO_WATCH);
    assert_eq!(queues, Ok(Vec::new()));
}

/// ClickHouse sends a `CreateIfNotExists` for each ancestor of its znodes, including `/clickhouse`.
#[test]
#[ignore = "needs other programs"]
fn clickhouse_needs_no_permission_to_create_existing_ancestors() {
    for extensions in ["off", "all"] {
        let server = start(Settings::new().property(SETTING, extensions));
        let mut session = Session::open(server.address());
        session.create("/clickhouse", b"", PERSISTENT).unwrap();

        let read_only = Writer::new()
            .string("/")
            .int(1) // The number of ACL entries.
            .int(READ_PERMISSION)
            .string("world")
            .string("anyone")
            .int(ANY_VERSION);
        session.call(opcode::SET_ACL, &read_only.done()).unwrap();
        ClickHouse::start(server.address(), &["s3_queue"]).finish();
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_script_passes_the_type_checker() {
    let script = script();
    let mut checker = peers::tool("ty");
    checker
        .args(["check", "--error-on-warning", "--python"])
        .arg(script.get_program())
        .args(script.get_args());
    command::run(&mut checker, LIMIT).expect_success("ty");
}

/// What ClickHouse connects to.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    Follower,
    ProxyToLeader,
}

/// Runs the usual statements on three members, and kills the leader while `statement` waits for a reply.
fn kill_the_leader_during(statement: &str, extensions: &str, route: Route) {
    let settings = ensemble::Settings::new()
        .line("syncLimit", 120)
        .property("ringkeeper.suspectAfterMs", 60_000);
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], settings.property(SETTING, extensions));
    let leader = ensemble.wait_for_agreement();

    let member = match route {
        Route::Follower => (leader + 1) % 3,
        Route::ProxyToLeader => leader,
    };
    let proxy = match route {
        Route::Follower => None,
        Route::ProxyToLeader => Some(proxy_that_prefers(&ensemble, leader)),
    };
    let address = match &proxy {
        Some(proxy) => proxy.address(),
        None => ensemble.address(member),
    };
    let mut clickhouse = ClickHouse::start(address, &["s3_queue", "keeper_map"]);

    clickhouse.run_until(statement);

    // Without a quorum, the statement cannot finish before the kill.
    let others = [(member + 1) % 3, (member + 2) % 3];
    for other in others {
        ensemble.stop(other);
    }
    clickhouse.start_statement();
    ensemble.wait_for("waiting request", |ensemble| {
        has_waiting_request(ensemble.address(member)).then_some(())
    });
    ensemble.kill(leader);
    for other in others {
        if other != leader {
            ensemble.cont(other);
        }
    }
    clickhouse.finish_statement(statement);

    assert_batching(&clickhouse.finish(), extensions);
}

/// Checks the number of `requests` of each statement. It must be small exactly if the value `extensions` of
/// [`SETTING`] offers a batched operation for that statement.
fn assert_batching(requests: &BTreeMap<String, u32>, extensions: &str) {
    // Without batching, each of at least 100 rows or files needs a request. With batching, there are only a few,
    // including those of ClickHouse's background threads.
    let is_batched = |statement: &str| requests[statement] < 100;

    for statement in [
        "KeeperMap INSERT",
        "KeeperMap SELECT",
        "KeeperMap BACKUP",
        "S3Queue SELECT again",
    ] {
        assert_eq!(is_batched(statement), extensions != "off", "{statement}: {requests:?}");
    }
    assert_eq!(is_batched("S3Queue DROP"), extensions == "all", "{requests:?}");
}

/// Starts a proxy that places its first session on `member`.
fn proxy_that_prefers(ensemble: &Ensemble, member: usize) -> Proxy {
    let address = |offset| ensemble.address((member + offset) % 3);
    // `member` gets the weight 1000, which is far greater than that of the others.
    let members = format!("--server={}=1000,{},{}", address(0), address(1), address(2));
    let options = [[members.as_str(), "--policy=round-robin"], PROXY_OPTIONS].concat();
    let proxy = Proxy::spawn(Command::new(binary()), &options);
    proxy.wait_for("all members are in step", |proxy| {
        proxy.sum("member_status", "in_step") == 3
    });
    proxy
}

/// Returns whether `member` has an unanswered request of ClickHouse.
fn has_waiting_request(member: SocketAddr) -> bool {
    let connections = four_letter::ask(member, "cons").expect("the member serves");
    let connection = connections
        .lines()
        .find(|line| line.contains(SESSION_TIMEOUT))
        .expect("ClickHouse is connected to this member");
    !connection.contains("(queued=0,")
}

/// Reads one table with a request above `jute.maxbuffer`, and one with a reply above 64 MiB.
fn read_large_tables(address: SocketAddr) {
    let requests = ClickHouse::start(address, &["many_rows", "long_rows"]).finish();
    // One request lists the keys, and one reads the rows.
    assert_eq!(requests["many_rows SELECT"], 2);
    assert_eq!(requests["long_rows SELECT"], 2);
}

fn script() -> Command {
    let mut python = Command::new(needs::installed(peers::directory().join("clickhouse/bin/python")));
    command::without_host_env(&mut python).arg(peers::sources().join("clickhouse.py"));
    python
}

/// A running `clickhouse.py`, whose errors go to the test's output. Dropping it kills the process.
struct ClickHouse {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// The number of requests of each finished statement.
    requests: BTreeMap<String, u32>,
}

impl ClickHouse {
    fn start(address: SocketAddr, scenarios: &[&str]) -> Self {
        let mut script = script();
        script
            .arg(address.to_string())
            .args(scenarios)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = script.spawn().expect("Python can be started");
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        Self {
            child,
            lines,
            requests: BTreeMap::new(),
        }
    }

    /// Runs the statements before the one named `end`.
    fn run_until(&mut self, end: &str) {
        while let Some(name) = self.next_line() {
            if name == end {
                return;
            }
            self.run_statement(&name);
        }
    }

    fn run_statement(&mut self, name: &str) {
        self.start_statement();
        self.finish_statement(name);
    }

    /// Lets the script run the statement that it has announced, by sending an empty line.
    fn start_statement(&mut self) {
        writeln!(self.child.stdin.as_mut().expect("stdin is piped")).expect("the script is running");
    }

    /// Waits for the statement's result, which starts with its number of requests.
    fn finish_statement(&mut self, name: &str) {
        let line = self.next_line().unwrap_or_default();
        let count = line.split_once(' ').and_then(|(count, _)| count.parse().ok());
        let Some(count) = count else {
            panic!("{name} failed");
        };
        self.requests.insert(name.to_owned(), count);
    }

    /// Runs the remaining statements, and returns the number of requests of each statement.
    fn finish(mut self) -> BTreeMap<String, u32> {
        while let Some(name) = self.next_line() {
            self.run_statement(&name);
        }

        let status = self.child.wait().expect("the child is ours to wait for");
        assert!(status.success(), "the script ended with {status}");
        mem::take(&mut self.requests)
    }

    fn next_line(&mut self) -> Option<String> {
        self.lines.next().map(|line| line.expect("the output is text"))
    }
}

impl Drop for ClickHouse {
    fn drop(&mut self) {
        // The script may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
