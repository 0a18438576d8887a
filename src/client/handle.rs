//! A session for code that waits: requests are futures. Whoever runs them brings sockets and time (`sockets`).
//!
//! Flow       `ask` -> [`Core`](super::core::Core) -> actions -> a driver;  the driver's word -> core -> answers -> futures.
//! Invariant  dropping a future gives its answer up, and nothing else: what was sent may still be done.
//! Waiting    whoever waits for a change looks at the tree again when anything has happened: events may be missed while a
//!            connection is lost, states cannot. [`Events`] are for those who show them.
//! Chance     comes from the seed, so that a simulator can play everything again.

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
use crate::core::{Action, Core, Event, Failure, Reply, State, Ticket, Wishes};
use crate::flaw::Flaw;
use crate::servers::Servers;

/// For the last answer.
const FAREWELL_MS: i64 = 1_000;
/// Requests of one [`ask_all`](Client::ask_all) that are under way together: others have room beside them.
const AT_ONCE_MAX: usize = 200;

/// Events that are kept for whoever does not take them.
const EVENTS_MAX: usize = 10_000;

/// See the head of the file. Clones are the same session.
#[derive(Clone)]
pub struct Client(Rc<Inner>);

struct Inner {
    core: RefCell<Core>,
    /// For the driver.
    actions: RefCell<Vec<Action>>,
    answers: RefCell<HashMap<Ticket, Result<Reply, Failure>>>,
    waiting: RefCell<Vec<Waker>>,
    state: Cell<State>,
    /// Events and changes of the state.
    happened: Cell<u64>,
    now: Cell<Millis>,
    /// The next moment for which somebody waits.
    alarm: Cell<Option<Millis>>,
    /// Those of [`Events`].
    listeners: RefCell<Vec<Weak<RefCell<VecDeque<Event>>>>>,
    random: RefCell<SmallRng>,
    /// Why the last server could not be reached.
    complaint: RefCell<Option<Box<str>>>,
    flaw: Cell<Option<Flaw>>,
    /// The ACL of new nodes.
    acl: RefCell<Vec<Acl<'static>>>,
    /// The first node that was created, not counting parents.
    created: OnceCell<Box<str>>,
}

/// What a session is told of what it watches, from the moment at which somebody asked for them.
pub struct Events {
    client: Client,
    kept: Rc<RefCell<VecDeque<Event>>>,
}

impl Events {
    /// The next one.
    pub async fn next(&self) -> Event {
        self.client.wait_until(|_| self.take()).await
    }

    /// The next one, if it is here.
    pub fn take(&self) -> Option<Event> {
        self.kept.borrow_mut().pop_front()
    }
}

