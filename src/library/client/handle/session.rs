//! The state that all handles of a session share with its driver.
//!
//! Invariant: no waker or log subscriber is called while the mutex is held, because either may use the client at once.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::poll_fn;
use std::mem::take;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker, ready};

use event_listener::Event as Notifier;
use futures_channel::{mpsc, oneshot};
use ids::Millis;
use proto::record::{Acl, ControlRequest, Request};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::probes::Probes;
use super::state_log::StateLog;
use super::subjects::{Subject, Subjects};
use crate::chroot::Chroot;
use crate::core::{Action, Core, Event, Failure, Reply, RequestId, State};
use crate::transport::Tls;
use crate::watches::Change;

/// The most events that are buffered per listener. Further events are dropped.
const EVENTS_MAX: usize = 10_000;

pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
pub(super) type Answer = Result<Reply, Failure>;

/// The session behind its mutex, and the means to wait for it to change.
pub(super) struct Shared {
    session: Mutex<Session>,
    /// Notified after each watch event, state change and alarm.
    changed: Notifier,
    /// Notifies one waiter at a time while the core accepts requests.
    room: Notifier,
    clock: Option<fn() -> Millis>,
    pub tls: Option<Tls>,
}

/// The core, and what handles and the driver exchange about it.
pub(super) struct Session {
    pub core: Core,
    pub now: Millis,
    pub state: State,
    pub state_log: StateLog,
    /// The id of the latest session, for log events. It is 0 before the first.
    logged_id: i64,
    /// The number of watch events and state changes so far.
    pub change_count: u64,
    /// The number of connections so far.
    pub connection_count: u64,
    /// When the last connection was lost. `None` while there is one.
    pub disconnected_at: Option<Millis>,
    /// Why the last connection attempt failed.
    pub connect_error: Option<Box<str>>,
    pub refusal: Option<Refusal>,
    /// The diagnosis of a wrong port or TLS setting, if there is one. It is reported instead of the less specific
    /// `connect_error`, and is cleared by the first connection.
    pub wrong_port: Option<Box<str>>,
    /// Whether every server certainly has the wrong port or TLS setting. False after the first connection.
    pub is_misdirected: bool,
    /// The earliest deadline of the futures that wait for any change.
    pub alarm: Option<Millis>,
    pub subjects: Subjects,
    pub probes: Probes,
    pub listeners: BTreeMap<u64, Listener>,
    /// The ACL that the program has chosen for new znodes.
    pub default_acl: Option<Vec<Acl<'static>>>,
    /// Whether a server has rejected `whoAmI`.
    pub lacks_who_am_i: bool,
    /// The first znode that was created, not counting parents.
    pub first_created: Option<Box<str>>,
    pub random: SmallRng,
    /// Actions that the driver has not taken yet.
    pub actions: Vec<Action>,
    /// The driver's waker, while the driver sleeps.
    pub sleeping_driver: Option<Waker>,
    /// Passes background tasks to the driver, if it runs any.
    pub spawner: Option<mpsc::UnboundedSender<Task>>,
    /// Where to send the answer to each outstanding request.
    callers: HashMap<RequestId, oneshot::Sender<Answer>>,
    /// Wake-ups that are due once the mutex is released.
    pub wakes: Wakes,
}

/// Why a running server refuses clients.
pub(super) struct Refusal {
    pub cause: Box<str>,
    /// Until when the cause is assumed to be true.
    pub valid_until: Millis,
}

/// What must be woken, logged or answered after a change.
#[derive(Default)]
pub(super) struct Wakes {
    /// Whether the driver has new actions or an earlier timer.
    pub driver: bool,
    /// Whether the futures that wait for a change must check again.
    pub waiters: bool,
    /// The futures whose subjects have happened.
    subjects: Vec<Notifier>,
    /// New states to log, with their session ids.
    states: Vec<(State, i64)>,
    answers: Vec<(oneshot::Sender<Answer>, Answer)>,
}

/// The queue of watch events for one subtree.
pub(super) struct Listener {
    pub subtree: Chroot,
    pub queue: VecDeque<Event>,
    pub has_overflowed: bool,
    /// The mode of the persistent watch on the subtree's root that this listener needs.
    pub watch_mode: Option<i32>,
}

