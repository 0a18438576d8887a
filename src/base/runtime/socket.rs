//! TCP sockets on the current executor.
//!
//! Socket options are set on the descriptor, which a [simulated](crate::environment) socket does not have. A connection
//! moves between executors as an [`Unbound`].

use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io, io::IoSlice};

use futures_lite::{AsyncRead, AsyncWrite};
use glommio::io::PollableFd;
use glommio::net::TcpStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::net::{self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, Shutdown, SocketFlags, SocketType};

use crate::environment::{self, SimulatedListener, SimulatedStream};
use crate::event_loop::{EventLoop, Registration};
use crate::glommio_driver::into_io_error;
use crate::sys::glommio_fd::{SharedStream, adopt};

/// The flags of every send: it does not wait, and a broken connection raises no signal.
pub(crate) const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// A connected socket. At most one task may wait to read at a time, and at most one to write.
///
/// After it is dropped, the socket may stay open until the executor next polls for events.
pub struct Stream {
    kind: StreamKind,
}

enum StreamKind {
    Glommio(Box<SharedStream>),
    EventLoop(Registration),
    Simulated(Box<dyn SimulatedStream>),
}

impl StreamKind {
    fn glommio(stream: TcpStream) -> StreamKind {
        StreamKind::Glommio(Box::new(SharedStream::new(stream)))
    }
}

/// A connected socket that no executor uses yet. Dropping it closes the connection.
pub struct Unbound {
    kind: UnboundKind,
}

enum UnboundKind {
    Os(OwnedFd),
    Simulated(Box<dyn SimulatedStream>),
}

/// A listening socket. At most one task may wait in [`accept`](Listener::accept) at a time.
pub struct Listener {
    kind: ListenerKind,
}

enum ListenerKind {
    /// A plain descriptor that glommio polls. glommio's own listener is not used, because it keeps the descriptors that
    /// it accepts, and on older kernels it also spins while it is idle.
    Glommio(PollableFd<OwnedFd>),
    EventLoop(Registration),
    Simulated(Box<dyn SimulatedListener>),
}

impl From<OwnedFd> for Unbound {
    fn from(socket: OwnedFd) -> Unbound {
        Unbound {
            kind: UnboundKind::Os(socket),
        }
    }
}

impl Stream {
    /// Binds a connected socket to the current executor.
    ///
    /// # Errors
    /// The kernel is out of memory, or the user has reached `fs.epoll.max_user_watches`.
    pub fn new(socket: impl Into<Unbound>) -> io::Result<Stream> {
        let kind = match (socket.into().kind, EventLoop::current()) {
            (UnboundKind::Simulated(stream), _) => StreamKind::Simulated(stream),
            (UnboundKind::Os(socket), Some(event_loop)) => StreamKind::EventLoop(event_loop.register(socket)?),
            (UnboundKind::Os(socket), None) => StreamKind::glommio(adopt(socket)),
        };
        Ok(Stream { kind })
    }

    /// Connects to `address`.
    ///
    /// # Errors
    /// The connection is refused, or is not established within `timeout`.
    ///
    /// # Cancel safety
    /// If cancelled, no connection remains.
    pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Stream> {
        if let Some(stream) = environment::current().map(|environment| environment.connect(address, timeout)) {
            let stream = stream?;
            poll_fn(|cx| stream.poll_connected(cx)).await?;
            let kind = StreamKind::Simulated(stream);
            return Ok(Stream { kind });
        }

        // Without an event loop, the driver is glommio.
        let Some(event_loop) = EventLoop::current() else {
            let stream = TcpStream::connect_timeout(address, timeout).await?;
            let kind = StreamKind::glommio(stream);
            return Ok(Stream { kind });
        };

        let Some(connected) = crate::timeout(timeout, connect(event_loop, address)).await else {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out"));
        };
        let kind = StreamKind::EventLoop(connected?);
        Ok(Stream { kind })
    }

