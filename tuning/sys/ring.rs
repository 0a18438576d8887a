//! Checks that io_uring is available.
#![expect(
    unsafe_code,
    reason = "io_uring_setup is an unsafe system call, which the runtime does not expose"
)]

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
