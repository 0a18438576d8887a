//! Sessions over TCP or TLS whose requests may fail, because the members have elections.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use support::client::{Connection, Handshake, Session};
use support::wire::{self, ALL_PERMISSIONS, Reader, Writer, code, opcode};

use super::MEMBERS;
use super::variant::Deployment;
use crate::experiments::tls::client_config;

/// The session timeout of all clients. It outlasts an election of ZooKeeper.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(8);
/// The modes of `addWatch`.
pub(crate) const PERSISTENT_WATCH: i32 = 0;
pub(crate) const RECURSIVE_WATCH: i32 = 1;
/// The timeout of a reply. A paused member never sends one.
const REPLY_LIMIT: Duration = Duration::from_secs(2);
/// How long a request is retried. Only an ensemble that has stopped serving reaches it.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The xid of an `auth` request and its reply.
const AUTH_XID: i32 = -4;

/// The port to which a client connects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Plain,
    Tls,
}

/// The client ports of an ensemble.
#[derive(Debug)]
pub(crate) struct Endpoints {
    plain: Vec<SocketAddr>,
    tls: Vec<SocketAddr>,
    tls_config: Arc<ClientConfig>,
}

impl Endpoints {
    /// Returns the ports of `deployment`. TLS clients present its certificate `client`.
    pub(crate) fn of(deployment: &Deployment) -> io::Result<Self> {
        Ok(Self {
            plain: deployment.ensemble().addresses(),
            tls: deployment.tls_addresses().to_vec(),
            tls_config: client_config(deployment.authority())?,
        })
    }

    /// Opens a new session. `member` may be any number, and wraps around.
    pub(crate) fn open(&self, member: usize, port: Port) -> io::Result<Client> {
        let handshake = Handshake {
            timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            ..Handshake::default()
        };
        self.connect(member, port, &handshake)
    }

    /// Moves the session of `client` to a new connection.
    pub(crate) fn resume(&self, client: &Client, member: usize, port: Port) -> io::Result<Client> {
        self.connect(member, port, &client.session.resume_handshake())
    }

    /// Calls `attempt` with one member after the other, until it succeeds.
    pub(crate) fn retry<T>(
        &self,
        first_member: usize,
        mut attempt: impl FnMut(usize) -> io::Result<T>,
    ) -> io::Result<T> {
        let deadline = Instant::now() + RETRY_LIMIT;
        let mut member = first_member;
        loop {
            let result = attempt(member % MEMBERS);
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            member += 1;
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn connect(&self, member: usize, port: Port, handshake: &Handshake) -> io::Result<Client> {
        let address = match port {
            Port::Plain => self.plain[member % MEMBERS],
            Port::Tls => self.tls[member % MEMBERS],
        };
        let socket = TcpStream::connect_timeout(&address, REPLY_LIMIT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(REPLY_LIMIT))?;
        socket.set_write_timeout(Some(REPLY_LIMIT))?;

        let stream: Box<dyn Stream> = match port {
            Port::Plain => Box::new(socket),
            Port::Tls => {
                let config = Arc::clone(&self.tls_config);
                let connection = ClientConnection::new(config, address.ip().into()).map_err(io::Error::other)?;
                Box::new(StreamOwned::new(connection, socket))
            }
        };
        match Session::handshake_on(Connection::new(stream), handshake) {
            Ok(session) if session.id() != 0 => Ok(Client { session }),
            _ => Err(io::Error::other(format!("{address} did not grant a session"))),
        }
    }
}

trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// A session on one connection. Dropping it closes only the connection, and the session then expires.
pub(crate) struct Client {
    session: Session<Box<dyn Stream>>,
}

impl Client {
    /// Sends a request, and returns the response record or the error code. Fails if there is no reply.
    pub(crate) fn request(&mut self, op: i32, record: &[u8]) -> io::Result<Result<Vec<u8>, i32>> {
        let reply = self.session.try_call(op, record);
        self.session.events.clear();
        match reply {
            Ok(reply) if reply.err == code::OK => Ok(Ok(reply.body)),
            Ok(reply) => Ok(Err(reply.err)),
            Err(end) => Err(io::Error::other(format!("no reply to opcode {op}: {end:?}"))),
        }
    }

    /// Like `request`, but an error code is a failure too.
    pub(crate) fn call(&mut self, op: i32, record: &[u8]) -> io::Result<Vec<u8>> {
        let answer = self.request(op, record)?;
        answer.map_err(|code| io::Error::other(format!("opcode {op} failed with code {code}")))
    }

    /// Sends a request `count` times, and then waits for all replies.
    pub(crate) fn repeat(&mut self, op: i32, record: &[u8], count: usize) -> io::Result<()> {
        for _ in 1..count {
            self.session.send(op, record);
        }
        let last_xid = self.session.send(op, record);
        loop {
            match self.session.receive_reply() {
                Ok(reply) if reply.xid == last_xid => return Ok(()),
                Ok(_) => {}
                Err(end) => return Err(io::Error::other(format!("no reply to opcode {op}: {end:?}"))),
            }
        }
    }

    /// Sends a multi, and returns whether it succeeded. Fails if there is no reply.
    pub(crate) fn multi(&mut self, ops: &[(i32, Vec<u8>)]) -> io::Result<bool> {
        let answer = self.request(opcode::MULTI, &wire::multi(ops.iter().cloned()))?;
        // In a failed multi, every result has the opcode of an error.
        Ok(answer.is_ok_and(|results| Reader::new(&results).int() != Some(opcode::ERROR)))
    }

    /// Adds the digest identity `user:password`.
    pub(crate) fn authenticate(&mut self, credentials: &str) -> io::Result<()> {
        let record = Writer::new().int(0).string("digest").string(credentials).done();
        let request = wire::request(AUTH_XID, opcode::AUTH, &record);
        self.session.connection().send_frame(&request);
        match self.session.receive_reply() {
            Ok(reply) if reply.err == code::OK => Ok(()),
            other => Err(io::Error::other(format!("auth failed: {other:?}"))),
        }
    }

    /// Ends the session.
    pub(crate) fn close(mut self) -> io::Result<()> {
        self.call(opcode::CLOSE_SESSION, &[]).map(drop)
    }
}

/// Appends an ACL that differs for each `user`. It lets every client do everything, so that the tree can be emptied.
pub(crate) fn with_acl(writer: Writer, user: &str) -> Writer {
    let entries = 2;
    let writer = writer.int(entries);
    let writer = writer.int(ALL_PERMISSIONS).string("world").string("anyone");
    writer
        .int(ALL_PERMISSIONS)
        .string("digest")
        .string(&format!("{user}:hash"))
}

/// Encodes a `setACL` request for the ACL of `user`.
pub(crate) fn set_acl(path: &str, user: &str) -> Vec<u8> {
    let writer = Writer::new().string(path);
    with_acl(writer, user).int(wire::ANY_VERSION).done()
}
