//! `cli mv`, `cp`, `export` and `import` lose nothing, and exit with 0 only if they did everything.
//!
//! A proxy holds back one request of the command while another client writes, so that no race depends on timing.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use client::perms;
use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run, run_with_stdin};
use support::ensemble::dump::Dump;
use support::server::{Server, Settings};
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{ANY_VERSION, Writer, opcode, record};

use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::{binary, ringkeeper};
use crate::command_line::exit_code;
use crate::command_line::interceptor::{Reply, start_proxy};
use crate::start;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// A number of children that one transaction can move.
const SMALL: usize = 3;
/// A number of children that needs several transactions to move.
const LARGE: usize = 520;

fn cli(server: &str, words: &[&str]) -> Finished {
    ringkeeper(&[&["cli", "--server", server], words].concat(), None)
}

/// Creates `root` with the children `n000`, `n001` and so on.
fn fill(session: &mut Session, root: &str, children: usize) {
    session.send(opcode::CREATE, &record::create(root, b"old", PERSISTENT));
    for number in 0..children {
        let path = format!("{root}/n{number:03}");
        session.send(opcode::CREATE, &record::create(&path, b"old", PERSISTENT));
    }
    for _ in 0..=children {
        session.receive_reply().expect("the server answers");
    }
}

/// Returns the number of children of `root`, or `None` if it does not exist.
fn child_count(session: &mut Session, root: &str) -> Option<usize> {
    session.children(root, NO_WATCH).ok().map(|children| children.len())
}

fn dump(server: &Server) -> Dump {
    Dump::of(&mut Session::open(server.address())).expect("the server answers")
}

/// `mv /app HOST:PORT/app` used to find every znode already in place, and then deleted the subtree.
#[test]
fn overlapping_subtrees_are_refused_under_any_name() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let mut session = Session::open(server.address());
    fill(&mut session, "/app", 2);
    fill(&mut session, "/app/n000/n000", 0);

    // The command sends no reconfig, so this proxy is only another address of the server.
    let alias = start_proxy(server.address(), opcode::RECONFIG, || Reply::Deliver);
    let chroot = format!("{here}/app");
    let before = dump(&server);

    // Each case has the connect string for `--server`, and a command whose source and target overlap.
    let cases = [
        (&here, ["mv", "-r", "/app", &format!("{here}/app")]),
        (&here, ["mv", "-r", "/app", &format!("{alias}/app")]),
        (
            &here,
            ["mv", "-f", &format!("{alias}/app"), &format!("{here}/app/n001/below")],
        ),
        (&chroot, ["mv", "-f", "/", &format!("{alias}/app")]),
        (&here, ["mv", "-f", "/app/n000", &format!("{alias}/app")]),
        (&here, ["mv", "-f", "/app/n000", "/app"]),
        (&here, ["cp", "-r", "/app", &format!("{alias}/app/n001/below")]),
        (&here, ["cp", "-rf", "/app/n000", "/app"]),
    ];
    for (connect, words) in cases {
        assert_refused(&cli(connect, &words), "choose another target");
    }

    assert_refused(&cli(&here, &["mv", "/app/n001", "/x", "/y"]), "too many arguments");
    assert_refused(&cli(&here, &["mv", "/", &format!("{alias}/all")]), "cannot move /");
    assert_refused(&cli(&here, &["cp", "/none", "/x/y"]), "Node does not exist: /none");
    assert_eq!(dump(&server).difference(&before), None);

    cli(&here, &["mv", "/app", &format!("{alias}/apple")]).expect_success("a sibling with a longer name");
    assert_eq!(child_count(&mut session, "/app"), None);
    assert_eq!(child_count(&mut session, "/apple"), Some(2));
}

