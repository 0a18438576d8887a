//! Drives sessions on ordinary sockets. Commands use this, because they need no executor.
//!
//! [`run`] loops: it polls the future, performs the sessions' actions, and sleeps until a socket, a timer or another
//! thread wakes it.
//!
//! Invariant: only the caller's future can block this loop. Name resolution runs on a separate thread, so that session
//! expiry is detected on time.
//!
//! The clock keeps running while the machine is suspended, as the servers' clocks do.

use std::cell::RefCell;
use std::future::Future;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use ids::Millis;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use rustix::fd::OwnedFd;
use rustix::time::{ClockId, Timespec, clock_gettime};
use sasl::gssapi::{self, GssContext, Service, Source};

use crate::balance::Policy;
use crate::connect_string::Address;
use crate::core::{Action, Core, SessionConfig, State};
use crate::four_letter::send_command;
use crate::handle::Client;
use crate::servers::Servers;
use crate::transport::{self, Stream};

/// The size of the read buffer.
const READ_BYTES: usize = 64 << 10;
/// The connect timeout for one address of a server. A session with a short timeout gives up earlier.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The longest sleep. The kernel's poll timeout does not count time spent suspended, during which a session may have
/// expired.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Wakes the thread that runs a future.
struct EventFdWaker(OwnedFd);

impl Wake for EventFdWaker {
    fn wake(self: Arc<Self>) {
        // The write fails only if the eventfd counter is full, and then a wake-up is already pending.
        let _ = rustix::io::write(&self.0, &1u64.to_ne_bytes());
    }
}

/// A session and its I/O state.
struct DrivenSession {
    client: Client,
    connection: ConnectionState,
    /// The result of the running probe for a writable server.
    writable_probe: Option<Receiver<Address>>,
}

/// The state of the connection to a server.
enum ConnectionState {
    None,
    Connecting(Receiver<io::Result<(Stream, Option<GssContext>)>>),
    Open { stream: Stream, unsent: Vec<u8> },
}

/// Returns the current time on a monotonic clock that includes suspend.
pub fn now() -> Millis {
    let now = clock_gettime(ClockId::Boottime);
    Millis::new(now.tv_sec * 1000 + now.tv_nsec / 1_000_000)
}

/// Creates a client for these servers. It is not yet connected.
///
/// # Panics
/// If `servers` is empty.
pub fn client(servers: Vec<Address>, wishes: SessionConfig) -> Client {
    let servers = Servers::new(servers, Policy::Random, random::bits());
    Client::new(servers, wishes, now(), random::bits())
}

/// Sessions that are driven together.
#[derive(Clone, Default)]
pub struct Sessions(Rc<RefCell<Vec<Client>>>);

impl Sessions {
    /// Adds a session, which is driven until it is closed.
    pub fn add(&self, client: &Client) {
        self.0.borrow_mut().push(client.clone());
    }

    /// Runs a future to completion, and drives the sessions meanwhile.
    ///
    /// # Errors
    /// If the eventfd cannot be created, or polling fails.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> io::Result<T> {
        let bell = Arc::new(EventFdWaker(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?));
        let waker = Waker::from(Arc::clone(&bell));
        let mut future = pin!(future);
        let mut driven: Vec<DrivenSession> = Vec::new();
        loop {
            let now = now();
            driven.iter().for_each(|driven| driven.client.on_time(now));
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            let new = std::mem::take(&mut *self.0.borrow_mut());
            driven.extend(new.into_iter().map(|client| DrivenSession {
                client,
                connection: ConnectionState::None,
                writable_probe: None,
            }));
            for driven in &mut driven {
                driven.client.on_time(now);
                driven.run_actions(&waker);
            }
            if let Poll::Ready(result) = polled {
                return Ok(result);
            }
            driven.retain(|driven| driven.client.state() != State::Closed);
            wait(&bell, &driven)?;
            driven.iter_mut().for_each(DrivenSession::poll_io);
        }
    }
}

/// Runs a future that uses one session.
///
/// # Errors
/// The same as [`Sessions::run`].
pub fn run<T>(client: &Client, future: impl Future<Output = T>) -> io::Result<T> {
    let sessions = Sessions::default();
    sessions.add(client);
    sessions.run(future)
}

