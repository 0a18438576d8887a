//! Tests of the runtime's interface. Most run on every driver that the host has, because callers rely on the same
//! behaviour from each.
//!
//! A lost wake-up shows as a hang. The tests therefore set no timeout on the executor, where it would wake the loop and
//! hide the bug. Another thread watches them instead.

mod files;
mod polling;
mod sockets;
mod tasks;
mod timers;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{panic, thread};

use proptest::prelude::*;
use tuning::{Layout, Pin, Role};

use crate::{Driver, Executor};

/// A test that takes longer than this has hung.
const HANG: Duration = Duration::from_secs(120);

/// Runs `test` on a new thread, and fails if it hangs.
pub(crate) fn fail_on_hang(test: impl FnOnce() + Send + 'static) {
    let (done, is_done) = mpsc::channel::<()>();
    let thread = thread::spawn(move || {
        let _done = done;
        test();
    });
    assert_ne!(
        is_done.recv_timeout(HANG),
        Err(RecvTimeoutError::Timeout),
        "the executor hangs"
    );

    if let Err(payload) = thread.join() {
        panic::resume_unwind(payload);
    }
}

/// Returns the plan of an executor that polls for `spin_us` before it sleeps.
pub(crate) fn plan(pin: Pin, spin_us: u32) -> tuning::Executor {
    // Without the serve role glommio has no periodic wake-up.
    tuning::Executor {
        roles: vec![Role::Log],
        pin,
        spin_us,
    }
}

fn executor(driver: Driver, spin_us: u32) -> Executor {
    Executor::planned(&plan(Pin::Anywhere, spin_us), &Layout::Auto, Some(driver)).unwrap()
}

fn run_on(driver: Driver, test: impl AsyncFnOnce() + Send + 'static) {
    fail_on_hang(move || executor(driver, 0).run(test()));
}

fn on_each_driver(test: impl AsyncFnOnce() + Clone + Send + 'static) {
    for driver in support::driver::usable(Driver::ALL) {
        run_on(driver, test.clone());
    }
}

/// Runs `test` on the drivers of the built-in event loop.
fn on_event_loop(test: impl AsyncFnOnce() + Clone + Send + 'static) {
    for driver in support::driver::usable([Driver::Uring, Driver::Epoll]) {
        run_on(driver, test.clone());
    }
}

fn any_driver() -> impl Strategy<Value = Driver> {
    prop::sample::select(support::driver::usable(Driver::ALL))
}

/// Failing cases are not shrunk, because each attempt could take as long as [`HANG`].
fn cases() -> ProptestConfig {
    let default = ProptestConfig::default();
    ProptestConfig {
        cases: default.cases / 4,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..default
    }
}

#[test]
fn every_driver_pins_its_thread() {
    for driver in support::driver::usable(Driver::ALL) {
        fail_on_hang(move || {
            let allowed = || rustix::thread::sched_getaffinity(None).unwrap();
            let cpu = (0..).find(|&cpu| allowed().is_set(cpu)).unwrap();
            let planned = plan(Pin::To(cpu), 0);
            let executor = Executor::planned(&planned, &Layout::Auto, Some(driver)).unwrap();
            executor.run(async {
                assert_eq!(allowed().count(), 1, "{driver}");
                assert!(allowed().is_set(cpu), "{driver}");
            });
        });
    }
}
