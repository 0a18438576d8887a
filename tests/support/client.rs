//! A blocking test client that can send arbitrary bytes as well as typed requests.
//!
//! `Connection` sends and receives frames. `Session` adds the handshake, assigns xids, and separates replies from watch
//! events.
//!
//! Every read has a timeout, so an unresponsive server fails the test instead of hanging it. The client never retries
//! or reconnects by itself; that is up to the test.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use crate::wire::{
    self, NOTIFICATION_XID, PASSWORD_LEN, Reader, Stat, Writer, code, create_mode, frame, opcode, record,
};

/// The default timeout for a frame. Only a hang reaches it; a test that expects no response sets its own.
pub const FRAME_LIMIT: Duration = Duration::from_secs(30);
/// A larger length prefix is treated as corrupt. No test requests this much data.
const FRAME_LEN_MAX: usize = 256 << 20;

/// A connection that carries length-prefixed frames, over TCP or a simulated stream.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: S,
}

/// The result of reading one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// A complete frame, without its length prefix.
    Frame(Vec<u8>),
    /// The server closed or reset the connection.
    Closed,
    /// The read timed out.
    Silent,
}

impl Connection {
    /// Connects without sending anything.
    ///
    /// # Panics
    /// If the connection fails.
    pub fn open(address: SocketAddr) -> Self {
        Self::try_open(address).unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"))
    }

    /// Like `open`, for a server that may be down.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn try_open(address: SocketAddr) -> io::Result<Self> {
        Self::try_open_within(address, FRAME_LIMIT)
    }

    /// Like `try_open`, with a timeout for connecting and for each later read and write.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn try_open_within(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, limit)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        Ok(Self { stream })
    }

    /// Sets the timeout of `receive`.
    pub fn set_limit(&self, limit: Duration) {
        self.stream
            .set_read_timeout(Some(limit))
            .expect("the timeout is not zero");
    }

    /// Shuts down the sending side and waits until the server closes its side, which proves that it has noticed.
    pub fn hang_up(mut self) {
        // This fails only if the server has already reset the connection.
        let _ = self.stream.shutdown(Shutdown::Write);
        while let Received::Frame(_) = self.receive() {}
    }
}

impl<S: Read + Write> Connection<S> {
    /// Wraps a connected stream, whose reads must time out.
    pub fn new(stream: S) -> Self {
        Self { stream }
    }

    /// Sends raw bytes. Write errors are ignored, because the next read reports a closed connection.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Sends a message with a length prefix.
    pub fn send_frame(&mut self, message: &[u8]) {
        self.send(&frame(message));
    }

    /// Returns the stream, for reading part of a frame.
    pub fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Reads the next frame, or reports that the connection closed or the read timed out.
    pub fn receive(&mut self) -> Received {
        match self.read_frame() {
            Ok(message) => Received::Frame(message),
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Received::Silent,
                _ => Received::Closed,
            },
        }
    }

    fn read_frame(&mut self) -> io::Result<Vec<u8>> {
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix) as usize;
        assert!(
            length <= FRAME_LEN_MAX,
            "the server announced a frame of {length} bytes"
        );

        let mut message = vec![0; length];
        self.stream.read_exact(&mut message)?;
        Ok(message)
    }

    /// Returns whether the server closes the connection without sending another frame.
    pub fn closes(&mut self) -> bool {
        self.receive() == Received::Closed
    }
}

/// The session timeout that tests request, which is the maximum that the test servers allow. This client does not ping,
/// and tests can be slow on a busy machine.
pub const TIMEOUT_MS: i32 = 120_000;

/// A `ConnectRequest`, the first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handshake {
    /// Ignored by servers.
    pub protocol_version: i32,
    /// The highest zxid this client has seen.
    pub last_zxid_seen: i64,
    /// The requested session timeout.
    pub timeout_ms: i32,
    /// 0 for a new session.
    pub session_id: i64,
    /// 16 bytes, or null.
    pub password: Option<Vec<u8>>,
    /// Not sent by clients up to version 3.3.
    pub read_only: Option<bool>,
}

impl Default for Handshake {
    fn default() -> Self {
        Self {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS,
            session_id: 0,
            password: Some(vec![0; PASSWORD_LEN]),
            read_only: Some(false),
        }
    }
}

impl Handshake {
    /// Encodes the request, without the length prefix.
    pub fn encode(&self) -> Vec<u8> {
        let writer = Writer::new()
            .int(self.protocol_version)
            .long(self.last_zxid_seen)
            .int(self.timeout_ms)
            .long(self.session_id)
            .buffer(self.password.as_deref());
        match self.read_only {
            None => writer.done(),
            Some(value) => writer.byte(value.into()).done(),
        }
    }
}

/// A `ConnectResponse`, the server's first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Always 0.
    pub protocol_version: i32,
    /// The negotiated timeout, or 0 if the session was refused.
    pub timeout_ms: i32,
    /// The session id, or 0 if the session was refused.
    pub session_id: i64,
    /// 16 bytes.
    pub password: Vec<u8>,
    /// Present if and only if the request had this field.
    pub read_only: Option<u8>,
}

