//! The state that the tasks of one thread share: the pool, its health connections, and the clients' wakers.
//!
//! Invariant: no borrow of this state is held across an await, or while a task is spawned.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use ids::Millis;
use net::buffer::{self, ReceiveBuffer};
use net::conn::Handshakes;
use output::logging::log_throttle::LogThrottle;
use proto::proxy_protocol::Header;
use slab::Slab;

use crate::config::Config;
use crate::core::{Action, Pool, SessionKey, Target};
use crate::dialer::Dialer;
use crate::link::Link;
use crate::members::Membership;
use crate::memory::{Held, Memory};
use crate::metrics::{Counters, Rejection, Report};

/// The most bytes that one receive reads.
const RECEIVE_BYTES: usize = 64 * 1024;
/// The longest frame on a health connection, which is the ensemble's configuration.
const CHECK_FRAME_LEN_MAX: usize = 1 << 20;

/// The state of one thread.
pub(crate) struct Worker {
    pub pool: RefCell<Pool>,
    pub dialer: Dialer,
    pub client_handshakes: Handshakes,
    pub counters: RefCell<Counters>,
    pub membership: RefCell<Membership>,
    /// The number of threads, among which the limits are divided.
    threads: usize,
    config: RefCell<Arc<Config>>,
    started: Instant,
    clients: RefCell<Slab<Client>>,
    memory: RefCell<Memory>,
    checks: RefCell<BTreeMap<Rc<str>, HealthConnection>>,
    /// The waker of the task that calls [`Worker::poll_checks`].
    check_waker: RefCell<Waker>,
    /// Whether the member list must be derived again.
    is_list_stale: Cell<bool>,
    client_log: RefCell<LogThrottle>,
    member_log: RefCell<LogThrottle>,
}

/// The connection on which a member is checked.
struct HealthConnection {
    link: Link,
    inbox: ReceiveBuffer,
}

/// The means to notify a client's task.
struct Client {
    waker: Waker,
    notice: Option<Notice>,
}

/// Why a client's task was woken, other than by its sockets or its timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Notice {
    /// The pool has news for the session.
    Wake,
    /// The client must be dropped to free memory.
    Evicted,
}

impl Worker {
    /// Creates the state of one of `threads` threads, with a pool that has no members yet.
    pub(crate) fn new(config: Arc<Config>, threads: usize) -> Rc<Worker> {
        Rc::new(Worker {
            pool: RefCell::new(Pool::new(config.settings(threads), random::bits())),
            dialer: Dialer::new(buffer::Pool::receiving(RECEIVE_BYTES)),
            client_handshakes: Handshakes::default(),
            counters: RefCell::default(),
            membership: RefCell::default(),
            threads,
            config: RefCell::new(config),
            started: runtime::now(),
            clients: RefCell::default(),
            memory: RefCell::default(),
            checks: RefCell::default(),
            check_waker: RefCell::new(Waker::noop().clone()),
            is_list_stale: Cell::new(false),
            client_log: RefCell::new(LogThrottle::of_clients()),
            member_log: RefCell::new(LogThrottle::of_members()),
        })
    }

