//! Drives sessions on ordinary sockets. It needs no executor.
//!
//! [`run`] loops: it polls the future and the background tasks, performs the sessions' actions, and sleeps until a
//! socket, a timer or another thread wakes it.
//!
//! Invariant: only the caller's future can block this loop. Name resolution runs on a separate thread, so that session
//! expiry is detected on time.
//!
//! The clock keeps running while the machine is suspended, as the servers' clocks do.

mod dial;
mod port_check;
mod refusal_check;

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use ids::Millis;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use rustix::fd::OwnedFd;
use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::balance::Policy;
use crate::connect_string::Address;
use crate::core::{Action, Core, SessionConfig, State};
use crate::four_letter::send_command_with;
use crate::handle::{Client, ClientOptions, Tasks};
use crate::servers::Servers;
use crate::transport::{self, Stream, Tls};
use dial::{Dial, Link, explain, is_retryable, spawn_blocking};
use port_check::PortCheck;
use refusal_check::RefusalCheck;

/// The size of the read buffer.
const READ_BYTES: usize = 64 << 10;
/// The longest sleep. The kernel's poll timeout does not count time spent suspended, during which a session may have
/// expired.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Wakes the thread that runs a future.
struct EventFdWaker {
    eventfd: OwnedFd,
}

impl Wake for EventFdWaker {
    fn wake(self: Arc<Self>) {
        // The write fails only if the eventfd counter is full, and then a wake-up is already pending.
        let _ = rustix::io::write(&self.eventfd, &1u64.to_ne_bytes());
    }
}

/// A session and its I/O state.
struct DrivenSession {
    client: Client,
    tasks: Tasks,
    connection: ConnectionState,
    /// The result of the running probe for a writable server.
    writable_probe: Option<Receiver<Address>>,
    port_check: PortCheck,
    refusal_check: RefusalCheck,
}

/// The state of the connection to a server.
enum ConnectionState {
    None,
    Connecting(Dial),
    Open {
        server: Address,
        stream: Stream,
        unsent: Vec<u8>,
    },
}

/// Returns the current time on a monotonic clock that includes suspend.
pub fn now() -> Millis {
    let now = clock_gettime(ClockId::Boottime);
    Millis::new(now.tv_sec * 1000 + now.tv_nsec / 1_000_000)
}

/// Creates a client for these servers, with the TLS settings of the process. It is not yet connected.
///
/// # Panics
/// If `servers` is empty, or the kernel provides no random numbers.
pub fn client(servers: Vec<Address>, config: SessionConfig) -> Client {
    let options = ClientOptions {
        tls: transport::process_wide().cloned(),
        ..ClientOptions::default()
    };
    client_with(servers, config, options)
}

/// Like [`client`], with the given options. Their clock is replaced by [`now`].
pub(crate) fn client_with(servers: Vec<Address>, config: SessionConfig, options: ClientOptions) -> Client {
    let servers = Servers::new(servers, Policy::Random, random::bits());
    let core = Core::new(servers, config, now());
    let options = ClientOptions {
        clock: Some(now),
        ..options
    };
    Client::with_options(core, now(), random::bits(), options)
}

/// Sessions that are driven together.
#[derive(Clone, Default)]
pub struct Sessions {
    /// The sessions that were added, until [`run`](Sessions::run) takes them over.
    added: Rc<RefCell<Vec<DrivenSession>>>,
}

impl Sessions {
    /// Adds a session, which is driven until it is closed. It accepts background tasks from now on.
    pub fn add(&self, client: &Client) {
        self.added.borrow_mut().push(DrivenSession::new(client.clone()));
    }