impl ConnectResponse {
    /// Decodes a frame. Returns `None` if bytes are missing or left over.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let granted = Self {
            protocol_version: reader.int()?,
            timeout_ms: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()??.to_vec(),
            read_only: match reader.rest().len() {
                0 => None,
                _ => Some(reader.byte()?),
            },
        };
        reader.rest().is_empty().then_some(granted)
    }
}

/// A watch notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The zxid of the transaction that triggered the watch.
    pub zxid: i64,
    /// 1 created, 2 deleted, 3 data changed, 4 children changed.
    pub kind: i32,
    /// Always 3.
    pub state: i32,
    /// The path of the znode.
    pub path: String,
}

/// A reply header and the body that follows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The xid of the request.
    pub xid: i32,
    /// The server's last zxid.
    pub zxid: i64,
    /// 0 or an error code.
    pub err: i32,
    /// The response record.
    pub body: Vec<u8>,
}

impl Reply {
    /// Splits a frame into the reply header and the body.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let xid = reader.int()?;
        let zxid = reader.long()?;
        let err = reader.int()?;
        Some(Self {
            xid,
            zxid,
            err,
            body: reader.rest().to_vec(),
        })
    }

    /// Returns the frame as a watch event, if it is one.
    pub fn as_event(&self) -> Option<Event> {
        if self.xid != NOTIFICATION_XID {
            return None;
        }
        let mut reader = Reader::new(&self.body);
        Some(Event {
            zxid: self.zxid,
            kind: reader.int()?,
            state: reader.int()?,
            path: reader.string()?,
        })
    }
}

/// A session on one connection.
#[derive(Debug)]
pub struct Session<S = TcpStream> {
    connection: Connection<S>,
    /// The server's response to the handshake.
    pub granted: ConnectResponse,
    /// The watch notifications received, in order of arrival.
    pub events: VecDeque<Event>,
    /// The highest zxid in any reply.
    pub last_zxid: i64,
    /// The xid of the last request.
    xid: i32,
}

/// The result of a call: the response record, or the error code.
pub type Answer<T> = Result<T, i32>;

impl Session {
    /// Opens a new session.
    ///
    /// # Panics
    /// If the server does not answer the handshake.
    pub fn open(address: SocketAddr) -> Self {
        Self::handshake(address, &Handshake::default()).expect("the server grants a session")
    }

    /// Connects and sends `handshake`. A refused session (timeout 0) also returns `Ok`, so check `granted`.
    ///
    /// # Errors
    /// If the connection closes or times out before the server's first frame.
    pub fn handshake(address: SocketAddr, handshake: &Handshake) -> Result<Self, Received> {
        Self::handshake_within(address, handshake, FRAME_LIMIT)
    }

    /// Like `handshake`, with a timeout for connecting and for each later frame.
    ///
    /// # Errors
    /// See `handshake`.
    pub fn handshake_within(address: SocketAddr, handshake: &Handshake, limit: Duration) -> Result<Self, Received> {
        let Ok(connection) = Connection::try_open_within(address, limit) else {
            return Err(Received::Closed);
        };
        Self::handshake_on(connection, handshake)
    }

    /// Resumes this session on a new connection.
    ///
    /// # Errors
    /// If the connection closes or times out before the server's first frame.
    pub fn reattach(&self, address: SocketAddr) -> Result<Self, Received> {
        Self::handshake(address, &self.resume_handshake())
    }
}

impl<S: Read + Write> Session<S> {
    /// Like `handshake`, on an open connection that has not sent anything yet.
    ///
    /// # Errors
    /// See `handshake`.
    pub fn handshake_on(mut connection: Connection<S>, handshake: &Handshake) -> Result<Self, Received> {
        connection.send_frame(&handshake.encode());
        let bytes = match connection.receive() {
            Received::Frame(bytes) => bytes,
            other => return Err(other),
        };
        let granted =
            ConnectResponse::decode(&bytes).unwrap_or_else(|| panic!("invalid ConnectResponse: {bytes:02x?}"));
        Ok(Self {
            connection,
            granted,
            events: VecDeque::new(),
            last_zxid: handshake.last_zxid_seen,
            xid: 0,
        })
    }

    /// Returns the handshake that resumes this session on another connection.
    pub fn resume_handshake(&self) -> Handshake {
        Handshake {
            session_id: self.granted.session_id,
            password: Some(self.granted.password.clone()),
            timeout_ms: self.granted.timeout_ms,
            last_zxid_seen: self.last_zxid,
            ..Handshake::default()
        }
    }

    /// Returns the session id.
    pub fn id(&self) -> i64 {
        self.granted.session_id
    }

    /// Returns the underlying connection, for sending raw frames.
    pub fn connection(&mut self) -> &mut Connection<S> {
        &mut self.connection
    }

    /// Sends a request and returns its xid. Read the reply with `receive_reply`.
    pub fn send(&mut self, op: i32, body: &[u8]) -> i32 {
        self.xid += 1;
        self.connection.send_frame(&wire::request(self.xid, op, body));
        self.xid
    }

