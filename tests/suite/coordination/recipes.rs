//! Ringkeeper's recipe commands together with Curator and kazoo. All three must exclude each other and agree on shared
//! state.

mod participant;

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{captured, kill, run};
use support::peers;
use support::server::{Server, Settings};
use support::wire::ANY_VERSION;
use support::wire::code::NO_NODE;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::opcode::{CREATE2, EXISTS, MULTI};

use self::participant::{Participant, Relay};
use crate::command_line::assertions::assert_contains;
use crate::command_line::exit_code;
use crate::start;

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// A Curator or kazoo process that executes one request per input line.
struct Peer {
    child: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Peer {
    fn start(mut command: Command) -> Peer {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("tests/setup installs the program");
        let requests = child.stdin.take().expect("the stream is a pipe");
        let answers = BufReader::new(child.stdout.take().expect("the stream is a pipe"));
        Peer {
            child,
            requests,
            answers,
        }
    }

    fn kazoo(server: &Server) -> Peer {
        let mut command = peers::python();
        command
            .arg(peers::sources().join("kazoo_recipes.py"))
            .arg(server.connect_string());
        Peer::start(command)
    }

    fn curator(server: &Server) -> Peer {
        let classes = peers::compile_java("CuratorRecipes.java");
        let mut command = peers::java(64, Some(&classes));
        command.arg("CuratorRecipes").arg(server.connect_string());
        Peer::start(command)
    }

    /// Sends a request and returns the reply in lower case, because Java and Python capitalize booleans differently.
    fn ask(&mut self, request: &str) -> String {
        writeln!(self.requests, "{request}").expect("the peer reads its input");
        let mut answer = String::new();
        self.answers.read_line(&mut answer).expect("it answers in text");
        assert!(!answer.is_empty(), "{request}: no answer");
        answer.trim().to_lowercase()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a `ringkeeper` command with these arguments and an optional shell script to run.
fn command(server: &Server, words: &str, script: Option<&str>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(words.split(' '))
        .args(["--server", &server.connect_string()])
        .stdin(Stdio::null())
        .stderr(captured());
    if let Some(script) = script {
        command.args(["--", "sh", "-c", script]);
    }
    command
}

fn stdout_of(server: &Server, words: &str) -> String {
    run(&mut command(server, words, None), LIMIT)
        .expect_success(words)
        .stdout
        .trim_end()
        .to_owned()
}

/// Runs a command and returns its exit code.
fn exit_code_of(server: &Server, words: &str, script: Option<&str>) -> Option<i32> {
    run(&mut command(server, words, script), LIMIT).status.code()
}

/// A `ringkeeper` command that holds a lock or another resource until it is dropped.
struct Holder {
    process: Child,
}

impl Holder {
    fn start(server: &Server, words: &str) -> Holder {
        let mut child = command(server, words, Some("echo held; exec sleep 1000"))
            .stdout(Stdio::piped())
            .spawn()
            .expect("the process runs");

        let mut output = BufReader::new(child.stdout.take().expect("the stream is a pipe"));
        let mut line = String::new();
        output.read_line(&mut line).expect("the command prints a line");
        assert_eq!(line.trim(), "held", "{words}");
        Holder { process: child }
    }

    /// Releases the resource cleanly, with SIGTERM.
    fn end(mut self) {
        let status = kill()
            .arg(self.process.id().to_string())
            .status()
            .expect("the shell runs");
        assert!(status.success());
        self.process.wait().expect("the process is our child");
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs other programs"]
fn semaphore_leases_are_shared_with_curator_and_kazoo() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    let mut kazoo = Peer::kazoo(&server);
    for (peer, path, flag) in [(&mut curator, "/s/curator", ""), (&mut kazoo, "/s/kazoo", " --kazoo")] {
        let words = format!("semaphore {path} --leases 1{flag}");
        assert_eq!(peer.ask(&format!("semaphore-take {path} 1")), "true");
        let code = exit_code_of(&server, &format!("{words} --timeout 0"), Some("exit 3"));
        assert_eq!(code, Some(exit_code::TIMED_OUT), "{path}");

        peer.ask("semaphore-release");
        let holder = Holder::start(&server, &words);
        assert_eq!(peer.ask(&format!("semaphore-take {path} 1")), "false", "{path}");

        holder.end();
        assert_eq!(peer.ask(&format!("semaphore-take {path} 1")), "true", "{path}");
    }
}

#[test]
#[ignore = "needs other programs"]
fn barriers_are_shared_with_curator_and_kazoo() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    let mut kazoo = Peer::kazoo(&server);
    for peer in [&mut curator, &mut kazoo] {
        peer.ask("barrier-close /b/one");
        let code = exit_code_of(&server, "barrier wait /b/one --timeout 0", None);
        assert_eq!(code, Some(exit_code::TIMED_OUT));

        stdout_of(&server, "barrier open /b/one");
        assert_eq!(peer.ask("barrier-wait /b/one"), "true");
        stdout_of(&server, "barrier close /b/one");
        assert_eq!(peer.ask("barrier-wait /b/one"), "false");

        peer.ask("barrier-open /b/one");
        stdout_of(&server, "barrier wait /b/one");
    }

    // The same znodes are used in every round.
    for round in 0..3 {
        pass_double_barrier(&server, &mut curator, &mut kazoo, round);
    }
}

/// Lets Curator, kazoo and two of our participants pass a double barrier together.
///
/// No participant leaves until all have entered, because the libraries can hang otherwise, even without ours. Curator
/// and kazoo can both miss the complete group if others have already left. kazoo can also wait forever for a `ready`
/// that Curator creates after kazoo has deleted it.
fn pass_double_barrier(server: &Server, curator: &mut Peer, kazoo: &mut Peer, round: usize) {
    let start_ours = || Participant::start(server.address(), "/b/two --members 4");
    let mut ours = [start_ours(), start_ours()];

    thread::scope(|scope| {
        let kazoo = scope.spawn(|| kazoo.ask("double-enter /b/two 4"));
        assert_eq!(curator.ask("double-enter /b/two 4"), "true", "round {round}");
        assert_eq!(kazoo.join().expect("the peer answers"), "true", "round {round}");
    });
    for participant in &mut ours {
        assert!(participant.enters(), "round {round}");
    }

    thread::scope(|scope| {
        let ours = ours.map(|participant| scope.spawn(|| participant.leave()));
        let kazoo = scope.spawn(|| kazoo.ask("double-leave"));
        assert_eq!(curator.ask("double-leave"), "true", "round {round}");
        assert_eq!(kazoo.join().expect("the peer answers"), "false true", "round {round}");

        for leaving in ours {
            let code = leaving.join().expect("the thread does not panic");
            assert_eq!(code, Some(0), "round {round}");
        }
    });
}

/// Regression: a slow participant created `ready` again after kazoo had deleted it. kazoo then waited for `ready` to
/// leave, while the other participants waited for kazoo.
#[test]
fn a_slow_participant_does_not_leave_a_second_ready_behind() {
    let server = start(Settings::new());
    let mut peer = barrier_peer(&server);
    peer.create("/b/0", b"", EPHEMERAL).expect("the peer arrives");
    let relay = Relay::start(&server, |op| op == CREATE2);
    let mut ours = Participant::start(relay.address, "/b --members 2");

    relay.while_paused(|| create_and_delete_ready(&mut peer));
    assert!(ours.enters());
    assert_eq!(peer.exists("/b/ready", NO_WATCH).err(), Some(NO_NODE));

    peer.delete("/b/0", ANY_VERSION).expect("the peer leaves");
    assert_eq!(ours.leave(), Some(0));
}

/// Regression: a participant watched `ready` only after it had arrived. If kazoo entered and left in between, the
/// participant never entered.
#[test]
fn a_slow_participant_enters_after_ready_was_deleted() {
    let server = start(Settings::new());
    let mut peer = barrier_peer(&server);

    let mut has_arrived = false;
    let relay = Relay::start(&server, move |op| {
        // The participant arrives with a multi. The relay pauses at the first `exists` after that.
        if op == MULTI {
            has_arrived = true;
        }
        has_arrived && op == EXISTS
    });
    let mut ours = Participant::start(relay.address, "/b --members 2 --timeout 60");

    relay.while_paused(|| {
        peer.create("/b/0", b"", EPHEMERAL).expect("the peer arrives");
        create_and_delete_ready(&mut peer);
        peer.delete("/b/0", ANY_VERSION).expect("the peer leaves");
    });

    assert!(ours.enters());
    assert_eq!(ours.leave(), Some(0));
}

#[test]
fn the_ready_of_an_earlier_group_admits_no_participant() {
    let server = start(Settings::new());
    let mut peer = barrier_peer(&server);
    let relay = Relay::start(&server, |op| op == MULTI);
    let mut ours = Participant::start(relay.address, "/b --members 2 --timeout 1");

    relay.while_paused(|| create_and_delete_ready(&mut peer));
    assert!(!ours.enters());
    assert_eq!(ours.leave(), Some(exit_code::TIMED_OUT));
}

/// Regression: five seconds after its timeout, a participant that had finished reported that no server responds.
#[test]
fn a_participant_with_a_timeout_waits_for_the_others_to_finish() {
    let server = start(Settings::new());
    barrier_peer(&server)
        .create("/b/0", b"", PERSISTENT)
        .expect("the peer arrives");

    let mut ours = Participant::start(server.address(), "/b --members 2 --timeout 0");
    assert!(ours.enters());

    ours.end_job();
    // Wait for longer than those five seconds.
    thread::sleep(Duration::from_secs(7));
    assert!(ours.is_running());

    Session::open(server.address())
        .delete("/b/0", ANY_VERSION)
        .expect("the peer leaves");
    assert_eq!(ours.leave(), Some(0));
}

#[test]
fn a_participant_with_a_timeout_exits_during_an_outage() {
    let server = start(Settings::new());
    barrier_peer(&server)
        .create("/b/0", b"", PERSISTENT)
        .expect("the peer arrives");
    let mut ours = Participant::start(server.address(), "/b --members 2 --timeout 0");
    assert!(ours.enters());

    drop(server);
    assert_eq!(ours.leave(), Some(exit_code::TIMED_OUT));
}

/// Creates the barrier `/b`, and returns a session with which the test performs kazoo's steps.
fn barrier_peer(server: &Server) -> Session {
    let mut peer = Session::open(server.address());
    peer.create("/b", b"", PERSISTENT).expect("the znode is new");
    peer
}

/// Does what kazoo does when it completes a group and then starts to leave.
fn create_and_delete_ready(peer: &mut Session) {
    peer.create("/b/ready", b"", PERSISTENT).expect("the znode is new");
    peer.delete("/b/ready", ANY_VERSION).expect("it exists");
}

#[test]
#[ignore = "needs other programs"]
fn counters_are_shared_with_curator_and_kazoo() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    let mut kazoo = Peer::kazoo(&server);

    assert_eq!(stdout_of(&server, "counter add /c/long 40"), "40");
    assert_eq!(curator.ask("counter-add /c/long 2 long"), "42");
    assert_eq!(stdout_of(&server, "counter add /c/long -50"), "-8");

    assert_eq!(curator.ask("counter-add /c/int 7 int"), "7");
    assert_eq!(kazoo.ask("counter-add /c/int 1 int"), "8");
    assert_eq!(stdout_of(&server, "counter add /c/int"), "9");

    assert_eq!(kazoo.ask("counter-add /c/text 10 text"), "10");
    assert_eq!(stdout_of(&server, "counter add /c/text"), "11");
    assert_eq!(kazoo.ask("counter-add /c/text 1 text"), "12");

    // An addition that overflows changes nothing.
    let code = exit_code_of(&server, "counter add /c/int 3000000000", None);
    assert_eq!(code, Some(exit_code::FAILURE));
    assert_eq!(stdout_of(&server, "counter get /c/int"), "9");
}

#[test]
fn no_concurrent_increment_is_lost() {
    let server = start(Settings::new());
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..10 {
                    stdout_of(&server, "counter add /c");
                }
            });
        }
    });
    assert_eq!(stdout_of(&server, "counter get /c"), "40");
}

