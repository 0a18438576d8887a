//! Runs the client programs `CuratorKept.java`, `kazoo_kept.py` and `c_kept.c`.
//!
//! Each takes an address and a znode of its own, and keeps several rounds of requests in flight. Round `n` is:
//!
//! | Request | Expected result |
//! |---|---|
//! | get the counter, with a watch | version `n`; the watch fires once, for this round's set |
//! | set the counter at version `n + 1` | BADVERSION; it would succeed after the next request |
//! | set the counter at version `n` | version `n + 1` |
//! | get the counter | the value just written |
//! | create a sequential item | sequence number `n` |
//! | create that item again | NODEEXISTS |
//! | multi: check the counter, delete the item | success |
//! | delete the item again | NONODE |
//! | sync | success |
//!
//! A write that is lost, repeated or reordered therefore changes a result. The counter and the parent of the items are
//! accessible only to the digest user `kept`, so the loss of that identity changes a result too.
//!
//! Each line on a program's input names a znode that was created through another member. The program checks that it
//! sees the znode after a sync, waits until it has completed new rounds, and prints `ok`. At the end of its input, it
//! completes its rounds, checks the final state and exits with 0.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use support::ensemble::{Ensemble, LIMIT};
use support::wire::create_mode::PERSISTENT_SEQUENTIAL;
use support::{command, peers};
use tempfile::TempDir;

/// The compiled programs.
pub(crate) struct Programs {
    directory: TempDir,
    classes: PathBuf,
    c_program: PathBuf,
}

impl Programs {
    /// Compiles the Java and the C program. The Python program needs no preparation.
    pub(crate) fn compile() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let classes = peers::compile_java("CuratorKept.java");
        let c_program = peers::compile_c("c_kept.c", directory.path());
        Self {
            directory,
            classes,
            c_program,
        }
    }
}

/// One running program of each library, all connected to one address.
pub(crate) struct Libraries {
    /// The parent of the programs' znodes and of the markers. Curator watches and caches all of it.
    root: String,
    /// The first is Curator, which starts before the others and ends after them, so that it sees all their writes.
    clients: Vec<Client>,
}

impl Libraries {
    /// Connects the programs to a member or a proxy, and waits until all are under load.
    pub(crate) fn start(programs: &Programs, ensemble: &Ensemble, address: SocketAddr) -> Self {
        let mut session = ensemble.session(0);
        let root = session
            .create("/kept-", b"", PERSISTENT_SEQUENTIAL)
            .expect("a sequential znode can be created");
        session.close();

        let mut curator = peers::java(128, Some(&programs.classes));
        curator.arg("CuratorKept");
        let mut kazoo = peers::python();
        kazoo.arg(peers::sources().join("kazoo_kept.py"));
        let c_client = Command::new(&programs.c_program);

        let mut clients = Vec::new();
        for (name, mut command) in [("curator", curator), ("kazoo", kazoo), ("c", c_client)] {
            command.arg(address.to_string()).arg(format!("{root}/{name}"));
            let log = programs.directory.path().join(format!("{name}.log"));
            let mut client = Client::spawn(name, &mut command, log);
            client.send(&root);
            client.expect_line(ensemble, "ok");
            clients.push(client);
        }
        Self { root, clients }
    }

    /// Creates and changes a new znode through the member `through`, and returns its path.
    pub(crate) fn write_marker(&self, ensemble: &Ensemble, through: usize) -> String {
        let mut session = ensemble.session(through);
        let path = session
            .create(&format!("{}/marker-", self.root), b"", PERSISTENT_SEQUENTIAL)
            .expect("the root exists");
        let first_version = 0;
        session
            .set(&path, b"changed", first_version)
            .expect("no other client changes the marker");
        session.close();
        path
    }

    /// Checks that every program sees `marker` after a sync, and completes new rounds.
    pub(crate) fn expect_progress(&mut self, ensemble: &Ensemble, marker: &str) {
        for client in &mut self.clients {
            client.send(marker);
        }
        for client in &self.clients {
            client.expect_line(ensemble, "ok");
        }
    }

    /// Ends the programs, and checks that they accept their histories.
    pub(crate) fn finish(self, ensemble: &Ensemble) {
        for mut client in self.clients.into_iter().rev() {
            // The end of its input tells the program to finish.
            drop(client.child.stdin.take());
            let summary = client.expect_line(ensemble, "checked");
            println!("{}: {summary}", client.name);

            let status = client.child.wait().expect("the child is ours to wait for");
            assert!(
                status.success(),
                "{} ended with {status}\n{}",
                client.name,
                client.errors()
            );
        }
    }
}

/// One running program. Dropping it kills the program.
struct Client {
    name: &'static str,
    child: Child,
    lines: Receiver<String>,
    /// The file that receives standard error.
    log: PathBuf,
}

impl Client {
    fn spawn(name: &'static str, program: &mut Command, log: PathBuf) -> Self {
        let errors = File::create(&log).expect("the test's directory is writable");
        command::without_host_env(program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors);
        let mut child = program
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {program:?}: {error}"));
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = channel();

        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });

        Self {
            name,
            child,
            lines,
            log,
        }
    }

    fn send(&mut self, line: &str) {
        // If the program has exited, `expect_line` reports the reason.
        let _ = writeln!(self.child.stdin.as_mut().expect("the input is open"), "{line}");
    }

    /// Returns the program's next line, which must start with `prefix`.
    fn expect_line(&self, ensemble: &Ensemble, prefix: &str) -> String {
        match self.lines.recv_timeout(LIMIT) {
            Ok(line) if line.starts_with(prefix) => line,
            other => {
                panic!(
                    "{} did not print {prefix:?}: {other:?}\n{}\n{}",
                    self.name,
                    self.errors(),
                    ensemble.logs()
                )
            }
        }
    }

    fn errors(&self) -> String {
        fs::read_to_string(&self.log).expect("the log was created at the start")
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // The program may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
