//! A client that follows a script, and counts its failures.
//!
//! It reads while it sends, so a server never has a reason to close it. It decodes only the start of each frame, and so
//! spends most of its time in the kernel. It does not ping or retry, and it stops when it loses its connection.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::AddAssign;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use support::client::{ConnectResponse, Connection, Handshake, Received};
use support::wire::{NOTIFICATION_XID, Reader, Writer, code, opcode};

use super::script::{AT_ONCE, Batch, Expected, Request, Step};

/// How long a server may be silent. A Java client with a session timeout of 30 s gives up after this.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const BUFFER_LEN: usize = 64 << 10;
const SET_WATCHES_XID: i32 = -8;
/// The xid of closeSession, which is above those of any script.
const CLOSE_XID: i32 = 1 << 30;
/// The length of a reply's xid, zxid and error code.
const HEADER_LEN: usize = 16;

/// What went wrong for one or more clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Failures {
    pub errors: u32,
    pub lost_connections: u32,
}

impl Failures {
    /// Returns an error that names `action`, if there was any failure.
    pub(crate) fn require_none(self, action: &str) -> io::Result<()> {
        if self == Failures::default() {
            return Ok(());
        }
        let Failures {
            errors,
            lost_connections,
        } = self;
        Err(io::Error::other(format!(
            "{action}: {errors} errors and {lost_connections} lost connections"
        )))
    }
}

impl AddAssign for Failures {
    fn add_assign(&mut self, other: Failures) {
        self.errors += other.errors;
        self.lost_connections += other.lost_connections;
    }
}

/// One session.
pub(crate) struct Client<'c> {
    members: &'c [SocketAddr],
    /// The handshake for the next connection.
    handshake: Handshake,
    socket: Option<Socket>,
    last_list_was_empty: bool,
    failures: Failures,
}

impl<'c> Client<'c> {
    /// Creates a client that is not connected.
    pub(crate) fn new(members: &'c [SocketAddr]) -> Self {
        Self {
            members,
            handshake: Handshake::default(),
            socket: None,
            last_list_was_empty: false,
            failures: Failures::default(),
        }
    }

    /// Runs the steps, unless the connection is lost.
    pub(crate) fn run(&mut self, steps: &[Step]) {
        for step in steps {
            if self.failures.lost_connections == 0 && self.step(step).is_err() {
                self.failures.lost_connections = 1;
                self.socket = None;
            }
        }
    }

    /// Closes the session, and returns the failures before that. ZooKeeper may close the connection without a reply.
    pub(crate) fn close(mut self) -> Failures {
        let failures = self.failures;
        let mut batch = Batch::new(AT_ONCE);
        batch.push(CLOSE_XID, &Request::new(opcode::CLOSE_SESSION, Vec::new()));
        self.run(&[Step::Send(batch)]);
        failures
    }

    fn step(&mut self, step: &Step) -> io::Result<()> {
        match step {
            Step::Connect(member) => self.connect(self.members[member % self.members.len()])?,
            Step::Send(batch) => self.exchange(batch, 0)?,
            Step::RestoreWatches(parts) => self.restore_watches(parts)?,
            Step::AwaitEvents(count) => self.exchange(&Batch::new(AT_ONCE), *count)?,
            Step::Pause(time) => thread::sleep(*time),
            Step::IfListWasEmpty(steps) if self.last_list_was_empty => self.run(steps),
            Step::IfListWasEmpty(_) => {}
        }
        Ok(())
    }

    fn connect(&mut self, address: SocketAddr) -> io::Result<()> {
        self.socket = None;
        let stream = TcpStream::connect_timeout(&address, SILENCE_MAX)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;

        let mut connection = Connection::new(&stream);
        connection.send_frame(&self.handshake.encode());
        let Received::Frame(frame) = connection.receive() else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let granted = ConnectResponse::decode(&frame).filter(|granted| granted.timeout_ms > 0);
        let granted = granted.ok_or(ErrorKind::ConnectionRefused)?;
        self.handshake.session_id = granted.session_id;
        self.handshake.password = Some(granted.password);
        self.socket = Some(Socket::new(stream)?);
        Ok(())
    }

    fn restore_watches(&mut self, parts: &[Vec<u8>]) -> io::Result<()> {
        let mut batch = Batch::new(AT_ONCE);
        for lists in parts {
            let record = Writer::new().long(self.handshake.last_zxid_seen).raw(lists).done();
            batch.push(SET_WATCHES_XID, &Request::new(opcode::SET_WATCHES, record));
        }
        self.exchange(&batch, 0)
    }

