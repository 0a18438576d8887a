//! Opens a connection to the first of several servers that responds.
//!
//! A frozen server accepts connections and never answers. So if an attempt takes longer than [`STAGGER_MS`], the next
//! server is tried in parallel.
//!
//! For a new session, the handshake is sent on every connection, and the first server that responds wins. To resume a
//! session, the first connection that opens wins, and only that one gets the handshake. Otherwise a slower server could
//! process its handshake later, and take the session away from the winner.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::task::Waker;
use std::time::Duration;

use ids::Millis;
use proto::record::Request;
use sasl::gssapi::{self, GssContext, Service, Source};

use crate::connect_string::Address;
use crate::core::frames::framed;
use crate::handle::Client;
use crate::threads;
use crate::transport::{self, Stream, Tls};

/// How long an attempt runs alone, before the next one starts.
const STAGGER_MS: i64 = 500;
/// The connect timeout for one address of a server. A session with a short timeout gives up earlier.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// How much of the handshake's response is read here. The driver reads the rest.
const FIRST_READ_BYTES: usize = 64;
/// The xid of the first request on a connection.
const FIRST_XID: i32 = 1;

/// The parallel attempts for one `Connect` action.
pub(super) struct Dial {
    /// The servers that have not been tried yet, with the next one last.
    untried: Vec<Address>,
    next_start: Millis,
    /// The handshake that opens a new session. `None` if a session is resumed.
    handshake: Option<Vec<u8>>,
    connecting: Vec<Receiver<io::Result<Link>>>,
    /// Connections that wait for the response to the handshake.
    handshaking: Vec<Link>,
    /// The last server that closed its connection instead of responding.
    closed_by: Option<Address>,
}

/// An open connection.
pub(super) struct Link {
    pub server: Address,
    pub stream: Stream,
    pub gss_context: Option<GssContext>,
    /// When the handshake was sent, if it was.
    pub handshake_sent: Option<Millis>,
    /// The first bytes of the response.
    pub received: Vec<u8>,
}

impl Dial {
    /// Prepares the attempts, beginning with `first`. [`poll`](Dial::poll) starts them.
    pub(crate) fn new(client: &Client, first: Address) -> Dial {
        let (mut untried, handshake) = client.with_core(|core, _, _| {
            let others = core.other_servers(&first);
            (others, core.new_session_frame())
        });
        untried.push(first);
        Dial {
            untried,
            next_start: client.now(),
            handshake,
            connecting: Vec::new(),
            handshaking: Vec::new(),
            closed_by: None,
        }
    }

    /// Returns when the next attempt is due.
    pub(crate) fn next_time(&self) -> Option<Millis> {
        (!self.untried.is_empty()).then_some(self.next_start)
    }