/// The original and the copy have the same metadata in every znode. `mv` must still recognize them as different
/// ensembles, and must not refuse the move as one between overlapping subtrees.
#[test]
fn a_copy_of_an_ensemble_is_another_ensemble() {
    let mut original = start(Settings::new());
    fill(&mut Session::open(original.address()), "/app", 2);
    original.terminate();

    let mut copy = Server::prepare(original.kind(), Settings::new());
    let files = original.directory().join("exported").display().to_string();
    ringkeeper(&["export", &original.config_path().display().to_string(), &files], None).expect_success("export");

    let zoo_cfg = copy.directory().join("import.cfg");
    let text = format!("dataDir={}\nclientPort=1\n", copy.data_dir().display());
    fs::write(&zoo_cfg, text).expect("the test owns the directory");
    ringkeeper(&["import", &files], Some(&zoo_cfg)).expect_success("import");

    original.restart();
    copy.restart();

    let mut session = Session::open(original.address());
    session.delete("/app/n001", ANY_VERSION).expect("it exists");

    let target = format!("{}/app", original.connect_string());
    cli(&copy.connect_string(), &["mv", "/app", &target]).expect_success("mv");
    assert_eq!(child_count(&mut session, "/app"), Some(2));
    assert_eq!(child_count(&mut Session::open(copy.address()), "/app"), None);
}

/// A write to a znode that the command has already read. Returns the path of the changed or created znode.
type Change = fn(&mut Session, &str) -> String;

fn set(session: &mut Session, path: &str) -> String {
    session.set(path, b"new", ANY_VERSION).expect("the znode still exists");
    path.to_owned()
}

fn add_child(session: &mut Session, path: &str) -> String {
    session
        .create(&format!("{path}/late"), b"new", PERSISTENT)
        .expect("its parent is still there")
}

fn recreate(session: &mut Session, path: &str) -> String {
    session.delete(path, ANY_VERSION).expect("the znode still exists");
    session.create(path, b"new", PERSISTENT).expect("it was deleted")
}

fn set_acl(session: &mut Session, path: &str) -> String {
    let read_only = Writer::new()
        .string(path)
        .int(1) // The number of ACL entries.
        .int(perms::READ)
        .string("world")
        .string("anyone")
        .int(ANY_VERSION);
    session
        .call(opcode::SET_ACL, &read_only.done())
        .expect("the znode still exists");
    path.to_owned()
}

#[test]
fn a_concurrent_write_survives_a_move_and_fails_it() {
    let server = start(Settings::new());
    let address = server.address();
    let mut session = Session::open(server.address());

    // Each case has the number of children, the opcode before which another client writes to `n000`, and that write.
    // The command's first create starts the copy. Its first multi starts the deletes, which reach `n000` last.
    let cases: [(usize, i32, Change); 9] = [
        (SMALL, opcode::MULTI, set),
        (SMALL, opcode::MULTI, add_child),
        (LARGE, opcode::CREATE, set),
        (LARGE, opcode::CREATE, add_child),
        (LARGE, opcode::CREATE, set_acl),
        (LARGE, opcode::MULTI, set),
        (LARGE, opcode::MULTI, add_child),
        (LARGE, opcode::MULTI, recreate),
        (LARGE, opcode::MULTI, set_acl),
    ];
    for (number, (children, op, change)) in cases.into_iter().enumerate() {
        let from = format!("/from{number}");
        let to = format!("/to{number}");
        fill(&mut session, &from, children);

        let victim = format!("{from}/n000");
        let (sender, changed_path) = std::sync::mpsc::channel();
        let proxy_address = start_proxy(address, op, move || {
            let path = change(&mut Session::open(address), &victim);
            sender.send(path).expect("the test waits for the command");
            Reply::Deliver
        });

        let refused = cli(&proxy_address, &["mv", &from, &to]);
        assert_refused(&refused, &format!("another client changed {from}/n000"));

        let changed = changed_path.try_recv().expect("the hook has run");
        let (data, _) = session
            .get(&changed, NO_WATCH)
            .expect("the changed node is still in the source");
        let fails_before_any_delete = op == opcode::CREATE || children == SMALL;
        if fails_before_any_delete {
            assert_eq!(child_count(&mut session, &from), Some(children), "case {number}");
        }

        cli(&server.connect_string(), &["mv", "-f", &from, &to]).expect_success("the advised command");
        let moved = session.get(&changed.replace(&from, &to), NO_WATCH);
        assert_eq!(moved.map(|(data, _)| data), Ok(data), "case {number}");
        assert_eq!(child_count(&mut session, &from), None, "case {number}");
        assert_eq!(child_count(&mut session, &to), Some(children), "case {number}");
    }
}

