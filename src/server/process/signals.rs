//! Signals, and the server's own reasons to stop, as one thing a task can wait for.
//!
//! ```text
//! SIGTERM, SIGINT    the clean end; a second one ends the process at once, as who presses Ctrl-C twice expects
//! SIGHUP             the configuration is read again. Without a file, or from a terminal, which closes, the clean end; ignored
//!                    below nohup
//! SIGQUIT            a thread dump in the log
//! SIGUSR1, SIGUSR2   a line in the log: nobody who means another program ends this one
//! ```
//! The first three are as with a JVM, which dies of the last two. (SIGPIPE is ignored by both.)
//!
//! A thread of its own sleeps in the kernel until a signal comes, so that an idle server is not woken to look.
//! Invariant  the first reason to stop wins.

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};
use std::{fs, future::poll_fn, io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;

use super::reload::Reloader;
use crate::start::dump::ThreadDump;

/// Why the server stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// An operator asked by signal: finish what is in flight, exit 0.
    Signal(&'static str),
    /// Going on would break a promise: the disk failed. Nothing more is acknowledged.
    Fatal(String),
    /// Other data take the place of these: the server starts again.
    Restored,
    /// The data here cannot be served together with those of the other members.
    DataDirectory(String),
}

#[derive(Default)]
struct State {
    reason: Option<Reason>,
    waiting: Vec<Waker>,
}

/// A handle that any core may clone, wait on and set.
#[derive(Clone, Default)]
pub struct Stop(Arc<Mutex<State>>);

impl Stop {
    /// A stop that signals set. Those that ask what the server does go to `dump`, and SIGHUP to the reloader if there is one.
    ///
    /// # Errors
    /// When the handlers cannot be installed or no thread can be started.
    pub fn on_signals(dump: ThreadDump, mut reloader: Option<Reloader>) -> io::Result<Stop> {
        let stop = Stop::default();
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2])?;
        if !is_ignored(SIGHUP) {
            signals.add_signal(SIGHUP)?;
        }
        let setter = stop.clone();
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in signals.forever() {
                let name = signal_name(signal).unwrap_or("a signal");
                match signal {
                    SIGQUIT => dump.tell(name),
                    SIGHUP if reloader.is_some() => reloader.iter_mut().for_each(Reloader::reload),
                    SIGUSR1 | SIGUSR2 => tracing::warn!(
                        "{name} has no meaning here, and the server goes on: SIGTERM ends it, SIGQUIT logs what it does"
                    ),
                    // Asked twice: do not wait for what is in flight. Nothing acknowledged is lost by it.
                    _ if !setter.set(Reason::Signal(name)) => std::process::exit(128 + signal),
                    _ => {}
                }
            }
        })?;
        Ok(stop)
    }

    /// Sets the reason and wakes everyone who waits. Says whether it was the first.
    pub fn set(&self, reason: Reason) -> bool {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.reason.is_some() {
            return false;
        }
        state.reason = Some(reason);
        for waker in state.waiting.drain(..) {
            waker.wake();
        }
        true
    }

    /// The reason, once there is one.
    pub fn reason(&self) -> Option<Reason> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).reason.clone()
    }

    /// Waits until there is a reason to stop.
    ///
    /// # Cancel safety
    /// Dropping the wait loses nothing.
    pub async fn wait(&self) -> Reason {
        poll_fn(|cx| {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(reason) = &state.reason {
                return Poll::Ready(reason.clone());
            }
            if !state.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.waiting.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }
}

/// Whether who started this process has made it deaf to a signal.
fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future;

    #[test]
    fn the_first_reason_wins_and_wakes_a_waiter_on_another_thread() {
        let stop = Stop::default();
        let waiter = stop.clone();
        let thread = thread::spawn(move || future::block_on(waiter.wait()));
        assert!(stop.set(Reason::Fatal("disk".to_owned())));
        assert!(!stop.set(Reason::Signal("SIGTERM")));
        assert_eq!(thread.join().unwrap(), Reason::Fatal("disk".to_owned()));
    }
}
