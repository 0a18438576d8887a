//! The sockets of a simulated process: what a kernel keeps between the server's calls and the network's events.
//!
//! A socket buffers the bytes that have arrived until the server reads them. It accepts writes until its send buffer is
//! full of bytes that have not arrived.
//!
//! Each direction of a connection ends on its own. A listener accepts connections only while its address is the
//! machine's.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use runtime::environment::{SimulatedListener, SimulatedStream};

use super::transfers::{Direction, Transfer};
use super::{Machine, Output, current, with_current};
use crate::ensemble::node_at;
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::stream::{CloseCause, StreamId, UNANSWERED_PORT};

/// The lowest port of the side that connects. The sockets of a run use the ports above it in turn.
const DYNAMIC_PORT_MIN: u16 = 32_768;

/// Identifies a socket within its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketId(u64);

/// An operation that the network must execute.
pub enum SocketOp {
    /// Starts to accept connections on a port.
    Listen(u16),
    /// Stops accepting connections on a port.
    StopListening(u16),
    /// Starts to connect.
    Dial {
        /// The new socket.
        socket: SocketId,
        /// The node to connect to.
        node: NodeId,
        /// Its port.
        port: u16,
        /// The connect timeout.
        timeout: Micros,
    },
    /// Sends bytes.
    Send(SocketId, Vec<u8>),
    /// Ends this direction after the bytes that were sent.
    ShutDown(SocketId),
    /// Closes the connection after the bytes that were sent.
    Close(SocketId),
    /// Resets the connection.
    Abort(SocketId),
}

/// All sockets of a process.
pub struct Sockets {
    send_buffer_len: usize,
    last_id: u64,
    streams: BTreeMap<SocketId, Socket>,
    listeners: BTreeMap<SocketAddr, Backlog>,
    /// The reads and writes that have not been taken, if they are recorded.
    transfers: Option<Vec<Transfer>>,
}

#[derive(Default)]
struct Backlog {
    sockets: VecDeque<SocketId>,
    waker: Option<Waker>,
}

struct Socket {
    local: SocketAddr,
    peer: SocketAddr,
    state: State,
    /// Whether this side has sent the end of its direction.
    has_sent_end: bool,
    /// Whether the peer has ended its direction.
    has_received_end: bool,
    received: VecDeque<u8>,
    /// The bytes that were written and have not arrived.
    unsent_len: usize,
    /// Whether the last write has found the send buffer full, or has filled it.
    was_full: bool,
    resets_on_drop: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Open,
    /// This side has shut down both directions.
    ShutDown,
    /// The other side or the network has broken it.
    Ended(CloseCause),
}

impl Socket {
    fn set_state(&mut self, state: State) {
        self.state = state;
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    /// Returns whether dropping the socket ends the connection in order. As in Linux, unread bytes cause a reset.
    fn closes_gracefully(&self) -> bool {
        self.state != State::Connecting && self.received.is_empty() && !self.resets_on_drop
    }
}

/// Wakes the waiting task, if there is one.
fn wake(waiter: &mut Option<Waker>) {
    if let Some(waker) = waiter.take() {
        waker.wake();
    }
}

impl Sockets {
    /// Creates the state of a process without sockets. Each will have a send buffer of this size.
    pub(super) fn new(send_buffer_len: usize) -> Sockets {
        Sockets {
            send_buffer_len,
            last_id: 0,
            streams: BTreeMap::new(),
            listeners: BTreeMap::new(),
            transfers: None,
        }
    }

    /// Takes the reads and writes since the last call. They are recorded only after the first call.
    pub fn take_transfers(&mut self) -> Vec<Transfer> {
        self.transfers.replace(Vec::new()).unwrap_or_default()
    }

    /// Queues a connection that has arrived at `local`. Returns `None` if the process does not listen there.
    pub fn on_accepted(&mut self, from: IpAddr, stream: StreamId, local: SocketAddr) -> Option<SocketId> {
        let bound = *self.listeners.keys().find(|bound| overlap(**bound, local))?;
        let id = self.add(local, SocketAddr::new(from, dynamic_port(stream.0)), State::Open);
        let backlog = self.listeners.get_mut(&bound)?;
        backlog.sockets.push_back(id);
        wake(&mut backlog.waker);
        Some(id)
    }

    /// Handles an outgoing connection that has been established.
    pub fn on_opened(&mut self, id: SocketId) {
        if let Some(socket) = self.streams.get_mut(&id) {
            socket.set_state(State::Open);
        }
    }

    /// Buffers bytes that have arrived.
    pub fn on_bytes(&mut self, id: SocketId, bytes: &[u8]) {
        let Some(socket) = self.streams.get_mut(&id) else {
            return;
        };
        socket.received.extend(bytes);
        wake(&mut socket.reader);
    }