#[test]
fn a_move_continues_after_a_lost_reply() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    fill(&mut session, "/a", LARGE);

    for (op, from, to) in [(opcode::MULTI, "/a", "/b"), (opcode::CREATE, "/b", "/c")] {
        let proxy_address = start_proxy(server.address(), op, || Reply::Lose);
        cli(&proxy_address, &["mv", from, to]).expect_success("mv");
        assert_eq!(child_count(&mut session, from), None);
        assert_eq!(child_count(&mut session, to), Some(LARGE));
    }
}

#[test]
fn a_node_that_cannot_be_copied_stops_a_move_before_any_delete() {
    let server = start(Settings::new());
    let other = start(Settings::new().property("jute.maxbuffer", 100_000));
    let mut session = Session::open(server.address());
    let mut theirs = Session::open(other.address());
    let here = server.connect_string();
    let there = format!("{}/app", other.connect_string());
    fill(&mut session, "/app", LARGE);

    let assert_move_refused = |session: &mut Session, reason: &str| {
        assert_refused(&cli(&here, &["mv", "-f", "/app", &there]), reason);
        assert_eq!(child_count(session, "/app"), Some(LARGE + 1), "{reason}");
        session.delete("/app/z", ANY_VERSION).expect("the znode still exists");
    };

    session.create("/app/z", b"", EPHEMERAL).expect("the znode is new");
    assert_move_refused(&mut session, "/app/z is ephemeral");

    cli(&here, &["create", "/app/z", "secret", "digest:bob:hash=:cdrwa"]).expect_success("create");
    assert_move_refused(&mut session, "Insufficient permission : /app/z");

    session
        .create("/app/z", &vec![0; 200_000], PERSISTENT)
        .expect("the znode is new");
    assert_move_refused(&mut session, "jute.maxbuffer");

    session.create("/app/z", b"", PERSISTENT).expect("the znode is new");
    theirs.create("/app/z", b"", EPHEMERAL).expect("the znode is new");
    assert_move_refused(&mut session, "already exists as an ephemeral node");
}

#[test]
fn a_move_ends_when_the_other_ensemble_stops_answering() {
    let server = start(Settings::new());
    let other = start(Settings::new());
    let mut session = Session::open(server.address());
    fill(&mut session, "/app", 2);

    let proxy_address = start_proxy(other.address(), opcode::CREATE, move || {
        drop(other);
        Reply::Lose
    });

    let finished = cli(
        &server.connect_string(),
        &["mv", "/app", &format!("{proxy_address}/app")],
    );
    assert_eq!(finished.status.code(), Some(exit_code::FAILURE), "{finished:?}");
    assert_eq!(child_count(&mut session, "/app"), Some(2), "{finished:?}");
}

