//! The commands that walk a subtree stay near their floor of round trips, show their progress, and can be killed.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::run;
use support::needs;
use support::round_trips::{Next, Relay, Shape, floor};
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode};

use super::{LIMIT, run_cli, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::interceptor::{Reply, start_proxy};
use crate::start;

/// The most requests that a walk has in flight.
const WINDOW: usize = 200;
/// A tree that takes many round trips to read.
const KAFKA: Shape = Shape::Kafka { topics: 100 };
/// Longer than a command reads before it shows its progress.
const SILENCE: Duration = Duration::from_millis(1_100);

/// Returns `ringkeeper cli` for this address, with the words of `line`.
pub(super) fn cli_at(address: &str, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["cli", "--server", address]).args(line.split_whitespace());
    command
}

/// Runs each command on a tree of this shape, and checks its round trips and its result.
fn check_commands(server: &Server, shape: Shape) {
    let mut session = Session::open(server.address());
    let tree = shape.create(&mut session, "/t");
    let relay = Relay::new(server.address());
    let near_floor = |line: &str, requests_per_znode: usize| {
        let counted = relay.run(&mut cli_at(&relay.connect_string(), line));
        let walk_count = if line.starts_with("diff") { 2 } else { 1 };
        assert!(counted.in_flight_max <= walk_count * WINDOW, "{line}: {counted:?}");
        let requests = walk_count * (requests_per_znode * tree.znodes() + tree.parents());
        counted.expect_near_floor(floor(tree.levels(), requests)).stdout
    };

    for line in ["find /t", "grep -l value /t"] {
        assert!(near_floor(line, 1).lines().eq(tree.paths()), "{line}");
    }
    for (line, requests_per_znode) in [("export /t", 2), ("tree /t", 1), ("ls -R /t", 0), ("rm -rn /t", 0)] {
        let line_count = near_floor(line, requests_per_znode).lines().count();
        assert_eq!(line_count, tree.znodes(), "{line}");
    }
    assert_contains(&near_floor("du /t", 1), &format!(" {}  /t\n", tree.znodes()));
    assert_eq!(near_floor("diff /t /t", 2), "");

    let deleted = relay.run(&mut cli_at(&relay.connect_string(), "deleteall /t"));
    deleted.expect_near_floor(floor(tree.levels(), 2 * tree.znodes()));
    assert!(session.exists("/t", NO_WATCH).is_err());
}

#[test]
fn walks_of_wide_deep_and_uneven_trees_are_near_their_floor() {
    let server = start(Settings::new());
    for shape in Shape::ALL {
        check_commands(&server, shape);
    }
}

#[test]
#[ignore = "needs other programs"]
fn walks_on_zookeeper_are_near_their_floor() {
    check_commands(&Server::start(&Kind::ZooKeeper395, Settings::new()), KAFKA);
}

#[test]
fn a_long_list_is_printed_as_one_sorted_line() {
    let server = start(Settings::new());
    let tree = Shape::Siblings(5_000).create(&mut Session::open(server.address()), "/t");
    let names: Vec<&str> = tree
        .paths()
        .iter()
        .filter_map(|path| path.strip_prefix("/t/"))
        .collect();
    assert!(stdout_of(&server, &["ls", "/t"]) == format!("[{}]", names.join(", ")));
    let json = serde_json::json!(names).to_string();
    assert!(stdout_of(&server, &["--json", "ls", "/t"]) == json);
}

#[test]
fn single_deletions_are_pipelined_too() {
    let server = start(Settings::new());
    let tree = KAFKA.create(&mut Session::open(server.address()), "/t");
    let relay = Relay::new(server.address());
    let deleted = relay.run(&mut cli_at(&relay.connect_string(), "deleteall /t -b 1"));
    deleted.expect_near_floor(floor(tree.levels(), 2 * tree.znodes()));
}

