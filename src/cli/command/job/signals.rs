//! Catches the signals that are forwarded to a job.
//!
//! Any other fatal signal kills the holder, and the supervisor then kills the job.

use std::{fs, io, thread};

use signal_hook::consts::{SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

const FORWARDED: [i32; 7] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM];
/// Signals that are caught even if they were inherited as ignored. Any other signal that nohup(1) or a shell has set to
/// be ignored stays ignored, also for the command.
const NEVER_IGNORED: [i32; 3] = [SIGINT, SIGTERM, SIGCHLD];
/// The `si_code` of a signal that the kernel sent, not a process.
const SI_KERNEL: i32 = 0x80;

/// A signal that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedSignal {
    pub number: i32,
    /// Whether it came from a key press on the terminal, in which case the whole foreground process group has received
    /// it.
    pub is_typed: bool,
}

/// Calls `deliver` on a new thread for each forwarded signal and each of `others`, until it returns false.
pub fn listen(others: &[i32], mut deliver: impl FnMut(ReceivedSignal) -> bool + Send + 'static) -> io::Result<()> {
    let ignored = ignored_mask();
    let is_caught = |signal: &&i32| NEVER_IGNORED.contains(signal) || ignored >> (**signal - 1) & 1 == 0;
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(FORWARDED.iter().chain(others).filter(is_caught))?;
    let forward = move || {
        signals.forever().all(|info| {
            let is_typed = info.si_code == SI_KERNEL && [SIGINT, SIGQUIT].contains(&info.si_signo);
            deliver(ReceivedSignal { number: info.si_signo, is_typed })
        })
    };
    thread::Builder::new().name("signals".to_owned()).spawn(forward).map(drop)
}

/// Returns the mask of ignored signals. Without /proc, all signals are reported as ignored, which leaves their handling
/// unchanged.
fn ignored_mask() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
}
