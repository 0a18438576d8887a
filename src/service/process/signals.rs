//! Signal handling, and [`Stop`], on which tasks wait for a signal or an internal reason to stop.
//!
//! ```text
//! SIGTERM, SIGINT    graceful shutdown; a second signal exits immediately
//! SIGHUP             reloads the configuration; without a file, or on a terminal, graceful shutdown;
//!                    under nohup, only reopens the audit log
//! SIGQUIT            logs a thread dump
//! SIGUSR1, SIGUSR2   logs a warning, so that a signal meant for another program does not kill the server
//! ```
//!
//! SIGTERM, SIGINT and SIGQUIT behave as in a JVM, which also ignores SIGPIPE. A JVM dies on SIGUSR1 and SIGUSR2.
//!
//! A dedicated thread blocks until a signal arrives, so an idle server does not poll. The first reason to stop wins,
//! except that a failure of the log or of an executor replaces a signal.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::{io, thread};

use procfs::process::Process;
use runtime::task_limit::explain_thread;
use security::audit;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;

use crate::dump::ThreadDump;
use crate::reload::Reloader;

/// A shell reports the death of a process by a signal as this exit code plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Whether the process inherited SIGHUP as ignored. It is read before the first handler replaces that.
static IS_UNDER_NOHUP: LazyLock<bool> = LazyLock::new(|| is_ignored(SIGHUP).unwrap_or(false));

/// Whether no [`Stop`] handles the signals yet.
static IS_STARTING: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Lets SIGTERM and SIGINT end a container's first process until [`Stop::on_signals`] is called. The kernel discards a
/// signal for which that process has no handler, so a server would continue a long import, and then serve.
///
/// # Errors
/// The handlers cannot be installed.
pub fn end_on_early_signals() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    for signal in [SIGTERM, SIGINT] {
        let exit_code = SIGNAL_EXIT_BASE + signal;
        signal_hook::flag::register_conditional_shutdown(signal, exit_code, Arc::clone(&IS_STARTING))?;
    }
    Ok(())
}

/// Returns whether the process was started with SIGHUP ignored, as by nohup.
pub fn is_under_nohup() -> bool {
    *IS_UNDER_NOHUP
}

/// Why the server stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A signal was received. Requests in flight are completed, and the exit code is 0.
    Signal(&'static str),
    /// The server cannot continue safely, for example after a disk failure. Nothing more is acknowledged.
    Fatal(String),
    /// A restore is replacing the data, and the server will restart.
    Restored,
    /// This member's data conflicts with that of the other members.
    DataDirectory(String),
}

#[derive(Default)]
struct State {
    reason: Option<StopReason>,
    wakers: Vec<Waker>,
}

/// A shared stop signal. Any thread may clone it, wait for it and set it.
#[derive(Clone, Default)]
pub struct Stop(Arc<Mutex<State>>);

impl Stop {
    /// Installs the signal handlers, and returns the `Stop` that they set. SIGQUIT goes to `dump`, and SIGHUP to
    /// `reloader` if there is one.
    ///
    /// # Errors
    /// The handlers cannot be installed, or their thread cannot be started.
    pub fn on_signals(dump: ThreadDump, mut reloader: Option<Reloader>) -> io::Result<Stop> {
        let stop = Stop::default();
        LazyLock::force(&IS_UNDER_NOHUP);
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2])?;
        IS_STARTING.store(false, Ordering::SeqCst);

        let handler_stop = stop.clone();
        let handle = move || {
            for signal in signals.forever() {
                handler_stop.on_signal(signal, &dump, reloader.as_mut());
            }
        };
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(handle)
            .map_err(explain_thread)?;
        Ok(stop)
    }

    fn on_signal(&self, signal: i32, dump: &ThreadDump, reloader: Option<&mut Reloader>) {
        let name = signal_name(signal).unwrap_or("a signal");
        match (signal, reloader) {
            (SIGQUIT, _) => dump.log(name),
            // The signal may come from a logout, which must neither stop the server nor apply an unfinished edit.
            (SIGHUP, _) if is_under_nohup() => {
                audit::reopen();
                tracing::info!("under nohup, {name} only reopens the audit log: restart the server to apply settings");
            }
            (SIGHUP, Some(reloader)) => reloader.reload(),
            (SIGUSR1 | SIGUSR2, _) => {
                tracing::warn!("ignoring {name}: use SIGTERM to stop the server, or SIGQUIT to log a thread dump");
            }
            _ => {
                let is_first = self.set(StopReason::Signal(name));
                // On a second signal, exit without waiting for requests in flight. No acknowledged write is lost.
                if !is_first {
                    std::process::exit(SIGNAL_EXIT_BASE + signal);
                }
            }
        }
    }

    /// Sets the reason and wakes all waiters. Returns `false`, and changes nothing, if a reason was already set.
    pub fn set(&self, reason: StopReason) -> bool {
        self.set_if(reason, Option::is_none)
    }

    /// Reports that the log or a whole executor has failed. The failure replaces a signal as the reason to stop,
    /// because the graceful shutdown after a signal would wait in vain for the failed part.
    pub fn abort(&self, cause: String) {
        self.set_if(StopReason::Fatal(cause), |earlier| {
            matches!(earlier, None | Some(StopReason::Signal(_)))
        });
    }

    /// Returns the reason to stop, if one has been set.
    pub fn reason(&self) -> Option<StopReason> {
        self.state().reason.clone()
    }

    /// Waits until there is a reason to stop.
    ///
    /// # Cancel safety
    /// If cancelled, nothing is lost.
    pub async fn wait(&self) -> StopReason {
        poll_fn(|cx| {
            let mut state = self.state();
            if let Some(reason) = &state.reason {
                return Poll::Ready(reason.clone());
            }
            if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets `reason` if `replaces` accepts the current one, and returns whether it did.
    fn set_if(&self, reason: StopReason, replaces: fn(&Option<StopReason>) -> bool) -> bool {
        let mut state = self.state();
        if !replaces(&state.reason) {
            return false;
        }
        state.reason = Some(reason);
        for waker in state.wakers.drain(..) {
            waker.wake();
        }
        true
    }
}

/// Returns whether the process ignores `signal`, as it does SIGHUP under nohup. Returns `None` without /proc.
pub fn is_ignored(signal: i32) -> Option<bool> {
    let mask = Process::myself().ok()?.status().ok()?.sigign;
    // Bit 0 of the mask stands for signal 1.
    let bit = 1 << (signal - 1);
    Some(mask & bit != 0)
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
        assert!(stop.set(StopReason::Fatal("disk".to_owned())));
        assert!(!stop.set(StopReason::Signal("SIGTERM")));
        assert_eq!(thread.join().unwrap(), StopReason::Fatal("disk".to_owned()));
    }

    #[test]
    fn only_the_first_abort_replaces_a_signal() {
        let stop = Stop::default();
        stop.set(StopReason::Signal("SIGTERM"));
        assert!(!stop.set(StopReason::Fatal("port".to_owned())));
        for cause in ["disk", "executor"] {
            stop.abort(cause.to_owned());
        }
        assert_eq!(stop.reason(), Some(StopReason::Fatal("disk".to_owned())));
    }
}
