//! A participant of a double barrier, and a relay with which a test makes it slow at one step.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use support::command::captured;
use support::server::Server;
use support::wire::frame;

use super::{Holder, LIMIT};
use crate::command_line::frames::{opcode_of, read_frame};

/// A `ringkeeper barrier pass` command that stays inside the barrier until the test lets it leave.
pub(crate) struct Participant {
    holder: Holder,
}

impl Participant {
    /// Starts the command with the space-separated `words`, which name the barrier and its size.
    pub(crate) fn start(server: SocketAddr, words: &str) -> Participant {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command
            .args(["barrier", "pass", "--server", &server.to_string()])
            .args(words.split(' '))
            .args(["--", "sh", "-c", "echo inside; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(captured());
        let process = command.spawn().expect("the process runs");
        let holder = Holder { process };
        Participant { holder }
    }

    /// Waits until the participant is inside. Returns false if it exits instead.
    pub(crate) fn enters(&mut self) -> bool {
        let output = BufReader::new(self.child().stdout.as_mut().expect("the stream is a pipe"));
        match output.lines().next() {
            Some(line) => line.expect("the text is UTF-8") == "inside",
            None => false,
        }
    }

    /// Ends the participant's job by closing its input, so that it starts to leave the barrier.
    pub(crate) fn end_job(&mut self) {
        drop(self.child().stdin.take());
    }

    /// Returns whether the command has not exited yet.
    pub(crate) fn is_running(&mut self) -> bool {
        self.child().try_wait().expect("the process is our child").is_none()
    }

    /// Ends the job, waits for the command, and returns its exit code.
    pub(crate) fn leave(mut self) -> Option<i32> {
        let deadline = Instant::now() + LIMIT;
        self.end_job();
        loop {
            if let Some(status) = self.child().try_wait().expect("the process is our child") {
                return status.code();
            }
            assert!(Instant::now() < deadline, "the participant did not leave the barrier");
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn child(&mut self) -> &mut Child {
        &mut self.holder.process
    }
}

/// Forwards one connection to a server, and pauses before one chosen request.
pub(crate) struct Relay {
    pub address: SocketAddr,
    paused: Receiver<()>,
    resume: Sender<()>,
}

impl Relay {
    /// Starts a relay that pauses before the first request whose opcode `is_chosen` accepts.
    pub(crate) fn start(server: &Server, mut is_chosen: impl FnMut(i32) -> bool + Send + 'static) -> Relay {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("the listener is bound");
        let target = server.address();
        let (pause, paused) = channel();
        let (resume, resumed) = channel();

        // The threads end when either side closes its connection.
        thread::spawn(move || -> io::Result<u64> {
            let (mut client, _) = listener.accept()?;
            let mut server = TcpStream::connect(target)?;
            let mut replies = server.try_clone()?;
            let mut to_client = client.try_clone()?;
            thread::spawn(move || io::copy(&mut replies, &mut to_client));

            // The first frame is the handshake, which has no opcode.
            let mut request = read_frame(&mut client)?;
            loop {
                server.write_all(&frame(&request))?;
                request = read_frame(&mut client)?;
                if is_chosen(opcode_of(&request)) {
                    break;
                }
            }

            pause.send(()).map_err(io::Error::other)?;
            resumed.recv().map_err(io::Error::other)?;
            server.write_all(&frame(&request))?;
            io::copy(&mut client, &mut server)
        });

        Relay {
            address,
            paused,
            resume,
        }
    }

    /// Waits for the chosen request, runs `action`, and then forwards the request.
    pub(crate) fn while_paused(self, action: impl FnOnce()) {
        self.paused
            .recv_timeout(LIMIT)
            .expect("the client sends the chosen request");
        action();
        self.resume.send(()).expect("the relay is paused");
    }
}
