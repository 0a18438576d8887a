//! One session of a load, on a connection of this executor: drives the client's [`Core`] as `client::sockets` does elsewhere.
//!
//! Flow       `push` (a frame from a template) or `post` (any request) -> `flush` -> `step`: what has come, or the next connection.
//! Invariant  answers come in the order of requests. A request of the load is copied once, into the connection's buffer.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use client::balance::Policy;
use client::connect_string::Address;
use client::core::{Action, Core, Failure, Reply, State, Ticket, Wishes};
use client::secure;
use client::servers::Servers as Order;
use futures_lite::future;
use glommio::channels::local_channel::{LocalReceiver, LocalSender, new_bounded};
use glommio::timer::sleep;
use ids::Millis;
use net::buffer::{Pool, ReceiveBuffer};
use net::conn::{Connection, ConnectionOptions, Flushed, Handshakes};
use net::tls::Session as TlsSession;
use proto::jute::{Record, decode};
use proto::record::Request;
use rustls::ClientConfig;

use crate::template::Template;
use crate::workload::Task;

/// Longest answer that is taken, bytes: the names of some ten million nodes.
const ANSWER_LEN_MAX: usize = 256 << 20;
/// Requests without their answer, and unsent bytes, from which on a session takes no more: a server that does not keep up
/// must not cost the generator's host its memory.
const OUTSTANDING_MAX: usize = 1 << 18;
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// After every server has been tried in vain: short, as the time without success is measured.
const REST_MS: i64 = 10;
/// Everybody's time counts from here.
static BEGINNING: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The servers of a load, and how sessions are had from them.
#[derive(Debug)]
pub struct Servers {
    /// Where.
    pub addresses: Vec<SocketAddr>,
    /// What sessions ask for as their timeout. Servers grant what they allow.
    pub timeout: Duration,
    /// Of all connections.
    pub pool: Rc<Pool>,
    /// How TLS is spoken, if it is.
    pub tls: Option<Arc<ClientConfig>>,
    /// Of TLS.
    pub handshakes: Handshakes,
}

impl Servers {
    async fn connect(&self, address: SocketAddr, limit: Duration) -> io::Result<Connection> {
        let connection = Connection::connect(address, limit, ConnectionOptions::default(), &self.pool).await?;
        if let Some(settings) = self.tls.clone() {
            let session =
                TlsSession::client(settings, secure::name(&address.ip().to_string())?).map_err(io::Error::other)?;
            // A handshake needs some KiB, which a session is not to have for good.
            Box::pin(self.handshakes.secure(&connection, session, ReceiveBuffer::new(&self.pool))).await?;
        }
        Ok(connection)
    }
}

fn millis(now: Instant) -> Millis {
    Millis::new(i64::try_from(now.saturating_duration_since(*BEGINNING).as_millis()).unwrap_or(i64::MAX))
}

/// A request of the load that is without its answer.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// When it was meant to be sent.
    pub due: Instant,
    /// What it is.
    pub task: Task,
}

/// Its connection was lost before there was an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lost;

/// An answer to whoever waits for it.
#[derive(Clone, Debug)]
pub struct Answer {
    /// 0 is success.
    pub code: i32,
    /// The record behind the header.
    pub record: Vec<u8>,
}

/// Who gets an answer.
enum Waiting {
    /// The load's figures.
    Load(Sent),
    /// Somebody.
    Somebody(LocalSender<Answer>),
}

/// What else a step has brought.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum News {
    /// Nothing.
    None,
    /// A server serves it again. Whether that is a new session because the old one has expired.
    Back(bool),
}

/// See the head of the file.
pub struct Session {
    servers: Rc<Servers>,
    core: RefCell<Core>,
    /// `None` while it is on its way to a server.
    connection: RefCell<Option<Rc<Connection>>>,
    /// The server that is to be connected to.
    wanted: RefCell<Option<Address>>,
    /// What was asked meanwhile.
    unsent_bytes: Cell<usize>,
    outstanding: RefCell<VecDeque<(Ticket, Waiting)>>,
    /// By path.
    watchers: RefCell<HashMap<String, Vec<LocalSender<()>>>>,
    /// Room for a frame, and for what a step leads to.
    frame: RefCell<Vec<u8>>,
    actions: RefCell<Vec<Action>>,
    has_expired: Cell<bool>,
}

