//! The harness's unsafe code: a probe for io_uring, and changes to a process that has not reached `main` yet.

#![allow(unsafe_code, reason = "the harness keeps its unsafe code here")]

use std::ffi::c_int;
use std::{env, io};

use rustix::io_uring::{io_uring_params, io_uring_setup};

/// Makes a test executable call [`prepare`](crate::startup::prepare) before its `main`.
///
/// Rust's test harness has no hook for that, so the function is listed among the executable's constructors.
#[macro_export]
macro_rules! prepare_before_tests {
    () => {
        // SAFETY: `.init_array` holds pointers to C functions, which may ignore their arguments. The standard library
        // reads the command line in an earlier section.
        #[allow(unsafe_code, reason = "see `support::sys`")]
        #[unsafe(link_section = ".init_array")]
        #[used]
        static PREPARE_BEFORE_TESTS: extern "C" fn() = {
            extern "C" fn constructor() {
                // SAFETY: constructors run on the only thread, before `main`.
                let process = unsafe { $crate::sys::BeforeMain::new() };
                $crate::startup::prepare(&process);
            }
            constructor
        };
    };
}

/// Proof that the process has only one thread.
pub struct BeforeMain(());

impl BeforeMain {
    /// Creates the proof.
    ///
    /// # Safety
    /// The process has no other thread for as long as the value exists.
    pub unsafe fn new() -> BeforeMain {
        BeforeMain(())
    }

    /// Removes a variable from the process's environment.
    pub(crate) fn remove_variable(&self, name: &str) {
        // SAFETY: no other thread can read the environment meanwhile.
        unsafe { env::remove_var(name) };
    }

    /// Restores the default action of `signal`, and returns whether it was ignored.
    pub(crate) fn restore_default_action(&self, signal: c_int) -> bool {
        // SAFETY: `SIG_DFL` installs no function, and an invalid number only returns an error.
        let previous = unsafe { libc::signal(signal, libc::SIG_DFL) };
        previous == libc::SIG_IGN
    }
}

/// Creates the smallest ring, and closes it again.
pub(crate) fn set_up_ring() -> io::Result<()> {
    let mut parameters = io_uring_params::default();
    // SAFETY: without flags, the parameters contain no descriptor or address that the kernel would use.
    let ring = unsafe { io_uring_setup(1, &mut parameters) };
    ring.map(drop).map_err(io::Error::from)
}
