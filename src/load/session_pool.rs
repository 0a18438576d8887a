//! Runs the sessions of a benchmark on one executor.
//!
//! One task per session receives its replies (`serve`). In a closed loop, that task also starts the next operation. In
//! an open loop, `load` starts each operation when it is due. Operations that need several requests are in `recipe`.
//!
//! Invariant: no borrow is held across an await. If a request gets no reply within `RESPONSE_TIMEOUT`, the benchmark
//! ends with an error.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_lock::Semaphore;
use futures_channel::oneshot;
use futures_lite::future;
use net::buffer::{Pool, ReceiveBuffer};
use net::conn::Handshakes;
use proto::record::{GetChildrenResponse, Request, SyncRequest};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use runtime::sleep;

use crate::count::{self, LoadRecorder, SecondStats};
use crate::fault::FaultResult;
use crate::hdr::HdrLog;
use crate::outcome::{MixResult, SessionHealth};
use crate::plan::{Access, Load, LoadError, RESPONSE_TIMEOUT};
use crate::session::{LoadTargets, SentRequest, Session, StepEvent, record};
use crate::template::{Template, children, create, delete, node_path};
use crate::workload::{Mix, Operation, Pace, Task, TaskGenerator};

/// How many sessions are opened concurrently.
const OPENED_AT_ONCE: usize = 32;
/// The size of a receive buffer. It holds many replies, even with large values.
const RECEIVE_BYTES: usize = 256 << 10;
/// How often to check whether all requests have completed.
const SETTLE_INTERVAL: Duration = Duration::from_millis(1);
/// How often a closed loop checks for a failure.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Limits for creating and deleting the test znodes: requests in flight per session, and value bytes in flight over all
/// sessions.
const FILL_WINDOW: usize = 256;
const FILL_BYTES: usize = 16 << 20;
/// The error code for a missing znode.
const NO_NODE: i32 = -101;
/// How many times per session timeout the sessions' ping and silence timers are checked.
const CHECKS_PER_TIMEOUT: u32 = 200;
/// Values start at one of this many offsets in a random buffer, so that a server gains nothing by compressing its
/// writes.
const VALUE_OFFSETS: usize = 1 << 16;
/// The maximum number of multi-request operations in progress.
const RECIPES_MAX: usize = 1 << 16;

/// A session and its connection history.
pub(super) struct PooledSession {
    pub(super) session: Rc<Session>,
    health: Cell<SessionHealth>,
}

/// All sessions of a benchmark, and the state that they share.
pub struct SessionPool {
    /// The active sessions, followed by the idle ones.
    pub(super) clients: Vec<PooledSession>,
    active_count: usize,
    pub(super) servers: Rc<LoadTargets>,
    /// The parent znode of everything that this benchmark creates.
    pub(super) parent: String,
    /// The request template of each `Operation`, indexed by its discriminant.
    templates: [Option<Template>; Operation::ALL.len()],
    values: Vec<u8>,
    draw: RefCell<TaskGenerator>,
    /// Until this time, a closed loop starts a new operation for each one that completes.
    refill_until: Cell<Option<Instant>>,
    /// The number of multi-request operations in progress, and the number started so far.
    underway: Cell<usize>,
    pub(super) begun: Cell<u32>,
    /// The receivers that wait for the next change of the watched znode, and the permit to change it.
    pub(super) audience: RefCell<Vec<oneshot::Receiver<()>>>,
    pub(super) audience_turn: Semaphore,
    recorder: RefCell<Option<LoadRecorder>>,
    failure: RefCell<Option<LoadError>>,
    is_over: Cell<bool>,
    stop: Arc<AtomicBool>,
}