/// Fields of an exported znode that `import` refuses, each with the start of the reason.
const BAD_FIELDS: [(&str, &str); 9] = [
    (r#""ACL":["world:anyone:r"]"#, r#"unknown key "ACL""#),
    (
        r#""acl":["world:anyone:r"],"acl":["world:anyone:cdrwa"]"#,
        r#"duplicate key "acl""#,
    ),
    (
        r#""acl":[{"scheme":"world","id":"anyone","perms":"r"}]"#,
        r#""acl" must be"#,
    ),
    (r#""acl":null"#, r#""acl" must be"#),
    (r#""acl":[]"#, r#""acl" must be"#),
    (r#""data":{"text":"x"}"#, r#""data" must be"#),
    (r#""ttl_ms":"60""#, r#""ttl_ms" must be"#),
    (r#""kind":true"#, r#""kind" must be"#),
    (r#""kind":"container","ttl_ms":60"#, r#""kind" and "ttl_ms""#),
];

/// A misspelled `acl` key used to create a znode with the open ACL.
#[test]
fn import_refuses_a_bad_line_before_it_changes_anything() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let file = server.directory().join("nodes.jsonl");
    let valid: String = (0..150)
        .map(|number| format!("{{\"path\":\"/n{number}\"}}\n"))
        .collect();
    let before = dump(&server);

    // The bad line follows the top node and the 150 valid lines.
    for (fields, reason) in BAD_FIELDS {
        let text = format!("{{\"path\":\"\"}}\n{valid}{{\"path\":\"/bad\",{fields}}}\n");
        fs::write(&file, text).expect("the test owns the directory");
        let refused = cli(&here, &["import", &file.display().to_string(), "/x/y"]);
        assert_refused(&refused, &format!("line 152: {reason}"));
    }

    let other = server.directory().join("other.jsonl");
    let cases = [
        ("/n7", "duplicate path"),
        ("/no/parent", "/x/no does not exist"),
        ("", "must come first"),
    ];
    for (path, reason) in cases {
        fs::write(&other, format!("{valid}{{\"path\":\"{path}\"}}\n")).expect("the test owns the directory");
        assert_refused(&cli(&here, &["import", &other.display().to_string(), "/x"]), reason);
    }

    let mut piped = Command::new(binary());
    piped.args(["cli", "--server", &here, "import", "-", "/x/y"]);
    let input = fs::File::open(&file).expect("the file was written");
    assert_refused(&run_with_stdin(&mut piped, input, LIMIT), "line 152");
    assert_refused(&run(piped.stdin(Stdio::null()), LIMIT), "contains no nodes");
    assert_refused(&cli(&here, &["export", "/none"]), "Node does not exist: /none");
    assert_eq!(dump(&server).difference(&before), None);
}

#[test]
fn import_reads_a_byte_order_mark_a_comma_in_an_id_and_a_file_without_its_top_node() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let file = server.directory().join("nodes.jsonl");
    let line = r#"{"acl":["world:anyone:ra","x509:CN=bob,OU=Ops:rw"],"data":"x","path":"/a"}"#;
    fs::write(&file, format!("\u{feff}{line}\r\n")).expect("the test owns the directory");

    let mut piped = Command::new(binary());
    piped.args(["cli", "--server", &here, "import", "-", "/top"]);
    run_with_stdin(&mut piped, fs::File::open(&file).expect("the file was written"), LIMIT).expect_success("import");
    let exported = cli(&here, &["export", "/top"]).stdout.replace(r#""last":true,"#, "");
    assert_eq!(exported.lines().nth(1), Some(line));
}

/// The input arrives later than the five seconds after which a command gives up on a server.
#[test]
fn import_waits_for_a_slow_pipe() {
    let server = start(Settings::new());
    let script = r#"(sleep 6; echo '{"path":""}') | "$0" cli --server "$1" import - /slow"#;
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(binary()).arg(server.connect_string());
    run(&mut command, LIMIT).expect_success("import");
    assert_eq!(child_count(&mut Session::open(server.address()), "/slow"), Some(0));
}

/// An import into `/` used to ignore the line for the root, which left it with the open ACL.
#[test]
fn the_root_is_compared_and_overwritten_like_any_other_node() {
    let server = start(Settings::new());
    let other = start(Settings::new());
    let here = server.connect_string();
    let there = other.connect_string();

    let file = server.directory().join("root.jsonl");
    let line = r#"{"acl":["world:anyone:cdra"],"data":"top","path":""}"#;
    fs::write(&file, format!("{line}\n{{\"path\":\"/a\"}}\n")).expect("the test owns the directory");
    let name = file.display().to_string();
    let refused = cli(&here, &["import", &name, "/"]);
    assert_refused(&refused, "/ already exists with different data");
    cli(&here, &["import", "-f", &name, "/"]).expect_success("import");

    let refused = cli(&here, &["cp", "-r", "/", &there]);
    assert_refused(&refused, "/ already exists with different data");
    cli(&here, &["cp", "-rf", "/", &there]).expect_success("cp");
    let exported = cli(&there, &["export", "/"]).stdout.replace(r#""first":true,"#, "");
    assert!(exported.starts_with(line), "{exported}");
    assert_contains(&exported, r#""path":"/a""#);
}

#[test]
fn a_refused_move_creates_no_ancestors() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let mut session = Session::open(server.address());
    fill(&mut session, "/kept", 1);
    set_acl(&mut session, "/kept");

    let refused = cli(&here, &["mv", "/kept/n000", "/deep/er/a"]);
    assert_refused(&refused, "Insufficient permission : /kept/n000");
    assert_eq!(child_count(&mut session, "/deep"), None);

    fill(&mut session, "/free", 1);
    cli(&here, &["mv", "/free", "/deep/er/a"]).expect_success("mv");
    assert_eq!(child_count(&mut session, "/deep/er/a"), Some(1));
}
