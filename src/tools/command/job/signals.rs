//! Catches the signals that are forwarded to a job.
//!
//! Any other fatal signal kills the holder, and the supervisor then kills the job.

use std::{io, thread};

use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

use crate::signals::unless_ignored;

const FORWARDED: [i32; 7] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM];
/// The `si_code` of a signal that the kernel sent, not a process.
const SI_KERNEL: i32 = 0x80;

/// A signal that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedSignal {
    pub number: i32,
    /// Whether it came from a key press on the terminal, in which case the whole foreground process group has received
    /// it.
    pub is_typed: bool,
}

impl ReceivedSignal {
    /// Creates a signal that did not come from the terminal, so that it must be forwarded to every process.
    pub(crate) fn sent(number: i32) -> ReceivedSignal {
        ReceivedSignal {
            number,
            is_typed: false,
        }
    }
}

/// Calls `deliver` on a new thread for each forwarded signal and each of `others`, until it returns false.
pub(crate) fn listen(
    others: &[i32],
    mut deliver: impl FnMut(ReceivedSignal) -> bool + Send + 'static,
) -> io::Result<()> {
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(unless_ignored(FORWARDED.iter().chain(others)))?;
    let forward = move || {
        for info in signals.forever() {
            let number = info.si_signo;
            let is_typed = info.si_code == SI_KERNEL && [SIGINT, SIGQUIT].contains(&number);
            let is_open = deliver(ReceivedSignal { number, is_typed });
            if !is_open {
                return;
            }
        }
    };

    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(forward)
        .map(drop)
}
