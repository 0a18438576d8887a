//! Many sessions on one executor, and what they do.
//!
//! Flow       a task per session hears answers (`serve`); in a closed loop it begins the next operation, in an open one
//!            `load` begins each when it is due. What takes more than one request is in `recipe`.
//! Invariant  no borrow is held across a wait. A server that leaves a request without answer for `SILENCE_MAX` ends the load
//!            with an error.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_lite::future;
use glommio::channels::local_channel::LocalReceiver;
use glommio::sync::Semaphore;
use glommio::timer::sleep;
use net::buffer::{Pool, ReceiveBuffer};
use net::conn::Handshakes;
use proto::record::{GetChildrenResponse, Request, SyncRequest};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::count::{self, Count, Second};
use crate::fault::Step;
use crate::hdr::HdrLog;
use crate::outcome::{Outcome, SessionHealth};
use crate::plan::{Load, LoadError, SILENCE_MAX};
use crate::session::{News, Sent, Servers, Session, record};
use crate::template::{Template, children, create, delete, node_path};
use crate::workload::{Draw, Mix, Operation, Pace, Task};

/// Sessions that are asked for at the same time.
const OPENED_AT_ONCE: usize = 32;
/// What a session receives at once: many answers, even when values are long.
const RECEIVE_BYTES: usize = 256 << 10;
/// Between two looks whether all is answered.
const LOOK_PAUSE: Duration = Duration::from_millis(1);
/// Between two looks whether something has failed, in a closed loop.
const CHECK_PAUSE: Duration = Duration::from_millis(100);
/// Requests on their way on each session while nodes are made and removed, and their values' bytes on all together.
const FILL_WINDOW: usize = 256;
const FILL_BYTES: usize = 16 << 20;
/// The error code for a node that is not there.
const NO_NODE: i32 = -101;
/// Of a session's timeout, the part between two looks whether it needs a ping, or its server is silent.
const LOOKS_PER_TIMEOUT: u32 = 200;
/// Values begin at so many places of the same random bytes: a server that packs what it writes shall not gain from it.
const VALUE_PLACES: usize = 1 << 16;
/// Operations of several requests that may be under way.
const RECIPES_MAX: usize = 1 << 16;

/// A session and what it went through.
pub(super) struct Client {
    pub(super) session: Rc<Session>,
    health: Cell<SessionHealth>,
}

/// See the head of the file.
pub struct Fleet {
    /// Those that ask, then those that do not.
    pub(super) clients: Vec<Client>,
    asking: usize,
    pub(super) servers: Rc<Servers>,
    /// Above everything of this load.
    pub(super) parent: String,
    /// By `Operation` as a number.
    templates: [Option<Template>; Operation::ALL.len()],
    values: Vec<u8>,
    draw: RefCell<Draw>,
    /// While a closed loop begins an operation for each that is answered.
    refill_until: Cell<Option<Instant>>,
    /// Operations of several requests that are under way, and how many there have been.
    underway: Cell<usize>,
    pub(super) begun: Cell<u32>,
    /// Who waits for the next change of the watched node, and whose turn it is to change it.
    pub(super) audience: RefCell<Vec<LocalReceiver<()>>>,
    pub(super) audience_turn: Semaphore,
    counting: RefCell<Option<Count>>,
    failure: RefCell<Option<LoadError>>,
    is_over: Cell<bool>,
    stop: Arc<AtomicBool>,
}

