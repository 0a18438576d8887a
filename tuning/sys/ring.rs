//! Checks that io_uring is available, and sets `IORING_SETUP_COOP_TASKRUN` on the runtime's rings, so that completions do
//! not interrupt a running thread.
#![expect(unsafe_code, reason = "io_uring_setup is an unsafe system call, which the runtime does not expose")]

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint};

use rustix::io;
use rustix::io_uring::{IoringSetupFlags, io_uring_params, io_uring_setup};

/// Sets up and drops a ring with these flags. It is as small as possible, because the kernel may charge it to the
/// locked-memory limit, and releases it only after a delay.
///
/// # Errors
/// The error from the kernel, or from a seccomp filter.
pub(crate) fn probe(flags: IoringSetupFlags) -> io::Result<()> {
    let mut params = io_uring_params::default();
    params.flags =
        flags & (IoringSetupFlags::IOPOLL | IoringSetupFlags::SINGLE_ISSUER | IoringSetupFlags::DEFER_TASKRUN);
    // SAFETY:
    // - no borrowed descriptor: `wq_fd` is read only with ATTACH_WQ, which the mask above excludes;
    // - no memory shared with the kernel: the ring is never mapped, and its descriptor is closed here.
    unsafe { io_uring_setup(1, &mut params) }.map(drop)
}

/// Whether this thread's rings use IORING_SETUP_COOP_TASKRUN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cooperation {
    /// The flag was not requested.
    Unasked,
    /// The flag was requested, but no ring has been set up through the wrapper since. The program was not linked with
    /// it (see `build.rs`).
    Unlinked,
    /// The kernel rejected the flag, because it is older than 5.19.
    Refused,
    /// The most recent ring has the flag.
    Granted,
}

thread_local! {
    static COOPERATION: Cell<Cooperation> = const { Cell::new(Cooperation::Unasked) };
}

/// Requests IORING_SETUP_COOP_TASKRUN for the rings that this thread sets up from now on.
///
/// Completions are then delivered when the thread next enters the kernel, to sleep, send or receive. By default the
/// kernel interrupts the thread for each one, which costs both CPUs a few microseconds. Do not use this on a polling
/// thread, which only watches memory. [`cooperation`] returns whether the request took effect.
pub fn set_cooperative() {
    COOPERATION.set(Cooperation::Unlinked);
}

/// Returns the result of [`set_cooperative`] for this thread.
pub fn cooperation() -> Cooperation {
    COOPERATION.get()
}

/// Replaces liburing's `__sys_io_uring_setup` for all of the runtime's rings, because glommio 0.9 has no option for
/// setup flags.
///
/// # Safety
/// `params` must be valid for reads and writes, as for the original.
#[unsafe(export_name = "__wrap___sys_io_uring_setup")]
unsafe extern "C" fn setup(entries: c_uint, params: *mut io_uring_params) -> c_int {
    let number = |result: c_long| c_int::try_from(result).expect("a descriptor, or -1");
    // SAFETY:
    // - the original makes exactly this call with the same arguments, and errno is left as C expects it.
    let call =
        |params: *mut io_uring_params| number(unsafe { libc::syscall(libc::SYS_io_uring_setup, entries, params) });
    if COOPERATION.get() != Cooperation::Unasked {
        // SAFETY:
        // - the caller guarantees that `params` is valid, and nothing else accesses it during the call.
        let flags = unsafe { &mut (*params).flags };
        flags.insert(IoringSetupFlags::COOP_TASKRUN);
        let ring = call(params);
        if ring >= 0 {
            COOPERATION.set(Cooperation::Granted);
            return ring;
        }
        COOPERATION.set(Cooperation::Refused);
        // SAFETY:
        // - as above.
        unsafe { &mut (*params).flags }.remove(IoringSetupFlags::COOP_TASKRUN);
    }
    call(params)
}