#[test]
fn a_killed_export_is_refused_by_import_and_can_be_resumed() {
    let server = start(Settings::new());
    KAFKA.create(&mut Session::open(server.address()), "/t");
    let whole = run_cli(&server, &["export", "/t"]).stdout;
    let file = server.directory().join("t.jsonl");
    let name = file.to_str().expect("a plain name");

    let relay = Relay::new(server.address());
    let mut export = cli_at(&relay.connect_string(), &format!("export /t {name}"));
    relay.run_with(&mut export, |_| match fs::metadata(&file) {
        Ok(written) if written.len() > 0 => Next::Kill,
        _ => Next::Continue,
    });
    let partial = fs::read_to_string(&file).expect("the file was written");
    assert!(partial.len() < whole.len() && whole.starts_with(&partial));
    assert!(!run_cli(&server, &["import", name, "/copy"]).status.success());
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[t, zookeeper]");

    stdout_of(&server, &["export", "-c", "/t", name]);
    assert!(fs::read_to_string(&file).expect("the file was written") == whole);
}

#[test]
fn a_killed_deleteall_leaves_the_end_of_the_subtree_and_can_be_repeated() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let tree = Shape::Siblings(1_000).create(&mut session, "/t");

    let relay = Relay::new(server.address());
    let mut deleteall = cli_at(&relay.connect_string(), "deleteall /t -b 2");
    relay.run_with(&mut deleteall, |_| match session.exists(&tree.paths()[1], NO_WATCH) {
        Ok(_) => Next::Continue,
        Err(_) => Next::Kill,
    });
    let found = stdout_of(&server, &["find", "/t"]);
    let remaining: Vec<String> = found.lines().skip(1).map(str::to_owned).collect();
    assert!(!remaining.is_empty() && tree.paths().ends_with(&remaining), "{found}");

    stdout_of(&server, &["deleteall", "/t"]);
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[zookeeper]");
}

#[test]
fn deleteall_continues_after_a_conflict_or_a_lost_reply_in_its_window() {
    let server = start(Settings::new());
    let address = server.address();
    let mut session = Session::open(address);
    for reply in [Reply::Deliver, Reply::Lose, Reply::LoseWithRequest] {
        Shape::Siblings(1_000).create(&mut session, "/t");
        // The first batch has been listed when it is sent.
        let proxy = start_proxy(address, opcode::MULTI, move || {
            let mut other = Session::open(address);
            other.delete("/t/child-000001", ANY_VERSION).expect("it exists");
            other
                .create("/t/child-000002/late", b"", PERSISTENT)
                .expect("it is new");
            reply
        });
        run(&mut cli_at(&proxy, "deleteall /t"), LIMIT).expect_success("deleteall");
        assert!(session.exists("/t", NO_WATCH).is_err());
    }
}

#[test]
fn deleteall_keeps_a_protected_znode_and_its_ancestors() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    KAFKA.create(&mut session, "/t");
    stdout_of(&server, &["setAcl", "/t/topic-00050/partitions/3", "world:anyone:r"]);

    assert_refused(&run_cli(&server, &["deleteall", "/t"]), "Failed to delete some node(s)");
    assert!(session.exists("/t/topic-00050/partitions/3/state", NO_WATCH).is_ok());
}

#[test]
#[ignore = "needs other programs"]
fn a_slow_walk_shows_its_progress_and_removes_it_before_a_result() {
    const CLEAR_LINE: &str = "\x1b[2K";
    let server = start(Settings::new());
    Shape::Siblings(3).create(&mut Session::open(server.address()), "/t");
    let on_terminal = |words: &str| {
        let proxy = start_proxy(server.address(), opcode::GET_CHILDREN, || {
            thread::sleep(SILENCE);
            Reply::Deliver
        });
        let line = format!("{} cli --server {proxy} {words}", binary().display());
        let mut script = needs::program("script");
        script.args(["-qec", &line, "/dev/null"]).env("TERM", "xterm");
        run(&mut script, LIMIT).expect_success(words).stdout
    };

    let screen = on_terminal("du /t");
    assert_contains(&screen, "read 1");
    let (before_result, _) = screen.split_once("/t/child-000000").expect("du prints each child");
    let (_, result) = before_result.rsplit_once(CLEAR_LINE).expect("the count is removed");
    assert!(result.split_whitespace().eq(["5", "1"]), "{screen:?}");

    assert!(!on_terminal("--json du /t").contains('\x1b'));
    let screen = on_terminal("deleteall /t");
    assert_contains(&screen, "read 1");
    assert_contains(&screen, "deleted 4");
}
