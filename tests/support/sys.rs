//! The harness's unsafe code: a probe for io_uring, CPU clocks, and changes to a process that has not reached `main` yet.

#![allow(unsafe_code, reason = "the harness keeps its unsafe code here")]

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::path::Path;
use std::time::Duration;
use std::{env, io, ptr};

use rustix::io_uring::{io_uring_params, io_uring_setup};
use rustix::process::{Signal, kill_current_process_group, set_parent_process_death_signal};

/// Makes a test executable call [`prepare`](crate::startup::prepare) before its `main`.
///
/// Rust's test harness has no hook for that, so the function is listed among the executable's constructors.
#[macro_export]
macro_rules! prepare_before_tests {
    () => {
        // SAFETY: `.init_array` holds pointers to C functions, which may ignore their arguments.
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

    /// Sets a variable in the process's environment.
    pub(crate) fn set_variable(&self, name: &str, value: &Path) {
        // SAFETY: no other thread can read the environment meanwhile.
        unsafe { env::set_var(name, value) };
    }

    /// Returns whether `signal` is ignored.
    pub(crate) fn ignores(&self, signal: c_int) -> bool {
        let mut action = MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: without a new action, the call only writes to `action`, for which all zeros are valid too.
        let action = unsafe {
            libc::sigaction(signal, ptr::null(), action.as_mut_ptr());
            action.assume_init()
        };
        action.sa_sigaction == libc::SIG_IGN
    }

    /// Restores the default action of `signal`.
    pub(crate) fn restore_default_action(&self, signal: c_int) {
        // SAFETY: `SIG_DFL` installs no function, and a signal that cannot be changed only returns an error.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }

    /// Unblocks all signals.
    pub(crate) fn unblock_signals(&self) {
        let mut none = MaybeUninit::uninit();
        // SAFETY: `sigemptyset` initializes the set before `sigprocmask` reads it.
        unsafe {
            libc::sigemptyset(none.as_mut_ptr());
            libc::sigprocmask(libc::SIG_SETMASK, none.as_ptr(), ptr::null_mut());
        }
    }

    /// Kills this process's group when its parent exits.
    pub(crate) fn kill_group_with_parent(&self) {
        extern "C" fn kill_group(_signal: c_int) {
            _ = kill_current_process_group(Signal::KILL);
        }
        // SAFETY: the handler makes one system call, which is safe in a signal handler.
        unsafe { libc::signal(libc::SIGPWR, kill_group as extern "C" fn(c_int) as libc::sighandler_t) };
        set_parent_process_death_signal(Some(Signal::POWER)).expect("the signal is valid");
    }
}

/// Creates the smallest ring, and closes it again.
pub(crate) fn set_up_ring() -> io::Result<()> {
    let mut parameters = io_uring_params::default();
    // SAFETY: without flags, the parameters contain no descriptor or address that the kernel would use.
    let ring = unsafe { io_uring_setup(1, &mut parameters) };
    ring.map(drop).map_err(io::Error::from)
}

/// Returns the CPU time of a running process, including its threads that have ended. It is exact while they all sleep.
///
/// # Errors
/// If the process does not exist.
pub fn cpu_time(process_id: u32) -> io::Result<Duration> {
    let mut clock = 0;
    // SAFETY: the call only writes to `clock`.
    let error = unsafe { libc::clock_getcpuclockid(process_id.cast_signed(), &raw mut clock) };
    if error != 0 {
        return Err(io::Error::from_raw_os_error(error));
    }

    let mut time = MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: the call only writes to `time`, for which all zeros are valid too.
    let (result, time) = unsafe { (libc::clock_gettime(clock, time.as_mut_ptr()), time.assume_init()) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_nanos(time.tv_nsec.unsigned_abs()))
}

/// Returns the CPU time of all child processes that this process has waited for.
pub fn children_cpu_time() -> Duration {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call only writes to `usage`, for which all zeros are valid too.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_CHILDREN, usage.as_mut_ptr());
        usage.assume_init()
    };
    let duration = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_micros(time.tv_usec.unsigned_abs())
    };
    duration(usage.ru_utime) + duration(usage.ru_stime)
}