impl Session {
    /// Connects to the `at`-th server and gets a session.
    ///
    /// # Errors
    /// When there is no server, or it gives none, within `limit`.
    pub async fn open(servers: Rc<Servers>, at: usize, limit: Duration) -> io::Result<(Rc<Session>, ReceiveBuffer)> {
        let address = |server: &SocketAddr| Address { host: server.ip().to_string().into(), port: server.port() };
        let addresses: Vec<Address> = servers.addresses.iter().map(address).collect();
        let first = addresses[at % addresses.len()].clone();
        let mut order = Order::new(addresses, Policy::RoundRobin, at as u64);
        order.prefer(first);
        let timeout_ms = i32::try_from(servers.timeout.as_millis()).unwrap_or(i32::MAX);
        let wishes = Wishes { requests_max: OUTSTANDING_MAX, rest_ms: REST_MS, ..Wishes::of_timeout(timeout_ms) };
        let core = Core::new(order, wishes, millis(Instant::now()));
        let mut inbox = ReceiveBuffer::new(&servers.pool);
        let session = Rc::new(Session {
            servers,
            core: RefCell::new(core),
            connection: RefCell::default(),
            wanted: RefCell::default(),
            unsent_bytes: Cell::new(0),
            outstanding: RefCell::default(),
            watchers: RefCell::default(),
            frame: RefCell::default(),
            actions: RefCell::default(),
            has_expired: Cell::new(false),
        });
        session.on_time(Instant::now());
        let connected = async {
            let mut problem = None;
            // The first one that it is to have, or none: loads are spread evenly.
            while session.wanted.borrow().is_some() || session.connection.borrow().is_some() {
                match session.step(&mut inbox, |_, _, _| {}).await {
                    Ok(News::Back(_)) => return Ok(()),
                    Ok(News::None) => {}
                    Err(error) => problem = Some(error),
                }
                if problem.is_some() {
                    break;
                }
            }
            Err(problem.unwrap_or_else(|| io::Error::other("no session was granted")))
        };
        future::or(connected, async {
            sleep(limit).await;
            Err(io::ErrorKind::TimedOut.into())
        })
        .await?;
        Ok((session, inbox))
    }

    /// Does one thing by a new session, and ends it. Gives the answer's error code.
    ///
    /// # Errors
    /// When it cannot be had within `limit`, or the connection is lost.
    pub async fn visit(servers: &Rc<Servers>, at: usize, request: &Request<'_>, limit: Duration) -> io::Result<i32> {
        let (session, mut inbox) = Session::open(Rc::clone(servers), at, limit).await?;
        let heard = async {
            loop {
                session.step(&mut inbox, |_, _, _| {}).await?;
            }
        };
        let asked = async {
            let lost = |_| io::Error::from(io::ErrorKind::ConnectionReset);
            let code = session.ask(request).await.map_err(lost)?.code;
            session.ask(&Request::CloseSession).await.map_err(lost)?;
            Ok(code)
        };
        future::or(asked, heard).await
    }

    /// Requests without their answer.
    pub fn outstanding(&self) -> usize {
        self.outstanding.borrow().len()
    }

    /// When the oldest of them was due, if it is the load's.
    pub fn waits_since(&self) -> Option<Instant> {
        match self.outstanding.borrow().front() {
            Some((_, Waiting::Load(sent))) => Some(sent.due),
            _ => None,
        }
    }

    /// Whether it takes no more for now.
    pub fn is_full(&self) -> bool {
        let pending = self.connection.borrow().as_ref().map_or(0, |connection| connection.pending_bytes());
        !self.core.borrow().has_room() || pending + self.unsent_bytes.get() >= UNSENT_BYTES_MAX
    }

    /// How long a server keeps it without a word.
    pub fn timeout(&self) -> Duration {
        let timeout_ms = self.core.borrow().timeout_ms();
        timeout_ms.map_or(self.servers.timeout, |timeout_ms| Duration::from_millis(timeout_ms.unsigned_abs()))
    }

    /// Puts a request of the load behind the others. It leaves with the next [`flush`](Session::flush).
    pub fn push(&self, template: &Template, value: &[u8], sent: Sent) {
        let frame = &mut *self.frame.borrow_mut();
        frame.clear();
        template.append(frame, sent.task.node, value);
        let (ticket, is_served) = self.core.borrow_mut().submit_frame(frame, millis(sent.due));
        match &*self.connection.borrow() {
            Some(connection) if is_served => connection.outbox().raw(frame),
            _ => self.unsent_bytes.update(|bytes| bytes + frame.len()),
        }
        self.outstanding.borrow_mut().push_back((ticket, Waiting::Load(sent)));
    }

