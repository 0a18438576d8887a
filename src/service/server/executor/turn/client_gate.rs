//! Limits the time that client tasks use between two polls for events.
//!
//! An executor runs its runnable tasks before it polls its sockets and timers. With hundreds of busy clients, that
//! would delay heartbeats and commits by the sum of their turns. Client tasks therefore run through a [`ClientGate`]. A
//! *round* is the time that their turns may take together between two polls. The gate closes when the round is used up.
//! It opens again after the executor has polled for events and has run the tasks that the poll woke. This works with
//! every driver, and the gate need not read a clock.
//!
//! A round is short if the executor has little other work, so that a sync and a commit do not wait for readers. The
//! round grows with the other work. Clients then keep their share of the time when other tasks are long, and many
//! writes still share one sync.
//!
//! Invariants: waiting tasks continue in the order in which they arrived. Only client tasks use up a round, so other
//! work cannot starve them.
//!
//! A task's work between its turns is not counted, because it is small: one receive for each connection, which
//! decrypts about one TLS record. A receive that leads to no turn is counted with an estimate. The cryptography of TLS
//! handshakes runs on another thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_lite::future;
use runtime::notify::Notify;

/// The longest round. It is a small part of the heartbeat interval, and long enough for hundreds of ordinary turns.
pub(crate) const ROUND_MAX: Duration = Duration::from_millis(4);
/// The shortest round, which takes about as long as a fast sync.
const ROUND_MIN: Duration = Duration::from_micros(150);
/// A round lasts this many times as long as the non-client turns of the previous round, within [`ROUND_MIN`] and
/// [`ROUND_MAX`]. With a factor of 4 instead, a saturated server handles about a tenth fewer writes.
const CLIENT_SHARE: u32 = 16;

/// The most waiting tasks that are woken together. Those that do not fit in the round have been woken in vain.
const WOKEN_TOGETHER_MAX: usize = 128;

/// The position before all that are given out, for the task whose series of turns the end of a round has interrupted.
const FRONT: u64 = 0;

/// Admits the client tasks of one executor.
#[derive(Default)]
pub(crate) struct ClientGate {
    /// The duration of the clients' turns in this round.
    client_time: Cell<Duration>,
    /// The number of those turns.
    turns: Cell<usize>,
    /// The duration of all other turns in this round.
    other_time: Cell<Duration>,
    /// The time that the other turns of the previous round have earned the clients.
    share: Cell<Duration>,
    /// Whether a client task is being polled.
    is_client_running: Cell<bool>,
    /// The tasks that wait for a later round, by position.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    last_position: Cell<u64>,
    round_wanted: Notify,
}

impl ClientGate {
    /// Runs the future that `make` returns as a client task. Passing the future itself would double the task's size.
    pub(crate) async fn run<F: Future>(self: Rc<Self>, make: impl FnOnce() -> F) -> F::Output {
        let mut task = pin!(make());
        let mut position = None;
        poll_fn(|cx| {
            if !self.admit_or_enqueue(&mut position, cx.waker()) {
                return Poll::Pending;
            }
            self.as_client(|| task.as_mut().poll(cx))
        })
        .await
    }

    /// Calls `turn` for clients until it returns false. The series waits in the queue only once, as the tasks of its
    /// connections would have: if the round ends, it continues first in the next. Only one task may use this.
    pub(crate) async fn run_turns(&self, mut turn: impl FnMut() -> bool) {
        let mut position = None;
        poll_fn(|cx| {
            while self.admit_or_enqueue(&mut position, cx.waker()) {
                let has_more = self.as_client(&mut turn);
                if !has_more {
                    return Poll::Ready(());
                }
                position = Some(FRONT);
            }
            Poll::Pending
        })
        .await;
    }