impl Client {
    /// A session that is still to be had, by whoever drives it.
    pub fn new(servers: Servers, wishes: Wishes, now: Millis, seed: u64) -> Client {
        Client(Rc::new(Inner {
            core: RefCell::new(Core::new(servers, wishes, now)),
            actions: RefCell::default(),
            answers: RefCell::default(),
            waiting: RefCell::default(),
            state: Cell::new(State::Suspended),
            happened: Cell::new(0),
            now: Cell::new(now),
            alarm: Cell::new(None),
            listeners: RefCell::default(),
            random: RefCell::new(SmallRng::seed_from_u64(seed)),
            complaint: RefCell::default(),
            flaw: Cell::new(None),
            acl: RefCell::new(vec![Acl::open()]),
            created: OnceCell::new(),
        }))
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// See [`Failure`].
    ///
    /// # Cancel safety
    /// Dropped before it was sent, the request never is. Dropped later, it may be done.
    pub async fn ask(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        loop {
            let answer = self.submit(request).await.answer().await;
            if !self.0.flaw.get().is_some_and(|flaw| flaw.repeats(&answer)) {
                return answer;
            }
        }
    }

    /// Asks for several things at once, and waits for all answers.
    ///
    /// # Cancel safety
    /// As [`ask`](Client::ask), for each.
    pub async fn ask_all(&self, requests: &[Request<'_>]) -> Vec<Result<Reply, Failure>> {
        let mut asked = Vec::with_capacity(requests.len());
        let mut answers = Vec::with_capacity(requests.len());
        for request in requests {
            // What is already answered makes room for the others.
            if asked.len() - answers.len() == AT_ONCE_MAX {
                let first: &Asked<'_> = &asked[answers.len()];
                answers.push(first.answer().await);
            }
            asked.push(self.submit(request).await);
        }
        for one in &asked[answers.len()..] {
            answers.push(one.answer().await);
        }
        answers
    }

    async fn submit(&self, request: &Request<'_>) -> Asked<'_> {
        self.wait_until(|inner| inner.core.borrow().has_room().then_some(())).await;
        let tampered = self.0.flaw.get().and_then(|flaw| flaw.tampered(request));
        let request = tampered.as_ref().unwrap_or(request);
        Asked { client: self, ticket: self.act(|core, now, out| core.submit(request, now, out)) }
    }

    /// What is told from now on.
    pub fn events(&self) -> Events {
        let kept = Rc::new(RefCell::default());
        self.0.listeners.borrow_mut().push(Rc::downgrade(&kept));
        Events { client: self.clone(), kept }
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        self.0.random.borrow_mut().random()
    }

    /// Why the last server that was tried could not be reached.
    pub fn complaint(&self) -> Option<Box<str>> {
        self.0.complaint.borrow().clone()
    }

    /// For drivers: why a server cannot be reached.
    pub fn complain(&self, why: impl Into<Box<str>>) {
        *self.0.complaint.borrow_mut() = Some(why.into());
    }

    /// For simulators: makes a mistake on purpose.
    pub fn plant(&self, flaw: Flaw) {
        self.0.flaw.set(Some(flaw));
    }

    /// Shows another identity, for everything that is asked from now on. A wrong one ends the session.
    pub fn authenticate(&self, scheme: &str, proof: &[u8]) {
        self.act(|core, now, out| core.authenticate(scheme, proof, now, out));
    }

    /// Sets the ACL of the nodes that this client and the recipes on it create. The default is open to all.
    pub fn set_default_acl(&self, acl: Vec<Acl<'static>>) {
        self.0.acl.replace(acl);
    }

    /// The ACL of the nodes that this client creates.
    pub fn default_acl(&self) -> Vec<Acl<'static>> {
        self.0.acl.borrow().clone()
    }

    pub fn note_created(&self, path: &str) {
        if !self.has_created() {
            self.0.created.get_or_init(|| path.into());
            self.wake();
        }
    }

    pub fn has_created(&self) -> bool {
        self.0.created.get().is_some()
    }

    /// Waits for the first node that this client creates, not counting parents, and returns its path.
    pub async fn until_created(&self) -> Box<str> {
        self.wait_until(|inner| inner.created.get().cloned()).await
    }

    /// Ends the session, and what lives by it. Waits for the server's word, though not for long.
    pub async fn close(&self) {
        let closed = async { drop(self.ask(&Request::CloseSession).await) };
        future::or(closed, self.sleep_until(self.now().plus(FAREWELL_MS))).await;
    }

    /// The ensemble has other servers now. Moves to another if that spreads clients evenly.
    pub fn replace_servers(&self, servers: Vec<Address>) {
        self.act(|core, now, out| core.replace_servers(servers, now, out));
    }

    /// Whether both are the same session.
    pub fn is_same(&self, other: &Client) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// How the session is.
    pub fn state(&self) -> State {
        self.0.state.get()
    }

    /// Its id; `None` while there is none.
    pub fn session(&self) -> Option<i64> {
        self.0.core.borrow().session()
    }

    /// How long a server keeps it when it does not hear us, ms.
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

    /// When the session is given up, unless a server answers. This is no proof that it lives: see [`Client::lease_until`].
    pub fn lives_until(&self) -> Option<Millis> {
        self.0.core.borrow().lives_until()
    }

    /// A number that grows with each event and each change of the state. Take it before you look at the tree.
    pub fn happened(&self) -> u64 {
        self.0.happened.get()
    }

    /// Waits until more has happened.
    pub async fn happened_since(&self, before: u64) {
        self.wait_until(|inner| (inner.happened.get() > before).then_some(())).await;
    }

    /// As [`happened_since`](Client::happened_since), or until `give_up`: then it is false.
    pub async fn happened_until(&self, before: u64, give_up: Option<Millis>) -> bool {
        let Some(give_up) = give_up else {
            self.happened_since(before).await;
            return true;
        };
        future::or(self.happened_since(before), self.sleep_until(give_up)).await;
        self.now() < give_up
    }

    /// Waits until no server has served us for so long.
    pub async fn unserved_for(&self, patience_ms: i64) {
        loop {
            let happened = self.happened();
            let is_served = matches!(self.state(), State::Connected { .. });
            let until = (!is_served).then(|| self.now().plus(patience_ms));
            if !self.happened_until(happened, until).await {
                return;
            }
        }
    }

    /// Waits until then, by the driver's clock.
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

    /// The driver's clock, when it was last read.
    pub fn now(&self) -> Millis {
        self.0.now.get()
    }

    async fn wait_until<T>(&self, look: impl Fn(&Inner) -> Option<T>) -> T {
        poll_fn(|context| match look(&self.0) {
            Some(found) => Poll::Ready(found),
            None => {
                let waiting = &mut *self.0.waiting.borrow_mut();
                // Whoever is polled often waits once.
                if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                    waiting.push(context.waker().clone());
                }
                Poll::Pending
            }
        })
        .await
    }

    /// For drivers: something has happened, at this time.
    pub fn act<T>(&self, act: impl FnOnce(&mut Core, Millis, &mut Vec<Action>) -> T) -> T {
        let mut out = Vec::new();
        let result = act(&mut self.0.core.borrow_mut(), self.0.now.get(), &mut out);
        let is_for_driver =
            |action: &Action| matches!(action, Action::Connect(_) | Action::Send(_) | Action::Close | Action::Look(_));
        let is_news = !out.iter().all(is_for_driver);
        for action in out {
            match action {
                Action::Answer(ticket, outcome) => drop(self.0.answers.borrow_mut().insert(ticket, outcome)),
                Action::Event(event) => {
                    self.0.happened.update(|count| count + 1);
                    self.tell(&event);
                }
                Action::Become(state) => {
                    self.0.state.set(state);
                    self.0.happened.update(|count| count + 1);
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

    fn tell(&self, event: &Event) {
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

    /// For drivers: something is about to be said that has happened now. What is due by then is not done: it might end a
    /// connection of which there is still something to say.
    pub fn at(&self, now: Millis) {
        self.0.now.set(now);
    }

    /// For drivers: it is so late. What follows has to be carried out before anything else is said.
    pub fn on_time(&self, now: Millis) {
        self.at(now);
        if self.0.alarm.get().is_some_and(|alarm| now >= alarm) {
            // Whoever waits for a later moment says so again.
            self.0.alarm.set(None);
            self.wake();
        }
        self.act(Core::on_time);
    }

    /// For drivers: when [`on_time`](Client::on_time) is due.
    pub fn next_time(&self) -> Option<Millis> {
        let next = self.0.core.borrow().next_time();
        next.into_iter().chain(self.0.alarm.get()).min()
    }

    /// For drivers: what is to be done with the connection.
    pub fn take_actions(&self) -> Vec<Action> {
        self.0.actions.take()
    }
}

/// A request of which somebody waits for the answer.
struct Asked<'c> {
    client: &'c Client,
    ticket: Ticket,
}

impl Asked<'_> {
    async fn answer(&self) -> Result<Reply, Failure> {
        self.client.wait_until(|inner| inner.answers.borrow_mut().remove(&self.ticket)).await
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.client.0.core.borrow_mut().forget(self.ticket);
        self.client.0.answers.borrow_mut().remove(&self.ticket);
    }
}
