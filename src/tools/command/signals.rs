//! Termination signals as an async stream.

use std::io;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use futures_channel::mpsc;
use process::signals::is_ignored;
use runtime::task_limit::explain_thread;
use signal_hook::consts::{SIGCHLD, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// A process that is terminated by a signal exits with this value plus the signal number.
pub(crate) const SIGNALLED: i32 = 128;
/// How long a command may continue its output after a signal. If a write to stdout is in progress at the end of that
/// time, it gets the same time again before the process is terminated.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);
/// Signals that are caught even if they were inherited as ignored.
const NEVER_IGNORED: [i32; 3] = [SIGINT, SIGTERM, SIGCHLD];

/// Catches SIGTERM and SIGINT, and returns a stream of them. SIGHUP is not caught, so that nohup(1) keeps working for
/// this process and its children.
pub(crate) fn signals() -> io::Result<mpsc::UnboundedReceiver<i32>> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (sender, receiver) = mpsc::unbounded();
    let pass_on = move || {
        for signal in signals.forever() {
            exit_if_output_blocks(signal);
            if sender.unbounded_send(signal).is_err() {
                return;
            }
        }
    };

    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(pass_on)
        .map(|_| receiver)
        .map_err(explain_thread)
}

/// Returns the signals to catch. One that nohup(1) or a shell has set to be ignored stays ignored, also for child
/// processes. Without /proc, all signals are taken as ignored, which leaves their handling unchanged.
pub(crate) fn unless_ignored<'s>(signals: impl IntoIterator<Item = &'s i32>) -> Vec<i32> {
    signals
        .into_iter()
        .copied()
        .filter(|signal| NEVER_IGNORED.contains(signal) || is_ignored(*signal) == Some(false))
        .collect()
}

/// After SIGTERM or SIGINT, ends the process if it is blocked in a write to stdout, where it cannot notice the signal.
/// Its session then expires, as after a crash.
pub(crate) fn exit_if_output_blocks(signal: i32) {
    let watch = move || {
        thread::sleep(OUTPUT_GRACE);
        // A blocked write holds the lock of stdout, so test whether another thread can take that lock in time.
        let (unlocked, result) = channel();
        let probe = thread::Builder::new().spawn(move || {
            drop(io::stdout().lock());
            unlocked.send(())
        });
        if probe.is_ok() && result.recv_timeout(OUTPUT_GRACE).is_err() {
            signal_hook::low_level::exit(SIGNALLED + signal);
        }
    };

    if [SIGTERM, SIGINT].contains(&signal) {
        // If the thread cannot be started, the signal still takes effect when the write ends.
        let _ = thread::Builder::new().name("signals".to_owned()).spawn(watch);
    }
}
