//! The interface between a client and its driver, which supplies I/O and time and runs background tasks.
//!
//! Handles on other threads may call the core at any moment, and so close the connection. A driver with such handles
//! reports I/O through [`Client::report`], which discards what comes from a connection that the core has closed.

use std::mem::take;
use std::task::{Context, Poll, Waker};

use futures_channel::mpsc;
use futures_lite::StreamExt;
use futures_util::stream::FuturesUnordered;
use ids::Millis;

use super::Client;
use super::session::{Refusal, Task};
use crate::core::{Action, Core};
use crate::transport::Tls;

/// The background tasks of one client. Dropping this cancels them.
pub(crate) struct Tasks {
    /// New tasks that have not been polled yet.
    spawned: mpsc::UnboundedReceiver<Task>,
    running: FuturesUnordered<Task>,
}

impl Tasks {
    /// Polls the tasks that are new or have been woken.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(task)) = self.spawned.poll_next(context) {
            self.running.push(task);
        }
        while self.running.poll_next(context) == Poll::Ready(Some(())) {}
    }
}

#[doc(hidden)]
impl Client {
    /// Runs `task` on the driver, until it finishes or the client is closed. It must not block, and should use a
    /// [background handle](Client::for_background). It is dropped at once if no driver runs tasks.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let spawner = self.shared.lock().spawner.clone();
        if let Some(spawner) = spawner {
            // The send fails if the driver has ended, and the task is then dropped.
            let _ = spawner.unbounded_send(Box::pin(task));
        }
    }

    /// Makes the caller responsible for the client's background tasks.
    pub(crate) fn take_tasks(&self) -> Tasks {
        let (spawner, spawned) = mpsc::unbounded();
        // Keep the previous sender until the lock is released, because dropping a sender may call a waker.
        let _previous = self.shared.lock().spawner.replace(spawner);
        Tasks {
            spawned,
            running: FuturesUnordered::new(),
        }
    }

    /// Returns a future that runs the client's background tasks, and never ends. It is for a driver outside this crate.
    pub fn run_tasks(&self) -> impl Future<Output = ()> + use<> {
        let mut tasks = self.take_tasks();
        std::future::poll_fn(move |context| {
            tasks.poll(context);
            Poll::Pending
        })
    }

    /// Calls a method of the core with the current time, and dispatches the resulting actions.
    pub fn with_core<T>(&self, act: impl FnOnce(&mut Core, Millis, &mut Vec<Action>) -> T) -> T {
        self.shared.update(|session| session.with_core(act))
    }

    /// Like [`with_core`](Client::with_core), for an event of the driver's connection. Does nothing if the core has
    /// closed that connection in the meantime.
    pub(crate) fn report(&self, event: impl FnOnce(&mut Core, Millis, &mut Vec<Action>)) {
        self.shared.update(|session| {
            if !session.actions.contains(&Action::Close) {
                session.with_core(event);
            }
        });
    }

    /// Ends the session locally, which fails all pending and later requests.
    pub fn end(&self) {
        self.with_core(|core, _, out| core.abandon(out));
    }

    /// Sets the time before an I/O event is reported. Timers do not run, because they might close the connection that
    /// the event belongs to.
    pub fn set_time(&self, now: Millis) {
        self.shared.lock().now = now;
    }

    /// Sets the time and runs the timers that are due. The driver must perform the resulting actions before it reports
    /// another event.
    pub fn on_time(&self, now: Millis) {
        self.shared.update(|session| {
            session.now = session.now.max(now);
            session.on_time();
        });
    }

    /// Returns when [`on_time`](Client::on_time) must next be called.
    pub fn next_time(&self) -> Option<Millis> {
        self.shared.lock().next_time()
    }

    /// Called before the driver sleeps. Returns when it must wake up. If it is needed earlier, `waker` is called.
    pub(crate) fn before_sleep(&self, waker: &Waker) -> Option<Millis> {
        let mut session = self.shared.lock();
        session.sleeping_driver = Some(waker.clone());
        if session.actions.is_empty() {
            session.next_time()
        } else {
            Some(session.now)
        }
    }

    /// Called when the driver is awake, which spares it needless wake-ups.
    pub(crate) fn after_sleep(&self) {
        self.shared.lock().sleeping_driver = None;
    }

    /// Takes the pending connection actions.
    pub fn take_actions(&self) -> Vec<Action> {
        take(&mut self.shared.lock().actions)
    }

    /// Returns the client's TLS settings, or `None` if it connects in plaintext.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.shared.tls.as_ref()
    }

    /// Records why a connection attempt failed.
    pub fn set_connect_error(&self, cause: impl Into<Box<str>>) {
        let cause = cause.into();
        tracing::debug!(%cause, "connection attempt failed");
        self.shared.lock().connect_error = Some(cause);
    }

    /// Returns the highest zxid that the session has seen.
    pub fn last_zxid_seen(&self) -> i64 {
        self.shared.lock().core.last_zxid_seen()
    }

    /// Records why a server refuses clients, unless the client has connected meanwhile.
    pub(crate) fn set_refusal(&self, cause: String, valid_ms: i64) {
        tracing::debug!(%cause, "connection attempt refused");
        let mut session = self.shared.lock();
        let is_disconnected = session.disconnected_at.is_some();
        session.refusal = is_disconnected.then(|| Refusal {
            cause: cause.into(),
            valid_until: session.now.plus(valid_ms),
        });
    }

    /// Returns when the last connection was lost, or `None` while there is one.
    pub(crate) fn disconnected_at(&self) -> Option<Millis> {
        self.shared.lock().disconnected_at
    }

    /// Records the diagnosis of the servers' ports, unless the client has connected meanwhile.
    pub(crate) fn set_wrong_port(&self, text: String, is_misdirected: bool) {
        self.shared.update(|session| {
            if session.connection_count == 0 {
                session.wrong_port = Some(text.into());
                session.is_misdirected = is_misdirected;
                session.wakes.waiters = true;
            }
        });
    }
}