    /// Runs a future to completion, and drives the sessions meanwhile.
    ///
    /// # Errors
    /// If the eventfd cannot be created, or polling fails.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> io::Result<T> {
        let descriptor = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let wake_event = Arc::new(EventFdWaker { eventfd: descriptor });
        let waker = Waker::from(Arc::clone(&wake_event));
        let mut future = pin!(future);
        let mut sessions: Vec<DrivenSession> = Vec::new();
        loop {
            let mut context = Context::from_waker(&waker);
            for session in &sessions {
                session.client.on_time(now());
            }
            let polled = future.as_mut().poll(&mut context);

            // The future may have added sessions, and submitted requests.
            sessions.extend(self.added.take());
            for session in &mut sessions {
                session.tasks.poll(&mut context);
                session.client.on_time(now());
                session.run_actions(&waker);
            }
            if let Poll::Ready(result) = polled {
                return Ok(result);
            }

            sessions.retain(|session| session.client.state() != State::Closed);
            wait(&wake_event, &waker, &sessions)?;
            for session in &mut sessions {
                session.poll_io(&waker);
            }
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
fn wait(wake_event: &EventFdWaker, waker: &Waker, sessions: &[DrivenSession]) -> io::Result<()> {
    let mut descriptors = vec![PollFd::new(&wake_event.eventfd, PollFlags::IN)];
    let mut deadlines = Vec::new();
    for session in sessions {
        deadlines.push(session.port_check.next_time());
        deadlines.push(session.client.before_sleep(waker));
        match &session.connection {
            ConnectionState::None => {}
            ConnectionState::Connecting(dial) => {
                deadlines.push(dial.next_time());
                descriptors.extend(dial.sockets().map(|socket| PollFd::new(socket, PollFlags::IN)));
            }
            ConnectionState::Open { stream, unsent, .. } => {
                let is_sent = unsent.is_empty() && !stream.has_unsent();
                let writes = if is_sent { PollFlags::empty() } else { PollFlags::OUT };
                descriptors.push(PollFd::new(stream.socket(), PollFlags::IN | writes));
            }
        }
    }

    let earliest = deadlines.into_iter().flatten().min();
    match poll(&mut descriptors, Some(&poll_timeout(earliest))) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }

    for session in sessions {
        session.client.after_sleep();
    }
    // Reset the eventfd. The read fails if there was no wake-up.
    let _ = rustix::io::read(&wake_event.eventfd, &mut [0; 8]);
    Ok(())
}

/// Returns the time until `deadline`, but at most [`SLEEP_MAX`].
fn poll_timeout(deadline: Option<Millis>) -> Timespec {
    let mut timeout = SLEEP_MAX;
    if let Some(deadline) = deadline {
        let remaining_ms = (deadline.to_i64() - now().to_i64()).max(0);
        timeout = timeout.min(Duration::from_millis(remaining_ms.unsigned_abs()));
    }
    Timespec::try_from(timeout).expect("a second at most")
}

/// Returns whether `server` reports that it accepts writes. It blocks.
fn is_writable(server: &Address, tls: Option<&Tls>) -> bool {
    matches!(send_command_with(server, "isro", tls), Ok(Some(mode)) if mode == "rw")
}

impl DrivenSession {
    fn new(client: Client) -> DrivenSession {
        DrivenSession {
            tasks: client.take_tasks(),
            client,
            connection: ConnectionState::None,
            writable_probe: None,
            port_check: PortCheck::Unscheduled,
            refusal_check: RefusalCheck::default(),
        }
    }

    /// Performs the session's pending actions, and sends as much as the socket accepts.
    fn run_actions(&mut self, waker: &Waker) {
        for action in self.client.take_actions() {
            self.perform(action, waker);
        }
        self.port_check.on_time(&self.client, waker);
        self.flush();
    }

    fn perform(&mut self, action: Action, waker: &Waker) {
        match action {
            Action::Connect(address) => {
                self.port_check.on_connect(&self.client, &address);
                self.connection = ConnectionState::Connecting(Dial::new(&self.client, address));
            }
            Action::Send(bytes) => {
                if let ConnectionState::Open { unsent, .. } = &mut self.connection {
                    unsent.extend(bytes);
                }
            }
            Action::Close => self.connection = ConnectionState::None,
            Action::Look(address) => {
                let tls = self.client.tls().cloned();
                let probe = move || is_writable(&address, tls.as_ref()).then_some(address);
                self.writable_probe = spawn_blocking(waker, probe).ok();
            }
            Action::Answer(..) | Action::Event(_) | Action::Become(_) => {
                unreachable!("the client handles these actions itself")
            }
        }
    }

