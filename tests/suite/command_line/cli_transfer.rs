//! `cli mv`, `cp`, `export` and `import` lose nothing, and exit with 0 only if they did everything.
//!
//! A proxy holds back one request of the command while another client writes, so that no race depends on timing.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use support::client::Session;
use support::command::{Finished, run, run_with_stdin};
use support::ensemble::dump::Dump;
use support::server::{Server, Settings};
use support::wire::{Writer, frame, opcode};

use crate::command_line::commands::{binary, ringkeeper};
use crate::start;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// More nodes than one transaction moves.
const LARGE: usize = 520;
const EPHEMERAL: i32 = 1;

fn cli(server: &str, words: &[&str]) -> Finished {
    ringkeeper(&[&["cli", "--server", server], words].concat(), None)
}

#[track_caller]
fn refused(finished: &Finished, reason: &str) {
    assert!(
        finished.status.code() == Some(1) && finished.stderr.contains(reason),
        "{reason}: {finished:?}"
    );
}

/// Creates `root` with the children `n000`, `n001` and so on.
fn fill(session: &mut Session, root: &str, children: usize) {
    for path in [root.to_owned()]
        .into_iter()
        .chain((0..children).map(|number| format!("{root}/n{number:03}")))
    {
        session.send(
            opcode::CREATE,
            &Writer::new()
                .string(&path)
                .buffer(Some(b"old"))
                .open_acl()
                .int(0)
                .done(),
        );
    }
    for _ in 0..=children {
        drop(session.receive_reply().expect("the server answers"));
    }
}

fn count(session: &mut Session, root: &str) -> Option<usize> {
    session.children(root, false).ok().map(|children| children.len())
}

/// Runs before the held request is forwarded. Returns whether the proxy should drop the reply.
type Hook = Box<dyn FnOnce() -> bool + Send>;

/// Starts a proxy that calls `hook` before it forwards the first request with this opcode.
fn proxy(server: SocketAddr, op: i32, hook: impl FnOnce() -> bool + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let hook = Arc::new(Mutex::new(Some(Box::new(hook) as Hook)));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let hook = Arc::clone(&hook);
            thread::spawn(move || forward(client, server, op, &hook));
        }
    });
    address
}

fn forward(mut client: TcpStream, server: SocketAddr, op: i32, hook: &Mutex<Option<Hook>>) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    let mut replies = server.try_clone()?;
    let mut back = client.try_clone()?;
    thread::spawn(move || (io::copy(&mut replies, &mut back), back.shutdown(Shutdown::Both)));
    loop {
        let mut len = [0; 4];
        client.read_exact(&mut len)?;
        let mut request = vec![0; u32::from_be_bytes(len) as usize];
        client.read_exact(&mut request)?;
        let held = (request[4..8] == op.to_be_bytes()).then(|| hook.lock().expect("no hook panics").take());
        if held.flatten().is_some_and(|hook| hook()) {
            client.shutdown(Shutdown::Both)?;
        }
        server.write_all(&frame(&request))?;
    }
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
    let alias = proxy(server.address(), opcode::RECONFIG, || false);
    let chroot = format!("{here}/app");
    let before = dump(&server);
    for (connect, words) in [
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
    ] {
        refused(&cli(connect, &words), "choose another target");
    }
    refused(&cli(&here, &["mv", "/app/n001", "/x", "/y"]), "too many arguments");
    refused(&cli(&here, &["mv", "/", &format!("{alias}/all")]), "cannot move /");
    refused(&cli(&here, &["cp", "/none", "/x/y"]), "Node does not exist: /none");
    assert_eq!(dump(&server).difference(&before), None);
    cli(&here, &["mv", "/app", &format!("{alias}/apple")]).expect_success("a sibling with a longer name");
    assert_eq!(
        (count(&mut session, "/app"), count(&mut session, "/apple")),
        (None, Some(2))
    );
}

