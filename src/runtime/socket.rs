//! TCP sockets on the current executor.
//!
//! These types only wait. Socket options, addresses and sends that must not wait use the descriptor directly. A
//! connection moves between executors as an [`OwnedFd`].

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use futures_lite::{AsyncRead, AsyncWrite};
use glommio::net::{TcpListener, TcpStream};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType};

use crate::event_loop::{EventLoop, Registration};
use crate::glommio_driver::into_io_error;
use crate::sys::glommio_fd::{SharedStream, adopt};

/// A connected socket. At most one task may wait to read at a time, and at most one to write.
///
/// After it is dropped, the socket may stay open until the executor next polls for events.
pub struct Stream(StreamKind);

enum StreamKind {
    Glommio(Box<SharedStream>),
    EventLoop(Registration),
}

/// A listening socket. At most one task may wait in [`accept`](Listener::accept) at a time.
pub struct Listener {
    socket: OwnedFd,
    kind: ListenerKind,
}

enum ListenerKind {
    /// glommio does not give up the descriptor of an accepted connection, so it must be duplicated. If that fails, the
    /// connection is kept in `accepted` for the next attempt.
    Glommio {
        listener: TcpListener,
        accepted: RefCell<Option<Box<SharedStream>>>,
    },
    EventLoop(Registration),
}

impl Stream {
    /// Binds a connected socket to the current executor.
    ///
    /// # Errors
    /// The kernel is out of memory, or the user has reached `fs.epoll.max_user_watches`.
    pub fn new(socket: OwnedFd) -> io::Result<Stream> {
        Ok(Stream(match EventLoop::current() {
            Some(event_loop) => StreamKind::EventLoop(event_loop.register(socket)?),
            None => StreamKind::Glommio(Box::new(SharedStream::new(adopt(socket)))),
        }))
    }

    /// Connects to `address`.
    ///
    /// # Errors
    /// The connection is refused, or is not established within `timeout`.
    ///
    /// # Cancel safety
    /// If cancelled, no connection remains.
    pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Stream> {
        let Some(event_loop) = EventLoop::current() else {
            let stream = TcpStream::connect_timeout(address, timeout).await?;
            return Ok(Stream(StreamKind::Glommio(Box::new(SharedStream::new(stream)))));
        };
        let connected = crate::timeout(timeout, connect(event_loop, address)).await;
        let registration =
            connected.ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "connection timed out"))??;
        Ok(Stream(StreamKind::EventLoop(registration)))
    }

    /// Reads into `buffer`, or wakes the task when that is possible. 0 means the end of the stream.
    pub fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        match &self.0 {
            StreamKind::Glommio(stream) => Pin::new(&mut *stream.io()).poll_read(cx, buffer),
            StreamKind::EventLoop(Registration { source, .. }) => {
                let (len, _) = ready!(source.poll_read(cx, || net::recv(source, &mut *buffer, RecvFlags::DONTWAIT)))?;
                if 0 < len && len < buffer.len() {
                    source.on_drained();
                }
                Poll::Ready(Ok(len))
            }
        }
    }

    /// Writes a prefix of `bytes`, or wakes the task when that is possible.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &self.0 {
            StreamKind::Glommio(stream) => Pin::new(&mut *stream.io()).poll_write(cx, bytes),
            StreamKind::EventLoop(Registration { source, .. }) => {
                source.poll_write(cx, || net::send(source, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL))
            }
        }
    }
}

async fn connect(event_loop: Rc<EventLoop>, address: SocketAddr) -> io::Result<Registration> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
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
        let (event_loop, watched) = (EventLoop::current(), socket.try_clone()?);
        // glommio needs a blocking socket, because io_uring's accept would return immediately on a non-blocking one.
        ioctl_fionbio(&socket, event_loop.is_some())?;
        let kind = match event_loop {
            Some(event_loop) => ListenerKind::EventLoop(event_loop.register(watched)?),
            None => ListenerKind::Glommio { listener: adopt(watched), accepted: RefCell::default() },
        };
        Ok(Listener { socket, kind })
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// As accept(2). After most errors, the listener can be used again.
    ///
    /// # Cancel safety
    /// On glommio, a connection that arrives during cancellation may be leaked without being closed.
    pub async fn accept(&self) -> io::Result<OwnedFd> {
        match &self.kind {
            ListenerKind::Glommio { listener, accepted } => {
                let stream = match accepted.take() {
                    Some(stream) => stream,
                    None => Box::new(SharedStream::new(listener.accept().await.map_err(into_io_error)?)),
                };
                stream.as_fd().try_clone_to_owned().inspect_err(|_| drop(accepted.replace(Some(stream))))
            }
            ListenerKind::EventLoop(Registration { source, .. }) => {
                poll_fn(|cx| source.poll_read(cx, || net::accept_with(source, SocketFlags::CLOEXEC))).await
            }
        }
    }
}

impl Drop for Listener {
    /// Stops listening at once. A ring keeps the socket open until it has cancelled its request.
    fn drop(&mut self) {
        let _ = net::shutdown(&self.socket, Shutdown::Read);
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.0 {
            StreamKind::Glommio(stream) => stream.as_fd(),
            StreamKind::EventLoop(registration) => registration.source.as_fd(),
        }
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stream").field(&self.as_fd()).finish()
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.socket).finish()
    }
}
