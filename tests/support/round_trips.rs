//! Counts the round trips of a command, with a relay that holds the server's replies until the command has nothing more
//! to send.
//!
//! ```ignore
//! let tree = Shape::Kafka { topics: 100 }.create(&mut session, "/topics");
//! let relay = Relay::new(server.address());
//! let counted = relay.run(command.args(["cli", "-s", &relay.connect_string(), "du", "/topics"]));
//! counted.expect_near_floor(floor(tree.levels(), tree.znodes() + tree.parents()));
//! ```
//!
//! Invariant: replies are released only when the server has answered every request, and the command can do nothing
//! without them. The count therefore depends neither on time nor on the host's load. Pings and notifications are not
//! counted.
//!
//! A command that waits for a timer or for its input looks like one that waits for replies. TLS is not supported.

mod link;
mod quiescence;
mod shape;

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::NamedTempFile;

use crate::command::{Finished, without_host_env};
use link::Link;
pub use shape::{Shape, Tree};

/// The round trips that open and close a session.
const SESSION_ROUND_TRIPS: usize = 3;
/// The number of requests for which the floor allows one round trip.
const REQUESTS_PER_ROUND_TRIP: usize = 200;
/// The largest acceptable ratio of round trips to their floor.
pub const FLOOR_RATIO_MAX: usize = 3;
/// How long one round trip may take. Only a hang reaches it.
const ROUND_TRIP_LIMIT: Duration = Duration::from_secs(120);
/// The pause while no bytes move.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Returns the round trips that a command needs: three for the session, one for each level of the tree, and one for
/// every 200 requests.
pub fn floor(levels: usize, requests: usize) -> usize {
    SESSION_ROUND_TRIPS + levels + requests.div_ceil(REQUESTS_PER_ROUND_TRIP)
}

/// A relay to one server. It runs one command at a time.
#[derive(Debug)]
pub struct Relay {
    listener: TcpListener,
    server: SocketAddr,
    input: Vec<u8>,
}

/// A moment at which the command can do nothing until the relay continues.
#[derive(Clone, Copy, Debug)]
pub struct Pause {
    /// The number of completed round trips.
    pub round_trips: usize,
    /// The number of requests that the server has executed, and whose replies are held. An idle command has none.
    pub in_flight: usize,
    /// The command's process.
    pub process_id: u32,
}

/// What follows a [`Pause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The command gets its replies.
    Continue,
    /// The command gets SIGKILL, and never sees the held replies.
    Kill,
}

/// The counts and the output of a command.
#[derive(Debug)]
pub struct Counted {
    /// How often the command waited for replies.
    pub round_trips: usize,
    /// The number of requests whose replies were released, including handshakes. A multi is one request.
    pub requests: usize,
    /// The most requests in one round trip.
    pub in_flight_max: usize,
    /// The exit status and the output.
    pub finished: Finished,
}

impl Counted {
    /// Returns the output.
    ///
    /// # Panics
    /// If the command failed, or needed more than [`FLOOR_RATIO_MAX`] times `floor`.
    #[track_caller]
    pub fn expect_near_floor(self, floor: usize) -> Finished {
        let finished = self.finished.expect_success("the command");
        assert!(
            self.round_trips <= FLOOR_RATIO_MAX * floor,
            "{} requests took {} round trips, and the floor is {floor}",
            self.requests,
            self.round_trips
        );
        finished
    }
}

impl Relay {
    /// Listens on a free port for connections to `server`.
    pub fn new(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        listener.set_nonblocking(true).expect("the socket is open");
        Self {
            listener,
            server,
            input: Vec::new(),
        }
    }

    /// Sets the standard input of the commands, which is empty by default.
    #[must_use]
    pub fn input(mut self, input: impl Into<Vec<u8>>) -> Self {
        self.input = input.into();
        self
    }

