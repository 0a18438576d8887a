//! Tests of timers and their cancellation.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_lite::future;
use proptest::prelude::*;

use super::{any_driver, cases, executor, fail_on_hang, on_each_driver, on_event_loop, run_on};
use crate::event_loop::EventLoop;
use crate::{Driver, glommio_driver, sleep, sleep_between, sleep_until, spawn, timeout, yield_now};

const FOREVER: Duration = Duration::MAX;
const HOUR_US: u64 = 3_600_000_000;

proptest! {
    #![proptest_config(cases())]

    /// Each timer has a delay in µs, and is either cancelled or not.
    #[test]
    fn timers_fire_in_order_and_never_early_unless_cancelled(
        driver in any_driver(),
        timers in prop::collection::vec((0..3_000_u64, any::<bool>()), 0..40),
    ) {
        run_on(driver, async move || {
            let begin = Instant::now();
            let fired = Rc::new(RefCell::new(Vec::new()));
            let start = |&(delay_us, is_cancelled): &(u64, bool)| {
                let deadline = begin + Duration::from_micros(delay_us);
                let fired = Rc::clone(&fired);
                let task = spawn(async move {
                    sleep_until(deadline).await;
                    assert!(Instant::now() >= deadline);
                    fired.borrow_mut().push(delay_us);
                });
                // Dropping a task cancels its timer.
                if is_cancelled { None } else { Some(task) }
            };

            let tasks: Vec<_> = timers.iter().filter_map(start).collect();
            for task in tasks {
                task.await;
            }
            sleep_until(begin + Duration::from_millis(3)).await;

            let remaining = timers.iter().filter(|(_, is_cancelled)| !is_cancelled);
            let mut expected: Vec<u64> = remaining.map(|(delay_us, _)| *delay_us).collect();
            expected.sort_unstable();

            let waiting = match EventLoop::current() {
                Some(event_loop) => event_loop.timers.len(),
                None => glommio_driver::timers::waiting_count(),
            };
            assert_eq!(waiting, 0, "cancelled timers are removed");
            assert_eq!(fired.take(), expected);
        });
    }

    /// The timerfd is not changed when a timer is cancelled. Here it is left set to an earlier or a later time.
    #[test]
    fn a_cancelled_timer_does_not_delay_the_next_one(
        driver in any_driver(),
        rounds in prop::collection::vec((0..400_u64, prop_oneof![0..400_u64, Just(HOUR_US)]), 1..20),
    ) {
        run_on(driver, async move || {
            for (first_us, second_us) in rounds {
                future::or(sleep(Duration::from_micros(first_us)), sleep(Duration::from_micros(second_us))).await;
            }
        });
    }
}

#[test]
fn an_earlier_timer_replaces_the_one_that_the_loop_slept_for() {
    on_each_driver(async || {
        let _late = spawn(sleep(FOREVER));
        let pause = || {
            std::thread::sleep(Duration::from_millis(5));
            Ok(())
        };
        crate::file::unblock(pause).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    });
}

#[test]
fn timeout_returns_the_output_or_none() {
    on_each_driver(async || {
        assert_eq!(timeout(FOREVER, yield_now()).await, Some(()));
        assert_eq!(
            timeout(Duration::ZERO, async { 7 }).await,
            Some(7),
            "a ready future wins"
        );
        assert_eq!(timeout(Duration::from_millis(1), sleep(FOREVER)).await, None);
    });
}

#[test]
fn a_timer_wakes_the_task_that_polled_it_last() {
    on_each_driver(async || {
        let mut timer = Box::pin(sleep(Duration::from_millis(1)));
        assert!(future::poll_once(&mut timer).await.is_none());
        spawn(timer).await;
    });
}

/// glommio's own timer registers the waker at every poll, and cancels only the last registration.
#[test]
fn a_timer_holds_one_waker_however_often_it_is_polled() {
    struct Counted;
    impl Wake for Counted {
        fn wake(self: Arc<Self>) {}
    }
    on_each_driver(async || {
        let counted = Arc::new(Counted);
        let mut timer = Box::pin(sleep(FOREVER));
        for _ in 0..100 {
            let waker = Waker::from(Arc::clone(&counted));
            assert!(timer.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
        assert_eq!(Arc::strong_count(&counted), 2, "the test and one waker hold it");

        drop(timer);
        assert_eq!(Arc::strong_count(&counted), 1);
    });
}

mod glommio {
    use super::*;

    #[test]
    fn timers_of_the_same_duration_share_one_of_glommios() {
        run_on(Driver::Glommio, async || {
            let mut sleepers = Vec::new();
            for _ in 0..1_000 {
                sleepers.push(spawn(sleep(Duration::from_secs(1_000))));
                sleepers.push(spawn(sleep(Duration::from_secs(500))));
                yield_now().await;
            }
            assert_eq!(glommio_driver::timers::waiting_count(), 2_000);
            assert_eq!(glommio_driver::timers::alarm_count(), 2);
        });
    }

    #[test]
    fn descending_deadlines_need_few_of_glommios_timers_and_all_fire() {
        run_on(Driver::Glommio, async || {
            let first = Instant::now() + Duration::from_millis(500);
            let mut sleepers = Vec::new();
            for index in (0..1_000).rev() {
                sleepers.push(spawn(sleep_until(first + Duration::from_micros(index))));
            }

            // `EXACT_ALARMS_MAX`, plus the 43 halvings that can follow.
            assert!(glommio_driver::timers::alarm_count() <= 64 + 43);
            for sleeper in sleepers {
                sleeper.await;
            }
        });
    }
}

#[test]
fn a_timer_that_an_earlier_executor_left_does_not_stop_the_next_ones() {
    fail_on_hang(|| {
        for driver in support::driver::usable(Driver::ALL) {
            executor(driver, 0).run(async { spawn(sleep(Duration::from_millis(1))).detach() });
            executor(driver, 0).run(sleep(Duration::from_millis(2)));
        }
    });
}

#[test]
fn a_sleep_with_a_range_ends_at_another_wake_up_within_it() {
    on_event_loop(async || {
        let time_min = Duration::from_millis(5);
        let begin = Instant::now();
        let sleeper = spawn(async move {
            sleep_between(time_min, FOREVER).await;
            assert!(begin.elapsed() >= time_min);
        });
        sleep(time_min / 5).await;
        sleep(time_min).await;
        sleeper.await;
    });
}

#[test]
fn a_sleep_with_a_range_needs_no_other_wake_up() {
    on_each_driver(async || sleep_between(Duration::from_millis(1), Duration::from_millis(2)).await);
}