    /// Returns how many pieces of work that take `each` may start in the rest of this round. It is at least one.
    pub(crate) fn count_fitting(&self, each: Duration) -> usize {
        let rest = self.round_length().saturating_sub(self.client_time.get());
        let fitting = rest.as_nanos().div_ceil(each.as_nanos().max(1));
        (fitting as usize).max(1)
    }

    /// Records a turn. Returns whether that closed the gate.
    pub(crate) fn on_turn(&self, took: Duration) -> bool {
        if !self.is_client_running.get() {
            self.other_time.update(|other_time| other_time + took);
            return false;
        }
        let was_open = self.is_open();
        self.client_time.update(|client_time| client_time + took);
        self.turns.update(|turns| turns + 1);
        // Request the next round when half of this one is used. If the executor polls often enough anyway, the next
        // round then starts before any task has to wait.
        if self.client_time.get() >= self.round_length() / 2 {
            self.round_wanted.notify();
        }
        was_open && !self.is_open()
    }

    /// Starts a new round after a poll for events, whenever one is needed. Must run as a task of its own.
    pub(crate) async fn start_rounds(self: Rc<Self>) {
        loop {
            self.round_wanted.wait().await;
            runtime::yield_now().await;
            self.share.set(self.other_time.take() * CLIENT_SHARE);

            // Estimate from the last round how many turns fit into the next one.
            let turns = self.turns.take() as f64;
            let fitting = turns * self.round_length().div_duration_f64(self.client_time.take());
            let woken_together = (fitting.ceil() as usize).clamp(1, WOKEN_TOGETHER_MAX);

            self.round_wanted.take();
            while self.is_open() && self.wake_longest_waiting(woken_together) {
                // Continue after those tasks, without a poll for events.
                future::yield_now().await;
            }
        }
    }

    /// Runs `work`, and charges its turns to the clients.
    fn as_client<R>(&self, work: impl FnOnce() -> R) -> R {
        let was_running = self.is_client_running.replace(true);
        let result = work();
        self.is_client_running.set(was_running);
        result
    }

    /// Returns the length of the current round.
    fn round_length(&self) -> Duration {
        self.share.get().clamp(ROUND_MIN, ROUND_MAX)
    }

    fn is_open(&self) -> bool {
        self.client_time.get() < self.round_length()
    }

    /// Returns whether a task may run now, and queues it otherwise. `position` is its place, if it has been waiting.
    fn admit_or_enqueue(&self, position: &mut Option<u64>, waker: &Waker) -> bool {
        let waiting = &mut *self.waiting.borrow_mut();
        let is_next = match position {
            // A task leaves the queue when it is woken.
            Some(position) => !waiting.contains_key(position),
            None => waiting.is_empty(),
        };
        if is_next && self.is_open() {
            *position = None;
            return true;
        }

        let position = position.get_or_insert_with(|| {
            self.last_position.update(|last| last + 1);
            self.last_position.get()
        });
        waiting.insert(*position, waker.clone());
        false
    }

    /// Wakes the first tasks in the queue. Returns false if it was empty.
    fn wake_longest_waiting(&self, count: usize) -> bool {
        let mut has_woken = false;
        for _ in 0..count {
            let Some((_, waker)) = self.waiting.borrow_mut().pop_first() else {
                break;
            };
            waker.wake();
            has_woken = true;
        }
        has_woken
    }
}

#[cfg(test)]
mod tests {
    use runtime::{Driver, Executor};

    use super::*;

    const CLIENTS: usize = 3 * WOKEN_TOGETHER_MAX;
    const TURNS_PER_ROUND: u32 = 8;