/// The original and the copy have the same metadata in every znode.
#[test]
fn a_copy_of_an_ensemble_is_another_ensemble() {
    let mut original = start(Settings::new());
    fill(&mut Session::open(original.address()), "/app", 2);
    original.terminate();
    let mut copy = Server::prepare(original.kind(), Settings::new());
    let files = original.directory().join("exported").display().to_string();
    ringkeeper(&["export", &original.config_path().display().to_string(), &files], None).expect_success("export");
    let zoo_cfg = copy.directory().join("import.cfg");
    fs::write(
        &zoo_cfg,
        format!("dataDir={}\nclientPort=1\n", copy.data_dir().display()),
    )
    .expect("it is ours");
    ringkeeper(&["import", &files], Some(&zoo_cfg)).expect_success("import");
    original.restart();
    copy.restart();
    let mut session = Session::open(original.address());
    session.delete("/app/n001", -1).expect("it exists");
    cli(
        &copy.connect_string(),
        &["mv", "/app", &format!("{}/app", original.connect_string())],
    )
    .expect_success("mv");
    assert_eq!(
        (
            count(&mut session, "/app"),
            count(&mut Session::open(copy.address()), "/app")
        ),
        (Some(2), None)
    );
}

/// A write to a znode that the command has already read. Returns the path of the changed or created znode.
type Change = fn(&mut Session, &str) -> String;

fn set(session: &mut Session, path: &str) -> String {
    session.set(path, b"new", -1).expect("it is still there");
    path.to_owned()
}

fn add_child(session: &mut Session, path: &str) -> String {
    session
        .create(&format!("{path}/late"), b"new", 0)
        .expect("its parent is still there")
}

fn recreate(session: &mut Session, path: &str) -> String {
    session.delete(path, -1).expect("it is still there");
    session.create(path, b"new", 0).expect("it was deleted")
}

fn set_acl(session: &mut Session, path: &str) -> String {
    let read_only = Writer::new()
        .string(path)
        .int(1)
        .int(1)
        .string("world")
        .string("anyone")
        .int(-1);
    session
        .call(opcode::SET_ACL, &read_only.done())
        .expect("it is still there");
    path.to_owned()
}

#[test]
fn a_concurrent_write_survives_a_move_and_fails_it() {
    let server = start(Settings::new());
    let address = server.address();
    let mut session = Session::open(server.address());
    // The first create starts the copy. The first multi starts the deletes, which reach `n000` last.
    let cases: [(usize, i32, Change); 9] = [
        (3, opcode::MULTI, set),
        (3, opcode::MULTI, add_child),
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
        let (sender, changed) = std::sync::mpsc::channel();
        let through = proxy(address, op, move || {
            sender.send(change(&mut Session::open(address), &victim)).is_err()
        });
        refused(
            &cli(&through, &["mv", &from, &to]),
            &format!("another client changed {from}/n000"),
        );
        let changed = changed.try_recv().expect("the hook has run");
        let (data, _) = session
            .get(&changed, false)
            .expect("the changed node is still in the source");
        if op == opcode::CREATE || children < LARGE {
            assert_eq!(
                count(&mut session, &from),
                Some(children),
                "case {number}: nothing was deleted"
            );
        }
        cli(&server.connect_string(), &["mv", "-f", &from, &to]).expect_success("the advised command");
        assert_eq!(
            session.get(&changed.replace(&from, &to), false).map(|node| node.0),
            Ok(data),
            "case {number}"
        );
        assert_eq!(
            (count(&mut session, &from), count(&mut session, &to)),
            (None, Some(children)),
            "case {number}"
        );
    }
}

#[test]
fn a_move_continues_after_a_lost_reply() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    fill(&mut session, "/a", LARGE);
    for (op, from, to) in [(opcode::MULTI, "/a", "/b"), (opcode::CREATE, "/b", "/c")] {
        cli(&proxy(server.address(), op, || true), &["mv", from, to]).expect_success("mv");
        assert_eq!(
            (count(&mut session, from), count(&mut session, to)),
            (None, Some(LARGE))
        );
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
    let is_refused = |session: &mut Session, reason: &str| {
        refused(&cli(&here, &["mv", "-f", "/app", &there]), reason);
        assert_eq!(count(session, "/app"), Some(LARGE + 1), "{reason}");
        session.delete("/app/z", -1).expect("it is still there");
    };
    session.create("/app/z", b"", EPHEMERAL).expect("it is new");
    is_refused(&mut session, "/app/z is ephemeral");
    cli(&here, &["create", "/app/z", "secret", "digest:bob:hash=:cdrwa"]).expect_success("create");
    is_refused(&mut session, "Insufficient permission : /app/z");
    session.create("/app/z", &vec![0; 200_000], 0).expect("it is new");
    is_refused(&mut session, "jute.maxbuffer");
    session.create("/app/z", b"", 0).expect("it is new");
    theirs.create("/app/z", b"", EPHEMERAL).expect("it is new");
    is_refused(&mut session, "already exists as an ephemeral node");
}