impl Fleet {
    /// Gets all sessions of a load, and those who serve them.
    ///
    /// # Errors
    /// When one cannot be had.
    pub async fn open(load: &Load) -> Result<(Rc<Fleet>, Crew), LoadError> {
        let pool = Pool::receiving(RECEIVE_BYTES);
        let servers = Rc::new(Servers {
            addresses: load.servers.clone(),
            timeout: load.session_timeout,
            pool,
            tls: load.tls.clone(),
            handshakes: Handshakes::default(),
        });
        let (mut clients, mut inboxes) = (Vec::new(), Vec::new());
        let count = load.sessions + load.idle;
        while clients.len() < count {
            let batch = (clients.len()..count).take(OPENED_AT_ONCE);
            let open = |at| glommio::spawn_local(Session::open(Rc::clone(&servers), at, SILENCE_MAX));
            for task in batch.map(open).collect::<Vec<_>>() {
                let server = load.servers[clients.len() % load.servers.len()];
                let (session, inbox) = task.await.map_err(|source| LoadError::Session { server, source })?;
                clients.push(Client { session, health: Cell::new(SessionHealth::since(Instant::now())) });
                inboxes.push(inbox);
            }
        }
        let parent = load.parent();
        let mut values = vec![0; load.values.max() as usize + VALUE_PLACES];
        SmallRng::seed_from_u64(load.seed).fill_bytes(&mut values);
        let fleet = Rc::new(Fleet {
            clients,
            asking: load.sessions,
            servers,
            templates: Operation::ALL.map(|operation| Template::of(operation, &parent)),
            parent,
            values,
            draw: RefCell::new(Draw::new(&load.mixes[0], &load.values, load.keys, load.nodes, load.seed)),
            refill_until: Cell::new(None),
            underway: Cell::new(0),
            begun: Cell::new(0),
            audience: RefCell::default(),
            audience_turn: Semaphore::new(1),
            counting: RefCell::default(),
            failure: RefCell::default(),
            is_over: Cell::new(false),
            stop: Arc::clone(&load.stop),
        });
        let serve = |(at, inbox)| glommio::spawn_local(Rc::clone(&fleet).serve(at, inbox));
        let mut tasks: Vec<_> = inboxes.into_iter().enumerate().map(serve).collect();
        tasks.push(glommio::spawn_local(Rc::clone(&fleet).keep_alive()));
        Ok((fleet, Crew(tasks)))
    }

    /// Hears a session's answers, and brings it back when its connection is lost.
    async fn serve(self: Rc<Fleet>, at: usize, mut inbox: ReceiveBuffer) {
        let Client { session, health } = &self.clients[at];
        loop {
            let (mut ended, mut succeeded) = (0, None);
            let step = session.step(&mut inbox, |sent, code, now| {
                ended += 1;
                match code {
                    Some(code) => self.on_answer(sent, code, now),
                    None => self.on_lost(sent.task.operation),
                }
                succeeded = (code == Some(0)).then_some(now).or(succeeded);
            });
            let news = step.await;
            if let Some(now) = succeeded {
                health.update(|health| health.on_success(now));
            }
            if let Ok(News::Back(has_expired)) = news {
                health.update(|health| health.on_return(has_expired));
            }
            if news.is_err() && self.is_over.get() {
                return;
            }
            self.refill(at, ended);
        }
    }

    async fn keep_alive(self: Rc<Fleet>) {
        loop {
            let timeout = self.clients.iter().map(|client| client.session.timeout()).min().unwrap_or_default();
            sleep((timeout / LOOKS_PER_TIMEOUT).max(LOOK_PAUSE)).await;
            let now = Instant::now();
            self.clients.iter().for_each(|client| client.session.on_time(now));
        }
    }

    fn on_answer(&self, Sent { due, task }: Sent, code: i32, now: Instant) {
        if code == 0 && matches!(task.operation, Operation::Create | Operation::Ephemeral) {
            self.draw.borrow_mut().on_created(task.node);
        }
        self.count(task.operation, due, code, now);
    }

    /// An operation is answered.
    pub(super) fn count(&self, operation: Operation, due: Instant, code: i32, now: Instant) {
        if let Some(count) = &mut *self.counting.borrow_mut() {
            count.on_answer(operation, due, code, now);
        }
    }

    fn on_lost(&self, operation: Operation) {
        if let Some(count) = &mut *self.counting.borrow_mut() {
            count.on_lost(operation);
        }
    }

    /// Begins as many operations as have ended, in a closed loop.
    fn refill(self: &Rc<Fleet>, at: usize, count: usize) {
        let now = Instant::now();
        if count > 0 && self.refill_until.get().is_some_and(|end| now < end) {
            for _ in 0..count {
                let task = self.draw.borrow_mut().task();
                self.begin(at, task, now);
            }
            self.clients[at].session.flush();
        }
    }

