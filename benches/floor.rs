//! The floor: a server that does only the work that no durable server can avoid. `pace` compares latencies with it.
//!
//! The leader reads the requests of all ready clients, forwards the writes among them to the followers, appends them to
//! its log, syncs it, waits for the faster follower, and replies. A follower appends and syncs whatever it receives,
//! and acknowledges with the number of bytes that it has synced so far. Each member is one thread with its own file,
//! and members communicate over loopback TCP.
//!
//! Invariant: no reply to a write is sent before the leader and, if there are followers, one of them have synced it.
//!
//! There is no tree, no checksum, no commit message, no heartbeat and no recovery. Replies have the right shape for the
//! load generator, and constant contents. A failed sync or a lost follower ends the server.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

use proto::frame::{HEADER_LEN, Split, split};
use proto::jute::{Reader, Record, Writer};
use proto::opcode::OpCode;
use proto::record::{ConnectRequest, ConnectResponse, PASSWORD_LEN, ReplyHeader, RequestHeader, Stat};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;

/// The argument with which the benchmark runs itself as this server. An address and a member count follow it.
pub const COMMAND: &str = "floor";
/// The length of a log. Appends wrap around at its end.
const LOG_LEN: u64 = 16 << 20;
/// The size of the writes that fill a new log. It keeps the page cache's folios small, which limits how many bytes an
/// append makes dirty.
const PAGE_LEN: usize = 4_096;
/// The size of a client's receive buffer, and so the limit of a request with its length prefix.
const RECEIVE_LEN: usize = 64 << 10;
/// The maximum number of clients whose requests form one batch.
const READY_MAX: usize = 64;
/// The length of an acknowledgement.
const ACK_LEN: usize = size_of::<u64>();
/// The epoll key of the listener. The key of a client is its session id, which starts at 1.
const LISTENER: u64 = 0;

/// Serves clients at `address` until the process ends. The logs of all `members` are created in `directory`.
///
/// # Errors
/// Fails if the port is in use, or if a log cannot be written.
pub fn run(address: SocketAddr, directory: &Path, members: usize) -> io::Result<()> {
    let mut followers = Vec::new();
    for _ in 1..members {
        let log = Log::create(directory)?;
        let (to_follower, to_leader) = connected_pair()?;
        thread::spawn(move || follow(to_leader, log).inspect_err(|error| eprintln!("a follower failed: {error}")));
        followers.push(to_follower);
    }
    let leader = Leader {
        log: Log::create(directory)?,
        followers,
        forwarded: 0,
    };
    serve(&TcpListener::bind(address)?, leader)
}

/// A file whose blocks are already written, so that a sync does not have to update its metadata.
struct Log {
    file: File,
    offset: u64,
}

impl Log {
    fn create(directory: &Path) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(directory)?;
        for _ in (0..LOG_LEN).step_by(PAGE_LEN) {
            file.write_all(&[0; PAGE_LEN])?;
        }
        file.sync_all()?;
        Ok(Self { file, offset: 0 })
    }

    fn append_and_sync(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.offset + bytes.len() as u64 > LOG_LEN {
            self.offset = 0;
        }
        self.file.write_all_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        self.file.sync_data()
    }
}

/// Returns both ends of a new loopback connection.
fn connected_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

/// Runs a follower until the leader closes the connection.
fn follow(mut leader: TcpStream, mut log: Log) -> io::Result<()> {
    let mut buffer = vec![0; READY_MAX * RECEIVE_LEN];
    let mut synced = 0_u64;
    loop {
        let len = leader.read(&mut buffer)?;
        if len == 0 {
            return Ok(());
        }
        log.append_and_sync(&buffer[..len])?;
        synced += len as u64;
        leader.write_all(&synced.to_be_bytes())?;
    }
}

/// The leader's log and its connections to the followers.
struct Leader {
    log: Log,
    followers: Vec<TcpStream>,
    /// The number of bytes sent to each follower so far.
    forwarded: u64,
}

impl Leader {
    /// Returns when `batch` is durable on the leader and on enough followers for a majority.
    fn commit(&mut self, batch: &[u8]) -> io::Result<()> {
        for follower in &mut self.followers {
            follower.write_all(batch)?;
        }
        self.forwarded += batch.len() as u64;
        self.log.append_and_sync(batch)?;
        self.wait_for_acks()
    }

    /// Waits until enough followers for a majority have acknowledged everything that was forwarded.
    fn wait_for_acks(&self) -> io::Result<()> {
        let mut waits: Vec<_> = self
            .followers
            .iter()
            .map(|follower| PollFd::new(follower, PollFlags::IN))
            .collect();
        // The leader counts towards the majority, so it needs half of its followers, rounded up. Each follower
        // acknowledges the end of a batch exactly once, so no follower is counted twice.
        let mut missing = self.followers.len().div_ceil(2);
        while missing > 0 {
            retry_on_intr(|| poll(&mut waits, None))?;
            for (follower, wait) in self.followers.iter().zip(&waits) {
                if wait.revents().is_empty() {
                    continue;
                }
                let acknowledged = latest_ack(follower)?;
                if acknowledged == self.forwarded {
                    missing = missing.saturating_sub(1);
                }
            }
        }
        Ok(())
    }
}