#[test]
#[ignore = "needs other programs"]
fn items_pass_between_us_and_kazoo() {
    let server = start(Settings::new());
    let mut kazoo = Peer::kazoo(&server);

    stdout_of(&server, "queue push /q first second");
    kazoo.ask("queue-put /q urgent 5");
    assert_eq!(stdout_of(&server, "queue pop /q"), "urgent");
    assert_eq!(kazoo.ask("queue-get /q"), "first true");

    // A failed item returns to the queue, and no other consumer gets a claimed item.
    assert_eq!(exit_code_of(&server, "queue take /q", Some("exit 3")), Some(3));
    let holder = Holder::start(&server, "queue take /q");
    assert_eq!(kazoo.ask("queue-get /q"), "none");
    assert_eq!(stdout_of(&server, "queue list /q"), "100 0000000001 taken");

    drop(holder);
    assert_eq!(
        stdout_of(&server, "queue pop /q"),
        "second",
        "the item must return to the queue when its consumer dies"
    );
    let code = exit_code_of(&server, "queue pop /q --timeout 0", None);
    assert_eq!(code, Some(exit_code::TIMED_OUT));
}

#[test]
#[ignore = "needs other programs"]
fn an_election_has_one_leader_across_libraries() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    let mut kazoo = Peer::kazoo(&server);

    let leader = Holder::start(&server, "elect /e --id ours");
    assert_eq!(curator.ask("latch /e"), "false");
    assert_eq!(kazoo.ask("elect /e"), "false");
    assert_eq!(stdout_of(&server, "elect /e --show"), "ours\ncurator");

    leader.end();
    assert_eq!(curator.ask("latch-leads"), "true");
    let code = exit_code_of(&server, "elect /e --timeout 0", Some("exit 3"));
    assert_eq!(code, Some(exit_code::TIMED_OUT));

    curator.ask("latch-close");
    assert_eq!(exit_code_of(&server, "elect /e", Some("exit 3")), Some(3));
}