#[test]
fn a_move_ends_when_the_other_ensemble_stops_answering() {
    let server = start(Settings::new());
    let other = start(Settings::new());
    let mut session = Session::open(server.address());
    fill(&mut session, "/app", 2);
    let through = proxy(other.address(), opcode::CREATE, move || {
        drop(other);
        true
    });
    let finished = cli(&server.connect_string(), &["mv", "/app", &format!("{through}/app")]);
    assert_eq!(
        (finished.status.code(), count(&mut session, "/app")),
        (Some(1), Some(2)),
        "{finished:?}"
    );
}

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
    for (fields, reason) in [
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
    ] {
        fs::write(
            &file,
            format!("{{\"path\":\"\"}}\n{valid}{{\"path\":\"/bad\",{fields}}}\n"),
        )
        .expect("it is ours");
        refused(
            &cli(&here, &["import", &file.display().to_string(), "/x/y"]),
            &format!("line 152: {reason}"),
        );
    }
    let other = server.directory().join("other.jsonl");
    for (path, reason) in [
        ("/n7", "duplicate path"),
        ("/no/parent", "/x/no does not exist"),
        ("", "must come first"),
    ] {
        fs::write(&other, format!("{valid}{{\"path\":\"{path}\"}}\n")).expect("it is ours");
        refused(&cli(&here, &["import", &other.display().to_string(), "/x"]), reason);
    }
    let mut piped = Command::new(binary());
    piped.args(["cli", "--server", &here, "import", "-", "/x/y"]);
    refused(
        &run_with_stdin(&mut piped, fs::File::open(&file).expect("it was written"), LIMIT),
        "line 152",
    );
    refused(&run(piped.stdin(Stdio::null()), LIMIT), "contains no nodes");
    refused(&cli(&here, &["export", "/none"]), "Node does not exist: /none");
    assert_eq!(dump(&server).difference(&before), None);
}

#[test]
fn import_reads_a_byte_order_mark_a_comma_in_an_id_and_a_file_without_its_top_node() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let file = server.directory().join("nodes.jsonl");
    let line = r#"{"acl":["world:anyone:ra","x509:CN=bob,OU=Ops:rw"],"data":"x","path":"/a"}"#;
    fs::write(&file, format!("\u{feff}{line}\r\n")).expect("it is ours");
    let mut piped = Command::new(binary());
    piped.args(["cli", "--server", &here, "import", "-", "/top"]);
    run_with_stdin(&mut piped, fs::File::open(&file).expect("it was written"), LIMIT).expect_success("import");
    assert_eq!(cli(&here, &["export", "/top"]).stdout.lines().nth(1), Some(line));
}

/// The input arrives later than the five seconds after which a command gives up on a server.
#[test]
fn import_waits_for_a_slow_pipe() {
    let server = start(Settings::new());
    let script = r#"(sleep 6; echo '{"path":""}') | "$0" cli --server "$1" import - /slow"#;
    run(
        Command::new("sh")
            .args(["-c", script])
            .arg(binary())
            .arg(server.connect_string()),
        LIMIT,
    )
    .expect_success("import");
    assert_eq!(count(&mut Session::open(server.address()), "/slow"), Some(0));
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
    fs::write(&file, format!("{line}\n{{\"path\":\"/a\"}}\n")).expect("it is ours");
    let name = file.display().to_string();
    refused(
        &cli(&here, &["import", &name, "/"]),
        "/ already exists with different data",
    );
    cli(&here, &["import", "-f", &name, "/"]).expect_success("import");
    refused(
        &cli(&here, &["cp", "-r", "/", &there]),
        "/ already exists with different data",
    );
    cli(&here, &["cp", "-rf", "/", &there]).expect_success("cp");
    let exported = cli(&there, &["export", "/"]).stdout;
    assert!(
        exported.starts_with(line) && exported.contains(r#""path":"/a""#),
        "{exported}"
    );
}

#[test]
fn a_refused_move_creates_no_ancestors() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let mut session = Session::open(server.address());
    fill(&mut session, "/kept", 1);
    set_acl(&mut session, "/kept");
    refused(
        &cli(&here, &["mv", "/kept/n000", "/deep/er/a"]),
        "Insufficient permission : /kept/n000",
    );
    assert_eq!(count(&mut session, "/deep"), None);
    fill(&mut session, "/free", 1);
    cli(&here, &["mv", "/free", "/deep/er/a"]).expect_success("mv");
    assert_eq!(count(&mut session, "/deep/er/a"), Some(1));
}
