//! Gives the tests and their children the default action for every signal.
//!
//! A run that ignores the terminal's signals must still survive them. It therefore continues in a child with a process
//! group of its own. The original process only waits for that child, and takes the whole group with it if it is killed.

use std::ffi::c_int;
use std::ops::RangeInclusive;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::{env, process};

use super::{arguments, this_executable};
use crate::sys::BeforeMain;

/// The signals that `nohup` ignores, or that a shell ignores in a script's background jobs.
const TERMINAL_SIGNALS: [c_int; 3] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT];
const STANDARD_SIGNALS: RangeInclusive<c_int> = 1..=31;
/// The variable that marks the child.
const IS_DETACHED: &str = "RINGKEEPER_TEST_DETACHED";
/// A shell reports a death by a signal as this exit code plus the signal's number.
const SIGNAL_EXIT_CODE_BASE: i32 = 128;

/// Resets all signals. It may run the tests in a child instead, and exit with their result.
pub(super) fn reset(process: &BeforeMain) {
    let is_detached = env::var_os(IS_DETACHED).is_some();
    if !is_detached && TERMINAL_SIGNALS.into_iter().any(|signal| process.ignores(signal)) {
        run_detached();
    }

    for signal in STANDARD_SIGNALS {
        process.restore_default_action(signal);
    }
    process.unblock_signals();
    if is_detached {
        process.remove_variable(IS_DETACHED);
        process.kill_group_with_parent();
    }
}

fn run_detached() -> ! {
    let mut tests = this_executable();
    tests.args(arguments()).env(IS_DETACHED, "1").process_group(0);
    let status = tests.status().expect("a test executable can start itself");
    let signal_code = || SIGNAL_EXIT_CODE_BASE + status.signal().unwrap_or(0);
    process::exit(status.code().unwrap_or_else(signal_code));
}