    /// Puts any request behind the others, and gives what waits for its answer.
    pub fn post(&self, request: &Request<'_>) -> impl Future<Output = Result<Answer, Lost>> + use<> {
        let (sender, receiver) = new_bounded(1);
        let mut actions = Vec::new();
        let ticket = self.core.borrow_mut().submit(request, millis(Instant::now()), &mut actions);
        self.outstanding.borrow_mut().push_back((ticket, Waiting::Somebody(sender)));
        self.carry_out(&mut actions, Instant::now(), &mut |_, _, _| {});
        async move { receiver.recv().await.ok_or(Lost) }
    }

    /// Asks for anything and waits for the answer.
    ///
    /// # Errors
    /// When the connection is lost meanwhile.
    pub async fn ask(&self, request: &Request<'_>) -> Result<Answer, Lost> {
        let answer = self.post(request);
        self.flush();
        answer.await
    }

    /// Hears of the next event at a path; of none when the connection is lost. To be called before a watch is asked for.
    pub fn watch(&self, path: &str) -> LocalReceiver<()> {
        let (sender, receiver) = new_bounded(1);
        self.watchers.borrow_mut().entry(path.to_owned()).or_default().push(sender);
        receiver
    }

    /// It is so late: keeps the session alive, and gives up a silent server.
    pub fn on_time(&self, now: Instant) {
        let mut actions = Vec::new();
        self.core.borrow_mut().on_time(millis(now), &mut actions);
        if !actions.is_empty() {
            self.carry_out(&mut actions, now, &mut |_, _, _| {});
            self.flush();
        }
    }

    /// Sends what waits. What the socket does not take leaves as soon as it does.
    pub fn flush(&self) {
        let Some(connection) = self.connection.borrow().clone() else { return };
        // A connection that is broken tells its reader, too.
        if let Ok(Flushed::Remainder) = connection.try_flush() {
            glommio::spawn_local(async move {
                let _ = connection.flush().await;
            })
            .detach();
        }
    }

    /// Waits until something has come, or connects to the next server. The load's requests that have ended go to `ended`, with
    /// the server's error code and the moment at which it was there; without one they are lost.
    ///
    /// # Errors
    /// Why a connection is lost, or was not to be had. The next step is towards another.
    pub async fn step(
        &self,
        inbox: &mut ReceiveBuffer,
        mut ended: impl FnMut(Sent, Option<i32>, Instant),
    ) -> io::Result<News> {
        let connection = self.connection.borrow().clone();
        let Some(connection) = connection else { return self.connect(inbox, &mut ended).await };
        let received = connection.receive(inbox).await;
        let is_ours = |ours: &Rc<Connection>| Rc::ptr_eq(ours, &connection);
        if !self.connection.borrow().as_ref().is_some_and(is_ours) {
            // It was given up meanwhile.
            return Ok(News::None);
        }
        let (now, mut actions) = (Instant::now(), self.actions.take());
        let problem = match received {
            Ok(0) => Some(io::Error::other(
                "the server hangs up instead of answering; has it as many connections from here as it takes \
                 (maxClientCnxns)?",
            )),
            Ok(_) => None,
            Err(error) => Some(error),
        };
        if problem.is_some() {
            // Also one that had not granted the session yet, of which nobody hears.
            self.hang_up();
            self.core.borrow_mut().on_closed(millis(now), &mut actions);
        }
        {
            let (core, at) = (&mut *self.core.borrow_mut(), millis(now));
            while problem.is_none()
                && let Some(frame) = inbox.next_frame(ANSWER_LEN_MAX).map_err(io::Error::other)?
                && core.on_message(frame.bytes(), at, &mut actions)
            {}
        }
        let news = self.carry_out(&mut actions, now, &mut ended);
        self.actions.replace(actions);
        problem.map_or(Ok(news), Err)
    }

