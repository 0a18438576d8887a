//! Takes a lease on a file, for which neither rustix nor nix has a function.
#![expect(unsafe_code, reason = "a lease is taken through the C library")]

use std::ffi::c_int;
use std::fs::File;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc::{F_SETLEASE, SIGURG, fcntl};

/// Selects the signal that announces the break of a lease. It has this value on x86-64 and arm64.
const F_SETSIG: c_int = 10;

/// Takes a lease of the kind `F_RDLCK` or `F_WRLCK`, and releases it by closing the file.
pub(super) fn try_lease(file: File, kind: c_int) -> Result<(), Errno> {
    // If another process opens the file meanwhile, the kernel sends SIGIO, which would end this one. SIGURG is ignored.
    for (command, argument) in [(F_SETSIG, SIGURG), (F_SETLEASE, kind)] {
        // SAFETY:
        // - `file` keeps the descriptor open;
        // - both commands take an integer, and access no memory of this process.
        let result = unsafe { fcntl(file.as_raw_fd(), command, argument) };
        Errno::result(result)?;
    }
    Ok(())
}