    /// Handles the end of a connection.
    pub fn on_closed(&mut self, id: SocketId, why: CloseCause) {
        let Some(socket) = self.streams.get_mut(&id) else {
            return;
        };
        if why == CloseCause::Eof {
            socket.has_received_end = true;
            wake(&mut socket.reader);
            wake(&mut socket.writer);
        } else {
            socket.set_state(State::Ended(why));
        }
    }

    /// Updates the send buffers from the number of bytes that each socket has in flight.
    pub fn on_progress(&mut self, unsent_len: impl Fn(SocketId) -> usize) {
        for (id, socket) in self.streams.iter_mut().filter(|(_, socket)| socket.unsent_len > 0) {
            socket.unsent_len = unsent_len(*id);
            if socket.unsent_len < self.send_buffer_len {
                wake(&mut socket.writer);
            }
        }
    }

    fn add(&mut self, local: SocketAddr, peer: SocketAddr, state: State) -> SocketId {
        self.last_id += 1;
        let id = SocketId(self.last_id);
        let socket = Socket {
            local,
            peer,
            state,
            has_sent_end: false,
            has_received_end: false,
            received: VecDeque::new(),
            unsent_len: 0,
            was_full: false,
            resets_on_drop: false,
            reader: None,
            writer: None,
        };
        self.streams.insert(id, socket);
        id
    }
}

/// Returns the connection that was accepted from `peer`. The source port encodes the connection's id.
pub fn stream_from(peer: SocketAddr) -> StreamId {
    StreamId((peer.port() - DYNAMIC_PORT_MIN).into())
}

/// Returns whether two addresses are the same, or one is the wildcard for the other.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_same_host = one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && is_same_host
}

fn dynamic_port(number: u64) -> u16 {
    DYNAMIC_PORT_MIN + (number % u64::from(DYNAMIC_PORT_MIN)) as u16
}

fn error_of(why: CloseCause) -> io::Error {
    io::Error::from(match why {
        CloseCause::Eof => io::ErrorKind::BrokenPipe,
        CloseCause::Reset => io::ErrorKind::ConnectionReset,
        CloseCause::TimedOut => io::ErrorKind::TimedOut,
        CloseCause::Refused => io::ErrorKind::ConnectionRefused,
    })
}