    /// Borrows the current settings. Clone them to keep them across an await.
    pub(crate) fn config(&self) -> Ref<'_, Arc<Config>> {
        self.config.borrow()
    }

    /// Applies reloaded settings, and has the member list derived again.
    pub(crate) fn set_config(&self, config: Arc<Config>) {
        self.pool.borrow_mut().set_settings(config.settings(self.threads));
        self.config.replace(config);
        self.is_list_stale.set(true);
    }

    /// Returns whether the member list must be derived again, and clears that flag. The list becomes stale when the
    /// settings or the ensemble's configuration change.
    pub(crate) fn take_list_is_stale(&self) -> bool {
        self.is_list_stale.take()
    }

    /// Returns the time since the thread started, which is the clock of its pool and its sessions.
    pub(crate) fn now(&self) -> Millis {
        Millis::new(runtime::since(self.started).as_millis() as i64)
    }

    /// Converts a time from [`Worker::now`] to an instant at which the runtime can set a timer.
    pub(crate) fn to_instant(&self, time: Millis) -> Instant {
        self.started + Duration::from_millis(time.to_i64().unsigned_abs())
    }

    /// Creates an empty receive buffer that uses the thread's buffer pool.
    pub(crate) fn new_inbox(&self) -> ReceiveBuffer {
        ReceiveBuffer::new(&self.dialer.buffers)
    }

    /// Creates a link to a member, which connects as it is polled. `header` names the client, if there is one.
    pub(crate) fn open_link(self: &Rc<Self>, target: Target, header: Header) -> Link {
        let worker = Rc::clone(self);
        let config = Arc::clone(&self.config());
        let dial = async move { worker.dialer.dial(&config, &target, &header).await };
        Link::new(Box::pin(dial))
    }

    /// Returns the thread's state for the metrics port.
    pub(crate) fn report(&self) -> Report {
        let pool = self.pool.borrow();
        Report {
            is_ready: pool.is_ready(),
            counters: self.counters.borrow().clone(),
            stats: pool.stats().clone(),
            members: pool.members().collect(),
            buffer_bytes: self.memory.borrow().total_bytes(),
            buffer_bytes_max: self.buffer_bytes_max(),
        }
    }

    /// Counts a rejection, and logs it unless the same one was logged recently.
    pub(crate) fn reject(&self, client: Option<IpAddr>, rejection: Rejection, cause: Option<&str>) {
        self.counters.borrow_mut().rejections[rejection as usize] += 1;
        let client = client.map(|client| client.to_string());
        let reason = rejection.reason();
        let source = client.as_deref().unwrap_or_default();
        let key = cause.unwrap_or(reason);
        if self.client_log.borrow_mut().on_failed(source, key, self.now()) {
            tracing::warn!(client, cause, "closing a client's connection: {reason}");
        }
    }

    /// Logs a warning about a client, unless the same text was logged recently for any client. Many clients may have
    /// the same setup, and one example is enough.
    pub(crate) fn warn(&self, client: IpAddr, text: &str) {
        let no_detail = "";
        if self.client_log.borrow_mut().on_failed(text, no_detail, self.now()) {
            tracing::warn!(%client, "{text}");
        }
    }

    /// Logs why a connection to a member failed, unless the member simply closed it or this was logged recently.
    pub(crate) fn log_link_error(&self, member: &str, error: &io::Error) {
        if let io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset = error.kind() {
            return;
        }
        let tls_error = error.get_ref().and_then(|error| error.downcast_ref());
        let reason = tls_error.map_or_else(|| error.to_string(), tls::verify::explain_to_client);
        if self.member_log.borrow_mut().on_failed(member, &reason, self.now()) {
            tracing::warn!(member, "a connection to a member failed: {reason}");
        }
    }
}

/// The clients' tasks.
impl Worker {
    /// Registers the task of a client, and returns the key of its session.
    pub(crate) fn add_client(&self, waker: Waker) -> SessionKey {
        let index = self.clients.borrow_mut().insert(Client { waker, notice: None });
        SessionKey(index as u64)
    }

    /// Unregisters a client's task, and stops counting what it has `held`.
    pub(crate) fn remove_client(&self, key: SessionKey, held: Held) {
        self.clients.borrow_mut().remove(key.0 as usize);
        self.memory.borrow_mut().update(key, held, Held::default());
    }

    /// Returns and clears the reason for which a client's task was woken, if there is one.
    pub(crate) fn take_notice(&self, key: SessionKey) -> Option<Notice> {
        self.clients.borrow_mut()[key.0 as usize].notice.take()
    }

    /// Records a change of a client's memory, and evicts clients if the thread's share is exceeded.
    pub(crate) fn update_memory(&self, key: SessionKey, before: Held, after: Held) {
        let mut memory = self.memory.borrow_mut();
        memory.update(key, before, after);
        while let Some(key) = memory.evict(self.buffer_bytes_max()) {
            self.notify(key, Notice::Evicted);
        }
    }

    /// Returns whether there is memory for a large frame of a client that holds `own`.
    pub(crate) fn has_room(&self, own: Held) -> bool {
        self.memory.borrow().has_room(own, self.buffer_bytes_max())
    }

    /// Returns whether a client that has read `ahead_bytes` ahead may read more.
    pub(crate) fn has_room_to_read_ahead(&self, ahead_bytes: usize) -> bool {
        let memory = self.memory.borrow();
        memory.has_room_to_read_ahead(ahead_bytes, self.buffer_bytes_max())
    }