impl SessionPool {
    /// Opens all sessions and spawns their tasks.
    ///
    /// # Errors
    /// If a session cannot be opened.
    pub async fn open(load: &Load, access: &Access) -> Result<(Rc<SessionPool>, SessionTasks), LoadError> {
        let pool = Pool::receiving(RECEIVE_BYTES);
        let servers = Rc::new(LoadTargets {
            addresses: load.servers.clone(),
            timeout: load.session_timeout,
            pool,
            tls: load.tls.clone(),
            handshakes: Handshakes::default(),
            identities: access.identities.clone(),
            is_auth_failed: Cell::new(false),
        });
        let mut clients = Vec::new();
        let mut inboxes = Vec::new();
        let count = load.sessions + load.idle;
        while clients.len() < count {
            let batch = (clients.len()..count).take(OPENED_AT_ONCE);
            let open = |at| runtime::spawn(Session::open(Rc::clone(&servers), at, RESPONSE_TIMEOUT));
            for task in batch.map(open).collect::<Vec<_>>() {
                let server = load.servers[clients.len() % load.servers.len()];
                let (session, inbox) = task.await.map_err(|source| match servers.is_auth_failed.get() {
                    true => LoadError::AuthFailed,
                    false => LoadError::Session { server, source },
                })?;
                clients.push(PooledSession {
                    session,
                    health: Cell::new(SessionHealth::since(Instant::now())),
                });
                inboxes.push(inbox);
            }
        }
        let parent = format!("{}{}", access.chroot, load.parent());
        let mut values = vec![0; load.values.max() as usize + VALUE_OFFSETS];
        SmallRng::seed_from_u64(load.seed).fill_bytes(&mut values);
        let fleet = Rc::new(SessionPool {
            clients,
            active_count: load.sessions,
            servers,
            templates: Operation::ALL.map(|operation| Template::of(operation, &parent)),
            parent,
            values,
            draw: RefCell::new(TaskGenerator::new(
                &load.mixes[0],
                &load.values,
                load.keys,
                load.nodes,
                load.seed,
            )),
            refill_until: Cell::new(None),
            underway: Cell::new(0),
            begun: Cell::new(0),
            audience: RefCell::default(),
            audience_turn: Semaphore::new(1),
            recorder: RefCell::default(),
            failure: RefCell::default(),
            is_over: Cell::new(false),
            stop: Arc::clone(&load.stop),
        });
        let serve = |(at, inbox)| runtime::spawn(Rc::clone(&fleet).serve(at, inbox));
        let mut tasks: Vec<_> = inboxes.into_iter().enumerate().map(serve).collect();
        tasks.push(runtime::spawn(Rc::clone(&fleet).keep_alive()));
        Ok((fleet, SessionTasks(tasks)))
    }

    /// Receives a session's replies, and reconnects when its connection is lost.
    async fn serve(self: Rc<SessionPool>, at: usize, mut inbox: ReceiveBuffer) {
        let PooledSession { session, health } = &self.clients[at];
        loop {
            let mut ended = 0;
            let mut succeeded = None;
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
            if let Some(lost_at) = session.take_loss().filter(|_| at < self.active_count)
                && let Some(count) = &mut *self.recorder.borrow_mut()
            {
                count.on_disconnect(lost_at);
            }
            if let Ok(StepEvent::Back(has_expired)) = news {
                health.update(|health| health.on_reconnect(has_expired));
            }
            if self.servers.is_auth_failed.get() {
                self.fail(LoadError::AuthFailed);
            }
            if news.is_err() && self.is_over.get() {
                return;
            }
            self.refill(at, ended);
        }
    }

    async fn keep_alive(self: Rc<SessionPool>) {
        loop {
            let timeout = self
                .clients
                .iter()
                .map(|client| client.session.timeout())
                .min()
                .unwrap_or_default();
            sleep((timeout / CHECKS_PER_TIMEOUT).max(SETTLE_INTERVAL)).await;
            let now = Instant::now();
            for client in self.clients.iter() {
                client.session.on_time(now);
            }
        }
    }

    fn on_answer(&self, SentRequest { due, task }: SentRequest, code: i32, now: Instant) {
        if code == 0 && matches!(task.operation, Operation::Create | Operation::Ephemeral) {
            self.draw.borrow_mut().on_created(task.node);
        }
        self.count(task.operation, due, code, now);
    }

    /// Records a completed operation.
    pub(super) fn count(&self, operation: Operation, due: Instant, code: i32, now: Instant) {
        if let Some(count) = &mut *self.recorder.borrow_mut() {
            count.on_answer(operation, due, code, now);
        }
    }

    fn on_lost(&self, operation: Operation) {
        if let Some(count) = &mut *self.recorder.borrow_mut() {
            count.on_lost(operation);
        }
    }

    /// In a closed loop, starts `count` operations to replace those that have ended.
    fn refill(self: &Rc<SessionPool>, at: usize, count: usize) {
        let now = Instant::now();
        if count > 0 && self.refill_until.get().is_some_and(|end| now < end) {
            for _ in 0..count {
                let task = self.draw.borrow_mut().task();
                self.begin(at, task, now);
            }
            self.clients[at].session.flush();
        }
    }