    /// Sends `batch`, and reads until it is answered and the connection has received `events` notifications.
    fn exchange(&mut self, batch: &Batch, events: usize) -> io::Result<()> {
        let socket = self.socket.as_mut().ok_or(ErrorKind::NotConnected)?;
        let replies = batch.expected();
        let mut sent_len = 0;
        let mut answered = 0;
        while answered < replies.len() || socket.events < events {
            sent_len += socket.transfer(&batch.allowed(answered)[sent_len..])?;
            while let Some(reply) = socket.next_reply() {
                let expected = *replies.get(answered).ok_or(ErrorKind::InvalidData)?;
                answered += 1;
                self.failures.errors += u32::from(reply.is_error(expected.op) || !reply.matches(expected));
                if expected.children.is_some() {
                    self.last_list_was_empty = reply.first_int == Some(0);
                }
                self.handshake.last_zxid_seen = self.handshake.last_zxid_seen.max(reply.zxid);
            }
        }
        Ok(())
    }
}

/// The start of a frame from the server.
#[derive(Clone, Copy)]
struct Head {
    /// The length of the frame, including its prefix.
    len: usize,
    xid: i32,
    zxid: i64,
    err: i32,
    /// The start of the record: the opcode of a multi's first result, or the number of children in a list.
    first_int: Option<i32>,
}

impl Head {
    /// Returns `None` if more bytes are needed.
    fn decode(bytes: &[u8]) -> Option<Head> {
        let mut reader = Reader::new(bytes);
        let body_len = reader.int()?.cast_unsigned() as usize;
        Some(Head {
            len: size_of::<i32>() + body_len,
            xid: reader.int()?,
            zxid: reader.long()?,
            err: reader.int()?,
            first_int: if body_len > HEADER_LEN {
                Some(reader.int()?)
            } else {
                None
            },
        })
    }

    fn matches(self, expected: Expected) -> bool {
        let is_count_right = match expected.children {
            Some(children) => self.first_int.is_some_and(|count| children.allows(count)),
            None => true,
        };
        self.xid == expected.xid && is_count_right
    }

    fn is_error(self, op: i32) -> bool {
        let is_multi = matches!(op, opcode::MULTI | opcode::MULTI_READ);
        self.err != code::OK || (is_multi && self.first_int == Some(opcode::ERROR))
    }
}

/// A connection after its handshake. It keeps the head of each frame, and discards the rest.
struct Socket {
    stream: TcpStream,
    buffer: Vec<u8>,
    /// The bytes from `start` to `end` are received and not yet handled.
    start: usize,
    end: usize,
    /// The frame that has arrived in part, and the number of its bytes that are still to be discarded.
    partial: Option<(Head, usize)>,
    /// The number of notifications so far.
    events: usize,
}

impl Socket {
    fn new(stream: TcpStream) -> io::Result<Socket> {
        stream.set_nonblocking(true)?;
        Ok(Socket {
            stream,
            buffer: vec![0; BUFFER_LEN],
            start: 0,
            end: 0,
            partial: None,
            events: 0,
        })
    }

    /// Sends what fits of `unsent`, waits until the socket is ready again, and receives. Returns the length sent.
    fn transfer(&mut self, unsent: &[u8]) -> io::Result<usize> {
        let sent_len = self.send(unsent)?;
        let mut interest = PollFlags::IN;
        interest.set(PollFlags::OUT, sent_len < unsent.len());
        let limit = Timespec::try_from(SILENCE_MAX).map_err(io::Error::other)?;
        let ready = retry_on_intr(|| poll(&mut [PollFd::new(&self.stream, interest)], Some(&limit)))?;
        if ready == 0 {
            return Err(ErrorKind::TimedOut.into());
        }
        self.receive()?;
        Ok(sent_len)
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        match self.stream.write(bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            result => result,
        }
    }

    fn receive(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        match self.stream.read(&mut self.buffer[self.end..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(len) => self.end += len,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the next reply that has arrived in full, and counts the notifications before it.
    fn next_reply(&mut self) -> Option<Head> {
        loop {
            let received = &self.buffer[self.start..self.end];
            let (head, missing_len) = match self.partial.take() {
                Some(partial) => partial,
                None => Head::decode(received).map(|head| (head, head.len))?,
            };
            if missing_len > received.len() {
                self.partial = Some((head, missing_len - received.len()));
                self.start = self.end;
                return None;
            }
            self.start += missing_len;
            if head.xid != NOTIFICATION_XID {
                return Some(head);
            }
            self.events += 1;
        }
    }
}
