//! Tests of spawning, cancellation, fairness, and wake-ups from other threads.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Barrier;
use std::time::{Duration, Instant};
use std::{hint, thread};

use futures_channel::{mpsc, oneshot};
use futures_lite::{StreamExt, future};
use proptest::prelude::*;

use super::{any_driver, cases, executor, fail_on_hang, on_each_driver, on_event_loop, run_on};
use crate::{Driver, sleep, spawn, yield_now};

/// What happens to a task's handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disposal {
    Awaited,
    Detached,
    Dropped,
    Cancelled,
}

fn any_disposal() -> impl Strategy<Value = Disposal> {
    prop::sample::select(
        &[
            Disposal::Awaited,
            Disposal::Detached,
            Disposal::Dropped,
            Disposal::Cancelled,
        ][..],
    )
}

fn busy_wait(time_us: u64) {
    let end = Instant::now() + Duration::from_micros(time_us);
    while Instant::now() < end {
        hint::spin_loop();
    }
}

proptest! {
    #![proptest_config(cases())]

    /// Two executors take turns, so each wake-up is the only thing that can end the other's sleep. The pauses move it
    /// to just before, during and after the start of that sleep.
    #[test]
    fn no_wake_up_between_executors_is_lost(
        drivers in [any_driver(), any_driver()],
        spin_us in prop_oneof![Just(0), 1..20_u32],
        is_main in any::<bool>(),
        pauses_us in prop::collection::vec(0..30_u64, 1..200),
    ) {
        let (to_left, left) = mpsc::unbounded();
        let (to_right, right) = mpsc::unbounded();
        to_left.unbounded_send(()).unwrap();
        let start_side = move |driver, mut inbox: mpsc::UnboundedReceiver<()>, other: mpsc::UnboundedSender<()>| {
            let pauses_us = pauses_us.clone();
            let turns = async move {
                for pause_us in pauses_us {
                    inbox.next().await.unwrap();
                    busy_wait(pause_us);
                    // The other side has ended before the very last turn.
                    let _ = other.unbounded_send(());
                }
            };
            thread::spawn(move || {
                executor(driver, spin_us).run(async { if is_main { turns.await } else { spawn(turns).await } });
            })
        };

        fail_on_hang(move || {
            let left_thread = start_side(drivers[0], left, to_right);
            let right_thread = start_side(drivers[1], right, to_left);
            left_thread.join().unwrap();
            right_thread.join().unwrap();
        });
    }

    /// Each task yields some number of times, and then waits for a signal. Its handle is disposed of before the signal.
    #[test]
    fn a_task_completes_unless_it_is_cancelled_and_is_always_dropped(
        driver in any_driver(),
        tasks in prop::collection::vec((0..4_usize, any_disposal()), 0..30),
        yields_before in 0..4_usize,
    ) {
        run_on(driver, async move || {
            let completed = Rc::new(Cell::new(0));
            let start = |&(yields, disposal): &(usize, Disposal)| {
                let (signal, signalled) = oneshot::channel::<()>();
                let completed = Rc::clone(&completed);
                let task = spawn(async move {
                    for _ in 0..yields {
                        yield_now().await;
                    }
                    signalled.await.unwrap();
                    assert!(matches!(disposal, Disposal::Awaited | Disposal::Detached));
                    completed.set(completed.get() + 1);
                });
                (task, disposal, signal)
            };

            let started: Vec<_> = tasks.iter().map(start).collect();
            for _ in 0..yields_before {
                yield_now().await;
            }

            for (task, disposal, signal) in started {
                let mut awaited = None;
                match disposal {
                    Disposal::Awaited => awaited = Some(task),
                    Disposal::Detached => task.detach(),
                    Disposal::Dropped => drop(task),
                    Disposal::Cancelled => {
                        assert!(task.cancel().await.is_none());
                        assert!(signal.is_canceled());
                    }
                }
                // A dropped or cancelled task no longer waits for its signal.
                let _ = signal.send(());
                if let Some(task) = awaited {
                    task.await;
                }
            }

            while Rc::strong_count(&completed) > 1 {
                yield_now().await;
            }
            let survivors = tasks
                .iter()
                .filter(|(_, disposal)| matches!(disposal, Disposal::Awaited | Disposal::Detached));
            assert_eq!(completed.get(), survivors.count());
        });
    }
}

#[test]
fn a_task_is_polled_before_spawn_returns() {
    on_each_driver(async || {
        let has_run = Rc::new(Cell::new(false));
        let flag = Rc::clone(&has_run);
        let _task = spawn(async move { flag.set(true) });
        assert!(has_run.get());
    });
}

#[test]
fn a_task_that_always_yields_does_not_starve_timers() {
    on_each_driver(async || {
        let _busy = spawn(async {
            loop {
                yield_now().await;
            }
        });
        sleep(Duration::from_millis(1)).await;
    });
}

/// This reaches `TASKS_PER_POLL_MAX`.
#[test]
fn a_task_that_always_wakes_itself_does_not_starve_timers() {
    on_event_loop(async || {
        let _busy = spawn(async {
            loop {
                future::yield_now().await;
            }
        });
        sleep(Duration::from_millis(1)).await;
    });
}

/// A task's future may be dropped only on its own thread, so the other thread must not end up with the last reference.
#[test]
fn remaining_tasks_are_dropped_even_while_another_thread_wakes_them() {
    for driver in support::driver::usable([Driver::Uring, Driver::Epoll]).repeat(50) {
        fail_on_hang(move || {
            let held = Rc::new(());
            let start = Barrier::new(2);
            let (signals, signalled): (Vec<_>, Vec<_>) = (0..100).map(|_| oneshot::channel::<()>()).unzip();

            thread::scope(|scope| {
                scope.spawn(|| {
                    start.wait();
                    drop(signals);
                });
                executor(driver, 0).run(async {
                    for signalled in signalled {
                        let held = Rc::clone(&held);
                        let task = spawn(async move {
                            let _held = held;
                            // The other thread drops the sender, which wakes this task with an error.
                            let _ = signalled.await;
                            future::pending::<()>().await;
                        });
                        task.detach();
                    }
                    start.wait();
                });
            });
            assert_eq!(Rc::strong_count(&held), 1);
        });
    }
}