    /// Starts an operation. If the server is unresponsive or too far behind, fails the benchmark instead.
    fn begin(self: &Rc<SessionPool>, at: usize, task: Task, due: Instant) {
        let session = &self.clients[at].session;
        if session.is_full() || self.underway.get() >= RECIPES_MAX {
            self.fail(LoadError::Behind);
        } else if session
            .waits_since()
            .is_some_and(|since| due.saturating_duration_since(since) > RESPONSE_TIMEOUT)
        {
            self.fail(LoadError::Silent);
        } else if let Some(template) = &self.templates[task.operation as usize] {
            session.push(template, self.value(task), SentRequest { due, task });
        } else {
            self.underway.update(|count| count + 1);
            runtime::spawn(Rc::clone(self).run_recipe(at, task, due)).detach();
        }
    }

    /// Runs an operation that needs several requests.
    async fn run_recipe(self: Rc<SessionPool>, at: usize, task: Task, due: Instant) {
        match with_timeout(self.carry_out(at, task, due)).await {
            Ok(()) => {}
            Err(LoadError::Silent) => self.fail(LoadError::Silent),
            Err(_) => self.on_lost(task.operation),
        }
        self.underway.update(|count| count - 1);
        self.refill(at, 1);
    }

    /// Returns the sessions that watch the znode of `Operation::Notify`: the idle sessions, or all sessions if none are
    /// idle.
    pub(super) fn audience_sessions(&self) -> impl Iterator<Item = &Rc<Session>> {
        let from = if self.clients.len() > self.active_count {
            self.active_count
        } else {
            0
        };
        self.clients[from..].iter().map(|client| &client.session)
    }

    /// Returns the value to write for a task.
    pub(super) fn value(&self, task: Task) -> &[u8] {
        // Fibonacci hashing gives neighbouring znodes distant offsets.
        let place = (task.node.wrapping_mul(0x9e37_79b9) >> 16) as usize;
        &self.values[place..][..task.value_len as usize]
    }

    /// Records a failure, which the driving task reports at its next check.
    pub(super) fn fail(&self, error: LoadError) {
        self.failure.borrow_mut().get_or_insert(error);
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), LoadError> {
        self.failure.borrow_mut().take().map_or(Ok(()), Err)
    }

    /// Switches to another mix of operations.
    pub fn change(&self, mix: &Mix) {
        self.draw.borrow_mut().change(mix);
    }

    /// Generates load for `time`, and then waits for the last reply.
    ///
    /// # Errors
    /// If a server does not respond or falls too far behind.
    pub async fn load(self: &Rc<SessionPool>, pace: Pace, time: Duration) -> Result<(), LoadError> {
        let begin = Instant::now();
        let end = begin + time;
        if let Pace::Outstanding(window) = pace {
            self.refill_until.set(Some(end));
            for at in 0..self.active_count {
                self.refill(at, window);
            }
            while Instant::now() < end && !self.is_stopped() {
                self.check()?;
                sleep(end.saturating_duration_since(Instant::now()).min(CHECK_INTERVAL)).await;
            }
            self.refill_until.set(None);
            return self.settle().await;
        }
        let mut due = begin;
        let mut turn = 0;
        while due < end && !self.is_stopped() {
            let now = Instant::now();
            while due <= now && due < end {
                let at = turn % self.active_count;
                let task = self.draw.borrow_mut().task();
                self.begin(at, task, due);
                self.clients[at].session.flush();
                if let Some(count) = &mut *self.recorder.borrow_mut() {
                    count::record(&mut count.lag, now - due);
                }
                turn += 1;
                due += self
                    .draw
                    .borrow_mut()
                    .gap(pace)
                    .expect("an open loop has a gap between requests");
            }
            self.check()?;
            runtime::sleep_until(due).await;
        }
        self.settle().await
    }

    /// Waits until all operations have completed.
    async fn settle(&self) -> Result<(), LoadError> {
        let asking = || self.clients[..self.active_count].iter().map(|client| &client.session);
        while self.underway.get() > 0 || asking().any(|session| session.outstanding() > 0) {
            self.check()?;
            if asking()
                .filter_map(|session| session.waits_since())
                .any(|since| since.elapsed() > RESPONSE_TIMEOUT)
            {
                return Err(LoadError::Silent);
            }
            sleep(SETTLE_INTERVAL).await;
        }
        self.check()
    }

    /// Starts recording results.
    pub fn begin_count(&self, log: Option<Arc<HdrLog>>) {
        let now = Instant::now();
        for client in self.clients.iter() {
            client.health.set(SessionHealth::since(now));
        }
        self.recorder.replace(Some(LoadRecorder::begin(now, log)));
    }