    /// Begins an operation, unless the server is lost or too far behind: then the load ends.
    fn begin(self: &Rc<Fleet>, at: usize, task: Task, due: Instant) {
        let session = &self.clients[at].session;
        if session.is_full() || self.underway.get() >= RECIPES_MAX {
            self.fail(LoadError::Behind);
        } else if session.waits_since().is_some_and(|since| due.saturating_duration_since(since) > SILENCE_MAX) {
            self.fail(LoadError::Silent);
        } else if let Some(template) = &self.templates[task.operation as usize] {
            session.push(template, self.value(task), Sent { due, task });
        } else {
            self.underway.update(|count| count + 1);
            glommio::spawn_local(Rc::clone(self).follow(at, task, due)).detach();
        }
    }

    /// Carries out what takes several requests.
    async fn follow(self: Rc<Fleet>, at: usize, task: Task, due: Instant) {
        match in_time(self.carry_out(at, task, due)).await {
            Ok(()) => {}
            Err(LoadError::Silent) => self.fail(LoadError::Silent),
            Err(_) => self.on_lost(task.operation),
        }
        self.underway.update(|count| count - 1);
        self.refill(at, 1);
    }

    /// Who watches what `Operation::Notify` changes: the idle sessions, or all others if there are none.
    pub(super) fn audience_sessions(&self) -> impl Iterator<Item = &Rc<Session>> {
        let from = if self.clients.len() > self.asking { self.asking } else { 0 };
        self.clients[from..].iter().map(|client| &client.session)
    }

    /// Data for a task.
    pub(super) fn value(&self, task: Task) -> &[u8] {
        // Fibonacci hashing: neighbours get places far from each other.
        let place = (task.node.wrapping_mul(0x9e37_79b9) >> 16) as usize;
        &self.values[place..][..task.value_len as usize]
    }

    /// The load has failed; whoever drives it will see.
    pub(super) fn fail(&self, error: LoadError) {
        self.failure.borrow_mut().get_or_insert(error);
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), LoadError> {
        self.failure.borrow_mut().take().map_or(Ok(()), Err)
    }

    /// From now on this is asked.
    pub fn change(&self, mix: &Mix) {
        self.draw.borrow_mut().change(mix);
    }

    /// Loads the servers for so long, and waits for the last answer.
    ///
    /// # Errors
    /// When servers stay silent, or fall too far behind.
    pub async fn load(self: &Rc<Fleet>, pace: Pace, time: Duration) -> Result<(), LoadError> {
        let begin = Instant::now();
        let end = begin + time;
        if let Pace::Outstanding(window) = pace {
            self.refill_until.set(Some(end));
            (0..self.asking).for_each(|at| self.refill(at, window));
            while Instant::now() < end && !self.is_stopped() {
                self.check()?;
                sleep(end.saturating_duration_since(Instant::now()).min(CHECK_PAUSE)).await;
            }
            self.refill_until.set(None);
            return self.settle().await;
        }
        let (mut due, mut turn) = (begin, 0);
        while due < end && !self.is_stopped() {
            let now = Instant::now();
            while due <= now && due < end {
                let (at, task) = (turn % self.asking, self.draw.borrow_mut().task());
                self.begin(at, task, due);
                self.clients[at].session.flush();
                if let Some(count) = &mut *self.counting.borrow_mut() {
                    count::record(&mut count.lag, now - due);
                }
                turn += 1;
                due += self.draw.borrow_mut().gap(pace).expect("this loop is open");
            }
            self.check()?;
            sleep(due.saturating_duration_since(Instant::now()).max(Duration::from_micros(1))).await;
        }
        self.settle().await
    }

    /// Waits until everything is answered.
    async fn settle(&self) -> Result<(), LoadError> {
        let asking = || self.clients[..self.asking].iter().map(|client| &client.session);
        while self.underway.get() > 0 || asking().any(|session| session.outstanding() > 0) {
            self.check()?;
            if asking().filter_map(|session| session.waits_since()).any(|since| since.elapsed() > SILENCE_MAX) {
                return Err(LoadError::Silent);
            }
            sleep(LOOK_PAUSE).await;
        }
        self.check()
    }

    /// From now on what is seen counts.
    pub fn begin_count(&self, log: Option<Arc<HdrLog>>) {
        let now = Instant::now();
        self.clients.iter().for_each(|client| client.health.set(SessionHealth::since(now)));
        self.counting.replace(Some(Count::begin(now, log)));
    }