    /// Returns the address to which the command must connect.
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("the socket is bound")
    }

    /// Returns [`address`](Self::address) as text.
    pub fn connect_string(&self) -> String {
        self.address().to_string()
    }

    /// Runs `command` until it exits.
    pub fn run(&self, command: &mut Command) -> Counted {
        self.run_with(command, |_| Next::Continue)
    }

    /// Runs `command` for at most `round_trips`, and then kills it. The server has also executed the requests of the
    /// next round trip by then. The session stays open until it expires.
    pub fn kill_after(&self, round_trips: usize, command: &mut Command) -> Counted {
        self.kill_when(command, |pause| pause.round_trips >= round_trips)
    }

    /// Runs a command that never exits, such as a subscriber, and kills it when it waits without a request in flight.
    pub fn kill_when_idle(&self, command: &mut Command) -> Counted {
        self.kill_when(command, |pause| pause.round_trips > 0 && pause.in_flight == 0)
    }

    fn kill_when(&self, command: &mut Command, is_due: impl Fn(Pause) -> bool) -> Counted {
        self.run_with(command, |pause| if is_due(pause) { Next::Kill } else { Next::Continue })
    }

    /// Runs `command`, and calls `on_pause` before each release of replies, and repeatedly while the command is idle.
    /// A test can change the tree there, or send a signal.
    ///
    /// # Panics
    /// If the command cannot start, or hangs.
    pub fn run_with(&self, command: &mut Command, mut on_pause: impl FnMut(Pause) -> Next) -> Counted {
        let mut process = Process::start(command, &self.input);
        let mut links = Vec::new();
        let mut released: Vec<usize> = Vec::new();
        let mut deadline = Instant::now() + ROUND_TRIP_LIMIT;
        let status = loop {
            assert!(Instant::now() < deadline, "{command:?} hangs: {:?}", process.output());
            let exit_status = process.exit_status();
            if self.transfer(&mut links) {
                continue;
            }
            if let Some(status) = exit_status {
                break status;
            }

            let process_id = process.child.id();
            if self.is_paused(process_id, &mut links) {
                let pause = Pause {
                    round_trips: released.len(),
                    in_flight: links.iter().map(Link::in_flight).sum(),
                    process_id,
                };
                if on_pause(pause) == Next::Kill {
                    break process.kill();
                }
                for link in &mut links {
                    link.release();
                }
                if pause.in_flight > 0 {
                    released.push(pause.in_flight);
                    deadline = Instant::now() + ROUND_TRIP_LIMIT;
                    continue;
                }
            }
            thread::sleep(POLL_INTERVAL);
        };

        let (stdout, stderr) = process.output();
        Counted {
            round_trips: released.len(),
            requests: released.iter().sum(),
            in_flight_max: released.into_iter().max().unwrap_or(0),
            finished: Finished { status, stdout, stderr },
        }
    }

    /// Returns whether the server has answered everything, and the command can do nothing without the held replies.
    fn is_paused(&self, process_id: u32, links: &mut Vec<Link>) -> bool {
        let client_ports: Vec<u16> = links.iter().filter_map(Link::client_port).collect();
        let is_quiescent = || quiescence::is_reached(process_id, self.address().port(), &client_ports);
        // Before it fell asleep, the command may have opened or closed a connection.
        links.iter().all(Link::is_settled) && is_quiescent() && !self.transfer(links)
    }

    /// Accepts connections and moves bytes, without blocking. Returns whether anything happened.
    fn transfer(&self, links: &mut Vec<Link>) -> bool {
        let mut has_progressed = false;
        while let Ok((client, _)) = self.listener.accept() {
            links.push(Link::open(client, self.server).expect("the server accepts connections"));
            has_progressed = true;
        }
        for link in links {
            has_progressed |= link.transfer();
        }
        has_progressed
    }
}

/// A running command, which is killed on drop. Its streams are files, so that it never waits for the test.
struct Process {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Process {
    fn start(command: &mut Command, input: &[u8]) -> Self {
        let mut stdin = tempfile::tempfile().expect("a temporary file can be created");
        stdin.write_all(input).expect("the disk has room");
        stdin.rewind().expect("a file can seek");
        let stdout = NamedTempFile::new().expect("a temporary file can be created");
        let stderr = NamedTempFile::new().expect("a temporary file can be created");
        let reopen = |file: &NamedTempFile| -> File { file.reopen().expect("the file exists") };

        let child = without_host_env(command)
            .stdin(stdin)
            .stdout(reopen(&stdout))
            .stderr(reopen(&stderr))
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Self { child, stdout, stderr }
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("waiting for a child process succeeds")
    }

    fn kill(&mut self) -> ExitStatus {
        self.child.kill().expect("killing a child process succeeds");
        self.child.wait().expect("waiting for a child process succeeds")
    }

    /// Returns the standard output and the standard error so far.
    fn output(&self) -> (String, String) {
        let read = |file| String::from_utf8_lossy(&fs::read(file).expect("the file exists")).into_owned();
        (read(&self.stdout), read(&self.stderr))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests;
