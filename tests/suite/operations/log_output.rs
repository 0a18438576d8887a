//! Log output whose destination is closed, full or stalled. The server must keep serving, exit on SIGTERM, and report
//! how many messages were lost.
//!
//! Each test starts a server with a given standard error, and makes it log through client requests. ZooKeeper logs
//! differently, so these tests run Ringkeeper even with `RINGKEEPER_SERVER=zookeeper`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use support::client::{Connection, Handshake, Session};
use support::command::{kill, run, without_host_env};
use support::disk::SmallDisk;
use support::ensemble::{self, Ensemble};
use support::four_letter::ask;
use support::server::{Kind, Server, Settings, free_address};
use support::wait::{self, until};
use support::wire::create_mode::PERSISTENT;
use support::wire::{Writer, code};
use tempfile::TempDir;

use crate::under_test;

/// How long a server may take to exit. Only a server that blocks on its log output comes close to it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The length of a log message that a client can cause. A few such messages overflow the log queue.
const LONG_MESSAGE_LEN: usize = 900_000;

fn binary() -> PathBuf {
    match under_test() {
        Kind::Ringkeeper(path) => path,
        _ => PathBuf::from(env!("CARGO_BIN_EXE_ringkeeper")),
    }
}

/// A server process with a chosen standard error.
struct LoggingServer {
    child: Child,
    address: SocketAddr,
    _folder: TempDir,
}

impl LoggingServer {
    fn start(stderr: Stdio) -> LoggingServer {
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let address = free_address();
        let path = folder.path().join("zoo.cfg");
        let text = format!(
            "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n4lw.commands.whitelist=*\naudit.enable=true\n",
            folder.path().join("data").display(),
            address.port()
        );
        fs::write(&path, text).expect("our own directory is writable");

        let mut command = Command::new(binary());
        command
            .args(["server", "-Dringkeeper.log.segmentSizeKb=17408"])
            .arg(path);
        let child = without_host_env(&mut command)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn()
            .expect("it starts");
        let mut server = LoggingServer {
            child,
            address,
            _folder: folder,
        };

        until("it serves", || {
            assert_eq!(server.child.try_wait().expect("it is ours"), None, "the server ended");
            server.serves()
        });
        server
    }

    fn serves(&self) -> bool {
        ask(self.address, "srvr").is_ok_and(|answer| answer.contains("Mode: "))
    }

    /// Makes the server log a message of at least `len` bytes: the audit line of a failed create, with its path.
    fn cause_log_message(&self, len: usize) {
        let path = format!("/missing/{}", "x".repeat(len));
        let refused = Session::open(self.address).create(&path, b"", PERSISTENT);
        assert_eq!(refused, Err(code::NO_NODE));
    }

    /// Sends SIGTERM and waits for the server to exit.
    fn terminate(mut self) -> ExitStatus {
        let kill_status = kill().arg(self.child.id().to_string()).status();
        assert!(kill_status.is_ok_and(|status| status.success()));
        wait::value("the server exits, and is not blocked on its log output", || {
            self.child.try_wait().expect("it is ours")
        })
    }
}

impl Drop for LoggingServer {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_closed_log_pipe_does_not_stop_the_server() {
    let mut server = LoggingServer::start(Stdio::piped());
    drop(server.child.stderr.take());
    for _ in 0..3 {
        server.cause_log_message(1);
    }