/// Opens a listening socket. It fails as `bind` does, if the address is in use or is not the machine's.
pub(super) fn listen(machine: &Machine, address: SocketAddr) -> io::Result<Box<dyn SimulatedListener>> {
    let listeners = &mut machine.sockets.borrow_mut().listeners;
    if !address.ip().is_unspecified() && address.ip() != machine.address_of(machine.node) {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    if listeners.keys().any(|bound| overlap(*bound, address)) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    listeners.insert(address, Backlog::default());
    machine.output(Output::Socket(SocketOp::Listen(address.port())));
    Ok(Box::new(Listener { address }))
}

/// Starts to connect to another machine. If the target no longer has the address `to`, the attempt gets no answer.
pub(super) fn connect(machine: &Machine, to: SocketAddr, timeout: Duration) -> io::Result<Box<dyn SimulatedStream>> {
    let node = node_at(to.ip())
        .filter(|&node| node != machine.node)
        .ok_or(io::ErrorKind::HostUnreachable)?;
    let sockets = &mut *machine.sockets.borrow_mut();
    let local = SocketAddr::new(machine.address_of(machine.node), dynamic_port(sockets.last_id));
    let id = sockets.add(local, to, State::Connecting);
    let port = if to.ip() == machine.address_of(node) {
        to.port()
    } else {
        UNANSWERED_PORT
    };

    let dial = SocketOp::Dial {
        socket: id,
        node,
        port,
        timeout: timeout.as_micros() as Micros,
    };
    machine.output(Output::Socket(dial));
    Ok(Box::new(Stream { id }))
}

/// The server's handle to a listening socket.
struct Listener {
    address: SocketAddr,
}

impl SimulatedListener for Listener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn SimulatedStream>> {
        current(|machine| {
            let sockets = &mut *machine.sockets.borrow_mut();
            let backlog = sockets
                .listeners
                .get_mut(&self.address)
                .expect("it exists as long as its handle");
            backlog.waker = backlog.sockets.is_empty().then(|| cx.waker().clone());
            match backlog.sockets.pop_front() {
                Some(id) => Poll::Ready(Box::new(Stream { id }) as _),
                None => Poll::Pending,
            }
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        with_current(|machine| {
            let sockets = &mut *machine.sockets.borrow_mut();
            let backlog = sockets.listeners.remove(&self.address).unwrap_or_default();
            let port = self.address.port();
            if sockets.listeners.keys().all(|bound| bound.port() != port) {
                machine.output(Output::Socket(SocketOp::StopListening(port)));
            }
            for id in backlog.sockets {
                sockets.streams.remove(&id);
                machine.output(Output::Socket(SocketOp::Abort(id)));
            }
        });
    }
}

/// The server's handle to a connection.
struct Stream {
    id: SocketId,
}

impl Stream {
    /// Calls `act` with the state of this socket.
    fn with_socket<T>(&self, act: impl FnOnce(&mut Socket) -> T) -> T {
        current(|machine| {
            let streams = &mut machine.sockets.borrow_mut().streams;
            act(streams.get_mut(&self.id).expect("it exists as long as its handle"))
        })
    }

    /// Records a read or a write, if the process's transfers are recorded.
    fn record(&self, direction: Direction, bytes: &[u8]) {
        current(|machine| {
            let sockets = &mut *machine.sockets.borrow_mut();
            let socket = &sockets.streams[&self.id];
            if let Some(transfers) = &mut sockets.transfers
                && !bytes.is_empty()
            {
                transfers.push(Transfer {
                    socket: self.id,
                    local: socket.local,
                    peer: socket.peer,
                    at: machine.steady(),
                    direction,
                    bytes: bytes.to_vec(),
                });
            }
        });
    }
}

/// Concatenates `slices`, up to `len_max` bytes.
fn gather(slices: &[IoSlice<'_>], len_max: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for slice in slices {
        let len = slice.len().min(len_max - bytes.len());
        bytes.extend_from_slice(&slice[..len]);
    }
    bytes
}

impl SimulatedStream for Stream {
    fn poll_connected(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_socket(|socket| match socket.state {
            State::Connecting => {
                socket.writer = Some(cx.waker().clone());
                Poll::Pending
            }
            State::Open | State::ShutDown => Poll::Ready(Ok(())),
            State::Ended(why) => Poll::Ready(Err(error_of(why))),
        })
    }

    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let result = self.with_socket(|socket| match socket.state {
            _ if !socket.received.is_empty() => Poll::Ready(io::Read::read(&mut socket.received, buffer)),
            _ if socket.has_received_end => Poll::Ready(Ok(0)),
            State::Connecting | State::Open => {
                socket.reader = Some(cx.waker().clone());
                Poll::Pending
            }
            State::ShutDown => Poll::Ready(Ok(0)),
            State::Ended(why) => Poll::Ready(Err(error_of(why))),
        });
        if let Poll::Ready(Ok(len)) = result {
            self.record(Direction::Read, &buffer[..len]);
        }
        result
    }

    fn poll_write(&self, waker: Option<&Waker>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let send_buffer_len = current(|machine| machine.sockets.borrow().send_buffer_len);
        let was_full = self.with_socket(|socket| socket.was_full);
        let accepted = self.with_socket(|socket| match socket.state {
            State::Connecting | State::ShutDown => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            State::Ended(why) => Poll::Ready(Err(error_of(why))),
            State::Open if socket.has_sent_end => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            State::Open if socket.unsent_len >= send_buffer_len => {
                socket.was_full = true;
                if let Some(waker) = waker {
                    socket.writer = Some(waker.clone());
                }
                Poll::Pending
            }
            State::Open => {
                let bytes = gather(slices, send_buffer_len - socket.unsent_len);
                socket.unsent_len += bytes.len();
                socket.was_full = socket.unsent_len >= send_buffer_len;
                Poll::Ready(Ok(bytes))
            }
        });

        accepted.map_ok(|bytes| {
            let len = bytes.len();
            let direction = if was_full {
                Direction::WriteRest
            } else {
                Direction::Write
            };
            self.record(direction, &bytes);
            current(|machine| machine.output(Output::Socket(SocketOp::Send(self.id, bytes))));
            len
        })
    }

    fn shutdown(&self, keeps_reading: bool) {
        with_current(|machine| {
            let sockets = &mut *machine.sockets.borrow_mut();
            let Some(socket) = sockets.streams.get_mut(&self.id) else {
                return;
            };
            if socket.state != State::Open {
                return;
            }

            let (state, operation) = if keeps_reading {
                (State::Open, SocketOp::ShutDown(self.id))
            } else {
                (State::ShutDown, SocketOp::Close(self.id))
            };
            socket.has_sent_end = true;
            socket.set_state(state);
            machine.output(Output::Socket(operation));
        });
    }

    fn reset_on_drop(&self) {
        self.with_socket(|socket| socket.resets_on_drop = true);
    }

    fn has_peer_closed(&self) -> bool {
        self.with_socket(|socket| socket.has_received_end || matches!(socket.state, State::Ended(_)))
    }

    fn local_addr(&self) -> SocketAddr {
        self.with_socket(|socket| socket.local)
    }

    fn peer_addr(&self) -> SocketAddr {
        self.with_socket(|socket| socket.peer)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        with_current(|machine| {
            let socket = machine.sockets.borrow_mut().streams.remove(&self.id);
            let operation = match socket {
                Some(socket) if socket.closes_gracefully() => SocketOp::Close(self.id),
                _ => SocketOp::Abort(self.id),
            };
            machine.output(Output::Socket(operation));
        });
    }
}
