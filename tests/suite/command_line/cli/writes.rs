//! The commands that write many znodes stay near their floor of round trips, and can be repeated after they are killed.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::round_trips::{Counted, Relay, Shape, Tree, floor};
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode};

use super::walks::cli_at;
use super::{LIMIT, run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::interceptor::{Reply, start_proxy};
use crate::start;

/// A tree of several batches, which is too large to move in one transaction.
const SMALL_KAFKA: Shape = Shape::Kafka { topics: 24 };
const OPEN: &str = "world:anyone:cdrwa";
/// The ACL that gives all permissions to Bob, whose password is `pw`.
const BOB_ONLY: &str = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:cdrwa";
const AS_BOB: &str = "--auth digest:bob:pw";

/// Returns the exported lines of `tree`, with the same data and ACL entry in each znode.
fn lines(tree: &Tree, data: &str, acl: &str) -> String {
    let root_len = tree.paths()[0].len();
    let line = |path: &String| {
        format!(
            "{{\"path\":\"{}\",\"data\":\"{data}\",\"acl\":[\"{acl}\"]}}\n",
            &path[root_len..]
        )
    };
    tree.paths().iter().map(line).collect()
}

fn counted(server: &Server, line: &str, input: &str) -> Counted {
    let relay = Relay::new(server.address()).input(input);
    relay.run(&mut cli_at(&relay.connect_string(), line))
}

fn run_line(server: &Server, line: &str, input: &str) -> Finished {
    let words: Vec<&str> = line.split(' ').collect();
    run_with_input(server, &words, input.as_bytes())
}

/// Returns how many znodes below `root` Bob can read and have this data.
fn count_with(server: &Server, root: &str, data: &str) -> usize {
    let found = run_line(server, &format!("grep -l {data} {root} {AS_BOB}"), "");
    found.stdout.lines().count()
}

/// Runs each command on a tree of this shape, and checks its round trips and its result.
fn check_commands(server: &Server, shape: Shape) {
    let tree = shape.at("/t");
    let count = tree.znodes();
    let near_floor = |line: &str, input: &str, requests_per_znode: usize| {
        let counted = counted(server, line, input);
        counted
            .expect_near_floor(floor(tree.levels(), requests_per_znode * count))
            .stderr
    };

    let old = lines(&tree, "old", OPEN);
    assert_contains(&near_floor("import - /t", &old, 1), &format!("{count} created"));
    assert_contains(&near_floor("import - /t", &old, 2), &format!("{count} unchanged"));
    let new = lines(&tree, "new", OPEN);
    assert_contains(&near_floor("import -f - /t", &new, 3), &format!("{count} replaced"));

    near_floor("cp -r /t /copy", "", 4);
    near_floor("mv /copy /moved", "", 5);
    assert_eq!(stdout_of(server, &["diff", "/t", "/moved"]), "");
    near_floor("setAcl -R /moved world:anyone:cdr", "", 2);
    assert_eq!(run_cli(server, &["diff", "/t", "/moved"]).stdout.lines().count(), count);

    // Secret data needs staged ACLs, which are read and set again at the end.
    let secret = lines(&tree, "secret", BOB_ONLY);
    near_floor("import -f - /t", &secret, 6);
    assert_eq!(count_with(server, "/t", "secret"), count);

    let children_first: Vec<&str> = tree.paths().iter().rev().map(String::as_str).collect();
    near_floor(&format!("rm {AS_BOB} {}", children_first.join(" ")), "", 1);
    stdout_of(server, &["deleteall", "/moved"]);
    assert_eq!(stdout_of(server, &["ls", "/"]), "[zookeeper]");
}

#[test]
fn writes_of_wide_deep_and_uneven_trees_are_near_their_floor() {
    let server = start(Settings::new());
    for shape in Shape::ALL {
        check_commands(&server, shape);
    }
}

#[test]
#[ignore = "needs other programs"]
fn writes_on_zookeeper_are_near_their_floor() {
    let server = Server::start(&Kind::ZooKeeper395, Settings::new());
    check_commands(&server, Shape::Kafka { topics: 100 });
    check_counters(&server);
}

/// Imports many queues whose counters are ahead of their children. Every second one is a container.
fn check_counters(server: &Server) {
    const QUEUES: usize = 300;
    let mut input = String::new();
    for number in 0..QUEUES {
        let kind = ["", r#","kind":"container""#][number % 2];
        input += &format!("{{\"path\":\"/q{number}\",\"next_sequence\":8{kind}}}\n");
        input += &format!("{{\"path\":\"/q{number}/0000000007\"}}\n");
    }
    counted(server, "import - /queues", &input).expect_near_floor(floor(3, 4 * QUEUES));

    for queue in ["/queues/q298", "/queues/q299"] {
        let created = run_cli(server, &["create", "-s", &format!("{queue}/n")]);
        assert_contains(&created.stderr, "n0000000008");
    }
}

#[test]
fn the_counters_of_many_parents_are_restored_together() {
    check_counters(&start(Settings::new()));
}

/// Kills the command in `line` after each number of round trips, until it completes. `{}` in `line` stands for a new
/// root each time. `prepare` is called with that root before the command, and `check` after it.
fn kill_at_each_round_trip(server: &Server, line: &str, input: &str, prepare: impl Fn(&str), check: impl Fn(&str)) {
    for round_trips in 1.. {
        let root = format!("/r{round_trips}");
        prepare(&root);
        let relay = Relay::new(server.address()).input(input);
        let mut command = cli_at(&relay.connect_string(), &line.replace("{}", &root));
        let finished = relay.kill_after(round_trips, &mut command).finished;
        check(&root);
        if finished.status.signal().is_none() {
            finished.expect_success(line);
            return;
        }
    }
}

fn create(server: &Server, shape: Shape, root: &str) {
    shape.create(&mut Session::open(server.address()), root);
}

fn exists(session: &mut Session, path: &str) -> bool {
    session.exists(path, NO_WATCH).is_ok()
}

#[test]
fn a_killed_import_leaves_its_first_lines_and_can_be_repeated() {
    let server = start(Settings::new());
    let input = lines(&SMALL_KAFKA.at("/t"), "value", OPEN);
    let check = |root: &str| {
        let tree = SMALL_KAFKA.at(root);
        let found = run_cli(&server, &["find", root]).stdout;
        let count = found.lines().count();
        assert!(found.lines().eq(&tree.paths()[..count]), "{found}");

        let repeated = run_line(&server, &format!("import - {root}"), &input);
        let counts = format!("{} created, 0 replaced, {count} unchanged", tree.znodes() - count);
        assert_contains(&repeated.stderr, &counts);
    };
    kill_at_each_round_trip(&server, "import - {}", &input, |_| {}, check);
}

#[test]
fn a_killed_copy_can_be_repeated() {
    let server = start(Settings::new());
    create(&server, SMALL_KAFKA, "/t");
    let check = |root: &str| {
        stdout_of(&server, &["cp", "-r", "/t", root]);
        assert_eq!(stdout_of(&server, &["diff", "/t", root]), "");
    };
    kill_at_each_round_trip(&server, "cp -r /t {}", "", |_| {}, check);
}

#[test]
fn a_killed_move_leaves_each_znode_in_one_place_at_least() {
    let server = start(Settings::new());
    let check = |root: &str| {
        let tree = SMALL_KAFKA.at(root);
        let target = format!("/moved{root}");
        let remaining = count_with(&server, root, "value");
        if remaining < tree.znodes() {
            assert_eq!(count_with(&server, &target, "value"), tree.znodes(), "{root}");
        }

        if remaining > 0 {
            stdout_of(&server, &["mv", "-f", root, &target]);
        }
        assert!(!exists(&mut Session::open(server.address()), root));
        assert_eq!(count_with(&server, &target, "value"), tree.znodes(), "{root}");
    };
    let prepare = |root: &str| create(&server, SMALL_KAFKA, root);
    kill_at_each_round_trip(&server, "mv {} /moved{}", "", prepare, check);
}

#[test]
fn a_killed_overwrite_exposes_no_secret_and_can_be_repeated() {
    const SHAPE: Shape = Shape::Siblings(210);
    let server = start(Settings::new());
    let input = lines(&SHAPE.at("/t"), "secret", BOB_ONLY);
    let check = |root: &str| {
        let tree = SHAPE.at(root);
        let mut anonymous = Session::open(server.address());
        for path in tree.paths() {
            if let Ok((data, _)) = anonymous.get(path, NO_WATCH) {
                assert_eq!(data.as_deref(), Some(&b"value"[..]), "{path}");
            }
        }

        run_line(&server, &format!("import -f - {root} {AS_BOB}"), &input).expect_success(root);
        assert_eq!(count_with(&server, root, "secret"), tree.znodes());
        let acl = run_line(&server, &format!("getAcl {root}/child-000007 --json {AS_BOB}"), "");
        assert_contains(&acl.stdout, &format!("[\"{BOB_ONLY}\"]"));
    };
    let prepare = |root: &str| create(&server, SHAPE, root);
    kill_at_each_round_trip(&server, "import -f - {}", &input, prepare, check);
}

#[test]
fn a_killed_acl_change_has_changed_the_first_znodes() {
    let server = start(Settings::new());
    let check = |root: &str| {
        let mut session = Session::open(server.address());
        let is_changed = |path: &String| session.exists(path, NO_WATCH).expect("it is readable").aversion > 0;
        let changed: Vec<bool> = SMALL_KAFKA.at(root).paths().iter().map(is_changed).collect();
        assert!(changed.is_sorted_by(|earlier, later| earlier >= later), "{root}");
    };
    let prepare = |root: &str| create(&server, SMALL_KAFKA, root);
    kill_at_each_round_trip(&server, "setAcl -R {} world:anyone:r", "", prepare, check);
}

#[test]
fn an_import_writes_all_lines_before_the_one_that_fails() {
    let server = start(Settings::new().property("jute.maxbuffer", 100_000));
    let tree = Shape::Siblings(150).at("/t");
    let mut session = Session::open(server.address());
    session.create("/t", b"new", PERSISTENT).expect("the znode is new");
    session
        .create(&tree.paths()[50], b"old", PERSISTENT)
        .expect("the znode is new");
    let input = lines(&tree, "new", OPEN);
    assert_refused(&run_line(&server, "import - /t", &input), "child-000049 already exists");
    assert_eq!(count_with(&server, "/t", "new"), 50);

    // The server closes the connection on the oversized line, and may drop the lines just before it too.
    let oversized = format!("{{\"path\":\"/big\",\"data\":\"{}\"}}\n", "x".repeat(200_000));
    let refused = run_line(&server, "import -f - /t", &format!("{input}{oversized}"));
    assert_refused(&refused, "/t/big");
    assert_eq!(count_with(&server, "/t", "new"), tree.znodes());
}

/// Another client writes between the comparison and the overwrite, so the version that was read no longer matches.
#[test]
fn a_znode_that_changes_after_its_comparison_is_compared_again() {
    let server = start(Settings::new());
    let address = server.address();
    let tree = Shape::Siblings(3).create(&mut Session::open(address), "/t");
    let proxy = start_proxy(address, opcode::SET_DATA, move || {
        let mut session = Session::open(address);
        session
            .set("/t/child-000000", b"other", ANY_VERSION)
            .expect("it exists");
        session.set("/t/child-000001", b"new", ANY_VERSION).expect("it exists");
        session.delete("/t/child-000002", ANY_VERSION).expect("it exists");
        Reply::Deliver
    });

    let file = server.directory().join("new.jsonl");
    fs::write(&file, lines(&tree, "new", OPEN)).expect("the test owns the directory");
    let mut command = cli_at(&proxy, &format!("import -f {} /t", file.display()));
    run(&mut command, LIMIT).expect_success("import");
    assert_eq!(count_with(&server, "/t", "new"), tree.znodes());
    let stat = Session::open(address).exists("/t/child-000001", NO_WATCH);
    assert_eq!(stat.expect("it exists").version, 1, "it was not written twice");
}

/// All overwrites of a batch were sent before its creates, so a refused create did not protect the later lines.
#[test]
fn a_refused_create_stops_the_overwrites_of_later_lines() {
    let server = start(Settings::new());
    let tree = Shape::Siblings(150).create(&mut Session::open(server.address()), "/t");
    stdout_of(&server, &["setAcl", "/t", "world:anyone:r"]);
    let all = lines(&tree, "new", OPEN);
    let (_, children) = all.split_once('\n').expect("the root has a line");
    let root = r#"{"path":"","data":"value","acl":["world:anyone:r"]}"#;
    let input = format!("{root}\n{{\"path\":\"/a\"}}\n{children}");

    let refused = run_line(&server, "import -f - /t", &input);
    assert_refused(&refused, "Insufficient permission : /t/a");
    assert_contains(&refused.stderr, "later lines that were already sent");
    assert_eq!(count_with(&server, "/t", "value"), tree.znodes());
}

#[test]
fn a_parent_gets_its_new_acl_before_its_children_are_created() {
    let server = start(Settings::new());
    stdout_of(&server, &["create", "/t", "old", "world:anyone:rwa"]);
    let tree = Shape::Siblings(3).at("/t");
    run_line(&server, "import -f - /t", &lines(&tree, "new", OPEN)).expect_success("import");
    assert_eq!(count_with(&server, "/t", "new"), tree.znodes());
}

/// A batch was sent without a comparison whenever the previous one had ended with a new znode.
#[test]
fn a_conflict_in_a_later_batch_stops_an_import() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    for path in ["/t", "/t/z"] {
        session.create(path, b"value", PERSISTENT).expect("the znode is new");
    }
    let tree = Shape::Siblings(250).at("/t");
    let input = lines(&tree, "value", OPEN) + "{\"path\":\"/z\"}\n{\"path\":\"/z/child\"}\n";

    assert_refused(&run_line(&server, "import - /t", &input), "/t/z already exists");
    assert!(exists(&mut session, "/t/child-000249"));
    assert!(!exists(&mut session, "/t/z/child"));
}

/// `deleteall` sent a full window at once, and so deleted almost everything although its first batch was refused.
#[test]
fn no_more_batches_follow_a_refused_deletion_than_precede_it() {
    const BATCH_LEN: usize = 100;
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    for batches_before in [0, 2] {
        let root = format!("/t{batches_before}");
        let tree = Shape::Siblings(1_500).create(&mut session, &root);
        let protected = &tree.paths()[1 + batches_before * BATCH_LEN];
        stdout_of(&server, &["create", &format!("{protected}/child")]);
        stdout_of(&server, &["setAcl", protected, "world:anyone:cr"]);

        assert_refused(
            &run_cli(&server, &["deleteall", &root]),
            "Failed to delete some node(s)",
        );
        let deleted = tree.znodes() - count_with(&server, &root, "value");
        assert_eq!(deleted, 2 * batches_before * BATCH_LEN);
    }
}

/// `rm` reported every deletion that was in flight, although the znodes were gone.
#[test]
fn after_a_lost_connection_rm_reports_only_the_znodes_that_remain() {
    let server = start(Settings::new());
    let address = server.address();
    let tree = Shape::Siblings(50).create(&mut Session::open(address), "/t");
    let applied = tree.paths()[2..].to_vec();
    let proxy = start_proxy(address, opcode::DELETE, move || {
        let mut session = Session::open(address);
        for path in &applied {
            session.delete(path, ANY_VERSION).expect("it exists");
        }
        Reply::LoseWithRequest
    });

    let line = format!("rm -f {}", tree.paths()[1..].join(" "));
    let refused = run(&mut cli_at(&proxy, &line), LIMIT);
    assert_refused(&refused, "/t/child-000000: the connection was lost");
    assert_eq!(refused.stderr.matches("/t/child-").count(), 1, "{}", refused.stderr);
}