    assert!(server.serves());
    let counts_a_loss = |line: &str| {
        line.strip_prefix("zk_log_messages_dropped\t")
            .is_some_and(|count| count != "0")
    };
    until("mntr counts the dropped messages", || {
        ask(server.address, "mntr").is_ok_and(|answer| answer.lines().any(counts_a_loss))
    });
    assert!(server.terminate().success());
}

#[test]
fn a_stalled_log_reader_does_not_block_the_server_and_the_loss_is_reported() {
    let mut server = LoggingServer::start(Stdio::piped());
    let stderr = server.child.stderr.take().expect("it is a pipe");
    for _ in 0..10 {
        server.cause_log_message(LONG_MESSAGE_LEN);
    }

    assert!(server.serves());
    let mut lines = BufReader::new(stderr).lines().map(|line| line.expect("it is text"));
    assert!(
        lines.any(|line| line.contains("messages were lost")),
        "the log does not report the lost messages"
    );
    assert!(server.serves());
    drop(lines);
    assert!(server.terminate().success());
}

#[test]
fn a_server_exits_although_its_log_is_not_read() {
    let mut server = LoggingServer::start(Stdio::piped());
    let _unread = server.child.stderr.take();
    for _ in 0..2 {
        server.cause_log_message(LONG_MESSAGE_LEN);
    }
    assert!(server.terminate().success());
}

#[test]
#[ignore = "needs root"]
fn messages_lost_to_a_full_disk_are_reported_when_space_returns() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let disk = SmallDisk::mount(folder.path(), 1);
    let log = disk.outside(&folder.path().join("log"));
    let ballast = disk.outside(&folder.path().join("ballast"));
    let server = LoggingServer::start(File::create(&log).expect("the disk is empty").into());

    // This write fills the disk of 1 MiB, and then fails.
    let _ = fs::write(&ballast, vec![1; 2 << 20]);
    for _ in 0..3 {
        server.cause_log_message(5_000);
    }
    let text = || fs::read_to_string(&log).expect("it is text");
    until("a message is truncated by the full disk", || !text().ends_with('\n'));
    assert!(server.serves());

    fs::remove_file(&ballast).expect("it was written as far as possible");
    until("the log reports the lost messages", || {
        server.cause_log_message(1);
        text().contains("messages were lost")
    });

    assert!(server.terminate().success());
    let text = text();
    assert!(
        text.contains("stopped"),
        "the last line must be written before the exit: {text}"
    );
    assert!(
        text.lines().all(|line| line.matches(" ringkeeper::").count() <= 1),
        "two messages share a line: {text}"
    );
}

/// Regression: each attempt was logged, so a client in a retry loop filled the log's disk.
#[test]
fn refused_clients_cannot_flood_the_log() {
    /// The throttle lets this many lines pass at once.
    const BURST: usize = 20;
    /// After a burst, the throttle lets one line pass in this time.
    const PAUSE_SECONDS: usize = 10;
    let mut server = Server::start(&Kind::Ringkeeper(binary()), Settings::new());
    let began = Instant::now();
    let ahead_of_server = Handshake {
        last_zxid_seen: 1 << 40,
        ..Handshake::default()
    };
    let unknown_session = Handshake {
        session_id: 7,
        ..Handshake::default()
    };

    // Each round is refused in three ways: for its zxid, for its session, and for a frame's length.
    for _ in 0..3 * BURST {
        assert!(Session::handshake(server.address(), &ahead_of_server).is_err());

        let refused = Session::handshake(server.address(), &unknown_session).expect("the server responds");
        assert_eq!(refused.id(), 0);
        drop(refused);

        let mut session = Session::open(server.address());
        session.connection().send(&i32::MAX.to_be_bytes());
        assert!(session.connection().closes());
    }

    assert!(server.terminate().success());
    let log = server.log();
    let lines_max = BURST + began.elapsed().as_secs() as usize / PAUSE_SECONDS;
    let refusals = log.matches("session refused").count();
    assert!((BURST..=lines_max).contains(&refusals), "{log}");
    for message in ["has seen a later state", "invalid frame length"] {
        assert!((1..BURST).contains(&log.matches(message).count()), "{message}:\n{log}");
    }
}

/// Regression: the throttle dropped all but 100 of these lines.
#[test]
fn every_session_of_a_mass_expiry_is_logged() {
    const SESSIONS: usize = 200;
    let server = Server::start(&Kind::Ringkeeper(binary()), Settings::new().line("tickTime", 100));
    let short = Handshake {
        timeout_ms: 200,
        ..Handshake::default()
    };
    for _ in 0..SESSIONS {
        drop(Session::handshake(server.address(), &short).expect("it serves"));
    }
    until("all expiries are logged", || {
        server.log().matches("session expired").count() >= SESSIONS
    });
}

