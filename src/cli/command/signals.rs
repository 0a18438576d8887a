//! Termination signals as an async stream.

use std::io;
use std::thread;

use futures_channel::mpsc;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// A process that is terminated by a signal exits with this value plus the signal number.
pub const SIGNALLED: i32 = 128;

/// Catches SIGTERM and SIGINT, and returns a stream of them. SIGHUP is not caught, so that nohup(1) keeps working for
/// this process and its children.
pub fn signals() -> io::Result<mpsc::UnboundedReceiver<i32>> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (sender, receiver) = mpsc::unbounded();
    let pass_on = move || signals.forever().all(|signal| sender.unbounded_send(signal).is_ok());
    thread::Builder::new().name("signals".to_owned()).spawn(pass_on).map(|_| receiver)
}
