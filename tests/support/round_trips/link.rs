//! One connection through the relay. Requests pass at once, and replies are held until they are released.
//!
//! Invariant: bytes keep their order, and no call blocks.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};

use rustix::net::sockopt::set_tcp_quickack;

use crate::wire::{NOTIFICATION_XID, Reader};

/// The xid of a ping and of its reply.
const PING_XID: i32 = -2;
/// The length of a frame's prefix.
const PREFIX_LEN: usize = 4;

/// A command's connection, and the relay's connection to the server.
pub(super) struct Link {
    client: TcpStream,
    server: TcpStream,
    requests: Direction,
    replies: Direction,
    /// The number of requests whose replies were released.
    completed: usize,
}

/// The bytes of one direction.
#[derive(Default)]
struct Direction {
    /// The start of an incomplete frame.
    partial: Vec<u8>,
    /// The number of complete frames, without pings and notifications.
    frames: usize,
    /// Whether the connection is for a four-letter command, which counts as one frame.
    is_text: bool,
    held: Vec<u8>,
    released: Vec<u8>,
    end: End,
}

/// How far the end of a direction has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum End {
    #[default]
    NotReached,
    Held,
    Released,
    Sent,
}

impl Link {
    /// Connects to `server` on behalf of `client`.
    pub(super) fn open(client: TcpStream, server: SocketAddr) -> io::Result<Self> {
        let server = TcpStream::connect(server)?;
        for stream in [&client, &server] {
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
        }
        Ok(Self {
            client,
            server,
            requests: Direction::default(),
            replies: Direction::default(),
            completed: 0,
        })
    }

    /// Reads and writes what the sockets allow. Returns whether anything happened.
    pub(super) fn transfer(&mut self) -> bool {
        let mut has_progressed = self.requests.receive(&self.client);
        // Until they are acknowledged, the requests look as if they were still on their way.
        let _ = set_tcp_quickack(&self.client, true);
        self.requests.release();
        has_progressed |= self.requests.send(&self.server);
        has_progressed |= self.replies.receive(&self.server);
        has_progressed | self.replies.send(&self.client)
    }

    /// Returns whether the server has answered every request, and all released replies have been sent.
    pub(super) fn is_settled(&self) -> bool {
        let has_all_frames = !self.requests.is_text && self.replies.frames >= self.requests.frames;
        let is_answered = has_all_frames || self.replies.end != End::NotReached;
        is_answered && self.replies.released.is_empty()
    }

    /// Returns the port of the command's socket, unless the connection was reset.
    pub(super) fn client_port(&self) -> Option<u16> {
        Some(self.client.peer_addr().ok()?.port())
    }

    /// Returns the number of requests since the last release.
    pub(super) fn in_flight(&self) -> usize {
        self.requests.frames - self.completed
    }

    /// Lets the held replies pass.
    pub(super) fn release(&mut self) {
        self.completed = self.requests.frames;
        self.replies.release();
    }
}

impl Direction {
    /// Reads and holds what has arrived. Returns whether there was anything.
    fn receive(&mut self, mut from: &TcpStream) -> bool {
        if self.end != End::NotReached {
            return false;
        }
        let start = self.held.len();
        let result = from.read_to_end(&mut self.held);
        let is_open = result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        if !is_open {
            self.end = End::Held;
        }

        self.partial.extend_from_slice(&self.held[start..]);
        self.count_frames();
        self.held.len() > start || !is_open
    }

    fn count_frames(&mut self) {
        // No frame is so long that its prefix starts with a letter.
        if self.frames == 0 && self.partial.first().is_some_and(u8::is_ascii_alphabetic) {
            self.is_text = true;
            self.frames = 1;
        }
        if self.is_text {
            self.partial.clear();
            return;
        }

        let mut reader = Reader::new(&self.partial);
        let mut counted_len = 0;
        while let Some(Some(frame)) = reader.buffer() {
            counted_len += PREFIX_LEN + frame.len();
            // A handshake starts with the protocol's version, which is 0.
            let xid = Reader::new(frame).int();
            if !matches!(xid, Some(PING_XID | NOTIFICATION_XID)) {
                self.frames += 1;
            }
        }
        self.partial.drain(..counted_len);
    }

    fn release(&mut self) {
        self.released.append(&mut self.held);
        if self.end == End::Held {
            self.end = End::Released;
        }
    }

    /// Writes released bytes, and then a released end. Returns whether there was any progress.
    fn send(&mut self, mut to: &TcpStream) -> bool {
        if !self.released.is_empty() {
            match to.write(&self.released) {
                Ok(len) => drop(self.released.drain(..len)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                // The other direction reports that the connection is closed.
                Err(_) => self.released.clear(),
            }
            return true;
        }
        if self.end != End::Released {
            return false;
        }
        // This fails only if the connection is closed already.
        let _ = to.shutdown(Shutdown::Write);
        self.end = End::Sent;
        true
    }
}
