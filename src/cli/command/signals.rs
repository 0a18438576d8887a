//! Signals that end a process, as something to wait for.

use std::io;
use std::thread;

use futures_channel::mpsc;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// What a signal that ended a process adds to its number in an exit code.
pub const SIGNALLED: i32 = 128;

/// SIGTERM and SIGINT, from now on for us to act upon. SIGHUP is not among them: nohup(1) keeps it from us and our children.
pub fn signals() -> io::Result<mpsc::UnboundedReceiver<i32>> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (sender, receiver) = mpsc::unbounded();
    let pass_on = move || signals.forever().all(|signal| sender.unbounded_send(signal).is_ok());
    thread::Builder::new().name("signals".to_owned()).spawn(pass_on).map(|_| receiver)
}