    /// Reads into `buffer`, or wakes the task when that is possible. 0 means the end of the stream.
    pub fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        match &self.kind {
            StreamKind::Glommio(stream) => Pin::new(&mut *stream.io()).poll_read(cx, buffer),
            StreamKind::EventLoop(Registration { source, .. }) => {
                let receive = || net::recv(source, &mut *buffer, RecvFlags::DONTWAIT);
                let (len, _) = ready!(source.poll_read(cx, receive))?;
                let is_short_read = 0 < len && len < buffer.len();
                if is_short_read {
                    source.on_drained();
                }
                Poll::Ready(Ok(len))
            }
            StreamKind::Simulated(stream) => stream.poll_read(cx, buffer),
        }
    }

    /// Writes a prefix of `bytes`, or wakes the task when that is possible.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &self.kind {
            StreamKind::Glommio(stream) => Pin::new(&mut *stream.io()).poll_write(cx, bytes),
            StreamKind::EventLoop(Registration { source, .. }) => {
                source.poll_write(cx, || net::send(source, bytes, SEND_FLAGS))
            }
            StreamKind::Simulated(stream) => stream.poll_write(Some(cx.waker()), &[IoSlice::new(bytes)]),
        }
    }

    /// Writes a prefix of `slices` in one system call, without waiting.
    ///
    /// # Errors
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if the socket has no room. Otherwise the connection is broken.
    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (self.backend(), slices) {
            (Backend::Os(socket), [only]) => Ok(net::send(socket, only, SEND_FLAGS)?),
            (Backend::Os(socket), _) => {
                let mut ancillary = SendAncillaryBuffer::default();
                Ok(net::sendmsg(socket, slices, &mut ancillary, SEND_FLAGS)?)
            }
            (Backend::Simulated(stream), _) => match stream.poll_write(None, slices) {
                Poll::Ready(written) => written,
                Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
            },
        }
    }

    /// Shuts down one direction or both.
    ///
    /// # Errors
    /// The peer has already broken the connection.
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match self.backend() {
            Backend::Os(socket) => net::shutdown(socket, how)?,
            Backend::Simulated(stream) => stream.shutdown(how == Shutdown::Write),
        }
        Ok(())
    }

    /// Makes dropping the socket send a reset, and discard the bytes that have not been sent.
    ///
    /// # Errors
    /// The system call fails.
    pub fn reset_on_drop(&self) -> io::Result<()> {
        match self.backend() {
            Backend::Os(socket) => net::sockopt::set_socket_linger(socket, Some(Duration::ZERO))?,
            Backend::Simulated(stream) => stream.reset_on_drop(),
        }
        Ok(())
    }

    /// Returns whether the peer has closed or reset the connection, even if some of its bytes are still unread.
    pub fn has_peer_closed(&self) -> bool {
        match self.backend() {
            Backend::Os(socket) => {
                let mut watched = [PollFd::new(&socket, PollFlags::RDHUP)];
                let no_wait = Timespec::default();
                poll(&mut watched, Some(&no_wait)) == Ok(1)
            }
            Backend::Simulated(stream) => stream.has_peer_closed(),
        }
    }

    /// Returns this side's address.
    ///
    /// # Errors
    /// The system call fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self.backend() {
            Backend::Os(socket) => Ok(net::getsockname(socket)?.try_into()?),
            Backend::Simulated(stream) => Ok(stream.local_addr()),
        }
    }

    /// Returns the other side's address.
    ///
    /// # Errors
    /// The peer has already disconnected.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self.backend() {
            Backend::Os(socket) => Ok(net::getpeername(socket)?.ok_or(Errno::NOTCONN)?.try_into()?),
            Backend::Simulated(stream) => Ok(stream.peer_addr()),
        }
    }

    /// Returns the descriptor, unless the socket is simulated.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        match self.backend() {
            Backend::Os(socket) => Some(socket),
            Backend::Simulated(_) => None,
        }
    }

    fn backend(&self) -> Backend<'_> {
        match &self.kind {
            StreamKind::Glommio(stream) => Backend::Os(stream.as_fd()),
            StreamKind::EventLoop(registration) => Backend::Os(registration.source.as_fd()),
            StreamKind::Simulated(stream) => Backend::Simulated(&**stream),
        }
    }
}

