//! The async client: requests are futures. A driver such as `sockets` supplies the I/O and the time.
//!
//! `request` submits to the [`Core`](super::core::Core), which emits actions for the driver. The driver feeds I/O
//! events back to the core, and the resulting replies complete the futures.
//!
//! Invariant: dropping a future only discards its reply. A request that was already sent may still be applied.
//!
//! Code that waits for a change should read the tree again after every event or state change, because events can be
//! missed during a connection loss, while the state of the tree cannot. [`Events`] is for code that displays events.
//!
//! All randomness comes from the seed, so that the simulator can replay a run.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

use futures_lite::future;
use ids::Millis;
use proto::record::{Acl, Request};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::connect_string::Address;
use crate::core::{Action, Core, Event, Failure, Reply, RequestId, SessionConfig, State};
use crate::injected_bug::InjectedClientBug;
use crate::servers::Servers;

/// How long `close` waits for the server's reply.
const CLOSE_TIMEOUT_MS: i64 = 1_000;
/// The most requests that one [`request_all`](Client::request_all) keeps in flight, which leaves room for other
/// callers.
const PIPELINE_MAX: usize = 200;

/// The most events buffered per listener. Further events are dropped.
const EVENTS_MAX: usize = 10_000;

/// An async client for one session. Clones share the session.
#[derive(Clone)]
pub struct Client(Rc<Inner>);

struct Inner {
    core: RefCell<Core>,
    /// Actions that the driver has not taken yet.
    actions: RefCell<Vec<Action>>,
    answers: RefCell<HashMap<RequestId, Result<Reply, Failure>>>,
    waiting: RefCell<Vec<Waker>>,
    state: Cell<State>,
    /// The number of watch events and state changes so far.
    change_count: Cell<u64>,
    now: Cell<Millis>,
    /// The earliest deadline of any sleeping future.
    alarm: Cell<Option<Millis>>,
    /// The queue of each [`Events`].
    listeners: RefCell<Vec<Weak<RefCell<VecDeque<Event>>>>>,
    random: RefCell<SmallRng>,
    /// Why the last connection attempt failed.
    connect_error: RefCell<Option<Box<str>>>,
    injected_bug: Cell<Option<InjectedClientBug>>,
    /// The ACL of new nodes.
    acl: RefCell<Vec<Acl<'static>>>,
    /// The first node that was created, not counting parents.
    created: OnceCell<Box<str>>,
}

/// A stream of the watch events that the session receives after the call to [`Client::events`].
pub struct Events {
    client: Client,
    queue: Rc<RefCell<VecDeque<Event>>>,
}

impl Events {
    /// Waits for the next event.
    pub async fn next(&self) -> Event {
        self.client.wait_until(|_| self.take()).await
    }

    /// Returns the next event if one is queued.
    pub fn take(&self) -> Option<Event> {
        self.queue.borrow_mut().pop_front()
    }
}

impl Client {
    /// Creates a client that is not yet connected. It connects once a driver runs it.
    pub fn new(servers: Servers, wishes: SessionConfig, now: Millis, seed: u64) -> Client {
        Client(Rc::new(Inner {
            core: RefCell::new(Core::new(servers, wishes, now)),
            actions: RefCell::default(),
            answers: RefCell::default(),
            waiting: RefCell::default(),
            state: Cell::new(State::Suspended),
            change_count: Cell::new(0),
            now: Cell::new(now),
            alarm: Cell::new(None),
            listeners: RefCell::default(),
            random: RefCell::new(SmallRng::seed_from_u64(seed)),
            connect_error: RefCell::default(),
            injected_bug: Cell::new(None),
            acl: RefCell::new(vec![Acl::open()]),
            created: OnceCell::new(),
        }))
    }

    /// Sends a request and waits for the reply.
    ///
    /// # Errors
    /// See [`Failure`].
    ///
    /// # Cancel safety
    /// If the future is dropped before the request is sent, it is never sent. If it is dropped later, the request may
    /// still be applied.
    pub async fn request(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        loop {
            let answer = self.submit(request).await.answer().await;
            if !self.0.injected_bug.get().is_some_and(|flaw| flaw.repeats(&answer)) {
                return answer;
            }
        }
    }

