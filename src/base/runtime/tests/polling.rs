//! An executor polls until its deadlines, and sleeps afterwards.

use std::fs;
use std::sync::Arc;

use super::*;
use crate::polling::{self, Deadline};
use crate::{now, sleep, spawn};

const PAUSES: u64 = 20;

/// Returns how often this thread has slept.
fn sleeps() -> u64 {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap();
    let count = status
        .lines()
        .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.unwrap().trim().parse().unwrap()
}

/// Returns how often this thread sleeps while its only task waits [`PAUSES`] times.
async fn sleeps_in_pauses() -> u64 {
    let before = sleeps();
    for _ in 0..PAUSES {
        sleep(Duration::from_millis(10)).await;
    }
    sleeps() - before
}

/// Checks that an executor sleeps before `start_polling` is called, and not afterwards.
fn check_deadline(start_polling: fn(&Deadline)) {
    for driver in support::driver::usable(Driver::ALL) {
        let planned = plan(Pin::Among((0..rustix::thread::CpuSet::MAX_CPU).collect()), 100);
        let test = async move || {
            let deadline = Arc::default();
            polling::follow(&deadline);
            spawn(crate::keep_glommio_awake()).detach();
            assert!(sleeps_in_pauses().await > 0, "{driver}");

            start_polling(&deadline);
            // Glommio notices a deadline late, and page faults and locks can make any thread sleep. An executor that
            // never polls stays in this loop, which fails the test.
            while sleeps_in_pauses().await >= PAUSES / 2 {}
        };
        fail_on_hang(move || {
            Executor::planned(&planned, &Layout::Auto, Some(driver))
                .unwrap()
                .run(test());
        });
    }
}

#[test]
fn an_executor_polls_until_a_shared_deadline() {
    check_deadline(|deadline| deadline.extend(now(), HANG));
}

#[test]
fn an_executor_polls_until_its_own_deadline() {
    check_deadline(|_| polling::continue_until(now() + HANG));
}

#[test]
fn a_deadline_passes_and_never_moves_back() {
    let second = Duration::from_secs(1);
    let deadline = Deadline::default();
    let start = now();
    assert!(!deadline.is_after(start));

    deadline.extend(start, 2 * second);
    deadline.extend(start, second);
    assert!(deadline.is_after(start + 2 * second));
    assert!(!deadline.is_after(start + 3 * second));
}