    /// A second is over. Gives what was seen in it.
    ///
    /// # Panics
    /// When nothing counts.
    pub fn on_second(&self) -> Second {
        self.counting.borrow_mut().as_mut().expect("seconds end while something counts").on_second(Instant::now())
    }

    /// Nothing counts any more. Gives what was seen.
    ///
    /// # Panics
    /// When nothing did.
    pub fn end_count(&self, mix: &Mix, pace: Pace, generator_share: f64, steps: Vec<Step>) -> Outcome {
        let now = Instant::now();
        let mut count = self.counting.take().expect("somebody has begun");
        count.end(now);
        let sessions = self.clients[..self.asking].iter().map(|client| client.health.get().on_success(now)).collect();
        Outcome { mix: mix.clone(), pace, count, generator_share, steps, sessions }
    }

    /// Makes the load's parent, and the nodes below it.
    ///
    /// # Errors
    /// When a server refuses, or is lost.
    pub async fn make_nodes(&self, count: u32) -> Result<(), LoadError> {
        for path in [&self.parent, &self.locks(), &self.watched()] {
            self.ask_all(1, [create(path.clone(), &[], 0)].into_iter()).await?;
        }
        let longest = self.values.len() - VALUE_PLACES;
        self.ask_all(
            longest,
            (0..count).map(|node| {
                let value_len = self.draw.borrow_mut().value_len();
                let task = Task { operation: Operation::Create, node, value_len };
                create(node_path(&self.parent, node), self.value(task), 0)
            }),
        )
        .await
    }

    /// Removes everything.
    ///
    /// # Errors
    /// As `make_nodes`.
    pub async fn clear(&self) -> Result<(), LoadError> {
        let session = &self.clients[0].session;
        for above in [self.locks(), self.parent.clone()] {
            // Its server may not have heard yet of what others have made.
            in_time(session.ask(&Request::Sync(SyncRequest { path: Some(above.as_str().into()) }))).await?;
            let answer = in_time(session.ask(&children(&above))).await?;
            let names = record::<GetChildrenResponse<'_>>(&answer)?.children;
            self.ask_all(1, names.iter().map(|name| delete(format!("{above}/{name}")))).await?;
        }
        self.ask_all(1, [delete(self.parent.clone())].into_iter()).await
    }

    /// Ends the sessions.
    pub async fn end(&self) {
        self.is_over.set(true);
        for client in &self.clients {
            client.session.close().await;
        }
    }

    /// Asks for all of this, much at a time. `value_len` is that of the longest value.
    async fn ask_all<'r>(
        &self,
        value_len: usize,
        mut requests: impl Iterator<Item = Request<'r>>,
    ) -> Result<(), LoadError> {
        let window = (FILL_WINDOW * self.asking).min(FILL_BYTES / value_len.max(1)).max(1);
        loop {
            let sessions = self.clients[..self.asking].iter().map(|client| &client.session);
            let asked = requests.by_ref().take(window).zip(sessions.clone().cycle());
            let asked: Vec<_> = asked.map(|(request, session)| session.post(&request)).collect();
            if asked.is_empty() {
                return Ok(());
            }
            sessions.for_each(|session| session.flush());
            in_time(async {
                for answer in asked {
                    match answer.await?.code {
                        // An ephemeral node goes by itself when its session has expired.
                        0 | NO_NODE => {}
                        code => return Err(LoadError::Refused(code)),
                    }
                }
                Ok(())
            })
            .await?;
        }
    }
}

/// The tasks of a fleet. An executor that ends leaves what still waits as it is, sockets included.
pub struct Crew(Vec<glommio::Task<()>>);

impl Crew {
    /// Ends them.
    pub async fn dismiss(self) {
        for task in self.0 {
            task.cancel().await;
        }
    }
}

/// Waits for something, but not for ever.
pub(super) async fn in_time<T, E: Into<LoadError>>(future: impl Future<Output = Result<T, E>>) -> Result<T, LoadError> {
    future::or(async { future.await.map_err(Into::into) }, async {
        sleep(SILENCE_MAX).await;
        Err(LoadError::Silent)
    })
    .await
}