    /// To the server that is wanted, or waits until one is.
    async fn connect(
        &self,
        inbox: &mut ReceiveBuffer,
        ended: &mut dyn FnMut(Sent, Option<i32>, Instant),
    ) -> io::Result<News> {
        let until = self.core.borrow().next_time().unwrap_or_else(|| millis(Instant::now()));
        let limit_ms = (until.to_i64() - millis(Instant::now()).to_i64()).max(1).unsigned_abs();
        let limit = Duration::from_millis(limit_ms);
        let wanted = self.wanted.take();
        let Some(address) = wanted else {
            sleep(limit).await;
            self.on_time(Instant::now());
            return Ok(News::None);
        };
        let address = SocketAddr::new(address.host.parse().map_err(io::Error::other)?, address.port);
        let connected = self.servers.connect(address, limit).await;
        let (now, mut actions) = (Instant::now(), Vec::new());
        let problem = match connected {
            Ok(connection) => {
                *inbox = ReceiveBuffer::new(&self.servers.pool);
                self.connection.replace(Some(Rc::new(connection)));
                self.core.borrow_mut().on_connected(millis(now), &mut actions);
                None
            }
            Err(error) => {
                self.core.borrow_mut().on_closed(millis(now), &mut actions);
                Some(error)
            }
        };
        let news = self.carry_out(&mut actions, now, ended);
        self.flush();
        problem.map_or(Ok(news), Err)
    }

    fn carry_out(
        &self,
        actions: &mut Vec<Action>,
        now: Instant,
        ended: &mut dyn FnMut(Sent, Option<i32>, Instant),
    ) -> News {
        let mut news = News::None;
        for action in actions.drain(..) {
            match action {
                Action::Connect(address) => drop(self.wanted.replace(Some(address))),
                Action::Send(bytes) => {
                    if let Some(connection) = &*self.connection.borrow() {
                        connection.outbox().raw(&bytes);
                    }
                }
                Action::Close => self.hang_up(),
                Action::Answer(ticket, outcome) => self.answer(ticket, outcome, now, ended),
                Action::Event(event) => self.tell(&event.path),
                Action::Become(State::Connected { .. }) => {
                    self.unsent_bytes.set(0);
                    news = News::Back(self.has_expired.take());
                }
                Action::Become(State::Suspended) => self.hang_up(),
                Action::Become(State::Lost) => self.has_expired.set(true),
                // Loads want servers that take writes.
                Action::Become(State::Refused | State::Closed) | Action::Look(_) => {}
            }
        }
        news
    }

    fn hang_up(&self) {
        if let Some(connection) = self.connection.take() {
            connection.close();
        }
        // Whoever waits for an event hears that there is none.
        self.watchers.take();
    }

    fn answer(
        &self,
        ticket: Ticket,
        outcome: Result<Reply, Failure>,
        now: Instant,
        ended: &mut dyn FnMut(Sent, Option<i32>, Instant),
    ) {
        let (first, waiting) = self.outstanding.borrow_mut().pop_front().expect("whoever asks waits");
        assert!(first == ticket, "answers come in the order of requests");
        let code = match &outcome {
            Ok(_) => Some(0),
            Err(Failure::Code(code)) => Some(*code),
            Err(Failure::Unknown | Failure::SessionLost) => None,
        };
        match (waiting, code) {
            (Waiting::Load(sent), code) => ended(sent, code, now),
            (Waiting::Somebody(sender), Some(code)) => {
                let record = outcome.map(|reply| reply.record).unwrap_or_default();
                // Who has gone does not want it.
                let _ = sender.try_send(Answer { code, record });
            }
            // He hears that the other end is gone.
            (Waiting::Somebody(_), None) => {}
        }
    }

    /// Something has happened at a path: whoever watches it hears of it, once.
    pub fn tell(&self, path: &str) {
        for sender in self.watchers.borrow_mut().remove(path).into_iter().flatten() {
            let _ = sender.try_send(());
        }
    }

    /// Ends the session; nothing is waited for.
    pub async fn close(&self) {
        // Without it the server ends the session after its timeout.
        drop(self.post(&Request::CloseSession));
        let connection = self.connection.borrow().clone();
        if let Some(connection) = connection {
            let _ = connection.flush().await;
        }
    }
}

/// An answer's record. One that makes no sense is as good as none.
pub(super) fn record<'a, T: Record<'a>>(answer: &'a Answer) -> Result<T, Lost> {
    if answer.code == 0 { decode(&answer.record).map_err(|_| Lost) } else { Err(Lost) }
}