#[test]
#[ignore = "needs other programs"]
fn members_of_a_group_see_each_other() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    let mut kazoo = Peer::kazoo(&server);
    curator.ask("group-join /g java");
    kazoo.ask("group-join /g party python");
    let member = Holder::start(&server, "group join /g --as shell --data x");

    let listed = || -> Vec<String> {
        let members = stdout_of(&server, "group list /g");
        members.split('\n').map(str::to_owned).collect()
    };

    let expected = ["java\there", "python", "shell\tx"];
    while listed() != expected {
        // Curator joins in the background.
        thread::sleep(Duration::from_millis(20));
    }

    assert!(
        curator.ask("group-list /g").ends_with("java shell"),
        "kazoo's member sorts first, because its name starts with digits"
    );

    member.end();
    assert_eq!(listed(), expected[..2]);
}

#[test]
#[ignore = "needs other programs"]
fn service_discovery_is_shared_with_curator() {
    let server = start(Settings::new());
    let mut curator = Peer::curator(&server);
    curator.ask("service-register /services web java 8080");

    // Regression: the weight was the payload, which Curator could not cast to the application's class.
    let register = "discover register /services/web --id ours --weight 3 --address ::1 --port 81 \
                    --uri {scheme}://[{address}]:{port}";
    let ours_registered = Holder::start(&server, register);
    while !stdout_of(&server, "discover list /services/web").contains("ours") {
        thread::sleep(Duration::from_millis(20));
    }

    let output = curator.ask("service-list /services web");
    assert_eq!(output, "java=http://10.0.0.1:8080 ours=http://[::1]:81");

    let found = stdout_of(&server, "discover list /services/web");
    assert_contains(&found, "10.0.0.1:8080");
    assert_contains(&found, "[::1]:81");
    assert_eq!(stdout_of(&server, "discover list /services"), "web");

    let json = stdout_of(&server, "discover list /services/web --json");
    assert_contains(&json, r#""payload":{"weight":3}"#);

    ours_registered.end();
    let output = stdout_of(&server, "discover pick /services/web --uri");
    assert_eq!(output, "http://10.0.0.1:8080");
}

#[test]
fn an_unhealthy_service_is_not_found() {
    let server = start(Settings::new());
    let health_file = server.directory().join("well");
    let check = server.directory().join("check");
    fs::write(&check, format!("#!/bin/sh\ntest -e {}\n", health_file.display())).expect("the test owns the directory");
    fs::set_permissions(&check, Permissions::from_mode(0o700)).expect("the test owns the directory");

    let words = format!(
        "discover register /s/web --port 1 --every 1 --check {}",
        check.display()
    );
    let process = command(&server, &words, None).spawn().expect("the process runs");
    let _registered = Holder { process };
    let is_found = || exit_code_of(&server, "discover pick /s/web", None) == Some(0);

    for is_healthy in [false, true, false] {
        if is_healthy {
            fs::write(&health_file, "").expect("the test owns the directory");
        } else {
            // The file does not exist in the first round.
            let _ = fs::remove_file(&health_file);
        }
        while is_found() != is_healthy {
            thread::sleep(Duration::from_millis(50));
        }
    }
}

#[test]
fn a_topic_reader_resumes_at_its_offset() {
    let server = start(Settings::new());
    assert_eq!(stdout_of(&server, "topic publish /t a b c"), "0\n1\n2");

    let output = stdout_of(&server, "topic subscribe /t --as me --from first --count 2");
    assert_eq!(output, "a\nb");

    assert_eq!(
        exit_code_of(&server, "topic subscribe /t --as me", Some("exit 3")),
        Some(3),
        "a message whose command fails must stay unread"
    );
    assert_eq!(stdout_of(&server, "topic subscribe /t --as me --count 1"), "c");

    // Old messages are deleted, and their offsets are never reused.
    for _ in 0..2 {
        stdout_of(&server, "topic publish /t --keep 2 d e");
    }
    assert_eq!(stdout_of(&server, "topic publish /t --keep 2 f"), "7");
    assert_eq!(stdout_of(&server, "topic subscribe /t --from 0 --timeout 0"), "e\nf");
    assert_eq!(
        stdout_of(&server, "topic subscribe /t --as me --from 6 --timeout 0"),
        "e\nf"
    );
}

#[test]
fn config_changes_are_atomic_and_update_rendered_files() {
    let server = start(Settings::new());
    let template = server.directory().join("t");
    let file = server.directory().join("f");
    fs::write(&template, "{{ db.url }}/{{ db.pool }}\n").expect("the test owns the directory");
    stdout_of(&server, "config set /conf db.url=one db.pool=1");

    let render = format!(
        "config render /conf {} --to {} --watch",
        template.display(),
        file.display()
    );

    let mut child = command(&server, &render, Some("cat $F"))
        .env("F", &file)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the process runs");
    let output = BufReader::new(child.stdout.take().expect("the stream is a pipe"));
    let mut lines = output.lines().map_while(Result::ok);
    let watching = Holder { process: child };
    assert_eq!(lines.next().as_deref(), Some("one/1"));

    stdout_of(&server, "config set /conf db.url=two db.pool=2");
    assert_eq!(
        lines.next().as_deref(),
        Some("two/2"),
        "both values must change together"
    );

    stdout_of(&server, "config set /conf --unset db.url");
    stdout_of(&server, "config set /conf db.url=three");
    assert_eq!(
        lines.next().as_deref(),
        Some("three/2"),
        "a template with a missing value must not be rendered"
    );

    watching.end();
    assert_eq!(stdout_of(&server, "config get /conf"), "db.pool=2\ndb.url=three");
}