    /// Pipelines several requests and waits for all replies.
    ///
    /// # Cancel safety
    /// The same as [`request`](Client::request), for each request.
    pub async fn request_all(&self, requests: &[Request<'_>]) -> Vec<Result<Reply, Failure>> {
        let mut asked = Vec::with_capacity(requests.len());
        let mut answers = Vec::with_capacity(requests.len());
        for request in requests {
            // When the window is full, wait for the oldest reply.
            if asked.len() - answers.len() == PIPELINE_MAX {
                let first: &PendingReply<'_> = &asked[answers.len()];
                answers.push(first.answer().await);
            }
            asked.push(self.submit(request).await);
        }
        for one in &asked[answers.len()..] {
            answers.push(one.answer().await);
        }
        answers
    }

    async fn submit(&self, request: &Request<'_>) -> PendingReply<'_> {
        self.wait_until(|inner| inner.core.borrow().has_room().then_some(())).await;
        let tampered = self.0.injected_bug.get().and_then(|flaw| flaw.tampered(request));
        let request = tampered.as_ref().unwrap_or(request);
        PendingReply { client: self, ticket: self.with_core(|core, now, out| core.submit(request, now, out)) }
    }

    /// Subscribes to all future watch events.
    pub fn events(&self) -> Events {
        let kept = Rc::new(RefCell::default());
        self.0.listeners.borrow_mut().push(Rc::downgrade(&kept));
        Events { client: self.clone(), queue: kept }
    }

    /// Returns 64 random bits from the client's seeded generator.
    pub fn random(&self) -> u64 {
        self.0.random.borrow_mut().random()
    }

    /// Returns why the last connection attempt failed.
    pub fn connect_error(&self) -> Option<Box<str>> {
        self.0.connect_error.borrow().clone()
    }

    /// For drivers: records why a connection attempt failed.
    pub fn set_connect_error(&self, why: impl Into<Box<str>>) {
        *self.0.connect_error.borrow_mut() = Some(why.into());
    }

    /// For the simulator: injects a client bug.
    pub fn inject_bug(&self, flaw: InjectedClientBug) {
        self.0.injected_bug.set(Some(flaw));
    }

    /// Adds credentials that apply to all later requests. If the server rejects them, the session ends.
    pub fn authenticate(&self, scheme: &str, proof: &[u8]) {
        self.with_core(|core, now, out| core.authenticate(scheme, proof, now, out));
    }

    /// Sets the ACL of the nodes that this client and the recipes on it create. The default is open to all.
    pub fn set_default_acl(&self, acl: Vec<Acl<'static>>) {
        self.0.acl.replace(acl);
    }

    /// The ACL of the nodes that this client creates.
    pub fn default_acl(&self) -> Vec<Acl<'static>> {
        self.0.acl.borrow().clone()
    }

    /// Records `path` as the first znode that this client created, unless one is already recorded.
    pub fn note_created(&self, path: &str) {
        if !self.has_created() {
            self.0.created.get_or_init(|| path.into());
            self.wake();
        }
    }

    /// Returns whether this client has created a znode.
    pub fn has_created(&self) -> bool {
        self.0.created.get().is_some()
    }

    /// Waits for the first node that this client creates, not counting parents, and returns its path.
    pub async fn until_created(&self) -> Box<str> {
        self.wait_until(|inner| inner.created.get().cloned()).await
    }

    /// Closes the session, which deletes its ephemeral znodes. Waits briefly for the server's reply.
    pub async fn close(&self) {
        let closed = async { drop(self.request(&Request::CloseSession).await) };
        future::or(closed, self.sleep_until(self.now().plus(CLOSE_TIMEOUT_MS))).await;
    }

    /// Replaces the server list. Reconnects to another server if that is needed to keep clients evenly distributed.
    pub fn replace_servers(&self, servers: Vec<Address>) {
        self.with_core(|core, now, out| core.replace_servers(servers, now, out));
    }

    /// Returns whether both handles share one session.
    pub fn is_same(&self, other: &Client) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the session state.
    pub fn state(&self) -> State {
        self.0.state.get()
    }

    /// Returns the session id, or `None` if there is no session.
    pub fn session(&self) -> Option<i64> {
        self.0.core.borrow().session()
    }

    /// Returns the negotiated session timeout, in ms.
    pub fn timeout_ms(&self) -> Option<i64> {
        self.0.core.borrow().timeout_ms()
    }

    /// The time until which no leader can expire the session. See [`Core::lease_until`].
    pub fn lease_until(&self) -> Option<Millis> {
        self.0.core.borrow().lease_until()
    }

    /// Pings more often from now on, so that a lock can be used as soon as it is acquired.
    pub fn prepare_lease(&self) {
        self.0.core.borrow_mut().prepare_lease();
    }

    /// Returns when the session is considered lost, unless a server responds first. This does not prove that the
    /// session is alive: see [`Client::lease_until`].
    pub fn lives_until(&self) -> Option<Millis> {
        self.0.core.borrow().lives_until()
    }

    /// Returns a counter that increases with each watch event and state change. Read it before reading the tree, so
    /// that no change is missed.
    pub fn change_count(&self) -> u64 {
        self.0.change_count.get()
    }

    /// Waits until the [change counter](Client::change_count) exceeds `before`.
    pub async fn wait_for_change(&self, before: u64) {
        self.wait_until(|inner| (inner.change_count.get() > before).then_some(())).await;
    }

    /// Like [`wait_for_change`](Client::wait_for_change), but returns false once the deadline `deadline` is reached.
    pub async fn wait_for_change_until(&self, before: u64, give_up: Option<Millis>) -> bool {
        let Some(give_up) = give_up else {
            self.wait_for_change(before).await;
            return true;
        };
        future::or(self.wait_for_change(before), self.sleep_until(give_up)).await;
        self.now() < give_up
    }

    /// Waits until the client has been disconnected for `silence_limit_ms`.
    pub async fn disconnected_for(&self, patience_ms: i64) {
        loop {
            let happened = self.change_count();
            let is_served = matches!(self.state(), State::Connected { .. });
            let until = (!is_served).then(|| self.now().plus(patience_ms));
            if !self.wait_for_change_until(happened, until).await {
                return;
            }
        }
    }

    /// Sleeps until the given time on the driver's clock.
    pub async fn sleep_until(&self, then: Millis) {
        self.wait_until(|inner| {
            if inner.now.get() >= then {
                return Some(());
            }
            inner.alarm.set(Some(inner.alarm.get().map_or(then, |alarm| alarm.min(then))));
            None
        })
        .await;
    }

    /// Returns the last reading of the driver's clock.
    pub fn now(&self) -> Millis {
        self.0.now.get()
    }

    async fn wait_until<T>(&self, look: impl Fn(&Inner) -> Option<T>) -> T {
        poll_fn(|context| match look(&self.0) {
            Some(found) => Poll::Ready(found),
            None => {
                let waiting = &mut *self.0.waiting.borrow_mut();
                // Register each waker only once, however often its future is polled.
                if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                    waiting.push(context.waker().clone());
                }
                Poll::Pending
            }
        })
        .await
    }