    /// Lets every client make two turns. Returns the clients in the order of their turns, with `None` for each time
    /// that a timer fired.
    async fn history() -> Vec<Option<usize>> {
        let gate = Rc::new(ClientGate::default());
        let history = Rc::new(RefCell::new(Vec::new()));
        let _rounds = runtime::spawn(Rc::clone(&gate).start_rounds());
        let ticks = Rc::clone(&history);
        let _timer = runtime::spawn(async move {
            loop {
                runtime::sleep(Duration::from_micros(1)).await;
                ticks.borrow_mut().push(None);
            }
        });
        let start = |client| {
            let task_gate = Rc::clone(&gate);
            let history = Rc::clone(&history);
            runtime::spawn(Rc::clone(&gate).run(async move || {
                for _ in 0..2 {
                    history.borrow_mut().push(Some(client));
                    task_gate.on_turn(ROUND_MIN / TURNS_PER_ROUND);
                    future::yield_now().await;
                }
            }))
        };
        let clients: Vec<_> = (0..CLIENTS).map(start).collect();
        for client in clients {
            client.await;
        }
        history.take()
    }

    #[test]
    fn timers_fire_between_rounds_and_no_client_is_left_behind() {
        for driver in support::driver::usable(Driver::ALL) {
            let history = Executor::new(Some(driver))
                .expect("the driver is available")
                .run(history());
            // A timer and the start of a round that are woken by one poll may run in either order.
            let longest = history.split(Option::is_none).map(<[_]>::len).max();
            assert!(
                longest <= Some(2 * TURNS_PER_ROUND as usize),
                "{driver}: {longest:?} turns without a poll"
            );

            let turns: Vec<usize> = history.into_iter().flatten().collect();
            let each_client_twice: Vec<usize> = (0..CLIENTS).chain(0..CLIENTS).collect();
            assert_eq!(turns, each_client_twice, "{driver}");
        }
    }

    #[test]
    fn a_series_of_turns_keeps_its_place_between_rounds_but_not_after_its_end() {
        Executor::new(None).unwrap().run(async {
            let gate = Rc::new(ClientGate::default());
            let _rounds = runtime::spawn(Rc::clone(&gate).start_rounds());
            let history = Rc::new(RefCell::new(Vec::new()));
            // Each turn uses up a round, and a series goes on until there have been three turns.
            let turn_of = |name| {
                let gate = Rc::clone(&gate);
                let history = Rc::clone(&history);
                move || {
                    history.borrow_mut().push(name);
                    gate.on_turn(ROUND_MIN);
                    history.borrow().len() < 3
                }
            };

            let all_series = [turn_of("first"), turn_of("second")];
            let series_gate = Rc::clone(&gate);
            let series = runtime::spawn(async move {
                for turn in all_series {
                    series_gate.run_turns(turn).await;
                }
            });
            let other_turn = turn_of("other");
            let other = runtime::spawn(Rc::clone(&gate).run(async move || other_turn()));
            series.await;
            other.await;
            assert_eq!(history.take(), ["first", "first", "first", "other", "second"]);
        });
    }

    #[test]
    fn the_work_that_fits_shrinks_as_the_round_is_used() {
        let gate = ClientGate::default();
        let each = ROUND_MIN / 10;
        assert_eq!(gate.count_fitting(each), 10);
        gate.as_client(|| gate.on_turn(each * 7));
        assert_eq!(gate.count_fitting(each), 3);
        assert_eq!(gate.count_fitting(ROUND_MAX), 1);
    }

    #[test]
    fn a_round_grows_with_the_other_work_and_shrinks_again() {
        Executor::new(None).unwrap().run(async {
            let gate = Rc::new(ClientGate::default());
            let _rounds = runtime::spawn(Rc::clone(&gate).start_rounds());
            for (other_work, round_length) in [
                (ROUND_MIN, ROUND_MIN * CLIENT_SHARE),
                (ROUND_MAX, ROUND_MAX),
                (Duration::ZERO, ROUND_MIN),
            ] {
                gate.on_turn(other_work);
                let has_closed = Rc::clone(&gate).run(async || gate.on_turn(ROUND_MAX)).await;
                assert!(has_closed, "the gate closes");

                let next_length = Rc::clone(&gate).run(async || gate.round_length()).await;
                assert_eq!(next_length, round_length);
            }
        });
    }
}
