//! Signals for commands that are not typed interactively.
//!
//! Invariant: the process ends at most [`GRACE`] after a signal, even if the command is blocked in a system call, such
//! as a write to a pipe that is not being read.

use std::time::Duration;
use std::{io, thread};

use futures_channel::mpsc;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::failure::INTERRUPTED;

/// How long the process may continue after a signal. That leaves time to close the session and to print the last
/// messages, which take up to a second each.
const GRACE: Duration = Duration::from_secs(3);

/// Catches SIGTERM and SIGINT. The first one is sent to the returned stream, and ends the process shortly afterwards.
///
/// # Errors
/// The handlers or their thread cannot be set up.
pub fn final_signal() -> io::Result<mpsc::UnboundedReceiver<i32>> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (sender, receiver) = mpsc::unbounded();
    let wait = move || {
        let Some(signal) = signals.forever().next() else { return };
        // If the send fails, the shell is already exiting.
        let _ = sender.unbounded_send(signal);
        thread::sleep(GRACE);
        signal_hook::low_level::exit(INTERRUPTED.into());
    };
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(wait)
        .map(|_| receiver)
}