    /// Returns the next reply. Watch events that arrive before it are added to `events`.
    ///
    /// # Errors
    /// If the connection closes or the read times out.
    pub fn receive_reply(&mut self) -> Result<Reply, Received> {
        loop {
            let bytes = match self.connection.receive() {
                Received::Frame(bytes) => bytes,
                other => return Err(other),
            };
            let reply = Reply::decode(&bytes).unwrap_or_else(|| panic!("invalid reply header: {bytes:02x?}"));
            match reply.as_event() {
                Some(event) => self.events.push_back(event),
                None => {
                    self.last_zxid = self.last_zxid.max(reply.zxid);
                    return Ok(reply);
                }
            }
        }
    }

    /// Sends one request and returns its reply.
    ///
    /// # Errors
    /// If the connection closes or the read times out.
    pub fn try_call(&mut self, op: i32, body: &[u8]) -> Result<Reply, Received> {
        let xid = self.send(op, body);
        let reply = self.receive_reply()?;
        assert!(
            op == opcode::PING || reply.xid == xid,
            "received a reply with xid {}, expected {xid}",
            reply.xid
        );
        Ok(reply)
    }

    /// Sends one request and returns the response record.
    ///
    /// # Errors
    /// The error code of the reply.
    ///
    /// # Panics
    /// If the connection closes or the read times out.
    pub fn call(&mut self, op: i32, body: &[u8]) -> Answer<Vec<u8>> {
        let reply = self
            .try_call(op, body)
            .unwrap_or_else(|end| panic!("no reply to opcode {op}: {end:?}"));
        if reply.err == code::OK {
            Ok(reply.body)
        } else {
            Err(reply.err)
        }
    }

    /// Creates a znode with the open ACL and returns its actual path.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn create(&mut self, path: &str, data: &[u8], flags: i32) -> Answer<String> {
        let reply = self.call(opcode::CREATE, &record::create(path, data, flags))?;
        Ok(Reader::new(&reply).string().expect("a CreateResponse"))
    }

    /// Creates `count` sequential znodes in one transaction, and returns whether that succeeded.
    ///
    /// # Panics
    /// If the connection is lost.
    pub fn create_many(&mut self, prefix: &str, data: &[u8], count: usize) -> bool {
        let create = record::create(prefix, data, create_mode::PERSISTENT_SEQUENTIAL);
        let request = wire::multi(vec![(opcode::CREATE, create); count]);
        let Ok(results) = self.call(opcode::MULTI, &request) else {
            return false;
        };
        // In a failed multi, every result has the opcode of an error.
        Reader::new(&results).int() == Some(opcode::CREATE)
    }

    /// Sends a `delete` request.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn delete(&mut self, path: &str, version: i32) -> Answer<()> {
        self.call(opcode::DELETE, &record::delete(path, version))?;
        Ok(())
    }

    /// Sends an `exists` request.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn exists(&mut self, path: &str, watch: bool) -> Answer<Stat> {
        let reply = self.call(opcode::EXISTS, &record::read(path, watch))?;
        Ok(Stat::read(&mut Reader::new(&reply)).expect("a Stat"))
    }

    /// Sends a `getData` request. A null value is returned as `None`.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn get(&mut self, path: &str, watch: bool) -> Answer<(Option<Vec<u8>>, Stat)> {
        let reply = self.call(opcode::GET_DATA, &record::read(path, watch))?;
        let mut reader = Reader::new(&reply);
        let data = reader.buffer().expect("a buffer").map(<[u8]>::to_vec);
        Ok((data, Stat::read(&mut reader).expect("a Stat")))
    }

    /// Sends a `setData` request.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn set(&mut self, path: &str, data: &[u8], version: i32) -> Answer<Stat> {
        let reply = self.call(opcode::SET_DATA, &record::set_data(path, data, version))?;
        Ok(Stat::read(&mut Reader::new(&reply)).expect("a Stat"))
    }

    /// Sends a `getChildren` request and returns the names in sorted order.
    ///
    /// # Errors
    /// The error code of the reply.
    pub fn children(&mut self, path: &str, watch: bool) -> Answer<Vec<String>> {
        let reply = self.call(opcode::GET_CHILDREN, &record::read(path, watch))?;
        let mut names = Reader::new(&reply)
            .vector(Reader::string)
            .flatten()
            .expect("a vector of names");
        names.sort();
        Ok(names)
    }

    /// Sends a `sync` request. Everything committed before it is visible afterwards.
    pub fn sync(&mut self) {
        self.call(opcode::SYNC, &record::path("/"))
            .expect("sync has no error on a standalone server");
    }

    /// Closes the session and waits for the server to close the connection.
    ///
    /// # Panics
    /// If the server does not close the connection.
    pub fn close(mut self) {
        self.call(opcode::CLOSE_SESSION, &[]).expect("closeSession succeeds");
        assert!(
            self.connection.closes(),
            "the server must close the connection after closeSession"
        );
    }
}