impl Shared {
    /// Creates the state of a client that has not connected yet. With a `clock`, each lock of the session reads the
    /// time.
    pub(crate) fn new(core: Core, now: Millis, seed: u64, tls: Option<Tls>, clock: Option<fn() -> Millis>) -> Shared {
        let session = Session {
            core,
            now,
            state: State::Suspended,
            state_log: StateLog::new(State::Suspended),
            logged_id: 0,
            change_count: 0,
            connection_count: 0,
            disconnected_at: Some(now),
            connect_error: None,
            refusal: None,
            wrong_port: None,
            is_misdirected: false,
            alarm: None,
            subjects: Subjects::default(),
            probes: Probes::default(),
            listeners: BTreeMap::new(),
            default_acl: None,
            lacks_who_am_i: false,
            first_created: None,
            random: SmallRng::seed_from_u64(seed),
            actions: Vec::new(),
            sleeping_driver: None,
            spawner: None,
            callers: HashMap::new(),
            wakes: Wakes::default(),
        };
        Shared {
            session: Mutex::new(session),
            changed: Notifier::new(),
            room: Notifier::new(),
            clock,
            tls,
        }
    }

    /// Locks the session. Use `update` instead for a change that must wake a future or the driver.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Session> {
        let mut session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(clock) = self.clock {
            session.now = clock();
        }
        session
    }

    /// Changes the session, and then wakes the futures that the change concerns.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut session = self.lock();
        let result = change(&mut session);
        let wakes = take(&mut session.wakes);
        let has_room = session.core.has_room();
        let driver = if wakes.driver {
            session.sleeping_driver.take()
        } else {
            None
        };
        drop(session);

        for (state, id) in wakes.states {
            log_state(state, id);
        }
        for (caller, answer) in wakes.answers {
            // A send fails if the caller has just been cancelled.
            let _ = caller.send(answer);
        }

        for subject in wakes.subjects {
            subject.notify(usize::MAX);
        }
        if wakes.waiters {
            self.changed.notify(usize::MAX);
        }
        if has_room {
            self.room.notify(1);
        }
        if let Some(driver) = driver {
            driver.wake();
        }
        result
    }

    /// Calls `check` now and after each change, until it returns a value.
    pub(crate) fn when<T>(&self, check: impl FnMut(&mut Session) -> Option<T>) -> impl Future<Output = T> {
        self.check_until_some(&self.changed, check)
    }

    /// Calls `submit` now and whenever the core may have room, until it returns a value.
    pub(crate) fn when_there_is_room<T>(
        &self,
        submit: impl FnMut(&mut Session) -> Option<T>,
    ) -> impl Future<Output = T> {
        self.check_until_some(&self.room, submit)
    }

    /// Calls `check` now and after each notification, until it returns a value.
    fn check_until_some<T>(
        &self,
        notifier: &Notifier,
        mut check: impl FnMut(&mut Session) -> Option<T>,
    ) -> impl Future<Output = T> {
        let mut listener = None;
        poll_fn(move |context| {
            loop {
                if let Some(found) = self.update(&mut check) {
                    // Drop the listener now. If it has received a notification, that passes the notification to the
                    // next waiter.
                    listener = None;
                    return Poll::Ready(found);
                }

                // After a new listener is registered, the loop checks again, so that no notification is missed.
                listener = match &mut listener {
                    None => Some(notifier.listen()),
                    Some(listener) => {
                        ready!(Pin::new(listener).poll(context));
                        None
                    }
                };
            }
        })
    }
}

impl Session {
    /// Submits a request, unless too many are outstanding.
    pub(crate) fn try_submit(
        &mut self,
        request: &Request<'_>,
        suffix: &[u8],
    ) -> Option<(RequestId, oneshot::Receiver<Answer>)> {
        if !self.core.has_room() {
            return None;
        }

        let mut out = Vec::new();
        let (caller, reply) = oneshot::channel();
        let id = self.core.submit_with(request, suffix, self.now, &mut out);
        self.callers.insert(id, caller);
        if *request == Request::CloseSession {
            // The lease has just ended, which lock holders must notice.
            self.note_change(&Subject::State);
        }
        self.dispatch(out);
        Some((id, reply))
    }

    /// Returns why a running server has refused the session, if it has done so recently.
    pub(crate) fn current_refusal(&self) -> Option<&str> {
        let refusal = self.refusal.as_ref()?;
        (self.now < refusal.valid_until).then_some(&*refusal.cause)
    }

    /// Like [`try_submit`](Session::try_submit), for a control request.
    pub(crate) fn try_submit_control(
        &mut self,
        request: &ControlRequest,
    ) -> Option<(RequestId, oneshot::Receiver<Answer>)> {
        if !self.core.has_room() {
            return None;
        }
        let mut out = Vec::new();
        let (caller, reply) = oneshot::channel();
        let id = self.core.submit_control(request, self.now, &mut out);
        self.callers.insert(id, caller);
        self.dispatch(out);
        Some((id, reply))
    }

