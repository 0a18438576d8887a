//! Ignores SIGHUP, for which neither rustix nor signal-hook has a function.
#![expect(unsafe_code, reason = "the disposition of a signal is set through the C library")]

use std::ffi::c_int;

use signal_hook::consts::SIGHUP;

/// The disposition that ignores a signal. It has this value on every Linux architecture.
const SIG_IGN: usize = 1;

// SAFETY:
// - the declaration matches `signal.h`, where a disposition has the size of a pointer;
// - the standard library links the C library.
unsafe extern "C" {
    fn signal(number: c_int, disposition: usize) -> usize;
}

/// Makes this process ignore SIGHUP, as well as the program that it executes next.
pub(super) fn ignore_hangups() {
    // SAFETY:
    // - SIGHUP is a valid signal that may be ignored, so the call cannot fail;
    // - `SIG_IGN` installs no function, and the handler that it replaces is merely not called again.
    unsafe { signal(SIGHUP, SIG_IGN) };
}