/// What executes the calls that do not wait.
enum Backend<'s> {
    Os(BorrowedFd<'s>),
    Simulated(&'s dyn SimulatedStream),
}

/// Connects a new socket to `address` on the built-in event loop, without a timeout.
async fn connect(event_loop: Rc<EventLoop>, address: SocketAddr) -> io::Result<Registration> {
    let family = if address.is_ipv6() {
        AddressFamily::INET6
    } else {
        AddressFamily::INET
    };
    let socket = net::socket_with(
        family,
        SocketType::STREAM,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;

    // Connect before registering, because an unconnected socket reports a hang-up.
    match net::connect(&socket, &address) {
        Ok(()) | Err(Errno::INPROGRESS) => {}
        Err(error) => return Err(error.into()),
    }
    let registration = event_loop.register(socket)?;

    // Calling `connect` again returns the outcome of the first call.
    let outcome = || match net::connect(&registration.source, &address) {
        Err(Errno::ALREADY) => Err(Errno::AGAIN),
        Err(Errno::ISCONN) => Ok(()),
        outcome => outcome,
    };
    poll_fn(|cx| registration.source.poll_write(cx, outcome)).await?;
    Ok(registration)
}

impl Listener {
    /// Binds a listening socket to the current executor.
    ///
    /// # Errors
    /// The process is out of file descriptors or memory.
    pub fn new(socket: OwnedFd) -> io::Result<Listener> {
        ioctl_fionbio(&socket, true)?;
        let kind = match EventLoop::current() {
            Some(event_loop) => ListenerKind::EventLoop(event_loop.register(socket)?),
            None => ListenerKind::Glommio(PollableFd::new(socket).map_err(into_io_error)?),
        };
        Ok(Listener { kind })
    }

    /// Listens at `address`. `open` creates the listening socket, unless the machine is simulated.
    ///
    /// # Errors
    /// The address cannot be used, or as [`new`](Listener::new).
    pub fn at(address: SocketAddr, open: impl FnOnce() -> io::Result<OwnedFd>) -> io::Result<Listener> {
        match environment::current() {
            Some(environment) => {
                let kind = ListenerKind::Simulated(environment.listen(address)?);
                Ok(Listener { kind })
            }
            None => Listener::new(open()?),
        }
    }

    /// Returns the address that it listens on.
    ///
    /// # Errors
    /// The system call fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.kind {
            ListenerKind::Glommio(socket) => Ok(net::getsockname(socket.get_ref())?.try_into()?),
            ListenerKind::EventLoop(Registration { source, .. }) => Ok(net::getsockname(source)?.try_into()?),
            ListenerKind::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// As accept(2). After most errors, the listener can be used again.
    ///
    /// # Cancel safety
    /// If cancelled, no connection has been accepted.
    pub async fn accept(&self) -> io::Result<Unbound> {
        match &self.kind {
            ListenerKind::Glommio(socket) => loop {
                match net::accept_with(socket.get_ref(), SocketFlags::CLOEXEC) {
                    Err(Errno::AGAIN) => socket.readable().await.map_err(into_io_error)?,
                    accepted => return Ok(Unbound::from(accepted?)),
                }
            },
            ListenerKind::EventLoop(Registration { source, .. }) => {
                let accept = || net::accept_with(source, SocketFlags::CLOEXEC);
                let socket = poll_fn(|cx| source.poll_read(cx, accept)).await?;
                Ok(Unbound::from(socket))
            }
            ListenerKind::Simulated(listener) => {
                let stream = poll_fn(|cx| listener.poll_accept(cx)).await;
                let kind = UnboundKind::Simulated(stream);
                Ok(Unbound { kind })
            }
        }
    }
}

impl Drop for Listener {
    /// Stops listening at once by shutting the socket down. Closing the descriptor is not enough, because io_uring
    /// keeps the socket open until the poll request for it has been cancelled. If the shutdown fails, listening ends
    /// with that later close.
    fn drop(&mut self) {
        match &self.kind {
            ListenerKind::Glommio(socket) => _ = net::shutdown(socket.get_ref(), Shutdown::Read),
            ListenerKind::EventLoop(Registration { source, .. }) => _ = net::shutdown(source, Shutdown::Read),
            ListenerKind::Simulated(_) => {}
        }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stream").field(&self.descriptor()).finish()
    }
}

impl fmt::Debug for Unbound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Unbound").finish_non_exhaustive()
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.local_addr().ok()).finish()
    }
}