    /// Cancels a request, and returns the sender of its reply. The caller must drop the sender only after it has
    /// released the mutex, because dropping it may call a waker.
    pub(crate) fn forget(&mut self, id: RequestId) -> Option<oneshot::Sender<Answer>> {
        self.core.forget(id);
        self.callers.remove(&id)
    }

    /// Calls a method of the core with the current time, and dispatches the resulting actions.
    pub(crate) fn with_core<T>(&mut self, act: impl FnOnce(&mut Core, Millis, &mut Vec<Action>) -> T) -> T {
        let mut out = Vec::new();
        let result = act(&mut self.core, self.now, &mut out);
        self.dispatch(out);
        result
    }

    /// Runs the timers that are due.
    pub(crate) fn on_time(&mut self) {
        // Futures with a later deadline register it again when they are polled.
        if self.alarm.is_some_and(|alarm| self.now >= alarm) {
            self.alarm = None;
            self.wakes.waiters = true;
        }
        while let Some(time) = self.subjects.next_time().filter(|time| self.now >= *time) {
            self.wakes.subjects.extend(self.subjects.take(&Subject::Time(time)));
        }

        let mut out = Vec::new();
        self.core.on_time(self.now, &mut out);
        self.probes.on_time(&mut self.core, self.now, &mut out);
        self.dispatch(out);
    }

    /// Returns when [`on_time`](Session::on_time) must next be called.
    pub(crate) fn next_time(&self) -> Option<Millis> {
        let times = [
            self.core.next_time(),
            self.alarm,
            self.subjects.next_time(),
            self.probes.next_time(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns whether `deadline` has passed. If not, the waiters are woken when it does.
    pub(crate) fn check_deadline(&mut self, deadline: Millis) -> bool {
        if self.now < deadline && self.alarm.is_none_or(|alarm| deadline < alarm) {
            self.alarm = Some(deadline);
            self.wakes.driver = true;
        }
        self.now >= deadline
    }

    fn dispatch(&mut self, actions: Vec<Action>) {
        // Even without an action, the core's next timer may have changed.
        self.wakes.driver = true;
        for action in actions {
            match action {
                Action::Answer(id, answer) => {
                    if let Some(caller) = self.callers.remove(&id) {
                        self.wakes.answers.push((caller, answer));
                    }
                }
                Action::Event(event) => self.on_event(&event),
                Action::Become(state) => self.on_state(state),
                Action::Connect(_) | Action::Send(_) | Action::Close | Action::Look(_) => self.actions.push(action),
            }
        }
    }

    fn on_event(&mut self, event: &Event) {
        for listener in self.listeners.values_mut() {
            let is_in_subtree = listener.subtree.relative(&event.path).is_some();
            if !is_in_subtree {
                continue;
            }
            if listener.queue.len() < EVENTS_MAX {
                listener.queue.push_back(event.clone());
            } else {
                listener.has_overflowed = true;
            }
        }
        // A recursive watch reports a new or deleted child only under the child's path.
        if matches!(event.change, Change::Created | Change::Deleted)
            && let Some((parent, _)) = event.path.rsplit_once('/')
        {
            let children = self.subjects.take(&Subject::Children(parent.into()));
            self.wakes.subjects.extend(children);
        }
        self.note_change(&Subject::Znode(event.path.clone()));
    }

    fn on_state(&mut self, state: State) {
        if let State::Connected { .. } = state {
            self.disconnected_at = None;
            self.connection_count += 1;
            self.wrong_port = None;
            self.refusal = None;
            self.is_misdirected = false;
        } else {
            self.disconnected_at.get_or_insert(self.now);
        }

        self.state = state;
        self.state_log.push(state);
        self.logged_id = self.core.session().unwrap_or(self.logged_id);
        self.wakes.states.push((state, self.logged_id));
        self.note_change(&Subject::State);
    }

    fn note_change(&mut self, subject: &Subject) {
        self.wakes.subjects.extend(self.subjects.take(subject));
        self.change_count += 1;
        self.wakes.waiters = true;
    }
}

fn log_state(state: State, id: i64) {
    let session = format_args!("{id:#x}");
    match state {
        State::Connected { is_read_only } => tracing::info!(%session, is_read_only, "connected"),
        State::Suspended => tracing::warn!(%session, "connection lost; reconnecting"),
        State::Lost => tracing::warn!(%session, "session expired; opening a new one"),
        State::AuthFailed => tracing::warn!(%session, "authentication failed; check the credentials"),
        State::Closed => tracing::info!(%session, "session closed"),
    }
}