/// Starts the last of three members. It has data, so it dials a peer back without an address check.
fn lone_member() -> Ensemble {
    let ours = Kind::Ringkeeper(binary());
    let mut ensemble = Ensemble::start(&[ours.clone(), ours.clone(), ours], ensemble::Settings::new());
    ensemble.kill_and_wait_for_ports(&[0, 1]);
    ensemble
}

/// Regression, like CVE-2026-84501: a member dials a peer with a lower id back, and logged that peer's address
/// unescaped.
#[test]
fn a_stranger_cannot_forge_a_log_line() {
    const INITIAL_MESSAGE_VERSION: i64 = -65_536;
    const SERVER_ID: i64 = 1;
    let ensemble = lone_member();
    // The host is not a valid name, so the resolver sends no query.
    let initial = Writer::new()
        .long(INITIAL_MESSAGE_VERSION)
        .long(SERVER_ID)
        .string("127.0.0.1\nFORGED LINE:1")
        .done();
    let mut connection = Connection::open(ensemble.election_address(2));
    connection.send(&initial);
    let log = ensemble.member(2).wait_for_log("FORGED");
    assert!(log.contains(r"127.0.0.1\nFORGED"), "{log}");
    assert!(!log.contains("\nFORGED"), "{log}");
}

/// Regression: each connection was logged, and these ports need no credentials by default.
#[test]
fn strangers_on_the_election_port_cannot_flood_the_log() {
    /// The throttle lets this many lines pass at once, and then one per second.
    const BURST: usize = 100;
    let mut ensemble = lone_member();
    let began = Instant::now();
    for _ in 0..2 * BURST {
        let mut connection = Connection::open(ensemble.election_address(2));
        connection.send(&[0xff; 16]);
        assert!(connection.closes());
    }

    ensemble.terminate(2);
    let log = ensemble.member(2).log();
    let lines_max = BURST + began.elapsed().as_secs() as usize;
    let lines = log.matches("closing an election connection").count();
    assert!((BURST..=lines_max).contains(&lines), "{log}");
}

#[test]
fn unwritable_command_output_is_an_error_and_not_a_panic() {
    let server = LoggingServer::start(Stdio::null());
    let command = format!(
        "'{}' reconfig --server {} --remove 3 --dry-run",
        binary().display(),
        server.address
    );
    let shell = |script: String| run(Command::new("sh").args(["-c", &script]), EXIT_TIMEOUT);

    let full = shell(format!("{command} >/dev/full"));
    assert_eq!(full.status.code(), Some(1), "{full:?}");
    assert!(full.stderr.contains("cannot write to standard output"), "{full:?}");

    // `true` exits without reading, so the command writes to a closed pipe.
    let closed = shell(format!("({command}; echo $? >&2) | true"));
    assert!(!closed.stderr.contains("panicked"), "{closed:?}");

    let both_full = shell(format!("{command} 2>/dev/full >/dev/full"));
    assert_eq!(both_full.status.code(), Some(1), "{both_full:?}");
}

/// Log targets are module paths, with `ringkeeper::` instead of the prefix of their crate's name.
#[test]
fn log_filters_and_lines_name_modules_below_ringkeeper() {
    for (format, expected) in [("text", " ringkeeper::"), ("json", r#""target":"ringkeeper::"#)] {
        let folder = TempDir::new().expect("there is a temporary directory");
        let config = folder.path().join("zoo.cfg");
        let log = folder.path().join("log");
        let port = free_address().port();
        let settings =
            format!("clientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\ndataDir=data\n");
        fs::write(&config, settings).expect("it is writable");

        let mut command = Command::new(binary());
        command.args(["server", "--log-level", "off,ringkeeper::server=debug"]);
        command.args(["--log-format", format]).arg(&config);
        let stderr = File::create(&log).expect("it is writable");
        let mut server = without_host_env(&mut command)
            .current_dir(&folder)
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn()
            .expect("it starts");

        let text = || fs::read_to_string(&log).expect("it is text");
        // The server is killed even if the wait times out.
        let waited = std::panic::catch_unwind(|| until("the server logs a line", || text().contains('\n')));
        server.kill().expect("it is our child");
        server.wait().expect("it is our child");

        assert!(waited.is_ok(), "{}", text());
        assert!(text().lines().all(|line| line.contains(expected)), "{}", text());
    }
}