    /// For drivers: calls a method of the core with the current time, and dispatches the resulting actions.
    pub fn with_core<T>(&self, act: impl FnOnce(&mut Core, Millis, &mut Vec<Action>) -> T) -> T {
        let mut out = Vec::new();
        let result = act(&mut self.0.core.borrow_mut(), self.0.now.get(), &mut out);
        let is_for_driver =
            |action: &Action| matches!(action, Action::Connect(_) | Action::Send(_) | Action::Close | Action::Look(_));
        let is_news = !out.iter().all(is_for_driver);
        for action in out {
            match action {
                Action::Answer(ticket, outcome) => drop(self.0.answers.borrow_mut().insert(ticket, outcome)),
                Action::Event(event) => {
                    self.0.change_count.update(|count| count + 1);
                    self.notify_listeners(&event);
                }
                Action::Become(state) => {
                    self.0.state.set(state);
                    self.0.change_count.update(|count| count + 1);
                }
                Action::Connect(_) | Action::Send(_) | Action::Close | Action::Look(_) => {
                    self.0.actions.borrow_mut().push(action);
                }
            }
        }
        if is_news {
            self.wake();
        }
        result
    }

    fn notify_listeners(&self, event: &Event) {
        self.0.listeners.borrow_mut().retain(|listener| {
            let Some(kept) = listener.upgrade() else { return false };
            let kept = &mut *kept.borrow_mut();
            if kept.len() < EVENTS_MAX {
                kept.push_back(event.clone());
            }
            true
        });
    }

    fn wake(&self) {
        self.0.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// For drivers: sets the time before an I/O event is reported. Timers do not run, because they might close the
    /// connection that the event belongs to.
    pub fn set_time(&self, now: Millis) {
        self.0.now.set(now);
    }

    /// For drivers: sets the time and runs the timers that are due. The driver must perform the resulting actions
    /// before it reports another event.
    pub fn on_time(&self, now: Millis) {
        self.set_time(now);
        if self.0.alarm.get().is_some_and(|alarm| now >= alarm) {
            // Futures with a later deadline register it again when they are polled.
            self.0.alarm.set(None);
            self.wake();
        }
        self.with_core(Core::on_time);
    }

    /// For drivers: returns when [`on_time`](Client::on_time) must next be called.
    pub fn next_time(&self) -> Option<Millis> {
        let next = self.0.core.borrow().next_time();
        next.into_iter().chain(self.0.alarm.get()).min()
    }

    /// For drivers: takes the pending connection actions.
    pub fn take_actions(&self) -> Vec<Action> {
        self.0.actions.take()
    }
}

/// A submitted request whose caller waits for the reply. Dropping it cancels the wait.
struct PendingReply<'c> {
    client: &'c Client,
    ticket: RequestId,
}

impl PendingReply<'_> {
    async fn answer(&self) -> Result<Reply, Failure> {
        self.client.wait_until(|inner| inner.answers.borrow_mut().remove(&self.ticket)).await
    }
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        self.client.0.core.borrow_mut().forget(self.ticket);
        self.client.0.answers.borrow_mut().remove(&self.ticket);
    }
}
