//! Only its own client can resume a session, and the sessions survive the way back to ZooKeeper.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use proto::record::NO_WATCH;
use support::client::{Handshake, Session};
use support::ensemble::{self, Ensemble, LIMIT};
use support::four_letter::metric;
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::EPHEMERAL;
use support::wire::session_password;
use support::{command, peers};

use crate::under_test;

/// Returns whether any file below `dir` contains `bytes`.
fn is_stored_in(dir: &Path, bytes: &[u8]) -> bool {
    fs::read_dir(dir).expect("the test owns it").any(|entry| {
        let path = entry.expect("the test owns it").path();
        if path.is_dir() {
            return is_stored_in(&path, bytes);
        }
        let contents = fs::read(&path).expect("the test owns it");
        contents.windows(bytes.len()).any(|window| window == bytes)
    })
}

/// Regression: the password was computed from the id, so any client could close the session of a lock's holder.
#[test]
fn the_owner_of_an_ephemeral_does_not_reveal_the_password_and_neither_do_the_files() {
    let mut server = Server::start(&under_test(), Settings::new().line("preAllocSize", 16));
    let mut holder = Session::open(server.address());
    holder.create("/lock", b"held by one", EPHEMERAL).expect("it serves");

    let mut other = Session::open(server.address());
    let owner = other.exists("/lock", NO_WATCH).expect("it exists").ephemeral_owner;
    let guess = Handshake {
        session_id: owner,
        password: Some(session_password(owner).to_vec()),
        ..Handshake::default()
    };
    assert_eq!(Session::handshake(server.address(), &guess).expect("an answer").id(), 0);
    assert!(holder.exists("/lock", NO_WATCH).is_ok());

    server.terminate();
    assert!(is_stored_in(&server.data_dir(), b"held by one"));
    assert!(!is_stored_in(&server.data_dir(), &holder.granted.password));
}

/// Restarts the first two members alone, and checks that their client keeps its lock on the third, which runs ZooKeeper.
fn assert_lock_moves_to_late_zookeeper(ensemble: &mut Ensemble) {
    for index in 0..3 {
        ensemble.kill(index);
    }
    ensemble.spawn(0);
    ensemble.restart(1);
    let mut holder = ensemble.session(1);
    holder.create("/lock", b"", EPHEMERAL).expect("it serves");

    ensemble.restart(2);
    let mut moved = ensemble.moved(&holder, 2);
    let lock = moved.exists("/lock", NO_WATCH).expect("it is held");
    assert_eq!(lock.ephemeral_owner, holder.id());
}

/// Regression: members that restarted without an open session gave out secret passwords until they heard ZooKeeper.
#[test]
#[ignore = "needs other programs"]
fn a_session_from_before_the_start_of_a_zookeeper_member_can_move_to_it() {
    let kinds = [under_test(), under_test(), Kind::ZooKeeper395];
    let mut ensemble = Ensemble::start(&kinds, ensemble::Settings::new());
    assert_lock_moves_to_late_zookeeper(&mut ensemble);
}

#[test]
#[ignore = "needs other programs"]
fn a_restart_does_not_resume_the_secret_passwords_that_a_zookeeper_member_has_ended() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], ensemble::Settings::new());
    let session = ensemble.session(0);
    assert_ne!(session.granted.password, session_password(session.id()));
    session.close();

    ensemble.replace(2, &Kind::ZooKeeper395);
    assert_lock_moves_to_late_zookeeper(&mut ensemble);
}

/// A program that holds an ephemeral znode with a client library. It ends with its input.
struct Holder {
    name: &'static str,
    child: Child,
    lines: Receiver<String>,
}

impl Holder {
    fn start(name: &'static str, mut program: Command, server: &Server) -> Holder {
        program.arg(server.address().to_string()).arg(format!("/{name}"));
        program
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(command::captured());
        let mut child = program.spawn().expect("the program is installed");

        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                // The test may have ended.
                let _ = sender.send(line);
            }
        });
        Holder { name, child, lines }
    }

    /// Waits until the program is connected, and checks that its session owns the znode.
    fn assert_owns(&mut self) {
        writeln!(self.child.stdin.as_mut().expect("stdin is piped")).expect("the program runs");
        assert_eq!(self.lines.recv_timeout(LIMIT).as_deref(), Ok("owned"), "{}", self.name);
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // The program may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Each library must adopt the password that it gets when it reconnects.
#[test]
#[ignore = "needs other programs"]
fn the_sessions_of_real_clients_survive_the_way_back_to_zookeeper() {
    let mut server = Server::start(&under_test(), Settings::new());
    let mut java = peers::java(64, Some(&peers::compile_java("JavaHolder.java")));
    java.arg("JavaHolder");
    let mut kazoo = peers::python();
    kazoo.arg(peers::sources().join("kazoo_holder.py"));
    let c_client = Command::new(peers::compile_c("c_holder.c", server.directory()));

    let programs = [("java", java), ("kazoo", kazoo), ("c", c_client)];
    let mut holders = programs.map(|(name, program)| Holder::start(name, program, &server));
    let mut assert_all_own = || {
        for holder in &mut holders {
            holder.assert_owns();
        }
    };
    assert_all_own();
    assert_eq!(metric(server.address(), "zk_secret_password_sessions"), 3);

    server.terminate();
    server.change_settings(|settings| settings.environment("RINGKEEPER_MIGRATE", "to-zookeeper"));
    server.restart();
    assert_all_own();
    assert_eq!(metric(server.address(), "zk_secret_password_sessions"), 0);

    server.terminate();
    server.set_kind(&Kind::ZooKeeper395);
    server.restart();
    assert_all_own();
}