    /// Returns the sockets on which a response is awaited.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = &TcpStream> {
        self.handshaking.iter().map(|link| link.stream.socket())
    }

    /// Returns whether every attempt that was started has failed. The core then chooses the next server.
    pub(crate) fn has_failed(&self) -> bool {
        self.connecting.is_empty() && self.handshaking.is_empty()
    }

    /// Returns a server that has closed its connection during the handshake since the last call.
    pub(crate) fn take_closed_by(&mut self) -> Option<Address> {
        self.closed_by.take()
    }

    /// Starts the next attempt if it is due, advances the others, and returns the winner if there is one.
    pub(crate) fn poll(&mut self, client: &Client, waker: &Waker) -> Option<Link> {
        if client.now() >= self.next_start
            && let Some(server) = self.untried.pop()
        {
            self.start_attempt(server, client, waker);
        }

        self.poll_connecting(client).or_else(|| self.poll_handshakes(client))
    }

    /// Sends the handshake on each connection that has opened. To resume a session, returns the first one instead.
    fn poll_connecting(&mut self, client: &Client) -> Option<Link> {
        for attempt in std::mem::take(&mut self.connecting) {
            match attempt.try_recv() {
                Ok(Ok(mut link)) => {
                    let Some(handshake) = &self.handshake else {
                        return Some(link);
                    };
                    link.handshake_sent = Some(client.now());
                    match link.send(handshake) {
                        Ok(()) => self.handshaking.push(link),
                        Err(error) => self.on_failure(client, explain(client, &error)),
                    }
                }
                Ok(Err(error)) => self.on_failure(client, Some(error.to_string())),
                Err(TryRecvError::Disconnected) => self.on_failure(client, None),
                Err(TryRecvError::Empty) => self.connecting.push(attempt),
            }
        }
        None
    }

    fn start_attempt(&mut self, server: Address, client: &Client, waker: &Waker) {
        tracing::debug!(%server, "connecting");
        let service = client.with_core(|core, _, _| core.service().cloned());
        let tls = client.tls().cloned();
        match spawn_blocking(waker, move || Some(connect(server, service.as_ref(), tls.as_ref()))) {
            Ok(attempt) => {
                self.connecting.push(attempt);
                self.next_start = client.now().plus(STAGGER_MS);
            }
            Err(error) => self.on_failure(client, Some(error.to_string())),
        }
    }

    /// Returns a connection on which the response to the handshake has begun, and drops those that have failed.
    fn poll_handshakes(&mut self, client: &Client) -> Option<Link> {
        for index in (0..self.handshaking.len()).rev() {
            let mut bytes = [0; FIRST_READ_BYTES];
            let cause = match self.handshaking[index].stream.read(&mut bytes) {
                Ok(len @ 1..) => {
                    return Some(Link {
                        received: bytes[..len].to_vec(),
                        ..self.handshaking.remove(index)
                    });
                }
                Ok(0) => None,
                Err(error) if is_retryable(&error) => continue,
                Err(error) => explain(client, &error),
            };
            self.closed_by = Some(self.handshaking.remove(index).server);
            self.on_failure(client, cause);
        }
        None
    }

    /// Records the cause of a failed attempt, if it is known, and makes the next attempt due at once.
    fn on_failure(&mut self, client: &Client, cause: Option<String>) {
        if let Some(cause) = cause {
            client.set_connect_error(cause);
        }
        self.next_start = client.now();
    }
}

/// Sends `closeSession` to the servers that got the handshake but lost the race, because each of them may still open a
/// session.
impl Drop for Dial {
    fn drop(&mut self) {
        for link in &mut self.handshaking {
            // If the send fails, the session expires.
            let _ = link.send(&framed(FIRST_XID, &Request::CloseSession));
        }
    }
}

impl Link {
    /// Sends a frame that is small enough for the socket's buffer.
    fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.stream.write_all(frame)?;
        self.stream.flush()
    }
}

/// Describes `error` if it is a TLS error. Other errors on an open connection tell the user nothing.
pub(super) fn explain(client: &Client, error: &io::Error) -> Option<String> {
    client.tls()?.explain(error)
}

/// Returns whether a read or write on a non-blocking socket only needs to be tried again later.
pub(super) fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Runs blocking work on a new thread. The caller abandons the result by dropping the receiver.
pub(super) fn spawn_blocking<T: Send + 'static>(
    waker: &Waker,
    work: impl FnOnce() -> Option<T> + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (sender, receiver) = mpsc::channel();
    let waker = waker.clone();
    let work = move || {
        if let Some(result) = work() {
            // The send fails if the caller has abandoned the result.
            let _ = sender.send(result);
        }
        drop(sender);
        waker.wake();
    };
    threads::start("client", work)?;
    Ok(receiver)
}

/// Resolves the server's name and connects to one of its addresses. If `service` is given, first obtains a Kerberos
/// ticket for it.
fn connect(server: Address, service: Option<&Service>, tls: Option<&Tls>) -> io::Result<Link> {
    let identity = gssapi::KerberosIdentity {
        principal: None,
        source: Source::Cache(None),
    };
    let gss_context = service
        .map(|service| GssContext::begin(&identity, service, &server.host))
        .transpose()
        .map_err(|error| io::Error::other(format!("{server}: {error}")))?;

    let stream =
        connect_any(&server, tls).map_err(|error| io::Error::new(error.kind(), format!("{server}: {error}")))?;
    Ok(Link {
        server,
        stream,
        gss_context,
        handshake_sent: None,
        received: Vec::new(),
    })
}

fn connect_any(server: &Address, tls: Option<&Tls>) -> io::Result<Stream> {
    let socket = transport::connect(server, CONNECT_MAX)?;
    socket.set_nodelay(true)?;
    let stream = Stream::open_with(socket, &server.host, tls)?;
    stream.socket().set_nonblocking(true)?;
    Ok(stream)
}