    /// Completes the current second and returns its results.
    ///
    /// # Panics
    /// If no measurement is running.
    pub fn on_second(&self) -> SecondStats {
        self.recorder
            .borrow_mut()
            .as_mut()
            .expect("a measurement is running")
            .on_second(Instant::now())
    }

    /// Stops recording and returns the results.
    ///
    /// # Panics
    /// If no measurement is running.
    pub fn end_count(
        &self,
        mix: &Mix,
        pace: Pace,
        generator_share: f64,
        steal_percent: f64,
        steps: Vec<FaultResult>,
    ) -> MixResult {
        let now = Instant::now();
        let mut count = self.recorder.take().expect("a measurement is running");
        count.end(now);
        let sessions = self.clients[..self.active_count]
            .iter()
            .map(|client| client.health.get().on_success(now))
            .collect();
        MixResult {
            mix: mix.clone(),
            pace,
            count,
            generator_share,
            steal_percent,
            steps,
            sessions,
        }
    }

    /// Creates the benchmark's parent znode and the znodes below it.
    ///
    /// # Errors
    /// If a server rejects a request or a connection is lost.
    pub async fn make_nodes(&self, count: u32) -> Result<(), LoadError> {
        match with_timeout(self.clients[0].session.request(&create(self.parent.clone(), &[], 0)))
            .await?
            .code
        {
            0 => {}
            NO_NODE => return Err(LoadError::NoChroot),
            code => return Err(LoadError::Refused(code)),
        }
        for path in [&self.locks(), &self.watched()] {
            self.request_all(1, [create(path.clone(), &[], 0)].into_iter()).await?;
        }
        let longest = self.values.len() - VALUE_OFFSETS;
        self.request_all(
            longest,
            (0..count).map(|node| {
                let value_len = self.draw.borrow_mut().value_len();
                let task = Task {
                    operation: Operation::Create,
                    node,
                    value_len,
                };
                create(node_path(&self.parent, node), self.value(task), 0)
            }),
        )
        .await
    }

    /// Deletes all znodes of the benchmark.
    ///
    /// # Errors
    /// The same as `make_nodes`.
    pub async fn clear(&self) -> Result<(), LoadError> {
        let session = &self.clients[0].session;
        for above in [self.locks(), self.parent.clone()] {
            // This session's server may not have applied the other sessions' writes yet.
            with_timeout(session.request(&Request::Sync(SyncRequest {
                path: Some(above.as_str().into()),
            })))
            .await?;
            let answer = with_timeout(session.request(&children(&above))).await?;
            let names = record::<GetChildrenResponse<'_>>(&answer)?.children;
            self.request_all(1, names.iter().map(|name| delete(format!("{above}/{name}"))))
                .await?;
        }
        self.request_all(1, [delete(self.parent.clone())].into_iter()).await
    }

    /// Closes the sessions.
    pub async fn end(&self) {
        self.is_over.set(true);
        for client in &self.clients {
            client.session.close().await;
        }
    }

    /// Sends all requests in pipelined batches. `value_len` is the length of the longest value.
    async fn request_all<'r>(
        &self,
        value_len: usize,
        mut requests: impl Iterator<Item = Request<'r>>,
    ) -> Result<(), LoadError> {
        let window = (FILL_WINDOW * self.active_count)
            .min(FILL_BYTES / value_len.max(1))
            .max(1);
        loop {
            let sessions = self.clients[..self.active_count].iter().map(|client| &client.session);
            let posted = requests.by_ref().take(window).zip(sessions.clone().cycle());
            let posted: Vec<_> = posted.map(|(request, session)| session.post(&request)).collect();
            if posted.is_empty() {
                return Ok(());
            }
            for session in sessions {
                session.flush();
            }
            with_timeout(async {
                for answer in posted {
                    match answer.await?.code {
                        // An ephemeral znode is already gone if its session has expired.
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

/// The tasks of a [`SessionPool`]. Cancelling them closes their sockets.
pub struct SessionTasks(Vec<runtime::Task<()>>);

impl SessionTasks {
    /// Cancels the tasks.
    pub async fn cancel(self) {
        for task in self.0 {
            task.cancel().await;
        }
    }
}

/// Waits for a future, for at most `RESPONSE_TIMEOUT`.
pub(super) async fn with_timeout<T, E: Into<LoadError>>(
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, LoadError> {
    future::or(async { future.await.map_err(Into::into) }, async {
        sleep(RESPONSE_TIMEOUT).await;
        Err(LoadError::Silent)
    })
    .await
}