    /// Feeds the results of probes, connection attempts and reads to the session.
    fn poll_io(&mut self, waker: &Waker) {
        self.client.set_time(now());
        if let Some(probe) = &self.writable_probe
            && let Ok(writable) = probe.try_recv()
        {
            self.writable_probe = None;
            self.client
                .with_core(|core, now, out| core.on_writable_server(writable, now, out));
            // The resulting actions must run before any other event is reported.
            return;
        }

        match &mut self.connection {
            ConnectionState::None => {}
            ConnectionState::Connecting(dial) => {
                let link = dial.poll(&self.client, waker);
                if let Some(server) = dial.take_closed_by() {
                    self.refusal_check.on_closed(&self.client, server);
                }
                match link {
                    Some(link) => self.on_connected(link),
                    None if dial.has_failed() => self.disconnect(),
                    None => {}
                }
            }
            ConnectionState::Open { .. } => self.read_available(),
        }
    }

    fn on_connected(&mut self, link: Link) {
        let Link {
            server,
            stream,
            gss_context,
            handshake_sent,
            received,
        } = link;
        self.connection = ConnectionState::Open {
            server: server.clone(),
            stream,
            unsent: Vec::new(),
        };

        self.client.report(|core, now, out| {
            core.set_gss_context(gss_context);
            core.on_connected_to(server, handshake_sent, now, out);
            core.on_bytes(&received, now, out);
        });
        self.read_available();
    }

    fn read_available(&mut self) {
        let mut may_have_more = true;
        while may_have_more {
            may_have_more = self.read();
        }
    }

    /// Reads once. Returns whether more data may be buffered in the TLS layer, where poll cannot see it.
    fn read(&mut self) -> bool {
        let ConnectionState::Open { stream, .. } = &mut self.connection else {
            return false;
        };
        let mut buffer = vec![0; READ_BYTES];
        match stream.read(&mut buffer) {
            Ok(0) => self.disconnect(),
            Ok(count) => {
                let is_tls = stream.is_tls();
                self.client
                    .report(|core, now, out| core.on_bytes(&buffer[..count], now, out));
                return is_tls;
            }
            Err(error) if is_retryable(&error) => {}
            Err(error) => self.fail(&error),
        }
        false
    }

    fn flush(&mut self) {
        let ConnectionState::Open { stream, unsent, .. } = &mut self.connection else {
            return;
        };
        while !unsent.is_empty() {
            match stream.write(unsent) {
                Ok(count) => {
                    unsent.drain(..count);
                }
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
        if let Some(cause) = explain(&self.client, error) {
            self.client.set_connect_error(cause);
        }
        self.disconnect();
    }

    fn disconnect(&mut self) {
        if let ConnectionState::Open { server, .. } = std::mem::replace(&mut self.connection, ConnectionState::None) {
            self.refusal_check.on_closed(&self.client, server);
        }
        self.client.report(Core::on_closed);
    }
}

#[cfg(test)]
mod tests {
    use futures_channel::oneshot;

    use super::*;

    /// Regression: the task was dropped, because the driver took over the session only after that poll.
    #[test]
    fn a_task_that_is_spawned_in_the_first_poll_runs() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Address {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
        };
        let client = client(vec![server], SessionConfig::with_timeout(10_000));
        let (sender, receiver) = oneshot::channel();
        let spawning = async {
            client.spawn(async { sender.send(()).unwrap() });
            receiver.await
        };
        assert_eq!(run(&client, spawning).unwrap(), Ok(()));
    }
}