/// Reads the acknowledgements that have arrived, and returns the last one.
fn latest_ack(mut follower: &TcpStream) -> io::Result<u64> {
    let mut acks = [0; 64 * ACK_LEN];
    let len = follower.read(&mut acks)?;
    // TCP may split an acknowledgement. If the connection is closed, reading the remainder fails.
    let end = len.next_multiple_of(ACK_LEN).max(ACK_LEN);
    follower.read_exact(&mut acks[len..end])?;
    let last = acks[..end].last_chunk().expect("at least one was read");
    Ok(u64::from_be_bytes(*last))
}

/// Runs the leader's event loop.
fn serve(listener: &TcpListener, mut leader: Leader) -> io::Result<()> {
    let poller = epoll::create(CreateFlags::CLOEXEC)?;
    epoll::add(&poller, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    let mut clients = HashMap::<u64, Client>::new();
    let mut last_session = LISTENER;
    let mut ready = Vec::with_capacity(READY_MAX);
    let mut batch = Vec::new();
    loop {
        ready.clear();
        batch.clear();
        retry_on_intr(|| epoll::wait(&poller, spare_capacity(&mut ready), None))?;
        for key in ready.iter().map(|event| event.data.u64()) {
            if key == LISTENER {
                last_session += 1;
                let client = Client::accept(listener, last_session)?;
                let data = EventData::new_u64(last_session);
                epoll::add(&poller, &client.stream, data, EventFlags::IN)?;
                clients.insert(last_session, client);
            } else if let Some(client) = clients.get_mut(&key) {
                let is_open = client.receive(&mut batch).is_some();
                if !is_open {
                    clients.remove(&key);
                }
            }
        }

        // Replies leave only after the writes of their batch are durable.
        if !batch.is_empty() {
            leader.commit(&batch)?;
        }
        for key in ready.iter().map(|event| event.data.u64()) {
            let Some(client) = clients.get_mut(&key) else {
                continue;
            };
            if client.send().is_err() {
                clients.remove(&key);
            }
        }
    }
}

/// A client's connection. Its socket blocks, and is read only when epoll reports it as ready.
struct Client {
    stream: TcpStream,
    /// The session id to send in the reply to the handshake. It is `None` once the handshake has been answered.
    new_session: Option<i64>,
    received: Box<[u8]>,
    received_len: usize,
    replies: Vec<u8>,
}

impl Client {
    fn accept(listener: &TcpListener, session: u64) -> io::Result<Self> {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let new_session = Some(session.cast_signed());
        let received = vec![0; RECEIVE_LEN].into();
        Ok(Self {
            stream,
            new_session,
            received,
            received_len: 0,
            replies: Vec::new(),
        })
    }

    /// Reads requests, queues their replies, and adds the writes to `batch`. Returns `None` if the client has closed
    /// the connection or has sent an invalid frame.
    fn receive(&mut self, batch: &mut Vec<u8>) -> Option<()> {
        let read_len = self.stream.read(&mut self.received[self.received_len..]).ok()?;
        if read_len == 0 {
            return None;
        }
        self.received_len += read_len;
        let mut rest = &self.received[..self.received_len];
        while let Split::Frame { body_len } = split(rest, RECEIVE_LEN - HEADER_LEN).ok()? {
            let frame = rest.split_off(..HEADER_LEN + body_len)?;
            queue_reply(frame, self.new_session.take(), &mut self.replies, batch)?;
        }

        // Keep the start of an incomplete frame for the next read.
        let rest_len = rest.len();
        self.received
            .copy_within(self.received_len - rest_len..self.received_len, 0);
        self.received_len = rest_len;
        Some(())
    }

    fn send(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.replies)?;
        self.replies.clear();
        Ok(())
    }
}

/// Adds the reply to `frame` to `replies`, and the frame to `batch` if it is a write. If `new_session` is set, the
/// frame is the handshake that receives that id. Returns `None` if the frame is invalid.
fn queue_reply(frame: &[u8], new_session: Option<i64>, replies: &mut Vec<u8>, batch: &mut Vec<u8>) -> Option<()> {
    let mut request = Reader::new(&frame[HEADER_LEN..]);
    let mut reply = Writer::new(replies);
    let start = reply.position();
    reply.i32(0); // The length, which is patched below.

    if let Some(session_id) = new_session {
        encode_handshake(session_id, &ConnectRequest::decode(&mut request).ok()?, &mut reply);
    } else {
        let RequestHeader { xid, op } = RequestHeader::decode(&mut request).ok()?;
        let op = OpCode::from_wire(op)?;
        encode_reply(xid, op, &mut reply);
        if op.is_write() {
            batch.extend_from_slice(frame);
        }
    }

    let body_len = reply.position() - start - HEADER_LEN;
    reply.patch_i32(start, i32::try_from(body_len).ok()?);
    Some(())
}

fn encode_handshake(session_id: i64, request: &ConnectRequest<'_>, out: &mut Writer<'_>) {
    let timeout_ms = request.timeout_ms;
    let password = Some(&[0; PASSWORD_LEN][..]);
    ConnectResponse {
        protocol_version: 0,
        timeout_ms,
        session_id,
        password,
        read_only: Some(false),
    }
    .encode(out);
}

/// Encodes a successful reply. Only the requests of `pace` and of the readiness probe get a body.
fn encode_reply(xid: i32, op: OpCode, out: &mut Writer<'_>) {
    ReplyHeader { xid, zxid: 0, err: 0 }.encode(out);
    match op {
        OpCode::SetData | OpCode::Exists => Stat::default().encode(out),
        OpCode::Create => out.string(Some("/")),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