    /// Returns whether clients must wait until evicted ones have freed their memory.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.memory.borrow().is_exhausted(self.buffer_bytes_max())
    }

    /// Completes when a client is evicted. Only that client's task is woken for it.
    pub(crate) async fn evicted(&self, key: SessionKey) {
        let eviction = poll_fn(|_| match self.take_notice(key) {
            Some(Notice::Evicted) => Poll::Ready(()),
            Some(Notice::Wake) | None => Poll::Pending,
        });
        eviction.await;
    }

    /// Returns this thread's share of the memory for buffers.
    pub(crate) fn buffer_bytes_max(&self) -> usize {
        self.config().buffer_bytes_max / self.threads
    }

    fn notify(&self, key: SessionKey, notice: Notice) {
        if let Some(client) = self.clients.borrow_mut().get_mut(key.0 as usize) {
            // An eviction outranks a wake-up.
            client.notice = client.notice.max(Some(notice));
            client.waker.wake_by_ref();
        }
    }
}

/// The pool's actions and health connections.
impl Worker {
    /// Carries out the pool's actions. This must follow every call to the pool or to a session.
    pub(crate) fn perform_actions(self: &Rc<Self>) {
        while let Some(action) = self.pool.borrow_mut().next_action() {
            let mut checks = self.checks.borrow_mut();
            match action {
                Action::Connect(name) => {
                    let connection = self.connect_for_checks(&name);
                    checks.insert(name, connection);
                    self.check_waker.borrow().wake_by_ref();
                }
                Action::Send(name, frame) => {
                    if let Some(connection) = checks.get_mut(&name) {
                        connection.link.send(&[&frame]);
                    }
                    self.check_waker.borrow().wake_by_ref();
                }
                Action::Disconnect(name) => {
                    checks.remove(&name);
                }
                Action::Wake(key) => self.notify(key, Notice::Wake),
                Action::Config(_, text) => {
                    let is_new = self.membership.borrow_mut().on_config(&text);
                    if is_new {
                        self.is_list_stale.set(true);
                    }
                }
                Action::ForgetConfig => *self.membership.borrow_mut() = Membership::default(),
            }
        }
    }

    /// Starts a health connection. It names no client, so it uses the member's ordinary port.
    fn connect_for_checks(self: &Rc<Self>, name: &Rc<str>) -> HealthConnection {
        let target = Target {
            name: Rc::clone(name),
            proxy_protocol_port: None,
        };
        let header = Header {
            addresses: None,
            subject: None,
        };
        HealthConnection {
            link: self.open_link(target, header),
            inbox: self.new_inbox(),
        }
    }

    /// Sends and receives on the health connections. Completes if anything has happened.
    pub(crate) fn poll_checks(self: &Rc<Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.check_waker.borrow_mut().clone_from(cx.waker());
        let names: Vec<_> = self.checks.borrow().keys().cloned().collect();
        let mut is_busy = false;
        for name in &names {
            is_busy |= self.poll_check(name, cx);
        }
        if is_busy { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Polls one health connection, and passes its next frame or its end to the pool. Returns whether anything has
    /// happened.
    fn poll_check(self: &Rc<Self>, name: &str, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(received) = self.poll_check_frame(name, cx) else {
            return false;
        };
        match received {
            Ok(None) => {}
            Ok(Some(frame)) => self.pool.borrow_mut().on_check_frame(name, &frame, self.now()),
            Err(error) => {
                self.checks.borrow_mut().remove(name);
                self.log_link_error(name, &error);
                self.pool.borrow_mut().on_check_closed(name, self.now());
            }
        }
        self.perform_actions();
        true
    }

    /// Returns the next frame, or `None` after other progress. Frames are taken one by one, because the pool may
    /// replace the connection after each.
    fn poll_check_frame(&self, name: &str, cx: &mut Context<'_>) -> Poll<io::Result<Option<Vec<u8>>>> {
        let mut checks = self.checks.borrow_mut();
        let Some(HealthConnection { link, inbox }) = checks.get_mut(name) else {
            return Poll::Pending;
        };
        // Whether more could be sent does not matter, because the frames of a health check are small.
        link.flush(cx);
        match inbox.next_frame(CHECK_FRAME_LEN_MAX) {
            Ok(Some(frame)) => Poll::Ready(Ok(Some(frame.bytes().to_vec()))),
            Ok(None) => link.poll_event(cx, inbox).map_ok(|_| None),
            Err(_) => Poll::Ready(Err(io::Error::other(
                "it does not speak ZooKeeper's protocol; check its port and --tls",
            ))),
        }
    }
}