/// Sleeps until there is something to do.
fn wait(bell: &EventFdWaker, driven: &[DrivenSession]) -> io::Result<()> {
    let mut descriptors = vec![PollFd::new(&bell.0, PollFlags::IN)];
    for DrivenSession { connection: line, .. } in driven {
        if let ConnectionState::Open { stream, unsent } = line {
            let is_sent = unsent.is_empty() && !stream.has_unsent();
            let writes = if is_sent { PollFlags::empty() } else { PollFlags::OUT };
            descriptors.push(PollFd::new(stream.socket(), PollFlags::IN | writes));
        }
    }
    let next = driven.iter().filter_map(|driven| driven.client.next_time()).min();
    let pause = next.map(|next| Duration::from_millis((next.to_i64() - now().to_i64()).max(0).unsigned_abs()));
    let pause = Timespec::try_from(pause.map_or(SLEEP_MAX, |pause| pause.min(SLEEP_MAX))).expect("a second at most");
    match poll(&mut descriptors, Some(&pause)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    let _ = rustix::io::read(&bell.0, &mut [0; 8]);
    Ok(())
}

impl DrivenSession {
    /// Performs the session's pending actions.
    fn run_actions(&mut self, waker: &Waker) {
        loop {
            let actions = self.client.take_actions();
            if actions.is_empty() {
                return;
            }
            actions.into_iter().for_each(|action| self.perform(action, waker));
            // A failed write closes the connection, which produces more actions.
            self.flush();
        }
    }

    fn perform(&mut self, action: Action, waker: &Waker) {
        match action {
            Action::Connect(address) => {
                let service = self.client.with_core(|core, _, _| core.service().cloned());
                self.connection = ConnectionState::Connecting(spawn_blocking(waker, move || {
                    Some(connect(&address, service.as_ref()))
                }));
            }
            Action::Send(bytes) => {
                if let ConnectionState::Open { unsent, .. } = &mut self.connection {
                    unsent.extend(bytes);
                }
            }
            Action::Close => self.connection = ConnectionState::None,
            Action::Look(address) => {
                let takes_writes =
                    |address: &Address| send_command(address, "isro").is_ok_and(|said| said.as_deref() == Some("rw"));
                self.writable_probe = Some(spawn_blocking(waker, move || takes_writes(&address).then_some(address)));
            }
            Action::Answer(..) | Action::Event(_) | Action::Become(_) => {
                unreachable!("the client handles these actions itself")
            }
        }
    }

    /// Feeds the results of probes, connection attempts and reads to the session.
    fn poll_io(&mut self) {
        self.client.set_time(now());
        if let Some(better) = self.writable_probe.as_ref().and_then(|look| look.try_recv().ok()) {
            self.writable_probe = None;
            // The resulting actions must run before any other event is reported.
            return self.client.with_core(|core, now, out| core.on_writable_server(better, now, out));
        }
        match &mut self.connection {
            ConnectionState::None => {}
            ConnectionState::Connecting(dialled) => match dialled.try_recv() {
                Ok(Ok((stream, introduction))) => {
                    self.connection = ConnectionState::Open { stream, unsent: Vec::new() };
                    self.client.with_core(|core, now, out| {
                        core.set_gss_context(introduction);
                        core.on_connected(now, out);
                    });
                }
                Err(mpsc::TryRecvError::Empty) => {}
                Err(mpsc::TryRecvError::Disconnected) => self.disconnect(),
                Ok(Err(error)) => {
                    self.client.set_connect_error(error.to_string());
                    self.disconnect();
                }
            },
            ConnectionState::Open { .. } => while self.read() {},
        }
    }

    /// Reads once. Returns whether more data may be buffered in the TLS layer, where poll cannot see it.
    fn read(&mut self) -> bool {
        let ConnectionState::Open { stream, .. } = &mut self.connection else { return false };
        let mut piece = vec![0; READ_BYTES];
        match stream.read(&mut piece) {
            Ok(count @ 1..) => {
                let is_sealed = stream.is_tls();
                self.client.with_core(|core, now, out| core.on_bytes(&piece[..count], now, out));
                return is_sealed;
            }
            Err(error) if is_retryable(&error) => {}
            Err(error) => self.fail(&error),
            Ok(_) => self.disconnect(),
        }
        false
    }

    fn flush(&mut self) {
        let ConnectionState::Open { stream, unsent } = &mut self.connection else { return };
        while !unsent.is_empty() {
            match stream.write(unsent) {
                Ok(count) => drop(unsent.drain(..count)),
                Err(error) if is_retryable(&error) => return,
                Err(error) => return self.fail(&error),
            }
        }
        if let Err(error) = stream.flush()
            && !is_retryable(&error)
        {
            self.fail(&error);
        }
    }

    fn fail(&mut self, error: &io::Error) {
        if let Some(why) = transport::explain(error) {
            self.client.set_connect_error(why);
        }
        self.disconnect();
    }

    fn disconnect(&mut self) {
        self.connection = ConnectionState::None;
        self.client.with_core(Core::on_closed);
    }
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Runs blocking work on a new thread. The caller abandons the result by dropping the receiver.
fn spawn_blocking<T: Send + 'static>(waker: &Waker, work: impl FnOnce() -> Option<T> + Send + 'static) -> Receiver<T> {
    let ((sender, receiver), waker) = (mpsc::channel(), waker.clone());
    let work = move || {
        // The send fails if the caller has abandoned the result.
        work().into_iter().for_each(|done| drop(sender.send(done)));
        drop(sender);
        waker.wake();
    };
    // If the thread cannot start, the sender is dropped, which the caller treats as a failure.
    let _ = thread::Builder::new().name("client".to_owned()).spawn(work);
    receiver
}

/// Resolves the server's name and connects to one of its addresses. If `service` is given, first obtains a Kerberos
/// ticket for it.
fn connect(address: &Address, service: Option<&Service>) -> io::Result<(Stream, Option<GssContext>)> {
    let client = gssapi::KerberosIdentity { principal: None, source: Source::Cache(None) };
    let introduction = service.map(|service| GssContext::begin(&client, service, &address.host));
    let introduction = introduction.transpose().map_err(|error| io::Error::other(format!("{address}: {error}")))?;
    let connected = connect_any(address);
    let stream = connected.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;
    Ok((stream, introduction))
}

fn connect_any(address: &Address) -> io::Result<Stream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    for found in (&*address.host, address.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&found, CONNECT_MAX) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(CONNECT_MAX))?;
                let stream = Stream::open(stream, &address.host)?;
                stream.socket().set_nonblocking(true)?;
                return Ok(stream);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
